//! Labelled values shared by the terminal and HTML reports.

use std::borrow::Cow;
use std::fmt::Write as _;

use super::RunResult;
use super::chart::fault_name;
use super::text::{
    count, duration, error_code, mebibytes, percent, printable, short, three_digits,
};
use tidegate_observe::measure::{Distribution, FaultTimes};
use tidegate_scenario::Fault;

/// Shown in place of a value that was not measured.
pub(super) const UNKNOWN: &str = "n/a";

/// The scenario's description, unless it only repeats a finding, as in the files that `hunt` saves.
pub(super) fn about(result: &RunResult) -> &str {
    let about = &result.config.about;
    let violations = result.violations.iter().map(|found| &found.message);
    let mut findings = violations.chain(result.stalls.iter().map(|found| &found.explanation));
    if findings.any(|finding| finding == about) {
        ""
    } else {
        about
    }
}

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

/// The warnings that are not already listed as unmet expectations, unescaped.
pub(super) fn warnings(result: &RunResult) -> impl Iterator<Item = String> {
    result
        .warnings
        .iter()
        .map(ToString::to_string)
        .filter(|warning| !result.unmet.contains(warning))
}

/// The objectives that were met, unescaped. The others are listed as unmet expectations.
pub(super) fn objectives_met(result: &RunResult) -> impl Iterator<Item = String> {
    result
        .slo
        .iter()
        .filter(|check| check.met)
        .map(ToString::to_string)
}

/// ` (publisher 1, batch 2)`, omitting unknown parts.
pub(super) fn whose(publisher: Option<u32>, batch: Option<u32>) -> String {
    match (publisher, batch) {
        (None, None) => String::new(),
        (Some(publisher), None) => format!(" (publisher {publisher})"),
        (None, Some(batch)) => format!(" (batch {batch})"),
        (Some(publisher), Some(batch)) => format!(" (publisher {publisher}, batch {batch})"),
    }
}

/// Formats a timestamp with microsecond precision.
pub(super) fn seconds(nanoseconds: u64) -> String {
    format!("{:.6} s", nanoseconds as f64 / 1e9)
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
    if let Some(under_way) = totals.under_way.filter(|messages| *messages > 0) {
        rows.push(("in flight", count(under_way)));
    }
    if totals.lost_to_power > 0 {
        rows.push(("power loss", count(totals.lost_to_power)));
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
        let causes =
            causes.map(|(cause, frames)| format!("{} {}", count(*frames), printable(cause)));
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

/// Faults in file order, then leader changes in time order, each with its time.
pub(super) fn timeline(result: &RunResult) -> Vec<(String, String)> {
    let numbered = result.config.faults.iter().enumerate();
    let faults = numbered.map(|(number, fault)| {
        let mut fired = result.faults.iter();
        let fired = fired.find(|times| times.fault as usize == number);
        let mut what = format!("fault {number}: {}", fault_name(fault));
        for server in fired.into_iter().flat_map(|times| &times.servers) {
            let _ = write!(what, ", {}", printable(server));
        }
        (what, when(fault, fired))
    });
    let leaders = result.leader_changes.iter().map(|change| {
        let what = match &change.leader {
            Some(leader) => format!("new leader: {}", printable(leader)),
            None => "no leader".to_owned(),
        };
        (what, seconds(change.at_ns))
    });
    faults.chain(leaders).collect()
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
pub(super) fn server_rows(result: &RunResult) -> Vec<(String, String)> {
    let rows = result.servers.iter().map(|series| {
        let cpu: Vec<f64> = series.cpu_percent.iter().copied().flatten().collect();
        let memory = series.memory_bytes.iter().flatten().max();
        let mut said = match cpu.len() {
            0 if !series.at_ns.is_empty() && !series.answered() => "never answered".to_owned(),
            0 => "CPU unknown (sampled from 2 s into the run)".to_owned(),
            looks => format!(
                "CPU mean {:.0} %, max {:.0} %",
                cpu.iter().sum::<f64>() / looks as f64,
                cpu.iter().copied().fold(0.0, f64::max)
            ),
        };
        if let Some(bytes) = memory {
            let _ = write!(said, "; peak memory {}", mebibytes(*bytes));
        }
        let dropped = series.slow_consumers.iter().flatten();
        if let Some(dropped) = dropped.max().filter(|dropped| **dropped > 0) {
            let _ = write!(said, "; {} slow consumers", count(*dropped));
        }
        let behind = series.raft_lag.iter().flatten();
        if let Some(entries) = behind.max().filter(|entries| **entries > 0) {
            let _ = write!(
                said,
                "; replica lag up to {} append entries",
                count(*entries)
            );
        }
        (printable(&series.name).into_owned(), said)
    });
    rows.collect()
}

/// The load generator's CPU usage, ceiling and wake-up lag.
pub(super) fn generator_rows(result: &RunResult) -> Vec<(&'static str, String)> {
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
    if let (Some(least), Some(most)) = (shares.clone().reduce(f64::min), shares.reduce(f64::max)) {
        let saturated = generator
            .threads
            .iter()
            .filter(|thread| thread.client_bound == Some(true))
            .count();
        rows.push((
            "threads",
            format!(
                "{}; {saturated} saturated",
                thread_load(generator.threads.len(), least, most)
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
fn thread_load(threads: usize, least: f64, most: f64) -> String {
    match (percent(least), percent(most)) {
        (share, _) if threads == 1 => format!("1 at {share} of a core"),
        (least, most) if least == most => format!("{threads}, each at {least} of a core"),
        (least, most) => format!("{threads}, each at {least} to {most} of a core"),
    }
}

/// The notes of the run and its groups, unescaped.
pub(super) fn notes(result: &RunResult) -> impl Iterator<Item = Cow<'_, str>> {
    let groups = result.groups.iter().filter_map(|group| {
        let note = group.note.as_ref()?;
        Some(Cow::Owned(format!("{}: {note}", group.name)))
    });
    let run = result.notes.iter();
    run.map(|note| Cow::Borrowed(note.as_str())).chain(groups)
}

/// The column headings for a distribution; see [`quantiles`].
pub(super) const QUANTILES: [&str; 5] = ["p50", "p90", "p99", "p99.9", "max"];

/// The latency at the socket, unless it would print the same as `latency`.
pub(super) fn distinct_socket_latency<'a>(
    latency: &Distribution,
    socket: Option<&'a Distribution>,
) -> Option<&'a Distribution> {
    let formatted = |distribution| quantiles(distribution).map(duration);
    socket.filter(|socket| formatted(socket) != formatted(latency))
}

/// The values of [`QUANTILES`].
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
