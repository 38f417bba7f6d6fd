//! Headers of features that modelled streams have not: counters, schedules, and what sources leave.
//! They are refused as by a stream that has them switched off.
//!
//! nats-server's `checkMsgHeadersPreClusteredProposal` and `processJetStreamMsg`.

use super::check::{Checked, RejectReason};
use super::directives::HeaderDirectives;
use crate::nats::error_code::ErrorCode;
use crate::nats::subject::check_publish;
use crate::nats::version::ServerVersion;

/// Checks `Nats-Incr`, which precedes the `Nats-Expected-*` checks.
pub(super) fn check_increment(asked: &HeaderDirectives<'_>) -> Checked {
    let Some(increment) = asked.increment else {
        return Ok(());
    };
    let digits = increment.strip_prefix(['+', '-']).unwrap_or(increment);
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    Err(match is_number {
        true => ErrorCode::CounterDisabled.into(),
        false => ErrorCode::CounterInvalid.into(),
    })
}

/// Checks the scheduling headers.
pub(super) fn check_schedule(subject: &str, asked: &HeaderDirectives<'_>) -> Checked {
    if asked.schedule.is_some() {
        return Err(ErrorCode::SchedulesDisabled.into());
    }
    let error: RejectReason = match (asked.schedule_next, asked.scheduler) {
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
pub(super) fn check_source(version: ServerVersion, asked: &HeaderDirectives<'_>) -> Checked {
    if asked.source.is_some() && !version.is_before(ServerVersion::V2_15_0) {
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
    fn increments_are_numbers_of_any_size() {
        let with = |text| {
            let asked = HeaderDirectives {
                increment: Some(text),
                ..HeaderDirectives::NOTHING
            };
            code(&check_increment(&asked))
        };
        assert_eq!(with("-1"), Some(10_168));
        assert_eq!(with("100000000000000000000000"), Some(10_168));
        assert_eq!([with("+"), with("1.5"), with("x")], [Some(10_171); 3]);
        assert_eq!(code(&check_increment(&HeaderDirectives::NOTHING)), None);
    }

    #[test]
    fn a_schedule_is_purged_by_its_scheduler_alone() {
        let with = |schedule_next, scheduler| {
            let asked = HeaderDirectives {
                schedule_next,
                scheduler,
                ..HeaderDirectives::NOTHING
            };
            code(&check_schedule("t.a", &asked))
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
