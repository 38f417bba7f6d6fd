//! The cost of a simulated leader change stays within the bounds measured on a real cluster.

#[expect(dead_code, reason = "the table generator reads the other fields")]
#[path = "../../crates/xtask/src/leader_changes/experiment.rs"]
mod experiment;

#[expect(dead_code, reason = "the table generator reads the other fields")]
#[path = "../../crates/xtask/src/leader_changes/accuracy.rs"]
mod accuracy;

use experiment::{CHANGES, FLOW, PUBLISHERS, impact};

/// A real cluster met each of these bounds too.
#[test]
fn a_leader_change_loses_a_window_and_costs_a_ping() {
    for change in &CHANGES {
        for gap in ["ok", "fail"] {
            let mut lost = 0;
            for seed in 1..=4 {
                let impact = impact(change, gap, seed);
                let case = format!("{} {gap} seed {seed}", change.name);
                assert!(
                    impact.lost <= PUBLISHERS * 3 * FLOW,
                    "{case}: {} lost",
                    impact.lost
                );
                lost += impact.lost;
                let leaderless = impact.leaderless;
                let (min, max) = match change.name {
                    "step-down" => (22.0, 30.0),
                    "kill" => (3_900.0, 40_000.0),
                    _ => (0.0, 60_000.0),
                };
                if let Some(leaderless) = leaderless {
                    assert!((min..=max).contains(&leaderless), "{case}: {leaderless} ms");
                }
                let batches = impact.committed + impact.ended_by_gap + impact.ended_otherwise;
                assert_eq!(batches, PUBLISHERS, "{case}");
                if gap == "ok" {
                    assert_eq!(impact.ended_by_gap, 0, "{case}");
                }
            }
            assert!(lost > 0, "{} {gap}: nothing is ever lost", change.name);
        }
    }
}

#[test]
fn loss_matches_real_servers() {
    let (load, keys) = accuracy::LOADS[1];
    let faults = accuracy::compare(load, keys, 9);
    assert_eq!(faults.len(), 5);
    let [median, worst] = accuracy::median_and_worst(faults.iter().map(|fault| fault.lost));
    assert!(median <= 0.25 && worst <= 0.6, "{median} {worst}");
}
