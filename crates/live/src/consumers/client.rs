//! One client of a pull consumer: it fetches a batch, processes and acknowledges it, and fetches the next.

use std::cell::RefCell;
use std::convert::Infallible;
use std::io;
use std::time::Duration;

use super::Context;
use super::setup::Consumer;
use crate::error::clean;
use crate::streams::inbox::{Delivery, Inbox, Metadata, Route};
use crate::verification::reading::Stored;
use tidegate_core::machine::Time;
use tidegate_driver::load::IDENTIFIED_BYTES;
use tidegate_observe::measure::ConsumerRecorder;
use tidegate_scenario::{AckPolicy, Consumers};

/// A pull request expires after a second, so a longer silence means that it was lost.
const PULL_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Client<'a> {
    pub(super) context: &'a Context,
    pub(super) consumer: &'a Consumer,
    pub(super) recorder: &'a RefCell<ConsumerRecorder>,
}

impl Client<'_> {
    /// Consumes until it is dropped, reconnecting as needed.
    pub(super) async fn run(self, mut inbox: Inbox, route: Route) -> Infallible {
        loop {
            let Err(error) = self.consume(&mut inbox).await;
            self.recorder.borrow_mut().error(&describe(&error));
            drop(inbox);
            inbox = loop {
                tokio::time::sleep(RETRY_INTERVAL).await;
                // Boxed, so that the handshake's state does not enlarge every client.
                if let Ok(inbox) = Box::pin(Inbox::open(
                    &self.context.connector,
                    &self.context.control,
                    route,
                ))
                .await
                {
                    break inbox;
                }
            };
        }
    }

    fn group(&self) -> &Consumers {
        &self.context.config.consumers[self.consumer.group]
    }

    async fn consume(&self, inbox: &mut Inbox) -> io::Result<Infallible> {
        let Context {
            clock,
            alarms,
            control,
            ..
        } = self.context;
        inbox.subscribe().await?;
        while clock.now() < self.group().start.0 {
            // Answers the server's pings meanwhile.
            tokio::select! {
                biased;
                () = alarms.until(clock, self.group().start.0) => {}
                received = inbox.receive() => received?,
            }
            inbox.next()?;
        }
        let subject = format!(
            "{}.CONSUMER.MSG.NEXT.{}",
            control.api_prefix, self.consumer.id
        );
        loop {
            inbox.request(&subject, &self.consumer.pull).await?;
            if let Some(problem) = self.process_batch(inbox).await? {
                self.recorder.borrow_mut().error(&problem);
                inbox.flush().await?;
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Handles the replies to one pull request. Returns the reason if the request failed.
    async fn process_batch(&self, inbox: &mut Inbox) -> io::Result<Option<String>> {
        let Context { clock, alarms, .. } = self.context;
        let group = self.group();
        let (mut expected, mut problem) = (group.batch, None);
        let mut unacknowledged = Vec::new();
        while expected > 0 {
            match tokio::time::timeout(PULL_TIMEOUT, inbox.receive()).await {
                Ok(received) => received?,
                Err(_) => return Ok(Some("pull request unanswered".to_owned())),
            }
            // Deadlines accumulate, so that late timers do not lower the processing rate.
            let mut busy_until = clock.now();
            while let Some(message) = inbox.next()? {
                let Some(metadata) = message.metadata() else {
                    // 408 is the normal expiry of a request.
                    problem = message
                        .status()
                        .filter(|status| !status.starts_with("408"))
                        .map(|status| format!("status {}", clean(status)));
                    expected = 0;
                    continue;
                };
                expected = expected.saturating_sub(1);
                if !self.record(&message, &metadata) {
                    continue;
                }
                message.reply.clone_into(&mut unacknowledged);
                busy_until += group.processing_time.0;
                if group.processing_time.0 > Time::ZERO && busy_until > clock.now() {
                    inbox.flush().await?;
                    alarms.until(clock, busy_until).await;
                }
                if group.ack_policy == AckPolicy::Explicit {
                    inbox.ack(&unacknowledged).await?;
                }
            }
            if group.ack_policy == AckPolicy::All && !unacknowledged.is_empty() {
                inbox.ack(&unacknowledged).await?;
                unacknowledged.clear();
            }
        }
        Ok(problem)
    }

    /// Records a delivery, and returns whether it may be acknowledged.
    fn record(&self, message: &Delivery<'_>, metadata: &Metadata) -> bool {
        let (consumer, content) = (self.consumer, &self.context.content);
        consumer
            .consumer_sequence
            .update(|highest| highest.max(metadata.consumer_sequence));
        consumer
            .stream_sequence
            .update(|highest| highest.max(metadata.stream_sequence));
        if let Some(log) = &self.context.log {
            let stored = Stored {
                sequence: metadata.stream_sequence,
                subject: message.subject,
                payload: message.payload,
            };
            log.record(consumer.stream, &stored);
        }
        let is_first = metadata.deliveries == 1;
        let is_ours = if message.payload.len() < IDENTIFIED_BYTES as usize {
            self.context
                .config
                .publishers
                .iter()
                .any(|group| group.payload.smallest().0 <= message.payload.len() as u64)
        } else {
            content.read(message.payload).is_some()
        };
        if is_ours {
            self.recorder.borrow_mut().delivery(
                self.context.clock.now(),
                content.timestamp(message.payload),
                is_first,
            );
        } else if consumer.is_work_queue {
            consumer
                .skipped
                .update(|skipped| skipped + u64::from(is_first));
            return false;
        }
        true
    }
}

/// The text under which an error is counted. Every ack has its own subject, so denied acks are grouped.
fn describe(error: &io::Error) -> String {
    let text = error.to_string();
    if text.contains("Permissions Violation for Publish to \"$JS.ACK.") {
        "ack denied; allow the user to publish to $JS.ACK.>".to_owned()
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_denied_acks_are_grouped() {
        let denied = |subject: &str| {
            let line = format!("-ERR 'Permissions Violation for Publish to {subject:?}'");
            describe(&io::Error::other(line))
        };
        assert_eq!(denied("$JS.ACK.S.C.1"), denied("$JS.ACK.S.C.2"));
        assert!(denied("$JS.API.INFO").contains("$JS.API.INFO"));
    }
}
