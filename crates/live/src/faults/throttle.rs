//! Bandwidth limiting for fault proxies, per connection or shared between connections.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::faults::proxy::Direction;
use tidegate_core::machine::Time;
use tidegate_core::net::pace::Pace;

/// Paces the bytes in one direction while a limit is active.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wire(Arc<Mutex<Pace>>);

/// How a proxy's connections share bandwidth.
#[derive(Clone, Debug)]
pub(crate) enum Wires {
    /// Each connection is limited separately.
    Own,
    /// All connections share the limit, possibly with other proxies.
    Shared {
        /// To the server.
        inward: Wire,
        /// From the server.
        outward: Wire,
    },
}

impl Wires {
    /// The wire for one direction of a new connection.
    pub(crate) fn of(&self, direction: Direction) -> Wire {
        match (self, direction) {
            (Self::Own, _) => Wire::default(),
            (Self::Shared { inward, .. }, Direction::In) => inward.clone(),
            (Self::Shared { outward, .. }, Direction::Out) => outward.clone(),
        }
    }
}

/// A bandwidth reservation: its size, rate and completion time.
#[derive(Clone, Copy)]
pub(crate) struct Chunk {
    pub(crate) bytes: usize,
    pub(crate) bits_per_second: u64,
    pub(crate) at: Time,
}

impl Wire {
    /// Reserves bandwidth for `bytes` bytes that have been waiting since `ready`.
    pub(crate) fn take(&self, now: Time, bits_per_second: u64, ready: Time, bytes: usize) -> Chunk {
        let at = self.pace().pass(now, bits_per_second, ready, bytes);
        Chunk {
            bytes,
            bits_per_second,
            at,
        }
    }

    /// Lifts the limit.
    pub(crate) fn open(&self) {
        self.pace().open();
    }

    fn pace(&self) -> MutexGuard<'_, Pace> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
