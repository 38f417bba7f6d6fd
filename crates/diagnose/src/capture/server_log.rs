//! Parses the log of nats-server. With `-V` or `-DV`, it traces each frame:
//!
//! ```text
//! [7] 2026/01/31 23:59:59.000000 [TRC] 10.0.0.1:4711 - cid:9 - "v1.53.1:go" - <<- [PUB a.b _INBOX.x.5.ok.1.0.$FI 2]
//! ```

use std::collections::{BTreeMap, VecDeque};

use memchr::memmem::find;
use memchr::{memchr, memchr_iter, memrchr};
use tidegate_core::machine::Time;
use tidegate_model::nats::reply::SUFFIX;
use xxhash_rust::xxh3::xxh3_64;

use super::decoration::{PREFIX_BYTES, SEPARATORS, log_time, number};
use super::restarts::Restarts;
use super::{
    CapturePoint, Entry, Name, Peer, Record, Stage, Statement, Topic, api, frames, notices, plain,
};
use crate::client::Client;
use crate::incident::{Report, Scope};
use crate::verdict::NO_RESPONDERS;

const LEVELS: [(&[u8], Level); 6] = [
    (b"[TRC] ", Level::Trace),
    (b"[DBG] ", Level::Other),
    (b"[INF] ", Level::Other),
    (b"[WRN] ", Level::Warning),
    (b"[ERR] ", Level::Error),
    (b"[FTL] ", Level::Error),
];
const DIRECTIONS: [&[u8]; 3] = [b"<<- ", b"->> ", b"<-> "];
/// A log without a line for this long is silent.
const SILENCE: Time = Time::from_secs(1);
/// Timers that expired during a pause fire within this time of its end.
const WAKE_UP: Time = Time::from_millis(20);
/// No reply of a server is longer.
const MAX_REPLY_BYTES: usize = 4 << 10;
/// Bounds the memory for a log that omits payloads.
const MAX_PENDING: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    Trace,
    Warning,
    Error,
    Other,
    /// The server writes no level to syslog.
    Missing,
}

/// A line of the log.
pub(super) struct Line<'a> {
    pub(super) at: Option<Time>,
    pub(super) level: Level,
    text: &'a [u8],
}

impl<'a> Line<'a> {
    /// Recognises a line by its level or its connection.
    pub(super) fn parse(line: &'a [u8]) -> Option<Self> {
        let (prefix, rest) = line.split_at(start(line)?);
        let labelled = LEVELS
            .iter()
            .find_map(|(label, level)| Some((*level, rest.strip_prefix(*label)?)));
        let (level, text) = labelled.unwrap_or((Level::Missing, rest));
        Some(Self {
            at: log_time(prefix),
            level,
            text,
        })
    }

    /// Any other line of a log without levels. Its prefix cannot be told from its text.
    pub(super) fn bare(line: &'a [u8]) -> Self {
        Self {
            at: log_time(&line[..line.len().min(PREFIX_BYTES)]),
            level: Level::Missing,
            text: line,
        }
    }

    pub(super) fn is_trace(&self) -> bool {
        let has_direction = || {
            DIRECTIONS
                .iter()
                .any(|arrow| find(self.text, arrow).is_some())
        };
        self.level == Level::Trace || (self.level == Level::Missing && has_direction())
    }
}

/// Where the level starts, or without one the connection's address.
pub(super) fn start(line: &[u8]) -> Option<usize> {
    let head = &line[..line.len().min(PREFIX_BYTES)];
    let is_level = |start: &usize| {
        LEVELS
            .iter()
            .any(|(label, _)| line[*start..].starts_with(label))
    };
    let level = memchr_iter(b'[', head).find(is_level);
    // A payload may contain a level, so whichever comes first counts.
    let head = &head[..level.unwrap_or(head.len())];
    let address = memchr_iter(b'-', head).find_map(|dash| {
        let before = head[..dash].strip_suffix(b" ")?;
        let kind = head[dash + 1..].strip_prefix(b" ")?;
        if kind.starts_with(b"<<- ") || kind.starts_with(b"->> ") {
            // The server's internal clients have a name in place of an address.
            return Some(dash);
        }
        capture_point(&kind[..memchr(b':', kind)?])?;
        let separator = before.iter().rposition(|byte| SEPARATORS.contains(byte));
        Some(separator.map_or(0, |separator| separator + 1))
    });
    address.or(level)
}

#[derive(Default)]
pub(super) struct ServerLog {
    /// Per connection, the reply whose payload is on a later line.
    pending: BTreeMap<u64, Record>,
    pub(super) has_routes: bool,
    /// The log traces Raft, whose heartbeats leave no running server silent.
    pub(super) has_heartbeats: bool,
    restarts: Restarts,
    latest: Option<Time>,
    /// The end of the latest silence, and the first connection after it.
    resumed: Option<(Time, Option<u64>)>,
}

impl ServerLog {
    pub(super) fn read(&mut self, line: &Line<'_>, number: u64, out: &mut VecDeque<Record>) {
        let record = |entry| Record {
            at: line.at,
            line: number,
            entry,
        };
        let connection = connection(line.text);
        if connection.is_none()
            && !line.is_trace()
            && notices::stage(line.text).is_some_and(Stage::follows_gap)
        {
            (self.latest, self.has_heartbeats) = (None, false);
        }
        if let Some(entry) = line.at.and_then(|at| self.silence(at, connection.as_ref())) {
            out.push_back(record(entry));
        }
        let Some(connection) = connection else {
            if !line.is_trace() {
                let mut entries = notices::of_server(line.text, line.level);
                entries.extend(notices::unmatched(line.text, line.level, &entries));
                if self.restarts.is_shown_by(line.text, line.level) {
                    entries.push(Entry::Restarted);
                }
                out.extend(entries.into_iter().map(record));
            }
            return;
        };
        self.restarts.see_connection();
        let Connection { peer, text, .. } = connection;
        self.has_routes |= peer.capture_point == CapturePoint::Route;
        let traced = text
            .split_at_checked(4)
            .filter(|(arrow, _)| DIRECTIONS.contains(arrow));
        let Some((direction, operation)) = traced else {
            let mut entries = notices::of_connection(peer, connection.account, text, line.level);
            entries.extend(notices::unmatched(text, line.level, &entries));
            return out.extend(entries.into_iter().map(record));
        };
        let is_inbound = direction == b"<<- ";
        if let Some(quoted) = operation.strip_prefix(b"MSG_PAYLOAD: [\"") {
            if is_inbound {
                return;
            }
            if let Some(mut reply) = self.pending.remove(&peer.key) {
                reply.entry.read_reply(&unquote(quoted));
                out.push_back(reply);
            }
            if peer.capture_point == CapturePoint::Client {
                out.extend(api_response(&connection, quoted).map(record));
            }
            return;
        }
        // The payload of a delivery is the next outbound line of its connection, if it is logged at all.
        if !is_inbound {
            out.extend(self.pending.remove(&peer.key));
        }
        // Further columns of an export may follow the closing bracket.
        let Some(operation) = operation.strip_prefix(b"[").and_then(bracketed) else {
            return;
        };
        if let Some(error) = operation.strip_prefix(b"-ERR ").filter(|_| !is_inbound) {
            return out.extend(
                notices::of_connection(peer, connection.account, error, Level::Error)
                    .into_iter()
                    .map(record),
            );
        }
        self.has_heartbeats |= operation.starts_with(b"RMSG $NRG.");
        let words = operation
            .split(u8::is_ascii_whitespace)
            .filter(|word| !word.is_empty());
        if direction != b"->> " {
            return out.extend(inbound(&connection, words).map(record));
        }
        match outbound(&connection, words) {
            Some(
                reply @ (Entry::Reply { .. } | Entry::Malformed { .. } | Entry::Answer { .. }),
            ) => {
                if self.pending.len() >= MAX_PENDING {
                    self.finish(out);
                }
                self.pending.insert(peer.key, record(reply));
            }
            other => out.extend(other.map(record)),
        }
    }

    /// Emits the replies whose payloads are missing.
    pub(super) fn finish(&mut self, out: &mut VecDeque<Record>) {
        out.extend(std::mem::take(&mut self.pending).into_values());
    }

    /// Reports the end of a silence, and then any sign that the whole server woke up with it.
    fn silence(&mut self, at: Time, connection: Option<&Connection<'_>>) -> Option<Entry> {
        let key = connection.map(|connection| connection.peer.key);
        let previous = self.latest;
        self.latest = previous.max(Some(at));
        if let Some(since) = previous.filter(|previous| at.since(*previous) >= SILENCE) {
            self.resumed = Some((at, key));
            let is_timer = connection.is_some_and(Connection::is_timer);
            return Some(Entry::Silence {
                since,
                has_heartbeats: self.has_heartbeats,
                is_timer,
            });
        }
        let (_, first) = self
            .resumed
            .filter(|(resumed, _)| at.since(*resumed) <= WAKE_UP)?;
        let is_other = first.is_some() && key.is_some() && first != key;
        (is_other || connection.is_some_and(Connection::is_timer)).then_some(Entry::WokeUp)
    }
}

/// The text up to the bracket that closes a traced operation. An inbox or a subject may contain brackets too.
fn bracketed(text: &[u8]) -> Option<&[u8]> {
    let is_end = |end: &usize| matches!(text.get(end + 1), Some(b',' | b';' | b'\t'));
    let end = memchr_iter(b']', text)
        .find(is_end)
        .or_else(|| memrchr(b']', text))?;
    Some(&text[..end])
}

/// A line about one connection.
#[derive(Clone, Copy)]
struct Connection<'a> {
    peer: Peer,
    /// `vVERSION:LANG:NAME`
    label: &'a [u8],
    account: Option<Name>,
    user: Option<Name>,
    text: &'a [u8],
}

impl Connection<'_> {
    fn is_timer(&self) -> bool {
        self.text.starts_with(b"->> [PING]") || self.text.starts_with(b"Client Ping Timer")
    }
}

fn capture_point(kind: &[u8]) -> Option<CapturePoint> {
    match kind {
        b"cid" | b"wid" => Some(CapturePoint::Client),
        b"rid" | b"gid" | b"lid" | b"lid_ws" => Some(CapturePoint::Route),
        _ => None,
    }
}

/// A payload for a client, if it answers a request about a stream.
fn api_response(connection: &Connection<'_>, quoted: &[u8]) -> Option<Entry> {
    if !quoted.starts_with(br#"{\"type\":\"io.nats.jetstream.api.v1.stream_"#) {
        return None;
    }
    Some(Entry::ApiResponse {
        peer: connection.peer,
        account: connection.account,
        response: api::response(&unquote(quoted))?,
    })
}

/// Whether a line has a fast-ingest subject, but not in a form that can be read.
pub(super) fn is_garbled_frame(line: &[u8]) -> bool {
    let is_frame = find(line, SUFFIX.as_bytes()).is_some() && find(line, b"PUB ").is_some();
    if !is_frame {
        return false;
    }
    let text = Line::parse(line).map(|line| line.text);
    let is_internal = text.is_some_and(|text| text.starts_with(b"JETSTREAM"));
    !is_internal
        && text
            .and_then(connection)
            .is_none_or(|connection| !connection.text.starts_with(b"<<- "))
}

/// Splits `ADDRESS - cid:N - "LABEL" - "USER" - TEXT` into its parts.
fn connection(text: &[u8]) -> Option<Connection<'_>> {
    let address = memchr(b' ', text)?;
    let rest = text[address..].strip_prefix(b" - ")?;
    let id = &rest[..memchr(b' ', rest)?];
    let (kind, digits) = id.split_at(memchr(b':', id)?);
    let capture_point = capture_point(kind)?;
    let peer = Peer {
        key: xxh3_64(&text[..address + " - ".len() + id.len()]),
        id: number(&digits[1..])?,
        capture_point,
    };
    let (mut rest, mut label) = (rest[id.len()..].strip_prefix(b" - ")?, None);
    let (mut account, mut user) = (None, None);
    while let Some(quoted) = rest.strip_prefix(b"\"") {
        let end = closing_quote(quoted)?;
        let part = &quoted[..end];
        label.get_or_insert(part);
        // A user has the form `ACCOUNT/KIND:NAME`, and a label has its first colon before any slash.
        if let Some(slash) =
            memchr(b'/', part).filter(|slash| memchr(b':', &part[..*slash]).is_none())
        {
            account = Some(Name::new(&part[..slash]));
            user = api::after(part, b":").map(Name::new);
        }
        rest = quoted[end + 1..].strip_prefix(b" - ")?;
    }
    Some(Connection {
        peer,
        label: label.unwrap_or_default(),
        // A leaf node's account may have another name on each side.
        account: account.filter(|_| capture_point == CapturePoint::Client),
        user,
        text: rest,
    })
}

fn closing_quote(text: &[u8]) -> Option<usize> {
    let mut is_escaped = false;
    text.iter().position(|byte| {
        let is_end = *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_end
    })
}

/// Undoes Go's `%q` as far as a reply needs it.
fn unquote(quoted: &[u8]) -> Vec<u8> {
    let quoted = &quoted[..quoted.len().min(MAX_REPLY_BYTES)];
    let mut bytes = quoted.iter().copied();
    let mut text = Vec::with_capacity(quoted.len());
    while let Some(byte) = bytes.next().filter(|byte| *byte != b'"') {
        text.extend(if byte == b'\\' {
            bytes.next()
        } else {
            Some(byte)
        });
    }
    text
}

fn inbound<'a>(
    connection: &Connection<'_>,
    mut words: impl DoubleEndedIterator<Item = &'a [u8]> + Clone,
) -> Option<Entry> {
    let Connection {
        peer,
        label,
        account,
        ..
    } = *connection;
    let verb = words.next()?;
    match verb {
        b"PUB" | b"HPUB" | b"RMSG" | b"LMSG" | b"HMSG" => {
            let bytes = number(words.next_back()?)?;
            if verb == b"HPUB" {
                // The size of the headers.
                words.next_back();
            }
            // A route names the account first, unless it is dedicated to one.
            let (first, second) = (words.next()?, words.next());
            let has_account = peer.capture_point == CapturePoint::Route
                && second.is_some_and(|word| !word.ends_with(SUFFIX.as_bytes()));
            let topic = second.filter(|_| has_account).unwrap_or(first);
            if let Some((action, stream)) = api::request(first).or_else(|| api::request(topic)) {
                return Some(Entry::ApiRequest {
                    peer,
                    account,
                    action,
                    stream,
                });
            }
            let reply = second.filter(|_| verb != b"RMSG");
            let mut replies = reply.into_iter().chain(words);
            let Some(mut subject) = replies.clone().find_map(frames::subject) else {
                let malformed = replies.find_map(|reply| frames::malformed(reply, account));
                return malformed.or_else(|| plain::publish(peer, account, first, reply?));
            };
            subject.batch.account = account;
            Some(Entry::Request {
                peer,
                client: Client::from_label(label),
                user: connection.user,
                subject,
                topic: Topic::new(topic),
                bytes: Some(bytes),
            })
        }
        b"SUB" => Some(Entry::Subscribed {
            peer,
            batch: frames::inbox(words.next()?)?.in_account(account),
            subscription: xxh3_64(words.next_back()?),
        }),
        b"UNSUB" => {
            let subscription = xxh3_64(words.next()?);
            // With a count, the subscription ends later.
            let is_immediate = words.next().is_none_or(|count| count == b"0");
            is_immediate.then_some(Entry::Unsubscribed {
                peer,
                subscription,
                is_explicit: true,
            })
        }
        b"DELSUB" => Some(Entry::Unsubscribed {
            peer,
            subscription: xxh3_64(words.next()?),
            is_explicit: false,
        }),
        b"RS-" | b"LS-" => {
            // A route names the account first, unless it is dedicated to one.
            let (first, second) = (words.next()?, words.next());
            let filter = second.unwrap_or(first);
            let account = (verb == b"RS-" && second.is_some()).then(|| Name::new(first));
            Some(Entry::InterestLost {
                batch: frames::inbox(filter),
                // Inboxes and system subjects come and go all the time.
                report: (!filter.starts_with(b"_") && !filter.starts_with(b"$")).then(|| {
                    Report::suggestive(
                        Statement::unquoted(NO_RESPONDERS),
                        Scope::Subjects {
                            account,
                            filter: Topic::new(filter),
                        },
                    )
                }),
            })
        }
        _ => None,
    }
}

fn outbound<'a>(
    connection: &Connection<'_>,
    mut words: impl Iterator<Item = &'a [u8]>,
) -> Option<Entry> {
    let Connection { peer, account, .. } = *connection;
    let (verb, first, second) = (words.next()?, words.next()?, words.next()?);
    if let Some(advisory) = api::advisory(first, account) {
        return Some(advisory);
    }
    let subject = match verb {
        b"MSG" | b"HMSG" | b"RMSG" | b"LMSG" => frames::subject(first),
        _ => return None,
    };
    // A route names the account first, unless it is dedicated to one.
    let subject = subject.or_else(|| (verb == b"RMSG").then(|| frames::subject(second)).flatten());
    let Some(mut subject) = subject else {
        let has_account = verb == b"RMSG" && !first.ends_with(SUFFIX.as_bytes());
        let malformed = frames::malformed(if has_account { second } else { first }, account);
        // The sizes follow the reply subject: one, or with headers two.
        let sizes = if verb == b"HMSG" { 2 } else { 1 };
        let reply = words.next().filter(|_| words.count() == sizes);
        return malformed.or_else(|| plain::delivery(peer, first, xxh3_64(second), reply));
    };
    subject.batch.account = account;
    Some(Entry::Reply {
        peer,
        subscription: xxh3_64(second),
        subject,
        frame: None,
        statement: None,
        stream: None,
    })
}
