//! The terminal summary: verdict and headline first, then totals, then performance.
//!
//! The caller decides whether to use colour.

use std::fmt::Write as _;

use super::api;
use super::paint::Painter;
use super::rows::{
    QUANTILES, about, distinct_socket_latency, flows, generator_rows, headline_latency,
    headline_rate, notes, objectives_met, quantiles, seconds, server_rows, timeline, total_rows,
    warnings, whose,
};
use super::text::{byte_rate, count, duration, mebibytes, percent, printable, short, shortened};
use super::verdict::{is_open, word};
use super::{RunResult, RunSet, SetSummary, Verdict, World, place};
use tidegate_observe::measure::Distribution;

/// The maximum number of violations, and of stalls, listed.
const MAX_FINDINGS: usize = 5;
/// The maximum number of faults and leader changes listed.
const MAX_EVENTS: usize = 20;
/// The maximum number of runs listed that met their expectations.
const RUNS: usize = 20;
/// The same for runs that did not.
const MAX_FAILED_RUNS: usize = 200;

/// The summary of one run.
pub fn table(result: &RunResult, colour: bool) -> String {
    let mut text = String::new();
    let paint = Painter { colour };
    let lines = [head(result, paint), counts(result), speed(result)];
    for part in lines.into_iter().flatten() {
        text.push_str(&part);
        text.push('\n');
    }
    text
}

/// The terminal summary, without colour.
impl std::fmt::Display for RunResult {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&table(self, false))
    }
}

/// The summary of several runs.
pub fn set_table(set: &RunSet, colour: bool) -> String {
    let mut table = SetTable::new(colour);
    set.runs.iter().for_each(|run| table.add(run));
    table.finish(&set.summary)
}

/// Builds the summary of a set one run at a time.
pub struct SetTable {
    paint: Painter,
    rows: String,
    as_expected: usize,
    not: usize,
}

impl SetTable {
    /// Creates an empty table.
    pub const fn new(colour: bool) -> Self {
        Self {
            paint: Painter { colour },
            rows: String::new(),
            as_expected: 0,
            not: 0,
        }
    }

    /// Adds a run. Only the first runs get a row, with a higher limit for failed ones.
    pub fn add(&mut self, run: &RunResult) {
        let (seen, most) = if run.expected {
            (&mut self.as_expected, RUNS)
        } else {
            (&mut self.not, MAX_FAILED_RUNS)
        };
        *seen += 1;
        if *seen > most {
            return;
        }
        let slo = run.slo.iter().map(|check| format!("  {check}"));
        // Writing to memory does not fail.
        let _ = writeln!(
            self.rows,
            "{}  {} seed {}{}{}  {}{}",
            badge(run, self.paint),
            printable(&run.file),
            run.seed,
            partial(run, self.paint),
            warning_codes(run, self.paint),
            headline(run),
            printable(&slo.collect::<String>()),
        );
    }

    /// Renders the table.
    pub fn finish(self, summary: &SetSummary) -> String {
        let mut text = self.rows;
        for (seen, most, what) in [
            (self.as_expected, RUNS, "as expected"),
            (self.not, MAX_FAILED_RUNS, "not as expected"),
        ] {
            if seen > most {
                let _ = writeln!(text, "… and {} more {what}", count((seen - most) as u64));
            }
        }
        let wanted = if summary.wanted > summary.runs {
            format!(" of {}", count(summary.wanted))
        } else {
            String::new()
        };
        let _ = writeln!(
            text,
            "{}{wanted} runs{}: {} as expected, {} not; protocol verdicts, apart from SLOs and warnings: pass {}, violation {}, stall {}, failed {}",
            count(summary.runs),
            if summary.partial {
                self.paint.notable(" (partial: ended early)")
            } else {
                String::new()
            },
            count(summary.expected),
            count(summary.unexpected),
            count(summary.pass),
            count(summary.violation),
            count(summary.stall),
            count(summary.failed),
        );
        for warning in &summary.warnings {
            let warning = warning.describe(summary.runs);
            let _ = writeln!(
                text,
                "{}  {}",
                self.paint.notable("warning"),
                printable(&warning)
            );
        }
        for line in latency_lines(&summary.ack_latency_ns, None, &summary.response_time_ns) {
            let _ = writeln!(text, "{line}");
        }
        for replay in summary.replay.iter().take(MAX_FAILED_RUNS) {
            let _ = writeln!(text, "replay  {}", printable(replay));
        }
        if summary.replay.len() > MAX_FAILED_RUNS {
            let _ = writeln!(text, "… and more in the result file");
        }
        text
    }
}

/// The verdict and whether it was expected. A run that ended early has not passed, even without
/// failures.
fn badge(result: &RunResult, paint: Painter) -> String {
    if is_open(result) {
        return paint.bad("PARTIAL");
    }
    let verdict = word(result.verdict).to_uppercase();
    match (result.expected, result.verdict) {
        (true, Verdict::Pass) if result.warnings.is_empty() => paint.good(&verdict),
        (true, Verdict::Pass) => paint.notable(&verdict),
        (true, Verdict::Violation | Verdict::Stall | Verdict::Failed) => {
            paint.notable(&format!("{verdict} (as expected)"))
        }
        (false, Verdict::Pass) => paint.bad("FAILED (not as expected)"),
        (false, Verdict::Violation | Verdict::Stall | Verdict::Failed) => paint.bad(&verdict),
    }
}

fn warning_codes(result: &RunResult, paint: Painter) -> String {
    paint.warning_codes(result.warnings.iter().map(|warning| &*warning.code))
}

/// Rate, latency and loss in one line.
fn headline(result: &RunResult) -> String {
    let (rate, counted) = headline_rate(result);
    let (latency, [p50, p99]) = headline_latency(result);
    let offered = result
        .offered_per_second
        .map(|rate| format!(" of {} offered", short(rate)));
    let lost = result
        .totals
        .lost
        .filter(|lost| *lost > 0)
        .map(|lost| format!("; {} lost", count(lost)));
    format!(
        "{rate} msg/s {counted}{}; {latency} p50 {p50}, p99 {p99}{}",
        offered.unwrap_or_default(),
        lost.unwrap_or_default()
    )
}

fn partial(result: &RunResult, paint: Painter) -> String {
    if result.has_warning(crate::Warning::GENERATOR_LOST) {
        paint.notable("  part of the load is missing")
    } else if is_open(result) {
        paint.notable("  ended early, no failures until then")
    } else if result.partial {
        paint.notable("  partial: ended early")
    } else {
        String::new()
    }
}

fn head(result: &RunResult, paint: Painter) -> Vec<String> {
    let partial = partial(result, paint);
    let mut lines = vec![format!(
        "{}  {} {} seed {}{}{partial}",
        badge(result, paint),
        place(result.world, result.lane),
        printable(&result.file),
        result.seed,
        warning_codes(result, paint),
    )];
    let about = printable(about(result));
    if !about.is_empty() {
        lines.push(paint.dim(&about));
    }
    lines.push(headline(result));
    lines.extend(
        result
            .unmet
            .iter()
            .map(|unmet| format!("{}  {}", paint.bad("unmet"), printable(unmet))),
    );
    lines.extend(
        warnings(result)
            .map(|warning| format!("{}  {}", paint.notable("warning"), printable(&warning))),
    );
    lines.extend(objectives_met(result).map(|check| paint.good(&printable(&check))));
    for violation in result.violations.iter().take(MAX_FINDINGS) {
        lines.push(format!(
            "violation  {} [{}] at {}{}: {}",
            printable(&violation.judge),
            printable(&violation.clause),
            seconds(violation.at_ns),
            whose(violation.publisher, violation.batch),
            printable(&violation.message),
        ));
    }
    lines.extend(more(result.violations.len(), "violations"));
    for stall in result.stalls.iter().take(MAX_FINDINGS) {
        lines.push(format!(
            "stall  publisher {} in batch {} at {}: would be released by {}",
            stall.publisher,
            stall.batch,
            seconds(stall.at_ns),
            printable(&stall.release),
        ));
    }
    lines.extend(more(result.stalls.len(), "stalls"));
    for (label, text) in super::verdict::explanations(result, 3) {
        lines.push(format!("{label}  {}", printable(&text)));
    }
    if !result.expected || result.verdict != Verdict::Pass {
        lines.push(format!("replay  {}", printable(&result.replay)));
    }
    let timeline = timeline(result);
    let shown = timeline.iter().take(MAX_EVENTS);
    lines.extend(shown.map(|(what, when)| format!("{what}, {when}")));
    if timeline.len() > MAX_EVENTS {
        lines.push(format!("… and {} more", timeline.len() - MAX_EVENTS));
    }
    lines.push(String::new());
    if let Some(diagram) = &result.diagram {
        lines.push(super::diagram::text_after(&lines.join("\n"), diagram));
    }
    lines
}

fn more(all: usize, what: &str) -> Option<String> {
    (all > MAX_FINDINGS).then(|| format!("… and {} more {what}", all - MAX_FINDINGS))
}

/// Two columns of totals.
fn counts(result: &RunResult) -> Vec<String> {
    let rows = total_rows(result);
    let half = rows.len().div_ceil(2);
    let (left, right) = rows.split_at(half);
    let widest = left.iter().map(|(_, value)| value.chars().count()).max();
    let widest = widest.unwrap_or(0).max(12);
    let names = right.iter().map(|(name, _)| name.len()).max();
    let names = names.unwrap_or(0).max(12) + 1;
    let mut lines = Vec::with_capacity(half + 1);
    for (index, (name, value)) in left.iter().enumerate() {
        let mut line = format!("{name:<15}{value:>widest$}");
        if let Some((name, value)) = right.get(index) {
            let _ = write!(line, "     {name:<names$}{value}");
        }
        lines.push(line);
    }
    lines.push(String::new());
    lines
}

fn speed(result: &RunResult) -> Vec<String> {
    let throughput = &result.throughput;
    let window = duration(result.window.until_ns.saturating_sub(result.window.from_ns));
    let rate = if throughput.messages_per_second > 0.0 {
        format!(
            "{} msg/s, {} over {window}",
            short(throughput.messages_per_second),
            byte_rate(throughput.bytes_per_second)
        )
    } else if throughput.published_per_second > 0.0 {
        format!(
            "{} msg/s published over {window}, none acknowledged",
            short(throughput.published_per_second)
        )
    } else {
        "nothing measured".to_owned()
    };
    let mut lines = vec![format!("throughput     {rate}")];
    lines.extend(flows(result).map(|(requested, granted)| {
        format!("flow           {requested} requested, {granted} granted")
    }));
    lines.extend(latency_lines(
        &result.ack_latency_ns,
        result.socket_latency_ns.as_ref(),
        result.response_time(),
    ));
    lines.extend(super::consumers::lines(result));
    let calls = api::rows(result);
    if !calls.is_empty() {
        lines.push("API latency, from the intended start:".to_owned());
        lines.extend(calls);
    }
    let waits = &result.stall_time_ns;
    if waits.total > 0 {
        lines.push(format!(
            "window full    {} of the time, longest {}",
            percent(waits.share),
            duration(waits.waits.max)
        ));
    }
    if let Some(fairness) = result
        .fairness
        .filter(|_| result.config.publisher_count() > 1)
    {
        lines.push(format!("fairness       {fairness:.4} (Jain)"));
    }
    let speed_up = match (result.world, result.cost.simulated_seconds_per_wall_second) {
        (World::Live, _) => String::new(),
        (World::Sim, factor @ 100.0..) => format!(", {}x real time", count(factor.round() as u64)),
        (World::Sim, factor) => format!(", {}x real time", short(factor)),
    };
    lines.push(format!(
        "cost           {} wall time, {} msg/s{speed_up}{}",
        duration(result.cost.wall_ns),
        short(result.cost.messages_per_wall_second),
        result
            .cost
            .peak_rss_bytes
            .map_or_else(String::new, |bytes| format!(", {}", mebibytes(bytes))),
    ));
    let generator = generator_rows(result).into_iter();
    lines.extend(generator.map(|(name, value)| format!("{name:<15}{value}")));
    let servers = server_rows(result).into_iter();
    lines.extend(servers.map(|(name, value)| {
        // An unnamed server reports its 56-character ID.
        format!("{:<15}{value}", shortened(&name, 14))
    }));
    if let Some(hash) = &result.trace_hash {
        lines.push(format!("trace          {}", printable(hash)));
    }
    let notes = notes(result);
    lines.extend(notes.map(|note| format!("note           {}", printable(&note))));
    lines
}

fn latency_lines(
    latency: &Distribution,
    socket: Option<&Distribution>,
    response: &Distribution,
) -> Vec<String> {
    if latency.count == 0 {
        return vec!["ack latency    nothing measured".to_owned()];
    }
    let row = |name: &str, distribution: &Distribution| {
        let cells: String = quantiles(distribution)
            .iter()
            .map(|value| format!("{:>10}", duration(*value)))
            .collect();
        format!("{name:<15}{cells}")
    };
    let head: String = QUANTILES.iter().map(|name| format!("{name:>10}")).collect();
    let socket =
        distinct_socket_latency(latency, socket).map(|socket| row("  at the socket", socket));
    let mut lines = vec![format!("{:<15}{head}", ""), row("ack latency", latency)];
    lines.extend(socket);
    lines.push(row("response time", response));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::synthetic::{self, trouble};
    use tidegate_observe::measure::FaultTimes;

    #[test]
    fn a_person_finds_verdict_reason_and_replay_on_top() {
        let text = table(&trouble(), false);
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[0].starts_with("VIOLATION  sim sims/nats/steady.toml seed 7"));
        let head = lines[..10].join("\n");
        for part in [
            "unmet  verdict: expected pass, got violation",
            "violation  gate [fast.flow.gate] at 4.200000 s (publisher 0, batch 0)",
            "would be released by flow ack 4711",
            "replay  tidegate sim sims/nats/steady.toml --seed 7",
        ] {
            assert!(head.contains(part), "{part}\n{text}");
        }
        assert!(text.contains("ack latency"));
    }

    #[test]
    fn faults_are_told_with_their_servers_and_so_are_new_leaders() {
        let mut result = trouble();
        result.faults = vec![FaultTimes {
            fault: 1,
            count: 1,
            at_ns: vec![5_500_000_000],
            last_ns: 5_500_000_000,
            servers: vec!["server 1".to_owned()],
            ..FaultTimes::default()
        }];
        let text = table(&result, false);
        assert!(
            text.contains("\nfault 1: link cut, server 1, 5.500000 s\n"),
            "{text}"
        );
        assert!(text.contains("\nnew leader: "), "{text}");
    }

    #[test]
    fn a_backlog_and_what_servers_say_are_told_where_there_are_any() {
        let mut result = trouble();
        assert!(!table(&result, false).contains("never sent"));
        result.totals.offered = result.totals.published + 1_234;
        let text = table(&result, false);
        let page = crate::page(&result).unwrap();
        let row = text.lines().find(|line| line.contains("never sent"));
        assert!(row.is_some_and(|row| row.contains("1,234")), "{text}");
        assert!(page.contains("<th>never sent</th><td>1,234"));
        for (name, said) in [
            ("server 0", "never answered"),
            (
                "server 2",
                "1 slow consumers; replica lag up to 10 append entries",
            ),
        ] {
            let line = text.lines().find(|line| line.starts_with(name));
            assert!(line.is_some_and(|line| line.contains(said)), "{text}");
            assert!(page.contains(said), "{said}");
        }
    }

    #[test]
    fn a_latency_at_the_socket_is_told_where_it_is_another() {
        let mut result = trouble();
        for (socket, shown) in [
            (result.ack_latency_ns.clone(), false),
            (result.response_time_ns.clone(), true),
        ] {
            result.socket_latency_ns = Some(socket);
            let page = crate::page(&result).unwrap();
            assert_eq!(table(&result, false).contains("\n  at the socket"), shown);
            assert_eq!(page.contains("<td>ack latency, at the socket</td>"), shown);
        }
    }

    #[test]
    fn a_live_run_tells_what_its_generator_had_left() {
        let mut result = trouble();
        assert!(!table(&result, false).contains("generator"));
        result.generator = Some(synthetic::generator());
        let text = table(&result, false);
        for line in [
            "generator      90 % of a core, waited 5 ms for one; 200k msg/s of CPU time",
            "client ceiling 240k msg/s, of which the run used 75 %: client-bound",
            "wake-up lag    p50 50 us, p99 2 ms, max 2 ms; 3 late starts",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
        let page = crate::page(&result).unwrap();
        assert!(page.contains("<th>client ceiling</th><td>240k msg/s"));
    }

    #[test]
    fn an_interrupted_run_has_not_passed() {
        let mut record = crate::empty_record();
        record.partial = true;
        let result = RunResult::new(record);
        let text = table(&result, false);
        let first = text.lines().next().unwrap();
        assert!(first.starts_with("PARTIAL  sim "), "{first}");
        assert!(first.ends_with("ended early, no failures until then"));
        assert!(text.contains("unmet  the run ended early"), "{text}");
        let set = RunSet::new(vec![result, trouble()]).unwrap();
        let text = set_table(&set, false);
        assert!(
            text.contains("2 runs (partial: ended early): 0 as expected, 2 not"),
            "{text}"
        );
    }

    #[test]
    fn without_colour_nothing_steers_a_terminal() {
        let mut result = trouble();
        result.file = "evil\x1b]0;title\x07.toml".to_owned();
        result.notes.push("\u{202e}note".to_owned());
        let plain = table(&result, false);
        let steering = |c: char| c.is_control() && c != '\n';
        assert!(!plain.contains(steering), "{plain:?}");
        assert!(!plain.contains('\u{202e}'));
        let set = RunSet::new(vec![result.clone()]).unwrap();
        assert!(!set_table(&set, false).contains(steering));
        // With colour, the only escapes are colour codes, which end in `m`.
        let coloured = table(&result, true);
        for part in coloured.split('\x1b').skip(1) {
            let code: String = part.chars().take_while(|c| *c != 'm').collect();
            assert!(code.starts_with('['), "{part:?}");
            assert!(code[1..].chars().all(|c| c.is_ascii_digit() || c == ';'));
        }
    }

    #[test]
    fn a_set_names_every_run_that_went_wrong() {
        let mut good = trouble();
        good.expected = true;
        let mut runs = vec![good; 30];
        runs[25].expected = false;
        runs[25].seed = 4_711;
        let set = RunSet::new(runs).unwrap();
        let text = set_table(&set, false);
        assert!(text.contains("seed 4711"), "{text}");
        assert!(text.contains("and 9 more as expected"), "{text}");
        assert!(text.contains("30 runs: 29 as expected, 1 not"), "{text}");
    }

    #[test]
    fn a_lost_worker_is_in_the_headline_of_both_reports() {
        let mut result = RunResult::new(crate::RunRecord {
            partial: true,
            ..crate::empty_record()
        });
        result.note_lost_generators(&["worker a was lost".to_owned()]);
        for report in [table(&result, false), crate::page(&result).unwrap()] {
            assert!(report.contains("part of the load is missing"));
            assert!(!report.contains("no failures"));
        }
    }

    #[test]
    fn the_speed_up_has_no_si_prefix() {
        let mut result = trouble();
        result.cost.simulated_seconds_per_wall_second = 1_430.2;
        assert!(table(&result, false).contains(", 1,430x real time"));
    }
}
