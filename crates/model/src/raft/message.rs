//! Raft messages and append entries.

use std::sync::Arc;

use super::{Entry, LogIndex, NodeId, State, Term};

/// Encoded size of an append entry without entries (`appendEntryBaseLen`).
const APPEND_BYTES: u64 = 42;
/// Per-entry overhead for length and type (`appendEntry.encode`).
const ENTRY_BYTES: u64 = 5;
/// Encoded size of a response to an append entry (`appendEntryResponseLen`).
const RESPONSE_BYTES: u64 = 25;
/// Encoded size of a request for a vote (`voteRequestLen`).
const VOTE_REQUEST_BYTES: u64 = 32;
/// Encoded size of the answer (`voteResponseLen`).
const VOTE_RESPONSE_BYTES: u64 = 17;

/// An append entry by index and term: two logs that agree on one agree on all before it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Position {
    /// Index.
    pub index: LogIndex,
    /// Term in which it was made.
    pub term: Term,
}

impl Position {
    /// Whether a log that ends here is at least as up to date as one that ends at `other`
    /// (`processVoteRequest`).
    pub fn is_up_to_date_with(self, other: Self) -> bool {
        (self.term, self.index) >= (other.term, other.index)
    }
}

/// The contents of an append entry.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Content<E> {
    /// Proposals.
    Proposed(Box<[E]>),
    /// The first entry of a term. In nats-server it is the state of the peers (`switchToLeader`).
    NewTerm,
    /// Leadership goes to this replica (`StepDown`).
    Transfer(NodeId),
}

impl<E> Content<E> {
    /// The application's entries.
    pub fn proposed(&self) -> &[E] {
        match self {
            Self::Proposed(entries) => entries,
            Self::NewTerm | Self::Transfer(_) => &[],
        }
    }

    /// Encoded size of the append entry, given proposals totalling `proposed_bytes`.
    fn encoded_bytes(&self, proposed_bytes: u64) -> u64 {
        let entries = match self {
            Self::Proposed(entries) => entries.len() as u64 * ENTRY_BYTES + proposed_bytes,
            // Approximate size of the state of three peers with eight-byte ids.
            Self::NewTerm => ENTRY_BYTES + 34,
            Self::Transfer(_) => ENTRY_BYTES + 8,
        };
        APPEND_BYTES + entries
    }
}

impl<E: Entry> Content<E> {
    fn digest(&self) -> u64 {
        match self {
            Self::Proposed(entries) => entries
                .iter()
                .fold(1, |digest, entry| lengthened(digest, entry.digest())),
            Self::NewTerm => 2,
            Self::Transfer(to) => lengthened(3, u64::from(to.0)),
        }
    }
}

/// Extends a running digest with `word`.
pub const fn lengthened(digest: u64, word: u64) -> u64 {
    (digest ^ word)
        .wrapping_mul(0x9E37_79B9_7F4A_7C15)
        .rotate_left(29)
}

/// Shortens a digest for use in events.
pub const fn short(digest: u64) -> u32 {
    (digest ^ digest >> 32) as u32
}

/// An append entry on disk: kept as it was sent. Replicas share it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Record<E> {
    /// Term in which it was made.
    pub term: Term,
    /// How far its leader had committed when it was made.
    pub commit: LogIndex,
    /// The contents.
    pub content: Content<E>,
    /// Encoded size.
    pub bytes: u64,
    /// Digest of the contents, computed once for all replicas.
    pub digest: u64,
}

impl<E: Entry> Record<E> {
    /// Creates an append entry whose proposals total `proposed_bytes`.
    pub fn new(term: Term, commit: LogIndex, content: Content<E>, proposed_bytes: u64) -> Self {
        Self {
            term,
            commit,
            bytes: content.encoded_bytes(proposed_bytes),
            digest: content.digest(),
            content,
        }
    }
}

/// Names one catch-up of one follower, as the inbox does in nats-server (`createCatchup`).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct CatchupId(pub u64);

/// How an append entry reaches a follower.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Channel {
    /// Broadcast on creation. Only these entries are acked.
    New,
    /// To one follower that asked for it.
    Catchup(CatchupId),
}

/// An append entry message or heartbeat.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Append<E> {
    /// Term of its sender, which may be above that of the record.
    pub leader_term: Term,
    /// The preceding log position.
    pub previous: Position,
    /// The leader's commit index.
    pub commit: LogIndex,
    /// The append entry; `None` for a heartbeat.
    pub record: Option<Arc<Record<E>>>,
    /// The delivery channel.
    pub channel: Channel,
}

/// A snapshot that starts a catch-up from before the leader's first entry
/// (`sendSnapshotToFollower`).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct SnapshotSent<S> {
    /// Term of its sender.
    pub leader_term: Term,
    /// The last position covered.
    pub last: Position,
    /// The application state.
    pub state: S,
    /// Which catch-up it begins.
    pub catchup: CatchupId,
}

/// A response to an append entry.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Response {
    /// Acks exactly this position, which is now the end of the follower's log.
    Success(Position),
    /// The entry does not extend the follower's log. Requests a catch-up from this position.
    Behind(Position, CatchupId),
    /// The sender is not the leader of this term.
    Refused(Term),
}

/// A message between replicas.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Message<E, S> {
    /// An append entry or a heartbeat.
    Append(Append<E>),
    /// Starts a catch-up whose entries the leader has compacted.
    Snapshot(Box<SnapshotSent<S>>),
    /// The answer to an append entry.
    Response(Response),
    /// A candidate asks for a vote.
    VoteRequest {
        /// Its term.
        term: Term,
        /// Where its log ends.
        last: Position,
    },
    /// The response to a vote request.
    VoteResponse {
        /// Term of the voter.
        term: Term,
        /// Whether the candidate has its vote.
        granted: bool,
        /// The voter's log is empty: such votes count only if everybody votes (`runAsCandidate`).
        empty: bool,
    },
}

impl<E: Entry, S: State> Message<E, S> {
    /// Encoded size, for links.
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Append(append) => match &append.record {
                Some(record) => record.bytes,
                None => APPEND_BYTES,
            },
            Self::Snapshot(snapshot) => APPEND_BYTES + 2 * ENTRY_BYTES + snapshot.state.bytes(),
            Self::Response(_) => RESPONSE_BYTES,
            Self::VoteRequest { .. } => VOTE_REQUEST_BYTES,
            Self::VoteResponse { .. } => VOTE_RESPONSE_BYTES,
        }
    }
}
