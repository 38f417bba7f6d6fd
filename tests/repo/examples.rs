//! The examples of scenario files in the manual parse.

use tidegate::Scenario;

use crate::common::tree::{files, read};

#[test]
fn documented_examples_are_valid() {
    let mut pages = files("docs/reference/scenarios", "md");
    pages.extend(files("docs/guides", "md"));
    pages.push("docs/reference/live.md".to_owned());
    let documents: Vec<String> = pages.iter().map(|page| read(page)).collect();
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
            stream if stream.starts_with("[stream]") && stream.contains("orders.") => {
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
