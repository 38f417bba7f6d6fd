//! The parameters that are fitted, and the file that stores them.

use serde_json::{Value, json};
use tidegate_core::machine::Time;
use tidegate_core::units::{BitRate, Bytes, Span};
use tidegate_scenario::{Calibration, DiskSettings, NetworkSettings, Settings};

use super::design::{Case, Variant};
use super::measure::Measurements;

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

const PARAMETERS: [Parameter; 20] = [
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
    /// On one host there is no network to fit.
    pub(super) fn all(measurements: &Measurements) -> Vec<Self> {
        PARAMETERS
            .into_iter()
            .filter(|one| !(one.is_latency() && measurements.hosts.shared))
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

    /// How far its logarithm is expected to be from the starting value.
    pub(super) fn uncertainty(self) -> f64 {
        if self.is_latency() || self.key == "cpu.write_cost" {
            3.0
        } else {
            1.0
        }
    }

    /// The starting value: nanoseconds, or a share.
    pub(super) fn start(self, reference: &Settings, measurements: &Measurements) -> f64 {
        if self.key == "network.latency" {
            return (measurements.fastest_ack.0.as_nanos() as f64 / 3.0).max(1e4);
        }
        let settings = json!(reference.with_modelled_defaults());
        let value = self
            .key
            .split('.')
            .fold(&settings, |table, key| &table[key]);
        let span = value.as_str().and_then(|text| text.parse::<Span>().ok());
        span.map_or_else(
            || value.as_f64().unwrap_or(0.0).max(0.01),
            |span| span.0.as_nanos().max(1) as f64,
        )
    }

    /// The key with this value, rounded to three digits and limited to the key's range.
    pub(super) fn with(self, value: f64) -> Entry {
        let value = match self.is_share() {
            true => json!((value.min(1.0) * 1e3).round() / 1e3),
            false => {
                let nanos = value.min(1e9).round() as u64;
                let unit = 10_u64.pow(nanos.max(100).ilog10() - 2);
                json!(Span(Time::from_nanos((nanos + unit / 2) / unit * unit)))
            }
        };
        Entry {
            key: self.key,
            value,
            meaning: self.meaning,
        }
    }
}

/// A line of a calibration file.
#[derive(Clone)]
pub(super) struct Entry {
    pub(super) key: &'static str,
    pub(super) value: Value,
    pub(super) meaning: &'static str,
}

/// The keys that are observed rather than fitted.
pub(super) fn deployment(measurements: &Measurements, cores: u16) -> Vec<Entry> {
    let entry = |key, value, meaning| Entry {
        key,
        value,
        meaning,
    };
    let rates = measurements
        .observations
        .iter()
        .map(|one| one.median().throughput_per_second * one.case.payload.0 as f64);
    // Disk and network were at least this fast. Any limit that they imposed is part of the costs per KiB.
    let bytes = ((4.0 * rates.fold(0.0, f64::max) / 1e9).ceil() as u64).min(100) * 1_000_000_000;
    let bandwidth = json!(BitRate(
        NetworkSettings::default().bandwidth.0.max(8 * bytes)
    ));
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
            json!(if measurements.is_clustered() { 3 } else { 1 }),
            "servers that publishers connect to",
        ),
        entry(
            "cpu.client_threads",
            json!(1),
            "threads of the load generator",
        ),
        entry(
            "disk.bytes_per_second",
            json!(Bytes(bytes).max(DiskSettings::default().bytes_per_second)),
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

/// The calibration file. `[measured]` is required and comes last, so a truncated file is rejected.
pub(super) fn file(entries: &[Entry], measurements: &Measurements, accuracy: &str) -> String {
    let mut text = format!(
        "# Written by `tidegate calibrate`. Use it with --calibration; a scenario's own keys take precedence.\n\
         # On the fitted settings: {accuracy}.\nformat = {}\n",
        Calibration::FORMAT
    );
    for section in ["cpu", "server", "raft", "disk", "network"] {
        text += &format!("\n[{section}]\n");
        text.extend(entries.iter().filter_map(|entry| {
            let key = entry.key.strip_prefix(section)?.strip_prefix('.')?;
            Some(format!(
                "{:<33} # {}\n",
                format!("{key} = {}", entry.value),
                entry.meaning
            ))
        }));
    }
    let most = |of: fn(Case) -> u64| {
        measurements
            .observations
            .iter()
            .map(|one| of(one.case))
            .max()
            .unwrap_or(1)
    };
    let quoted = |text: &str, limit| {
        Value::from(
            text.chars()
                .filter(|c| !c.is_control())
                .take(limit)
                .collect::<String>(),
        )
    };
    text + &format!(
        "\n[measured]\nserver_version = {}\nhardware = {}\nreplicas = {}\nmax_publishers = {}\nmax_streams = {}\nmax_payload = \"{}\"\n",
        quoted(&measurements.server_version, 100),
        quoted(&measurements.hosts.description, 300),
        if measurements.is_clustered() {
            "[1, 3]"
        } else {
            "[1]"
        },
        most(|case| case.publishers.into()),
        most(|case| case.streams().into()),
        Bytes(most(|case| case.payload.0)),
    )
}
