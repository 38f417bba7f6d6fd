//! Inspects all messages of external publishers, including those that the protocol front end answers or ignores.

use std::collections::BTreeMap;

use super::ServerEndpoint;
use crate::unmodelled::{FeatureCheck, Unmodelled};
use tidegate_model::nats::reply::{self, Parsed};
use tidegate_model::nats::subject;
use tidegate_model::nats::wire::{ClientFrame, Decoder, Limits, Token};
use tidegate_model::server::message::ConnectionId;

#[derive(Default)]
pub(super) struct Requests {
    connections: BTreeMap<ConnectionId, Connection>,
    features: FeatureCheck,
    unmodelled: Option<Unmodelled>,
    /// The subject of the latest frame of a fast batch.
    batch_subject: Option<Token>,
}

struct Connection {
    decoder: Decoder<ClientFrame>,
    /// The bytes at the start of the front end's buffer that `decoder` already has.
    inspected: usize,
}

impl ServerEndpoint {
    /// The first feature that an observed publisher used and the model lacks.
    pub fn unmodelled(&self) -> Option<&Unmodelled> {
        self.requests.as_ref()?.unmodelled.as_ref()
    }

    /// Whether one stream captures both subjects.
    pub(crate) fn is_same_stream(&self, first: &str, second: &str) -> bool {
        self.server.streams().any(|stream| {
            let captures = |name: &str| {
                let mut filters = stream.config().subjects.iter();
                filters.any(|filter| subject::matches(filter, name))
            };
            captures(first) && captures(second)
        })
    }

    /// Decodes the new bytes of a connection, before the front end consumes them.
    pub(super) fn inspect_requests(&mut self, id: ConnectionId) {
        let Some(requests) = &mut self.requests else {
            return;
        };
        let Some(buffer) = self.front.buffer(id) else {
            return;
        };
        let connection = requests
            .connections
            .entry(id)
            .or_insert_with(|| Connection {
                decoder: Decoder::new(Limits::default()),
                inspected: 0,
            });
        let new = buffer.get(connection.inspected..).unwrap_or_default();
        connection.decoder.push(new);
        // The front end reports an invalid frame.
        let frames: Vec<ClientFrame> =
            std::iter::from_fn(|| connection.decoder.next_frame().ok().flatten()).collect();
        for frame in frames {
            self.inspect(id, frame);
        }
    }

    /// Records how much of an incomplete frame the front end has left in its buffer.
    pub(super) fn mark_inspected(&mut self, id: ConnectionId) {
        if let Some(requests) = &mut self.requests
            && let Some(connection) = requests.connections.get_mut(&id)
        {
            connection.inspected = self.front.buffer(id).map_or(0, |buffer| buffer.len());
        }
    }

    pub(super) fn forget_requests(&mut self, id: ConnectionId) {
        if let Some(requests) = &mut self.requests {
            requests.connections.remove(&id);
        }
    }

    fn inspect(&mut self, id: ConnectionId, frame: ClientFrame) {
        let Some(requests) = &mut self.requests else {
            return;
        };
        if let Err(lacking) = requests.features.check(self.now, &frame) {
            requests.unmodelled.get_or_insert(lacking);
        }
        let ClientFrame::Publish(publish) = frame else {
            return;
        };
        let inbox = publish.reply.as_ref().map_or("", Token::as_str);
        if matches!(reply::parse(inbox), Parsed::Fast(_)) {
            requests.batch_subject = Some(publish.subject.clone());
        } else if let Some(first) = requests.batch_subject.clone()
            && self.is_same_stream(first.as_str(), publish.subject.as_str())
        {
            // The publisher may be sending the messages of a failed batch in another way.
            self.traffic.leave_failures_behind();
        }
        self.observe_atomic_publish(id, &publish);
    }
}
