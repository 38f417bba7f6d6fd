//! The question that a plan answers: the load, what is fixed, and what must hold.

use tidegate_core::machine::Time;
use tidegate_core::units::Bytes;
use tidegate_scenario::{
    ClientKind, ClusterSettings, Discard, Publishers, Retention, RunsIn, Slo, SloMetric, Spec,
    Storage, StreamSettings, WarmUp,
};

use super::catalog::{NodeType, Offer};
use super::schedule::{Schedule, Variation};
use super::{Request, Survive, consumers, demand, pruning, settings, space};
use crate::document::rate;
use crate::outage::{MIN_REPLICAS, Outage};
use crate::{Evaluator, StudyError, workload};

/// A plan then carries 43 % more than its peak.
const DEFAULT_TARGET: f64 = 0.7;
/// Enough for a p99. There are many runs, so each is short.
const MESSAGES: f64 = 24_000.0;
const MESSAGES_PER_PUBLISHER: f64 = 20.0;
/// After the warm-up, this covers one cycle of the modelled CPU's speeds and pauses.
const MIN_LENGTH: Time = Time::from_millis(280);
/// A very slow load runs for as long as it takes to send this many messages and these rounds of arrivals, up to an hour.
const MIN_MESSAGES: f64 = 1_000.0;
const MIN_ROUNDS: f64 = 4.0;
const MAX_SECONDS: f64 = 3_600.0;
/// The most streams that a scenario can have.
const MAX_STREAMS: u32 = 1_000;
/// A memory stream without a limit would grow until its server is killed, so it gets this one.
const DEFAULT_MEMORY_STREAM: Bytes = Bytes(256 << 20);

#[derive(Clone)]
pub(super) struct Problem {
    /// The steady load on a `[cluster]`, without a length.
    pub(super) scenario: Spec,
    /// The stream as real servers see it, with its retention.
    pub(super) stream: StreamSettings,
    /// The scenario as the user wrote it.
    pub(super) original: Spec,
    /// The same for real servers.
    pub(super) live: Spec,
    pub(super) slo: Slo,
    pub(super) rate: f64,
    /// The average rate as a share of `rate`.
    pub(super) duty: f64,
    /// The lowest rate at which the SLO must hold, as a share of `rate`: the average, or the lowest of a schedule.
    pub(super) quiet: f64,
    /// The same for each publisher group.
    pub(super) variations: Vec<Variation>,
    pub(super) target: f64,
    pub(super) survive: Survive,
    pub(super) zones: u8,
    pub(super) offer: Offer,
    /// More hardware than any candidate has.
    pub(super) oversized: NodeType,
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
        let Some(mut schedule) = Schedule::of(original, &evaluator.slo) else {
            return usage(format!(
                "{}: a plan needs the rate of the load; add --rate, or give every publisher group a rate_per_second",
                original.file
            ));
        };
        let peak = schedule.rate(|_| 1.0);
        if request.average_rate.is_some_and(|average| average > peak) {
            return usage(format!(
                "--average-rate is above the peak of {}; lower it, or raise --rate",
                rate(peak)
            ));
        }
        if let Some(average) = request.average_rate {
            schedule.set_average(average);
        }
        let average = request
            .average_rate
            .unwrap_or_else(|| schedule.rate(|it| it.duty));
        let quiet = schedule.rate(|it| it.quiet);
        let (mut scenario, variations) = (schedule.peak, schedule.groups);
        let mut remarks = Vec::new();
        if !workload::has_steady_load(original) {
            remarks.push(format!(
                "The load varies over time, so the plan sustains every publisher group at its own peak in messages and in \
                 bytes, all at once. It stores {} on average.",
                rate(average)
            ));
        }
        let live = original.for_world(RunsIn::Live)?;
        let mut stream = live.config.stream.clone();
        if stream.storage == Storage::Memory && !demand::is_limited(&stream) {
            stream.max_bytes = Some(DEFAULT_MEMORY_STREAM);
            remarks.push(format!(
                "Nothing limits the memory streams, so the plan gives each {DEFAULT_MEMORY_STREAM}; \
                 size them with --max-age or --set max_bytes=SIZE."
            ));
        }
        prepare(&mut scenario, &stream)?;
        if stream.retention == Some(Retention::WorkQueue)
            && let Some(why) = consumers::work_queue_conflict(&scenario.config)
        {
            return usage(format!("{}: {why}", original.file));
        }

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
        let mut streams = original
            .is_explicit("stream.count")
            .then_some(config.stream.count);
        if streams.is_none()
            && let Some(why) = why_not_split(&scenario)
        {
            streams = Some(1);
            remarks.push(format!("Only one stream is considered, because {why}."));
        }
        let offer = Offer::new(request, original)?;
        let nodes = original
            .is_explicit("cluster.nodes")
            .then_some(cluster.node_count());
        let growth = nodes.map_or(space::MAX_NODES, |_| 1);
        let Some(oversized) = pruning::oversized(&offer.types, growth) else {
            return usage("there is no node type to choose from; add a row to the catalogue");
        };
        let mut problem = Self {
            stream,
            original: original.clone(),
            live,
            slo: evaluator.slo.clone(),
            rate: peak,
            duty: average / peak,
            quiet: quiet / peak,
            variations,
            target: request.utilisation.unwrap_or(DEFAULT_TARGET),
            survive,
            zones: cluster.zones,
            offer,
            oversized,
            nodes,
            streams,
            has_disk_size: request.disk_size.is_some(),
            placements: evaluator.repeats,
            scenario,
        };
        settings::apply(&mut problem)?;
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

    /// The publisher groups at their peaks.
    pub(super) fn groups(&self) -> impl Iterator<Item = (&Publishers, &Variation)> {
        self.scenario.config.publishers.iter().zip(&self.variations)
    }

    /// Whether the lowest rate at which the SLO must hold is the average, apart from rounding.
    pub(super) fn is_quiet_at_average(&self) -> bool {
        (self.quiet / self.duty - 1.0).abs() < 1e-6
    }

    pub(super) fn quiet_rate_name(&self) -> &'static str {
        if self.is_quiet_at_average() {
            "the average rate"
        } else {
            "the lowest rate"
        }
    }

    /// `scenario` with its groups in the proportions of their lowest rates, at a `share` of the total peak.
    pub(super) fn below_peak(&self, scenario: &Spec, share: f64) -> Spec {
        let mut slow = scenario.clone();
        for (group, variation) in slow.config.publishers.iter_mut().zip(&self.variations) {
            let rates = group.rate_per_second.iter_mut();
            for rate in rates.chain(&mut group.burst_rate_per_second) {
                *rate *= share * (variation.quiet / self.quiet);
            }
        }
        slow
    }

    /// The size of the disk, if it comes with the node or is given, rather than sized for the data.
    pub(super) fn own_disk_size(&self, node: &NodeType) -> Option<u64> {
        let is_included = self.offer.file.is_some() && node.storage_price.is_none();
        node.disk_size.filter(|_| is_included || self.has_disk_size)
    }

    /// Whether the streams may get their share of a disk as their only limit.
    pub(super) fn may_fill_disk(&self) -> bool {
        let mut types = self.offer.types.iter();
        !demand::is_limited(&self.stream) && types.any(|node| self.own_disk_size(node).is_some())
    }

    pub(super) const fn replicas(&self) -> u8 {
        self.scenario.config.stream.replicas
    }

    pub(super) fn publishers(&self) -> u32 {
        self.scenario.config.publisher_count() as u32
    }

    /// A publisher uses one stream, so there are no more streams than publishers.
    pub(super) fn most_streams(&self) -> u32 {
        let for_consumers = consumers::most_streams(&self.scenario.config);
        let most = self.publishers().min(for_consumers).min(MAX_STREAMS);
        self.streams.unwrap_or(most)
    }

    /// The objectives that still apply when less than the peak is offered.
    pub(super) fn slo_below_peak(&self) -> Slo {
        let mut slo = self.slo.clone();
        slo.objectives.retain(|it| !it.metric.is_rate());
        slo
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
        let groups = self.scenario.config.publishers.iter();
        let fastest = groups
            .filter_map(|it| it.rate_per_second)
            .fold(0.0, f64::max);
        let slow = (MIN_MESSAGES / self.rate).max(MIN_ROUNDS / fastest);
        let longest = workload::seconds(slow.min(MAX_SECONDS)).max(workload::MAX_SIM_LENGTH);
        let length = given.unwrap_or_else(|| enough.clamp(MIN_LENGTH, longest));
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

    /// The longest that a flow can take to fill without missing a latency objective, in seconds. Its messages arrive
    /// throughout that time, so the quantile q of them waits for about q of it.
    pub(super) fn longest_flow_wait(&self) -> f64 {
        let waits = self.slo.objectives.iter().filter_map(|it| match it.metric {
            SloMetric::Latency(quantile) => Some(it.limit / 1e9 / quantile),
            _ => None,
        });
        waits.fold(f64::INFINITY, f64::min)
    }
}

fn check(evaluator: &Evaluator<'_>, request: &Request) -> Result<(), StudyError> {
    let Spec { file, config, .. } = evaluator.scenario;
    let is_uneven = |cluster: &ClusterSettings| cluster.shared || !cluster.node.is_empty();
    let is_positive = |value: f64| value.is_finite() && value > 0.0;
    let mut prices = request.storage_price.iter().chain(&request.traffic_price);
    let mut groups = config.publishers.iter();
    let late = config
        .consumers
        .iter()
        .position(|group| group.start.0 > Time::ZERO);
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
    } else if let Some(index) = late {
        usage(format!(
            "{file}: consumers[{index}].start: a plan is for consumers that keep up; remove it, and check the catch-up \
             with `tidegate sim`"
        ))
    } else if request
        .utilisation
        .is_some_and(|target| !(0.05..=1.0).contains(&target))
    {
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

/// Adds the cluster, and removes what the simulator ignores. `live` is the stream on real servers.
fn prepare(scenario: &mut Spec, live: &StreamSettings) -> Result<(), StudyError> {
    let stream = &mut scenario.config.stream;
    (stream.max_age, stream.retention, stream.compression) = (None, None, None);
    stream.placement = None;
    // Nothing expires or is consumed from a simulated stream, so it would fill and reject where a real one does not.
    (stream.discard, stream.discard_new_per_subject) = (Discard::Old, false);
    stream.extra.clear();
    let mut changes = vec![
        "cluster.page_cache_full=true".to_owned(),
        "cluster.pinned=true".to_owned(),
    ];
    // Clients share the consumer of a work queue by default.
    let is_queue = live.retention == Some(Retention::WorkQueue);
    for (index, group) in scenario.config.consumers.iter().enumerate() {
        if is_queue && group.shared.is_none() && group.count.is_some() {
            changes.push(format!("consumers.{index}.shared=true"));
        }
    }
    Ok(scenario.apply_set(&changes)?)
}

fn why_not_split(scenario: &Spec) -> Option<String> {
    if let Some(filter) = consumers::fixed_filter(&scenario.config) {
        return Some(format!(
            "the consumers' filter \"{filter}\" would select other messages with several"
        ));
    }
    if let Some(group) = consumers::slow_reader(&scenario.config) {
        return Some(format!(
            "each client of \"{}\" spends its processing_time on every message",
            group.name
        ));
    }
    let error = scenario.clone().apply_set(&["stream.count=2"]).err()?;
    Some(format!(
        "the scenario is invalid with two ({})",
        error.message
    ))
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
