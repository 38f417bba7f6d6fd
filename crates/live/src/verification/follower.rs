//! Verifies a soak test's streams while it runs, before their limits remove the messages.
//!
//! A batch is forgotten once it has been judged, so memory does not grow with the length of the run.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use serde_json::{Value, json};

use super::history::BatchHistory;
use super::missing::{LossRules, Missing};
use super::readback::{Origin, UntaggedPublishers, Verifier, until_quiet};
use super::reading::{Reading, Stored};
use super::verify::{Finding, ReadBack, Seen};
use crate::error::LiveError;
use crate::generator::clock::Clock;
use crate::streams::inbox::Inbox;
use crate::streams::target::TargetStream;
use tidegate_core::machine::Time;
use tidegate_model::event::BatchNumber;

const READ_INTERVAL: Duration = Duration::from_millis(500);
/// How long a batch with missing messages waits for them. A held link or a new leader may still deliver some.
const GRACE: Time = Time::from_secs(60);
/// How long the last read waits for a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(20);
const CALL: &str = "reading the stream";

/// Follows the streams of one run.
pub(crate) struct Follower<'a> {
    verifier: &'a Verifier<'a>,
    shorts: &'a UntaggedPublishers,
    /// Without it, batches are only counted, to recognise other clients' messages.
    is_reading: bool,
    state: RefCell<State<'a>>,
}

struct State<'a> {
    /// Batches that have ended and await their verdict, each with the time at which it was added.
    ended: Vec<(Time, BatchHistory)>,
    /// The messages found of those and of open batches, by publisher and index.
    seen: BTreeMap<(u32, u32), Seen>,
    short: BTreeMap<u32, u64>,
    /// When the latest successful read started.
    read_from: Time,
    read: u64,
    probes: u64,
    positions: Vec<Position>,
    missing: Missing<'a>,
    result: ReadBack,
}

/// How far one stream has been read.
struct Position {
    sequence: u64,
    /// The start of that message's payload. It changes if the stream loses its tail and reuses the sequence.
    fingerprint: Option<[u8; 16]>,
    /// The most messages that ended batches have sent to the stream.
    most_sent: u64,
}

impl<'a> Follower<'a> {
    pub(crate) fn new(
        verifier: &'a Verifier<'a>,
        (shorts, rules): &'a (UntaggedPublishers, LossRules),
        is_reading: bool,
    ) -> Self {
        let positions = verifier.target.streams().iter().map(|stream| Position {
            sequence: stream.last_sequence,
            fingerprint: None,
            most_sent: 0,
        });
        let state = State {
            ended: Vec::new(),
            seen: BTreeMap::new(),
            short: BTreeMap::new(),
            read_from: Time::ZERO,
            read: 0,
            probes: 0,
            positions: positions.collect(),
            missing: Missing::new(rules),
            result: ReadBack::default(),
        };
        Self {
            verifier,
            shorts,
            is_reading,
            state: RefCell::new(state),
        }
    }

    /// Takes over batches that have ended.
    pub(crate) fn add(&self, batches: Vec<BatchHistory>, now: Time) {
        let mut state = self.state.borrow_mut();
        for batch in batches {
            let stream = batch.publisher.0 as usize % state.positions.len();
            state.positions[stream].most_sent += batch.most_sent();
            state.ended.push((now, batch));
        }
        if !self.is_reading {
            state.judge(Time::NEVER);
        }
    }

    /// Keeps up with the streams. This is cancel safe.
    pub(crate) async fn follow(&self, clock: Clock) -> Infallible {
        if !self.is_reading {
            return std::future::pending().await;
        }
        let mut inbox = None;
        loop {
            tokio::time::sleep(READ_INTERVAL).await;
            let started = clock.now();
            // Reads fail during faults. The next one continues from the same position.
            if self.read_on(&mut inbox).await.is_ok() {
                let mut state = self.state.borrow_mut();
                state.read_from = started;
                state.judge(started);
            }
        }
    }

    /// The verdicts so far and the counts of the other batches, which may stay open for the whole run. `None` unless
    /// the streams are being read.
    pub(crate) fn interim(&self) -> Option<ReadBack> {
        let state = self.state.borrow();
        let mut result = self.is_reading.then(|| state.result.clone())?;
        let overdue = state.ended.iter().filter(|(at, _)| *at < state.read_from);
        let mut sent: BTreeMap<_, _> = overdue
            .map(|(_, batch)| ((batch.publisher.0, batch.index), batch.published.0))
            .collect();
        let mut missing = state.missing.possibly_evicted();
        for (key, seen) in &state.seen {
            seen.count(&mut result);
            missing += seen.missing(sent.remove(key), result.evicted > 0);
        }
        missing += sent.values().sum::<u64>();
        // A message that expired unread is missing too.
        result.lost += missing.saturating_sub(result.evicted);
        result.stored += result.evicted;
        result.loss_is_known = self.shorts.is_empty();
        Some(result)
    }

    /// Reads the rest and judges every batch. `probed` is the number of messages that probes stored, if known.
    pub(crate) async fn finish(
        &self,
        probed: Option<u64>,
        has_lost_shards: bool,
    ) -> Result<ReadBack, LiveError> {
        let (target, mut inbox) = (self.verifier.target, None);
        let waiting = Clock::start();
        let is_stable = loop {
            match until_quiet(async || self.read_on(&mut inbox).await).await {
                Err(error) if error == no_leader() && !waiting.is_past(ELECTION_TIMEOUT) => {
                    tokio::time::sleep(READ_INTERVAL).await;
                }
                read => break read?,
            }
        };
        let mut last_sequences = Vec::new();
        for stream in target.streams() {
            last_sequences.push(target.state_of(stream).await?["last_seq"].as_u64());
        }
        let state = &mut *self.state.borrow_mut();
        let streams = target.streams().iter().zip(&state.positions);
        for ((stream, position), last) in streams.zip(last_sequences) {
            if last.unwrap_or(0) < position.sequence {
                state.result.find(rewound(stream, position.sequence));
            }
        }
        // Probes delete and purge only their own messages.
        let removed = probed.map_or(0, |probed| probed.saturating_sub(state.probes));
        state.result.evicted = self.skipped(state).saturating_sub(removed);
        state.result.probes_are_known = probed.is_some();
        state.judge(Time::NEVER);
        let mut result = std::mem::take(&mut state.result);
        let unexpected = state.seen.values().map(Seen::distinct).sum();
        account_for_unexpected(unexpected, has_lost_shards, &mut result);
        let fresh = Missing::new(state.missing.rules());
        std::mem::replace(&mut state.missing, fresh).finish(&state.short, &mut result);
        result.complete = is_stable && (target.created() || result.foreign == 0);
        if result.foreign > 0 {
            target.keep(!has_lost_shards || self.shorts.is_empty());
        }
        Ok(result)
    }

    /// Keeps the run's streams if they hold more messages than it sent, in place of [`Follower::finish`].
    pub(crate) async fn check_counts(&self, probed: Option<u64>) {
        let target = self.verifier.target;
        for (index, stream) in target.streams().iter().enumerate() {
            let most_sent = self.state.borrow().positions[index].most_sent;
            let most = most_sent.saturating_add(probed.unwrap_or(u64::MAX));
            if stream.created
                && let Ok(state) = target.state_of(stream).await
                && state["messages"].as_u64() > Some(most)
            {
                target.keep(false);
            }
        }
    }

    /// Reads to the current end of every stream, and returns whether any had grown.
    async fn read_on(&self, inbox: &mut Option<Inbox>) -> Result<bool, LiveError> {
        let (target, mut has_grown) = (self.verifier.target, false);
        for (index, stream) in target.streams().iter().enumerate() {
            let state = self.leader_state(stream).await?;
            let [first, last] =
                ["first_seq", "last_seq"].map(|key| state[key].as_u64().unwrap_or(0));
            let position = self.state.borrow().positions[index].sequence;
            if last > position {
                has_grown = true;
                let mut take = |message: &Stored<'_>| self.take(index, message);
                // A method that fails during one election must be available again afterwards.
                Reading::new(target, stream, self.verifier.temporary)
                    .preferring_direct_gets()
                    .range((first.max(position).max(1), last), inbox, &mut take)
                    .await?;
                let position = &mut self.state.borrow_mut().positions[index];
                if position.sequence < last {
                    (position.sequence, position.fingerprint) = (last, None);
                }
            }
        }
        let state = &mut *self.state.borrow_mut();
        state.result.evicted = self.skipped(state);
        Ok(has_grown)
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

    fn take(&self, stream: usize, message: &Stored<'_>) {
        let state = &mut *self.state.borrow_mut();
        let position = &mut state.positions[stream];
        let fingerprint = message.payload.first_chunk().copied();
        if message.sequence <= position.sequence {
            if position.fingerprint.is_some() && position.fingerprint != fingerprint {
                position.fingerprint = fingerprint;
                let stream = &self.verifier.target.streams()[stream];
                state.result.find(rewound(stream, message.sequence));
            }
            return;
        }
        (position.sequence, position.fingerprint) = (message.sequence, fingerprint);
        state.read += 1;
        match self.verifier.origin(message, self.shorts) {
            Origin::Batch(identity) => {
                let seen = state.seen.entry((identity.publisher, identity.batch));
                seen.or_default().take(u64::from(identity.sequence));
            }
            Origin::Short(bucket) => *state.short.entry(bucket).or_default() += 1,
            Origin::Probe => state.probes += 1,
            Origin::Foreign => {
                state.result.foreign += 1;
                self.verifier.target.keep(true);
            }
        }
    }

    /// The sequences that were gone when the reader reached them.
    fn skipped(&self, state: &State<'_>) -> u64 {
        let streams = self.verifier.target.streams().iter().zip(&state.positions);
        let passed = streams.map(|(stream, position)| position.sequence - stream.last_sequence);
        passed.sum::<u64>() - state.read
    }
}

impl State<'_> {
    /// Judges the ended batches that are complete, and the others if their grace was over at `read_from`, when
    /// the latest successful read started.
    fn judge(&mut self, read_from: Time) {
        let Self {
            ended,
            seen,
            missing,
            result,
            ..
        } = self;
        ended.retain(|(since, batch)| {
            if let Some(bucket) = missing.rules().buckets.get(&batch.publisher.0) {
                missing.add_short_batch(*bucket, batch);
                return false;
            }
            let key = (batch.publisher.0, batch.index);
            let is_complete = seen.get(&key).map_or(0, Seen::distinct) >= batch.most_sent();
            if !is_complete && read_from.since(*since) < GRACE {
                return true;
            }
            let found = seen.remove(&key).unwrap_or_default();
            found.judge(BatchNumber(batch.index), batch, missing, result);
            false
        });
    }
}

fn no_leader() -> LiveError {
    LiveError::system(CALL, "it has no leader")
}

fn rewound(stream: &TargetStream, sequence: u64) -> Finding {
    Finding::of_all(format!(
        "stream {} lost messages after they were read: sequence {sequence} is gone or holds another message, \
         so the batches that later findings name may not be those that lost them",
        stream.name
    ))
}

/// Explains `messages` that belong to no batch that awaited a verdict.
fn account_for_unexpected(messages: u64, has_lost_shards: bool, result: &mut ReadBack) {
    if has_lost_shards {
        return result.notes.push(format!(
            "the read-back also found {messages} messages of the lost publishers, which cannot be verified; the \
             batches that they had ended count as stored or lost"
        ));
    }
    let late = messages.min(result.lost);
    if late > 0 {
        (result.lost, result.stored) = (result.lost - late, result.stored + late);
        result.notes.push(format!(
            "{late} messages were stored over a minute after their batch had ended, and remain in the lost ranges"
        ));
    }
    let copies = messages - late;
    if copies > 0 {
        result.duplicates += copies;
        result.find(Finding::of_all(format!(
            "{copies} messages were stored again after their batch had been verified"
        )));
    }
}
