//! Client profiles behave like the published packages, which run against `tidegate serve`.
//!
//! These tests install packages and run in real time, so they are left to `make soak-clients`.

#[path = "../../crates/xtask/src/clients/situations.rs"]
mod situations;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;
use tidegate::{Lane, Scenario};
use tidegate_core::machine::Time;
use tidegate_model::event::{Event, Observer, Outcome};

use crate::common;
use crate::served::{Served, run};
use situations::{BASE, SITUATIONS, scenario};

/// The server events that are compared.
const TRAFFIC: [&str; 8] = [
    "Stored",
    "Rejected",
    "ControlReceived",
    "AckSent",
    "GapSent",
    "ErrorSent",
    "PubAckSent",
    "RefusalSent",
];

#[derive(Debug, Default)]
struct Observed {
    /// A set, because a third ping may race the deadline.
    traffic: BTreeSet<String>,
    /// `success`, `timeout` or `error`, and the highest sequence or count given to the application.
    result: String,
}

impl Observed {
    /// Records an event in its trace form, without the fields that depend on the payload.
    fn record(&mut self, event: &str) {
        if TRAFFIC.iter().any(|name| event.starts_with(name)) {
            let fields = event
                .split(", ")
                .filter(|field| !field.starts_with("bytes") && !field.starts_with("digest"));
            self.traffic.insert(fields.collect::<Vec<_>>().join(", "));
        }
    }
}

impl Observer for Observed {
    fn see(&mut self, _: Time, event: &Event) {
        self.record(&format!("{event:?}"));
        if let Event::BatchEnded {
            outcome,
            acknowledged,
            ..
        } = event
        {
            let result = match outcome {
                Outcome::Committed => "success",
                Outcome::TimedOut => "timeout",
                _ => "error",
            };
            self.result = format!("{result} {acknowledged}");
        }
    }
}

/// Runs a command that must succeed, and returns its output.
fn succeed(folder: &Path, words: &[&str]) -> String {
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).current_dir(folder);
    let done = run(&mut command, Duration::from_secs(600));
    assert_eq!(done.code, Some(0), "{words:?}: {}", done.err);
    done.out.trim().to_owned()
}

/// Copies an application to a folder that keeps its packages between runs.
fn prepare(profile: &str, files: &[&str]) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"))
        .join("profiles")
        .join(profile);
    std::fs::create_dir_all(&folder).unwrap();
    for file in files {
        std::fs::copy(
            common::tree::top()
                .join("tests/clients/profiles")
                .join(file),
            folder.join(file),
        )
        .unwrap();
    }
    folder
}

fn observe_package(
    scenario: &Scenario,
    overrides: &[&str],
    folder: &Path,
    command: &[&str],
) -> Observed {
    let scratch = tempfile::tempdir().unwrap();
    let (source, trace) = (format!("toml:{BASE}"), scratch.path().join("trace.txt"));
    let mut arguments = vec![source.as_str(), "--trace", trace.to_str().unwrap()];
    arguments.extend(overrides.iter().flat_map(|change| ["--set", change]));
    let mut served = Served::start(&arguments);
    let group = &scenario.settings.publishers[0];
    let job = json!({
        "url": served.url,
        "subject": group.subject,
        "messages": group.messages,
        "flow": group.flow,
        "outstanding": group.outstanding_acks,
        "gap": group.gap,
        "commit": group.commit,
        "timeout": group.ack_timeout.0.as_secs_f64(),
        "pause": group.publish_cost.0.as_secs_f64(),
        "rejected": group.headers.iter().flat_map(|rule| rule.from..=rule.to).collect::<Vec<_>>(),
    })
    .to_string();
    let mut observed = Observed {
        result: succeed(folder, &[command, &[job.as_str()]].concat()),
        ..Observed::default()
    };
    served.stop(Signal::TERM);
    for line in std::fs::read_to_string(trace).unwrap().lines() {
        observed.record(line.split_once(' ').unwrap().1);
    }
    observed
}

fn compare(profile: &str, folder: &Path, command: &[&str]) {
    let mut differences = Vec::new();
    for (name, overrides) in SITUATIONS {
        let scenario = scenario(overrides, &format!("profile={profile}"));
        let settings = &scenario.settings;
        // These happen inside the application, where `serve` cannot inject them.
        if settings.faults.iter().any(|fault| fault.refused)
            || !settings.publishers[0].pauses.is_empty()
        {
            continue;
        }
        let mut model = Observed::default();
        common::run_in(&scenario, 1, Lane::Event, Some(&mut model));
        let real = observe_package(&scenario, overrides, folder, command);
        assert!(!real.traffic.is_empty(), "{name}");
        for (side, own, other) in [("profile", &model, &real), ("package", &real, &model)] {
            let extra: Vec<_> = own.traffic.difference(&other.traffic).collect();
            if own.result != other.result || !extra.is_empty() {
                differences.push(format!("{name}, {side}: {} {extra:?}", own.result));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

fn compare_python(profile: &str, package: &str) {
    let folder = prepare(profile, &["publish.py"]);
    // A script's own folder is on the module path.
    succeed(
        &folder,
        &[
            "python3.13",
            "-m",
            "pip",
            "install",
            "--upgrade",
            "--target",
            ".",
            package,
        ],
    );
    compare(profile, &folder, &["python3.13", "publish.py", profile]);
}

#[test]
#[ignore = "make soak-clients"]
fn go_matches_its_package() {
    let folder = prepare("go", &["publish.go", "go.mod"]);
    succeed(
        &folder,
        &[
            "go",
            "build",
            "-mod=mod",
            "-buildvcs=false",
            "-o",
            "publish",
        ],
    );
    compare("go", &folder, &[folder.join("publish").to_str().unwrap()]);
}

#[test]
#[ignore = "make soak-clients"]
fn javascript_matches_its_package() {
    let folder = prepare("javascript", &["publish.mjs"]);
    succeed(
        &folder,
        &[
            "npm",
            "install",
            "--no-audit",
            "--prefix",
            ".",
            "@nats-io/jetstream@3.4.0",
            "@nats-io/transport-node@3.4.0",
        ],
    );
    compare("javascript", &folder, &["node", "publish.mjs"]);
}

#[test]
#[ignore = "make soak-clients"]
fn python_matches_its_package() {
    compare_python("python", "nats-jetstream-extra==0.1.0");
}

#[test]
#[ignore = "make soak-clients"]
fn natsio_matches_its_package() {
    compare_python("natsio", "natsio-jetstream-batch==0.1.1");
}
