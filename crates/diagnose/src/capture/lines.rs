//! Splits plain or gzip input into lines, in constant memory.

use std::io::{self, BufRead, BufReader, ErrorKind, Read};

use flate2::bufread::MultiGzDecoder;
use memchr::memchr;

const BUFFER_BYTES: usize = 64 << 10;
/// Only a message payload needs a longer line, and only the start of a payload is read.
pub(super) const KEPT_BYTES: usize = 1 << 20;
const GZIP_MAGIC: u8 = 0x1f;

pub(super) struct Lines<'a> {
    input: Box<dyn BufRead + 'a>,
    line: Vec<u8>,
    /// The number of the current line, from 1.
    pub(super) number: u64,
    /// The current line has reached [`KEPT_BYTES`], and the rest of it is unread.
    pub(super) is_cut: bool,
    /// The input ended within a line or a gzip stream.
    pub(super) is_truncated: bool,
}

/// The first bytes of files that are not text, and how to convert them.
const FOREIGN_FORMATS: [(&[u8], &str); 9] = [
    (
        b"\xff\xfe",
        "it is UTF-16; convert it with `iconv -f UTF-16 -t UTF-8`",
    ),
    (
        b"\xfe\xff",
        "it is UTF-16; convert it with `iconv -f UTF-16 -t UTF-8`",
    ),
    (
        b"\x28\xb5\x2f\xfd",
        "it is compressed with zstd; unpack it with `zstd -d`",
    ),
    (
        b"\xfd7zXZ",
        "it is compressed with xz; unpack it with `xz -d`",
    ),
    (
        b"BZh",
        "it is compressed with bzip2; unpack it with `bzip2 -d`",
    ),
    (
        b"PK\x03\x04",
        "it is a zip archive or a spreadsheet; unpack it, or save it as CSV",
    ),
    (
        b"LPKSHHRH",
        "it is a systemd journal; export it with `journalctl --file FILE -o json`",
    ),
    (
        b"\xd4\xc3\xb2\xa1",
        "it is a packet capture; use the log of `nats-server -V`",
    ),
    (
        b"\x0a\x0d\x0d\x0a",
        "it is a packet capture; use the log of `nats-server -V`",
    ),
];

impl<'a> Lines<'a> {
    pub(super) fn new(input: impl Read + 'a) -> io::Result<Self> {
        let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
        let start = input.fill_buf()?;
        if let Some((_, advice)) = FOREIGN_FORMATS
            .iter()
            .find(|(magic, _)| start.starts_with(magic))
        {
            return Err(io::Error::new(ErrorKind::InvalidData, *advice));
        }
        let is_text = start.first() != Some(&GZIP_MAGIC) && memchr(0, start).is_none();
        if is_text
            && memchr(b'\n', start).is_none()
            && memchr::memchr_iter(b'\r', start).count() > 1
        {
            let advice = "its lines end in carriage returns; convert them with `tr '\\r' '\\n'`";
            return Err(io::Error::new(ErrorKind::InvalidData, advice));
        }
        let input: Box<dyn BufRead> = match start {
            [GZIP_MAGIC] | [GZIP_MAGIC, 0x8b, ..] => Box::new(BufReader::with_capacity(
                BUFFER_BYTES,
                MultiGzDecoder::new(input),
            )),
            _ => Box::new(input),
        };
        Ok(Self {
            input,
            line: Vec::new(),
            number: 0,
            is_cut: false,
            is_truncated: false,
        })
    }

    /// Moves to the next line, and returns whether there is one.
    pub(super) fn advance(&mut self) -> io::Result<bool> {
        self.line.clear();
        let mut is_skipping = std::mem::take(&mut self.is_cut);
        while !self.is_truncated {
            let available = match self.input.fill_buf() {
                Ok(available) => available,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                    self.is_truncated = true;
                    break;
                }
                Err(error) => return Err(error),
            };
            if available.is_empty() {
                self.is_truncated = !self.line.is_empty();
                break;
            }
            let end = memchr(b'\n', available);
            let length = end.unwrap_or(available.len());
            if !is_skipping {
                self.line.extend_from_slice(&available[..length]);
            }
            self.input.consume(length + usize::from(end.is_some()));
            if is_skipping {
                is_skipping = end.is_none();
            } else if end.is_some() || self.line.len() >= KEPT_BYTES {
                self.is_cut = end.is_none();
                self.number += 1;
                return Ok(true);
            }
        }
        self.number += u64::from(!self.line.is_empty());
        Ok(!self.line.is_empty())
    }

    /// The line without its line break. Spaces at its end matter if it is part of a longer one.
    pub(super) fn current(&self) -> &[u8] {
        self.line.strip_suffix(b"\r").unwrap_or(&self.line)
    }
}
