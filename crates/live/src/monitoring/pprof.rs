//! Reads a Go CPU profile: `profile.proto` of the pprof project, compressed with gzip.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;

use flate2::read::GzDecoder;
use quick_protobuf::BytesReader;

/// A profile of a few seconds has less than a megabyte.
const MAX_BYTES: u64 = 32 << 20;

// The field numbers of `profile.proto`.
const PROFILE_SAMPLE: u32 = 2;
const PROFILE_LOCATION: u32 = 4;
const PROFILE_FUNCTION: u32 = 5;
const PROFILE_STRING: u32 = 6;
const SAMPLE_LOCATIONS: u32 = 1;
const SAMPLE_VALUES: u32 = 2;
const ID: u32 = 1;
const LOCATION_LINE: u32 = 4;
const LINE_FUNCTION: u32 = 1;
const FUNCTION_NAME: u32 = 2;

const VARINT: u32 = 0;
const LENGTH_DELIMITED: u32 = 2;

/// For each of `suffixes`, the CPU nanoseconds in and below the functions whose name ends with it.
///
/// # Errors
/// The bytes are not a profile.
pub(super) fn cumulative_ns<const N: usize>(
    compressed: &[u8],
    suffixes: [&str; N],
) -> Result<[u64; N], String> {
    let mut bytes = Vec::new();
    GzDecoder::new(compressed)
        .take(MAX_BYTES)
        .read_to_end(&mut bytes)
        .map_err(|error| format!("the profile is not gzip: {error}"))?;
    sum(&bytes, suffixes).map_err(|error| format!("the profile is malformed: {error}"))
}

fn sum<const N: usize>(bytes: &[u8], suffixes: [&str; N]) -> quick_protobuf::Result<[u64; N]> {
    let profile = Message::read(bytes)?;
    let strings: Vec<&[u8]> = profile.nested(PROFILE_STRING).collect();
    let mut names = BTreeMap::new();
    for function in profile.nested(PROFILE_FUNCTION) {
        let function = Message::read(function)?;
        let name = strings.get(function.number(FUNCTION_NAME) as usize);
        names.insert(function.number(ID), name.copied().unwrap_or_default());
    }
    // A location has several lines where calls were inlined.
    let mut matching = suffixes.map(|_| BTreeSet::new());
    for location in profile.nested(PROFILE_LOCATION) {
        let location = Message::read(location)?;
        for line in location.nested(LOCATION_LINE) {
            let name = names.get(&Message::read(line)?.number(LINE_FUNCTION));
            for (ids, suffix) in matching.iter_mut().zip(suffixes) {
                if name.is_some_and(|name| name.ends_with(suffix.as_bytes())) {
                    ids.insert(location.number(ID));
                }
            }
        }
    }
    let mut totals = [0_u64; N];
    for sample in profile.nested(PROFILE_SAMPLE) {
        let sample = Message::read(sample)?;
        let stack = sample.repeated(SAMPLE_LOCATIONS)?;
        // The values are a count and then nanoseconds.
        let nanos = sample.repeated(SAMPLE_VALUES)?.pop().unwrap_or(0);
        for (total, ids) in totals.iter_mut().zip(&matching) {
            if stack.iter().any(|id| ids.contains(id)) {
                *total = total.saturating_add(nanos);
            }
        }
    }
    Ok(totals)
}

/// The fields of a protobuf message, by number.
#[derive(Default)]
struct Message<'a> {
    numbers: Vec<(u32, u64)>,
    nested: Vec<(u32, &'a [u8])>,
}

impl<'a> Message<'a> {
    fn read(bytes: &'a [u8]) -> quick_protobuf::Result<Self> {
        let (mut message, mut reader) = (Self::default(), BytesReader::from_bytes(bytes));
        while !reader.is_eof() {
            let tag = reader.next_tag(bytes)?;
            match tag & 7 {
                VARINT => message.numbers.push((tag >> 3, reader.read_uint64(bytes)?)),
                LENGTH_DELIMITED => message.nested.push((tag >> 3, reader.read_bytes(bytes)?)),
                // A profile has no field of another type.
                other => return Err(quick_protobuf::Error::UnknownWireType(other as u8)),
            }
        }
        Ok(message)
    }

    fn nested(&self, field: u32) -> impl Iterator<Item = &'a [u8]> {
        let found = self
            .nested
            .iter()
            .filter(move |(number, _)| *number == field);
        found.map(|(_, bytes)| *bytes)
    }

    /// Zero if the field is absent, as protobuf defines it.
    fn number(&self, field: u32) -> u64 {
        let found = self.numbers.iter().find(|(number, _)| *number == field);
        found.map_or(0, |(_, value)| *value)
    }

    /// Go packs a repeated field only if it has more than two values.
    fn repeated(&self, field: u32) -> quick_protobuf::Result<Vec<u64>> {
        let single = self.numbers.iter().filter(|(number, _)| *number == field);
        let mut values: Vec<u64> = single.map(|(_, value)| *value).collect();
        for packed in self.nested(field) {
            let mut reader = BytesReader::from_bytes(packed);
            while !reader.is_eof() {
                values.push(reader.read_uint64(packed)?);
            }
        }
        Ok(values)
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    /// Location 1 is `s.loop`, location 2 is `s.write` inlined into `s.loop`, and location 3 is `s.write`.
    const PROFILE: &[u8] = b"\x32\x00\x32\x06s.loop\x32\x07s.write\
        \x2a\x04\x08\x01\x10\x01\x2a\x04\x08\x02\x10\x02\
        \x22\x06\x08\x01\x22\x02\x08\x01\
        \x22\x0a\x08\x02\x22\x02\x08\x02\x22\x02\x08\x01\
        \x22\x06\x08\x03\x22\x02\x08\x02\
        \x12\x06\x08\x01\x10\x01\x10\x0a\
        \x12\x09\x0a\x03\x02\x01\x01\x10\x01\x10\x14\
        \x12\x06\x08\x03\x10\x01\x10\x28";

    #[test]
    fn counts_each_sample_once() {
        assert_eq!(
            sum(PROFILE, [".loop", ".write", ".other"]).unwrap(),
            [30, 60, 0]
        );
    }

    #[test]
    fn damaged_profile_never_panics() {
        assert!(
            cumulative_ns(PROFILE, [".loop"])
                .unwrap_err()
                .contains("not gzip")
        );
        let mut rejected = 0;
        for seed in 0..5_000_u64 {
            let random = xxh3_64(&seed.to_le_bytes()) as usize;
            let mut bytes = PROFILE.to_vec();
            bytes[random % PROFILE.len()] = (random >> 16) as u8;
            bytes.truncate(PROFILE.len() - (random >> 24) % 3);
            rejected += usize::from(sum(&bytes, [".loop"]).is_err());
        }
        assert!((1..5_000).contains(&rejected), "{rejected}");
    }
}
