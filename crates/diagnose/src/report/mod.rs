//! The result of a diagnosis, and how batches are summarised and grouped into it.

mod publishes;
mod warnings;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::diagram::Diagram;
use tidegate_core::machine::Time;
use tidegate_model::nats::reply::BATCH_ID_BYTES_MAX;
use tidegate_report::text::count;
use tidegate_scenario::ProfileName;

pub(crate) use self::warnings::{EventRole, TimelineEvent, UnmatchedReport};
use crate::advice::{self, KnownBug};
use crate::batch::{Batch, Wait};
use crate::capture::{Capture, CapturePoint, Format, Notice};
use crate::incident::impact::{self, Effects};
use crate::incident::{self, History, Mark, Suspicion};
use crate::publishes::{PublishSummary, PublishTotals};
use crate::sketch::{Sketch, rounded};
use crate::verdict::{self, BatchContext, Confidence, Judgement, Kind, State, Suspect, Symptom};

/// The batches that are listed, of those with a finding and of the rest.
const MAX_LISTED: usize = 1_000;
const MAX_BATCHES_PER_FINDING: usize = 20;
/// The cause of a finding whose explanations fit equally well.
pub(crate) const UNKNOWN: &str = "unknown";

/// What a capture shows.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The overall result.
    pub(crate) verdict: Verdict,
    /// The input files.
    pub(crate) captures: Vec<CaptureReport>,
    /// The version of nats-server, if a log states it.
    pub(crate) server_version: Option<Box<str>>,
    /// The number of batches in each state.
    pub(crate) totals: BTreeMap<State, u64>,
    /// The first batches with a finding, and the first without.
    pub batches: Vec<BatchReport>,
    /// One per cause and client. Batches and then other publishes are in the order of first occurrence, and the servers'
    /// warnings follow, the most harmful first.
    pub findings: Vec<Finding>,
    /// What became of the sync and async publishes, if a trace has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) publishes: Option<PublishTotals>,
    /// What the servers reported, oldest first. With fast batches, the findings quote that instead.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) timeline: Vec<TimelineEvent>,
    /// The warnings and errors that the timeline lacks, because no rule matches them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unmatched: Option<UnmatchedReport>,
    /// The captures are logs without tracing.
    #[serde(skip)]
    pub(crate) is_untraced: bool,
    /// Why the verdict is inconclusive. The notes repeat it.
    #[serde(skip)]
    pub(crate) doubts: Vec<String>,
    /// What the capture cannot show, and what to capture next.
    pub(crate) notes: Vec<String>,
}

/// The overall result of a diagnosis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Verdict {
    /// Every batch committed, or was still making progress when the capture ended, and none lost a message. Every other
    /// publish was acknowledged.
    Healthy,
    /// There is no finding, but no batch either, or one whose fate the capture does not show or that lost messages.
    Inconclusive,
    /// There is at least one finding.
    Findings,
}

/// One input file.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct CaptureReport {
    /// Its name.
    pub(crate) file: String,
    /// Its kind. Null if it is empty.
    pub(crate) format: Option<Format>,
    /// The number of lines that were read.
    pub(crate) lines: u64,
}

/// One batch of a capture.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct BatchReport {
    #[serde(skip)]
    order: u64,
    /// `FILE:LINE` of its first frame.
    pub(crate) location: String,
    /// The server's number for its connection.
    pub(crate) connection: Option<u64>,
    /// How it stands at the end of the capture.
    pub(crate) state: State,
    /// The cause of its finding, if it has one.
    pub(crate) cause: Option<&'static str>,
    /// The client profiles that fit its frames.
    pub(crate) profiles: Vec<ProfileName>,
    /// The requested flow.
    pub(crate) flow: u16,
    /// The gap mode.
    pub(crate) gap: &'static str,
    /// The client's limit of outstanding acks, if that is known.
    pub(crate) outstanding_acks: Option<u8>,
    /// The most outstanding acks that the frames show.
    pub(crate) outstanding_acks_at_least: u64,
    /// The client's ack timeout, if that is known.
    pub(crate) ack_timeout_ns: Option<u64>,
    /// Whether that timeout was inferred from the capture.
    pub(crate) ack_timeout_inferred: bool,
    /// Whether the capture has its first message.
    pub(crate) has_start: bool,
    /// The time from its first frame to its last. Null without timestamps.
    pub(crate) duration_ns: Option<u64>,
    /// The number of its messages in the capture.
    pub(crate) messages: u64,
    /// Their size, if the capture shows it.
    pub(crate) bytes: Option<u64>,
    /// The highest batch sequence that was sent.
    pub(crate) last_sequence: u64,
    /// The highest batch sequence that was acknowledged.
    pub(crate) acknowledged: u64,
    /// The changes of the flow that the server granted.
    pub(crate) granted_flow: Vec<FlowChange>,
    /// The number of gap reports.
    pub(crate) gaps: u64,
    /// The number of errors, by code.
    pub(crate) errors: BTreeMap<u16, u64>,
    /// The number of pings.
    pub(crate) pings: u64,
    /// How often it continued on another connection.
    pub(crate) reconnects: u64,
    /// Its silences of a second or more.
    pub(crate) long_waits: Vec<LongWait>,
}

/// A flow ack that granted another flow.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct FlowChange {
    /// Its time since the first frame of the batch. Null without timestamps.
    at_ns: Option<u64>,
    /// The batch sequence that it acknowledged.
    sequence: u64,
    /// The new flow.
    pub(crate) flow: u16,
}

/// A silence of a second or more.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct LongWait {
    /// The batch sequence before it.
    pub(crate) after: u64,
    /// Its length.
    pub(crate) waited_ns: u64,
    /// `reconnect`, `election`, `next-ping`, `idle` or `backlog-or-idle`.
    pub(crate) cause: &'static str,
}

/// The batches that went wrong in one way.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Finding {
    /// What went wrong first, or `unknown` if the first explanation fits no better than the others.
    pub cause: &'static str,
    /// What the client or the protocol made of it.
    pub(crate) consequence: Option<&'static str>,
    /// The lines that report the cause, and what followed.
    pub(crate) sources: Vec<Source>,
    /// The class of the first explanation.
    pub kind: Kind,
    /// How well the capture supports the cause.
    pub confidence: Confidence,
    /// The scenario that reproduces the consequence or the cause, or for an unknown cause any explanation.
    pub file: Option<String>,
    /// A replay of `file` gave that cause and the same last frames.
    pub reproduced: bool,
    /// What the capture shows of the first occurrence.
    pub(crate) evidence: String,
    /// The number of batches that failed alike, or else of publishes or log lines.
    pub(crate) occurrences: u64,
    /// The locations of the first batches.
    pub(crate) batches: Vec<String>,
    /// The cause, its consequence, and then the other causes that fit.
    pub explanations: Vec<Explanation>,
    /// The frames of the first batch.
    pub(crate) diagram: Diagram,
    /// The scenarios that might reproduce its first batch.
    #[serde(skip)]
    pub sketch: Option<Sketch>,
    /// The number of records before its first batch, or without one before its error.
    #[serde(skip)]
    order: u64,
    /// Missing if the server refused the client before any batch.
    #[serde(skip)]
    pub(crate) first: Option<BatchReport>,
    #[serde(skip)]
    pub(crate) is_client_named: bool,
}

/// A line of a capture that supports a finding.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct Source {
    /// Its place, as `FILE:LINE`.
    pub(crate) location: String,
    /// The fixed part of the server's words, unless the line only implies the cause.
    pub(crate) words: Option<&'static str>,
}

/// The part that an explanation plays in a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Role {
    /// What went wrong first.
    Cause,
    /// What the client or the protocol made of the cause.
    Consequence,
    /// Another cause that fits.
    Alternative,
}

/// A cause that fits a finding.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Explanation {
    /// Its identifier.
    pub cause: &'static str,
    /// Its part in the finding.
    pub role: Role,
    /// How well the capture supports it.
    pub(crate) confidence: Confidence,
    /// Its class.
    pub kind: Kind,
    /// The cause in one sentence.
    pub meaning: &'static str,
    /// The clients that would fail like this.
    pub profiles: Vec<ProfileName>,
    /// The documented bugs with this cause.
    pub(crate) known_bugs: Vec<KnownBug>,
    /// What to change.
    pub(crate) workaround: Option<&'static str>,
    /// What it means for each kind of publisher, if the capture does not show that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) effects: Option<Effects>,
    /// Equally small scenarios with different faults.
    pub reproductions: Vec<Reproduction>,
}

/// A saved scenario whose replay has an explanation's cause, and the capture's last frames.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Reproduction {
    /// Its path.
    pub file: String,
    /// Its fault or condition, or `none`.
    pub trigger: String,
    /// Whether a real server does the same. Absent unless that was tried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmed: Option<tidegate_hunt::Confirmed>,
    /// What the real server did, in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<String>,
}

impl Reproduction {
    /// Describes a saved scenario.
    pub const fn new(file: String, trigger: String) -> Self {
        Self {
            file,
            trigger,
            confirmed: None,
            confirmation: None,
        }
    }
}

impl Explanation {
    fn new(suspect: &Suspect, role: Role, confidence: Confidence) -> Self {
        let mut known_bugs = advice::known_bugs(suspect.cause, &suspect.profiles);
        known_bugs.retain(|bug| role != Role::Consequence || !bug.other_client);
        Self {
            cause: suspect.cause,
            role,
            confidence,
            kind: Kind::of(suspect.cause),
            meaning: verdict::meaning(suspect.cause),
            profiles: suspect.profiles.clone(),
            known_bugs,
            workaround: advice::workaround(suspect.cause),
            effects: None,
            reproductions: Vec::new(),
        }
    }

    /// An explanation whose advice suits any publisher, rather than a fast batch.
    fn general(cause: &'static str, role: Role, confidence: Confidence) -> Self {
        let suspect = Suspect {
            cause,
            profiles: Vec::new(),
        };
        let mut explanation = Self::new(&suspect, role, confidence);
        explanation.known_bugs.clear();
        if let Some(impact) = impact::of(cause) {
            explanation.workaround = Some(impact.advice);
        }
        explanation
    }

    /// Whether a sketch's scenarios can have this cause. For other incidents, a similar ending would prove nothing.
    pub fn can_be_reproduced(&self) -> bool {
        incident::cause::describe(self.cause).is_none()
            || matches!(
                self.cause,
                incident::cause::STREAM_FULL | incident::cause::BATCHES_DISABLED
            )
    }
}

impl Finding {
    /// Updates the finding from its explanations, after a search. An inference that the model contradicts is weakened.
    pub fn conclude_search(&mut self) {
        let with_role = |role| self.explanations.iter().filter(move |one| one.role == role);
        let alternatives = with_role(Role::Alternative).filter(|_| self.cause == UNKNOWN);
        let considered = with_role(Role::Consequence)
            .chain(with_role(Role::Cause))
            .chain(alternatives);
        let mut files = considered.flat_map(|one| &one.reproductions);
        self.file = files.next().map(|reproduction| reproduction.file.clone());
        self.reproduced = self.file.is_some();
        for explanation in &mut self.explanations {
            // A scenario with the consequence has its cause too.
            let is_confirmed = !explanation.reproductions.is_empty()
                || (self.reproduced && explanation.role == Role::Cause);
            if explanation.confidence == Confidence::Likely
                && explanation.can_be_reproduced()
                && !is_confirmed
            {
                explanation.confidence = Confidence::Possible;
            }
        }
        self.confidence = self.explanations[0].confidence;
    }
}

#[derive(Default)]
pub(crate) struct Builder {
    /// Batches that were dropped from memory before they ended.
    pub(crate) retired_early: u64,
    /// The first frame with an invalid reply subject.
    pub(crate) malformed: Option<Mark>,
    pub(crate) publishes: PublishSummary,
    totals: BTreeMap<State, u64>,
    plain: Vec<BatchReport>,
    notable: Vec<BatchReport>,
    findings: Vec<Finding>,
    /// Batches with each property that deserves a note.
    waiting: u64,
    idle: u64,
    progressing: u64,
    abandoned: u64,
    unreadable: u64,
    with_gaps: u64,
    with_rejections: u64,
    with_unexplained_rejections: u64,
    /// The first incident near a batch whose fate is unknown, and an error to a client without a batch.
    nearby: Option<String>,
    stray_error: Option<String>,
    skipping: u64,
    second_hand: u64,
    above_hint: u64,
    contradicted: Option<ProfileName>,
}

impl Builder {
    pub(crate) fn add(
        &mut self,
        batch: &Batch,
        known: &BatchContext<'_>,
        origin: Mark,
        connection: Option<u64>,
        captures: &[Capture<'_>],
    ) {
        let Judgement {
            state,
            symptom,
            is_progressing,
        } = verdict::judge(batch, known);
        *self.totals.entry(state).or_default() += 1;
        if symptom.is_none() {
            match state {
                State::Open if is_progressing => self.progressing += 1,
                State::Open if batch.silence.pings > 0 || batch.is_owed_reply() => {
                    self.waiting += 1;
                }
                State::Open => self.idle += 1,
                State::Abandoned => self.abandoned += 1,
                State::Unreadable => self.unreadable += 1,
                State::Committed | State::Failed | State::Stalled => {}
            }
            if state == State::Committed || is_progressing {
                self.count_losses(batch, known);
            } else if self.nearby.is_none() {
                let suspicions = known.suspicions.iter();
                let first =
                    suspicions.min_by_key(|one| (std::cmp::Reverse(one.confidence), one.mark));
                self.nearby = first.map(|first| mention(first, captures));
            }
        }
        self.skipping += u64::from(
            symptom.is_none()
                && known.capture_point == CapturePoint::Client
                && batch.gaps > 0
                && batch.missing.is_some_and(|(_, reconnected)| !reconnected),
        );
        self.second_hand += u64::from(known.capture_point == CapturePoint::Route);
        self.above_hint += u64::from(
            known
                .hints
                .outstanding_acks
                .is_some_and(|hint| batch.outstanding_at_least > hint.into()),
        );
        self.contradicted = self.contradicted.or(known.fit.contradicted);

        let summary = || {
            let location = location(origin, captures);
            BatchReport::new(batch, known, state, location, origin.order, connection)
        };
        let Some(symptom) = symptom else {
            if self.plain.len() < MAX_LISTED {
                self.plain.push(summary());
            }
            return;
        };
        let mut summary = summary();
        let is_tied = symptom.confidence == Confidence::Unknown;
        summary.cause = Some(if is_tied {
            UNKNOWN
        } else {
            symptom.suspects[0].cause
        });
        match self
            .findings
            .iter_mut()
            .find(|finding| finding.covers(&summary, &symptom))
        {
            Some(finding) => {
                finding.occurrences += 1;
                if finding.batches.len() < MAX_BATCHES_PER_FINDING {
                    finding.batches.push(summary.location.clone());
                }
            }
            None => self.findings.push(Finding::new(
                batch,
                known,
                symptom,
                summary.clone(),
                captures,
            )),
        }
        if self.notable.len() < MAX_LISTED {
            self.notable.push(summary);
        }
    }

    /// Gap mode ok gets past lost and rejected messages, so a commit or progress does not show that all were stored.
    fn count_losses(&mut self, batch: &Batch, known: &BatchContext<'_>) {
        let count = batch.pub_ack.and_then(|ack| ack.count);
        let is_short = count.is_some_and(|count| count < batch.sent());
        self.with_gaps += u64::from(batch.gaps > 0 || is_short);
        self.unreadable += u64::from(batch.unreadable_replies > 0);
        let rejection = known.vitals.rejection.as_ref();
        if rejection.is_some_and(|rejection| rejection.statement.words.is_none()) {
            self.with_unexplained_rejections += 1;
        } else if !batch.errors.is_empty() {
            self.with_rejections += 1;
        }
    }

    /// Reports the errors that belong to no batch.
    ///
    /// A refused frame is always a finding. An error that ended a connection is one only if it may be why there is no batch.
    pub(crate) fn add_connection_errors(&mut self, errors: &[Suspicion], captures: &[Capture<'_>]) {
        let (refusals, errors): (Vec<_>, Vec<_>) = errors
            .iter()
            .partition(|error| error.statement.cause == verdict::BATCH_REFUSED);
        for refusal in refusals {
            let source = Source::new(refusal, captures);
            let mut sources = self.findings.iter().flat_map(|finding| &finding.sources);
            if !sources.any(|other| other.words == source.words) {
                self.findings.push(Finding::malformed(refusal, captures));
            }
        }
        if is_untraced(captures) {
            // The timeline has these errors.
            return;
        }
        if !self.totals.is_empty() || self.publishes.totals.published > 0 {
            let is_new = |error: &&Suspicion| {
                !self
                    .findings
                    .iter()
                    .any(|finding| finding.cause == error.statement.cause)
            };
            self.stray_error = errors
                .into_iter()
                .find(is_new)
                .map(|error| mention(error, captures));
            return;
        }
        for error in errors {
            let same = self
                .findings
                .iter_mut()
                .find(|finding| finding.cause == error.statement.cause);
            match same {
                Some(finding) => finding.sources.push(Source::new(error, captures)),
                None => self
                    .findings
                    .push(Finding::connection_error(error, captures)),
            }
        }
    }

    pub(crate) fn finish(
        mut self,
        captures: &[Capture<'_>],
        server_version: Option<Box<str>>,
        has_replies: bool,
        history: &History,
    ) -> Diagnosis {
        let has_batches = !self.totals.is_empty();
        let is_untraced = is_untraced(captures);
        let (mut doubts, mut notes) = if is_untraced {
            (vec![warnings::NO_TRACE.to_owned()], Vec::new())
        } else {
            (self.doubts(captures, has_replies), self.notes(captures))
        };
        doubts.extend(publishes::doubts(&self.publishes, has_batches));
        let empty = captures.iter().filter(|capture| capture.line_count() == 0);
        notes.extend(empty.map(|capture| {
            format!(
                "{} is empty, so nothing is known about its server.",
                capture.name
            )
        }));
        notes.extend(publishes::notes(&self.publishes, has_batches));
        self.findings.sort_by_key(|finding| finding.order);
        self.findings
            .extend(publishes::findings(&self.publishes, has_batches, captures));
        let (mut timeline, mut unmatched) = (Vec::new(), None);
        if !has_batches {
            let review = warnings::Review::new(history, captures);
            let found = review.findings(is_untraced, &self.findings);
            self.findings.extend(found);
            notes.extend(review.notes(is_untraced, server_version.as_deref()));
            (timeline, unmatched) = (review.timeline(), review.unmatched());
        }
        let notes = [doubts.clone(), notes].concat();
        let publishes = Some(self.publishes.totals).filter(|totals| totals.published > 0);
        let verdict = if !self.findings.is_empty() {
            Verdict::Findings
        } else if doubts.is_empty() {
            Verdict::Healthy
        } else {
            Verdict::Inconclusive
        };
        let mut batches = self.plain;
        batches.append(&mut self.notable);
        batches.sort_by_key(|batch| batch.order);
        Diagnosis {
            publishes,
            timeline,
            unmatched,
            is_untraced,
            verdict,
            doubts,
            captures: captures
                .iter()
                .map(|capture| CaptureReport {
                    file: capture.name.clone(),
                    format: capture.format,
                    lines: capture.line_count(),
                })
                .collect(),
            server_version,
            totals: self.totals,
            batches,
            findings: self.findings,
            notes,
        }
    }

    /// Why the captures cannot be called healthy, apart from the findings.
    fn doubts(&self, captures: &[Capture<'_>], has_replies: bool) -> Vec<String> {
        let is_subscriber = is_subscriber(captures);
        let unreadable = match (is_subscriber, has_replies) {
            (true, false) => "no replies in the capture. Subscribe to '_INBOX.>' as well.",
            (true, true) => {
                "messages or reply payloads missing. Subscribe to the stream's subjects and '_INBOX.>', without --headers-only."
            }
            (false, _) => {
                "reply payloads missing or cut short. Turn off trace_headers, and set max_traced_msg_len to 200 or more."
            }
        };
        let counted = [
            (self.unreadable, unreadable),
            (
                self.with_gaps,
                "messages were lost, which gap mode ok tolerates. Check that the application resent them, or can do without them.",
            ),
            (
                self.with_rejections,
                "the server answered messages with an error, and the batch went on. Check that the application expects that; --json has the codes.",
            ),
            (
                self.with_unexplained_rejections,
                "the server rejected messages, and its reason is cut short or unknown. Read the error replies, with max_traced_msg_len at 200 or more.",
            ),
            (
                self.waiting,
                "waiting for a reply when the capture ends. If the client then failed, capture until it does.",
            ),
            (
                self.idle,
                "open, with no sign of progress when the capture ends. The publisher may be idle, paused or cut off, or its latest messages may have reached no stream. Capture until the next ack.",
            ),
            (
                self.abandoned,
                "the publisher disconnected without a commit. It may have exited, or been about to reconnect. If it reported an error, capture for longer, and add the other servers' logs.",
            ),
        ];
        let mut doubts = count_batches(&counted);
        doubts.extend(
            self.nearby
                .iter()
                .map(|incident| format!("Near such a batch, {incident}.")),
        );
        if let Some(mark) = self.malformed {
            doubts.push(format!(
                "{} has an invalid fast-ingest reply subject. It must be INBOX.ID.FLOW.GAP.SEQUENCE.OPERATION.$FI, \
                 with an ID of at most {BATCH_ID_BYTES_MAX} bytes.",
                location(mark, captures)
            ));
        } else if self.totals.is_empty() && self.publishes.totals.published == 0 {
            doubts.push(
                "No reply subject ends in .$FI, and no other publish was acknowledged. Capture the server that the publisher connects to. A client that never \
                 sends its first message leaves no trace; the Rust client does that with flow 1 and one outstanding ack."
                    .to_owned(),
            );
        }
        doubts
    }

    fn notes(&self, captures: &[Capture<'_>]) -> Vec<String> {
        let is_subscriber = is_subscriber(captures);
        let counted = [
            (
                self.progressing,
                "still making progress when the capture ends. If you did not stop the capture, the server was killed or frozen then.",
            ),
            (
                self.skipping,
                "sequences missing on an unbroken connection. The client skipped them, as some do when a publish fails locally, or a proxy dropped them.",
            ),
            (
                self.second_hand,
                "seen only on a route. Add the log of the client's server, which shows the client and when it gave up.",
            ),
            (
                self.above_hint,
                "more messages in flight than --outstanding-acks allows. Check that value.",
            ),
            (
                self.retired_early,
                "judged before the end, because too many batches were open at once. Split the capture.",
            ),
        ];
        let mut notes = count_batches(&counted);
        notes.extend(
            self.stray_error
                .iter()
                .map(|error| format!("On a connection without a failed batch, {error}.")),
        );
        if let Some(profile) = self.contradicted {
            notes.push(format!(
                "A client that should be {} pings differently, so it may be another library or version.",
                profile.word()
            ));
        }
        for capture in captures {
            let name = &capture.name;
            if capture.end.is_none() {
                let option = if is_subscriber {
                    "Add --timestamp."
                } else {
                    "Set logtime: true."
                };
                notes.push(format!(
                    "{name} has no timestamps with fractions of a second, so a wait shows only if the client pings. {option}"
                ));
            }
            if capture.is_truncated() {
                notes.push(format!(
                    "{name} is truncated after line {}.",
                    capture.line_count()
                ));
            }
            if !is_subscriber && !capture.has_trace {
                notes.push(format!(
                    "{name} has no [TRC] lines, so it shows no traffic. Start that server with -V."
                ));
            }
        }
        if is_subscriber {
            notes.push("A subscriber cannot see the client, its reconnects, its timeouts or elections. A server log shows them.".to_owned());
        }
        let is_doubtful = self
            .findings
            .iter()
            .any(|finding| finding.confidence < Confidence::Likely);
        if is_doubtful && captures.len() == 1 && captures[0].has_routes() {
            notes.push(
                "Add the logs of the other servers, which show elections and lost quorums."
                    .to_owned(),
            );
        }
        if self.findings.iter().any(|finding| !finding.is_client_named) {
            notes.push(
                "The capture does not identify the client, so any that is named here is only one that behaves alike. \
                 Pass --profile if you know it."
                    .to_owned(),
            );
        }
        if self
            .findings
            .iter()
            .any(|finding| finding.confidence < Confidence::Certain)
        {
            notes.push(
                "A capture does not show which replies arrived, or what the client's calls returned. Compare the \
                 client's error, and pass --outstanding-acks and --ack-timeout to narrow the search."
                    .to_owned(),
            );
        }
        notes
    }
}

fn is_untraced(captures: &[Capture<'_>]) -> bool {
    captures
        .iter()
        .all(|capture| capture.format == Some(Format::ServerLog) && !capture.has_trace)
}

fn is_subscriber(captures: &[Capture<'_>]) -> bool {
    captures
        .iter()
        .any(|capture| capture.format == Some(Format::NatsSub))
}

/// A note for each property that some batches have.
fn count_batches(counted: &[(u64, &str)]) -> Vec<String> {
    let present = counted.iter().filter(|(number, _)| *number > 0);
    present
        .map(|(number, text)| format!("{}: {text}", batches(*number)))
        .collect()
}

fn location(mark: Mark, captures: &[Capture<'_>]) -> String {
    format!("{}:{}", captures[mark.capture].name, mark.line)
}

/// An incident as part of a sentence.
fn mention(suspicion: &Suspicion, captures: &[Capture<'_>]) -> String {
    let (statement, place) = (suspicion.statement, location(suspicion.mark, captures));
    match statement.words {
        Some(words) => format!("{place} says \"{words}\""),
        None => format!(
            "{place} suggests that {}",
            verdict::meaning(statement.cause)
        ),
    }
}

impl Source {
    fn new(suspicion: &Suspicion, captures: &[Capture<'_>]) -> Self {
        Self {
            location: location(suspicion.mark, captures),
            words: suspicion.statement.words,
        }
    }
}

pub(crate) fn batches(number: u64) -> String {
    format!(
        "{} batch{}",
        count(number),
        if number == 1 { "" } else { "es" }
    )
}

impl BatchReport {
    fn new(
        batch: &Batch,
        known: &BatchContext<'_>,
        state: State,
        location: String,
        order: u64,
        connection: Option<u64>,
    ) -> Self {
        let offset = |at: Option<Time>| Some(at?.since(batch.started_at?).as_nanos());
        let inferred = inferred_timeout(batch, state);
        let acked = batch.last_ack().map_or(0, |ack| ack.sequence);
        Self {
            order,
            location,
            connection,
            state,
            cause: None,
            profiles: known.fit.profiles.clone(),
            flow: batch.requested_flow,
            gap: batch.gap_mode.as_str(),
            outstanding_acks: known.hints.outstanding_acks,
            outstanding_acks_at_least: batch.outstanding_at_least,
            ack_timeout_ns: known.hints.ack_timeout.or(inferred).map(Time::as_nanos),
            ack_timeout_inferred: known.hints.ack_timeout.is_none() && inferred.is_some(),
            has_start: batch.has_start,
            duration_ns: offset(batch.last_at),
            messages: batch.messages,
            bytes: batch.bytes,
            last_sequence: batch.sent(),
            acknowledged: batch.pub_ack.and_then(|ack| ack.count).unwrap_or(acked),
            granted_flow: batch
                .flows
                .iter()
                .map(|ack| FlowChange {
                    at_ns: offset(ack.at),
                    sequence: ack.sequence,
                    flow: ack.flow,
                })
                .collect(),
            gaps: batch.gaps,
            errors: batch.errors.clone(),
            pings: batch.pings,
            reconnects: batch.reconnects,
            long_waits: batch
                .waits
                .iter()
                .map(|wait| LongWait {
                    after: wait.after,
                    waited_ns: wait.length().as_nanos(),
                    cause: wait_cause(wait, known),
                })
                .collect(),
        }
    }
}

/// Clients ping after a third of their timeout, and leave at its end.
fn inferred_timeout(batch: &Batch, state: State) -> Option<Time> {
    let silence = batch.silence;
    let since = silence.since?;
    let left = batch
        .departure
        .and_then(|departure| departure.at)
        .map(|at| at.since(since));
    let has_timed_out =
        state == State::Stalled || (state == State::Committed && silence.pings == 0);
    let by_ping = silence
        .first_ping
        .map(|at| Time::from_nanos(at.since(since).as_nanos().saturating_mul(3)));
    let plausible =
        |timeout: &Time| (Time::from_millis(400)..Time::from_secs(600)).contains(timeout);
    left.filter(|left| has_timed_out && plausible(left))
        .or_else(|| by_ping.filter(plausible))
        .map(rounded)
}

fn is_pause(suspicion: &Suspicion, wait: &Wait) -> bool {
    matches!(
        suspicion.statement.cause,
        incident::cause::SERVER_PAUSED | incident::cause::LINK_STALLED
    ) && suspicion
        .mark
        .at
        .is_some_and(|at| (wait.from..wait.until).contains(&at))
}

fn wait_cause(wait: &Wait, known: &BatchContext<'_>) -> &'static str {
    let notices = known.notices_in(Some(wait.from), Some(wait.until));
    let after_ping = wait.silence.last_ping.map(|at| wait.until.since(at));
    if wait.silence.reconnected {
        "reconnect"
    } else if known
        .suspicions
        .iter()
        .any(|suspicion| is_pause(suspicion, wait))
    {
        "backlog-or-idle"
    } else if wait.had_room && wait.silence.pings == 0 {
        "idle"
    } else if notices
        .iter()
        .any(|(_, notice)| *notice == Notice::LeaderElected)
    {
        "election"
    } else if after_ping.is_some_and(|delay| delay < Time::from_millis(100)) {
        "next-ping"
    } else {
        "backlog-or-idle"
    }
}

impl Finding {
    fn new(
        batch: &Batch,
        known: &BatchContext<'_>,
        symptom: Symptom,
        first: BatchReport,
        captures: &[Capture<'_>],
    ) -> Self {
        let mut explanations = vec![Explanation::new(
            &symptom.suspects[0],
            Role::Cause,
            symptom.confidence,
        )];
        if let Some(then) = &symptom.consequence {
            explanations.push(Explanation::new(
                &then.suspect,
                Role::Consequence,
                then.confidence,
            ));
        }
        let doubt = symptom.confidence.min(Confidence::Possible);
        let others = symptom.suspects[1..].iter();
        explanations
            .extend(others.map(|suspect| Explanation::new(suspect, Role::Alternative, doubt)));
        let can_be_reproduced = explanations.iter().any(Explanation::can_be_reproduced);
        let (cause, kind) = (first.cause.unwrap_or(UNKNOWN), explanations[0].kind);
        let mut notices = known.notices_in(batch.started_at, batch.last_at).to_vec();
        // A server has several routes to each peer.
        notices.dedup_by_key(|(_, notice)| *notice);
        let notices: Vec<_> = notices
            .iter()
            .map(|&(at, notice)| (at, describe(notice)))
            .collect();
        Self {
            cause,
            consequence: symptom.consequence.as_ref().map(|then| then.suspect.cause),
            sources: symptom
                .sources
                .iter()
                .map(|source| Source::new(source, captures))
                .collect(),
            kind,
            confidence: symptom.confidence,
            file: None,
            reproduced: false,
            occurrences: 1,
            batches: vec![first.location.clone()],
            diagram: batch.timeline.draw(
                batch.started_at,
                &notices[notices.len().saturating_sub(8)..],
                &symptom.evidence,
                &format!("{}: {cause}", kind.word()),
            ),
            explanations,
            sketch: can_be_reproduced.then(|| {
                Sketch::new(
                    batch,
                    known,
                    &symptom,
                    first.ack_timeout_ns.map(Time::from_nanos),
                )
            }),
            evidence: symptom.evidence,
            order: first.order,
            first: Some(first),
            is_client_named: known.fit.is_named || !can_be_reproduced,
        }
    }

    /// The server refused a frame whose reply subject identifies no batch.
    fn malformed(error: &Suspicion, captures: &[Capture<'_>]) -> Self {
        let quote = error.statement.words.map(|words| format!(": \"{words}\""));
        let evidence = format!(
            "The server refused a message with an invalid reply subject{}.",
            quote.unwrap_or_default()
        );
        Self::without_batch(error, Confidence::Certain, evidence, captures)
    }

    /// The error is certain, but the client may not be the publisher.
    fn connection_error(error: &Suspicion, captures: &[Capture<'_>]) -> Self {
        let evidence = format!(
            "{}: \"{}\". The capture has no batch, so this may have stopped the publisher before its first message.",
            verdict::sentence(error.statement.cause),
            error.statement.words.unwrap_or_default()
        );
        Self::without_batch(error, Confidence::Possible, evidence, captures)
    }

    fn without_batch(
        error: &Suspicion,
        confidence: Confidence,
        evidence: String,
        captures: &[Capture<'_>],
    ) -> Self {
        let suspect = Suspect {
            cause: error.statement.cause,
            profiles: Vec::new(),
        };
        let explanations = vec![Explanation::new(&suspect, Role::Cause, confidence)];
        let sources = vec![Source::new(error, captures)];
        Self {
            order: error.mark.order,
            ..Self::explained_by(Kind::Failed, explanations, sources, evidence)
        }
    }

    /// A finding without a batch. `explanations` has its cause, and then any consequences.
    fn explained_by(
        kind: Kind,
        explanations: Vec<Explanation>,
        sources: Vec<Source>,
        evidence: String,
    ) -> Self {
        Self {
            cause: explanations[0].cause,
            consequence: explanations.get(1).map(|then| then.cause),
            sources,
            kind,
            confidence: explanations[0].confidence,
            file: None,
            reproduced: false,
            occurrences: 0,
            batches: Vec::new(),
            explanations,
            diagram: Diagram::new(&evidence),
            evidence,
            sketch: None,
            order: 0,
            first: None,
            is_client_named: true,
        }
    }

    fn covers(&self, batch: &BatchReport, symptom: &Symptom) -> bool {
        (batch.cause, symptom.confidence) == (Some(self.cause), self.confidence)
            && self.consequence == symptom.consequence.as_ref().map(|then| then.suspect.cause)
            && self.explanations[0].cause == symptom.suspects[0].cause
            && self.explanations[0].profiles == symptom.suspects[0].profiles
    }
}

const fn describe(notice: Notice) -> &'static str {
    match notice {
        Notice::Started => "a server starts",
        Notice::Stopping => "a server shuts down",
        Notice::LeaderElected => "a stream elects a leader",
        Notice::QuorumLost => "a stream loses its quorum",
        Notice::RouteClosed => "a route closes",
        Notice::SlowConsumer => "a slow consumer is detected",
    }
}
