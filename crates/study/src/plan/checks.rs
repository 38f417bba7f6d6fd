//! The runs that a plan must pass, and their verdicts.

use std::cmp::Ordering;

use tidegate_core::machine::Time;
use tidegate_report::text::count;
use tidegate_scenario::{Slo, Spec, SyncPolicy, Warning};

use super::format::share;
use super::problem::Problem;
use super::{Survive, settings};
use crate::capacity::nodes::{Limit, Part};
use crate::confirmation::LONG_RUN;
use crate::document::rate;
use crate::outage::Outage;
use crate::sample::{Status, name_errors};
use crate::{Evaluator, Sample, StudyError, Trial, workload};

/// Leaders and the clients' servers are random, so a plan runs on at least this many seeds, and on one per node up to
/// twice as many.
const PLACEMENTS: usize = 12;
/// The seeds of the checks with all nodes up, where the plan also has to survive a failure, and at the average rate.
const FEW_PLACEMENTS: usize = 3;
/// The runs of one stage execute in parallel, and a failure skips the later stages.
const STAGE: usize = 4;
/// The wait for the last acks lowers the throughput of a short run by up to this factor.
const DRAIN: f64 = 1.2;
/// A run at a lower rate lasts longer, to send as many messages, but at most a minute or this many times as long.
const MAX_STRETCH: f64 = 3.0;
const MAX_QUIET_SECONDS: f64 = 60.0;
/// The idle check spans this many of the server's idle timeouts, with about this many messages per group.
const IDLE_TIMEOUTS: u64 = 4;
const IDLE_MESSAGES: f64 = 20_000.0;

/// One run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Check {
    pub(super) kind: Kind,
    pub(super) repeat: usize,
    /// The index of the node or the zone that is down.
    pub(super) down: Option<u8>,
}

/// No kind of run may lose a message, and all but `Idle` must meet the SLO.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The peak, at which disks and interfaces must be below the target utilisation.
    Load,
    /// The peak divided by the target. CPUs, serial loops and windows are judged only by this: a server batches more as
    /// it gets busier, so its busy time says little about its reserve.
    Stress,
    /// The same for longer.
    Long,
    /// The average rate or the lowest of a schedule, at which a flow takes longest to fill.
    Quiet,
    /// The slow publishers alone, for longer than the server keeps an idle batch.
    Idle,
}

/// Why a candidate fails.
#[derive(Clone, Debug)]
pub(super) struct UnmetLimit {
    pub(super) cause: Cause,
    /// The factor by which it misses its limit.
    pub(super) excess: f64,
    pub(super) reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Cause {
    Arithmetic,
    /// Another candidate's failure implies this one's.
    Inferred,
    /// A disk or an interface is above the target.
    Busy(Part),
    /// The load is carried, but misses the SLO.
    Slow,
    /// The load is not carried.
    Overloaded,
    /// Messages are rejected or lost.
    Lossy,
}

impl UnmetLimit {
    /// A failure by arithmetic, if `excess` is above 1.
    pub(super) fn exceeding(excess: f64, reason: impl FnOnce() -> String) -> Option<Self> {
        (excess > 1.0).then(|| Self {
            cause: Cause::Arithmetic,
            excess,
            reason: reason(),
        })
    }

    pub(super) fn cmp_excess(&self, other: &Self) -> Ordering {
        self.excess.total_cmp(&other.excess)
    }

    pub(super) const fn is_simulated(&self) -> bool {
        !matches!(self.cause, Cause::Arithmetic | Cause::Inferred)
    }
}

/// The number of seeds on which a plan with this many nodes runs.
pub(super) fn placements(problem: &Problem, nodes: u8) -> usize {
    let default = usize::from(nodes).clamp(PLACEMENTS, 2 * PLACEMENTS);
    problem.placements.unwrap_or(default)
}

/// All checks in stages. The first three stages hold one check of each kind that is likely to fail.
pub(super) fn stages(problem: &Problem, nodes: u8) -> Vec<Vec<Check>> {
    let in_turn = |kind, repeat| Check::in_turn(problem, nodes, kind, repeat);
    let count = placements(problem, nodes);
    let few = FEW_PLACEMENTS.min(count);
    let has_quiet = problem.quiet < 1.0;
    let lowest = if has_quiet { Kind::Quiet } else { Kind::Load };

    let mut checks = vec![
        in_turn(Kind::Stress, 0),
        in_turn(Kind::Load, 0),
        Check::healthy(lowest, 0),
        // A healthy cluster has less load per node, but its leaders feed more followers.
        Check::healthy(Kind::Stress, 0),
    ];
    checks.extend((1..count).map(|repeat| in_turn(Kind::Stress, repeat)));
    checks.extend((1..count).map(|repeat| in_turn(Kind::Load, repeat)));
    for repeat in 0..few {
        checks.extend([
            Check::healthy(Kind::Stress, repeat),
            Check::healthy(Kind::Load, repeat),
            Check::healthy(lowest, repeat),
        ]);
    }
    checks.push(in_turn(lowest, 0));
    let mut groups = problem.groups();
    if groups.any(|(group, variation)| settings::may_idle(problem, group, variation)) {
        checks.push(Check::healthy(Kind::Idle, 0));
    }
    let mut distinct = Vec::new();
    for check in checks {
        if !distinct.contains(&check) {
            distinct.push(check);
        }
    }
    let (second, rest) = distinct[1..].split_at(2.min(distinct.len() - 1));
    let mut stages = vec![vec![distinct[0]], second.to_vec()];
    stages.extend(rest.chunks(STAGE).map(<[Check]>::to_vec));
    stages.push(vec![in_turn(Kind::Long, count)]);
    stages
}

/// The samples of `checks` on the cluster of `scenario`, in order.
pub(super) fn run(
    evaluator: &mut Evaluator<'_>,
    problem: &Problem,
    scenario: &Spec,
    checks: &[Check],
) -> Result<Vec<Sample>, StudyError> {
    let mut samples = Vec::new();
    for alike in checks.chunk_by(|a, b| a.slo(problem) == b.slo(problem)) {
        let trials: Vec<Trial> = alike.iter().map(|it| it.trial(problem, scenario)).collect();
        let slo = alike[0].slo(problem);
        evaluator.run_against(&slo, &trials, |_, sample| samples.push(sample))?;
    }
    // A follower is always some way behind, which can be a large share of a short run. Only a lag that grows is as
    // large a share of a long one.
    for (check, sample) in checks.iter().zip(&mut samples) {
        let warns = |code: &str| sample.warnings.iter().any(|own| own == code);
        let may_lag = sample.status == Status::Overloaded
            && warns(Warning::REPLICA_BEHIND)
            && !warns(Warning::LOAD_NOT_CARRIED);
        if may_lag && matches!(check.kind, Kind::Load | Kind::Stress) {
            let long = check.trial(problem, &workload::stretched(scenario, LONG_RUN));
            evaluator.run_against(&check.slo(problem), &[long], |_, own| *sample = own)?;
        }
    }
    Ok(samples)
}

/// The load at a `share` of its peak.
pub(super) fn slowed(problem: &Problem, scenario: &Spec, share: f64) -> Spec {
    let length = workload::length(&scenario.config).map_or(1.0, Time::as_secs_f64);
    let stretch = share
        .recip()
        .min(MAX_STRETCH.max(MAX_QUIET_SECONDS / length));
    workload::stretched(&problem.below_peak(scenario, share), stretch)
}

/// Only the publishers whose batches may idle, and no more of them than it takes to show a loss.
fn idling(problem: &Problem, scenario: &Spec) -> Spec {
    let server = scenario.config.server.clone().unwrap_or_default();
    let length = Time::from_nanos(IDLE_TIMEOUTS * server.batch_idle_timeout.0.as_nanos());
    let mut slow = problem.below_peak(scenario, problem.quiet);
    let config = &mut slow.config;
    let groups = config.publishers.iter().zip(problem.groups());
    config.publishers = groups
        .filter(|(_, (at_peak, variation))| settings::may_idle(problem, at_peak, variation))
        .map(|(group, _)| group.clone())
        .collect();
    config.consumers.clear();
    config.expect.slo = None;
    for group in &mut config.publishers {
        let messages = group.rate_per_second.unwrap_or(1.0) * length.as_secs_f64();
        group.count = group.count.min((IDLE_MESSAGES / messages).ceil() as u32);
    }
    workload::ending_at(&slow, length)
}

impl Check {
    /// The check in which it is the turn of one node or zone to be down.
    pub(super) fn in_turn(problem: &Problem, nodes: u8, kind: Kind, repeat: usize) -> Self {
        let down = match problem.survive {
            Survive::Node => Some((repeat % usize::from(nodes)) as u8),
            Survive::Zone => Some((repeat % usize::from(problem.zones)) as u8),
            Survive::None => None,
        };
        Self { kind, repeat, down }
    }

    pub(super) const fn healthy(kind: Kind, repeat: usize) -> Self {
        Self {
            kind,
            repeat,
            down: None,
        }
    }

    /// The offered rate as a share of the peak.
    pub(super) fn load_factor(self, problem: &Problem) -> f64 {
        match self.kind {
            Kind::Load => 1.0,
            Kind::Stress | Kind::Long => problem.target.recip(),
            Kind::Quiet | Kind::Idle => problem.quiet,
        }
    }

    fn slo(self, problem: &Problem) -> Slo {
        match self.kind {
            Kind::Load | Kind::Stress | Kind::Long => problem.slo.clone(),
            Kind::Quiet => problem.slo_below_peak(),
            Kind::Idle => Slo::default(),
        }
    }

    pub(super) fn trial(self, problem: &Problem, scenario: &Spec) -> Trial {
        let factor = self.load_factor(problem);
        let scenario = match self.kind {
            Kind::Load => scenario.clone(),
            Kind::Stress => workload::scaled(scenario, factor),
            Kind::Long => workload::stretched(&workload::scaled(scenario, factor), LONG_RUN),
            Kind::Quiet => slowed(problem, scenario, factor),
            Kind::Idle => idling(problem, scenario),
        };
        Trial::new(self.degrade(problem.survive, scenario), self.repeat)
    }

    /// Stops the node or the zone, and starts the load once every stream has a leader again.
    pub(super) fn degrade(self, survive: Survive, scenario: Spec) -> Spec {
        match (self.down, survive) {
            (None, _) => scenario,
            (Some(zone), Survive::Zone) => Outage::Zone(zone).before_load(scenario, false),
            (Some(node), _) => Outage::Server(node).before_load(scenario, false),
        }
    }

    /// `at the average of 4k msg/s with server 1 down`.
    pub(super) fn condition(self, problem: &Problem) -> String {
        let offered = rate(self.load_factor(problem) * problem.rate);
        let load = match self.kind {
            Kind::Load => "at the peak".to_owned(),
            Kind::Stress | Kind::Long => {
                format!("at {offered} (the peak / {})", share(problem.target))
            }
            Kind::Quiet if problem.is_quiet_at_average() => format!("at the average of {offered}"),
            Kind::Quiet => format!("at the lowest rate of {offered}"),
            Kind::Idle => "when batches idle".to_owned(),
        };
        match (self.down, problem.survive) {
            (None, _) => format!("{load} with all nodes up"),
            (Some(zone), Survive::Zone) => format!("{load} with zone {zone} down"),
            (Some(node), _) => format!("{load} with server {node} down"),
        }
    }

    pub(super) fn judge(self, problem: &Problem, sample: &Sample) -> Option<UnmetLimit> {
        let condition = self.condition(problem);
        let offered = self.load_factor(problem) * problem.rate;
        let unserved = match sample.status {
            Status::Overloaded => offered / sample.throughput_per_second.max(1.0) / DRAIN,
            _ => 1.0,
        };
        let unmet = |cause, excess: f64, reason| {
            Some(UnmetLimit {
                cause,
                excess: excess.max(1.0),
                reason,
            })
        };
        if let Some(lost) = sample.lost.filter(|lost| *lost > 0) {
            let errors = name_errors(sample.errors.iter().copied());
            let errors = errors.map(|it| format!(", with {it}")).unwrap_or_default();
            let reason = format!("{} messages are lost {condition}{errors}", count(lost));
            return unmet(Cause::Lossy, unserved, reason);
        }
        let is_bounded = |part| !matches!(part, Part::Cpu | Part::SerialLoop);
        if self.kind == Kind::Load
            && let Some(limit) = Limit::busiest(&sample.nodes, is_bounded)
            && limit.utilisation > problem.target
        {
            let reason = format!("{} {condition}", describe(&limit));
            return unmet(
                Cause::Busy(limit.resource),
                limit.utilisation / problem.target,
                reason,
            );
        }
        let cause = match sample.status {
            Status::Ok => return None,
            // Very slow publishers may send nothing at all in this run, which then has nothing to lose.
            Status::Failed if self.kind == Kind::Idle && sample.p99_ns.is_none() => return None,
            Status::MissesSlo => Cause::Slow,
            Status::Overloaded => Cause::Overloaded,
            Status::Failed | Status::Stall | Status::Violation => Cause::Lossy,
        };
        let mut disks = problem.scenario.config.disk.iter();
        let syncs = disks.any(|disk| disk.sync == SyncPolicy::Always);
        let busiest = match Limit::busiest(&sample.nodes, |_| true) {
            Some(limit) if limit.utilisation <= problem.target => String::new(),
            Some(limit) if syncs && limit.resource == Part::SerialLoop => format!(
                "; {}, including its waits for the syncs of disk.sync = \"always\"",
                describe(&limit)
            ),
            Some(limit) => format!("; {}", describe(&limit)),
            None => String::new(),
        };
        let why = sample.problem.as_deref().unwrap_or_default();
        let excess = if cause == Cause::Slow {
            sample.slo_ratio
        } else {
            unserved
        };
        unmet(cause, excess, format!("{why} {condition}{busiest}"))
    }
}

/// `CPU of server 2 is 92 % busy`.
fn describe(limit: &Limit) -> String {
    let name = match &limit.serial_loop {
        Some(name) => format!("the loop \"{name}\""),
        None => limit.resource.name().to_owned(),
    };
    let percent = (100.0 * limit.utilisation).ceil();
    format!("{name} of {} is {percent:.0} % busy", limit.node)
}

/// The busiest CPU, interface or disk.
pub(super) fn busiest(sample: &Sample) -> Option<Limit> {
    Limit::busiest(&sample.nodes, |part| part != Part::SerialLoop)
}
