//! Validates keys, types, enumerations, ranges and lengths against the JSON Schema.
//!
//! A document that passes deserializes into `Config`. Constraints between keys are in `check`.

use serde_json::{Map, Value};

use crate::DiskSpec;
use crate::error::Problem;
use crate::path::KeyPath;
use crate::read::format::LATEST;
use crate::read::only::ONLY;
use crate::redact::holds_secret;
use crate::schema::{definition_name, settings_schema};
use crate::shown::shown;
use tidegate_core::units::{BitRate, Bytes, Span};

/// Checks a whole file.
pub(crate) fn check_shape(file: &Value) -> Result<(), Problem> {
    let misplaced = |key, message| Err(Problem::new(KeyPath::root().key(key), message));
    if file["measured"].is_object() && file["publishers"].is_null() {
        return misplaced(
            "measured",
            "this is a calibration, not a scenario; pass it with --calibration",
        );
    }
    if file["consumers"].is_object() && file["publishers"].is_null() {
        return misplaced(
            "consumers",
            "write `[[consumers]]` for NATS, or add `protocol = \"pulsar\"` at the top",
        );
    }
    check_against(file, settings_schema())
}

/// Checks a file of any protocol. References in `schema` resolve against the NATS definitions.
pub(crate) fn check_against(file: &Value, schema: &Value) -> Result<(), Problem> {
    check_format(file)?;
    walk(file, schema, schema, &KeyPath::root())
}

/// Reports a newer format first, since it would explain any unknown keys.
fn check_format(file: &Value) -> Result<(), Problem> {
    match file["format"].as_i64() {
        Some(format) if format > i64::from(LATEST) => Err(Problem::new(
            KeyPath::root().key("format"),
            format!("{format} is newer than this tidegate reads; the latest format is {LATEST}"),
        )),
        _ => Ok(()),
    }
}

/// Validates `value` against `schema`. `bounds` is the key's own schema, which holds the range when
/// `schema` is a referenced definition.
pub(crate) fn walk(
    value: &Value,
    schema: &Value,
    bounds: &Value,
    path: &KeyPath,
) -> Result<(), Problem> {
    if let Some(name) = schema.get("$ref").and_then(definition_name) {
        if let Some(quantity) = Quantity::named(name) {
            return check_quantity(value, quantity, bounds, path);
        }
        if let ("DiskSpec", Some(text)) = (name, value.as_str()) {
            let disk = text.parse::<DiskSpec>();
            return disk
                .map(drop)
                .map_err(|why| Problem::new(path.clone(), why));
        }
        return walk(value, &settings_schema()["$defs"][name], bounds, path);
    }
    if let Some(choices) = schema["anyOf"].as_array() {
        return match best_alternative(value, choices) {
            Some(choice) => walk(value, choice, bounds, path).map_err(|problem| Problem {
                message: problem.message + &keyword_suffix(choices),
                ..problem
            }),
            None => Err(mismatch(value, schema, path)),
        };
    }
    if let Some(words) = words(schema) {
        return check_word(value, schema, &words, path);
    }
    match (schema["type"].as_str(), value) {
        (Some("object"), Value::Object(object)) => check_object(object, schema, path),
        (Some("array"), Value::Array(items)) => {
            check_length(items.len(), schema, "minItems", "maxItems", "items", path)?;
            items.iter().enumerate().try_for_each(|(index, item)| {
                walk(item, &schema["items"], &schema["items"], &path.index(index))
            })
        }
        (Some("string"), Value::String(text)) => {
            let length = text.chars().count();
            check_length(length, schema, "minLength", "maxLength", "characters", path)
        }
        (Some("boolean"), Value::Bool(_)) => Ok(()),
        (Some("integer"), Value::Number(number)) if !number.is_f64() => {
            check_number(value, schema, path)
        }
        (Some("number"), Value::Number(_)) => check_number(value, schema, path),
        _ => Err(mismatch(value, schema, path)),
    }
}

fn check_object(
    object: &Map<String, Value>,
    schema: &Value,
    path: &KeyPath,
) -> Result<(), Problem> {
    let Some(known) = schema["properties"].as_object() else {
        return Ok(());
    };
    for (name, value) in object {
        match known.get(name) {
            // Serialized settings represent an omitted key as null.
            Some(_) if value.is_null() => {}
            Some(schema) => walk(value, schema, schema, &path.key(name))?,
            None if std::ptr::eq(schema, settings_schema()) => {
                return Err(unknown(name, &with_only(known), path));
            }
            None => return Err(unknown(name, known, path)),
        }
    }
    let required = schema["required"].as_array().into_iter().flatten();
    for name in required.filter_map(Value::as_str) {
        if object.get(name).is_none_or(Value::is_null) {
            let needed = expected(&known[name]);
            let message = match name {
                "publishers" => "is missing; add a `[[publishers]]` section".to_owned(),
                _ => format!("is missing; it must be {needed}"),
            };
            return Err(Problem::new(path.key(name), message));
        }
    }
    Ok(())
}

/// The top-level keys plus `only`, which is merged away before validation.
fn with_only(known: &Map<String, Value>) -> Map<String, Value> {
    let mut known = known.clone();
    known.insert(ONLY.to_owned(), Value::Null);
    known
}

/// The error for an unknown key, with a suggestion if one is close.
pub(crate) fn unknown(name: &str, known: &Map<String, Value>, path: &KeyPath) -> Problem {
    // The names of command-line flags, which spelling distance does not relate to their keys.
    let synonym = match name {
        "rate" => Some("rate_per_second"),
        "size" => Some("payload"),
        "duration" => Some("stop"),
        _ => None,
    };
    let nested = nested_paths(synonym.unwrap_or(name), known);
    let synonym = synonym.filter(|key| known.contains_key(*key));
    if synonym.is_none() && path.is_root() && !nested.is_empty() {
        let message = format!(
            "unknown key at the top level; did you mean `{}`?",
            nested.join("` or `")
        );
        return Problem::new(path.key(name), message);
    }
    let message = match synonym.or_else(|| nearest(name, known.keys().map(String::as_str))) {
        Some(key) => format!("unknown key; did you mean `{key}`?"),
        None => {
            let known: Vec<&str> = known.keys().map(String::as_str).collect();
            format!("unknown key; expected one of {}", known.join(", "))
        }
    };
    Problem::new(path.key(name), message)
}

/// The `--set` paths of the scenario keys called `name`, such as `publishers.*.flow` for `flow`.
pub fn paths_of_key(name: &str) -> Vec<String> {
    match settings_schema()["properties"].as_object() {
        Some(known) if known.contains_key(name) => vec![name.to_owned()],
        Some(known) => nested_paths(name, known),
        None => Vec::new(),
    }
}

/// The paths of the keys called `name` directly inside any of `sections`.
pub(crate) fn nested_paths(name: &str, sections: &Map<String, Value>) -> Vec<String> {
    let paths = sections.iter().filter_map(|(section, schema)| {
        let (table, index) = resolved(schema)
            .get("items")
            .map_or((schema, ""), |item| (item, ".*"));
        resolved(table)["properties"].get(name)?;
        Some(format!("{section}{index}.{name}"))
    });
    paths.collect()
}

/// The closest of `known`, if `written` is a plausible typo for it.
pub fn nearest<'a>(written: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    const MIN_SIMILARITY: f64 = 0.8;
    let written: String = written
        .chars()
        .take(64)
        .flat_map(char::to_lowercase)
        .collect();
    let known = known.map(|word| (strsim::jaro_winkler(&written, word), word));
    let similar = known.filter(|(similarity, _)| *similarity >= MIN_SIMILARITY);
    let nearest = similar.max_by(|left, right| left.0.total_cmp(&right.0));
    nearest.map(|(_, word)| word)
}

/// The union alternative that `value` most likely means: same type, fewest unknown keys.
pub(crate) fn best_alternative<'a>(value: &Value, choices: &'a [Value]) -> Option<&'a Value> {
    let kind = match value {
        Value::Object(_) => "object",
        Value::Array(_) => "array",
        _ => "",
    };
    let of_kind = choices
        .iter()
        .filter(|choice| match resolved(choice)["type"].as_str() {
            Some(taken @ ("object" | "array")) => taken == kind,
            _ => kind.is_empty(),
        });
    of_kind.min_by_key(|choice| match words(resolved(choice)) {
        Some(words) if words.contains(&value) => 0,
        Some(_) => usize::MAX,
        None => 1 + unknown_keys(value, resolved(choice)),
    })
}

/// Counts the keys of `value` that `schema` lacks.
fn unknown_keys(value: &Value, schema: &Value) -> usize {
    let known = schema["properties"].as_object();
    let written = value.as_object().into_iter().flat_map(Map::keys);
    let is_unknown = |key: &&String| known.is_none_or(|known| !known.contains_key(*key));
    written.filter(is_unknown).count()
}

/// The keywords accepted instead of a quantity, as a message suffix.
fn keyword_suffix(choices: &[Value]) -> String {
    let words = choices.iter().filter_map(|choice| words(resolved(choice)));
    words
        .map(|words| format!(" or {}", listed(&words)))
        .collect()
}

/// Follows a `$ref`, if there is one.
pub(crate) fn resolved(schema: &Value) -> &Value {
    let name = schema.get("$ref").and_then(definition_name);
    name.map_or(schema, |name| &settings_schema()["$defs"][name])
}

/// The values of an enumeration.
pub(crate) fn words(schema: &Value) -> Option<Vec<&Value>> {
    if let Some(words) = schema["enum"].as_array() {
        return Some(words.iter().collect());
    }
    let choices = schema["oneOf"].as_array()?;
    Some(
        choices
            .iter()
            .filter_map(|choice| choice.get("const"))
            .collect(),
    )
}

fn check_word(
    value: &Value,
    schema: &Value,
    words: &[&Value],
    path: &KeyPath,
) -> Result<(), Problem> {
    if words.contains(&value) {
        return Ok(());
    }
    let found = found(value);
    let message = match schema[LISTED_IN].as_str() {
        Some(page) => {
            let known = words.iter().filter_map(|word| word.as_str());
            let written = value.as_str().unwrap_or_default();
            let suggestion = nearest(written, known);
            let suggestion =
                suggestion.map_or_else(String::new, |word| format!("did you mean \"{word}\"? "));
            format!(
                "{found} is not valid; {suggestion}{page} lists all {} values",
                words.len()
            )
        }
        None => format!("{found} is not valid; expected one of {}", listed(words)),
    };
    Err(Problem::new(path.clone(), message))
}

/// Schema keyword naming the page that lists an enumeration too long for a message.
const LISTED_IN: &str = "x-listed-in";

fn listed(words: &[&Value]) -> String {
    let words: Vec<String> = words.iter().map(ToString::to_string).collect();
    words.join(", ")
}

fn check_length(
    length: usize,
    schema: &Value,
    min: &str,
    max: &str,
    what: &str,
    path: &KeyPath,
) -> Result<(), Problem> {
    let min = schema[min].as_u64().unwrap_or(0);
    let max = schema[max].as_u64().unwrap_or(u64::MAX);
    if (min..=max).contains(&(length as u64)) {
        return Ok(());
    }
    let allowed = if min == max {
        format!("exactly {min}")
    } else {
        format!("{min} to {max}")
    };
    let message = format!("has {length} {what}; expected {allowed}");
    Err(Problem::new(path.clone(), message))
}

fn check_number(value: &Value, schema: &Value, path: &KeyPath) -> Result<(), Problem> {
    let fits = match (value.as_i64(), integer_range(schema)) {
        (Some(whole), Some((min, max))) => (min..=max).contains(&i128::from(whole)),
        _ => value.as_f64().is_some_and(|number| {
            let above = schema["exclusiveMinimum"].as_f64();
            let min = schema["minimum"].as_f64();
            let max = schema["maximum"].as_f64();
            above.is_none_or(|above| number > above)
                && min.is_none_or(|min| number >= min)
                && max.is_none_or(|max| number <= max)
        }),
    };
    if fits {
        return Ok(());
    }
    let message = format!("{value} is out of range; expected {}", range(schema));
    Err(Problem::new(path.clone(), message))
}

/// The inclusive range of an integer.
fn integer_range(schema: &Value) -> Option<(i128, i128)> {
    if schema["type"] != "integer" {
        return None;
    }
    let end = |name: &str| {
        let end = &schema[name];
        end.as_u64()
            .map(i128::from)
            .or_else(|| end.as_i64().map(i128::from))
            .or_else(|| end.as_f64().map(|end| end as i128))
    };
    let widest = match schema["format"].as_str() {
        Some("uint8") => i128::from(u8::MAX),
        Some("uint16") => i128::from(u16::MAX),
        Some("uint32") => i128::from(u32::MAX),
        _ => i128::from(u64::MAX),
    };
    Some((
        end("minimum").unwrap_or(0),
        end("maximum").unwrap_or(widest),
    ))
}

fn range(schema: &Value) -> String {
    match integer_range(schema) {
        Some((min, max)) if min == max => min.to_string(),
        Some((min, max)) => format!("{min} to {max}"),
        None => match schema["exclusiveMinimum"].as_f64() {
            Some(above) => format!("a number above {above} up to {}", schema["maximum"]),
            None => format!(
                "a number from {} to {}",
                schema["minimum"], schema["maximum"]
            ),
        },
    }
}

/// A value that is written as text with a unit.
#[derive(Clone, Copy)]
enum Quantity {
    Span,
    Bytes,
    BitRate,
}

impl Quantity {
    fn named(definition: &str) -> Option<Self> {
        match definition {
            "Span" => Some(Self::Span),
            "Bytes" => Some(Self::Bytes),
            "BitRate" => Some(Self::BitRate),
            _ => None,
        }
    }

    const fn words(self) -> &'static str {
        match self {
            Self::Span => "a duration in quotes, such as \"250us\", \"10s\" or \"2m\"",
            Self::Bytes => "a size such as \"128B\", \"1KiB\" or \"64MiB\"",
            Self::BitRate => "a bit rate in quotes, such as \"10Gbit/s\"",
        }
    }

    /// The amount in nanoseconds, bytes or bits per second.
    fn amount(self, text: &str) -> Result<u64, String> {
        Ok(match self {
            Self::Span => text.parse::<Span>()?.0.as_nanos(),
            Self::Bytes => text.parse::<Bytes>()?.0,
            Self::BitRate => text.parse::<BitRate>()?.0,
        })
    }
}

fn check_quantity(
    value: &Value,
    quantity: Quantity,
    bounds: &Value,
    path: &KeyPath,
) -> Result<(), Problem> {
    let refuse = |message: String| Err(Problem::new(path.clone(), message));
    let mismatch = || format!("{} is not {}", found(value), quantity.words());
    if let (Quantity::Span, Some(number)) = (
        quantity,
        value.as_u64().or_else(|| value.as_str()?.parse().ok()),
    ) {
        let is_age = path.to_string().ends_with("max_age");
        let (unit, smaller) = if is_age { ("h", "s") } else { ("s", "ms") };
        return refuse(format!(
            "{number} needs a unit; write \"{number}{unit}\" or \"{number}{smaller}\""
        ));
    }
    let Some(text) = value.as_str() else {
        return refuse(mismatch());
    };
    let Ok(amount) = quantity.amount(text) else {
        return refuse(mismatch().replace(" in quotes,", ""));
    };
    let end = |name: &str| {
        let text = bounds[name].as_str()?;
        Some((text, quantity.amount(text).ok()?))
    };
    match (end("x-minimum"), end("x-maximum")) {
        (Some((min, from)), Some((max, to))) if !(from..=to).contains(&amount) => refuse(format!(
            "{} is out of range; expected {min} to {max}",
            shown(text)
        )),
        _ => Ok(()),
    }
}

/// The error for a value that should be a table.
pub(crate) fn not_a_table(value: &Value, path: &KeyPath) -> Problem {
    Problem::new(path.clone(), format!("{} is not a table", found(value)))
}

fn mismatch(value: &Value, schema: &Value, path: &KeyPath) -> Problem {
    let is_top_level = path.steps().len() == 1;
    let message = match (value, schema["type"].as_str()) {
        (Value::Object(_), Some("array")) if is_top_level => {
            format!("write `[[{path}]]`, with double brackets")
        }
        (Value::Array(_), Some("object")) if is_top_level => {
            format!("write `[{path}]`, with single brackets")
        }
        _ => format!("{} is not {}", found(value), expected(schema)),
    };
    Problem::new(path.clone(), message)
}

/// Describes a value briefly.
fn found(value: &Value) -> String {
    match value {
        Value::Null => "nothing".to_owned(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::String(text) if holds_secret(text) => "a string".to_owned(),
        Value::String(text) => format!("\"{}\"", shown(text)),
        Value::Array(_) => "a list".to_owned(),
        Value::Object(_) => "a table".to_owned(),
    }
}

/// Describes the values that a schema accepts.
fn expected(schema: &Value) -> String {
    if let Some(name) = schema.get("$ref").and_then(definition_name) {
        return match Quantity::named(name) {
            Some(quantity) => quantity.words().to_owned(),
            None => expected(&settings_schema()["$defs"][name]),
        };
    }
    if let Some(choices) = schema["anyOf"].as_array() {
        let choices: Vec<String> = choices.iter().map(expected).collect();
        return choices.join(" or ");
    }
    if let Some(title) = schema["title"]
        .as_str()
        .filter(|_| schema["type"] == "string")
    {
        return title.to_owned();
    }
    if let Some(page) = schema[LISTED_IN].as_str() {
        return format!("one of the values that {page} lists");
    }
    if let Some(words) = words(schema) {
        return format!("one of {}", listed(&words));
    }
    match schema["type"].as_str() {
        Some("integer") => format!("an integer from {}", range(schema)),
        Some("number") => range(schema),
        Some("string") => "a quoted string".to_owned(),
        Some("boolean") => "true or false".to_owned(),
        Some("array") => format!(
            "a list in square brackets, where each item is {}",
            expected(&schema["items"])
        ),
        _ => "a table".to_owned(),
    }
}
