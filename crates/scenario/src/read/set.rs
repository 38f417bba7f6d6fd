//! Parses a `--set key=value` override, and applies it to a document.

use std::str::FromStr;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::lines::value_and_lines;
use super::spelling::walk;
use crate::check::shape::{nested_paths, resolved, unknown};
use crate::error::{InputError, Problem};
use crate::path::{KeyPath, Step};
use crate::schema::settings_schema;
use crate::shown::shown;

/// A parsed `key=value` override of a NATS scenario.
#[derive(Clone, Debug, PartialEq)]
pub struct Override {
    /// The full key, even if a bare name such as `flow` was written.
    path: KeyPath,
    value: Value,
    text: String,
}

impl FromStr for Override {
    type Err = InputError;

    fn from_str(text: &str) -> Result<Self, InputError> {
        let (path, value) = parse(settings_schema(), text)
            .map_err(|problem| problem.into_error(&label(text), None))?;
        Ok(Self {
            path,
            value,
            text: text.to_owned(),
        })
    }
}

impl Override {
    /// The override as it was written. It may contain a secret.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The value that it gives to `key`, directly or as part of a table. `*` in either key matches any item of a list.
    pub fn value_of(&self, key: &str) -> Option<&Value> {
        let key = KeyPath::parse(key)?;
        key.below(&self.path)?.find_in(&self.value)
    }

    /// Like [`Self::value_of`], for a valid value in any of its spellings.
    pub fn get<T: DeserializeOwned + JsonSchema>(&self, key: &str) -> Option<T> {
        let mut value = self.value_of(key)?.clone();
        walk(&mut value, schemars::schema_for!(T).as_value());
        serde_json::from_value(value).ok()
    }

    /// The flag that an error message blames.
    pub fn label(&self) -> String {
        label(&self.text)
    }

    /// Changes `file`, and returns the paths assigned.
    pub(crate) fn apply(&self, file: &mut Value) -> Result<Vec<KeyPath>, Problem> {
        let root = KeyPath::root();
        assign(file, settings_schema(), root, &self.path, &self.value)
    }
}

fn label(text: &str) -> String {
    format!("--set {}", shown(text))
}

/// Applies `key=value` to a file with the schema of any protocol, and returns the paths assigned.
pub(crate) fn change_in(
    file: &mut Value,
    schema: &Value,
    change: &str,
) -> Result<Vec<KeyPath>, Problem> {
    let (path, value) = parse(schema, change)?;
    assign(file, schema, KeyPath::root(), &path, &value)
}

fn parse(schema: &Value, change: &str) -> Result<(KeyPath, Value), Problem> {
    let parts = change
        .split_once('=')
        .and_then(|(key, value)| Some((KeyPath::parse(key)?, value)));
    let Some((path, text)) = parts else {
        let example = schema["properties"]
            .get("publishers")
            .map_or("seed=2", |_| "publishers.0.flow=50");
        let message = format!("is not key=value; write for example {example}");
        return Err(Problem::new(KeyPath::root(), message));
    };
    if let [Step::Key(first), ..] = path.steps()
        && first == "only"
    {
        let message = "--set applies to the current run; remove the only.sim or only.live prefix";
        return Err(Problem::new(path, message));
    }
    let path = qualified(&path, schema).unwrap_or(path);
    let new = value_of(text).map_err(|problem| Problem::new(path.clone(), problem))?;
    Ok((path, new))
}

/// The full path of a bare key of the publishers or the stream, unless both have it.
fn qualified(path: &KeyPath, schema: &Value) -> Option<KeyPath> {
    let [Step::Key(name)] = path.steps() else {
        return None;
    };
    let sections = schema["properties"]
        .as_object()
        .filter(|known| !known.contains_key(name))?;
    let mut paths = nested_paths(&name.replace('-', "_"), sections);
    paths.retain(|path| path.starts_with("publishers.") || path.starts_with("stream."));
    match &paths[..] {
        [only] => KeyPath::parse(only),
        _ => None,
    }
}

/// Parses a TOML value, falling back to a bare string. Fails on a nested date or non-finite number.
pub(crate) fn value_of(text: &str) -> Result<Value, String> {
    let text = text.trim();
    let document = format!("value = {text}");
    let parsed = toml_edit::Document::parse(document.as_str());
    match parsed.ok().filter(|parsed| parsed.as_table().len() == 1) {
        None => Ok(Value::from(text)),
        Some(parsed) => {
            let read = value_and_lines(&document, parsed.as_table());
            match read {
                Ok((value, _)) => Ok(value.get("value").cloned().unwrap_or_default()),
                // Validation reports this against the key's own type.
                Err((problem, _)) if problem.path == KeyPath::root().key("value") => {
                    Ok(Value::from(text))
                }
                Err((problem, _)) => Err(problem.message),
            }
        }
    }
}

/// Assigns `new` at `path`, continuing from `value` at `here` and creating missing tables.
fn assign(
    value: &mut Value,
    schema: &Value,
    here: KeyPath,
    path: &KeyPath,
    new: &Value,
) -> Result<Vec<KeyPath>, Problem> {
    let position = here.steps().len();
    let index = match path.steps().get(position) {
        None => {
            value.clone_from(new);
            return Ok(vec![here]);
        }
        Some(Step::Index(index)) => Some(*index),
        Some(Step::Key(name)) if name == "*" => None,
        Some(Step::Key(name)) => {
            if resolved(schema).get("items").is_some() {
                return Err(missing_index(&here, path, position));
            }
            if schema["additionalProperties"] == true {
                // A table of another program's options, such as `server.extra`, takes any key at any depth.
                if !value.is_object() {
                    *value = json!({});
                }
                return assign(&mut value[name], schema, here.key(name), path, new);
            }
            let known =
                table_of(schema, name).ok_or_else(|| no_such_key(&here, path, "has no keys"))?;
            let below = known.get(name).ok_or_else(|| unknown(name, known, &here))?;
            if value.is_string() && known.contains_key("file") {
                // `timestamps = "x"` is short for `timestamps = { file = "x" }`.
                *value = json!({ "file": value.take() });
            } else if !value.is_object() {
                *value = json!({});
            }
            return assign(&mut value[name], below, here.key(name), path, new);
        }
    };
    if value.is_null() {
        *value = schema.get("default").cloned().unwrap_or_else(|| json!([]));
    }
    let (Some(below), Value::Array(items)) = (items_of(schema), value) else {
        return Err(no_such_key(&here, path, "is not a list"));
    };
    if index.unwrap_or(0) >= items.len() {
        let why = match items.len() {
            0 => "is empty".to_owned(),
            1 => "has one item; use index 0".to_owned(),
            length => format!("has {length} items; use an index from 0 to {}", length - 1),
        };
        return Err(no_such_key(&here, path, &why));
    }
    let mut assigned = Vec::new();
    for at in index.map_or(0..items.len(), |index| index..index + 1) {
        assigned.extend(assign(&mut items[at], below, here.index(at), path, new)?);
    }
    Ok(assigned)
}

/// The error for a path that addresses a list by key.
fn missing_index(here: &KeyPath, path: &KeyPath, position: usize) -> Problem {
    // Insert the index before a real key, or in place of a malformed index.
    let is_key = |step: &Step| match step {
        Step::Key(name) => name.starts_with(|c: char| c.is_ascii_lowercase()) && name.len() > 1,
        Step::Index(_) => false,
    };
    let is_index = path.steps().get(position).is_none_or(|step| !is_key(step));
    let rest = position + usize::from(is_index);
    let rest = path.steps().iter().skip(rest);
    let example = rest.fold(here.index(0), |path, step| match step {
        Step::Key(name) => path.key(name),
        Step::Index(index) => path.index(*index),
    });
    let why = format!(
        "is a list; add a 0-based index or *, as in `{}`",
        example.dotted()
    );
    no_such_key(here, path, &why)
}

fn no_such_key(here: &KeyPath, path: &KeyPath, why: &str) -> Problem {
    let message = format!("no such key: `{}` {why}", shown(&here.to_string()));
    Problem::new(path.clone(), message)
}

/// The item schema of a list, or of the list alternative of a union.
fn items_of(schema: &Value) -> Option<&Value> {
    let schema = resolved(schema);
    let mut choices = schema["anyOf"].as_array().into_iter().flatten();
    schema.get("items").or_else(|| choices.find_map(items_of))
}

/// The keys of a table. For a union, prefers the first alternative that has `name`.
fn table_of<'a>(schema: &'a Value, name: &str) -> Option<&'a Map<String, Value>> {
    let schema = resolved(schema);
    if let Some(choices) = schema["anyOf"].as_array() {
        let mut tables = choices.iter().filter_map(|choice| table_of(choice, name));
        let first = tables.clone().next();
        return tables.find(|table| table.contains_key(name)).or(first);
    }
    schema["properties"].as_object()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Arrival;

    #[test]
    fn an_override_sets_only_its_own_key() {
        let arrival = |text: &str, key: &str| {
            let change: Override = text.parse().unwrap();
            change.get::<Arrival>(key)
        };
        for text in [
            "arrival=poisson",
            "publishers.*.arrival=Poisson",
            "publishers[1].arrival = 'poisson'",
            "publishers.1={ arrival = 'poisson' }",
            "publishers=[{}, { arrival = 'poisson' }]",
        ] {
            for key in ["publishers.1.arrival", "publishers.*.arrival"] {
                assert_eq!(arrival(text, key), Some(Arrival::Poisson), "{text}");
            }
        }
        for text in [
            "stream.name=arrivals",
            "about=publishers.1.arrival=poisson",
            "publishers.0.arrival=poisson",
            "publishers.1={ name = 'arrival' }",
        ] {
            assert_eq!(arrival(text, "publishers.1.arrival"), None, "{text}");
        }
    }
}
