//! Joins the lines that a container runtime (CRI) has split.
//!
//! ```text
//! 2026-01-31T23:59:59.000000001Z stderr P the first part of a line, and
//! 2026-01-31T23:59:59.000000002Z stderr F  its last
//! ```

use memchr::memchr;

use super::lines::KEPT_BYTES;
use super::source::SourceLine;

const STREAMS: [&[u8]; 2] = [b" stdout ", b" stderr "];

#[derive(Default)]
pub(super) struct PartialLines {
    /// Per stream, the parts so far, after the prefix of the first.
    pending: [Option<SourceLine>; 2],
    pub(super) has_any: bool,
}

impl PartialLines {
    /// Returns the line that `line` completes, which for most lines is itself.
    pub(super) fn join(&mut self, line: SourceLine) -> Option<SourceLine> {
        let Some(part) = Part::parse(&line.text) else {
            return Some(line);
        };
        let (stream, is_last) = (part.stream, part.is_last);
        let joined = match self.pending[stream].take() {
            Some(mut joined) => {
                let room = KEPT_BYTES.saturating_sub(joined.text.len());
                let kept = &part.text[..part.text.len().min(room)];
                joined.text.extend_from_slice(kept);
                joined.is_cut |= line.is_cut || kept.len() < part.text.len();
                joined
            }
            None => line,
        };
        if is_last {
            return Some(joined);
        }
        self.has_any = true;
        self.pending[stream] = Some(joined);
        None
    }

    /// At the end of the input, returns a line whose last part is missing.
    pub(super) fn take_unfinished(&mut self) -> Option<SourceLine> {
        self.pending.iter_mut().find_map(Option::take)
    }
}

struct Part<'a> {
    stream: usize,
    is_last: bool,
    text: &'a [u8],
}

impl<'a> Part<'a> {
    fn parse(line: &'a [u8]) -> Option<Self> {
        let after_time = &line[memchr(b' ', line)?..];
        let stream = STREAMS
            .iter()
            .position(|name| after_time.starts_with(name))?;
        let (tag, text) = match &after_time[STREAMS[stream].len()..] {
            [tag @ (b'P' | b'F'), b' ', text @ ..] => (*tag, text),
            [tag @ (b'P' | b'F')] => (*tag, &[][..]),
            _ => return None,
        };
        Some(Self {
            stream,
            is_last: tag == b'F',
            text,
        })
    }
}
