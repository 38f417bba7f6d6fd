//! A hosted stream, either standalone or replicated.

use super::api::ClusterInfo;
use super::group::Group;
use super::host::Host;
use super::message::{Publish, Reply, ReplyTo};
use crate::stream::Stream;
use tidegate_core::machine::Time;

/// A stream with its server or servers.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum HostedStream {
    Alone(Box<Host>),
    Group(Box<Group>),
}

impl HostedStream {
    /// The leader's copy of the stream.
    pub(super) fn stream(&self) -> &Stream {
        match self {
            Self::Alone(host) => &host.stream,
            Self::Group(group) => group.stream(),
        }
    }

    /// The leader and followers.
    pub(super) fn cluster(&self) -> Option<ClusterInfo> {
        match self {
            Self::Alone(_) => None,
            Self::Group(group) => Some(group.info()),
        }
    }

    /// The numbers of open fast and atomic batches.
    pub(super) fn open_batches(&self) -> (u32, u32) {
        match self {
            Self::Alone(host) => host.open_batches(),
            Self::Group(group) => group.open_batches(),
        }
    }

    /// Unprocessed messages.
    pub(super) fn messages_inside(&self) -> Box<dyn Iterator<Item = &Publish> + '_> {
        match self {
            Self::Alone(host) => Box::new(host.messages_inside()),
            Self::Group(group) => Box::new(group.messages_inside()),
        }
    }

    /// Unsent replies.
    pub(super) fn answers_inside(&self) -> Box<dyn Iterator<Item = (&ReplyTo, &Reply)> + '_> {
        match self {
            Self::Alone(host) => Box::new(host.answers_inside()),
            Self::Group(group) => Box::new(group.answers_inside()),
        }
    }

    /// Whether any work other than timers is pending.
    pub(super) fn is_busy(&self) -> bool {
        match self {
            Self::Alone(host) => host.is_busy(),
            Self::Group(group) => group.is_busy(),
        }
    }

    /// The hosts of all replicas, in their order.
    pub(super) fn hosts(&mut self) -> Box<dyn Iterator<Item = &mut Host> + '_> {
        match self {
            Self::Alone(host) => Box::new(std::iter::once(&mut **host)),
            Self::Group(group) => Box::new(group.each_host()),
        }
    }

    /// To be called when hosts were changed through [`HostedStream::hosts`].
    pub(super) fn look_ahead(&mut self) {
        if let Self::Group(group) = self {
            group.look_ahead();
        }
    }

    /// The next event and its time.
    #[inline(always)]
    pub(super) fn next(&self) -> (Time, Coming) {
        match self {
            Self::Alone(host) => host.next(),
            Self::Group(group) => (group.due(), Coming::Group),
        }
    }
}

/// A hosted stream's next event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Coming {
    /// Idle timers of a stream's batches.
    Timers,
    /// A loop iteration ends.
    Turn,
    /// A paused server resumes reading from its clients.
    Thaw,
    /// An event in the replica group.
    Group,
}
