//! The resources that can limit a load, and how an experiment doubles each.

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_scenario::{ClientKind, ClusterSettings, Config, FaultAction, Publishers, Spec};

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
    /// The round trip, where a larger window does not help.
    RoundTrip,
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
            Self::RoundTrip => "round-trip",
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
            Self::RoundTrip => "half the round trip",
        }
    }

    /// How to lift the limit, where the name of the resource does not say it.
    pub(super) const fn advice(self) -> Option<&'static str> {
        match self {
            Self::Stream => Some("Raise the stream's limits, or set a shorter stream.max_age."),
            Self::RoundTrip => Some(
                "Publishers mostly wait for round trips; use longer batches or more publishers.",
            ),
            _ => None,
        }
    }

    pub(super) fn doubled(self, scenario: &Spec) -> Spec {
        let mut scenario = scenario.clone();
        if let Some(cluster) = &mut scenario.config.cluster {
            self.double_nodes(cluster);
        }
        self.double(&mut scenario.config);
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
            Self::RoundTrip => halve(&mut [&mut cluster.rtt, &mut cluster.zone_rtt]),
            Self::Window | Self::Server | Self::Generator | Self::Consumers | Self::Stream => {}
        }
    }

    fn double(self, config: &mut Config) {
        match self {
            Self::Window => config.publishers.iter_mut().for_each(double_window),
            Self::Server => {
                let server = config.server.get_or_insert_default();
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
            Self::Stream => {
                let stream = &mut config.stream;
                let bytes = stream.max_bytes.iter_mut().map(|bytes| &mut bytes.0);
                let limits = bytes
                    .chain(&mut stream.max_messages)
                    .chain(&mut stream.max_messages_per_subject);
                for limit in limits {
                    *limit = limit.saturating_mul(2);
                }
            }
            Self::RoundTrip => {
                let network = config.network.get_or_insert_default();
                halve(&mut [&mut network.latency, &mut network.route_latency]);
                for fault in &mut config.faults {
                    if let (FaultAction::Slow, Some(delay)) = (fault.action, &mut fault.delay) {
                        halve(&mut [delay]);
                    }
                }
            }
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

/// Lets a group have twice as many messages in flight, at the same total rate.
pub(super) fn double_window(group: &mut Publishers) {
    match group.client {
        // A higher flow would also delay the acks, and the server might not grant it.
        client if client.is_fast_ingest() => {
            group.outstanding_acks = group.outstanding_acks.saturating_mul(2);
        }
        ClientKind::JetstreamAsync => {
            group.in_flight = group.plain_window().map(|window| window.saturating_mul(2));
        }
        // These have no window setting.
        _ => {
            group.count *= 2;
            let changes = group.rates.iter_mut().map(|change| &mut change.per_second);
            for rate in changes.chain(&mut group.rate_per_second) {
                *rate /= 2.0;
            }
        }
    }
}

fn halve(spans: &mut [&mut Span]) {
    for span in spans {
        span.0 = Time::from_nanos(span.0.as_nanos() / 2);
    }
}
