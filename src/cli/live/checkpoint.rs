//! The checkpoint of a soak test: a partial result that outlasts a crash.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, SyncSender};
use std::thread::JoinHandle;

use crate::cli::{folder, live_progress};
use tidegate_report::{RunReport, write_atomically};

/// Writes checkpoints on its own thread, so that a slow disk cannot delay the run's faults.
pub(super) struct Checkpoints {
    path: PathBuf,
    /// `None` ends the thread.
    sender: SyncSender<Option<RunReport>>,
    /// Returns whether the file is this run's.
    thread: JoinHandle<bool>,
}

impl Checkpoints {
    pub(super) fn start(folder: &Path) -> Self {
        let path = folder.join("checkpoint.json");
        let ((sender, reports), file) = (mpsc::sync_channel::<Option<RunReport>>(1), path.clone());
        let thread = std::thread::spawn(move || {
            let (mut has_written, mut is_failing) = (false, false);
            while let Ok(Some(report)) = reports.recv() {
                if !std::mem::replace(&mut has_written, true) {
                    move_aside(&file);
                }
                let written = write_atomically(&file, report.to_json().as_bytes());
                if let (Err(error), false) = (&written, is_failing) {
                    live_progress::note(&format!("cannot write {}: {error}", file.display()));
                }
                is_failing = written.is_err();
            }
            has_written
        });
        Self {
            path,
            sender,
            thread,
        }
    }

    /// Takes reports, and skips those that arrive while others wait to be written.
    pub(super) fn writer(&self) -> impl Fn(RunReport) + Send + Sync + use<> {
        let sender = self.sender.clone();
        move |report| drop(sender.try_send(Some(report)))
    }

    /// Removes the checkpoint if a result replaces it.
    pub(super) fn finish(self, has_result: bool) {
        let _ = self.sender.send(None);
        if self.thread.join().unwrap_or(false) && has_result {
            let _ = std::fs::remove_file(self.path);
        }
    }
}

/// Keeps the checkpoint of an earlier run under another name.
fn move_aside(path: &Path) {
    let aside = folder::free_name(|number| path.with_extension(format!("{number}.json")));
    if std::fs::rename(path, &aside).is_ok() {
        live_progress::note(&format!(
            "moved the checkpoint of an earlier run to {}",
            aside.display()
        ));
    }
}
