//! Election timeouts, voting and role transitions.

use super::io::{Action, Fact};
use super::leader::LeaderState;
use super::message::{Content, Message, Position};
use super::node::{Ballot, Membership, Node, Role};
use super::timer::{Timer, TimerPoll};
use super::{Entry, LogIndex, NodeId, RaftDefect, State, Term};
use tidegate_core::machine::{Sink, Time};

/// Bytes of the term file: a term and the id of a peer (`writeTermVote`).
const TERM_FILE_BYTES: u64 = 16;
/// The election timeout of an observer (`observerModeInterval`).
const OBSERVER_TIMEOUT: Time = Time::from_secs(48 * 3_600);

impl<E: Entry, S: State> Node<E, S> {
    /// Resets the election timer after leader contact or a granted vote (`resetElectionTimeout`).
    pub(super) const fn restart_election(&mut self, now: Time) {
        self.election = Timer::new(now, self.settings.election);
    }

    /// Polls the election timer (`runAsFollower`, `runAsCandidate`).
    pub(super) fn watch_election(&mut self, now: Time, out: &mut dyn Sink<Action<E, S>>) {
        match self.election.poll(now) {
            TimerPoll::Pending => {}
            TimerPoll::Draw(range) => out.emit(Action::Draw(range)),
            TimerPoll::Expired if matches!(self.role, Role::Follower) && self.catchup.is_some() => {
                if self.catchup_stalled(now) {
                    self.catchup = None;
                }
                self.restart_election(now);
            }
            TimerPoll::Expired => self.campaign(now, out),
        }
    }

    /// Campaigns immediately, unless already leader (`Campaign`).
    pub(super) fn campaign_now(&mut self, now: Time, out: &mut dyn Sink<Action<E, S>>) {
        if !matches!(self.role, Role::Leader(_)) {
            self.campaign(now, out);
        }
    }

    /// Asks for votes in the next term (`switchToCandidate`, `requestVote`).
    fn campaign(&mut self, now: Time, out: &mut dyn Sink<Action<E, S>>) {
        if self.membership != Membership::Full {
            self.election = Timer::fixed(now, OBSERVER_TIMEOUT);
            return;
        }
        if self.processed < self.commit {
            let retry = if self.campaigns_early && self.transfer_target {
                self.settings.campaign.least
            } else {
                self.settings.campaign_retry
            };
            self.election = Timer::fixed(now, retry);
            return;
        }
        self.term.0 += 1;
        self.vote = None;
        self.persist_vote();
        if std::mem::take(&mut self.paused) {
            self.fact(Fact::Resumed, out);
        }
        self.follow(None);
        self.role = Role::Candidate(Ballot::default());
        self.restart_election(now);
        self.vote = Some(self.id);
        self.persist_vote();
        let (term, candidate, last) = (self.term, self.id, self.log.last());
        self.fact(Fact::Voted { term, candidate }, out);
        let request = Message::VoteRequest { term, last };
        self.emit(Action::Broadcast(request), out);
        self.count_vote(now, candidate, false, out);
    }

    /// `processVoteRequest`.
    pub(super) fn handle_vote_request(
        &mut self,
        now: Time,
        candidate: NodeId,
        term: Term,
        last: Position,
        out: &mut dyn Sink<Action<E, S>>,
    ) {
        let own = self.log.last();
        let mut empty = own.index == LogIndex(0);
        let mut granted = false;
        if term >= self.term {
            if term > self.term {
                if !matches!(self.role, Role::Follower) {
                    self.step_down(now, None, out);
                }
                self.catchup = None;
                self.adopt(term);
                self.follow(None);
            }
            let free = self.vote.is_none() || self.vote == Some(candidate);
            empty &= !(free && self.is_new);
            if free && last.is_up_to_date_with(own) {
                self.vote = Some(candidate);
                self.persist_vote();
                self.restart_election(now);
                self.fact(Fact::Voted { term, candidate }, out);
                granted = true;
            } else if self.vote.is_none() && !matches!(self.role, Role::Candidate(_)) {
                // This log is more up to date, so campaign soon.
                self.election = Timer::new(now, self.settings.campaign);
            }
        }
        let response = Message::VoteResponse {
            term: self.term,
            granted,
            empty,
        };
        self.send(candidate, response, out);
    }

    /// Handles a vote (`runAsCandidate`, `runAsLeader`). Followers ignore it.
    pub(super) fn handle_vote_response(
        &mut self,
        now: Time,
        from: NodeId,
        term: Term,
        granted: bool,
        empty: bool,
        out: &mut dyn Sink<Action<E, S>>,
    ) {
        match self.role {
            Role::Follower => {}
            Role::Candidate(_) if granted && term == self.term => {
                self.record_contact(now, from);
                self.count_vote(now, from, empty, out);
            }
            Role::Candidate(_) if term > self.term => {
                self.adopt(term);
                self.step_down(now, None, out);
            }
            Role::Leader(_) if term > self.term => self.step_down(now, None, out),
            Role::Candidate(_) | Role::Leader(_) => {}
        }
    }

    fn count_vote(
        &mut self,
        now: Time,
        from: NodeId,
        empty: bool,
        out: &mut dyn Sink<Action<E, S>>,
    ) {
        let Role::Candidate(ballot) = &mut self.role else {
            return;
        };
        if empty {
            ballot.empty_votes |= 1 << from.0;
        } else {
            ballot.votes |= 1 << from.0;
        }
        let (votes, empty_votes) = (ballot.votes.count_ones(), ballot.empty_votes.count_ones());
        let members = u32::from(self.settings.members);
        if votes >= self.settings.quorum() || votes + empty_votes == members {
            self.become_leader(now, out);
        }
    }

    /// Becomes leader (`switchToLeader`). Sends the term's first entry immediately, but announces
    /// leadership only once that is processed.
    fn become_leader(&mut self, now: Time, out: &mut dyn Sink<Action<E, S>>) {
        self.transfer_target = false;
        self.follow(Some(self.id));
        let before = self.log.last_index();
        let announce_at = if self.has(RaftDefect::LeaderBeforeNoop) {
            before
        } else {
            before.next()
        };
        let term = self.term;
        self.role = Role::Leader(LeaderState::new(
            now,
            &self.settings,
            term,
            self.commit,
            announce_at,
        ));
        self.fact(Fact::Elected { term }, out);
        self.store_and_send(now, Content::NewTerm, 0, out);
        self.announce_leadership(out);
    }

    /// Becomes a follower, of `leader` if known (`switchToFollowerLocked`, `switchState`).
    pub(super) fn step_down(
        &mut self,
        now: Time,
        leader: Option<NodeId>,
        out: &mut dyn Sink<Action<E, S>>,
    ) {
        self.transfer_target = false;
        self.follow(leader);
        self.restart_election(now);
        let role = std::mem::replace(&mut self.role, Role::Follower);
        if let Role::Leader(leader_state) = role {
            let stepped_down = Action::SteppedDown {
                term: leader_state.term(),
                drained: leader_state.drain(),
            };
            self.emit(stepped_down, out);
        }
        self.persist_vote();
    }

    /// Records the leader. A follower does not track other peers (`updateLeader`).
    pub(super) fn follow(&mut self, leader: Option<NodeId>) {
        let led = self.leader == Some(self.id);
        self.leader = leader;
        if led || leader == Some(self.id) {
            return;
        }
        for (number, last_contact) in self.last_contact.iter_mut().enumerate() {
            if leader != Some(NodeId(number as u8)) {
                *last_contact = None;
            }
        }
    }

    /// Advances to a higher term and clears the vote.
    pub(super) fn adopt(&mut self, term: Term) {
        self.term = term;
        self.vote = None;
        self.persist_vote();
    }

    /// Persists term and vote if they changed (`writeTermVote`).
    pub(super) fn persist_vote(&mut self) {
        let promise = (self.term, self.vote);
        if self.pending_vote != promise {
            self.pending_vote = promise;
            self.write.files += 1;
            self.write.file_bytes += TERM_FILE_BYTES;
        }
    }
}
