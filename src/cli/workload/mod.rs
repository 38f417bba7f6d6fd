//! Workload flags: they describe a run without a scenario file, or override one.
//!
//! Each flag becomes `key=value` overrides, so the scenario's own validation applies to it.

mod flags;
mod overrides;
mod replay;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use clap::Args;

use super::Failure;
use super::source::Source;
use tidegate_scenario::{InputError, LiveServers, Override, Spec};
use tidegate_study::FlagChanges;

// Values stay text, so that errors and commands to reproduce a run quote them as they were typed.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct WorkloadArguments {
    /// Number of publishers [default: 1]
    #[arg(
        long,
        visible_alias = "clients",
        value_name = "N",
        help_heading = "Workload"
    )]
    publishers: Option<String>,
    /// How to publish: fast, async, sync, atomic or publish (core NATS, without acks) [default: fast]
    #[arg(long, value_name = "KIND", help_heading = "Workload")]
    client: Option<String>,
    /// Payload size, such as 128 or 4KiB [default: 1KiB]
    #[arg(long, help_heading = "Workload")]
    size: Option<String>,
    /// How long to publish, such as 10s or 1m30s
    #[arg(long, value_name = "TIME", help_heading = "Workload")]
    duration: Option<String>,
    /// Total number of messages, such as 500k, divided equally among the publishers
    #[arg(
        long,
        visible_alias = "msgs",
        value_name = "N",
        help_heading = "Workload"
    )]
    messages: Option<String>,
    /// Stream replicas: 1 to 5 [default: 1, or 3 with --local 3]
    #[arg(long, value_name = "N", help_heading = "Workload")]
    replicas: Option<String>,
    /// Number of streams, among which the publishers are divided [default: 1]
    #[arg(long, value_name = "N", help_heading = "Workload")]
    streams: Option<String>,
    /// Stream storage: file or memory [default: file]
    #[arg(long, value_name = "TYPE", help_heading = "Workload")]
    storage: Option<String>,
    /// Total messages per second, such as 50k [default: as fast as acks allow]
    #[arg(long, value_name = "N", help_heading = "Workload")]
    rate: Option<String>,
    /// Requested messages per flow ack [default: 100]
    #[arg(
        long,
        visible_alias = "batch",
        value_name = "N",
        help_heading = "Workload"
    )]
    flow: Option<String>,
    /// Outstanding flow acks at which a publisher waits; ADR-50 allows 1 to 3 [default: 2]
    #[arg(
        long,
        visible_alias = "max-outstanding-acks",
        value_name = "N",
        help_heading = "Workload"
    )]
    outstanding_acks: Option<String>,
    /// Most messages that each async publisher has in flight, up to 65535 [default: 256]
    #[arg(long, value_name = "N", help_heading = "Workload")]
    in_flight: Option<String>,
    /// Round-trip time between client and server; simulated, or added by a proxy to local servers
    #[arg(long, value_name = "TIME", help_heading = "Workload")]
    rtt: Option<String>,
    /// Simulator timing: a file from `tidegate calibrate`, `reference` or `none` [default: reference; none for format 1]
    #[arg(long, value_name = "FILE", help_heading = "Workload")]
    calibration: Option<String>,
    /// Number of pull consumers; simulated with --nodes, [cluster] or an SLO for them [default: none]
    #[arg(long, value_name = "N", help_heading = "Workload")]
    consumers: Option<String>,
    /// Stream settings from `nats stream info --json`, or a bare JSON configuration; - for stdin
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath, help_heading = "Workload")]
    stream_config: Option<String>,
    /// Whether `--stream-config` also copies the settings that do not affect a run, for a command that writes streams.
    #[arg(skip)]
    pub(super) copies_whole_stream: bool,
    /// The overrides from `--stream-config`, which may be a pipe and is therefore read once.
    #[arg(skip)]
    imported: OnceLock<Result<Vec<String>, String>>,
    /// Objectives that a run must meet, such as 'p99<50ms,loss=0'
    #[arg(long, value_name = "OBJECTIVES", help_heading = "Workload")]
    slo: Option<String>,
    /// Override any scenario key, such as gap=ok or disk.sync=always; repeatable, applied after the other flags
    #[arg(long, value_name = "KEY=VALUE", help_heading = "Workload")]
    set: Vec<String>,
    /// The `--set` overrides of a NATS scenario, once parsed.
    #[arg(skip)]
    parsed_set: OnceLock<Result<Vec<Override>, InputError>>,
    /// Whether `--rate` means Poisson arrivals instead of constant ones.
    #[arg(skip)]
    pub(super) rate_is_poisson: bool,
    /// Whether a study has changed these flags, whose notes have been printed already.
    #[arg(skip)]
    is_variant: bool,
    /// Number of servers, up to 64; this and the following flags describe separate machines [default: one per replica]
    #[arg(long, value_name = "N", help_heading = "Cluster")]
    nodes: Option<String>,
    /// Cores of each node [default: 8]
    #[arg(long, value_name = "N", help_heading = "Cluster")]
    cores: Option<String>,
    /// Network interface of each node [default: 10Gbit/s]
    #[arg(long, value_name = "RATE", help_heading = "Cluster")]
    nic: Option<String>,
    /// Disk of each node: nvme, ssd, gp3, hdd, or figures such as 125MB/s,3000iops,1ms [default: nvme]
    #[arg(long, help_heading = "Cluster")]
    disk: Option<String>,
    /// Number of zones [default: 1]
    #[arg(long, value_name = "N", help_heading = "Cluster")]
    zones: Option<String>,
    /// Round-trip time between zones [default: 1ms]
    #[arg(long, value_name = "TIME", help_heading = "Cluster")]
    zone_rtt: Option<String>,
}

fn sets_only_a_rate(text: &str) -> bool {
    text.parse::<Override>().is_ok_and(|change| {
        let rate = change.value_of("publishers.*.rate_per_second");
        rate.is_some() && change.value_of("publishers.*").is_none()
    })
}

impl WorkloadArguments {
    /// These flags with the changes of a study.
    pub(super) fn changed(&self, changes: &FlagChanges) -> Self {
        let mut changed = self.clone();
        for (flag, value) in [
            (&mut changed.rate, &changes.rate),
            (&mut changed.duration, &changes.duration),
            (&mut changed.flow, &changes.flow),
            (&mut changed.outstanding_acks, &changes.outstanding_acks),
            (&mut changed.in_flight, &changes.in_flight),
        ] {
            if value.is_some() {
                flag.clone_from(value);
            }
        }
        if changes.rate.is_some() {
            // `--set` wins over the command's own flags, but not over the rate that a study chooses.
            changed.set.retain(|text| !sets_only_a_rate(text));
        }
        changed.set.extend_from_slice(&changes.set);
        changed.parsed_set = OnceLock::new();
        changed.is_variant = true;
        changed
    }

    /// Fails if the flag is given to a command that will not simulate.
    pub(super) fn reject_calibration(&self) -> Result<(), Failure> {
        self.flag("--calibration").map_or(Ok(()), |flag| {
            Err(flag.error(
                "applies to the simulator only; remove it, or use `tune --confirm` for both",
            ))
        })
    }

    /// The inputs of a command that takes several files: those files, or the flags alone.
    pub(super) fn inputs<'a>(
        &self,
        files: &'a [PathBuf],
    ) -> Result<Vec<Option<&'a Path>>, Failure> {
        match files {
            [] if self.options().next().is_none() => Err(Failure::Usage(
                "nothing to run; pass scenario files (<FILE>...), an example (example:quickstart) or \
                 workload flags (--publishers 4 --duration 2s)"
                    .to_owned(),
            )),
            [] => Ok(vec![None]),
            files => Ok(files.iter().map(|file| Some(file.as_path())).collect()),
        }
    }

    /// Loads `file`, or the built-in base, with the flags applied. `servers` is `None` for the simulator.
    pub(super) fn load(
        &self,
        file: Option<&Path>,
        servers: Option<LiveServers>,
    ) -> Result<Spec, Failure> {
        self.load_checked(file, servers, |_| servers)
    }

    /// Loads a scenario for a live run on as many local servers as it needs.
    pub(super) fn load_for_own_servers(&self, file: Option<&Path>) -> Result<Spec, Failure> {
        let needed = |scenario: &Spec| Some(LiveServers::Own(scenario.local_servers()));
        self.load_checked(file, Some(LiveServers::Own(1)), needed)
    }

    /// Loads a scenario for a live run of a command, without what only the model has.
    pub(super) fn load_for_program(
        &self,
        file: Option<&Path>,
        servers: Option<LiveServers>,
    ) -> Result<Spec, Failure> {
        let servers = servers.unwrap_or(LiveServers::Own(1));
        let scenario = self.load_checked(file, Some(servers), |_| None)?;
        let (scenario, removed) = crate::run::without_model_settings(scenario)?;
        if !removed.is_empty() {
            super::print::note(&format!(
                "{}: real servers have their own bugs and latencies, so this run ignores {}",
                scenario.file,
                removed.join(", ")
            ));
        }
        Ok(scenario)
    }

    /// The flags are read as for `servers`, and the result is checked against `actual`.
    fn load_checked(
        &self,
        file: Option<&Path>,
        servers: Option<LiveServers>,
        actual: impl FnOnce(&Spec) -> Option<LiveServers>,
    ) -> Result<Spec, Failure> {
        let checked = self
            .resolve(&Source::open(file)?, servers)
            .and_then(|scenario| {
                if let Some(servers) = actual(&scenario) {
                    scenario.check_live(servers, false)?;
                }
                Ok(scenario)
            });
        checked.map_err(|failure| match failure {
            Failure::Input(error) => self.attribute(error),
            other => other,
        })
    }
}
