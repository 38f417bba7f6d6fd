//! The regret of every setting by brute force, with `sweep`, to check `tune` against.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

/// The JSON document of a command, whose words are separated by spaces.
pub(crate) fn study(binary: &Path, command: &str) -> Value {
    let words = command.split_whitespace().chain(["--json"]);
    let output = Command::new(binary).args(words).output().unwrap();
    serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|_| panic!("{command}: {}", String::from_utf8_lossy(&output.stderr)))
}

/// How many workloads a setting fails to carry, and its p95 regret over the others.
pub(crate) type Score = (usize, f64);

/// The scores of the recommendation and of the best setting among `flows`, both by brute force.
pub(crate) fn compare(binary: &Path, workloads: &str, flows: &str, tuned: &Value) -> [Score; 2] {
    let chosen = &tuned["recommended"];
    let sweep = format!(
        "sweep {workloads} --vary flow={flows},{} --vary outstanding_acks=1..3",
        chosen["flow"]
    );
    let is_open_loop = tuned["workloads"][0]["metric"] == "response_p99_ns";
    let mut costs: BTreeMap<String, BTreeMap<(u64, u64), Option<f64>>> = BTreeMap::new();
    for point in study(binary, &sweep)["points"].as_array().unwrap() {
        let mut values = point["values"].as_object().unwrap().clone();
        let [flow, acks] =
            ["flow", "outstanding_acks"].map(|key| values.remove(key).unwrap().as_u64().unwrap());
        let cost = if is_open_loop {
            point["p99_ns"]["mean"].as_f64()
        } else {
            point["throughput_per_second"]["mean"]
                .as_f64()
                .map(f64::recip)
        };
        let row = costs.entry(Value::from(values).to_string()).or_default();
        row.insert((flow, acks), cost.filter(|_| point["status"] == "ok"));
    }
    costs.retain(|_, row| row.values().any(Option::is_some));
    let score = |setting: &(u64, u64)| {
        let regrets = costs.values().filter_map(|row| {
            Some(row[setting]? / row.values().flatten().copied().reduce(f64::min)?)
        });
        let mut regrets: Vec<_> = regrets.collect();
        regrets.sort_by(f64::total_cmp);
        let at = 0.95 * regrets.len().saturating_sub(1) as f64;
        let ends = regrets
            .get(at as usize)
            .zip(regrets.get(at.ceil() as usize));
        let p95 = ends.map_or(f64::INFINITY, |(low, high)| low + (high - low) * at.fract());
        (costs.len() - regrets.len(), p95)
    };
    let all = costs.values().next().unwrap().keys().map(score);
    let best = all.min_by(|a, b| a.partial_cmp(b).unwrap()).unwrap();
    let setting = ["flow", "outstanding_acks"].map(|key| chosen[key].as_u64().unwrap());
    [score(&setting.into()), best]
}
