//! Builds the subject, headers and payload of planned messages.
//!
//! Payloads are slices of recycled buffers, which avoids an allocation per message.

use std::collections::VecDeque;
use std::fmt::{self, Display, Write as _};
use std::ops::RangeInclusive;
use std::sync::Arc;

use async_nats::header::HeaderMap;
use async_nats::{HeaderName, HeaderValue, Subject};
use bytes::{Bytes, BytesMut};

use super::{Identity, PayloadContent, Planned};
use crate::client::{Appender, Message};
use tidegate_model::nats::header::MESSAGE_ID;
use tidegate_scenario::{Config, HeaderRule, Publishers, SubjectTemplate};

/// Total size of the active payload buffers of all publishers, chosen to fit in the CPU cache. Each
/// buffer is clamped to [`BUFFER_BYTES`]; a larger payload gets its own buffer.
const BUFFERS_BYTES: usize = 1 << 20;
/// Minimum and maximum buffer size.
const BUFFER_BYTES: RangeInclusive<usize> = 1 << 10..=16 << 10;
/// Total size of the buffers kept for reuse. Without it, every publisher would retain its peak in-flight
/// memory.
const BYTES_KEPT: usize = 8 << 20;
/// Limits on the buffers kept per publisher, regardless of size. Two let one be filled while the other
/// is in flight. The maximum exceeds the largest window of small messages.
const BUFFERS_KEPT: RangeInclusive<usize> = 2..=64;

/// How many subjects each publisher formats before the run. The rest are formatted per message, so
/// that setup does not grow with the number of subjects.
pub fn prepared_subjects(publishers: usize) -> usize {
    const PER_RUN: usize = 1 << 15;
    const MIN_PER_PUBLISHER: usize = 8;
    (PER_RUN / publishers.max(1)).max(MIN_PER_PUBLISHER)
}

/// The header rules of a group, and their parsed form.
type GroupHeaders = (Vec<HeaderRule>, Arc<[HeaderLine]>);

/// Message settings shared by all publishers of a run.
#[derive(Clone)]
pub struct MessagesOfRun {
    /// Distinguishes the message ids of this run from those of any other on the same stream.
    run: u64,
    content: PayloadContent,
    streams: u32,
    buffer_bytes: usize,
    /// Per publisher.
    bytes_kept: usize,
    prepared_subjects: usize,
    headers: Arc<[GroupHeaders]>,
}

impl MessagesOfRun {
    /// Creates the shared settings for the run with ID `run`.
    pub fn new(config: &Config, run: u64) -> Self {
        let publishers = usize::try_from(config.publisher_count()).unwrap_or(usize::MAX);
        let publishers = publishers.max(1);
        let (min, max) = BUFFER_BYTES.into_inner();
        // `MessageMaker::new` reports invalid rules.
        let headers = config
            .publishers
            .iter()
            .filter_map(|group| Some((group.headers.clone(), parse_headers(&group.headers).ok()?)));
        Self {
            run,
            content: PayloadContent::of(config, run),
            streams: config.stream.count,
            buffer_bytes: (BUFFERS_BYTES / publishers).clamp(min, max),
            bytes_kept: BYTES_KEPT / publishers,
            prepared_subjects: prepared_subjects(publishers),
            headers: headers.collect(),
        }
    }
}

/// Builds the messages of one publisher.
pub struct MessageMaker {
    publisher: u32,
    common: MessagesOfRun,
    /// The first subjects; `template` formats the rest.
    subjects: Vec<Subject>,
    template: SubjectTemplate,
    /// The start of every message ID, if messages have one.
    id_prefix: Option<String>,
    headers: Arc<[HeaderLine]>,
    /// The header block of the last message encoded in place.
    header_block: String,
    buffer: BytesMut,
    /// Exhausted buffers, oldest first.
    spent: VecDeque<BytesMut>,
}

struct HeaderLine {
    from: u64,
    to: u64,
    name: HeaderName,
    value: HeaderValue,
}

fn parse_headers(rules: &[HeaderRule]) -> Result<Arc<[HeaderLine]>, String> {
    let parse = |rule: &HeaderRule| -> Result<HeaderLine, String> {
        Ok(HeaderLine {
            from: u64::from(rule.from),
            to: u64::from(rule.to),
            name: rule
                .name
                .parse()
                .map_err(|_| format!("`{}` is not a valid header name", rule.name))?,
            value: rule
                .sent_value()
                .parse()
                .map_err(|_| format!("header `{}` has an invalid value", rule.name))?,
        })
    };
    rules.iter().map(parse).collect()
}

impl MessageMaker {
    /// Creates the message builder for `publisher`.
    ///
    /// # Errors
    /// Fails if a header rule has an invalid name or value.
    pub fn new(group: &Publishers, publisher: u32, common: MessagesOfRun) -> Result<Self, String> {
        let headers = match common
            .headers
            .iter()
            .find(|(rules, _)| *rules == group.headers)
        {
            Some((_, lines)) => Arc::clone(lines),
            None => parse_headers(&group.headers)?,
        };
        let template = group.subject_template(publisher, common.streams);
        // The names are leaked because cloning a static subject needs no reference counting.
        let subjects = template
            .names()
            .take(common.prepared_subjects)
            .map(|name| Subject::from_static(Box::leak(name.into_boxed_str())))
            .collect();
        Ok(Self {
            publisher,
            id_prefix: group
                .message_ids
                .then(|| format!("{:016x}-{publisher}-", common.run)),
            common,
            subjects,
            template,
            header_block: String::new(),
            headers,
            buffer: BytesMut::new(),
            spent: VecDeque::new(),
        })
    }

    /// Builds the message that `planned` describes.
    pub fn make(&mut self, planned: &Planned) -> Message {
        Message {
            subject: match self.subjects.get(planned.subject as usize) {
                Some(subject) => subject.clone(),
                None => Subject::from(self.template.name(planned.subject)),
            },
            payload: self.payload(planned),
            headers: self.headers(planned),
        }
    }

    /// Like [`MessageMaker::make`], but encodes the message in place. See [`Appender::put`].
    #[inline(always)]
    pub(super) fn append_to<'a>(
        &mut self,
        planned: &Planned,
        out: &'a mut Appender<'_>,
    ) -> Option<&'a [u8]> {
        if self.has_headers() {
            self.write_header_block(planned);
        }
        let subject = match self.subjects.get(planned.subject as usize) {
            Some(subject) => subject.as_str(),
            None => &self.template.name(planned.subject),
        };
        let (content, bytes) = (&self.common.content, planned.bytes as usize);
        let payload = out.put(
            planned.subject,
            subject,
            self.header_block.as_bytes(),
            bytes,
            |out| {
                content.append(self.identity(planned), bytes, out);
            },
        )?;
        content.stamp(payload, planned.intended);
        Some(payload)
    }

    #[inline]
    fn identity(&self, planned: &Planned) -> Identity {
        Identity {
            publisher: self.publisher,
            batch: planned.batch,
            sequence: u32::try_from(planned.sequence.0).unwrap_or(u32::MAX),
        }
    }

    fn payload(&mut self, planned: &Planned) -> Bytes {
        let bytes = planned.bytes as usize;
        if self.buffer.capacity() < bytes {
            self.next_buffer(bytes.max(self.common.buffer_bytes));
        }
        let identity = self.identity(planned);
        let content = &self.common.content;
        content.append(identity, bytes, &mut self.buffer);
        content.stamp(&mut self.buffer, planned.intended);
        self.buffer.split().freeze()
    }

    /// Reuses the oldest buffer if all its payloads have been dropped, or allocates a new one.
    fn next_buffer(&mut self, bytes: usize) {
        let oldest = self.spent.pop_front();
        let used_up = std::mem::take(&mut self.buffer);
        let (fewest, max) = BUFFERS_KEPT.into_inner();
        let kept = (self.common.bytes_kept / bytes.max(1)).clamp(fewest, max);
        // A surplus buffer is freed with its last payload.
        if self.spent.len() < kept {
            self.spent.push_back(used_up);
        }
        if let Some(mut oldest) = oldest {
            if oldest.try_reclaim(bytes) {
                self.buffer = oldest;
                return;
            }
            self.spent.push_back(oldest);
        }
        self.buffer = BytesMut::with_capacity(bytes);
    }

    #[inline]
    fn has_headers(&self) -> bool {
        !self.headers.is_empty() || self.id_prefix.is_some()
    }

    fn message_id(&self, planned: &Planned) -> Option<impl Display> {
        let prefix = self.id_prefix.as_ref()?;
        Some(fmt::from_fn(move |f| {
            write!(f, "{prefix}{}-{}", planned.batch, planned.sequence.0)
        }))
    }

    fn header_lines(&self, planned: &Planned) -> impl Iterator<Item = &HeaderLine> {
        let lines = self.headers.iter();
        lines.filter(|line| (line.from..=line.to).contains(&planned.sequence.0))
    }

    fn headers(&self, planned: &Planned) -> Option<HeaderMap> {
        let mut map = None;
        if let Some(id) = self.message_id(planned) {
            map.insert(HeaderMap::new())
                .insert(MESSAGE_ID, id.to_string());
        }
        for line in self.header_lines(planned) {
            map.get_or_insert_with(HeaderMap::new)
                .append(line.name.clone(), line.value.clone());
        }
        map
    }

    fn write_header_block(&mut self, planned: &Planned) {
        let mut block = std::mem::take(&mut self.header_block);
        block.clear();
        if let Some(id) = self.message_id(planned) {
            // Writing to a string cannot fail.
            let _ = write!(block, "{MESSAGE_ID}: {id}\r\n");
        }
        for line in self.header_lines(planned) {
            block.extend([line.name.as_ref(), ": ", line.value.as_str(), "\r\n"]);
        }
        if !block.is_empty() {
            block.insert_str(0, "NATS/1.0\r\n");
            block.push_str("\r\n");
        }
        self.header_block = block;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use tidegate_core::machine::Time;
    use tidegate_model::nats::BatchSequence;

    fn planned(sequence: u64, bytes: u32) -> Planned {
        Planned {
            batch: 2,
            sequence: BatchSequence(sequence),
            bytes,
            subject: 0,
            last: false,
            intended: Time::ZERO,
        }
    }

    fn maker(group: &Publishers) -> MessageMaker {
        MessageMaker::new(group, 4, common()).unwrap()
    }

    fn common() -> MessagesOfRun {
        MessagesOfRun {
            run: 9,
            content: PayloadContent::new(9),
            streams: 1,
            buffer_bytes: *BUFFER_BYTES.end(),
            bytes_kept: BYTES_KEPT,
            prepared_subjects: 1,
            headers: Vec::new().into(),
        }
    }

    #[test]
    fn payloads_are_identified_and_distinct() {
        let mut maker = maker(&Publishers::default());
        let sizes = [16, 100, 0, 65_536, 70_000, 65_530, 20];
        let messages: Vec<_> = (1..)
            .zip(sizes)
            .map(|(sequence, bytes)| maker.make(&planned(sequence, bytes)))
            .collect();
        for ((sequence, bytes), message) in (1..).zip(sizes).zip(messages) {
            assert_eq!(message.payload.len(), bytes as usize);
            let expected = (bytes >= 16).then_some(Identity {
                publisher: 4,
                batch: 2,
                sequence,
            });
            assert_eq!(PayloadContent::new(9).read(&message.payload), expected);
        }
    }

    #[test]
    fn reuses_released_buffers() {
        let mut maker = maker(&Publishers::default());
        let mut make = |count: u64| -> Vec<_> {
            let messages = 1..=count;
            messages
                .map(|sequence| maker.make(&planned(sequence, 1_000)).payload)
                .collect()
        };
        let places = |payloads: &[Bytes]| -> BTreeSet<_> {
            payloads.iter().map(|payload| payload.as_ptr()).collect()
        };
        let held = make(100);
        let first = places(&held);
        assert_eq!(first.len(), 100, "payloads in flight do not share bytes");
        drop(held);
        let later = make(100);
        assert!(places(&later).intersection(&first).count() > 50);
        for (sequence, payload) in (1..).zip(&later) {
            let identity = PayloadContent::new(9).read(payload);
            assert_eq!(identity.map(|identity| identity.sequence), Some(sequence));
        }
    }

    #[test]
    fn large_fleet_uses_small_buffers() {
        let common = MessagesOfRun {
            buffer_bytes: *BUFFER_BYTES.start(),
            bytes_kept: 8 << 10,
            ..common()
        };
        let mut maker = MessageMaker::new(&Publishers::default(), 4, common).unwrap();
        for bytes in [1_000, 4_000, 100_000] {
            let make = |sequence| maker.make(&planned(sequence, bytes)).payload;
            drop((1..100).map(make).collect::<Vec<_>>());
            // Plus the active buffer.
            maker.make(&planned(100, bytes));
            let kept = maker.spent.len();
            assert!(
                (2..=8).contains(&kept),
                "{kept} buffers for messages of {bytes} B"
            );
        }
    }

    #[test]
    fn expands_subjects_and_headers() {
        let rule = |from, to, value: &str| HeaderRule {
            from,
            to,
            name: "X-Test".to_owned(),
            value: value.to_owned(),
        };
        let group = Publishers {
            subjects: 2,
            message_ids: true,
            headers: vec![rule(2, 3, "a"), rule(3, 9, "b")],
            ..Publishers::default()
        };
        let mut maker = maker(&group);
        let values = |message: &Message| {
            let headers = message.headers.as_ref().unwrap();
            headers
                .get_all("X-Test")
                .map(|value| value.as_str().to_owned())
                .collect::<Vec<_>>()
        };
        let first = maker.make(&Planned {
            subject: 1,
            ..planned(1, 16)
        });
        let third = maker.make(&planned(3, 16));
        assert_eq!(first.subject.as_str(), "tidegate.4.1");
        assert!(values(&first).is_empty());
        assert_eq!(values(&third), ["a", "b"]);
        let id = |message: &Message| {
            let headers = message.headers.as_ref().unwrap();
            headers.get(MESSAGE_ID).unwrap().as_str().to_owned()
        };
        assert_eq!(id(&first), "0000000000000009-4-2-1");
        assert_ne!(id(&first), id(&third));
    }

    #[test]
    fn rejects_invalid_header() {
        let group = Publishers {
            headers: vec![HeaderRule {
                from: 1,
                to: 1,
                name: "bad name\n".to_owned(),
                value: String::new(),
            }],
            ..Publishers::default()
        };
        let refused = MessageMaker::new(&group, 0, common());
        assert!(refused.err().unwrap().contains("not a valid header name"));
    }
}
