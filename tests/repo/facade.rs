//! Only the facade knows that the released API splits a scenario in two.

use crate::common::tree;

/// The released result stores both parts, so its type belongs to the facade as well.
const FACADE: [&str; 5] = [
    "crates/compat/",
    "crates/scenario/src/facade/",
    "/facade.rs",
    "crates/report/src/run_report.rs",
    "src/types.rs",
];

#[test]
fn only_the_facade_names_the_split() {
    let sources = [tree::files("crates", "rs"), tree::files("src", "rs")].concat();
    let internal = sources
        .iter()
        .filter(|file| !FACADE.iter().any(|part| file.contains(part)));
    let mut checked = 0;
    for file in internal {
        let text = tree::read(file);
        let code = text
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"));
        let mut words = code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric()));
        let found = words.find(|word| *word == "Setup" || word.ends_with("Extensions"));
        assert_eq!(found, None, "{file}: use `Config`");
        checked += 1;
    }
    assert!(checked > 100);
}
