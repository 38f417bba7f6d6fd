//! Parses the output of `nats sub`.
//!
//! ```text
//! [#1] @ Jan 31 23:59:59.000000 Received on "a.b" with reply "_INBOX.x.5.ok.1.0.$FI"
//! [#2] @ Jan 31 23:59:59.000210 Received on "_INBOX.x.5.ok.1.0.$FI"
//! {"type":"ack","seq":0,"msgs":5}
//! ```

use std::collections::VecDeque;

use tidegate_core::machine::Time;

use super::decoration::{number, subscriber_time};
use super::{CapturePoint, Entry, Peer, Record, Topic, api, frames};
use crate::client::Client;

const PEER: Peer = Peer {
    key: 0,
    id: 0,
    capture_point: CapturePoint::Subscriber,
};

/// The line that starts a message.
pub(super) struct Heading<'a> {
    pub(super) at: Option<Time>,
    subject: &'a str,
    reply: Option<&'a str>,
}

impl<'a> Heading<'a> {
    pub(super) fn parse(line: &'a [u8]) -> Option<Self> {
        let (counter, rest) = str::from_utf8(line.strip_prefix(b"[#")?)
            .ok()?
            .split_once(']')?;
        number(counter.as_bytes())?;
        let (time, subjects) = rest
            .split_once(" Received on \"")
            .or_else(|| rest.split_once(" Matched reply on \""))?;
        let subjects = subjects.strip_suffix('"')?;
        let (subject, reply) = match subjects.split_once("\" with reply \"") {
            Some((subject, reply)) => (subject, Some(reply)),
            None => (subjects, None),
        };
        Some(Self {
            at: time.strip_prefix(" @ ").and_then(subscriber_time),
            subject,
            reply,
        })
    }
}

#[derive(Default)]
pub(super) struct Subscriber {
    /// The reply whose body follows.
    pending: Option<Record>,
    /// The time of the latest heading.
    at: Option<Time>,
}

impl Subscriber {
    pub(super) fn read_heading(
        &mut self,
        heading: &Heading<'_>,
        line: u64,
        out: &mut VecDeque<Record>,
    ) {
        self.finish(out);
        let record = |entry| Record {
            at: heading.at,
            line,
            entry,
        };
        if let Some(subject) = frames::subject(heading.subject.as_bytes()) {
            self.pending = Some(record(Entry::Reply {
                peer: PEER,
                subscription: 0,
                subject,
                frame: None,
                statement: None,
                stream: None,
            }));
        } else if let Some(subject) = heading
            .reply
            .and_then(|reply| frames::subject(reply.as_bytes()))
        {
            out.push_back(record(Entry::Request {
                peer: PEER,
                client: Client::default(),
                user: None,
                subject,
                topic: Topic::new(heading.subject.as_bytes()),
                bytes: None,
            }));
        } else if let Some(reply) = frames::malformed(heading.subject.as_bytes(), None) {
            self.pending = Some(record(reply));
        } else if let Some(request) = heading
            .reply
            .and_then(|reply| frames::malformed(reply.as_bytes(), None))
        {
            out.push_back(record(request));
        } else if let Some((action, stream)) = api::request(heading.subject.as_bytes()) {
            out.push_back(record(Entry::ApiRequest {
                peer: PEER,
                account: None,
                action,
                stream,
            }));
        } else {
            out.extend(api::advisory(heading.subject.as_bytes(), None).map(record));
        }
        self.at = heading.at;
    }

    /// Reads a header or a line of a payload.
    pub(super) fn read_body(&mut self, text: &[u8], line: u64, out: &mut VecDeque<Record>) {
        if !text.starts_with(b"{") {
            return;
        }
        if let Some(reply) = &mut self.pending {
            reply.entry.read_reply(text);
            self.finish(out);
        } else if let Some(response) = api::response(text) {
            let entry = Entry::ApiResponse {
                peer: PEER,
                account: None,
                response,
            };
            out.push_back(Record {
                at: self.at,
                line,
                entry,
            });
        }
    }

    pub(super) fn finish(&mut self, out: &mut VecDeque<Record>) {
        out.extend(self.pending.take());
    }
}
