//! The wires behind doors: what bytes pass one after the other while a limit is on.
//!
//! A connection has its own, or shares one with others.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::faults::proxy::Direction;
use tidegate_core::machine::Time;
use tidegate_core::net::pace::Pace;

/// What all bytes of one way pass where a limit is on.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wire(Arc<Mutex<Pace>>);

/// The wires behind a door.
#[derive(Clone, Debug)]
pub(crate) enum Wires {
    /// Each connection has its own.
    Own,
    /// These are of all connections of the door, and perhaps of others.
    Shared {
        /// To the server behind it.
        inward: Wire,
        /// From that server.
        outward: Wire,
    },
}

impl Wires {
    /// That of a new connection, this way.
    pub(crate) fn of(&self, direction: Direction) -> Wire {
        match (self, direction) {
            (Self::Own, _) => Wire::default(),
            (Self::Shared { inward, .. }, Direction::In) => inward.clone(),
            (Self::Shared { outward, .. }, Direction::Out) => outward.clone(),
        }
    }
}

/// So many bytes of what comes first, at a limit, and when the last of them has passed.
#[derive(Clone, Copy)]
pub(crate) struct Chunk {
    pub(crate) bytes: usize,
    pub(crate) bits_per_second: u64,
    pub(crate) at: Time,
}

impl Wire {
    /// So many bytes that are there since `ready` are next on it.
    pub(crate) fn take(
        &self,
        now: Time,
        bits_per_second: u64,
        (ready, bytes): (Time, usize),
    ) -> Chunk {
        let at = self.pace().pass(now, bits_per_second, ready, bytes);
        Chunk {
            bytes,
            bits_per_second,
            at,
        }
    }

    /// The limit is over.
    pub(crate) fn open(&self) {
        self.pace().open();
    }

    fn pace(&self) -> MutexGuard<'_, Pace> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
