//! Requests to end a live run early: signals, or messages on a channel.

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::broadcast::{Receiver, error::RecvError};

use crate::error::LiveError;

/// A source of requests to end a run.
pub struct Interrupts(Source);

enum Source {
    Signals {
        interrupt: Signal,
        terminate: Signal,
        hangup: Option<Signal>,
    },
    Channel(Receiver<()>),
}

/// Whether SIGHUP is to end a run: not where it was ignored from the start, as `nohup` has it.
pub fn hangup_counts() -> bool {
    // The signals that a process ignores, in hexadecimal; the lowest bit is SIGHUP, which is 1.
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.is_none_or(|mask| mask & 1 == 0)
}

impl Interrupts {
    /// Takes over the signals; to be called within a runtime.
    ///
    /// # Errors
    /// The system does not let us handle them.
    pub fn new() -> Result<Self, LiveError> {
        let take =
            |kind| signal(kind).map_err(|error| LiveError::system("cannot handle signals", error));
        Ok(Self(Source::Signals {
            interrupt: take(SignalKind::interrupt())?,
            terminate: take(SignalKind::terminate())?,
            hangup: hangup_counts()
                .then(|| take(SignalKind::hangup()))
                .transpose()?,
        }))
    }

    /// Treats each message as a SIGINT, and leaves the signals of the process alone.
    pub const fn from_channel(requests: Receiver<()>) -> Self {
        Self(Source::Channel(requests))
    }

    /// Waits for the next request, and returns its signal number: 1, 2 or 15.
    pub async fn next(&mut self) -> u8 {
        match &mut self.0 {
            Source::Signals {
                interrupt,
                terminate,
                hangup,
            } => tokio::select! {
                biased;
                _ = interrupt.recv() => 2,
                _ = terminate.recv() => 15,
                () = hung_up(hangup) => 1,
            },
            Source::Channel(requests) => match requests.recv().await {
                Ok(()) | Err(RecvError::Lagged(_)) => 2,
                Err(RecvError::Closed) => std::future::pending().await,
            },
        }
    }
}

async fn hung_up(hangup: &mut Option<Signal>) {
    match hangup {
        Some(hangup) => drop(hangup.recv().await),
        None => std::future::pending().await,
    }
}
