//! Deterministic payloads that can be verified when the stream is read back.
//!
//! The first 16 bytes hold the publisher, batch, sequence and a digest. The rest is filler derived from
//! the sequence. Shorter payloads contain only filler and can only be counted.

use std::ops::Range;
use std::sync::Arc;

use bytes::BufMut;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use tidegate_core::machine::Time;
use tidegate_scenario::{Config, IDENTIFIED};

/// Smallest payload that can identify its message.
pub const IDENTIFIED_BYTES: u32 = IDENTIFIED.0 as u32;

/// In a run with consumers, these bytes hold the intended send time instead of filler.
const TIMESTAMP: Range<usize> = 16..24;

/// Identifies a message within a run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Identity {
    /// Number of the publisher in the run.
    pub publisher: u32,
    /// Zero-based index among the publisher's batches.
    pub batch: u32,
    /// Batch sequence, from 1.
    pub sequence: u32,
}

/// Size of the filler table. A prime step through it makes consecutive payloads differ.
const FILLER_BYTES: usize = 4_096;
const FILLER_STEP: usize = 61;

/// Writes and verifies the payloads of one run.
///
/// The run ID is part of the digest, so payloads from other runs on the same stream are not recognised.
#[derive(Clone)]
pub struct PayloadContent {
    run: u64,
    timestamps: bool,
    filler: Arc<[u8; FILLER_BYTES]>,
    /// The publishers whose payloads are partly random instead, and the random share.
    random: Arc<[(Range<u32>, f64)]>,
}

impl PayloadContent {
    /// Creates the payload generator for the run with ID `run`.
    pub fn new(run: u64) -> Self {
        let mut filler = [0; FILLER_BYTES];
        for (index, word) in filler.chunks_exact_mut(8).enumerate() {
            word.copy_from_slice(&xxh3_64(&index.to_le_bytes()).to_le_bytes());
        }
        Self {
            run,
            timestamps: false,
            filler: Arc::new(filler),
            random: Arc::default(),
        }
    }

    /// Smallest payload that can carry a timestamp.
    pub const TIMESTAMPED_BYTES: u64 = TIMESTAMP.end as u64;

    /// Like [`PayloadContent::new`], with each group's random share, and timestamps if the scenario has consumers.
    pub fn of(config: &Config, run: u64) -> Self {
        let mut end = 0;
        let random = config.publishers.iter().filter_map(|group| {
            end += group.count;
            Some((end - group.count..end, group.random_share?))
        });
        Self {
            timestamps: !config.consumers.is_empty(),
            random: random.collect(),
            ..Self::new(run)
        }
    }

    /// Writes the intended send time into a payload, if the run needs it and it fits.
    #[inline]
    pub(super) fn stamp(&self, payload: &mut [u8], intended: Time) {
        if self.timestamps
            && let Some(field) = payload.get_mut(TIMESTAMP)
        {
            field.copy_from_slice(&intended.as_nanos().to_le_bytes());
        }
    }

    /// The intended send time in a payload of this run, if it has one.
    #[inline]
    pub fn timestamp(&self, payload: &[u8]) -> Option<Time> {
        let field = payload.get(TIMESTAMP).filter(|_| self.timestamps)?;
        Some(Time::from_nanos(u64::from_le_bytes(field.try_into().ok()?)))
    }

    /// Computes a digest from the run, identity and size, without hashing the content.
    #[inline]
    pub fn digest(&self, identity: Identity, bytes: u32) -> u32 {
        xxh3_64_with_seed(&identity.followed_by(bytes), self.run) as u32
    }

    /// Appends a payload of length `bytes` to `out`.
    #[inline]
    pub fn append(&self, identity: Identity, bytes: usize, out: &mut impl BufMut) {
        let mut rest = bytes;
        if bytes >= IDENTIFIED_BYTES as usize {
            out.put_slice(&identity.followed_by(self.digest(identity, bytes as u32)));
            rest -= IDENTIFIED_BYTES as usize;
        }
        if let Some(share) = self.random_share(identity) {
            return self.append_random(identity, rest, share, out);
        }
        let mut from = filler_start(identity);
        while rest > 0 {
            let count = rest.min(FILLER_BYTES - from);
            out.put_slice(&self.filler[from..from + count]);
            rest -= count;
            from = 0;
        }
    }

    #[inline]
    fn random_share(&self, identity: Identity) -> Option<f64> {
        let mut groups = self.random.iter();
        let found = groups.find(|(publishers, _)| publishers.contains(&identity.publisher));
        found.map(|(_, share)| *share)
    }

    /// Appends `bytes` of filler that no other message has: `share` of it random, then zeros.
    #[inline(never)]
    fn append_random(&self, identity: Identity, bytes: usize, share: f64, out: &mut impl BufMut) {
        let seed = xxh3_64_with_seed(&identity.followed_by(0), self.run);
        let word = |index: usize| xxh3_64_with_seed(&(index as u64).to_le_bytes(), seed);
        let random = ((bytes as f64 * share).round() as usize).min(bytes);
        for index in 0..random / 8 {
            out.put_u64_le(word(index));
        }
        out.put_slice(&word(random / 8).to_le_bytes()[..random % 8]);
        out.put_bytes(0, bytes - random);
    }

    /// Returns the [`PayloadContent::digest`] embedded in a payload, or a hash of the payload if it is
    /// too short. Does not verify the content.
    pub fn carried_digest(payload: &[u8]) -> u32 {
        match payload.get(12..IDENTIFIED_BYTES as usize) {
            Some(&[a, b, c, d]) => u32::from_le_bytes([a, b, c, d]),
            _ => xxh3_64(payload) as u32,
        }
    }

    /// Identifies a payload. Returns `None` if it is too short, is not from this run, or differs from
    /// what [`PayloadContent::append`] wrote.
    pub fn read(&self, payload: &[u8]) -> Option<Identity> {
        let (head, mut rest) = payload.split_at_checked(IDENTIFIED_BYTES as usize)?;
        let word = |at: usize| {
            let bytes = head[at..at + 4].try_into().unwrap_or_default();
            u32::from_le_bytes(bytes)
        };
        let identity = Identity {
            publisher: word(0),
            batch: word(4),
            sequence: word(8),
        };
        if word(12) != self.digest(identity, u32::try_from(payload.len()).ok()?) {
            return None;
        }
        if let Some(share) = self.random_share(identity) {
            let mut expected = Vec::with_capacity(rest.len());
            self.append_random(identity, rest.len(), share, &mut expected);
            let skipped = self.timestamp(payload).map_or(0, |_| TIMESTAMP.len());
            return (rest[skipped..] == expected[skipped..]).then_some(identity);
        }
        let mut from = filler_start(identity);
        if self.timestamp(payload).is_some() {
            rest = &payload[TIMESTAMP.end..];
            from = (from + TIMESTAMP.len()) % FILLER_BYTES;
        }
        while !rest.is_empty() {
            let count = rest.len().min(FILLER_BYTES - from);
            let (part, tail) = rest.split_at(count);
            if part != &self.filler[from..from + count] {
                return None;
            }
            rest = tail;
            from = 0;
        }
        Some(identity)
    }
}

impl Identity {
    /// The three fields and `word`, each little-endian.
    #[inline]
    fn followed_by(self, word: u32) -> [u8; 16] {
        let words = [word, self.sequence, self.batch, self.publisher].map(u128::from);
        (words[0] << 96 | words[1] << 64 | words[2] << 32 | words[3]).to_le_bytes()
    }
}

const fn filler_start(identity: Identity) -> usize {
    (identity.sequence as usize).wrapping_mul(FILLER_STEP) % FILLER_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_random_share_is_unique_and_verified() {
        let text = "[[publishers]]\n[[publishers]]\nname = 'b'\nrandom_share = 0.5\n[[consumers]]";
        let scenario = tidegate_scenario::Spec::parse("s.toml", text).unwrap();
        let content = PayloadContent::of(&scenario.config, 7);
        let payload = |publisher, sequence| {
            let (identity, mut payload) = (
                Identity {
                    publisher,
                    batch: 0,
                    sequence,
                },
                Vec::new(),
            );
            content.append(identity, 1_016, &mut payload);
            content.stamp(&mut payload, Time::from_secs(1));
            assert_eq!(content.read(&payload), Some(identity));
            payload
        };
        let (mut first, second) = (payload(1, 1), payload(1, 2));
        assert_eq!(first[516..], [0; 500]);
        assert_ne!(payload(0, 1)[516..], [0; 500]);
        let mut words = first[24..516].windows(8);
        assert!(words.all(|word| !second.windows(8).any(|other| other == word)));
        first[100] ^= 1;
        assert_eq!(content.read(&first), None);
    }

    const IDENTITY: Identity = Identity {
        publisher: 3,
        batch: 1,
        sequence: 4_000_000_000,
    };

    fn written(content: &PayloadContent, bytes: usize) -> Vec<u8> {
        let mut payload = Vec::new();
        content.append(IDENTITY, bytes, &mut payload);
        assert_eq!(payload.len(), bytes);
        payload
    }

    #[test]
    fn payload_identifies_its_message() {
        let content = PayloadContent::new(7);
        for bytes in [16, 17, 128, 4_095, 4_096, 100_000] {
            assert_eq!(content.read(&written(&content, bytes)), Some(IDENTITY));
        }
        for bytes in [0, 1, 15] {
            assert_eq!(content.read(&written(&content, bytes)), None);
        }
    }

    #[test]
    fn a_payload_carries_its_digest() {
        let content = PayloadContent::new(7);
        for bytes in [16, 300] {
            let carried = PayloadContent::carried_digest(&written(&content, bytes));
            assert_eq!(carried, content.digest(IDENTITY, bytes as u32));
        }
        let short = [written(&content, 15), written(&content, 14)];
        let [one, other] = short.map(|payload| PayloadContent::carried_digest(&payload));
        assert_ne!(one, other);
    }

    #[test]
    fn detects_corruption_and_foreign_runs() {
        let content = PayloadContent::new(7);
        let good = written(&content, 300);
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            assert_eq!(content.read(&bad), None, "byte {at}");
        }
        assert_eq!(content.read(&good[..299]), None);
        assert_eq!(PayloadContent::new(8).read(&good), None);
    }
}
