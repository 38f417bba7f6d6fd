//! Explains stalls, violations and failed publishes from a capture of real traffic, or from the warnings of a log.
//!
//! [`diagnose`] reads each [`Capture`] once, in bounded memory, and follows every batch as its server saw it. A batch
//! that ends badly becomes a [`Finding`], whose [`Sketch`] proposes scenarios that might end the same way. Running them
//! is left to the caller, so this crate opens no connection and no file.
//!
//! | Module | Job |
//! |---|---|
//! | `capture` | Lines, as any collector exports them, to records without private data |
//! | `tracker`, `batch` | Records to the history of each batch |
//! | `publishes` | Records to the fate of each sync or async publish |
//! | `incident` | What went wrong in connections, streams and servers, which batch it hit, and what it means without one |
//! | `client`, `verdict` | A history to the clients and causes that fit it |
//! | `ending`, `sketch` | A history to candidate scenarios, and whether a simulation matches it |
//! | `report`, `advice`, `document` | The result, as data and as text |

mod advice;
mod backlog;
mod batch;
mod capture;
mod client;
mod document;
mod ending;
mod incident;
mod publishes;
mod report;
mod sketch;
#[cfg(test)]
mod tests;
mod timeline;
mod tracker;
mod verdict;

use tidegate_core::machine::Time;
use tidegate_scenario::ProfileName;

pub use capture::{Capture, CaptureError, Format};
pub use ending::Replay;
pub use incident::cause::{Description, incident_causes};
pub use report::{BatchReport, Diagnosis, Explanation, Finding, Reproduction, Role};
pub use sketch::{Candidate, Sketch};
pub use verdict::{Confidence, Kind, batch_failures};

/// What the user knows about the client. None of it is on the wire.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Hints {
    /// The client library.
    pub profile: Option<ProfileName>,
    /// Its limit of outstanding flow acks.
    pub outstanding_acks: Option<u8>,
    /// Its ack timeout.
    pub ack_timeout: Option<Time>,
}

/// Diagnoses the captures of one period, such as the logs of a cluster's servers. They are merged by timestamp.
///
/// # Errors
/// A capture is unreadable or has an unknown format, or the formats differ.
pub fn diagnose(mut captures: Vec<Capture<'_>>, hints: Hints) -> Result<Diagnosis, CaptureError> {
    let mut heads = Vec::new();
    for capture in &mut captures {
        heads.push(capture.next_record()?);
    }
    // After a log rotation, that of a quiet or stopped server is empty.
    if let Some(first) = captures.first()
        && captures.iter().all(|capture| capture.line_count() == 0)
    {
        return Err(first.empty_error());
    }
    check_formats(&captures)?;
    let mut tracker = tracker::Tracker::new(hints);
    loop {
        let waiting = heads.iter().enumerate();
        let times = waiting.filter_map(|(index, head)| Some((head.as_ref()?.at, index)));
        let Some((_, index)) = times.min() else {
            break;
        };
        let next = captures[index].next_record()?;
        if let Some(record) = std::mem::replace(&mut heads[index], next) {
            tracker.see(index, record, &captures);
        }
    }
    Ok(tracker.finish(&captures))
}

/// The clocks of a server and a subscriber cannot be aligned, and both would show each frame.
fn check_formats(captures: &[Capture<'_>]) -> Result<(), CaptureError> {
    let mut known = captures
        .iter()
        .filter_map(|capture| Some((&capture.name, capture.format?)));
    let Some((first, format)) = known.next() else {
        return Ok(());
    };
    known
        .find(|(_, other)| *other != format)
        .map_or(Ok(()), |(name, other)| {
            Err(CaptureError {
                place: name.clone(),
                problem: format!(
                    "is {}, but {first} is {}; diagnose them separately",
                    other.description(),
                    format.description()
                ),
            })
        })
}
