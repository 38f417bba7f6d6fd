//! The few figures that a study keeps of each run, and their summary over repeats.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidegate_model::batch::plain;
use tidegate_observe::measure::{BatchOutcome, Distribution, NodeUsage};
use tidegate_report::text::{count, error_code, short};
use tidegate_report::{Column, RunReport, RunResult, Verdict, Warning};
use tidegate_scenario::facade::Convert as _;
use tidegate_scenario::{Slo, SloMetric};

use crate::document::{nanoseconds, rate};
use crate::estimate::Estimate;
use crate::workload::{burst_messages, has_disruptions};

/// How a run went, from best to worst.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Status {
    /// The load is carried, and the SLO is met.
    #[default]
    Ok,
    /// An objective is missed.
    MissesSlo,
    /// The publishers, a consumer or a replica fall behind.
    Overloaded,
    /// A publisher gave up, messages were rejected or lost without a fault, or nothing was measured.
    Failed,
    /// A publisher stalled.
    Stall,
    /// A guarantee was broken.
    Violation,
}

impl Status {
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::MissesSlo => "misses SLO",
            Self::Overloaded => "overloaded",
            Self::Failed => "fails",
            Self::Stall => "stalls",
            Self::Violation => "violation",
        }
    }
}

/// The figures of one run. Latency is response time for open-loop load, otherwise ack latency.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Sample {
    /// How the run went.
    pub(crate) status: Status,
    /// Why the status is not `ok`.
    pub(crate) problem: Option<String>,
    /// Acknowledged messages per second.
    pub(crate) throughput_per_second: f64,
    /// Acknowledged payload bytes per second.
    pub(crate) bytes_per_second: f64,
    /// The median response time of an open loop, or ack latency of a closed one.
    pub(crate) p50_ns: Option<f64>,
    /// The 99th percentile of the same latency.
    pub(crate) p99_ns: Option<f64>,
    /// The 99.9th percentile of the same latency.
    pub(crate) p999_ns: Option<f64>,
    /// The fastest ack.
    pub(crate) min_ack_latency_ns: Option<f64>,
    /// The longest wait on a full window.
    pub(crate) longest_wait_ns: f64,
    /// Messages that were published but not stored. Null if that was not verified.
    pub(crate) lost: Option<u64>,
    /// The share of the messages that gaps reported missing.
    pub(crate) gap_rate: f64,
    /// The median flow that the server granted.
    pub(crate) granted_flow: Option<f64>,
    /// Of a simulation: the messages stored per second, from the end of the warm-up until publishing stops.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stored_per_second: Option<f64>,
    /// The 99th percentile of the time until a message is stored, in a simulation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stored_p99_ns: Option<f64>,
    /// The 99th percentile of the slowest consumer group's end-to-end latency.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) end_to_end_p99_ns: Option<f64>,
    /// Messages delivered per second, to all consumer groups together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) delivered_per_second: Option<f64>,
    /// The measured value of each objective, in order.
    pub(crate) slo_values: Vec<Option<f64>>,
    /// The worst objective's value relative to its bound. Above 1, the objective is missed.
    pub(crate) slo_ratio: f64,
    /// The codes of the warnings.
    pub(crate) warnings: Vec<String>,
    /// The 99th percentile of the ack latency, whatever the load.
    #[serde(default)]
    pub(crate) ack_p99_ns: Option<f64>,
    /// The 99th percentile of the response time, whatever the load.
    #[serde(default)]
    pub(crate) response_p99_ns: Option<f64>,
    /// Flow acks per published message.
    #[serde(default)]
    pub(crate) acks_per_message: Option<f64>,
    /// How often a stream got a new leader.
    #[serde(default)]
    pub(crate) leader_changes: usize,
    /// When the last leader was elected, since the start of the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_election_ns: Option<f64>,
    /// The cause of a violation, or of a stall that no outage explains.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cause: Option<String>,
    /// The error codes and statuses that the servers replied with.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) errors: Vec<u16>,
    /// The load on each node of a simulated cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) nodes: Vec<NodeUsage>,
    /// Messages that got neither an ack nor an error.
    #[serde(default)]
    pub(crate) unacknowledged: u64,
    /// The number of gaps that publishers saw.
    #[serde(default)]
    pub(crate) gaps: u64,
    /// Jain's index over the publishers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fairness: Option<f64>,
    /// The 99th percentile of the slowest probed operation's latency.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) api_p99_ns: Option<f64>,
    /// CPU time per published message of all servers together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) servers_cpu_ns: Option<f64>,
    /// CPU time per published message of the publishers and of each server, where it is known.
    #[serde(skip)]
    pub(crate) generator_cpu_ns: Option<f64>,
    #[serde(skip)]
    pub(crate) server_cpu_ns: Vec<f64>,
    /// Of a simulation: the utilisation of the busiest ingest, Raft log and apply loop.
    #[serde(skip)]
    pub(crate) loops: [f64; 3],
    /// Of real servers.
    #[serde(skip)]
    pub(crate) server_version: Option<String>,
}

impl Sample {
    /// Reduces a result. The counts in its `[expect]` are ignored, since they hold for one setting only.
    pub fn of(report: &RunReport, slo: &Slo) -> Self {
        let result = &report.result;
        let checks = report.check_slo(slo);
        let objectives = || slo.objectives.iter().zip(&checks);
        let missed: Vec<String> = checks
            .iter()
            .filter(|check| !check.met)
            .map(ToString::to_string)
            .collect();
        let missed = (!missed.is_empty()).then(|| missed.join("; "));
        let ratios =
            objectives().map(
                |(objective, check)| match (check.measured, objective.metric) {
                    (None, _) => f64::from(f32::MAX),
                    (Some(value), metric) if metric.is_rate() => objective.limit / value.max(1.0),
                    (Some(value), _) if objective.limit > 0.0 => value / objective.limit,
                    (Some(value), _) if value > 0.0 => 1.0 + value,
                    (Some(_), _) => 0.0,
                },
            );
        let failure = match missed {
            // What such a run has left unfinished says nothing about the load.
            Some(missed) if has_stopped_early(result) => {
                let length = nanoseconds(result.duration_ns as f64);
                let problem = format!("{missed} (run stopped after {length})");
                Some((Status::MissesSlo, problem))
            }
            missed => failure(result).or_else(|| missed.map(|missed| (Status::MissesSlo, missed))),
        };
        let (status, problem) = failure.unzip();
        let latency = result.latency();
        let measured = |nanoseconds: u64| (latency.count > 0).then_some(nanoseconds as f64);
        let p99 = |latency: &Distribution| (latency.count > 0).then_some(latency.p99 as f64);
        let open_loop = result.open_loop_response_time_ns.as_ref();
        let totals = &result.totals;
        let violation = result.violations.first().map(|violation| &violation.cause);
        let stall = result.stalls.first().filter(|stall| !stall.outage);
        let changes = result.leader_changes.iter();
        let elections = changes.filter(|change| change.leader.is_some() && change.at_ns > 0);
        let processes = report.details.process_cpu.0.iter();
        let mut cpu_ns: Vec<f64> = processes
            .map(|time| time.as_nanos() as f64 / totals.published.max(1) as f64)
            .collect();
        Self {
            gaps: totals.gaps,
            unacknowledged: totals.unacknowledged,
            generator_cpu_ns: cpu_ns.pop(),
            servers_cpu_ns: Some(cpu_ns.iter().sum()).filter(|sum| *sum > 0.0),
            server_cpu_ns: cpu_ns,
            loops: report.details.loops.0,
            fairness: result.fairness,
            api_p99_ns: result.measure(SloMetric::ApiLatency(0.99)),
            ack_p99_ns: p99(&result.ack_latency_ns),
            response_p99_ns: p99(open_loop.unwrap_or(&result.response_time_ns)),
            acks_per_message: (totals.published > 0)
                .then(|| totals.flow_acks as f64 / totals.published as f64),
            leader_changes: elections.clone().count(),
            last_election_ns: elections.map(|change| change.at_ns as f64).next_back(),
            cause: violation
                .or_else(|| stall.map(|stall| &stall.cause))
                .cloned(),
            errors: errors(result),
            nodes: report.details.nodes.clone(),
            status: status.unwrap_or_default(),
            problem,
            throughput_per_second: result.throughput.messages_per_second,
            bytes_per_second: result.throughput.bytes_per_second,
            p50_ns: measured(latency.p50),
            p99_ns: measured(latency.p99),
            p999_ns: measured(latency.p999),
            min_ack_latency_ns: measured(result.ack_latency_ns.min),
            longest_wait_ns: result.stall_time_ns.waits.max as f64,
            lost: result.totals.lost,
            gap_rate: result.gap_rate,
            server_version: result.notes.iter().find_map(|note| {
                Some(
                    note.strip_prefix("nats-server ")?
                        .split_once(" at ")?
                        .0
                        .to_owned(),
                )
            }),
            granted_flow: result.granted_flow(),
            stored_per_second: stored_rate(result),
            stored_p99_ns: report.details.stored_latency_ns.as_ref().and_then(p99),
            end_to_end_p99_ns: result.measure(SloMetric::EndToEnd(0.99)),
            delivered_per_second: result.measure(SloMetric::DeliveryRate),
            slo_values: checks.iter().map(|check| check.measured).collect(),
            slo_ratio: ratios.fold(0.0, f64::max),
            warnings: result
                .warnings
                .iter()
                .map(|warning| warning.code.clone())
                .collect(),
        }
    }

    /// The rate that a closed loop would keep up in a long run. Its throughput includes the wait for the last acks,
    /// which is a large part of a short run with wide windows. The rate of storing does not, but omits duplicates.
    pub(crate) fn sustained_rate(&self) -> f64 {
        let stored = self.stored_per_second.unwrap_or(0.0);
        self.throughput_per_second.max(stored)
    }
}

fn stored_rate(result: &RunResult) -> Option<f64> {
    let series = &result.series;
    let groups = result.config.publishers.iter();
    let stop = groups.map(|group| group.stop).min()??;
    let first = result.window.from_ns.div_ceil(series.bucket_ns.max(1));
    let end = stop.0.as_nanos() / series.bucket_ns.max(1);
    let buckets = series.stored.get(first as usize..end as usize)?;
    let seconds = buckets.len() as f64 * series.bucket_ns as f64 / 1e9;
    let stored: u64 = buckets.iter().sum();
    (seconds > 0.0).then(|| (stored as f64 / seconds).round())
}

/// Explains a latency objective that is below even the fastest ack, which no rate or flow can change.
pub(crate) fn below_round_trip<'a>(
    slo: &Slo,
    samples: impl Iterator<Item = &'a Sample>,
) -> Option<String> {
    let fastest = samples
        .filter_map(|sample| sample.min_ack_latency_ns)
        .reduce(f64::min)?;
    let mut latencies = slo
        .objectives
        .iter()
        .filter(|objective| matches!(objective.metric, SloMetric::Latency(_)));
    let objective = latencies.find(|objective| objective.limit < fastest)?;
    Some(format!(
        "Even the fastest ack took {}, so {objective} is out of reach.",
        nanoseconds(fastest)
    ))
}

fn errors(result: &RunResult) -> Vec<u16> {
    let endings = result.totals.batches.endings.iter();
    let codes = result
        .totals
        .errors
        .keys()
        .copied()
        .chain(endings.map(|ending| ending.code));
    let from_servers = codes.filter(|code| ![0, plain::STALLED].contains(code));
    let codes: std::collections::BTreeSet<u16> = from_servers.collect();
    codes.into_iter().collect()
}

/// `error 10023 (insufficient resources)`.
pub(crate) fn name_errors(codes: impl IntoIterator<Item = u16>) -> Option<String> {
    let names: Vec<String> = codes.into_iter().map(error_code).collect();
    (!names.is_empty()).then(|| format!("error {}", names.join(" and ")))
}

/// Whether the run was ended by its latency budget, and had broken no guarantee until then.
fn has_stopped_early(result: &RunResult) -> bool {
    let is_before_time_limit = result.duration_ns < result.config.time_limit.0.as_nanos();
    let is_correct = result.violations.is_empty() && result.stalls.is_empty();
    result.partial && is_before_time_limit && is_correct
}

/// What is wrong with a run regardless of the SLO.
fn failure(result: &RunResult) -> Option<(Status, String)> {
    if let Some(violation) = result.violations.first() {
        return Some((Status::Violation, violation.message.clone()));
    }
    if let Some(stall) = result.stalls.first() {
        return Some((
            Status::Stall,
            format!(
                "publisher {} stalls waiting for {}",
                stall.publisher, stall.release
            ),
        ));
    }
    let mut outcomes = result
        .totals
        .batches
        .endings
        .iter()
        .map(|ending| ending.outcome);
    if let Some(outcome) = outcomes
        .find(|outcome| matches!(outcome, BatchOutcome::TimedOut | BatchOutcome::ClientError))
    {
        return Some((
            Status::Failed,
            format!("a publisher gave up its batch ({})", outcome.as_str()),
        ));
    }
    // Errors and gaps are how an injected fault shows; they count through their effect on the metrics.
    if result.verdict == Verdict::Failed && !has_disruptions(&result.config.convert()) {
        let rejected =
            name_errors(errors(result)).map(|errors| format!("the server replied with {errors}"));
        let why = rejected.or_else(|| result.unmet.first().cloned());
        return Some((
            Status::Failed,
            why.unwrap_or_else(|| "a publisher failed".to_owned()),
        ));
    }
    let warned = |code: &str, status| {
        let warning = result
            .warnings
            .iter()
            .find(|warning| warning.code == code)?;
        Some((status, warning.message.clone()))
    };
    let failed_by = |code: &str| {
        let mut permitted = result.config.expect.warnings.iter();
        warned(code, Status::Failed).filter(|_| !permitted.any(|other| other == code))
    };
    failed_by(Warning::ACKNOWLEDGED_LOSS)
        .or_else(|| failed_by(Warning::NOT_VERIFIED))
        .or_else(|| overload(result))
        // A publisher that is blocked throughout the measurement achieves no rate to compare.
        .or_else(|| warned(Warning::LOAD_NOT_CARRIED, Status::Overloaded))
        .or_else(|| {
            warned(Warning::CONSUMERS_BEHIND, Status::Overloaded)
                .filter(|_| result.is_open_loop() && !clears_each_burst(result))
        })
        .or_else(|| {
            warned(Warning::REPLICA_BEHIND, Status::Overloaded).filter(|_| result.is_open_loop())
        })
        .or_else(|| warned(Warning::NOTHING_MEASURED, Status::Failed))
        .or_else(|| {
            result.partial.then(|| {
                (
                    Status::Overloaded,
                    "the run reached its time limit".to_owned(),
                )
            })
        })
}

/// Whether the consumers were never more than one burst behind, and caught up at the end.
fn clears_each_burst(result: &RunResult) -> bool {
    let burst = burst_messages(&result.config.convert());
    let mut groups = result.consumers.iter();
    groups.all(|group| {
        group.final_backlog == Some(0) && group.max_backlog.is_some_and(|most| most <= burst)
    })
}

/// A run's own warning tolerates a final backlog of a few round trips, which is several percent of a short
/// probe. If the windows were full throughout, that backlog was growing.
fn overload(result: &RunResult) -> Option<(Status, String)> {
    let (offered, achieved) = (result.offered_per_second()?, result.achieved_per_second()?);
    let falls_behind = result.stall_time_ns.share > 0.9
        && (result.totals.published as f64) < 0.99 * result.totals.offered as f64;
    // In format 1, the rest of the schedule of a publisher that has quit is not in the totals.
    let mut endings = result.totals.batches.endings.iter();
    let have_quit = achieved < 0.9 * offered
        && endings.any(|ending| ending.outcome == BatchOutcome::NoResponders);
    (falls_behind || have_quit || result.has_warning(Warning::LOAD_NOT_CARRIED)).then(|| {
        let totals = &result.totals;
        // Random arrivals can exceed their nominal rate, and one small group may be all that falls behind.
        let shortfall = if achieved < offered && short(achieved) != short(offered) {
            format!("{} of {}", short(achieved), rate(offered))
        } else {
            format!(
                "{} of {} messages",
                count(totals.acknowledged),
                count(totals.offered)
            )
        };
        let problem = format!("publishers fall behind ({shortfall} acknowledged)");
        (Status::Overloaded, problem)
    })
}

/// The repeats of one setting. Its status is that of the worst repeat.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub(crate) struct Summary {
    /// The number of repeats.
    pub(crate) runs: usize,
    /// How the worst repeat went.
    pub(crate) status: Status,
    /// Why the status is not `ok`.
    pub(crate) problem: Option<String>,
    /// Acknowledged messages per second.
    pub(crate) throughput_per_second: Option<Estimate>,
    /// Acknowledged payload bytes per second.
    pub(crate) bytes_per_second: Option<Estimate>,
    /// The median response time of an open loop, or ack latency of a closed one.
    pub(crate) p50_ns: Option<Estimate>,
    /// The 99th percentile of the same latency.
    pub(crate) p99_ns: Option<Estimate>,
    /// The 99.9th percentile of the same latency.
    pub(crate) p999_ns: Option<Estimate>,
    /// The longest wait on a full window.
    pub(crate) longest_wait_ns: Option<Estimate>,
    /// Messages that were published but not stored. Null if that was not verified.
    pub(crate) lost: Option<Estimate>,
    /// The share of the messages that gaps reported missing.
    pub(crate) gap_rate: Option<Estimate>,
    /// The 99th percentile of the ack latency, whatever the load.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ack_p99_ns: Option<Estimate>,
    /// The 99th percentile of the response time, whatever the load.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) response_p99_ns: Option<Estimate>,
    /// Flow acks per published message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) acks_per_message: Option<f64>,
    /// The cause of a violation, or of a stall that no outage explains.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cause: Option<String>,
    /// The 99th percentile of the time until a message is stored, in a simulation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) stored_p99_ns: Option<Estimate>,
    /// The 99th percentile of the slowest consumer group's end-to-end latency.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) end_to_end_p99_ns: Option<Estimate>,
    /// Messages delivered per second, to all consumer groups together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delivered_per_second: Option<Estimate>,
    /// The median flow that the server granted.
    pub(crate) granted_flow: Option<f64>,
    /// The worst objective's value relative to its bound. Above 1, the objective is missed.
    pub(crate) slo_ratio: f64,
    /// The codes of the warnings.
    pub(crate) warnings: Vec<String>,
}

impl Summary {
    pub(crate) fn of(samples: &[Sample]) -> Self {
        let estimate =
            |metric: fn(&Sample) -> Option<f64>| Estimate::of(samples.iter().map(metric));
        let worst = samples.iter().max_by_key(|sample| sample.status);
        Self {
            runs: samples.len(),
            status: worst.map_or(Status::Failed, |sample| sample.status),
            problem: worst.and_then(|sample| sample.problem.clone()),
            throughput_per_second: estimate(|sample| Some(sample.throughput_per_second)),
            bytes_per_second: estimate(|sample| Some(sample.bytes_per_second)),
            p50_ns: estimate(|sample| sample.p50_ns),
            p99_ns: estimate(|sample| sample.p99_ns),
            p999_ns: estimate(|sample| sample.p999_ns),
            longest_wait_ns: estimate(|sample| Some(sample.longest_wait_ns)),
            lost: estimate(|sample| Some(sample.lost? as f64)),
            gap_rate: estimate(|sample| Some(sample.gap_rate)),
            ack_p99_ns: estimate(|sample| sample.ack_p99_ns),
            response_p99_ns: estimate(|sample| sample.response_p99_ns),
            acks_per_message: estimate(|sample| sample.acks_per_message).map(|acks| acks.mean),
            cause: worst.and_then(|sample| sample.cause.clone()),
            stored_p99_ns: estimate(|sample| sample.stored_p99_ns),
            end_to_end_p99_ns: estimate(|sample| sample.end_to_end_p99_ns),
            delivered_per_second: estimate(|sample| sample.delivered_per_second),
            granted_flow: estimate(|sample| sample.granted_flow).map(|flow| flow.mean),
            slo_ratio: samples
                .iter()
                .map(|sample| sample.slo_ratio)
                .fold(0.0, f64::max),
            warnings: distinct(samples.iter().flat_map(|sample| &sample.warnings)),
        }
    }

    pub(crate) fn throughput(&self) -> f64 {
        self.throughput_per_second
            .map_or(0.0, |estimate| estimate.mean)
    }

    pub(crate) fn p99(&self) -> f64 {
        self.p99_ns.map_or(f64::INFINITY, |estimate| estimate.mean)
    }

    /// Orders settings by how far they are from being acceptable.
    pub(crate) fn cmp_acceptability(&self, other: &Self) -> std::cmp::Ordering {
        let key = |summary: &Self| match summary.status {
            Status::MissesSlo => summary.slo_ratio,
            _ => -summary.throughput(),
        };
        self.status
            .cmp(&other.status)
            .then(key(self).total_cmp(&key(other)))
    }
}

pub(crate) fn distinct<'a>(codes: impl Iterator<Item = &'a String>) -> Vec<String> {
    let codes: std::collections::BTreeSet<_> = codes.collect();
    codes.into_iter().cloned().collect()
}

/// The export columns of some summaries: each metric's mean and the ends of its interval.
pub(crate) fn columns(rows: &[&Summary]) -> Vec<Column> {
    let mut columns = vec![
        Column::texts(
            "status",
            rows.iter()
                .map(|row| Some(row.status.label().to_owned()))
                .collect(),
        ),
        Column::texts(
            "warnings",
            rows.iter()
                .map(|row| Some(row.warnings.join(" ")))
                .collect(),
        ),
        Column::numbers(
            "runs",
            rows.iter().map(|row| Some(row.runs as f64)).collect(),
        ),
        Column::numbers(
            "granted_flow",
            rows.iter().map(|row| row.granted_flow).collect(),
        ),
    ];
    let mut add = |name: &str, metric: Metric| {
        let estimates = || rows.iter().map(|row| metric(row));
        columns.extend([
            Column::numbers(
                name,
                estimates().map(|estimate| Some(estimate?.mean)).collect(),
            ),
            Column::numbers(
                &format!("{name}_low"),
                estimates().map(|estimate| estimate?.low).collect(),
            ),
            Column::numbers(
                &format!("{name}_high"),
                estimates().map(|estimate| estimate?.high).collect(),
            ),
        ]);
    };
    add("throughput_per_second", |row| row.throughput_per_second);
    add("bytes_per_second", |row| row.bytes_per_second);
    add("p50_ns", |row| row.p50_ns);
    add("p99_ns", |row| row.p99_ns);
    add("p999_ns", |row| row.p999_ns);
    add("longest_wait_ns", |row| row.longest_wait_ns);
    add("lost", |row| row.lost);
    add("gap_rate", |row| row.gap_rate);
    if rows.iter().any(|row| row.delivered_per_second.is_some()) {
        add("delivered_per_second", |row| row.delivered_per_second);
        add("end_to_end_p99_ns", |row| row.end_to_end_p99_ns);
    }
    if rows.iter().any(|row| row.ack_p99_ns.is_some()) {
        add("ack_p99_ns", |row| row.ack_p99_ns);
        add("response_p99_ns", |row| row.response_p99_ns);
    }
    if rows.iter().any(|row| row.stored_p99_ns.is_some()) {
        add("stored_p99_ns", |row| row.stored_p99_ns);
    }
    columns
}

/// Selects one metric of a summary.
pub(crate) type Metric = fn(&Summary) -> Option<Estimate>;
