//! Valid settings, expanded into the topic's entries and keys.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_core::machine::Time;

use crate::Settings;
use crate::event::{ConsumerId, Indexes, Key, KeyHash, MessageId, Position};
use crate::settings::{Action, Fault, Messages};
use crate::variant::Variant;

const MAX_BACKOFF: Time = Time::from_secs(600);

pub(crate) struct Plan {
    pub(crate) settings: Settings,
    /// By position.
    pub(crate) entries: Vec<Entry>,
    pub(crate) key_names: Vec<String>,
    /// By key.
    hashes: Vec<KeyHash>,
    /// The initial assignment, by hash.
    pub(crate) owners: Vec<ConsumerId>,
    /// The faults other than outages, in time order.
    pub(crate) changes: Vec<Fault>,
}

pub(crate) struct Entry {
    pub(crate) published: Time,
    key: Key,
    group: usize,
    /// 1 for the first entry of its key.
    pub(crate) ordinal: usize,
}

impl Messages {
    fn key_name(&self, entry: usize) -> String {
        match self.keys {
            1 => self.key.clone(),
            keys => format!("{}.{}", self.key, entry % keys + 1),
        }
    }

    pub(crate) fn published(&self, entry: usize) -> Time {
        self.at.0 + Time::from_nanos(self.every.0.as_nanos() * entry as u64)
    }
}

impl Settings {
    /// In order of first appearance.
    pub(crate) fn key_names(&self) -> Vec<String> {
        let mut seen = BTreeSet::new();
        let names = self
            .messages
            .iter()
            .flat_map(|group| (0..group.keys).map(|entry| group.key_name(entry)));
        names.filter(|name| seen.insert(name.clone())).collect()
    }

    pub(crate) fn message_count(&self) -> usize {
        self.messages
            .iter()
            .map(|group| group.count * group.batch as usize)
            .sum()
    }

    /// The faults that connect or disconnect a consumer.
    pub(crate) fn membership(&self, consumer: ConsumerId) -> impl Iterator<Item = &Fault> {
        self.faults.iter().filter(move |fault| {
            fault.consumer == Some(consumer) && fault.action != Action::Reassign
        })
    }
}

impl Plan {
    pub(crate) fn new(settings: &Settings) -> Self {
        let key_names = settings.key_names();
        let keys: BTreeMap<&String, Key> = key_names.iter().zip(0..).collect();
        let mut hashes: Vec<KeyHash> = (0..keys.len()).collect();
        let mut owners: Vec<_> = hashes
            .iter()
            .map(|hash| hash % settings.consumers.count)
            .collect();
        for key in &settings.keys {
            let index = keys[&key.name];
            hashes[index] = key
                .collides_with
                .as_ref()
                .map_or(index, |other| keys[other]);
            owners[index] = key.owner.unwrap_or(owners[index]);
        }
        let mut entries = Vec::new();
        for (group, messages) in settings.messages.iter().enumerate() {
            entries.extend((0..messages.count).map(|entry| Entry {
                published: messages.published(entry),
                key: keys[&messages.key_name(entry)],
                group,
                ordinal: 0,
            }));
        }
        entries.sort_by_key(|entry| entry.published);
        let mut counts = vec![0; keys.len()];
        for entry in &mut entries {
            counts[entry.key] += 1;
            entry.ordinal = counts[entry.key];
        }
        let mut changes = settings.faults.clone();
        changes.retain(|fault| fault.action != Action::Outage);
        changes.sort_by_key(|fault| fault.from);
        Self {
            settings: settings.clone(),
            entries,
            key_names,
            hashes,
            owners,
            changes,
        }
    }

    pub(crate) fn has(&self, variant: Variant) -> bool {
        self.settings.variants.contains(&variant)
    }

    pub(crate) fn key(&self, position: Position) -> Key {
        self.entries[position].key
    }

    pub(crate) fn hash_of(&self, position: Position) -> KeyHash {
        self.hashes[self.key(position)]
    }

    pub(crate) fn hash_named(&self, name: Option<&String>) -> KeyHash {
        let key = self.key_names.iter().position(|key| Some(key) == name);
        self.hashes[key.expect("validation checks the keys of faults")]
    }

    pub(crate) fn group(&self, position: Position) -> &Messages {
        &self.settings.messages[self.entries[position].group]
    }

    /// All batch indexes, by position.
    pub(crate) fn all_indexes(&self) -> Vec<Indexes> {
        (0..self.entries.len())
            .map(|position| Indexes::MAX >> (Indexes::BITS - self.group(position).batch))
            .collect()
    }

    pub(crate) fn nack_delay(&self, position: Position, redeliveries: u32) -> Time {
        let consumers = &self.settings.consumers;
        let first = self
            .group(position)
            .nack_delay
            .unwrap_or(consumers.nack_delay)
            .0;
        let factor = u64::from(consumers.nack_backoff).saturating_pow(redeliveries);
        Time::from_nanos(first.as_nanos().saturating_mul(factor)).min(MAX_BACKOFF.max(first))
    }

    /// The periods in which an entry cannot be processed.
    pub(crate) fn outages(
        &self,
        position: Position,
    ) -> impl Iterator<Item = std::ops::Range<Time>> {
        let name = &self.key_names[self.key(position)];
        let faults = self
            .settings
            .faults
            .iter()
            .filter(move |fault| fault.key.as_ref().is_none_or(|key| key == name));
        faults.filter_map(|fault| Some(fault.from.0..fault.until?.0))
    }

    /// `A2`, or `K7#2` if the key ends in a digit.
    pub(crate) fn name(&self, position: Position) -> String {
        let key = &self.key_names[self.key(position)];
        let separator = if key.ends_with(char::is_numeric) {
            "#"
        } else {
            ""
        };
        format!("{key}{separator}{}", self.entries[position].ordinal)
    }

    pub(crate) fn message_name(&self, id: MessageId) -> String {
        match self.group(id.position).batch {
            1 => self.name(id.position),
            _ => format!("{}[{}]", self.name(id.position), id.index),
        }
    }

    pub(crate) fn hash_name(&self, hash: KeyHash) -> String {
        format!("hash({})", self.key_names[hash])
    }
}
