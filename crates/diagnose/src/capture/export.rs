//! Unwraps the lines that log collectors export: JSON lines, and quoted fields of CSV, logfmt or indented JSON.

use std::borrow::Cow;

use memchr::memchr;
use serde_json::Value;
use tidegate_core::machine::Time;

use super::decoration::{collector_time, without_colours};
use super::server_log::{self, Line};
use super::subscriber::Heading;

/// The keys under which journald, Docker, Fluent Bit, Loki, Splunk and the cloud providers put a line.
const MESSAGE_KEYS: [&str; 8] = [
    "log",
    "message",
    "msg",
    "line",
    "body",
    "_raw",
    "textPayload",
    "content",
];
const TIME_KEYS: [&str; 8] = [
    "_SOURCE_REALTIME_TIMESTAMP",
    "__REALTIME_TIMESTAMP",
    "time",
    "timestamp",
    "@timestamp",
    "_time",
    "ts",
    "date",
];
/// A collector may wrap the JSON of a container runtime, and export the result as CSV.
const MAX_LAYERS: usize = 3;

/// A line as the server or `nats sub` wrote it.
pub(super) struct Unwrapped<'a> {
    pub(super) text: Cow<'a, [u8]>,
    /// When the collector received it.
    pub(super) at: Option<Time>,
}

/// A line of JSON that holds a list of entries.
pub(super) struct JsonDocument;

#[derive(Default)]
pub(super) struct Export {
    /// The input is the plain output of `nats sub`, in which a line of JSON is a payload.
    pub(super) is_plain_subscriber: bool,
}

impl Export {
    pub(super) fn unwrap<'a>(&mut self, line: &'a [u8]) -> Result<Unwrapped<'a>, JsonDocument> {
        let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
        let mut line = Unwrapped {
            text: without_colours(line),
            at: None,
        };
        self.is_plain_subscriber |= Heading::parse(&line.text).is_some();
        if self.is_plain_subscriber {
            return Ok(line);
        }
        for _ in 0..MAX_LAYERS {
            let Some(inner) = json_entry(&line.text)?.or_else(|| quoted_field(&line.text)) else {
                break;
            };
            let text = without_colours(inner.text.trim_ascii_end()).into_owned();
            line = Unwrapped {
                text: text.into(),
                at: inner.at.or(line.at),
            };
        }
        Ok(line)
    }
}

/// Whether a line starts like JSON, as opposed to `[PID]`, `[#1]` or TOML's `[[table]]`.
pub(super) fn is_json(line: &[u8]) -> bool {
    matches!(
        line.trim_ascii_start(),
        [b'{', ..] | [b'[', b'{' | b'"', ..] | [b'[', b'[', b'"' | b'{' | b'0'..=b'9', ..]
    )
}

fn json_entry(line: &[u8]) -> Result<Option<Unwrapped<'static>>, JsonDocument> {
    if !is_json(line) {
        return Ok(None);
    }
    // A list may have one entry on each line.
    let Ok(entry) = serde_json::from_slice::<Value>(line.strip_suffix(b",").unwrap_or(line)) else {
        return Ok(None);
    };
    let mut lines = Vec::new();
    collect_lines(&entry, false, &mut lines);
    if lines.iter().filter(|found| found.is_in_list).count() > 1 {
        return Err(JsonDocument);
    }
    let recognised = lines.first().map(|found| found.text.as_bytes().to_vec());
    let named = || {
        MESSAGE_KEYS
            .iter()
            .find_map(|key| bytes(member(&entry, key)?))
    };
    let at = TIME_KEYS.iter().find_map(|key| match member(&entry, key)? {
        Value::String(text) => collector_time(text),
        other => collector_time(&other.to_string()),
    });
    Ok(recognised.or_else(named).map(|text| Unwrapped {
        text: text.into(),
        at,
    }))
}

fn member<'a>(entry: &'a Value, key: &str) -> Option<&'a Value> {
    let mut members = entry.as_object()?.iter();
    members
        .find(|(name, _)| name.eq_ignore_ascii_case(key))
        .map(|(_, value)| value)
}

/// journald writes a message with colours or invalid UTF-8 as a list of bytes.
fn bytes(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::String(text) => Some(text.as_bytes().to_vec()),
        Value::Array(items) => items
            .iter()
            .map(|item| u8::try_from(item.as_u64()?).ok())
            .collect(),
        _ => None,
    }
}

struct Found<'a> {
    text: &'a str,
    is_in_list: bool,
}

/// Finds the strings that are lines of a server, under whatever key.
fn collect_lines<'a>(value: &'a Value, is_in_list: bool, lines: &mut Vec<Found<'a>>) {
    match value {
        Value::String(text) if Line::parse(&without_colours(text.as_bytes())).is_some() => {
            lines.push(Found { text, is_in_list });
        }
        Value::Array(items) => items
            .iter()
            .for_each(|item| collect_lines(item, true, lines)),
        Value::Object(members) => members
            .values()
            .for_each(|item| collect_lines(item, is_in_list, lines)),
        _ => {}
    }
}

/// The quoted field that holds a server's line. A field without quotes is read like a line with a prefix.
fn quoted_field(line: &[u8]) -> Option<Unwrapped<'static>> {
    let prefix = &line[..server_log::start(line)?];
    memchr(b'"', prefix)?;
    let open = open_quote(prefix)?;
    let is_csv = matches!(prefix[..open].last(), None | Some(b',' | b';' | b'\t'));
    let text = if is_csv {
        csv_field(&line[open + 1..])
    } else {
        let mut strings = serde_json::Deserializer::from_slice(&line[open..]).into_iter::<String>();
        strings.next()?.ok()?.into_bytes()
    };
    Some(Unwrapped {
        text: text.into(),
        at: super::decoration::log_time(&prefix[..open]),
    })
}

/// The quote that opens the field in which `prefix` ends.
fn open_quote(prefix: &[u8]) -> Option<usize> {
    let (mut open, mut is_inside) = (None, false);
    for index in memchr::memchr_iter(b'"', prefix) {
        let previous = prefix[..index].last();
        if previous == Some(&b'\\') {
            continue;
        }
        is_inside = !is_inside;
        if is_inside && previous != Some(&b'"') {
            open = Some(index);
        }
    }
    open.filter(|_| is_inside)
}

/// Reads up to the closing quote, or to the end of the line if the field includes the line break.
fn csv_field(quoted: &[u8]) -> Vec<u8> {
    let mut bytes = quoted.iter().copied().peekable();
    let mut text = Vec::with_capacity(quoted.len());
    while let Some(byte) = bytes.next() {
        if byte == b'"' && bytes.next_if_eq(&b'"').is_none() {
            break;
        }
        text.push(byte);
    }
    text
}
