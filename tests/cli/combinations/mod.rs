//! Every command on random combinations of storage, replicas, client, arrivals, consumers, cluster and window.
//!
//! `TIDEGATE_COMBINATIONS` and `TIDEGATE_LIVE_COMBINATIONS` set the number of seeds, and
//! `TIDEGATE_FIRST_COMBINATION` the first.

mod generate;

use serde_json::Value;
use tidegate_scenario::{Arrival, ClientKind};

use self::generate::{Combination, REPLAY_FILE, replay_text};
use crate::common::env_or;
use crate::sandbox::{CommandOutput, Sandbox};

const FILE: &str = "s.toml";

/// A command that takes a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Command {
    Sim,
    Sweep,
    Hunt,
    Tune,
    Capacity,
    Plan,
}

/// Every seed is simulated, and one in this many also runs each of the slower commands.
const SEEDS_PER_STUDY: u64 = 50;
const STUDIES: [Command; 5] = [
    Command::Sweep,
    Command::Hunt,
    Command::Tune,
    Command::Capacity,
    Command::Plan,
];

impl Command {
    /// The searches saturate the server, so a slow one keeps them short.
    const fn line(self) -> &'static str {
        match self {
            Self::Sim => "sim s.toml --out run",
            Self::Sweep => "sweep s.toml --vary stream.storage=file,memory --repeats 1 --jobs 1",
            Self::Hunt => "hunt s.toml --repaired --seeds 1..2 --jobs 1",
            Self::Tune => "tune s.toml --duration 500ms --set server.message_cost=50us --jobs 1",
            Self::Capacity => {
                "capacity s.toml --duration 500ms --set server.message_cost=200us --jobs 1"
            }
            Self::Plan => "plan s.toml --duration 500ms --quick --repeats 1 --jobs 1",
        }
    }

    /// Whether the manual says that the command does not apply to this load.
    fn may_refuse(self, combination: &Combination) -> bool {
        let has_acks = combination.client != ClientKind::Publish;
        match self {
            Self::Sim | Self::Sweep | Self::Hunt => false,
            Self::Tune => !combination.client.is_fast_ingest(),
            Self::Capacity => !has_acks,
            Self::Plan => !has_acks || combination.arrival == Arrival::Closed,
        }
    }
}

struct Case {
    combination: Combination,
    sandbox: Sandbox,
}

impl Case {
    fn new(seed: u64) -> Self {
        let combination = Combination::draw(seed);
        let (text, replay) = (combination.text(), replay_text());
        Self {
            sandbox: Sandbox::with(&[(FILE, &text), (REPLAY_FILE, &replay)]),
            combination,
        }
    }

    fn run(&self, line: &str) -> CommandOutput {
        self.sandbox.run(&line.split(' ').collect::<Vec<_>>())
    }

    /// Runs a command, and returns its JSON unless it rightly refuses the load.
    fn check(&self, command: Command) -> Result<Option<Value>, String> {
        let output = self.run(&format!("{} --json", command.line()));
        let complaint = |what: &str| format!("{}: {what}\n{}", command.line(), output.err);
        if let Some(key) = blamed_keys(&output.err).find(|key| !self.combination.has_key(key)) {
            return Err(complaint(&format!(
                "blames {key}, which is not in the file"
            )));
        }
        match output.code {
            Some(0 | 1) => {}
            Some(2) if command.may_refuse(&self.combination) => return Ok(None),
            code => return Err(complaint(&format!("exits with {code:?}"))),
        }
        let document = output.document();
        // A hunt injects faults, in which only the built-in clients are correct.
        let is_correct = match command {
            Command::Hunt => matches!(
                self.combination.client,
                ClientKind::Core | ClientKind::Atomic
            ),
            Command::Tune | Command::Plan => self.combination.client != ClientKind::JetstreamExtra,
            Command::Sim | Command::Sweep | Command::Capacity => {
                self.combination.known_bug().is_none()
            }
        };
        if is_correct && has_finding(&document) {
            return Err(complaint("reports a violation or a stall"));
        }
        Ok(Some(document))
    }

    /// Simulates the scenario, reads the result back with `report` and `compare`, and returns it.
    fn simulate(&self) -> Result<Value, String> {
        let result = self.check(Command::Sim)?.unwrap();
        let findings = ["violations", "stalls"].map(|kind| result[kind].as_array().unwrap());
        let causes: Vec<_> = findings
            .into_iter()
            .flatten()
            .map(|finding| finding["cause"].as_str())
            .collect();
        let known_bug = self.combination.known_bug();
        let is_known = !causes.is_empty() && causes.iter().all(|cause| *cause == known_bug);
        if result["verdict"] != "pass" && !is_known && !self.overflows_ingest_queue(&result) {
            return Err(format!("sim: {}", result["unmet"]));
        }
        Ok(result)
    }

    /// Whether atomic batches or async windows, which the server cannot slow down, overflowed the ingest queue, and
    /// the result says so.
    fn overflows_ingest_queue(&self, result: &Value) -> bool {
        let warnings = result["warnings"].as_array().unwrap();
        let errors = result["totals"]["errors"].as_object().unwrap();
        let codes: &[&str] = match self.combination.client {
            client if client.is_atomic() => &["10176", "429"],
            ClientKind::JetstreamAsync => &["10167", "499"],
            _ => return false,
        };
        result["verdict"] == "failed"
            && errors.keys().all(|code| codes.contains(&code.as_str()))
            && warnings
                .iter()
                .any(|warning| warning["code"] == "window-exceeds-queue")
    }

    fn check_saved_result(&self) -> Result<(), String> {
        for line in ["report run --out pages", "compare run run"] {
            let output = self.run(line);
            if output.code != Some(0) {
                return Err(format!(
                    "{line}: exits with {:?}\n{}{}",
                    output.code, output.out, output.err
                ));
            }
        }
        Ok(())
    }
}

/// The keys that errors name, as in `s.toml:3: publishers[0].flow: ...`.
fn blamed_keys(errors: &str) -> impl Iterator<Item = &str> {
    let is_key_character =
        |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "_.[]".contains(c);
    let parts = errors.lines().flat_map(|line| line.rsplit(": ").skip(1));
    parts.filter(move |part| {
        *part != FILE && part.contains(['.', '[']) && part.chars().all(is_key_character)
    })
}

/// Whether any run, candidate or hunt in a command's JSON has a violation or a stall.
fn has_finding(value: &Value) -> bool {
    match value {
        Value::Object(object) => object.iter().any(|(key, value)| match key.as_str() {
            "verdict" | "status" | "kind" => {
                value == "violation" || value == "stall" || value == "stalled"
            }
            _ => has_finding(value),
        }),
        Value::Array(items) => items.iter().any(has_finding),
        _ => false,
    }
}

/// Checks every seed, and reports all that fail.
fn check_seeds(variable: &str, default: u64, check: impl Fn(u64, &Case) -> Result<(), String>) {
    let first = env_or("TIDEGATE_FIRST_COMBINATION", 0);
    let mut failed = Vec::new();
    for seed in first..first + env_or(variable, default) {
        let case = Case::new(seed);
        if let Err(why) = check(seed, &case) {
            eprintln!("seed {seed}: {why}\n{}\n", case.combination.document);
            failed.push(seed);
        }
    }
    assert!(failed.is_empty(), "seeds {failed:?}");
}

#[test]
fn correct_clients_pass_every_command() {
    check_seeds("TIDEGATE_COMBINATIONS", SEEDS_PER_STUDY, |seed, case| {
        case.simulate()?;
        match STUDIES.get((seed % SEEDS_PER_STUDY) as usize) {
            Some(study) => case.check(*study).map(drop),
            None if (seed + 1) % SEEDS_PER_STUDY == 0 => case.check_saved_result(),
            None => Ok(()),
        }
    });
}

/// jetstream-extra's deadlock at the end of a replay, and atomic batches beyond the ingest queue.
#[test]
fn rare_combinations_are_explained() {
    for seed in [488, 995] {
        let result = Case::new(seed).simulate().unwrap();
        assert_ne!(result["verdict"], "pass", "seed {seed}");
    }
}

#[test]
fn real_servers_give_the_simulated_verdict() {
    check_seeds("TIDEGATE_LIVE_COMBINATIONS", 3, |_, case| {
        let simulated = case.simulate()?;
        let output = case.run("live s.toml --json");
        if !matches!(output.code, Some(0 | 1)) {
            return Err(format!(
                "live: exits with {:?}\n{}",
                output.code, output.err
            ));
        }
        let live = output.document();
        if live["verdict"] != simulated["verdict"] {
            return Err(format!(
                "sim: {}, but live: {}",
                simulated["verdict"], live["unmet"]
            ));
        }
        Ok(())
    });
}

#[test]
fn the_checks_recognise_blame_and_findings() {
    let error =
        "tidegate: s.toml with --set x=1: faults[0].action: \"kill\" needs storage = \"file\"";
    assert_eq!(blamed_keys(error).collect::<Vec<_>>(), ["faults[0].action"]);
    let combination = Combination::draw(0);
    assert!(
        combination.has_key("publishers[0].client") && !combination.has_key("faults[0].action")
    );
    let sandbox = Sandbox::new();
    for command in [
        "sim example:window-of-one",
        "sweep example:window-of-one --vary seed=1,2 --repeats 1",
    ] {
        let output = sandbox.run(&command.split(' ').chain(["--json"]).collect::<Vec<_>>());
        assert!(has_finding(&output.document()), "{command}");
    }
}
