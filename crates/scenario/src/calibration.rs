//! Calibration files: measured defaults for the simulated environment, and the range in which they hold.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::error::{InputError, Problem};
use super::path::KeyPath;
use super::read::{parse_toml, read_text};
use super::schema::{SIMULATOR_SECTIONS, without_null};
use super::shown::shown_file;
use super::{
    Config, CpuSettings, DiskSettings, NetworkSettings, RaftSettings, ServerSettings, Spec,
    SyncPolicy,
};
use tidegate_core::machine::Time;
use tidegate_core::units::{Bytes, Span};

/// The value of `calibration` that selects the built-in calibration.
const REFERENCE: &str = "reference";
/// The value that selects fixed costs, unlimited cores and no variance.
const NONE: &str = "none";

/// The most alternatives in a file. Each costs a simulation.
const MAX_ALTERNATIVES: usize = 32;

/// For each fitted key, such as `cpu.ack_cost`, its factor in each alternative set of costs that fits the measurements.
pub type Uncertainty = BTreeMap<String, Vec<f64>>;

/// The layout of a file, without `[uncertainty]`. Its tables are those of a scenario.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct Layout {
    #[schemars(range(min = 1, max = 2))]
    format: u32,
    measured: Measured,
    cpu: CpuSettings,
    server: Option<ServerSettings>,
    raft: Option<RaftSettings>,
    disk: Option<DiskSettings>,
    network: Option<NetworkSettings>,
}

/// What a calibration was measured on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[non_exhaustive]
pub struct Measured {
    /// The nats-server version.
    #[schemars(length(min = 0, max = 100))]
    pub server_version: String,
    /// A description of the hosts.
    #[schemars(length(min = 0, max = 300))]
    pub hardware: String,
    /// The replica counts.
    #[schemars(length(min = 1, max = 5), inner(range(min = 1, max = 5)))]
    pub replicas: Vec<u8>,
    /// The most publishers.
    #[schemars(range(min = 1, max = 100_000))]
    pub max_publishers: u32,
    /// The largest payload.
    #[schemars(extend("x-minimum" = "1B", "x-maximum" = "64MiB"))]
    pub max_payload: Bytes,
    /// The most streams.
    #[schemars(range(min = 1, max = 1_000))]
    pub max_streams: u32,
    /// The number of servers, if they ran on the load generator's host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 64))]
    pub local_servers: Option<u8>,
    /// The most messages per second that one server stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub max_server_rate: Option<u32>,
}

/// A loaded calibration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Calibration {
    /// The file as given by the user, or `reference`.
    pub name: String,
    /// What it was measured on.
    pub measured: Measured,
    tables: Value,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    uncertainty: Uncertainty,
}

// Factors are checked to be finite.
impl Eq for Calibration {}

impl Calibration {
    /// The version of the file format.
    pub const FORMAT: u32 = 2;

    /// The built-in calibration. It describes a machine, so the deployment that was measured on it is left out.
    fn reference() -> Result<Arc<Self>, InputError> {
        static LOADED: LazyLock<Result<Arc<Calibration>, InputError>> = LazyLock::new(|| {
            let mut reference = Calibration::parse(REFERENCE, include_str!("reference.toml"))?;
            reference.tables["network"].take();
            reference.tables["cpu"]["servers"].take();
            Ok(Arc::new(reference))
        });
        LOADED.clone()
    }

    fn parse(name: &str, text: &str) -> Result<Self, InputError> {
        let (mut tables, lines) = parse_toml(name, text)?;
        let locate = |problem: Problem| {
            let line = lines.of(&problem.path);
            problem.into_error(name, line)
        };
        let factors = tables
            .as_object_mut()
            .and_then(|tables| tables.remove("uncertainty"));
        let measured = check(&mut tables).map_err(locate)?;
        let uncertainty = factors.map(|factors| read_uncertainty(&factors, &tables));
        Ok(Self {
            name: name.to_owned(),
            measured,
            uncertainty: uncertainty.transpose().map_err(locate)?.unwrap_or_default(),
            tables,
        })
    }

    /// Loads the calibration called `name`. A file is relative to `folder`, and is not read without one.
    pub(super) fn load(name: &str, folder: Option<&Path>) -> Result<Option<Arc<Self>>, InputError> {
        let path = match (name, folder) {
            (REFERENCE, _) => return Self::reference().map(Some),
            (NONE, _) | (_, None) => return Ok(None),
            (_, Some(folder)) => folder.join(name).to_string_lossy().into_owned(),
        };
        let text = read_text(&path).map_err(|mut error| {
            error.message +=
                "; expected a file from `tidegate calibrate`, \"reference\" or \"none\"";
            error
        })?;
        let mut calibration = Self::parse(&shown_file(&path), &text)?;
        Self::reference()?.fill(&mut calibration.tables);
        name.clone_into(&mut calibration.name);
        Ok(Some(Arc::new(calibration)))
    }

    /// The calibration that a document selects. Format 1 has none by default, unless it has several streams
    /// or a cluster, which need hardware.
    pub(super) fn selected(written: &Value) -> Option<&str> {
        let by_default = written["format"] != 1
            || written["stream"]["count"].as_u64() > Some(1)
            || written["cluster"].is_object();
        written["calibration"]
            .as_str()
            .or_else(|| by_default.then_some(REFERENCE))
    }

    /// Supplies the keys that a valid document omits.
    pub(super) fn fill(&self, document: &mut Value) {
        for section in SIMULATOR_SECTIONS {
            for (key, value) in self.tables[section].as_object().into_iter().flatten() {
                if document[section][key].is_null() && !value.is_null() {
                    document[section][key] = value.clone();
                }
            }
        }
    }

    /// Every key that it supplies, as a dotted path with its value.
    pub fn keys(&self) -> Vec<(String, Value)> {
        let mut document = serde_json::json!({});
        self.fill(&mut document);
        let tables = document.as_object().into_iter().flatten();
        tables
            .flat_map(|(section, table)| {
                let keys = table.as_object().into_iter().flatten();
                keys.map(move |(key, value)| (format!("{section}.{key}"), value.clone()))
            })
            .collect()
    }

    /// What its measurements leave open. Empty if the file does not say.
    pub const fn uncertainty(&self) -> &Uncertainty {
        &self.uncertainty
    }

    /// Whether this is the built-in calibration.
    pub fn is_reference(&self) -> bool {
        self.name == REFERENCE
    }

    /// Its name and origin, for reports.
    pub fn describe(&self) -> String {
        let Measured {
            server_version,
            hardware,
            ..
        } = &self.measured;
        format!(
            "calibration {} (nats-server {server_version}; {hardware})",
            shown_file(&self.name)
        )
    }
}

fn check(tables: &mut Value) -> Result<Measured, Problem> {
    let root = KeyPath::root();
    if !tables["publishers"].is_null() || (tables["measured"].is_null() && tables["cpu"].is_null())
    {
        return Err(Problem::new(
            root,
            "is not a calibration; create one with `tidegate calibrate`",
        ));
    }
    if let Some(format) = tables["format"]
        .as_u64()
        .filter(|format| *format > Calibration::FORMAT.into())
    {
        let message =
            format!("{format} is newer than this tidegate reads; upgrade it, or calibrate again");
        return Err(Problem::new(root.key("format"), message));
    }
    let mut schema = schemars::schema_for!(Layout).to_value();
    without_null(&mut schema);
    crate::read::spelling::normalize(tables);
    crate::check::shape::walk(tables, &schema, &schema, &root)?;
    Measured::deserialize(&tables["measured"])
        .map_err(|error| Problem::new(root.key("measured"), error.to_string()))
}

/// Reads `[uncertainty]`. Each key must have a value in `tables`, and all must have as many factors.
fn read_uncertainty(factors: &Value, tables: &Value) -> Result<Uncertainty, Problem> {
    let root = KeyPath::root().key("uncertainty");
    let sections = BTreeMap::<String, Uncertainty>::deserialize(factors).map_err(|_| {
        Problem::new(
            root.clone(),
            "expected lists of factors, such as cpu.ack_cost = [0.8, 1.2]",
        )
    })?;
    let mut uncertainty = Uncertainty::new();
    for (section, keys) in sections {
        for (key, factors) in keys {
            let count = uncertainty.values().next().map_or(factors.len(), Vec::len);
            let problem = if scaled(&key, &tables[&section][&key], 1.0).is_none() {
                "is not a cost or a latency of this file; remove it".to_owned()
            } else if factors.len() != count || count > MAX_ALTERNATIVES {
                format!("needs as many factors as the other keys, and at most {MAX_ALTERNATIVES}")
            } else if !factors
                .iter()
                .all(|factor| (0.001..=1_000.0).contains(factor))
            {
                "has a factor out of range; expected 0.001 to 1000".to_owned()
            } else {
                uncertainty.insert(format!("{section}.{key}"), factors);
                continue;
            };
            return Err(Problem::new(root.key(&section).key(&key), problem));
        }
    }
    Ok(uncertainty)
}

/// The value of a fitted key times `factor`, within the key's range.
fn scaled(key: &str, value: &Value, factor: f64) -> Option<Value> {
    Some(match key {
        "variation" => (value.as_f64()? * factor).min(1.0).into(),
        "client_ratio" => (value.as_f64()? * factor).clamp(0.01, 10.0).into(),
        _ => {
            let span: Span = value.as_str()?.parse().ok()?;
            let nanos = (span.0.as_nanos() as f64 * factor).min(1e9);
            Span(Time::from_nanos(nanos as u64)).to_string().into()
        }
    })
}

impl Config {
    /// Names the settings that lie outside the range that `calibration` measured, if any do.
    pub fn extrapolation(&self, calibration: &Calibration) -> Option<String> {
        let Measured {
            replicas,
            max_publishers,
            max_payload,
            max_streams,
            ..
        } = &calibration.measured;
        let (stream, publishers) = (&self.stream, self.publisher_count());
        let payload = self
            .publishers
            .iter()
            .map(super::Publishers::largest_payload)
            .max()?;
        let (cpu, own) = (self.cpu.as_ref()?, &calibration.tables["cpu"]);
        let syncs = self
            .disk
            .as_ref()
            .is_some_and(|disk| disk.sync == SyncPolicy::Always);
        let outside = [
            (!replicas.contains(&stream.replicas))
                .then(|| format!("R{} (not measured)", stream.replicas)),
            (publishers > u64::from(*max_publishers))
                .then(|| format!("{publishers} publishers (measured up to {max_publishers})")),
            (payload > *max_payload)
                .then(|| format!("{payload} payloads (measured up to {max_payload})")),
            (stream.count > *max_streams)
                .then(|| format!("{} streams (measured up to {max_streams})", stream.count)),
            (own["cores"] != cpu.cores || own["shared"] != cpu.shared)
                .then(|| "other hosts than those measured".to_owned()),
            (syncs && calibration.tables["disk"]["sync_latency"].is_null())
                .then(|| "synced writes (not measured)".to_owned()),
        ];
        let outside: Vec<String> = outside.into_iter().flatten().collect();
        (!outside.is_empty()).then(|| format!("timing is extrapolated to {}", outside.join(", ")))
    }
}

impl Spec {
    /// This scenario with each alternative set of costs of its calibration. Its own keys are left as they are.
    ///
    /// # Errors
    /// An alternative makes the scenario invalid.
    pub fn calibration_alternatives(&self) -> Result<Vec<Self>, InputError> {
        let Some(calibration) = self.calibration() else {
            return Ok(Vec::new());
        };
        let count = calibration.uncertainty.values().next().map_or(0, Vec::len);
        let alternative = |index: usize| {
            let open = calibration
                .uncertainty
                .iter()
                .filter(|(path, _)| !self.is_explicit(path));
            let keys = open.filter_map(|(path, factors)| {
                let (section, key) = path.split_once('.')?;
                let value = scaled(key, &calibration.tables[section][key], *factors.get(index)?)?;
                Some(format!("{path}={value}"))
            });
            let mut scenario = self.clone();
            scenario.apply_set(&keys.collect::<Vec<_>>())?;
            Ok(scenario)
        };
        (0..count).map(alternative).collect()
    }

    /// The calibration of a scenario that is loaded for the simulator.
    pub fn calibration(&self) -> Option<&Calibration> {
        self.draft.calibration.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LiveServers, RunsIn};

    const FILE: &str = include_str!("reference.toml");

    /// The reference with other factors.
    fn with_uncertainty(factors: &str) -> String {
        let (costs, _) = FILE.split_once("[uncertainty]").unwrap();
        let (_, measured) = FILE.split_once("[measured]").unwrap();
        format!("{costs}[uncertainty]\n{factors}\n[measured]{measured}")
    }

    fn scenario(top: &str) -> Spec {
        Spec::parse("s.toml", &format!("{top}\n[[publishers]]")).unwrap()
    }

    #[test]
    fn the_reference_is_the_default_from_format_2() {
        for (top, calibrated) in [
            ("", true),
            ("calibration = 'none'", false),
            ("format = 1", false),
            ("format = 1\ncalibration = 'reference'", true),
        ] {
            assert_eq!(scenario(top).config.cpu.is_some(), calibrated, "{top}");
        }
    }

    #[test]
    fn explicit_keys_override_the_calibration() {
        let (plain, changed) = (scenario("").config, scenario("cpu.cores = 9").config);
        assert_eq!(
            changed.cpu,
            Some(CpuSettings {
                cores: 9,
                ..plain.cpu.unwrap()
            })
        );
    }

    #[test]
    fn live_runs_are_not_calibrated() {
        let simulated = scenario("");
        assert_eq!(
            simulated.check_live(LiveServers::Given, true),
            Ok(Vec::new())
        );
        let live = simulated.for_world(RunsIn::Live).unwrap();
        assert_eq!((&live.config.cpu, &live.config.server), (&None, &None));
        assert_eq!(
            live.for_world(RunsIn::Sim).unwrap().config,
            simulated.config
        );
    }

    #[test]
    fn alternatives_keep_explicit_keys() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let factors = "cpu.ack_cost = [2, 3]\ncpu.entry_cost = [2, 3]";
        std::fs::write(&file, with_uncertainty(factors)).unwrap();
        let path = file.path().display();
        let text = format!("calibration = '{path}'\ncpu.ack_cost = '1us'\n[[publishers]]");
        let base = Spec::load_text("s.toml", &text, RunsIn::Sim, &[]).unwrap();
        let alternatives = base.calibration_alternatives().unwrap();
        assert_eq!(alternatives.len(), 2);
        for alternative in alternatives {
            let (cpu, own) = (
                alternative.config.cpu.unwrap(),
                base.config.cpu.as_ref().unwrap(),
            );
            assert_eq!(cpu.ack_cost, own.ack_cost);
            assert_ne!(cpu.entry_cost, own.entry_cost);
        }
    }

    #[test]
    fn rejects_invalid_uncertainty() {
        for (factors, expected) in [
            ("cpu.ack_cost = 2", "uncertainty: expected lists"),
            ("cpu.cores = [2]", "uncertainty.cpu.cores: is not a cost"),
            (
                "cpu.ack_cost = [1, 2]\ncpu.pause = [1]",
                "uncertainty.cpu.pause: needs as many",
            ),
            ("cpu.ack_cost = [0]", "out of range"),
        ] {
            let text = with_uncertainty(factors);
            let error = Calibration::parse("c.toml", &text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn an_error_names_the_line_and_key() {
        let error = Calibration::parse("c.toml", "format = 1\n[cpu]\nack_cost = 5").unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("c.toml:3: cpu.ack_cost: 5 needs a unit"),
            "{error}"
        );
    }

    #[test]
    fn a_damaged_file_is_rejected_or_yields_valid_settings() {
        let mut outcomes = [0, 0];
        for seed in 0..300_u64 {
            let random = xxhash_rust::xxh3::xxh3_64(&seed.to_le_bytes()) as usize;
            let mut bytes = FILE.as_bytes().to_vec();
            bytes[random % FILE.len()] = b"09-.\"[]=#\n x"[(random >> 16) % 12];
            let parsed = Calibration::parse("c.toml", &String::from_utf8_lossy(&bytes));
            outcomes[usize::from(parsed.is_ok())] += 1;
            if let Ok(calibration) = parsed {
                let mut document = serde_json::json!({ "publishers": [{}] });
                calibration.fill(&mut document);
                assert!(Config::deserialize(&document).is_ok(), "seed {seed}");
            }
        }
        assert!(outcomes.iter().all(|count| *count > 0));
    }
}
