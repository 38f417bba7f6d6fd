//! The commands in the README, Getting started and the guides print the output that those pages show.
//!
//! A `sh` block is compared with the `text` block that follows it, in which a line `...` stands for omitted lines.
//! It must succeed, unless it ends with the comment `# exits with 1`. The blocks of a page run in one folder.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use crate::common::tree::{files, read, top};
use crate::sandbox::Sandbox;

/// The most lines that a summary may have.
const SCREEN: usize = 50;
const FAILS: &str = "# exits with 1";
/// The log that the guide to stalls diagnoses, and links to.
const CAPTURE: &str = "tests/captures/rust-window-deadlock.log.gz";

struct Example {
    script: String,
    output: Option<String>,
}

fn examples(page: &str) -> Vec<Example> {
    let mut examples: Vec<Example> = Vec::new();
    let mut follows_script = false;
    let text = read(page);
    let mut rest = text.as_str();
    while let Some((before, after)) = rest.split_once("\n```") {
        let (kind, after) = after.split_once('\n').unwrap();
        let (block, after) = after.split_once("\n```").unwrap();
        if kind == "sh" {
            examples.push(Example {
                script: block.to_owned(),
                output: None,
            });
        } else if kind == "text" && follows_script && before.trim().is_empty() {
            examples.last_mut().unwrap().output = Some(block.to_owned());
        }
        follows_script = kind == "sh";
        rest = after;
    }
    examples
}

/// What `script` prints in `folder`.
fn printed(script: &str, folder: &Path) -> String {
    let binary = Path::new(env!("CARGO_BIN_EXE_tidegate"));
    let path = std::env::var("PATH").unwrap();
    let path = format!("{}:{path}", binary.parent().unwrap().display());
    let output = Command::new("sh")
        .args(["-euc", script])
        .current_dir(folder)
        .env("PATH", path)
        .output()
        .unwrap();
    let code = i32::from(script.ends_with(FAILS));
    assert_eq!(output.status.code(), Some(code), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The widths of a table's columns depend on rows that an excerpt leaves out.
fn without_padding(text: &str) -> String {
    let words = text.split(' ').filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(" ")
}

/// Runs the examples of `pages` that quote their output, and each distinct script only once.
fn check(pages: &[&str]) {
    let folder = tempfile::tempdir().unwrap();
    std::fs::copy(top().join(CAPTURE), folder.path().join("nats-server.log")).unwrap();
    let mut outputs = BTreeMap::new();
    for Example { script, output } in pages.iter().flat_map(|page| examples(page)) {
        let Some(output) = output else { continue };
        let printed = outputs
            .entry(script.clone())
            .or_insert_with(|| printed(&script, folder.path()));
        let is_one_command = script.matches("tidegate ").count() == 1;
        assert!(
            !is_one_command || printed.lines().count() <= SCREEN,
            "{script} prints more than one screen:\n{printed}"
        );
        for excerpt in output.split("\n...") {
            assert!(
                without_padding(printed).contains(&without_padding(excerpt)),
                "{script} lacks\n{excerpt}\nin\n{printed}"
            );
        }
    }
    assert!(!outputs.is_empty(), "{pages:?}");
}

#[test]
fn a_long_diagram_is_cut_to_the_screen() {
    let out = Sandbox::new().run(&["sim", "example:bug-false-gap"]).out;
    assert!(out.lines().count() <= SCREEN, "{out}");
    assert!(out.contains("[deduplicates 501..504]"), "{out}");
}

#[test]
fn readme_and_sizing_guide_quote_real_output() {
    check(&["README.md", "docs/guides/size.md"]);
}

#[test]
fn getting_started_and_tuning_guide_quote_real_output() {
    check(&["docs/getting-started.md", "docs/guides/tune.md"]);
}

#[test]
fn the_other_guides_quote_real_output() {
    // A calibration takes minutes on real servers. `calibrate.rs` checks the figures that its guide quotes.
    let elsewhere = ["size.md", "tune.md", "calibrate.md"];
    for guide in files("docs/guides", "md") {
        if !elsewhere.iter().any(|name| guide.ends_with(name)) {
            check(&[&guide]);
        }
    }
}

#[test]
fn every_command_of_the_first_pages_is_checked() {
    let all = ["README.md", "docs/getting-started.md"].map(examples);
    let (checked, others): (Vec<_>, Vec<_>) =
        all.iter().flatten().partition(|one| one.output.is_some());
    for line in others.iter().flat_map(|one| one.script.lines()) {
        if let Some(arguments) = line.strip_prefix("cargo run --release -- ") {
            let command = format!("tidegate {arguments}");
            assert!(checked.iter().any(|one| one.script == command), "{line}");
        } else {
            assert!(line.starts_with("cargo "), "{line}");
        }
    }
}
