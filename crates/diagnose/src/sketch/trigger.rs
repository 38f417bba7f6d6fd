//! The faults and conditions that a scenario can add. Each is tried only if the capture allows it.

use serde_json::{Value, json};
use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_observe::judge::cause;

use super::{Candidate, Sketch};
use crate::batch::{Batch, Run};
use crate::capture::CapturePoint;
use crate::verdict::{self, BatchContext, MAX_OUTSTANDING, Symptom};

/// The one-way latency of a link that is cut, so that a frame is in flight for long enough to be lost.
const LATENCY: &str = "5ms";
/// A request has arrived by then, but not its reply.
const REPLY_IN_FLIGHT: &str = "7ms";

/// A point in the captured batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Point {
    Message(u64),
    Commit,
}

/// Sequences are those of the capture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trigger {
    None,
    NoAckStream,
    BatchesDisabled,
    NoStream,
    Idle {
        after: u64,
    },
    /// `count` flow acks are lost, from the one that is `back` before that for `last`.
    DropAcks {
        last: u64,
        back: u64,
        count: u64,
    },
    DropMessages(Run),
    RefusePublishes(Run),
    Duplicate(u64),
    DropCommit,
    DropPubAck,
    /// The connection is reset while the frame, or its reply, is in flight.
    Cut {
        at: Point,
        loses_reply: bool,
    },
    /// A fault of the leader or the only server, which lasts for a number of half ack timeouts.
    Server {
        action: &'static str,
        at: Point,
        halves: u64,
    },
}

impl Trigger {
    pub(super) fn all(batch: &Batch, known: &BatchContext<'_>, symptom: &Symptom) -> Vec<Self> {
        let suspects = |causes: &[&str]| {
            symptom
                .suspects
                .iter()
                .chain(symptom.consequence.as_ref().map(|then| &then.suspect))
                .any(|suspect| causes.contains(&suspect.cause))
        };
        let (sent, acked) = (batch.sent(), batch.last_ack().map_or(0, |ack| ack.sequence));
        let mut triggers = vec![Self::None];
        // The points at which a reset of the connection, or a fault of a server, might have struck.
        let mut points = vec![
            Point::Message(sent),
            Point::Message(sent + 1),
            Point::Commit,
        ];
        if batch.acks.is_empty() {
            triggers.extend([Self::NoAckStream, Self::NoStream]);
            if batch
                .errors
                .contains_key(&ErrorCode::BatchDisabled.number())
            {
                triggers.push(Self::BatchesDisabled);
            }
        }
        if suspects(&[verdict::BATCH_EXPIRED]) {
            return match batch.waits.last() {
                Some(wait) => vec![Self::Idle { after: wait.after }],
                None => Vec::new(),
            };
        }
        for back in 0..MAX_OUTSTANDING {
            if suspects(&[
                cause::FLOW_ACK_LOST_NO_PING,
                cause::FIRST_ACK_LOST_NO_PING,
                cause::PING_COUNTS_UNSENT,
            ]) {
                triggers.push(Self::DropAcks {
                    last: acked,
                    back,
                    count: back + 1,
                });
            }
            if suspects(&[cause::PINGS_UNANSWERED]) && !symptom.is_disturbed {
                triggers.push(Self::DropAcks {
                    last: acked,
                    back,
                    count: 1_000,
                });
            }
        }
        match batch
            .last_gap
            .filter(|_| batch.failure().is_some() && !batch.has_gap_at_marker())
        {
            Some(gap) if gap.received < gap.expected => {
                triggers.push(Self::Duplicate(gap.received.0));
            }
            Some(gap) if gap.received > gap.expected => {
                let run = Run {
                    from: gap.expected.0,
                    to: gap.received.0 - 1,
                };
                points.push(Point::Message(run.from));
                triggers.push(Self::DropMessages(run));
                if suspects(&[cause::SEQUENCE_SKIPPED]) {
                    triggers.push(Self::RefusePublishes(run));
                }
            }
            _ if suspects(&[cause::BATCH_ENDED_SILENTLY]) => {
                triggers.push(Self::Duplicate(acked.max(2)));
            }
            _ if suspects(&[cause::MESSAGES_LOST_NO_PING]) => {
                let window = u64::from(batch.requested_flow) * MAX_OUTSTANDING;
                triggers.push(Self::DropMessages(Run {
                    from: sent + 1,
                    to: sent + window,
                }));
            }
            _ => {}
        }
        if suspects(&[cause::COMMIT_LOST]) && batch.commit.is_none() {
            triggers.push(Self::DropCommit);
        }
        if suspects(&[cause::PUB_ACK_LOST, cause::UNKNOWN_BATCH_AFTER_COMMIT]) {
            triggers.push(Self::DropPubAck);
        }
        if batch.reconnects > 0 || known.capture_point != CapturePoint::Client {
            for &at in &points {
                triggers.extend([false, true].map(|loses_reply| Self::Cut { at, loses_reply }));
            }
        }
        let mut actions = Vec::new();
        if symptom.is_disturbed {
            actions.extend([("kill", 1), ("kill", 6)]);
        }
        if known.may_be_clustered() && symptom.is_disturbed {
            actions.extend([("step-down", 0), ("freeze", 6)]);
        }
        if suspects(&[
            cause::NO_LEADER,
            cause::MESSAGES_NOT_STORED,
            cause::PING_COUNTS_EOB,
        ]) {
            let action = if known.may_be_clustered() {
                "hold-routes"
            } else {
                "hold-disk"
            };
            actions.extend([(action, 1), (action, 6)]);
        }
        if suspects(&[cause::FAILURE_FOR_COMMITTED_BATCH]) {
            actions.push(("slow-routes", 2));
        }
        points.extend([acked + 1, sent.saturating_sub(1)].map(Point::Message));
        for (action, halves) in actions {
            triggers.extend(points.iter().map(|&at| Self::Server { action, at, halves }));
        }
        let mut distinct = Vec::new();
        for trigger in triggers {
            if !distinct.contains(&trigger) {
                distinct.push(trigger);
            }
        }
        distinct
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::NoAckStream => "no-ack-stream",
            Self::BatchesDisabled => "batches-disabled",
            Self::NoStream => "no-stream",
            Self::Idle { .. } => "pause",
            Self::DropAcks { .. } | Self::DropMessages(_) | Self::DropCommit | Self::DropPubAck => {
                "drop"
            }
            Self::RefusePublishes(_) => "refused-publish",
            Self::Duplicate(_) => "duplicate",
            Self::Cut { .. } => "cut",
            Self::Server { action, .. } => action,
        }
    }

    /// Whether the batch ends at the last captured message, although the capture has no commit.
    pub(super) const fn loses_commit(self) -> bool {
        matches!(
            self,
            Self::DropCommit
                | Self::Cut {
                    at: Point::Commit,
                    ..
                }
        )
    }

    pub(super) fn apply(self, sketch: &Sketch, candidate: &Candidate, document: &mut Value) {
        let position = |sequence| sketch.position(candidate, sequence);
        let drop = |frame: &str, nth: u64, count: u64| {
            let mut fault = json!({ "action": "drop", "frame": frame, "nth": nth });
            if count > 1 {
                fault["count"] = count.into();
            }
            fault
        };
        let after = |action: &str, at| match at {
            Point::Message(sequence) => {
                json!({ "action": action, "after": "message", "nth": position(sequence) })
            }
            Point::Commit => json!({ "action": action, "after": "commit" }),
        };
        let fault = match self {
            Self::None => return,
            Self::NoAckStream => return document["stream"]["no_ack"] = true.into(),
            Self::BatchesDisabled => return document["stream"]["allow_batched"] = false.into(),
            Self::NoStream => {
                document["publishers"][0]["subject"] = "elsewhere".into();
                return document["publishers"][0]["outside_stream"] = true.into();
            }
            Self::Idle { after } => {
                return document["publishers"][0]["pauses"] =
                    json!([{ "after": position(after), "for": "11s" }]);
            }
            Self::DropAcks { last, back, count } => {
                let windows = if last == 0 {
                    0
                } else {
                    position(last) / u64::from(sketch.flow)
                };
                drop("flow-ack", (windows + 1).saturating_sub(back), count)
            }
            Self::DropMessages(run) => drop("message", position(run.from), run.len()),
            Self::RefusePublishes(run) => {
                let mut fault = drop("message", position(run.from), run.len());
                fault["refused"] = true.into();
                fault
            }
            Self::Duplicate(sequence) => {
                json!({ "action": "duplicate", "frame": "message", "nth": position(sequence) })
            }
            Self::DropCommit => drop("eob", 1, 1),
            Self::DropPubAck => drop("pub-ack", 1, 1),
            Self::Cut { at, loses_reply } => {
                document["network"]["latency"] = LATENCY.into();
                let mut fault = after("cut", at);
                fault["until"] = "100ms".into();
                if loses_reply {
                    fault["from"] = REPLY_IN_FLIGHT.into();
                }
                fault
            }
            Self::Server { action, at, halves } => {
                let mut fault = after(action, at);
                if halves > 0 {
                    fault["until"] =
                        Span(Time::from_nanos(sketch.timeout().as_nanos() / 2 * halves))
                            .to_string()
                            .into();
                }
                if action == "slow-routes" {
                    fault["delay"] = "50ms".into();
                }
                if !["kill", "hold-disk"].contains(&action) {
                    document["stream"]["replicas"] = 3.into();
                }
                fault
            }
        };
        document["faults"] = json!([fault]);
    }
}
