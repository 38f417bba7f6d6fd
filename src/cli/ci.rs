//! `--markdown` and `--junit`: a command's verdict in the formats that CI systems display.

use std::path::PathBuf;

use clap::{Args, ValueHint};
use tidegate_report::document::{Banner, Document, Tone};
use tidegate_report::write_atomically;

use super::{Failure, files};

#[derive(Args, Debug, Default)]
pub(super) struct CiArguments {
    /// Write the summary as Markdown, for a job summary or a pull request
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
            write(path, text)?;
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
