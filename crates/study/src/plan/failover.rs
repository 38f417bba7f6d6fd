//! What the publishers of a plan go through when a leader's node is killed, and whether they carry on.
//!
//! Two kinds of run answer that. What is lost depends on the full load, but only in the moments around the kill. The
//! pause and the recovery take most of a minute, but do not depend on the rate, so a miniature of the load shows them.

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_scenario::{Publishers, Slo, Spec, Warning};

use super::projections::extent;
use crate::outage::Outage;
use crate::sample::Status;
use crate::{Evaluator, Sample, StudyError, Trial, workload};

/// Election timeouts are random, so the pause is reported as the range of this many runs.
const RUNS: usize = 4;
/// The publishers of each group in the miniature. This many reach the killed node both directly and through others.
const PUBLISHERS: u32 = 6;
/// The most messages per second of each, and per burst.
const MAX_RATE: f64 = 100.0;
const MAX_BURST: u32 = 100;
/// The windows of the miniature shrink by this factor less than its rates, so that it clears its backlog in time.
const WINDOW_RESERVE: f64 = 2.0;
const KILL: Time = Time::from_secs(3);
/// The load goes on for an ack timeout up to this long, and then for long enough to cover a split vote.
const LONGEST_TIMEOUT: Time = Time::from_secs(90);
const RECOVERY: Time = Time::from_secs(30);
/// Publishers that resume get at least this share of their messages acknowledged, whatever they lost while waiting.
const RESUMED_SHARE: f64 = 0.4;
const NO_RESPONDERS: u16 = 503;

/// The lowest and the highest figures of several runs in which a leader's node is killed.
#[derive(Serialize, JsonSchema)]
pub(super) struct Failover {
    /// The number of runs.
    pub(super) runs: usize,
    /// The time from the kill until the stream has a leader and its publishers have noticed.
    pub(super) pause_ns: [f64; 2],
    /// The messages that were published but not stored, and so have to be published again.
    pub(super) lost_messages: [f64; 2],
    /// Whether a publisher quits, or never catches up with its load. The plan then fails.
    pub(super) gives_up: bool,
    /// Why a publisher gives up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) problem: Option<String>,
    /// Whether a publisher reaches its ack timeout before it carries on.
    pub(super) times_out: bool,
    /// A violation that a judge found, such as a known bug of the emulated client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) finding: Option<String>,
}

impl Failover {
    /// `None` without a quorum to fail over to.
    pub(super) fn measure(
        evaluator: &mut Evaluator<'_>,
        scenario: &Spec,
    ) -> Result<Option<Self>, StudyError> {
        if Outage::Leader.check(evaluator, scenario).is_err() {
            return Ok(None);
        }
        let length = workload::length(&scenario.config).unwrap_or(Time::ZERO);
        let full = Outage::Leader.at(Time::from_nanos(length.as_nanos() / 3), scenario.clone());
        let small = Outage::Leader.at(KILL, miniature(scenario));
        let trials: Vec<Trial> = [&full, &small]
            .into_iter()
            .flat_map(|scenario| (0..RUNS).map(|repeat| Trial::new(scenario.clone(), repeat)))
            .collect();
        let mut samples = Vec::new();
        evaluator.run_against(&Slo::default(), &trials, |_, sample| samples.push(sample))?;
        let (losses, recoveries) = samples.split_at(RUNS);

        let quit = samples.iter().find_map(|sample| quits(scenario, sample));
        let problem = quit.or_else(|| recoveries.iter().find_map(|it| stays_behind(&small, it)));
        let times_out = |sample: &Sample| matches!(sample.status, Status::Failed | Status::Stall);
        let violation = samples.iter().find(|it| it.status == Status::Violation);
        Ok(Some(Self {
            runs: RUNS,
            pause_ns: extent(recoveries, |it| Some(pause_ns(it))),
            lost_messages: extent(losses, |it| Some(it.lost? as f64)),
            gives_up: problem.is_some(),
            problem,
            times_out: recoveries.iter().any(times_out),
            finding: violation.and_then(|sample| sample.problem.clone()),
        }))
    }
}

/// A few slow publishers of each group on one stream, with the same timers and as many batches per second.
fn miniature(scenario: &Spec) -> Spec {
    let mut small = scenario.clone();
    let config = &mut small.config;
    config.stream.count = 1;
    config.consumers.clear();
    config.expect.slo = None;
    config.publishers.iter_mut().for_each(shrink);
    let timeouts = config.publishers.iter().map(|group| group.ack_timeout.0);
    let timeout = timeouts.max().unwrap_or(Time::ZERO).min(LONGEST_TIMEOUT);
    workload::ending_at(&small, KILL + timeout + RECOVERY)
}

fn shrink(group: &mut Publishers) {
    let burst = group.burst.min(MAX_BURST);
    let rate = group.rate_per_second.unwrap_or(MAX_RATE);
    // With an arrival every second, a slow publisher is sure to meet the election.
    let small_rate = rate.clamp(burst.into(), MAX_RATE);
    let factor = (small_rate / rate).min(f64::from(burst) / f64::from(group.burst));
    if group.messages != u32::MAX {
        group.messages = (factor * f64::from(group.messages)).round().max(1.0) as u32;
    }
    let flow = (WINDOW_RESERVE * factor * f64::from(group.flow)).ceil() as u16;
    group.flow = group.flow.min(flow);
    group.count = group.count.min(PUBLISHERS);
    group.burst = burst;
    group.rate_per_second = Some(small_rate);
    group.burst_rate_per_second = None;
    group.headers.retain(|rule| rule.to <= group.messages);
}

/// A publisher whose window is full waits, one that gets no responders backs off, and a slow one may do neither.
fn pause_ns(sample: &Sample) -> f64 {
    let election = sample
        .last_election_ns
        .map(|at| at - KILL.as_nanos() as f64);
    let back_off = sample
        .p999_ns
        .filter(|_| sample.errors.contains(&NO_RESPONDERS));
    let pauses = election.into_iter().chain(back_off);
    pauses.fold(sample.longest_wait_ns, f64::max)
}

fn quits(scenario: &Spec, sample: &Sample) -> Option<String> {
    let mut groups = scenario.config.publishers.iter();
    let may_quit = groups.any(|it| it.client.commits() && it.retry_no_responders != Some(true));
    (may_quit && sample.errors.contains(&NO_RESPONDERS)).then(|| {
        "publishers quit when a new batch has no responders; set retry_no_responders = true"
            .to_owned()
    })
}

fn stays_behind(scenario: &Spec, sample: &Sample) -> Option<String> {
    let offered = workload::total_rate(&scenario.config).unwrap_or(0.0);
    let has_backlog = sample
        .warnings
        .iter()
        .any(|it| it == Warning::LOAD_NOT_CARRIED);
    (has_backlog || sample.throughput_per_second < RESUMED_SHARE * offered).then(|| {
        let why = sample
            .problem
            .as_deref()
            .unwrap_or("few messages are acknowledged");
        format!("publishers do not carry their load again: {why}")
    })
}
