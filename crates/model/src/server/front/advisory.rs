//! Advisories for abandoned batches and dropped API requests.
//!
//! ADR-50 [atomic.advisory].

use serde::Serialize;

use super::switch::Delivery;
use super::{Front, FrontAction};
use crate::batch::message::{AbandonReason, BatchHandle, StreamNumber};
use crate::server::{Server, stamp};
use tidegate_core::machine::{Sink, Time};

/// Advisory subject prefix, followed by the stream name.
const ABANDONED: &str = "$JS.EVENT.ADVISORY.STREAM.BATCH_ABANDONED.";
const ABANDONED_TYPE: &str = "io.nats.jetstream.advisory.v1.stream_batch_abandoned";

const API_LIMIT: &str = "$JS.EVENT.ADVISORY.API.LIMIT_REACHED";
const API_LIMIT_TYPE: &str = "io.nats.jetstream.advisory.v1.api_limit_reached";

#[derive(Serialize)]
struct ApiLimit<'a> {
    #[serde(rename = "type")]
    kind: &'static str,
    id: String,
    timestamp: String,
    server: &'a str,
    dropped: u32,
}

/// The body, its fields in the order of nats-server.
#[derive(Serialize)]
struct Abandoned<'a> {
    #[serde(rename = "type")]
    kind: &'static str,
    id: String,
    timestamp: String,
    stream: &'a str,
    batch: &'a str,
    reason: &'static str,
}

impl Front {
    /// Publishes a batch-abandoned advisory.
    pub(super) fn publish_abandoned_advisory(
        &mut self,
        now: Time,
        server: &Server,
        batch: BatchHandle,
        stream: StreamNumber,
        reason: AbandonReason,
        out: &mut dyn Sink<FrontAction>,
    ) {
        let Some(stream) = server.stream_numbered(stream) else {
            return;
        };
        let subject = format!("{ABANDONED}{}", stream.name());
        if self.switch.interest().find(&subject).is_empty() {
            return;
        }
        let (id, timestamp) = self.next_id_and_timestamp(now);
        let body = Abandoned {
            kind: ABANDONED_TYPE,
            id,
            timestamp,
            stream: stream.name(),
            batch: self.names.batch_id(batch).unwrap_or_default(),
            reason: reason.word(),
        };
        // Serializing strings and numbers cannot fail.
        let payload = serde_json::to_vec(&body).unwrap_or_default();
        self.broadcast(&subject, &payload, out);
    }

    /// Publishes an advisory for requests dropped by a full API queue
    /// (`JSAPILimitReachedAdvisory`).
    pub(super) fn publish_api_limit_advisory(
        &mut self,
        now: Time,
        requests: u32,
        out: &mut dyn Sink<FrontAction>,
    ) {
        if self.switch.interest().find(API_LIMIT).is_empty() {
            return;
        }
        let (id, timestamp) = self.next_id_and_timestamp(now);
        let body = ApiLimit {
            kind: API_LIMIT_TYPE,
            id,
            timestamp,
            server: &self.options.server_id,
            dropped: requests,
        };
        let payload = serde_json::to_vec(&body).unwrap_or_default();
        self.broadcast(API_LIMIT, &payload, out);
    }

    /// The next advisory's id and timestamp. The id is as long as nats-server's random ones.
    fn next_id_and_timestamp(&mut self, now: Time) -> (String, String) {
        self.advisories += 1;
        let id = format!("ADVISORY{:014}", self.advisories);
        (id, stamp::print(self.options.start_unix_nanos, Some(now)))
    }

    fn broadcast(&mut self, subject: &str, payload: &[u8], out: &mut dyn Sink<FrontAction>) {
        let numbers = self.switch.interest().find(subject);
        let delivery = Delivery {
            subject: subject.as_bytes(),
            reply: None,
            header: None,
            payload,
        };
        self.switch.deliver(&numbers, delivery, None, out);
    }
}
