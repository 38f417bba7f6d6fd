//! Creates the JetStream consumers, without endangering an application's messages.

use std::cell::Cell;
use std::collections::BTreeMap;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};

use crate::error::LiveError;
use crate::streams::target::{Target, TargetStream};
use crate::streams::temporary::{CONCURRENT_CALLS, TemporaryConsumers};
use tidegate_core::machine::Time;
use tidegate_scenario::{AckPolicy, Config, Consumers, IDENTIFIED, Spec};

/// If tidegate is killed, the server deletes a consumer after its longest planned pause plus this time.
const INACTIVE_MARGIN: Time = Time::from_secs(300);
const PULL_EXPIRY: Time = Time::from_secs(1);
/// A work queue allows only one consumer per subject.
const WORK_QUEUE_OVERLAP: [u64; 2] = [10_099, 10_100];

/// A consumer on the server, and its clients' progress.
pub(super) struct Consumer {
    /// `STREAM.NAME`.
    pub(super) id: String,
    pub(super) group: usize,
    /// The index of its stream among those of the run.
    pub(super) stream: usize,
    pub(super) clients: usize,
    /// The body of its pull requests.
    pub(super) pull: String,
    /// An ack would remove a message that an application still needs.
    pub(super) is_work_queue: bool,
    /// The stream's name, if it existed before the run.
    pub(super) existing_stream: Option<String>,
    /// The highest sequences that have been processed.
    pub(super) consumer_sequence: Cell<u64>,
    pub(super) stream_sequence: Cell<u64>,
    /// Other clients' messages that were deliberately left unacknowledged.
    pub(super) skipped: Cell<u64>,
}

/// Creates the consumers of all groups, in group order.
pub(super) async fn create(
    scenario: &Spec,
    target: &Target,
    temporary: &TemporaryConsumers<'_>,
) -> Result<Vec<Consumer>, LiveError> {
    let settings = &scenario.config;
    let streams = target.streams();
    // Clients with the same key share a consumer.
    let mut planned = BTreeMap::new();
    for (index, group) in settings.consumers.iter().enumerate() {
        for (client, (number, stream)) in
            (0..group.clients(settings.stream.count)).zip(streams.iter().enumerate().cycle())
        {
            let is_shared = group.shared.unwrap_or_else(|| stream.is_work_queue());
            let key = (
                index,
                number,
                group.filter_of(client, settings.stream.count),
                (!is_shared).then_some(client),
            );
            *planned.entry(key).or_insert(0) += 1;
        }
    }
    let create = async |index: usize, number: usize, filter: Option<String>, clients: usize| {
        let (group, stream) = (&settings.consumers[index], &streams[number]);
        let refuse = |why: &str| LiveError::Scenario {
            file: scenario.file.clone(),
            message: format!("consumers[{index}] on stream {}: {why}", stream.name),
        };
        if let Some(why) = conflict(settings, group, stream) {
            return Err(refuse(why));
        }
        let name = temporary.new_name();
        let config = config(&name, group, stream, filter.as_deref());
        let (id, info) = temporary.create(&stream.name, &name, config).await.map_err(|error| match error {
            LiveError::Api { code, .. } if WORK_QUEUE_OVERLAP.contains(&code) => refuse(
                "the work queue already has a consumer for these subjects; set a distinct filter or shared = true, or remove the group",
            ),
            LiveError::Api { .. } => refuse(&error.to_string()),
            other => other,
        })?;
        if stream.is_work_queue() && info["num_pending"].as_u64() > Some(0) && !stream.created {
            return Err(refuse(
                "the work queue holds messages that are not from this run; publish to a subject of your own and set it as the filter",
            ));
        }
        let limit = |key: &str| {
            info["config"][key]
                .as_u64()
                .filter(|limit| *limit > 0)
                .unwrap_or(u64::MAX)
        };
        if u64::from(group.batch) > limit("max_batch") {
            return Err(refuse(&format!(
                "batch exceeds the server's max_request_batch; set batch = {}",
                limit("max_batch")
            )));
        }
        Ok(Consumer {
            id,
            group: index,
            stream: number,
            clients,
            pull: json!({ "batch": group.batch, "expires": PULL_EXPIRY.as_nanos() }).to_string(),
            is_work_queue: stream.is_work_queue(),
            existing_stream: (!stream.created).then(|| stream.name.clone()),
            consumer_sequence: Cell::new(0),
            stream_sequence: Cell::new(0),
            skipped: Cell::new(0),
        })
    };
    let creating = stream::iter(planned)
        .map(|((index, number, filter, _), clients)| create(index, number, filter, clients));
    creating.buffered(CONCURRENT_CALLS).try_collect().await
}

/// Why this group cannot consume from this stream, if it cannot.
fn conflict(settings: &Config, group: &Consumers, stream: &TargetStream) -> Option<&'static str> {
    let has_short_payloads = settings
        .publishers
        .iter()
        .any(|group| group.payload.smallest() < IDENTIFIED);
    if stream.is_work_queue() && group.ack_policy != AckPolicy::Explicit {
        Some("a work queue needs ack_policy = \"explicit\"")
    } else if stream.is_work_queue() && !stream.created && has_short_payloads {
        Some(
            "payloads under 16 bytes cannot be distinguished from the other messages of a work queue; use larger payloads",
        )
    } else if stream.config["retention"] == "interest"
        && stream.state["messages"].as_u64() > Some(0)
        && stream.state["consumer_count"] == 0
    {
        Some(
            "it has interest retention and no consumers, so deleting a consumer would remove its messages; choose another stream",
        )
    } else {
        None
    }
}

fn config(name: &str, group: &Consumers, stream: &TargetStream, filter: Option<&str>) -> Value {
    let longest_pause =
        group.start.0.as_nanos() + group.processing_time.0.as_nanos() * u64::from(group.batch);
    let allowed = stream.config["consumer_limits"]["inactive_threshold"]
        .as_u64()
        .filter(|limit| *limit > 0);
    // The server treats null like an absent setting.
    json!({
        // A durable consumer has as many replicas as its stream.
        "durable_name": name,
        "deliver_policy": if stream.is_work_queue() { "all" } else { "new" },
        "ack_policy": group.ack_policy,
        "filter_subject": filter,
        "max_ack_pending": group.max_ack_pending,
        "ack_wait": group.ack_wait.map(|wait| wait.0.as_nanos()),
        "max_waiting": group.count.map(|clients| (2 * clients).max(512)),
        "inactive_threshold": (longest_pause + INACTIVE_MARGIN.as_nanos()).min(allowed.unwrap_or(u64::MAX)),
    })
}
