//! Secrets that a run sends to its servers: header values, and entries of `stream.extra`.
//!
//! They are recorded as references to `TIDEGATE_SECRET_*` variables. No other variable is read, so a scenario from
//! someone else cannot send the user's environment anywhere.

use std::borrow::Cow;

use serde::{Serialize as _, Serializer};
use serde_json::{Map, Value};

use super::{
    HIDDEN, REFERENCE, SECRET_PREFIX, holds_secret, is_secret_name, leading_name, redact_urls,
    replace_secrets, variable_name,
};
use crate::{Config, HeaderRule, Publishers};

/// The longest header value that the schema allows.
const MAX_VALUE_BYTES: usize = 4_096;
/// An override can set a value without naming its header. A shorter one is too short to be a credential.
const SHORTEST_CREDENTIAL: usize = 8;
/// Headers such as `Idempotency-Key` identify a message, although `key` usually marks a secret.
const IDENTIFYING_KEYS: [&str; 5] = ["idempotency", "message", "partition", "routing", "shard"];

/// `env://VARIABLE/BYTES`. It keeps the length of the value, which is all that a simulation needs.
struct HeaderReference<'a> {
    variable: &'a str,
    bytes: usize,
}

impl<'a> HeaderReference<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let rest = text.strip_prefix(REFERENCE)?;
        let (variable, bytes) = rest.split_once('/').unwrap_or((rest, "0"));
        let bytes = bytes.parse().ok()?;
        (is_secret_variable(variable) && bytes <= MAX_VALUE_BYTES)
            .then_some(Self { variable, bytes })
    }
}

impl HeaderRule {
    /// The value that messages carry. A reference to a secret becomes the value of its variable, or if that is not
    /// set, as many asterisks as the secret had bytes.
    pub fn sent_value(&self) -> Cow<'_, str> {
        let Some(reference) = HeaderReference::parse(&self.value) else {
            return Cow::Borrowed(&self.value);
        };
        let value = read_variable(reference.variable);
        Cow::Owned(value.unwrap_or_else(|| "*".repeat(reference.bytes)))
    }
}

impl Publishers {
    /// The group's headers, each with its [`HeaderRule::sent_value`].
    pub fn sent_headers(&self) -> Vec<HeaderRule> {
        let sent = |rule: &HeaderRule| HeaderRule {
            value: rule.sent_value().into_owned(),
            ..rule.clone()
        };
        self.headers.iter().map(sent).collect()
    }
}

impl Config {
    /// Checks that the variables which header values refer to are set, as real servers need.
    ///
    /// # Errors
    /// Names the first one that is not.
    pub fn check_header_variables(&self) -> Result<(), String> {
        for (index, group) in self.publishers.iter().enumerate() {
            for rule in &group.headers {
                if let Some(HeaderReference { variable, .. }) = HeaderReference::parse(&rule.value)
                    && read_variable(variable).is_none()
                {
                    return Err(unset(&format!("publishers[{index}].headers"), variable));
                }
            }
        }
        Ok(())
    }
}

/// Replaces the references in a stream's configuration with their secrets.
///
/// # Errors
/// Names the first variable that is not set.
pub fn resolve_stream_config(config: &mut Value) -> Result<(), String> {
    match config {
        Value::Object(table) => table.values_mut().try_for_each(resolve_stream_config),
        Value::Array(items) => items.iter_mut().try_for_each(resolve_stream_config),
        Value::String(text) => {
            let variable = text.strip_prefix(REFERENCE);
            if let Some(variable) = variable.filter(|name| is_secret_variable(name)) {
                *text = read_variable(variable).ok_or_else(|| unset("stream.extra", variable))?;
            }
            Ok(())
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => Ok(()),
    }
}

/// A stream's configuration, or its `extra` table, with references for its secrets.
pub fn redact_stream_config(config: &Value) -> Value {
    let mut config = config.clone();
    let mut path = vec!["stream".to_owned(), "extra".to_owned()];
    replace_secrets(&mut config, &mut path, false, "");
    config
}

pub(crate) fn serialize_stream_extra<S: Serializer>(
    extra: &Map<String, Value>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    redact_stream_config(&extra.clone().into()).serialize(serializer)
}

pub(crate) fn serialize_headers<S: Serializer>(
    rules: &[HeaderRule],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(rules.iter().map(|rule| {
        let reference = header_reference(Some(&rule.name), &rule.value, "");
        HeaderRule {
            value: reference.unwrap_or_else(|| rule.value.clone()),
            ..rule.clone()
        }
    }))
}

/// Puts the secrets back into the serialised form of the scenario that `extra` and each group's `headers` are from.
pub(crate) fn restore<'a>(
    document: &mut Value,
    extra: &Map<String, Value>,
    headers: impl Iterator<Item = &'a Vec<HeaderRule>>,
) {
    if let Some(redacted) = document.pointer_mut("/stream/extra") {
        *redacted = extra.clone().into();
    }
    for (index, rules) in headers.enumerate().filter(|(_, rules)| !rules.is_empty()) {
        document["publishers"][index]["headers"] = serde_json::json!(rules);
    }
}

/// Replaces these secrets in `value`, which is the part of a scenario at `path`. It need not be valid.
pub(super) fn redact_part(value: &mut Value, path: &mut Vec<String>, suffix: &str) {
    if is_in_stream_extra(path) {
        let is_secret = path.iter().any(|name| is_secret_name(name));
        return replace_secrets(value, path, is_secret, suffix);
    }
    let is_in_headers = path.iter().any(|part| part == "headers");
    let mut descend = |step: String, value: &mut Value| {
        path.push(step);
        redact_part(value, path, suffix);
        path.pop();
    };
    match value {
        Value::Object(table) => {
            let name = table.get("name").and_then(Value::as_str).map(str::to_owned);
            for (key, value) in table {
                match value {
                    Value::String(text) if is_in_headers && key == "value" => {
                        redact_header(name.as_deref(), text, suffix);
                    }
                    _ => descend(key.clone(), value),
                }
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                descend(index.to_string(), item);
            }
        }
        Value::String(text) if is_in_headers => match path.last().map(String::as_str) {
            Some("name") => {}
            Some("value") => redact_header(None, text, suffix),
            // The headers are malformed, and an error will quote them.
            key if text.contains("value") || is_secret_header(key, text) => HIDDEN.clone_into(text),
            _ => {}
        },
        _ => {}
    }
}

pub(super) fn is_in_stream_extra(path: &[String]) -> bool {
    path.windows(2)
        .any(|pair| pair[0] == "stream" && pair[1] == "extra")
}

/// Whether `variable` stands for one of these secrets, which existing servers need too.
pub(super) fn is_sent(variable: &str) -> bool {
    let name = variable.strip_prefix(SECRET_PREFIX).unwrap_or_default();
    name.starts_with("HEADER_") || name.contains("STREAM_EXTRA_")
}

fn redact_header(name: Option<&str>, value: &mut String, suffix: &str) {
    if let Some(reference) = header_reference(name, value, suffix) {
        *value = reference;
    }
}

/// What is recorded in place of a header's value, if that is a secret.
fn header_reference(name: Option<&str>, value: &str, suffix: &str) -> Option<String> {
    if HeaderReference::parse(value).is_some() || !is_secret_header(name, value) {
        return None;
    }
    let name = name.unwrap_or("value").to_lowercase().replace('-', "_");
    let variable = variable_name(&["header".to_owned(), name]);
    let bytes = value.len().min(MAX_VALUE_BYTES);
    Some(format!("{REFERENCE}{variable}{suffix}/{bytes}"))
}

fn is_secret_header(name: Option<&str>, value: &str) -> bool {
    let Some(name) = name else {
        return value.len() >= SHORTEST_CREDENTIAL && value.contains(char::is_alphabetic);
    };
    let lower_case = name.to_lowercase();
    // The server acts on the values of its own headers, and so does the model.
    if value.is_empty() || lower_case.starts_with("nats-") {
        return false;
    }
    let is_identifying =
        lower_case.ends_with("key") && IDENTIFYING_KEYS.iter().any(|it| lower_case.contains(it));
    (is_secret_name(name) && !is_identifying)
        || lower_case.ends_with("cookie")
        || value.starts_with("Basic ")
        || holds_secret(value)
        || redact_urls(value) != value
}

fn is_secret_variable(name: &str) -> bool {
    name.starts_with(SECRET_PREFIX) && leading_name(name) == name
}

/// A line break would end the header, so a value that has one counts as not set.
fn read_variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok();
    value.filter(|value| !value.contains(['\r', '\n']))
}

fn unset(key: &str, variable: &str) -> String {
    format!(
        "{key}: refers to an environment variable that is not set to one line; export {variable}"
    )
}
