//! Encodes consecutive appends directly into a raw connection's output buffer.

use std::cell::RefMut;

use bytes::BytesMut;

use tidegate_model::nats::reply::ReplyPrefix;
use tidegate_model::nats::wire::{Token, put_decimal};
use tidegate_model::nats::{BatchSequence, Operation};

/// Exclusive access to a connection's output, for a run of appends to one batch.
pub struct Appender<'a> {
    pub(super) out: RefMut<'a, BytesMut>,
    pub(super) line: &'a mut ControlLine,
    pub(super) prefix: &'a ReplyPrefix,
    pub(super) sequence: BatchSequence,
    pub(super) max_payload: usize,
    /// The run ends when the output reaches this size.
    pub(super) limit: usize,
}

impl Appender<'_> {
    /// Whether the run may continue.
    #[inline]
    pub(crate) fn has_room(&self) -> bool {
        self.out.len() < self.limit
    }

    /// Encodes the next append. `header` is a header block or empty, and `write_payload` must add `bytes`
    /// bytes. Returns the payload, or `None` without writing if a server would reject the frame.
    #[inline(always)]
    pub(crate) fn put(
        &mut self,
        subject_index: u32,
        subject: &str,
        header: &[u8],
        bytes: usize,
        write_payload: impl FnOnce(&mut BytesMut),
    ) -> Option<&mut [u8]> {
        if header.len() + bytes > self.max_payload {
            return None;
        }
        let fields = Fields {
            subject_index,
            sequence: self.sequence,
            header_bytes: header.len(),
            payload_bytes: bytes,
        };
        if self.line.fields != fields {
            self.line.format(subject, self.prefix, fields)?;
        }
        let out = &mut *self.out;
        out.extend_from_slice(&self.line.text);
        self.line.advance();
        self.sequence = self.sequence.next();
        if !header.is_empty() {
            out.extend_from_slice(header);
        }
        let start = out.len();
        write_payload(out);
        debug_assert_eq!(out.len(), start + bytes);
        out.extend_from_slice(b"\r\n");
        Some(&mut out[start..start + bytes])
    }
}

/// The control line that the next append is likely to need. It often differs from the last in one digit.
#[derive(Default)]
pub(super) struct ControlLine {
    text: BytesMut,
    reply: String,
    fields: Fields,
    /// The position in `text` of the sequence's last digit.
    last_digit: usize,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Fields {
    /// Identifies the subject among those of the publisher.
    subject_index: u32,
    sequence: BatchSequence,
    header_bytes: usize,
    payload_bytes: usize,
}

impl ControlLine {
    /// Returns `None` if the subject is invalid.
    fn format(&mut self, subject: &str, prefix: &ReplyPrefix, fields: Fields) -> Option<()> {
        if !Token::is_valid(subject) {
            return None;
        }
        prefix.write(fields.sequence, Operation::Append, &mut self.reply);
        self.fields = fields;
        let text = &mut self.text;
        text.clear();
        if fields.header_bytes > 0 {
            text.extend_from_slice(b"H");
        }
        text.extend_from_slice(b"PUB ");
        text.extend_from_slice(subject.as_bytes());
        text.extend_from_slice(b" ");
        self.last_digit = text.len() + prefix.as_str().len() + fields.sequence.0.ilog10() as usize;
        text.extend_from_slice(self.reply.as_bytes());
        text.extend_from_slice(b" ");
        if fields.header_bytes > 0 {
            put_decimal(text, fields.header_bytes as u64);
            text.extend_from_slice(b" ");
        }
        put_decimal(text, (fields.header_bytes + fields.payload_bytes) as u64);
        text.extend_from_slice(b"\r\n");
        Some(())
    }

    /// Increments the sequence in place, or invalidates the line if that needs another digit.
    #[inline]
    fn advance(&mut self) {
        for digit in self.text[..=self.last_digit].iter_mut().rev() {
            match *digit {
                b'9' => *digit = b'0',
                b'.' => break,
                _ => {
                    *digit += 1;
                    self.fields.sequence = self.fields.sequence.next();
                    return;
                }
            }
        }
        self.fields = Fields::default();
    }
}

#[cfg(test)]
mod tests;
