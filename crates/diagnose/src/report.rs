//! The result of a diagnosis, and how batches are summarised and grouped into it.

use std::collections::BTreeMap;

use serde::Serialize;
use tidegate_core::diagram::Diagram;
use tidegate_core::machine::Time;
use tidegate_report::text::count;
use tidegate_scenario::ProfileName;

use crate::advice::{self, KnownBug};
use crate::batch::{Batch, Wait};
use crate::capture::{Capture, Format, Notice, Vantage};
use crate::sketch::{Sketch, rounded};
use crate::verdict::{self, Circumstances, Confidence, Kind, State, Symptom};

/// The batches that are listed, of those with a finding and of the rest.
const MAX_LISTED: usize = 1_000;
const MAX_BATCHES_PER_FINDING: usize = 20;
/// The cause of a finding whose explanations fit equally well.
pub(crate) const UNKNOWN: &str = "unknown";

/// What a capture shows. `docs/stalls.md` describes its JSON form.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Diagnosis {
    pub(crate) verdict: Verdict,
    pub(crate) captures: Vec<CaptureReport>,
    pub(crate) server_version: Option<Box<str>>,
    /// The number of batches in each state.
    pub(crate) totals: BTreeMap<State, u64>,
    /// The first batches with a finding, and the first without.
    pub batches: Vec<BatchReport>,
    /// One per cause and client, in the order of first occurrence.
    pub findings: Vec<Finding>,
    /// What the capture cannot show, and what to capture next.
    pub(crate) notes: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Verdict {
    Healthy,
    /// There is no finding, but the capture has no batch whose replies it shows.
    Inconclusive,
    Findings,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct CaptureReport {
    pub(crate) file: String,
    pub(crate) format: Option<Format>,
    pub(crate) lines: u64,
}

/// Where a batch first appears.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    /// The number of records before it.
    pub(crate) order: u64,
    pub(crate) capture: usize,
    pub(crate) line: u64,
}

/// One batch of a capture.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct BatchReport {
    #[serde(skip)]
    order: u64,
    /// `FILE:LINE` of its first frame.
    pub(crate) location: String,
    pub(crate) connection: Option<u64>,
    pub(crate) state: State,
    pub(crate) cause: Option<&'static str>,
    pub(crate) profiles: Vec<ProfileName>,
    pub(crate) flow: u16,
    pub(crate) gap: &'static str,
    pub(crate) outstanding_acks: Option<u8>,
    pub(crate) outstanding_acks_at_least: u64,
    pub(crate) ack_timeout_ns: Option<u64>,
    pub(crate) ack_timeout_inferred: bool,
    pub(crate) has_start: bool,
    pub(crate) duration_ns: Option<u64>,
    pub(crate) messages: u64,
    pub(crate) bytes: Option<u64>,
    pub(crate) last_sequence: u64,
    pub(crate) acknowledged: u64,
    pub(crate) granted_flow: Vec<FlowChange>,
    pub(crate) gaps: u64,
    pub(crate) errors: BTreeMap<u16, u64>,
    pub(crate) pings: u64,
    pub(crate) reconnects: u64,
    pub(crate) long_waits: Vec<LongWait>,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct FlowChange {
    at_ns: Option<u64>,
    sequence: u64,
    pub(crate) flow: u16,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct LongWait {
    pub(crate) after: u64,
    pub(crate) waited_ns: u64,
    pub(crate) cause: &'static str,
}

/// The batches that went wrong in one way.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// The first explanation's cause, or `unknown` if it fits no better than the others.
    pub cause: &'static str,
    /// The class of the first explanation.
    pub kind: Kind,
    /// How well the capture supports the cause.
    pub confidence: Confidence,
    /// The scenario that reproduces the cause, or for an unknown cause any explanation.
    pub file: Option<String>,
    /// A replay of `file` gave that cause and the same last frames.
    pub reproduced: bool,
    pub(crate) evidence: String,
    pub(crate) occurrences: u64,
    /// The locations of the first batches.
    pub(crate) batches: Vec<String>,
    /// The causes that fit, the best first.
    pub explanations: Vec<Explanation>,
    pub(crate) diagram: Diagram,
    /// The scenarios that might reproduce its first batch.
    #[serde(skip)]
    pub sketch: Sketch,
    #[serde(skip)]
    pub(crate) first: BatchReport,
    #[serde(skip)]
    pub(crate) is_client_named: bool,
}

/// A cause that fits a finding.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Explanation {
    /// Its identifier.
    pub cause: &'static str,
    /// Its class.
    pub kind: Kind,
    /// The cause in one sentence.
    pub meaning: &'static str,
    /// The clients that would fail like this.
    pub profiles: Vec<ProfileName>,
    pub(crate) known_bugs: Vec<KnownBug>,
    pub(crate) workaround: Option<&'static str>,
    /// Equally small scenarios with different faults.
    pub reproductions: Vec<Reproduction>,
}

/// A saved scenario whose replay has an explanation's cause, and the capture's last frames.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Reproduction {
    /// Its path.
    pub file: String,
    /// Its fault or condition, or `none`.
    pub trigger: String,
}

impl Reproduction {
    /// Describes a saved scenario.
    pub const fn new(file: String, trigger: String) -> Self {
        Self { file, trigger }
    }
}

impl Finding {
    /// Updates the finding from its explanations, after a search. An inference that the model contradicts is weakened.
    pub fn conclude_search(&mut self) {
        let considered = if self.cause == UNKNOWN {
            self.explanations.len()
        } else {
            1
        };
        let mut files = self.explanations[..considered]
            .iter()
            .flat_map(|one| &one.reproductions);
        self.file = files.next().map(|reproduction| reproduction.file.clone());
        self.reproduced = self.file.is_some();
        if !self.reproduced && self.confidence == Confidence::Likely {
            self.confidence = Confidence::Possible;
        }
    }
}

#[derive(Default)]
pub(crate) struct Builder {
    /// Batches that were dropped from memory before they ended.
    pub(crate) retired_early: u64,
    totals: BTreeMap<State, u64>,
    plain: Vec<BatchReport>,
    notable: Vec<BatchReport>,
    findings: Vec<Finding>,
    /// Batches with each property that deserves a note.
    waiting: u64,
    skipping: u64,
    second_hand: u64,
    above_hint: u64,
    contradicted: Option<ProfileName>,
}

impl Builder {
    pub(crate) fn add(
        &mut self,
        batch: &Batch,
        known: &Circumstances<'_>,
        origin: Origin,
        connection: Option<u64>,
        captures: &[Capture<'_>],
    ) {
        let (state, symptom) = verdict::judge(batch, known);
        *self.totals.entry(state).or_default() += 1;
        let is_owed =
            batch.commit.is_some() || batch.last_ack().is_none_or(|ack| batch.sent() >= ack.due());
        self.waiting += u64::from(state == State::Open && (batch.silence.pings > 0 || is_owed));
        self.skipping += u64::from(
            symptom.is_none()
                && known.vantage == Vantage::Client
                && batch.gaps > 0
                && batch.missing.is_some_and(|(_, reconnected)| !reconnected),
        );
        self.second_hand += u64::from(known.vantage == Vantage::Route);
        self.above_hint += u64::from(
            known
                .hints
                .outstanding_acks
                .is_some_and(|hint| batch.outstanding_at_least > hint.into()),
        );
        self.contradicted = self.contradicted.or(known.fit.contradicted);

        let summary = || {
            let location = format!("{}:{}", captures[origin.capture].name, origin.line);
            BatchReport::new(batch, known, state, location, origin.order, connection)
        };
        let Some(symptom) = symptom else {
            return self
                .plain
                .extend((self.plain.len() < MAX_LISTED).then(summary));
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
                finding.batches.extend(
                    (finding.batches.len() < MAX_BATCHES_PER_FINDING)
                        .then(|| summary.location.clone()),
                );
            }
            None => self
                .findings
                .push(Finding::new(batch, known, symptom, summary.clone())),
        }
        self.notable
            .extend((self.notable.len() < MAX_LISTED).then_some(summary));
    }

    pub(crate) fn finish(
        mut self,
        captures: &[Capture<'_>],
        server_version: Option<Box<str>>,
        has_replies: bool,
    ) -> Diagnosis {
        let notes = self.notes(captures, has_replies);
        let mut batches = self.plain;
        batches.append(&mut self.notable);
        batches.sort_by_key(|batch| batch.order);
        self.findings.sort_by_key(|finding| finding.first.order);
        Diagnosis {
            verdict: match self.totals.keys().any(|state| *state != State::Unreadable) {
                _ if !self.findings.is_empty() => Verdict::Findings,
                true if self.waiting == 0 || self.totals.contains_key(&State::Committed) => {
                    Verdict::Healthy
                }
                _ => Verdict::Inconclusive,
            },
            captures: Vec::from_iter(captures.iter().map(|capture| CaptureReport {
                file: capture.name.clone(),
                format: capture.format,
                lines: capture.line_count(),
            })),
            server_version,
            totals: self.totals,
            batches,
            findings: self.findings,
            notes,
        }
    }

    fn notes(&self, captures: &[Capture<'_>], has_replies: bool) -> Vec<String> {
        let is_subscriber = captures
            .iter()
            .any(|capture| capture.format == Some(Format::NatsSub));
        let in_state = |state| self.totals.get(&state).copied().unwrap_or(0);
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
            (in_state(State::Unreadable), unreadable),
            (
                self.waiting,
                "waiting for a reply when the capture ends. If the client then failed, capture until it does.",
            ),
            (
                in_state(State::Abandoned),
                "left without a commit, and without a sign that the client was waiting. If it reported an error, add the other servers' logs.",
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
        let counted = counted.into_iter().filter(|(number, _)| *number > 0);
        let mut notes: Vec<_> = counted
            .map(|(number, text)| format!("{}: {text}", batches(number)))
            .collect();
        if self.totals.is_empty() {
            notes.push(
                "No reply subject ends in .$FI. Capture the server that the publisher connects to. A client that never \
                 sends its first message leaves no trace; the Rust client does that with flow 1 and one outstanding ack."
                    .to_owned(),
            );
        }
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
                    "{name} has no timestamps, so a wait shows only if the client pings. {option}"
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
        known: &Circumstances<'_>,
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
            granted_flow: Vec::from_iter(batch.flows.iter().map(|ack| FlowChange {
                at_ns: offset(ack.at),
                sequence: ack.sequence,
                flow: ack.flow,
            })),
            gaps: batch.gaps,
            errors: batch.errors.clone(),
            pings: batch.pings,
            reconnects: batch.reconnects,
            long_waits: Vec::from_iter(batch.waits.iter().map(|wait| LongWait {
                after: wait.after,
                waited_ns: wait.length().as_nanos(),
                cause: wait_cause(wait, known),
            })),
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

fn wait_cause(wait: &Wait, known: &Circumstances<'_>) -> &'static str {
    let notices = known.notices_in(Some(wait.from), Some(wait.until));
    let after_ping = wait.silence.last_ping.map(|at| wait.until.since(at));
    if wait.silence.reconnected {
        "reconnect"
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
    fn new(batch: &Batch, known: &Circumstances<'_>, symptom: Symptom, first: BatchReport) -> Self {
        let explanations = Vec::from_iter(symptom.suspects.iter().map(|suspect| Explanation {
            cause: suspect.cause,
            kind: Kind::of(suspect.cause),
            meaning: verdict::meaning(suspect.cause),
            profiles: suspect.profiles.clone(),
            known_bugs: advice::known_bugs(suspect.cause, &suspect.profiles),
            workaround: advice::workaround(suspect.cause),
            reproductions: Vec::new(),
        }));
        let (cause, kind) = (first.cause.unwrap_or(UNKNOWN), explanations[0].kind);
        let mut notices = known.notices_in(batch.started_at, batch.last_at).to_vec();
        // A server has several routes to each peer.
        notices.dedup_by_key(|(_, notice)| *notice);
        let notices = Vec::from_iter(notices.iter().map(|&(at, notice)| (at, describe(notice))));
        Self {
            cause,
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
            sketch: Sketch::new(
                batch,
                known,
                &symptom,
                first.ack_timeout_ns.map(Time::from_nanos),
            ),
            evidence: symptom.evidence,
            first,
            is_client_named: known.fit.is_named,
        }
    }

    fn covers(&self, batch: &BatchReport, symptom: &Symptom) -> bool {
        (batch.cause, symptom.confidence) == (Some(self.cause), self.confidence)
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
