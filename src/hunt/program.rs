//! Adapts a hunt to a program, whose runs are slow and which may ignore the scenario's settings.

use std::sync::atomic::AtomicBool;

use serde_json::{Value, json};

use super::document::items_mut;
use crate::Cancel;
use crate::run::{RealServer, ShellCommand};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_model::event::{BatchNumber, Event, Observer, Outcome};
use tidegate_model::nats::GapMode;
use tidegate_scenario::{Config, GapSetting};
use tidegate_sim::{RunControl, simulate_on, simulate_program};

/// The keys of a publisher that a hunt does not vary for a program.
pub(super) const UNVARIED: [&str; 7] = [
    "ack_timeout",
    "arrival",
    "atomic",
    "message_ids",
    "pauses",
    "payload",
    "stagger",
];

/// Settings that a program is unlikely to have by coincidence.
const DRY_RUN_MESSAGES: u32 = 7;
const DRY_RUN_FLOW: u16 = 3;

/// What a program did with its first batch.
#[derive(Default)]
pub(super) struct DryRun {
    first: Option<(BatchNumber, u16, GapMode)>,
    is_atomic: bool,
    messages: u32,
    is_committed: bool,
    has_no_responders: bool,
}

impl DryRun {
    /// Runs the program once without faults, so that a mistake in the setup is not reported as a finding.
    pub(super) fn run(
        command: &ShellCommand,
        real_server: Option<&RealServer>,
        file: &str,
        base: &Config,
    ) -> Result<Self, String> {
        let mut trial = base.clone();
        trial.faults.clear();
        for group in &mut trial.publishers {
            (group.count, group.batches) = (1, 1);
            (group.messages, group.flow, group.gap) =
                (DRY_RUN_MESSAGES, DRY_RUN_FLOW, GapSetting::Ok);
            group.headers.clear();
        }
        let mut dry_run = Self::default();
        let control = RunControl {
            stop: &AtomicBool::new(false),
            progress: &mut |_| {},
            observer: Some(&mut dry_run),
        };
        let program = command.program(file, &trial);
        let simulated = match real_server {
            Some(server) => simulate_on(
                &trial,
                Seed(1),
                &server.launcher(&Cancel::default()),
                Some(&program),
                control,
            ),
            None => simulate_program(&trial, Seed(1), &program, control),
        };
        let findings = simulated
            .map_err(|error| error.to_string())?
            .outcome
            .seen
            .findings;
        let mut groups = trial.publishers.iter();
        let has_fast_group = groups.clone().any(|group| group.client.is_fast_ingest());
        match findings.violations.first() {
            Some(crash) if dry_run.first.is_none() => Err(format!("--exec: {}", crash.message)),
            _ if dry_run.is_atomic && has_fast_group => {
                Err("--exec: the command publishes atomic batches; add --client atomic".to_owned())
            }
            _ if !dry_run.is_atomic && !has_fast_group => {
                Err("--exec: the command publishes fast batches; use --client fast".to_owned())
            }
            _ if dry_run.has_no_responders && !groups.any(|group| group.outside_stream) => Err(
                "--exec: no stream has the command's subject; publish to TIDEGATE_SUBJECT, or set \
                 stream.subjects and the publisher's subject"
                    .to_owned(),
            ),
            _ => Ok(dry_run),
        }
    }

    /// Whether the program chooses the length of its batches.
    pub(super) const fn has_own_length(&self) -> bool {
        self.is_committed && self.messages != DRY_RUN_MESSAGES
    }

    /// Fixes the settings that the program ignores at its own values, so that faults are placed within its batches.
    pub(super) fn fix(&self, fixed: &mut Value) {
        for group in items_mut(fixed, "publishers") {
            for key in ["count", "batches"] {
                if group[key].is_null() {
                    group[key] = 1.into();
                }
            }
            if self.has_own_length() {
                group["messages"] = self.messages.into();
            }
            if let Some((_, flow, gap)) = self.first.filter(|_| !self.is_atomic) {
                if flow != DRY_RUN_FLOW {
                    group["flow"] = flow.into();
                }
                if gap == GapMode::Fail {
                    group["gap"] = "fail".into();
                }
            }
        }
    }
}

impl Observer for DryRun {
    fn see(&mut self, _: Time, event: &Event) {
        if let Event::BatchStarted {
            batch, flow, gap, ..
        } = *event
        {
            self.is_atomic |= self.first.is_none() && event.starts_atomic_batch();
            self.first.get_or_insert((batch, flow, gap));
        }
        if self.first.map(|(batch, ..)| batch) != event.batch() {
            return;
        }
        match *event {
            Event::Published { operation, .. } => self.messages += u32::from(operation.stores()),
            Event::RefusalSeen { code: 503, .. } => self.has_no_responders = true,
            Event::BatchEnded { outcome, .. } => self.is_committed = outcome == Outcome::Committed,
            _ => {}
        }
    }
}

/// Whether a round trip is so long that a program may time out without any fault. Its timeout is not known.
pub(super) fn may_time_out(config: &Config) -> bool {
    let network = config.network.as_ref();
    network.is_some_and(|it| it.latency.0 + it.route_latency.0 >= Time::from_millis(500))
}

/// The situations of the known client bugs, as settings and faults for a batch of `last` messages.
pub(super) fn known_bugs(last: u64, flow: u64) -> Vec<Value> {
    let drop = |frame: &str, nth: u64| json!({ "action": "drop", "frame": frame, "nth": nth });
    let reject = |from: u64, to: u64| {
        let (from, to) = (from.min(last), to.min(last));
        json!([{ "from": from, "to": to, "name": "Nats-Expected-Last-Sequence", "value": "999999999" }])
    };
    let (middle, before_last) = ((flow + 3).min(last), (last - 1).max(1));
    vec![
        json!({ "publisher": { "outstanding_acks": 1 } }),
        json!({ "faults": [drop("flow-ack", 1)] }),
        json!({ "publisher": { "outstanding_acks": 1 }, "faults": [drop("flow-ack", 2)] }),
        json!({ "faults": [drop("flow-ack", 2), drop("flow-ack", 3), drop("flow-ack", 4)] }),
        json!({ "faults": [drop("message", middle)] }),
        json!({ "publisher": { "gap": "ok" }, "faults": [drop("message", middle)] }),
        json!({ "faults": [drop("message", middle), drop("gap", 1)] }),
        json!({ "publisher": { "outstanding_acks": 1 }, "faults": [drop("message", (2 * flow - 1).min(last))] }),
        json!({ "publisher": { "outstanding_acks": 1 }, "faults": [drop("message", (2 * flow).min(last))] }),
        json!({ "publisher": { "commit": "message" }, "faults": [drop("message", before_last)] }),
        json!({ "publisher": { "commit": "eob" }, "faults": [drop("message", last)] }),
        json!({ "publisher": { "headers": reject(middle, middle) } }),
        json!({ "publisher": { "gap": "ok", "headers": reject(middle, middle) } }),
        json!({ "publisher": { "gap": "ok", "headers": reject(2, last) } }),
        json!({ "publisher": { "commit": "message", "headers": reject(last, last) } }),
        json!({ "faults": [drop("pub-ack", 1)] }),
        json!({ "faults": [drop("eob", 1)] }),
        json!({ "publisher": { "outside_stream": true, "subject": "no-stream" } }),
        json!({ "stream": { "allow_batched": false } }),
        json!({ "publisher": { "messages": 3 }, "stream": { "replicas": 3 } }),
        json!({ "publisher": { "messages": 3 }, "stream": { "replicas": 3 }, "network": { "route_latency": "1s" } }),
    ]
}

/// The situations in which an atomic batch of `last` messages fails, or is stored without its publisher's knowledge.
pub(super) fn atomic_failures(last: u64) -> Vec<Value> {
    let drop = |frame: &str, nth: u64| json!([{ "action": "drop", "frame": frame, "nth": nth }]);
    let middle = last.div_ceil(2);
    let rejected = json!([{ "from": 1, "to": 1, "name": "Nats-Expected-Last-Sequence", "value": "999999999" }]);
    // The commit is stored after 50 ms, and its PubAck would arrive after 100 ms.
    let cut_reply = json!([
        { "action": "slow", "from": "0s", "delay": "50ms" },
        { "action": "cut", "after": "commit", "from": "75ms", "until": "200ms" },
    ]);
    vec![
        json!({ "faults": drop("message", middle) }),
        json!({ "faults": drop("pub-ack", 1) }),
        json!({ "publisher": { "commit": "message" }, "faults": drop("message", last) }),
        json!({ "faults": drop("flow-ack", 1) }),
        json!({ "publisher": { "headers": rejected } }),
        json!({ "publisher": { "outside_stream": true, "subject": "no-stream" } }),
        json!({ "faults": cut_reply }),
        json!({ "faults": drop("message", 1) }),
        json!({ "faults": drop("eob", 1) }),
        json!({ "stream": { "replicas": 3 }, "faults": [{ "action": "step-down", "after": "commit" }] }),
    ]
}
