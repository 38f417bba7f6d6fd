//! A small ADR-50 fast publisher on async-nats, with a planted bug. It does not depend on tidegate.

use std::time::Duration;

use async_nats::jetstream::message::OutboundMessage;
use async_nats::{Client, Error, Subject, Subscriber};
use futures_util::StreamExt as _;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

/// The settings of a batch.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// The maximum number of messages per ack.
    pub flow: u16,
    /// The number of acks that may be outstanding.
    pub outstanding_acks: u8,
    /// Whether the batch continues after a lost or rejected message.
    pub allow_gaps: bool,
    /// The longest wait for progress.
    pub ack_timeout: Duration,
    /// Enables the planted bug: a publisher whose window is full waits without pinging.
    pub planted_bug: bool,
}

enum Operation {
    Start = 0,
    Append = 1,
    Commit = 2,
    EndOfBatch = 3,
    Ping = 4,
}

/// A batch in progress.
pub struct Batch {
    client: Client,
    config: Config,
    inbox: String,
    replies: Subscriber,
    /// The latest subject, which pings and the end-of-batch marker reuse.
    subject: Subject,
    sent: u64,
    acked: u64,
    /// The granted flow. It is 0 until the first ack, which keeps the window full.
    flow: u64,
}

impl Batch {
    /// Subscribes to the replies of a new batch.
    pub async fn open(client: Client, config: Config) -> Result<Self, Error> {
        let inbox = client.new_inbox();
        Ok(Self {
            replies: client.subscribe(format!("{inbox}.>")).await?,
            client,
            config,
            inbox,
            subject: Subject::from_static(""),
            sent: 0,
            acked: 0,
            flow: 0,
        })
    }

    /// Publishes a message, then waits until the window has room.
    pub async fn publish(&mut self, message: OutboundMessage) -> Result<(), Error> {
        let operation = if self.sent == 0 {
            Operation::Start
        } else {
            Operation::Append
        };
        self.sent += 1;
        self.send(operation, Some(message)).await?;
        while self.acked + self.flow * u64::from(self.config.outstanding_acks) <= self.sent {
            let pings = self.flow == 0 || !self.config.planted_bug;
            if let Some(count) = self.progress(pings).await? {
                return Err(format!("the server ended the batch after {count} messages").into());
            }
        }
        Ok(())
    }

    /// Commits the batch and returns its message count.
    pub async fn finish(mut self, last: Option<OutboundMessage>) -> Result<u64, Error> {
        let (operation, expected) = match last {
            Some(_) => (Operation::Commit, self.sent + 1),
            None => (Operation::EndOfBatch, self.sent),
        };
        self.sent += 1;
        self.send(operation, last).await?;
        // Pings must not count the end-of-batch marker.
        self.sent = expected;
        loop {
            match self.progress(true).await? {
                Some(count) if count == expected || self.config.allow_gaps => return Ok(count),
                Some(count) => return Err(format!("stored {count} of {expected} messages").into()),
                None => {}
            }
        }
    }

    /// Waits for a new flow ack, or for the PubAck, whose count it returns.
    async fn progress(&mut self, pings: bool) -> Result<Option<u64>, Error> {
        let start = Instant::now();
        for third in 1..=3 {
            let deadline = start + self.config.ack_timeout * third / 3;
            while let Ok(reply) = timeout_at(deadline, self.replies.next()).await {
                let reply = reply.ok_or("the connection is closed")?;
                if let Some(status) = reply.status {
                    return Err(format!("status {status}").into());
                }
                let body: Value = serde_json::from_slice(&reply.payload)?;
                let number = |key: &str| body[key].as_u64().unwrap_or(0);
                match body["type"].as_str() {
                    Some("ack") if self.flow == 0 || number("seq") > self.acked => {
                        (self.acked, self.flow) = (number("seq"), number("msgs"));
                        return Ok(None);
                    }
                    // A gap or flow error that ends the batch is followed by a PubAck.
                    Some(_) => {}
                    None if body["error"].is_object() => {
                        return Err(body["error"].to_string().into());
                    }
                    None => return Ok(Some(number("count"))),
                }
            }
            if pings && third < 3 {
                self.send(Operation::Ping, None).await?;
            }
        }
        Err("timed out waiting for an ack".into())
    }

    async fn send(
        &mut self,
        operation: Operation,
        message: Option<OutboundMessage>,
    ) -> Result<(), Error> {
        let OutboundMessage {
            subject,
            payload,
            headers,
        } = message.unwrap_or_else(|| OutboundMessage::new(self.subject.clone(), "".into(), None));
        self.subject = subject.clone();
        let gap = if self.config.allow_gaps { "ok" } else { "fail" };
        let reply = format!(
            "{}.{}.{gap}.{}.{}.$FI",
            self.inbox, self.config.flow, self.sent, operation as u8
        );
        let headers = headers.unwrap_or_default();
        Ok(self
            .client
            .publish_with_reply_and_headers(subject, reply, headers, payload)
            .await?)
    }
}

#[cfg(test)]
mod tests;
