//! Runs that nobody watches: control-plane faults, resuming, soak tests, metrics and reports.

mod control;
mod environments;
mod metrics;
mod outages;
mod page;
mod server;
mod soak;
mod verification;

use std::fs::File;

use crate::sandbox::{CommandOutput, Sandbox, until};
use crate::scale::{Process, words};

impl Sandbox {
    /// Starts a command line without quotes, whose stderr goes to the file `log`.
    fn start_logged(&self, log: &str, line: &str) -> Process {
        let log = File::create(self.path(log)).unwrap();
        Process(Some(
            self.command(&words(line)).stderr(log).spawn().unwrap(),
        ))
    }

    fn finish_logged(&self, log: &str, mut process: Process) -> CommandOutput {
        let done = process.wait();
        CommandOutput {
            err: self.text_or_empty(log),
            ..done
        }
    }

    fn start_worker(&self, name: &str, options: &str) -> Process {
        let worker = self.start_logged(name, &format!("worker --name {name} --jobs 1 {options}"));
        self.await_text(name, "is ready");
        worker
    }

    fn text_or_empty(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn await_text(&self, name: &str, text: &str) {
        until(text, || self.text_or_empty(name).contains(text));
    }

    /// The finished runs of the sweep that writes to `out`.
    fn journalled_runs(&self) -> usize {
        let files = self.path("out").read_dir().into_iter().flatten().flatten();
        let journals =
            files.filter(|file| file.file_name().to_string_lossy().starts_with("resume-"));
        let texts = journals.filter_map(|file| std::fs::read_to_string(file.path()).ok());
        texts.map(|text| text.lines().count()).sum()
    }
}
