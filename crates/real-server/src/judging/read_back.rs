//! Heals the cluster after a run, and reads its streams.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize as _;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::delivery::Content;
use crate::cluster::{Cluster, StreamState, StreamView, stream_time};
use tidegate_core::machine::Time;
use tidegate_model::nats::header::HeaderBlock;

/// A leader stores what its predecessor left before it answers. This allows for several failed elections.
const LEADER_TIMEOUT: Time = Time::from_secs(60);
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

/// What a stream holds.
#[derive(Debug)]
pub(crate) struct Contents {
    pub(super) messages: Vec<StoredMessage>,
    /// The last sequence that it has assigned, or `None` if it could not be read.
    pub(super) last_sequence: Option<u64>,
}

/// Ends all faults, and reads each stream once it has a leader. A server allows a client `max_pending` unsent bytes.
pub(crate) fn read_back(
    cluster: &mut Cluster,
    streams: &[String],
    max_pending: u64,
) -> Result<Vec<Contents>, String> {
    cluster.network.set_instant(true);
    for server in 0..cluster.network.size() {
        cluster.network.set_frozen(server, false);
        if !cluster.network.is_in_service(server) {
            cluster.kill(server);
            cluster.network.start(server)?;
        }
    }
    // Whatever the faults have held back arrives before the first request.
    cluster.pause(RETRY_INTERVAL)?;
    let deadline = cluster.network.now() + LEADER_TIMEOUT;
    streams
        .iter()
        .map(|stream| read_stream(cluster, stream, max_pending, deadline))
        .collect()
}

fn read_stream(
    cluster: &mut Cluster,
    stream: &str,
    max_pending: u64,
    deadline: Time,
) -> Result<Contents, String> {
    loop {
        if let Some(state) = settled_state(cluster, stream)?
            && let Some(messages) = read_messages(cluster, stream, &state, max_pending)?
        {
            let last_sequence = Some(state.last_seq);
            return Ok(Contents {
                messages,
                last_sequence,
            });
        }
        if cluster.network.now() >= deadline {
            return Ok(Contents {
                messages: Vec::new(),
                last_sequence: None,
            });
        }
        cluster.pause(RETRY_INTERVAL)?;
    }
}

/// The state of a stream whose leader has a quorum that has caught up. A leader that was cut off has none.
fn settled_state(cluster: &mut Cluster, stream: &str) -> Result<Option<StreamState>, String> {
    let Some(info) = cluster.call(&format!("STREAM.INFO.{stream}"), &Value::Null)? else {
        return Ok(None);
    };
    if !info["error"].is_null() {
        // A single server forgets a memory stream when it restarts.
        let is_gone = info["error"]["err_code"] == STREAM_NOT_FOUND && cluster.network.size() == 1;
        return Ok(is_gone.then(StreamState::default));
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
    Ok((has_leader && 2 * current >= group.replicas.len()).then_some(state))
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
