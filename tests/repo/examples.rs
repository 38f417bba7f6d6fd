//! The examples of the scenario pages parse.

use tidegate::Scenario;

use crate::common::tree::{files, read};

/// The overview followed by the topic pages.
fn reference() -> String {
    let mut text = read("docs/scenarios.md");
    for page in files("docs/scenarios", "md") {
        text.push_str(&read(&page));
    }
    text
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
