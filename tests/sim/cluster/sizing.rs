//! Questions that the model without `[cluster]` answers wrongly or not at all.

use tidegate_report::RunReport;
use tidegate_scenario::{Lane, Substrate, Warning};

use super::{assert_within, rate, report, run_short, scenario};
use crate::common;

fn cores_used(report: &RunReport) -> f64 {
    report.details.nodes.iter().map(|node| node.cpu.used).sum()
}

#[test]
fn clients_share_the_interface() {
    let group = "count = 50; payload = '16KiB'; stop = '2s'";
    let report = report(&scenario("cluster.nic = '1Gbit/s'", group), 1);
    assert_within(rate(&report), 7_200.0..=7_640.0);
    assert!(
        report
            .details
            .hardware
            .as_ref()
            .unwrap()
            .contains("1Gbit/s")
    );
}

#[test]
fn more_nodes_carry_more() {
    let [three, twelve, sixty_four] = [3, 12, 64].map(|nodes| {
        let top = format!(
            "stream = {{ replicas = 3, count = 12 }}; [cluster]; nodes = {nodes}; disk = '25MB/s'; page_cache_full = true"
        );
        rate(&run_short(&top, "count = 48; payload = 600; flow = 5"))
    });
    // The 36 replicas get a twelfth, a third and all of a disk each. Slower streams also write more of their logs.
    assert_within(twelve / three, 3.9..=4.9);
    assert_within(sixty_four / twelve, 2.4..=3.3);
}

#[test]
fn publishers_have_their_own_machines() {
    let [small, large] = [2, 64].map(|cores| {
        let top = format!("stream = {{ replicas = 3, count = 3 }}; cluster.cores = {cores}");
        run_short(&top, "count = 60; payload = 600")
    });
    assert!(rate(&large) > 1.5 * rate(&small));
    assert!(!large.has_warning(Warning::PUBLISHER_SATURATED));
}

#[test]
fn saturated_publisher_thread_warns() {
    let top = "stream.count = 6; cpu = { cores = 64, shared = false }";
    assert!(run_short(top, "count = 200").has_warning(Warning::PUBLISHER_SATURATED));
}

#[test]
fn syncs_of_streams_overlap() {
    let [one, eight, many] = [1, 8, 48].map(|streams| {
        let top = format!(
            "stream.count = {streams}; disk.sync = 'always'; cluster.disk = '16000iops,1ms'"
        );
        rate(&run_short(
            &top,
            &format!("count = {streams}; payload = 256; flow = 2"),
        ))
    });
    assert_within(one, 750.0..=1_000.0);
    assert_within(eight / one, 7.5..=8.5);
    assert_within(many, 15_000.0..=16_300.0);
}

#[test]
fn short_syncs_hold_a_processor() {
    let [one, many, more_processors] = [(1, 2), (48, 2), (48, 8)].map(|(streams, processors)| {
        let top = format!(
            "stream.count = {streams}; disk.sync = 'always'; \
             cluster = {{ cores = 2, gomaxprocs = {processors}, disk = '23000iops,150us' }}"
        );
        rate(&run_short(&top, "count = 48; payload = 256; flow = 2"))
    });
    assert_within(many / one, 1.6..=2.8);
    assert!(more_processors > 1.5 * many);
}

#[test]
fn page_cache_delays_the_limit() {
    let run = |more: &str| {
        let top = format!("cluster.disk = '25MB/s,3000iops,3ms'; {more}");
        run_short(&top, "count = 4; flow = 10")
    };
    let burst = run("");
    assert!(rate(&burst) > 50_000.0 && burst.has_warning(Warning::DISK_BEHIND));
    for more in ["cluster.page_cache_full = true", "cluster.memory = '16MiB'"] {
        let sustained = run(more);
        assert_within(rate(&sustained) * 1_024.0 / 25e6, 0.9..=1.0);
        assert!(!sustained.has_warning(Warning::DISK_BEHIND));
    }
}

#[test]
fn slow_follower_warns() {
    let warns = |disk: &str| {
        let top = format!(
            "stream.replicas = 3; cluster = {{ page_cache_full = true, node = [{{ index = 1, disk = '{disk}' }}] }}"
        );
        let scenario = scenario(
            &top,
            "count = 3; arrival = 'poisson'; rate_per_second = 1000; stop = '1s'",
        );
        // The slow node follows at some seeds and leads at others.
        (0..4).any(|seed| report(&scenario, seed).has_warning(Warning::REPLICA_BEHIND))
    };
    assert!(warns("1500kB/s") && !warns("5MB/s"));
}

#[test]
fn async_persistence_reaches_the_disk() {
    let top =
        "stream.persist_mode = 'async'; cluster = { disk = '25MB/s', page_cache_full = true }";
    let report = run_short(top, "count = 4; flow = 10");
    assert_within(rate(&report) * 1_024.0 / 25e6, 0.9..=1.0);
}

/// One message at a time crosses to the leader, if the client is elsewhere, and then to a quorum.
#[test]
fn zones_add_round_trips() {
    let top = "stream.replicas = 3; cluster = { zones = 3, zone_rtt = '20ms' }";
    let scenario = scenario(top, "flow = 1; outstanding_acks = 1; messages = 20");
    let trips = |seed| (report(&scenario, seed).ack_latency_ns.mean / 20e6).round() as u32;
    let trips: std::collections::BTreeSet<u32> = (0..12).map(trips).collect();
    assert_eq!(trips.into_iter().collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn tls_and_speed_change_the_cpu_time() {
    let [plain, tls, fast] = ["", ", tls = true", ", cpu_speed = 2"].map(|more| {
        let top = format!("stream.count = 4; cluster = {{ cores = 1{more} }}");
        rate(&run_short(&top, "count = 8; payload = '4KiB'"))
    });
    assert_within(tls / plain, 0.6..=0.97);
    assert_within(fast / plain, 1.8..=2.2);
}

#[test]
fn consumers_add_load() {
    let group = "count = 4; arrival = 'poisson'; rate_per_second = 2000";
    let run = |more: &str| {
        run_short(
            &format!("stream.replicas = 3; cluster = {{}}; {more}"),
            group,
        )
    };
    let sent = |report: &RunReport| -> f64 {
        let nodes = report.details.nodes.iter();
        nodes.map(|node| node.network_out.used).sum::<f64>() / (rate(report) * 1_024.0)
    };
    let (none, four) = (run(""), run("consumers = [{ count = 4 }]"));
    assert!(four.warnings.is_empty(), "{:?}", four.warnings);
    assert!(cores_used(&four) > 1.5 * cores_used(&none));
    // Each copy leaves one node, or two if the client is connected elsewhere.
    assert_within(sent(&four) - sent(&none), 4.0..=12.0);
    for one_copy in [
        "count = 4, shared = true",
        "count = 4, filter = 'tidegate.{consumer}'",
    ] {
        let report = run(&format!("consumers = [{{ {one_copy} }}]"));
        assert_within(sent(&report) - sent(&none), 1.0..=3.5);
    }
    assert!(
        run("consumers = [{ processing_time = '1ms' }]").has_warning(Warning::CONSUMERS_BEHIND)
    );
}

#[test]
fn both_lanes_obey_the_interface() {
    let top = "warm_up = '100ms'; stream.count = 2; cluster = { nodes = 3, nic = '100Mbit/s' }";
    let scenario = scenario(top, "count = 6; flow = 2; payload = '8KiB'; stop = '600ms'");
    for lane in [Lane::Event, Lane::Wire(Substrate::Event)] {
        let result = common::simulate(&scenario, 1, lane);
        assert!(result.expected, "{:?}", result.unmet);
        // Two leaders receive at most twice the rate, and less if they also forward to each other.
        let interfaces = result.throughput.messages_per_second * 8_192.0 / 12.5e6;
        assert_within(interfaces, 1.0..=2.0);
    }
}

#[test]
fn batch_limit_is_per_node() {
    let failed = |nodes: u8| {
        let top =
            format!("server.batches_per_server = 10; stream.count = 4; cluster.nodes = {nodes}");
        let group =
            "count = 40; messages = 5; arrival = 'constant'; rate_per_second = 100; spread = true";
        200 - report(&scenario(&top, group), 1).totals.published
    };
    assert!(failed(1) > 0);
    assert_eq!(failed(4), 0);
}
