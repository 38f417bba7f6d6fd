//! What a steady load does only after many messages: it starts its second batch, or first sets a header.
//!
//! A shortened run ends before that, so one of the runs that confirm an answer is stretched until it has happened.

use tidegate_core::machine::Time;
use tidegate_scenario::{Publishers, Spec};

use super::{is_steady, length};
use crate::header::Header;
use crate::warning::LOAD_PARTLY_TESTED;

/// A run of more messages than this would take longer than the rest of a study.
const MAX_MESSAGES: f64 = 1e6;
/// The run goes on for this much longer than the event needs, so that publishers with random arrivals reach it too.
const OVERSHOOT: f64 = 1.1;

/// The late events of a load as it is written.
#[derive(Clone, Copy)]
pub(crate) struct LateEvents {
    /// Infinite if only a number of messages ends the load.
    written_seconds: f64,
    may_stretch: bool,
}

impl LateEvents {
    /// Runs on real servers are never stretched, because they take the user's time.
    pub(crate) fn of(written: &Spec, is_live: bool) -> Self {
        Self {
            may_stretch: !is_live,
            ..Self::unreached(written)
        }
    }

    /// For a study that stretches no run.
    pub(crate) fn unreached(written: &Spec) -> Self {
        Self {
            written_seconds: length(&written.config).map_or(f64::INFINITY, Time::as_secs_f64),
            may_stretch: false,
        }
    }

    /// How many times as long `run` must be to reach them. `None` if it does already, or cannot be made to.
    /// `closed_rate` is the throughput of publishers that have no rate.
    pub(crate) fn stretch(self, run: &Spec, closed_rate: f64) -> Option<f64> {
        let (factor, messages) = self.distance(run, closed_rate)?;
        self.is_affordable(messages).then_some(factor)
    }

    /// Warns if no run of the study reaches them.
    pub(crate) fn warn_if_unreached(self, header: &mut Header, run: &Spec, closed_rate: f64) {
        if let Some(seconds) = self.unreached_until(run, closed_rate) {
            let clause = format!(
                "the runs end before the load starts its second batch or sets its last header; run the answer for the \
                 whole load, or add --duration {}s",
                seconds.ceil()
            );
            header.warn(LOAD_PARTLY_TESTED, &clause);
        }
    }

    /// The seconds that a run would need to reach them, if none of the study does.
    fn unreached_until(self, run: &Spec, closed_rate: f64) -> Option<f64> {
        let (factor, messages) = self.distance(run, closed_rate)?;
        let seconds = factor * length(&run.config)?.as_secs_f64();
        (!self.is_affordable(messages)).then_some(seconds)
    }

    fn is_affordable(self, messages: f64) -> bool {
        self.may_stretch && messages <= MAX_MESSAGES
    }

    /// The factor on the length of `run` that reaches the last event, and the messages until then.
    fn distance(self, run: &Spec, closed_rate: f64) -> Option<(f64, f64)> {
        let config = &run.config;
        let seconds = length(config).filter(|_| is_steady(run))?.as_secs_f64();
        let share = closed_rate / config.publisher_count() as f64;
        let rate = |group: &Publishers| group.rate_per_second.unwrap_or(share);
        let groups = config.publishers.iter();
        let times = groups.flat_map(|group| events(group).map(move |at| at / rate(group)));
        let last = times
            .filter(|time| *time < self.written_seconds)
            .reduce(f64::max)?;
        let needed = (OVERSHOOT * last).min(self.written_seconds);
        let groups = config.publishers.iter();
        let total: f64 = groups.map(|it| f64::from(it.count) * rate(it)).sum();
        (needed > seconds).then_some((needed / seconds, needed * total))
    }
}

/// The numbers of a publisher's messages at which something happens for the first time.
fn events(group: &Publishers) -> impl Iterator<Item = f64> {
    let has_batches = group.batches != 1 && group.messages != u32::MAX;
    let second_batch = has_batches.then_some(group.messages);
    let headers = group.headers.iter().map(|rule| rule.from);
    headers.chain(second_batch).map(f64::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::timed;

    /// Of two publishers with 100 msg/s each, whose runs are shortened to 10 s.
    fn stretch_and_warning(keys: &str) -> (Option<f64>, bool) {
        let text = format!(
            "[[publishers]]\ncount = 2\narrival = 'constant'\nrate_per_second = 100\nbatches = 0\n{keys}"
        );
        let written = Spec::parse("test.toml", &text).unwrap();
        let run = timed(&written, Some(Time::NEVER));
        let events = LateEvents::of(&written, false);
        let stretch = events.stretch(&run, 0.0).map(f64::round);
        (stretch, events.unreached_until(&run, 0.0).is_some())
    }

    #[test]
    fn a_run_reaches_the_second_batch_if_the_load_does() {
        for (keys, expected) in [
            ("messages = 100\nstop = '1h'", (None, false)),
            ("messages = 10000\nstop = '1h'", (Some(11.0), false)),
            ("messages = 10000\nstop = '1m'", (None, false)),
            ("messages = 1000000\nstop = '10h'", (None, true)),
        ] {
            assert_eq!(stretch_and_warning(keys), expected, "{keys}");
        }
    }
}
