//! Workload flags: they describe a run without a scenario file, or override one.
//!
//! Each flag becomes `key=value` overrides, so the scenario's own validation applies to it.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::OnceLock;

use clap::Args;
use serde_json::{Value, json};

use super::source::{self, Source};
use super::{Failure, files, print};
use tidegate_core::machine::Time;
use tidegate_core::units::{Bytes, Count, Span};
use tidegate_report::shell_word;
use tidegate_scenario::{
    Arrival, Config, InputError, LiveServers, Override, Publishers, RunsIn, Slo, Spec,
    StreamImport, redact_override,
};

/// The time that `--duration` leaves for the last batches to commit.
const DRAIN: Time = Time::from_secs(60);
const MAX_TIME_LIMIT: Time = Time::from_secs(744 * 3_600);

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

/// A workload flag that is present.
#[derive(Clone, Copy)]
struct Flag<'a> {
    name: &'static str,
    /// Its name in `nats bench`, if that differs.
    alias: Option<&'static str>,
    /// The scenario keys whose errors it causes.
    keys: &'static [&'static str],
    value: &'a str,
}

impl Flag<'_> {
    /// The flag and its value as typed. clap does not report which alias matched.
    fn label(self) -> String {
        let typed = |alias: &&str| {
            std::env::args_os().any(|word| word.to_string_lossy().split('=').next() == Some(alias))
        };
        format!(
            "{} {}",
            self.alias.filter(typed).unwrap_or(self.name),
            shell_word(self.value)
        )
    }

    fn error(self, message: &str) -> Failure {
        Failure::Usage(format!("{}: {message}", self.label()))
    }

    fn parse<T: FromStr<Err = String>>(self) -> Result<T, Failure> {
        self.value.parse().map_err(|why: String| self.error(&why))
    }

    /// A duration that may also be given in days.
    fn long_span(self) -> Result<Span, Failure> {
        let mut units = ["d", "day", "days"].into_iter();
        let days = units.find_map(|unit| self.value.strip_suffix(unit)?.trim().parse::<f64>().ok());
        match days {
            Some(days) => format!("{}h", days * 24.0)
                .parse()
                .map_err(|why: String| self.error(&why)),
            None => self.parse(),
        }
    }

    fn integer(self) -> Result<u64, Failure> {
        match self.parse::<Count>()?.get() {
            count if count > 1e15 => Err(self.error("the number is too large")),
            count if count >= 1.0 && count.fract() == 0.0 => Ok(count as u64),
            _ => Err(self.error("expected a whole number of at least 1")),
        }
    }
}

impl WorkloadArguments {
    fn flags(&self) -> impl Iterator<Item = Flag<'_>> {
        let all: [(_, _, &'static [&'static str], _); 21] = [
            ("--stream-config", None, &[], &self.stream_config),
            (
                "--publishers",
                Some("--clients"),
                &["count", "publishers"],
                &self.publishers,
            ),
            ("--size", None, &["payload"], &self.size),
            ("--duration", None, &["stop"], &self.duration),
            (
                "--messages",
                Some("--msgs"),
                &["messages", "batches"],
                &self.messages,
            ),
            ("--replicas", None, &["replicas"], &self.replicas),
            ("--streams", None, &["stream.count"], &self.streams),
            ("--nodes", None, &["nodes"], &self.nodes),
            ("--cores", None, &["cores"], &self.cores),
            ("--nic", None, &["nic"], &self.nic),
            ("--disk", None, &["disk"], &self.disk),
            ("--zones", None, &["zones"], &self.zones),
            ("--zone-rtt", None, &["zone_rtt"], &self.zone_rtt),
            ("--storage", None, &["storage"], &self.storage),
            ("--rate", None, &["rate_per_second"], &self.rate),
            ("--flow", Some("--batch"), &["flow"], &self.flow),
            (
                "--outstanding-acks",
                Some("--max-outstanding-acks"),
                &["outstanding_acks"],
                &self.outstanding_acks,
            ),
            ("--calibration", None, &["calibration"], &self.calibration),
            ("--consumers", None, &["consumers"], &self.consumers),
            ("--rtt", None, &["latency", "delay"], &self.rtt),
            ("--slo", None, &["slo"], &self.slo),
        ];
        all.into_iter().filter_map(|(name, alias, keys, value)| {
            let value = value.as_deref()?;
            Some(Flag {
                name,
                alias,
                keys,
                value,
            })
        })
    }

    fn flag(&self, name: &str) -> Option<Flag<'_>> {
        self.flags().find(|flag| flag.name == name)
    }

    /// The last `--set` that sets `key`. A malformed one is reported when the scenario is loaded.
    pub(super) fn override_of(&self, key: &str) -> Option<&Override> {
        let parse = || self.set.iter().map(|text| text.parse()).collect();
        let overrides = self.parsed_set.get_or_init(parse).as_deref().ok()?;
        overrides
            .iter()
            .rev()
            .find(|change| change.value_of(key).is_some())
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

    fn resolve(&self, source: &Source<'_>, servers: Option<LiveServers>) -> Result<Spec, Failure> {
        let world = servers.map_or(RunsIn::Sim, |_| RunsIn::Live);
        let load = |overrides: &[String]| source.load(world, overrides);
        let mut overrides = self.direct_overrides()?;
        let first = [&overrides[..], &self.set].concat();
        let loaded = load(&first);
        let draft = loaded
            .clone()
            .or_else(|error| valid_subset(&first, load).ok_or(error))?;
        if matches!(servers, Some(LiveServers::Own(3..)))
            && self.replicas.is_none()
            && !draft.is_explicit("stream.replicas")
        {
            overrides.push("stream.replicas=3".to_owned());
        }
        self.group_overrides(&draft, &mut overrides)?;
        overrides.extend(self.consumer_override(&draft)?);
        self.length_overrides(&draft.config, &mut overrides)?;
        let latency = self.one_way_latency(servers)?;
        if let (Some(latency), None) = (latency, servers) {
            overrides.push(format!("network.latency={latency}"));
        }
        overrides.extend_from_slice(&self.set);
        let mut scenario = if overrides == first {
            loaded
        } else {
            load(&overrides)
        }?;
        if let Some(delay) = latency.filter(|delay| servers.is_some() && delay.0 > Time::ZERO) {
            if let (Some(flag), None) = (self.flag("--rtt"), scenario.config.warm_up.known()) {
                return Err(
                    flag.error("needs a fixed warm-up on local servers; add --set warm_up=2s")
                );
            }
            scenario.apply_set(&[proxy_delay(&scenario.document()?, delay)])?;
        }
        Ok(scenario)
    }

    fn stream_overrides(&self) -> Result<Vec<String>, Failure> {
        let Some(flag) = self.flag("--stream-config") else {
            return Ok(Vec::new());
        };
        let imported = self.imported.get_or_init(|| {
            let text = match flag.value {
                "-" => files::read_text(std::io::stdin(), 16)?,
                path => files::read_file(Path::new(path), 16)?,
            };
            let mut import = StreamImport::parse(&text)?;
            if self.copies_whole_stream {
                import.overrides.extend(passive_stream_settings(&text));
            }
            if !import.omitted.is_empty() {
                let omitted = Value::from(import.omitted.clone());
                import.overrides.push(format!("stream.omitted={omitted}"));
            }
            for setting in import.omitted {
                print::note(&format!(
                    "{}: \"{setting}\" is not copied, so that a new stream stays isolated",
                    flag.label()
                ));
            }
            Ok(import.overrides)
        });
        imported.clone().map_err(|why| flag.error(&why))
    }

    fn consumer_override(&self, draft: &Spec) -> Result<Option<String>, Failure> {
        let Some(flag) = self.flag("--consumers") else {
            return Ok(None);
        };
        let count = flag.integer()?;
        match draft.config.consumers.len() {
            groups @ 2.. => Err(flag.error(&format!(
                "the scenario has {groups} consumer groups; use --set consumers.0.count=N"
            ))),
            _ if draft.says("consumers") => Ok(Some(format!("consumers.0.count={count}"))),
            _ => Ok(Some(format!("consumers=[{{ count = {count} }}]"))),
        }
    }

    /// The overrides that do not depend on the scenario.
    fn direct_overrides(&self) -> Result<Vec<String>, Failure> {
        let mut overrides = self.stream_overrides()?;
        for flag in self.flags() {
            overrides.push(match flag.name {
                "--publishers" => format!("publishers.*.count={}", flag.integer()?),
                "--calibration" => format!("calibration={}", Value::from(flag.value)),
                "--size" => format!("publishers.*.payload={}", flag.parse::<Bytes>()?),
                "--duration" => format!("publishers.*.stop={}", flag.long_span()?),
                "--replicas" => format!("stream.replicas={}", Value::from(flag.value)),
                "--streams" => format!("stream.count={}", flag.integer()?),
                "--nodes" | "--cores" | "--nic" | "--disk" | "--zones" | "--zone-rtt" => {
                    format!("cluster.{}={}", flag.keys[0], Value::from(flag.value))
                }
                "--storage" => format!("stream.storage={}", Value::from(flag.value)),
                "--slo" => format!(
                    "expect.slo={}",
                    Value::from(flag.parse::<Slo>()?.to_string())
                ),
                _ => continue,
            });
        }
        Ok(overrides)
    }

    /// The rate and flow control of each publisher group.
    fn group_overrides(&self, scenario: &Spec, overrides: &mut Vec<String>) -> Result<(), Failure> {
        let draft = &scenario.config;
        let groups = &draft.publishers;
        if let (Some(flag), count @ 2..) = (self.flag("--publishers"), groups.len()) {
            return Err(flag.error(&format!(
                "the scenario has {count} publisher groups; use --set publishers.0.count=N for one \
                 group, or --set 'publishers.*.count=N' for each"
            )));
        }
        let any_fast = groups.iter().any(|group| group.client.is_fast_ingest());
        for (index, group) in groups.iter().enumerate() {
            let mut set = |change: &str| overrides.push(format!("publishers.{index}.{change}"));
            if let Some(flag) = self.flag("--rate") {
                let rate = flag.parse::<Count>()?.get() / draft.publisher_count() as f64;
                set(&format!("rate_per_second={rate:?}"));
                let arrival = self.arrival_with_rate(index, group);
                if group.arrival == Arrival::Closed {
                    set(&format!("arrival={}", json!(arrival)));
                }
                // Format 1 keeps its traces.
                if arrival == Arrival::Constant && group.spread.is_none() && draft.format >= 2 {
                    set("spread=true");
                }
                if !group.rates.is_empty() {
                    set("rates=[]");
                }
            }
            // If no group has flow control, validation rejects these flags.
            if group.client.is_fast_ingest() || !any_fast {
                if let Some(flag) = self.flag("--flow") {
                    set(&format!("flow={}", flag.integer()?));
                }
                if let Some(flag) = self.flag("--outstanding-acks") {
                    set(&format!("outstanding_acks={}", flag.integer()?));
                }
            }
        }
        Ok(())
    }

    /// The arrivals that a group has once `--rate` and `--set` are applied.
    fn arrival_with_rate(&self, index: usize, group: &Publishers) -> Arrival {
        let key = format!("publishers.{index}.arrival");
        let stated = self.override_of(&key).and_then(|change| change.get(&key));
        let is_spread_stated = group.spread.is_some()
            || self
                .override_of(&format!("publishers.{index}.spread"))
                .is_some();
        match stated.unwrap_or(group.arrival) {
            Arrival::Closed if self.rate_is_poisson && !is_spread_stated => Arrival::Poisson,
            Arrival::Closed => Arrival::Constant,
            arrival => arrival,
        }
    }

    /// Lets `--duration` or `--messages` end the run, whichever is reached first.
    fn length_overrides(&self, draft: &Config, overrides: &mut Vec<String>) -> Result<(), Failure> {
        if let Some(flag) = self.flag("--duration") {
            let limit = Span((flag.long_span()?.0 + DRAIN).min(MAX_TIME_LIMIT));
            if limit > draft.time_limit {
                overrides.push(format!("time_limit={limit}"));
            }
            for (index, group) in draft.publishers.iter().enumerate() {
                if group.batches != 0 && self.messages.is_none() {
                    overrides.push(format!("publishers.{index}.batches=0"));
                }
            }
        }
        let Some(flag) = self.flag("--messages") else {
            return Ok(());
        };
        let requested = flag.integer()?;
        let share = requested.div_ceil(draft.publisher_count());
        let mut total = 0;
        for (index, group) in draft.publishers.iter().enumerate() {
            // Atomic batches have a size limit, so they keep their size.
            let messages = if group.client.is_atomic() {
                share.min(group.messages.into())
            } else {
                share
            };
            let batches = share.div_ceil(messages);
            overrides.push(format!("publishers.{index}.messages={messages}"));
            overrides.push(format!("publishers.{index}.batches={batches}"));
            total += messages * batches * u64::from(group.count);
        }
        if total != requested {
            print::note(&format!(
                "{}: rounded up to {total} to divide equally among the publishers",
                flag.label()
            ));
        }
        Ok(())
    }

    fn one_way_latency(&self, servers: Option<LiveServers>) -> Result<Option<Span>, Failure> {
        match self.flag("--rtt") {
            Some(flag) if servers == Some(LiveServers::Given) => Err(flag.error(
                "cannot add latency to existing servers; remove the flag to measure the real network, \
                 or use --local",
            )),
            Some(flag) => Ok(Some(Span(Time::from_nanos(flag.parse::<Span>()?.0.as_nanos() / 2)))),
            None => Ok(None),
        }
    }

    /// Makes an error name the flag that the user typed, instead of the override generated for it.
    pub(super) fn attribute(&self, mut error: InputError) -> Failure {
        let Some((file, cited)) = error.file.split_once("--set ") else {
            return error.into();
        };
        if self.flags().next().is_some() && !self.set.iter().any(|set| set == cited) {
            let key = error.key.as_deref().and_then(|key| key.rsplit('.').next());
            let key = match error.key.as_deref() {
                Some("consumers[0].count") => Some("consumers"),
                Some("stream.count") => Some("stream.count"),
                _ => key,
            };
            // If --set names the key too, either may be at fault.
            let is_set = error
                .key
                .as_deref()
                .and_then(|key| self.override_of(key))
                .is_some();
            let key = key.filter(|_| !is_set);
            let flag = self
                .flags()
                .find(|flag| key.is_some_and(|key| flag.keys.contains(&key)));
            error.file = flag.map_or_else(
                || format!("{file}{}", self.replay(None).trim_start()),
                Flag::label,
            );
        }
        error.into()
    }

    /// The name and value of each flag that is present, including `--set`.
    pub(super) fn options(&self) -> impl Iterator<Item = (&str, &str)> {
        let flags = self.flags().map(|flag| (flag.name, flag.value));
        flags.chain(self.set.iter().map(|set| ("--set", set.as_str())))
    }

    /// What distinguishes this run from the unmodified file, for naming its result folder.
    pub(super) fn changes(&self) -> Vec<String> {
        let flags = self
            .flags()
            .map(|flag| format!("{}={}", flag.name, flag.value));
        flags
            .chain(self.set.iter().map(|set| redact_override(set)))
            .collect()
    }

    /// The file and the flags as shell words, each after a space.
    pub(super) fn replay(&self, file: Option<&Path>) -> String {
        let options = self
            .options()
            .flat_map(|option| self.repeatable(option))
            .map(|(name, value)| format!(" {name} {}", shell_word(&redact_override(value))));
        source::replay(file) + &options.collect::<String>()
    }

    /// A pipe cannot be read again, so a stream configuration from one becomes the overrides that it gave.
    fn repeatable<'a>(&'a self, option: (&'a str, &'a str)) -> Vec<(&'a str, &'a str)> {
        let is_piped = |path: &str| path == "-" || !Path::new(path).is_file();
        // `--set` takes precedence over these flags, but the configuration did not.
        let is_overridden = |change: &str| {
            change.parse().is_ok_and(|change: Override| {
                (self.replicas.is_some() && change.value_of("stream.replicas").is_some())
                    || (self.storage.is_some() && change.value_of("stream.storage").is_some())
            })
        };
        match (option, self.imported.get()) {
            (("--stream-config", path), Some(Ok(changes))) if is_piped(path) => {
                let kept = changes.iter().filter(|change| !is_overridden(change));
                kept.map(|change| ("--set", change.as_str())).collect()
            }
            _ => vec![option],
        }
    }

    /// The start of a `sim` or `live` command that reproduces a run.
    pub(super) fn command(&self, name: &str, file: Option<&Path>, seed: u64) -> String {
        format!(
            "tidegate {name}{} --seed {seed}{}",
            source::replay(file),
            self.replay(None)
        )
    }
}

/// The scenario without the overrides that are not valid yet. Totals depend on the scenario, which may in
/// turn depend on them: `--set publishers.0.arrival=poisson` is valid only once `--rate` is applied.
fn valid_subset(
    overrides: &[String],
    load: impl Fn(&[String]) -> Result<Spec, InputError>,
) -> Option<Spec> {
    let mut kept = Vec::new();
    for change in overrides {
        kept.push(change.clone());
        if load(&kept).is_err() {
            kept.pop();
        }
    }
    load(&kept).ok()
}

/// An override that appends a permanent delay on all client connections to the scenario's faults.
fn proxy_delay(document: &Value, delay: Span) -> String {
    let faults = document["faults"].as_array().into_iter().flatten();
    let existing: String = faults.map(|fault| inline_toml(fault) + ", ").collect();
    format!(r#"faults=[{existing}{{ action = "slow", from = "0s", delay = "{delay}" }}]"#)
}

fn inline_toml(value: &Value) -> String {
    let Value::Object(table) = value else {
        return value.to_string();
    };
    let present = table.iter().filter(|(_, value)| !value.is_null());
    let entries: Vec<_> = present
        .map(|(key, value)| format!("{key} = {}", inline_toml(value)))
        .collect();
    format!("{{ {} }}", entries.join(", "))
}

/// The overrides for the settings of a stream that [`StreamImport`] drops because they do not affect a run.
fn passive_stream_settings(text: &str) -> Vec<String> {
    let document: Value =
        serde_json::from_str(text.trim_start_matches('\u{feff}')).unwrap_or_default();
    let config = document.get("config").unwrap_or(&document);
    let mut overrides = Vec::new();
    for setting in ["description", "metadata", "allow_direct", "mirror_direct"] {
        let mut value = config[setting].clone();
        if let Some(metadata) = value.as_object_mut() {
            // The server writes these itself.
            metadata.retain(|key, _| !key.starts_with("_nats."));
        }
        if !StreamImport::is_equivalent(&value, &json!(false)) {
            let value = StreamImport::toml_value(setting, &value);
            overrides.push(format!("stream.extra.{setting}={value}"));
        }
    }
    overrides
}
