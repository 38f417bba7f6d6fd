//! Catch-up: a follower requests missing append entries from its leader.
//!
//! The follower ignores new entries meanwhile. Catch-up entries are not acked, so the leader sees
//! progress only once the follower accepts new entries again. A gap larger than
//! [`Settings::catchup_bytes`] therefore takes several rounds.
//!
//! [`Settings::catchup_bytes`]: super::Settings::catchup_bytes

use std::collections::VecDeque;

use super::io::{Action, Fact, Input};
use super::log::Snapshot;
use super::message::{Append, CatchupId, Channel, Message, Position, Response, SnapshotSent};
use super::node::{Node, Role};
use super::{Entry, LogIndex, NodeId, RaftDefect, State};
use tidegate_core::machine::{Sink, Time};

/// A follower's catch-up (`catchupState`).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Catchup {
    pub(super) id: CatchupId,
    /// The position before the entry that revealed the gap. Catch-up ends when the log reaches it.
    until: Position,
    /// Where the log ended when progress was last seen, and when that was.
    reached: LogIndex,
    active: Time,
}

/// A leader's catch-up of one follower (`runCatchup`).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Progress {
    id: CatchupId,
    next: LogIndex,
    /// Where the leader's log ended when it began.
    last: LogIndex,
    /// Entries sent but not yet confirmed.
    in_flight: VecDeque<(LogIndex, u64)>,
    in_flight_bytes: u64,
    stalls_at: Time,
    /// Ignores progress updates; set only by [`RaftDefect::CatchupQueueDeleted`].
    ignores_progress: bool,
}

impl Progress {
    pub(super) const fn stalls_at(&self) -> Time {
        self.stalls_at
    }

    fn acked(&mut self, index: LogIndex) {
        if let Some(position) = self.in_flight.iter().position(|(sent, _)| *sent == index)
            && let Some((_, bytes)) = self.in_flight.remove(position)
        {
            self.in_flight_bytes -= bytes;
        }
    }
}

/// The follower's side.
impl<E: Entry, S: State> Node<E, S> {
    /// `createCatchup`.
    pub(super) fn request_catchup(
        &mut self,
        now: Time,
        leader: NodeId,
        until: Position,
        out: &mut dyn Sink<Action<E, S>>,
    ) {
        self.catchups += 1;
        let (id, last) = (CatchupId(self.catchups), self.log.last());
        self.catchup = Some(Catchup {
            id,
            until,
            reached: last.index,
            active: now,
        });
        self.fact(Fact::AskedForCatchup, out);
        self.send(leader, Message::Response(Response::Behind(last, id)), out);
    }

    /// Whether the message belongs to a finished or superseded catch-up, whose inbox is
    /// unsubscribed. Earlier arrivals may still be queued.
    pub(super) fn is_stale_catchup(&self, input: &Input<E, S>) -> bool {
        let Input::Received { message, .. } = input else {
            return false;
        };
        let id = match message {
            Message::Append(append) => match append.channel {
                Channel::New => return false,
                Channel::Catchup(id) => id,
            },
            Message::Snapshot(snapshot) => snapshot.catchup,
            Message::Response(_) | Message::VoteRequest { .. } | Message::VoteResponse { .. } => {
                return false;
            }
        };
        self.catchup.as_ref().is_none_or(|own| own.id != id)
    }

    pub(super) fn end_catchup_if_complete(&mut self) {
        let last = self.log.last();
        if let Some(catchup) = &self.catchup
            && last.term >= catchup.until.term
            && last.index >= catchup.until.index
        {
            self.catchup = None;
        }
    }

    /// `catchupStalled`.
    pub(super) fn catchup_stalled(&mut self, now: Time) -> bool {
        let (stall, last) = (self.settings.catchup_stall, self.log.last_index());
        let Some(catchup) = &mut self.catchup else {
            return false;
        };
        if catchup.reached == last {
            return now - catchup.active > stall;
        }
        (catchup.reached, catchup.active) = (last, now);
        false
    }

    /// Replaces the log with the snapshot that starts a catch-up (`processAppendEntry`).
    pub(super) fn install_snapshot(
        &mut self,
        now: Time,
        from: NodeId,
        sent: SnapshotSent<S>,
        out: &mut dyn Sink<Action<E, S>>,
    ) {
        let awaited = |catchup: &Catchup| catchup.id == sent.catchup;
        if !self.catchup.as_ref().is_some_and(awaited)
            || !self.accept_leader(now, from, sent.leader_term, false, out)
        {
            return;
        }
        self.end_catchup_if_complete();
        if self.catchup.is_none()
            || self.is_paused_for_applies(out)
            || sent.last.index <= self.log.last_index()
        {
            return;
        }
        self.write.files += 1;
        self.write.file_bytes += sent.state.bytes();
        self.is_new = false;
        self.commit = sent.last.index;
        self.log.compact(Snapshot {
            last: sent.last,
            state: sent.state.clone(),
        });
        // Installed immediately: a crash during the write is treated as occurring after it.
        let last = sent.last;
        out.emit(Action::Fact(Fact::SnapshotStored { last }));
        let restore = Action::Restore {
            index: sent.last.index,
            state: sent.state,
        };
        self.emit(restore, out);
    }
}

/// The leader's side.
impl<E: Entry, S: State> Node<E, S> {
    /// `catchupFollower`: `last` is where the follower's log ends.
    pub(super) fn begin_catchup(
        &mut self,
        now: Time,
        follower: NodeId,
        last: Position,
        id: CatchupId,
        out: &mut dyn Sink<Action<E, S>>,
    ) {
        let Role::Leader(leader_state) = &mut self.role else {
            return;
        };
        let replaced = leader_state.catchups.remove(&follower).is_some();
        let mut next = last.index.next();
        if next < self.log.first_index() {
            let Some(snapshot) = self.log.snapshot().cloned() else {
                self.step_down(now, None, out);
                return;
            };
            next = snapshot.last.index.next();
            let sent = Message::Snapshot(Box::new(SnapshotSent {
                leader_term: self.term,
                last: snapshot.last,
                state: snapshot.state,
                catchup: id,
            }));
            self.send(follower, sent, out);
            if next > self.log.last_index() {
                return;
            }
        }
        if next > self.log.last_index() {
            // A leader that lacks the requested entries must step down.
            self.step_down(now, None, out);
            return;
        }
        let progress = Progress {
            id,
            next,
            last: self.log.last_index(),
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            stalls_at: now + self.settings.catchup_stall,
            ignores_progress: replaced && self.has(RaftDefect::CatchupQueueDeleted),
        };
        self.send_missing(follower, progress, out);
    }

    /// Handles a follower's progress update.
    pub(super) fn advance_catchup(
        &mut self,
        now: Time,
        follower: NodeId,
        index: LogIndex,
        out: &mut dyn Sink<Action<E, S>>,
    ) {
        let Role::Leader(leader_state) = &mut self.role else {
            return;
        };
        let catchup = leader_state.catchups.get(&follower);
        if catchup.is_none_or(|progress| progress.ignores_progress) {
            return;
        }
        let Some(mut progress) = leader_state.catchups.remove(&follower) else {
            return;
        };
        progress.stalls_at = now + self.settings.catchup_stall;
        progress.acked(index);
        if index <= progress.last {
            self.send_missing(follower, progress, out);
        }
    }

    /// Sends missing entries up to the in-flight limit, and ends the catch-up once all are sent.
    fn send_missing(
        &mut self,
        follower: NodeId,
        mut progress: Progress,
        out: &mut dyn Sink<Action<E, S>>,
    ) {
        while progress.in_flight_bytes <= self.settings.catchup_bytes {
            let index = progress.next;
            let before = LogIndex(index.0 - 1);
            let record = self.log.get(index).filter(|_| index <= progress.last);
            let (Some(record), Some(term)) = (record.cloned(), self.log.term_at(before)) else {
                return;
            };
            progress.next = index.next();
            progress.in_flight.push_back((index, record.bytes));
            progress.in_flight_bytes += record.bytes;
            let append = Append {
                leader_term: self.term,
                previous: Position {
                    index: before,
                    term,
                },
                commit: record.commit,
                record: Some(record),
                channel: Channel::Catchup(progress.id),
            };
            self.send(follower, Message::Append(append), out);
        }
        if let Role::Leader(leader_state) = &mut self.role {
            leader_state.catchups.insert(follower, progress);
        }
    }
}
