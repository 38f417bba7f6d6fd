//! The question that a plan answers: the load, what is fixed, and what must hold.

use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_scenario::{
    ClientKind, ClusterSettings, RunsIn, Slo, SloMetric, Spec, StreamSettings, WarmUp,
};

use super::catalog::Offer;
use super::{Request, Survive, replay};
use crate::document::rate;
use crate::outage::{MIN_REPLICAS, Outage};
use crate::tune::setting::{ACK_TIMEOUTS, PING_INTERVALS};
use crate::{Evaluator, StudyError, workload};

const DEFAULT_TARGET: f64 = 0.7;
/// Enough for a p99. There are many runs, so each is short.
const MESSAGES: f64 = 24_000.0;
const MESSAGES_PER_PUBLISHER: f64 = 20.0;
/// After the warm-up, this covers one cycle of the modelled CPU's speeds and pauses.
const MIN_LENGTH: Time = Time::from_millis(280);

#[derive(Clone)]
pub(super) struct Problem {
    /// The steady load on a `[cluster]`, without a length.
    pub(super) scenario: Spec,
    /// The stream as real servers see it, with its retention.
    pub(super) stream: StreamSettings,
    /// The scenario as the user wrote it.
    pub(super) original: Spec,
    pub(super) slo: Slo,
    pub(super) rate: f64,
    /// The average rate as a share of `rate`.
    pub(super) duty: f64,
    pub(super) target: f64,
    pub(super) survive: Survive,
    pub(super) zones: u8,
    pub(super) offer: Offer,
    pub(super) nodes: Option<u8>,
    pub(super) streams: Option<u32>,
    pub(super) has_disk_size: bool,
    pub(super) placements: Option<usize>,
}

fn usage<T>(message: impl Into<String>) -> Result<T, StudyError> {
    Err(StudyError::Usage(message.into()))
}

impl Problem {
    /// Also returns the ways in which the question had to be changed.
    pub(super) fn new(
        evaluator: &Evaluator<'_>,
        request: &Request,
    ) -> Result<(Self, Vec<String>), StudyError> {
        let original = evaluator.scenario;
        check(evaluator, request)?;
        let (flat, surplus) = replay::flattened(original);
        let Some(mut scenario) = workload::at_peak(&flat) else {
            return usage(format!(
                "{}: a plan needs the rate of the load; add --rate, or give every publisher group a rate_per_second",
                original.file
            ));
        };
        let peak = workload::total_rate(&flat.config).unwrap_or(1.0);
        if request.average_rate.is_some_and(|average| average > peak) {
            return usage(format!(
                "--average-rate is above the peak of {}; lower it, or raise --rate",
                rate(peak)
            ));
        }
        let mut remarks = Vec::new();
        if !workload::has_steady_load(&original.config) {
            remarks.push(format!(
                "The load varies over time, so the plan sustains its peak, and stores {} on average.",
                rate(request.average_rate.unwrap_or(peak - surplus))
            ));
        }
        let live = original.for_world(RunsIn::Live);
        let stream = live.as_ref().unwrap_or(original).config.stream.clone();
        prepare(&mut scenario)?;

        let cluster = scenario
            .config
            .cluster
            .as_ref()
            .cloned()
            .unwrap_or_default();
        let config = &scenario.config;
        let survive = survive(request.survive, config.stream.replicas, cluster.zones)?;
        if survive == Survive::None && request.survive != Some(Survive::None) {
            remarks.push(format!(
                "R{} streams are unavailable while one of their nodes is down, so the plan survives no failure; \
                 use --replicas 3 for that.",
                config.stream.replicas
            ));
        }
        if survive != Survive::None
            && let Err(why) = Outage::Leader.check(evaluator, &scenario)
        {
            return usage(format!(
                "{}: a plan is checked with a node down, but {why}; use --survive none",
                original.file
            ));
        }
        let mut streams = (original.is_explicit("stream.count")).then_some(config.stream.count);
        if streams.is_none() && scenario.clone().apply_set(&["stream.count=2"]).is_err() {
            streams = Some(1);
            remarks.push(
                "The subjects have no {stream} token, so only one stream is considered.".to_owned(),
            );
        }
        let problem = Self {
            stream,
            original: original.clone(),
            slo: evaluator.slo.clone(),
            rate: peak,
            duty: request.average_rate.unwrap_or(peak - surplus) / peak,
            target: request.utilisation.unwrap_or(DEFAULT_TARGET),
            survive,
            zones: cluster.zones,
            offer: Offer::new(request, original)?,
            nodes: (original.is_explicit("cluster.nodes")).then_some(cluster.node_count()),
            streams,
            has_disk_size: request.disk_size.is_some(),
            placements: evaluator.repeats,
            scenario,
        };
        Ok((problem, remarks))
    }

    /// The same question for `factor` times the load.
    pub(super) fn scaled(&self, factor: f64) -> Self {
        Self {
            scenario: workload::scaled(&self.scenario, factor),
            rate: self.rate * factor,
            ..self.clone()
        }
    }

    pub(super) const fn replicas(&self) -> u8 {
        self.scenario.config.stream.replicas
    }

    pub(super) fn publishers(&self) -> u32 {
        self.scenario.config.publisher_count() as u32
    }

    /// The nodes that are left after the worst failure.
    pub(super) fn survivors(&self, nodes: u8) -> u8 {
        nodes
            - match self.survive {
                Survive::Node => 1,
                Survive::Zone => nodes.div_ceil(self.zones),
                Survive::None => 0,
            }
    }

    /// The load with the length of one run.
    pub(super) fn timed(&self) -> Spec {
        let given = workload::length(&self.scenario.config)
            .filter(|_| workload::has_given_length(&self.original));
        let messages = MESSAGES.max(MESSAGES_PER_PUBLISHER * f64::from(self.publishers()));
        let enough = workload::seconds(messages / self.rate);
        let length = given.unwrap_or_else(|| enough.clamp(MIN_LENGTH, workload::MAX_SIM_LENGTH));
        let mut scenario = self.scenario.clone();
        scenario.config.warm_up = WarmUp::default();
        workload::lasting(&scenario, length)
    }

    /// The shortest time from a publish to its ack, in seconds: the network alone.
    pub(super) fn round_trip(&self) -> f64 {
        let cluster = self.scenario.config.cluster.as_ref();
        let quorum = cluster.map_or(Time::ZERO, |cluster| match self.replicas() {
            1 => Time::ZERO,
            replicas if replicas.div_ceil(self.zones) <= replicas / 2 => cluster.zone_rtt.0,
            _ => cluster.rtt.0.min(cluster.zone_rtt.0),
        });
        (workload::round_trip(&self.scenario.config, false) + quorum).as_secs_f64()
    }

    /// The tightest latency objective, in seconds.
    pub(super) fn latency_limit(&self) -> Option<f64> {
        let objectives = self.slo.objectives.iter();
        let latencies = objectives.filter(|it| matches!(it.metric, SloMetric::Latency(_)));
        latencies.map(|it| it.limit / 1e9).reduce(f64::min)
    }
}

fn check(evaluator: &Evaluator<'_>, request: &Request) -> Result<(), StudyError> {
    let Spec { file, config, .. } = evaluator.scenario;
    let is_uneven = |cluster: &ClusterSettings| cluster.shared || !cluster.node.is_empty();
    let is_positive = |value: f64| value.is_finite() && value > 0.0;
    let mut prices = request.storage_price.iter().chain(&request.traffic_price);
    let mut groups = config.publishers.iter();
    if evaluator.is_live() {
        usage("plans are searched in the simulator; confirm one with `tidegate live`")
    } else if evaluator.scenario.config.policy.is_some() {
        usage(format!(
            "{file}: a plan is for real servers, which have no [policy]; remove it, or use `tidegate capacity`"
        ))
    } else if workload::has_disruptions(config) {
        usage(format!(
            "{file}: a plan injects its own failures; remove the faults, and choose one with --survive"
        ))
    } else if evaluator
        .scenario
        .config
        .cluster
        .as_ref()
        .is_some_and(is_uneven)
    {
        usage(format!(
            "{file}: a plan has identical, separate nodes; remove cluster.node and cluster.shared, or use `tidegate capacity`"
        ))
    } else if groups.any(|group| group.client == ClientKind::Publish || group.outside_stream) {
        usage(format!(
            "{file}: a plan is judged by acks; remove the groups with client = \"publish\" or outside_stream"
        ))
    } else if (request.utilisation).is_some_and(|target| !(0.05..=1.0).contains(&target)) {
        usage("--utilisation is out of range; expected 5% to 100%")
    } else if request.average_rate.is_some_and(|rate| !is_positive(rate)) {
        usage("--average-rate must be above 0")
    } else if request.disk_size == Some(0) {
        usage("--disk-size must be above 0")
    } else if prices.any(|price| *price != 0.0 && !is_positive(*price)) {
        usage("--storage-price and --traffic-price must be 0 or more")
    } else {
        Ok(())
    }
}

/// Adds the cluster and timers that outlast an election, and removes what the simulator ignores.
fn prepare(scenario: &mut Spec) -> Result<(), StudyError> {
    let stream = &mut scenario.config.stream;
    (stream.max_age, stream.retention, stream.compression) = (None, None, None);
    stream.placement = None;
    stream.extra.clear();
    let mut changes = vec!["cluster.page_cache_full=true".to_owned()];
    let is_replicated = scenario.config.stream.replicas >= MIN_REPLICAS;
    for (index, group) in scenario.config.publishers.iter().enumerate() {
        let is_set = |key: &str| scenario.is_explicit(&format!("publishers.{index}.{key}"));
        if is_replicated && !is_set("ack_timeout") && !is_set("ping_interval") {
            let (timeout, ping) = (Span(ACK_TIMEOUTS[2]), Span(PING_INTERVALS[1]));
            changes.push(format!("publishers.{index}.ack_timeout={timeout}"));
            let ping = format!("publishers.{index}.ping_interval={ping}");
            changes.extend((group.client == ClientKind::Core).then_some(ping));
        }
    }
    Ok(scenario.apply_set(&changes)?)
}

fn survive(wanted: Option<Survive>, replicas: u8, zones: u8) -> Result<Survive, StudyError> {
    match wanted.unwrap_or(Survive::Node) {
        _ if replicas < MIN_REPLICAS => Ok(Survive::None),
        Survive::Zone if replicas - replicas.div_ceil(zones) <= replicas / 2 => usage(format!(
            "--survive zone: R{replicas} streams in {} lose their quorum with a zone; add --zones {}",
            super::counted(zones.into(), "zone"),
            if replicas == 4 { 4 } else { 3 }
        )),
        survive => Ok(survive),
    }
}
