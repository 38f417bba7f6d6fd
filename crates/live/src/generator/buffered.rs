//! Everybody who watches a live run. They are told in portions: their code costs more where it takes turns with
//! the client's for each message (`cargo bench --bench live_cost`, "recording").

use tidegate_core::machine::Time;
use tidegate_model::event::{Event, Observer};

/// So many events are told together.
const PORTION: usize = 256;

/// Observers, and what they have yet to hear.
pub(crate) struct BufferedObservers<'o> {
    observers: &'o mut [&'o mut dyn Observer],
    waiting: Vec<(Time, Event)>,
}

impl<'o> BufferedObservers<'o> {
    pub(crate) const fn new(observers: &'o mut [&'o mut dyn Observer]) -> Self {
        Self {
            observers,
            waiting: Vec::new(),
        }
    }

    /// Tells them of this sooner or later, and in the order of such calls.
    pub(crate) fn tell(&mut self, at: Time, event: Event) {
        if self.observers.is_empty() {
            return;
        }
        self.waiting.push((at, event));
        if self.waiting.len() == PORTION {
            self.hand_out();
        }
    }

    /// Delivers the queued events.
    pub(crate) fn hand_out(&mut self) {
        for observer in self.observers.iter_mut() {
            observer.see_all(&self.waiting);
        }
        self.waiting.clear();
    }
}

/// Nobody misses the end.
impl Drop for BufferedObservers<'_> {
    fn drop(&mut self) {
        self.hand_out();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_model::event::PublisherId;

    #[derive(Default)]
    struct EventTap(Vec<(Time, u32)>);

    impl Observer for EventTap {
        fn see(&mut self, at: Time, event: &Event) {
            if let Event::PublisherDone { publisher } = event {
                self.0.push((at, publisher.0));
            }
        }
    }

    #[test]
    fn everybody_hears_everything_in_its_order() {
        let (mut one, mut other) = (EventTap::default(), EventTap::default());
        let moment = |number: u32| Time::from_micros(u64::from(number));
        let count = PORTION as u32 * 2 + 7;
        {
            let observers: &mut [&mut dyn Observer] = &mut [&mut one, &mut other];
            let mut buffered = BufferedObservers::new(observers);
            for number in 0..count {
                let publisher = PublisherId(number);
                buffered.tell(moment(number), Event::PublisherDone { publisher });
            }
        }
        let all: Vec<_> = (0..count).map(|number| (moment(number), number)).collect();
        assert_eq!(one.0, all);
        assert_eq!(other.0, all);
    }
}
