//! CPU time per message of the live generator, compared with a bare loop over the same client.
//!
//! The bare loop follows the fast part of `jetstream-extra`'s example `bench_normal_vs_fast`: one
//! connection, one batch, a static 63-byte payload and flow 1000. Cases alternate against one
//! nats-server, whose CPU time is not counted, and the best round counts. A run without observers
//! isolates the cost of recording. Plain publishes without a subscriber give the cost of async-nats
//! itself. The built-in publisher runs over both async-nats and its default raw connection. Against
//! the null sink only the publishing thread counts, as with `--ceiling`. The cost of `--metrics` is too small
//! for the difference between two runs, so its parts are timed directly.

use std::error::Error;
use std::process::ExitCode;

use jetstream_extra::batch_publish_fast::{FastPublishExt, GapMode};
use rustix::time::{ClockId, clock_gettime};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::watch::Observers;
use tidegate_live::progress::Meter;
use tidegate_live::{
    Ceilings, Clock, Interrupts, LocalServers, Options, RunOptions, SearchPaths, Target,
    find_server,
};
use tidegate_model::event::{Event, Observer};
use tidegate_scenario::Spec;

const ROUNDS: usize = 7;
const MESSAGES: u32 = 500_000;
const PAYLOAD_BYTES: usize = 63;
const TARGET: f64 = 1.10;
/// The maximum share of CPU time for recording.
const RECORDING_TARGET: f64 = 1.05;
/// The speed-up over async-nats that justifies the raw connection.
const OWN_TARGET: f64 = 2.0;
/// Messages per second of CPU time into the null sink.
const SINK_TARGET: f64 = 1.5e6;

/// The maximum share of CPU time for `--metrics`.
const METRICS_TARGET: f64 = 0.03;
const SNAPSHOT_INTERVAL_NS: f64 = 60e9;

/// CPU time of this process so far, in nanoseconds.
fn cpu_ns() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 * 1e9 + time.tv_nsec as f64
}

/// `client` may name a driver after a colon.
fn file(client: &str) -> String {
    let (client, driver) = client.split_once(':').unwrap_or((client, "own"));
    format!(
        "format = 1\nabout = \"benchmark\"\n[live]\ndriver = \"{driver}\"\n\
         [[publishers]]\nclient = \"{client}\"\nflow = 1000\n\
         outstanding_acks = 2\nmessages = {MESSAGES}\npayload = \"{PAYLOAD_BYTES}B\"\n"
    )
}

/// CPU nanoseconds per message for the whole generator, with or without observers.
async fn generator(urls: &[String], client: &str, watched: bool) -> Result<f64, Box<dyn Error>> {
    let scenario = Spec::parse("bench.toml", &file(client))?;
    let target = Target::prepare(urls, &scenario.config.streams_of_run()).await?;
    let mut interrupts = Interrupts::new()?;
    let mut watch = Observers::of(&scenario.config, false, None);
    let options = RunOptions {
        seed: Seed(1),
        read_back: false,
        own_servers: None,
        say: |_| {},
    };
    let before = cpu_ns();
    let mut observers: Vec<&mut dyn Observer> = Vec::new();
    if watched {
        observers.push(&mut watch);
    }
    let run = tidegate_live::run(
        &scenario,
        &target,
        &mut observers,
        &options,
        &mut interrupts,
    );
    let run = run.await?;
    let spent = cpu_ns() - before;
    assert!(
        !run.is_partial() && run.failures.is_empty(),
        "the run is whole"
    );
    target.remove().await?;
    Ok(spent / f64::from(MESSAGES))
}

/// The meter behind `--metrics`, and the time spent in it.
#[derive(Default)]
struct TimedMeter(Meter, Time);

impl Observer for TimedMeter {
    fn see(&mut self, at: Time, event: &Event) {
        self.see_all(&[(at, *event)]);
    }

    fn see_all(&mut self, events: &[(Time, Event)]) {
        let clock = Clock::start();
        self.0.see_all(events);
        self.1 += clock.now();
    }
}

/// The share of a busy generator's CPU time that goes to the meter and to one snapshot a minute.
async fn metrics_share(urls: &[String]) -> Result<f64, Box<dyn Error>> {
    let scenario = Spec::parse("bench.toml", &file("core"))?;
    let target = Target::prepare(urls, &scenario.config.streams_of_run()).await?;
    let (mut interrupts, mut meter) = (Interrupts::new()?, TimedMeter::default());
    let mut watch = Observers::of(&scenario.config, false, Some(&mut meter));
    let options = RunOptions {
        seed: Seed(1),
        read_back: false,
        own_servers: None,
        say: |_| {},
    };
    let before = cpu_ns();
    let observers: &mut [&mut dyn Observer] = &mut [&mut watch];
    let run = tidegate_live::run(&scenario, &target, observers, &options, &mut interrupts).await?;
    let published = cpu_ns();
    std::hint::black_box(watch.snapshot(run.published_until));
    let snapshot_share = (cpu_ns() - published) / SNAPSHOT_INTERVAL_NS;
    target.remove().await?;
    Ok(meter.1.as_nanos() as f64 / (published - before) + snapshot_share)
}

/// The bare loop.
async fn bare(urls: &[String]) -> Result<f64, Box<dyn Error>> {
    let scenario = Spec::parse("bench.toml", &file("jetstream-extra"))?;
    let target = Target::prepare(urls, &scenario.config.streams_of_run()).await?;
    let payload = bytes::Bytes::from(vec![b'x'; PAYLOAD_BYTES]);
    let before = cpu_ns();
    let options = async_nats::ConnectOptions::new()
        .client_capacity(8_192)
        .subscription_capacity(8_192);
    let client = options.connect(&urls[0]).await?;
    let jetstream = async_nats::jetstream::new(client);
    let builder = jetstream.fast_publish().flow(1_000).max_outstanding_acks(2);
    let mut publisher = builder.gap_mode(GapMode::Fail).build()?;
    for _ in 0..MESSAGES {
        publisher.add("tidegate.0", payload.clone()).await?;
    }
    publisher.close().await?;
    let spent = cpu_ns() - before;
    target.remove().await?;
    Ok(spent / f64::from(MESSAGES))
}

/// The cost of async-nats alone: plain publishes without a subscriber.
async fn plain(urls: &[String]) -> Result<f64, Box<dyn Error>> {
    let payload = bytes::Bytes::from(vec![b'x'; PAYLOAD_BYTES]);
    let reply =
        async_nats::Subject::from_static("_INBOX.nTqFlf0SdXPhOnYqIgNUA5.1000.fail.100000.1.$FI");
    let before = cpu_ns();
    let options = async_nats::ConnectOptions::new().client_capacity(8_192);
    let client = options.connect(&urls[0]).await?;
    let subject = async_nats::Subject::from_static("nobody.0");
    for _ in 0..MESSAGES {
        let (subject, reply) = (subject.clone(), reply.clone());
        client
            .publish_with_reply(subject, reply, payload.clone())
            .await?;
    }
    client.flush().await?;
    Ok((cpu_ns() - before) / f64::from(MESSAGES))
}

async fn measure(urls: &[String]) -> Result<(), Box<dyn Error>> {
    let mut best = [f64::INFINITY; 7];
    for _ in 0..ROUNDS {
        best[0] = best[0].min(bare(urls).await?);
        best[1] = best[1].min(generator(urls, "jetstream-extra", true).await?);
        best[2] = best[2].min(generator(urls, "core", true).await?);
        best[3] = best[3].min(generator(urls, "core", false).await?);
        best[4] = best[4].min(plain(urls).await?);
        best[5] = best[5].min(generator(urls, "core:async-nats", true).await?);
        best[6] = best[6].min(metrics_share(urls).await?);
    }
    println!(
        "{:<28} {:>12} {:>12} {:>8}",
        "live, R1, 63 B, flow 1000", "CPU/message", "target", "ratio"
    );
    println!("{:<28} {:>9.0} ns", "async-nats alone", best[4]);
    println!("{:<28} {:>9.0} ns", "bare loop, jetstream-extra", best[0]);
    for (name, figure) in [
        ("tidegate, jetstream-extra", best[1]),
        ("tidegate, core", best[2]),
        ("the same over async-nats", best[5]),
    ] {
        let ratio = figure / best[0];
        println!(
            "{name:<28} {figure:>9.0} ns {:>12} {ratio:>7.2}x",
            format!("<= {TARGET:.2}x")
        );
    }
    println!(
        "{:<28} {:>12} {:>12} {:>7.2}x",
        "won by our own connection",
        "",
        format!(">= {OWN_TARGET:.2}x"),
        best[5] / best[2],
    );
    println!(
        "{:<28} {:>9.0} ns {:>12} {:>7.2}x",
        "recording, of nobody's",
        best[2] - best[3],
        format!("<= {RECORDING_TARGET:.2}x"),
        best[2] / best[3],
    );
    println!(
        "{:<28} {:>12} {:>12} {:>6.2} %",
        "metrics",
        "",
        format!("< {:.0} %", METRICS_TARGET * 100.0),
        best[6] * 100.0,
    );
    for client in ["core", "core:async-nats", "jetstream-extra"] {
        let rate = sink_rate(client).await?;
        println!(
            "{:<28} {:>9.0} ns {:>12} {:>7.2} M/s",
            format!("into the null sink, {client}"),
            1e9 / rate,
            format!(">= {:.1} M/s", SINK_TARGET / 1e6),
            rate / 1e6,
        );
    }
    Ok(())
}

/// Messages per second of CPU time of the publishing thread, in the best of the rounds.
async fn sink_rate(client: &str) -> Result<f64, Box<dyn Error>> {
    let scenario = Spec::parse("bench.toml", &file(client))?;
    let mut interrupts = Interrupts::new()?;
    let mut best = 0.0_f64;
    for _ in 0..ROUNDS {
        let mut ceilings = Ceilings::default();
        let measured = ceilings
            .measure(&scenario, Seed(1), &mut interrupts)
            .await?;
        best = best.max(measured.map_err(|signal| format!("signal {signal}"))?);
    }
    Ok(best)
}

fn main() -> ExitCode {
    let run = || -> Result<(), Box<dyn Error>> {
        let mut progress = |text: &str| eprintln!("{text}");
        let server = find_server(None, &SearchPaths::of_process(), &mut progress)?;
        let servers = LocalServers::start(1, &Options::new(server.path))?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        runtime.block_on(measure(servers.urls()))?;
        Ok(servers.stop()?)
    };
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("live cost is not measured: {error}");
            ExitCode::FAILURE
        }
    }
}
