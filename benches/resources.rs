//! Planned memory and simulated device writes against real servers, on loads that no constant was fitted to.
//!
//! Fails unless the planned memory is 1 to 1.6 times the peak resident size, and the device bytes are within 25 %.
//! Arguments select loads by name, and `TIDEGATE` names another binary. It needs Linux, `nats-server` on the `PATH`, and a
//! temporary folder on a disk rather than tmpfs.

#![expect(clippy::expect_used, reason = "a benchmark may panic")]
#![expect(clippy::disallowed_methods, reason = "real servers run in wall time")]

use std::net::TcpListener;
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::thread::sleep;
use std::time::Duration;

use serde_json::Value;

const MEMORY_RATIO: RangeInclusive<f64> = 1.0..=1.6;
const DEVICE_RATIO: RangeInclusive<f64> = 0.75..=1.25;
/// Long enough for every stream to reach its limit, and for the heap to settle.
const SECONDS: u64 = 60;
/// The device is measured from this second on, for three syncs of the servers.
const DEVICE_FROM: u64 = 12;
const DEVICE_SECONDS: u64 = 45;
/// The servers sync this often, so that the result does not depend on the kernel's write-back settings.
const SYNC_INTERVAL: &str = "15s";
const MIB: f64 = (1 << 20) as f64;

struct Shape {
    name: &'static str,
    /// Also the number of servers.
    replicas: usize,
    flags: &'static str,
}

const fn shape(name: &'static str, replicas: usize, flags: &'static str) -> Shape {
    Shape {
        name,
        replicas,
        flags,
    }
}

const SHAPES: [Shape; 8] = [
    shape(
        "consumed",
        1,
        "--streams 1 --publishers 2 --rate 350 --size 36KiB --consumers 2",
    ),
    shape(
        "consumed-r3",
        3,
        "--streams 1 --publishers 2 --rate 700 --size 6KiB --consumers 1",
    ),
    shape(
        "consumed-streams",
        1,
        "--streams 5 --publishers 10 --rate 500 --size 20KiB --consumers 5",
    ),
    shape(
        "streams-r3",
        3,
        "--streams 6 --publishers 6 --rate 240 --size 14KiB",
    ),
    shape(
        "publishers-r3",
        3,
        "--streams 3 --publishers 450 --rate 900 --size 3KiB",
    ),
    shape(
        "message-ids",
        1,
        "--streams 2 --publishers 4 --rate 6000 --size 400 --set message_ids=true --set stream.duplicate_window=20s",
    ),
    shape(
        "memory",
        1,
        "--streams 3 --publishers 3 --rate 1500 --size 7000 --set stream.storage=memory --set stream.max_bytes=70MiB",
    ),
    shape(
        "memory-r3",
        3,
        "--streams 1 --publishers 2 --rate 200 --size 40KiB --consumers 1 --set stream.storage=memory \
         --set stream.max_bytes=160MiB",
    ),
];

/// What the busiest server needs.
struct Use {
    memory_bytes: f64,
    device_bytes_per_second: f64,
}

fn main() -> ExitCode {
    let arguments = std::env::args().skip(1);
    let selected: Vec<String> = arguments.filter(|word| !word.starts_with('-')).collect();
    let mut passed = true;
    println!("| Load | Planned MiB | Peak MiB | Ratio | Simulated MB/s | Device MB/s | Ratio |");
    for shape in &SHAPES {
        if !selected.is_empty() && !selected.iter().any(|name| name == shape.name) {
            continue;
        }
        let folder = tempfile::tempdir().expect("a temporary folder");
        let (predicted, measured) = (predict(shape, folder.path()), measure(shape, folder.path()));
        let memory = predicted.memory_bytes / measured.memory_bytes;
        let device = predicted.device_bytes_per_second / measured.device_bytes_per_second;
        // A memory stream writes only the servers' own state.
        let device_matches = if shape.flags.contains("storage=memory") {
            predicted.device_bytes_per_second == 0.0 && measured.device_bytes_per_second < 50_000.0
        } else {
            DEVICE_RATIO.contains(&device)
        };
        let matches = MEMORY_RATIO.contains(&memory) && device_matches;
        passed &= matches;
        println!(
            "| {} | {:.0} | {:.0} | {memory:.2} | {:.2} | {:.2} | {device:.2} |{}",
            shape.name,
            predicted.memory_bytes / MIB,
            measured.memory_bytes / MIB,
            predicted.device_bytes_per_second / 1e6,
            measured.device_bytes_per_second / 1e6,
            if matches { "" } else { " MISSED" }
        );
    }
    if passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn predict(shape: &Shape, folder: &Path) -> Use {
    let cluster = format!(
        "--nodes {} --cores 4 --set disk.sync_interval={SYNC_INTERVAL}",
        shape.replicas
    );
    let plan = finish(start(
        shape,
        folder,
        &format!("plan {cluster} --survive none --quick --repeats 1"),
    ));
    let simulated = finish(start(
        shape,
        folder,
        &format!("sim {cluster} --duration 10s"),
    ));
    let nodes = simulated["nodes"].as_array().expect("the nodes");
    let written = nodes
        .iter()
        .filter_map(|node| node["disk_throughput"]["used"].as_f64());
    let memory = &plan["recommended"]["data"]["server_memory_bytes"];
    Use {
        memory_bytes: memory.as_f64().expect("a plan"),
        device_bytes_per_second: written.fold(0.0, f64::max),
    }
}

fn measure(shape: &Shape, folder: &Path) -> Use {
    let servers = Servers::start(shape.replicas, folder);
    let urls = servers.urls.join(",");
    let load = start(
        shape,
        folder,
        &format!("live --servers {urls} --duration {SECONDS}s --no-verify"),
    );
    // The run deletes its streams when it ends, which cancels their pending writes.
    sleep(Duration::from_secs(DEVICE_FROM));
    let before = servers.device_bytes();
    sleep(Duration::from_secs(DEVICE_SECONDS));
    let written = servers
        .device_bytes()
        .into_iter()
        .zip(before)
        .map(|(after, before)| after - before);
    let device_bytes_per_second = written.fold(0.0, f64::max) / DEVICE_SECONDS as f64;
    finish(load);
    let peaks = servers
        .processes
        .iter()
        .map(|server| proc_figure(server, "status", "VmHWM:"));
    Use {
        memory_bytes: 1_024.0 * peaks.fold(0.0, f64::max),
        device_bytes_per_second,
    }
}

fn start(shape: &Shape, folder: &Path, command: &str) -> Child {
    let binary =
        std::env::var("TIDEGATE").unwrap_or_else(|_| env!("CARGO_BIN_EXE_tidegate").to_owned());
    let words = format!(
        "{command} {} --replicas {} --flow 8 --json",
        shape.flags, shape.replicas
    );
    Command::new(binary)
        .current_dir(folder)
        .args(words.split_whitespace())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("tidegate starts")
}

fn finish(child: Child) -> Value {
    let output = child.wait_with_output().expect("tidegate ends");
    if !output.status.success() {
        let result: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let stderr = String::from_utf8_lossy(&output.stderr);
        panic!("{}\n{stderr}", result["unmet"]);
    }
    serde_json::from_slice(&output.stdout).expect("a JSON result")
}

/// The number after `key` in a file of the process under `/proc`.
fn proc_figure(process: &Child, file: &str, key: &str) -> f64 {
    let text =
        std::fs::read_to_string(format!("/proc/{}/{file}", process.id())).expect("Linux's /proc");
    let figure = text.lines().find_map(|line| {
        line.strip_prefix(key)?
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    });
    figure.expect("the figure is listed")
}

/// Servers on 127.0.0.1, which end with this value.
struct Servers {
    processes: Vec<Child>,
    urls: Vec<String>,
}

impl Servers {
    fn start(count: usize, folder: &Path) -> Self {
        let bind = |_| TcpListener::bind("127.0.0.1:0").expect("a free port");
        let listeners: Vec<TcpListener> = (0..2 * count).map(bind).collect();
        let address =
            |listener: TcpListener| listener.local_addr().expect("an address").to_string();
        let addresses: Vec<String> = listeners.into_iter().map(address).collect();
        let (clients, routes) = addresses.split_at(count);
        let mut servers = Self {
            processes: Vec::new(),
            urls: clients
                .iter()
                .map(|client| format!("nats://{client}"))
                .collect(),
        };
        let peers: Vec<String> = routes
            .iter()
            .map(|route| format!("\"nats://{route}\""))
            .collect();
        for (index, (client, route)) in clients.iter().zip(routes).enumerate() {
            let mut text = format!(
                "server_name: s{index}\nlisten: \"{client}\"\n\
                 jetstream {{ store_dir: s{index}, sync_interval: \"{SYNC_INTERVAL}\" }}\n"
            );
            if count > 1 {
                text += &format!(
                    "cluster {{ name: c, listen: \"{route}\", routes: [{}] }}\n",
                    peers.join(", ")
                );
            }
            let file = folder.join(format!("s{index}.conf"));
            std::fs::write(&file, text).expect("a configuration file");
            let mut command = Command::new("nats-server");
            command
                .current_dir(folder)
                .arg("-c")
                .arg(file)
                .stderr(Stdio::null());
            servers
                .processes
                .push(command.spawn().expect("nats-server is on the PATH"));
        }
        // A new cluster elects its meta leader within this time.
        sleep(Duration::from_secs(6));
        servers
    }

    /// What each server has written so far, without what it deleted before the write-back.
    fn device_bytes(&self) -> Vec<f64> {
        let written = |server| {
            proc_figure(server, "io", "write_bytes:")
                - proc_figure(server, "io", "cancelled_write_bytes:")
        };
        self.processes.iter().map(written).collect()
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for server in &mut self.processes {
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}
