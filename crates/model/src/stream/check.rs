//! Validates a message against its headers and the stream's limits.
//!
//! As on a standalone nats-server, batch messages and plain publishes are checked in different
//! orders. Headers of unmodelled features (counters, schedules, sources) are rejected as if the
//! feature were disabled. See nats-server's `checkMsgHeadersPreClusteredProposal` and
//! `processJetStreamMsg`.

use super::config::{Discard, Retention, StreamConfig};
use super::directives::{self, HeaderDirectives, Rollup};
use super::pending::{BatchPrefix, PendingTotals};
use super::subjects::{self, Subjects};
use super::{Stream, StreamContext};
use crate::batch::message::{Publish, SubjectId};
use crate::nats::StreamSequence;
use crate::nats::error_code::{ApiError, Detail, ErrorCode};
use crate::nats::header::Headers;
use crate::nats::subject::check_publish;
use crate::nats::version::ServerVersion;

/// Largest header block.
const HEADER_BYTES_MAX: u32 = 65_535;

/// Why a message is not stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum RejectReason {
    /// It duplicates the message at this sequence, or one in flight if 0.
    Duplicate(StreamSequence),
    /// It is refused.
    Refused(ApiError),
}

impl From<ErrorCode> for RejectReason {
    fn from(code: ErrorCode) -> Self {
        Self::Refused(code.into())
    }
}

pub(super) type Checked = Result<(), RejectReason>;

/// Preceding messages that are not yet stored.
#[derive(Clone, Copy, Default)]
struct Preceding {
    messages: u64,
    bytes: u64,
    /// Messages of its subject.
    of_subject: u64,
}

fn refuse(code: ErrorCode, detail: Detail) -> Checked {
    Err(RejectReason::Refused(ApiError { code, detail }))
}

fn refuse_text(code: ErrorCode, text: &str) -> Checked {
    refuse(code, Detail::Text(text.into()))
}

impl Stream {
    /// Checks the message size limit, which precedes all header checks.
    pub(super) fn check_size(&self, header_bytes: u32, payload_bytes: u32) -> Checked {
        match StreamConfig::limit(self.config.max_msg_size) {
            Some(limit) if u64::from(header_bytes) + u64::from(payload_bytes) > limit => {
                Err(ErrorCode::MessageTooBig.into())
            }
            _ => Ok(()),
        }
    }

    fn check_bytes(&self, header_bytes: u32, payload_bytes: u32) -> Checked {
        self.check_size(header_bytes, payload_bytes)?;
        check_header_bytes(header_bytes)
    }

    /// Validates a fast message after its sequence check, or an atomic message on commit. `prefix`
    /// holds the preceding messages of an atomic batch.
    pub(super) fn check_batched(
        &mut self,
        context: &StreamContext<'_>,
        publish: &Publish,
        directives: &HeaderDirectives<'_>,
        header_bytes: u32,
        prefix: Option<&BatchPrefix>,
    ) -> Checked {
        if publish.headers.is_some() {
            check_header_bytes(header_bytes)?;
            check_increment(directives)?;
            self.check_expected_stream(directives)?;
            if let Some(ttl) = directives.ttl {
                if !self.config.allow_msg_ttl {
                    return Err(ErrorCode::TtlDisabled.into());
                }
                check_ttl_value(ttl)?;
            }
            check_pending_duplicate(directives, prefix)?;
            self.check_duplicate(context, directives)?;
            check_source(context.version, directives)?;
            self.check_last_sequence_of_batch(directives, prefix)?;
            self.check_last_subject_sequence(
                context.subjects,
                publish.subject,
                directives,
                prefix,
            )?;
            check_schedule(context.subjects.text(publish.subject), directives)?;
            self.check_rollup(directives)?;
            check_pending_rollup(publish.subject, directives, prefix)?;
        }
        self.check_room(context.subjects, publish, directives, header_bytes, prefix)
    }

    /// Validates a plain publish, including its size.
    pub(super) fn check_plain(
        &mut self,
        context: &StreamContext<'_>,
        publish: &Publish,
        directives: &HeaderDirectives<'_>,
        header_bytes: u32,
    ) -> Checked {
        let bytes = publish.payload.bytes;
        if !context.plain_size_late {
            self.check_bytes(header_bytes, bytes)?;
        }
        if publish.headers.is_some() {
            check_increment(directives)?;
            self.check_expected_stream(directives)?;
            // A malformed TTL is reported later.
            if directives.ttl.is_some_and(directives::ttl_is_valid) && !self.config.allow_msg_ttl {
                return Err(ErrorCode::TtlDisabled.into());
            }
            self.check_last_subject_sequence(context.subjects, publish.subject, directives, None)?;
            check_last_sequence(directives, self.log.last().0)?;
            check_schedule(context.subjects.text(publish.subject), directives)?;
            check_source(context.version, directives)?;
            self.check_duplicate(context, directives)?;
            self.check_last_message_id(directives)?;
            self.check_rollup(directives)?;
        }
        if context.plain_size_late {
            self.check_bytes(header_bytes, bytes)?;
        }
        if self.config.retention == Retention::Interest {
            // Without interest, the message never reaches the store's remaining checks.
            return Ok(());
        }
        if let Some(ttl) = directives.ttl {
            check_ttl_value(ttl)?;
        }
        self.check_room_at_store(context.subjects, publish, directives, header_bytes)
    }

    fn check_expected_stream(&self, directives: &HeaderDirectives<'_>) -> Checked {
        match directives.expected_stream {
            Some(name) if name != &*self.name => Err(ErrorCode::ExpectedStream.into()),
            _ => Ok(()),
        }
    }

    fn check_duplicate(
        &mut self,
        context: &StreamContext<'_>,
        directives: &HeaderDirectives<'_>,
    ) -> Checked {
        if let (Some(id), Some(in_flight)) = (directives.message_id, self.in_flight())
            && in_flight.has_id(id)
        {
            return Err(RejectReason::Duplicate(StreamSequence(0)));
        }
        let known = directives
            .message_id
            .and_then(|id| self.dedup.find(context.now, id));
        known.map_or(Ok(()), |at| Err(RejectReason::Duplicate(at)))
    }

    /// Checks the expected last sequence against the message's prospective position. After the
    /// first message of an atomic batch, even the correct value is rejected.
    fn check_last_sequence_of_batch(
        &self,
        directives: &HeaderDirectives<'_>,
        prefix: Option<&BatchPrefix>,
    ) -> Checked {
        let last = self.log.last().0 + self.in_flight().map_or(0, PendingTotals::messages);
        let Some(prefix) = prefix else {
            return check_last_sequence(directives, last.max(self.shifted_last));
        };
        check_last_sequence(directives, last + prefix.all().messages())?;
        if directives.last_sequence.is_some() && prefix.all().messages() > 0 {
            return Err(ErrorCode::WrongLastSequenceConstant.into());
        }
        Ok(())
    }

    fn check_last_subject_sequence(
        &self,
        subjects: &Subjects,
        subject: SubjectId,
        directives: &HeaderDirectives<'_>,
        prefix: Option<&BatchPrefix>,
    ) -> Checked {
        let Some(expected) = directives.last_subject_sequence else {
            return if directives.subject_filter.is_some() {
                Err(ErrorCode::ExpectedSubjectMissing.into())
            } else {
                Ok(())
            };
        };
        // The lookup is literal, so a wildcard filter matches nothing.
        let subject_filter = match directives.subject_filter {
            None => Some(subject),
            Some(filter) => subjects.find(filter),
        };
        if subject_filter.is_some_and(|subject_filter| {
            self.messages_before(prefix, subject_filter).of_subject > 0
        }) {
            return Err(ErrorCode::WrongLastSequenceConstant.into());
        }
        let last = directives.subject_filter.map_or_else(
            || self.last_of(subject),
            |filter| self.last_under(subjects, filter),
        );
        if directives::sequence(expected) == last.0 {
            Ok(())
        } else {
            refuse(ErrorCode::WrongLastSequence, Detail::Number(last.0))
        }
    }

    /// Last sequence of all subjects under a filter; 0 without messages.
    fn last_under(&self, subjects: &Subjects, filter: &str) -> StreamSequence {
        if let Some(subject) = subjects.find(filter) {
            return self.last_of(subject);
        }
        let last = self
            .subjects
            .entries()
            .filter(|(id, state)| {
                let text = subjects.text(SubjectId(*id as u32));
                state.count > 0 && subjects::matches(filter, text)
            })
            .map(|(_, state)| state.last)
            .max();
        StreamSequence(last.unwrap_or(0))
    }

    /// Checks the expected last message id. For batches, this happens only at store time.
    pub(super) fn check_last_message_id(&self, directives: &HeaderDirectives<'_>) -> Checked {
        check_id_of(self.last_headers.as_deref(), directives)
    }

    fn check_rollup(&self, directives: &HeaderDirectives<'_>) -> Checked {
        let Some(text) = directives.rollup else {
            return Ok(());
        };
        if !self.config.allow_rollup_hdrs || self.config.deny_purge {
            return refuse_text(ErrorCode::RollupFailed, "rollup not permitted");
        }
        if Rollup::parse(text).is_none() {
            let text = format!("rollup value invalid: {text:?}");
            return refuse_text(ErrorCode::RollupFailed, &text);
        }
        Ok(())
    }

    /// Checks `discard: new` limits before a batch message is stored.
    fn check_room(
        &self,
        subjects: &Subjects,
        publish: &Publish,
        directives: &HeaderDirectives<'_>,
        header_bytes: u32,
        prefix: Option<&BatchPrefix>,
    ) -> Checked {
        if self.config.discard != Discard::New {
            return Ok(());
        }
        let subject = publish.subject;
        let before = self.messages_before(prefix, subject);
        if let Some(limit) = StreamConfig::limit(self.config.max_msgs)
            && self.log.messages() + before.messages >= limit
        {
            return refuse_text(ErrorCode::StoreFailed, MESSAGES);
        }
        if let Some(limit) = StreamConfig::limit(self.config.max_bytes)
            && self.log.bytes() + before.bytes + self.record_bytes(subjects, publish, header_bytes)
                > limit
        {
            return refuse_text(ErrorCode::StoreFailed, BYTES);
        }
        if self.config.discard_new_per_subject
            && directives.rollup.is_none()
            && self.is_subject_full(subject, before.of_subject)
        {
            return refuse_text(ErrorCode::StoreFailed, SUBJECT);
        }
        Ok(())
    }

    /// Counts preceding unstored messages: in-flight proposals and the message's own batch.
    fn messages_before(&self, batch: Option<&BatchPrefix>, subject: SubjectId) -> Preceding {
        let state = self.subjects.get(subject.0 as usize);
        let in_flight = state.map_or(0, |state| u64::from(state.in_flight));
        let mut before = Preceding {
            of_subject: in_flight + batch.map_or(0, |batch| batch.messages_of(subject)),
            ..Preceding::default()
        };
        for prefix in self
            .in_flight()
            .into_iter()
            .chain(batch.map(BatchPrefix::all))
        {
            before.messages += prefix.messages();
            before.bytes += prefix.bytes();
        }
        before
    }

    /// The store's `discard: new` check, which admits a message at the limit if it replaces the
    /// oldest on its subject.
    pub(super) fn check_room_at_store(
        &mut self,
        subjects: &Subjects,
        publish: &Publish,
        directives: &HeaderDirectives<'_>,
        header_bytes: u32,
    ) -> Checked {
        if self.config.discard != Discard::New {
            return Ok(());
        }
        let full = self.is_subject_full(publish.subject, 0);
        if full && self.config.discard_new_per_subject && directives.rollup.is_none() {
            return refuse_text(ErrorCode::StoreFailed, SUBJECT);
        }
        if let Some(limit) = StreamConfig::limit(self.config.max_msgs)
            && self.log.messages() >= limit
            && !full
        {
            return refuse_text(ErrorCode::StoreFailed, MESSAGES);
        }
        let bytes = self.record_bytes(subjects, publish, header_bytes);
        if let Some(limit) = StreamConfig::limit(self.config.max_bytes)
            && self.log.bytes() + bytes > limit
            && !(full && self.oldest_bytes(subjects, publish.subject) >= bytes)
        {
            return refuse_text(ErrorCode::StoreFailed, BYTES);
        }
        Ok(())
    }

    /// Whether a subject is at its limit, counting unstored messages.
    fn is_subject_full(&self, subject: SubjectId, prefix: u64) -> bool {
        let count = self
            .subjects
            .get(subject.0 as usize)
            .map_or(0, |state| state.count);
        StreamConfig::limit(self.config.max_msgs_per_subject)
            .is_some_and(|limit| count + prefix >= limit)
    }

    pub(super) fn record_bytes(
        &self,
        subjects: &Subjects,
        publish: &Publish,
        header_bytes: u32,
    ) -> u64 {
        let subject = subjects.text(publish.subject).len() as u32;
        self.log
            .record_bytes(subject, header_bytes, publish.payload.bytes)
    }

    /// Bytes of the record of the oldest message of a subject.
    fn oldest_bytes(&mut self, subjects: &Subjects, subject: SubjectId) -> u64 {
        let text = subjects.text(subject).len() as u32;
        let Some(first) = self.first_of(subject) else {
            return 0;
        };
        let headers = self.log.headers(first);
        let header_bytes = headers.map_or(0, |headers| headers.wire_bytes() as u32);
        let payload = self.log.get(first).map_or(0, |record| record.payload.bytes);
        self.log.record_bytes(text, header_bytes, payload)
    }
}

/// Checks the expected last message id against the headers of the preceding message.
pub(super) fn check_id_of(headers: Option<&Headers>, directives: &HeaderDirectives<'_>) -> Checked {
    let Some(expected) = directives.last_message_id else {
        return Ok(());
    };
    let last = headers.map_or("", |headers| {
        HeaderDirectives::read(headers)
            .message_id
            .unwrap_or_default()
    });
    if expected == last {
        Ok(())
    } else {
        refuse_text(ErrorCode::WrongLastMessageId, last)
    }
}

const MESSAGES: &str = "maximum messages exceeded";
const BYTES: &str = "maximum bytes exceeded";
const SUBJECT: &str = "maximum messages per subject exceeded";

/// Bytes of the header block of a message; 0 without one.
pub(super) fn header_bytes(publish: &Publish) -> u32 {
    let headers = publish.headers.as_deref();
    headers.map_or(0, |headers| headers.wire_bytes() as u32)
}

fn check_header_bytes(bytes: u32) -> Checked {
    if bytes > HEADER_BYTES_MAX {
        Err(ErrorCode::HeaderTooBig.into())
    } else {
        Ok(())
    }
}

/// Rejects a message id that is repeated within an atomic batch.
fn check_pending_duplicate(
    directives: &HeaderDirectives<'_>,
    prefix: Option<&BatchPrefix>,
) -> Checked {
    match (directives.message_id, prefix) {
        (Some(id), Some(prefix)) if prefix.all().has_id(id) => {
            Err(ErrorCode::AtomicDuplicate.into())
        }
        _ => Ok(()),
    }
}

fn check_last_sequence(directives: &HeaderDirectives<'_>, last: u64) -> Checked {
    match directives.last_sequence {
        Some(text) if directives::sequence(text) != last => {
            refuse(ErrorCode::WrongLastSequence, Detail::Number(last))
        }
        _ => Ok(()),
    }
}

/// Rejects a rollup that would replace messages of the same atomic batch.
fn check_pending_rollup(
    subject: SubjectId,
    directives: &HeaderDirectives<'_>,
    prefix: Option<&BatchPrefix>,
) -> Checked {
    let (Some(rollup), Some(prefix)) = (directives.rollup.and_then(Rollup::parse), prefix) else {
        return Ok(());
    };
    match rollup {
        Rollup::Subject if prefix.messages_of(subject) > 0 => {
            refuse_text(ErrorCode::RollupFailed, "batch rollup sub invalid")
        }
        Rollup::All if prefix.all().messages() > 0 => {
            refuse_text(ErrorCode::RollupFailed, "batch rollup all invalid")
        }
        Rollup::Subject | Rollup::All => Ok(()),
    }
}

fn check_ttl_value(ttl: &str) -> Checked {
    if directives::ttl_is_valid(ttl) {
        Ok(())
    } else {
        Err(ErrorCode::InvalidTtl.into())
    }
}

/// Checks `Nats-Incr`, which precedes the `Nats-Expected-*` checks.
fn check_increment(directives: &HeaderDirectives<'_>) -> Checked {
    let Some(increment) = directives.increment else {
        return Ok(());
    };
    let digits = increment.strip_prefix(['+', '-']).unwrap_or(increment);
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    if is_number {
        Err(ErrorCode::CounterDisabled.into())
    } else {
        Err(ErrorCode::CounterInvalid.into())
    }
}

/// Checks the scheduling headers.
fn check_schedule(subject: &str, directives: &HeaderDirectives<'_>) -> Checked {
    if directives.schedule.is_some() {
        return Err(ErrorCode::SchedulesDisabled.into());
    }
    let error: RejectReason = match (directives.schedule_next, directives.scheduler) {
        (None, None) => return Ok(()),
        (Some("purge"), Some(scheduler))
            if scheduler != subject && check_publish(scheduler).is_ok() =>
        {
            ErrorCode::SchedulesDisabled.into()
        }
        _ => ErrorCode::SchedulerInvalid.into(),
    };
    Err(error)
}

/// Checks `Nats-Stream-Source`, which servers before 2.15 accepted from any client.
fn check_source(version: ServerVersion, directives: &HeaderDirectives<'_>) -> Checked {
    if directives.source.is_some() && !version.is_before(ServerVersion::V2_15_0) {
        return Err(ErrorCode::SourceHeader.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(checked: &Checked) -> Option<u16> {
        match checked {
            Err(RejectReason::Refused(error)) => Some(error.code.number()),
            _ => None,
        }
    }

    #[test]
    fn increments_have_arbitrary_precision() {
        let with = |text| {
            let directives = HeaderDirectives {
                increment: Some(text),
                ..HeaderDirectives::NOTHING
            };
            code(&check_increment(&directives))
        };
        assert_eq!(with("-1"), Some(10_168));
        assert_eq!(with("100000000000000000000000"), Some(10_168));
        assert_eq!([with("+"), with("1.5"), with("x")], [Some(10_171); 3]);
        assert_eq!(code(&check_increment(&HeaderDirectives::NOTHING)), None);
    }

    #[test]
    fn only_scheduler_purges_schedule() {
        let with = |schedule_next, scheduler| {
            let directives = HeaderDirectives {
                schedule_next,
                scheduler,
                ..HeaderDirectives::NOTHING
            };
            code(&check_schedule("t.a", &directives))
        };
        assert_eq!(with(Some("purge"), Some("t.b")), Some(10_188));
        let wrong = [
            (Some("purge"), Some("t.a")),
            (Some("purge"), Some("t.*")),
            (Some("purge"), None),
            (Some("5"), Some("t.b")),
            (None, Some("t.b")),
        ];
        for (next, scheduler) in wrong {
            assert_eq!(
                with(next, scheduler),
                Some(10_212),
                "{next:?} {scheduler:?}"
            );
        }
    }
}
