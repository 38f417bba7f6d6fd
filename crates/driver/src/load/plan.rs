//! A publisher's schedule: which message is next, when it is due, and where batches end.
//!
//! The plan is pure, and cheap enough to query for every message. It allocates only at the start of an
//! off period.

use std::sync::Arc;

use super::Arrivals;
use super::backlog::Backlog;
use super::choice::{Choice, SubjectDistribution, zipf_weights};
use super::rates::Rates;
use super::sizes::{SizeDistribution, Sizes};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_core::units::Span;
use tidegate_model::batch::atomic::knobs::AtomicKnobs;
use tidegate_model::batch::fast::knobs::Knobs;
use tidegate_model::batch::plain;
use tidegate_model::event::{Outcome, PublisherId};
use tidegate_model::nats::BatchSequence;
use tidegate_scenario::{Arrival, Commit, Config, Pause, Publishers};

/// Initial backoff after no responders, and of a closed loop after two consecutive rejected batches. It doubles up
/// to the maximum, and prevents a busy retry loop.
const INITIAL_BACKOFF: Time = Time::from_millis(10);
const MAX_BACKOFF: Time = Time::from_secs(1);

/// What a publisher does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Wait until this time, then query the plan again.
    Wait(Time),
    /// Publish this message.
    Offer(Planned),
    /// End the open batch according to [`Plan::commit`], then call [`Plan::batch_over`]. No message is
    /// left to commit with, so a message commit becomes an end-of-batch marker.
    End,
    /// The publisher has finished.
    Done,
}

/// A message that is due.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Planned {
    /// Zero-based index among the publisher's batches.
    pub batch: u32,
    /// Batch sequence, from 1.
    pub sequence: BatchSequence,
    /// Payload size.
    pub bytes: u32,
    /// Index into the subjects of the publisher.
    pub subject: u32,
    /// Whether it commits the batch. If so, call [`Plan::batch_over`] after the reply.
    pub last: bool,
    /// Intended send time.
    pub intended: Time,
}

/// Distributions built once per group and shared by its publishers.
#[derive(Clone, Debug)]
struct Shared {
    rates: Option<Arc<Rates>>,
    sizes: SizeDistribution,
    choice: SubjectDistribution,
    /// Nanoseconds between the first arrivals of consecutive publishers, beyond any stagger.
    phase_step_ns: f64,
}

impl Shared {
    fn of(group: &Publishers, zipf: &Arc<[u64]>) -> Self {
        let is_spread = group.spread == Some(true) && group.arrival == Arrival::Constant;
        let scheduled = group.rates.iter().map(|change| change.per_second);
        let rate = scheduled.chain(group.rate_per_second).reduce(f64::max);
        let rate = rate.filter(|rate| is_spread && *rate > 0.0);
        Self {
            phase_step_ns: rate.map_or(0.0, |rate| {
                1e9 * f64::from(group.burst) / (rate * f64::from(group.count))
            }),
            rates: Rates::of(group).map(Arc::new),
            sizes: SizeDistribution::of(group),
            choice: SubjectDistribution::of(group, zipf),
        }
    }
}

/// The schedule of one publisher, evaluated step by step.
#[derive(Clone, Debug)]
pub struct Plan {
    publisher: PublisherId,
    arrivals: Arrivals,
    sizes: Sizes,
    choice: Choice,
    messages: u32,
    batches: u32,
    commit: Commit,
    ping_interval: Option<Time>,
    knobs: Option<Knobs>,
    atomic: Option<AtomicKnobs>,
    plain: Option<plain::Settings>,
    pauses: Vec<Pause>,
    stop: Time,
    duty_cycle: Option<DutyCycle>,
    batch: u32,
    sequence: u32,
    next_pause: usize,
    due: Option<Time>,
    /// Consecutive rejected batches.
    refusals: u32,
    /// Consecutive batches without responders, or `None` if the first one stops the publisher.
    retries: Option<u32>,
    state: State,
    /// After a failure that stops the publisher, its schedule still counts as offered until this time.
    offered_until: Time,
    /// Messages not yet offered or withheld, or `u64::MAX` without a limit. A batch that ends early does
    /// not reduce this.
    left: u64,
    /// Messages offered but unsent when their batch ended, plus those withheld at an off period.
    unsent: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Publishing,
    /// A batch had no responders, and the next step starts this backoff.
    Retrying(Time),
    BackingOff {
        until: Time,
    },
    /// A batch ended with an outcome that stops the publisher.
    Stopped,
}

/// The backoff after it has doubled this many times.
fn backoff(doublings: u32) -> Time {
    Time::from_nanos(INITIAL_BACKOFF.as_nanos() << doublings.min(10)).min(MAX_BACKOFF)
}

/// A publisher's on/off cycle.
#[derive(Clone, Copy, Debug)]
struct DutyCycle {
    /// Start of the next off period.
    leaves: Time,
    /// Durations of the on and off periods.
    on: Time,
    off: Time,
}

impl DutyCycle {
    fn of(group: &Publishers, start: Time) -> Option<Self> {
        let (on, off) = (group.on_for?.0, group.off_for?.0);
        Some(Self {
            leaves: start + on,
            on,
            off,
        })
    }

    /// Advances by one cycle.
    fn next(&mut self) {
        self.leaves += self.off + self.on;
    }
}

impl Plan {
    /// Returns the plan and group of every publisher, in publisher ID order.
    pub fn all(config: &Config, seed: Seed) -> impl Iterator<Item = (Self, &Publishers)> {
        let zipf = zipf_weights(&config.publishers);
        let groups = config.publishers.iter();
        let places = groups.flat_map(move |group| {
            let shared = Shared::of(group, &zipf);
            (0..group.count).map(move |index| (group, shared.clone(), index))
        });
        (0..)
            .zip(places)
            .map(move |(number, (group, shared, index))| {
                let mut plan = Self::new(group, shared, PublisherId(number), index, seed);
                plan.knobs = config.reports_calls(group).then(|| group.resolved_knobs());
                plan.plain = config.plain_settings(group);
                plan.atomic = config
                    .reports_calls(group)
                    .then(|| group.atomic.unwrap_or_default());
                plan.retries = config.retries_no_responders(group).then_some(0);
                // The count is part of the trace, which format 1 keeps.
                if config.format >= 2 {
                    plan.offered_until = config.time_limit.0;
                }
                (plan, group)
            })
    }

    /// Creates the plan for `publisher`, which is member `index` of its group.
    fn new(
        group: &Publishers,
        shared: Shared,
        publisher: PublisherId,
        index: u32,
        seed: Seed,
    ) -> Self {
        let number = u64::from(publisher.0);
        let later =
            |stagger: Span| Time::from_nanos(stagger.0.as_nanos().saturating_mul(u64::from(index)));
        let start = group.start.0 + later(group.stagger);
        let stop = group.stop.map(|stop| stop.0 + later(group.stop_stagger));
        let phase = Time::from_nanos((shared.phase_step_ns * f64::from(index)) as u64);
        let messages = group.messages.max(1);
        let mut pauses = group.pauses.clone();
        pauses.sort_by_key(|pause| pause.after);
        Self {
            publisher,
            arrivals: Arrivals::new(group, shared.rates.as_ref(), index, start + phase, || {
                seed.generator("arrival", number)
            }),
            sizes: Sizes::new(shared.sizes, || seed.generator("payload", number)),
            choice: Choice::new(shared.choice, group.subjects, || {
                seed.generator("subject", number)
            }),
            messages,
            batches: group.batches,
            commit: group.commit,
            ping_interval: group.ping_interval.map(|interval| interval.0),
            knobs: None,
            atomic: None,
            plain: None,
            pauses,
            stop: stop.unwrap_or(Time::NEVER),
            duty_cycle: DutyCycle::of(group, start),
            batch: 0,
            sequence: 0,
            next_pause: 0,
            due: None,
            refusals: 0,
            retries: None,
            state: State::Publishing,
            offered_until: Time::ZERO,
            left: match group.batches {
                0 => u64::MAX,
                batches => u64::from(batches) * u64::from(messages),
            },
            unsent: 0,
        }
    }

    /// The publisher that this plan belongs to.
    pub const fn publisher(&self) -> PublisherId {
        self.publisher
    }

    /// How its batches end.
    pub const fn commit(&self) -> Commit {
        self.commit
    }

    /// The core client's behaviour, if the scenario [reports calls](tidegate_scenario::Config::reports_calls).
    pub const fn knobs(&self) -> Option<Knobs> {
        self.knobs
    }

    /// The same for the atomic client.
    pub(crate) const fn atomic_knobs(&self) -> Option<AtomicKnobs> {
        self.atomic
    }

    /// Time between pings while the core client waits for a reply, if the scenario sets it.
    pub const fn ping_interval(&self) -> Option<Time> {
        self.ping_interval
    }

    /// The settings of a synchronous or asynchronous publisher.
    #[doc(hidden)]
    pub const fn plain_settings(&self) -> Option<plain::Settings> {
        self.plain
    }

    /// The earliest time from `from` on at which the open batch may have another message, or [`Time::NEVER`]. It
    /// copies the plan, so it is not for every message.
    #[doc(hidden)]
    pub fn next_offer(&self, from: Time) -> Time {
        match self.clone().step(from) {
            Step::Offer(_) => from,
            Step::Wait(until) => until,
            Step::End | Step::Done => Time::NEVER,
        }
    }

    /// Returns the next step at `now`. Each message is offered only once.
    #[inline(always)]
    pub fn step(&mut self, now: Time) -> Step {
        loop {
            if self.batches != 0 && self.batch >= self.batches {
                return Step::Done;
            }
            if self.state != State::Publishing
                && let Some(step) = self.step_after_failure(now)
            {
                return step;
            }
            if self.sequence >= self.messages {
                return Step::End;
            }
            if self.left == 0 {
                return self.exhausted();
            }
            let free = now + self.backoff();
            let due = *self.due.get_or_insert_with(|| self.arrivals.next(free));
            if due == Time::NEVER {
                return self.exhausted();
            }
            let end = self.end();
            // The end also applies to an open loop that is behind: its backlog is withheld.
            if due.max(now) < end {
                if due > now {
                    return Step::Wait(due);
                }
                self.due = None;
                let is_last = self.sequence + 1 == self.messages
                    || self.left == 1
                    || self.arrivals.are_over();
                let last = self.commit == Commit::Message && is_last;
                return Step::Offer(self.offer(due, last));
            }
            if let Some(step) = self.final_step(now, due, end) {
                return step;
            }
            self.leave();
        }
    }

    /// The backoff before the next message. Open loops ignore it, since arrivals already limit their
    /// retries.
    #[inline]
    fn backoff(&self) -> Time {
        if self.sequence > 0 || self.refusals < 2 {
            return Time::ZERO;
        }
        backoff(self.refusals - 2)
    }

    /// Returns `None` once the publisher continues. An open loop backs off too, and keeps its backlog: otherwise it
    /// would lose every message that is due during an election.
    #[cold]
    fn step_after_failure(&mut self, now: Time) -> Option<Step> {
        let until = match self.state {
            State::Publishing => now,
            State::Retrying(backoff) => now + backoff,
            State::BackingOff { until } => until,
            State::Stopped => return Some(Step::Done),
        };
        let until = until.min(self.stop);
        self.state = if until > now {
            State::BackingOff { until }
        } else {
            State::Publishing
        };
        (until > now).then_some(Step::Wait(until))
    }

    /// The step to take when the messages run out, at any point in a batch.
    const fn exhausted(&self) -> Step {
        if self.sequence == 0 {
            Step::Done
        } else {
            Step::End
        }
    }

    /// The stop time or the start of the next off period, whichever is earlier.
    #[inline]
    fn end(&self) -> Time {
        let leaves = self
            .duty_cycle
            .map_or(Time::NEVER, |duty_cycle| duty_cycle.leaves);
        self.stop.min(leaves)
    }

    /// Starts an off period. As at a stop, the backlog is withheld rather than sent later, and counts
    /// towards the message limit.
    fn leave(&mut self) {
        let Some(mut duty_cycle) = self.duty_cycle else {
            return;
        };
        let mut backlog = self.backlog();
        let overdue = if self.arrivals.is_open_loop() {
            backlog.pass(duty_cycle.leaves, u64::MAX).min(self.left)
        } else {
            0
        };
        backlog.leave(duty_cycle.leaves, duty_cycle.off);
        let (arrivals, due) = (backlog.arrivals, backlog.due);
        // A closed loop takes a new arrival when it resumes.
        self.due = due.filter(|_| arrivals.is_open_loop());
        self.arrivals = arrivals;
        self.unsent += overdue;
        self.left -= overdue;
        duty_cycle.next();
        self.duty_cycle = Some(duty_cycle);
    }

    fn backlog(&self) -> Backlog<'_> {
        Backlog {
            arrivals: self.arrivals.clone(),
            due: self.due,
            pauses: &self.pauses,
            messages: self.messages,
            sequence: self.sequence,
            next_pause: self.next_pause,
        }
    }

    /// Ends the open batch, whose messages were sent up to `sent`, and advances to the next.
    ///
    /// The load continues after a batch is rejected, ended by the server or timed out, since that is
    /// when it matters most. It stops if a retry cannot help: after a client error, an interrupt, or no
    /// responders to the first message, unless the group retries those.
    pub fn batch_over(&mut self, outcome: Outcome, sent: BatchSequence) {
        self.unsent += u64::from(self.sequence).saturating_sub(sent.0);
        self.refusals = if outcome == Outcome::Refused {
            self.refusals.saturating_add(1)
        } else {
            0
        };
        if outcome == Outcome::Interrupted {
            self.offered_until = Time::ZERO;
        }
        let is_unanswered = outcome == Outcome::NoResponders && self.sequence <= 1;
        self.state = match (outcome, self.retries) {
            (Outcome::Interrupted | Outcome::ClientError, _) => State::Stopped,
            _ if !is_unanswered => self.state,
            (_, Some(retries)) => State::Retrying(backoff(retries)),
            (_, None) => State::Stopped,
        };
        if let Some(retries) = &mut self.retries {
            *retries = u32::from(is_unanswered) * retries.saturating_add(1);
        }
        self.batch = self.batch.saturating_add(1);
        self.sequence = 0;
        self.next_pause = 0;
    }

    /// Counts messages that were due before both `until` and the stop time but never sent: the open-loop
    /// backlog, plus messages that a batch accepted and did not send. A closed loop has no backlog. Call
    /// this when no batch is open.
    ///
    /// For a publisher that has quit, the rest of its schedule counts too.
    pub fn withheld(&self, until: Time) -> u64 {
        let until = if self.state == State::Stopped {
            until.max(self.offered_until)
        } else {
            until
        };
        self.unsent + self.count_overdue(until.min(self.stop))
    }

    fn count_overdue(&self, until: Time) -> u64 {
        if !self.arrivals.is_open_loop() {
            return 0;
        }
        let left = self.left;
        let mut backlog = self.backlog();
        let mut duty_cycle = self.duty_cycle;
        let mut overdue = 0;
        while let Some(duty_cycle) = &mut duty_cycle
            && duty_cycle.leaves < until
            && overdue < left
        {
            overdue += backlog.pass(duty_cycle.leaves, left - overdue);
            backlog.leave(duty_cycle.leaves, duty_cycle.off);
            duty_cycle.next();
        }
        overdue + backlog.pass(until, left - overdue)
    }

    /// Stops the load at `now`. An open batch ends and no new one starts.
    pub fn stop_at(&mut self, now: Time) {
        self.stop = self.stop.min(now);
    }

    /// Returns the final steps before `end`. A message commit uses the oldest overdue message and never
    /// invents one. Returns `None` when no batch is open and an off period starts.
    #[inline]
    fn final_step(&mut self, now: Time, due: Time, end: Time) -> Option<Step> {
        if end > now {
            return Some(Step::Wait(end));
        }
        if self.sequence == 0 {
            return (end == self.stop).then_some(Step::Done);
        }
        if self.commit == Commit::Message && due < end {
            self.due = None;
            return Some(Step::Offer(self.offer(due, true)));
        }
        Some(Step::End)
    }

    #[inline(always)]
    fn offer(&mut self, intended: Time, last: bool) -> Planned {
        self.sequence += 1;
        self.left -= 1;
        let subject = self.choice.next();
        while let Some(pause) = self.pauses.get(self.next_pause)
            && pause.after <= self.sequence
        {
            self.arrivals.pause(intended, pause.span.0);
            self.next_pause += 1;
        }
        Planned {
            batch: self.batch,
            sequence: BatchSequence(u64::from(self.sequence)),
            bytes: self
                .arrivals
                .last_size()
                .unwrap_or_else(|| self.sizes.next()),
            subject,
            last,
            intended,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_scenario::{Config, RateChange, Spec};

    fn plan(group: &Publishers) -> Plan {
        Plan::new(
            group,
            Shared::of(group, &zipf_weights([group])),
            PublisherId(0),
            0,
            Seed(1),
        )
    }

    /// Runs the plan with a publisher that never blocks.
    fn run_plan(plan: &mut Plan) -> Vec<String> {
        let mut now = Time::ZERO;
        let mut log = Vec::new();
        loop {
            match plan.step(now) {
                Step::Wait(until) => now = until,
                Step::Offer(planned) => {
                    let last = if planned.last { " last" } else { "" };
                    log.push(format!(
                        "{}/{} @{} .{}{last}",
                        planned.batch, planned.sequence, planned.intended, planned.subject
                    ));
                    if planned.last {
                        plan.batch_over(Outcome::Committed, BatchSequence(u64::MAX));
                    }
                }
                Step::End => {
                    log.push("end".to_owned());
                    plan.batch_over(Outcome::Committed, BatchSequence(u64::MAX));
                }
                Step::Done => return log,
            }
        }
    }

    #[test]
    fn batches_are_sequential_and_subjects_rotate() {
        let group = Publishers {
            messages: 2,
            batches: 2,
            subjects: 3,
            start: Span(Time::from_secs(1)),
            ..Publishers::default()
        };
        let expected = [
            "0/1 @1.000000000s .0",
            "0/2 @1.000000000s .1",
            "end",
            "1/1 @1.000000000s .2",
            "1/2 @1.000000000s .0",
            "end",
        ];
        assert_eq!(run_plan(&mut plan(&group)), expected);
    }

    #[test]
    fn stop_ends_the_last_batch() {
        let group = Publishers {
            arrival: Arrival::Constant,
            rate_per_second: Some(1.0),
            messages: 2,
            batches: 0,
            stop: Some(Span(Time::from_millis(2_500))),
            commit: Commit::Message,
            ..Publishers::default()
        };
        let expected = [
            "0/1 @0.000000000s .0",
            "0/2 @1.000000000s .0 last",
            "1/1 @2.000000000s .0",
            "end",
        ];
        assert_eq!(run_plan(&mut plan(&group)), expected);
    }

    #[test]
    fn overdue_message_commits_at_stop() {
        let group = Publishers {
            arrival: Arrival::Constant,
            rate_per_second: Some(1.0),
            stop: Some(Span(Time::from_millis(2_500))),
            commit: Commit::Message,
            ..Publishers::default()
        };
        let mut plan = plan(&group);
        assert!(matches!(plan.step(Time::ZERO), Step::Offer(_)));
        let Step::Offer(planned) = plan.step(Time::from_secs(3)) else {
            panic!("the message of the first second is owed");
        };
        assert_eq!(planned.intended, Time::from_secs(1));
        assert!(planned.last);
    }

    #[test]
    fn pauses_repeat_in_each_batch() {
        let group = Publishers {
            messages: 3,
            batches: 2,
            pauses: vec![Pause {
                after: 2,
                span: Span(Time::from_secs(5)),
            }],
            ..Publishers::default()
        };
        let log = run_plan(&mut plan(&group));
        assert_eq!(log[1], "0/2 @0.000000000s .0");
        assert_eq!(log[2], "0/3 @5.000000000s .0");
        assert_eq!(log[6], "1/3 @10.000000000s .0");
    }

    #[test]
    fn early_stop_truncates_closed_loop() {
        let mut plan = plan(&Publishers::default());
        assert!(matches!(plan.step(Time::ZERO), Step::Offer(_)));
        plan.stop_at(Time::from_secs(1));
        assert_eq!(plan.step(Time::from_secs(1)), Step::End);
        plan.batch_over(Outcome::Committed, BatchSequence(u64::MAX));
        assert_eq!(plan.step(Time::from_secs(1)), Step::Done);
    }

    #[test]
    fn next_batch_opens_unless_failure_is_permanent() {
        let group = Publishers {
            batches: 2,
            ..Publishers::default()
        };
        let continues = |messages: u32, outcome| {
            let mut plan = plan(&group);
            for _ in 0..messages {
                assert!(matches!(plan.step(Time::ZERO), Step::Offer(_)));
            }
            plan.batch_over(outcome, BatchSequence(u64::from(messages)));
            match plan.step(Time::ZERO) {
                Step::Offer(planned) => {
                    assert_eq!((planned.batch, planned.sequence.0), (1, 1));
                    true
                }
                step => {
                    assert_eq!(step, Step::Done);
                    false
                }
            }
        };
        for outcome in [
            Outcome::Committed,
            Outcome::EndedByServer,
            Outcome::Refused,
            Outcome::TimedOut,
            Outcome::Abandoned,
        ] {
            assert!(
                continues(1, outcome) && continues(2, outcome),
                "{outcome:?}"
            );
        }
        for outcome in [Outcome::ClientError, Outcome::Interrupted] {
            assert!(
                !continues(1, outcome) && !continues(2, outcome),
                "{outcome:?}"
            );
        }
        assert!(!continues(1, Outcome::NoResponders));
        assert!(continues(2, Outcome::NoResponders));
    }

    #[test]
    fn retries_no_responders_with_backoff() {
        let attempts = |keys: &str, outcomes: &[Outcome]| {
            let text = format!(
                "format = 2\n[[publishers]]\narrival = 'constant'\nrate_per_second = 1000\n{keys}"
            );
            let scenario = tidegate_scenario::Spec::parse("s.toml", &text).unwrap();
            let (mut plan, _) = Plan::all(&scenario.config, Seed(1)).next().unwrap();
            let mut now = Time::ZERO;
            let attempts = outcomes.iter().map_while(|outcome| {
                loop {
                    match plan.step(now) {
                        Step::Wait(until) => now = until,
                        Step::Offer(_) => break,
                        Step::End | Step::Done => return None,
                    }
                }
                plan.batch_over(*outcome, BatchSequence(1));
                Some(now.as_nanos() / 1_000_000)
            });
            attempts.collect::<Vec<_>>()
        };
        let mut outcomes = [Outcome::NoResponders; 6];
        outcomes[3] = Outcome::Committed;
        for (keys, expected) in [
            ("stop = '10m'", &[0, 10, 30, 70, 70, 80][..]),
            ("stop = '50ms'\nretry_no_responders = true", &[0, 10, 30]),
            ("stop = '9m'", &[0]),
            ("stop = '10m'\nretry_no_responders = false", &[0]),
        ] {
            assert_eq!(attempts(keys, &outcomes), expected, "{keys}");
        }
    }

    #[test]
    fn rejected_closed_loop_backs_off() {
        let attempts = |arrival, rate_per_second, outcomes: &[Outcome]| {
            let group = Publishers {
                arrival,
                rate_per_second,
                batches: 0,
                ..Publishers::default()
            };
            let (mut plan, mut now) = (plan(&group), Time::ZERO);
            let outcomes = outcomes.iter().map(|outcome| {
                while let Step::Wait(until) = plan.step(now) {
                    now = until;
                }
                plan.batch_over(*outcome, BatchSequence(1));
                now.as_nanos() / 1_000_000
            });
            outcomes.collect::<Vec<_>>()
        };
        let (refused, over) = (Outcome::Refused, Outcome::Committed);
        // A single rejection may be transient.
        let closed = attempts(Arrival::Closed, None, &[refused; 12]);
        assert_eq!(
            closed,
            [0, 0, 10, 30, 70, 150, 310, 630, 1_270, 2_270, 3_270, 4_270]
        );
        let once = attempts(
            Arrival::Closed,
            None,
            &[refused, refused, over, refused, refused],
        );
        assert_eq!(once, [0, 0, 10, 10, 10]);
        // An open loop keeps its schedule.
        let open = attempts(Arrival::Constant, Some(1_000.0), &[refused; 5]);
        assert_eq!(open, [0, 1, 2, 3, 4]);
    }

    #[test]
    fn a_stop_withholds_the_backlog_of_an_open_loop() {
        let group = Publishers {
            arrival: Arrival::Constant,
            rate_per_second: Some(1_000.0),
            stop: Some(Span(Time::from_secs(1))),
            ..Publishers::default()
        };
        let mut plan = plan(&group);
        assert!(matches!(plan.step(Time::from_millis(900)), Step::Offer(_)));
        assert_eq!(plan.step(Time::from_millis(1_000)), Step::End);
        plan.batch_over(Outcome::Committed, BatchSequence(1));
        assert_eq!(plan.step(Time::from_millis(1_000)), Step::Done);
        assert_eq!(plan.withheld(Time::from_millis(500)), 499);
        assert_eq!(plan.withheld(Time::from_secs(9)), 999);
    }

    /// At any point, the withheld count equals what the plan would offer immediately.
    #[test]
    fn withheld_count_matches_schedule() {
        let pause = |after, milliseconds| Pause {
            after,
            span: Span(Time::from_millis(milliseconds)),
        };
        for (arrival, batches, pauses) in [
            (Arrival::Constant, 3, vec![]),
            (
                Arrival::Constant,
                0,
                vec![pause(2, 3), pause(5, 7), pause(5, 1)],
            ),
            (Arrival::Constant, 40, vec![pause(7, 11)]),
            (Arrival::Poisson, 0, vec![]),
            (Arrival::Poisson, 0, vec![pause(1, 3), pause(6, 2)]),
        ] {
            let group = Publishers {
                arrival,
                rate_per_second: Some(1_000.0),
                messages: 7,
                batches,
                stop: Some(Span(Time::from_millis(200))),
                commit: Commit::None,
                pauses,
                ..Publishers::default()
            };
            let mut plan = plan(&group);
            let handed_out = |log: Vec<String>| log.iter().filter(|line| *line != "end").count();
            let wanted = handed_out(run_plan(&mut plan.clone())) as u64;
            assert_eq!(plan.withheld(Time::NEVER), wanted);
            for left in (wanted.saturating_sub(15)..wanted).rev() {
                let mut now = Time::ZERO;
                loop {
                    match plan.step(now) {
                        Step::Wait(until) => now = until,
                        Step::End => plan.batch_over(Outcome::Abandoned, BatchSequence(7)),
                        Step::Offer(_) => break,
                        Step::Done => panic!("{left} are left"),
                    }
                }
                assert_eq!(plan.withheld(Time::NEVER), left, "{group:?}");
            }
        }
    }

    #[test]
    fn closed_loop_withholds_only_unsent_messages() {
        let mut plan = plan(&Publishers::default());
        assert!(matches!(plan.step(Time::ZERO), Step::Offer(_)));
        assert!(matches!(plan.step(Time::ZERO), Step::Offer(_)));
        plan.batch_over(Outcome::TimedOut, BatchSequence(1));
        assert_eq!(plan.withheld(Time::from_secs(1)), 1);
    }

    #[test]
    fn last_arrival_commits_the_batch() {
        let change = |seconds, per_second| RateChange {
            at: Span(Time::from_secs(seconds)),
            per_second,
            ramp: false,
        };
        let group = |commit| Publishers {
            arrival: Arrival::Constant,
            rates: vec![change(0, 1.0), change(3, 0.0)],
            batches: 0,
            commit,
            ..Publishers::default()
        };
        let log = run_plan(&mut plan(&group(Commit::Eob)));
        assert_eq!(log[2..], ["0/3 @2.000000000s .0", "end"]);
        let log = run_plan(&mut plan(&group(Commit::Message)));
        assert_eq!(log[2..], ["0/3 @2.000000000s .0 last"]);
        assert_eq!(plan(&group(Commit::Eob)).withheld(Time::NEVER), 3);
    }

    fn intermittent(arrival: Arrival) -> Publishers {
        Publishers {
            arrival,
            rate_per_second: (arrival != Arrival::Closed).then_some(2.0),
            batches: 0,
            start: Span(Time::from_secs(1)),
            on_for: Some(Span(Time::from_secs(2))),
            off_for: Some(Span(Time::from_secs(10))),
            stop: Some(Span(Time::from_secs(14))),
            ..Publishers::default()
        }
    }

    #[test]
    fn departure_ends_batch_and_rejoin_opens_next() {
        let expected = [
            "0/1 @1.000000000s .0",
            "0/2 @1.500000000s .0",
            "0/3 @2.000000000s .0",
            "0/4 @2.500000000s .0",
            "end",
            "1/1 @13.000000000s .0",
            "1/2 @13.500000000s .0",
            "end",
        ];
        assert_eq!(
            run_plan(&mut plan(&intermittent(Arrival::Constant))),
            expected
        );
    }

    #[test]
    fn closed_loop_leaves_and_rejoins() {
        let mut plan = plan(&intermittent(Arrival::Closed));
        let second = Time::from_secs;
        assert_eq!(plan.step(Time::ZERO), Step::Wait(second(1)));
        assert!(matches!(plan.step(second(1)), Step::Offer(_)));
        assert!(matches!(plan.step(second(2)), Step::Offer(_)));
        assert_eq!(plan.step(second(3)), Step::End);
        plan.batch_over(Outcome::Committed, BatchSequence(2));
        assert_eq!(plan.step(second(3)), Step::Wait(second(13)));
        assert!(matches!(plan.step(second(13)), Step::Offer(_)));
        assert_eq!(plan.step(second(14)), Step::End);
        plan.batch_over(Outcome::Committed, BatchSequence(1));
        assert_eq!(plan.step(second(14)), Step::Done);
        assert_eq!(plan.withheld(Time::NEVER), 0);
    }

    /// A closed-loop pause keeps running during an off period; an open-loop schedule is suspended.
    #[test]
    fn absence_does_not_shorten_pause() {
        for (arrival, next) in [(Arrival::Closed, 36), (Arrival::Constant, 46)] {
            let group = Publishers {
                pauses: vec![Pause {
                    after: 1,
                    span: Span(Time::from_secs(35)),
                }],
                rate_per_second: (arrival != Arrival::Closed).then_some(1e6),
                on_for: Some(Span(Time::from_secs(20))),
                stop: None,
                ..intermittent(arrival)
            };
            let mut plan = plan(&group);
            let mut now = Time::from_secs(1);
            assert!(matches!(plan.step(now), Step::Offer(_)));
            assert_eq!(plan.step(now), Step::Wait(Time::from_secs(21)));
            now = Time::from_secs(21);
            assert_eq!(plan.step(now), Step::End);
            plan.batch_over(Outcome::Committed, BatchSequence(1));
            let Step::Wait(until) = plan.step(now) else {
                panic!("{arrival:?} rests");
            };
            let until = until.as_secs_f64();
            assert!((until - f64::from(next)).abs() < 0.001, "{until}");
        }
    }

    /// The backlog at the start of an off period is withheld and never sent.
    #[test]
    fn departure_withholds_backlog() {
        for arrival in [Arrival::Constant, Arrival::Poisson] {
            let group = intermittent(arrival);
            let wanted = plan(&group).withheld(Time::NEVER);
            let steps = run_plan(&mut plan(&group));
            let sent = steps.iter().filter(|line| *line != "end").count() as u64;
            assert_eq!(wanted, sent, "{arrival:?}");
            let mut slow = plan(&group);
            let Step::Wait(first) = slow.step(Time::ZERO) else {
                panic!("{arrival:?} begins later");
            };
            assert!(matches!(slow.step(first), Step::Offer(_)));
            assert_eq!(slow.step(Time::from_secs(3)), Step::End);
            slow.batch_over(Outcome::Committed, BatchSequence(1));
            let Step::Wait(back) = slow.step(Time::from_secs(3)) else {
                panic!("{arrival:?} is away");
            };
            assert!(back >= Time::from_secs(13));
            assert_eq!(slow.withheld(Time::NEVER), wanted - 1, "{arrival:?}");
        }
    }

    /// This also holds if arrivals exceed the message limit.
    #[test]
    fn backlog_does_not_survive_departure() {
        let group = Publishers {
            messages: 2,
            batches: 1,
            on_for: Some(Span(Time::from_secs(9))),
            ..intermittent(Arrival::Constant)
        };
        let mut plan = plan(&group);
        assert_eq!(plan.step(Time::from_secs(10)), Step::Done);
        assert_eq!(plan.withheld(Time::NEVER), 2);
    }

    /// Runs the plan at one message per second and returns the number sent.
    fn run_slowly(plan: &mut Plan) -> u64 {
        let (mut now, mut sent) = (Time::ZERO, 0);
        loop {
            let last = match plan.step(now) {
                Step::Wait(until) => {
                    now = until;
                    continue;
                }
                Step::Offer(planned) => {
                    sent += 1;
                    now += Time::from_secs(1);
                    planned.last
                }
                Step::End => true,
                Step::Done => return sent,
            };
            if last {
                plan.batch_over(Outcome::Committed, BatchSequence(u64::MAX));
            }
        }
    }

    /// Sent plus withheld equals the message limit, for any number of off periods.
    #[test]
    fn withheld_messages_count_towards_total() {
        for (messages, batches) in [(4, 1), (4, 3), (5, 2), (1, 9), (2, 8)] {
            for commit in [Commit::Eob, Commit::Message, Commit::None] {
                let group = Publishers {
                    messages,
                    batches,
                    commit,
                    off_for: Some(Span(Time::from_secs(3))),
                    stop: Some(Span(Time::from_secs(3_600))),
                    ..intermittent(Arrival::Constant)
                };
                let mut plan = plan(&group);
                let sent = run_slowly(&mut plan);
                let of_the_file = u64::from(messages * batches);
                assert!(sent < of_the_file, "{group:?}");
                assert_eq!(sent + plan.withheld(Time::NEVER), of_the_file, "{group:?}");
            }
        }
    }

    /// If withheld messages shorten the final batch, its last message still commits.
    #[test]
    fn last_message_commits_partial_batch() {
        let group = Publishers {
            messages: 5,
            batches: 2,
            commit: Commit::Message,
            on_for: Some(Span(Time::from_secs(4))),
            stop: None,
            ..intermittent(Arrival::Constant)
        };
        let mut plan = plan(&group);
        assert!(matches!(plan.step(Time::from_secs(1)), Step::Offer(_)));
        plan.batch_over(Outcome::Abandoned, BatchSequence(1));
        // Seven of the other nine have arrived.
        assert_eq!(
            plan.step(Time::from_secs(5)),
            Step::Wait(Time::from_secs(15))
        );
        let lasts = [16, 16].map(|second| match plan.step(Time::from_secs(second)) {
            Step::Offer(planned) => planned.last,
            step => panic!("{step:?}"),
        });
        assert_eq!(lasts, [false, true]);
        plan.batch_over(Outcome::Committed, BatchSequence(2));
        assert_eq!(plan.step(Time::from_secs(16)), Step::Done);
        assert_eq!(plan.withheld(Time::NEVER), 7);
    }

    #[test]
    fn staggers_stops_within_group() {
        let group = Publishers {
            count: 3,
            stop: Some(Span(Time::from_secs(5))),
            stop_stagger: Span(Time::from_secs(2)),
            ..Publishers::default()
        };
        for index in 0..3 {
            let shared = Shared::of(&group, &zipf_weights([&group]));
            let mut plan = Plan::new(&group, shared, PublisherId(index), index, Seed(1));
            let stop = Time::from_secs(5 + 2 * u64::from(index));
            assert!(matches!(
                plan.step(Time::from_nanos(stop.as_nanos() - 1)),
                Step::Offer(_)
            ));
            assert_eq!(plan.step(stop), Step::End);
        }
    }

    #[test]
    fn spread_publishers_take_turns() {
        let text =
            "[[publishers]]\ncount = 4\narrival = 'constant'\nrate_per_second = 10\nspread = true";
        let scenario = Spec::parse("s.toml", text).unwrap();
        let first: Vec<_> = Plan::all(&scenario.config, Seed(1))
            .skip(1)
            .map(|(mut plan, _)| plan.step(Time::ZERO))
            .collect();
        assert_eq!(
            first,
            [25, 50, 75].map(|ms| Step::Wait(Time::from_millis(ms)))
        );
    }

    #[test]
    fn numbers_publishers_across_groups() {
        let text =
            "format = 1\nabout = \"x\"\n[[publishers]]\ncount = 2\n[[publishers]]\nname = \"b\"\n";
        let config: Config = toml::from_str(text).unwrap();
        let found: Vec<_> = Plan::all(&config, Seed(1))
            .map(|(plan, group)| (plan.publisher().0, group.name.as_str()))
            .collect();
        assert_eq!(found, [(0, "publishers"), (1, "publishers"), (2, "b")]);
    }

    #[test]
    fn the_largest_declared_counts_are_never_iterated() {
        let mut plan = plan(&Publishers {
            arrival: Arrival::Constant,
            rate_per_second: Some(1e7),
            messages: u32::MAX,
            batches: u32::MAX,
            stop: Some(Span(Time::from_secs(86_400))),
            ..Publishers::default()
        });
        assert_eq!(plan.step(Time::from_secs(86_400)), Step::Done);
        assert_eq!(plan.withheld(Time::NEVER), 864_000_000_000);
    }

    #[test]
    fn replayed_sizes_stay_aligned_when_messages_are_withheld() {
        let format = tidegate_scenario::Timestamps::File(String::new()).read();
        let rows = b"time,size\n0s,10\n1s,20\n3s,30\n";
        let mut plan = plan(&Publishers {
            arrival: Arrival::Replay,
            moments: Some(tidegate_scenario::Moments::parse(rows, &format).unwrap()),
            on_for: Some(Span(Time::from_secs(2))),
            off_for: Some(Span(Time::from_secs(1))),
            batches: 0,
            ..Publishers::default()
        });
        let step = plan.step(Time::from_secs(4));
        assert!(
            matches!(step, Step::Offer(Planned { bytes: 30, .. })),
            "{step:?}"
        );
    }
}
