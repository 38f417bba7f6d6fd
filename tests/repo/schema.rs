//! The scenario reference documents every key of the schema, and its examples parse.

use std::collections::BTreeSet;

use serde_json::Value;
use tidegate::Scenario;
use tidegate_scenario::scenario_schema;

use crate::common::tree::{files, read};

/// The overview followed by the topic pages. Each page's title ends the preceding section.
fn reference() -> String {
    let mut text = read("docs/scenarios.md");
    for page in files("docs/scenarios", "md") {
        text.push_str(&read(&page));
    }
    text
}

/// The sections that document each struct.
const SECTIONS: &[(&str, &str)] = &[
    ("tidegate scenario", "## Top-level keys"),
    ("StreamSettings", "## `[stream]`"),
    ("Placement", "## `placement`"),
    ("Consumers", "## `[[consumers]]`"),
    ("Publishers", "## `[[publishers]]`"),
    ("Publishers", "## Arrivals and schedules"),
    ("RateChange", "## `rates`"),
    ("TimestampsFile", "## `timestamps`"),
    ("SizeRange", "### Uniform sizes"),
    ("WeightedSize", "### Weighted sizes"),
    ("SizeSpread", "### Log-normal sizes"),
    ("KnobOverrides", "## `knobs`"),
    ("Pause", "## `pauses`"),
    ("HeaderRule", "## `headers`"),
    ("ServerSettings", "## `[server]`"),
    ("PolicySettings", "## `[policy]`"),
    ("CpuSettings", "## `[cpu]`"),
    ("ClusterSettings", "## `[cluster]`"),
    ("NodeSettings", "## `[[cluster.node]]`"),
    ("DiskSettings", "## `[disk]`"),
    ("NetworkSettings", "## `[network]`"),
    ("RaftSettings", "## `[raft]`"),
    ("Probe", "## `[[probes]]`"),
    ("Fault", "## `[[faults]]`"),
    ("LiveSettings", "## `[live]`"),
    ("Expect", "## `[expect]`"),
];

/// Keys whose range in a file is narrower than their type: the document names what bounds them.
const BOUNDED_BY_OTHERS: &[&str] = &["after", "from", "to", "publisher"];

/// The text of `document` under `heading`, up to the next heading of the same or a higher level.
fn section<'a>(document: &'a str, heading: &str) -> &'a str {
    let start = document
        .find(&format!("\n{heading}\n"))
        .unwrap_or_else(|| panic!("the scenario reference has no heading `{heading}`"));
    let body = &document[start + heading.len() + 2..];
    let level = heading.bytes().take_while(|&byte| byte == b'#').count();
    let end = (1..=level)
        .filter_map(|level| body.find(&format!("\n{} ", "#".repeat(level))))
        .min();
    &body[..end.unwrap_or(body.len())]
}

/// What `document` leaves out of `schema`.
fn unexplained(document: &str, schema: &Value) -> Vec<String> {
    let mut missing = Vec::new();
    let definitions = schema["$defs"].as_object().unwrap();
    let top = ("tidegate scenario", schema);
    let tables = definitions
        .iter()
        .map(|(name, schema)| (name.as_str(), schema));
    let tables = tables.filter(|(_, schema)| schema["type"] == "object");
    for (name, table) in std::iter::once(top).chain(tables) {
        let sections = SECTIONS.iter().filter(|(section, _)| *section == name);
        let headings: Vec<&str> = sections.map(|(_, heading)| *heading).collect();
        if headings.is_empty() {
            missing.push(format!("a section for {name}"));
            continue;
        }
        let text: String = headings
            .iter()
            .map(|heading| section(document, heading))
            .collect();
        let heading = headings.join(" or ");
        for (key, schema) in table["properties"].as_object().unwrap() {
            let row = format!("\n| `{key}` | ");
            match text
                .split_once(&row)
                .and_then(|(_, row)| row.lines().next())
            {
                Some(row) => missing.extend(mismatches(key, row, schema, &heading)),
                None => missing.push(format!("`{key}` under {heading}")),
            }
        }
    }
    let words = definitions.values().flat_map(|schema| {
        let choices = schema["oneOf"].as_array().into_iter().flatten();
        choices.filter_map(|choice| choice["const"].as_str())
    });
    let words: BTreeSet<&str> = words.collect();
    missing.extend(
        words
            .into_iter()
            .filter(|word| !document.contains(&format!("`\"{word}\"`")))
            .map(|word| format!("the word `\"{word}\"`")),
    );
    missing
}

/// Differences between the row of `key` (default, allowed values, meaning) and its schema.
fn mismatches(key: &str, row: &str, schema: &Value, heading: &str) -> Vec<String> {
    let cells: Vec<&str> = row.split(" | ").collect();
    let mut missing = Vec::new();
    let mut require = |cell: &str, what: &Value| {
        // Zero prints in its smallest unit; people write seconds.
        let wanted = what.to_string().replace("\"0ns\"", "\"0s\"");
        let documented = match what {
            Value::Number(_) => cell
                .split(|c: char| !c.is_ascii_digit() && c != '.')
                .any(|word| word == wanted),
            _ => cell.contains(&wanted),
        };
        if !what.is_null() && !documented {
            missing.push(format!("{what} in the row of `{key}` under {heading}"));
        }
    };
    if schema["default"].is_array() && schema["default"] == serde_json::json!([]) {
        require(&format!("\"{}\"", cells[0]), &"none".into());
    } else if !schema["default"].is_object() {
        require(cells[0], &schema["default"]);
    }
    for end in ["minimum", "maximum", "x-minimum", "x-maximum", "maxLength"] {
        if !BOUNDED_BY_OTHERS.contains(&key) && schema.get("enum").is_none() && schema[end] != 0 {
            require(cells[1], &schema[end]);
        }
    }
    missing
}

#[test]
fn documented_examples_are_valid() {
    let documents = [reference(), read("README.md")];
    let mut examples = 0;
    for example in documents
        .iter()
        .flat_map(|text| text.split("```toml\n").skip(1))
    {
        let example = example.split("```").next().unwrap();
        let head = "format = 1\nabout = \"x\"\n";
        let text = match example {
            whole if whole.starts_with("about") && whole.contains("[[publishers]]") => {
                whole.to_owned()
            }
            top if top.starts_with("format") => format!("{top}[[publishers]]\n"),
            sections if sections.contains("[[publishers]]") => format!("{head}{sections}"),
            stream if stream.starts_with("[stream]") => {
                format!("{head}{stream}[[publishers]]\nsubject = \"orders.a\"\n")
            }
            sections if sections.starts_with('[') => format!("{head}{sections}[[publishers]]\n"),
            keys => format!("{head}[[publishers]]\n{keys}"),
        };
        if let Err(error) = Scenario::parse("example.toml", &text) {
            panic!("{error}\n{text}");
        }
        examples += 1;
    }
    assert!(examples > 8, "{examples}");
}

#[test]
fn every_key_and_value_is_documented() {
    let document = reference();
    assert_eq!(unexplained(&document, scenario_schema()), [""; 0]);
}
