//! The observers of a run.

use crate::convert::Convert;
use crate::event::Observer;
use crate::judge::Findings;
use crate::machine::Time;
use crate::measure::Summary;
use crate::scenario::{Settings, to_config};
use tidegate_driver::watch as current;
pub use tidegate_driver::watch::{Observations, Observers, ShardObservations};

frozen! {
    #[derive(Clone, Debug)]
    struct Seen = current::Observations {
        trace_hash: Option<u64>, findings: Findings, summary: Summary,
    };
}

pub fn judges(
    settings: &tidegate_scenario::facade::Settings,
    server_watched: bool,
) -> tidegate_observe::judge::Judges {
    current::judges(&to_config(settings), server_watched)
}

pub struct Watch<'a>(Observers<'a>);

impl<'a> Watch<'a> {
    pub fn new(
        settings: &Settings,
        server_watched: bool,
        extra: Option<&'a mut dyn Observer>,
    ) -> Self {
        Self(Observers::of(&settings.thaw(), server_watched, extra))
    }

    pub fn finish(self, end: Time) -> Seen {
        self.0.finish(end).convert()
    }

    forward! {
        const fn published(&self) -> u64;
        const fn settle(&mut self);
    }
}

forward_observer!(Watch<'_>);
