//! Each known bug fails as its file says, and passes once it is fixed.

use tidegate::{Lane, Scenario, Substrate, Verdict};

use crate::common;

#[test]
fn known_bugs_reproduce_and_their_fixes_pass() {
    let files = common::files("sims/nats/known-bugs");
    let (fixes, bugs): (Vec<_>, Vec<_>) =
        files.iter().partition(|file| file.ends_with(".fixed.toml"));
    assert!(bugs.len() >= 20, "{bugs:?}");
    assert_eq!(bugs.len(), fixes.len());
    for file in bugs {
        let text = std::fs::read_to_string(file).unwrap();
        assert!(text.contains("\n# source: "), "{file} names no source");
        let bug = Scenario::read(file).unwrap();
        let fix = Scenario::read(&file.replace(".toml", ".fixed.toml")).unwrap();
        assert!(
            matches!(
                bug.settings.expect.verdict,
                Verdict::Stall | Verdict::Violation
            ),
            "{file}"
        );
        assert_eq!(fix.settings.expect.verdict, Verdict::Pass, "{file}");
        assert_eq!(
            bug.settings.faults, fix.settings.faults,
            "{file}: a fix must survive the same faults"
        );
        for scenario in [&bug, &fix] {
            for lane in [scenario.settings.lane(), Lane::Wire(Substrate::Event)] {
                let result = common::simulate(scenario, scenario.settings.seed, lane);
                assert!(
                    result.expected,
                    "{} in {lane:?}: {:?}",
                    scenario.file, result.unmet
                );
                // A fault search ignores outages.
                let is_finding = !result.violations.is_empty()
                    || result.stalls.iter().any(|stall| !stall.outage);
                assert_eq!(
                    is_finding,
                    result.verdict != Verdict::Pass,
                    "{file} in {lane:?}"
                );
            }
        }
    }
}
