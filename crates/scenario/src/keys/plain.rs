//! The keys of synchronous and asynchronous JetStream publishers, and their defaults.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ClientKind, Config, Publishers};
use tidegate_core::machine::Time;
use tidegate_model::batch::plain::Settings;

/// The default of `in_flight`.
const IN_FLIGHT: u16 = 256;
/// `defaultAsyncStallWait`, `DefaultPubRetryAttempts` and `DefaultPubRetryWait` in `jetstream/publish.go` of nats.go
/// 1.56.0.
const STALL_WAIT: Time = Time::from_millis(200);
const RETRY_ATTEMPTS: u8 = 2;
const RETRY_WAIT: Time = Time::from_millis(250);

/// When the full window of an asynchronous publisher reopens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum InFlightMode {
    /// Each reply makes room for another message.
    Sliding,
    /// The publisher sends `in_flight` messages and waits for all their replies, like `nats bench js pub async`.
    Batch,
}

impl Publishers {
    /// The most messages that await their own PubAck, or `None` unless the client is synchronous or asynchronous.
    pub fn plain_window(&self) -> Option<u16> {
        match self.client {
            ClientKind::JetstreamSync => Some(1),
            ClientKind::JetstreamAsync => Some(self.in_flight.unwrap_or(IN_FLIGHT)),
            ClientKind::Core
            | ClientKind::JetstreamExtra
            | ClientKind::Publish
            | ClientKind::Atomic
            | ClientKind::JetstreamExtraAtomic => None,
        }
    }
}

impl Config {
    /// The settings of a synchronous or asynchronous group. Format 1 keeps its traces, so it has no stall wait or
    /// retries unless it sets them.
    pub fn plain_settings(&self, group: &Publishers) -> Option<Settings> {
        let mut settings = Settings::new(group.plain_window()?, group.ack_timeout.0);
        let follows_nats_go = self.format >= 2;
        settings.abandons_window = !follows_nats_go;
        // No retry can reach a stream from outside it.
        if follows_nats_go && !group.outside_stream {
            settings.retry_attempts = RETRY_ATTEMPTS;
        }
        settings.retry_attempts = group.retry_attempts.unwrap_or(settings.retry_attempts);
        settings.retry_wait = group.retry_wait.map_or(RETRY_WAIT, |wait| wait.0);
        if group.client == ClientKind::JetstreamSync {
            return Some(settings);
        }
        if group.in_flight_mode == Some(InFlightMode::Batch) {
            // Such an application waits for the replies itself, and never calls with a full window.
            settings.waits_for_whole_window = true;
        } else {
            let stated = group.stall_wait.map(|wait| wait.0);
            let stall_wait = stated.or_else(|| follows_nats_go.then_some(STALL_WAIT));
            settings.stall_wait = stall_wait.filter(|wait| *wait > Time::ZERO);
        }
        Some(settings)
    }
}
