//! Reads the lines of a server's log that are not traffic: errors, warnings and notices.

use memchr::memmem::find;
use tidegate_model::nats::version::Release;

use super::api::after;
use super::owner::Owner;
use super::server_log::Level;
use super::{
    CapturePoint, Entry, Name, Notice, Peer, Stage, Statement, Topic, frames, redact, wording,
};
use crate::incident::{Report, Scope, cause};

/// A line about the server itself, or one of its streams.
pub(super) fn of_server(text: &[u8], level: Level) -> Vec<Entry> {
    if let Some(entry) = version(text).or_else(|| stage(text).map(Entry::Stage)) {
        return match entry {
            Entry::Stage(Stage::Starting) => vec![Entry::Notice(Notice::Started), entry],
            _ => vec![entry],
        };
    }
    let owner = Owner::of(text);
    let (scope, stream) = match owner {
        // Consumers have leaders, quorums and stores too, which do not concern a publisher.
        Owner::Consumer => return Vec::new(),
        Owner::Stream { account, name } => (Scope::Stream { account, name }, Some(name)),
        Owner::Account(account) => (Scope::Account(account), None),
        Owner::RaftGroup | Owner::Server => (Scope::Server, None),
    };
    if let (Some(name), Some(_)) = (stream, find(text, b"Starting restore for stream")) {
        return vec![Entry::StreamRestored(name)];
    }
    let Some(statement) = wording::outage(text) else {
        let is_alarming = level == Level::Error || (level == Level::Warning && stream.is_some());
        let unknown = is_alarming.then_some(Statement::unquoted(cause::SERVER_ERROR));
        let statement = wording::warning(text).or(unknown);
        let report = statement.map(|statement| Report::suggestive(statement, scope));
        return report.map(Entry::Report).into_iter().collect();
    };
    // The group may be another stream's, and so may a name without an account.
    if matches!(
        owner,
        Owner::RaftGroup | Owner::Stream { account: None, .. }
    ) {
        return vec![Entry::Report(Report::suggestive(statement, scope))];
    }
    let mut entries = vec![Entry::Report(Report::decisive(statement, scope))];
    match statement.cause {
        cause::SERVER_STOPPED => entries.push(Entry::Notice(Notice::Stopping)),
        cause::LEADER_CHANGED => entries.push(Entry::Notice(Notice::LeaderElected)),
        cause::QUORUM_LOST => entries.push(Entry::Notice(Notice::QuorumLost)),
        _ => {}
    }
    entries
}

/// A line about a connection. The text of an `-ERR` counts as one of level `Error`.
pub(super) fn of_connection(
    peer: Peer,
    account: Option<Name>,
    text: &[u8],
    level: Level,
) -> Vec<Entry> {
    let mut entries = Vec::new();
    if text.starts_with(b"Slow Consumer Detected") {
        entries.push(Entry::Notice(Notice::SlowConsumer));
    }
    if peer.capture_point == CapturePoint::Client {
        entries.extend(of_client(peer, account, text, level));
        entries.extend(refused_user(text).map(Entry::LoginRefused));
    } else {
        entries.extend(of_route(peer, text));
    }
    entries
}

/// The entry for a warning or an error, if no rule gave one of its `entries`.
pub(super) fn unmatched(text: &[u8], level: Level, entries: &[Entry]) -> Option<Entry> {
    let is_unknown = |entry: &Entry| matches!(entry, Entry::Report(report) if report.statement.cause == cause::SERVER_ERROR);
    let is_alarming = matches!(level, Level::Warning | Level::Error);
    (is_alarming && entries.iter().all(is_unknown)).then(|| Entry::Unmatched {
        is_error: level == Level::Error,
        outline: redact::outline(text),
    })
}

/// Whether a line without a level can only be nats-server's.
pub(super) fn is_of_nats_server(text: &[u8]) -> bool {
    let has_owner = find(text, b"JetStream ").is_some() || find(text, b"' > '").is_some();
    stage(text) == Some(Stage::Ready)
        || (has_owner && (wording::outage(text).is_some() || wording::warning(text).is_some()))
}

/// A line about a route, a gateway or a leaf node.
fn of_route(peer: Peer, text: &[u8]) -> Option<Entry> {
    const OPENINGS: [&str; 4] = [
        "Route connection created",
        "Leafnode connection created",
        "Creating outbound gateway connection",
        "Processing inbound gateway connection",
    ];
    const CLOSINGS: [&str; 3] = [
        "Router connection closed",
        "Leafnode connection closed",
        "Gateway connection closed",
    ];
    let starts_with = |words: &&str| text.starts_with(words.as_bytes());
    if OPENINGS.iter().any(starts_with) {
        return Some(Entry::RouteOpened(peer.key));
    }
    // While a cluster forms, servers close duplicate routes.
    let is_duplicate = find(text, b": Duplicate").is_some();
    if let Some(words) = CLOSINGS.into_iter().find(starts_with) {
        return (!is_duplicate).then(|| Entry::RouteClosed {
            key: peer.key,
            statement: Statement::new(cause::ROUTE_LOST, words),
            names_remote: find(text, b"Remote:").is_some(),
        });
    }
    let mut statement = wording::on_connection(text).or_else(|| wording::warning(text))?;
    if statement.cause == cause::SLOW_CONSUMER {
        statement.cause = cause::SLOW_ROUTE;
    }
    // A leaf node or a route has permissions and limits too, but the line may concern other traffic.
    Some(Entry::Report(Report::suggestive(statement, Scope::Server)))
}

fn of_client(peer: Peer, account: Option<Name>, text: &[u8], level: Level) -> Option<Entry> {
    let connection = Scope::Connection(peer.key);
    // The client chooses what follows a quote, so it must not pass for the server's words.
    let mut parts = text.split(|byte| *byte == b'"');
    let (words, quoted) = (parts.next()?, parts.next());
    let Some(statement) = wording::on_connection(words) else {
        let unknown = (level == Level::Error).then_some(Statement::unquoted(cause::SERVER_ERROR));
        let statement = wording::warning(words).or(unknown)?;
        return Some(Entry::Report(Report::suggestive(statement, connection)));
    };
    if statement.cause != cause::PERMISSION_DENIED {
        return Some(Entry::Report(Report::decisive(statement, connection)));
    }
    // A denial leaves the connection open, so it concerns only the subject that it names.
    let subject = quoted?;
    let scope = if find(words, b"Subscription").is_some() {
        let Some(batch) = frames::inbox(subject) else {
            // Requests, and with them sync and async publishes, get their replies on such a subscription.
            let is_inbox = subject.starts_with(b"_INBOX");
            return is_inbox.then(|| Entry::Report(Report::suggestive(statement, connection)));
        };
        Scope::Batch(batch.in_account(account))
    } else if find(words, b"Reply").is_some() {
        Scope::Batch(frames::subject(subject)?.batch.in_account(account))
    } else {
        return Some(Entry::Denied {
            peer,
            topic: Topic::new(subject),
            statement,
        });
    };
    Some(Entry::Report(Report::decisive(statement, scope)))
}

/// The name or key in `authentication error - User "NAME"`, or its forms for `Nkey` and `JWT User`.
fn refused_user(text: &[u8]) -> Option<Name> {
    let rest = text.strip_prefix(b"authentication error - ")?;
    rest.split(|byte| *byte == b'"').nth(1).map(Name::new)
}

pub(super) fn stage(text: &[u8]) -> Option<Stage> {
    const STAGES: [(&[u8], Stage); 9] = [
        (b"Starting nats-server", Stage::Starting),
        (b"Starting JetStream", Stage::JetStreamStarting),
        (b"Restarting JetStream", Stage::JetStreamStarting),
        (b"Server is ready", Stage::Ready),
        (
            b"JetStream cluster new metadata leader",
            Stage::MetaLeaderKnown,
        ),
        (
            b"JetStream cluster new remote metadata leader",
            Stage::MetaLeaderKnown,
        ),
        (
            b"Self is new JetStream cluster metadata leader",
            Stage::MetaLeaderKnown,
        ),
        (b"Reloaded: trace =", Stage::TraceToggled),
        (b"Reloaded: accounts", Stage::AccountsReloaded),
    ];
    let (words, stage) = STAGES
        .iter()
        .find(|(words, _)| wording::contains(text, words))?;
    // systemd logs "Starting nats-server.service" or "Starting nats-server - DESCRIPTION".
    let is_systemd = *stage == Stage::Starting && matches!(after(text, words)?, [b'.' | b' ', ..]);
    (!is_systemd).then_some(*stage)
}

fn version(text: &[u8]) -> Option<Entry> {
    let version = str::from_utf8(after(text, b"Version:  ")?).ok()?;
    let numbers = version
        .split(|c: char| !c.is_ascii_digit() && c != '.')
        .next()?;
    let is_plain = numbers.len() < 16 && Release::parse(numbers).is_some();
    is_plain.then(|| Entry::Version(numbers.into()))
}
