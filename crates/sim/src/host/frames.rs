//! Converts a publisher's actions into frames and events.

use std::sync::Arc;

use super::{Group, HostSubjects, Shared};
use crate::fabric::UpFrame;
use tidegate_core::machine::Sink;
use tidegate_driver::load::{Identity, Planned};
use tidegate_model::batch::fast::publisher::{Action, End};
use tidegate_model::event::{BatchNumber, Event, PublisherId};
use tidegate_model::nats::header::{Headers, MESSAGE_ID};
use tidegate_model::nats::{BatchSequence, GapMode, Operation};
use tidegate_model::server::message::{ConnectionId, Payload, SubjectId};
use tidegate_scenario::HeaderRule;

/// Converts a publisher's actions into frames and events.
pub(super) struct HostSink<'h, 'w, 'o> {
    pub(super) id: PublisherId,
    pub(super) group: &'h Group,
    pub(super) subjects: &'h HostSubjects,
    pub(super) batch: BatchNumber,
    pub(super) planned: Option<&'h Planned>,
    pub(super) home: (SubjectId, u32),
    pub(super) shared: &'h mut Shared<'w, 'o>,
    pub(super) ready: bool,
    pub(super) end: &'h mut Option<End>,
}

impl Sink<Action> for HostSink<'_, '_, '_> {
    #[inline(always)]
    fn emit(&mut self, action: Action) {
        let batch = self.batch;
        match action {
            Action::Publish {
                operation: Operation::Ping,
                ..
            } if self.shared.fabric.refuses(self.id, Operation::Ping) => {}
            Action::Publish {
                operation: Operation::Append,
                sequence,
            } => self.append(sequence),
            Action::Publish {
                operation,
                sequence,
            } => self.publish(operation, sequence),
            Action::Ready => self.ready = true,
            Action::Blocked => self.shared.fabric.emit(&Event::Blocked { batch }),
            Action::Unblocked => self.shared.fabric.emit(&Event::Unblocked { batch }),
            Action::Ended(end) => *self.end = Some(end),
        }
    }
}

impl HostSink<'_, '_, '_> {
    /// Behind the many branches of its caller, the compiler would optimize this as if it were rare.
    #[inline(never)]
    fn append(&mut self, sequence: BatchSequence) {
        self.publish(Operation::Append, sequence);
    }

    #[inline(always)]
    fn publish(&mut self, operation: Operation, sequence: BatchSequence) {
        let now = self.shared.fabric.now;
        let planned = self.planned.filter(|_| operation.stores());
        let ((subject, subject_bytes), bytes, intended, digest) = match planned {
            Some(planned) => {
                let subject = self.subjects.get(planned.subject, self.shared.server);
                (
                    subject,
                    planned.bytes,
                    planned.intended,
                    self.digest(planned),
                )
            }
            None => (self.home, 0, now, 0),
        };
        let headers = match planned {
            Some(planned) if self.group.has_headers() => {
                self.group.headers_of(self.id, planned, sequence)
            }
            _ => None,
        };
        let event = Event::Published {
            batch: self.batch,
            operation,
            bytes,
            sequence,
            intended,
        };
        self.shared.fabric.emit(&event);

        let settings = &self.group.settings;
        let reply_bytes = self.group.reply_bytes + digits(sequence.0);
        let header_bytes = headers
            .as_ref()
            .map_or(0, |headers| headers.wire_bytes() as u32);
        let wire_bytes = subject_bytes + reply_bytes + header_bytes + bytes;
        let batch = self.batch;
        let frame = move |headers| UpFrame {
            batch,
            flow: settings.flow,
            gap: settings.gap,
            operation,
            sequence,
            subject,
            payload: Payload { bytes, digest },
            headers,
            wire_bytes,
        };
        let departure = self.shared.server.charge_publish(
            now,
            ConnectionId(self.id.0),
            subject,
            wire_bytes.into(),
        );
        let fabric = &mut *self.shared.fabric;
        match headers {
            // With nothing to drop, the frame's fields stay in registers.
            None => fabric.send_up_with(departure, self.id, wire_bytes, || frame(None)),
            Some(_) => fabric.send_up(departure, self.id, frame(headers)),
        }
    }

    #[inline(always)]
    fn digest(&self, planned: &Planned) -> u32 {
        let sequence = planned.sequence.0 as u32;
        let identity = Identity {
            publisher: self.id.0,
            batch: planned.batch,
            sequence,
        };
        self.shared.content.digest(identity, planned.bytes)
    }
}

impl Group {
    #[inline(always)]
    pub(super) fn has_headers(&self) -> bool {
        self.message_ids || !self.headers.is_empty()
    }

    /// Builds a message's headers from the group's rules, with a message ID if enabled.
    #[inline(never)]
    pub(super) fn headers_of(
        &self,
        publisher: PublisherId,
        planned: &Planned,
        sequence: BatchSequence,
    ) -> Option<Arc<Headers>> {
        let mut lines = Vec::new();
        if self.message_ids {
            let id = format!("{}-{}-{sequence}", publisher.0, planned.batch);
            lines.push((MESSAGE_ID.to_owned(), id));
        }
        let hits =
            |rule: &&HeaderRule| (u64::from(rule.from)..=u64::from(rule.to)).contains(&sequence.0);
        lines.extend(
            self.headers
                .iter()
                .filter(hits)
                .map(|rule| (rule.name.clone(), rule.value.clone())),
        );
        (!lines.is_empty()).then(|| Arc::new(Headers::new(lines)))
    }
}

/// Bytes of `_INBOX.<22>.<flow>.<gap>.<sequence>.<operation>.$FI`, less those of the sequence.
pub(crate) fn fixed_reply_bytes(flow: u16, gap: GapMode) -> u32 {
    7 + 22 + 1 + digits(flow.into()) + 1 + gap.as_str().len() as u32 + 1 + 6
}

#[inline(always)]
fn digits(number: u64) -> u32 {
    number.checked_ilog10().unwrap_or(0) + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_subject_length_matches_text() {
        for (flow, sequence) in [(1, 1), (10, 9), (100, 10), (65_535, 123_456)] {
            let text = format!("_INBOX.{}.{flow}.fail.{sequence}.1.$FI", "x".repeat(22));
            assert_eq!(
                fixed_reply_bytes(flow, GapMode::Fail) + digits(sequence),
                text.len() as u32
            );
        }
    }
}
