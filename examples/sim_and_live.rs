//! Runs one scenario in the simulator and on a local nats-server: `cargo run --example sim_and_live`.

use tidegate::{Cluster, Error, RunOptions, Scenario, Target};

fn main() -> Result<(), Error> {
    let text = include_str!("../workloads/quickstart.toml");
    let scenario = Scenario::parse("quickstart.toml", text)?;
    let mut cluster = Cluster::local(1)?;
    for target in [Target::Simulator, Target::Live(&mut cluster)] {
        let result = tidegate::run(&scenario, target, RunOptions::default())?;
        println!(
            "{}: {:.0} msg/s, ack latency p99 {:.2} ms",
            result.world.as_str(),
            result.throughput.messages_per_second,
            result.ack_latency_ns.p99 as f64 / 1e6,
        );
    }
    cluster.stop()
}
