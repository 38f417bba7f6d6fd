//! The page of the commands and their options, from the command line's own definition.

use clap::{Arg, Command};

use super::markdown::{Page, code_list, link, prose};

/// The options under one heading of a command's help.
#[derive(Clone, PartialEq)]
struct Group {
    heading: Option<String>,
    rows: Vec<Vec<String>>,
}

pub(super) fn page() -> String {
    let mut root = tidegate::cli::command();
    root.build();
    let commands = runnable(&root);
    let shared = shared_groups(&commands);
    let mut page = Page::new("Commands");
    let summaries = commands.iter().map(|command| {
        let name = format!("`{}`", full_name(command));
        vec![link(&name, &name), about(command)]
    });
    page.table(&["Command", "Purpose"], summaries);
    for command in &commands {
        describe(&mut page, command, &shared);
    }
    for group in shared {
        page.heading(2, &group.title());
        page.table(&["Option", "Meaning"], group.rows);
    }
    page.finish()
}

/// The visible commands without subcommands.
fn runnable(parent: &Command) -> Vec<&Command> {
    let commands = parent.get_subcommands();
    let visible = commands.filter(|it| !it.is_hide_set() && it.get_name() != "help");
    let leaves = visible.flat_map(|command| {
        if command.has_subcommands() {
            runnable(command)
        } else {
            vec![command]
        }
    });
    leaves.collect()
}

/// For each heading, the options that several commands list under it, in the form that most of them have.
fn shared_groups(commands: &[&Command]) -> Vec<Group> {
    let all = commands.iter().flat_map(|command| groups(command));
    let all: Vec<Group> = all.filter(|group| group.heading.is_some()).collect();
    let uses = |group: &Group| all.iter().filter(|other| *other == group).count();
    let mut repeated: Vec<&Group> = all.iter().filter(|group| uses(group) > 1).collect();
    repeated.sort_by_key(|group| (group.heading.clone(), std::cmp::Reverse(uses(group))));
    repeated.dedup_by_key(|group| group.heading.clone());
    repeated.into_iter().cloned().collect()
}

fn describe(page: &mut Page, command: &Command, shared: &[Group]) {
    page.heading(2, &format!("`{}`", full_name(command)));
    page.paragraph(&format!("{}.", about(command)));
    page.code(&command.clone().render_usage().to_string());
    let (common, own): (Vec<Group>, Vec<Group>) = groups(command)
        .into_iter()
        .partition(|group| shared.contains(group));
    for group in own {
        let heading = group.heading.as_deref().unwrap_or("Option");
        page.table(&[heading, "Meaning"], group.rows);
    }
    if !common.is_empty() {
        let titles = common.iter().map(Group::title);
        let links: Vec<String> = titles.map(|title| link(&title, &title)).collect();
        page.paragraph(&format!("It also takes: {}.", links.join(", ")));
    }
    if let Some(notes) = command.get_after_help() {
        page.code(&notes.to_string());
    }
}

fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or_else(|| command.get_name())
}

fn about(command: &Command) -> String {
    let about = command.get_about();
    let about = about.unwrap_or_else(|| panic!("{} needs a doc comment", command.get_name()));
    prose(&about.to_string())
}

impl Group {
    fn title(&self) -> String {
        format!("{} options", self.heading.as_deref().unwrap_or("General"))
    }
}

fn groups(command: &Command) -> Vec<Group> {
    let is_listed =
        |it: &&Arg| !it.is_hide_set() && !["help", "version"].contains(&it.get_id().as_str());
    let mut groups: Vec<Group> = Vec::new();
    for argument in command.get_arguments().filter(is_listed) {
        let heading = argument.get_help_heading().map(str::to_owned);
        let row = vec![format!("`{argument}`"), meaning(argument)];
        match groups.iter_mut().find(|group| group.heading == heading) {
            Some(group) => group.rows.push(row),
            None => groups.push(Group {
                heading,
                rows: vec![row],
            }),
        }
    }
    groups.sort_by_key(|group| group.heading.is_some());
    groups
}

fn meaning(argument: &Arg) -> String {
    let help = argument.get_long_help().or_else(|| argument.get_help());
    let help = help.unwrap_or_else(|| panic!("{argument} needs a doc comment"));
    let mut parts = vec![prose(&help.to_string())];
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values = values.iter().filter(|value| !value.is_hide_set());
        let values: Vec<String> = values
            .map(|value| match value.get_help() {
                Some(help) => format!("`{}` ({})", value.get_name(), prose(&help.to_string())),
                None => format!("`{}`", value.get_name()),
            })
            .collect();
        if !values.is_empty() {
            parts.push(format!("[values: {}]", values.join(", ")));
        }
        let defaults = argument.get_default_values().iter();
        let defaults = code_list(defaults.filter_map(|value| value.to_str()));
        if !defaults.is_empty() && !argument.is_hide_default_value_set() {
            parts.push(format!("[default: {defaults}]"));
        }
    }
    for alias in argument.get_visible_aliases().unwrap_or_default() {
        parts.push(format!("[alias: `--{alias}`]"));
    }
    parts.join(" ")
}
