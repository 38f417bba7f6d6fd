//! Recognises the stream that a study left behind when it was killed.

use serde_json::json;

use super::target::{OWNER_KEY, STUDY_KEY, Target, TargetStream, run_id};
use super::temporary::TemporaryConsumers;
use crate::error::LiveError;
use crate::verification::reading::{Reading, Stored};
use crate::verification::verifier::{Origin, UntaggedPublishers, Verifier, until_quiet};
use tidegate_driver::load::PayloadContent;
use tidegate_scenario::Spec;

/// Whether a study created `stream`, its run has disconnected, and every message in it is provably that run's.
pub(super) async fn is_leftover(target: &Target, stream: &TargetStream, scenario: &Spec) -> bool {
    let (metadata, connection) = (&stream.config["metadata"], target.connection());
    let inboxes = format!("{}.", target.connector().inbox_prefix());
    let is_inbox = |owner: &&str| {
        let token = owner.strip_prefix(&inboxes);
        token.is_some_and(|token| token.bytes().all(|byte| byte.is_ascii_alphanumeric()))
    };
    let Some(owner) = metadata[OWNER_KEY].as_str().filter(is_inbox) else {
        return false;
    };
    // The owner subscribes to this inbox, so only its absence causes "no responders".
    let is_gone = async || {
        let reply = connection.optional_request(owner, &json!({})).await;
        matches!(reply, Some(Err(LiveError::JetStreamOff { .. })))
    };
    if metadata[STUDY_KEY].is_null() || !is_gone().await {
        return false;
    }
    let run = run_id(owner, 0);
    let temporary = TemporaryConsumers::new(connection, run_id(owner, u64::MAX));
    let verifier = Verifier {
        target,
        config: &scenario.config,
        content: PayloadContent::of(&scenario.config, run),
        temporary: &temporary,
    };
    let no_shorts = UntaggedPublishers::default();
    let (mut reading, mut inbox) = (Reading::new(target, stream, &temporary), None);
    let (mut read_to, mut is_own) = (0, true);
    // Its workers may publish for a few seconds more.
    let is_quiet = until_quiet(async || {
        let last = target.state_of(stream).await?["last_seq"].as_u64();
        let (from, to) = (read_to + 1, last.unwrap_or(0));
        let mut take = |message: &Stored<'_>| {
            is_own &= !matches!(verifier.origin(message, &no_shorts), Origin::Foreign);
        };
        reading.range(from, to, &mut inbox, &mut take).await?;
        read_to = to;
        Ok(is_own && from <= to)
    })
    .await;
    is_quiet == Ok(true) && is_own && is_gone().await
}
