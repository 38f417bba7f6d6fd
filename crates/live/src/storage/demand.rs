//! Estimates how much a scenario adds to one stream, and how fast.

use serde_json::Value;

use super::copies::Route;
use super::pool::{Footprint, Kind};
use super::volume::Volume;
use crate::connection::preflight::largest_message;
use crate::streams::guard::{fastest_rate, largest_load_of, random_excess};
use tidegate_core::units::Span;
use tidegate_driver::load::PROBE_PAYLOAD_BYTES;
use tidegate_scenario::{Arrival, ClientKind, Config, Publishers};

/// What a store adds to the subject, headers and payload (`memStoreMsgSize` and `fileStoreMsgSize` in nats-server).
const MEMORY_OVERHEAD: u64 = 16;
const FILE_OVERHEAD: u64 = 34;
/// The speed assumed for a load without a rate: messages per second in one stream, and bytes per second over all
/// streams and replicas. Both are meant to be too high. If a run is faster, the watch uses what it measures.
const UNPACED_MESSAGES_PER_SECOND: f64 = 2e6;
const UNPACED_BYTES_PER_SECOND: f64 = (1_u64 << 30) as f64;
/// The speed at which such a load is expected to run at least, which matters if the time limit ends it.
const SLOW_BYTES_PER_SECOND: f64 = 10e6;
/// The default size of a stream's ingest queue (`streamDefaultMaxQueueBytes`). A server drops what exceeds it.
const INGEST_QUEUE_BYTES: f64 = (128_u64 << 20) as f64;
/// The default of `in_flight`.
const ASYNC_WINDOW: u16 = 256;
/// The longest time that the watch needs to stop the publishers. The bursts within it cannot be prevented.
const BURST_SECONDS: f64 = 0.75;

/// The header that a stream adds to a message that it sources, without the names of the stream and the subject in it.
const SOURCE_HEADER_BYTES: u64 = 64;

/// What a run does to one stream, in bytes per replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    /// The growth that is certain if the servers keep up.
    pub(super) least_growth: f64,
    /// An upper estimate of the size that the stream reaches, which is infinite if nothing bounds it.
    pub(super) ceiling: f64,
    pub(super) bytes_per_second: f64,
    /// What may be stored besides that rate: bursts, and messages in flight when the publishers stop.
    pub(super) in_flight: f64,
}

impl Demand {
    /// The demand on the stream with this `index` and server `config`.
    pub(super) fn of(settings: &Config, index: usize, stream: &Footprint, config: &Value) -> Self {
        Self::estimate(settings, index, stream, config, |_| 0)
    }

    /// The demand on a stream that copies from those of the run by these `routes`. Its own limits apply, not theirs.
    pub(super) fn of_copy(
        settings: &Config,
        routes: &[Route],
        stream: &Footprint,
        config: &Value,
    ) -> Self {
        let header = |group: &Publishers| {
            if config["mirror"].is_null() {
                SOURCE_HEADER_BYTES
                    + settings.stream.name.len() as u64
                    + longest_subject(settings, group)
            } else {
                0
            }
        };
        let mut total = Self {
            least_growth: 0.0,
            ceiling: stream.stored,
            bytes_per_second: 0.0,
            in_flight: 0.0,
        };
        for route in routes {
            let part = Self::estimate(settings, route.origin, stream, config, header);
            // The routes share the stream's limits, so only the largest is certain.
            if !route.is_filtered {
                total.least_growth = total.least_growth.max(part.least_growth);
            }
            total.ceiling += (part.ceiling - stream.stored).max(0.0);
            total.bytes_per_second += part.bytes_per_second;
            total.in_flight += part.in_flight;
        }
        total
    }

    /// `added` is what the stream adds to each message of a group.
    fn estimate(
        settings: &Config,
        index: usize,
        stream: &Footprint,
        config: &Value,
        added: impl Fn(&Publishers) -> u64,
    ) -> Self {
        let limit = |name: &str| {
            let limit = config[name].as_f64().filter(|limit| *limit > 0.0);
            limit.unwrap_or(f64::INFINITY)
        };
        let (max_age, per_subject) = (limit("max_age") / 1e9, limit("max_msgs_per_subject"));
        let time_limit = settings.time_limit.0.as_nanos() as f64 / 1e9;
        let overhead = match stream.kind {
            Kind::Memory => MEMORY_OVERHEAD,
            Kind::File => FILE_OVERHEAD,
        };
        let record = |group: &Publishers| {
            largest_message(group) + longest_subject(settings, group) + overhead + added(group)
        };

        let mut largest_record = f64::from(PROBE_PAYLOAD_BYTES);
        let mut smallest_record = f64::INFINITY;
        let (mut least, mut paced, mut in_flight) = (0.0, 0.0, 0.0);
        let (mut unpaced, mut bursts) = (0.0_f64, 0.0);
        let mut volumes = Vec::new();
        let mut subjects = settings.probes.len() as f64;
        for (group, publishers) in publishers_of(settings, index) {
            let volume = Volume::of(group, record(group));
            volumes.push(volume);
            let smallest = (group.payload.smallest().0 + overhead) as f64;
            largest_record = largest_record.max(volume.largest);
            smallest_record = smallest_record.min(smallest);
            subjects += publishers * f64::from(group.subjects);
            let each = fewest_messages(group, max_age).unwrap_or(0.0);
            let in_time = match fastest_rate(group) {
                Some(rate) => publishers * rate * time_limit,
                None => SLOW_BYTES_PER_SECOND / smallest * time_limit,
            };
            let messages = (publishers * each).min(in_time);
            least += messages.min(per_subject) * smallest;
            in_flight += volume.most(publishers * window(group));
            match fastest_rate(group) {
                Some(rate) => {
                    paced += volume.most(publishers * rate);
                    bursts += volume.most(burst_messages(group, publishers, rate));
                }
                None => unpaced = unpaced.max(UNPACED_MESSAGES_PER_SECOND * volume.mean),
            }
        }
        let copies = stream.replicas as f64 * f64::from(settings.stream.count);
        let in_flight = in_flight.min(INGEST_QUEUE_BYTES) + bursts;

        let whole_load = largest_load_of(settings, record).map_or(f64::INFINITY, |(_, size)| size);
        let size_of_any = |messages: f64| {
            let of_groups = volumes.iter().map(|volume| volume.most(messages));
            of_groups.fold(messages * f64::from(PROBE_PAYLOAD_BYTES), f64::max)
        };
        let mut most = whole_load.min(size_of_any(limit("max_msgs")));
        if per_subject.is_finite() {
            most = most.min(size_of_any(per_subject * subjects));
        }
        // `max_age` is no bound, because publishers send their backlog at once after a pause.
        // A full stream is checked against the account's limit before it discards a message for the new one.
        let ceiling = (stream.stored + most).min(limit("max_bytes") + largest_record);

        // Consumers may remove every message at once, unless the retention is by limits.
        let keeps_messages = config["retention"] == "limits";
        let size_limit = limit("max_bytes").min(limit("max_msgs") * smallest_record);
        Self {
            least_growth: if keeps_messages {
                least.min(size_limit - stream.stored).max(0.0)
            } else {
                0.0
            },
            ceiling,
            bytes_per_second: paced + unpaced.min(UNPACED_BYTES_PER_SECOND / copies),
            in_flight,
        }
    }
}

/// The groups that publish to the stream with this `index`, and how many of their publishers do.
fn publishers_of(settings: &Config, index: usize) -> Vec<(&Publishers, f64)> {
    let streams = u64::from(settings.stream.count);
    // Publishers are assigned to streams round-robin.
    let among_first = |publishers: u64| publishers.saturating_sub(index as u64).div_ceil(streams);
    let (mut groups, mut first) = (Vec::new(), 0);
    for group in &settings.publishers {
        let end = first + u64::from(group.count);
        let publishers = among_first(end) - among_first(first);
        if publishers > 0 && !group.outside_stream {
            groups.push((group, publishers as f64));
        }
        first = end;
    }
    groups
}

fn longest_subject(settings: &Config, group: &Publishers) -> u64 {
    let last_publisher = settings.publisher_count().saturating_sub(1) as u32;
    let template = group.subject_template(last_publisher, settings.stream.count);
    template.name(group.subjects.saturating_sub(1)).len() as u64
}

/// The messages that `publishers` may send in bursts, on top of their mean `rate`, before they can be stopped.
fn burst_messages(group: &Publishers, publishers: f64, rate: f64) -> f64 {
    if group.burst <= 1 {
        return 0.0;
    }
    let messages = publishers * f64::from(group.burst)
        + random_excess(group, publishers * rate * BURST_SECONDS);
    let burst_rate = group.burst_rate_per_second.unwrap_or(f64::INFINITY);
    messages.min(publishers * burst_rate * BURST_SECONDS)
}

/// The most messages that one publisher has sent but the stream has not stored.
fn window(group: &Publishers) -> f64 {
    match group.client {
        ClientKind::Core | ClientKind::JetstreamExtra => {
            f64::from(group.flow) * f64::from(group.outstanding_acks)
        }
        ClientKind::JetstreamSync => 1.0,
        ClientKind::JetstreamAsync => f64::from(group.in_flight.unwrap_or(ASYNC_WINDOW)),
        ClientKind::Atomic | ClientKind::JetstreamExtraAtomic => f64::from(group.messages),
        ClientKind::Publish => f64::INFINITY,
    }
}

/// The messages that one publisher sends within `max_age` seconds, if its settings determine that.
fn fewest_messages(group: &Publishers, max_age: f64) -> Option<f64> {
    if group.moments.is_some() {
        return None;
    }
    let counted = match group.batches {
        0 => f64::INFINITY,
        batches => f64::from(group.messages) * f64::from(batches),
    };
    let seconds = |stop: Span| stop.0.since(group.start.0).as_nanos() as f64 / 1e9;
    let duration = group.stop.map_or(f64::INFINITY, seconds).min(max_age);
    if duration.is_infinite() {
        return Some(counted).filter(|counted| counted.is_finite());
    }
    let is_steady =
        group.arrival != Arrival::Closed && group.rates.is_empty() && group.on_for.is_none();
    let rate = group.rate_per_second.filter(|_| is_steady)?;
    Some((rate * duration).min(counted))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use tidegate_scenario::Spec;

    /// The demand of two publishers whose messages take 1,000 bytes in a memory store.
    fn demand(group: &str, stream: &str) -> Demand {
        let text = format!(
            "[stream]\nstorage = 'memory'\n{stream}\n[[publishers]]\ncount = 2\npayload = '974B'\n{group}"
        );
        let settings = Spec::parse("x.toml", &text).unwrap().config;
        let config = settings.stream.server_config();
        let stream = Footprint::from_info(&json!({ "config": config }));
        Demand::of(&settings, 0, &stream, &config)
    }

    #[test]
    fn every_stream_limit_bounds_the_load() {
        let paced = "batches = 0\nstop = '100s'\narrival = 'constant'\nrate_per_second = 500";
        for (stream, least, most) in [
            ("", 99e6, 100.1e6),
            ("count = 2", 49.5e6, 50.3e6),
            ("max_bytes = '1MB'", 1e6, 1.002e6),
            ("max_messages = 10", 9_900.0, 10_000.0),
            ("max_messages_per_subject = 10", 9_900.0, 20_000.0),
            ("max_age = '10s'\nduplicate_window = '1s'", 9.9e6, 100.1e6),
            ("retention = 'interest'", 0.0, 100.1e6),
        ] {
            let demand = demand(paced, stream);
            assert_eq!(demand.least_growth, least, "{stream}");
            assert!((least..=most).contains(&demand.ceiling), "{demand:?}");
        }
    }

    #[test]
    fn a_timed_closed_loop_is_unbounded_and_fast() {
        let demand = demand("batches = 0\nstop = '1s'", "");
        assert_eq!((demand.least_growth, demand.ceiling), (0.0, f64::INFINITY));
        assert_eq!(demand.bytes_per_second, UNPACED_BYTES_PER_SECOND);
    }

    #[test]
    fn random_sizes_count_by_their_total() {
        // Each load holds about 2.5 MB at a time.
        for (load, stream) in [
            ("messages = 2000\nbatches = 1", ""),
            ("batches = 0\nstop = '9s'", "max_messages = 2000"),
            (
                "batches = 0\nstop = '9s'",
                "max_messages_per_subject = 2000",
            ),
        ] {
            let text = format!(
                "[stream]\n{stream}\n[[publishers]]\npayload = {{ median = '1KiB', p99 = '4KiB' }}\n{load}"
            );
            let settings = Spec::parse("x.toml", &text).unwrap().config;
            let config = settings.stream.server_config();
            let stream = Footprint::from_info(&json!({ "config": config }));
            let demand = Demand::of(&settings, 0, &stream, &config);
            assert!((2.5e6..4e6).contains(&demand.ceiling), "{demand:?}");
            assert!(demand.in_flight < 4e6, "{demand:?}");
        }
    }

    #[test]
    fn max_age_bounds_neither_bursts_nor_backlogs() {
        let paced = "batches = 0\nstop = '100s'\narrival = 'constant'\nrate_per_second = 500";
        let aging = "max_age = '1s'\nduplicate_window = '1s'";
        let even = demand(paced, aging);
        assert_eq!(even.ceiling, demand(paced, "").ceiling);
        let bursty = demand(&format!("{paced}\nburst = 2500"), aging);
        assert_eq!(bursty.in_flight - even.in_flight, 5e6);
    }
}
