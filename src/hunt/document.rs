//! Edits a scenario document and writes it as TOML.

use serde_json::Value;

/// Keys that are written first, in this order. The others follow alphabetically.
const ORDER: [&str; 14] = [
    "format", "about", "seed", "stream", "client", "profile", "verdict", "action", "frame",
    "after", "nth", "from", "to", "until",
];

/// The entries of a table; none for any other value.
pub(super) fn entries(table: &Value) -> impl Iterator<Item = (&str, &Value)> {
    table
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, value)| (key.as_str(), value))
}

/// The items of a list; none for any other value.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The items of the list at `key`, if there is one.
pub(crate) fn items_mut<'a>(
    table: &'a mut Value,
    key: &str,
) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    table
        .get_mut(key)
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
}

/// Removes the key or list item at a JSON pointer.
pub(crate) fn remove(document: &mut Value, pointer: &str) -> Option<Value> {
    let (parent, last) = pointer.rsplit_once('/')?;
    match document.pointer_mut(parent)? {
        Value::Object(table) => table.remove(last),
        Value::Array(list) => {
            let index = last.parse().ok().filter(|index| *index < list.len())?;
            Some(list.remove(index))
        }
        _ => None,
    }
}

/// Writes one line per setting and per fault.
pub(crate) fn to_toml(document: &Value) -> String {
    let mut text = String::new();
    for (key, value) in ordered(document) {
        if !["publishers", "expect"].contains(&key) {
            text += &assignments(key, value);
        }
    }
    let groups = items(&document["publishers"])
        .iter()
        .map(|group| ("[[publishers]]", group));
    for (header, table) in groups.chain(document.get("expect").map(|table| ("[expect]", table))) {
        text += &format!("\n{header}\n");
        text.extend(ordered(table).map(|(key, value)| assignments(key, value)));
    }
    text
}

fn ordered(table: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let mut entries: Vec<_> = entries(table).collect();
    entries.sort_by_key(|&(key, _)| {
        (
            ORDER
                .iter()
                .position(|&first| first == key)
                .unwrap_or(ORDER.len()),
            key,
        )
    });
    entries.into_iter()
}

fn assignments(path: &str, value: &Value) -> String {
    match value {
        Value::Object(_) if !path.ends_with(".expect") => ordered(value)
            .map(|(key, value)| assignments(&format!("{path}.{}", quoted(key)), value))
            .collect(),
        Value::Array(list) if list.is_empty() => String::new(),
        Value::Array(list) if list.len() > 1 && list[0].is_object() => {
            let lines: Vec<_> = list.iter().map(inline).collect();
            format!("{path} = [\n  {},\n]\n", lines.join(",\n  "))
        }
        _ => format!("{path} = {}\n", inline(value)),
    }
}

/// Quotes a key if TOML requires it, as for a subject in `server.extra.mappings`.
fn quoted(key: &str) -> String {
    let is_bare = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
    if !key.is_empty() && key.chars().all(is_bare) {
        key.to_owned()
    } else {
        inline(&key.into())
    }
}

fn inline(value: &Value) -> String {
    match value {
        Value::Object(_) => {
            let pairs =
                ordered(value).map(|(key, value)| format!("{} = {}", quoted(key), inline(value)));
            format!("{{ {} }}", pairs.collect::<Vec<_>>().join(", "))
        }
        Value::Array(list) => format!(
            "[{}]",
            list.iter().map(inline).collect::<Vec<_>>().join(", ")
        ),
        // JSON scalars are valid TOML, except that TOML also escapes DEL.
        _ => value.to_string().replace('\u{7f}', r"\u007f"),
    }
}
