//! A randomized timer whose duration the driver samples lazily.
//!
//! nats-server samples a new election timeout on every append entry. Here a reset only records the
//! time, and the duration is sampled from the same range once its minimum has elapsed.

use super::Range;
use tidegate_core::machine::Time;

/// The election timer of a replica.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Timer {
    from: Time,
    range: Range,
    span: Span,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Span {
    /// Not sampled yet.
    Open,
    /// A sample has been requested.
    Asked,
    Known(Time),
}

/// The result of polling the timer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TimerPoll {
    /// Not expired.
    No,
    /// The driver must sample a duration from this range.
    Draw(Range),
    /// Expired.
    Yes,
}

impl Timer {
    /// A timer that expires after a random duration in `range`.
    pub(super) const fn new(now: Time, range: Range) -> Self {
        Self {
            from: now,
            range,
            span: Span::Open,
        }
    }

    /// A timer that expires `span` after `now`.
    pub(super) const fn fixed(now: Time, span: Time) -> Self {
        Self {
            from: now,
            range: Range {
                least: span,
                most: span,
            },
            span: Span::Known(span),
        }
    }

    /// When to poll next.
    pub(super) fn due(&self) -> Time {
        match self.span {
            Span::Open => self.from + self.range.least,
            Span::Asked => Time::NEVER,
            Span::Known(span) => self.from + span,
        }
    }

    /// Polls the timer.
    pub(super) fn look(&mut self, now: Time) -> TimerPoll {
        match self.span {
            _ if self.due() > now => TimerPoll::No,
            Span::Open => {
                self.span = Span::Asked;
                TimerPoll::Draw(self.range)
            }
            Span::Asked => TimerPoll::No,
            Span::Known(_) => TimerPoll::Yes,
        }
    }

    /// Sets the sampled duration. Ignored if the timer was reset in the meantime.
    pub(super) fn drawn(&mut self, span: Time) {
        if self.span == Span::Asked {
            self.span = Span::Known(span);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_is_drawn_only_after_the_shortest_one() {
        let range = Range {
            least: Time::from_secs(4),
            most: Time::from_secs(9),
        };
        let mut timer = Timer::new(Time::from_secs(1), range);
        assert_eq!(timer.due(), Time::from_secs(5));
        assert_eq!(timer.look(Time::from_secs(4)), TimerPoll::No);
        assert_eq!(timer.look(Time::from_secs(5)), TimerPoll::Draw(range));
        assert_eq!(timer.due(), Time::NEVER);
        timer.drawn(Time::from_secs(6));
        assert_eq!(timer.due(), Time::from_secs(7));
        assert_eq!(timer.look(Time::from_secs(7)), TimerPoll::Yes);
    }

    #[test]
    fn an_answer_that_comes_after_a_restart_is_dropped() {
        let mut timer = Timer::fixed(Time::ZERO, Time::from_secs(1));
        timer.drawn(Time::from_secs(9));
        assert_eq!(timer.due(), Time::from_secs(1));
    }
}
