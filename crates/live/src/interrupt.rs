//! Requests to end a live run early: signals, or messages on a channel.

use std::process::Command;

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

/// Whether SIGHUP should end a run. It should not if it was ignored at startup, as under `nohup`.
pub fn hangup_counts() -> bool {
    #[cfg(target_os = "linux")]
    if let Some(mask) = ignored_signals() {
        return mask & 1 == 0;
    }
    !survives_hangup(&mut Command::new("sh"))
}

/// The mask of signals that this process ignores. The lowest bit is SIGHUP.
#[cfg(target_os = "linux")]
fn ignored_signals() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))?;
    u64::from_str_radix(mask.trim(), 16).ok()
}

/// A child inherits ignored signals, so a shell survives its own SIGHUP only if its parent ignores it.
/// Unlike `sigaction`, this needs no unsafe code.
fn survives_hangup(shell: &mut Command) -> bool {
    let output = shell.args(["-c", "kill -s HUP $$"]).output();
    output.is_ok_and(|output| output.status.success())
}

impl Interrupts {
    /// Installs the signal handlers. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Fails if a handler cannot be installed.
    pub fn new() -> Result<Self, LiveError> {
        let take = |kind| {
            signal(kind).map_err(|error| LiveError::system("cannot install signal handlers", error))
        };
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_portable_check_detects_nohup() {
        assert!(survives_hangup(Command::new("nohup").arg("sh")));
        assert_eq!(survives_hangup(&mut Command::new("sh")), !hangup_counts());
    }
}
