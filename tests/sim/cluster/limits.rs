//! Random clusters against their physical limits, which the tests compute from the placement and the payload.
//!
//! `TIDEGATE_HARDWARE_SEEDS` sets the number of seeds (default 10).

use rand::RngExt;
use rand::seq::IndexedRandom;
use tidegate::Scenario;
use tidegate_core::seed::{Generator, Seed};
use tidegate_observe::measure::NodeUsage;
use tidegate_scenario::Warning;
use tidegate_sim::World;

use super::{Ignore, rate, report, scenario};
use crate::common;

/// The CPU seconds that a leader spends at least on each message of the costs below.
const MESSAGE_SECONDS: f64 = 60e-6;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Resource {
    Cores,
    Interface,
    Throughput,
    Iops,
}

impl Resource {
    const ALL: [Self; 4] = [Self::Cores, Self::Interface, Self::Throughput, Self::Iops];

    fn utilisation(self, node: &NodeUsage) -> f64 {
        let usages = match self {
            Self::Cores => [node.cpu; 2],
            Self::Interface => [node.network_in, node.network_out],
            Self::Throughput => [node.disk_throughput; 2],
            Self::Iops => [node.disk_iops; 2],
        };
        let [one, other] = usages.map(|usage| usage.utilisation().unwrap());
        one.max(other)
    }
}

/// By [`Resource`]: cores, bytes per second twice, and operations per second.
type Hardware = [u64; 4];

/// A cluster and a closed loop that saturates it.
#[derive(Clone, Debug)]
struct Case {
    nodes: Vec<Hardware>,
    zones: usize,
    replicas: usize,
    streams: usize,
    payload: u64,
    syncs: bool,
}

impl Case {
    fn drawn(random: &mut Generator) -> Self {
        let nodes = *[1, 2, 3, 3, 5, 7, 12, 64].choose(random).unwrap();
        let hardware = |random: &mut Generator| {
            [
                1..=4,
                5_000_000..=80_000_000,
                5_000_000..=80_000_000,
                300..=8_000,
            ]
            .map(|range| random.random_range(range))
        };
        let (common, differ) = (hardware(random), random.random_bool(0.5));
        let node = |_| if differ { hardware(random) } else { common };
        Self {
            nodes: (0..nodes).map(node).collect(),
            zones: random.random_range(1..=nodes.min(3)),
            replicas: [1, 3, 5][random.random_range(0..nodes.div_ceil(2).min(3))],
            streams: random.random_range(1..=8),
            payload: *[1_000, 4_000, 16_000].choose(random).unwrap(),
            syncs: random.random_bool(0.3),
        }
    }

    fn scenario(&self) -> Scenario {
        let node = |(index, [cores, nic, bytes, iops]): (usize, &Hardware)| {
            let bits = nic * 8;
            format!(
                "{{ index = {index}, cores = {cores}, nic = '{bits}bit/s', disk = '{bytes}B/s,{iops}iops,100us' }}"
            )
        };
        let nodes: Vec<_> = self.nodes.iter().enumerate().map(node).collect();
        let top = format!(
            "warm_up = '500ms'; server.message_cost = '60us'; disk.sync = '{}'; stream.replicas = {}; stream.count = {}; \
             [cluster]; page_cache_full = true; zones = {}; node = [{}]",
            if self.syncs { "always" } else { "never" },
            self.replicas,
            self.streams,
            self.zones,
            nodes.join(", "),
        );
        let group = format!(
            "count = {}; payload = {}; flow = 4; outstanding_acks = 3; stop = '2500ms'; ack_timeout = '1m'",
            4 * self.streams,
            self.payload
        );
        scenario(&top, &group)
    }
}

fn seeds() -> impl Iterator<Item = (u64, Generator)> {
    let seeds = 0..common::env_or("TIDEGATE_HARDWARE_SEEDS", 10);
    seeds.map(|seed| (seed, Seed(seed).generator("hardware", 0)))
}

#[test]
fn no_resource_exceeds_its_limit() {
    for (seed, mut random) in seeds() {
        let case = Case::drawn(&mut random);
        let (scenario, mut ignore) = (case.scenario(), Ignore);
        let mut world = World::new(&scenario.setup().into(), Seed(seed), &mut ignore).unwrap();
        world.run(u64::MAX);
        let (server, seconds) = (world.server(), world.now().as_secs_f64());
        // A follower may lag, so only the leaders' work is certain.
        let mut led = vec![0.0; case.nodes.len()];
        for stream in server.streams() {
            let leader = server.leader_of(stream.name()).unwrap();
            led[usize::from(leader)] += stream.log().last().0 as f64 / seconds;
        }
        assert!(led.iter().sum::<f64>() > 100.0, "seed {seed}: {case:?}");
        let is_replicated = case.replicas > 1;
        for (messages, limits) in led.into_iter().zip(&case.nodes) {
            let bytes = messages * case.payload as f64;
            let needed = [
                messages * MESSAGE_SECONDS,
                bytes * (case.replicas - 1).max(1) as f64,
                // Only a synced Raft log is certain to reach the disk.
                bytes
                    * if is_replicated && case.syncs {
                        2.0
                    } else {
                        1.0
                    },
                messages * f64::from(case.syncs && !is_replicated),
            ];
            for (needed, limit) in needed.into_iter().zip(limits) {
                assert!(
                    needed <= *limit as f64,
                    "seed {seed}: {needed} of {limit} in {case:?}"
                );
            }
        }
    }
}

/// Every node has too little of one resource, and plenty of the others.
#[test]
fn the_scarce_resource_is_saturated() {
    for (seed, mut random) in seeds() {
        let index = seed as usize % Resource::ALL.len();
        let (resource, mut case) = (Resource::ALL[index], Case::drawn(&mut random));
        case.nodes.truncate(5);
        let mut hardware = [32, 10_000_000_000, 10_000_000_000, 1_000_000];
        hardware[index] = [1, 4_000_000, 4_000_000, 200][index];
        case.nodes.fill(hardware);
        case.syncs = resource == Resource::Iops;
        if resource == Resource::Cores {
            // One stream's loop is a limit of its own.
            case.streams = 3 * case.nodes.len();
        }
        let report = report(&case.scenario(), seed);
        for other in Resource::ALL {
            let nodes = report.details.nodes.iter();
            let busiest = nodes
                .map(|node| other.utilisation(node))
                .fold(0.0, f64::max);
            let range = if other == resource {
                0.9..=1.03
            } else {
                0.0..=0.5
            };
            assert!(
                range.contains(&busiest),
                "seed {seed}: {other:?} at {busiest} in {case:?}"
            );
        }
    }
}

/// With one node, or with one stream on all nodes, the limit has a closed form.
#[test]
fn throughput_reaches_the_only_limit() {
    for (seed, mut random) in seeds() {
        let index = seed as usize % Resource::ALL.len();
        let resource = Resource::ALL[index];
        let replicas = match resource {
            Resource::Interface | Resource::Throughput => *[1, 3, 5].choose(&mut random).unwrap(),
            Resource::Cores | Resource::Iops => 1,
        };
        let mut hardware = [32, 10_000_000_000, 10_000_000_000, 1_000_000];
        let ranges = [
            1..=2,
            9_000_000..=30_000_000,
            9_000_000..=30_000_000,
            500..=3_000,
        ];
        hardware[index] = random.random_range(ranges[index].clone());
        let case = Case {
            nodes: vec![hardware; replicas],
            zones: random.random_range(1..=replicas),
            replicas,
            streams: if replicas == 1 { 8 } else { 1 },
            payload: match resource {
                Resource::Cores => 100,
                _ => random.random_range(4_000..=16_000),
            },
            syncs: resource == Resource::Iops,
        };
        let (mut scenario, payload) = (case.scenario(), case.payload as f64);
        // Messages that are queued when a warm-up ends use the resource without being counted.
        scenario.apply_set(&["warm_up=0s"]).unwrap();
        let per_message = match resource {
            Resource::Cores => {
                // Makes the other costs negligible.
                let server = scenario.settings.server.as_mut().unwrap();
                server.message_cost = "1ms".parse().unwrap();
                let cpu = scenario.settings.cpu.as_mut().unwrap();
                (cpu.variation, cpu.pause) = Default::default();
                1e-3
            }
            Resource::Interface => payload * (replicas - 1).max(1) as f64,
            Resource::Throughput => payload,
            Resource::Iops => 1.0,
        };
        let share = rate(&report(&scenario, seed)) * per_message / hardware[index] as f64;
        assert!(
            (0.9..=1.02).contains(&share),
            "seed {seed}: {share} of {resource:?} in {case:?}"
        );
    }
}

#[test]
fn more_hardware_never_hurts() {
    let mut compared = 0;
    for (seed, mut random) in seeds() {
        let case = Case::drawn(&mut random);
        let before = rate(&report(&case.scenario(), seed));
        for (index, resource) in Resource::ALL.into_iter().enumerate() {
            let (mut better, factor) = (case.clone(), random.random_range(2..=8));
            better
                .nodes
                .iter_mut()
                .for_each(|node| node[index] *= factor);
            let after = report(&better.scenario(), seed);
            // A faster quorum can flood the interface of a replica that lags, which the result must then report.
            let may_flood = resource != Resource::Interface
                && case.nodes.iter().any(|node| node[1] != case.nodes[0][1])
                && after.has_warning(Warning::REPLICA_BEHIND);
            assert!(
                rate(&after) >= 0.95 * before || may_flood,
                "seed {seed}: {before} fell to {} with {factor}x {resource:?} in {case:?}",
                rate(&after)
            );
            compared += u32::from(!may_flood);
        }
    }
    assert!(compared as usize >= 2 * seeds().count());
}

/// Idle cores make threads sleep more often and batch less, which matters most at the calibrated costs.
#[test]
fn more_cores_never_hurt() {
    for (seed, mut random) in seeds() {
        let top = format!(
            "warm_up = '20ms'; stream.replicas = {}; stream.count = {}; cluster.nodes = 3",
            [1, 3].choose(&mut random).unwrap(),
            random.random_range(1..=2),
        );
        let group = format!(
            "count = {}; flow = {}; payload = 256; stop = '220ms'",
            [1, 4, 40].choose(&mut random).unwrap(),
            [1, 10, 100].choose(&mut random).unwrap(),
        );
        let mut best: f64 = 0.0;
        for cores in [1, 2, 4, 64] {
            let rate = rate(&report(
                &scenario(&format!("{top}; cluster.cores = {cores}"), &group),
                seed,
            ));
            assert!(
                rate >= 0.95 * best,
                "seed {seed}: {best} fell to {rate} on {cores} cores: {top} {group}"
            );
            best = best.max(rate);
        }
    }
}
