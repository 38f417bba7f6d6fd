//! The figures of a run as labelled values.

use std::fmt::Write as _;

use crate::chart::fault_name;
use crate::text::{
    byte_rate, count, duration, error_code, mebibytes, percent, seconds, short, shortened,
    three_digits,
};
use crate::{RunReport, RunResult, World, consumers};
use tidegate_observe::measure::{Distribution, FaultTimes};
use tidegate_scenario::{Fault, Storage};

/// Shown in place of a value that was not measured.
pub(super) const UNKNOWN: &str = "n/a";

/// The headline rate, and whether it counts acknowledged or published messages.
pub(super) fn headline_rate(result: &RunResult) -> (String, &'static str) {
    let published = result.throughput.published_per_second;
    match result.achieved_per_second() {
        Some(rate) => (short(rate), "acknowledged"),
        None if published > 0.0 => (short(published), "published"),
        None => (UNKNOWN.to_owned(), "acknowledged"),
    }
}

/// The name of [`RunResult::latency`], with its p50 and p99.
pub(super) fn headline_latency(result: &RunResult) -> (&'static str, [String; 2]) {
    let latency = result.latency();
    let name = if result.is_open_loop() {
        "response time"
    } else {
        "ack latency"
    };
    let values = [latency.p50, latency.p99].map(|value| match latency.count {
        0 => UNKNOWN.to_owned(),
        _ => duration(value),
    });
    (name, values)
}

/// The requested and the granted flow, if any group uses fast ingest.
pub(super) fn flows(result: &RunResult) -> Option<(String, String)> {
    let fast = result
        .config
        .publishers
        .iter()
        .filter(|group| group.client.is_fast_ingest());
    let flows = fast.map(|group| group.flow);
    let requested = match (flows.clone().min()?, flows.max()?) {
        (min, max) if min == max => min.to_string(),
        (min, max) => format!("{min} to {max}"),
    };
    Some((
        requested,
        result
            .granted_flow
            .map_or_else(|| UNKNOWN.to_owned(), three_digits),
    ))
}

/// A run's totals, with labels.
pub(super) fn total_rows(result: &RunResult) -> Vec<(&'static str, String)> {
    let totals = &result.totals;
    let known = |value: Option<u64>| value.map_or_else(|| "not verified".to_owned(), count);
    let mut rows = vec![
        ("offered", count(totals.offered)),
        ("published", count(totals.published)),
        ("acknowledged", count(totals.acknowledged)),
        ("stored", known(totals.stored)),
        ("lost", known(totals.lost)),
        ("unacknowledged", count(totals.unacknowledged)),
        ("gaps", gap_text(result)),
        ("duplicates", count(totals.duplicates)),
        ("errors", error_text(result)),
        ("pings", count(totals.pings)),
        ("stalls", count(totals.stalls)),
        ("batches", batch_text(result)),
    ];
    let unsent = totals.offered.saturating_sub(totals.published);
    if unsent > 0 {
        rows.push(("never sent", count(unsent)));
    }
    if let Some(in_flight) = totals.under_way.filter(|messages| *messages > 0) {
        rows.push(("in flight", count(in_flight)));
    }
    if totals.lost_to_power > 0 {
        let label = match result.config.stream.storage {
            Storage::File => "power loss",
            Storage::Memory => "lost from memory",
        };
        rows.push((label, count(totals.lost_to_power)));
    }
    for (name, messages) in [
        ("acked and lost", totals.acknowledged_lost),
        ("stored unacked", totals.unacknowledged_stored),
        ("stored again", Some(totals.stored_again)),
        ("out of order", totals.out_of_order),
    ] {
        rows.extend(
            messages
                .filter(|messages| *messages > 0)
                .map(|messages| (name, count(messages))),
        );
    }
    if !totals.dropped.is_empty() {
        let causes = totals.dropped.iter();
        let causes = causes.map(|(cause, frames)| format!("{} {cause}", count(*frames)));
        rows.push(("frames dropped", causes.collect::<Vec<_>>().join(", ")));
    }
    if let Some(slow) = totals.slow_consumers.filter(|slow| *slow > 0) {
        rows.push(("slow consumers", count(slow)));
    }
    rows
}

fn gap_text(result: &RunResult) -> String {
    let totals = &result.totals;
    if totals.gaps == 0 {
        return "0".to_owned();
    }
    format!(
        "{} ({} missing, {})",
        count(totals.gaps),
        count(totals.missing),
        percent(result.gap_rate)
    )
}

fn error_text(result: &RunResult) -> String {
    let errors = &result.totals.errors;
    if errors.is_empty() {
        return "0".to_owned();
    }
    let each = errors.iter();
    let each = each.map(|(code, times)| format!("{} x {}", count(*times), error_code(*code)));
    each.collect::<Vec<_>>().join(", ")
}

fn batch_text(result: &RunResult) -> String {
    let batches = &result.totals.batches;
    let mut text = count(batches.started);
    let endings: Vec<String> = batches
        .endings
        .iter()
        .map(|ending| {
            let code = match ending.code {
                0 => String::new(),
                code => format!(" {code}"),
            };
            format!(
                "{} {}{code}",
                count(ending.batches),
                ending.outcome.as_str()
            )
        })
        .collect();
    if !endings.is_empty() {
        let _ = write!(text, " ({})", endings.join(", "));
    }
    text
}

/// Faults and leader changes in time order, each with its time. Faults that never fired come last.
pub(super) fn timeline(result: &RunReport) -> Vec<(String, String)> {
    let config = result.full_config();
    let numbered = config.faults.iter().enumerate();
    let faults = numbered.map(|(number, fault)| {
        let mut fired = result.faults.iter();
        let fired = fired.find(|times| times.fault as usize == number);
        let name = fault_name(fault);
        let mut what = format!("fault {number}: {name}");
        for server in fired.into_iter().flat_map(|times| &times.servers) {
            let _ = write!(what, ", {server}");
        }
        let first = fired.and_then(|times| times.at_ns.first().copied());
        (first.unwrap_or(u64::MAX), (what, when(fault, fired)))
    });
    let leaders = result.leader_changes.iter().map(|change| {
        let what = match &change.leader {
            Some(leader) => format!("new leader: {leader}"),
            None => "no leader".to_owned(),
        };
        (change.at_ns, (what, seconds(change.at_ns)))
    });
    let mut events: Vec<_> = faults.chain(leaders).collect();
    events.sort_by_key(|(at, _)| *at);
    events.into_iter().map(|(_, event)| event).collect()
}

/// The first times at which a fault fired, or its schedule if it never did.
fn when(fault: &Fault, fired: Option<&FaultTimes>) -> String {
    const SHOWN: usize = 5;
    match (fired, fault.start_time(), fault.end_time()) {
        (Some(times), ..) if times.count > 0 => {
            let first = times.at_ns.iter().take(SHOWN).map(|at| seconds(*at));
            let first: Vec<String> = first.collect();
            let rest = match times.count.saturating_sub(first.len() as u64) {
                0 => String::new(),
                rest => format!(" and {} more times", count(rest)),
            };
            format!("{}{rest}", first.join(", "))
        }
        (_, Some(from), Some(until)) => format!("not fired; from {from} until {until}"),
        (_, Some(from), None) => format!("not fired; from {from} on"),
        _ => "never".to_owned(),
    }
}

/// The resource usage of each live server.
fn server_rows(result: &RunResult) -> Vec<(String, String)> {
    let rows = result.servers.iter().map(|series| {
        let cpu: Vec<f64> = series.cpu_percent.iter().copied().flatten().collect();
        let memory = series.memory_bytes.iter().flatten().max();
        let mut text = match cpu.len() {
            0 if !series.at_ns.is_empty() && !series.answered() => "never answered".to_owned(),
            0 => "CPU unknown (sampled from 2 s into the run)".to_owned(),
            samples => format!(
                "CPU mean {:.0} %, max {:.0} %",
                cpu.iter().sum::<f64>() / samples as f64,
                cpu.iter().copied().fold(0.0, f64::max)
            ),
        };
        if let Some(bytes) = memory {
            let _ = write!(text, "; peak memory {}", mebibytes(*bytes));
        }
        let dropped = series.slow_consumers.iter().flatten();
        if let Some(dropped) = dropped.max().filter(|dropped| **dropped > 0) {
            let _ = write!(text, "; {} slow consumers", count(*dropped));
        }
        let behind = series.raft_lag.iter().flatten();
        if let Some(entries) = behind.max().filter(|entries| **entries > 0) {
            let _ = write!(
                text,
                "; replica lag up to {} append entries",
                count(*entries)
            );
        }
        // An unnamed server reports its 56-character ID.
        (shortened(&series.name, 20).into_owned(), text)
    });
    rows.collect()
}

/// The load generator's CPU usage, ceiling and wake-up lag.
fn generator_rows(result: &RunResult) -> Vec<(&'static str, String)> {
    let Some(generator) = &result.generator else {
        return Vec::new();
    };
    let waited = match generator.waited_for_core_ns {
        Some(waited) if waited > 0 => format!(", waited {} for one", duration(waited)),
        _ => String::new(),
    };
    let mut rows = vec![(
        "generator",
        format!(
            "{} of a core{waited}; {} msg/s of CPU time",
            percent(generator.core_share),
            short(generator.messages_per_cpu_second)
        ),
    )];
    let shares = generator.threads.iter().map(|thread| thread.core_share);
    if let (Some(min), Some(max)) = (shares.clone().reduce(f64::min), shares.reduce(f64::max)) {
        let saturated = generator
            .threads
            .iter()
            .filter(|thread| thread.client_bound == Some(true))
            .count();
        rows.push((
            "threads",
            format!(
                "{}; {saturated} saturated",
                thread_load(generator.threads.len(), min, max)
            ),
        ));
    }
    let workers = || generator.workers.iter();
    if let Some(offset) = workers()
        .map(|worker| worker.clock_offset_ns.unsigned_abs())
        .max()
    {
        let uncertainty = workers()
            .map(|worker| worker.clock_uncertainty_ns)
            .fold(0, u64::max);
        rows.push((
            "workers",
            format!(
                "{}; clock offset up to {}, corrected to within {}",
                workers().len(),
                duration(offset),
                duration(uncertainty)
            ),
        ));
    }
    if let Some(ceiling) = generator.ceiling {
        rows.push((
            "client ceiling",
            format!(
                "{} msg/s, of which the run used {}{}",
                short(ceiling.messages_per_cpu_second),
                percent(ceiling.share),
                match generator.client_bound {
                    Some(true) => ": client-bound",
                    Some(false) | None => "",
                }
            ),
        ));
    }
    if let Some(late) = generator.late_starts {
        let lag = &generator.wake_lag_ns;
        rows.push((
            "wake-up lag",
            format!(
                "p50 {}, p99 {}, max {}; {} late starts",
                duration(lag.p50),
                duration(lag.p99),
                duration(lag.max),
                count(late)
            ),
        ));
    }
    rows
}

/// The number of threads, and the range of their CPU usage.
fn thread_load(threads: usize, min: f64, max: f64) -> String {
    match (percent(min), percent(max)) {
        (share, _) if threads == 1 => format!("1 at {share} of a core"),
        (min, max) if min == max => format!("{threads}, each at {min} of a core"),
        (min, max) => format!("{threads}, each at {min} to {max} of a core"),
    }
}

/// Rates, flow, fairness and the resources that the run itself used.
pub(super) fn performance(result: &RunResult) -> Vec<(String, String)> {
    let mut rows = vec![("throughput", throughput(result))];
    if let Some((requested, granted)) = flows(result) {
        rows.push(("flow", format!("{requested} requested, {granted} granted")));
    }
    let groups = result.consumers.iter();
    rows.extend(groups.map(|group| ("delivery", consumers::describe(group))));
    let waits = &result.stall_time_ns;
    if waits.total > 0 {
        let (share, longest) = (percent(waits.share), duration(waits.waits.max));
        rows.push((
            "window full",
            format!("{share} of the time, longest {longest}"),
        ));
    }
    let fairness = result
        .fairness
        .filter(|_| result.config.publisher_count() > 1);
    rows.extend(fairness.map(|fairness| {
        (
            "fairness",
            format!("{fairness:.4}, where 1 means that all publishers got an equal share"),
        )
    }));
    rows.push(("tidegate", cost(result)));
    rows.extend(generator_rows(result));
    rows.extend(result.trace_hash.clone().map(|hash| ("trace", hash)));
    let rows = rows
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value));
    rows.chain(server_rows(result)).collect()
}

fn throughput(result: &RunResult) -> String {
    let rates = &result.throughput;
    let window = duration(result.window.until_ns.saturating_sub(result.window.from_ns));
    if rates.messages_per_second > 0.0 {
        let (rate, bytes) = (
            short(rates.messages_per_second),
            byte_rate(rates.bytes_per_second),
        );
        format!("{rate} msg/s, {bytes} over {window}")
    } else if rates.published_per_second > 0.0 {
        let rate = short(rates.published_per_second);
        format!("{rate} msg/s published over {window}, none acknowledged")
    } else {
        "nothing measured".to_owned()
    }
}

fn cost(result: &RunResult) -> String {
    let cost = &result.cost;
    let speed_up = match (result.world, cost.simulated_seconds_per_wall_second) {
        (World::Live, _) => String::new(),
        (World::Sim, factor @ 100.0..) => format!(", {}x real time", count(factor.round() as u64)),
        (World::Sim, factor) => format!(", {}x real time", short(factor)),
    };
    let memory = cost
        .peak_rss_bytes
        .map(|bytes| format!(", {}", mebibytes(bytes)));
    let (time, rate) = (duration(cost.wall_ns), short(cost.messages_per_wall_second));
    format!(
        "took {time} of wall time, {rate} msg/s{speed_up}{}",
        memory.unwrap_or_default()
    )
}

/// The note that names the servers of a live run.
pub(super) fn server_note(result: &RunResult) -> Option<&String> {
    let first = result.notes.first();
    first.filter(|note| result.world == World::Live && note.starts_with("nats-server "))
}

/// The other notes of the run, and those of its groups.
pub(super) fn notes(result: &RunResult) -> impl Iterator<Item = String> {
    let groups = result.groups.iter();
    let groups =
        groups.filter_map(|group| Some(format!("{}: {}", group.name, group.note.as_ref()?)));
    let skipped = usize::from(server_note(result).is_some());
    result.notes.iter().skip(skipped).cloned().chain(groups)
}

/// p50, p90, p99, p99.9 and the maximum.
pub(super) const fn quantiles(distribution: &Distribution) -> [u64; 5] {
    [
        distribution.p50,
        distribution.p90,
        distribution.p99,
        distribution.p999,
        distribution.max,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_thread_loads_are_not_a_range() {
        assert_eq!(thread_load(1, 0.5, 0.5), "1 at 50 % of a core");
        assert_eq!(thread_load(2, 0.5, 0.5), "2, each at 50 % of a core");
        assert_eq!(
            thread_load(2, 0.2, 0.5),
            "2, each at 20 % to 50 % of a core"
        );
    }
}
