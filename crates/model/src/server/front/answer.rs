//! Encodes server replies and delivers them to subscribers of the reply subject.

use std::fmt::Display;
use std::io::Write as _;
use std::sync::Arc;

use super::switch::Delivery;
use super::{Front, FrontAction};
use crate::batch::message::{Reply, ReplyTo};
use crate::nats::ack::PubAckNames;
use crate::nats::error_code::{ApiError, ErrorCode};
use crate::nats::header::{HeaderBlock, Headers, Status};
use crate::server::Server;
use crate::server::api::{ApiAnswer, ApiCall, ApiFailure, StoredMessage};
use crate::server::api_json::{Edge, print};
use tidegate_core::machine::{Sink, Time};

impl Front {
    /// Sends the server's reply to a message.
    pub fn send(
        &mut self,
        now: Time,
        server: &Server,
        to: ReplyTo,
        reply: &Reply,
        out: &mut dyn Sink<FrontAction>,
    ) {
        self.switch.at(now);
        match reply {
            Reply::Ack(ack) => self.body(to, None, &ack.json(), out),
            Reply::Gap(gap) => self.body(to, None, &gap.json(), out),
            Reply::Error(error) => self.body(to, None, &error.json(), out),
            Reply::Empty => self.body(to, None, &"", out),
            Reply::PubAck(ack, batch) => {
                let stream = self.stream_of(to);
                let batch = batch.and_then(|batch| self.names.batch_id(batch));
                let batch = batch.map(str::to_owned);
                let names = PubAckNames {
                    stream: &stream,
                    domain: None,
                    batch: batch.as_deref(),
                };
                self.body(to, None, &ack.json(names), out);
            }
            Reply::Refused(error) => self.refuse_message(to, error, out),
            Reply::NoResponders(subject) => {
                let destination = self.names.destination(to.tag);
                let texts = destination.and_then(|own| {
                    let subject = own
                        .uninterned_subject
                        .unwrap_or_else(|| server.subject(*subject));
                    Some((subject.to_owned(), own.subject?.to_owned()))
                });
                if let Some((subject, reply)) = texts {
                    self.send_no_responders(to.connection, &subject, &reply, out);
                }
                self.names.answered(to.tag);
            }
            Reply::TooManyRequests => {
                let stream = self.stream_of(to);
                let block = HeaderBlock {
                    status: Some(Status::TOO_MANY_REQUESTS),
                    headers: Headers::default(),
                };
                let mut header = Vec::new();
                block.write_to(&mut header);
                let error = ApiError::from(ErrorCode::TooManyRequests);
                self.body(to, Some(&header), &error.refusal_json(&stream), out);
            }
        }
    }

    /// Sends the answer to an API call.
    pub fn api_reply(
        &mut self,
        now: Time,
        server: &Server,
        to: ReplyTo,
        call: ApiCall,
        answer: &Result<ApiAnswer, ApiFailure>,
        out: &mut dyn Sink<FrontAction>,
    ) {
        self.switch.at(now);
        self.calls.0 += 1;
        self.calls.1 += u64::from(answer.is_err());
        let payloads = &self.payloads;
        let blank = |message: &StoredMessage| {
            let bytes = message.payload.bytes as usize;
            self.options.blank_contents.then(|| vec![0; bytes].into())
        };
        let edge = Edge {
            start_unix_nanos: self.options.start_unix_nanos,
            calls: self.calls,
            payload: &|message: &StoredMessage| {
                let kept = payloads.get(message.stream, message.sequence);
                kept.or_else(|| blank(message))
            },
        };
        let body = print(call, answer, &edge);
        self.body(to, None, &body, out);
        // The call may have removed many messages, or the whole stream.
        match call {
            ApiCall::Update | ApiCall::Delete | ApiCall::Purge => {
                self.payloads.follow(server);
            }
            _ => {}
        }
    }

    /// An error in place of a PubAck.
    pub(super) fn refuse_message(
        &mut self,
        to: ReplyTo,
        error: &ApiError,
        out: &mut dyn Sink<FrontAction>,
    ) {
        let stream = self.stream_of(to);
        self.body(to, None, &error.refusal_json(&stream), out);
    }

    /// The name of the stream that answers.
    fn stream_of(&mut self, to: ReplyTo) -> Arc<str> {
        let destination = self.names.destination(to.tag);
        let stream = destination.and_then(|own| own.stream.cloned());
        stream.unwrap_or_else(|| "".into())
    }

    /// Sends a body to the reply subject identified by a tag.
    fn body(
        &mut self,
        to: ReplyTo,
        header: Option<&[u8]>,
        body: &dyn Display,
        out: &mut dyn Sink<FrontAction>,
    ) {
        self.scratch.clear();
        // Writing to memory cannot fail.
        let _ = write!(self.scratch, "{body}");
        let prefix = self.names.destination(to.tag).and_then(|own| own.prefix);
        let known = prefix.map(|number| self.subscriptions_under(number));
        let Some(subject) = self.names.destination(to.tag).and_then(|own| own.subject) else {
            return self.names.answered(to.tag);
        };
        let numbers = match known.flatten() {
            Some(numbers) => numbers,
            None => self.switch.interest().find(subject).into(),
        };
        let delivery = Delivery {
            subject: subject.as_bytes(),
            reply: None,
            header,
            payload: &self.scratch,
        };
        self.switch.deliver(&numbers, delivery, None, out);
        self.names.answered(to.tag);
    }

    /// The subscriptions matching all reply subjects under a prefix, unless that depends on the
    /// suffix. Cached until subscriptions change.
    fn subscriptions_under(&mut self, number: u32) -> Option<Arc<[u64]>> {
        let interest = self.switch.interest();
        let prefix = self.names.prefix_mut(number)?;
        match &prefix.subscriptions {
            Some((version, known)) if *version == interest.version() => known.clone(),
            _ => {
                let known: Option<Arc<[u64]>> =
                    interest.find_all_under(&prefix.text).map(Into::into);
                prefix.subscriptions = Some((interest.version(), known.clone()));
                known
            }
        }
    }
}
