//! The encoding of jobs and results: MessagePack, which preserves floats exactly, compressed with zlib.

use std::io::Read as _;

use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::{ZlibDecoder, ZlibEncoder};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::JobError;

/// The limit on a decompressed message, which is reached by about ten million batches.
const MAX_BYTES: u64 = 2 << 30;
const MAX_DEPTH: usize = 64;

/// Encodes a job or a result.
pub fn encode(value: &impl Serialize) -> Bytes {
    let plain = rmp_serde::to_vec_named(value).expect("MessagePack represents every serde type");
    let mut packed = Vec::new();
    ZlibEncoder::new(&plain[..], Compression::fast())
        .read_to_end(&mut packed)
        .expect("memory does not fail");
    packed.into()
}

/// Decodes a job or a result.
///
/// # Errors
/// The bytes are corrupt, of another type, or expand to more than 2 GiB.
pub fn decode<T: DeserializeOwned>(packed: &[u8]) -> Result<T, JobError> {
    let malformed =
        |why: &dyn std::fmt::Display| JobError::Failed(format!("malformed job or result: {why}"));
    let mut plain = Vec::new();
    ZlibDecoder::new(packed)
        .take(MAX_BYTES)
        .read_to_end(&mut plain)
        .map_err(|error| malformed(&error))?;
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(&plain);
    deserializer.set_max_depth(MAX_DEPTH);
    T::deserialize(&mut deserializer).map_err(|error| malformed(&error))
}
