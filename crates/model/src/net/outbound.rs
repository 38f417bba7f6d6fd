//! A server's outbound buffer for one client, with slow consumer detection by size and deadline.
//!
//! nats-server flushes all pending data in one write, with one write in progress at a time
//! (`server/client.go`, `queueOutbound` and `flushOutbound`).

use tidegate_core::machine::Time;

/// The limits at which a server disconnects a slow consumer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SlowConsumerLimits {
    /// Maximum pending bytes.
    pub max_pending: u64,
    /// Maximum duration of one write.
    pub write_deadline: Time,
}

/// nats-server's defaults.
impl Default for SlowConsumerLimits {
    fn default() -> Self {
        Self {
            max_pending: 64 << 20,
            write_deadline: Time::from_secs(10),
        }
    }
}

/// Which limit closed a slow consumer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum Exceeded {
    /// Pending bytes exceeded the limit.
    MaxPending = 0,
    /// A write missed its deadline.
    WriteDeadline = 1,
}

/// The server's outbound state for one client. Byte counts are cumulative.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Outbound {
    given: u64,
    /// Total bytes that the socket has accepted or has room for.
    room: u64,
    /// Total bytes of completed writes.
    done: u64,
    write: Option<Write>,
}

/// A write, which completes when the socket has accepted all data queued before it started.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Write {
    target: u64,
    due: Time,
}

impl Outbound {
    /// Creates a buffer whose socket initially has room for `room` bytes.
    pub const fn new(room: u64) -> Self {
        Self {
            given: 0,
            room,
            done: 0,
            write: None,
        }
    }

    /// Queues bytes for the client.
    ///
    /// # Errors
    /// If the pending limit is exceeded. The caller must close the connection.
    pub fn give(
        &mut self,
        now: Time,
        bytes: u64,
        patience: SlowConsumerLimits,
    ) -> Result<(), Exceeded> {
        self.given += bytes;
        self.go_on(now, patience);
        if self.pending() > patience.max_pending {
            return Err(Exceeded::MaxPending);
        }
        Ok(())
    }

    /// Records additional room in the socket.
    pub fn take(&mut self, now: Time, bytes: u64, patience: SlowConsumerLimits) {
        self.room += bytes;
        self.go_on(now, patience);
    }

    /// Bytes that count towards the limit: the entire current write and everything queued after it.
    pub const fn pending(&self) -> u64 {
        self.given - self.done
    }

    /// Bytes that the socket has not accepted.
    pub const fn untaken(&self) -> u64 {
        self.given.saturating_sub(self.room)
    }

    /// The deadline of the current write, or [`Time::NEVER`] if there is none.
    pub const fn due(&self) -> Time {
        match self.write {
            Some(write) => write.due,
            None => Time::NEVER,
        }
    }

    /// Completes and starts writes while the socket has room.
    fn go_on(&mut self, now: Time, patience: SlowConsumerLimits) {
        loop {
            let write = *self.write.get_or_insert_with(|| Write {
                target: self.given,
                due: now + patience.write_deadline,
            });
            if write.target > self.room {
                return;
            }
            self.done = write.target;
            self.write = None;
            if self.done == self.given {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: SlowConsumerLimits = SlowConsumerLimits {
        max_pending: 1_000,
        write_deadline: Time::from_secs(10),
    };
    const AT: fn(u64) -> Time = Time::from_secs;

    /// A buffer with this socket capacity, and data queued at the given seconds.
    fn given(room: u64, gifts: &[(u64, u64)]) -> Outbound {
        let mut outbound = Outbound::new(room);
        for &(at, bytes) in gifts {
            outbound.give(AT(at), bytes, PATIENCE).unwrap();
        }
        outbound
    }

    #[test]
    fn what_the_socket_takes_at_once_is_not_pending() {
        let outbound = given(500, &[(1, 200), (2, 300)]);
        assert_eq!((outbound.pending(), outbound.due()), (0, Time::NEVER));
    }

    #[test]
    fn a_write_begins_with_all_that_waits_when_none_is_in_progress() {
        let mut outbound = given(100, &[(1, 150), (3, 400)]);
        assert_eq!((outbound.pending(), outbound.due()), (550, AT(11)));
        outbound.take(AT(4), 49, PATIENCE);
        assert_eq!((outbound.pending(), outbound.due()), (550, AT(11)));
        // The next write covers the data pending at that point.
        outbound.take(AT(5), 1, PATIENCE);
        assert_eq!((outbound.pending(), outbound.due()), (400, AT(15)));
        outbound.give(AT(6), 100, PATIENCE).unwrap();
        outbound.take(AT(7), 400, PATIENCE);
        assert_eq!((outbound.pending(), outbound.due()), (100, AT(17)));
        outbound.take(AT(8), 100, PATIENCE);
        assert_eq!((outbound.pending(), outbound.due()), (0, Time::NEVER));
    }

    #[test]
    fn a_write_that_the_socket_takes_bit_by_bit_keeps_its_deadline() {
        let mut outbound = given(0, &[(1, 900)]);
        for at in 2..11 {
            outbound.take(AT(at), 90, PATIENCE);
            assert_eq!((outbound.pending(), outbound.due()), (900, AT(11)));
        }
    }

    #[test]
    fn more_than_may_be_pending_is_too_much_at_once_and_as_much_is_not() {
        let mut outbound = given(100, &[(1, 100), (1, 1_000)]);
        assert_eq!(outbound.pending(), 1_000);
        let more = outbound.give(AT(1), 1, PATIENCE);
        assert_eq!(more, Err(Exceeded::MaxPending));
    }

    #[test]
    fn room_that_was_left_is_there_for_what_follows() {
        let mut outbound = given(0, &[]);
        outbound.take(AT(1), 300, PATIENCE);
        outbound.give(AT(2), 300, PATIENCE).unwrap();
        assert_eq!((outbound.pending(), outbound.due()), (0, Time::NEVER));
    }
}
