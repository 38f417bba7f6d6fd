//! Runs one case against a peer and compares or records the replies.

use serde_json::{Map, Value, json};

use super::compare;
use super::vector::{Answer, Case, Outgoing, STEP_DOWN, Step, StepKind};

/// Maximum attempts for a disrupted case.
pub(super) const ATTEMPTS: u32 = 3;

/// A modelled or real server that runs cases. Methods are listed in call order.
pub trait Peer {
    /// Creates the stream of the case and connects its client.
    fn open(&mut self, case: &Case) -> Result<Opened, Stop>;
    /// Publishes these messages in one write.
    fn write(&mut self, messages: &[Outgoing]) -> Result<(), Stop>;
    /// Sends a direct get, to be answered on the inbox.
    fn direct_get(&mut self, subject: &str, body: &[u8]) -> Result<(), Stop>;
    /// Waits for the quiet period and returns everything received since the last call.
    fn settle(&mut self, wanted: Wanted) -> Result<Seen, Stop>;
    /// Waits for the given duration.
    fn wait(&mut self, milliseconds: u64) -> Result<(), Stop>;
    /// Replaces the stream configuration and returns the error object, if any.
    fn update(&mut self, config: &Map<String, Value>) -> Result<Option<Value>, Stop>;
    /// Makes an API call and returns the error object, if any.
    fn api(&mut self, subject: &str, body: &Value) -> Result<Option<Value>, Stop>;
    /// Reads the stream's contents in the format of a `stored` step.
    fn stored(&mut self) -> Result<Value, Stop>;
    /// Deletes the stream and disconnects.
    fn close(&mut self) -> Result<(), Stop>;
    /// Whether the last case had an unexpected leader change or delay, which makes lost or late
    /// replies inconclusive.
    fn was_disturbed(&self) -> bool {
        false
    }
}

/// The outcome of creating a stream.
#[derive(Clone, Debug, PartialEq)]
pub enum Opened {
    /// The stream was created.
    Created {
        /// `_nats.req.level` from the stream's metadata, if present.
        required_api_level: Option<Value>,
    },
    /// The server refused it with this error object.
    Refused(Value),
}

/// What a step expects, so that a peer need not wait longer than needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// Expected number of replies.
    pub replies: usize,
    /// Expected number of advisories.
    pub advisories: usize,
    /// Wait for the full quiet period, because the next step is not a publish.
    pub whole_quiet_time: bool,
}

impl Wanted {
    /// Collects everything that arrives in a full quiet period.
    pub const ANYTHING: Self = Self {
        replies: 0,
        advisories: 0,
        whole_quiet_time: true,
    };
}

/// The messages received during a step.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Seen {
    /// In order.
    pub replies: Vec<Value>,
    /// In any order.
    pub advisories: Vec<Value>,
}

/// Why a case did not complete.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Stop {
    /// The peer cannot do this; the case is skipped.
    #[error("{0}")]
    Unsupported(String),
    /// An environment failure, such as a missing or broken server.
    #[error("{0}")]
    Surroundings(String),
    /// A signal ended the run.
    #[error("interrupted by signal {0}")]
    Signal(u8),
}

/// The outcome of a case.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// As recorded.
    Passed,
    /// Not as recorded.
    Failed(Difference),
    /// Not run.
    Skipped(String),
}

/// A case's first difference. Later ones are likely to be its consequences.
#[derive(Clone, Debug, PartialEq)]
pub struct Difference {
    /// Index of the step, from 0; `None`: the creation of the stream.
    pub step: Option<usize>,
    /// The recorded value.
    pub expected: Value,
    /// The actual value.
    pub got: Value,
}

/// Runs a case and compares it with its recording. Always deletes the stream.
///
/// # Errors
/// [`Stop::Surroundings`] or [`Stop::Signal`]. An unsupported case is skipped instead.
pub fn replay(case: &Case, peer: &mut dyn Peer) -> Result<Outcome, Stop> {
    let result = Run::new(case, peer).and_then(|mut run| run.replay());
    finish(peer, result)
}

/// Like [`replay`], but retries a failure if [the peer was disrupted](Peer::was_disturbed) or the
/// case records one outcome of a race. Returns the outcome of the last attempt.
///
/// # Errors
/// See [`replay`].
pub fn replay_undisturbed(case: &Case, peer: &mut dyn Peer) -> Result<Outcome, Stop> {
    let tags = case.raw.get("tags").and_then(Value::as_array);
    let is_race = tags.is_some_and(|tags| tags.contains(&json!("race")));
    let mut outcome = replay(case, peer)?;
    for _ in 1..ATTEMPTS {
        if !matches!(outcome, Outcome::Failed(_)) || !(is_race || peer.was_disturbed()) {
            break;
        }
        outcome = replay(case, peer)?;
    }
    Ok(outcome)
}

/// Runs a case and returns it as vector JSON with this peer's replies.
///
/// # Errors
/// Any [`Stop`], including [`Stop::Unsupported`].
pub fn record(case: &Case, peer: &mut dyn Peer, server_version: &str) -> Result<Value, Stop> {
    let result = Run::new(case, peer).and_then(|mut run| run.record(server_version));
    match result {
        Ok(recorded) => peer.close().map(|()| recorded),
        Err(stop) => {
            let _ = peer.close();
            Err(stop)
        }
    }
}

fn finish(peer: &mut dyn Peer, result: Result<Outcome, Stop>) -> Result<Outcome, Stop> {
    let closed = peer.close();
    match result {
        Err(Stop::Unsupported(why)) => closed.map(|()| Outcome::Skipped(why)),
        Err(stop) => Err(stop),
        Ok(outcome) => closed.map(|()| outcome),
    }
}

/// A running case.
struct Run<'a> {
    case: &'a Case,
    peer: &'a mut dyn Peer,
    opened: Opened,
    /// The current stream configuration.
    config: Map<String, Value>,
    /// Whether to ignore the file's expectations.
    recording: bool,
}

/// A step's expected and actual values, and whether they match.
struct Comparison {
    expected: Value,
    got: Value,
    agree: bool,
}

impl<'a> Run<'a> {
    fn new(case: &'a Case, peer: &'a mut dyn Peer) -> Result<Self, Stop> {
        let opened = peer.open(case)?;
        Ok(Self {
            case,
            peer,
            opened,
            config: case.initial_config.clone(),
            recording: false,
        })
    }

    fn replay(&mut self) -> Result<Outcome, Stop> {
        let opening = self.compare_opening();
        if !opening.agree {
            return Ok(failed(None, opening));
        }
        for (index, step) in self.case.steps.iter().enumerate() {
            if let Some(comparison) = self.step(index, step)?
                && !comparison.agree
            {
                return Ok(failed(Some(index), comparison));
            }
        }
        Ok(Outcome::Passed)
    }

    fn record(&mut self, server_version: &str) -> Result<Value, Stop> {
        self.recording = true;
        let mut recorded = self.case.raw.clone();
        recorded.insert("server_version".into(), json!(server_version));
        recorded.insert("replicas".into(), json!(self.case.replicas));
        recorded.remove("required_api_level");
        recorded.remove("create_error");
        match &self.opened {
            Opened::Refused(error) => recorded.insert("create_error".into(), error.clone()),
            Opened::Created { required_api_level } => required_api_level
                .clone()
                .and_then(|level| recorded.insert("required_api_level".into(), level)),
        };
        let mut steps = Vec::new();
        for (index, step) in self.case.steps.iter().enumerate() {
            let mut raw = step.raw.clone();
            if let Some(comparison) = self.step(index, step)? {
                put_observed(&step.kind, &mut raw, comparison.got);
            }
            steps.push(Value::Object(raw));
        }
        recorded.insert("steps".into(), Value::Array(steps));
        Ok(Value::Object(recorded))
    }

    fn compare_opening(&self) -> Comparison {
        let expected = match (&self.case.create_error, &self.case.required_api_level) {
            (Some(error), _) => json!({ "create_error": error }),
            (None, Some(level)) => json!({ "required_api_level": level }),
            (None, None) => json!({}),
        };
        let got = match &self.opened {
            Opened::Refused(error) => json!({ "create_error": error }),
            Opened::Created { .. } if self.case.required_api_level.is_none() => json!({}),
            Opened::Created { required_api_level } => {
                json!({ "required_api_level": required_api_level })
            }
        };
        comparison(expected, got)
    }

    /// Runs a step. Returns `None` if there is nothing to compare.
    fn step(&mut self, index: usize, step: &Step) -> Result<Option<Comparison>, Stop> {
        match &step.kind {
            StepKind::Publish(_) => self.publish(index).map(|()| None),
            StepKind::Wait(milliseconds) => self.peer.wait(*milliseconds).map(|()| None),
            StepKind::DirectGet { subject, body } => {
                self.peer.direct_get(subject.as_str(), body)?;
                Ok(None)
            }
            StepKind::Expect {
                replies,
                advisories,
            } => self.expect(index, replies, advisories).map(Some),
            StepKind::Update { keys, reply } => {
                let mut config = self.config.clone();
                config.extend(keys.clone());
                let error = self.peer.update(&config)?;
                if error.is_none() {
                    self.config = config;
                }
                Ok(Some(compare_answer(reply, error)))
            }
            StepKind::Api {
                subject,
                body,
                reply,
            } => {
                let is_create = subject.starts_with("STREAM.CREATE.");
                let body = match body {
                    Value::Null if is_create => &Value::Object(self.config.clone()),
                    body => body,
                };
                let error = self.peer.api(subject, body)?;
                Ok(reply.as_ref().map(|reply| compare_answer(reply, error)))
            }
            StepKind::Stored(expected) => {
                let got = self.peer.stored()?;
                Ok(Some(comparison(expected.clone(), got)))
            }
        }
    }

    /// Sends a whole write at its first step. Replies are discarded unless an `expect` follows.
    fn publish(&mut self, index: usize) -> Result<(), Stop> {
        if index > 0 && self.messages(index - 1).is_some() {
            return Ok(());
        }
        let mut messages = Vec::new();
        let mut next = index;
        while let Some(more) = self.messages(next) {
            messages.extend_from_slice(more);
            next += 1;
        }
        self.peer.write(&messages)?;
        let is_expected = matches!(self.kind(next), Some(StepKind::Expect { .. }));
        if !is_expected {
            self.peer.settle(Wanted::ANYTHING)?;
        }
        Ok(())
    }

    fn expect(
        &mut self,
        index: usize,
        replies: &[Value],
        advisories: &[Value],
    ) -> Result<Comparison, Stop> {
        let is_publish = self.messages(index + 1).is_some();
        let wanted = Wanted {
            replies: replies.len(),
            advisories: advisories.len(),
            whole_quiet_time: !is_publish || self.case.depends_on_time(),
        };
        // The expected counts are only a hint here.
        let seen = self.peer.settle(Wanted {
            whole_quiet_time: wanted.whole_quiet_time || self.recording,
            ..wanted
        })?;
        let agree = compare::advisories_match(advisories, &seen.advisories)
            && (compare::replies_match(replies, &seen.replies)
                || (self.is_replicated_write(index)
                    && compare::replies_match_by_type(replies, &seen.replies))
                || (self.follows_step_down(index)
                    && compare::replies_match_in_any_order(replies, &seen.replies)));
        Ok(Comparison {
            expected: as_expect(replies.to_vec(), advisories.to_vec()),
            got: as_expect(seen.replies, seen.advisories),
            agree,
        })
    }

    /// Whether the step before is part of a write of several messages to a replicated stream.
    fn is_replicated_write(&self, index: usize) -> bool {
        let before = (0..index).rev().map_while(|step| self.messages(step));
        self.case.replicas > 1 && before.map(<[Outgoing]>::len).sum::<usize>() > 1
    }

    fn follows_step_down(&self, index: usize) -> bool {
        let before = index.checked_sub(1).and_then(|before| self.kind(before));
        matches!(before, Some(StepKind::Api { subject, .. }) if subject.starts_with(STEP_DOWN))
    }

    fn kind(&self, index: usize) -> Option<&'a StepKind> {
        self.case.steps.get(index).map(|step| &step.kind)
    }

    fn messages(&self, index: usize) -> Option<&'a [Outgoing]> {
        match self.kind(index) {
            Some(StepKind::Publish(messages)) => Some(messages),
            _ => None,
        }
    }
}

fn comparison(expected: Value, got: Value) -> Comparison {
    Comparison {
        agree: compare::matches(&expected, &got),
        expected,
        got,
    }
}

fn compare_answer(expected: &Answer, error: Option<Value>) -> Comparison {
    let expected = match expected {
        Answer::Ok => json!("ok"),
        Answer::Error(error) => json!({ "error": error }),
    };
    let got = match error {
        None => json!("ok"),
        Some(error) => json!({ "error": error }),
    };
    comparison(expected, got)
}

/// Formats an `expect` step, omitting `advisories` if empty.
fn as_expect(replies: Vec<Value>, advisories: Vec<Value>) -> Value {
    let mut step = Map::new();
    step.insert("expect".into(), Value::Array(replies));
    if !advisories.is_empty() {
        step.insert("advisories".into(), Value::Array(advisories));
    }
    Value::Object(step)
}

/// Puts what was observed into a step to be recorded.
fn put_observed(kind: &StepKind, raw: &mut Map<String, Value>, got: Value) {
    match kind {
        StepKind::Expect { .. } => {
            raw.remove("advisories");
            if let Value::Object(observed) = got {
                raw.extend(observed);
            }
        }
        StepKind::Update { .. } | StepKind::Api { .. } => {
            raw.insert("reply".into(), got);
        }
        StepKind::Stored(_) => {
            raw.insert("stored".into(), got);
        }
        StepKind::Publish(_) | StepKind::Wait(_) | StepKind::DirectGet { .. } => {}
    }
}

fn failed(step: Option<usize>, comparison: Comparison) -> Outcome {
    Outcome::Failed(Difference {
        step,
        expected: comparison.expected,
        got: comparison.got,
    })
}
