//! Reads and writes the scenarios of any [`Protocol`], with the same spellings, overrides and errors
//! as NATS scenarios.

use std::sync::Arc;

use serde_json::{Value, json};
use tidegate_core::protocol::{InvalidKey, Protocol};

use super::format::LATEST;
use super::lines::Lines;
use super::{set, spelling};
use crate::check::shape;
use crate::error::{InputError, Problem};
use crate::path::KeyPath;
use crate::shown::{shown, shown_file};
use crate::{read, schema};

/// The protocol of a file that names none.
pub(crate) const NATS: &str = "nats";
const PROTOCOLS: [&str; 2] = [NATS, "pulsar"];

fn protocol_of(document: &Value) -> Option<&'static str> {
    let Some(name) = document.get("protocol") else {
        return Some(NATS);
    };
    let name = spelling::keyword(name.as_str()?);
    PROTOCOLS.into_iter().find(|known| *known == name)
}

/// Checks and removes the `protocol` key.
pub(crate) fn take_protocol(
    document: &mut Value,
    lines: &Lines,
    file: &str,
    expected: &str,
) -> Result<(), InputError> {
    let message = match protocol_of(document) {
        Some(name) if name == expected => {
            document
                .as_object_mut()
                .and_then(|table| table.remove("protocol"));
            return Ok(());
        }
        Some(name) if expected == NATS => format!(
            "a {name} scenario runs only in the simulator; use `tidegate sim`, `sweep` or `hunt`"
        ),
        Some(name) => {
            format!("is \"{name}\", expected \"{expected}\"; run each protocol's files separately")
        }
        None => format!(
            "unknown protocol; expected one of \"{}\"",
            PROTOCOLS.join("\", \"")
        ),
    };
    let path = KeyPath::root().key("protocol");
    let line = lines.of(&path);
    Err(Problem::new(path, message).into_error(file, line))
}

/// A file that is valid TOML, before its keys are interpreted.
#[derive(Clone, Debug)]
pub struct ScenarioText {
    file: String,
    document: Value,
    lines: Arc<Lines>,
}

impl ScenarioText {
    /// Reads a file.
    ///
    /// # Errors
    /// It is unreadable, larger than 1 MiB or not TOML.
    pub fn read(path: &str) -> Result<Self, InputError> {
        Self::parse(path, &read::read_text(path)?)
    }

    /// Parses text that errors refer to as `name`.
    ///
    /// # Errors
    /// It is not TOML.
    pub fn parse(name: &str, text: &str) -> Result<Self, InputError> {
        let file = shown_file(name);
        let (document, lines) = read::parse_toml(&file, text)?;
        Ok(Self {
            file,
            document,
            lines: Arc::new(lines),
        })
    }

    /// The file's protocol, unless it names an unknown one.
    pub fn protocol(&self) -> Option<&'static str> {
        protocol_of(&self.document)
    }

    /// The file's description.
    pub fn about(&self) -> &str {
        self.document["about"].as_str().unwrap_or_default()
    }

    /// Applies `key=value` overrides and validates the result.
    ///
    /// # Errors
    /// The file is for another protocol, or a key or an override is invalid.
    pub fn load<P: Protocol>(
        mut self,
        overrides: &[String],
    ) -> Result<ProtocolScenario<P>, InputError> {
        take_protocol(&mut self.document, &self.lines, &self.file, P::NAME)?;
        Draft {
            text: self,
            schema: Arc::new(schema_of::<P>()),
            overridden: Vec::new(),
        }
        .resolve("--set", overrides)
    }
}

#[derive(Clone, Debug)]
struct Draft {
    text: ScenarioText,
    schema: Arc<Value>,
    /// Each overridden key, and the option that set it.
    overridden: Vec<(KeyPath, String)>,
}

impl Draft {
    fn resolve<P: Protocol>(
        mut self,
        flag: &str,
        overrides: &[String],
    ) -> Result<ProtocolScenario<P>, InputError> {
        for change in overrides {
            let option = format!("{flag} {}", shown(change));
            let paths = set::change_in(&mut self.text.document, &self.schema, change)
                .map_err(|problem| problem.into_error(&option, None))?;
            self.overridden
                .extend(paths.into_iter().map(|path| (path, option.clone())));
        }
        let document = &mut self.text.document;
        // A single word stands for a list of one, as in `--vary variants=a,b`.
        for (key, value) in document.as_object_mut().into_iter().flatten() {
            if value.is_string() && shape::words(&self.schema["properties"][key]["items"]).is_some()
            {
                *value = json!([value.take()]);
            }
        }
        spelling::walk(document, &self.schema);
        shape::check_against(document, &self.schema).map_err(|problem| self.locate(problem))?;
        self.text
            .document
            .as_object_mut()
            .and_then(|table| table.remove("format"));
        let settings = P::deserialize(&self.text.document)
            .map_err(|error| self.locate(Problem::new(KeyPath::root(), error.to_string())))?;
        let scenario = ProtocolScenario {
            settings,
            draft: self,
        };
        scenario
            .settings
            .validate()
            .map_err(|error| scenario.locate(error))?;
        Ok(scenario)
    }

    fn locate(&self, problem: Problem) -> InputError {
        let ScenarioText { file, lines, .. } = &self.text;
        let line = lines.of(&problem.path);
        match self
            .overridden
            .iter()
            .rfind(|(path, _)| path.overlaps(&problem.path))
        {
            Some((_, option)) => problem.into_error(&format!("{file} with {option}"), None),
            None => problem.into_error(file, line),
        }
    }
}

/// A validated scenario of protocol `P`.
#[derive(Clone, Debug)]
pub struct ProtocolScenario<P> {
    /// The settings, with defaults filled in.
    pub settings: P,
    draft: Draft,
}

impl<P: Protocol> ProtocolScenario<P> {
    /// The file name, as given by the user.
    pub fn file(&self) -> &str {
        &self.draft.text.file
    }

    /// The scenario with further overrides, which errors attribute to `flag`.
    ///
    /// # Errors
    /// An override is malformed or makes the scenario invalid.
    pub fn with(&self, flag: &str, overrides: &[String]) -> Result<Self, InputError> {
        self.draft.clone().resolve(flag, overrides)
    }

    /// Whether the file or an override sets a dotted key.
    pub fn is_explicit(&self, key: &str) -> bool {
        KeyPath::parse(key).is_some_and(|path| path.exists_in(&self.draft.text.document))
    }

    /// Attributes an error to the line or override that set its key.
    pub fn locate(&self, error: InvalidKey) -> InputError {
        self.draft.locate(problem(error))
    }

    /// A hash of the settings that ignores how they were spelled.
    pub fn config_hash(&self) -> u64 {
        read::hash_of(&json!(self.settings))
    }

    /// The text of a file with these settings. It omits defaults.
    pub fn to_toml(settings: &P) -> String {
        let mut text = format!("protocol = \"{}\"\nformat = {LATEST}\n", P::NAME);
        let mut tables = String::new();
        for (key, value, schema) in changed(&json!(settings), &schema_of::<P>()) {
            match value {
                Value::Object(_) => {
                    let lines = assignments(value, schema).join("\n");
                    if !lines.is_empty() {
                        tables.push_str(&format!("\n[{key}]\n{lines}\n"));
                    }
                }
                Value::Array(items) if items.iter().any(Value::is_object) => {
                    text += &format!("{key} = [\n");
                    text.extend(items.iter().map(|item| {
                        format!(
                            "  {{ {} }},\n",
                            assignments(item, &schema["items"]).join(", ")
                        )
                    }));
                    text += "]\n";
                }
                _ => text += &format!("{key} = {value}\n"),
            }
        }
        text + &tables
    }
}

impl crate::Spec {
    /// Attributes an error to the line or override that set its key.
    pub fn locate(&self, error: InvalidKey) -> InputError {
        self.refuse(problem(error))
    }
}

fn problem(error: InvalidKey) -> Problem {
    Problem::new(
        KeyPath::parse(&error.key).unwrap_or_default(),
        error.message,
    )
}

/// The keys of a table that differ from their defaults, with their values and schemas.
fn changed<'a>(
    table: &'a Value,
    schema: &'a Value,
) -> impl Iterator<Item = (&'a String, &'a Value, &'a Value)> {
    let entries = table
        .as_object()
        .into_iter()
        .flatten()
        .map(move |(key, value)| (key, value, &schema["properties"][key]));
    entries.filter(|(_, value, schema)| {
        **value != schema["default"] || schema["x-always-written"] == true
    })
}

fn assignments(table: &Value, schema: &Value) -> Vec<String> {
    changed(table, schema)
        .map(|(key, value, _)| format!("{key} = {value}"))
        .collect()
}

fn schema_of<P: Protocol>() -> Value {
    let mut schema = schemars::schema_for!(P).to_value();
    schema::without_null(&mut schema);
    let definitions = schema["$defs"].take();
    inline(&mut schema, &definitions);
    schema["properties"]["format"] = schema::settings_schema()["properties"]["format"].clone();
    schema
}

/// Replaces references by their definitions, except for units, which validation recognizes by name.
fn inline(schema: &mut Value, definitions: &Value) {
    let name = schema::definition_name(&schema["$ref"])
        .filter(|name| !["Span", "Bytes", "BitRate"].contains(name));
    let definition = name.and_then(|name| definitions[name].as_object());
    match schema {
        Value::Object(table) => {
            if let Some(definition) = definition {
                table.remove("$ref");
                table.extend(definition.clone());
            }
            table
                .values_mut()
                .for_each(|value| inline(value, definitions));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| inline(item, definitions)),
        _ => {}
    }
}
