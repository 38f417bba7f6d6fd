//! Checks permissions and account limits before the load starts.
//!
//! A check that the server gives no answer to is skipped. The run then reports the server's errors.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use tokio::io::AsyncWriteExt as _;

use super::server_errors::publish_denial;
use crate::error::{LiveError, advice, clean};
use crate::streams::ownership;
use crate::streams::target::Target;
use tidegate_model::nats::header::{BATCH_COMMIT, BATCH_ID, BATCH_SEQUENCE, Headers};
use tidegate_scenario::{AckPolicy, ClientKind, Commit, Config, Publishers, Spec};

const TRIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The length of the NUID that identifies an atomic batch.
const BATCH_ID_BYTES: usize = 22;
/// The header block of a message that every stream rejects, since no stream name contains a dot.
const NEVER_STORED: &str = "NATS/1.0\r\nNats-Expected-Stream: tidegate.preflight\r\n\r\n";

/// Checks the owners of all subjects, publish permissions and subscriptions.
pub(crate) async fn check_account(scenario: &Spec, target: &Target) -> Result<(), LiveError> {
    check_inboxes(scenario, target).await?;
    let streams: Vec<_> = target.streams().iter().map(|it| &it.config).collect();
    let (connector, connection) = (target.connector(), target.connection());
    if let Some(why) = ownership::conflict(&scenario.config, &streams, connector, connection).await
    {
        return Err(refuse(scenario, why));
    }
    check_consumer_acks(&scenario.config, target).await?;
    check_subjects(&scenario.config, target).await
}

/// Checks that every message fits `max_payload`. An oversized one would close its connection.
pub(crate) fn check_payloads(scenario: &Spec, target: &Target) -> Result<(), LiveError> {
    let limit = target.connection().max_payload as u64;
    for (index, group) in scenario.config.publishers.iter().enumerate() {
        let largest = largest_message(group);
        if largest > limit {
            return Err(refuse(
                scenario,
                format!(
                    "publishers[{index}].payload: messages are up to {largest} bytes including \
                 headers, but the max_payload of the server or account is {limit}; use smaller \
                 payloads or raise max_payload"
                ),
            ));
        }
    }
    Ok(())
}

/// Checks that the user could delete `stream`, which does not exist yet.
pub(crate) async fn check_cleanup(target: &Target, stream: &str) -> Result<(), LiveError> {
    if !target.connector().requires_cleanup {
        return Ok(());
    }
    let connection = target.connection();
    let subject = format!("{}.STREAM.DELETE.{stream}", connection.api_prefix);
    let permissions = connection.permissions().await;
    let is_denied = if permissions.are_hidden {
        // The server rejects a deletion with a body, even if the stream has appeared meanwhile.
        let response = connection
            .optional_request(&subject, &json!({ "preflight": true }))
            .await;
        matches!(response, Some(Err(LiveError::Permission(_))))
    } else {
        permissions.deny(&subject)
    };
    if is_denied {
        return Err(LiveError::Permission(format!(
            "the run could not delete stream {stream} afterwards; allow publishing to {subject}, \
             use an existing stream, or pass --keep"
        )));
    }
    Ok(())
}

/// Adds the remedy to a stream creation that failed on a limit. Exhausted resources remain a failure of the
/// environment; a configuration that the account never accepts is a refusal.
pub(crate) fn explain_limit(stream: &str, error: LiveError) -> LiveError {
    let LiveError::Api {
        call,
        code,
        ref description,
    } = error
    else {
        return error;
    };
    let refused = |advice| LiveError::RefusedStream {
        stream: stream.to_owned(),
        reason: format!("{description}; {advice}"),
    };
    let exhausted = |advice| LiveError::Api {
        call,
        code,
        description: format!("{description}; {advice}"),
    };
    match code {
        10_113 => refused("set stream.max_bytes, for example with --set stream.max_bytes=1GiB"),
        10_120 => refused("set stream.replicas to a tier that the account has"),
        10_122 => refused("lower stream.max_bytes"),
        10_002 | 10_023 | 10_028 | 10_047 => {
            exhausted("lower stream.max_bytes or stream.replicas, or change stream.storage")
        }
        10_027 => exhausted("lower stream.count, or raise the account's max_streams"),
        _ => error,
    }
}

/// The largest message on the wire, including the headers that the client adds.
pub(crate) fn largest_message(group: &Publishers) -> u64 {
    let message = group.largest_message().0;
    if !group.client.is_atomic() {
        return message;
    }
    let batch = |sequence: u64, commit: Option<&str>| {
        (Headers::line_bytes(BATCH_ID, BATCH_ID_BYTES)
            + Headers::line_bytes(BATCH_SEQUENCE, sequence.to_string().len())
            + commit.map_or(0, |value| Headers::line_bytes(BATCH_COMMIT, value.len())))
            as u64
    };
    let (last, block) = (u64::from(group.messages), Headers::EMPTY_BYTES as u64);
    let message = message.max(group.largest_payload().0 + block);
    match group.commit {
        Commit::Message => message + batch(last, Some("1")),
        Commit::Eob => (message + batch(last, None)).max(block + batch(last + 1, Some("eob"))),
        Commit::None => message + batch(last, None),
    }
}

/// Subscribes to as many batch inboxes as the busiest connection needs.
async fn check_inboxes(scenario: &Spec, target: &Target) -> Result<(), LiveError> {
    let settings = &scenario.config;
    if target.connector().inbox_prefix().contains('.')
        && let Some(index) = settings
            .publishers
            .iter()
            .position(|group| group.client == ClientKind::JetstreamExtra)
    {
        return Err(refuse(
            scenario,
            format!(
                "publishers[{index}].client: jetstream-extra does not support an inbox prefix with \
             dots; use \"core\" or another --inbox-prefix"
            ),
        ));
    }
    let batching = settings
        .publishers
        .iter()
        .filter(|group| group.client.commits());
    let publishers: u64 = batching.map(|group| u64::from(group.count)).sum();
    let needed = publishers.div_ceil(settings.connections().max(1));
    let inbox = target.connection().client.new_inbox();
    let frames = (0..needed).map(|id| format!("SUB {inbox}{id}.> {id}\r\n"));
    match trial(target, &frames.collect::<String>()).await {
        Some(error) if error.contains("Permissions") => Err(LiveError::permission(&error)),
        Some(error) if error.contains("subscriptions") => Err(refuse(
            scenario,
            format!(
                "live.connections: {needed} publishers share a connection and each needs a \
             subscription, but the server reported: {}{}",
                clean(&error),
                advice(&error).unwrap_or_default()
            ),
        )),
        _ => Ok(()),
    }
}

/// Checks the first and last subject of every publisher.
async fn check_subjects(settings: &Config, target: &Target) -> Result<(), LiveError> {
    let permissions = target.connection().permissions().await;
    let mut publishers = 0..;
    for (index, group) in settings.publishers.iter().enumerate() {
        let subjects: BTreeSet<_> = publishers
            .by_ref()
            .take(group.count as usize)
            .flat_map(|publisher| {
                let template = group.subject_template(publisher, settings.stream.count);
                [0, group.subjects.saturating_sub(1)].map(|subject| template.name(subject))
            })
            .collect();
        let denial = if permissions.are_hidden {
            let bytes = NEVER_STORED.len();
            let frames = subjects
                .iter()
                .map(|subject| format!("HPUB {subject} {bytes} {bytes}\r\n{NEVER_STORED}\r\n"));
            trial(target, &frames.collect::<String>())
                .await
                .filter(|error| error.contains("Permissions"))
        } else {
            subjects
                .iter()
                .find(|subject| permissions.deny(subject))
                .map(|subject| publish_denial(subject))
        };
        if let Some(denial) = denial {
            return Err(LiveError::Permission(format!(
                "{}; grant it, or change publishers[{index}].subject and stream.subjects",
                clean(&denial)
            )));
        }
    }
    Ok(())
}

/// Consumers whose acks are denied would stop after their first batch.
async fn check_consumer_acks(settings: &Config, target: &Target) -> Result<(), LiveError> {
    if settings
        .consumers
        .iter()
        .all(|group| group.ack_policy == AckPolicy::None)
    {
        return Ok(());
    }
    // No such consumer exists, so the ack has no effect.
    let frame = format!(
        "PUB $JS.ACK.{}.tidegate-preflight.1.1.1.1.0 0\r\n\r\n",
        target.first_stream()
    );
    match trial(target, &frame).await {
        Some(error) if error.contains("Permissions") => Err(LiveError::Permission(
            "consumers may not send acks; allow publishing to $JS.ACK.>, or set ack_policy = \"none\"".to_owned(),
        )),
        _ => Ok(()),
    }
}

/// Sends `frames` on a temporary connection and returns the server's first `-ERR`.
async fn trial(target: &Target, frames: &str) -> Option<String> {
    let exchange = async {
        let mut session = target.connector().session().await.ok()?;
        let error = session.exchange(frames.as_bytes()).await.ok()?;
        // Wait for the server to close its end: the publishers may need every permitted connection.
        if error.is_none() && session.socket.shutdown().await.is_ok() {
            while session.next_frame().await.is_ok() {}
        }
        error
    };
    tokio::time::timeout(TRIAL_TIMEOUT, exchange).await.ok()?
}

fn refuse(scenario: &Spec, message: String) -> LiveError {
    LiveError::Scenario {
        file: scenario.file.clone(),
        message,
    }
}
