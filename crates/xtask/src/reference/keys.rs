//! The page of the scenario keys: a section for each table, followed by the values of its enumerations.

use serde_json::Value;

use super::markdown::{Page, code_list, link};
use super::schema::{Node, are_described, word_table};

/// Ends a description whose key has no fixed default, and is followed by the rule for it.
const DEFAULT_MARKER: &str = " Default: ";
/// A longer enumeration is listed only in its own table.
const MAX_INLINE_WORDS: usize = 9;
/// An upper bound from here on is that of the type, and no limit in practice.
const UNBOUNDED: f64 = 9e18;

/// A table or an enumeration, and where the page describes it.
struct Section<'a> {
    name: &'a str,
    heading: String,
    level: usize,
    node: Node<'a>,
}

pub(super) fn page(schema: &Value) -> String {
    let mut page = Page::new("Scenario keys");
    page.paragraph(
        "[Scenario files](scenarios/README.md) explains the units, the overrides and how the keys work together. The \
         defaults of costs and cores are those of `calibration = \"none\"`. Any other calibration, including the \
         default one, replaces them; `sim --json` shows the values in effect.",
    );
    let root = Node::root(schema);
    let mut sections = vec![Section {
        name: "",
        heading: "Top level".to_owned(),
        level: 2,
        node: root,
    }];
    collect(root, "", &mut sections);
    for section in &sections {
        page.heading(section.level, &section.heading);
        match section.node.words() {
            Some(words) => word_table(&mut page, words),
            None => table(&mut page, section, &sections),
        }
    }
    page.finish()
}

/// Adds the enumerations of the table at `path`, and then each of its nested tables.
fn collect<'a>(table: Node<'a>, path: &str, sections: &mut Vec<Section<'a>>) {
    let mut nested = Vec::new();
    for (key, schema) in table.properties() {
        let definitions = schema.definitions();
        let tables = definitions.iter().filter(|(_, it)| it.has_properties());
        let has_several_forms = tables.count() > 1;
        for (name, node) in definitions {
            let path = format!("{path}{key}");
            let is_list = schema.item().is_some();
            let heading = match node.words() {
                Some(words) if are_described(&words) => format!("Values of `{path}`"),
                Some(_) => continue,
                None if has_several_forms => format!("`{path}` with {}", required_keys(node)),
                None if is_list => format!("`[[{path}]]`"),
                None => format!("`[{path}]`"),
            };
            let is_main_table = node.has_properties() && !path.contains('.');
            let section = Section {
                name,
                heading,
                level: if is_main_table { 2 } else { 3 },
                node,
            };
            nested.push((path, section));
        }
    }
    nested.sort_by_key(|(_, section)| section.node.has_properties());
    for (path, section) in nested {
        if sections.iter().all(|known| known.name != section.name) {
            let node = section.node;
            sections.push(section);
            collect(node, &format!("{path}."), sections);
        }
    }
}

fn required_keys(table: Node<'_>) -> String {
    let keys = table.properties().map(|(key, _)| key);
    code_list(keys.filter(|key| table.requires(key)))
}

fn table(page: &mut Page, section: &Section<'_>, sections: &[Section<'_>]) {
    page.paragraph(&section.node.description().unwrap_or_default());
    let rows = section.node.properties().map(|(key, schema)| {
        let description = schema.description();
        let description = description.unwrap_or_else(|| panic!("{key} needs a doc comment"));
        let (meaning, default) = match description.rsplit_once(DEFAULT_MARKER) {
            Some((meaning, rule)) => (meaning, rule.trim_end_matches('.').to_owned()),
            None if section.node.requires(key) => (description.as_str(), "required".to_owned()),
            None => (description.as_str(), default(schema)),
        };
        let allowed = allowed(schema, schema, sections);
        vec![format!("`{key}`"), default, allowed, meaning.to_owned()]
    });
    page.table(&["Key", "Default", "Allowed", "Meaning"], rows);
}

fn default(schema: Node<'_>) -> String {
    match &schema.value["default"] {
        Value::Null | Value::Object(_) => "none".to_owned(),
        Value::Array(items) if items.is_empty() => "none".to_owned(),
        value => literal(value),
    }
}

fn literal(value: &Value) -> String {
    match value {
        Value::Number(number) => number.to_string().trim_end_matches(".0").to_owned(),
        // Zero is serialised in the smallest unit, but people write seconds.
        Value::String(text) if text == "0ns" => "`\"0s\"`".to_owned(),
        other => format!("`{other}`"),
    }
}

/// The values of `node`, which is `key` or a part of its type. A key may narrow the range of its type.
fn allowed(node: Node<'_>, key: Node<'_>, sections: &[Section<'_>]) -> String {
    let section = node
        .target()
        .and_then(|(name, _)| sections.iter().find(|section| section.name == name));
    match (node.words(), section) {
        (Some(words), Some(section)) if words.len() > MAX_INLINE_WORDS => {
            return link(&format!("one of {}", words.len()), &section.heading);
        }
        (Some(words), _) => {
            let list = code_list(words.iter().map(|word| word.text.as_str()));
            return match section {
                Some(section) => link(&list, &section.heading),
                None => list,
            };
        }
        (None, Some(section)) => return link("a table", &section.heading),
        (None, None) => {}
    }
    if let Some(range) = range(node).or_else(|| range(key)) {
        return range;
    }
    if let Some((name, target)) = node.target() {
        return match name {
            "Span" => "a duration".to_owned(),
            "Bytes" => "a size".to_owned(),
            "BitRate" => "a bit rate".to_owned(),
            _ => allowed(target, key, sections),
        };
    }
    let alternatives = node.alternatives().into_iter();
    let simple = node.types().into_iter().filter(|name| *name != "null");
    let forms: Vec<String> = alternatives
        .map(|alternative| allowed(alternative, alternative, sections))
        .chain(simple.map(|name| simple_type(name, node, sections)))
        .collect();
    forms.join("; or ")
}

fn simple_type(name: &str, node: Node<'_>, sections: &[Section<'_>]) -> String {
    let up_to = |keyword: &str| node.value[keyword].as_u64();
    match (name, node.item()) {
        ("array", Some(item)) => {
            let length = up_to("maxItems").map(|most| format!(" of up to {most}"));
            let each = allowed(item, item, sections);
            format!("a list{}, each {each}", length.unwrap_or_default())
        }
        ("string", _) => match up_to("maxLength") {
            Some(most) => format!("up to {most} characters"),
            None => "a string".to_owned(),
        },
        ("boolean", _) => "`true`, `false`".to_owned(),
        ("object", _) => "a table".to_owned(),
        _ => "a number".to_owned(),
    }
}

fn range(node: Node<'_>) -> Option<String> {
    let bound = |keywords: [&str; 2]| keywords.into_iter().find_map(|it| node.value.get(it));
    let highest = bound(["x-maximum", "maximum"]);
    let highest = highest.filter(|value| value.as_f64().is_none_or(|it| it < UNBOUNDED));
    let lowest = bound(["x-minimum", "minimum"]).map(literal);
    let above = node.value.get("exclusiveMinimum").map(literal);
    match (lowest, above, highest.map(literal)) {
        (Some(lowest), _, Some(highest)) => Some(format!("{lowest} to {highest}")),
        (Some(lowest), _, None) => Some(format!("{lowest} or more")),
        (None, Some(above), Some(highest)) => Some(format!("above {above}, up to {highest}")),
        (None, Some(above), None) => Some(format!("above {above}")),
        (None, None, highest) => highest.map(|highest| format!("up to {highest}")),
    }
}
