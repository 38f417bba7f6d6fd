//! Reads the gaps and error codes that jetstream-extra hides from the bytes that its socket receives.
//!
//! The tap is passive, so it changes neither traffic nor timing. The nth gap or flow error that the
//! crate reports for a batch is the nth one received.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::mpsc::{Receiver, Sender, channel};

use tokio::hook::Installed;

use super::publisher::Batches;
use super::tap::{self, Directions, FrameSink};
use tidegate_core::machine::Time;
use tidegate_driver::client::{TappedFrame, read_control_frame};
use tidegate_driver::watch::Observers;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, Event, ExtendedEvent, Observer, Outcome};
use tidegate_model::nats::BatchSequence;
use tidegate_model::nats::reply::{Parsed, parse};
use tidegate_scenario::{ClientKind, Config};

/// A batch ID and a reply that reports a failure.
type Failure = (String, ControlFrame);

/// Completes the crate's events on their way to the observers.
pub(super) struct HiddenValues<'a> {
    pub(super) observers: Observers<'a>,
    /// `None` if no publisher uses the crate.
    installed: Option<Installed>,
    failures: Receiver<Failure>,
    numbers: Rc<RefCell<Batches>>,
    batches: BTreeMap<BatchNumber, Received>,
    /// Events lag behind the sockets, so later batches than this may already have replies.
    started: Option<BatchNumber>,
}

#[derive(Default)]
struct Received {
    /// Gaps and flow errors that the client has not reported yet.
    unreported: VecDeque<ControlFrame>,
    /// The code of the latest reported flow error, and of the first refusal and status.
    error: Option<u16>,
    refusal: Option<u16>,
    status: Option<u16>,
}

impl<'a> HiddenValues<'a> {
    /// Taps the connections that this thread opens from now on. Drop it before the substrate.
    pub(super) fn new(
        config: &Config,
        numbers: &Rc<RefCell<Batches>>,
        observers: Observers<'a>,
    ) -> Self {
        let (sender, failures) = channel();
        let mut groups = config.publishers.iter();
        let is_needed = groups.any(|group| group.client == ClientKind::JetstreamExtra);
        let sink = move || Some(failure_sink(sender.clone()));
        Self {
            observers,
            installed: is_needed.then(|| tap::install(Directions::Received, sink)),
            failures,
            numbers: Rc::clone(numbers),
            batches: BTreeMap::new(),
            started: None,
        }
    }

    fn received(&mut self, batch: BatchNumber) -> Option<&mut Received> {
        for (id, frame) in self.failures.try_iter() {
            let batch = self.numbers.borrow_mut().number_of(&id);
            if Some(batch) <= self.started && !self.batches.contains_key(&batch) {
                continue;
            }
            let received = self.batches.entry(batch).or_default();
            match frame {
                ControlFrame::Refused(code) => received.refusal = received.refusal.or(Some(code)),
                ControlFrame::Status(code) => received.status = received.status.or(Some(code)),
                _ => received.unreported.push_back(frame),
            }
        }
        self.batches.get_mut(&batch)
    }

    /// The event with its zeros filled in, if it has any.
    fn complete(&mut self, event: &Event) -> Option<Event> {
        const HIDDEN: BatchSequence = BatchSequence(0);
        match *event {
            Event::BatchStarted { batch, .. } => {
                self.started = Some(batch);
                self.batches.entry(batch).or_default();
                None
            }
            Event::GapSeen {
                batch,
                received: HIDDEN,
                ..
            }
            | Event::ErrorSeen {
                batch,
                sequence: HIDDEN,
                ..
            } => {
                let received = self.received(batch)?;
                let frame = received.unreported.pop_front()?;
                if let ControlFrame::Error { code, .. } = frame {
                    received.error = Some(code);
                }
                Some(Event::seen(batch, frame))
            }
            Event::RefusalSeen { batch, code: 0 } => {
                let received = self.received(batch)?;
                let code = received.refusal.or(received.status)?;
                Some(Event::RefusalSeen { batch, code })
            }
            Event::BatchEnded {
                batch,
                outcome,
                code,
                acknowledged,
            } => {
                self.received(batch)?;
                let received = self.batches.remove(&batch)?;
                let code = match (outcome, code) {
                    (Outcome::EndedByServer, 0) => received.error,
                    (Outcome::Refused, 0) => received.refusal.or(received.status),
                    (Outcome::ClientError, 0) => received.status,
                    _ => None,
                }?;
                Some(Event::BatchEnded {
                    batch,
                    outcome,
                    code,
                    acknowledged,
                })
            }
            _ => None,
        }
    }
}

impl Observer for HiddenValues<'_> {
    fn see(&mut self, at: Time, event: &Event) {
        if self.installed.is_some()
            && let Some(completed) = self.complete(event)
        {
            self.observers.see_completed(at, event, &completed);
        } else {
            self.observers.see(at, event);
        }
    }

    fn see_extended(&mut self, at: Time, event: &ExtendedEvent) {
        self.observers.see_extended(at, event);
    }
}

fn failure_sink(sender: Sender<Failure>) -> FrameSink {
    Box::new(move |frame| {
        if let TappedFrame::Received(message) = frame
            && !message.payload.starts_with(br#"{"type":"ack""#)
            && let Parsed::Fast(request) = parse(message.subject.as_str())
            && let Ok(reply) = read_control_frame(&message)
            && !matches!(reply, ControlFrame::Ack(_) | ControlFrame::PubAck(_))
        {
            // The receiver is gone once the run has ended.
            let _ = sender.send((request.batch_id.to_owned(), reply));
        }
    })
}
