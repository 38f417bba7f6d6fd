//! Writes the reference pages, and the JSON Schemas behind them.
//!
//! Every description comes from the code: the doc comments of keys, fields and warnings, the help of the command line,
//! and the explanations of the causes. The generator panics if one is missing.

mod causes;
mod commands;
mod fields;
mod keys;
mod markdown;
mod order;
mod schema;
mod warnings;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, schema_for};
use serde_json::Value;
use tidegate::types::report::{Comparison, ResultFile};
use tidegate::types::scenario::{scenario_schema, workload_schema};
use tidegate_study::{calibrate, capacity, plan, regret, sweep, tune};

use crate::Generated;

/// A JSON document that a command writes.
struct Output {
    /// The name of its page.
    name: &'static str,
    /// Who writes it.
    source: &'static str,
    /// The path of its schema within `docs`.
    schema_file: String,
    schema: Value,
}

impl Output {
    /// A document that tidegate only writes, so its schema lists the fields that are always there as required.
    fn written<T: JsonSchema>(name: &'static str, source: &'static str) -> Self {
        let generator = SchemaSettings::default().for_serialize().into_generator();
        Self {
            name,
            source,
            schema_file: format!("schemas/{name}.schema.json"),
            schema: generator.into_root_schema_for::<T>().to_value(),
        }
    }
}

fn outputs() -> Vec<Output> {
    vec![
        Output {
            name: "result",
            source: "`sim` and `live`",
            schema_file: "result.schema.json".to_owned(),
            schema: schema_for!(ResultFile).to_value(),
        },
        Output {
            name: "compare",
            source: "`compare`",
            schema_file: "comparison.schema.json".to_owned(),
            schema: schema_for!(Comparison).to_value(),
        },
        Output::written::<tune::Tuning>("tune", "`tune`"),
        Output::written::<regret::Regrets>("tune-many", "`tune` for many workloads or policies"),
        Output::written::<capacity::Capacity>("capacity", "`capacity`"),
        Output::written::<plan::Plan>("plan", "`plan`"),
        Output::written::<sweep::Sweep>("sweep", "`sweep`"),
        Output::written::<calibrate::Comparison>("calibrate", "`calibrate`"),
        Output::written::<tidegate::HuntReport>("hunt", "`hunt`"),
        Output::written::<tidegate_diagnose::Diagnosis>("diagnose", "`diagnose`"),
    ]
}

pub(crate) fn documents() -> Vec<Generated> {
    let json = |schema: &Value| format!("{schema:#}\n");
    let outputs = outputs();
    let mut files = vec![
        ("docs/scenario.schema.json", json(scenario_schema())),
        ("docs/workload.schema.json", json(&workload_schema())),
        ("docs/reference/README.md", index(&outputs)),
        ("docs/reference/scenario.md", keys::page(scenario_schema())),
        ("docs/reference/commands.md", commands::page()),
        ("docs/reference/causes.md", causes::page()),
        ("docs/reference/warnings.md", warnings::page()),
    ]
    .into_iter()
    .map(|(name, text)| (name.to_owned(), text))
    .collect::<Vec<_>>();
    for output in &outputs {
        files.push((format!("docs/{}", output.schema_file), json(&output.schema)));
        let page = format!("docs/reference/json/{}.md", output.name);
        files.push((page, fields::page(output)));
    }
    files
}

fn index(outputs: &[Output]) -> String {
    let mut page = markdown::Page::new("Reference");
    page.paragraph(
        "- [Commands and their options](commands.md)\n\
         - [Scenario keys](scenario.md)\n\
         - [Causes](causes.md) of stalls, violations and failures\n\
         - [Warnings](warnings.md)",
    );
    page.heading(2, "JSON output");
    page.paragraph(
        "Fields that end in `_ns` are nanoseconds. A later release may add fields, but removes and changes none.",
    );
    let rows = outputs.iter().map(|output| {
        vec![
            output.source.to_owned(),
            format!("[{0}](json/{0}.md)", output.name),
            format!("[{0}](../{0})", output.schema_file),
        ]
    });
    page.table(&["Written by", "Fields", "Schema"], rows);
    page.finish()
}
