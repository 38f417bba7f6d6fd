//! CPU time per message and throughput of `tidegate live` and `nats bench js pub fast`, alternating on
//! the same servers with equal settings. It takes under three minutes, or 75 s per round with
//! `-- --rounds N`.
//!
//! | Column | tidegate | Relative to |
//! |---|---|---|
//! | publish | The generator thread, with all recording | `nats`, less its start-up cost |
//! | process | The whole process, with read-back | The whole `nats` process |
//! | rate | Throughput | That of `nats` |
//! | 2 threads | Both generator threads | One thread |
//!
//! Each figure is the median of the rounds. The servers' CPU time is not counted. Requires Linux and the
//! NATS CLI 0.5.0 or later, in `PATH` or named by `NATS_CLI`.

use std::ffi::OsString;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use tidegate::{RunResult, Scenario};
use tidegate_live::{Clock, LocalServers, Options, SearchPaths, Target, find_server};
use tidegate_scenario::Config;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// By default, a row starts no round that would end after this time.
const ROW_BUDGET: Duration = Duration::from_secs(18);
const FLOW: u32 = 500;
const OUTSTANDING: u32 = 2;
const PAYLOAD_BYTES: u32 = 128;
const CLIENTS: [u32; 3] = [1, 16, 64];
/// The length of a clock tick in `/proc`.
const TICK_NS: f64 = 1e7;

struct Setting {
    name: &'static str,
    replicas: usize,
    storage: &'static str,
    tls: bool,
    messages: u32,
}

const SETTINGS: [Setting; 3] = [
    Setting {
        name: "R1 memory",
        replicas: 1,
        storage: "memory",
        tls: false,
        messages: 384_000,
    },
    Setting {
        name: "R1 file TLS",
        replicas: 1,
        storage: "file",
        tls: true,
        messages: 320_000,
    },
    Setting {
        name: "R3 file",
        replicas: 3,
        storage: "file",
        tls: false,
        messages: 192_000,
    },
];

/// The CPU nanoseconds and the throughput of one run.
struct Measurement {
    publishing: f64,
    process: f64,
    per_second: f64,
}

/// Runs that follow each other, so that they meet the same machine.
struct Round {
    ours: Measurement,
    theirs: Measurement,
    two_threads: Option<Measurement>,
}

struct Row<'a> {
    setting: &'a Setting,
    clients: u32,
    urls: &'a [String],
    folder: &'a Path,
}

impl Row<'_> {
    fn scenario(&self) -> String {
        let Setting {
            replicas,
            storage,
            messages,
            ..
        } = self.setting;
        format!(
            "format = 1\n[stream]\nname = 'BENCH'\nsubjects = ['bench']\nreplicas = {replicas}\n\
             storage = '{storage}'\n[[publishers]]\ncount = {}\nflow = {FLOW}\nsubject = 'bench'\n\
             outstanding_acks = {OUTSTANDING}\nmessages = {}\npayload = '{PAYLOAD_BYTES}B'\n",
            self.clients,
            messages / self.clients,
        )
    }

    /// Runs a command line that ends in the option for the servers. Returns its output and CPU time.
    fn execute(&self, program: OsString, line: &str) -> Result<(String, f64)> {
        let (mut command, urls) = (Command::new(program), self.urls.join(","));
        command.args(line.split_whitespace());
        if self.setting.tls {
            command.args([&urls.replace("nats://", "tls://"), "--tlsca", "cert.pem"]);
        } else {
            command.arg(urls);
        }
        let mut child = command
            .current_dir(self.folder)
            .env("HOME", self.folder)
            .env("XDG_CONFIG_HOME", self.folder)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let printed = std::io::read_to_string(child.stdout.take().ok_or("no stdout")?)?;
        let cpu_ns = cpu_ticks(Pid::from_child(&child))? * TICK_NS;
        let output = child.wait_with_output()?;
        if output.status.success() {
            Ok((printed, cpu_ns))
        } else {
            Err(format!("{line}: {}", String::from_utf8_lossy(&output.stderr)).into())
        }
    }

    fn tidegate(&self, options: &str) -> Result<Measurement> {
        let line = format!("live bench.toml --json {options} --servers");
        let (printed, process) = self.execute(env!("CARGO_BIN_EXE_tidegate").into(), &line)?;
        let result: RunResult = serde_json::from_str(&printed)?;
        Ok(Measurement {
            publishing: result.generator.ok_or("no generator statistics")?.cpu_ns as f64,
            process,
            per_second: result.throughput.messages_per_second,
        })
    }

    /// Runs `nats bench` on a temporary stream.
    async fn nats(&self, messages: u32, start_up_ns: f64) -> Result<Measurement> {
        let scenario = Scenario::parse("bench.toml", &self.scenario())?;
        let target =
            Target::prepare(self.urls, &Config::from(scenario.setup()).streams_of_run()).await?;
        let line = format!(
            "bench js pub fast bench --stream BENCH --no-progress --batch {FLOW} --size {PAYLOAD_BYTES} \
             --max-outstanding-acks {OUTSTANDING} --msgs {messages} --clients {} --server",
            self.clients
        );
        let (printed, process) = self.execute(nats_cli(), &line)?;
        target.remove().await?;
        let per_second =
            rate_in(&printed).ok_or_else(|| format!("nats bench gives no rate: {printed}"))?;
        Ok(Measurement {
            publishing: process - start_up_ns,
            process,
            per_second,
        })
    }

    async fn print(&self) -> Result<()> {
        let clock = Clock::start();
        std::fs::write(self.folder.join("bench.toml"), self.scenario())?;
        let start_up_ns = self.nats(self.clients, 0.0).await?.process;
        let mut rounds = Vec::new();
        let wanted = std::env::args()
            .skip_while(|word| word != "--rounds")
            .nth(1);
        let wanted: Option<u32> = wanted.map(|count| count.parse()).transpose()?;
        for done in 1..=wanted.unwrap_or(u32::MAX) {
            rounds.push(Round {
                theirs: self.nats(self.setting.messages, start_up_ns).await?,
                ours: self.tidegate("--threads 1")?,
                two_threads: (self.clients > 1)
                    .then(|| self.tidegate("--threads 2 --no-verify"))
                    .transpose()?,
            });
            if wanted.is_none() && clock.is_past(ROW_BUDGET * done / (done + 1)) {
                break;
            }
        }
        let median = |decimals: usize, of: &dyn Fn(&Round) -> Option<f64>| {
            let mut values: Vec<f64> = rounds.iter().filter_map(of).collect();
            values.sort_by(f64::total_cmp);
            match values.len() {
                0 => "-".to_owned(),
                count => format!(
                    "{:.decimals$}",
                    values[(count - 1) / 2].midpoint(values[count / 2])
                ),
            }
        };
        print_line(
            self.setting.name,
            [
                &self.clients.to_string(),
                &rounds.len().to_string(),
                &median(0, &|it| {
                    Some(it.ours.publishing / f64::from(self.setting.messages))
                }),
                &median(0, &|it| Some(it.ours.per_second)),
                &median(2, &|it| Some(it.ours.publishing / it.theirs.publishing)),
                &median(2, &|it| Some(it.ours.process / it.theirs.process)),
                &median(2, &|it| Some(it.ours.per_second / it.theirs.per_second)),
                &median(2, &|it| {
                    Some(it.two_threads.as_ref()?.publishing / it.ours.publishing)
                }),
            ],
        );
        Ok(())
    }
}

fn print_line(name: &str, cells: [&str; 8]) {
    println!(
        "{name:<12}{}",
        cells.map(|cell| format!("{cell:>11}")).concat()
    );
}

fn nats_cli() -> OsString {
    std::env::var_os("NATS_CLI").unwrap_or_else(|| "nats".into())
}

/// Waits for a process to exit, and returns its user and system ticks without reaping it.
fn cpu_ticks(pid: Pid) -> Result<f64> {
    waitid(
        WaitId::Pid(pid),
        WaitIdOptions::EXITED | WaitIdOptions::NOWAIT,
    )?;
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()))?;
    // The parenthesised name may contain anything. The times are the 12th and 13th fields after it.
    let fields = stat
        .rsplit(')')
        .next()
        .unwrap_or_default()
        .split_whitespace();
    fields
        .skip(11)
        .take(2)
        .map(|ticks| -> Result<f64> { Ok(ticks.parse()?) })
        .sum()
}

/// The rate in the last line with statistics: of one client, or of all together.
fn rate_in(printed: &str) -> Option<f64> {
    let number = printed.rsplit_once("stats:")?.1.split_whitespace().next()?;
    number.replace(',', "").parse().ok()
}

/// Writes a certificate, and returns the configuration of a server that offers TLS. Plain connections
/// remain allowed for the readiness check.
fn tls_config(folder: &Path) -> Result<String> {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    let (certificate, key) = (folder.join("cert.pem"), folder.join("key.pem"));
    std::fs::write(&certificate, issued.cert.pem())?;
    std::fs::write(&key, issued.signing_key.serialize_pem())?;
    Ok(format!(
        "tls {{ cert_file: {certificate:?}, key_file: {key:?} }}\nallow_non_tls: true\n"
    ))
}

fn main() -> Result<()> {
    let Ok(version) = Command::new(nats_cli()).arg("--version").output() else {
        eprintln!("skipped: install the NATS CLI, or set NATS_CLI to its absolute path");
        return Ok(());
    };
    let server = find_server(None, &SearchPaths::of_process(), &mut |text| {
        eprintln!("{text}");
    })?;
    let version = String::from_utf8_lossy(&version.stdout);
    println!(
        "{PAYLOAD_BYTES} B, flow {FLOW}, {OUTSTANDING} outstanding acks; nats {}",
        version.trim()
    );
    print_line(
        "",
        [
            "publishers",
            "rounds",
            "ns/message",
            "msg/s",
            "publish",
            "process",
            "rate",
            "2 threads",
        ],
    );
    print_line(
        "target",
        ["", "", "", "", "<= 0.45", "<= 1.20", ">= 1.00", "<= 1.10"],
    );
    let folder = tempfile::tempdir()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    for setting in &SETTINGS {
        let mut options = Options::new(server.path.clone());
        if setting.tls {
            options.extra_config = tls_config(folder.path())?;
        }
        let servers = LocalServers::start(setting.replicas, &options)?;
        for clients in CLIENTS {
            runtime.block_on(
                Row {
                    setting,
                    clients,
                    urls: servers.urls(),
                    folder: folder.path(),
                }
                .print(),
            )?;
        }
        servers.stop()?;
    }
    Ok(())
}
