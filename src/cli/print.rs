//! Output to stdout and stderr that tolerates a closed pipe.
//!
//! `println!` and `eprintln!` panic on one, so the CLI does not use them.

use std::io::{self, ErrorKind, IsTerminal as _, Read, Write as _};

use super::{Failure, source};
use crate::run::RedactedCommand;
use tidegate_report::printable;
use tidegate_scenario::{redact_override, redact_urls, user_info};

/// Writes `text` to stdout. A closed pipe is ignored, so that the exit code still reflects the run.
pub(super) fn out(text: &str) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    written(
        stdout
            .write_all(text.as_bytes())
            .and_then(|()| stdout.flush()),
    )
}

/// Copies `from` to stdout, ignoring a closed pipe.
pub(super) fn copy(from: &mut dyn Read) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    written(io::copy(from, &mut stdout).and_then(|_| stdout.flush()))
}

/// Converts the result of a write to stdout, ignoring a closed pipe.
pub(super) fn written(result: io::Result<()>) -> Result<(), Failure> {
    match result {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(Failure::Surroundings(format!(
            "stdout cannot be written: {error}"
        ))),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Writes a message to stderr, prefixed with the program name.
pub(super) fn note(text: &str) {
    log(&format!("tidegate: {text}"));
}

/// Writes lines to stderr. Secrets are hidden and control characters are escaped, because the text
/// may come from a file or a server. Write errors are ignored: there is nowhere to report them.
pub(super) fn log(text: &str) {
    let mut stderr = io::stderr().lock();
    for line in redact_arguments(text).lines() {
        let _ = writeln!(stderr, "{}", printable(&redact_urls(line)));
    }
}

/// Replaces the arguments of this process that hold a secret. An error quotes an argument that is misplaced or invalid.
pub(super) fn redact_arguments(text: &str) -> String {
    let mut text = text.to_owned();
    for argument in std::env::args_os().skip(1) {
        let argument = argument.to_string_lossy();
        let value = match argument.split_once('=') {
            Some((option, value)) if option.starts_with("--") => value,
            _ => &argument,
        };
        if text.contains(value) {
            text = text.replace(value, &redact_argument(value));
        }
    }
    text
}

fn redact_argument(argument: &str) -> String {
    if argument.starts_with("toml:") {
        return source::redact_argument(argument);
    }
    let name = argument.split('=').next().unwrap_or_default();
    let is_variable = name.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    let is_command = is_variable || name.contains(" -");
    if is_command || (!argument.contains(['=', '/']) && user_info(argument).is_some()) {
        return RedactedCommand::new(argument).line().to_owned();
    }
    redact_override(argument)
}

/// Whether stdout is a colour terminal and `NO_COLOR` is unset or empty.
pub(super) fn colour() -> bool {
    let refused = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    io::stdout().is_terminal() && !refused && !is_dumb()
}

/// Whether the terminal lacks cursor control.
pub(super) fn is_dumb() -> bool {
    std::env::var_os("TERM").is_some_and(|term| term == "dumb")
}
