//! Whether the model and the real server reach the same conclusion on random scenarios with faults.

use std::fmt::Write as _;
use std::ops::RangeInclusive;
use std::path::Path;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::{VERSION, conclusion, runs};

/// A paced load with one or two faults. Neither the model nor a hunt's generator had a part in choosing it.
fn scenario(seed: u64) -> String {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut pick = |choices: &[&'static str]| choices[random.random_range(0..choices.len())];
    let replicas = pick(&["1", "3", "3"]);
    let mut text = format!(
        "seed = {seed}\nstream.replicas = {replicas}\n\n[[publishers]]\narrival = 'constant'\nspread = true\n"
    );
    for (key, choices) in [
        (
            "profile",
            &[
                "'adr-50'",
                "'adr-50'",
                "'go'",
                "'javascript'",
                "'python'",
                "'jetstream-extra'",
            ][..],
        ),
        ("count", &["1", "1", "2", "3"]),
        ("flow", &["1", "5", "10", "50"]),
        ("outstanding_acks", &["1", "2", "2", "3"]),
        ("gap", &["'ok'", "'fail'"]),
        ("commit", &["'eob'", "'message'"]),
        ("messages", &["40", "100", "300"]),
        ("rate_per_second", &["100", "1000"]),
        ("ack_timeout", &["'2s'", "'20s'"]),
    ] {
        writeln!(text, "{key} = {}", pick(choices)).expect("writing to memory succeeds");
    }
    for _ in 0..pick(&["1", "1", "2"]).parse().unwrap_or(1) {
        let action = match pick(&["frame", "link", "server", "server"]) {
            "frame" => pick(&["drop", "drop", "duplicate"]),
            "link" => pick(&["cut", "hold", "slow"]),
            _ if replicas == "1" => pick(&["kill", "restart", "freeze"]),
            _ => pick(&[
                "step-down",
                "step-down",
                "kill",
                "restart",
                "freeze",
                "cut-routes",
                "hold-routes",
                "slow-routes",
            ]),
        };
        let keys = if ["drop", "duplicate"].contains(&action) {
            let frame = pick(&["message", "message", "flow-ack", "pub-ack", "eob"]);
            let nth = if frame.ends_with("b-ack") || frame == "eob" {
                "1"
            } else {
                pick(&["1", "2", "5", "17"])
            };
            format!("frame = '{frame}'\nnth = {nth}\n")
        } else {
            let mut keys = format!(
                "from = '{}'\n",
                pick(&["3300us", "12500us", "27700us", "35100us"])
            );
            if action != "step-down" {
                keys += &format!("until = '{}'\n", pick(&["100ms", "1s", "12s"]));
            }
            if action.starts_with("slow") {
                keys += &format!("delay = '{}'\n", pick(&["5ms", "200ms"]));
            }
            if replicas == "3" && !["step-down", "cut", "hold", "slow"].contains(&action) {
                keys += &format!("role = '{}'\n", pick(&["leader", "leader", "follower"]));
            }
            keys
        };
        write!(text, "\n[[faults]]\naction = '{action}'\n{keys}")
            .expect("writing to memory succeeds");
    }
    text
}

pub(crate) fn agreement(seeds: RangeInclusive<u64>, keep: Option<&Path>) {
    /// Elections follow the seed, so the model gets this many to show what the real server did.
    const MODEL_SEEDS: &str = "--seeds=1..20";
    let folder = tempfile::tempdir().expect("a temporary folder");
    let write = |seed: u64| {
        let path = folder.path().join(format!("{seed}.toml"));
        std::fs::write(&path, scenario(seed)).expect("the folder is writable");
        path.display().to_string()
    };
    let files: Vec<String> = seeds.clone().map(write).collect();
    let files: Vec<&str> = files.iter().map(String::as_str).collect();
    // The wire lane has the same clients and client network as a real server.
    let model = runs(&[&files[..], &["--lane=wire"]].concat());
    let real = runs(&[&files[..], &["--real-server", VERSION]].concat());
    let (mut same, mut possible, mut same_gaps, mut same_stored) = (0, 0, 0, 0);
    for ((seed, file), (model, real)) in seeds.zip(&files).zip(model.iter().zip(&real)) {
        same_gaps += usize::from(model["totals"]["gaps"] == real["totals"]["gaps"]);
        same_stored += usize::from(model["totals"]["stored"] == real["totals"]["stored"]);
        if conclusion(model) == conclusion(real) {
            same += 1;
            continue;
        }
        let others = runs(&[file, "--lane=wire", MODEL_SEEDS]);
        let is_possible = others
            .iter()
            .any(|other| conclusion(other) == conclusion(real));
        possible += usize::from(is_possible);
        let chance = if is_possible {
            " (as the model with another seed)"
        } else {
            ""
        };
        println!(
            "  seed {seed}: model {}, real {}{chance}",
            conclusion(model),
            conclusion(real)
        );
        if let Some(keep) = keep {
            std::fs::copy(file, keep.join(format!("{seed}.toml"))).expect("--keep names a folder");
        }
    }
    println!(
        "of {} scenarios, {same} have the same verdict and causes, and {possible} more with another seed of the model; \
         {same_gaps} have as many gaps, and {same_stored} as many stored messages",
        files.len()
    );
}
