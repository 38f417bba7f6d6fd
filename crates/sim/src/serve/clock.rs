//! The driver's time source.

use std::future::Future;
use std::pin::Pin;
use std::time::{Duration, Instant};

use tidegate_core::machine::Time;

/// A real or simulated clock.
pub trait Clock {
    /// The monotonic time since the start of the run.
    fn now(&self) -> Time;

    /// Work that is due within this duration runs immediately.
    ///
    /// Zero for a clock with exact timers.
    fn slack(&self) -> Time;

    /// Resolves at `at` or slightly later, and never for [`Time::NEVER`].
    fn sleep_until(&self, at: Time) -> Pin<Box<dyn Future<Output = ()>>>;
}

/// The system clock, scaled by a speed factor.
///
/// System timers have a resolution of one millisecond, far coarser than the model's. Work that is
/// due within the next millisecond therefore runs immediately: output is at most that early and
/// never waits for a tick.
#[derive(Clone, Copy, Debug)]
pub struct RealClock {
    start: Instant,
    /// The speed factor, in thousandths.
    speed_permille: u64,
}

/// The resolution of system timers.
const STEP: Time = Time::from_millis(1);

impl RealClock {
    /// Starts a clock at zero that runs at `speed_permille` thousandths of real time (at least 1).
    #[expect(
        clippy::disallowed_methods,
        reason = "a served model runs in wall-clock time"
    )]
    pub fn start(speed_permille: u64) -> Self {
        Self {
            start: Instant::now(),
            speed_permille: speed_permille.max(1),
        }
    }

    /// Converts a real duration to model time.
    fn scaled(&self, nanos: u128) -> Time {
        let scaled = nanos * u128::from(self.speed_permille) / 1_000;
        Time::from_nanos(u64::try_from(scaled).unwrap_or(u64::MAX))
    }
}

impl Clock for RealClock {
    fn now(&self) -> Time {
        self.scaled(self.start.elapsed().as_nanos())
    }

    fn slack(&self) -> Time {
        self.scaled(u128::from(STEP.as_nanos()))
    }

    fn sleep_until(&self, at: Time) -> Pin<Box<dyn Future<Output = ()>>> {
        if at == Time::NEVER {
            return Box::pin(std::future::pending());
        }
        let span = at.since(self.now()).as_nanos();
        let nanos = u128::from(span) * 1_000 / u128::from(self.speed_permille);
        // Effectively forever, but within the range of every timer.
        let nanos = u64::try_from(nanos).unwrap_or(u64::MAX).min(1 << 55);
        Box::pin(tokio::time::sleep(Duration::from_nanos(nanos)))
    }
}
