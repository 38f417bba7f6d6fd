//! The window, timers and retries of the plain publisher.

use super::*;

const ACK: Reply = Reply::Acknowledged {
    stream_sequence: StreamSequence(1),
    duplicate: false,
};

const fn ms(milliseconds: u64) -> Time {
    Time::from_millis(milliseconds)
}

/// The defaults of nats.go, with an ack timeout of one second.
fn settings(in_flight: u16) -> Settings {
    Settings {
        abandons_window: false,
        stall_wait: Some(ms(200)),
        retry_attempts: 2,
        retry_wait: ms(250),
        ..Settings::new(in_flight, ms(1_000))
    }
}

/// A publisher whose messages are their own sequences.
struct Fixture {
    publisher: Publisher<u64>,
    actions: Vec<Action<u64>>,
}

impl Fixture {
    fn new(settings: Settings) -> Self {
        Self {
            publisher: Publisher::new(BatchNumber(0), settings),
            actions: Vec::new(),
        }
    }

    /// Publishes until the window is full, and returns the number of messages.
    fn fill(&mut self, at: u64) -> u64 {
        let before = self.publisher.sent().0;
        while self.publisher.is_ready() {
            self.publisher.offer(ms(at), self.publisher.sent().0 + 1);
        }
        self.publisher.wait_for_room(ms(at), &mut self.actions);
        self.publisher.sent().0 - before
    }

    fn reply(&mut self, at: u64, sequence: u64, reply: Reply) {
        self.publisher
            .receive(ms(at), BatchSequence(sequence), reply, &mut self.actions);
    }

    fn wake(&mut self, at: u64) {
        self.publisher.wake(ms(at), |from| from, &mut self.actions);
    }

    /// The actions since the last call, without those of the window.
    fn log(&mut self) -> Vec<String> {
        let describe = |action| match action {
            Action::Emit(Event::MessageAckSeen { sequence, .. }) => Some(format!("ack {sequence}")),
            Action::Emit(Event::ErrorSeen { sequence, code, .. }) => {
                Some(format!("error {code} for {sequence}"))
            }
            Action::Emit(Event::RefusalSeen { code: STALLED, .. }) => Some("stalled".to_owned()),
            Action::Emit(_) => None,
            Action::Resend(_, message) => Some(format!("resend {message}")),
            Action::Ended(outcome) => Some(format!("{outcome:?}")),
        };
        self.actions.drain(..).filter_map(describe).collect()
    }
}

#[test]
fn sliding_window_reopens_with_each_reply() {
    let mut fixture = Fixture::new(settings(u16::MAX));
    assert_eq!(fixture.fill(0), 65_535);
    fixture.reply(1, 2, ACK);
    assert_eq!(fixture.fill(1), 1);
    assert_eq!(fixture.publisher.answered(), BatchSequence(0));
    fixture.reply(2, 1, Reply::Refused(10_167));
    assert_eq!(fixture.fill(2), 1);
    assert_eq!(fixture.publisher.answered(), BatchSequence(2));
    assert_eq!(fixture.log(), ["ack 2", "error 10167 for 1"]);
}

#[test]
fn whole_window_reopens_once_empty() {
    let mut fixture = Fixture::new(Settings {
        waits_for_whole_window: true,
        ..settings(3)
    });
    // An early reply makes no room in the same round.
    fixture.publisher.offer(ms(0), 1);
    fixture.reply(0, 1, ACK);
    assert_eq!(fixture.fill(0), 2);
    fixture.reply(1, 2, ACK);
    assert_eq!(fixture.fill(1), 0);
    fixture.reply(2, 3, ACK);
    assert_eq!(fixture.fill(2), 3);
}

#[test]
fn waiting_call_stalls_after_each_stall_wait() {
    let mut fixture = Fixture::new(settings(1));
    fixture.fill(0);
    assert_eq!(fixture.publisher.due(), ms(200));
    fixture.wake(199);
    assert!(fixture.log().is_empty());
    fixture.wake(450);
    assert_eq!(fixture.log(), ["stalled", "stalled"]);
    fixture.reply(500, 1, ACK);
    assert_eq!(fixture.publisher.due(), Time::NEVER);
}

#[test]
fn stall_wait_starts_with_the_next_call() {
    for (next_offer, due) in [(ms(150), ms(350)), (Time::NEVER, ms(1_000))] {
        let mut fixture = Fixture::new(settings(1));
        fixture.fill(0);
        let actions = &mut fixture.actions;
        fixture.publisher.wake(ms(200), |_| next_offer, actions);
        assert!(fixture.log().is_empty());
        assert_eq!(fixture.publisher.due(), due);
    }
}

#[test]
fn no_responders_are_retried_twice() {
    let mut fixture = Fixture::new(Settings {
        stall_wait: None,
        ..settings(1)
    });
    fixture.fill(0);
    for at in [900, 1_800] {
        fixture.reply(at, 1, Reply::Refused(503));
        assert!(!fixture.publisher.is_ready());
        assert_eq!(fixture.publisher.due(), ms(at + 250));
        fixture.wake(at + 250);
        assert_eq!(fixture.log(), ["resend 1"]);
        assert_eq!(fixture.publisher.due(), ms(at + 1_250));
    }
    fixture.reply(2_100, 1, Reply::Refused(503));
    assert_eq!(fixture.log(), ["error 503 for 1"]);
    assert!(fixture.publisher.is_ready());
}

#[test]
fn timeout_leaves_only_its_own_message_in_doubt() {
    let mut fixture = Fixture::new(Settings {
        stall_wait: None,
        ..settings(2)
    });
    fixture.fill(0);
    fixture.reply(10, 1, ACK);
    fixture.fill(900);
    fixture.wake(1_000);
    // Message 3 may be lost too, so the load continues until that is known.
    assert_eq!(fixture.fill(1_000), 1);
    fixture.reply(1_010, 2, ACK);
    fixture.reply(1_020, 3, ACK);
    assert_eq!(fixture.fill(1_020), 0);
    fixture.reply(1_030, 4, ACK);
    assert_eq!(fixture.log(), ["ack 1", "ack 3", "ack 4", "TimedOut"]);
    assert_eq!(fixture.publisher.answered(), BatchSequence(1));
}

#[test]
fn format_1_abandons_the_window_at_a_timeout() {
    let mut fixture = Fixture::new(Settings::new(2, ms(1_000)));
    fixture.publisher.offer(ms(0), 1);
    fixture.fill(500);
    fixture.wake(1_000);
    fixture.reply(1_001, 2, ACK);
    assert_eq!(fixture.log(), ["TimedOut"]);
    assert_eq!(fixture.publisher.due(), Time::NEVER);
}

#[test]
fn finish_waits_for_the_last_reply() {
    let mut fixture = Fixture::new(settings(4));
    fixture.publisher.offer(ms(0), 1);
    fixture.publisher.finish(&mut fixture.actions);
    assert!(fixture.log().is_empty());
    fixture.reply(1, 1, ACK);
    assert_eq!(fixture.log(), ["ack 1", "Committed"]);
}
