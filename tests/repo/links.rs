//! Every relative link in the documentation leads to a file, and to a heading if it names one.

use std::collections::BTreeSet;
use std::path::Path;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use crate::common::tree::{files, top};

fn parse(text: &str) -> Parser<'_> {
    Parser::new_ext(text, Options::ENABLE_TABLES)
}

/// The anchors that GitHub gives to the headings of a page.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut heading: Option<String> = None;
    for event in parse(text) {
        match (event, &mut heading) {
            (Event::Start(Tag::Heading { .. }), _) => heading = Some(String::new()),
            (Event::Text(part) | Event::Code(part), Some(heading)) => heading.push_str(&part),
            (Event::End(TagEnd::Heading(_)), Some(text)) => {
                let is_kept = |c: &char| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_');
                let anchor: String = text.to_lowercase().chars().filter(is_kept).collect();
                let anchor = anchor.replace(' ', "-");
                let numbered = (1..).map(|repeat| format!("{anchor}-{repeat}"));
                let mut names = std::iter::once(anchor.clone()).chain(numbered);
                let unused = names.find(|name| !anchors.contains(name)).unwrap();
                anchors.insert(unused);
                heading = None;
            }
            _ => {}
        }
    }
    anchors
}

fn broken_links(page: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(page).unwrap();
    let targets = parse(&text).filter_map(|event| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
            Some(dest_url.into_string())
        }
        _ => None,
    });
    let leads_nowhere = |target: &String| {
        let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
        let file = match file {
            "" => page.to_owned(),
            relative => page.with_file_name(relative),
        };
        if anchor.is_empty() {
            return !file.exists();
        }
        !std::fs::read_to_string(file).is_ok_and(|text| anchors(&text).contains(anchor))
    };
    let relative = targets.filter(|target| !target.contains("://"));
    relative.filter(leads_nowhere).collect()
}

#[test]
fn links_resolve() {
    let front = [
        "README.md",
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "CHANGELOG.md",
        "SECURITY.md",
    ];
    let nested =
        ["docs", "crates", "tests", "examples", "results"].map(|folder| files(folder, "md"));
    let pages = front.map(str::to_owned).into_iter().chain(nested.concat());
    // Running an example or a command leaves other files in these folders.
    let is_ours = |page: &String| {
        let depth = page.matches('/').count();
        match page.split('/').next() {
            Some("results") => depth == 1,
            Some("examples") => depth == 2,
            _ => true,
        }
    };
    let mut broken = Vec::new();
    for page in pages.filter(is_ours) {
        let links = broken_links(&top().join(&page)).into_iter();
        broken.extend(links.map(|link| format!("{page}: {link}")));
    }
    assert!(broken.is_empty(), "\n{}", broken.join("\n"));
}

#[test]
fn missing_files_and_headings_are_found() {
    let folder = tempfile::tempdir().unwrap();
    let page = folder.path().join("a.md");
    let text = "# The `[x]` key\n[1](#the-x-key) [2](a.md#y) [3](b.md) [4](a.md) `[5](c.md)`";
    std::fs::write(&page, text).unwrap();
    assert_eq!(broken_links(&page), ["a.md#y", "b.md"]);
}
