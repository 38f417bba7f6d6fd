//! The page of a JSON document's fields: a section for each of its objects and enumerations.

use super::Output;
use super::markdown::{Page, code_list, link};
use super::schema::{Node, are_described, word_table};

/// A section that has this many fields in common with an earlier one refers to it, instead of repeating them.
const MIN_SHARED_FIELDS: usize = 5;
const TOP_LEVEL: &str = "Top level";
/// A result stores its scenario in these fields. Its keys have a page of their own.
const SCENARIO_FIELDS: [&str; 2] = ["config", "extensions"];

pub(super) fn page(output: &Output) -> String {
    let mut page = Page::new(&format!("JSON of {}", output.source));
    page.paragraph(&format!(
        "[The schema](../../{}) defines this format. An optional field is absent if it does not apply.",
        output.schema_file
    ));
    let sections = sections(Node::root(&output.schema));
    for (index, (name, node)) in sections.iter().enumerate() {
        page.heading(2, name);
        page.paragraph(&node.description().unwrap_or_default());
        if let Some(words) = node.words() {
            word_table(&mut page, words);
        } else if node.has_properties() {
            object(&mut page, name, *node, &sections[..index]);
        } else {
            page.paragraph(&format!("It is {}.", type_name(*node)));
        }
    }
    page.finish()
}

/// Breadth first, so that the objects near the top level come first.
fn sections(root: Node<'_>) -> Vec<(&str, Node<'_>)> {
    let mut sections = vec![(TOP_LEVEL, root)];
    let mut next = 0;
    while let Some((_, node)) = sections.get(next).copied() {
        let fields = node.properties();
        let described_here = fields.filter(|(name, field)| !holds_scenario(name, *field));
        let nested = described_here.map(|(_, field)| field).chain([node]);
        for (name, definition) in nested.flat_map(Node::definitions) {
            let is_known = sections.iter().any(|(known, _)| *known == name);
            let is_listed_inline = definition.words().is_some_and(|it| !are_described(&it));
            if !is_known && !is_listed_inline {
                sections.push((name, definition));
            }
        }
        next += 1;
    }
    sections
}

fn holds_scenario(name: &str, field: Node<'_>) -> bool {
    SCENARIO_FIELDS.contains(&name) && field.target().is_some()
}

fn object(page: &mut Page, name: &str, node: Node<'_>, earlier: &[(&str, Node<'_>)]) {
    let shared_with = |other: Node<'_>| -> Vec<&str> {
        let fields = node.properties();
        let shared = fields.filter(|(field, own)| other.value["properties"][field] == *own.value);
        shared.map(|(field, _)| field).collect()
    };
    let candidates = earlier.iter().rev();
    let closest = candidates
        .map(|(other, node)| (*other, shared_with(*node)))
        .filter(|(_, shared)| shared.len() >= MIN_SHARED_FIELDS)
        .max_by_key(|(_, shared)| shared.len());
    let shared = closest.as_ref().map_or(&[][..], |(_, shared)| shared);
    let own = node
        .properties()
        .filter(|(field, _)| !shared.contains(field));
    let rows = own.map(|(field, schema)| {
        let description = schema.description();
        let optional = if node.requires(field) {
            ""
        } else {
            ", optional"
        };
        let kind = if holds_scenario(field, schema) {
            "[scenario keys](../scenario.md)".to_owned()
        } else {
            type_name(schema)
        };
        vec![
            format!("`{field}`"),
            format!("{kind}{optional}"),
            description.unwrap_or_else(|| panic!("{name}.{field} needs a doc comment")),
        ]
    });
    page.table(&["Field", "Type", "Meaning"], rows);
    if let Some((other, shared)) = &closest {
        let (other, shared) = (link(other, other), code_list(shared.iter().copied()));
        page.paragraph(&format!(
            "It has these fields in common with {other}: {shared}."
        ));
    }
}

fn type_name(node: Node<'_>) -> String {
    if let Some(words) = node.words().filter(|words| !are_described(words)) {
        return code_list(words.iter().map(|word| word.text.as_str()));
    }
    if let Some((name, target)) = node.target() {
        return if target.has_properties() || target.words().is_some() {
            link(name, name)
        } else {
            type_name(target)
        };
    }
    let simple = node
        .types()
        .into_iter()
        .map(|name| match (name, node.item(), node.entry()) {
            ("array", Some(item), _) => format!("list of {}", bracketed(type_name(item))),
            ("object", _, Some(entry)) => format!("map to {}", bracketed(type_name(entry))),
            _ => name.to_owned(),
        });
    let mut names: Vec<String> = simple
        .chain(node.alternatives().into_iter().map(type_name))
        .collect();
    names.dedup();
    if names.is_empty() {
        "any".to_owned()
    } else {
        names.join(" or ")
    }
}

fn bracketed(name: String) -> String {
    if name.contains(" or ") {
        format!("({name})")
    } else {
        name
    }
}
