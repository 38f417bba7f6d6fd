//! Rewrites common spellings into the canonical form that the schema describes.
//!
//! For example, `1e6` and `"10k"` become integers and `"File"` becomes `"file"`. Anything
//! unrecognized is left as written, for `shape` to report.

use serde_json::Value;

use crate::check::shape::{best_alternative, resolved, words};
use crate::schema::{definition_name, settings_schema};
use tidegate_core::units::Count;

/// Stream limits, which `-1` removes as it does in NATS.
const LIMITS: [&str; 4] = [
    "max_messages",
    "max_bytes",
    "max_message_size",
    "max_messages_per_subject",
];
/// Other names for the values of enumerations.
const SYNONYMS: [(&str, &str); 13] = [
    ("fast", "core"),
    ("async", "jetstream-async"),
    ("sync", "jetstream-sync"),
    ("disk", "file"),
    ("mem", "memory"),
    ("rust", "jetstream-extra"),
    ("golang", "go"),
    ("js", "javascript"),
    ("node", "javascript"),
    ("typescript", "javascript"),
    (".net", "dotnet"),
    ("csharp", "dotnet"),
    ("adr50", "adr-50"),
];
/// An `f64` represents every integer below this exactly.
const EXACT: f64 = (1_u64 << 53) as f64;

/// Normalizes a whole document.
pub(crate) fn normalize(document: &mut Value) {
    crate::keys::stream::normalize(document);
    for name in LIMITS {
        if let Some(limit) = document
            .get_mut("stream")
            .and_then(|stream| stream.get_mut(name))
            && (*limit == -1
                || *limit == "-1"
                || limit
                    .as_str()
                    .is_some_and(|text| keyword(text) == "unlimited"))
        {
            *limit = Value::Null;
        }
    }
    if let Some(slo) = document.pointer_mut("/expect/slo")
        && let Some(items) = slo.as_array()
        && let Some(objectives) = items.iter().map(Value::as_str).collect::<Option<Vec<_>>>()
    {
        *slo = (!objectives.is_empty())
            .then(|| objectives.join(","))
            .into();
    }
    for expression in ["/policy/flow", "/policy/initial_flow"] {
        if let Some(constant) = document.pointer_mut(expression).filter(|it| it.is_number()) {
            *constant = constant.to_string().into();
        }
    }
    for list in ["/expect/warnings", "/expect/judges"] {
        for item in document
            .pointer_mut(list)
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            if let Value::String(text) = item {
                *text = keyword(text);
            }
        }
    }
    walk(document, settings_schema());
}

/// Normalizes `value` by its schema alone.
pub(crate) fn walk(value: &mut Value, schema: &Value) {
    let definition = resolved(schema);
    if let Some(choices) = definition["anyOf"].as_array() {
        if let Some(word) = choices
            .iter()
            .find_map(|choice| matching_word(value, resolved(choice)))
        {
            *value = word;
        } else if let Some(choice) = best_alternative(value, choices) {
            walk(value, choice);
        }
        return;
    }
    match value {
        Value::Object(table) => {
            for (key, value) in table {
                if key == "nic" {
                    expand_ethernet_speed(value);
                }
                walk(value, &definition["properties"][key]);
            }
        }
        Value::Array(items) => {
            for item in items {
                walk(item, &definition["items"]);
            }
        }
        _ => {
            if let Some(canonical) = canonical(value, schema) {
                *value = canonical;
            }
        }
    }
}

/// Interfaces are sold as `10G` or `10GbE`.
fn expand_ethernet_speed(value: &mut Value) {
    let text = keyword(value.as_str().unwrap_or_default());
    if let Some(gigabits) = text.strip_suffix("gbe").or_else(|| text.strip_suffix('g')) {
        *value = format!("{}Gbit/s", gigabits.trim_end_matches('-')).into();
    }
}

fn canonical(value: &Value, schema: &Value) -> Option<Value> {
    let number = || {
        value
            .as_f64()
            .or_else(|| value.as_str()?.parse().ok().map(Count::get))
    };
    let integer = || {
        number()
            .filter(|n| n.fract() == 0.0 && n.abs() < EXACT)
            .map(|n| n as i64)
    };
    let kind = definition_name(&schema["$ref"]).or_else(|| schema["type"].as_str());
    match kind.unwrap_or_default() {
        "integer" => integer().map(Value::from),
        "number" if value.is_string() => number().map(Value::from),
        "boolean" => keyword(value.as_str()?).parse().ok().map(Value::Bool),
        "Bytes" => integer().map(|bytes| bytes.to_string().into()),
        // Zero is the only duration that needs no unit.
        "Span" => (integer()? == 0).then(|| "0s".into()),
        _ => matching_word(value, resolved(schema)),
    }
}

fn matching_word(value: &Value, schema: &Value) -> Option<Value> {
    let written = keyword(value.as_str()?);
    words(schema)?
        .into_iter()
        .find(|word| {
            **word == written
                || word
                    .as_str()
                    .is_some_and(|word| synonyms(word).any(|other| other == written))
        })
        .cloned()
}

/// The other accepted names of an enumeration's value, such as `rust` for `jetstream-extra`.
pub fn synonyms(word: &str) -> impl Iterator<Item = &'static str> {
    SYNONYMS
        .into_iter()
        .filter_map(move |(other, canonical)| (canonical == word).then_some(other))
}

pub(crate) fn keyword(text: &str) -> String {
    text.trim()
        .to_lowercase()
        .replace(['_', ' '], "-")
        .replace(['µ', 'μ'], "u")
}
