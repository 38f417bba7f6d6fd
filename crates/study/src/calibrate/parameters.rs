//! The parameters that are fitted, and the file that stores them.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tidegate_core::machine::Time;
use tidegate_core::units::{BitRate, Bytes, Span};
use tidegate_scenario::{Calibration, Config, Measured, Spec, Uncertainty};

use super::design::{Case, Variant};
use super::measure::{GENERATOR_CPU, Measurements};

/// A scenario key that the fit varies.
#[derive(Clone, Copy)]
pub(super) struct Parameter {
    pub(super) key: &'static str,
    meaning: &'static str,
    /// Whether it can change the outcome of a case.
    pub(super) affects: fn(&Case) -> bool,
}

const ALL: fn(&Case) -> bool = |_| true;
const RAFT: fn(&Case) -> bool = |case| case.replicas > 1;
const FILE: fn(&Case) -> bool = |case| case.variant != Variant::Memory;
const ATOMIC: fn(&Case) -> bool = |case| case.variant == Variant::Atomic;
const LIBRARY: fn(&Case) -> bool = |case| matches!(case.variant, Variant::Atomic | Variant::Async);

const fn parameter(
    key: &'static str,
    meaning: &'static str,
    affects: fn(&Case) -> bool,
) -> Parameter {
    Parameter {
        key,
        meaning,
        affects,
    }
}

const CLIENT_RATIO: &str = "cpu.client_ratio";
pub(super) const CONTENTION: &str = "cpu.contention_cost";

const PARAMETERS: [Parameter; 21] = [
    parameter("cpu.wake_cost", "waking a thread on an idle core", ALL),
    parameter("cpu.socket_cost", "per socket write or read", ALL),
    parameter(
        "cpu.frame_cost",
        "per message or ack, at each end of a socket",
        ALL,
    ),
    parameter(
        "cpu.frame_kibibyte_cost",
        "per KiB, at each end of a socket",
        ALL,
    ),
    parameter(
        CLIENT_RATIO,
        "the publisher's end of a socket, relative to the server's",
        ALL,
    ),
    parameter(
        "cpu.library_cost",
        "per message or ack in async-nats",
        LIBRARY,
    ),
    parameter("cpu.ack_cost", "building an ack", ALL),
    parameter("cpu.entry_cost", "per append entry and replica", RAFT),
    parameter("cpu.write_cost", "per file write", FILE),
    parameter("cpu.write_kibibyte_cost", "per KiB written to a file", FILE),
    parameter("cpu.stage_cost", "staging an atomic message", ATOMIC),
    parameter(
        "cpu.stage_file_cost",
        "per atomic batch staged in a file",
        ATOMIC,
    ),
    parameter("cpu.pause", "mean pause per 12.5 ms at full load", ALL),
    parameter("cpu.variation", "random share of each service time", ALL),
    parameter("server.message_cost", "validating a message", ALL),
    parameter("server.kibibyte_cost", "storing a KiB", ALL),
    parameter("raft.apply_cost", "storing a message", ALL),
    parameter("raft.propose_cost", "proposing a message", RAFT),
    parameter(
        "raft.propose_kibibyte_cost",
        "appending a KiB to the log",
        RAFT,
    ),
    parameter("network.latency", "one way, client to server", ALL),
    parameter("network.route_latency", "one way, between servers", ALL),
];

impl Parameter {
    /// On one host there is no network to fit, and only CPU time separates the ends of a socket.
    pub(super) fn all(measurements: &Measurements) -> Vec<Self> {
        let mut observations = measurements.observations.iter();
        let has_cpu_time = observations.any(|one| GENERATOR_CPU(&one.median()) > 0.0);
        PARAMETERS
            .into_iter()
            .filter(|one| !(one.is_latency() && measurements.hosts.shared))
            .filter(|one| one.key != CLIENT_RATIO || has_cpu_time)
            .collect()
    }

    fn is_latency(self) -> bool {
        self.key.starts_with("network.")
    }

    fn is_share(self) -> bool {
        self.key == "cpu.variation"
    }

    /// Whether it scales with the speed of the processor.
    pub(super) fn is_cost(self) -> bool {
        self.key.ends_with("_cost")
    }

    /// The share by which the fit raises it to measure its effect. Times grow linearly with a cost, which can therefore
    /// be doubled, but not with the variation, which also ends at 1.
    pub(super) fn probe(self) -> f64 {
        if self.is_share() { 0.4 } else { 1.0 }
    }

    /// How far its logarithm is expected to be from the starting value.
    pub(super) fn uncertainty(self) -> f64 {
        if self.is_latency() || ["cpu.write_cost", CLIENT_RATIO].contains(&self.key) {
            3.0
        } else if self.key == "cpu.pause" {
            // A noisy neighbour would otherwise be fitted as pauses, which vanish on hosts with idle cores.
            0.2
        } else {
            1.0
        }
    }

    /// The starting value: nanoseconds, or a share.
    pub(super) fn start(self, reference: &Config, measurements: &Measurements) -> f64 {
        if self.key == "network.latency" {
            return one_way_latency(measurements.fastest_ack.0.as_nanos() as f64);
        }
        // An R3 ack also waits for a round trip between servers.
        if let ("network.route_latency", Some(replicated)) =
            (self.key, measurements.fastest_replicated_ack)
        {
            return one_way_latency((replicated.0 - measurements.fastest_ack.0).as_nanos() as f64);
        }
        let config = json!(reference.with_modelled_defaults());
        let value = self.key.split('.').fold(&config, |table, key| &table[key]);
        // A ratio of 1 is not serialised.
        nanoseconds(value).unwrap_or_else(|| value.as_f64().unwrap_or(1.0).max(0.01))
    }

    /// The key with this value, rounded to three digits and limited to the key's range.
    pub(super) fn with(self, value: f64) -> Entry {
        let value = match self.key {
            _ if self.is_share() => json!(rounded(value.min(1.0))),
            CLIENT_RATIO => json!(rounded(value.clamp(0.01, 10.0))),
            _ => span(value),
        };
        Entry::new(self.key, value, self.meaning)
    }
}

fn nanoseconds(value: &Value) -> Option<f64> {
    let span: Span = value.as_str()?.parse().ok()?;
    Some(span.0.as_nanos().max(1) as f64)
}

fn span(nanoseconds: f64) -> Value {
    let nanos = nanoseconds.min(1e9).round() as u64;
    let unit = 10_u64.pow(nanos.max(100).ilog10() - 2);
    json!(Span(Time::from_nanos((nanos + unit / 2) / unit * unit)))
}

fn rounded(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}

/// Estimates the network's one-way latency from the fastest ack, of which the hosts take up to about 100 µs.
pub(crate) fn one_way_latency(fastest_ack_ns: f64) -> f64 {
    ((fastest_ack_ns - 1e5) / 2.0).max(1e4)
}

/// A line of a calibration file.
#[derive(Clone)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) value: Value,
    meaning: &'static str,
}

impl Entry {
    fn new(key: &str, value: Value, meaning: &'static str) -> Self {
        Self {
            key: key.to_owned(),
            value,
            meaning,
        }
    }
}

/// The keys of the starting calibration that `entries` lack. Costs among them are multiplied by `slowdown`.
pub(super) fn inherited(prior: &Spec, entries: &[Entry], slowdown: f64) -> Vec<Entry> {
    let costs = prior.config.cpu.clone().unwrap_or_default().cluster_costs();
    let defaults = [
        ("cpu.sync_cost", costs.sync),
        ("cpu.tls_socket_cost", costs.tls_socket),
        ("cpu.tls_kibibyte_cost", costs.tls_kibibyte),
        ("cpu.deliver_cost", costs.deliver),
        ("cpu.consumer_ack_cost", costs.consumer_ack),
        ("cpu.consumer_update_cost", costs.consumer_update),
    ];
    let mut keys = BTreeMap::from(defaults.map(|(key, cost)| (key.to_owned(), json!(Span(cost)))));
    keys.extend(prior.calibration().into_iter().flat_map(Calibration::keys));
    let keys = keys.into_iter();
    keys.filter(|(key, _)| entries.iter().all(|entry| entry.key != *key))
        .map(
            |(key, value)| match nanoseconds(&value).filter(|_| key.ends_with("_cost")) {
                Some(cost) => Entry::new(
                    &key,
                    span(cost * slowdown),
                    "not measured; scaled with the other costs",
                ),
                None => Entry::new(&key, value, "not measured"),
            },
        )
        .collect()
}

/// The key that limits a server to `rate` messages per second.
pub(super) fn contention(rate: f64) -> Entry {
    Entry::new(
        CONTENTION,
        span(1e9 / rate),
        "per message, shared by a server's streams",
    )
}

/// The keys that are observed rather than fitted.
pub(super) fn deployment(prior: &Config, measurements: &Measurements, cores: u16) -> Vec<Entry> {
    let entry = Entry::new;
    let rates = measurements
        .observations
        .iter()
        .map(|one| one.median().throughput_per_second * one.case.payload.0 as f64);
    // Disk and network were at least this fast. Any limit that they imposed is part of the costs per KiB, so assuming
    // slower ones than the starting calibration does would only add a delay that nothing measured.
    let bytes = ((4.0 * rates.fold(0.0, f64::max) / 1e9).ceil() as u64).min(100) * 1_000_000_000;
    let disk = prior.disk.clone().unwrap_or_default();
    let network = prior.network.clone().unwrap_or_default();
    let bandwidth = json!(BitRate(network.bandwidth.0.max(8 * bytes)));
    let shared = measurements.hosts.shared;
    let mut entries = vec![
        entry("cpu.cores", json!(cores), "per host"),
        entry(
            "cpu.shared",
            json!(shared),
            "whether servers and publishers run on one host",
        ),
        entry(
            "cpu.servers",
            json!(measurements.servers()),
            "servers that publishers connect to",
        ),
        entry(
            "cpu.client_threads",
            json!(measurements.hosts.client_threads.unwrap_or(1)),
            "threads of the load generator",
        ),
        entry(
            "disk.bytes_per_second",
            json!(Bytes(bytes).max(disk.bytes_per_second)),
            "assumed",
        ),
        entry("network.bandwidth", bandwidth.clone(), "assumed"),
        entry("network.route_bandwidth", bandwidth, "assumed"),
    ];
    if shared {
        entries.extend(
            ["network.latency", "network.route_latency"]
                .map(|key| entry(key, json!("0s"), "loopback")),
        );
    }
    entries
}

/// What the measurements cover. A rescaled calibration keeps the range of the one that it started from.
pub(super) fn measured(
    measurements: &Measurements,
    kept: Option<&Calibration>,
    speed: f64,
) -> Measured {
    let cases = || {
        measurements
            .observations
            .iter()
            .chain(&measurements.scaling)
            .map(|one| one.case)
    };
    let printable = |text: &str, limit| {
        text.chars()
            .filter(|c| !c.is_control())
            .take(limit)
            .collect()
    };
    let mut measured = Measured::default();
    measured.replicas = if measurements.is_clustered() {
        vec![1, 3]
    } else {
        vec![1]
    };
    measured.max_publishers = cases().map(|case| case.publishers).max().unwrap_or(1);
    measured.max_streams = cases().map(Case::streams).max().unwrap_or(1);
    measured.max_payload = cases().map(|case| case.payload).max().unwrap_or(Bytes(1));
    let mut measured = kept.map_or(measured, |kept| kept.measured.clone());
    // A rate that was measured earlier falls with the machine's speed, but only a measurement raises it.
    let earlier = measured.max_server_rate.map_or(0.0, f64::from) * speed.min(1.0);
    let rate = super::scaling::highest_server_rate(measurements).max(earlier);
    measured.max_server_rate = Some(rate.clamp(1.0, 1e9) as u32);
    measured.server_version = printable(&measurements.server_version, 100);
    measured.hardware = printable(&measurements.hosts.description, 300);
    measured.local_servers = measurements.hosts.shared.then(|| measurements.servers());
    measured
}

/// The calibration file. `[measured]` is required and comes last, so a truncated file is rejected.
pub(super) fn file(
    entries: &[Entry],
    uncertainty: &Uncertainty,
    measured: &Measured,
    accuracy: &str,
) -> String {
    let mut text = format!(
        "# Written by `tidegate calibrate`. Use it with --calibration; a scenario's own keys take precedence.\n\
         # On the fitted settings: {accuracy}.\nformat = {}\n",
        Calibration::FORMAT
    );
    // Local servers were started for the fit. Later runs start as many as their scenario needs, in both worlds.
    let is_kept = |entry: &&Entry| entry.key != "cpu.servers" || measured.local_servers.is_none();
    for section in ["cpu", "server", "raft", "disk", "network"] {
        text += &format!("\n[{section}]\n");
        text.extend(entries.iter().filter(is_kept).filter_map(|entry| {
            let key = entry.key.strip_prefix(section)?.strip_prefix('.')?;
            Some(format!(
                "{:<33} # {}\n",
                format!("{key} = {}", entry.value),
                entry.meaning
            ))
        }));
    }
    if !uncertainty.is_empty() {
        text += "\n# Each column holds the factors of another set of costs that fits the measurements.\n[uncertainty]\n";
        for (key, factors) in uncertainty {
            let factors: Vec<_> = factors
                .iter()
                .map(|factor| format!("{factor:.3}"))
                .collect();
            text += &format!("{key:<26} = [{}]\n", factors.join(", "));
        }
    }
    text += "\n[measured]\n";
    for (key, value) in json!(measured).as_object().into_iter().flatten() {
        text += &format!("{key} = {value}\n");
    }
    text
}
