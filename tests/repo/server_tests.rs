//! Every nats-server test in `tests/repo/server-tests.md` has a counterpart that exists, or a
//! reason why not.

use std::collections::BTreeSet;

use crate::common::tree::read;
use crate::page::{Known, check_shown, rows};

const PAGE: &str = "tests/repo/server-tests.md";
/// The header of each table.
const HEADER: &str = "| Test | What it shows | Covered by |";
/// Where a test of the server has no counterpart here, the reason follows these words.
const EXEMPT: [&str; 2] = ["*does not apply*", "*do not apply*"];

/// One line per problem.
fn check(page: &str, known: &Known) -> Vec<String> {
    let mut findings = Vec::new();
    let mut seen = BTreeSet::new();
    for (line, cells) in rows(page, HEADER) {
        let [test, shows, covered] = cells[..] else {
            findings.push(format!("{PAGE}:{line}: {} cells, expected 3", cells.len()));
            continue;
        };
        if !seen.insert(test) {
            findings.push(format!("{PAGE}:{line}: {test} appears twice"));
        }
        if shows.is_empty() {
            findings.push(format!("{PAGE}:{line}: {test} shows nothing"));
        }
        let wrong = check_shown(covered, &EXEMPT, known).into_iter();
        findings.extend(wrong.map(|what| format!("{PAGE}:{line}: {test}: {what}")));
    }
    findings
}

#[test]
fn every_server_test_is_covered_or_exempt() {
    let findings = check(&read(PAGE), Known::scan_repository());
    assert!(findings.is_empty(), "\n{}", findings.join("\n"));
}
