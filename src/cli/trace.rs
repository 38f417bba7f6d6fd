//! The `--trace` file, written under a temporary name until it is complete.

use std::io::{BufWriter, IntoInnerError};
use std::path::{Path, PathBuf};

use super::exit::Failure;
use super::files::cannot_write;
use tidegate_core::machine::Time;
use tidegate_model::event::{Event, Observer};
use tidegate_report::{AtomicFile, PerfettoWriter};
use tidegate_scenario::Config;
use tidegate_sim::determinism::TraceWriter;

/// A trace file that is being written.
pub(super) struct Trace {
    writer: Writer,
    path: PathBuf,
}

enum Writer {
    Lines(TraceWriter<BufWriter<AtomicFile>>),
    Perfetto(PerfettoWriter<BufWriter<AtomicFile>>),
}

impl Trace {
    /// Starts a Perfetto trace if `path` ends in `perfetto.json`, and otherwise one with a line per event.
    pub(super) fn create(path: &Path, config: &Config) -> Result<Self, Failure> {
        let file = AtomicFile::create(path).map_err(|error| cannot_write(path, &error))?;
        let out = BufWriter::new(file);
        let name = path.to_string_lossy().to_lowercase();
        let is_json = name.ends_with("perfetto.json");
        if name.ends_with(".json") && !is_json {
            super::print::note(
                "writing one line per event; for Perfetto, name the trace NAME.perfetto.json",
            );
        }
        Ok(Self {
            writer: if is_json {
                Writer::Perfetto(PerfettoWriter::with_faults(out, &config.faults))
            } else {
                Writer::Lines(TraceWriter::new(out))
            },
            path: path.to_owned(),
        })
    }

    /// Renames the file into place, or returns the first write error.
    pub(super) fn finish(self) -> Result<(), Failure> {
        let buffer = match self.writer {
            Writer::Lines(writer) => writer.finish(),
            Writer::Perfetto(writer) => writer.finish(),
        };
        let file = buffer.and_then(|buffer| {
            let file = buffer.into_inner().map_err(IntoInnerError::into_error)?;
            file.commit()
        });
        file.map_err(|error| cannot_write(&self.path, &error))
    }
}

impl Observer for Trace {
    fn see(&mut self, at: Time, event: &Event) {
        match &mut self.writer {
            Writer::Lines(writer) => writer.see(at, event),
            Writer::Perfetto(writer) => writer.see(at, event),
        }
    }
}
