//! The scenario files and flags of a study, from which it loads its variants.

use std::path::Path;
use std::sync::OnceLock;

use tidegate_scenario::{InputError, LiveServers, RunsIn, Spec};
use tidegate_study::{CommandLine, FlagChanges};

use super::StudyArguments;
use crate::cli::Failure;
use crate::cli::source::Source;

pub(super) struct StudyCommand<'a> {
    arguments: &'a StudyArguments,
    servers: Option<LiveServers>,
    inputs: Vec<Input<'a>>,
}

struct Input<'a> {
    source: Source<'a>,
    /// The scenario without flags, so that its files are read once. `None` if it is valid only with them.
    without_flags: OnceLock<Option<Spec>>,
}

impl<'a> StudyCommand<'a> {
    /// `others` are the scenario files after the first.
    pub(super) fn new(
        arguments: &'a StudyArguments,
        others: impl Iterator<Item = &'a Path>,
        servers: Option<LiveServers>,
    ) -> Result<Self, Failure> {
        let mut inputs = Vec::new();
        for file in std::iter::once(arguments.file.as_deref()).chain(others.map(Some)) {
            inputs.push(Input {
                source: Source::open(file)?,
                without_flags: OnceLock::new(),
            });
        }
        Ok(Self {
            arguments,
            servers,
            inputs,
        })
    }
}

impl Input<'_> {
    fn load(&self, world: RunsIn, overrides: &[String]) -> Result<Spec, InputError> {
        let read = || self.source.load(world, &[]).ok();
        let Some(mut scenario) = self.without_flags.get_or_init(read).clone() else {
            return self.source.load(world, overrides);
        };
        scenario.apply_set(overrides)?;
        Ok(scenario)
    }
}

impl CommandLine for StudyCommand<'_> {
    fn seed(&self) -> Option<u64> {
        self.arguments.seed
    }

    fn load(&self, file: usize, changes: &FlagChanges) -> Result<Spec, InputError> {
        let world = self.servers.map_or(RunsIn::Sim, |_| RunsIn::Live);
        let load = |overrides: &[String]| self.inputs[file].load(world, overrides);
        let flags = self.arguments.workload.changed(changes);
        flags
            .resolve_with(&load, self.servers)
            .map_err(|failure| match failure {
                Failure::Input(error) => error,
                // The study says which variant it is.
                other => InputError {
                    file: String::new(),
                    line: None,
                    key: None,
                    message: other.to_string(),
                },
            })
    }

    fn sim_command(&self, changes: &FlagChanges) -> String {
        let flags = self.arguments.workload.changed(changes);
        let words = flags.replay(self.arguments.file.as_deref());
        format!("tidegate sim{words}")
    }
}
