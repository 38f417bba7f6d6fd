//! The `--trace` file: one line per event, written under a temporary name until it is complete.

use std::io::{BufWriter, IntoInnerError};
use std::path::{Path, PathBuf};

use super::exit::Failure;
use super::files::cannot_write;
use crate::report::AtomicFile;
use crate::sim::determinism::TraceWriter;

/// A trace file that is being written.
pub(super) struct Trace {
    pub(super) writer: TraceWriter<BufWriter<AtomicFile>>,
    path: PathBuf,
}

impl Trace {
    pub(super) fn create(path: &Path) -> Result<Self, Failure> {
        let file = AtomicFile::create(path).map_err(|error| cannot_write(path, &error))?;
        Ok(Self {
            writer: TraceWriter::new(BufWriter::new(file)),
            path: path.to_owned(),
        })
    }

    /// Renames the file into place, or returns the first write error.
    pub(super) fn finish(self) -> Result<(), Failure> {
        let file = self.writer.finish().and_then(|buffer| {
            let file = buffer.into_inner().map_err(IntoInnerError::into_error)?;
            file.commit()
        });
        file.map_err(|error| cannot_write(&self.path, &error))
    }
}
