//! Everybody who watches a live run. They are told in portions: their code costs more where it takes turns with
//! the client's for each message (`cargo bench --bench live_cost`, "recording").
//!
//! Leans on `event`.

use tidegate_core::machine::Time;
use tidegate_model::event::{Event, Observer};

/// So many events are told together.
const PORTION: usize = 256;

/// Observers, and what they have yet to hear.
pub(crate) struct Audience<'o> {
    observers: &'o mut [&'o mut dyn Observer],
    waiting: Vec<(Time, Event)>,
}

impl<'o> Audience<'o> {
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

    fn hand_out(&mut self) {
        for observer in self.observers.iter_mut() {
            observer.see_all(&self.waiting);
        }
        self.waiting.clear();
    }
}

/// Nobody misses the end.
impl Drop for Audience<'_> {
    fn drop(&mut self) {
        self.hand_out();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_model::event::PublisherId;

    #[derive(Default)]
    struct Ear(Vec<(Time, u32)>);

    impl Observer for Ear {
        fn see(&mut self, at: Time, event: &Event) {
            if let Event::PublisherDone { publisher } = event {
                self.0.push((at, publisher.0));
            }
        }
    }

    #[test]
    fn everybody_hears_everything_in_its_order() {
        let (mut one, mut other) = (Ear::default(), Ear::default());
        let moment = |number: u32| Time::from_micros(u64::from(number));
        let count = PORTION as u32 * 2 + 7;
        {
            let observers: &mut [&mut dyn Observer] = &mut [&mut one, &mut other];
            let mut audience = Audience::new(observers);
            for number in 0..count {
                let publisher = PublisherId(number);
                audience.tell(moment(number), Event::PublisherDone { publisher });
            }
        }
        let all: Vec<_> = (0..count).map(|number| (moment(number), number)).collect();
        assert_eq!(one.0, all);
        assert_eq!(other.0, all);
    }
}
