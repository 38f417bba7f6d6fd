//! Validates a group's keys against its client.

use serde::Deserialize as _;
use serde_json::Value;

use super::{Checked, refuse};
use crate::path::KeyPath;
use crate::shown::shown;
use crate::{ClientKind, Commit, Config, Expect, ExpectedVerdict, Publishers, ServerSettings};
use tidegate_core::machine::Time;
use tidegate_observe::judge::{Judges, cause};

/// Keys that apply only to fast ingest.
const FAST_INGEST_KEYS: [&str; 9] = [
    "flow",
    "outstanding_acks",
    "gap",
    "gate",
    "profile",
    "knobs",
    "idle_ping",
    "ping_interval",
    "errors_count_as_acks",
];

/// The resolution of the timers in live runs.
const MIN_STALL_WAIT: Time = Time::from_millis(1);

/// The atomic batch limit of jetstream-extra.
const EXTRA_MESSAGES_MAX: u32 = 1_000;

/// Rejects keys that do not apply to the group's client. `shape` reports unknown clients.
pub(crate) fn check_keys(group: &Value, path: &KeyPath) -> Checked {
    let client = group.get("client").unwrap_or(&Value::Null);
    let client = ClientKind::deserialize(client).unwrap_or(ClientKind::Core);
    let written = |key: &str| group.get(key).is_some();
    if let Some((key, message)) = foreign_keys(client).find(|(key, _)| written(key)) {
        return refuse(path.key(key), message);
    }
    if group["profile"] == "dotnet" && written("gate") {
        let message = "conflicts with the window check of profile = \"dotnet\"; set knobs.window_check instead";
        return refuse(path.key("gate"), message);
    }
    Ok(())
}

/// The keys that have no effect on `client`, each with the reason.
pub(super) fn foreign_keys(client: ClientKind) -> impl Iterator<Item = (&'static str, String)> {
    let word = client.word();
    let mut keys = Vec::new();
    let mut add = |names: &[&'static str], message: &str| {
        keys.extend(names.iter().map(|name| (*name, message.to_owned())));
    };
    if !client.is_fast_ingest() {
        let instead = if client == ClientKind::JetstreamAsync {
            "its window is in_flight (--in-flight)"
        } else {
            "remove it, or set client = \"core\""
        };
        let message =
            format!("applies to fast ingest, which client = \"{word}\" does not use; {instead}");
        add(&FAST_INGEST_KEYS, &message);
    }
    if client != ClientKind::JetstreamAsync {
        add(
            &["in_flight", "in_flight_mode", "stall_wait"],
            "requires client = \"jetstream-async\" (--client async)",
        );
    }
    if !client.is_plain() {
        add(
            &["retry_attempts", "retry_wait"],
            "requires client = \"jetstream-async\" or \"jetstream-sync\"",
        );
    }
    if client != ClientKind::Atomic {
        add(
            &["atomic"],
            "requires client = \"atomic\" (--client atomic)",
        );
    }
    if !client.commits() {
        let message = format!(
            "applies to batches, but client = \"{word}\" sends none; it is valid for \"core\", \
             \"jetstream-extra\", \"atomic\" and \"jetstream-extra-atomic\""
        );
        add(&["commit"], &message);
    }
    if client == ClientKind::Publish {
        add(
            &["ack_timeout"],
            "client = \"publish\" does not wait for acks",
        );
    }
    keys.into_iter()
}

/// Rejects a stall wait so short that counting its expiries would dominate the run.
pub(super) fn check_stall_wait(group: &Publishers, path: &KeyPath) -> Checked {
    match group.stall_wait {
        Some(wait) if wait.0 > Time::ZERO && wait.0 < MIN_STALL_WAIT => refuse(
            path.key("stall_wait"),
            format!("{wait} is too short; expected 1ms to 1h, or 0s to wait without a limit"),
        ),
        Some(_) | None => Ok(()),
    }
}

/// Checks that the expected causes exist and suit the expected verdict.
pub(crate) fn check_causes(expect: &Expect, path: &KeyPath) -> Checked {
    let known = || cause::ALL.iter().map(|(id, _)| *id).chain(Judges::NAMES);
    for (index, cause) in expect.causes.iter().enumerate() {
        let closest = known().min_by_key(|id| strsim::levenshtein(id, &shown(cause)));
        if let Some(closest) = closest.filter(|id| id != cause) {
            let message = format!(
                "\"{}\" is not a cause; the closest is \"{closest}\", and docs/reference/causes.md lists them all",
                shown(cause)
            );
            return refuse(path.index(index), message);
        }
    }
    let has_findings = matches!(
        expect.verdict,
        ExpectedVerdict::Stall | ExpectedVerdict::Violation
    );
    // An overflow is no finding of a judge, so it suits any verdict.
    let mut causes = expect.causes.iter();
    if causes.any(|id| id != cause::INGEST_QUEUE_FULL) && !has_findings {
        let message = "lists expected findings, so verdict must be \"stall\" or \"violation\"";
        return refuse(path.clone(), message);
    }
    Ok(())
}

/// The maximum number of messages in an atomic batch, and which side imposes it.
pub(crate) fn atomic_batch_limit(
    client: ClientKind,
    server: Option<&ServerSettings>,
) -> (u32, &'static str) {
    let limit = server.cloned().unwrap_or_default().atomic_batch_messages;
    match client {
        ClientKind::JetstreamExtraAtomic if limit > EXTRA_MESSAGES_MAX => {
            (EXTRA_MESSAGES_MAX, "client")
        }
        _ => (limit, "server"),
    }
}

/// Rejects settings under which every atomic batch would fail.
pub(crate) fn check_atomic(group: &Publishers, config: &Config, path: &KeyPath) -> Checked {
    if !group.client.is_atomic() {
        return Ok(());
    }
    let word = group.client.word();
    if !config.stream.allow_atomic {
        let message = format!("\"{word}\" needs stream.allow_atomic = true");
        return refuse(path.key("client"), message);
    }
    let (max, owner) = atomic_batch_limit(group.client, config.server.as_ref());
    let knobs = group.atomic.filter(|_| group.client == ClientKind::Atomic);
    let knobs = knobs.unwrap_or_default();
    if group.messages > max && knobs.max_messages.is_none() {
        let on_purpose = if group.client == ClientKind::Atomic {
            ", or set atomic.max_messages = 0 to exceed it on purpose"
        } else {
            ""
        };
        let message = format!(
            "{} is out of range for client = \"{word}\"; expected 1 to {max}, the {owner}'s \
             atomic batch limit{on_purpose}",
            group.messages
        );
        return refuse(path.key("messages"), message);
    }
    if let Some(ack_at) = knobs.ack_at.filter(|ack_at| *ack_at > group.messages) {
        let message = format!(
            "{ack_at} is out of range; expected up to {}, the number of messages per batch",
            group.messages
        );
        return refuse(path.key("atomic").key("ack_at"), message);
    }
    if group.client == ClientKind::JetstreamExtraAtomic && group.commit == Commit::Eob {
        let message =
            format!("\"eob\" is not supported by client = \"{word}\"; use \"message\" or \"none\"");
        return refuse(path.key("commit"), message);
    }
    if group.client == ClientKind::JetstreamExtraAtomic && group.message_ids {
        let message = format!("client = \"{word}\" does not support message IDs");
        return refuse(path.key("message_ids"), message);
    }
    Ok(())
}
