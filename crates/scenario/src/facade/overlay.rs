//! Sparse documents, which hold the keys that another document lacks.
//!
//! A list in a sparse document runs parallel to the list that it completes, with `{}` for items that need nothing.

use serde_json::{Map, Value, json};

/// The keys of `whole` that `part` lacks or has another value for, or null if there are none.
pub(super) fn difference(whole: &Value, part: &Value) -> Value {
    match (whole, part) {
        (Value::Object(table), Value::Object(_)) => {
            let keys: Map<String, Value> = table
                .iter()
                .map(|(key, value)| (key.clone(), difference(value, &part[key])))
                .filter(|(_, value)| !value.is_null())
                .collect();
            if keys.is_empty() {
                return Value::Null;
            }
            keys.into()
        }
        (Value::Array(items), Value::Array(parts)) if items.len() == parts.len() => {
            let pairs = items.iter().zip(parts);
            sparse_list(pairs.map(|(item, part)| difference(item, part)).collect())
        }
        _ if whole == part => Value::Null,
        _ => whole.clone(),
    }
}

/// A list with `{}` in place of each null, or null if it has nothing else.
pub(super) fn sparse_list(items: Vec<Value>) -> Value {
    if items.iter().all(Value::is_null) {
        return Value::Null;
    }
    let filled = items
        .into_iter()
        .map(|item| if item.is_null() { json!({}) } else { item });
    filled.collect()
}

/// Writes the keys of a sparse document into `document`: the reverse of [`difference`].
pub(super) fn overlay(document: &mut Value, sparse: &Value) {
    match (document, sparse) {
        (_, Value::Null) => {}
        (Value::Object(table), Value::Object(keys)) => {
            for (key, value) in keys {
                overlay(table.entry(key).or_insert(Value::Null), value);
            }
        }
        (Value::Array(items), Value::Array(parts)) if items.iter().any(Value::is_object) => {
            for (item, part) in items.iter_mut().zip(parts) {
                overlay(item, part);
            }
        }
        (slot, value) => slot.clone_from(value),
    }
}

/// The first key of a sparse scenario, such as `cluster`, `stream.omitted` or `faults[2].action`.
pub(super) fn first_key(sparse: &Value) -> Option<String> {
    let first_in = |table: &Value| table.as_object()?.keys().next().cloned();
    sparse.as_object()?.iter().find_map(|(section, part)| {
        let is_whole_table = matches!(section.as_str(), "cluster" | "policy");
        match part {
            Value::Array(items) => items
                .iter()
                .enumerate()
                .find_map(|(index, item)| Some(format!("{section}[{index}].{}", first_in(item)?))),
            Value::Object(_) if !is_whole_table => Some(format!("{section}.{}", first_in(part)?)),
            _ => Some(section.clone()),
        }
    })
}
