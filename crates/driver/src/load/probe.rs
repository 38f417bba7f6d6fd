//! The pure state machine that schedules and times API probes in simulated and live runs.
//!
//! A probe is an open loop: each request is sent at its intended time regardless of earlier ones, and
//! latency is measured from that time. Probes that get or delete messages publish their own in advance,
//! so they never touch a publisher's messages.

use std::collections::{BTreeMap, VecDeque};

use tidegate_core::machine::{Machine, Sink, Time};
use tidegate_model::event::{ApiOperation, Event};
use tidegate_model::nats::StreamSequence;
use tidegate_scenario::{Probe as Config, ProbeOperation};

/// Maximum number of messages that a probe publishes in advance.
const MAX_PREPUBLISHED: u64 = 1_000;

/// Payload size of probe messages.
pub const PROBE_PAYLOAD_BYTES: u32 = 64;

/// A probe request. Replies are matched by request number.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ProbeRequest {
    /// Get the stream info.
    Info,
    /// Get this message.
    MessageGet(StreamSequence),
    /// Delete this message.
    MessageDelete(StreamSequence),
    /// Purge the probe's subject.
    Purge,
    /// Purge the auxiliary stream.
    PurgeOther,
    /// Update the stream with a description derived from this number.
    Update(u32),
    /// Publish to the probe's subject.
    Publish,
}

impl ProbeRequest {
    /// The placeholder description that an update sets.
    pub fn description(number: u32) -> String {
        format!("tidegate probe {}", number % 2)
    }
}

/// An input to a probe.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ProbeInput {
    /// A reply to a request has arrived.
    Answered {
        /// The number of the request.
        number: u32,
        /// 0 on success, otherwise the `err_code` (or status 503 or 429).
        code: u16,
        /// The stream sequence, if the reply is a PubAck.
        sequence: Option<StreamSequence>,
    },
    /// The publishers have finished; schedule no more requests.
    Stop,
}

/// An action for a probe's driver to perform.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ProbeAction {
    /// Send a request with this number.
    Send(u32, ProbeRequest),
    /// Emit this event.
    Tell(Event),
}

/// One probe of a run.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Probe {
    id: u32,
    operation: ProbeOperation,
    every: Time,
    timeout: Time,
    stop: Time,
    /// Intended start of the next request.
    next: Time,
    /// Intended starts of requests that are waiting for a message to operate on.
    late: VecDeque<Time>,
    /// Messages published in advance and not yet consumed.
    prepublished: VecDeque<StreamSequence>,
    /// Target size of `prepublished`, including publishes in flight.
    prepublish_target: usize,
    /// Requests in flight, by number.
    open: BTreeMap<u32, Open>,
    sent: u32,
    stopped: bool,
}

/// A request in flight.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Open {
    /// Intended start of a measured request, or `None` for a publish that refills the stock.
    intended: Option<Time>,
    deadline: Time,
}

impl Probe {
    /// Creates probe `id` of the scenario.
    pub fn of(id: u32, config: &Config) -> Self {
        let (every, timeout) = (config.every.0, config.timeout.0);
        let within_timeout = timeout.as_nanos() / every.as_nanos().max(1) + 1;
        Self {
            id,
            operation: config.operation,
            every,
            timeout,
            stop: config.stop.map_or(Time::NEVER, |stop| stop.0),
            next: config.start.0,
            late: VecDeque::new(),
            prepublished: VecDeque::new(),
            // Enough that the stock runs out only if a publish takes longer than the request timeout.
            prepublish_target: match config.operation {
                ProbeOperation::MessageDelete => within_timeout.min(MAX_PREPUBLISHED) as usize,
                ProbeOperation::MessageGet => 1,
                ProbeOperation::Purge
                | ProbeOperation::Info
                | ProbeOperation::PurgeOther
                | ProbeOperation::Update
                | ProbeOperation::Publish => 0,
            },
            open: BTreeMap::new(),
            sent: 0,
            stopped: false,
        }
    }

    /// The probe's index in the scenario.
    pub const fn id(&self) -> u32 {
        self.id
    }

    /// Whether the probe has stopped and has no pending requests.
    pub fn is_done(&self) -> bool {
        self.has_stopped() && self.late.is_empty() && self.open.is_empty()
    }

    const fn has_stopped(&self) -> bool {
        self.stopped || self.next.as_nanos() >= self.stop.as_nanos()
    }

    const fn measured_as(&self) -> ApiOperation {
        match self.operation {
            ProbeOperation::Info => ApiOperation::Info,
            ProbeOperation::MessageGet => ApiOperation::MessageGet,
            ProbeOperation::MessageDelete => ApiOperation::MessageDelete,
            ProbeOperation::Purge => ApiOperation::Purge,
            ProbeOperation::PurgeOther => ApiOperation::PurgeOther,
            ProbeOperation::Update => ApiOperation::Update,
            ProbeOperation::Publish => ApiOperation::Publish,
        }
    }

    /// Reports timed-out requests as unanswered.
    fn expire(&mut self, now: Time, out: &mut dyn Sink<ProbeAction>) {
        while let Some(first) = self.open.first_entry()
            && first.get().deadline <= now
        {
            if let Some(intended) = first.remove().intended {
                out.emit(ProbeAction::Tell(Event::ApiUnanswered {
                    probe: self.id,
                    operation: self.measured_as(),
                    waited: now.since(intended),
                }));
            }
        }
        while let Some(intended) = self.late.front().copied()
            && intended + self.timeout <= now
        {
            self.late.pop_front();
            out.emit(ProbeAction::Tell(Event::ApiUnanswered {
                probe: self.id,
                operation: self.measured_as(),
                waited: now.since(intended),
            }));
        }
    }

    /// Queues the requests that are due before `end`.
    fn queue_due(&mut self, end: Time) {
        while !self.has_stopped() && self.next < end {
            self.late.push_back(self.next);
            self.next += self.every;
        }
    }

    /// Sends the requests that are due.
    fn send_due(&mut self, now: Time, out: &mut dyn Sink<ProbeAction>) {
        self.queue_due(now + Time::from_nanos(1));
        while let Some(intended) = self.late.front().copied()
            && let Some(request) = self.next_request()
        {
            self.late.pop_front();
            out.emit(ProbeAction::Tell(Event::ApiAsked {
                probe: self.id,
                operation: self.measured_as(),
                late: now.since(intended),
            }));
            self.send(now, Some(intended), request, out);
            if request == ProbeRequest::Purge {
                // Give the next purge something to remove.
                self.send(now, None, ProbeRequest::Publish, out);
            }
        }
        let supplies = self.open.values().filter(|open| open.intended.is_none());
        let available = supplies.count() + self.prepublished.len();
        if !self.has_stopped() || !self.late.is_empty() {
            for _ in available..self.prepublish_target {
                self.send(now, None, ProbeRequest::Publish, out);
            }
        }
    }

    /// Returns the next request, or `None` if it needs a message and the stock is empty.
    fn next_request(&mut self) -> Option<ProbeRequest> {
        Some(match self.operation {
            ProbeOperation::Info => ProbeRequest::Info,
            ProbeOperation::MessageGet => ProbeRequest::MessageGet(*self.prepublished.front()?),
            ProbeOperation::MessageDelete => {
                ProbeRequest::MessageDelete(self.prepublished.pop_front()?)
            }
            ProbeOperation::Purge => ProbeRequest::Purge,
            ProbeOperation::PurgeOther => ProbeRequest::PurgeOther,
            ProbeOperation::Update => ProbeRequest::Update(self.sent),
            ProbeOperation::Publish => ProbeRequest::Publish,
        })
    }

    fn send(
        &mut self,
        now: Time,
        intended: Option<Time>,
        request: ProbeRequest,
        out: &mut dyn Sink<ProbeAction>,
    ) {
        let number = self.sent;
        self.sent = self.sent.wrapping_add(1);
        let deadline = now + self.timeout;
        self.open.insert(number, Open { intended, deadline });
        out.emit(ProbeAction::Send(number, request));
    }

    fn answered(
        &mut self,
        now: Time,
        number: u32,
        code: u16,
        sequence: Option<StreamSequence>,
        out: &mut dyn Sink<ProbeAction>,
    ) {
        // Ignore replies to requests that have timed out.
        let Some(open) = self.open.remove(&number) else {
            return;
        };
        match (open.intended, sequence) {
            (Some(intended), _) => out.emit(ProbeAction::Tell(Event::ApiAnswered {
                probe: self.id,
                operation: self.measured_as(),
                code,
                latency: now.since(intended),
            })),
            (None, Some(sequence)) if self.prepublish_target > 0 => {
                self.prepublished.push_back(sequence);
            }
            (None, _) => {}
        }
    }
}

impl Machine for Probe {
    type Input = ProbeInput;
    type Action = ProbeAction;

    fn step(&mut self, now: Time, input: ProbeInput, out: &mut dyn Sink<ProbeAction>) {
        match input {
            ProbeInput::Answered {
                number,
                code,
                sequence,
            } => self.answered(now, number, code, sequence, out),
            ProbeInput::Stop => {
                // Overdue requests are still sent.
                self.queue_due(now);
                self.stopped = true;
            }
        }
        self.wake(now, out);
    }

    fn due(&self) -> Time {
        if self.is_done() {
            return Time::NEVER;
        }
        let timed_out = self.open.values().next();
        let timed_out = timed_out.map_or(Time::NEVER, |open| open.deadline);
        let late = self.late.front();
        let late = late.map_or(Time::NEVER, |intended| *intended + self.timeout);
        let next = if self.has_stopped() {
            Time::NEVER
        } else if self.sent == 0 && self.prepublish_target > 0 {
            // Fill the stock before the first request.
            self.next.since(self.timeout)
        } else {
            self.next
        };
        next.min(timed_out).min(late)
    }

    fn wake(&mut self, now: Time, out: &mut dyn Sink<ProbeAction>) {
        self.expire(now, out);
        self.send_due(now, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_core::units::Span;

    const MS: fn(u64) -> Time = Time::from_millis;

    fn probe(operation: ProbeOperation) -> Probe {
        Probe::of(
            3,
            &Config {
                operation,
                every: Span(MS(10)),
                start: Span(MS(100)),
                stop: None,
                timeout: Span(MS(25)),
            },
        )
    }

    /// Runs all timers up to `until`.
    fn pass(probe: &mut Probe, until: Time) -> Vec<(u64, ProbeAction)> {
        let mut all = Vec::new();
        while probe.due() <= until {
            let at = probe.due();
            let mut actions = Vec::new();
            probe.wake(at, &mut actions);
            all.extend(
                actions
                    .into_iter()
                    .map(|one| (at.as_nanos() / 1_000_000, one)),
            );
        }
        all
    }

    fn answer(probe: &mut Probe, at: Time, number: u32, sequence: u64) -> Vec<ProbeAction> {
        let mut actions = Vec::new();
        let input = ProbeInput::Answered {
            number,
            code: 0,
            sequence: (sequence > 0).then_some(StreamSequence(sequence)),
        };
        probe.step(at, input, &mut actions);
        actions
    }

    fn sends(actions: &[(u64, ProbeAction)]) -> Vec<(u64, u32, ProbeRequest)> {
        let sends = actions.iter().filter_map(|(at, action)| match action {
            ProbeAction::Send(number, request) => Some((*at, *number, *request)),
            ProbeAction::Tell(_) => None,
        });
        sends.collect()
    }

    #[test]
    fn requests_follow_open_loop_schedule() {
        let mut probe = probe(ProbeOperation::Info);
        let actions = pass(&mut probe, MS(130));
        let expected = [0, 1, 2, 3].map(|n| (100 + 10 * u64::from(n), n, ProbeRequest::Info));
        assert_eq!(sends(&actions), expected);
        let unanswered = Event::ApiUnanswered {
            probe: 3,
            operation: ApiOperation::Info,
            waited: MS(25),
        };
        assert!(actions.contains(&(125, ProbeAction::Tell(unanswered))));
        assert!(answer(&mut probe, MS(131), 0, 0).is_empty(), "too late");
        let answered = Event::ApiAnswered {
            probe: 3,
            operation: ApiOperation::Info,
            code: 0,
            latency: MS(12),
        };
        let emitted = answer(&mut probe, MS(132), 2, 0);
        assert_eq!(emitted, [ProbeAction::Tell(answered)]);
    }

    #[test]
    fn delete_latency_includes_target_publish() {
        let mut probe = probe(ProbeOperation::MessageDelete);
        let actions = pass(&mut probe, MS(80));
        let prepublished = [0, 1, 2].map(|number| (75, number, ProbeRequest::Publish));
        assert_eq!(sends(&actions), prepublished);
        assert!(answer(&mut probe, MS(90), 0, 41).is_empty());
        let actions = pass(&mut probe, MS(112));
        let delete = ProbeRequest::MessageDelete(StreamSequence(41));
        // Publishes that time out are retried.
        assert!(sends(&actions).contains(&(100, 3, delete)));
        let publishes = sends(&actions);
        assert_eq!(
            publishes
                .iter()
                .filter(|one| one.2 == ProbeRequest::Publish)
                .count(),
            3
        );
        let emitted = answer(&mut probe, MS(114), 4, 50);
        let event = Event::ApiAsked {
            probe: 3,
            operation: ApiOperation::MessageDelete,
            late: MS(4),
        };
        assert_eq!(emitted[0], ProbeAction::Tell(event));
    }

    #[test]
    fn stop_flushes_due_requests() {
        for (at, event) in [(100, 0), (101, 1), (111, 2)] {
            let mut probe = probe(ProbeOperation::Info);
            let mut actions = Vec::new();
            probe.step(MS(at), ProbeInput::Stop, &mut actions);
            let sent = |action: &&ProbeAction| matches!(action, ProbeAction::Send(..));
            assert_eq!(actions.iter().filter(sent).count(), event, "at {at} ms");
        }
    }

    #[test]
    fn stopped_probe_awaits_only_responses() {
        let mut probe = probe(ProbeOperation::Purge);
        let actions = pass(&mut probe, MS(100));
        assert_eq!(
            sends(&actions),
            [
                (100, 0, ProbeRequest::Purge),
                (100, 1, ProbeRequest::Publish)
            ]
        );
        probe.step(MS(101), ProbeInput::Stop, &mut Vec::new());
        assert!(!probe.is_done());
        answer(&mut probe, MS(102), 0, 0);
        assert!(!probe.is_done());
        answer(&mut probe, MS(103), 1, 7);
        assert!(probe.is_done());
        assert_eq!(probe.due(), Time::NEVER);
    }
}
