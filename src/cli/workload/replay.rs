//! Writes workload flags back as text: for the command that reproduces a run, and for the name of its folder.

use std::path::Path;

use super::WorkloadArguments;
use crate::cli::source;
use tidegate_report::shell_word;
use tidegate_scenario::{Override, redact_override};

impl WorkloadArguments {
    /// The name and value of each flag that is present, including `--set`.
    pub(in crate::cli) fn options(&self) -> impl Iterator<Item = (&str, &str)> {
        let flags = self.flags().map(|flag| (flag.name, flag.value));
        flags.chain(self.set.iter().map(|set| ("--set", set.as_str())))
    }

    /// What distinguishes this run from the unmodified file, for naming its result folder.
    pub(in crate::cli) fn changes(&self) -> Vec<String> {
        let flags = self
            .flags()
            .map(|flag| format!("{}={}", flag.name, flag.value));
        flags
            .chain(self.set.iter().map(|set| redact_override(set)))
            .collect()
    }

    /// The file and the flags as shell words, each after a space.
    pub(in crate::cli) fn replay(&self, file: Option<&Path>) -> String {
        let options = self
            .options()
            .flat_map(|option| self.repeatable(option))
            .map(|(name, value)| format!(" {name} {}", shell_word(&redact_override(value))));
        source::replay(file) + &options.collect::<String>()
    }

    /// A pipe cannot be read again, so a stream configuration from one becomes the overrides that it gave.
    fn repeatable<'a>(&'a self, option: (&'a str, &'a str)) -> Vec<(&'a str, &'a str)> {
        let is_piped = |path: &str| path == "-" || !Path::new(path).is_file();
        // `--set` takes precedence over these flags, but the configuration did not.
        let is_overridden = |change: &str| {
            change.parse().is_ok_and(|change: Override| {
                (self.replicas.is_some() && change.value_of("stream.replicas").is_some())
                    || (self.storage.is_some() && change.value_of("stream.storage").is_some())
            })
        };
        match (option, self.imported.get()) {
            (("--stream-config", path), Some(Ok(changes))) if is_piped(path) => {
                let kept = changes.iter().filter(|change| !is_overridden(change));
                kept.map(|change| ("--set", change.as_str())).collect()
            }
            _ => vec![option],
        }
    }

    /// The start of a `sim` or `live` command that reproduces a run.
    pub(in crate::cli) fn command(&self, name: &str, file: Option<&Path>, seed: u64) -> String {
        format!(
            "tidegate {name}{} --seed {seed}{}",
            source::replay(file),
            self.replay(None)
        )
    }
}
