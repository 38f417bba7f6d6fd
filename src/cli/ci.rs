//! `--markdown` and `--junit`: a command's verdict in the formats that CI systems display.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use tidegate_report::document::{Banner, Document, Tone};
use tidegate_report::write_atomically;

use super::{Failure, files};

#[derive(Args, Debug, Default)]
pub(super) struct CiArguments {
    /// Write the summary as Markdown, for a job summary or a pull request; $GITHUB_STEP_SUMMARY is appended to
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    markdown: Option<PathBuf>,
    /// Write the verdicts as JUnit XML
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    junit: Option<PathBuf>,
}

impl CiArguments {
    /// Before a long run, creates the folders and checks that the files would replace neither `inputs` nor
    /// each other.
    pub(super) fn check(&self, inputs: &[PathBuf]) -> Result<(), Failure> {
        if self.markdown.is_some() && self.markdown == self.junit {
            return Err(Failure::Usage(
                "--markdown and --junit name the same file".to_owned(),
            ));
        }
        for (flag, path) in [("--markdown", &self.markdown), ("--junit", &self.junit)] {
            let Some(path) = path else { continue };
            let created = path.parent().map_or(Ok(()), std::fs::create_dir_all);
            created.map_err(|error| files::cannot_write(path, &error))?;
            files::check_output(flag, path, inputs)?;
        }
        Ok(())
    }

    /// Writes the requested files, and passes the `outcome` of `command` on.
    pub(super) fn conclude(
        &self,
        command: &str,
        document: &Document,
        outcome: Result<(), Failure>,
    ) -> Result<(), Failure> {
        let write = |path: &PathBuf, text: String| {
            write_atomically(path, text.as_bytes())
                .map_err(|error| files::cannot_write(path, &error))
        };
        let failure = outcome.as_ref().err().map(ToString::to_string);
        if let Some(path) = &self.markdown {
            let mut text = document.markdown();
            if let Some(reason) = failure.as_ref().filter(|_| text.is_empty()) {
                let mut alone = Document::default();
                alone.push(Banner::new(command, Tone::Bad, reason));
                text = alone.markdown();
            }
            if is_step_summary(path) {
                append(path, &text).map_err(|error| files::cannot_write(path, &error))?;
            } else {
                write(path, text)?;
            }
        }
        if let Some(path) = &self.junit {
            write(
                path,
                document.junit(&format!("tidegate {command}"), failure.as_deref()),
            )?;
        }
        outcome
    }
}

/// Whether `path` is the job summary of GitHub Actions, which every command of a step adds to.
fn is_step_summary(path: &Path) -> bool {
    let Some(summary) = std::env::var_os("GITHUB_STEP_SUMMARY").map(PathBuf::from) else {
        return false;
    };
    match (path.canonicalize(), summary.canonicalize()) {
        (Ok(path), Ok(summary)) => path == summary,
        _ => path == summary,
    }
}

/// Adds `text` as a new paragraph.
fn append(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().append(true).create(true).open(path)?;
    let separator = if file.metadata()?.len() > 0 {
        "\n\n"
    } else {
        ""
    };
    file.write_all(format!("{separator}{text}").as_bytes())
}
