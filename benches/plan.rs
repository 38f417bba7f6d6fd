//! Whether plans are safe and cheap, on loads that are drawn at random.
//!
//! Each plan runs at the average and the peak rate, and through a leader kill. A harder requirement must not cost less.
//! For the first load of each kind, every cheaper cluster of the catalogue is planned on its own, so that no failure
//! can prune another. Consumers that are too slow for their load must get no plan, until enough clients share the work.
//!
//! `cargo bench --bench plan -- [--loads FIRST..END] [--seed N] [--binary BINARY] [--skip-example] [--baseline BINARY]`.
//! It fails if a target is missed. With `--baseline`, the README's example may take 1.5 times the time of that binary.

#![expect(clippy::disallowed_methods, reason = "it measures wall time")]

#[path = "../tests/common/plans.rs"]
mod plans;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use plans::Planned;
use rand::RngExt as _;
use tidegate_core::seed::Seed;

const EXAMPLE: &str = "plan --rate 150k --publishers 200 --size 600 --replicas 3 --zones 3 --max-age 24h --slo p99<100ms";
const MAX_SLOWDOWN: f64 = 1.5;
const MAX_MINUTES: f64 = 45.0;
const LOADS: u64 = 30;
const KINDS: [&str; 6] = ["slow", "bursty", "bulk", "memory", "consumers", "many"];
/// Of all loads, so many must need more nodes than replicas, or several streams.
const MIN_SPREAD_PLANS: usize = 10;
/// A run ends at the first of these.
const SECONDS: f64 = 120.0;
const MESSAGES: f64 = 2e6;
/// Plans use the seeds from 1 on.
const FRESH_SEEDS: Range<u64> = 1_001..1_003;
/// A rival counts if it costs this share of the plan, or less.
const CHEAPER: f64 = 0.9;
/// With a fixed number of streams, a plan could otherwise raise the server's limit on open batches.
const RIVAL_LIMITS: &str = "--set server.batches_per_stream=1000";
/// The default of `--utilisation`.
const UTILISATION: f64 = 0.7;
const RIVAL_STREAMS: [u64; 7] = [1, 2, 3, 4, 6, 12, 24];

/// Small and slow nodes, so that loads which simulate quickly need several.
const NODE_TYPES: [NodeType; 4] = [
    NodeType::new("small", "1,0.5,2GiB,1Gbit/s,gp3", 30.0),
    NodeType::new("medium", "2,0.5,8GiB,2Gbit/s,gp3", 70.0),
    NodeType::new("large", "4,0.5,16GiB,5Gbit/s,ssd", 220.0),
    NodeType::new("huge", "16,1,64GiB,25Gbit/s,nvme", 1_000.0),
];

struct NodeType {
    name: &'static str,
    hardware: &'static str,
    price: f64,
}

impl NodeType {
    const fn new(name: &'static str, hardware: &'static str, price: f64) -> Self {
        Self {
            name,
            hardware,
            price,
        }
    }
}

struct Load {
    kind: &'static str,
    flags: String,
    peak: f64,
    average: f64,
    publishers: f64,
    replicas: u64,
    slo_ms: f64,
    consumers: Option<Consumers>,
}

#[derive(Clone, Copy)]
struct Consumers {
    clients: f64,
    processing_micros: f64,
    is_shared: bool,
}

/// What a benchmark needs to plan.
struct Bench {
    binary: PathBuf,
    catalog: PathBuf,
    seed: u64,
}

impl Load {
    fn draw(seed: u64, index: u64) -> Self {
        let mut random = Seed(seed).generator("plan", index);
        let mut between = |low: f64, high: f64| {
            let exponent: f64 = random.random_range(0.0..1.0);
            (low * (high / low).powf(exponent)).round()
        };
        let (kind, round) = (
            KINDS[index as usize % KINDS.len()],
            index / KINDS.len() as u64,
        );
        let mut size = between(100.0, 2e3);
        let mut retention = "24h".to_owned();
        let mut consumers = None;
        let (peak, publishers, more) = match kind {
            "slow" => (between(5.0, 100.0), between(100.0, 600.0), String::new()),
            "bursty" => {
                let (burst, publishers) = (between(20.0, 500.0), between(2.0, 12.0));
                let mut keys = format!("--set burst={burst}");
                if round % 2 == 0 {
                    keys += &format!(" --set messages={burst} --set batches=1000");
                }
                (burst * publishers * between(1.0, 2.0), publishers, keys)
            }
            "bulk" => {
                size = between(16e3, 32e3);
                (between(3e3, 6e3), between(12.0, 48.0), String::new())
            }
            "memory" => {
                retention = format!("{}s", between(200.0, 600.0));
                (
                    between(3e3, 10e3),
                    between(8.0, 60.0),
                    "--storage memory".to_owned(),
                )
            }
            "consumers" => {
                consumers = Some(Consumers {
                    clients: between(1.0, 3.0),
                    processing_micros: between(100.0, 400.0),
                    is_shared: false,
                });
                (between(3e3, 8e3), between(12.0, 60.0), String::new())
            }
            _ => (between(1e3, 4e3), between(1_500.0, 5e3), String::new()),
        };
        let (replicas, zones) = if index % 5 == 2 { (1, 1) } else { (3, 3) };
        Self {
            kind,
            flags: format!(
                "--publishers {publishers} --size {size} --replicas {replicas} --zones {zones} --max-age {retention} {more}"
            ),
            peak,
            average: (peak * between(20.0, 80.0) / 100.0).round(),
            publishers,
            replicas,
            slo_ms: between(60.0, 250.0),
            consumers,
        }
    }

    fn request(&self, peak: f64, slo_ms: f64) -> String {
        let mut request = format!(
            "{} --rate {peak} --average-rate {} --slo p99<{slo_ms}ms",
            self.flags, self.average
        );
        if let Some(group) = self.consumers {
            request += &format!(
                " --consumers {} --set consumers.0.processing_time={}us --set consumers.0.shared={}",
                group.clients, group.processing_micros, group.is_shared
            );
        }
        request
    }

    /// The same load with one requirement made strictly harder.
    fn harder(&self, index: u64) -> String {
        let same = self.request(self.peak, self.slo_ms);
        match index % 4 {
            0 if self.kind != "memory" => format!("{same} --set disk.sync=always"),
            1 => self.request((1.3 * self.peak).round(), self.slo_ms),
            2 => self.request(self.peak, (self.slo_ms / 2.0).round()),
            _ => format!("{same} --utilisation 55%"),
        }
    }

    /// Twice the workers that the load needs, if one client cannot process every message with the plan's headroom.
    fn needed_workers(&self) -> Option<Consumers> {
        let group = self.consumers?;
        let busy_clients = self.peak / UTILISATION * group.processing_micros / 1e6;
        (busy_clients > 1.0).then(|| Consumers {
            clients: (2.0 * busy_clients).ceil(),
            is_shared: true,
            ..group
        })
    }

    /// More streams would need more publishers or consumer clients than the load has.
    fn most_streams(&self) -> f64 {
        match self.consumers {
            Some(group) if group.is_shared => group.clients.min(self.publishers),
            Some(_) => 1.0,
            None => self.publishers,
        }
    }
}

impl Bench {
    fn flags(&self, request: &str) -> String {
        format!("{request} --catalog {} --quick", self.catalog.display())
    }

    /// The cost of the cheapest plan, if there is one.
    fn cost(&self, request: &str) -> Option<f64> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let mut command = Command::new(&self.binary);
        command
            .arg("plan")
            .args(self.flags(request).split_whitespace());
        command.args(["--json", "--out"]).arg(folder.path());
        let output = command.output().expect("tidegate starts");
        let result: serde_json::Value = serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|_| panic!("{command:?}: {}", String::from_utf8_lossy(&output.stderr)));
        let cost = result["recommended"]["cost"].as_f64();
        cost.filter(|_| output.status.success())
    }

    /// A cluster that holds and costs clearly less than `cost`, and the number that were tried.
    fn rival(&self, load: &Load, cost: f64) -> (Option<String>, usize) {
        let mut rivals = Vec::new();
        for node in &NODE_TYPES {
            let is_cheaper = |nodes: &u64| *nodes as f64 * node.price <= CHEAPER * cost;
            for nodes in (load.replicas..=64).take_while(is_cheaper) {
                let streams = RIVAL_STREAMS
                    .iter()
                    .filter(|it| **it as f64 <= load.most_streams());
                rivals.extend(streams.map(|streams| {
                    format!(
                        "--node-type {} --nodes {nodes} --streams {streams} {RIVAL_LIMITS}",
                        node.name
                    )
                }));
            }
        }
        let request = load.request(load.peak, load.slo_ms);
        let holds = |rival: &&String| self.cost(&format!("{request} {rival}")).is_some();
        (rivals.iter().find(holds).cloned(), rivals.len())
    }

    /// Prints the checks of one load. Returns whether its plan is spread out, and the targets that it misses.
    fn check(&self, index: u64) -> (bool, Vec<String>) {
        let mut load = Load::draw(self.seed, index);
        let mut misses = Vec::new();
        if let Some(workers) = load.needed_workers() {
            let request = load.request(load.peak, load.slo_ms);
            let cost = self.cost(&request);
            println!("{index:2}  too slow: plan {request}\n    costs {cost:?}");
            if cost.is_some() {
                misses.push("has a plan, although its consumers are too slow".to_owned());
            }
            load.consumers = Some(workers);
        }
        let request = load.request(load.peak, load.slo_ms);
        println!("{index:2}  {}: plan {request}", load.kind);
        let planned = match Planned::find(&self.binary, &self.flags(&request)) {
            Ok(planned) => planned,
            Err(why) => {
                misses.push(why);
                return (false, misses);
            }
        };
        let (best, cost) = (&planned.result["recommended"], planned.figure("cost"));
        println!(
            "    {} x {}, {} streams, flow {}: cost {cost} after {} runs",
            best["nodes"], best["node_type"], best["streams"], best["flow"], planned.result["runs"]
        );
        for rate in [load.average, load.peak] {
            let outcome = planned.run_at(rate / load.publishers, SECONDS.min(MESSAGES / rate), &[]);
            let used = 100.0 * outcome.utilisation;
            println!(
                "    {rate} msg/s: lost {}, disks and interfaces up to {used:.0} %",
                outcome.result["totals"]["lost"]
            );
            if !outcome.holds {
                misses.push(format!(
                    "fails at {rate} msg/s: {}",
                    outcome.result["unmet"]
                ));
            }
        }
        if planned.feed_back(FRESH_SEEDS).0 < FRESH_SEEDS.count() {
            misses.push("fails on a fresh seed with a node down".to_owned());
        }
        if load.replicas > 1 && !planned.recovers(load.peak / load.publishers) {
            misses.push("does not carry its load after a leader kill".to_owned());
        }
        let harder = load.harder(index);
        let harder_cost = self.cost(&harder);
        println!("    a harder requirement costs {harder_cost:?}");
        if harder_cost.is_some_and(|harder_cost| harder_cost < cost) {
            misses.push(format!("costs less with {harder}"));
        }
        if index < KINDS.len() as u64 {
            let (rival, tried) = self.rival(&load, cost);
            println!(
                "    of {tried} cheaper clusters, {} holds",
                rival.as_deref().unwrap_or("none")
            );
            if let Some(rival) = rival {
                misses.push(format!("{rival} is cheaper and holds"));
            }
        }
        let is_spread =
            planned.figure("nodes") > load.replicas as f64 || planned.figure("streams") > 1.0;
        (is_spread, misses)
    }
}

fn option(name: &str) -> Option<String> {
    std::env::args().skip_while(|word| word != name).nth(1)
}

/// On one thread, so that it is the CPU time on an idle machine.
fn example_seconds(binary: &Path) -> f64 {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut command = Command::new(binary);
    command
        .args(EXAMPLE.split(' '))
        .args(["--jobs", "1", "--out"]);
    command.arg(folder.path()).stdout(Stdio::null());
    let start = Instant::now();
    assert!(command.status().is_ok_and(|status| status.success()));
    start.elapsed().as_secs_f64()
}

fn main() {
    let start = Instant::now();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let binary = option("--binary").unwrap_or_else(|| env!("CARGO_BIN_EXE_tidegate").to_owned());
    let bench = Bench {
        binary: binary.into(),
        catalog: folder.path().join("nodes.csv"),
        seed: option("--seed").map_or(1, |seed| seed.parse().expect("--seed takes a number")),
    };
    let rows = NODE_TYPES.map(|it| format!("{},{},{}\n", it.name, it.hardware, it.price));
    let catalog = format!(
        "name,cores,cpu_speed,memory,nic,disk,price\n{}",
        rows.concat()
    );
    std::fs::write(&bench.catalog, catalog).expect("the catalogue can be written");
    let loads = option("--loads").map_or(0..LOADS, |range| {
        let ends = range
            .split_once("..")
            .and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
        ends.expect("--loads takes FIRST..END")
    });

    let (mut misses, mut spread_plans) = (Vec::new(), 0);
    for index in loads.clone() {
        let (is_spread, missed) = bench.check(index);
        for miss in &missed {
            println!("    MISSED {miss}");
        }
        spread_plans += usize::from(is_spread);
        misses.extend(missed.iter().map(|miss| format!("load {index}: {miss}")));
    }
    let minutes = start.elapsed().as_secs_f64() / 60.0;
    println!(
        "{spread_plans} plans have more nodes than replicas or several streams; {minutes:.1} minutes"
    );
    if loads == (0..LOADS) && spread_plans < MIN_SPREAD_PLANS {
        misses.push("too few plans test the search over nodes and streams".to_owned());
    }
    if minutes > MAX_MINUTES {
        misses.push("the benchmark takes too long".to_owned());
    }
    if std::env::args().all(|word| word != "--skip-example") {
        let seconds = example_seconds(&bench.binary);
        let baseline = option("--baseline").map(|binary| example_seconds(Path::new(&binary)));
        println!("{EXAMPLE}\n    {seconds:.0} s on one thread; baseline: {baseline:.0?}");
        if baseline.is_some_and(|baseline| seconds > MAX_SLOWDOWN * baseline) {
            misses.push("the example is too slow".to_owned());
        }
    }
    assert!(misses.is_empty(), "missed:\n{}", misses.join("\n"));
}
