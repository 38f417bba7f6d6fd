//! Converts TOML to JSON and records the line of each key.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::{Map, Number, Value};
use toml_edit::{Item, Table, TableLike};

use crate::error::Problem;
use crate::path::KeyPath;

/// The line number of each key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lines(BTreeMap<String, usize>);

impl Lines {
    /// Whether the file contains `path`.
    pub(crate) fn has(&self, path: &str) -> bool {
        self.0.contains_key(path)
    }

    /// The 1-based line of `path`, or of its nearest ancestor in the file.
    pub(crate) fn of(&self, path: &KeyPath) -> Option<usize> {
        path.ancestors()
            .find_map(|ancestor| self.0.get(&ancestor.to_string()).copied())
    }
}

/// Converts a TOML document to JSON, with line numbers.
///
/// # Errors
/// The document contains a date or a non-finite number, which no key accepts.
pub(crate) fn value_and_lines(
    text: &str,
    root: &Table,
) -> Result<(Value, Lines), (Problem, usize)> {
    let mut walk = Walk {
        newlines: text.match_indices('\n').map(|(at, _)| at).collect(),
        lines: Lines::default(),
    };
    walk.lines.0.insert(String::new(), 1);
    let value = walk.table(root, &KeyPath::root())?;
    Ok((value, walk.lines))
}

/// The 1-based line of the byte at `offset`.
pub(crate) fn line_at(text: &str, offset: usize) -> usize {
    let before = text.as_bytes().get(..offset).unwrap_or(text.as_bytes());
    1 + before.iter().filter(|&&byte| byte == b'\n').count()
}

struct Walk {
    newlines: Vec<usize>,
    lines: Lines,
}

impl Walk {
    /// Remembers that `path` starts where `span` does.
    fn note(&mut self, path: &KeyPath, span: Option<Range<usize>>) {
        if let Some(span) = span {
            let line = 1 + self.newlines.partition_point(|&at| at < span.start);
            self.lines.0.insert(path.to_string(), line);
        }
    }

    fn table(&mut self, table: &dyn TableLike, path: &KeyPath) -> Result<Value, (Problem, usize)> {
        let mut object = Map::new();
        for (name, item) in table.iter() {
            let path = path.key(name);
            let key_span = table.key(name).and_then(toml_edit::Key::span);
            self.note(&path, key_span.or_else(|| item.span()));
            object.insert(name.to_owned(), self.item(item, &path)?);
        }
        Ok(Value::Object(object))
    }

    fn item(&mut self, item: &Item, path: &KeyPath) -> Result<Value, (Problem, usize)> {
        match item {
            Item::None => Ok(Value::Null),
            Item::Value(value) => self.value(value, path),
            Item::Table(table) => self.table(table, path),
            Item::ArrayOfTables(tables) => {
                let mut items = Vec::new();
                for (index, table) in tables.iter().enumerate() {
                    let path = path.index(index);
                    self.note(&path, table.span());
                    items.push(self.table(table, &path)?);
                }
                Ok(Value::Array(items))
            }
        }
    }

    fn value(
        &mut self,
        value: &toml_edit::Value,
        path: &KeyPath,
    ) -> Result<Value, (Problem, usize)> {
        Ok(match value {
            toml_edit::Value::String(text) => Value::from(text.value().as_str()),
            toml_edit::Value::Integer(number) => Value::from(*number.value()),
            toml_edit::Value::Boolean(truth) => Value::from(*truth.value()),
            toml_edit::Value::Float(number) => match Number::from_f64(*number.value()) {
                Some(number) => Value::Number(number),
                None => {
                    return Err(self.refuse(
                        path,
                        "infinity and nan are not allowed; write a finite number",
                    ));
                }
            },
            toml_edit::Value::Datetime(_) => {
                return Err(self.refuse(
                    path,
                    "a date or time of day is not allowed; write a duration such as \"10s\"",
                ));
            }
            toml_edit::Value::InlineTable(table) => self.table(table, path)?,
            toml_edit::Value::Array(array) => {
                let mut items = Vec::new();
                for (index, value) in array.iter().enumerate() {
                    let path = path.index(index);
                    self.note(&path, value.span());
                    items.push(self.value(value, &path)?);
                }
                Value::Array(items)
            }
        })
    }

    fn refuse(&self, path: &KeyPath, message: &str) -> (Problem, usize) {
        let line = self.lines.of(path).unwrap_or(1);
        (Problem::new(path.clone(), message), line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "about = \"x\"\n[stream]\nname = \"S\"\n[[publishers]]\nflow = \
                        1\n[[publishers]]\npayload = { min = \"1B\",\n max = \"2B\" }\npauses = [\n {after = 1},\n {after = 2},\n]\n";

    fn line(path: &str) -> usize {
        let document = toml_edit::Document::parse(TEXT).unwrap();
        let (_, lines) = value_and_lines(TEXT, &document).unwrap();
        lines.of(&KeyPath::parse(path).unwrap()).unwrap()
    }

    #[test]
    fn resolves_path_to_line() {
        assert_eq!(line("about"), 1);
        assert_eq!(line("stream.name"), 3);
        assert_eq!(line("publishers.0.flow"), 5);
        assert_eq!(line("publishers[1]"), 6);
        assert_eq!(line("publishers[1].payload.max"), 8);
        assert_eq!(line("publishers[1].pauses[1].after"), 11);
    }

    #[test]
    fn missing_key_uses_parent_line() {
        assert_eq!(line("stream.replicas"), 2);
        assert_eq!(line("publishers[1].flow"), 6);
        assert_eq!(line("publishers[7].flow"), 4);
        assert_eq!(line("server.version"), 1);
    }

    #[test]
    fn converts_document_to_json() {
        let document = toml_edit::Document::parse(TEXT).unwrap();
        let (value, _) = value_and_lines(TEXT, &document).unwrap();
        let direct: Value = toml::from_str(TEXT).unwrap();
        assert_eq!(value, direct);
    }

    #[test]
    fn rejects_dates_and_infinities() {
        for text in ["a = 1\nb = inf", "a = 1\nb = 1979-05-27", "a = 1\nb = -nan"] {
            let document = toml_edit::Document::parse(text).unwrap();
            let (problem, line) = value_and_lines(text, &document).unwrap_err();
            assert_eq!((problem.path.to_string().as_str(), line), ("b", 2));
        }
    }
}
