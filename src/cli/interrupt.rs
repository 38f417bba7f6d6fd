//! SIGINT, SIGTERM and SIGHUP: the first cancels the command, the second ends the process.
//!
//! A dedicated thread handles them, so that half-written files can be removed before exiting.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use super::Failure;
use crate::{Cancel, Error};
use tidegate_live::hangup_counts;
use tidegate_report::discard_unfinished;

/// The signal that the process received, if any.
#[derive(Clone, Debug, Default)]
pub(super) struct Interrupt {
    pub(super) cancel: Cancel,
    signal: Arc<AtomicUsize>,
}

impl Interrupt {
    /// Starts handling signals.
    pub(super) fn catch() -> Result<Self, Failure> {
        Self::default().listen()
    }

    /// Starts handling signals, and stores the number of the first one in `signal`.
    pub(super) fn catch_into(signal: Arc<AtomicUsize>) -> Result<(), Failure> {
        let cancel = Cancel::default();
        Self { cancel, signal }.listen().map(drop)
    }

    /// Lets the first signal end the process.
    pub(super) fn exit_on_first_signal() -> Result<(), Failure> {
        let interrupt = Self::default();
        interrupt.cancel.cancel();
        interrupt.listen().map(drop)
    }

    /// Set by the first signal.
    pub(super) const fn flag(&self) -> &Arc<AtomicBool> {
        self.cancel.flag()
    }

    /// The number of the first signal.
    pub(super) fn signal(&self) -> Option<u8> {
        let signal = u8::try_from(self.signal.load(Ordering::SeqCst)).ok();
        signal.filter(|signal| *signal != 0)
    }

    /// Maps a library error to the command's failure, with the signal behind a cancellation.
    pub(super) fn failure(&self, error: Error) -> Failure {
        match (error, self.signal()) {
            (Error::Cancelled, Some(number)) => Failure::Signal { number, left: None },
            (error, _) => error.into(),
        }
    }

    fn listen(self) -> Result<Self, Failure> {
        let failed =
            |error: io::Error| Failure::Surroundings(format!("cannot handle signals: {error}"));
        let mut handled = vec![SIGINT, SIGTERM];
        if hangup_counts() {
            handled.push(SIGHUP);
        }
        let mut signals = Signals::new(handled).map_err(failed)?;
        let handler = self.clone();
        std::thread::Builder::new()
            .name("signals".to_owned())
            .spawn(move || signals.forever().for_each(|signal| handler.handle(signal)))
            .map_err(failed)?;
        Ok(self)
    }

    fn handle(&self, signal: i32) {
        if !self.cancel.is_cancelled() {
            self.signal
                .store(signal.unsigned_abs() as usize, Ordering::SeqCst);
        } else if !self.cancel.has_live_run() {
            // The lock is held until the exit, so that no new file is started.
            let _lock = discard_unfinished();
            std::process::exit(128 + signal);
        }
        self.cancel.cancel();
    }
}
