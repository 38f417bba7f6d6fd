//! Scenarios with `[cluster]`: placement, interfaces, disks, faults and consumers.

mod faults;
mod limits;
mod published;
mod resources;
mod sizing;

use tidegate::{RunOptions, Scenario, Target};
use tidegate_core::machine::Time;
use tidegate_model::event::{Event, Observer};
use tidegate_report::RunReport;

/// A closed loop that is measured for 200 ms, once its queues have filled.
const SHORT: (&str, &str) = ("warm_up = '100ms'", "stop = '300ms'");

struct Ignore;

impl Observer for Ignore {
    fn see(&mut self, _: Time, _: &Event) {}
}

fn scenario(top: &str, group: &str) -> Scenario {
    let text = format!("{top}\n[[publishers]]\n{group}").replace("; ", "\n");
    Scenario::parse("cluster.toml", &text).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn report(scenario: &Scenario, seed: u64) -> RunReport {
    let options = RunOptions::default().seed(seed);
    let report = tidegate::run_report(scenario, Target::Simulator, options).unwrap();
    assert_eq!(report.violations, [], "seed {seed}");
    report
}

fn run_short(top: &str, group: &str) -> RunReport {
    let (top, group) = (
        format!("{}; {top}", SHORT.0),
        format!("{}; {group}", SHORT.1),
    );
    report(&scenario(&top, &group), 1)
}

fn rate(report: &RunReport) -> f64 {
    report.throughput.messages_per_second
}

#[track_caller]
fn assert_within(value: f64, range: std::ops::RangeInclusive<f64>) {
    assert!(range.contains(&value), "{value} is outside {range:?}");
}
