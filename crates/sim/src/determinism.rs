//! Checks determinism by comparing two traces of the same scenario and seed, line by line.
//!
//! A trace can come from this thread, another thread or another process. Traces are streamed, so
//! runs can be of any length.

use std::fmt::Write as _;
use std::io::{self, BufRead, Write};
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{SyncSender, sync_channel};

use super::{RunControl, SimError, run};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_model::event::{Event, Observer};
use tidegate_scenario::{Config, Lane};

/// Lines per chunk, and the channel capacity in chunks.
const CHUNK: usize = 2_048;
const CHUNKS: usize = 8;

/// Writes one line per event: the timestamp, then the event.
pub struct TraceWriter<W: Write> {
    out: W,
    line: String,
    error: Option<io::Error>,
}

impl<W: Write> TraceWriter<W> {
    /// Creates a writer. `out` should be buffered.
    pub const fn new(out: W) -> Self {
        Self {
            out,
            line: String::new(),
            error: None,
        }
    }

    /// Flushes and returns `out`.
    ///
    /// # Errors
    /// Returns the first write error, in which case the trace is incomplete.
    pub fn finish(mut self) -> io::Result<W> {
        if let Some(error) = self.error {
            return Err(error);
        }
        self.out.flush()?;
        Ok(self.out)
    }
}

impl<W: Write> Observer for TraceWriter<W> {
    fn see(&mut self, at: Time, event: &Event) {
        if self.error.is_some() {
            return;
        }
        trace_line(&mut self.line, at, event);
        self.line.push('\n');
        self.error = self.out.write_all(self.line.as_bytes()).err();
    }
}

fn trace_line(line: &mut String, at: Time, event: &Event) {
    line.clear();
    // Writing to a String cannot fail.
    let _ = write!(line, "{at} {event:?}");
}

/// The first difference between two traces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The position of the differing event, starting at 1.
    pub event: u64,
    /// The event in the first trace, or `None` if that trace has ended.
    pub here: Option<String>,
    /// The event in the second trace.
    pub there: Option<String>,
}

/// Runs a scenario on a new thread and streams its trace.
///
/// The thread ends when the iterator is dropped.
pub fn trace_in_a_thread(
    scenario: impl Into<Config>,
    seed: Seed,
    lane: Lane,
) -> impl Iterator<Item = String> {
    let scenario = scenario.into();
    let (sender, receiver) = sync_channel(CHUNKS);
    std::thread::spawn(move || {
        let stop = AtomicBool::new(false);
        let mut lines = LineSender {
            sender,
            lines: Vec::with_capacity(CHUNK),
            stop: &stop,
        };
        let control = RunControl {
            stop: &stop,
            progress: &mut |_| {},
            observer: Some(&mut lines),
        };
        let result: Result<_, SimError> = run(&scenario, seed, lane, control);
        if let Err(error) = result {
            lines.lines.push(error.to_string());
        }
        lines.flush();
    });
    receiver.into_iter().flatten()
}

struct LineSender<'a> {
    sender: SyncSender<Vec<String>>,
    lines: Vec<String>,
    stop: &'a AtomicBool,
}

impl LineSender<'_> {
    fn flush(&mut self) {
        if self.sender.send(std::mem::take(&mut self.lines)).is_err() {
            // The receiver was dropped, so the comparison is over.
            self.stop.store(true, std::sync::atomic::Ordering::Relaxed);
        }
    }
}

impl Observer for LineSender<'_> {
    fn see(&mut self, at: Time, event: &Event) {
        let mut line = String::new();
        trace_line(&mut line, at, event);
        self.lines.push(line);
        if self.lines.len() >= CHUNK {
            self.flush();
        }
    }
}

/// Streams a trace written by another process.
pub fn trace_from_a_process(out: impl BufRead) -> impl Iterator<Item = String> {
    out.lines()
        .map(|line| line.unwrap_or_else(|error| format!("cannot read the trace: {error}")))
}

/// Compares two traces and returns the number of events if they match.
///
/// # Errors
/// Returns the first difference.
pub fn compare(
    mut here: impl Iterator<Item = String>,
    mut there: impl Iterator<Item = String>,
) -> Result<u64, Difference> {
    let mut event = 0;
    loop {
        match (here.next(), there.next()) {
            (None, None) => return Ok(event),
            (here, there) if here == there => event += 1,
            (here, there) => {
                return Err(Difference {
                    event: event + 1,
                    here,
                    there,
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> impl Iterator<Item = String> {
        text.lines().map(str::to_owned)
    }

    #[test]
    fn reports_first_difference() {
        assert_eq!(compare(lines("a\nb\nc"), lines("a\nb\nc")), Ok(3));
        let difference = |event, here: Option<&str>, other: Option<&str>| {
            Err(Difference {
                event,
                here: here.map(str::to_owned),
                there: other.map(str::to_owned),
            })
        };
        assert_eq!(
            compare(lines("a\nb\nc"), lines("a\nx\nc")),
            difference(2, Some("b"), Some("x"))
        );
        assert_eq!(
            compare(lines("a\nb"), lines("a")),
            difference(2, Some("b"), None)
        );
    }
}
