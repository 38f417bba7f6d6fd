//! Typed JetStream API requests and responses.
//!
//! `routing` takes a request to its server, `pool` queues it, and `handlers` answers it. The JSON form is in `api_json`.

mod handlers;
pub(super) mod pool;
pub(super) mod routing;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::batch::message::{Payload, StreamNumber};
use crate::nats::StreamSequence;
use crate::nats::header::Headers;
use crate::stream::config::StreamConfig;
pub use crate::stream::failure::ApiFailure;
pub use crate::stream::purge::Purge;
use tidegate_core::machine::Time;

/// The kinds of API call that the model supports.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ApiCall {
    /// Account information.
    Account,
    /// Names of streams.
    Names,
    /// Information on all streams.
    List,
    /// Stream creation.
    Create,
    /// Stream update.
    Update,
    /// Stream deletion.
    Delete,
    /// Stream information.
    Info,
    /// Stream purge.
    Purge,
    /// Read of one message.
    MessageGet,
    /// Deletion of one message.
    MessageDelete,
    /// Leader step-down.
    StepDown,
    /// Removal of a peer from a stream.
    PeerRemove,
    /// Backup of a stream.
    Snapshot,
    /// Restoring of a stream.
    Restore,
    /// Consumer creation.
    ConsumerCreate,
    /// Consumer deletion.
    ConsumerDelete,
    /// Consumer information.
    ConsumerInfo,
    /// Names of consumers.
    ConsumerNames,
    /// Information on all consumers.
    ConsumerList,
}

/// An API call with its arguments.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ApiRequest {
    /// Reads account usage and limits.
    Account,
    /// Lists a page of stream names.
    Names(Page),
    /// Lists a page of stream information.
    List(Page),
    /// Creates a stream.
    Create(StreamConfig),
    /// Replaces a stream's configuration.
    Update(StreamConfig),
    /// Deletes a stream.
    Delete {
        /// Name of the stream.
        stream: String,
    },
    /// Reads a stream's configuration and state.
    Info {
        /// Name of the stream.
        stream: String,
        /// Additional details to include.
        details: InfoDetails,
    },
    /// Removes messages.
    Purge {
        /// Name of the stream.
        stream: String,
        /// The messages to remove.
        purge: Purge,
    },
    /// Reads one message.
    MessageGet {
        /// Name of the stream.
        stream: String,
        /// The target message.
        which: Which,
    },
    /// Removes one message.
    MessageDelete {
        /// Name of the stream.
        stream: String,
        /// The target message.
        sequence: StreamSequence,
    },
    /// Asks the leader of a stream to step down: a cluster operation, refused by a single server.
    StepDown {
        /// Name of the stream.
        stream: String,
    },
    /// A peer, backup or consumer call on an existing stream. Answered, but has no effect.
    Other {
        /// Name of the stream.
        stream: String,
        /// The kind of call.
        call: ApiCall,
    },
}

/// Selects a page of a list.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Page {
    /// Only streams with a subject that overlaps this one.
    pub subject: Option<String>,
    /// Number of entries to skip.
    pub offset: u64,
}

/// Optional details in a stream info request.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct InfoDetails {
    /// Include message counts for subjects matching this filter.
    pub subjects_filter: Option<String>,
    /// Number of subjects to skip.
    pub offset: u64,
    /// Include deleted sequences.
    pub deleted: bool,
}

/// Selects the message to read.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Which {
    /// The one with this sequence.
    At(StreamSequence),
    /// The last whose subject matches.
    Last(String),
    /// The first at or after a sequence whose subject matches.
    Next(StreamSequence, String),
}

/// A successful API response.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ApiAnswer {
    /// Account usage.
    Account(AccountInfo),
    /// A page of stream names.
    Names(Vec<Arc<str>>, Listed),
    /// A page of stream information.
    List(Vec<StreamInfo>, Listed),
    /// The current stream, in response to create, update or info.
    Stream(Box<StreamInfo>),
    /// A stream with the same name and configuration already exists.
    Existing(Box<StreamInfo>),
    /// A stream or message was deleted.
    Done,
    /// The number of messages purged.
    Purged(u64),
    /// One message.
    Message(Box<StoredMessage>),
    /// An empty consumer list.
    NoConsumers,
}

/// Pagination metadata.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Listed {
    /// Total number of entries.
    pub total: u64,
    /// Number of entries skipped.
    pub offset: u64,
    /// Maximum entries per page.
    pub limit: u64,
}

/// Account usage. The modelled account has no limits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct AccountInfo {
    /// Bytes of streams in memory.
    pub memory_bytes: u64,
    /// Bytes of streams in files.
    pub storage_bytes: u64,
    /// Streams.
    pub streams: u64,
    /// Highest API level of the server.
    pub api_level: u32,
}

/// Configuration and state of a stream.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct StreamInfo {
    /// Configuration, with the server's defaults and metadata.
    pub config: StreamConfig,
    /// When it was created.
    pub created: Time,
    /// Messages kept.
    pub messages: u64,
    /// Bytes of their records.
    pub bytes: u64,
    /// First sequence; 0 on a stream never written, last + 1 on one that is empty again.
    pub first: StreamSequence,
    /// When the first message was stored, roughly; `None` without messages.
    pub first_at: Option<Time>,
    /// Last assigned sequence.
    pub last: StreamSequence,
    /// When the last message was stored; `None` if none ever was.
    pub last_at: Option<Time>,
    /// Sequences missing between first and last.
    pub deleted: u64,
    /// The deleted sequences, if requested.
    pub deleted_sequences: Vec<StreamSequence>,
    /// Subjects with messages.
    pub subjects: u64,
    /// Message counts by subject and the total number of matching subjects, if requested.
    pub subject_counts: Option<(BTreeMap<String, u64>, Listed)>,
    /// Leader and followers, if the stream is replicated.
    pub cluster: Option<ClusterInfo>,
    /// When this information was collected.
    pub at: Time,
}

/// The replicas of a stream, as its leader knows them.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ClusterInfo {
    /// The leader's server.
    pub leader: Option<u8>,
    /// The other replicas.
    pub followers: Vec<FollowerInfo>,
}

/// The state of a follower.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct FollowerInfo {
    /// Its server.
    pub server: u8,
    /// It is down.
    pub is_offline: bool,
    /// Whether it is online and its log contains everything that the leader has applied.
    pub is_current: bool,
    /// Number of those append entries that it lacks.
    pub lag: u64,
    /// When the leader last heard from it.
    pub heard_at: Option<Time>,
}

/// A stored message.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct StoredMessage {
    /// Its stream.
    pub stream: StreamNumber,
    /// Subject.
    pub subject: Arc<str>,
    /// Sequence.
    pub sequence: StreamSequence,
    /// Headers, if there are any.
    pub headers: Option<Arc<Headers>>,
    /// Payload.
    pub payload: Payload,
    /// When it was stored, roughly.
    pub at: Time,
}

impl ApiRequest {
    /// The name of the target stream, if any.
    pub fn stream(&self) -> Option<&str> {
        match self {
            Self::Account | Self::Names(_) | Self::List(_) => None,
            Self::Create(config) | Self::Update(config) => Some(&config.name),
            Self::Delete { stream }
            | Self::Info { stream, .. }
            | Self::Purge { stream, .. }
            | Self::MessageGet { stream, .. }
            | Self::MessageDelete { stream, .. }
            | Self::StepDown { stream }
            | Self::Other { stream, .. } => Some(stream),
        }
    }

    /// Which call it is.
    pub const fn call(&self) -> ApiCall {
        match self {
            Self::Account => ApiCall::Account,
            Self::Names(_) => ApiCall::Names,
            Self::List(_) => ApiCall::List,
            Self::Create(_) => ApiCall::Create,
            Self::Update(_) => ApiCall::Update,
            Self::Delete { .. } => ApiCall::Delete,
            Self::Info { .. } => ApiCall::Info,
            Self::Purge { .. } => ApiCall::Purge,
            Self::MessageGet { .. } => ApiCall::MessageGet,
            Self::MessageDelete { .. } => ApiCall::MessageDelete,
            Self::StepDown { .. } => ApiCall::StepDown,
            Self::Other { call, .. } => *call,
        }
    }
}
