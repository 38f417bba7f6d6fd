//! What a load needs in bytes: its records, the data that it retains, and traffic between zones.
//!
//! `results/resources.md` gives the sources of the constants.

use std::ops::Add;

use tidegate_core::machine::Time;
use tidegate_scenario::{Arrival, Publishers, Storage, StreamSettings, SubjectChoice};

use super::problem::Problem;
use super::schedule::Variation;
use super::{memory, placement, subjects};
use crate::workload;

/// A file store's record has a length, a sequence, a timestamp, the subject's length and a checksum.
const FILE_RECORD: f64 = 30.0;
const HEADER_LENGTH: f64 = 4.0;
const MEMORY_RECORD: f64 = 16.0;
/// `NATS/1.0` and two line ends.
const HEADER_BLOCK: f64 = 12.0;
/// A colon, a space and a line end.
const HEADER_LINE: f64 = 4.0;
/// `Nats-Msg-Id`, and the run's ID with three separators.
const MESSAGE_ID: f64 = 11.0 + HEADER_LINE + 19.0;
/// `Nats-Batch-Id` with its value, and `Nats-Batch-Sequence`.
const ATOMIC_HEADERS: f64 = 13.0 + 22.0 + 19.0 + 2.0 * HEADER_LINE;
const MIB: f64 = (1 << 20) as f64;
/// The oldest block stays on disk until its last message is removed.
const BLOCK: f64 = 8.0 * MIB;
/// A Raft log is compacted at 8 MiB, in blocks of 4 MiB, and grows while the snapshot is written.
const RAFT_LOG: f64 = 16.0 * MIB;
/// The reply subject of a fast-ingest message, with the framing of a Raft entry or of a routed message.
const IN_TRANSIT: f64 = 90.0;
/// Storage covers a peak of this length on top of the average rate, or the load's own if that is longer. The report says
/// how long one may last.
const PEAK_SECONDS: f64 = 3_600.0;
/// A Poisson count exceeds its mean by this many standard deviations, plus as many arrivals, about once in a billion.
pub(crate) const DEVIATIONS: f64 = 6.0;

/// The load and the data of one stream, or the sum over several.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    pub(super) publishers: f64,
    pub(super) rate: f64,
    /// Subjects, headers and payloads per second.
    pub(super) body_rate: f64,
    /// Stored bytes per second.
    pub(super) record_rate: f64,
    /// Messages per second that have a `Nats-Msg-Id`.
    pub(super) id_rate: f64,
    /// The messages of one burst of every publisher that sends bursts, and their stored bytes.
    pub(super) burst_messages: f64,
    pub(super) burst_bytes: f64,
    /// By how much bursts and chance may exceed the rate over `max_age`, in messages and in stored bytes.
    pub(super) surplus_messages: f64,
    pub(super) surplus_bytes: f64,
    pub(super) subjects: f64,
    /// The messages per second of the busiest subject.
    pub(super) subject_rate: f64,
    pub(super) has_random_subjects: bool,
    /// The bytes of one replica, once the stream is at its limit.
    pub(super) retained: f64,
    /// Its messages at that time.
    pub(super) retained_messages: f64,
    /// The bytes that a limit per subject has removed from within blocks, and that those blocks still hold.
    pub(super) replaced: f64,
    /// The rates above are those of the peak, and these are their averages.
    pub(super) mean_rate: f64,
    pub(super) mean_body_rate: f64,
    pub(super) mean_record_rate: f64,
}

impl Add for Load {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            publishers: self.publishers + other.publishers,
            rate: self.rate + other.rate,
            body_rate: self.body_rate + other.body_rate,
            record_rate: self.record_rate + other.record_rate,
            id_rate: self.id_rate + other.id_rate,
            burst_messages: self.burst_messages + other.burst_messages,
            burst_bytes: self.burst_bytes + other.burst_bytes,
            surplus_messages: self.surplus_messages + other.surplus_messages,
            surplus_bytes: self.surplus_bytes + other.surplus_bytes,
            subjects: self.subjects + other.subjects,
            subject_rate: self.subject_rate.max(other.subject_rate),
            has_random_subjects: self.has_random_subjects || other.has_random_subjects,
            retained: self.retained + other.retained,
            retained_messages: self.retained_messages + other.retained_messages,
            replaced: self.replaced + other.replaced,
            mean_rate: self.mean_rate + other.mean_rate,
            mean_body_rate: self.mean_body_rate + other.mean_body_rate,
            mean_record_rate: self.mean_record_rate + other.mean_record_rate,
        }
    }
}

impl Load {
    /// The bytes per second of one copy on a route or in a Raft log.
    pub(super) fn transit_rate(self) -> f64 {
        self.body_rate + self.rate * IN_TRANSIT
    }

    /// The same load at its average rates.
    pub(super) fn on_average(self) -> Self {
        Self {
            subject_rate: self.subject_rate * self.mean_rate / self.rate.max(f64::MIN_POSITIVE),
            rate: self.mean_rate,
            body_rate: self.mean_body_rate,
            record_rate: self.mean_record_rate,
            ..self
        }
    }

    /// The surplus as seconds of the peak, by messages or by bytes.
    pub(super) fn surplus_seconds(self) -> f64 {
        let by_count = self.surplus_messages / self.rate.max(f64::MIN_POSITIVE);
        by_count.max(self.surplus_bytes / self.record_rate.max(f64::MIN_POSITIVE))
    }

    /// The size of a stored message.
    pub(super) fn record_bytes(self) -> f64 {
        self.record_rate / self.rate.max(f64::MIN_POSITIVE)
    }
}

/// The needs of the load with some number of nodes and streams.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    pub(super) total: Load,
    pub(super) busiest_stream: Load,
    /// The streams of the fullest node.
    pub(super) fullest_node: Load,
    /// The most streams that any node holds.
    pub(super) most_streams: u32,
    /// The most messages per second that any node stores.
    pub(super) most_rate: f64,
    /// On the fullest node. `None` if nothing limits the streams.
    pub(super) disk_bytes: Option<f64>,
    /// The peak resident memory of the server on the fullest node.
    pub(super) memory_bytes: f64,
    /// At the average rate, between servers.
    pub(super) zone_bytes_per_second: f64,
}

/// The load of each stream.
pub(super) struct Streams(Vec<Load>);

impl Streams {
    /// `groups` have the subjects of a scenario with `count` streams.
    pub(super) fn new(problem: &Problem, groups: &[Publishers], count: u32) -> Self {
        let mut streams = vec![Load::default(); count as usize];
        // Groups whose subjects do not name the publisher may all use the same ones.
        let mut shared_subject_rates = vec![0.0; count as usize];
        let mut first = 0;
        for (group, variation) in groups.iter().zip(&problem.variations) {
            let at_peak = publisher_load(&problem.stream, group, first, count);
            let one = with_averages(at_peak, group, variation);
            let shares_subjects = !group.subject.contains("{publisher}");
            // Publishers are assigned in turn.
            for offset in 0..group.count.min(count) {
                let publishers = f64::from((group.count - offset).div_ceil(count));
                let index = ((first + offset) % count) as usize;
                let stream = &mut streams[index];
                stream.publishers += publishers;
                stream.rate += publishers * one.rate;
                stream.body_rate += publishers * one.body_rate;
                stream.record_rate += publishers * one.record_rate;
                stream.mean_rate += publishers * one.mean_rate;
                stream.mean_body_rate += publishers * one.mean_body_rate;
                stream.mean_record_rate += publishers * one.mean_record_rate;
                stream.id_rate += publishers * one.id_rate;
                if group.burst > 1 {
                    let burst = publishers * f64::from(group.burst);
                    stream.burst_messages += burst;
                    stream.burst_bytes += burst * one.record_bytes();
                }
                let surplus = surplus_messages(problem, group, publishers);
                stream.surplus_messages += surplus;
                stream.surplus_bytes += surplus * one.record_bytes();
                stream.has_random_subjects |= one.has_random_subjects;
                if shares_subjects {
                    stream.subjects += one.subjects;
                    shared_subject_rates[index] += publishers * one.subject_rate;
                    stream.subject_rate = stream.subject_rate.max(shared_subject_rates[index]);
                } else {
                    stream.subjects += publishers * one.subjects;
                    stream.subject_rate = stream.subject_rate.max(one.subject_rate);
                }
            }
            first += group.count;
        }
        for stream in &mut streams {
            retain(problem, stream);
        }
        Self(streams)
    }

    pub(super) fn each(&self) -> &[Load] {
        &self.0
    }

    pub(super) fn busiest(&self) -> Load {
        let most = |field: fn(&Load) -> f64| self.0.iter().map(field).fold(0.0, f64::max);
        Load {
            publishers: most(|load| load.publishers),
            rate: most(|load| load.rate),
            ..largest(self.0.iter().copied())
        }
    }

    pub(super) fn on(&self, problem: &Problem, nodes: u8) -> Demand {
        let (replicas, zones) = (problem.replicas(), problem.zones);
        let mut held = vec![Vec::new(); usize::from(nodes)];
        let placement = placement::nodes_of_streams(problem, nodes, self.0.len() as u32);
        for (load, nodes) in self.0.iter().zip(placement) {
            for node in nodes {
                held[usize::from(node)].push(*load);
            }
        }
        for loads in &mut held {
            loads.sort_by(|a, b| b.record_rate.total_cmp(&a.record_rate));
        }
        let count = self.0.len() as u32;
        let sum = |loads: &[Load]| loads.iter().copied().fold(Load::default(), Load::add);
        let most = |of_node: &dyn Fn(&[Load]) -> f64| {
            held.iter().map(|loads| of_node(loads)).fold(0.0, f64::max)
        };
        let total = sum(&self.0);
        let on_disk = |loads: &[Load]| {
            let held = sum(loads);
            held.retained + held.replaced + loads.len() as f64 * file_overhead(problem)
        };
        let connections = total.publishers / f64::from(problem.survivors(nodes));
        // A client's server is in another zone than the leader as often as chance has it.
        let forwarded = 1.0 - 1.0 / f64::from(zones);
        let copies = forwarded + placement::remote_followers(replicas, zones);
        Demand {
            total,
            busiest_stream: self.busiest(),
            fullest_node: largest(held.iter().map(|loads| sum(loads))),
            most_rate: most(&|loads| sum(loads).rate),
            most_streams: most(&|loads| loads.len() as f64) as u32,
            disk_bytes: match problem.stream.storage {
                Storage::Memory => Some(0.0),
                Storage::File => is_limited(&problem.stream).then(|| most(&on_disk)),
            },
            memory_bytes: most(&|loads| memory::peak_bytes(problem, loads, connections, count)),
            zone_bytes_per_second: copies * total.on_average().transit_rate(),
        }
    }
}

fn largest(loads: impl Iterator<Item = Load>) -> Load {
    let largest = loads.max_by(|a, b| a.record_rate.total_cmp(&b.record_rate));
    largest.unwrap_or_default()
}

/// What a replica needs on disk besides its messages.
pub(super) const fn file_overhead(problem: &Problem) -> f64 {
    BLOCK
        + if problem.replicas() > 1 {
            RAFT_LOG
        } else {
            0.0
        }
}

/// How many more messages than their rate implies some `publishers` of a group may send within `max_age`.
fn surplus_messages(problem: &Problem, group: &Publishers, publishers: f64) -> f64 {
    let burst = f64::from(group.burst);
    if group.arrival == Arrival::Poisson {
        let rate = publishers * group.rate_per_second.unwrap_or(0.0);
        let bursts = rate * max_age(&problem.stream).unwrap_or(0.0) / burst;
        DEVIATIONS * (bursts.sqrt() + 1.0) * burst
    } else {
        publishers * (burst - 1.0)
    }
}

/// What `max_age` retains of a quantity of `load` with these rates at the peak and on average.
pub(super) fn retained_by_age(
    problem: &Problem,
    load: &Load,
    peak_rate: f64,
    mean_rate: f64,
) -> Option<f64> {
    let age = max_age(&problem.stream)?;
    let known = problem.variations.iter().map(|group| group.peak_seconds);
    let mut peak = age.min(known.fold(PEAK_SECONDS, f64::max));
    // The plan sets `max_bytes` to what it has sized. Under the user's own, nothing stops a longer peak from filling
    // the memory.
    if problem.stream.storage == Storage::Memory && problem.stream.max_bytes.is_some() {
        peak = age;
    }
    Some((peak + load.surplus_seconds()) * peak_rate + (age - peak) * mean_rate)
}

pub(crate) fn max_age(stream: &StreamSettings) -> Option<f64> {
    let age = stream.max_age.filter(|age| age.0 > Time::ZERO)?;
    Some(age.0.as_secs_f64())
}

pub(super) fn is_limited(stream: &StreamSettings) -> bool {
    let counts = stream.max_messages.or(stream.max_messages_per_subject);
    max_age(stream).is_some() || stream.max_bytes.is_some() || counts.is_some()
}

/// Fills in what a stream holds at the first of its limits.
fn retain(problem: &Problem, load: &mut Load) {
    let stream = &problem.stream;
    // Messages may be larger at the peak than on average, or smaller.
    let (at_peak, on_average) = (load.record_bytes(), load.on_average().record_bytes());
    let counts = [
        stream.max_messages.map(|count| count as f64),
        stream
            .max_messages_per_subject
            .map(|count| count as f64 * load.subjects),
    ];
    let max_count = counts.into_iter().flatten().reduce(f64::min);
    let max_bytes = stream.max_bytes.map(|bytes| bytes.0 as f64);
    let least = |limits: [Option<f64>; 3]| {
        let least = limits.into_iter().flatten().reduce(f64::min);
        least.filter(|_| load.rate > 0.0).unwrap_or(0.0)
    };
    let bytes = least([
        retained_by_age(problem, load, load.record_rate, load.mean_record_rate),
        max_bytes,
        max_count.map(|count| count * at_peak.max(on_average)),
    ]);
    let messages = least([
        retained_by_age(problem, load, load.rate, load.mean_rate),
        max_bytes.map(|bytes| bytes / at_peak.min(on_average).max(1.0)),
        max_count,
    ]);
    (load.retained, load.retained_messages) = (bytes, messages);
    load.replaced = subjects::replaced_bytes(problem, load);
}

/// Adds the averages to the load of a publisher at its peak.
fn with_averages(load: Load, group: &Publishers, variation: &Variation) -> Load {
    let surplus = load.rate * (workload::mean_payload(group) - variation.mean_payload);
    Load {
        mean_rate: variation.duty * load.rate,
        mean_body_rate: variation.duty * (load.body_rate - surplus),
        mean_record_rate: variation.duty * (load.record_rate - surplus),
        ..load
    }
}

/// The mean size of a stored message of a group whose first publisher has the number `first`.
pub(crate) fn record_bytes(stream: &StreamSettings, group: &Publishers, first: u32) -> f64 {
    let mut group = group.clone();
    // A closed loop has no rate, which only decides the number of digits in a message ID.
    group.rate_per_second.get_or_insert(1.0);
    publisher_load(stream, &group, first, stream.count).record_bytes()
}

/// The load of an average publisher of a group whose first publisher has the number `first`.
fn publisher_load(stream: &StreamSettings, group: &Publishers, first: u32, streams: u32) -> Load {
    let rate = group.rate_per_second.unwrap_or(0.0);
    let publisher_digits = mean_digits(first.into(), f64::from(first + group.count));
    // Each index in the first subject has one digit.
    let occurrences = |placeholder: &str| group.subject.matches(placeholder).count() as f64;
    let subject = group.subject_template(0, 1).name(0).len() as f64
        + occurrences("{publisher}") * (publisher_digits - 1.0)
        + occurrences("{stream}") * (mean_digits(0.0, streams.into()) - 1.0)
        + occurrences("{subject}").max(1.0) * (mean_digits(0.0, group.subjects.into()) - 1.0);

    let batch = f64::from(group.messages);
    let mut share = 0.0;
    let mut lines = 0.0;
    for rule in &group.headers {
        let own = (f64::from(rule.to.min(group.messages)) - f64::from(rule.from) + 1.0) / batch;
        lines += own * ((rule.name.len() + rule.sent_value().len()) as f64 + HEADER_LINE);
        share += own;
    }
    if group.message_ids {
        // The ID ends with the numbers of the publisher, the batch and the message.
        let sent = rate * max_age(stream).unwrap_or(3_600.0);
        let numbers = mean_digits(0.0, sent / batch) + mean_digits(1.0, sent.min(batch));
        (lines, share) = (lines + MESSAGE_ID + publisher_digits + numbers, 1.0);
    }
    if group.client.is_atomic() {
        (lines, share) = (lines + ATOMIC_HEADERS + mean_digits(1.0, batch), 1.0);
    }
    let share = f64::min(share, 1.0);
    let body = subject + lines + share * HEADER_BLOCK + workload::mean_payload(group);
    let overhead = match stream.storage {
        Storage::File => FILE_RECORD + share * HEADER_LENGTH,
        Storage::Memory => MEMORY_RECORD,
    };
    Load {
        rate,
        body_rate: rate * body,
        record_rate: rate * (body + overhead),
        id_rate: if group.message_ids { rate } else { 0.0 },
        subjects: group.subjects.into(),
        subject_rate: rate * subjects::busiest_share(group),
        has_random_subjects: group.subjects > 1 && group.subject_choice != SubjectChoice::InTurn,
        ..Load::default()
    }
}

/// The mean number of decimal digits of the integers in `from..to`.
fn mean_digits(from: f64, to: f64) -> f64 {
    let to = to.max(from + 1.0);
    let longer = (1..20).map(|power| (to - from.max(10_f64.powi(power))).max(0.0));
    1.0 + longer.sum::<f64>() / (to - from)
}

#[cfg(test)]
mod tests {
    use tidegate_scenario::Spec;

    use super::*;

    fn record_bytes(text: &str) -> f64 {
        let text = format!("[[publishers]]\narrival = 'poisson'\nrate_per_second = 1\n{text}");
        let settings = Spec::parse("test.toml", &text).unwrap().config;
        publisher_load(&settings.stream, &settings.publishers[0], 0, 1).record_rate
    }

    #[test]
    fn records_include_subjects_and_headers() {
        // `tidegate.0`.
        assert_eq!(record_bytes("payload = 100"), 30.0 + 10.0 + 100.0);
        // `tidegate.0.` and 0 to 99.
        let subjects = record_bytes("payload = 0\nsubjects = 100");
        assert!((subjects - (30.0 + 11.0 + 1.9)).abs() < 1e-9, "{subjects}");
        // Half of the messages have `NATS/1.0`, `A: bc` and three line ends.
        let rule = "messages = 10\nheaders = [{ from = 1, to = 5, name = 'A', value = 'bc' }]";
        let headers = record_bytes(&format!("payload = 0\n{rule}"));
        assert_eq!(headers, 30.0 + 10.0 + (4.0 + 8.0 + 5.0 + 6.0) / 2.0);
    }
}
