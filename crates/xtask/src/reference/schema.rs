//! Reads the parts of a JSON Schema that the reference shows.

use serde_json::{Map, Value};

use super::markdown::{Page, prose};
use super::order;

/// A part of a schema, with the definitions that it may refer to.
#[derive(Clone, Copy)]
pub(super) struct Node<'a> {
    root: &'a Value,
    pub(super) value: &'a Value,
}

/// One value of an enumeration.
pub(super) struct Word {
    /// As it is written in a file, with its quotes.
    pub(super) text: String,
    pub(super) description: Option<String>,
}

impl<'a> Node<'a> {
    pub(super) const fn root(schema: &'a Value) -> Self {
        Self {
            root: schema,
            value: schema,
        }
    }

    const fn at(self, value: &'a Value) -> Self {
        Self { value, ..self }
    }

    /// The name and the definition that this node refers to, if it is a reference.
    pub(super) fn target(self) -> Option<(&'a str, Self)> {
        let name = self.value["$ref"].as_str()?.strip_prefix("#/$defs/")?;
        Some((name, self.at(&self.root["$defs"][name])))
    }

    pub(super) fn description(self) -> Option<String> {
        self.value["description"].as_str().map(prose)
    }

    pub(super) fn has_properties(self) -> bool {
        self.value["properties"].is_object()
    }

    /// In the order of their declaration.
    pub(super) fn properties(self) -> impl Iterator<Item = (&'a str, Self)> {
        let properties = &self.value["properties"];
        let names = properties.as_object().into_iter().flat_map(Map::keys);
        let names = order::as_declared(names.map(String::as_str).collect());
        names
            .into_iter()
            .map(move |name| (name, self.at(&properties[name])))
    }

    pub(super) fn requires(self, property: &str) -> bool {
        let required = self.value["required"].as_array();
        required.is_some_and(|names| names.iter().any(|name| name == property))
    }

    /// The names of its JSON types.
    pub(super) fn types(self) -> Vec<&'a str> {
        match &self.value["type"] {
            Value::Array(names) => names.iter().filter_map(Value::as_str).collect(),
            name => name.as_str().into_iter().collect(),
        }
    }

    pub(super) fn alternatives(self) -> Vec<Self> {
        let lists = ["anyOf", "oneOf"].map(|keyword| self.value[keyword].as_array());
        let values = lists.into_iter().flatten().flatten();
        values.map(|value| self.at(value)).collect()
    }

    /// The schema of a list's items, or of the first one.
    pub(super) fn item(self) -> Option<Self> {
        let items = [&self.value["items"], &self.value["prefixItems"][0]];
        let item = items.into_iter().find(|item| item.is_object())?;
        Some(self.at(item))
    }

    /// The schema of a map's values.
    pub(super) fn entry(self) -> Option<Self> {
        let patterns = self.value["patternProperties"].as_object().into_iter();
        let mut entries = patterns
            .flat_map(Map::values)
            .chain([&self.value["additionalProperties"]]);
        Some(self.at(entries.find(|entry| entry.is_object())?))
    }

    /// Its values, if it is an enumeration.
    pub(super) fn words(self) -> Option<Vec<Word>> {
        if let Some((_, target)) = self.target() {
            return target.words();
        }
        let word = |value: &Value, description| Word {
            text: value.to_string(),
            description,
        };
        if let Some(value) = self.value.get("const") {
            return Some(vec![word(value, self.description())]);
        }
        if let Some(values) = self.value["enum"].as_array() {
            return Some(values.iter().map(|value| word(value, None)).collect());
        }
        let lists: Option<Vec<Vec<Word>>> =
            self.alternatives().into_iter().map(Self::words).collect();
        let words: Vec<Word> = lists?.into_iter().flatten().collect();
        (!words.is_empty()).then_some(words)
    }

    /// The named tables and enumerations that a value of this node may be or hold, without what is nested in those.
    pub(super) fn definitions(self) -> Vec<(&'a str, Self)> {
        match self.target() {
            Some((name, target)) if target.has_properties() || target.words().is_some() => {
                vec![(name, target)]
            }
            Some((_, target)) => target.definitions(),
            None => {
                let parts = self.alternatives().into_iter().chain(self.item());
                let parts = parts.chain(self.entry());
                parts.flat_map(Self::definitions).collect()
            }
        }
    }
}

/// Whether an enumeration says what its values mean.
pub(super) fn are_described(words: &[Word]) -> bool {
    words.iter().any(|word| word.description.is_some())
}

pub(super) fn word_table(page: &mut Page, words: Vec<Word>) {
    let row = |word: Word| {
        vec![
            format!("`{}`", word.text),
            word.description.unwrap_or_default(),
        ]
    };
    page.table(&["Value", "Meaning"], words.into_iter().map(row));
}
