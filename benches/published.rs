//! Compares the simulator, without a calibration for the hardware, with throughput that others have published.
//! Fails if it is further off than the manual says. `TIDEGATE` selects another binary.

#![expect(clippy::expect_used, reason = "a benchmark may panic")]

mod binary;

use std::process::ExitCode;

use serde::Deserialize;

use self::binary::tidegate;

const MEASUREMENTS: &str = include_str!("../results/published.toml");
/// The errors that `docs/accuracy.md` states, as factors.
const TYPICAL_ERROR: f64 = 2.0;
const WORST_ERROR: f64 = 4.0;

#[derive(Deserialize)]
struct Measurements {
    source: Vec<Source>,
}

#[derive(Deserialize)]
struct Source {
    name: String,
    /// The arguments of `tidegate sim` that all of its runs share.
    arguments: String,
    runs: Vec<Run>,
}

#[derive(Deserialize)]
struct Run {
    arguments: String,
    messages_per_second: f64,
}

fn main() -> ExitCode {
    let measurements: Measurements = toml::from_str(MEASUREMENTS).expect("valid measurements");
    let mut factors = Vec::new();
    for source in &measurements.source {
        println!("{}", source.name);
        for run in &source.runs {
            let simulated = simulate(&format!("{} {}", source.arguments, run.arguments));
            let ratio = simulated / run.messages_per_second;
            println!(
                "  published {:>7.0}, simulated {simulated:>7.0} msg/s, ratio {ratio:.2}: {}",
                run.messages_per_second, run.arguments
            );
            factors.push(ratio.max(ratio.recip()));
        }
    }
    factors.sort_by(f64::total_cmp);
    let (median, worst) = (factors[factors.len() / 2], factors[factors.len() - 1]);
    println!(
        "{} runs are off by a factor of {median:.1} at the median, and {worst:.1} at worst",
        factors.len()
    );
    ExitCode::from(u8::from(median > TYPICAL_ERROR || worst > WORST_ERROR))
}

/// The acknowledged messages per second.
fn simulate(arguments: &str) -> f64 {
    let result = tidegate(&format!("sim {arguments}"));
    assert_eq!(result["expected"], true, "{arguments}: {}", result["unmet"]);
    let throughput = &result["throughput"]["messages_per_second"];
    throughput.as_f64().expect("a throughput")
}
