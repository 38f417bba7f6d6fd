//! Finds the resource that limits throughput.

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_report::Warning;
use tidegate_scenario::Spec;

use super::nodes::{self, Limit};
use super::resource::Resource;
use super::search::Search;
use crate::document::{change, nanoseconds};
use crate::length::RunLength;
use crate::workload::FullLoad;
use crate::{Evaluator, Sample, StudyError, Trial};

/// A resource that is busier than this is saturated.
const SATURATED: f64 = 0.9;
/// A smaller gain from doubling a resource does not show that it is the limit.
pub(super) const CLEAR_GAIN: f64 = 0.1;

#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub(super) struct Bottleneck {
    /// The resource that limits the throughput. Null if no single one was found.
    pub(super) limited_by: Option<Resource>,
    /// Why it is that one, or why none is named.
    pub(super) evidence: Option<String>,
    /// In the simulator, the gain in closed-loop throughput from doubling each resource, largest first. It is empty if
    /// a closed loop does not show what limits this load.
    pub(super) upgrades: Vec<Upgrade>,
    /// With `[cluster]`, the node and resource behind `limited_by`. Absent if the latency of syncs is the limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) limit: Option<Limit>,
    /// With `[cluster]`, the rate that the disks sustain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) disk_rate_per_second: Option<f64>,
    /// How to lift the limit.
    #[serde(skip)]
    pub(super) advice: Option<String>,
}

impl Bottleneck {
    /// The stream, if the whole load would fill it at this `rate`.
    pub(super) fn of_full_stream(load: &FullLoad, rate: f64) -> Option<Self> {
        let problem = load.problem(rate)?;
        Some(Self {
            limited_by: Some(Resource::Stream),
            evidence: Some(format!("at a higher rate {problem}")),
            advice: Some(load.advice()),
            ..Self::default()
        })
    }

    /// A resource that was found by another experiment than doubling it in a closed loop.
    pub(super) fn of(resource: Resource, evidence: String) -> Self {
        Self {
            limited_by: Some(resource),
            evidence: Some(evidence),
            advice: resource.advice().map(str::to_owned),
            ..Self::default()
        }
    }

    /// Names the node from `top`, a run at the capacity. In `saturated`, a quorum may outrun the slowest node and
    /// saturate others as well.
    pub(super) fn locate(&mut self, saturated: &Sample, top: &Sample) {
        let resource = self.limit.as_ref().map(|limit| limit.resource);
        if resource.is_none() && self.limited_by == Some(Resource::Disk) {
            // Larger windows would share syncs, so these runs do not show what the disks sustain.
            return;
        }
        self.limit = Limit::busiest(&top.nodes, |part| Some(part) == resource);
        let rates = [
            nodes::disk_rate(saturated, self.limited_by),
            nodes::disk_rate(top, None),
        ];
        self.disk_rate_per_second = rates.into_iter().flatten().reduce(f64::min);
    }
}

/// The relative gain in closed-loop throughput from doubling one resource.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub(super) struct Upgrade {
    /// The doubled resource.
    pub(super) resource: Resource,
    /// The gain, as a fraction.
    pub(super) gain: f64,
}

/// In the simulator: doubles each resource in turn, and names the one that helps most.
pub(super) fn by_experiment(
    evaluator: &mut Evaluator<'_>,
    scenario: &Spec,
    run_length: RunLength,
) -> Result<Bottleneck, StudyError> {
    let saturated = &run_length.compared(scenario);
    let baseline = evaluator.run_one(saturated, 0)?;
    let gain = |sample: &Sample| {
        sample.throughput_per_second / baseline.throughput_per_second.max(1.0) - 1.0
    };
    let trial = |index: usize| Trial::new(Resource::ALL[index].doubled(saturated), 0);
    let mut upgrades = Vec::new();
    evaluator.run(Resource::ALL.len(), trial, |index, sample| {
        upgrades.push(Upgrade {
            resource: Resource::ALL[index],
            gain: gain(&sample),
        });
    })?;
    // A second limit close behind the first hides the gain, and then utilisation decides.
    let busiest =
        Limit::busiest(&baseline.nodes, |_| true).filter(|limit| limit.utilisation >= SATURATED);
    if busiest.is_none() && upgrades.iter().all(|one| one.gain < CLEAR_GAIN) {
        let resource = Resource::RoundTrip;
        let sample = evaluator.run_one(&resource.doubled(saturated), 0)?;
        upgrades.push(Upgrade {
            resource,
            gain: gain(&sample),
        });
    }
    upgrades.sort_by(|a, b| b.gain.total_cmp(&a.gain));
    let best = match (upgrades.first(), busiest) {
        (Some(best), Some(busiest)) if best.gain < CLEAR_GAIN => upgrades
            .iter()
            .find(|one| one.resource == busiest.resource.resource()),
        (best, _) => best,
    };
    let limited_by = best.map(|best| best.resource);
    // A disk that is not saturated limits by the latency of its syncs.
    let limit = Limit::busiest(&baseline.nodes, |part| Some(part.resource()) == limited_by)
        .filter(|limit| limited_by != Some(Resource::Disk) || limit.utilisation >= SATURATED);
    Ok(Bottleneck {
        limited_by,
        limit,
        disk_rate_per_second: None,
        advice: limited_by.and_then(Resource::advice).map(str::to_owned),
        evidence: best.map(|best| {
            format!(
                "with {}, closed-loop throughput is {}",
                best.resource.upgrade(),
                change(best.gain)
            )
        }),
        upgrades,
    })
}

/// On real servers: if acks take little longer at saturation than at best, nothing queues, so the window is the limit.
pub(super) fn by_observation(saturated: &Sample, searches: &[Search]) -> Bottleneck {
    let overloads = searches.iter().filter_map(|search| search.upper()?.outside);
    let backlogged = overloads.clone().filter(|probe| {
        probe
            .sample
            .warnings
            .iter()
            .any(|code| code == Warning::CONSUMERS_BEHIND)
    });
    let starved = overloads.filter(|probe| {
        probe
            .sample
            .warnings
            .iter()
            .any(|code| code == Warning::GENERATOR_SATURATED)
    });
    let probes = searches.iter().flat_map(|search| &search.probes);
    let unloaded = probes
        .filter_map(|probe| probe.sample.min_ack_latency_ns)
        .reduce(f64::min);
    let Some((loaded, unloaded)) = saturated.p50_ns.zip(unloaded) else {
        return Bottleneck::default();
    };
    let latencies = format!(
        "acks take {} at saturation and {} at best",
        nanoseconds(loaded),
        nanoseconds(unloaded)
    );
    let (resource, evidence) = if 2 * starved.count() > searches.len() {
        (
            Resource::Generator,
            "tidegate itself ran out of CPU, so the servers may sustain more".to_owned(),
        )
    } else if 2 * backlogged.count() > searches.len() {
        (
            Resource::Consumers,
            "their backlog grows at higher rates".to_owned(),
        )
    } else if loaded < 2.0 * unloaded {
        (
            Resource::Window,
            format!("{latencies}, so publishers mostly wait for the round trip"),
        )
    } else {
        (
            Resource::Server,
            format!(
                "{latencies}, so messages queue; a client cannot tell whether for CPU, disk or network"
            ),
        )
    };
    Bottleneck {
        limited_by: Some(resource),
        evidence: Some(evidence),
        ..Bottleneck::default()
    }
}
