//! Maps a scenario's `[cluster]` onto local processes: zones, round trips, TLS and cores.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::servers::affinity::{Pinned, available_cores};
use crate::servers::configuration::{merge, options};
use tidegate_core::machine::Time;
use tidegate_scenario::{ClusterSettings, Node, Spec};

/// The most replicas that a stream can have.
const MAX_REPLICAS: usize = 5;

/// How local servers are set up. Equal deployments can serve the same runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deployment {
    /// The zone of each server.
    zones: Vec<u32>,
    /// The one-way delay of routes within a zone and between zones, if routes pass through proxies for it.
    delays: Option<[Time; 2]>,
    /// Whether a stream's replicas must be in different zones.
    spreads_replicas: bool,
    pub(super) tls: bool,
    /// The cores of each server, then those of the generator. Empty if nothing is confined.
    cores: Vec<Vec<usize>>,
    options: Value,
}

impl Deployment {
    /// `count` servers with default options, on loopback.
    pub fn plain(count: usize) -> Self {
        Self {
            zones: vec![0; count.max(1)],
            delays: None,
            spreads_replicas: false,
            tls: false,
            cores: Vec::new(),
            options: json!({}),
        }
    }

    /// The scenario's cluster on `count` servers, as far as this machine can provide it.
    pub fn of(scenario: &Spec, count: u8) -> Self {
        Self::on_cores(scenario, count, &available_cores())
    }

    fn on_cores(scenario: &Spec, count: u8, available: &[usize]) -> Self {
        let config = &scenario.config;
        let mut deployment = Self {
            options: options(config),
            ..Self::plain(count.into())
        };
        let Some(mut cluster) = config.cluster.as_ref().cloned() else {
            return deployment;
        };
        cluster.nodes = Some(count);
        let nodes = cluster.nodes();
        deployment.zones = nodes.iter().map(|node| node.zone).collect();
        let zones = deployment.zone_count();
        // Loopback is about as slow as the default network within a zone, and proxies cost CPU time.
        deployment.delays = (zones > 1 || scenario.is_explicit("cluster.rtt")).then(|| {
            [cluster.rtt, cluster.zone_rtt].map(|rtt| Time::from_nanos(rtt.0.as_nanos() / 2))
        });
        deployment.spreads_replicas = zones > 1 && zones >= config.stream.replicas.into();
        deployment.tls = cluster.tls;
        deployment.cores = assign_cores(&cluster, &nodes, available);
        deployment
    }

    /// Whether each server is confined to as many cores as its node has.
    pub const fn has_own_cores(&self) -> bool {
        !self.cores.is_empty()
    }

    /// Confines the calling thread, and the threads that it starts, to the load generator's cores.
    pub fn pin_generator(&self) -> Pinned {
        self.pin(self.count())
    }

    /// Confines the processes that the calling thread starts to the cores of this server.
    pub(super) fn pin(&self, server: usize) -> Pinned {
        Pinned::to(self.cores.get(server).map_or(&[], Vec::as_slice))
    }

    pub(crate) const fn count(&self) -> usize {
        self.zones.len()
    }

    /// The most replicas that a stream can have on these servers.
    pub(super) fn max_replicas(&self) -> usize {
        if self.spreads_replicas {
            self.zone_count().min(MAX_REPLICAS)
        } else {
            self.count().min(MAX_REPLICAS)
        }
    }

    pub(super) const fn delays_routes(&self) -> bool {
        self.delays.is_some()
    }

    /// The one-way delay between two servers.
    pub(crate) fn delay(&self, from: usize, to: usize) -> Time {
        let crosses_zones = self.zones[from] != self.zones[to];
        self.delays
            .map_or(Time::ZERO, |delays| delays[usize::from(crosses_zones)])
    }

    /// The options of one server, without its addresses.
    pub(super) fn options(&self, server: usize) -> Value {
        let mut options = self.options.clone();
        options["server_tags"] = json!([tag(server), format!("zone:{}", self.zones[server])]);
        if self.spreads_replicas {
            merge(
                &mut options,
                &json!({ "jetstream": { "unique_tag": "zone" } }),
            );
        }
        options
    }

    fn zone_count(&self) -> usize {
        self.zones.iter().collect::<BTreeSet<_>>().len()
    }
}

/// The placement tag that only this server has.
pub(super) fn tag(server: usize) -> String {
    format!("node:{server}")
}

/// The cores of each node and of the generator, or nothing if the machine has too few.
fn assign_cores(cluster: &ClusterSettings, nodes: &[Node], available: &[usize]) -> Vec<Vec<usize>> {
    if cluster.shared {
        let cores = available.get(..nodes[0].cores as usize);
        return cores.map_or_else(Vec::new, |cores| vec![cores.to_vec(); nodes.len() + 1]);
    }
    if nodes.iter().map(|node| node.cores as usize).sum::<usize>() >= available.len() {
        return Vec::new();
    }
    let mut free = available.iter().copied();
    let mut cores: Vec<Vec<usize>> = nodes
        .iter()
        .map(|node| free.by_ref().take(node.cores as usize).collect())
        .collect();
    cores.push(free.collect());
    cores
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deploy(cluster: &str, count: u8) -> Deployment {
        let text = format!("stream.replicas = 3\n[[publishers]]\n[cluster]\n{cluster}");
        let scenario = Spec::parse("x.toml", &text).unwrap();
        Deployment::on_cores(&scenario, count, &[0, 1, 2, 3, 4, 5, 8])
    }

    #[test]
    fn delays_follow_zones() {
        let deployment = deploy("nodes = 4\nzones = 3\nzone_rtt = '4ms'\nrtt = '1ms'", 4);
        assert_eq!(deployment.delay(0, 1), Time::from_millis(2));
        assert_eq!(deployment.delay(0, 3), Time::from_micros(500));
        assert_eq!(deployment.max_replicas(), 3);
        assert!(!deploy("zones = 2", 3).spreads_replicas);
        assert!(!deploy("nodes = 3", 3).delays_routes());
    }

    #[test]
    fn assigns_cores_that_exist() {
        let separate = deploy("cores = 2", 3);
        assert_eq!(
            separate.cores,
            [vec![0, 1], vec![2, 3], vec![4, 5], vec![8]]
        );
        assert_eq!(deploy("cores = 1\nshared = true", 3).cores, [[0]; 4]);
        assert!(!deploy("cores = 3", 3).has_own_cores());
    }
}
