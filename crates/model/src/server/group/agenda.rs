//! Schedules the next event of a replica group.
//!
//! The schedule is queried on every step, so each server caches its earliest event until its state
//! changes.

use std::ops::{Index, IndexMut};

use super::Group;
use super::Host;
use crate::server::disturb::NEXT;
use tidegate_core::machine::{Machine as _, Time};

/// A scheduled event in a group.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Due {
    /// The first item on a route arrives.
    Arrival(usize),
    /// A replica's disk write completes.
    Written(usize),
    /// A replica finishes applying a slice.
    Applied(usize),
    /// A Raft timer fires.
    Raft(usize),
    /// Idle timers of a replica's batches.
    Timers(usize),
    /// A replica's loop is done with its slice.
    Turn(usize),
    /// A paused server resumes reading from its clients.
    Thaw(usize),
}

/// Kinds of [`Due`] that each replica has.
const KINDS: usize = 6;

impl Due {
    /// Decodes an event's position in the tie-break order: arrivals by route, then replicas by
    /// number, each in [`Due`] order.
    const fn at(place: usize, servers: usize) -> Self {
        let Some(place) = place.checked_sub(servers * servers) else {
            return Self::Arrival(place);
        };
        let replica = place / KINDS;
        match place % KINDS {
            0 => Self::Written(replica),
            1 => Self::Applied(replica),
            2 => Self::Raft(replica),
            3 => Self::Timers(replica),
            4 => Self::Turn(replica),
            _ => Self::Thaw(replica),
        }
    }
}

/// A server's next event. Ties, which are common after a pause, go to the one originally due first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Coming {
    /// When the server handles it.
    at: Time,
    /// The original due time, with the tie-break position in the low bits.
    rank: u64,
}

/// Bits for the position; five servers need 55 positions. The remaining bits cover nine years, and
/// later timestamps are treated as never.
const PLACE_BITS: u32 = 6;

impl Coming {
    pub(super) const NOTHING: Self = Self {
        at: Time::NEVER,
        rank: u64::MAX,
    };

    fn rank(at: Time, place: usize) -> u64 {
        let nanos = at.as_nanos();
        if nanos >> (u64::BITS - PLACE_BITS) == 0 {
            nanos << PLACE_BITS | place as u64
        } else {
            u64::MAX
        }
    }
}

impl Group {
    /// How many servers there are.
    pub(super) fn servers(&self) -> usize {
        self.members.all().len()
    }

    /// When to call [`Group::wake`] next.
    pub(in crate::server) fn due(&self) -> Time {
        self.next.at
    }

    /// The next event and its time.
    pub(super) fn next(&self) -> Option<(Time, Due)> {
        let Coming { at, rank } = self.next;
        let place = rank as usize % (1 << PLACE_BITS);
        (at != Time::NEVER).then(|| (at, Due::at(place, self.servers())))
    }

    /// Recomputes the next event. Call this after any change to the group.
    #[inline]
    pub(in crate::server) fn look_ahead(&mut self) {
        if self.members.touched | self.routes.touched != 0 {
            self.update_next();
        }
    }

    #[inline(never)]
    fn update_next(&mut self) {
        let members = self.members.take_touched();
        let routes = self.routes.take_touched();
        let servers = self.servers();
        let mut next = Coming::NOTHING;
        for server in 0..servers {
            let is_touched = members >> server & 1 != 0;
            if is_touched {
                self.own_rank[server] = self.first_own(server);
            }
            if is_touched || routes >> server & self.inward != 0 {
                self.coming[server] = self.first_at(server);
            }
            next = next.min(self.coming[server]);
        }
        self.next = next;
    }

    /// The rank of a server's earliest local event.
    fn first_own(&self, server: usize) -> u64 {
        let member = &self.members[server];
        let host = &member.host;
        // After a pause, a server handles its clients before its replica.
        let replica = match host.behind_until() {
            Time::ZERO => Time::ZERO,
            behind => behind + NEXT,
        };
        let own = [
            member.write_end,
            member.apply_end,
            member.node.due().max(replica),
            host.stream.due(),
            host.turn_end(),
            host.thaw(),
        ];
        let servers = self.servers();
        let places = servers * servers + server * KINDS..;
        let ranks = places.zip(own).map(|(place, at)| Coming::rank(at, place));
        ranks.fold(u64::MAX, u64::min)
    }

    /// A server's earliest event, local or from a route.
    fn first_at(&self, server: usize) -> Coming {
        let host = &self.members[server].host;
        // After a pause, local timers fire before peer messages are read from sockets.
        let others = match host.behind_until() {
            Time::ZERO => Time::ZERO,
            behind => behind + NEXT + NEXT,
        };
        let servers = self.servers();
        let mut first = self.own_rank[server];
        for from in 0..servers {
            let route = from * servers + server;
            let arrival = self.routes[route].first_arrival().max(others);
            first = first.min(Coming::rank(arrival, route));
        }
        if first == u64::MAX {
            return Coming::NOTHING;
        }
        // Events are handled in the order in which they were due.
        Coming {
            at: host.awake(Time::from_nanos(first >> PLACE_BITS)),
            rank: first,
        }
    }

    /// Borrows a host to enqueue a message. If its loop is busy, its schedule stays valid.
    pub(super) fn host_for_message(&mut self, server: usize) -> &mut Host {
        let member = if self.members[server].host.is_at_work() {
            self.members.untouched(server)
        } else {
            &mut self.members[server]
        };
        &mut member.host
    }
}

/// Bitmask of the routes to server 0. Shift it by N for the routes to server N.
pub(super) fn inward(servers: usize) -> u64 {
    (0..servers).fold(0, |routes, from| routes | 1 << (from * servers))
}

/// Up to 64 items with dirty flags, which are set by mutable access.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Watched<T> {
    all: Vec<T>,
    /// One dirty bit per item.
    touched: u64,
}

impl<T> Watched<T> {
    /// Starts with all items dirty.
    pub(super) fn new(all: Vec<T>) -> Self {
        debug_assert!(all.len() <= 64);
        Self {
            all,
            touched: u64::MAX,
        }
    }

    pub(super) fn all(&self) -> &[T] {
        &self.all
    }

    /// Borrows an item without marking it dirty, for changes that do not affect its schedule.
    pub(super) fn untouched(&mut self, index: usize) -> &mut T {
        &mut self.all[index]
    }

    pub(super) fn all_mut(&mut self) -> &mut [T] {
        self.touched = u64::MAX;
        &mut self.all
    }

    /// Returns and clears the dirty bits. Bits beyond the last item may be set.
    fn take_touched(&mut self) -> u64 {
        std::mem::take(&mut self.touched)
    }
}

impl<T> Index<usize> for Watched<T> {
    type Output = T;

    fn index(&self, index: usize) -> &T {
        &self.all[index]
    }
}

impl<T> IndexMut<usize> for Watched<T> {
    fn index_mut(&mut self, index: usize) -> &mut T {
        self.touched |= 1 << index;
        &mut self.all[index]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_due_first_goes_first_and_then_the_place_counts() {
        let coming = |at: u64, due: u64, place| Coming {
            at: Time::from_nanos(at),
            rank: Coming::rank(Time::from_nanos(due), place),
        };
        let order = [
            coming(5, 3, 30),
            coming(5, 5, 2),
            coming(5, 5, 7),
            coming(6, 6, 0),
            Coming::NOTHING,
        ];
        assert!(order.is_sorted());
        assert_eq!(Coming::rank(Time::NEVER, 1), u64::MAX);
    }

    #[test]
    fn each_place_is_something_else() {
        let of_five: Vec<Due> = (0..25 + 5 * KINDS).map(|place| Due::at(place, 5)).collect();
        assert_eq!(of_five[24], Due::Arrival(24));
        assert_eq!(of_five[25], Due::Written(0));
        assert_eq!(of_five.last(), Some(&Due::Thaw(4)));
        let again = |(place, due): (usize, &Due)| of_five[..place].contains(due);
        assert!(!of_five.iter().enumerate().any(again));
        assert!(of_five.len() <= 1 << PLACE_BITS);
    }

    #[test]
    fn who_is_lent_to_be_changed_is_named() {
        let mut watched = Watched::new(vec![0; 9]);
        assert_eq!(watched.take_touched(), u64::MAX);
        assert_eq!(watched[3] + watched.all()[4], 0);
        assert_eq!(watched.take_touched(), 0);
        watched[8] += 1;
        watched[3] += 1;
        *watched.untouched(4) += 1;
        assert_eq!(watched.take_touched(), 0b1_0000_1000);
        watched.all_mut()[0] = 1;
        assert_eq!(watched.take_touched(), u64::MAX);
        assert_eq!(inward(3), 0b100_1001);
    }
}
