//! Faults on the nodes and zones of a cluster.

use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_model::server::Server;
use tidegate_sim::World;

use super::{Ignore, scenario};

const STEADY: &str = "count = 12; arrival = 'poisson'; rate_per_second = 100; flow = 1; gap = 'ok'; \
                      messages = 20; batches = 0; ack_timeout = '200ms'";

/// The server at 1 s, just before the faults, and at the end.
fn before_and_after(top: &str, stop: &str, seed: u64) -> [Server; 2] {
    let (scenario, mut ignore) = (scenario(top, &format!("{STEADY}; stop = '{stop}'")), Ignore);
    let mut world = World::new(&scenario.setup().into(), Seed(seed), &mut ignore).unwrap();
    while world.now() < Time::from_millis(990) {
        world.run(1);
    }
    let before = world.server().clone();
    world.run(u64::MAX);
    [before, world.server().clone()]
}

/// The messages that a stream stored in between.
fn growth([before, after]: &[Server; 2], stream: &str) -> u64 {
    let last = |server: &Server| server.stream(stream).unwrap().log().last().0;
    last(after) - last(before)
}

#[test]
fn node_failure_hits_its_streams() {
    for (seed, action) in (0..).zip(["kill", "freeze", "power-loss"]) {
        let top = format!(
            "time_limit = '4s'; disk.sync = 'always'; stream.count = 4; cluster.nodes = 4; \
             faults = [{{ action = '{action}', node = 2, from = '1s', until = '1h' }}]"
        );
        let servers = before_and_after(&top, "3s", seed);
        for stream in servers[0]
            .streams()
            .map(tidegate_model::stream::Stream::name)
        {
            let is_hit = servers[0].replicas_of(stream) == [2];
            assert_eq!(growth(&servers, stream) < 20, is_hit, "{action} {stream}");
        }
    }
}

#[test]
fn replicas_survive_a_zone() {
    // A publisher gives up when a new batch finds no leader, so others start after the elections.
    let top = format!(
        "time_limit = '30s'; stream = {{ count = 6, replicas = 3 }}; cluster = {{ nodes = 7, zones = 3 }}; \
         faults = [{{ action = 'kill', zone = 0, from = '1s', until = '1h' }}]; \
         [[publishers]]; name = 'late'; {STEADY}; start = '20s'; stop = '26s'"
    );
    for seed in 0..3 {
        let servers = before_and_after(&top, "2s", seed);
        let after = &servers[1];
        for stream in after.streams().map(tidegate_model::stream::Stream::name) {
            assert_ne!(after.zone_of(after.leader_of(stream).unwrap()), 0);
            assert!(growth(&servers, stream) > 1_000, "{stream}");
        }
    }
}

/// Only the clients of the isolated node, a quarter of all, lose their stream.
#[test]
fn isolated_node_strands_its_clients() {
    let top = |faults: &str| {
        format!("time_limit = '5s'; stream.replicas = 3; cluster.nodes = 4; {faults}")
    };
    let healthy = before_and_after(&top(""), "3s", 1);
    let stream = healthy[0].streams().next().unwrap().name().clone();
    let replicas = healthy[0].replicas_of(&stream);
    let outsider = (0..4).find(|node| !replicas.contains(node)).unwrap();
    for action in ["cut-routes", "hold-routes", "freeze"] {
        let fault = format!(
            "faults = [{{ action = '{action}', node = {outsider}, from = '1s', until = '1h' }}]"
        );
        let isolated = before_and_after(&top(&fault), "3s", 1);
        let share = growth(&isolated, &stream) as f64 / growth(&healthy, &stream) as f64;
        super::assert_within(share, 0.7..=0.8);
    }
}
