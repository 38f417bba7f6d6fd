//! What went wrong around the batches, and which batch it may have hit.
//!
//! Everything that a server reports, or that its log implies, is an [`Incident`] with a place and a [`Scope`]. One rule
//! connects incidents to a batch: an incident is a [`Suspicion`] if its scope includes the batch, and it lies between the
//! last message that the server acknowledged and the batch's failure.
//!
//! A log without batches still has the servers' reports. The [`History`] groups them into episodes, and
//! [`impact`] says what each means for a publisher.

pub(crate) mod cause;
mod history;
pub(crate) mod impact;
mod logins;
mod pause;
mod search;
mod streams;
mod unmatched;
mod vitals;

use tidegate_core::machine::Time;

pub(crate) use self::history::{Episode, History, Place};
use self::logins::Logins;
use self::pause::Silences;
pub(crate) use self::streams::Destination;
use self::streams::Streams;
pub(crate) use self::vitals::Vitals;
use crate::capture::{
    Action, BatchKey, CapturePoint, Name, Peer, Response, Stage, Statement, Topic,
};
use crate::verdict::{Confidence, ELECTION};

const MAX_INCIDENTS: usize = 100_000;
/// The requests that await a response. Each is answered within milliseconds, or never.
const MAX_REQUESTS: usize = 64;

/// A place in the captures. Marks are ordered by time, and without timestamps by their order of reading.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mark {
    pub(crate) at: Option<Time>,
    /// The number of records before it.
    pub(crate) order: u64,
    pub(crate) capture: usize,
    pub(crate) line: u64,
}

impl Mark {
    /// The time since `earlier`, which is zero without timestamps.
    pub(crate) fn since(self, earlier: Self) -> Time {
        self.at
            .zip(earlier.at)
            .map_or(Time::ZERO, |(at, earlier)| at.since(earlier))
    }
}

/// The batches that an incident can concern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Batch(BatchKey),
    Connection(u64),
    /// Those of a stream. The account is missing if the capture does not name it.
    Stream {
        account: Option<Name>,
        name: Name,
    },
    /// Those whose subject matches the filter.
    Subjects {
        account: Option<Name>,
        filter: Topic,
    },
    Account(Name),
    /// Those of a server, and in a cluster all.
    Server,
}

/// A server's statement, and whom it concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) statement: Statement,
    scope: Scope,
    /// The most that it can prove.
    confidence: Confidence,
}

impl Report {
    /// A report that suffices to explain the failure of a batch in its scope.
    pub(crate) const fn decisive(statement: Statement, scope: Scope) -> Self {
        Self {
            statement,
            scope,
            confidence: Confidence::Certain,
        }
    }

    /// A report that may be a coincidence.
    pub(crate) const fn suggestive(statement: Statement, scope: Scope) -> Self {
        Self {
            statement,
            scope,
            confidence: Confidence::Possible,
        }
    }
}

#[derive(Clone, Debug)]
struct Incident {
    mark: Mark,
    report: Report,
}

/// An incident that may have hit a batch.
#[derive(Clone, Debug)]
pub(crate) struct Suspicion {
    pub(crate) mark: Mark,
    pub(crate) statement: Statement,
    pub(crate) confidence: Confidence,
    /// It concerns this batch or its connection, rather than a stream or a server.
    pub(crate) is_direct: bool,
    /// What implies it, as whole sentences, if the server did not report it.
    pub(crate) evidence: Option<String>,
}

impl Suspicion {
    pub(crate) const fn reported(mark: Mark, statement: Statement) -> Self {
        Self {
            mark,
            statement,
            confidence: Confidence::Certain,
            is_direct: true,
            evidence: None,
        }
    }

    fn inferred(
        mark: Mark,
        cause: &'static str,
        confidence: Confidence,
        evidence: impl Into<String>,
    ) -> Self {
        Self {
            mark,
            statement: Statement::unquoted(cause),
            confidence,
            is_direct: false,
            evidence: Some(evidence.into()),
        }
    }
}

/// A request to change a stream, until its response says whether it did.
struct Request {
    mark: Mark,
    peer: Peer,
    action: Action,
    stream: Name,
}

/// The incidents of all captures, and what they show of the streams.
#[derive(Default)]
pub(crate) struct Incidents {
    /// Sorted by mark.
    list: Vec<Incident>,
    requests: Vec<Request>,
    pub(crate) streams: Streams,
    pub(crate) silences: Silences,
    pub(crate) logins: Logins,
    pub(crate) history: History,
    /// The latest sign that JetStream works. Earlier outages do not concern a new batch.
    pub(crate) recovered: Mark,
    /// A server is starting, and has not mentioned JetStream.
    lacks_jetstream: bool,
}

impl Incidents {
    pub(crate) fn add(&mut self, mark: Mark, report: Report) {
        if report.statement.cause == cause::LEADER_CHANGED {
            self.recovered = self.recovered.max(mark);
        }
        if self.list.len() >= MAX_INCIDENTS {
            self.list.drain(..MAX_INCIDENTS / 2);
        }
        // A log collector may list one server after another.
        let index = self.list.partition_point(|other| other.mark <= mark);
        self.list.insert(index, Incident { mark, report });
    }

    pub(crate) fn stage(&mut self, mark: Mark, stage: Stage) {
        self.history.stage(mark, stage);
        match stage {
            Stage::Starting => {
                let statement = Statement::new(cause::SERVER_RESTARTED, "Starting nats-server");
                self.add(mark, Report::decisive(statement, Scope::Server));
                self.recovered = self.recovered.max(mark);
                self.lacks_jetstream = true;
                self.streams.shows_all = true;
            }
            Stage::JetStreamStarting => {
                self.recovered = self.recovered.max(mark);
                self.lacks_jetstream = false;
            }
            Stage::Ready if std::mem::take(&mut self.lacks_jetstream) => {
                let statement = Statement::unquoted(cause::JETSTREAM_STOPPED);
                self.add(mark, Report::decisive(statement, Scope::Server));
            }
            Stage::Ready | Stage::MetaLeaderKnown => {}
            Stage::TraceToggled => self.streams.shows_all = false,
            Stage::AccountsReloaded => self.logins.reload(mark),
        }
    }

    pub(crate) fn request(
        &mut self,
        mark: Mark,
        peer: Peer,
        account: Option<Name>,
        action: Action,
        stream: Name,
    ) {
        if let Some(statement) = effect(action) {
            let scope = Scope::Stream {
                account,
                name: stream,
            };
            self.add(mark, Report::suggestive(statement, scope));
        } else {
            self.streams.mention(stream);
        }
        if self.requests.len() == MAX_REQUESTS {
            self.requests.remove(0);
        }
        self.requests.push(Request {
            mark,
            peer,
            action,
            stream,
        });
    }

    /// Confirms the oldest matching request, or withdraws it.
    pub(crate) fn response(&mut self, peer: Peer, account: Option<Name>, response: Response) {
        let is_sealed = response
            .config
            .as_ref()
            .is_some_and(|config| config.is_sealed);
        if let Some(config) = response.config {
            self.streams.configure(account, config);
        }
        let is_answered =
            |request: &Request| request.peer == peer && Some(request.action) == response.action;
        let Some(index) = self.requests.iter().position(is_answered) else {
            return;
        };
        let Request {
            mark,
            action,
            stream,
            ..
        } = self.requests.remove(index);
        // Other servers log the same request as it arrives on their routes.
        let is_copy = |other: &mut Request| {
            other.peer.capture_point == CapturePoint::Route
                && (other.action, other.stream) == (action, stream)
        };
        let copies: Vec<_> = self
            .requests
            .extract_if(.., is_copy)
            .map(|copy| copy.mark)
            .collect();
        if response.is_error {
            self.list
                .retain(|incident| incident.mark != mark && !copies.contains(&incident.mark));
            self.streams.forget_if_unknown(stream, action);
            return;
        }
        // A route does not show whose request it carries.
        for copy in copies {
            if let Ok(index) = self
                .list
                .binary_search_by_key(&copy, |incident| incident.mark)
            {
                self.list[index].report.scope = Scope::Stream {
                    account,
                    name: stream,
                };
            }
        }
        if action == Action::Delete {
            self.streams.delete(account, stream, mark);
        }
        // Most updates leave a batch alone.
        if (action != Action::Update || is_sealed)
            && let Ok(index) = self
                .list
                .binary_search_by_key(&mark, |incident| incident.mark)
        {
            let report = &mut self.list[index].report;
            report.confidence = Confidence::Certain;
            if is_sealed {
                report.statement.cause = cause::STREAM_SEALED;
            }
        }
    }

    /// The first incident soon after a publish at `mark` that ended its connection or deleted its stream.
    pub(crate) fn end_of_publish(
        &self,
        mark: Mark,
        connection: u64,
        account: Option<Name>,
        stream: Option<Name>,
    ) -> Option<Suspicion> {
        let is_fatal = |report: &Report| match report.scope {
            Scope::Connection(key) => key == connection,
            Scope::Stream {
                account: owner,
                name,
            } => {
                report.statement.cause == cause::STREAM_DELETED
                    && Some(name) == stream
                    && !Name::differ(account, owner)
            }
            Scope::Batch(_) | Scope::Subjects { .. } | Scope::Account(_) | Scope::Server => false,
        };
        let start = self.list.partition_point(|incident| incident.mark < mark);
        let incident = self.list[start..]
            .iter()
            .take(search::MAX_EXAMINED)
            .take_while(|incident| incident.mark.since(mark) <= ELECTION)
            .find(|incident| {
                incident.report.confidence == Confidence::Certain && is_fatal(&incident.report)
            })?;
        Some(Suspicion {
            confidence: Confidence::Likely,
            ..Suspicion::reported(incident.mark, incident.report.statement)
        })
    }

    /// The first error of each kind that ended or refused a client's connection.
    pub(crate) fn connection_errors(&self) -> Vec<Suspicion> {
        let mut errors: Vec<Suspicion> = Vec::new();
        for Incident { mark, report } in &self.list {
            let is_error = matches!(report.scope, Scope::Connection(_) | Scope::Batch(_))
                && report.confidence == Confidence::Certain;
            if is_error
                && !errors
                    .iter()
                    .any(|error| error.statement == report.statement)
            {
                errors.push(Suspicion::reported(*mark, report.statement));
            }
        }
        errors
    }
}

const DELETION: Statement = Statement::new(cause::STREAM_DELETED, "$JS.API.STREAM.DELETE");

/// What a request can do to a batch.
const fn effect(action: Action) -> Option<Statement> {
    match action {
        Action::Create => None,
        Action::Update => Some(Statement::new(
            cause::STREAM_UPDATED,
            "$JS.API.STREAM.UPDATE",
        )),
        Action::Delete => Some(DELETION),
        Action::StepDown => Some(Statement::new(
            cause::LEADER_CHANGED,
            "$JS.API.STREAM.LEADER.STEPDOWN",
        )),
    }
}
