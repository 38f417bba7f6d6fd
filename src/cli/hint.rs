//! Better tips for unknown options than spelling distance gives.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};

use tidegate_scenario::paths_of_key;

pub(super) const QUOTE_COMMAND: &str = "if it is part of the --exec command, quote the whole command, as in --exec 'python3 publish.py'";

/// Replaces the tip of an unknown option that has a meaning elsewhere. `words` follow the program's name.
pub(super) fn improve(mut error: Error, root: &Command, words: &[String]) -> Error {
    if error.kind() == ErrorKind::UnknownArgument
        && let Some(tip) = tip(&error, root, words)
    {
        error.remove(ContextKind::SuggestedArg);
        // It would show the discarded suggestion.
        error.remove(ContextKind::Usage);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![tip.into()]),
        );
    }
    error
}

fn tip(error: &Error, root: &Command, words: &[String]) -> Option<String> {
    let command = root.find_subcommand(words.first()?)?;
    let option = error.get(ContextKind::InvalidArg)?.to_string();
    let similar = error
        .get(ContextKind::SuggestedArg)
        .map(ToString::to_string);
    let is_bare_exec = |pair: &[String]| pair[0] == "--exec" && !pair[1].contains(' ');
    if has_option(command, "exec") && words.windows(2).any(is_bare_exec) {
        return Some(QUOTE_COMMAND.to_owned());
    }
    // Such as --seed for --seeds.
    if similar.is_some_and(|similar| similar.strip_suffix('s') == Some(&option)) {
        return None;
    }
    let name = option.strip_prefix("--")?;
    if command.get_name() == "sim" && ["local", "servers", "server", "context"].contains(&name) {
        return Some(
            "sim connects to no servers; use `tidegate live`, --replicas 3 to simulate a cluster, or --real-server 2.15.1"
                .to_owned(),
        );
    }
    if name == "real-server"
        && ["sweep", "tune", "capacity", "plan", "calibrate"].contains(&command.get_name())
    {
        return Some(
            "a real server's CPU and disk take no simulated time, so it cannot answer a study; only `tidegate sim` and \
             `tidegate hunt` have --real-server"
                .to_owned(),
        );
    }
    if name == "policy" && has_option(command, "set") {
        return Some(
            "only `tidegate tune` has --policy; put [policy] in the scenario file, or write --set policy.KEY=VALUE"
                .to_owned(),
        );
    }
    let owners: Vec<_> = root
        .get_subcommands()
        .filter(|other| !other.is_hide_set() && has_option(other, name))
        .map(|other| format!("`tidegate {}`", other.get_name()))
        .collect();
    let keys = paths_of_key(&name.replace('-', "_"));
    match &keys[..] {
        [key] if has_option(command, "set") => {
            Some(format!("it is a scenario key; write --set '{key}=VALUE'"))
        }
        _ => {
            (!owners.is_empty()).then(|| format!("{option} is an option of {}", owners.join(", ")))
        }
    }
}

fn has_option(command: &Command, name: &str) -> bool {
    command
        .get_arguments()
        .any(|option| option.get_long() == Some(name) && !option.is_hide_set())
}
