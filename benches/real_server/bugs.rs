//! Replays the known server bugs on real releases.
//!
//! The model runs each scenario with and without the bug. A release has the bug if it does what the first did, and lacks
//! it if it does what the second did.

use serde_json::{Value, json};

use crate::{VERSION, conclusion, runs};

/// The last release of 2.14 whose behaviour is recorded, and the first release with fast ingest.
const RECENT: &str = "2.14.6";
const FIRST: &str = "2.14.0";

struct Bug {
    name: &'static str,
    /// A file in `sims/nats`, or the text of a scenario.
    scenario: &'static str,
    /// A release with the bug, and one with its fix.
    present: &'static str,
    fixed: Option<&'static str>,
}

const fn open(name: &'static str, scenario: &'static str) -> Bug {
    Bug {
        name,
        scenario,
        present: VERSION,
        fixed: None,
    }
}

const fn fixed(
    name: &'static str,
    present: &'static str,
    fixed: &'static str,
    scenario: &'static str,
) -> Bug {
    Bug {
        name,
        scenario,
        present,
        fixed: Some(fixed),
    }
}

const BUGS: [Bug; 15] = [
    open(
        "err-window-stall",
        "known-bugs/server-err-window-stall.toml",
    ),
    open(
        "last-msg-id-leak-r1",
        "known-bugs/server-last-msg-id-leak-r1.toml",
    ),
    open("ghost-batch", "bug-ghost-batch.toml"),
    open(
        "tail-dup-false-gap",
        "known-bugs/server-tail-dup-false-gap.toml",
    ),
    open(
        "commit-lost-puback",
        "known-bugs/server-commit-lost-puback.toml",
    ),
    open(
        "ping-after-eob-overcount",
        "known-bugs/server-ping-after-eob-overcount.toml",
    ),
    open("no-ack-no-start-ack", "bug-no-first-ack.toml"),
    open("deposed-leader-speaks", "bug-deposed-leader.toml"),
    open(
        "r1-failed-atomic-shifts-last",
        "stream.allow_atomic = true
[[publishers]]
client = 'atomic'
messages = 3
commit = 'message'
headers = [{ from = 3, to = 3, name = 'Nats-Expected-Stream', value = 'OTHER' }]
[[publishers]]
start = '1s'
messages = 1
headers = [{ from = 1, to = 1, name = 'Nats-Expected-Last-Sequence', value = '0' }]",
    ),
    open(
        "atomic-eob-store-refused",
        "stream = { allow_atomic = true, discard = 'new', max_bytes = 348 }
[[publishers]]
client = 'atomic'
messages = 2
payload = 50",
    ),
    fixed(
        "ping1-creates-batch",
        RECENT,
        VERSION,
        "known-bugs/server-ping1-creates-batch.toml",
    ),
    fixed(
        "backward-silent",
        RECENT,
        VERSION,
        "known-bugs/server-backward-silent.toml",
    ),
    fixed(
        "plain-size-late",
        RECENT,
        VERSION,
        "stream.max_message_size = 100
[[publishers]]
client = 'jetstream-sync'
messages = 1
payload = 200
headers = [{ from = 1, to = 1, name = 'Nats-Expected-Last-Sequence', value = '9' }]",
    ),
    fixed(
        "gap-ok-commit-err-strands",
        FIRST,
        RECENT,
        "known-bugs/server-gap-ok-commit-err-strands.toml",
    ),
    fixed(
        "atomic-eob-max-size",
        FIRST,
        RECENT,
        "stream.allow_atomic = true\n[[publishers]]\nclient = 'atomic'\nmessages = 1000\npayload = 64",
    ),
];

/// What a publisher and a reader of the stream can see of a run.
fn outcome(scenario: &str, flags: &[&str]) -> Value {
    let run = &runs(&[&[scenario], flags].concat())[0];
    let totals = &run["totals"];
    json!({
        "conclusion": conclusion(run),
        "stored": totals["stored"],
        "gaps": totals["gaps"],
        "errors": totals["errors"],
        "has_pinged": totals["pings"] != 0,
        "batches": totals["batches"],
    })
}

pub(crate) fn replay_all() {
    for bug in BUGS {
        let scenario = if bug.scenario.contains('\n') {
            format!("toml:{}", bug.scenario)
        } else {
            format!("{}/sims/nats/{}", env!("CARGO_MANIFEST_DIR"), bug.scenario)
        };
        for (release, has_bug) in [(Some(bug.present), true), (bug.fixed, false)] {
            let Some(release) = release else { continue };
            let version = format!("--set=server.version={release}");
            let modelled = outcome(&scenario, &[&version]);
            let switch = if has_bug { "repaired" } else { "defects" };
            let opposite = outcome(
                &scenario,
                &[&version, &format!("--set=server.{switch}=['{}']", bug.name)],
            );
            assert_ne!(
                modelled, opposite,
                "the scenario does not show {}",
                bug.name
            );
            let real = outcome(&scenario, &["--real-server", release]);
            let answer = match (real == modelled, has_bug) {
                (true, true) => "confirmed".to_owned(),
                (true, false) => "fixed".to_owned(),
                (false, _) => format!("DIFFERS: the model gave {modelled}, and the server {real}"),
            };
            println!("{} on {release}: {answer}", bug.name);
        }
    }
}
