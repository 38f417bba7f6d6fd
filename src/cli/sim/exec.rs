//! `--exec`: a program in place of the scenario's fast or atomic publishers, for `sim`, `hunt` and `live`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueHint};

use crate::cli::Failure;
use crate::cli::hint::QUOTE_COMMAND;
use crate::cli::real_server::for_flag;
use crate::run::ShellCommand;
use tidegate_core::units::Span;
use tidegate_real_server::Overlay;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
pub(in crate::cli) struct ExecArguments {
    /// Run this quoted Node.js, Python or Go command in simulated time, in place of each fast or atomic publisher
    #[arg(long, value_name = "COMMAND", value_hint = ValueHint::CommandString)]
    exec: Option<String>,
    /// Report a busy loop if the command computes for this much wall time without waiting [default: 10s]
    #[arg(long, value_name = "TIME", requires = "exec", value_parser = parse_timeout)]
    exec_timeout: Option<Duration>,
    /// Make `go run` and `go build` in the command produce programs for simulated time, so that they need no changes
    #[arg(long, requires = "exec")]
    go_overlay: bool,
}

impl ExecArguments {
    pub(in crate::cli) const fn is_set(&self) -> bool {
        self.exec.is_some()
    }

    /// The command, if there is one. `files` are the positional arguments, which may be its stray words.
    pub(in crate::cli) fn command(
        &self,
        files: &[PathBuf],
    ) -> Result<Option<ShellCommand>, Failure> {
        let Some(line) = self.exec.as_deref().map(str::trim) else {
            return Ok(None);
        };
        if line.is_empty() {
            return Err(Failure::Usage(
                "--exec is empty; pass the command that runs your publisher".to_owned(),
            ));
        }
        let is_source = |file: &&PathBuf| {
            let extension = file.extension().and_then(|extension| extension.to_str());
            matches!(extension, Some("js" | "mjs" | "cjs" | "ts" | "py" | "go"))
        };
        if let Some(file) = files.iter().find(is_source) {
            return Err(Failure::Usage(format!(
                "{} is not a scenario file; {QUOTE_COMMAND}",
                file.display()
            )));
        }
        let command = ShellCommand::new(line, self.exec_timeout.unwrap_or(DEFAULT_TIMEOUT));
        let command = command.map_err(|error| {
            Failure::Surroundings(format!(
                "--exec: cannot write to the temporary folder: {error}"
            ))
        })?;
        if !self.go_overlay {
            return Ok(Some(command));
        }
        let overlay = Overlay::prepare().map_err(|error| for_flag("--go-overlay", error.into()))?;
        Ok(Some(command.go_overlay(&overlay)))
    }
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    match text.parse::<Span>()?.0.as_nanos() {
        0 => Err("expected a positive duration, such as 10s".to_owned()),
        nanoseconds => Ok(Duration::from_nanos(nanoseconds)),
    }
}
