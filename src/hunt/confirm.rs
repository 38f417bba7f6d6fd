//! Decides whether a live run can confirm a finding.
//!
//! A live run sees only the clients, reacts to them with a delay, and its servers have the bugs of their version and
//! no others. So the finding is simulated once more under those conditions.

use std::sync::atomic::AtomicBool;

use serde_json::{Value, json};

use super::document::{entries, remove, to_toml};
use crate::Verdict;
use crate::run::{ShellCommand, check_live_program, without_model_settings};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::watch::judges;
use tidegate_model::event::{Event, Observer, Outcome};
use tidegate_model::nats::version::ServerVersion;
use tidegate_observe::judge::{Judges, cause};
use tidegate_scenario::Spec;
use tidegate_scenario::{LiveServers, RunsIn};
use tidegate_sim::RunControl;

/// Stands in a note until the finding is saved.
pub(crate) const LIVE_COMMAND: &str = "tidegate live FILE";
/// The keys of `[server]` that select the bugs of the model.
const BUG_KEYS: [&str; 3] = ["all_repaired", "repaired", "defects"];
/// How long a live run takes to act on a trigger. Frames that follow it directly have arrived by then.
const TRIGGER_DELAY: Time = Time::from_millis(1);

/// The causes that the traffic and calls of a program, and the read-back, can show in a live run.
const SHOWN_BY_PROGRAMS: [&str; 24] = [
    cause::ADD_SUCCEEDED_AFTER_END,
    cause::BATCH_STORED_TWICE,
    cause::BLOCKED_AFTER_END,
    cause::CLOSED_IN_GAP_MODE_OK,
    cause::COUNT_WITHOUT_PUB_ACK,
    cause::FAILED_BATCH_IGNORED,
    cause::FAILURE_FOR_COMMITTED_BATCH,
    cause::FINAL_COUNT_DISCARDED,
    cause::FIRST_ACK_LOST_NO_PING,
    cause::FLOW_ACK_LOST_NO_PING,
    cause::MESSAGES_LOST_NO_PING,
    cause::NO_DEADLINE,
    cause::PING_COUNTS_UNSENT,
    cause::PUBLISHED_AFTER_GAP,
    cause::PUBLISHER_PANICKED,
    cause::RESUME_REPEATED_MESSAGES,
    cause::RESUME_SKIPPED_MESSAGES,
    cause::SEQUENCE_SKIPPED,
    cause::START_ERROR_IGNORED,
    cause::STATUS_MISREAD,
    cause::SUCCESS_WITH_MISSING_MESSAGES,
    cause::UNKNOWN_BATCH_AFTER_COMMIT,
    cause::WINDOW_DEADLOCK,
    cause::WINDOW_EXCEEDED,
];

/// What a live run would show of a finding.
enum Symptom {
    /// The same verdict and cause.
    Same,
    /// An ack timeout whose cause only the server knows.
    Timeout,
}

/// If real servers can show the finding, makes `document` fit for both targets and returns the command.
pub(super) fn prepare_for_live(document: &mut Value) -> Option<String> {
    let mut portable = document.clone();
    for (key, value) in entries(&document["server"]) {
        if key == "version" || BUG_KEYS.contains(&key) {
            remove(&mut portable, &format!("/server/{key}"));
            portable["only"]["sim"]["server"][key] = value.clone();
        }
    }
    let live = Spec::parse_for("", &to_toml(&portable), RunsIn::Live).ok()?;
    let servers = if live.config.stream.replicas == 1 {
        1
    } else {
        3
    };
    live.check_live(LiveServers::Own(servers), false).ok()?;
    if let Symptom::Timeout = symptom(document)? {
        portable["only"]["live"]["expect"] = json!({ "verdict": "failed", "causes": [] });
    }
    *document = portable;
    Some(invitation(&document["only"]["sim"]["server"], servers))
}

/// Says how to confirm a finding of a program in a live run, or why that is not possible.
pub(super) fn live_note(document: &Value, command: &ShellCommand, cause: &str) -> String {
    let servers = || {
        let scenario = Spec::parse_for("", &to_toml(document), RunsIn::Live).ok()?;
        let (scenario, _) = without_model_settings(scenario).ok()?;
        let servers = scenario.local_servers();
        check_live_program(&scenario, LiveServers::Own(servers), false).ok()?;
        Some(servers)
    };
    let is_shown = SHOWN_BY_PROGRAMS.contains(&cause) || document["expect"]["verdict"] == "failed";
    match servers().filter(|_| is_shown) {
        Some(servers) => {
            let invitation = invitation(&document["server"], servers);
            format!("{invitation} {}", command.option())
        }
        None if is_shown => {
            "A live run lacks its faults or settings; --confirm tries it on real servers in simulated time."
                .to_owned()
        }
        None => "A live run cannot see this cause; --confirm tries it on real servers in simulated time."
            .to_owned(),
    }
}

/// The note with the command for `servers` local servers of the version in the table `server`.
fn invitation(server: &Value, servers: u8) -> String {
    let version = server["version"]
        .as_str()
        .filter(|version| *version != ServerVersion::default().to_string());
    let version = version
        .map(|version| format!("NATS_SERVER=$(tidegate server fetch --version {version}) "))
        .unwrap_or_default();
    format!("To try it on real servers: {version}{LIVE_COMMAND} --local {servers}")
}

fn symptom(document: &Value) -> Option<Symptom> {
    let mut released = document.clone();
    for key in BUG_KEYS {
        remove(&mut released, &format!("/server/{key}"));
    }
    let mut scenario = Spec::parse_for("", &to_toml(&released), RunsIn::Sim).ok()?;
    let faults = scenario.config.faults.iter_mut();
    for fault in faults.filter(|fault| fault.after.is_some()) {
        for time in [
            Some(fault.from.get_or_insert_default()),
            fault.until.as_mut(),
        ] {
            time.into_iter().for_each(|time| time.0 += TRIGGER_DELAY);
        }
    }
    let config = &scenario.config;
    let mut clients = ClientView {
        judges: judges(config, false),
        timed_out: false,
    };
    let control = RunControl {
        stop: &AtomicBool::new(false),
        progress: &mut |_| {},
        observer: Some(&mut clients),
    };
    let outcome = tidegate_sim::run(config, Seed(config.seed), config.lane(), control).ok()?;
    let (visible, expect) = (clients.judges.finish(outcome.end), &config.expect);
    let is_expected = |cause: &str| expect.causes.iter().any(|expected| expected == cause);
    let is_same = match expect.verdict {
        Verdict::Violation => visible
            .violations
            .iter()
            .any(|found| is_expected(found.cause)),
        _ if !visible.violations.is_empty() => false,
        Verdict::Stall if visible.stalls.is_empty() => {
            let mut stalls = outcome.seen.findings.stalls.iter();
            let occurs = stalls.any(|stall| is_expected(stall.cause));
            return (occurs && clients.timed_out).then_some(Symptom::Timeout);
        }
        Verdict::Stall => visible.stalls.iter().any(|stall| is_expected(stall.cause)),
        Verdict::Failed | Verdict::Pass => visible.stalls.is_empty(),
    };
    is_same.then_some(Symptom::Same)
}

/// Judges a simulation by the events that a live run has too.
struct ClientView {
    judges: Judges,
    timed_out: bool,
}

impl Observer for ClientView {
    fn see(&mut self, at: Time, event: &Event) {
        match event {
            Event::BatchEnded { outcome, .. } => self.timed_out |= *outcome == Outcome::TimedOut,
            Event::BatchStarted { .. }
            | Event::Published { .. }
            | Event::Blocked { .. }
            | Event::Unblocked { .. }
            | Event::AckSeen { .. }
            | Event::GapSeen { .. }
            | Event::ErrorSeen { .. }
            | Event::PubAckSeen { .. }
            | Event::RefusalSeen { .. }
            | Event::MessageAckSeen { .. }
            | Event::Fault { .. }
            | Event::Healed { .. }
            | Event::LeaderChanged { .. } => {}
            _ => return,
        }
        self.judges.see(at, event);
    }
}
