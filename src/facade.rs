//! The public functions. Each converts the released [`Scenario`] once, and calls what the command line calls.

use tidegate_scenario::Spec;

use crate::types::study::{Capacity, Plan, Regrets, Sweep, Tuning};
use crate::{
    CapacityOptions, Error, HuntOptions, HuntReport, PlanOptions, RunOptions, RunReport, RunResult,
    Scenario, StudyReport, SweepOptions, Target, TuneManyOptions, TuneOptions,
};

/// Like [`run_report`], without the report's details. If the scenario has keys that [`RunResult::config`] cannot hold,
/// such as `[cluster]`, they apply to the run, and a note says that they are missing from the result.
///
/// # Errors
/// As for [`run_report`].
pub fn run(
    scenario: &Scenario,
    target: Target<'_>,
    options: RunOptions<'_>,
) -> Result<RunResult, Error> {
    let RunReport {
        mut result,
        details,
        ..
    } = run_report(scenario, target, options)?;
    if let Some(key) = details.extensions.first_key() {
        result.notes.push(format!(
            "`config` lacks {key}, so it does not describe this run; `run_report` keeps every key"
        ));
    }
    Ok(result)
}

/// Runs a scenario and returns the result that `--json` prints.
///
/// A run that stalls, violates the protocol or misses its `[expect]` is not an error: check
/// [`RunResult::expected`]. A run that is cancelled after it has started returns a result marked
/// [`partial`](RunResult::partial).
///
/// This function blocks. From async code, call it through `spawn_blocking`.
///
/// # Errors
/// The target cannot run this scenario, the environment failed, or the run was cancelled before it
/// measured anything.
pub fn run_report(
    scenario: &Scenario,
    target: Target<'_>,
    options: RunOptions<'_>,
) -> Result<RunReport, Error> {
    crate::run::run_report(&scenario.into(), target, options)
}

/// Recommends flow and outstanding acks and, for a scenario with faults, ack timeout and ping interval.
///
/// ```
/// use tidegate::{Scenario, Target, TuneOptions};
///
/// let scenario = Scenario::parse("wan.toml", r#"
///     network.latency = "10ms"
///
///     [[publishers]]
///     arrival = "constant"
///     rate_per_second = 500
///     stop = "1s"
/// "#)?;
/// let report = tidegate::tune(&scenario, Target::Simulator, TuneOptions::default())?;
///
/// // The window must cover the 20 messages of twice the round trip.
/// let best = report.recommended().expect("the load can be carried");
/// assert!((20..50).contains(&(best.flow * u16::from(best.outstanding_acks))));
/// # Ok::<(), tidegate::Error>(())
/// ```
///
/// # Errors
/// No publisher uses fast ingest, the target cannot run the scenario, or the first run failed. A later failure
/// gives a [partial report](StudyReport::stopped_by).
pub fn tune(
    scenario: &Scenario,
    target: Target<'_>,
    options: TuneOptions<'_>,
) -> Result<StudyReport<Tuning>, Error> {
    crate::study::tune(&scenario.into(), target, options)
}

/// Finds the range of total offered rate that meets the scenario's `expect.slo`, and what limits it.
///
/// ```
/// use tidegate::{CapacityOptions, Scenario, Target};
///
/// let scenario = Scenario::parse("wan.toml", r#"
///     network.latency = "10ms"
///     expect.slo = "p99<100ms"
///
///     [[publishers]]
///     flow = 5
///     stop = "2s"
/// "#)?;
/// let report = tidegate::capacity(&scenario, Target::Simulator, CapacityOptions::default())?;
///
/// // A window of 10 messages per round trip allows at most 500 per second.
/// assert!(report.max_rate_per_second().is_some_and(|rate| rate < 500.0));
/// assert_eq!(report.limited_by(), Some("window"));
/// # Ok::<(), tidegate::Error>(())
/// ```
///
/// # Errors
/// The publishers receive no acks, a variant is invalid, the target cannot run the scenario, or the first run
/// failed. A later failure gives a [partial report](StudyReport::stopped_by).
pub fn capacity(
    scenario: &Scenario,
    target: Target<'_>,
    options: CapacityOptions<'_>,
) -> Result<StudyReport<Capacity>, Error> {
    crate::study::capacity(&scenario.into(), target, options)
}

/// Runs every combination of the values of some keys.
///
/// ```
/// use tidegate::{Scenario, SweepOptions, Target};
///
/// let scenario = Scenario::parse("wan.toml", "network.latency = '5ms'\n[[publishers]]\nmessages = 2000")?;
/// let options = SweepOptions::default().vary("flow=10,100".parse()?).repeats(1);
/// let report = tidegate::sweep(&scenario, Target::Simulator, options)?;
///
/// let rates: Vec<f64> = report.points().map(|point| point.throughput_per_second).collect();
/// assert!(rates[1] > 5.0 * rates[0]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
/// A point is invalid, the grid is too large, or the first run failed. A later failure gives a
/// [partial report](StudyReport::stopped_by).
pub fn sweep(
    scenario: &Scenario,
    target: Target<'_>,
    options: SweepOptions<'_>,
) -> Result<StudyReport<Sweep>, Error> {
    crate::study::sweep(&scenario.into(), target, options)
}

/// Finds the cheapest cluster that sustains the scenario's rate and meets its `expect.slo`, by simulation.
///
/// It searches the node type, the number of nodes and streams, the flow and the outstanding acks. Those that the
/// scenario sets stay fixed, and its stream limits, such as `max_age`, size the disks.
///
/// ```
/// use tidegate::{PlanOptions, Scenario};
///
/// let scenario = Scenario::parse("orders.toml", r#"
///     stream.max_age = "1h"
///     expect.slo = "p99<50ms"
///
///     [[publishers]]
///     arrival = "poisson"
///     rate_per_second = 500
/// "#)?;
/// let report = tidegate::plan(&scenario, PlanOptions::default().quick(true))?;
///
/// // An hour of 1 KiB messages is 1.9 GB, which may fill 70 % of the disk.
/// let best = report.recommended().expect("one small node is enough");
/// assert_eq!((best.nodes, best.cores), (1, 2));
/// assert_eq!(best.disk_bytes_per_node, Some(3_000_000_000));
/// # Ok::<(), tidegate::Error>(())
/// ```
///
/// # Errors
/// The load has no rate, the scenario has faults, an option contradicts it, or the first run failed. A later failure
/// gives a [partial report](StudyReport::stopped_by).
pub fn plan(scenario: &Scenario, options: PlanOptions<'_>) -> Result<StudyReport<Plan>, Error> {
    crate::study::plan(&scenario.into(), options)
}

/// Recommends one flow and number of outstanding acks for all `scenarios`, or compares server policies on them, by
/// simulation.
///
/// Candidates are ranked by the workloads that they fail to carry, and then by their *regret*: how many times worse
/// they are than each workload's own best setting.
///
/// ```
/// use tidegate::{Scenario, TuneManyOptions};
///
/// let load = |rate: u32| format!(r#"
///     network.latency = "10ms"
///
///     [[publishers]]
///     arrival = "constant"
///     rate_per_second = {rate}
///     stop = "2s"
/// "#);
/// let scenarios = [Scenario::parse("slow.toml", &load(200))?, Scenario::parse("fast.toml", &load(2_000))?];
/// let report = tidegate::tune_many(&scenarios, TuneManyOptions::default().repeats(1))?;
///
/// // The fast load needs a window of about 40 messages, and the slow one the smallest flow that gives it.
/// let best = report.recommended().expect("both can be carried");
/// assert_eq!((best.regret.not_carried, best.outstanding_acks), (0, Some(3)));
/// assert!(best.flow.is_some_and(|flow| (14..30).contains(&flow)));
/// # Ok::<(), tidegate::Error>(())
/// ```
///
/// # Errors
/// There is no scenario, one has no fast-ingest publisher, a variant is invalid, or the first run failed. A later
/// failure gives a [partial report](StudyReport::stopped_by).
pub fn tune_many(
    scenarios: &[Scenario],
    options: TuneManyOptions<'_>,
) -> Result<StudyReport<Regrets>, Error> {
    let scenarios: Vec<Spec> = scenarios.iter().map(Spec::from).collect();
    crate::study::tune_many(&scenarios, options)
}

/// Simulates random variants of a scenario, and returns a shrunk scenario for each cause of failure.
///
/// Each seed adds random faults and chooses values for the keys that `scenario` omits.
///
/// ```
/// use tidegate::{HuntOptions, RunOptions, Scenario, Target};
///
/// let scenario = Scenario::parse("client.toml", "[[publishers]]\nprofile = 'jetstream-extra'")?;
/// let report = tidegate::hunt(&scenario, HuntOptions::default().seeds(1..=20))?;
///
/// let finding = Scenario::parse("finding.toml", &report.findings[0].scenario)?;
/// let replay = tidegate::run(&finding, Target::Simulator, RunOptions::default())?;
/// assert_eq!(replay.trace_hash, report.findings[0].trace_hash);
/// # Ok::<(), tidegate::Error>(())
/// ```
///
/// # Errors
/// The simulator cannot run the scenario, or it sends more than 5 million messages per run.
pub fn hunt(scenario: &Scenario, options: HuntOptions) -> Result<HuntReport, Error> {
    crate::hunt::hunt(&scenario.into(), options)
}
