//! Whether a steady load fills a stream with `discard = "new"`.
//!
//! A study's runs are shorter or longer than the load, so they would reach the stream's limits later or sooner than it
//! does. Arithmetic decides instead, and a run that is longer than the load [has room](make_room) for any number.

use std::convert::Infallible;

use tidegate_scenario::{Arrival, Config, Discard, Publishers, Retention, Spec, SubjectChoice};

use super::count::message_count;
use super::{is_steady, length, payload_variance, total_rate};
use crate::document::rate;
use crate::plan::{DEVIATIONS, busiest_share, max_age, record_bytes};
use crate::sample::Status;
use crate::{Sample, bisect};

/// The total rates between which the highest one that fits is searched.
const LOWEST_RATE: f64 = 1e-3;
const HIGHEST_RATE: f64 = 1e10;
/// Finer than the three digits that reports print.
const RESOLUTION: f64 = 1.001;
/// Messages of random sizes exceed their mean total by this many standard deviations in about one run of a thousand.
const SIZE_DEVIATIONS: f64 = 3.0;

/// A load as it is written, whose stream rejects messages at its limits.
#[derive(Clone)]
pub(crate) struct FullLoad(Config);

/// The most that one stream holds during the load.
#[derive(Clone, Copy, Default)]
struct Contents {
    messages: f64,
    bytes: f64,
    /// Of the bytes, through the sizes of the messages.
    variance: f64,
    /// The messages of the busiest subject of one publisher, and of those that publishers share.
    own_subject: f64,
    shared_subject: f64,
}

impl FullLoad {
    /// `None` if the stream rejects nothing, or if only the runs of `studied` can show whether it does.
    pub(crate) fn of(written: &Spec, studied: &Spec) -> Option<Self> {
        let config = &written.config;
        // Headers can make the stream drop or remove messages, which the arithmetic does not know.
        let has_headers = config.publishers.iter().any(|it| !it.headers.is_empty());
        let has_same_length = length(config) == Some(length(&studied.config)?);
        let is_left_to_runs = has_headers && has_same_length && can_fill(&studied.config);
        (can_fill(config) && is_steady(written) && !is_left_to_runs).then(|| Self(config.clone()))
    }

    /// The highest total rate at which the whole load fits. It is 0 or infinite if the rate makes no difference.
    pub(crate) fn highest_rate(&self) -> f64 {
        let fits = |rate: f64| self.exceeded_limit(rate).is_none();
        if fits(HIGHEST_RATE) {
            return f64::INFINITY;
        }
        if !fits(LOWEST_RATE) {
            return 0.0;
        }
        let passes = |rate| Ok::<_, Infallible>(fits(rate));
        let Ok(highest) = bisect::last_passing(LOWEST_RATE, HIGHEST_RATE, RESOLUTION, passes);
        highest
    }

    /// The same as a multiple of the load's own rate. It is infinite for a closed loop.
    pub(crate) fn highest_factor(&self) -> f64 {
        total_rate(&self.0).map_or(f64::INFINITY, |rate| self.highest_rate() / rate)
    }

    /// Why the load cannot finish at this total rate.
    pub(crate) fn problem(&self, total: f64) -> Option<String> {
        let key = self.exceeded_limit(total)?;
        Some(format!(
            "the whole load exceeds stream.{key}, and with discard = \"new\" the stream then rejects messages"
        ))
    }

    /// What the stream's limit allows, and how to lift it.
    pub(crate) fn advice(&self) -> String {
        let highest = self.highest_rate();
        let room = match length(&self.0).filter(|_| highest.is_normal()) {
            Some(length) => format!(
                "The stream has room for {} during the {} of the load",
                rate(highest),
                tidegate_core::units::Span(length)
            ),
            None if highest.is_normal() => format!("The stream has room for {}", rate(highest)),
            None => "The stream has no room for all messages of the load".to_owned(),
        };
        format!("{room}; raise its limits, or set a shorter stream.max_age.")
    }

    /// Fails a short run of the load if the whole load would fill the stream.
    pub(crate) fn judge(&self, sample: &mut Sample) {
        let total = total_rate(&self.0).unwrap_or(sample.throughput_per_second);
        if sample.status < Status::Failed
            && let Some(problem) = self.problem(total)
        {
            sample.status = Status::Failed;
            sample.problem = Some(problem);
        }
    }

    /// The key of a limit that some stream reaches at this total rate.
    fn exceeded_limit(&self, total: f64) -> Option<&'static str> {
        let stream = &self.0.stream;
        let exceeds = |held: f64, limit: Option<u64>| limit.is_some_and(|it| held > it as f64);
        self.contents(total).into_iter().find_map(|held| {
            let subject = held.own_subject.max(held.shared_subject);
            let bytes = held.bytes + SIZE_DEVIATIONS * held.variance.sqrt();
            if exceeds(bytes, stream.max_bytes.map(|bytes| bytes.0)) {
                Some("max_bytes")
            } else if exceeds(held.messages, stream.max_messages) {
                Some("max_messages")
            } else if stream.discard_new_per_subject
                && exceeds(subject, stream.max_messages_per_subject)
            {
                Some("max_messages_per_subject")
            } else {
                None
            }
        })
    }

    /// Of each stream. Groups keep their proportions if all have a rate, and otherwise get equal shares.
    fn contents(&self, total: f64) -> Vec<Contents> {
        let (config, stream) = (&self.0, &self.0.stream);
        let factor = total_rate(config).map(|written| total / written);
        let equal_share = total / config.publisher_count() as f64;
        let mut streams = vec![Contents::default(); stream.count as usize];
        let mut first = 0;
        for group in &config.publishers {
            let own = group.rate_per_second.zip(factor);
            let rate = own.map_or(equal_share, |(rate, factor)| rate * factor);
            let record = record_bytes(stream, group, first);
            let shares_subjects = !group.subject.contains("{publisher}");
            // Publishers are assigned to the streams in turn.
            for offset in 0..group.count.min(stream.count) {
                let publishers = f64::from((group.count - offset).div_ceil(stream.count));
                let held = &mut streams[((first + offset) % stream.count) as usize];
                let mut messages = self.retained(group, publishers, rate);
                let mut subjects = f64::from(group.subjects);
                if shares_subjects {
                    held.shared_subject += on_busiest_subject(group, messages);
                } else {
                    let busiest = on_busiest_subject(group, self.retained(group, 1.0, rate));
                    held.own_subject = held.own_subject.max(busiest);
                    subjects *= publishers;
                }
                if let Some(limit) = stream.max_messages_per_subject {
                    messages = messages.min(limit as f64 * subjects);
                }
                held.messages += messages;
                held.bytes += messages * record;
                held.variance += messages * payload_variance(group);
            }
            first += group.count;
        }
        streams
    }

    /// The most messages that a stream holds of some `publishers` of a group, which each have this `rate`.
    fn retained(&self, group: &Publishers, publishers: f64, rate: f64) -> f64 {
        let stop = group.stop.map(|stop| stop.0.as_secs_f64());
        let seconds = stop.into_iter().chain(max_age(&self.0.stream));
        let by_time = seconds.reduce(f64::min).map(|seconds| {
            let burst = f64::from(group.burst);
            let bursts = rate * seconds / burst;
            if group.arrival == Arrival::Constant {
                publishers * bursts.ceil() * burst
            } else {
                with_chance(publishers * bursts) * burst
            }
        });
        let by_count = message_count(group).map(|count| publishers * count);
        let limits = by_time.into_iter().chain(by_count);
        limits.fold(f64::INFINITY, f64::min)
    }
}

/// Whether the stream rejects messages at its limits, and nothing but their age removes any.
fn can_fill(config: &Config) -> bool {
    let removes_consumed = config.stream.retention.unwrap_or_default() != Retention::Limits;
    let is_emptied = removes_consumed && !config.consumers.is_empty();
    config.stream.discard == Discard::New && !is_emptied
}

/// Lets a stream that would fill remove its oldest messages instead. It keeps its limits, which bound its storage.
pub(super) fn make_room(config: &mut Config) {
    if can_fill(config) {
        config.stream.discard = Discard::Old;
        config.stream.discard_new_per_subject = false;
    }
}

/// The simulator does not expire messages, so its runs would fill a stream that `max_age` keeps small.
pub(crate) fn imitate_expiry(scenario: &mut Spec) {
    let expires = max_age(&scenario.config.stream).is_some();
    if expires && is_steady(scenario) && length(&scenario.config).is_some() {
        make_room(&mut scenario.config);
    }
}

fn on_busiest_subject(group: &Publishers, messages: f64) -> f64 {
    let mean = messages * busiest_share(group);
    if group.subjects > 1 && group.subject_choice != SubjectChoice::InTurn {
        with_chance(mean).min(messages)
    } else {
        mean
    }
}

/// The most that a Poisson count with this mean reaches.
fn with_chance(mean: f64) -> f64 {
    mean + DEVIATIONS * (mean.sqrt() + 1.0)
}

#[cfg(test)]
mod tests {
    use tidegate_core::machine::Time;

    use super::*;
    use crate::workload::timed;

    /// Of two publishers with constant arrivals and these further keys.
    fn highest_rate(stream: &str, group: &str) -> Option<f64> {
        let text = format!(
            "[stream]\nstorage = 'memory'\ndiscard = 'new'\n{stream}\n[[publishers]]\ncount = 2\npayload = 74\n\
             arrival = 'constant'\nrate_per_second = 10\n{group}"
        );
        let written = Spec::parse("test.toml", &text).unwrap();
        let studied = timed(&written, Some(Time::NEVER));
        Some(FullLoad::of(&written, &studied)?.highest_rate().round())
    }

    #[test]
    fn each_limit_bounds_the_rate() {
        let long = "stop = '1000s'";
        for (stream, highest) in [
            ("max_messages = 100000", 100.0),
            // A record has 16 bytes besides the payload and the subject `tidegate.0`.
            ("max_bytes = '10MB'", 100.0),
            ("max_messages = 100000\nmax_age = '500s'", 200.0),
            ("max_messages = 100000\ncount = 2", 200.0),
            (
                "max_messages_per_subject = 5000\ndiscard_new_per_subject = true",
                10.0,
            ),
            // Old messages of a subject are replaced, so the stream stays small.
            (
                "max_messages = 100000\nmax_messages_per_subject = 5000",
                f64::INFINITY,
            ),
        ] {
            assert_eq!(highest_rate(stream, long), Some(highest), "{stream}");
        }
    }

    #[test]
    fn a_count_fits_at_every_rate_or_at_none() {
        let stream = "max_messages = 100000";
        assert_eq!(highest_rate(stream, "messages = 50001"), Some(0.0));
        let fitting = highest_rate(stream, "messages = 50000");
        assert_eq!(fitting, Some(f64::INFINITY));
    }

    #[test]
    fn short_loads_with_headers_are_simulated_instead() {
        let stream = "max_messages = 1000";
        assert_eq!(highest_rate(stream, "stop = '5s'"), Some(200.0));
        let duplicates =
            "stop = '5s'\nheaders = [{ from = 1, to = 9, name = 'Nats-Msg-Id', value = 'same' }]";
        assert_eq!(highest_rate(stream, duplicates), None);
    }
}
