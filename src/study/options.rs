//! Options of the studies that are not part of their scenario.

use std::path::PathBuf;

use tidegate_control::Coordinator;
use tidegate_study::tune::Margin;
use tidegate_study::{CommandLine, Vary};

use super::worker_pool;
use crate::Cancel;

/// The options that all studies share.
#[derive(Clone)]
pub(crate) struct Common<'a> {
    pub(crate) repeats: Option<usize>,
    pub(crate) jobs: Option<u32>,
    pub(crate) strict: bool,
    pub(crate) cancel: Cancel,
    pub(crate) log: fn(&str),
    /// The command that repeats the study.
    pub(crate) replay: String,
    /// The files and flags of that command. A library call has none.
    pub(crate) command_line: Option<&'a dyn CommandLine>,
    /// Runs the simulations instead of local threads.
    pub(crate) coordinator: Option<&'a Coordinator>,
    pub(crate) watcher: Option<&'a dyn Watcher>,
    /// The folder in which finished runs are recorded, so that the same study resumes.
    pub(crate) journal: Option<PathBuf>,
    /// Whether the caller removes the journal, once it has saved the report.
    pub(crate) keep_journal: bool,
}

/// Follows the progress of a study.
pub(crate) trait Watcher: Sync {
    fn observe(&self, step: Step);
}

#[derive(Clone, Copy)]
pub(crate) enum Step {
    /// A phase of about this many runs has begun.
    Begun(usize),
    /// A new estimate of that number.
    Expecting(usize),
    /// One run has finished.
    Finished,
    /// The phase has ended.
    Ended,
}

impl Default for Common<'_> {
    fn default() -> Self {
        Self {
            repeats: None,
            jobs: None,
            strict: false,
            cancel: Cancel::default(),
            log: |_| {},
            replay: String::new(),
            command_line: None,
            coordinator: None,
            watcher: None,
            journal: None,
            keep_journal: false,
        }
    }
}

impl Common<'_> {
    pub(super) fn threads(&self) -> usize {
        worker_pool::threads(self.jobs)
    }

    pub(super) fn report(&self, step: Step) {
        self.watcher.inspect(|watcher| watcher.observe(step));
    }
}

/// The builder methods for the field `common`.
macro_rules! common_options {
    () => {
        /// Sets the repeats of each measurement, which use consecutive seeds. 0 lets the study choose.
        pub fn repeats(mut self, repeats: usize) -> Self {
            self.common.repeats = (repeats > 0).then_some(repeats);
            self
        }

        /// Sets the number of parallel simulations; 0 means one per core.
        pub fn jobs(mut self, jobs: u32) -> Self {
            self.common.jobs = (jobs > 0).then_some(jobs);
            self
        }

        /// Lets another thread end the study early.
        pub fn cancel(mut self, cancel: &$crate::Cancel) -> Self {
            self.common.cancel = cancel.clone();
            self
        }

        /// Receives status messages, such as the expected cost on real servers. By default they are dropped.
        pub fn log(mut self, log: fn(&str)) -> Self {
            self.common.log = log;
            self
        }

        /// Sets the command that the report names for repeating the study.
        pub fn replay(mut self, command: String) -> Self {
            self.common.replay = command;
            self
        }
    };
}
pub(super) use common_options;

/// The builder method of the studies that can resume.
macro_rules! journal_option {
    () => {
        /// Records finished runs in this existing folder, so that the same study resumes after an interruption. On real
        /// servers, only a sweep does.
        pub fn journal(mut self, folder: impl Into<std::path::PathBuf>) -> Self {
            self.common.journal = Some(folder.into());
            self
        }
    };
}
pub(super) use journal_option;

/// The same, for the studies of a user's scenario.
macro_rules! scenario_options {
    ($options:ident) => {
        impl $options<'_> {
            common_options!();
            journal_option!();

            /// Treats the warnings that `expect.warnings` does not permit as [unmet](crate::StudyReport::unmet)
            /// expectations. Live runs also refuse existing streams and ignored settings.
            pub fn strict(mut self, strict: bool) -> Self {
                self.common.strict = strict;
                self
            }
        }

        impl<'a> $options<'a> {
            pub(crate) fn with(common: Common<'a>) -> Self {
                Self {
                    common,
                    ..Self::default()
                }
            }
        }
    };
}

/// Options of [`tune`](crate::tune). The defaults are those of the command line.
#[derive(Clone, Default)]
#[must_use]
pub struct TuneOptions<'a> {
    pub(super) common: Common<'a>,
    pub(super) confirm: bool,
    pub(super) margin: Option<Margin>,
}

scenario_options!(TuneOptions);

impl TuneOptions<'_> {
    /// Sets what a setting should carry beyond the stated load, instead of 50 % more load and twice the round trip.
    pub fn margin(mut self, margin: Margin) -> Self {
        self.margin = Some(margin);
        self
    }

    /// Searches in the simulator, and measures only the finalists on the live target.
    pub fn confirm(mut self, confirm: bool) -> Self {
        self.confirm = confirm;
        self
    }
}

/// Options of [`capacity`](crate::capacity). The defaults are those of the command line.
#[derive(Clone, Default)]
#[must_use]
pub struct CapacityOptions<'a> {
    pub(super) common: Common<'a>,
    pub(super) vary: Option<Vary>,
}

scenario_options!(CapacityOptions);

impl CapacityOptions<'_> {
    /// Also finds the capacity for each value of one key.
    pub fn vary(mut self, vary: Vary) -> Self {
        self.vary = Some(vary);
        self
    }
}

/// Options of [`sweep`](crate::sweep). The defaults are those of the command line.
#[derive(Clone, Default)]
#[must_use]
pub struct SweepOptions<'a> {
    pub(super) common: Common<'a>,
    pub(super) dimensions: Vec<Vary>,
}

scenario_options!(SweepOptions);

impl SweepOptions<'_> {
    /// Adds a key and its values. The sweep runs every combination.
    pub fn vary(mut self, vary: Vary) -> Self {
        self.dimensions.push(vary);
        self
    }
}
