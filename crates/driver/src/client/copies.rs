//! Copies of what the server sends to a batch, for a client that does not show it.
//!
//! A second subscription to the batch inbox on the same connection: the server sends each frame once for
//! each of the two, and the second comes with the same read, or with the next.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::pin;

use async_nats::{Client, SubscribeError, Subscriber};
use futures_util::{FutureExt, StreamExt};

use super::port::read_frame;
use super::{ClientContext, Emitter};
use tidegate_core::machine::Time;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::Event;
use tidegate_model::nats::Operation;
use tidegate_model::nats::reply::{Parsed, parse};

/// The copies of one batch.
pub(super) struct Copies {
    inbox: Subscriber,
    heard: Received,
}

/// What has come and is not told yet.
#[derive(Default)]
struct Received {
    /// Gaps and flow errors, in their order.
    trouble: VecDeque<ControlFrame>,
    /// The newest code with which a message or the batch was refused; 0 without one.
    code: u16,
}

impl Copies {
    /// Those of the batch with this inbox, from now on.
    ///
    /// # Errors
    /// The connection takes no subscription.
    pub(super) async fn of(connection: &Client, inbox: &str) -> Result<Self, SubscribeError> {
        Ok(Self {
            inbox: connection.subscribe(format!("{inbox}.>")).await?,
            heard: Received::default(),
        })
    }

    /// Takes in what is there at `at`.
    pub(super) fn take_in<W: ClientContext>(&mut self, at: Time, emitter: &Emitter<'_, W>) {
        while let Some(Some(message)) = self.inbox.next().now_or_never() {
            self.heard.take_in(at, &message, emitter);
        }
    }

    /// Takes in what comes while `work` lasts, and gives what that comes to.
    pub(super) async fn during<W: ClientContext, T>(
        &mut self,
        emitter: &Emitter<'_, W>,
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                biased;
                Some(message) = self.inbox.next() => {
                    self.heard.take_in(emitter.now_roughly(), &message, emitter);
                }
                done = &mut work => return done,
            }
        }
    }

    /// The first gap or flow error that is not told yet.
    pub(super) fn next_trouble(&mut self) -> Option<ControlFrame> {
        self.heard.trouble.pop_front()
    }

    /// The newest code with which a message or the batch was refused; 0 without one.
    pub(super) const fn code(&self) -> u16 {
        self.heard.code
    }
}

impl Received {
    /// Arrivals are told at once; of trouble the client has to know first. What makes no sense is for the
    /// client to object to.
    fn take_in<W: ClientContext>(
        &mut self,
        at: Time,
        message: &async_nats::Message,
        emitter: &Emitter<'_, W>,
    ) {
        let Ok(frame) = read_frame(message) else {
            return;
        };
        emitter.arrived(at, frame);
        match frame {
            ControlFrame::Ack(_) | ControlFrame::PubAck(_) => {}
            // A ping that finds one has its answer behind it.
            ControlFrame::Gap(_) => return self.trouble.push_back(frame),
            ControlFrame::Error { code, .. } => {
                self.code = code;
                self.trouble.push_back(frame);
            }
            ControlFrame::Refused(code) | ControlFrame::Status(code) => self.code = code,
        }
        // Answers go where what they answer wants them.
        if let Parsed::Fast(asked) = parse(&message.subject)
            && asked.operation == Operation::Ping
        {
            let event = Event::ControlReceived {
                batch: emitter.batch,
                operation: Operation::Ping,
                sequence: asked.sequence,
            };
            emitter.tell(at, event);
        }
    }
}

#[cfg(test)]
#[path = "copies_tests.rs"]
mod tests;
