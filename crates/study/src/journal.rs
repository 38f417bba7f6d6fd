//! The finished runs of a study in progress, one JSON line each, in the order of execution.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::marker::PhantomData;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use crate::StudyError;

const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(crate) struct Journal<T> {
    path: PathBuf,
    /// Opened by the first use, so that a study that never runs leaves nothing.
    file: Option<File>,
    records: PhantomData<T>,
}

impl<T> Journal<T> {
    /// Closes the file.
    pub(crate) fn into_path(self) -> PathBuf {
        self.path
    }
}

impl<T: Serialize + DeserializeOwned> Journal<T> {
    /// The name depends on `identity`, so only the same study by the same version finds the file.
    pub(crate) fn new(folder: &Path, identity: &Value) -> Self {
        let hash = xxh3_64(identity.to_string().as_bytes());
        Self {
            path: folder.join(format!("resume-{hash:016x}-{VERSION}.jsonl")),
            file: None,
            records: PhantomData,
        }
    }

    /// A note about a journal in the same folder that another version wrote. Its runs may differ from this
    /// version's, so it is neither used nor removed.
    pub(crate) fn of_another_version(&self) -> Option<String> {
        let entries = self.path.parent()?.read_dir().ok()?;
        let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let notes = names.filter_map(|name| {
            let stem = name.strip_prefix("resume-")?.strip_suffix(".jsonl")?;
            let version = stem.split_once('-').map_or("0.1.1 or earlier", |(_, version)| version);
            (version != VERSION).then(|| {
                format!("The sweep restarts, because only tidegate {version} can resume from {name}. That file is kept.")
            })
        });
        notes.min()
    }

    /// Reads up to `limit` records, and drops a last line that a crash left incomplete.
    pub(crate) fn replay(
        &mut self,
        limit: usize,
        mut take: impl FnMut(T),
    ) -> Result<(), StudyError> {
        if !self.path.exists() {
            return Ok(());
        }
        self.with_file(|file| {
            let (mut reader, mut length) = (BufReader::new(file), 0);
            for _ in 0..limit {
                let mut line = Vec::new();
                reader.read_until(b'\n', &mut line)?;
                match serde_json::from_slice(&line) {
                    Ok(record) if line.ends_with(b"\n") => take(record),
                    _ => break,
                }
                length += line.len() as u64;
            }
            file.set_len(length)
        })
    }

    pub(crate) fn append(&mut self, record: &T) -> Result<(), StudyError> {
        self.with_file(|mut file| {
            file.write_all((serde_json::to_string(record)? + "\n").as_bytes())
        })
    }

    fn with_file(&mut self, work: impl FnOnce(&File) -> io::Result<()>) -> Result<(), StudyError> {
        let open = || {
            let file = File::options()
                .read(true)
                .append(true)
                .create(true)
                .open(&self.path)?;
            match file.try_lock() {
                Err(std::fs::TryLockError::WouldBlock) => {
                    Err(io::Error::other("the same study is already running"))
                }
                _ => Ok(file),
            }
        };
        let file = self.file.take().map_or_else(open, Ok);
        file.and_then(|file| work(self.file.insert(file)))
            .map_err(|error| StudyError::Environment(format!("{}: {error}", self.path.display())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sample;

    #[test]
    fn a_torn_line_is_dropped_and_another_sweep_starts_afresh() {
        let folder = tempfile::tempdir().unwrap();
        let resume = |identity: &str| {
            let mut journal = Journal::new(folder.path(), &identity.into());
            let mut samples = 0;
            journal.replay(10, |_| samples += 1).unwrap();
            journal.append(&Sample::default()).unwrap();
            journal
                .with_file(|mut file| file.write_all(b"{\"sta"))
                .unwrap();
            samples
        };
        assert_eq!(["a", "a", "b", "a"].map(resume), [0, 1, 0, 2]);
    }
}
