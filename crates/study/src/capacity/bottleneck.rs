//! Finds the resource that limits throughput.

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_report::Warning;
use tidegate_scenario::{ClientKind, ClusterSettings, Config, FaultAction, Spec};

use super::nodes::{self, Limit};
use super::search::Search;
use crate::document::{change, nanoseconds, rate};
use crate::length::RunLength;
use crate::sample::Status;
use crate::workload::{self, FullLoad};
use crate::{Evaluator, Sample, StudyError, Trial};

/// A resource that is busier than this is saturated.
const SATURATED: f64 = 0.9;
/// A smaller gain from doubling a resource does not show that it is the limit.
pub(super) const CLEAR_GAIN: f64 = 0.1;

/// What can limit the throughput.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Resource {
    /// The messages that publishers may have in flight.
    Window,
    /// The servers' CPUs.
    Server,
    /// The disks.
    Disk,
    /// The bandwidth or the TCP window.
    Network,
    /// The publishers' CPUs.
    Generator,
    /// The consumers.
    Consumers,
    /// The limits of a stream with `discard = "new"`, which the whole load must fit into.
    Stream,
}

impl Resource {
    /// Those that closed-loop throughput depends on.
    pub(super) const ALL: [Self; 5] = [
        Self::Window,
        Self::Server,
        Self::Disk,
        Self::Network,
        Self::Generator,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Window => "window",
            Self::Server => "server",
            Self::Disk => "disk",
            Self::Network => "network",
            Self::Generator => "generator",
            Self::Consumers => "consumers",
            Self::Stream => "stream",
        }
    }

    pub(super) const fn upgrade(self) -> &'static str {
        match self {
            Self::Window => "twice the messages in flight",
            Self::Server => "server CPUs twice as fast",
            Self::Disk => "disks twice as fast",
            Self::Network => "twice the bandwidth and TCP window",
            Self::Generator => "publishers twice as fast",
            Self::Consumers => "consumers twice as fast",
            Self::Stream => "twice the stream's limits",
        }
    }

    fn doubled(self, scenario: &Spec) -> Spec {
        let mut scenario = scenario.clone();
        let cluster = scenario.config.cluster.as_mut();
        cluster
            .into_iter()
            .for_each(|cluster| self.double_nodes(cluster));
        if self == Self::Window && scenario.config.has_flow_expression() {
            // The expression may grant no more, whatever is requested.
            let groups = scenario.config.publishers.iter_mut();
            for group in groups.filter(|group| group.client.is_fast_ingest()) {
                group.outstanding_acks = group.outstanding_acks.saturating_mul(2);
            }
        } else {
            self.double(&mut scenario.config);
        }
        scenario
    }

    /// CPU costs and the publishers are not part of `[cluster]`.
    fn double_nodes(self, cluster: &mut ClusterSettings) {
        match self {
            Self::Disk => {
                let own = cluster
                    .node
                    .iter_mut()
                    .filter_map(|node| node.disk.as_mut());
                for disk in own.chain([&mut cluster.disk]) {
                    disk.bytes_per_second *= 2;
                    disk.iops *= 2;
                    disk.latency = Time::from_nanos(disk.latency.as_nanos() / 2);
                }
            }
            Self::Network => {
                let own = cluster.node.iter_mut().filter_map(|node| node.nic.as_mut());
                own.chain([&mut cluster.nic]).for_each(|nic| nic.0 *= 2);
            }
            Self::Window | Self::Server | Self::Generator | Self::Consumers | Self::Stream => {}
        }
    }

    fn double(self, config: &mut Config) {
        let halve = |spans: &mut [&mut Span]| {
            for span in spans {
                span.0 = Time::from_nanos(span.0.as_nanos() / 2);
            }
        };
        let server = config.server.get_or_insert_default();
        match self {
            Self::Window => {
                server.flow_total = server.flow_total.saturating_mul(2);
                for group in &mut config.publishers {
                    match group.client {
                        client if client.is_fast_ingest() => {
                            group.flow = group.flow.saturating_mul(2);
                        }
                        ClientKind::JetstreamAsync => {
                            group.in_flight = Some(group.in_flight.unwrap_or(256) * 2);
                        }
                        // These have no window setting.
                        _ => group.count *= 2,
                    }
                }
            }
            Self::Server => {
                let raft = config.raft.get_or_insert_default();
                halve(&mut [&mut server.message_cost, &mut server.kibibyte_cost]);
                halve(&mut [
                    &mut raft.propose_cost,
                    &mut raft.propose_kibibyte_cost,
                    &mut raft.apply_cost,
                ]);
                if let Some(cpu) = &mut config.cpu {
                    halve(&mut [
                        &mut cpu.wake_cost,
                        &mut cpu.socket_cost,
                        &mut cpu.frame_cost,
                        &mut cpu.frame_kibibyte_cost,
                        &mut cpu.ack_cost,
                        &mut cpu.entry_cost,
                        &mut cpu.write_cost,
                        &mut cpu.write_kibibyte_cost,
                        &mut cpu.stage_cost,
                        &mut cpu.stage_file_cost,
                    ]);
                }
            }
            Self::Disk => {
                let disk = config.disk.get_or_insert_default();
                halve(&mut [&mut disk.write_latency, &mut disk.sync_latency]);
                disk.bytes_per_second.0 *= 2;
                let slow_disks = config
                    .faults
                    .iter_mut()
                    .filter(|fault| fault.action == FaultAction::SlowDisk);
                halve(
                    &mut slow_disks
                        .filter_map(|fault| fault.delay.as_mut())
                        .collect::<Vec<_>>(),
                );
            }
            Self::Network => {
                let network = config.network.get_or_insert_default();
                network.window.0 *= 2;
                let limits = config
                    .faults
                    .iter_mut()
                    .filter_map(|fault| fault.bandwidth.as_mut());
                for bandwidth in
                    limits.chain([&mut network.bandwidth, &mut network.route_bandwidth])
                {
                    bandwidth.0 *= 2;
                }
            }
            Self::Consumers => {
                for group in &mut config.consumers {
                    halve(&mut [&mut group.processing_time]);
                    group.batch = group.batch.saturating_mul(2);
                }
            }
            Self::Stream => {}
            Self::Generator => {
                if let Some(cpu) = &mut config.cpu {
                    cpu.client_threads *= 2;
                    halve(&mut [&mut cpu.library_cost]);
                }
                halve(
                    &mut config
                        .publishers
                        .iter_mut()
                        .map(|group| &mut group.publish_cost)
                        .collect::<Vec<_>>(),
                );
            }
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub(super) struct Bottleneck {
    /// The resource that limits the throughput.
    pub(super) limited_by: Option<Resource>,
    /// Why it is that one.
    pub(super) evidence: Option<String>,
    /// In the simulator, the gain from doubling each resource, largest first. It is empty if the consumers or the
    /// stream's limits are the limit.
    pub(super) upgrades: Vec<Upgrade>,
    /// With `[cluster]`, the node and resource behind `limited_by`. Absent if the latency of syncs is the limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) limit: Option<Limit>,
    /// With `[cluster]`, the rate that the disks sustain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) disk_rate_per_second: Option<f64>,
    /// How to lift a limit of the stream.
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

    /// Publishers do not wait for consumers, so closed-loop throughput never shows them as the limit. They are the
    /// limit if doubling them carries clearly more than `failing_rate`, and doubling the publishers' limit does not.
    pub(super) fn test_consumers(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        scenario: &Spec,
        failing_rate: f64,
    ) -> Result<(), StudyError> {
        let Some(other) = self.limited_by else {
            return Ok(());
        };
        let higher = failing_rate * (1.0 + CLEAR_GAIN);
        let mut holds_with = |resource: Resource| {
            let doubled = workload::at_rate(&resource.doubled(scenario), higher);
            let sample = evaluator.run_one(&doubled, 0);
            sample.map(|sample| sample.status == Status::Ok)
        };
        if holds_with(Resource::Consumers)? && !holds_with(other)? {
            let evidence = format!(
                "a run at {} passes with {}, and fails with {}",
                rate(higher),
                Resource::Consumers.upgrade(),
                other.upgrade()
            );
            *self = Self {
                limited_by: Some(Resource::Consumers),
                evidence: Some(evidence),
                ..Self::default()
            };
        }
        Ok(())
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
    let trial = |index: usize| Trial::new(Resource::ALL[index].doubled(saturated), 0);
    let mut upgrades = Vec::new();
    evaluator.run(Resource::ALL.len(), trial, |index, sample| {
        let gain = sample.throughput_per_second / baseline.throughput_per_second.max(1.0) - 1.0;
        upgrades.push(Upgrade {
            resource: Resource::ALL[index],
            gain,
        });
    })?;
    upgrades.sort_by(|a, b| b.gain.total_cmp(&a.gain));
    // A second limit close behind the first hides the gain, and then utilisation decides.
    let busiest =
        Limit::busiest(&baseline.nodes, |_| true).filter(|limit| limit.utilisation >= SATURATED);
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
        advice: None,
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
