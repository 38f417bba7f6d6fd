//! Sizes the disks, and divides them into the limits of the server and of its streams.
//!
//! nats-server reserves each stream's `max_bytes`, and refuses a stream or a message beyond its own limit, which is 75 %
//! of the free disk unless `max_file_store` is set. So a plan sets both limits.

use tidegate_scenario::{Discard, Retention, Storage};

use super::checks::UnmetLimit;
use super::demand::{self, Demand, Load};
use super::format::{decimal_size, period};
use super::problem::Problem;
use super::space::Candidate;
use super::{limits, subjects};

pub(super) const GB: f64 = 1e9;
/// The share of a disk that the server may fill. ext4 reserves 5 %, and the rest is for metadata and consumers' state.
const USABLE: f64 = 0.9;
/// A limit is this much above the data that it must hold, because rates and sizes fluctuate.
const SLACK: f64 = 1.05;
/// A stream has room for several of the largest messages, however little it receives.
const MIN_STREAM_BYTES: f64 = (8 << 20) as f64;
/// The share of the server's limit that the run which confirms a plan may fill. `live` leaves 10 % of the free storage
/// to other applications, and stops a run some time before it would reach them.
const CONFIRMABLE: f64 = 0.8;
/// A full stream briefly holds a new message, of up to `max_payload`, besides the one that it replaces.
const LARGEST_MESSAGE: f64 = (1 << 20) as f64;
/// How far consumers may be behind besides their batches, in seconds. A run allows them as long to clear their backlog.
const CONSUMER_LAG: f64 = 1.0;

/// The limits of a deployment, and what they mean for its retention.
pub(super) struct Budget {
    /// `max_file_store` or `max_memory_store`. `None` if neither the streams nor the disk have a known size.
    pub(super) server_bytes: Option<u64>,
    /// The `max_bytes` of each stream, or nothing without `server_bytes`.
    pub(super) stream_bytes: Vec<u64>,
    /// How long the tightest stream takes to fill at the average rate.
    pub(super) seconds_to_fill: Option<f64>,
    /// How long the load may stay at its peak before a stream discards messages that are younger than `max_age`. It is
    /// `None` without such a limit, and 0 if even the average rate fills a stream.
    pub(super) longest_peak_seconds: Option<f64>,
}

/// The smallest disk for the fullest node, in bytes. `None` if nothing limits the streams.
fn needed(problem: &Problem, demand: &Demand) -> Option<f64> {
    let for_data = demand.disk_bytes? / problem.target.min(USABLE / SLACK);
    let reserved = match (problem.stream.storage, problem.stream.max_bytes) {
        (Storage::File, Some(bytes)) => bytes.0 as f64 + demand::file_overhead(problem),
        _ => 0.0,
    };
    Some(for_data.max(f64::from(demand.most_streams) * reserved / USABLE))
}

/// The same in whole GB.
pub(super) fn disk_to_provision(problem: &Problem, demand: &Demand) -> Option<f64> {
    Some((needed(problem, demand)? / GB).ceil() * GB)
}

/// Fails if the node's disk is too small for the server's rules, or if a full stream would reject messages.
pub(super) fn check(problem: &Problem, candidate: &Candidate) -> Option<UnmetLimit> {
    let size = candidate.hardware(problem).disk_size;
    let too_small = needed(problem, &candidate.demand).zip(size);
    let too_small = too_small.and_then(|(needed, size)| {
        UnmetLimit::exceeding(needed / size as f64, || {
            format!(
                "disk space: a node needs {} for its data and for the max_bytes that the server reserves, and has {}",
                decimal_size(needed),
                decimal_size(size as f64)
            )
        })
    });
    too_small.or_else(|| check_discard(problem, candidate))
}

/// Fails if a stream that discards new messages would reach a limit, whether the user or the plan has set it.
fn check_discard(problem: &Problem, candidate: &Candidate) -> Option<UnmetLimit> {
    if problem.stream.discard != Discard::New {
        return None;
    }
    let disk = disk_size(problem, candidate);
    let loads = candidate.loads.each().iter().filter(|load| load.rate > 0.0);
    let unmet = loads.flat_map(|load| {
        let max_bytes = stream_limit(problem, &candidate.demand, *load, disk);
        [
            check_full_stream(problem, *load, max_bytes),
            check_full_subject(problem, *load),
        ]
    });
    unmet.flatten().max_by(UnmetLimit::cmp_excess)
}

fn check_full_stream(problem: &Problem, load: Load, max_bytes: Option<u64>) -> Option<UnmetLimit> {
    let stream = &problem.stream;
    let max_bytes = max_bytes.map(|bytes| bytes as f64);
    let max_messages = stream.max_messages.map(|count| count as f64);
    let full = seconds_to_fill_stream(load, max_bytes, max_messages)?;
    let duty = full / seconds_to_fill_stream(load.on_average(), max_bytes, max_messages)?;
    // The seconds of the peak that the stream retains. Without another limit, it fills at any rate.
    let by_subjects = stream
        .max_messages_per_subject
        .map(|count| count as f64 * load.subjects / load.rate);
    let by_age = demand::retained_by_age(problem, &load, 1.0, duty);
    let by_consumers = unconsumed_seconds(problem, load);
    let limits = [by_age, by_subjects, by_consumers];
    let needed = limits.into_iter().flatten().reduce(f64::min);
    UnmetLimit::exceeding(needed.map_or(2.0, |needed| needed / full), || {
        let remedy = if by_consumers.is_some() {
            "raise its limits, which must hold a burst and what its consumers have not acknowledged"
        } else if removes_consumed(problem) {
            "add the --consumers that empty it"
        } else if by_age.is_some() {
            "set a shorter --max-age, or raise its limits"
        } else {
            "set --max-age"
        };
        format!(
            "stream limit: with discard = \"new\", a stream is full after {} at the peak, and then rejects messages; \
             {remedy}",
            period(full)
        )
    })
}

fn check_full_subject(problem: &Problem, load: Load) -> Option<UnmetLimit> {
    let stream = &problem.stream;
    let limit = stream.max_messages_per_subject? as f64;
    if !stream.discard_new_per_subject {
        return None;
    }
    let mean = demand::retained_by_age(
        problem,
        &load,
        load.subject_rate,
        load.on_average().subject_rate,
    );
    let unconsumed = unconsumed_seconds(problem, load).map(|seconds| seconds * load.subject_rate);
    let mean = mean.into_iter().chain(unconsumed).reduce(f64::min);
    let excess = mean.map_or(2.0, |mean| subjects::most_messages(&load, mean) / limit);
    UnmetLimit::exceeding(excess, || {
        format!(
            "stream limit: with discard_new_per_subject, a subject is full after about {} at the peak, and then rejects \
             messages; set a shorter --max-age, or raise stream.max_messages_per_subject",
            period(limit / load.subject_rate)
        )
    })
}

fn removes_consumed(problem: &Problem) -> bool {
    problem.stream.retention.unwrap_or_default() != Retention::Limits
}

/// The seconds of the peak that a stream holds, if it keeps messages only until the load's consumers have them.
fn unconsumed_seconds(problem: &Problem, load: Load) -> Option<f64> {
    if !removes_consumed(problem) {
        return None;
    }
    let groups = problem.scenario.config.consumers.iter();
    let slowest = groups.map(limits::batch_seconds).reduce(f64::max)?;
    let burst = (load.burst_messages / load.rate).max(load.burst_bytes / load.record_rate);
    Some(slowest + burst + CONSUMER_LAG)
}

fn seconds_to_fill_stream(
    load: Load,
    max_bytes: Option<f64>,
    max_messages: Option<f64>,
) -> Option<f64> {
    let by_bytes = max_bytes.map(|bytes| bytes / load.record_rate);
    let by_count = max_messages.map(|count| count / load.rate);
    by_bytes.into_iter().chain(by_count).reduce(f64::min)
}

/// How long a stream with `max_bytes` takes to reach the first of its limits, including that of its busiest subject.
fn seconds_to_fill(problem: &Problem, load: Load, max_bytes: u64) -> Option<f64> {
    let stream = &problem.stream;
    let max_messages = stream.max_messages.map(|count| count as f64);
    let whole = seconds_to_fill_stream(load, Some(max_bytes as f64), max_messages);
    let by_subject = stream
        .max_messages_per_subject
        .map(|count| count as f64 / load.subject_rate);
    whole.into_iter().chain(by_subject).reduce(f64::min)
}

/// The node's own disk, or else the one that the plan provisions.
fn disk_size(problem: &Problem, candidate: &Candidate) -> Option<f64> {
    let own = candidate.own_disk_size(problem).map(|size| size as f64);
    own.or_else(|| disk_to_provision(problem, &candidate.demand))
}

impl Budget {
    pub(super) fn of(problem: &Problem, candidate: &Candidate) -> Self {
        let loads = candidate.loads.each();
        let disk = disk_size(problem, candidate);
        let limits = loads
            .iter()
            .filter_map(|load| stream_limit(problem, &candidate.demand, *load, disk));
        let stream_bytes: Vec<u64> = limits.collect();
        let server_bytes = match problem.stream.storage {
            Storage::File => disk.map(|disk| USABLE * disk),
            Storage::Memory => {
                let largest = stream_bytes.iter().copied().max().unwrap_or(0) as f64;
                let streams = f64::from(candidate.demand.most_streams);
                Some(streams * (largest + LARGEST_MESSAGE) / CONFIRMABLE)
            }
        };
        let shortest = |time: &dyn Fn(Load, u64) -> Option<f64>| {
            let streams = loads.iter().zip(&stream_bytes);
            let times = streams.filter_map(|(load, bytes)| time(*load, *bytes));
            times.reduce(f64::min)
        };
        Self {
            server_bytes: server_bytes.map(|bytes| bytes.ceil() as u64),
            seconds_to_fill: shortest(&|load, bytes| {
                seconds_to_fill(problem, load.on_average(), bytes)
            }),
            longest_peak_seconds: shortest(&|load, bytes| longest_peak(problem, load, bytes)),
            stream_bytes,
        }
    }

    /// The `max_bytes` of the streams in a run of `seconds` at the peak on the planned servers, if they need one that
    /// the scenario lacks.
    pub(super) fn confirmation_bytes(
        &self,
        problem: &Problem,
        demand: &Demand,
        seconds: f64,
    ) -> Option<u64> {
        let stream = &problem.stream;
        if stream.storage == Storage::Memory {
            return self.stream_bytes.iter().copied().max();
        }
        let room = CONFIRMABLE * self.server_bytes? as f64 / f64::from(demand.most_streams);
        let kept = demand::max_age(stream).map_or(seconds, |age| age.min(seconds));
        let written = kept * demand.busiest_stream.record_rate;
        let stored = stream
            .max_bytes
            .map_or(written, |bytes| written.min(bytes.0 as f64));
        // With another policy, a lower limit would reject messages.
        (stored > room && stream.discard != Discard::New).then_some(room as u64)
    }
}

fn longest_peak(problem: &Problem, load: Load, max_bytes: u64) -> Option<f64> {
    let age = demand::max_age(&problem.stream)?;
    let full = seconds_to_fill(problem, load, max_bytes)?;
    let duty = full / seconds_to_fill(problem, load.on_average(), max_bytes)?;
    let full = full - load.surplus_seconds();
    let spare = (full - duty * age).max(0.0);
    (full < age).then(|| spare / (1.0 - duty).max(f64::EPSILON))
}

/// The user's own `max_bytes`, or else the stream's share of the room that there is.
fn stream_limit(problem: &Problem, demand: &Demand, load: Load, disk: Option<f64>) -> Option<u64> {
    if let Some(bytes) = problem.stream.max_bytes {
        return Some(bytes.0);
    }
    let overhead = demand::file_overhead(problem);
    let bytes = match (problem.stream.storage, demand.disk_bytes) {
        (Storage::Memory, _) => SLACK * load.retained,
        (Storage::File, Some(fullest)) => {
            (load.retained + overhead) * USABLE * disk? / fullest - overhead
        }
        (Storage::File, None) => {
            let room = USABLE * disk? - f64::from(demand.most_streams) * overhead;
            room * load.record_rate / demand.fullest_node.record_rate
        }
    };
    Some(bytes.max(MIN_STREAM_BYTES) as u64)
}
