//! The first lines of a run's report: the verdict, what was run on what, and the reasons.

use tidegate_scenario::{Config, PayloadSize};

use super::{more, rows};
use crate::document::{Banner, Line, Text, Tone};
use crate::text::{count, duration, seconds, short};
use crate::verdict::{explanations, is_open, word};
use crate::{RunReport, RunResult, SloCheck, Verdict, Warning, World, place};

/// The maximum number of violations, and of stalls, listed.
const MAX_FINDINGS: usize = 5;
/// The maximum number of long waits listed.
pub(super) const MAX_LONG_WAITS: usize = 3;

/// The number of publishers, message size, replicas, streams and round trip, as far as `settings` state them.
pub fn describe_workload(config: &Config) -> Vec<String> {
    let mut sizes = config.publishers.iter().map(|group| &group.payload);
    let mut parts = vec![
        match config.publisher_count() {
            1 => "1 publisher".to_owned(),
            count => format!("{count} publishers"),
        },
        match sizes.next() {
            Some(first @ PayloadSize::Fixed(size)) if sizes.all(|other| other == first) => {
                format!("{size} messages")
            }
            _ => "mixed sizes".to_owned(),
        },
        format!("R{}", config.stream.replicas),
    ];
    let streams = config.stream.count;
    if streams > 1 {
        parts.push(format!("{streams} streams"));
    }
    if let Some(network) = &config.network {
        let round_trip = 2 * network.latency.0.as_nanos();
        parts.push(format!("{} round trip", duration(round_trip)));
    }
    parts
}

/// The banner of a single run.
pub(super) fn full(report: &RunReport) -> Banner {
    let run = format!(
        "{} {} seed {}",
        place(report.world, report.lane),
        report.file,
        report.seed
    );
    let mut banner = first_line(report, run);
    let lines = &mut banner.lines;
    lines.extend(about(report).map(Line::muted));
    lines.push(Line::muted(
        describe_workload(&report.full_config()).join(", "),
    ));
    lines.extend(hardware(report).map(Line::muted));
    lines.extend(report.full_config().describe_policy().map(Line::muted));
    let stored = report.details.stored_latency_ns.as_ref();
    let stored = stored.map(|stored| format!("; stored p99 {}", duration(stored.p99)));
    lines.push(Line::new(headline(report) + &stored.unwrap_or_default()));
    let unmet = report.unmet.iter();
    lines.extend(unmet.map(|unmet| Line::labelled(Tone::Bad, "unmet", unmet.as_str())));
    let missed = missed_so_far(report).map(ToString::to_string);
    lines.extend(missed.map(|missed| Line::labelled(Tone::Bad, "unmet", missed)));
    lines.extend(findings(report));
    let warnings = shown_warnings(report).map(ToString::to_string);
    lines.extend(
        warnings
            .filter(|warning| !report.unmet.contains(warning))
            .map(Line::warning),
    );
    let met = report.slo.iter().filter(|check| check.met);
    lines.extend(met.map(|check| Line::new(Text::new(Tone::Good, check.to_string()))));
    if !report.expected || report.verdict != Verdict::Pass {
        lines.push(Line::replay(&report.replay));
    }
    banner
}

/// The line of a run in a set.
pub(super) fn brief(result: &RunResult) -> Banner {
    let mut banner = first_line(result, format!("{} seed {}", result.file, result.seed));
    let slo = result.slo.iter().map(ToString::to_string);
    banner
        .subject
        .extend(std::iter::once(headline(result)).chain(slo).map(Text::from));
    banner
}

/// The verdict in lower case, qualified by warnings, unmet expectations or an early end.
pub(super) fn outcome(result: &RunResult) -> String {
    match result.verdict {
        _ if is_open(result) => "partial".to_owned(),
        verdict if result.partial => format!("{}, partial", word(verdict)),
        Verdict::Pass if !result.expected => "failed".to_owned(),
        Verdict::Pass if !result.warnings.is_empty() => "pass with warnings".to_owned(),
        verdict => word(verdict).to_owned(),
    }
}

/// A run that ended early has not passed, even without failures.
fn first_line(result: &RunResult, run: String) -> Banner {
    let verdict = word(result.verdict).to_uppercase();
    let (tone, answer) = match (result.expected, result.verdict) {
        _ if is_open(result) => (Tone::Bad, "PARTIAL".to_owned()),
        (true, Verdict::Pass) if result.warnings.is_empty() => (Tone::Good, verdict),
        (true, Verdict::Pass) => (Tone::Notable, verdict),
        (true, _) => (Tone::Notable, format!("{verdict} (as expected)")),
        (false, Verdict::Pass) => (Tone::Bad, "FAILED (expectations not met)".to_owned()),
        (false, _) => (Tone::Bad, verdict),
    };
    let mut banner = Banner::new(
        &format!("{} seed {}", result.file, result.seed),
        tone,
        answer,
    );
    let partial = if result.has_warning(Warning::GENERATOR_LOST) {
        Some("part of the load is missing")
    } else if missed_so_far(result).next().is_some() {
        Some("ended early, and missed the SLO until then")
    } else if is_open(result) {
        Some("ended early, no failures until then")
    } else {
        result.partial.then_some("partial: ended early")
    };
    banner.subject.push(run.into());
    banner.name_warnings(shown_warnings(result).map(|warning| &*warning.code));
    banner
        .subject
        .extend(partial.map(|partial| Text::new(Tone::Notable, partial)));
    banner
}

/// The objectives that a partial result has measured and does not meet. They are not among its unmet expectations.
fn missed_so_far(result: &RunResult) -> impl Iterator<Item = &SloCheck> {
    let checks = result.slo.iter();
    checks.filter(|check| result.partial && !check.met && check.measured.is_some())
}

/// That a stalled or failed batch measured nothing goes without saying, and would distract from the cause.
fn shown_warnings(result: &RunResult) -> impl Iterator<Item = &Warning> {
    let has_cause = matches!(result.verdict, Verdict::Stall | Verdict::Violation);
    let warnings = result.warnings.iter();
    warnings.filter(move |warning| !has_cause || warning.code != Warning::NOTHING_MEASURED)
}

/// The scenario's description, unless it only repeats a finding, as in the files that `hunt` saves.
fn about(result: &RunResult) -> Option<&str> {
    let about = &result.config.about;
    let violations = result.violations.iter().map(|found| &found.message);
    let mut findings = violations.chain(result.stalls.iter().map(|found| &found.explanation));
    (!about.is_empty() && !findings.any(|finding| finding == about)).then_some(about)
}

/// Of real servers, only the version and the addresses are known.
fn hardware(report: &RunReport) -> Option<String> {
    if let Some(server) = &report.details.real_server {
        return Some(format!(
            "Server: {server}. Its CPU and disk take no time, so this run shows behaviour, not capacity."
        ));
    }
    let hardware = report.details.hardware.clone();
    let hardware = match report.world {
        World::Sim => hardware.unwrap_or_else(|| report.full_config().hardware()),
        World::Live => return rows::server_note(report).map(|note| format!("Servers: {note}")),
    };
    Some(format!("Hardware: {hardware}"))
}

/// Rate, latency and loss in one line.
fn headline(result: &RunResult) -> String {
    let (rate, counted) = rows::headline_rate(result);
    let (latency, [p50, p99]) = rows::headline_latency(result);
    let offered = result.offered_per_second;
    let offered = offered.map(|rate| format!(" of {} offered", short(rate)));
    let lost = result.totals.lost.filter(|lost| *lost > 0);
    let lost = lost.map(|lost| format!("; {} lost", count(lost)));
    format!(
        "{rate} msg/s {counted}{}; {latency} p50 {p50}, p99 {p99}{}",
        offered.unwrap_or_default(),
        lost.unwrap_or_default()
    )
}

/// The first violations and stalls, and their causes.
fn findings(result: &RunResult) -> Vec<Line> {
    let unlisted = |all: usize| all.saturating_sub(MAX_FINDINGS) as u64;
    let mut lines = Vec::new();
    for found in result.violations.iter().take(MAX_FINDINGS) {
        let (at, whose) = (
            seconds(found.at_ns),
            owner_suffix(found.publisher, found.batch),
        );
        let text = format!(
            "{} [{}] at {at}{whose}: {}",
            found.judge, found.clause, found.message
        );
        lines.push(Line::labelled(Tone::Plain, "violation", text));
    }
    lines.extend(more(unlisted(result.violations.len()), "violations"));
    for stall in result.stalls.iter().take(MAX_FINDINGS) {
        let (publisher, batch, at) = (stall.publisher, stall.batch, seconds(stall.at_ns));
        let text = format!(
            "publisher {publisher} in batch {batch} at {at}: would be released by {}",
            stall.release
        );
        lines.push(Line::labelled(Tone::Plain, "stall", text));
    }
    lines.extend(more(unlisted(result.stalls.len()), "stalls"));
    let causes = explanations(result, MAX_LONG_WAITS).into_iter();
    lines.extend(causes.map(|(label, text)| Line::labelled(Tone::Plain, label, text)));
    lines
}

/// ` (publisher 1, batch 2)`, omitting unknown parts.
fn owner_suffix(publisher: Option<u32>, batch: Option<u32>) -> String {
    match (publisher, batch) {
        (None, None) => String::new(),
        (Some(publisher), None) => format!(" (publisher {publisher})"),
        (None, Some(batch)) => format!(" (batch {batch})"),
        (Some(publisher), Some(batch)) => format!(" (publisher {publisher}, batch {batch})"),
    }
}
