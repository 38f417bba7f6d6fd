//! Translates workload flags into `key=value` overrides, and loads a scenario with them.

use std::path::Path;

use serde_json::{Value, json};

use super::WorkloadArguments;
use crate::cli::source::Source;
use crate::cli::{Failure, files, print};
use tidegate_core::machine::Time;
use tidegate_core::units::{Bytes, Count, Span};
use tidegate_scenario::{
    Arrival, ClientKind, Config, InputError, LiveServers, Publishers, RunsIn, Slo, Spec,
    StreamImport,
};

/// The time that `--duration` leaves for the last batches to commit.
const DRAIN: Time = Time::from_secs(60);
const MAX_TIME_LIMIT: Time = Time::from_secs(744 * 3_600);

impl WorkloadArguments {
    pub(super) fn resolve(
        &self,
        source: &Source<'_>,
        servers: Option<LiveServers>,
    ) -> Result<Spec, Failure> {
        let world = servers.map_or(RunsIn::Sim, |_| RunsIn::Live);
        self.resolve_with(&|overrides| source.load(world, overrides), servers)
    }

    /// Applies the flags to the scenario that `load` gives for a list of overrides.
    pub(in crate::cli) fn resolve_with(
        &self,
        load: &dyn Fn(&[String]) -> Result<Spec, InputError>,
        servers: Option<LiveServers>,
    ) -> Result<Spec, Failure> {
        let mut overrides = self.client_overrides(load);
        overrides.extend(self.direct_overrides()?);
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

    /// Selects the client. A stream allows atomic batches for it, unless the scenario says otherwise.
    fn client_overrides(
        &self,
        load: impl Fn(&[String]) -> Result<Spec, InputError>,
    ) -> Vec<String> {
        let Some(flag) = self.flag("--client") else {
            return Vec::new();
        };
        let client = format!("publishers.*.client={}", Value::from(flag.value));
        let is_atomic = flag.value.trim().to_lowercase().ends_with("atomic");
        if is_atomic && !load(&[]).is_ok_and(|file| file.is_explicit("stream.allow_atomic")) {
            return vec!["stream.allow_atomic=true".to_owned(), client];
        }
        vec![client]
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
        let is_async = |group: &Publishers| group.client == ClientKind::JetstreamAsync;
        let any_async = groups.iter().any(is_async);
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
            if let Some(flag) = self.flag("--in-flight")
                && (is_async(group) || !any_async)
            {
                set(&format!("in_flight={}", flag.integer()?));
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
        if total != requested && !self.is_variant {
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
