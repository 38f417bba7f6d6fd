//! A loaded replay file: timestamps, optional sizes, and the digest stored in results.
//!
//! The file is untrusted, so its size, row count and every row are validated.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use crate::keys::arrival::TimestampsFile;
use crate::keys::payload::{PayloadSize, SizeRange};
use crate::shown::shown;
use tidegate_core::units::{Bytes, Span};

/// Maximum file size: 64 MiB.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// The contents of a replay file. Cloning is cheap.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Moments {
    /// Nanoseconds since the publisher's start; sorted and never empty.
    pub ns: Arc<[u64]>,
    /// XXH3 of the file's contents.
    digest: u64,
    /// The size column, parallel to `ns`, and its range.
    sizes: Option<(Arc<[u32]>, SizeRange)>,
}

/// An error in a replay file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MomentsError {
    /// An error about the whole file.
    File(String),
    /// An error on a 1-based line.
    Line(usize, String),
}

impl Moments {
    /// Reads the file that `options` names, relative to `folder`.
    ///
    /// # Errors
    /// The path is not a readable regular file, or [`Moments::parse`] fails.
    pub(crate) fn read(folder: &Path, options: &TimestampsFile) -> Result<Self, MomentsError> {
        let unreadable = |error: std::io::Error| {
            MomentsError::File(format!(
                "\"{}\" cannot be read: {error}",
                shown(&options.file)
            ))
        };
        let path = folder.join(&options.file);
        // Check before opening, because opening a FIFO blocks until it has a writer.
        if !fs::metadata(&path).map_err(unreadable)?.is_file() {
            return Err(MomentsError::File(format!(
                "\"{}\" is not a regular file; save the data to a file of up to 64 MiB",
                shown(&options.file)
            )));
        }
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
            .map_err(unreadable)?;
        Self::parse(&bytes, options)
    }

    /// Parses a replay file: one timestamp per line, or CSV or TSV with a header.
    ///
    /// A timestamp is a number in `how.unit`, a duration or an ISO 8601 date. Surrounding
    /// whitespace, blank lines, `#` comments and a byte order mark are ignored, and rows are sorted
    /// by time.
    ///
    /// # Errors
    /// The file is empty or exceeds 64 MiB, 4,000,000 rows or 24 h; a row is invalid or far out of
    /// order; the digest differs; or `repeat_every` is not longer than the recording.
    pub fn parse(bytes: &[u8], options: &TimestampsFile) -> Result<Self, MomentsError> {
        let refuse = |message: String| Err(MomentsError::File(message));
        let file = shown(&options.file);
        if bytes.len() as u64 > MAX_FILE_BYTES {
            return refuse(format!(
                "\"{file}\" is larger than 64 MiB, the largest allowed"
            ));
        }
        let rows = super::parse(bytes, options)?;
        let ns: Arc<[u64]> = rows.iter().map(|row| row.ns).collect();
        let sizes: Arc<[u32]> = rows.iter().filter_map(|row| row.size).collect();
        let bounds = sizes.iter().min().zip(sizes.iter().max());
        let range = bounds.map(|(&min, &max)| SizeRange {
            min: Bytes(min.into()),
            max: Bytes(max.into()),
        });
        let Some(last) = ns.last() else {
            return refuse(format!(
                "\"{file}\" has no timestamps; at least one is needed"
            ));
        };
        if let Some(every) = options.repeat_every
            && every.0.as_nanos() <= *last
        {
            let last = Span(tidegate_core::machine::Time::from_nanos(*last));
            return refuse(format!(
                "repeat_every ({every}) must exceed the last timestamp in \"{file}\" ({last})"
            ));
        }
        let moments = Self {
            ns,
            digest: xxh3_64(bytes),
            sizes: range.map(|range| (sizes, range)),
        };
        match &options.digest {
            Some(digest) if *digest != moments.digest() => refuse(format!(
                "\"{file}\" has digest {} instead of {}; restore the file or update `digest`",
                moments.digest(),
                shown(digest)
            )),
            Some(_) | None => Ok(moments),
        }
    }

    /// The payload size in bytes of the message at `ns[index]`, if the file has a size column.
    pub fn size(&self, index: usize) -> Option<u32> {
        self.sizes.as_ref()?.0.get(index).copied()
    }

    /// The same recording played `factor` times as fast, with the same sizes and digest. The caller
    /// scales [`TimestampsFile::repeat_every`].
    pub fn sped_up(&self, factor: f64) -> Self {
        let ns = self
            .ns
            .iter()
            .map(|&ns| (ns as f64 / factor) as u64)
            .collect();
        Self { ns, ..self.clone() }
    }

    pub(crate) fn payload_range(&self) -> Option<PayloadSize> {
        self.sizes
            .as_ref()
            .map(|(_, range)| PayloadSize::Range(*range))
    }

    pub(crate) fn discard_sizes(&mut self) {
        self.sizes = None;
    }

    /// The digest of the file's contents, as 16 hexadecimal digits.
    pub fn digest(&self) -> String {
        format!("{:016x}", self.digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::arrival::{MomentOrigin, MomentUnit, Timestamps};
    use crate::replay::MAX_ROWS;
    use tidegate_core::machine::Time;

    fn file_options() -> TimestampsFile {
        Timestamps::File("moments.txt".to_owned()).read()
    }

    #[test]
    fn parses_seconds_durations_and_comments() {
        let text = b"# from an access log\n0\n0.000250 # the second\r\n\n 1ms\n1.5\n2s";
        let moments = Moments::parse(text, &file_options()).unwrap();
        assert_eq!(
            *moments.ns,
            [0, 250_000, 1_000_000, 1_500_000_000, 2_000_000_000]
        );
        assert_eq!(moments.digest().len(), 16);
    }

    #[test]
    fn ignores_byte_order_mark() {
        let moments = Moments::parse(b"\xef\xbb\xbf0\n1\n", &file_options()).unwrap();
        assert_eq!(*moments.ns, [0, 1_000_000_000]);
        let error = Moments::parse(b"0\n\xef\xbb\xbf1\n", &file_options()).unwrap_err();
        assert!(matches!(error, MomentsError::Line(2, _)), "{error:?}");
    }

    #[cfg(unix)]
    #[test]
    fn only_regular_files_are_read() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("folder")).unwrap();
        let pipe = folder.path().join("pipe");
        let status = std::process::Command::new("mkfifo").arg(&pipe).status();
        assert!(status.unwrap().success());
        for name in ["folder", "pipe", "/dev/zero"] {
            let options = TimestampsFile {
                file: name.to_owned(),
                ..file_options()
            };
            let error = Moments::read(folder.path(), &options).unwrap_err();
            let MomentsError::File(message) = error else {
                panic!("{error:?}");
            };
            assert!(
                message.starts_with(&format!("\"{name}\" is not a regular file")),
                "{message}"
            );
        }
    }

    #[test]
    fn dates_are_relative_to_first() {
        let options = TimestampsFile {
            unit: MomentUnit::Ns,
            origin: MomentOrigin::First,
            ..file_options()
        };
        let text = b"1700000000000000500\n1700000000000000500\n1700000000000001500\n";
        let moments = Moments::parse(text, &options).unwrap();
        assert_eq!(*moments.ns, [0, 0, 1_000]);
    }

    #[test]
    fn verifies_content_digest() {
        let digest = Moments::parse(b"0\n1\n", &file_options()).unwrap().digest();
        assert_ne!(
            Moments::parse(b"0\n2\n", &file_options()).unwrap().digest(),
            digest
        );
        let pinned = TimestampsFile {
            digest: Some(digest.clone()),
            ..file_options()
        };
        assert!(Moments::parse(b"0\n1\n", &pinned).is_ok());
        let error = Moments::parse(b"0\n2\n", &pinned).unwrap_err();
        let MomentsError::File(message) = error else {
            panic!("{error:?}");
        };
        assert!(message.contains(&digest), "{message}");
    }

    #[test]
    fn errors_name_the_line() {
        let table: &[(&[u8], usize, &str)] = &[
            (b"0\n1 week\n", 2, "\"1 week\" is not a timestamp"),
            (b"1\n\n-1\n", 3, "\"-1\" is not a timestamp"),
            (b"0.0.1", 1, "is not a timestamp"),
            (b"20\n1\n", 2, "1 is more than 10s out of order"),
            (b"0\n\xff\n", 2, "is not UTF-8"),
            (b"90000\n", 1, "is later than 24h"),
            (b"99999999999999999999\n", 1, "is not a timestamp"),
        ];
        for (bytes, line, words) in table {
            let error = Moments::parse(bytes, &file_options()).unwrap_err();
            let MomentsError::Line(at, message) = &error else {
                panic!("{error:?}");
            };
            assert_eq!(at, line, "{message}");
            assert!(message.contains(words), "{message}");
        }
        let empty = Moments::parse(b"# nothing\n", &file_options()).unwrap_err();
        assert!(
            matches!(empty, MomentsError::File(message) if message.contains("has no timestamps"))
        );
        let again = TimestampsFile {
            repeat_every: Some(Span(Time::from_secs(1))),
            ..file_options()
        };
        assert!(Moments::parse(b"0\n0.9\n", &again).is_ok());
        let error = Moments::parse(b"0\n1\n", &again).unwrap_err();
        assert!(
            matches!(error, MomentsError::File(message) if message.contains("repeat_every (1s)"))
        );
    }

    #[test]
    fn rejects_too_many_timestamps() {
        let text = "1\n".repeat(MAX_ROWS + 1);
        let error = Moments::parse(text.as_bytes(), &file_options()).unwrap_err();
        assert!(matches!(error, MomentsError::Line(line, _) if line == MAX_ROWS + 1));
    }
}
