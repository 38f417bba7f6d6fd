//! Link faults, and the rule for combining those that overlap.

use crate::machine::Time;

/// A fault on one direction of a link.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum LinkFault {
    /// Drops data in flight and new data.
    Cut,
    /// Holds back data in flight and new data until the fault ends.
    Hold,
    /// Adds latency.
    Slow(Time),
    /// Limits the bandwidth, in bits per second.
    Limit(u64),
}

/// The combined effect of the active faults on a link, collected from an iterator of [`LinkFault`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub struct LinkState {
    /// At least one cut is active.
    pub cut: bool,
    /// At least one hold is active.
    pub held: bool,
    /// The sum of the added latencies.
    pub delay: Time,
    /// The lowest bandwidth limit, in bits per second.
    pub rate: Option<u64>,
}

impl FromIterator<LinkFault> for LinkState {
    fn from_iter<I: IntoIterator<Item = LinkFault>>(faults: I) -> Self {
        let mut state = Self::default();
        for fault in faults {
            match fault {
                LinkFault::Cut => state.cut = true,
                LinkFault::Hold => state.held = true,
                LinkFault::Slow(by) => state.delay += by,
                LinkFault::Limit(rate) => state.rate = Some(state.rate.unwrap_or(rate).min(rate)),
            }
        }
        state
    }
}

/// The active faults on one link. Caches their [`LinkState`] for the per-message path.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct LinkFaults {
    active: Vec<LinkFault>,
    state: LinkState,
}

impl LinkFaults {
    /// Activates `fault`. A fault that is started twice must be ended twice.
    pub fn start(&mut self, fault: LinkFault) {
        self.active.push(fault);
        self.state = self.active.iter().copied().collect();
    }

    /// Ends one instance of `fault`, if one is active.
    pub fn end(&mut self, fault: LinkFault) {
        if let Some(index) = self.active.iter().position(|active| *active == fault) {
            self.active.remove(index);
            self.state = self.active.iter().copied().collect();
        }
    }

    /// The combined effect of the active faults.
    #[inline]
    pub const fn state(&self) -> LinkState {
        self.state
    }
}

#[cfg(test)]
mod tests {
    use super::LinkFault::{Cut, Hold, Limit, Slow};
    use super::*;

    const MS: fn(u64) -> Time = Time::from_millis;

    #[test]
    fn delays_add_up_and_the_lowest_rate_wins() {
        let state: LinkState = [Limit(9), Slow(MS(2)), Limit(5), Slow(MS(3)), Limit(7)]
            .into_iter()
            .collect();
        assert_eq!((state.delay, state.rate), (MS(5), Some(5)));
        assert!(!state.cut && !state.held);
    }

    #[test]
    fn a_link_recovers_when_its_last_fault_ends() {
        for fault in [Cut, Hold, Slow(MS(1)), Limit(5)] {
            let mut faults = LinkFaults::default();
            faults.start(fault);
            let once = faults.state();
            assert_ne!(once, LinkState::default());
            faults.start(fault);
            faults.end(fault);
            faults.end(Slow(MS(9)));
            assert_eq!(faults.state(), once);
            faults.end(fault);
            assert_eq!(faults, LinkFaults::default());
        }
    }
}
