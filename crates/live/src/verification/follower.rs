//! Reads a run's streams and passes their messages to the [`Ledger`].
//!
//! A soak test follows its streams while it runs, before their limits remove the messages. Any other run makes only the
//! last read. At most a few thousand messages are in memory.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use super::consumed::ConsumedLog;
use super::history::{BatchHistory, History};
use super::ledger::Ledger;
use super::missing::LossRules;
use super::reading::{Reading, Stored};
use super::removal::{Read, Removals};
use super::replacement::{Effect, PublishedLoad};
use super::subjects::{SubjectTally, Subjects};
use super::verifier::{Origin, UntaggedPublishers, Verifier, until_quiet};
use super::verify::{Finding, Verification};
use crate::error::LiveError;
use crate::generator::clock::Clock;
use crate::streams::inbox::Inbox;
use crate::streams::target::TargetStream;
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::load::{Identity, PayloadContent};
use tidegate_model::event::{BatchNumber, Event};
use tidegate_model::nats::{BatchSequence, StreamSequence};
use tidegate_scenario::{AckPolicy, Warning};

const READ_INTERVAL: Duration = Duration::from_millis(500);
/// How long the last read waits for a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(20);
/// Reading more messages than this one by one is slow enough to mention.
const MANY_SINGLE_GETS: u64 = 10_000;
/// A large log of consumed messages is matched in steps of about a millisecond, at up to 2 million messages a second.
const RELIEF_INTERVAL: Duration = Duration::from_millis(10);
const RELIEF_MESSAGES: usize = 20_000;
/// Bounds the memory for sequences that may be on their way to a consumer, at about 16 MiB.
const MAX_IN_FLIGHT: usize = 1 << 20;
const CALL: &str = "reading the stream";

/// When a run reads its streams.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Schedule {
    /// After the load. Batches are named by their number in the run.
    Afterwards,
    /// During the load as well. Batches are named by their index among those of their publisher.
    Throughout,
    /// Only to recognise other clients' messages, so a soak test need not keep its batches.
    Never,
}

/// Follows the streams of one run.
pub(crate) struct Follower<'a> {
    verifier: &'a Verifier<'a>,
    shorts: &'a UntaggedPublishers,
    rules: &'a LossRules,
    schedule: Schedule,
    clock: Clock,
    seed: Seed,
    subjects: Subjects,
    consumed: Option<Arc<ConsumedLog>>,
    state: RefCell<State<'a>>,
}

struct State<'a> {
    ledger: Ledger<'a>,
    positions: Vec<Position>,
    removals: Vec<Removals<'a>>,
    /// The messages of the ended batches, by publisher.
    published: BTreeMap<u32, u64>,
    /// The skipped sequences, with their stream, that a consumer without acks may yet receive.
    in_flight: BTreeSet<(usize, u64)>,
    /// How many of those it did.
    delivered_late: u64,
    has_lost_shards: bool,
    /// When the latest successful read started. No unread message is older.
    read_from: Time,
    /// The latest read found messages of this run.
    has_found_own: bool,
    failures: Failures,
    subjects: SubjectTally,
}

/// The reads that failed during the run.
#[derive(Default)]
struct Failures {
    count: u64,
    latest: Option<LiveError>,
    /// No read has succeeded since the latest.
    is_ongoing: bool,
    /// The messages that expired before a read succeeded again.
    expired: u64,
}

/// How far one stream has been read, and what the run has sent to it.
#[derive(Default)]
struct Position {
    sequence: u64,
    /// The start of that message's payload, which identifies it. It changes if the stream loses its tail and reuses
    /// the sequence.
    identity: Option<[u8; 16]>,
    /// The last sequence that the leader reported.
    last_reported: u64,
    /// The first sequence that was read and later held another message.
    rewound_at: Option<u64>,
    /// The inclusive ranges of skipped sequences whose cause has yet to be determined.
    unexplained: Vec<(u64, u64)>,
    /// The least and the most that ended batches have stored.
    guaranteed: u64,
    most_sent: u64,
}

impl<'a> Follower<'a> {
    pub(crate) fn new(
        verifier: &'a Verifier<'a>,
        shorts: &'a UntaggedPublishers,
        rules: &'a LossRules,
        schedule: Schedule,
        clock: Clock,
        seed: Seed,
        consumed: Option<Arc<ConsumedLog>>,
    ) -> Self {
        let streams = verifier.target.streams();
        let positions = streams.iter().map(|stream| Position {
            sequence: stream.last_sequence,
            last_reported: stream.last_sequence,
            ..Position::default()
        });
        let max_payload = verifier.target.connection().max_payload as u64;
        let removals = streams
            .iter()
            .map(|stream| Removals::new(verifier.config, stream, max_payload));
        let state = State {
            ledger: Ledger::new(rules, streams.len()),
            positions: positions.collect(),
            removals: removals.collect(),
            published: BTreeMap::new(),
            in_flight: BTreeSet::new(),
            delivered_late: 0,
            has_lost_shards: false,
            read_from: Time::ZERO,
            has_found_own: false,
            failures: Failures::default(),
            subjects: SubjectTally::default(),
        };
        Self {
            verifier,
            shorts,
            rules,
            schedule,
            clock,
            seed,
            subjects: verifier.subjects(),
            consumed,
            state: RefCell::new(state),
        }
    }

    /// Takes over batches that have ended.
    pub(crate) fn add(&self, batches: Vec<BatchHistory>) {
        let (state, now) = (&mut *self.state.borrow_mut(), self.clock.now());
        for batch in batches {
            let stream = batch.publisher.0 as usize % state.positions.len();
            state.positions[stream].guaranteed += batch.guaranteed(self.rules);
            state.positions[stream].most_sent += batch.most_sent();
            *state.published.entry(batch.publisher.0).or_default() += batch.published.0;
            let number = match self.schedule {
                Schedule::Afterwards => state.ledger.added() as u32,
                Schedule::Throughout | Schedule::Never => batch.index,
            };
            state.ledger.add(batch, BatchNumber(number), now);
        }
        if self.schedule == Schedule::Never {
            state.ledger.forget_ended();
        }
    }

    /// Takes over the remaining batches, once the publishers have stopped.
    pub(crate) fn add_rest(&self, history: History) {
        self.state.borrow_mut().has_lost_shards |= history.has_lost_shards;
        self.add(history.into_batches());
    }

    /// Keeps up with the streams, if that is the schedule. This is cancel safe.
    pub(crate) async fn follow(&self) -> Infallible {
        if self.schedule != Schedule::Throughout {
            return std::future::pending().await;
        }
        let mut inbox = None;
        loop {
            tokio::time::sleep(READ_INTERVAL).await;
            // A method that fails during one election must be available again afterwards.
            let mut readings = self.readings();
            let read = self.read_on(&mut readings, &mut inbox, &|_| {}).await;
            let state = &mut *self.state.borrow_mut();
            match read {
                Ok(_) => state.ledger.settle(state.read_from, self.probed_so_far()),
                // Reads fail during faults. The next one continues from the same position.
                Err(error) => state.failures.add(error),
            }
        }
    }

    /// Dates the messages of streams that expire them, in a run that reads only afterwards. This is cancel safe.
    pub(crate) async fn sample_growth(&self) -> Infallible {
        if self.schedule != Schedule::Afterwards {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(READ_INTERVAL).await;
            for index in 0..self.verifier.target.streams().len() {
                let is_due = self.state.borrow().removals[index].needs_sample(self.clock.now());
                if is_due {
                    // Requests fail during faults. A later sample then dates the messages, less precisely.
                    let _ = self.observe(index).await;
                }
            }
        }
    }

    /// Keeps the log of consumed messages from filling up in a run that reads only afterwards. This is cancel safe.
    pub(crate) async fn relieve_consumed_log(&self) -> Infallible {
        let (Some(log), Schedule::Afterwards) = (&self.consumed, self.schedule) else {
            return std::future::pending().await;
        };
        loop {
            tokio::time::sleep(RELIEF_INTERVAL).await;
            for stream in 0..self.verifier.target.streams().len() {
                if let Some(last) = log.surplus(stream, RELIEF_MESSAGES) {
                    self.advance(&mut self.state.borrow_mut(), stream, last);
                }
            }
        }
    }

    /// The verification so far, if the streams are being followed.
    pub(crate) fn interim(&self) -> Option<Verification> {
        if self.schedule != Schedule::Throughout {
            return None;
        }
        let state = &mut *self.state.borrow_mut();
        let mut verification = state.ledger.interim(self.probed_so_far());
        self.add_reading_problems(state, &mut verification);
        Some(verification)
    }

    /// Reads the rest and judges every batch. `probed` is the number of messages that probes stored, if known.
    /// After the load, it emits an event for each identified message.
    ///
    /// # Errors
    /// Fails if a stream cannot be read.
    pub(crate) async fn finish(
        &self,
        probed: Option<u64>,
        emit: &dyn Fn(Event),
    ) -> Result<Verification, LiveError> {
        let (target, mut inbox) = (self.verifier.target, None);
        let waiting = Clock::start();
        let (is_stable, readings) = loop {
            let mut readings = self.readings();
            match until_quiet(async || self.read_on(&mut readings, &mut inbox, emit).await).await {
                Err(error) if error == no_leader() && !waiting.is_past(ELECTION_TIMEOUT) => {
                    tokio::time::sleep(READ_INTERVAL).await;
                }
                read => break (read?, readings),
            }
        };
        let state = &mut *self.state.borrow_mut();
        for position in &mut state.positions {
            if position.last_reported < position.sequence {
                position.rewound_at.get_or_insert(position.sequence);
            }
        }
        let empty = Ledger::new(self.rules, readings.len());
        let ledger = std::mem::replace(&mut state.ledger, empty);
        let mut verification = ledger.finish(probed, state.has_lost_shards);
        self.add_reading_problems(state, &mut verification);
        self.add_excess_removals(state, probed, &mut verification);
        if self.may_overtake() {
            self.match_late_deliveries(state);
            report_unconsumed(
                verification.expired.saturating_sub(state.delivered_late),
                &mut verification,
            );
        }
        if !is_stable && state.has_found_own {
            let message = "the run's messages were still being stored when the read-back ended";
            verification.warn(Warning::NOT_VERIFIED, message.to_owned());
        }
        let found = &mut verification.read_back;
        // Other clients may be writing to an existing stream.
        found.complete = is_stable && (target.created() || found.foreign == 0);
        if found.foreign > 0 {
            // Short messages of a lost worker look like foreign ones.
            target.keep(!state.has_lost_shards || self.rules.buckets.is_empty());
        }
        if verification.expired > 0 && !target.created() {
            let note = "removed messages cannot be identified, so those of other clients could hide a loss";
            found.notes.push(note.to_owned());
        }
        let mut readings = target.streams().iter().zip(&readings);
        if let Some((stream, reading)) = readings.find(|(_, it)| it.single_gets > MANY_SINGLE_GETS)
        {
            let why = reading.failure.as_deref();
            found.notes.push(format!(
                "stream {} was read back one message at a time: {}",
                stream.name,
                why.unwrap_or("direct gets were not available")
            ));
        }
        Ok(verification)
    }

    /// Looks for other clients' messages in the streams that the run created, in place of [`Follower::finish`].
    ///
    /// The streams' sequences settle this if every message was acknowledged. Otherwise a foreign message may have taken
    /// the place of a lost one, so the streams are read if there is a function to announce that.
    pub(crate) async fn check_ownership(&self, probed: Option<u64>, announce: Option<fn(&str)>) {
        let target = self.verifier.target;
        let mut is_settled = true;
        let streams = target.streams().iter().enumerate();
        for (index, stream) in streams.filter(|(_, stream)| stream.created) {
            let reported = match target.state_of(stream).await {
                Ok(reported) => reported,
                Err(_) if announce.is_some() => return target.keep(false),
                // The run has already failed. Deletion fails too, and reports the remaining streams.
                Err(_) => return,
            };
            let state = self.state.borrow();
            let position = &state.positions[index];
            // Probes use the first stream.
            let probed = if index == 0 { probed } else { Some(0) };
            let least = position.guaranteed + probed.unwrap_or(0);
            let most = probed.map_or(u64::MAX, |probed| position.most_sent + probed);
            if reported["messages"].as_u64() > Some(most) && !state.has_lost_shards {
                return target.keep(true);
            }
            let last = reported["last_seq"].as_u64().unwrap_or(0);
            let added = last.saturating_sub(stream.last_sequence);
            is_settled &= added == least || reported["messages"] == 0;
        }
        if !is_settled && let Some(announce) = announce {
            announce("checking the stream for other clients' messages before deleting it");
            if self.finish(probed, &|_| {}).await.is_err() {
                target.keep(false);
            }
        }
    }

    /// Probes report how many messages they stored only when they finish.
    fn probed_so_far(&self) -> Option<u64> {
        self.verifier.config.probes.is_empty().then_some(0)
    }

    fn readings(&self) -> Vec<Reading<'a>> {
        let Verifier {
            target, temporary, ..
        } = *self.verifier;
        let readings = target.streams().iter().map(|stream| {
            let reading = Reading::new(target, stream, temporary);
            if self.schedule == Schedule::Throughout {
                reading.preferring_direct_gets()
            } else {
                reading
            }
        });
        readings.collect()
    }

    /// Reads to the current end of every stream, and returns whether any had grown.
    async fn read_on(
        &self,
        readings: &mut [Reading<'a>],
        inbox: &mut Option<Inbox>,
        emit: &dyn Fn(Event),
    ) -> Result<bool, LiveError> {
        let (started, mut has_grown) = (self.clock.now(), false);
        self.state.borrow_mut().has_found_own = false;
        for (index, reading) in readings.iter_mut().enumerate() {
            let reported = self.observe(index).await?;
            let [first, last] =
                ["first_seq", "last_seq"].map(|key| reported[key].as_u64().unwrap_or(0));
            let next = self.state.borrow_mut().positions[index].next_to_read(last);
            if let Some(next) = next {
                has_grown = true;
                let mut take = |message: &Stored<'_>| {
                    if let Some(event) = self.take(index, message) {
                        emit(event);
                    }
                };
                reading
                    .range(first.max(next), last, inbox, &mut take)
                    .await?;
                self.advance(&mut self.state.borrow_mut(), index, last);
            }
            self.explain_skips(index, &reported).await?;
        }
        let state = &mut *self.state.borrow_mut();
        self.match_late_deliveries(state);
        (state.read_from, state.failures.is_ongoing) = (started, false);
        Ok(has_grown)
    }

    /// Decides whether the sequences that a stream has skipped expired or were purged. `before` is its state before
    /// the read.
    async fn explain_skips(&self, index: usize, before: &Value) -> Result<(), LiveError> {
        if self.state.borrow().positions[index].unexplained.is_empty() {
            return Ok(());
        }
        let after = self.observe(index).await?;
        let (state, now) = (&mut *self.state.borrow_mut(), self.clock.now());
        let ranges = std::mem::take(&mut state.positions[index].unexplained);
        let purged = state.removals[index].explain(&Read {
            skipped: &ranges,
            before,
            after: &after,
            now,
            age: now.since(state.read_from),
        });
        state.ledger.mark_purged(purged);
        if self.may_overtake() {
            let room = MAX_IN_FLIGHT - state.in_flight.len();
            let sequences = ranges.iter().flat_map(|(first, last)| *first..=*last);
            state
                .in_flight
                .extend(sequences.take(room).map(|sequence| (index, sequence)));
        }
        if state.failures.is_ongoing {
            let skipped: u64 = ranges.iter().map(|(first, last)| last - first + 1).sum();
            state.failures.expired += skipped - purged;
        }
        Ok(())
    }

    /// Requests the state of a stream, and keeps it as evidence on removals.
    async fn observe(&self, index: usize) -> Result<Value, LiveError> {
        let at = self.clock.now();
        let reported = self
            .leader_state(&self.verifier.target.streams()[index])
            .await?;
        self.state.borrow_mut().removals[index].observe(at, &reported);
        Ok(reported)
    }

    /// A stream without a leader may be described by a replica that lags.
    async fn leader_state(&self, stream: &TargetStream) -> Result<Value, LiveError> {
        let subject = format!("STREAM.INFO.{}", stream.name);
        let connection = self.verifier.target.connection();
        match connection.call(CALL, &subject, &json!({})).await {
            Err(error) if error.is_stream_not_found() && stream.config["storage"] == "memory" => {
                Ok(Value::Null)
            }
            Ok(info) if stream.leader.is_some() && info["cluster"]["leader"].is_null() => {
                Err(no_leader())
            }
            info => Ok(info?["state"].take()),
        }
    }

    /// Records a message, and returns its event if its batch has a number in the run.
    #[inline]
    fn take(&self, stream: usize, message: &Stored<'_>) -> Option<Event> {
        let state = &mut *self.state.borrow_mut();
        let position = &mut state.positions[stream];
        let identity = message.payload.first_chunk().copied();
        if message.sequence <= position.sequence {
            if position.identity.is_some() && position.identity != identity {
                position.rewound_at.get_or_insert(message.sequence);
            }
            return None;
        }
        self.advance(state, stream, message.sequence - 1);
        let position = &mut state.positions[stream];
        (position.sequence, position.identity) = (message.sequence, identity);
        let origin = self.verifier.origin(message, self.shorts);
        let origin = origin.check_subject(&self.subjects, message.subject);
        let (batch, identity) = self.record(state, stream, origin)?;
        (self.schedule == Schedule::Afterwards).then(|| Event::Stored {
            batch,
            bytes: u32::try_from(message.payload.len()).unwrap_or(u32::MAX),
            digest: PayloadContent::carried_digest(message.payload),
            sequence: BatchSequence(u64::from(identity.sequence)),
            stream_sequence: StreamSequence(message.sequence),
        })
    }

    /// Records the message at a stream's position, and returns its batch if that has a number in the run.
    #[inline]
    fn record(
        &self,
        state: &mut State<'_>,
        stream: usize,
        origin: Origin,
    ) -> Option<(BatchNumber, Identity)> {
        let identity = match origin {
            Origin::Batch(identity) => {
                state.subjects.add_right();
                identity
            }
            Origin::WrongSubject(identity) => {
                let name = &self.verifier.target.streams()[stream].name;
                let sequence = state.positions[stream].sequence;
                state.subjects.add_wrong(identity, name, sequence);
                identity
            }
            Origin::Short(bucket) => {
                state.has_found_own = true;
                state.ledger.take_short(bucket);
                return None;
            }
            Origin::Probe => {
                state.ledger.take_probe();
                return None;
            }
            Origin::Foreign => {
                state.ledger.take_foreign();
                self.verifier.target.keep(true);
                return None;
            }
        };
        state.has_found_own = true;
        let removals = &mut state.removals[stream];
        let is_rollup = removals
            .headers
            .effects(identity.publisher, identity.sequence)
            .any(|effect| effect == Effect::RollsUpStream);
        if is_rollup {
            removals.roll_up();
            state.positions[stream].unexplained.clear();
        }
        Some((state.ledger.take(stream, identity)?, identity))
    }

    /// Records that a stream holds no unread message up to `last`. The run's consumers may have removed some.
    #[inline]
    fn advance(&self, state: &mut State<'_>, stream: usize, last: u64) {
        if let Some(log) = &self.consumed {
            for (sequence, origin) in log.take_through(stream, last) {
                // Otherwise it was read from the stream before its ack.
                if sequence > state.positions[stream].sequence {
                    state.skip_to(stream, sequence - 1);
                    let position = &mut state.positions[stream];
                    (position.sequence, position.identity) = (sequence, None);
                    self.record(state, stream, origin);
                }
            }
        }
        state.skip_to(stream, last);
    }

    /// Without acks, a soak test's reader can find a message gone that is still on its way to a consumer.
    fn may_overtake(&self) -> bool {
        let mut groups = self.verifier.config.consumers.iter();
        self.consumed.is_some()
            && self.schedule == Schedule::Throughout
            && groups.any(|group| group.ack_policy == AckPolicy::None)
    }

    /// Counts the skipped sequences that the run's consumers have received since.
    fn match_late_deliveries(&self, state: &mut State<'_>) {
        let Some(log) = &self.consumed else { return };
        for stream in 0..state.positions.len() {
            for sequence in log.take_late(stream) {
                state.delivered_late += u64::from(state.in_flight.remove(&(stream, sequence)));
            }
        }
    }

    /// Reports a stream that lost more messages than the run's later messages and headers can have removed.
    fn add_excess_removals(
        &self,
        state: &State<'_>,
        probed: Option<u64>,
        verification: &mut Verification,
    ) {
        let load = PublishedLoad {
            config: self.verifier.config,
            seed: self.seed,
            published: &state.published,
        };
        let streams = self.verifier.target.streams().iter().zip(&state.removals);
        let excess = streams.enumerate().find_map(|(index, (stream, removals))| {
            removals.excess(self.clock.now(), || {
                let mut allowance = load.allowance(index, stream);
                // Probes use the first stream, and remove their own messages.
                if index == 0 {
                    allowance.replaced += probed.unwrap_or(0);
                }
                allowance
            })
        });
        if let Some(message) = excess {
            report_doubt(message, verification);
        }
    }

    /// Reports streams that lost their tail, reads that failed, and messages that a soak test did not read in time.
    fn add_reading_problems(&self, state: &State<'_>, verification: &mut Verification) {
        for (stream, position) in self.verifier.target.streams().iter().zip(&state.positions) {
            if let Some(sequence) = position.rewound_at {
                verification.read_back.find(Finding::of_all(format!(
                    "stream {} lost messages after they were read: sequence {sequence} is gone or holds another \
                     message, so the batches that other findings name may not be those that lost them",
                    stream.name
                )));
            }
        }
        state.failures.report(verification);
        state.subjects.report(verification);
        if self.consumed.is_some() && !self.may_overtake() {
            report_unconsumed(verification.expired, verification);
        }
        if let Some(message) = state.removals.iter().find_map(Removals::unverified) {
            report_doubt(message, verification);
        }
        if self.schedule == Schedule::Throughout && verification.expired > 0 {
            let message = format!(
                "{} messages expired before they were read, so they were only counted; raise the stream's limits",
                verification.expired
            );
            verification.warn(Warning::EXPIRED_UNREAD, message);
        }
    }
}

impl State<'_> {
    /// Records that a stream holds no unread message up to `sequence`.
    #[inline]
    fn skip_to(&mut self, stream: usize, sequence: u64) {
        let position = &mut self.positions[stream];
        if sequence > position.sequence {
            let skipped = sequence - position.sequence;
            position.unexplained.push((position.sequence + 1, sequence));
            (position.sequence, position.identity) = (sequence, None);
            self.ledger.skip(stream, skipped);
        }
    }
}

impl Position {
    /// Records the stream's `last` sequence, and returns where to continue if it has grown. The latest message is read
    /// again, to see that it is still the same.
    fn next_to_read(&mut self, last: u64) -> Option<u64> {
        self.last_reported = last;
        (last > self.sequence).then(|| self.sequence + u64::from(self.identity.is_none()))
    }
}

impl Failures {
    fn add(&mut self, error: LiveError) {
        self.count += 1;
        self.latest = Some(error);
        self.is_ongoing = true;
    }

    /// A failed read is harmless only if a later one found all that it missed.
    fn report(&self, verification: &mut Verification) {
        let Some(latest) = &self.latest else {
            return;
        };
        let failed = format!("{} reads of the stream failed", self.count);
        let expired = self.expired.min(verification.expired);
        if self.is_ongoing {
            let message = format!("{failed}, and none has succeeded since: {latest}");
            verification.warn(Warning::NOT_VERIFIED, message);
        } else if expired > 0 {
            let message = format!("{failed}, and {expired} messages expired meanwhile: {latest}");
            verification.warn(Warning::NOT_VERIFIED, message);
        } else {
            let note = format!("{failed}, and later ones made up for them: {latest}");
            verification.read_back.notes.push(note);
        }
    }
}

/// Reports messages that neither the run's consumers nor a read saw. A loss and a duplicate among them would cancel.
fn report_unconsumed(messages: u64, verification: &mut Verification) {
    if messages > 0 {
        let message = format!(
            "{messages} messages left the stream without being identified by the run's consumers; let them receive \
             every subject, or raise the stream's limits"
        );
        report_doubt(message, verification);
    }
}

/// Reports removals that may not be expiry, unless none of the run's messages is among them.
fn report_doubt(message: String, verification: &mut Verification) {
    if verification.expired > 0 {
        verification.read_back.loss_is_known = false;
        verification.warn(Warning::NOT_VERIFIED, message);
    }
}

fn no_leader() -> LiveError {
    LiveError::system(CALL, "it has no leader")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verification::verify::ReadBack;

    #[test]
    fn failed_reads_count_unless_made_up_for() {
        for (is_ongoing, expired, is_verified) in
            [(false, 0, true), (true, 0, false), (false, 3, false)]
        {
            let mut failures = Failures::default();
            failures.add(no_leader());
            failures.add(no_leader());
            (failures.is_ongoing, failures.expired) = (is_ongoing, expired);
            let mut verification = Verification {
                read_back: ReadBack::default(),
                expired,
                warnings: Vec::new(),
            };
            failures.report(&mut verification);
            assert_eq!(verification.warnings.is_empty(), is_verified);
            let text = match verification.warnings.first() {
                Some(warning) => &warning.message,
                None => &verification.read_back.notes[0],
            };
            assert!(text.starts_with("2 reads of the stream failed"), "{text}");
        }
    }
}
