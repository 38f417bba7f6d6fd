//! What shards report while they run: the batches that have ended, and snapshots of their measurements.

use std::cell::RefCell;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::verification::history::BatchHistory;
use tidegate_core::machine::Time;
use tidegate_driver::watch::ShardObservations;
use tidegate_model::event::{Event, Observer};
use tidegate_observe::measure::ThroughputFloor;

/// The intervals between snapshots double from the first to the last.
const FIRST_SNAPSHOT: Time = Time::from_secs(2);
const LONGEST_INTERVAL: Time = Time::from_secs(60);

/// What shards are asked to report.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Reporting {
    /// Hand over each batch's history once it has ended, instead of keeping it for the result.
    pub(crate) batches: bool,
    pub(crate) snapshots: bool,
}

/// News from one or more shards.
#[derive(Default, Serialize, Deserialize)]
pub struct Update {
    pub(crate) batches: Vec<BatchHistory>,
    pub(crate) snapshot: Option<Snapshot>,
}

impl Update {
    /// Whether there is no news.
    pub const fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.snapshot.is_none()
    }
}

/// Everything that some publishers have measured from the start of the run.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) at: Time,
    /// The publishers have finished.
    pub(crate) is_final: bool,
    /// Other publishers ended without their final snapshot.
    pub(crate) has_lost_shards: bool,
    pub(crate) observations: ShardObservations,
    pub(crate) floor: Option<ThroughputFloor>,
}

impl Snapshot {
    /// When the snapshot after one at `previous` is due. All shards use the same times.
    pub(crate) fn due_after(previous: Time) -> Time {
        previous + previous.clamp(FIRST_SNAPSHOT, LONGEST_INTERVAL)
    }

    fn merge(self, other: Self) -> Self {
        let floors = self.floor.into_iter().chain(other.floor);
        Self {
            at: self.at.max(other.at),
            is_final: self.is_final && other.is_final,
            has_lost_shards: self.has_lost_shards || other.has_lost_shards,
            observations: self.observations.merge(other.observations, 0),
            floor: floors.reduce(ThroughputFloor::merge),
        }
    }
}

/// Collects the updates of a run's or a worker's shards. Clones share them.
#[derive(Clone, Default)]
pub struct Feed(Arc<Mutex<State>>);

/// One shard's end of a [`Feed`].
#[derive(Clone)]
pub struct FeedSender {
    feed: Feed,
    shard: usize,
}

#[derive(Default)]
struct State {
    batches: Vec<BatchHistory>,
    shards: Vec<Slot>,
    has_new_snapshot: bool,
}

#[derive(Default)]
struct Slot {
    snapshot: Option<Snapshot>,
    is_closed: bool,
}

impl Feed {
    /// How often updates are posted and taken.
    pub const INTERVAL: Duration = Duration::from_millis(500);

    /// The batches posted since the previous call and, once every running shard has posted one, their snapshot.
    pub fn take(&self) -> Update {
        let mut state = self.lock();
        let batches = std::mem::take(&mut state.batches);
        let is_ready = |slot: &Slot| slot.is_closed || slot.snapshot.is_some();
        let mut snapshots = Vec::new();
        if state.shards.iter().all(is_ready) && std::mem::take(&mut state.has_new_snapshot) {
            snapshots.extend(state.shards.iter_mut().filter_map(|slot| {
                let running = slot.snapshot.take_if(|snapshot| !snapshot.is_final);
                running.or_else(|| slot.snapshot.clone())
            }));
        }
        let is_lost = |slot: &Slot| slot.is_closed && slot.snapshot.is_none();
        if let Some(first) = snapshots.first_mut() {
            first.has_lost_shards |= state.shards.iter().any(is_lost);
        }
        // Merging is slow, and generator threads need the lock.
        drop(state);
        Update {
            batches,
            snapshot: snapshots.into_iter().reduce(Snapshot::merge),
        }
    }

    pub(super) fn add_shard(&self) -> FeedSender {
        let mut state = self.lock();
        state.shards.push(Slot::default());
        FeedSender {
            feed: self.clone(),
            shard: state.shards.len() - 1,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl FeedSender {
    /// Adds the shard's news.
    pub fn post(&self, mut update: Update) {
        let mut state = self.feed.lock();
        state.batches.append(&mut update.batches);
        if update.snapshot.is_some() {
            state.has_new_snapshot = true;
            state.shards[self.shard].snapshot = update.snapshot;
        }
    }

    /// Stops others from waiting for this shard's snapshots.
    pub(super) fn close(&self) {
        self.feed.lock().shards[self.shard].is_closed = true;
    }
}

/// Lets an observer be read between the buffers of events that it receives.
pub struct SharedObserver<'a, T>(pub &'a RefCell<T>);

impl<T: Observer> Observer for SharedObserver<'_, T> {
    fn see(&mut self, at: Time, event: &Event) {
        self.0.borrow_mut().see(at, event);
    }

    fn see_all(&mut self, events: &[(Time, Event)]) {
        self.0.borrow_mut().see_all(events);
    }
}
