//! The output of `sim` and `live`: result file, charts, HTML report, and a table or JSON on stdout.
//!
//! Runs are written as they finish, so they do not accumulate in memory.

use std::fs::File;
use std::io::{self, BufWriter, Seek as _, Write};
use std::path::Path;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::ci::CiArguments;
use super::exit::Failure;
use super::folder::{Folder, RunIdentity, move_aside, move_result_aside};
use super::real_server::write_logs;
use super::report::{ChartFiles, write_page};
use super::{print, results};
use tidegate_report::document::Document;
use tidegate_report::{AtomicFile, RunReport, SetTable, SetWriter, write_atomically};

/// The maximum number of failed runs listed on the terminal.
const SHOWN: usize = 10;

/// Output options.
pub(super) struct OutputOptions<'a> {
    /// `--out`.
    pub(super) folder: Option<&'a Path>,
    /// `--json`.
    pub(super) json: bool,
    /// Determines the folder without `--out`.
    pub(super) identity: RunIdentity<'a>,
    /// The number of runs.
    pub(super) runs: usize,
}

/// Writes a command's results.
pub(super) struct Output {
    // Dropped before `folder`, which cannot be removed while it holds a set's temporary file.
    kept: Kept,
    /// `None` with `--json` and no `--out`.
    folder: Option<Folder>,
    json: bool,
    replacement: Replacement,
}

/// Decides what happens to a result that is already in the folder.
#[derive(Clone, Copy)]
struct Replacement {
    is_default_folder: bool,
    /// The [`fingerprint`] of the new runs.
    fingerprint: Option<u64>,
}

/// Extends a hash that identifies a sequence of runs. `None` once a run is not reproducible.
fn fingerprint(so_far: Option<u64>, run: &RunReport) -> Option<u64> {
    let identity = (
        &run.tool_version,
        &run.config_hash,
        run.seed,
        run.trace_hash.as_ref()?,
    );
    Some(xxh3_64_with_seed(
        format!("{identity:?}").as_bytes(),
        so_far?,
    ))
}

impl Replacement {
    /// Moves the previous result aside, unless the new one reproduces it.
    fn keep_previous(self, folder: &Folder) -> Result<(), Failure> {
        if !folder.result().is_file() {
            return Ok(());
        }
        let mut previous = Some(0);
        let read = results::for_each_run(&[folder.result()], |run| {
            previous = fingerprint(previous, &run);
            Ok(())
        });
        if read.is_ok() && previous.is_some() && previous == self.fingerprint {
            return Ok(());
        }
        let aside = if self.is_default_folder {
            move_aside(&folder.path)?
        } else {
            Some(move_result_aside(&folder.path)?)
        };
        if let Some(aside) = aside {
            print::note(&format!("moved the previous result to {}", aside.display()));
        }
        Ok(())
    }
}

enum Kept {
    One(Option<Box<RunReport>>),
    Several(Box<Several>),
}

/// A set being written.
struct Several {
    writer: SetWriter<BufWriter<Spool>>,
    table: SetTable,
}

/// What was written, for the exit status.
#[derive(Default)]
pub(super) struct Written {
    pub(super) left: Option<String>,
    pub(super) unexpected: Vec<String>,
    pub(super) document: Document,
}

impl Output {
    /// Creates the folder and checks that it is writable before a long run starts.
    ///
    /// # Errors
    /// It cannot be created or is not writable.
    pub(super) fn open(options: &OutputOptions<'_>) -> Result<Self, Failure> {
        let folder = match (options.folder, options.json) {
            (None, true) => None,
            (Some(named), _) => Some(named.to_owned()),
            (None, false) => Some(options.identity.folder(Path::new("results"))),
        };
        let folder = folder.as_deref().map(Folder::open).transpose()?;
        let kept = if options.runs == 1 {
            Kept::One(None)
        } else {
            let spool = match &folder {
                Some(folder) => AtomicFile::create(&folder.result()).map(Spool::Adjacent),
                None => tempfile::tempfile().map(Spool::Anonymous),
            };
            let writer =
                spool.and_then(|spool| SetWriter::new(BufWriter::new(spool), options.runs as u64));
            Kept::Several(Box::new(Several {
                writer: writer.map_err(|error| cannot_write(folder.as_ref(), &error))?,
                table: SetTable::new(print::colour()),
            }))
        };
        Ok(Self {
            kept,
            folder,
            json: options.json,
            replacement: Replacement {
                is_default_folder: options.folder.is_none(),
                fingerprint: Some(0),
            },
        })
    }

    pub(super) fn folder(&self) -> Option<&Path> {
        self.folder.as_ref().map(|folder| folder.path.as_path())
    }

    /// Adds the next result.
    ///
    /// # Errors
    /// It cannot be written.
    pub(super) fn add(&mut self, result: RunReport) -> Result<(), Failure> {
        self.replacement.fingerprint = fingerprint(self.replacement.fingerprint, &result);
        match &mut self.kept {
            Kept::One(kept) => *kept = Some(Box::new(result)),
            Kept::Several(several) => {
                several.table.add(&result);
                let added = several.writer.add_report(&result);
                added.map_err(|error| cannot_write(self.folder.as_ref(), &error))?;
            }
        }
        Ok(())
    }

    /// Writes the remaining output and prints the summary. `partial` means that runs are missing.
    ///
    /// # Errors
    /// Some output cannot be written. The rest is still attempted.
    pub(super) fn finish(self, partial: bool) -> Result<Written, Failure> {
        let Self {
            folder,
            json,
            kept,
            replacement,
        } = self;
        let left = folder.as_ref().map_or_else(
            || "on stdout".to_owned(),
            |folder| format!("in {}", folder.path.display()),
        );
        let (unexpected, document) = match kept {
            // Without any result, leave nothing behind, not even the folder.
            Kept::One(None) => return Ok(Written::default()),
            Kept::Several(several) if several.writer.runs() == 0 => return Ok(Written::default()),
            Kept::One(Some(result)) => finish_one(folder.as_ref(), replacement, json, &result)?,
            Kept::Several(several) => {
                finish_several(folder.as_ref(), replacement, json, *several, partial)?
            }
        };
        if !json {
            print::out(&format!("\nresults {left}\n"))?;
        }
        Ok(Written {
            left: Some(format!("the results so far are {left}, marked partial")),
            unexpected,
            document,
        })
    }
}

fn finish_one(
    folder: Option<&Folder>,
    replacement: Replacement,
    json: bool,
    result: &RunReport,
) -> Result<(Vec<String>, Document), Failure> {
    let unexpected = if result.expected {
        Vec::new()
    } else {
        vec![result.replay.clone()]
    };
    let document = result.document();
    // Save the result first, so that a later failure cannot lose it. Print it even if saving fails.
    let kept = folder.map_or(Ok(()), |folder| {
        replacement.keep_previous(folder)?;
        write_atomically(&folder.result(), result.to_json().as_bytes())
            .map_err(|error| cannot_write(Some(folder), &error))?;
        if let Some(server) = &result.details.real_server {
            write_logs(&folder.result(), &server.logs)
                .map_err(|error| cannot_write(Some(folder), &error))?;
        }
        write_page(&document, &folder.path.join("report"), ChartFiles::All).map(|_| ())
    });
    let text = if json {
        result.to_json()
    } else {
        document.text(print::colour())
    };
    let printed = print::out(&text);
    kept.and(printed).map(|()| (unexpected, document))
}

fn finish_several(
    folder: Option<&Folder>,
    replacement: Replacement,
    json: bool,
    several: Several,
    partial: bool,
) -> Result<(Vec<String>, Document), Failure> {
    let cannot = |error: io::Error| cannot_write(folder, &error);
    let (summary, spool) = several.writer.finish(partial).map_err(cannot)?;
    let mut spool = spool
        .into_inner()
        .map_err(|error| cannot(error.into_error()))?;
    let document = several.table.into_document(&summary);
    let printed = if json {
        spool
            .rewind()
            .map_err(cannot)
            .and_then(|()| print::copy(&mut spool))
    } else {
        print::out(&document.text(print::colour()))
    };
    folder.map_or(Ok(()), |folder| replacement.keep_previous(folder))?;
    // Keep the file even if printing failed.
    match spool {
        Spool::Adjacent(file) => file.commit().map_err(cannot)?,
        Spool::Anonymous(_) => {}
    }
    printed.map(|()| (summary.replay, document))
}

impl Written {
    /// Writes the CI files and returns the command's outcome. `signal` is the signal that ended it early, if any.
    ///
    /// # Errors
    /// There was a signal, or a run did not meet its expectations.
    pub(super) fn conclude(
        &self,
        command: &str,
        ci: &CiArguments,
        signal: Option<u8>,
    ) -> Result<(), Failure> {
        ci.conclude(command, &self.document, self.outcome(signal))
    }

    fn outcome(&self, signal: Option<u8>) -> Result<(), Failure> {
        if let Some(number) = signal {
            let left = self.left.clone();
            return Err(Failure::Signal { number, left });
        }
        if self.unexpected.is_empty() {
            return Ok(());
        }
        let mut message = match self.unexpected.len() {
            1 => "the run did not meet its expectations. To reproduce:".to_owned(),
            count => {
                format!("{count} runs did not meet their expectations. To reproduce:")
            }
        };
        for replay in self.unexpected.iter().take(SHOWN) {
            message.push_str("\n  ");
            message.push_str(replay);
        }
        if self.unexpected.len() > SHOWN {
            message.push_str("\n  and more, listed in the result file");
        }
        if let Some(note) = tidegate_scenario::replay_note(&message) {
            message.push_str(&format!("\nnote: {note}"));
        }
        Err(Failure::Unexpected(message))
    }
}

fn cannot_write(folder: Option<&Folder>, error: &io::Error) -> Failure {
    let what = folder.map_or_else(
        || "a temporary file".to_owned(),
        |folder| folder.result().display().to_string(),
    );
    Failure::Surroundings(format!("{what}: cannot be written: {error}"))
}

/// The file to which a set is streamed.
enum Spool {
    Adjacent(AtomicFile),
    Anonymous(File),
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Adjacent(file) => file.write(bytes),
            Self::Anonymous(file) => file.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Adjacent(file) => file.flush(),
            Self::Anonymous(file) => file.flush(),
        }
    }
}

impl io::Read for Spool {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Adjacent(file) => file.read(bytes),
            Self::Anonymous(file) => file.read(bytes),
        }
    }
}

impl io::Seek for Spool {
    fn seek(&mut self, position: io::SeekFrom) -> io::Result<u64> {
        match self {
            Self::Adjacent(file) => file.seek(position),
            Self::Anonymous(file) => file.seek(position),
        }
    }
}
