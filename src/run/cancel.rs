//! Ending runs early. The library installs no signal handlers; the CLI forwards signals to a [`Cancel`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use tokio::sync::broadcast;

use super::Error;
use tidegate_live::Interrupts;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Ends runs early from another thread. Clones share their state.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Cancel {
    flag: Arc<AtomicBool>,
    live_runs: broadcast::Sender<()>,
}

impl Default for Cancel {
    fn default() -> Self {
        Self {
            flag: Arc::default(),
            live_runs: broadcast::Sender::new(4),
        }
    }
}

impl Cancel {
    /// Ends the runs that use this handle. A live run still commits its batches and verifies the
    /// stream; a second call skips that.
    pub fn cancel(&self) {
        self.flag.store(true, Ordering::SeqCst);
        // Fails only if no live run is in progress.
        let _ = self.live_runs.send(());
    }

    /// Whether [`cancel`](Self::cancel) was called.
    pub fn is_cancelled(&self) -> bool {
        self.flag.load(Ordering::SeqCst)
    }

    /// A handle for simulations, which end when `flag` is set.
    pub(crate) fn from_flag(flag: Arc<AtomicBool>) -> Self {
        Self {
            flag,
            ..Self::default()
        }
    }

    pub(crate) const fn flag(&self) -> &Arc<AtomicBool> {
        &self.flag
    }

    /// Whether a live run is in progress, which handles repeated cancellation itself.
    pub(crate) fn has_live_run(&self) -> bool {
        self.live_runs.receiver_count() > 0
    }

    pub(super) fn subscribe(&self) -> Result<Interrupts, Error> {
        // Subscribe before checking, so that no cancellation falls between the two.
        let interrupts = Interrupts::from_channel(self.live_runs.subscribe());
        self.check().map(|()| interrupts)
    }

    fn check(&self) -> Result<(), Error> {
        if self.is_cancelled() {
            Err(Error::Cancelled)
        } else {
            Ok(())
        }
    }

    /// Runs uninterruptible `work` on its own thread, and abandons it on cancellation.
    pub(crate) fn or_abandon<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let (sender, receiver) = channel();
        let worker = std::thread::spawn(move || drop(sender.send(work())));
        loop {
            match receiver.recv_timeout(POLL_INTERVAL) {
                Ok(done) => return Ok(done),
                Err(RecvTimeoutError::Timeout) => self.check()?,
                Err(RecvTimeoutError::Disconnected) => match worker.join() {
                    Err(panic) => std::panic::resume_unwind(panic),
                    Ok(()) => unreachable!("a worker sends its result before it ends"),
                },
            }
        }
    }

    /// Runs `work`, which is slow to react to cancellation, and calls `notify` as soon as it is cancelled.
    pub(super) fn notifying<T>(&self, notify: impl FnOnce() + Send, work: impl FnOnce() -> T) -> T {
        let (running, finished) = channel::<()>();
        std::thread::scope(|scope| {
            scope.spawn(move || {
                while finished.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout)
                    && !self.is_cancelled()
                {}
                if self.is_cancelled() {
                    notify();
                }
            });
            let _running = running;
            work()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_work_is_abandoned() {
        let cancel = Cancel::default();
        assert_eq!(cancel.or_abandon(|| 7).unwrap(), 7);
        cancel.cancel();
        let (_sender, never) = channel::<()>();
        let abandoned = cancel.or_abandon(move || never.recv());
        assert!(matches!(abandoned, Err(Error::Cancelled)));
    }

    #[test]
    fn cancellation_is_reported_however_soon_the_work_ends() {
        let cancel = Cancel::default();
        let mut notified = 0;
        cancel.notifying(|| notified += 1, || ());
        assert_eq!(notified, 0);
        cancel.notifying(|| notified += 1, || cancel.cancel());
        assert_eq!(notified, 1);
    }
}
