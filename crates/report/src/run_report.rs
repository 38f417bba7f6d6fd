//! The complete result of a run: the released [`RunResult`] and the fields added since.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::LazyLock;

use schemars::{JsonSchema, Schema, schema_for};
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, DeserializeSeed, IntoDeserializer as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};
use tidegate_observe::measure::{Distribution, NodeUsage, StreamLatencies, ThroughputFloor};
use tidegate_scenario::Config;
use tidegate_scenario::facade::{Extensions, Resolved, Setup};

use crate::{RealServer, RunRecord, RunResult, Soak, stored_config};

/// The result of one run, as stored in its file.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "RunResult", deny_unknown_fields)]
#[non_exhaustive]
pub struct RunReport {
    /// The fields that every result has. The report dereferences to them.
    #[serde(flatten)]
    pub result: RunResult,
    /// The fields that only some results have.
    #[serde(flatten)]
    pub details: RunDetails,
}

/// The fields of a result that [`RunResult`] lacks. In JSON they sit beside its fields, and are
/// omitted when empty.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RunDetails {
    /// The scenario's keys that `config` cannot hold, laid out as in the scenario file.
    #[serde(skip_serializing_if = "Extensions::is_empty")]
    pub extensions: Extensions,
    /// Time from a message's intended start until the stream stored it, for the open-loop groups if there are any.
    /// Only simulations have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored_latency_ns: Option<Distribution>,
    /// The simulated cluster in one line. Absent without `[cluster]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hardware: Option<String>,
    /// The utilisation of each simulated node. Absent without `[cluster]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeUsage>,
    /// The slowest second of each interval. Only long runs have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub throughput_floor: Option<ThroughputFloor>,
    /// What a soak test verified, and what drifted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub soak: Option<Soak>,
    /// The nats-server that took the place of the model. Only runs with `--real-server` have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub real_server: Option<RealServer>,
    /// The CPU time of each process. It is not stored.
    #[serde(skip)]
    pub process_cpu: ProcessCpu,
    /// The utilisation of a simulation's serial loops. It is not stored.
    #[doc(hidden)]
    #[serde(skip)]
    pub loops: LoopShares,
}

/// The CPU time of each server, and last of all clients, during a whole run. Empty if it is unknown.
///
/// Result files omit it, so it does not count when reports are compared.
#[derive(Clone, Debug, Default)]
pub struct ProcessCpu(pub Vec<tidegate_core::machine::Time>);

impl PartialEq for ProcessCpu {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The utilisation of the busiest ingest, Raft log and apply loop, which `calibrate` compares with CPU profiles.
///
/// Result files omit it, so it does not count when reports are compared.
#[derive(Clone, Copy, Debug, Default)]
pub struct LoopShares(pub [f64; 3]);

impl PartialEq for LoopShares {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl RunReport {
    /// Combines a result with its details.
    pub const fn new(result: RunResult, details: RunDetails) -> Self {
        Self { result, details }
    }

    /// All keys of the scenario that was run.
    pub fn setup(&self) -> Setup<'_> {
        Setup::new(&self.result.config, &self.details.extensions)
    }

    /// All keys of the scenario that was run, as one tree.
    #[doc(hidden)]
    pub fn full_config(&self) -> Config {
        self.setup().into()
    }

    /// The report of a run of `config`, with the keys that [`RunResult::config`] cannot hold.
    #[doc(hidden)]
    pub fn of(result: RunResult, config: &Config) -> Self {
        let config = stored_config(result.world, config);
        let mut report = Self::from(result);
        report.details.extensions = Resolved::from(&config).extensions;
        report.config_hash = format!("{:016x}", report.setup().config_hash());
        report.name_idle_faults(&config.faults);
        report
    }

    /// The report of a simulation of `config`, checked against its expectations.
    #[doc(hidden)]
    pub fn simulated(record: RunRecord, streams: StreamLatencies, config: &Config) -> Self {
        let is_interrupted = record.partial;
        let mut result = RunResult::before_slo(record, streams.consumers);
        let stored = result.stored_latency(streams.stored_ns);
        if !is_interrupted {
            result.enforce_slo(stored.as_ref());
        }
        let mut report = Self::of(result, config);
        report.details.stored_latency_ns = stored;
        report
    }

    /// Drops the time series and the list of lost ranges; see [`RunResult::without_series`].
    pub fn without_series(mut self) -> Self {
        self.details.throughput_floor = None;
        Self::new(self.result.without_series(), self.details)
    }

    /// Adds the slowest seconds, unless the time series resolves them anyway.
    pub fn set_throughput_floor(&mut self, floor: Option<ThroughputFloor>) {
        self.details.throughput_floor =
            floor.filter(|_| self.result.series.bucket_ns > 1_000_000_000);
    }

    /// The result file, with a trailing newline.
    pub fn to_json(&self) -> String {
        crate::file::to_json(self)
    }
}

impl From<RunResult> for RunReport {
    fn from(result: RunResult) -> Self {
        Self::new(result, RunDetails::default())
    }
}

impl Deref for RunReport {
    type Target = RunResult;

    fn deref(&self) -> &RunResult {
        &self.result
    }
}

impl DerefMut for RunReport {
    fn deref_mut(&mut self) -> &mut RunResult {
        &mut self.result
    }
}

// A derived, flattening implementation would accept unknown fields and lose the line of an error.
impl<'de> Deserialize<'de> for RunReport {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(ReportVisitor)
    }
}

struct ReportVisitor;

impl<'de> Visitor<'de> for ReportVisitor {
    type Value = RunReport;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the result of a run")
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<RunReport, A::Error> {
        let mut details = Map::new();
        let result = RunResult::deserialize(MapAccessDeserializer::new(ResultFields {
            fields,
            is_detail,
            details: &mut details,
        }))?;
        let details = RunDetails::deserialize(details).map_err(de::Error::custom)?;
        Ok(RunReport::new(result, details))
    }
}

impl Serialize for RunResult {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

// Every simulation reports `stored_latency_ns`, and programs that read such results as a `RunResult` must still do so.
impl<'de> Deserialize<'de> for RunResult {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(ResultVisitor)
    }
}

struct ResultVisitor;

impl<'de> Visitor<'de> for ResultVisitor {
    type Value = RunResult;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the result of a run")
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<RunResult, A::Error> {
        RunResult::deserialize(MapAccessDeserializer::new(ResultFields {
            fields,
            is_detail: |key| key == "stored_latency_ns",
            details: &mut Map::new(),
        }))
    }
}

fn is_detail(key: &str) -> bool {
    static DETAILS: LazyLock<Schema> = LazyLock::new(|| schema_for!(RunDetails));
    DETAILS.as_value()["properties"].get(key).is_some()
}

/// Yields the fields of a [`RunResult`], and sets those of [`RunDetails`] aside.
struct ResultFields<'a, A> {
    fields: A,
    is_detail: fn(&str) -> bool,
    details: &'a mut Map<String, Value>,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for ResultFields<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        while let Some(key) = self.fields.next_key::<String>()? {
            if !(self.is_detail)(&key) {
                return seed.deserialize(key.into_deserializer()).map(Some);
            }
            self.details.insert(key, self.fields.next_value()?);
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.fields.next_value_seed(seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::synthetic::{clustered, faulty_result};

    #[test]
    fn empty_details_change_nothing() {
        let result = faulty_result();
        let json = RunReport::from(result.clone()).to_json();
        assert_eq!(json, crate::ResultFile::Run(Box::new(result)).to_json());
    }

    #[test]
    fn details_round_trip_flat() {
        let report = clustered();
        let json: Value = serde_json::from_str(&report.to_json()).unwrap();
        assert_eq!(json["nodes"][0]["cpu"]["limit"], 8.0);
        assert_eq!(json["seed"], report.seed);
        let read = RunReport::deserialize(json).unwrap();
        assert_eq!(read.details, report.details);
        assert_eq!(read.totals, report.totals);
    }

    #[test]
    fn field_names_do_not_collide() {
        let (result, details) = (schema_for!(RunResult), schema_for!(RunDetails));
        for name in details.as_value()["properties"].as_object().unwrap().keys() {
            assert!(
                result.as_value()["properties"].get(name).is_none(),
                "{name}"
            );
        }
    }
}
