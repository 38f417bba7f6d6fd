//! A replica's state, main loop and restart.
//!
//! nats-server runs a replica in one goroutine that blocks on disk writes, during which only
//! proposals are accepted. Accordingly, an iteration ends with at most one [`Action::Write`]; later
//! actions and inputs are deferred until [`Input::Written`].

use std::collections::VecDeque;
use std::sync::Arc;

use super::catchup::Catchup;
use super::io::{Action, Fact, Input, Restart, Write};
use super::leader::LeaderState;
use super::log::{Load, Log};
use super::message::{Message, Position};
use super::timer::Timer;
use super::{Entry, LogIndex, NodeId, Settings, State, Term};
use tidegate_core::machine::{Machine, Sink, Time};

/// A replica's current role.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Role<E> {
    Follower,
    Candidate(Ballot),
    Leader(LeaderState<E>),
}

/// How far a replica takes part in its group. Only a restart makes it a full member again.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Membership {
    Full,
    /// It stores entries and votes, but never campaigns (`SetObserver`).
    Observer,
    /// It ignores its peers (`Stop`).
    Stopped,
}

/// Votes for a candidate, one bit for each replica.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Ballot {
    pub(super) votes: u64,
    /// From replicas with an empty log.
    pub(super) empty_votes: u64,
}

/// Replication lag, for flow policies and reporting.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Lag {
    /// Proposals that are in no append entry yet, and their bytes.
    pub queued: Load,
    /// In the log and not committed, as far as this replica knows.
    pub uncommitted: Load,
    /// Committed and not applied here.
    pub unapplied: Load,
}

/// A term and the vote cast in it.
pub(super) type TermVote = (Term, Option<NodeId>);

/// One replica of one group.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Node<E, S> {
    pub(super) id: NodeId,
    pub(super) settings: Settings,
    pub(super) term: Term,
    pub(super) vote: Option<NodeId>,
    /// The term file's contents after the current write.
    pub(super) pending_vote: TermVote,
    /// The term file's current contents.
    saved: TermVote,
    pub(super) role: Role<E>,
    pub(super) leader: Option<NodeId>,
    pub(super) log: Log<E, S>,
    pub(super) commit: LogIndex,
    pub(super) processed: LogIndex,
    pub(super) applied: LogIndex,
    pub(super) election: Timer,
    /// Whether this is a transfer target, whose election timer is not reset (`lxfer`).
    pub(super) transfer_target: bool,
    /// Whether entries are ignored until the apply backlog drains (`quorumPaused`).
    pub(super) paused: bool,
    /// Whether it has never had a log, so its votes count despite the empty log (`initializing`).
    pub(super) is_new: bool,
    pub(super) membership: Membership,
    /// Whether a transfer shortens the election timers, as in nats-server 2.14.10 and 2.15.3.
    pub(super) campaigns_early: bool,
    /// The peers that have announced their shutdown, one bit for each (`nodeInfo.offline`).
    pub(super) offline: u64,
    /// Last contact with each replica.
    pub(super) last_contact: Vec<Option<Time>>,
    pub(super) catchup: Option<Catchup>,
    pub(super) catchups: u64,
    /// Peer messages received during a disk write.
    inbox: VecDeque<Input<E, S>>,
    /// Application and operator calls received during a write. They wait only for the lock.
    calls: VecDeque<Input<E, S>>,
    /// The current iteration's disk work.
    pub(super) write: Write,
    /// Whether a write is in progress.
    busy: bool,
    /// Actions deferred until the write completes.
    held: Vec<Action<E, S>>,
}

impl<E: Entry, S: State> Node<E, S> {
    /// A replica that starts for the first time, at `now`. `id` is below `settings.members`.
    pub fn new(now: Time, id: NodeId, settings: Settings) -> Self {
        assert!(id.0 < settings.members && settings.members <= 64);
        Self {
            id,
            settings,
            term: Term(0),
            vote: None,
            pending_vote: (Term(0), None),
            saved: (Term(0), None),
            role: Role::Follower,
            leader: None,
            log: Log::default(),
            commit: LogIndex(0),
            processed: LogIndex(0),
            applied: LogIndex(0),
            election: Timer::new(now, settings.election),
            transfer_target: false,
            paused: false,
            is_new: true,
            membership: Membership::Full,
            campaigns_early: false,
            offline: 0,
            last_contact: vec![None; usize::from(settings.members)],
            catchup: None,
            catchups: 0,
            inbox: VecDeque::new(),
            calls: VecDeque::new(),
            write: Write::default(),
            busy: false,
            held: Vec::new(),
        }
    }

    /// Adopts the transfer rules of nats-server 2.14.10 and 2.15.3: a leader prefers a successor that
    /// has caught up, and the other followers campaign early in case the successor is slow.
    #[must_use]
    pub const fn with_early_campaign(mut self, enabled: bool) -> Self {
        self.campaigns_early = enabled;
        self
    }

    /// Stops campaigning until the next restart.
    pub(crate) const fn observe(&mut self) {
        self.membership = Membership::Observer;
    }

    /// Ignores all peers until the next restart.
    pub(crate) fn stop(&mut self) {
        self.membership = Membership::Stopped;
        self.inbox.clear();
    }

    /// Records whether `peer` has announced its shutdown, which rules it out as a successor.
    pub(crate) const fn set_offline(&mut self, peer: NodeId, is_offline: bool) {
        self.offline = self.offline & !(1 << peer.0) | (is_offline as u64) << peer.0;
    }

    /// The replica's id.
    pub const fn id(&self) -> NodeId {
        self.id
    }

    /// The group's settings.
    pub const fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Its term.
    pub const fn term(&self) -> Term {
        self.term
    }

    /// The known leader. Without one, publishers receive status 503.
    pub const fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Whether it is leader and has emitted [`Action::Lead`] (`Leader`).
    pub fn leads(&self) -> bool {
        matches!(&self.role, Role::Leader(leading) if leading.is_announced())
    }

    /// Its log.
    pub const fn log(&self) -> &Log<E, S> {
        &self.log
    }

    /// The commit index.
    pub const fn commit(&self) -> LogIndex {
        self.commit
    }

    /// The applied index.
    pub const fn applied(&self) -> LogIndex {
        self.applied
    }

    /// Whether entries are ignored until the apply backlog drains.
    pub const fn is_paused(&self) -> bool {
        self.paused
    }

    /// Whether a catch-up is in progress.
    pub const fn is_catching_up(&self) -> bool {
        self.catchup.is_some()
    }

    /// Whether a snapshot would be accepted: no follower is catching up and no snapshot is being
    /// written.
    pub fn takes_snapshots(&self) -> bool {
        let waits = |call: &Input<E, S>| matches!(call, Input::SnapshotTaken { .. });
        !self.catches_up_others() && !self.calls.iter().any(waits)
    }

    fn catches_up_others(&self) -> bool {
        matches!(&self.role, Role::Leader(leading) if leading.catches_up_others())
    }

    /// Proposals not yet batched into an append entry.
    pub fn queued(&self) -> impl Iterator<Item = &E> {
        let leading = match &self.role {
            Role::Leader(leading) => Some(leading),
            Role::Follower | Role::Candidate(_) => None,
        };
        leading.into_iter().flat_map(LeaderState::waiting)
    }

    /// The current replication lag.
    pub fn lag(&self) -> Lag {
        let queued = match &self.role {
            Role::Leader(leading) => leading.queued(),
            Role::Follower | Role::Candidate(_) => Load::default(),
        };
        Lag {
            queued,
            uncommitted: self.log.load_between(self.commit, self.log.last_index()),
            unapplied: self.log.load_between(self.applied, self.commit),
        }
    }

    /// Invariants of a single replica, which hold even with defects enabled. The Raft judges check
    /// those of the group.
    fn check_invariants(&self) {
        let last = self.log.last_index();
        let indexes = [self.applied, self.processed, self.commit, last];
        assert!(
            indexes.is_sorted(),
            "applied <= processed <= commit <= last: {indexes:?}"
        );
        assert!(
            self.log.snapshot_index() <= self.commit,
            "a snapshot covers only committed entries"
        );
        assert!(
            self.log.synced_index() <= last,
            "only existing entries are synced"
        );
        assert!(
            self.log.last().term <= self.term,
            "no entry is from a future term"
        );
        assert!(self.saved.0 <= self.term, "the term never decreases");
        assert!(
            self.busy || self.held.is_empty(),
            "actions wait only for a write"
        );
    }

    /// Like [`Self::check_invariants`], and also checks the role's state.
    pub(crate) fn audit(&self) {
        self.check_invariants();
        match &self.role {
            Role::Leader(leading) => {
                assert_eq!(leading.term(), self.term, "a leader stays in its term");
                assert_eq!(self.leader, Some(self.id), "a leader follows nobody");
                assert_eq!(
                    self.log.last().term,
                    self.term,
                    "a leader's log ends in its term"
                );
            }
            Role::Candidate(_) => {
                assert_eq!(self.vote, Some(self.id), "a candidate votes for itself");
                assert_eq!(self.leader, None, "a candidate has no leader");
            }
            Role::Follower => {
                assert_ne!(
                    self.leader,
                    Some(self.id),
                    "a follower does not follow itself"
                );
            }
        }
        assert!(
            self.busy || (self.inbox.is_empty() && self.calls.is_empty()),
            "inputs wait only for a write"
        );
    }

    // Main loop.

    /// Whether a disk write is in progress, which defers all inputs except fast-path proposals.
    pub const fn is_busy(&self) -> bool {
        self.busy
    }

    /// Defers an input until the current write completes.
    fn wait(&mut self, input: Input<E, S>) {
        match input {
            Input::Received { .. } => self.inbox.push_back(input),
            _ => self.calls.push_back(input),
        }
    }

    /// Emits `action` once this iteration's writes complete.
    pub(super) fn emit(&mut self, action: Action<E, S>, out: &mut dyn Sink<Action<E, S>>) {
        if self.write.is_empty() {
            out.emit(action);
        } else {
            self.held.push(action);
        }
    }

    pub(super) fn send(
        &mut self,
        to: NodeId,
        message: Message<E, S>,
        out: &mut dyn Sink<Action<E, S>>,
    ) {
        self.emit(Action::Send { to, message }, out);
    }

    pub(super) fn fact(&mut self, fact: Fact<E>, out: &mut dyn Sink<Action<E, S>>) {
        self.emit(Action::Fact(fact), out);
    }

    /// Ends an iteration and submits its writes.
    fn end_turn(&mut self, out: &mut dyn Sink<Action<E, S>>) {
        if !self.write.is_empty() {
            self.busy = true;
            out.emit(Action::Write(std::mem::take(&mut self.write)));
        }
    }

    /// Runs until blocked on disk or idle. In priority order, handles calls, the current proposal
    /// slice, peer messages and new proposals (`runAsLeader`).
    pub(super) fn run(&mut self, now: Time, out: &mut dyn Sink<Action<E, S>>) {
        self.end_turn(out);
        while !self.busy {
            if let Some(call) = self.calls.pop_front() {
                self.take(now, call, out);
            } else if !self.send_slice(now, out) {
                if let Some(input) = self.inbox.pop_front() {
                    self.take(now, input, out);
                } else if !self.begin_slice() {
                    return;
                }
            }
            self.end_turn(out);
        }
    }

    fn take(&mut self, now: Time, input: Input<E, S>, out: &mut dyn Sink<Action<E, S>>) {
        match input {
            Input::Propose { term, entry } => self.propose(now, term, vec![entry], out),
            Input::ProposeAll { term, entries } => self.propose(now, term, entries, out),
            Input::Received { from, message } => self.receive(now, from, message, out),
            Input::Processed { processed, applied } => self.note_processed(processed, applied, out),
            Input::SnapshotTaken {
                index,
                state,
                force,
            } => self.take_snapshot(index, state, force),
            Input::StepDown { preferred, chance } => {
                self.transfer_leadership(now, preferred, chance, out);
            }
            Input::Written => self.written(out),
            Input::Synced => self.log.set_synced(),
            Input::Drawn(span) => self.election.on_sample(span),
            Input::Campaign => self.campaign_now(now, out),
            Input::Restarted(restart) => self.restart(now, restart, out),
        }
    }

    fn receive(
        &mut self,
        now: Time,
        from: NodeId,
        message: Message<E, S>,
        out: &mut dyn Sink<Action<E, S>>,
    ) {
        match message {
            Message::Append(append) => self.handle_append(now, from, append, out),
            Message::Snapshot(snapshot) => self.install_snapshot(now, from, *snapshot, out),
            Message::Response(response) => self.handle_response(now, from, response, out),
            Message::VoteRequest { term, last } => {
                self.handle_vote_request(now, from, term, last, out);
            }
            Message::VoteResponse {
                term,
                granted,
                empty,
            } => self.handle_vote_response(now, from, term, granted, empty, out),
        }
    }

    /// Completes a write and releases the deferred actions.
    fn written(&mut self, out: &mut dyn Sink<Action<E, S>>) {
        self.busy = false;
        self.log.set_written(self.settings.sync_always);
        self.saved = self.pending_vote;
        self.close_fast_path();
        for action in self.held.drain(..) {
            out.emit(action);
        }
    }

    // Application interface.

    /// `Processed`.
    fn note_processed(
        &mut self,
        processed: LogIndex,
        applied: LogIndex,
        out: &mut dyn Sink<Action<E, S>>,
    ) {
        if processed > self.commit {
            return;
        }
        self.processed = self.processed.max(processed);
        self.applied = self.applied.max(applied.min(processed));
        self.announce_leadership(out);
    }

    /// `createSnapshotCheckpointLocked`, `installSnapshot`.
    fn take_snapshot(&mut self, index: LogIndex, state: S, force: bool) {
        if index > self.applied || (self.catches_up_others() && !force) {
            return;
        }
        if let Some(record) = self.log.get(index) {
            let term = record.term;
            self.log.compact(super::log::Snapshot {
                last: Position { index, term },
                state,
            });
        }
    }

    // Restart.

    /// Discards a log that was in memory, with its snapshot. The term file is on disk and survives (`initRaftNode`).
    /// [`Input::Restarted`] must follow.
    pub(crate) fn discard_log(&mut self) {
        self.log = Log::default();
    }

    /// Restarts from disk and replays the entries known to be committed (`initRaftNode`).
    fn restart(&mut self, now: Time, restart: Restart, out: &mut dyn Sink<Action<E, S>>) {
        let mut log = std::mem::take(&mut self.log);
        log.recover(restart == Restart::AfterPowerLoss);
        let (saved, catchups) = (self.saved, self.catchups);
        *self = Self::new(now, self.id, self.settings).with_early_campaign(self.campaigns_early);
        self.is_new = false;
        self.catchups = catchups;
        (self.saved, self.pending_vote) = (saved, saved);
        (self.term, self.vote) = saved;
        let last = log.last();
        if last.term > self.term {
            (self.term, self.vote) = (last.term, None);
        }
        self.commit = log.snapshot_index();
        let known_commit = log.known_commit();
        let snapshot = log.snapshot().cloned();
        self.log = log;
        out.emit(Action::Fact(Fact::Recovered { last }));
        if let Some(snapshot) = snapshot {
            out.emit(Action::Restore {
                index: snapshot.last.index,
                state: snapshot.state,
            });
        }
        self.commit_up_to(known_commit, out);
    }

    /// Commits and delivers the available entries up to `index`.
    pub(super) fn commit_up_to(&mut self, index: LogIndex, out: &mut dyn Sink<Action<E, S>>) {
        while self.commit < index {
            let next = self.commit.next();
            let Some(record) = self.log.get(next) else {
                return;
            };
            let record = Arc::clone(record);
            self.commit = next;
            let apply = Action::Apply {
                index: next,
                record,
            };
            self.emit(apply, out);
        }
    }

    /// Truncates the log after `last`, rolling back the commit and applied indexes if necessary
    /// (`truncateWAL`).
    pub(super) fn truncate(&mut self, last: Position, out: &mut dyn Sink<Action<E, S>>) {
        self.log.truncate(last);
        self.commit = self.commit.min(last.index);
        self.processed = self.processed.min(self.commit);
        self.applied = self.applied.min(self.processed);
        self.fact(Fact::Truncated { last }, out);
    }

    /// The commit and applied indexes, each at least the snapshot index (`isLeaderOverrun`).
    pub(super) fn progress(&self) -> (LogIndex, LogIndex) {
        let snapshot = self.log.snapshot_index();
        (self.commit.max(snapshot), self.applied.max(snapshot))
    }

    /// Records contact with `peer`.
    pub(super) fn record_contact(&mut self, now: Time, peer: NodeId) {
        if let Some(last_contact) = self.last_contact.get_mut(usize::from(peer.0)) {
            *last_contact = Some(now);
        }
    }

    /// The last contact with `peer`.
    pub fn heard_at(&self, peer: NodeId) -> Option<Time> {
        self.last_contact
            .get(usize::from(peer.0))
            .copied()
            .flatten()
    }

    /// Whether the last contact with `peer` was less than `span` ago.
    pub(super) fn has_contact_within(&self, now: Time, peer: NodeId, span: Time) -> bool {
        self.heard_at(peer).is_some_and(|at| now - at < span)
    }

    /// All other replicas.
    pub(super) fn others(&self) -> impl Iterator<Item = NodeId> + use<E, S> {
        let own = self.id;
        (0..self.settings.members)
            .map(NodeId)
            .filter(move |peer| *peer != own)
    }
}

impl<E: Entry, S: State> Machine for Node<E, S> {
    type Input = Input<E, S>;
    type Action = Action<E, S>;

    fn step(&mut self, now: Time, input: Input<E, S>, out: &mut dyn Sink<Action<E, S>>) {
        let waits = match &input {
            Input::Propose { term, .. } | Input::ProposeAll { term, .. } => {
                self.is_busy() && !self.fast_path_open(*term)
            }
            Input::Received { .. }
            | Input::Processed { .. }
            | Input::SnapshotTaken { .. }
            | Input::Campaign
            | Input::StepDown { .. } => self.is_busy(),
            Input::Written | Input::Synced | Input::Drawn(_) | Input::Restarted(_) => false,
        };
        let is_unheard =
            self.membership == Membership::Stopped && matches!(input, Input::Received { .. });
        if is_unheard || self.is_stale_catchup(&input) {
            return;
        }
        if waits {
            self.wait(input);
            return;
        }
        self.take(now, input, out);
        if !self.is_busy() {
            self.run(now, out);
        }
        self.check_invariants();
    }

    fn due(&self) -> Time {
        if self.is_busy() {
            return Time::NEVER;
        }
        match &self.role {
            Role::Follower | Role::Candidate(_) => self.election.due(),
            Role::Leader(leading) => leading.due(),
        }
    }

    fn wake(&mut self, now: Time, out: &mut dyn Sink<Action<E, S>>) {
        if self.is_busy() {
            return;
        }
        if matches!(self.role, Role::Leader(_)) {
            self.tick(now, out);
        } else {
            self.watch_election(now, out);
        }
        self.run(now, out);
        self.check_invariants();
    }
}

#[cfg(test)]
mod tests;
