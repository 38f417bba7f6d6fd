//! Derives settings and load from a batch, and proposes scenarios that might end like it.
//!
//! Only the last few windows of a batch matter, so a scenario renumbers them to follow a short lead-in.

mod trigger;

use serde_json::{Value, json};
use tidegate_core::machine::Time;
use tidegate_core::units::{Bytes, Span};
use tidegate_model::event::Outcome;
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_model::nats::version::Release;
use tidegate_model::nats::{GapMode, Operation};
use tidegate_scenario::ProfileName;

use self::trigger::Trigger;
use crate::batch::{Batch, Run};
use crate::ending::{Ending, Replay};
use crate::verdict::{BatchContext, MAX_OUTSTANDING, Symptom};

/// The full windows before the first relevant message, until shrinking removes them.
const LEAD_IN: u64 = 3;
/// A client that is not known is represented by this many profiles per cause.
const MAX_PROFILES: usize = 3;
/// The default of `server.flow_total`.
const FLOW_TOTAL: u16 = 500;
/// Keeps a simulation short, and a message within the simulator's limit.
const MAX_MESSAGES: u64 = 20_000;
const MAX_PAYLOAD: u64 = 512 << 10;
/// Slow enough for each reply to arrive before the next message.
const SLOW_PACE: Time = Time::from_millis(20);

/// What a capture says about the scenario behind a finding. It holds only numbers.
#[derive(Clone, Debug)]
pub struct Sketch {
    ending: Ending,
    is_disturbed: bool,
    profiles: Vec<ProfileName>,
    outstanding_acks: Vec<u64>,
    triggers: Vec<Trigger>,
    flow: u16,
    gap: GapMode,
    ack_timeout: Option<Time>,
    payload: Option<u64>,
    pace: Time,
    server_version: Option<String>,
    is_clustered: bool,
    /// The sequence of the last ack before the first relevant message.
    anchor: u64,
    sent: u64,
    commit: Option<Operation>,
    rejected: Option<(Run, u16)>,
}

/// One scenario that a [`Sketch`] proposes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    profile: ProfileName,
    outstanding_acks: u64,
    trigger: Trigger,
    pace: Option<Time>,
    /// The full windows before the anchor.
    lead_in: u64,
}

impl Candidate {
    /// The client profile.
    pub const fn profile(&self) -> ProfileName {
        self.profile
    }

    /// A name for its fault or condition, which is `none` if the settings suffice.
    pub const fn trigger(&self) -> &'static str {
        self.trigger.name()
    }

    /// Strictly simpler variants.
    pub fn simpler(&self) -> Vec<Self> {
        let shorter = (0..self.lead_in).map(|lead_in| Self { lead_in, ..*self });
        shorter
            .chain(self.pace.map(|_| Self {
                pace: None,
                ..*self
            }))
            .collect()
    }
}

impl Sketch {
    pub(crate) fn new(
        batch: &Batch,
        known: &BatchContext<'_>,
        symptom: &Symptom,
        ack_timeout: Option<Time>,
    ) -> Self {
        let sent = batch.sent();
        let acked = batch.last_ack().map_or(0, |ack| ack.sequence);
        let is_ended = matches!(batch.failure(), Some((Outcome::EndedByServer, _)));
        let rejected = batch.rejected.filter(|(run, _)| is_ended || run.to > acked);
        let gap = batch.last_gap.filter(|gap| is_ended && gap.expected.0 > 0);
        let first = rejected
            .map(|(run, _)| run.from)
            .or_else(|| Some(gap?.expected.0))
            .unwrap_or(sent + 1);
        // A new leader's first ack is not on a window boundary, so one from before the wait is preferred.
        let before = batch.acks.iter().rfind(|ack| {
            ack.sequence < first && (!symptom.is_disturbed || ack.at <= batch.silence.since)
        });
        let flow = before.map_or(batch.requested_flow, |ack| ack.flow);
        let boundary = first.saturating_sub(1) / u64::from(flow) * u64::from(flow);

        let mut profiles = Vec::new();
        for profile in symptom
            .suspects
            .iter()
            .chain(symptom.consequence.as_ref().map(|then| &then.suspect))
            .flat_map(|suspect| suspect.profiles.iter().take(MAX_PROFILES))
        {
            if !profiles.contains(profile) {
                profiles.push(*profile);
            }
        }
        let least = batch.outstanding_at_least.min(u8::MAX.into());
        let mut outstanding_acks = match known.hints.outstanding_acks {
            Some(outstanding) => vec![outstanding.into()],
            None => (least..=least.max(MAX_OUTSTANDING)).collect(),
        };
        // The clients' default.
        outstanding_acks.sort_by_key(|outstanding| *outstanding != 2);
        let pace = batch.busy.as_nanos() / batch.messages.saturating_sub(1).max(1);
        Self {
            ending: Ending::of(batch, symptom.is_disturbed),
            is_disturbed: symptom.is_disturbed,
            profiles,
            outstanding_acks,
            triggers: Trigger::all(batch, known, symptom),
            flow,
            gap: batch.gap_mode,
            ack_timeout,
            payload: batch
                .bytes
                .map(|bytes| (bytes / batch.messages.max(1)).min(MAX_PAYLOAD)),
            pace: rounded(Time::from_nanos(pace)).min(Time::from_millis(100)),
            server_version: known.server_version.and_then(|version| {
                let release = Release::parse(version)?;
                Some(
                    if release.is_known {
                        version
                    } else {
                        release.model.text()
                    }
                    .to_owned(),
                )
            }),
            is_clustered: known.is_clustered,
            anchor: before.map_or(boundary, |ack| ack.sequence),
            sent,
            commit: batch.commit,
            rejected,
        }
    }

    /// The scenarios to try.
    pub fn candidates(&self) -> Vec<Candidate> {
        let mut paces = vec![
            Some(self.pace).filter(|pace| *pace > Time::ZERO),
            Some(SLOW_PACE),
            None,
        ];
        paces.dedup();
        let lead_in = self.anchor.div_ceil(self.flow.into()).min(LEAD_IN);
        let mut candidates = Vec::new();
        for &profile in &self.profiles {
            for &outstanding_acks in &self.outstanding_acks {
                for &trigger in &self.triggers {
                    let with = |&pace| Candidate {
                        profile,
                        outstanding_acks,
                        trigger,
                        pace,
                        lead_in,
                    };
                    candidates.extend(paces.iter().map(with));
                }
            }
        }
        candidates.retain(|candidate| self.messages(candidate) <= MAX_MESSAGES);
        candidates
    }

    /// Whether a simulation ended in the same frames as the capture.
    pub fn matches(&self, replay: &Replay) -> bool {
        replay.ending(self.is_disturbed) == Some(self.ending)
    }

    /// The length of a candidate's batch.
    pub fn messages(&self, candidate: &Candidate) -> u64 {
        let sent = self.position(candidate, self.sent);
        if self.commit.is_some() || candidate.trigger.loses_commit() {
            sent
        } else {
            sent + u64::from(self.flow) * candidate.outstanding_acks + 2
        }
    }

    /// A candidate as a scenario document, without expectations.
    pub fn document(&self, candidate: &Candidate) -> Value {
        let mut document = json!({
            "format": 2,
            "time_limit": Span(self.timeout() + Time::from_secs(60)).to_string(),
            "publishers": [{
                "profile": candidate.profile.word(),
                "flow": self.flow,
                "outstanding_acks": candidate.outstanding_acks,
                "gap": self.gap.as_str(),
                "messages": self.messages(candidate),
            }],
        });
        let optional = [
            (
                "commit",
                (self.commit == Some(Operation::Commit)).then(|| "message".to_owned()),
            ),
            (
                "ack_timeout",
                self.ack_timeout.map(|timeout| Span(timeout).to_string()),
            ),
            (
                "payload",
                self.payload.map(|bytes| Bytes(bytes).to_string()),
            ),
            (
                "publish_cost",
                candidate.pace.map(|pace| Span(pace).to_string()),
            ),
        ];
        for (key, value) in optional {
            if let Some(value) = value {
                document["publishers"][0][key] = value.into();
            }
        }
        if let Some(version) = &self.server_version {
            document["server"]["version"] = version.as_str().into();
        }
        if self.flow > FLOW_TOTAL && self.sent > 1 {
            document["server"]["flow_total"] = self.flow.into();
        }
        if self.is_clustered {
            document["stream"]["replicas"] = 3.into();
        }
        if let Some((run, code)) = self.rejected {
            self.reject(candidate, run, code, &mut document);
        }
        candidate.trigger.apply(self, candidate, &mut document);
        document
    }

    /// Makes the stream reject messages, for the same reason where a scenario can express it.
    fn reject(&self, candidate: &Candidate, run: Run, code: u16, document: &mut Value) {
        let (from, to) = (
            self.position(candidate, run.from),
            self.position(candidate, run.to),
        );
        let (name, value) = match ErrorCode::from_number(code) {
            Some(ErrorCode::StoreFailed) if from > 1 => {
                document["stream"]["discard"] = "new".into();
                document["stream"]["max_messages"] = (from - 1).into();
                return;
            }
            Some(ErrorCode::WrongLastMessageId) => ("Nats-Expected-Last-Msg-Id", "other"),
            _ => ("Nats-Expected-Last-Sequence", "999999999"),
        };
        document["publishers"][0]["headers"] =
            json!([{ "from": from, "to": to, "name": name, "value": value }]);
    }

    /// The sequence that a candidate gives to a message of the capture.
    fn position(&self, candidate: &Candidate, sequence: u64) -> u64 {
        let lead_in = candidate.lead_in * u64::from(self.flow);
        (sequence + lead_in).saturating_sub(self.anchor).max(1)
    }

    fn timeout(&self) -> Time {
        self.ack_timeout.unwrap_or(Time::from_secs(5))
    }
}

/// Rounds to two significant digits.
pub(crate) fn rounded(time: Time) -> Time {
    let nanos = time.as_nanos();
    let step = 10_u64.pow(nanos.max(10).ilog10() - 1);
    Time::from_nanos((nanos.saturating_add(step / 2) / step).saturating_mul(step))
}
