//! The effect of six changes to a cluster, on real servers and in the simulator. Each is a ratio of two throughputs
//! from interleaved runs, so the machine's absolute speed cancels out. Fails if the ratios differ by more than 15 %.
//!
//! Arguments select comparisons by name. `CALIBRATION` names a calibration of this machine; by default the reference is
//! rescaled first. `PAIRS` sets the live repeats, and `TIDEGATE` another binary. The interface limit needs Linux, root
//! privileges, `ip` and `tc`, and uses two network namespaces that exist only during the comparison.

#![expect(clippy::expect_used, reason = "a benchmark may panic")]

use std::env::var;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};

use serde_json::Value;

const TOLERANCE: f64 = 0.15;
const SEEDS: usize = 3;
const LENGTH: &str = "--duration 1s --set warm_up=200ms";
const NIC: &str = "200Mbit/s";
const SERVER: &str = "nats://192.0.2.1:4222";

/// The name, the flags of both sides, and those of the changed side.
const COMPARISONS: [(&str, &str, &str); 6] = [
    (
        "interface",
        "--nodes 1 --publishers 4 --size 1KiB",
        "--nic 200Mbit/s",
    ),
    (
        "zones",
        "--nodes 3 --replicas 3 --publishers 3 --size 256",
        "--zones 3 --zone-rtt 10ms",
    ),
    (
        "synced-streams",
        "--nodes 1 --publishers 48 --size 256 --flow 2 --set disk.sync=always",
        "--streams 48",
    ),
    (
        "tls",
        "--nodes 1 --publishers 3 --size 4KiB",
        "--set cluster.tls=true",
    ),
    (
        "consumers",
        "--nodes 1 --publishers 3 --size 256",
        "--consumers 4 --set consumers.0.drain=0s",
    ),
    (
        "one-core",
        "--nodes 3 --replicas 3 --publishers 8 --size 512",
        "--cores 1",
    ),
];

fn main() -> ExitCode {
    let selected: Vec<String> = std::env::args()
        .skip(1)
        .filter(|word| !word.starts_with('-'))
        .collect();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let calibration = var("CALIBRATION").unwrap_or_else(|_| {
        let file = folder.path().join("machine.toml").display().to_string();
        run(
            tidegate(None),
            &format!("calibrate --local 3 --rescale reference --out {file}"),
        );
        file
    });
    let pairs = var("PAIRS").map_or(7, |pairs| pairs.parse().expect("PAIRS is a number"));
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut passed = true;
    println!(
        "{:<16}{:>18}{:>18}{:>7}{:>7}{:>8}",
        "", "live msg/s", "simulated msg/s", "live", "sim", "error"
    );
    for (name, common, change) in COMPARISONS {
        if !selected.is_empty() && !selected.iter().any(|word| word == name) {
            continue;
        }
        let machine = if change.contains("--cores") {
            [format!("--cores {cores}"), change.to_owned()]
        } else {
            [
                format!("--cores {cores}"),
                format!("--cores {cores} {change}"),
            ]
        };
        let sides =
            machine.map(|side| format!("{common} {side} {LENGTH} --set cluster.shared=true"));
        let live = match name {
            "interface" => shaped_pairs(&sides[0], pairs, folder.path()),
            _ => Some(
                (0..pairs)
                    .map(|pair| {
                        in_turn(pair, |side| {
                            throughput(tidegate(None), &format!("live --no-verify {}", sides[side]))
                        })
                    })
                    .collect::<Vec<_>>(),
            ),
        };
        let Some(live) = live else {
            println!("{name:<16}skipped: cannot create network namespaces");
            continue;
        };
        let hardware = format!(
            "--calibration {calibration} --set cluster.rtt=0s {}",
            disk(name)
        );
        let simulated: Vec<_> = (0..SEEDS)
            .map(|seed| {
                sides.each_ref().map(|side| {
                    // Loopback has no interface to speak of.
                    let nic = if side.contains("--nic") {
                        ""
                    } else {
                        "--nic 100Gbit/s"
                    };
                    throughput(
                        tidegate(None),
                        &format!("sim --seed {seed} {side} {nic} {hardware}"),
                    )
                })
            })
            .collect();
        let [(live_rates, live_ratio), (simulated_rates, simulated_ratio)] =
            [live, simulated].map(|pairs| {
                let [before, after] =
                    [0, 1].map(|side| median(pairs.iter().map(|pair| pair[side])));
                (
                    format!("{before:.0} > {after:.0}"),
                    median(pairs.iter().map(|[before, after]| after / before)),
                )
            });
        let error = simulated_ratio / live_ratio - 1.0;
        passed &= error.abs() <= TOLERANCE;
        println!(
            "{name:<16}{live_rates:>18}{simulated_rates:>18}{live_ratio:>7.3}{simulated_ratio:>7.3}{:>+6.0} %",
            100.0 * error
        );
    }
    ExitCode::from(u8::from(!passed))
}

/// Measures both sides, in an order that alternates so that drift cancels.
fn in_turn(pair: usize, mut measure: impl FnMut(usize) -> f64) -> [f64; 2] {
    let mut rates = [0.0; 2];
    for side in [pair % 2, 1 - pair % 2] {
        rates[side] = measure(side);
    }
    rates
}

/// The data sheet of the disk that local servers use, measured without a server: the latency of a small synced append,
/// and the rate of such appends to many files at once.
#[expect(clippy::disallowed_methods, reason = "wall time is what is measured")]
fn disk(comparison: &str) -> String {
    use std::io::Write as _;
    if comparison != "synced-streams" {
        return String::new();
    }
    let rate = |files: u32| {
        let (started, appends) = (std::time::Instant::now(), 8_000 / files.max(4));
        std::thread::scope(|scope| {
            for _ in 0..files {
                scope.spawn(|| {
                    let mut file = tempfile::tempfile().expect("a temporary file");
                    for _ in 0..appends {
                        file.write_all(&[1; 300])
                            .and_then(|()| file.sync_all())
                            .expect("a synced write");
                    }
                });
            }
        });
        f64::from(files * appends) / started.elapsed().as_secs_f64()
    };
    let [alone, together] = [1, 48].map(|files| median((0..3).map(|_| rate(files))));
    let sheet = format!("--disk 1GB/s,{together:.0}iops,{:.0}us", 1e6 / alone);
    println!("{:<16}{sheet}", "this disk");
    sheet
}

/// Pairs of runs across a veth pair, without and with a token bucket at both ends.
fn shaped_pairs(flags: &str, pairs: usize, folder: &Path) -> Option<Vec<[f64; 2]>> {
    let mut network = Network::create()?;
    let binary = tidegate(None)
        .args(["server", "fetch"])
        .output()
        .ok()?
        .stdout;
    let binary =
        var("NATS_SERVER").unwrap_or_else(|_| String::from_utf8_lossy(&binary).trim().to_owned());
    let mut server = Command::new("ip");
    server.args([
        "netns",
        "exec",
        &network.names[0],
        &binary,
        "-js",
        "-a",
        "192.0.2.1",
        "-sd",
    ]);
    let server = network
        .server
        .insert(server.arg(folder).stderr(Stdio::piped()).spawn().ok()?);
    let mut log = std::io::BufRead::lines(std::io::BufReader::new(server.stderr.take()?));
    log.find(|line| {
        line.as_ref()
            .is_ok_and(|line| line.contains("Server is ready"))
    })?
    .ok()?;
    let rate = NIC.trim_end_matches("/s");
    let measure = |side: usize| {
        let qdisc = [
            "pfifo".to_owned(),
            format!("tbf rate {rate} burst 128kb latency 50ms"),
        ];
        for name in &network.names {
            assert!(succeeds(&format!(
                "tc -n {name} qdisc replace dev link0 root {}",
                qdisc[side]
            )));
        }
        let client = tidegate(Some(&network.names[1]));
        throughput(
            client,
            &format!("live --no-verify --servers {SERVER} {flags}"),
        )
    };
    Some((0..pairs).map(|pair| in_turn(pair, measure)).collect())
}

/// Two namespaces, for the server and the publishers, that are connected only to each other.
struct Network {
    names: [String; 2],
    server: Option<Child>,
}

impl Network {
    fn create() -> Option<Self> {
        let names =
            ["server", "client"].map(|end| format!("tidegate-{}-{end}", std::process::id()));
        let network = Self {
            names,
            server: None,
        };
        let [server, client] = &network.names;
        let mut commands = vec![
            format!("ip netns add {server}"),
            format!("ip netns add {client}"),
            format!("ip link add link0 netns {server} type veth peer name link0 netns {client}"),
        ];
        for (host, name) in (1..).zip(&network.names) {
            commands.push(format!(
                "ip -n {name} address add 192.0.2.{host}/24 dev link0"
            ));
            commands
                .extend(["link0", "lo"].map(|device| format!("ip -n {name} link set {device} up")));
        }
        commands
            .iter()
            .all(|command| succeeds(command))
            .then_some(network)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if let Some(server) = &mut self.server {
            let _ = server.kill().and_then(|()| server.wait());
        }
        for name in &self.names {
            succeeds(&format!("ip netns delete {name}"));
        }
    }
}

fn succeeds(line: &str) -> bool {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap_or_default());
    command
        .args(words)
        .output()
        .is_ok_and(|output| output.status.success())
}

fn tidegate(namespace: Option<&str>) -> Command {
    let binary = var("TIDEGATE").unwrap_or_else(|_| env!("CARGO_BIN_EXE_tidegate").to_owned());
    let Some(namespace) = namespace else {
        return Command::new(binary);
    };
    let mut command = Command::new("ip");
    command.args(["netns", "exec", namespace, &binary]);
    command
}

fn run(mut command: Command, line: &str) -> Value {
    let output = command
        .args(line.split_whitespace())
        .arg("--json")
        .output()
        .expect("tidegate starts");
    serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|_| panic!("{line}: {}", String::from_utf8_lossy(&output.stderr)))
}

fn throughput(command: Command, line: &str) -> f64 {
    let rate = run(command, line)["throughput"]["messages_per_second"].as_f64();
    rate.expect("a result has a throughput")
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    tidegate_report::statistics::median(values).expect("there is at least one round")
}
