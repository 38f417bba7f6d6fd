//! Keys that are lowered to other settings when a file is read, so that no run has to know them.

use std::sync::LazyLock;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::format::{LONGEST_LOAD, scheduled_end};
use crate::check::{Checked, refuse};
use crate::error::Problem;
use crate::path::KeyPath;
use crate::{ClusterSettings, Config, Fault, FaultAction};
use tidegate_core::machine::Time;
use tidegate_core::units::Span;

/// The keys of a [`FaultShorthand`], with their schemas.
static FAULT_KEYS: LazyLock<Map<String, Value>> = LazyLock::new(|| {
    let schema = schemars::schema_for!(FaultShorthand);
    let keys = schema.as_value()["properties"].as_object();
    keys.cloned().unwrap_or_default()
});

/// The limit of `faults` in the schema.
const MAX_FAULTS: usize = 1_000;

/// The shorthand keys of a file, in its layout.
#[derive(Default)]
pub(crate) struct Shorthands {
    faults: Vec<FaultShorthand>,
}

#[derive(Deserialize, JsonSchema)]
struct FaultShorthand {
    /// Repeats the fault at this interval. It must be longer than the fault.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "720h"))]
    every: Option<Span>,
    /// Number of occurrences, including the first. Default: until the publishers stop.
    #[schemars(range(min = 1, max = 1_000))]
    times: Option<u16>,
    /// Makes the intervals random, with `every` as their mean. Default: `false`.
    random: Option<bool>,
    /// Target node of a cluster, and so every stream on it. It must be below `nodes`.
    #[schemars(range(min = 0, max = 63))]
    node: Option<u8>,
    /// Targets every node in this zone of a cluster. It must be below `zones`.
    #[schemars(range(min = 0, max = 63))]
    zone: Option<u8>,
}

impl Shorthands {
    /// Adds these keys to the schema of a file.
    pub(crate) fn extend(schema: &mut Value) {
        for (key, definition) in FAULT_KEYS.iter() {
            schema["$defs"]["Fault"]["properties"][key] = definition.clone();
        }
    }

    /// Removes these keys from a document.
    pub(crate) fn take(document: &mut Value) -> Result<Self, serde_json::Error> {
        let faults = document.get_mut("faults").and_then(Value::as_array_mut);
        let mut shorthands = Self::default();
        for fault in faults.into_iter().flatten() {
            shorthands
                .faults
                .push(FaultShorthand::deserialize(&*fault)?);
            if let Some(keys) = fault.as_object_mut() {
                keys.retain(|key, _| !FAULT_KEYS.contains_key(key));
            }
        }
        Ok(shorthands)
    }

    /// Replaces each fault that has shorthand keys by plain ones. Those must be valid apart from their target.
    ///
    /// Copies go to the end of the list, so that the index in an error message is still that of the file.
    pub(crate) fn lower(&self, config: &mut Config) -> Checked {
        for (index, shorthand) in self.faults.iter().enumerate() {
            let path = KeyPath::root().key("faults").index(index);
            let fault = config.faults[index].clone();
            let servers = shorthand.servers(&fault, config.cluster.as_ref(), &path)?;
            let offsets = shorthand.offsets(&fault, index, config, &path)?;
            let total = config.faults.len() + servers.len() * offsets.len() - 1;
            if total > MAX_FAULTS {
                let (key, fix) = match shorthand.every {
                    Some(_) => ("every", "use a longer interval or fewer times"),
                    None => ("zone", "remove some"),
                };
                let message = format!("gives more than {MAX_FAULTS} faults in all; {fix}");
                return refuse(path.key(key), message);
            }
            let mut plain = offsets.iter().flat_map(|&offset| {
                let shifted = shifted(&fault, offset);
                let servers = servers.iter();
                servers.map(move |&server| Fault {
                    server,
                    ..shifted.clone()
                })
            });
            config.faults[index] = plain.next().unwrap_or_else(|| fault.clone());
            config.faults.extend(plain);
        }
        Ok(())
    }
}

fn shifted(fault: &Fault, offset: Time) -> Fault {
    if offset == Time::ZERO {
        return fault.clone();
    }
    Fault {
        from: Some(Span(fault.from.unwrap_or_default().0 + offset)),
        until: fault.until.map(|until| Span(until.0 + offset)),
        ..fault.clone()
    }
}

impl FaultShorthand {
    /// The `server` key of each plain fault.
    fn servers(
        &self,
        fault: &Fault,
        cluster: Option<&ClusterSettings>,
        path: &KeyPath,
    ) -> Result<Vec<Option<u8>>, Problem> {
        let (key, number) = match (self.node, self.zone) {
            (None, None) => return Ok(vec![fault.server]),
            (Some(node), None) => ("node", node),
            (_, Some(zone)) => ("zone", zone),
        };
        let invalid = |message: String| Err(Problem::new(path.key(key), message));
        if !fault.action.is_of_server() {
            return invalid(format!(
                "is not valid for action \"{}\", which does not target a server",
                fault.word()
            ));
        }
        let others = [
            ("role", fault.role.is_some()),
            ("server", fault.server.is_some()),
            ("node", self.node.is_some() && self.zone.is_some()),
        ];
        if let Some((other, _)) = others.iter().find(|(_, is_set)| *is_set) {
            return invalid(format!("conflicts with {other}; keep one of them"));
        }
        let Some(cluster) = cluster else {
            return invalid("needs a [cluster]; add one, or use `server`".to_owned());
        };
        let nodes = cluster.nodes();
        let is_selected = |index: &u8| match self.zone {
            Some(zone) => nodes[usize::from(*index)].zone == u32::from(zone),
            None => *index == number,
        };
        let servers: Vec<_> = (0..cluster.node_count())
            .filter(is_selected)
            .map(Some)
            .collect();
        if servers.is_empty() {
            let count = self
                .zone
                .map_or_else(|| cluster.node_count(), |_| cluster.zones);
            return invalid(format!(
                "{number} is out of range; expected 0 to {}",
                count - 1
            ));
        }
        if servers.contains(&fault.peer) {
            return invalid("includes the peer; choose another peer".to_owned());
        }
        Ok(servers)
    }

    /// How much later than the written fault each occurrence starts. It stops counting above the limit.
    fn offsets(
        &self,
        fault: &Fault,
        index: usize,
        config: &Config,
        path: &KeyPath,
    ) -> Result<Vec<Time>, Problem> {
        let invalid = |key, message: &str| Err(Problem::new(path.key(key), message));
        let Some(every) = self.every else {
            return match (self.times, self.random) {
                (Some(_), _) => invalid("times", "needs an interval; add every = \"10s\""),
                (_, Some(true)) => invalid("random", "needs an interval; add every = \"10s\""),
                _ => Ok(vec![Time::ZERO]),
            };
        };
        let from = fault.from.unwrap_or_default().0;
        let length = match (fault.action, fault.until) {
            _ if fault.frame.is_some() => {
                return invalid("every", "is not valid for a frame fault; use nth and count");
            }
            (_, Some(until)) => until.0.since(from),
            // Without an end these happen once, and the system recovers by itself.
            (FaultAction::StepDown | FaultAction::RollingRestart, None) => Time::ZERO,
            (_, None) => return invalid("until", "is missing; a fault must end before it repeats"),
        };
        if every.0 <= length {
            let message = format!(
                "{every} must be longer than the fault itself, {}",
                Span(length)
            );
            return invalid("every", &message);
        }
        let ends = config.publishers.iter().map(scheduled_end);
        let load_ends = ends
            .collect::<Option<Vec<_>>>()
            .and_then(|ends| ends.into_iter().max());
        let end = match (self.times, load_ends) {
            (Some(_), _) => Time::NEVER,
            (None, Some(end)) => end.min(config.time_limit.0),
            (None, None) => {
                let message =
                    "is missing; set it, or give the load a length with --duration or `stop`";
                return invalid("times", message);
            }
        };
        let interval = |repeat: usize| match self.random {
            Some(true) => length + exponential(every.0.since(length), config.seed, index, repeat),
            _ => every.0,
        };
        let mut offsets = vec![Time::ZERO];
        while offsets.len() < self.times.map_or(MAX_FAULTS + 1, usize::from) {
            let offset = offsets[offsets.len() - 1] + interval(offsets.len());
            if from + offset >= end {
                break;
            }
            if from + offset + length > LONGEST_LOAD {
                return invalid("times", "makes the fault repeat after 720h; use fewer");
            }
            offsets.push(offset);
        }
        Ok(offsets)
    }
}

/// A sample that depends only on its arguments, rounded up to whole milliseconds.
fn exponential(mean: Time, seed: u64, fault: usize, repeat: usize) -> Time {
    let label = ((fault as u64) << 32 | repeat as u64).to_le_bytes();
    let uniform = (xxh3_64_with_seed(&label, seed) >> 11) as f64 / (1_u64 << 53) as f64;
    let milliseconds = -libm::log(1.0 - uniform) * mean.as_secs_f64() * 1e3;
    Time::from_millis((milliseconds.ceil() as u64).max(1))
}

#[cfg(test)]
mod tests {
    use crate::{InputError, Spec};

    fn parse(top: &str, fault: &str) -> Result<Spec, InputError> {
        let text = format!(
            "stream.replicas = 3\n{top}\n[[publishers]]\nstop = '10s'\n[[faults]]\n{}",
            fault.replace("; ", "\n")
        );
        Spec::parse("s.toml", &text)
    }

    fn starts_ms(scenario: &Spec) -> Vec<u64> {
        let starts = scenario.config.faults.iter().filter_map(|fault| fault.from);
        starts.map(|from| from.0.as_nanos() / 1_000_000).collect()
    }

    const STEP_DOWN: &str = "action = 'step-down'; from = '1s'; every = '3s'";

    #[test]
    fn repeats_until_the_load_stops() {
        let mut scenario = parse("", STEP_DOWN).unwrap();
        assert_eq!(starts_ms(&scenario), [1_000, 4_000, 7_000]);
        scenario.apply_set(&["faults.0.every=5s"]).unwrap();
        assert_eq!(starts_ms(&scenario), [1_000, 6_000]);
        scenario.apply_set(&["faults.0.times=3"]).unwrap();
        assert_eq!(starts_ms(&scenario), [1_000, 6_000, 11_000]);
    }

    #[test]
    fn random_repeats_keep_their_mean_and_never_overlap() {
        let fault =
            "action = 'kill'; from = '1s'; until = '2s'; every = '3s'; times = 1000; random = true";
        let starts = starts_ms(&parse("", fault).unwrap());
        assert!(starts.windows(2).all(|pair| pair[1] > pair[0] + 1_000));
        assert!((2_800..3_200).contains(&((starts[999] - starts[0]) / 999)));
        assert_eq!(starts, starts_ms(&parse("", fault).unwrap()));
        assert_ne!(starts, starts_ms(&parse("seed = 2", fault).unwrap()));
    }

    #[test]
    fn a_zone_is_each_of_its_nodes() {
        let fault = "action = 'lame-duck'; from = '1s'; zone = 1";
        let scenario = parse("cluster = { nodes = 7, zones = 3 }", fault).unwrap();
        let servers: Vec<_> = scenario.config.faults.iter().map(|it| it.server).collect();
        assert_eq!(servers, [Some(1), Some(4)]);
        assert!(scenario.config.faults[1].lame_duck().is_some());
    }

    #[test]
    fn errors_name_the_key_and_line() {
        let (kill, cluster) = ("action = 'kill'; from = '1s'", "cluster.zones = 3");
        for (top, fault, expected) in [
            (
                "",
                format!("{kill}; every = '2s'"),
                "faults[0].until: is missing",
            ),
            (
                "",
                format!("{kill}; until = '3s'; every = '2s'"),
                ":9: faults[0].every: 2s must be",
            ),
            (
                "",
                format!("{kill}; times = 2"),
                ":8: faults[0].times: needs an interval",
            ),
            (
                "",
                STEP_DOWN.replace("3s", "1ms"),
                ":8: faults[0].every: gives more than 1000",
            ),
            (
                "",
                format!("{kill}; node = 1"),
                ":8: faults[0].node: needs a [cluster]",
            ),
            (
                cluster,
                format!("{kill}; zone = 3"),
                "3 is out of range; expected 0 to 2",
            ),
            (
                cluster,
                format!("{kill}; node = 1; role = 'leader'"),
                "conflicts with role",
            ),
            (
                cluster,
                format!("{STEP_DOWN}; node = 1"),
                "does not target a server",
            ),
        ] {
            let error = parse(top, &fault).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
