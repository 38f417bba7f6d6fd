//! The result of one run: the fields of the result file, and how they are built from a record.

use std::collections::BTreeMap;

use super::text::{count, percent};
use super::verdict::{self, Cut};
use super::{SloCheck, Warning, api, warm_up, warning};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidegate_core::diagram::Diagram;
use tidegate_observe::judge;
use tidegate_observe::measure::{
    ApiCalls, ConsumerSummary, Distribution, FaultTimes, FlowSeries, GeneratorStats, GroupSummary,
    LeaderChange, LostRanges, Series, ServerSeries, StallTime, Summary, Throughput, Totals, Window,
    rounded,
};
use tidegate_scenario::facade::{Convert as _, Settings, config_hash};
use tidegate_scenario::{Config, Lane, Substrate};

pub use tidegate_scenario::ExpectedVerdict as Verdict;

/// The format version of result files.
pub const FORMAT: u32 = 1;

/// Where a run took place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum World {
    /// The simulator. The same file, seed and tool version give an identical run.
    Sim,
    /// A live server or cluster.
    Live,
}

impl World {
    /// The name used in results, which is also the subcommand.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Sim => "sim",
            Self::Live => "live",
        }
    }
}

/// How a run was simulated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RunLane {
    /// Pure state machines on an event queue.
    Event,
    /// Real client code speaking the client protocol over tidegate's simulated network.
    Wire,
    /// The same over turmoil's simulated network.
    WireTurmoil,
}

impl From<Lane> for RunLane {
    fn from(lane: Lane) -> Self {
        match lane {
            Lane::Event => Self::Event,
            Lane::Wire(Substrate::Event) => Self::Wire,
            Lane::Wire(Substrate::Turmoil) => Self::WireTurmoil,
        }
    }
}

/// A short label for where a run took place: the lane for wire runs, otherwise the world.
pub const fn place(world: World, lane: Option<RunLane>) -> &'static str {
    match lane {
        Some(RunLane::Wire) => "wire",
        Some(RunLane::WireTurmoil) => "wire-turmoil",
        Some(RunLane::Event) | None => world.as_str(),
    }
}

/// The raw outcome of a simulated or live run.
#[derive(Clone, Debug)]
pub struct RunRecord {
    /// Where the run took place.
    pub world: World,
    /// How it was simulated; none for a live run.
    pub lane: Option<RunLane>,
    /// The scenario's path, as given by the user.
    pub file: String,
    /// The seed.
    pub seed: u64,
    /// The hash of all events; `None` if the run is not reproducible.
    pub trace_hash: Option<u64>,
    /// A signal or an environment failure ended the run.
    pub partial: bool,
    /// The time limit was reached before the publishers finished.
    pub unfinished: bool,
    /// What was measured.
    pub summary: Summary,
    /// Violations found by the judges.
    pub violations: Vec<Violation>,
    /// Waits for replies that would never arrive.
    pub stalls: Vec<Stall>,
    /// The resources used on this machine.
    pub cost: Cost,
    /// Load generator statistics; `None` for a simulated run.
    pub generator: Option<GeneratorStats>,
    /// Server monitoring data; empty for a simulated run.
    pub servers: Vec<ServerSeries>,
    /// Unmet requirements that come from the caller and not from the scenario.
    pub objections: Vec<String>,
    /// The resolved settings. A simulated result adds the model's defaults.
    pub settings: Settings,
    /// Context for the reader, such as how latency was measured or what was skipped.
    pub notes: Vec<String>,
    /// The command that reproduces the run; see [`replay_command`].
    pub replay: String,
}

/// The result of one run, as stored in its file.
///
/// The fields of [`Summary`] are repeated, not flattened, because serde cannot reject unknown
/// fields of a flattened struct.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
// `remote` turns the derived code into functions, which the implementations in `run_report` call.
#[serde(deny_unknown_fields, remote = "RunResult")]
pub struct RunResult {
    /// Version of the format: 1.
    pub format: u32,
    /// The version of tidegate that produced it.
    pub tool_version: String,
    /// Where the run took place.
    pub world: World,
    /// How it was simulated. Null for a live run.
    pub lane: Option<RunLane>,
    /// The scenario's path, as given by the user.
    pub file: String,
    /// The seed.
    pub seed: u64,
    /// The hash of `config`, as 16 hexadecimal digits.
    pub config_hash: String,
    /// The hash of all events, as 16 hexadecimal digits. Null if the run is not reproducible.
    pub trace_hash: Option<String>,
    /// The verdict on protocol behaviour. See `expected` for the overall outcome.
    pub verdict: Verdict,
    /// Whether the run met all expectations. This decides the exit code.
    pub expected: bool,
    /// A description of each unmet expectation.
    pub unmet: Vec<String>,
    /// The ways in which the run did not do, or did not measure, what was asked.
    #[serde(default)]
    pub warnings: Vec<Warning>,
    /// The outcome of each objective in `expect.slo`.
    #[serde(default)]
    pub slo: Vec<SloCheck>,
    /// The time limit, a signal or an environment failure ended the run before its publishers
    /// finished.
    pub partial: bool,
    /// Context for interpreting the numbers.
    pub notes: Vec<String>,
    /// The command that reproduces the run.
    pub replay: String,
    /// Violations found by the judges.
    pub violations: Vec<Violation>,
    /// Waits for replies that would never arrive.
    pub stalls: Vec<Stall>,
    /// The 100 longest waits with their causes, longest first.
    #[serde(default)]
    pub long_waits: Vec<judge::LongWait>,
    /// The duration of the run.
    pub duration_ns: u64,
    /// The measurement window: the period that rates and latencies cover.
    pub window: Window,
    /// Counts over the whole run.
    pub totals: Totals,
    /// Rates over the window.
    pub throughput: Throughput,
    /// The total rate offered by open-loop publishers; the mean if it varies. Null for closed loops.
    #[serde(default)]
    pub offered_per_second: Option<f64>,
    /// The median flow that the server granted during the window. Null without flow acks.
    #[serde(default)]
    pub granted_flow: Option<f64>,
    /// Time from sending a message until the client processes the ack that covers it.
    pub ack_latency_ns: Distribution,
    /// Time from sending until that ack reached the socket. Null unless known for every message.
    #[serde(default)]
    pub socket_latency_ns: Option<Distribution>,
    /// Time from a message's intended start until the ack that covers it.
    pub response_time_ns: Distribution,
    /// The response time of the open-loop groups alone. Present only if there are closed-loop groups too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_loop_response_time_ns: Option<Distribution>,
    /// Time blocked on a full window.
    pub stall_time_ns: StallTime,
    /// The fraction reported missing, from 0 to 1, of all messages in the run with a known outcome.
    pub gap_rate: f64,
    /// Jain's index over publishers. Null when nothing was acknowledged.
    pub fairness: Option<f64>,
    /// Measurements per publisher group.
    pub groups: Vec<GroupSummary>,
    /// Measurements per consumer group. Absent without consumers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consumers: Vec<ConsumerSummary>,
    /// Flow over time.
    pub flow: FlowSeries,
    /// The other time series.
    pub series: Series,
    /// Latency from the intended start of successful probe requests scheduled within the window, by
    /// operation.
    pub api_latency_ns: BTreeMap<String, Distribution>,
    /// The outcomes of all probe requests in the window, by operation.
    #[serde(default)]
    pub api_calls: BTreeMap<String, ApiCalls>,
    /// Changes of stream leader.
    pub leader_changes: Vec<LeaderChange>,
    /// The events that led to the first violation or stall of a simulated run, if requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diagram: Option<Diagram>,
    /// When the scenario's faults fired.
    pub faults: Vec<FaultTimes>,
    /// Messages that were published but not stored. Empty if not verified.
    #[serde(default)]
    pub lost_ranges: LostRanges,
    /// The resources used on this machine: the only field that differs between identical runs.
    pub cost: Cost,
    /// Load generator statistics. Null for a simulated run.
    #[serde(default)]
    pub generator: Option<GeneratorStats>,
    /// Server monitoring data of a live run. Empty if no server was polled.
    #[serde(default)]
    pub servers: Vec<ServerSeries>,
    /// The fully resolved scenario.
    pub config: Settings,
}

/// A violation found by a judge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Violation {
    /// The judge's name.
    pub judge: String,
    /// The clause that it checks.
    pub clause: String,
    /// A stable identifier of the cause. Empty if the file does not record it.
    #[serde(default)]
    pub cause: String,
    /// Time since the start of the run.
    pub at_ns: u64,
    /// The affected publisher's zero-based index.
    pub publisher: Option<u32>,
    /// The affected batch's zero-based index.
    pub batch: Option<u32>,
    /// What was wrong.
    pub message: String,
}

/// A publisher waited for a reply that the server would not send.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Stall {
    /// The publisher's zero-based index.
    pub publisher: u32,
    /// The batch's zero-based index.
    pub batch: u32,
    /// When the stall was detected.
    pub at_ns: u64,
    /// The event that would have released it.
    pub release: String,
    /// A stable identifier of the cause. Empty if the file does not record it.
    #[serde(default)]
    pub cause: String,
    /// The cause in one sentence.
    #[serde(default)]
    pub explanation: String,
    /// Whether a fault made the timeout unavoidable, so that it shows no bug.
    #[serde(default)]
    pub outage: bool,
}

impl From<judge::Violation> for Violation {
    fn from(found: judge::Violation) -> Self {
        Self {
            judge: found.judge.to_owned(),
            clause: found.clause.to_owned(),
            cause: found.cause.to_owned(),
            at_ns: found.at.as_nanos(),
            publisher: found.publisher.map(|publisher| publisher.0),
            batch: found.batch.map(|batch| batch.0),
            message: found.message,
        }
    }
}

impl From<judge::Stall> for Stall {
    fn from(found: judge::Stall) -> Self {
        Self {
            publisher: found.publisher.0,
            batch: found.batch.0,
            at_ns: found.at.as_nanos(),
            release: found.release,
            cause: found.cause.to_owned(),
            explanation: found.explanation,
            outage: found.outage,
        }
    }
}

/// The resources that a run used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Cost {
    /// Wall time.
    pub wall_ns: u64,
    /// Messages sent per second of wall time.
    pub messages_per_wall_second: f64,
    /// Run time per second of wall time; above 1 if the simulator is faster than real time.
    pub simulated_seconds_per_wall_second: f64,
    /// The peak resident memory of the process so far. Null if the system does not report it.
    pub peak_rss_bytes: Option<u64>,
}

impl Cost {
    /// The cost of a run of `duration_ns` with `published` messages that took `wall_ns`.
    pub fn new(
        wall_ns: u64,
        published: u64,
        duration_ns: u64,
        peak_rss_bytes: Option<u64>,
    ) -> Self {
        let per_second = |amount: f64| {
            if wall_ns == 0 {
                0.0
            } else {
                rounded(amount / (wall_ns as f64 / 1e9), 3)
            }
        };
        Self {
            wall_ns,
            messages_per_wall_second: per_second(published as f64),
            simulated_seconds_per_wall_second: per_second(duration_ns as f64 / 1e9),
            peak_rss_bytes,
        }
    }
}

impl RunResult {
    /// Drops the time series, which make up most of a result's size, and the list of lost ranges.
    pub fn without_series(mut self) -> Self {
        for group in &mut self.consumers {
            group.series = Vec::new();
        }
        Self {
            flow: FlowSeries::default(),
            series: Series::default(),
            servers: Vec::new(),
            lost_ranges: self.lost_ranges.only_counted(),
            ..self
        }
    }

    /// Builds the result of a recorded run, with its warnings, and checks it against the scenario's
    /// expectations.
    pub fn new(record: RunRecord) -> Self {
        Self::with_consumers(record, Vec::new())
    }

    /// Like [`RunResult::new`], for a run with consumers.
    pub fn with_consumers(record: RunRecord, consumers: Vec<ConsumerSummary>) -> Self {
        let is_interrupted = record.partial;
        let mut result = Self::before_slo(record, consumers);
        if !is_interrupted {
            result.enforce_slo(None);
        }
        result
    }

    /// The result, checked against every expectation but the SLO.
    pub(crate) fn before_slo(record: RunRecord, consumers: Vec<ConsumerSummary>) -> Self {
        let RunRecord {
            settings, summary, ..
        } = record;
        let settings = resolved(record.world, settings);
        let mut notes = record.notes;
        notes.extend(warm_up::note(&summary.window));
        if summary.ack_latency_ns.count > 0 {
            notes.extend(untimed(&summary.totals));
        }
        let mut totals = summary.totals;
        totals.stalls = stalled_publishers(&record.stalls);
        let mut judgement = verdict::judge(
            &settings.expect,
            &totals,
            &record.violations,
            &record.stalls,
            match (record.partial, record.unfinished) {
                (true, _) => Some(Cut::Interrupted),
                (false, true) => Some(Cut::TimeLimit),
                (false, false) => None,
            },
        );
        judgement.unmet.extend(record.objections);
        if !record.partial {
            let late = api::unmet(
                &settings.expect,
                &summary.api_latency_ns,
                &summary.api_calls,
            );
            judgement.unmet.extend(late);
        }
        let mut result = Self {
            format: FORMAT,
            tool_version: env!("CARGO_PKG_VERSION").to_owned(),
            world: record.world,
            lane: record.lane,
            file: record.file,
            seed: record.seed,
            config_hash: format!("{:016x}", config_hash(&settings)),
            trace_hash: record.trace_hash.map(|hash| format!("{hash:016x}")),
            verdict: judgement.verdict,
            expected: judgement.unmet.is_empty(),
            unmet: judgement.unmet,
            warnings: Vec::new(),
            slo: Vec::new(),
            partial: record.partial || record.unfinished,
            notes,
            replay: record.replay,
            violations: record.violations,
            stalls: record.stalls,
            long_waits: summary.long_waits,
            duration_ns: summary.duration_ns,
            window: summary.window,
            totals,
            throughput: summary.throughput,
            offered_per_second: None,
            granted_flow: None,
            ack_latency_ns: summary.ack_latency_ns,
            socket_latency_ns: summary.socket_latency_ns,
            response_time_ns: summary.response_time_ns,
            open_loop_response_time_ns: None,
            stall_time_ns: summary.stall_time_ns,
            gap_rate: summary.gap_rate,
            fairness: summary.fairness,
            groups: summary.groups,
            consumers,
            flow: summary.flow,
            series: summary.series,
            api_latency_ns: summary.api_latency_ns,
            api_calls: summary.api_calls,
            leader_changes: summary.leader_changes,
            diagram: None,
            faults: summary.faults,
            lost_ranges: summary.lost_ranges,
            cost: record.cost,
            generator: record.generator,
            servers: record.servers,
            config: settings,
        };
        result.derive();
        if !record.partial && result.config.format >= 2 {
            result.fail_on(|code| warning::SEVERE.contains(&code));
        }
        result
    }

    /// Fills in the fields that follow from the measurements, which older results lack.
    pub(crate) fn derive(&mut self) {
        self.open_loop_response_time_ns = self.open_loop_response_time();
        self.offered_per_second = self.offered_rate();
        self.granted_flow = self.median_flow();
        self.warnings = warning::detect(self);
    }
}

/// The settings that a result stores and hashes. For a simulated run they include the model's
/// parameters.
#[allow(clippy::needless_pass_by_value, reason = "the signature is released")]
pub fn resolved(world: World, settings: Settings) -> Settings {
    stored_config(world, &settings.convert()).convert()
}

/// Like [`resolved`], for every key.
pub fn stored_config(world: World, config: &Config) -> Config {
    let config = config.clone().with_digests();
    match world {
        World::Sim => config.with_modelled_defaults(),
        World::Live => config,
    }
}

/// Unacknowledged messages have no latency. Returns a note if they are at least 0.1 % of the load.
fn untimed(totals: &Totals) -> Option<String> {
    let never_sent = totals.offered.saturating_sub(totals.published);
    let never_acked = totals.offered.saturating_sub(totals.acknowledged);
    let share = never_acked as f64 / totals.offered.max(1) as f64;
    let of_them = match never_sent {
        0 => String::new(),
        _ => format!(", {} of them never sent", count(never_sent)),
    };
    (share >= 0.001).then(|| {
        format!(
            "{} of {} offered messages ({}) were never acked{of_them}; latencies exclude them",
            count(never_acked),
            count(totals.offered),
            percent(share),
        )
    })
}

/// Publishers that stalled at least once.
fn stalled_publishers(stalls: &[Stall]) -> u64 {
    let publishers: std::collections::BTreeSet<u32> =
        stalls.iter().map(|stall| stall.publisher).collect();
    publishers.len() as u64
}

/// The shell command that reproduces a run. `sets` are the `key=value` arguments of `--set`.
pub fn replay_command(world: World, file: &str, seed: u64, sets: &[String]) -> String {
    // Keep a name with a leading dash from being parsed as an option.
    let here = if file.starts_with('-') { "./" } else { "" };
    let mut command = format!(
        "tidegate {} {} --seed {seed}",
        world.as_str(),
        shell_word(&format!("{here}{file}"))
    );
    for set in sets {
        command.push_str(" --set ");
        command.push_str(&shell_word(set));
    }
    command
}

/// Quotes `text` as one shell word.
pub fn shell_word(text: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./=:,@%+".contains(c);
    if !text.is_empty() && text.chars().all(plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A minimal scenario.
    pub(crate) fn settings() -> Settings {
        serde_json::from_value(serde_json::json!({
            "format": 1,
            "about": "Two publishers at full speed.",
            "publishers": [{ "name": "steady", "count": 2 }],
            "stream": {},
            "expect": {},
        }))
        .unwrap()
    }

    /// The record of a run in which nothing happened.
    pub(crate) fn record() -> RunRecord {
        RunRecord {
            world: World::Sim,
            lane: Some(RunLane::Event),
            file: "sims/nats/steady.toml".to_owned(),
            seed: 7,
            trace_hash: Some(0xab),
            partial: false,
            unfinished: false,
            summary: Summary::default(),
            violations: Vec::new(),
            stalls: Vec::new(),
            cost: Cost::new(2_000_000_000, 10, 4_000_000_000, None),
            generator: None,
            servers: Vec::new(),
            objections: Vec::new(),
            settings: settings(),
            notes: Vec::new(),
            replay: replay_command(World::Sim, "sims/nats/steady.toml", 7, &[]),
        }
    }

    #[test]
    fn reports_never_acked_publishers() {
        let notes = |published, acknowledged| {
            let mut record = record();
            record.summary.ack_latency_ns.count = 1;
            record.summary.totals.offered = 10_000;
            record.summary.totals.published = published;
            record.summary.totals.acknowledged = acknowledged;
            RunResult::new(record).notes
        };
        assert_eq!(
            notes(9_000, 8_500),
            [
                "1,500 of 10,000 offered messages (15 %) were never acked, 1,000 of them never \
                 sent; latencies exclude them"
            ]
        );
        assert!(
            notes(9_996, 9_991).is_empty(),
            "fewer than one in a thousand"
        );
    }

    #[test]
    fn cost_is_per_wall_second() {
        let cost = record().cost;
        assert_eq!(cost.messages_per_wall_second, 5.0);
        assert_eq!(cost.simulated_seconds_per_wall_second, 2.0);
        assert_eq!(Cost::new(0, 10, 10, None).messages_per_wall_second, 0.0);
    }

    #[test]
    fn hashes_are_sixteen_digits_and_follow_the_settings() {
        let first = RunResult::new(record());
        assert_eq!(first.trace_hash.as_deref(), Some("00000000000000ab"));
        let mut other = record();
        other.settings.publishers[0].flow += 1;
        let other = RunResult::new(other);
        assert_eq!(first.config_hash.len(), 16);
        assert_ne!(first.config_hash, other.config_hash);
    }

    #[test]
    fn only_simulated_results_include_model() {
        let simulated = RunResult::new(record());
        assert!(simulated.config.server.is_some());
        assert!(simulated.config.disk.is_some() && simulated.config.network.is_some());
        let mut written = record();
        written.settings = written.settings.with_modelled_defaults();
        assert_eq!(RunResult::new(written).config_hash, simulated.config_hash);
        let live = RunResult::new(RunRecord {
            world: World::Live,
            lane: None,
            ..record()
        });
        assert_eq!(live.config, settings());
    }

    #[test]
    fn repeated_stalls_count_publisher_once() {
        let mut twice = record();
        for batch in [1, 2] {
            twice.stalls.push(Stall {
                publisher: 1,
                batch,
                at_ns: 5,
                release: "flow ack 10".to_owned(),
                ..Stall::default()
            });
        }
        let result = RunResult::new(twice);
        assert_eq!(result.totals.stalls, 1);
        assert_eq!(result.verdict, Verdict::Stall);
        assert!(!result.expected);
    }

    #[test]
    fn truncated_run_is_partial() {
        let mut cut_off = record();
        cut_off.unfinished = true;
        let result = RunResult::new(cut_off);
        assert!(result.partial && !result.expected);
        assert_eq!(result.verdict, Verdict::Pass);
        let by_signal = RunResult::new(RunRecord {
            partial: true,
            ..record()
        });
        assert!(by_signal.partial && !by_signal.expected);
        assert_eq!(by_signal.unmet, ["the run ended early"]);
    }

    #[test]
    fn command_objection_fails_expectation() {
        let result = RunResult::new(RunRecord {
            objections: vec!["client-bound".to_owned()],
            ..record()
        });
        assert_eq!((result.verdict, result.expected), (Verdict::Pass, false));
        assert_eq!(result.unmet, ["client-bound"]);
    }

    #[test]
    fn the_replay_command_is_safe_in_a_shell() {
        let sets = ["publishers.0.flow=10".to_owned(), "about=it's".to_owned()];
        assert_eq!(
            replay_command(World::Live, "my file.toml", 3, &sets),
            r"tidegate live 'my file.toml' --seed 3 --set publishers.0.flow=10 --set 'about=it'\''s'"
        );
        assert_eq!(
            replay_command(World::Sim, "-x.toml", 3, &[]),
            "tidegate sim ./-x.toml --seed 3"
        );
    }
}
