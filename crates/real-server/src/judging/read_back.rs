//! Heals the cluster after a run, and reads its streams.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::delivery::Content;
use crate::cluster::{Cluster, RUN_START, StreamState, StreamView, stream_time};
use tidegate_core::machine::Time;
use tidegate_model::nats::header::HeaderBlock;
use tidegate_model::nats::subject;

/// How long a healed cluster may take to work again. This allows for several failed elections and a catch-up.
pub(super) const RECOVERY_TIMEOUT: Time = Time::from_secs(60);
const RETRY_INTERVAL: Time = Time::from_millis(250);
/// The most requests at a time, well below the 10,000 that the server's API queue holds.
const MAX_REQUESTS: u64 = 500;
/// The most bytes of answers at a time.
const MAX_ANSWER_BYTES: u64 = 4 << 20;
/// An answer holds the message in Base64, and this much JSON.
const ANSWER_OVERHEAD: u64 = 300;
const STREAM_NOT_FOUND: u64 = 10_059;
const MESSAGE_NOT_FOUND: u64 = 10_037;

/// A message in a stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredMessage {
    pub(super) sequence: u64,
    /// When the leader accepted it.
    pub(super) at: Time,
    pub(super) content: Content,
}

/// The settings of a stream that decide what it keeps. A limit of 0 or less is none.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Rules {
    subjects: Vec<String>,
    pub(super) storage: String,
    pub(super) persist_mode: String,
    no_ack: bool,
    pub(super) num_replicas: usize,
    pub(super) retention: String,
    pub(super) discard: String,
    pub(super) max_msgs: i64,
    pub(super) max_bytes: i64,
    pub(super) max_age: i64,
    pub(super) max_msgs_per_subject: i64,
    pub(super) duplicate_window: u64,
    pub(super) allow_rollup_hdrs: bool,
    pub(super) allow_msg_ttl: bool,
    pub(super) allow_msg_counter: bool,
    pub(super) first_seq: u64,
    allow_msg_schedules: bool,
    subject_delete_marker_ttl: i64,
    sources: Vec<Value>,
}

impl Rules {
    /// Whether the server itself adds messages to the stream.
    pub(super) const fn has_own_messages(&self) -> bool {
        self.allow_msg_schedules || self.subject_delete_marker_ttl > 0 || !self.sources.is_empty()
    }

    pub(super) fn captures(&self, name: &str) -> bool {
        self.subjects
            .iter()
            .any(|filter| subject::matches(filter, name))
    }
}

/// What a stream holds.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) name: String,
    /// Whether it had a leader, or no longer exists. Otherwise the other fields are empty.
    pub(super) is_known: bool,
    /// Whether it answers API requests, but not its publishers.
    pub(super) is_deaf: bool,
    pub(super) read_at: Time,
    pub(super) rules: Rules,
    pub(super) state: StreamState,
    /// In the order of their sequences.
    pub(super) messages: Vec<StoredMessage>,
    /// The state of each server's replica.
    pub(super) replicas: Vec<(u8, StreamState)>,
}

/// What to read.
pub(super) struct Request<'a> {
    /// The scenario's streams.
    pub(super) streams: &'a [String],
    /// The subjects of fast batches that those do not capture. A program may have created streams for them.
    pub(super) other_subjects: &'a BTreeMap<u64, String>,
    /// The streams that a client has deleted.
    pub(super) deleted: &'a BTreeSet<String>,
    /// The storage of the scenario's streams, as the API names it.
    pub(super) storage: &'a str,
    /// How many unsent bytes a server allows a client.
    pub(super) max_pending: u64,
}

/// Ends all faults, and reads each stream once it has a leader. The scenario's streams come first.
pub(super) fn read_back(
    cluster: &mut Cluster,
    request: &Request<'_>,
) -> Result<Vec<Contents>, String> {
    cluster.network.set_instant(true);
    for server in 0..cluster.network.size() {
        cluster.network.set_frozen(server, false);
    }
    cluster.finish_shutdowns(RECOVERY_TIMEOUT)?;
    for server in 0..cluster.network.size() {
        if !cluster.network.is_in_service(server) {
            cluster.kill(server);
            cluster.network.start(server)?;
        }
    }
    // Whatever the faults have held back arrives before the first request.
    cluster.pause(RETRY_INTERVAL)?;
    let deadline = cluster.network.now() + RECOVERY_TIMEOUT;
    let mut names = request.streams.to_vec();
    if !request.other_subjects.is_empty() {
        names.extend(other_streams(cluster, request)?);
    }
    names
        .into_iter()
        .map(|name| read_stream(cluster, name, request, deadline))
        .collect()
}

/// The streams that any server has, besides the scenario's.
fn other_streams(cluster: &mut Cluster, request: &Request<'_>) -> Result<BTreeSet<String>, String> {
    let mut names = BTreeSet::new();
    for server in 0..cluster.network.size() {
        let views = cluster.inspect(server)?.unwrap_or_default();
        names.extend(views.into_iter().map(|view| view.name));
    }
    names.retain(|name| !request.streams.contains(name));
    Ok(names)
}

fn read_stream(
    cluster: &mut Cluster,
    name: String,
    request: &Request<'_>,
    deadline: Time,
) -> Result<Contents, String> {
    let mut contents = Contents {
        name,
        ..Contents::default()
    };
    while !contents.is_known && cluster.network.now() < deadline {
        contents.is_known = try_to_read(cluster, &mut contents, request)?;
        if !contents.is_known {
            cluster.pause(RETRY_INTERVAL)?;
        }
    }
    contents.read_at = cluster.network.now().since(RUN_START);
    Ok(contents)
}

/// Fills in `contents`, and returns whether that succeeded. It needs a leader with a quorum that has caught up.
fn try_to_read(
    cluster: &mut Cluster,
    contents: &mut Contents,
    request: &Request<'_>,
) -> Result<bool, String> {
    let name = &contents.name;
    let Some(info) = cluster.call(&format!("STREAM.INFO.{name}"), &Value::Null)? else {
        return Ok(false);
    };
    if !info["error"].is_null() {
        let is_gone = info["error"]["err_code"] == STREAM_NOT_FOUND;
        if is_gone && !request.deleted.contains(name) {
            // Only a single server forgets a stream, if it is in memory. In a cluster, this server has yet to catch up.
            contents.rules.storage = request.storage.to_owned();
            return Ok(cluster.network.size() == 1);
        }
        return Ok(is_gone);
    }
    let rules = Rules::deserialize(&info["config"])
        .map_err(|error| format!("cannot read stream {name}: {error}"))?;
    let is_used = request.streams.contains(name)
        || request
            .other_subjects
            .values()
            .any(|subject| rules.captures(subject));
    if !is_used {
        return Ok(true);
    }
    let StreamView {
        state,
        cluster: group,
        ..
    } = StreamView::deserialize(info).unwrap_or_default();
    let current = group
        .replicas
        .iter()
        .filter(|follower| follower.current)
        .count();
    let has_leader = group.replicas.is_empty() || !group.leader.is_empty();
    if !has_leader || 2 * current < group.replicas.len() {
        return Ok(false);
    }
    let Some(messages) = read_messages(cluster, name, &state, request.max_pending)? else {
        return Ok(false);
    };
    if !group.replicas.is_empty() {
        contents.replicas = replica_states(cluster, name, state.last_seq)?;
    }
    contents.is_deaf = is_deaf(cluster, name, &rules, state.last_seq)?;
    (contents.rules, contents.state, contents.messages) = (rules, state, messages);
    Ok(true)
}

/// Whether a stream keeps ignoring pings on the subject of its last message.
fn is_deaf(
    cluster: &mut Cluster,
    stream: &str,
    rules: &Rules,
    last_sequence: u64,
) -> Result<bool, String> {
    let last = cluster
        .call(
            &format!("STREAM.MSG.GET.{stream}"),
            &json!({ "seq": last_sequence }),
        )?
        .unwrap_or_default();
    let Some(subject) = last["message"]["subject"]
        .as_str()
        .filter(|subject| rules.captures(subject))
    else {
        return Ok(false);
    };
    let deadline = cluster.network.now() + RECOVERY_TIMEOUT;
    while cluster.network.now() < deadline {
        // The status for a subject without subscribers has no payload.
        let is_heard = cluster
            .ping(subject)?
            .map_or(rules.no_ack, |answer| !answer.payload.is_empty());
        if is_heard {
            return Ok(false);
        }
        cluster.pause(RETRY_INTERVAL)?;
    }
    Ok(true)
}

/// Each server's own state of a stream, once all have reached `last_sequence` or have had the time to.
fn replica_states(
    cluster: &mut Cluster,
    stream: &str,
    last_sequence: u64,
) -> Result<Vec<(u8, StreamState)>, String> {
    let deadline = cluster.network.now() + RECOVERY_TIMEOUT;
    loop {
        let mut states = Vec::new();
        for server in 0..cluster.network.size() {
            let views = cluster.inspect(server)?.unwrap_or_default();
            let own = views.into_iter().filter(|view| view.name == stream);
            states.extend(own.map(|view| (server, view.state)));
        }
        let have_caught_up = states
            .iter()
            .all(|(_, state)| state.last_seq >= last_sequence);
        if have_caught_up || cluster.network.now() >= deadline {
            return Ok(states);
        }
        cluster.pause(RETRY_INTERVAL)?;
    }
}

/// Requests every message by its sequence, which unlike a consumer works with any retention. `None` if one fails.
fn read_messages(
    cluster: &mut Cluster,
    stream: &str,
    state: &StreamState,
    max_pending: u64,
) -> Result<Option<Vec<StoredMessage>>, String> {
    let answer_bytes = 2 * state.bytes / state.messages.max(1) + ANSWER_OVERHEAD;
    let at_a_time = (MAX_ANSWER_BYTES.min(max_pending / 4) / answer_bytes).clamp(1, MAX_REQUESTS);
    let (operation, server) = (format!("STREAM.MSG.GET.{stream}"), cluster.first_running());
    let mut messages = Vec::new();
    for first in (state.first_seq.max(1)..=state.last_seq).step_by(at_a_time as usize) {
        let sequences = first..=state.last_seq.min(first + at_a_time - 1);
        let requests: Vec<u64> = sequences
            .map(|sequence| cluster.send_request(server, &operation, &json!({ "seq": sequence })))
            .collect();
        for request in requests {
            let answer = cluster.await_answer(request)?.unwrap_or_default();
            match stored_message(&answer["message"]) {
                Some(message) => messages.push(message),
                None if answer["error"]["err_code"] == MESSAGE_NOT_FOUND => {}
                None => return Ok(None),
            }
        }
    }
    Ok(Some(messages))
}

fn stored_message(message: &Value) -> Option<StoredMessage> {
    let decode = |field: &str| BASE64_STANDARD.decode(message[field].as_str().unwrap_or_default());
    let (header, payload) = (decode("hdrs").ok()?, decode("data").ok()?);
    let header = HeaderBlock::parse(&header).ok();
    let timestamp = OffsetDateTime::parse(message["time"].as_str()?, &Rfc3339).ok()?;
    Some(StoredMessage {
        sequence: message["seq"].as_u64()?,
        at: stream_time(u64::try_from(timestamp.unix_timestamp_nanos()).ok()?),
        content: Content::of(message["subject"].as_str()?, header.as_ref(), &payload),
    })
}

#[cfg(test)]
impl Contents {
    /// The stream `S`, with messages that were each stored at as many seconds as their sequence.
    pub(super) fn example(rules: Value, sequences: &[u64]) -> Self {
        let message = |sequence: &u64| StoredMessage {
            sequence: *sequence,
            at: Time::from_secs(*sequence),
            content: Content::of("subject", None, &[]),
        };
        Self {
            name: "S".to_owned(),
            rules: Rules::deserialize(rules).unwrap(),
            state: StreamState {
                messages: sequences.len() as u64,
                last_seq: sequences[sequences.len() - 1],
                ..StreamState::default()
            },
            messages: sequences.iter().map(message).collect(),
            ..Self::default()
        }
    }
}
