//! The streams that the captures mention, and which subjects they capture.

use std::collections::BTreeMap;

use super::Mark;
use crate::capture::{Action, Name, StreamConfig, Topic};

/// Bounds the memory, and the search for a batch's stream.
const MAX_STREAMS: usize = 2_000;

#[derive(Default)]
struct Stream {
    /// Per account, if the log names it.
    configs: BTreeMap<Option<Name>, StreamConfig>,
    /// When it was deleted in an account.
    deleted: BTreeMap<Option<Name>, Mark>,
}

/// Where a subject leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    Stream {
        name: Name,
        no_ack: bool,
    },
    Deleted(Mark),
    /// The captures show all streams, and none captures the subject.
    Nowhere,
    /// The streams that the captures show do not capture it, but there may be others.
    NoneOfKnown,
    Unknown,
}

#[derive(Default)]
pub(crate) struct Streams {
    streams: BTreeMap<Name, Stream>,
    /// The log has traced a server since its start, so it mentions each of its streams.
    pub(super) shows_all: bool,
}

impl Streams {
    /// Notes that a stream may exist.
    pub(crate) fn mention(&mut self, name: Name) {
        if self.streams.len() < MAX_STREAMS {
            self.streams.entry(name).or_default();
        } else {
            self.shows_all = false;
        }
    }

    pub(super) fn configure(&mut self, account: Option<Name>, config: StreamConfig) {
        self.mention(config.name);
        if let Some(stream) = self.streams.get_mut(&config.name) {
            stream.deleted.remove(&account);
            stream.configs.insert(account, config);
        }
    }

    /// Undoes the mention by a request to create a stream, which failed.
    pub(super) fn forget_if_unknown(&mut self, name: Name, action: Action) {
        if action == Action::Create
            && self
                .streams
                .get(&name)
                .is_some_and(|stream| stream.configs.is_empty())
        {
            self.streams.remove(&name);
        }
    }

    pub(super) fn delete(&mut self, account: Option<Name>, name: Name, mark: Mark) {
        if let Some(stream) = self.streams.get_mut(&name) {
            stream.deleted.insert(account, mark);
        }
    }

    /// Whether an account's stream is known not to capture `topic`.
    pub(super) fn excludes(&self, account: Option<Name>, name: Name, topic: &Topic) -> bool {
        self.streams.get(&name).is_some_and(|stream| {
            let mut own = stream
                .configs
                .iter()
                .filter(|(owner, _)| !Name::differ(account, **owner))
                .peekable();
            own.peek().is_some() && !own.any(|(_, config)| captures(config, topic))
        })
    }

    pub(crate) fn destination(&self, account: Option<Name>, topic: &Topic) -> Destination {
        let mut deleted = None;
        for stream in self.streams.values() {
            for (owner, config) in &stream.configs {
                if Name::differ(account, *owner) || !captures(config, topic) {
                    continue;
                }
                match stream.deleted.get(owner) {
                    Some(mark) => deleted = deleted.max(Some(*mark)),
                    None => {
                        return Destination::Stream {
                            name: config.name,
                            no_ack: config.no_ack,
                        };
                    }
                }
            }
        }
        let known = self
            .streams
            .values()
            .filter(|stream| !stream.configs.is_empty())
            .count();
        match deleted {
            Some(mark) => Destination::Deleted(mark),
            None if self.shows_all && known == self.streams.len() => Destination::Nowhere,
            None if known > 0 => Destination::NoneOfKnown,
            None => Destination::Unknown,
        }
    }
}

fn captures(config: &StreamConfig, topic: &Topic) -> bool {
    config.subjects.iter().any(|filter| filter.matches(topic))
}
