//! Yields a capture's lines without their wrapping, oldest first.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::io::{self, Read};

use tidegate_core::machine::Time;

use super::cri::PartialLines;
use super::export::{Export, JsonDocument, is_json};
use super::lines::Lines;
use super::server_log::Line;
use super::{frames, otlp};

/// The order is decided once this many more steps go one way than the other. Threads swap only a few lines.
const DECISIVE_STEPS: i64 = 50;
/// The most that is read ahead to decide the order.
const MAX_LOOKAHEAD_BYTES: usize = 16 << 20;
/// A log that is newest first has to be held in memory.
pub(super) const MAX_REVERSED_BYTES: usize = 256 << 20;

pub(super) enum SourceError {
    Io(io::Error),
    JsonDocument,
    /// The number of the line.
    UnreadableOtlp(u64),
    ReversedPartialLines,
    TooLargeToReverse,
}

#[derive(Default)]
pub(super) struct SourceLine {
    pub(super) text: Vec<u8>,
    /// Its number in the file, from 1.
    pub(super) number: u64,
    /// The collector's timestamp.
    pub(super) at: Option<Time>,
    /// Only its start was read.
    pub(super) is_cut: bool,
    pub(super) is_json: bool,
}

impl SourceLine {
    const fn size(&self) -> usize {
        size_of::<Self>() + self.text.len()
    }
}

pub(super) struct Source<'a> {
    pub(super) lines: Lines<'a>,
    export: Export,
    /// The remaining records of an OTLP line.
    records: VecDeque<SourceLine>,
    partial_lines: PartialLines,
    /// The lines that were read to decide the order.
    ahead: Option<VecDeque<SourceLine>>,
}

impl<'a> Source<'a> {
    pub(super) fn new(input: impl Read + 'a) -> io::Result<Self> {
        Ok(Self {
            lines: Lines::new(input)?,
            export: Export::default(),
            records: VecDeque::new(),
            partial_lines: PartialLines::default(),
            ahead: None,
        })
    }

    pub(super) fn next(&mut self) -> Result<Option<SourceLine>, SourceError> {
        if self.ahead.is_none() {
            self.ahead = Some(self.read_ahead()?);
        }
        match self.ahead.as_mut().and_then(VecDeque::pop_front) {
            Some(line) => Ok(Some(line)),
            None => self.read(),
        }
    }

    fn read(&mut self) -> Result<Option<SourceLine>, SourceError> {
        let Some(raw) = self.read_joined()? else {
            return Ok(None);
        };
        let line = self
            .export
            .unwrap(raw.text.trim_ascii_end())
            .map_err(|JsonDocument| SourceError::JsonDocument)?;
        Ok(Some(SourceLine {
            text: line.text.into_owned(),
            at: line.at.or(raw.at),
            ..raw
        }))
    }

    /// The next entry, with all its parts.
    fn read_joined(&mut self) -> Result<Option<SourceLine>, SourceError> {
        while let Some(entry) = self.read_entry()? {
            if self.export.is_plain_subscriber {
                return Ok(Some(entry));
            }
            if let Some(line) = self.partial_lines.join(entry) {
                return Ok(Some(line));
            }
        }
        let unfinished = self.partial_lines.take_unfinished();
        self.lines.is_truncated |= unfinished.is_some();
        Ok(unfinished)
    }

    /// The next line of the file, or the next record of an OTLP line.
    fn read_entry(&mut self) -> Result<Option<SourceLine>, SourceError> {
        while self.records.is_empty() && self.lines.advance().map_err(SourceError::Io)? {
            let (raw, number) = (self.lines.current(), self.lines.number);
            if self.export.is_plain_subscriber || !otlp::is_request(raw) {
                return Ok(Some(SourceLine {
                    text: raw.to_vec(),
                    number,
                    at: None,
                    is_cut: self.lines.is_cut,
                    is_json: is_json(raw),
                }));
            }
            let records = otlp::records(raw, number);
            self.records = records.ok_or(SourceError::UnreadableOtlp(number))?.into();
        }
        Ok(self.records.pop_front())
    }

    fn read_ahead(&mut self) -> Result<VecDeque<SourceLine>, SourceError> {
        let (mut lines, mut bytes, mut order) = (VecDeque::new(), 0, Order::default());
        while order.forward_steps.abs() < DECISIVE_STEPS
            && bytes < MAX_LOOKAHEAD_BYTES
            && let Some(line) = self.read()?
        {
            order.see(&line);
            bytes += line.size();
            // An endless line must not be read to its end before it is refused.
            let is_cut = line.is_cut;
            lines.push_back(line);
            if is_cut {
                break;
            }
        }
        if order.forward_steps >= 0 {
            return Ok(lines);
        }
        while let Some(line) = self.read()? {
            bytes += line.size();
            if bytes > MAX_REVERSED_BYTES {
                return Err(SourceError::TooLargeToReverse);
            }
            lines.push_back(line);
        }
        if self.partial_lines.has_any {
            return Err(SourceError::ReversedPartialLines);
        }
        lines.make_contiguous().reverse();
        Ok(lines)
    }
}

/// Counts whether the timestamps of a log rise or fall. Without timestamps, the sequences of a batch tell.
#[derive(Default)]
struct Order {
    forward_steps: i64,
    at: Option<Time>,
    request: Option<super::Subject>,
}

impl Order {
    fn see(&mut self, line: &SourceLine) {
        let Some(parsed) = Line::parse(&line.text) else {
            return;
        };
        let step = if let Some(at) = parsed.at.or(line.at) {
            self.at.replace(at).map(|previous| at.cmp(&previous))
        } else if let Some(request) = request(&line.text) {
            let previous = self.request.replace(request);
            let previous = previous.filter(|previous| previous.batch == request.batch);
            previous.map(|previous| request.sequence.cmp(&previous.sequence))
        } else {
            None
        };
        match step {
            Some(Ordering::Greater) => self.forward_steps += 1,
            Some(Ordering::Less) => self.forward_steps -= 1,
            Some(Ordering::Equal) | None => {}
        }
    }
}

fn request(line: &[u8]) -> Option<super::Subject> {
    let words = super::api::after(line, b"PUB ")?;
    words
        .split(u8::is_ascii_whitespace)
        .find_map(frames::subject)
}
