//! The JSON Schema of scenario and workload files, derived from the structs and their docs.
//!
//! It is the single definition of keys, types and ranges, used by editors and by `shape`.
//! Durations, sizes and bit rates use `x-minimum` and `x-maximum`, since JSON Schema cannot compare
//! strings.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use serde_json::{Map, Value};

use super::Config;
use crate::read::only::{ONLY, RunsIn, SHARED_KEYS};
use crate::read::shorthand::Shorthands;

/// Simulator-only sections, which workloads omit.
pub(super) const SIMULATOR_SECTIONS: &[&str] = &["server", "disk", "network", "raft", "cpu"];

/// The JSON Schema of a scenario file (`docs/scenario.schema.json`).
pub fn scenario_schema() -> &'static Value {
    static SCHEMA: OnceLock<Value> = OnceLock::new();
    SCHEMA.get_or_init(|| {
        let mut schema = settings_schema().clone();
        // `spelling` joins a list of objectives into one string.
        let slo = &mut schema["$defs"]["Expect"]["properties"]["slo"];
        slo["type"] = serde_json::json!(["string", "array"]);
        slo["items"] = serde_json::json!({ "type": "string" });
        let mut properties = schema["properties"].clone();
        if let Some(properties) = properties.as_object_mut() {
            properties.retain(|name, _| !SHARED_KEYS.contains(&name.as_str()));
        }
        let table = |description: &str, properties: Value| {
            serde_json::json!({
                "description": description, "type": "object",
                "additionalProperties": false, "properties": properties,
            })
        };
        let targets = RunsIn::ALL.map(|target| {
            let (word, configured) = (target.word(), properties.clone());
            (
                word.to_owned(),
                table("Settings that apply only to this kind of run.", configured),
            )
        });
        let targets = Value::from(targets.into_iter().collect::<Map<_, _>>());
        schema["properties"]["protocol"] = serde_json::json!({
            "description": "The protocol. This schema describes NATS scenarios.",
            "type": "string", "enum": ["nats"], "default": "nats",
        });
        schema["properties"][ONLY] = table("Overrides for simulated or live runs only.", targets);
        schema
    })
}

/// The schema of a document after `[only.*]` is merged.
pub(super) fn settings_schema() -> &'static Value {
    static SCHEMA: OnceLock<Value> = OnceLock::new();
    SCHEMA.get_or_init(|| {
        let mut schema = schemars::schema_for!(Config).to_value();
        Shorthands::extend(&mut schema);
        without_null(&mut schema);
        schema["title"] = "tidegate scenario".into();
        schema
    })
}

/// The JSON Schema of a workload file (`docs/workload.schema.json`): a scenario without the
/// sections that only the simulator understands.
pub fn workload_schema() -> Value {
    let mut schema = scenario_schema().clone();
    let is_live = |name: &str| name != "policy" && !SIMULATOR_SECTIONS.contains(&name);
    schema["title"] = "tidegate workload".into();
    schema["description"] = "A load shape for a live cluster.".into();
    if let Some(properties) = schema["properties"].as_object_mut() {
        properties.retain(|name, _| is_live(name));
    }
    let live = &mut schema["properties"][ONLY]["properties"][RunsIn::Live.word()];
    if let Some(properties) = live["properties"].as_object_mut() {
        properties.retain(|name, _| is_live(name));
    }
    keep_used_definitions(&mut schema);
    schema
}

/// Removes `null`, which TOML expresses by omitting the key.
pub(super) fn without_null(value: &mut Value) {
    match value {
        Value::Object(object) => {
            object.retain(|name, value| name != "default" || !value.is_null());
            if let Some(Value::Array(types)) = object.get_mut("type") {
                types.retain(|kind| kind != "null");
                if let [only] = types.as_mut_slice() {
                    let only = only.take();
                    object.insert("type".to_owned(), only);
                }
            }
            merge_single_choice(object);
            if let Some(Value::Object(default)) = object.get_mut("default") {
                default.retain(|_, value| !value.is_null());
            }
            object.values_mut().for_each(without_null);
        }
        Value::Array(items) => items.iter_mut().for_each(without_null),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Collapses `anyOf: [T, null]` to `T`.
fn merge_single_choice(object: &mut Map<String, Value>) {
    let Some(Value::Array(choices)) = object.get_mut("anyOf") else {
        return;
    };
    choices.retain(|choice| choice["type"] != "null");
    if let [Value::Object(only)] = choices.as_mut_slice() {
        let only = std::mem::take(only);
        object.remove("anyOf");
        object.extend(only);
    }
}

fn keep_used_definitions(schema: &mut Value) {
    let mut used = BTreeSet::new();
    let mut to_visit = vec![schema["properties"].clone()];
    while let Some(value) = to_visit.pop() {
        match value {
            Value::Object(object) => {
                if let Some(name) = object.get("$ref").and_then(definition_name)
                    && used.insert(name.to_owned())
                {
                    to_visit.push(schema["$defs"][name].clone());
                }
                to_visit.extend(object.into_iter().map(|(_, value)| value));
            }
            Value::Array(items) => to_visit.extend(items),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }
    if let Some(definitions) = schema["$defs"].as_object_mut() {
        definitions.retain(|name, _| used.contains(name));
    }
}

/// The name in a reference such as `#/$defs/Span`.
pub(super) fn definition_name(reference: &Value) -> Option<&str> {
    reference.as_str()?.strip_prefix("#/$defs/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workload_schema_omits_simulator_keys() {
        let workload = workload_schema();
        for section in SIMULATOR_SECTIONS {
            assert!(scenario_schema()["properties"].get(section).is_some());
            assert!(workload["properties"].get(section).is_none());
        }
        let only = &workload["properties"][ONLY]["properties"];
        for section in SIMULATOR_SECTIONS {
            assert!(only["sim"]["properties"].get(section).is_some());
            assert!(only["live"]["properties"].get(section).is_none());
        }
        assert!(workload["$defs"].get("FrameKind").is_some());
    }

    #[test]
    fn no_key_may_be_null() {
        assert!(!scenario_schema().to_string().contains("null"));
    }
}
