//! Schedules the next event of a replica group.
//!
//! The schedule is queried on every step, so the earliest event of each route and server is cached
//! until its state changes.

use std::ops::{Index, IndexMut};

use super::route::Between;
use super::{Group, Host, MAX_REPLICAS};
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
struct Coming {
    /// When the server handles it.
    at: Time,
    /// The original due time, with the tie-break position in the low bits.
    rank: u64,
}

/// Bits for the position; five servers need 55 positions. The remaining bits cover nine years, and
/// later timestamps are treated as never.
const PLACE_BITS: u32 = 6;

impl Coming {
    const NOTHING: Self = Self {
        at: Time::NEVER,
        rank: u64::MAX,
    };

    const fn place(rank: u64) -> usize {
        rank as usize % (1 << PLACE_BITS)
    }

    fn rank(at: Time, place: usize) -> u64 {
        let nanos = at.as_nanos();
        if nanos >> (u64::BITS - PLACE_BITS) == 0 {
            nanos << PLACE_BITS | place as u64
        } else {
            u64::MAX
        }
    }
}

/// The cached schedule of a group.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Agenda {
    servers: Vec<ServerAgenda>,
    next: Coming,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct ServerAgenda {
    /// The rank of the earliest local event.
    own: u64,
    /// By sender: the rank of the first arrival.
    arrivals: [u64; MAX_REPLICAS],
    next: Coming,
}

impl Agenda {
    pub(super) fn new(servers: usize) -> Self {
        let next = Coming::NOTHING;
        let idle = ServerAgenda {
            own: u64::MAX,
            arrivals: [u64::MAX; MAX_REPLICAS],
            next,
        };
        Self {
            servers: vec![idle; servers],
            next,
        }
    }
}

impl ServerAgenda {
    /// The earliest event, local or from a route.
    fn first(&self, host: &Host) -> Coming {
        let arrival = match host.behind_until() {
            Time::ZERO => earliest(self.arrivals),
            // After a pause, local timers fire before peer messages are read from sockets.
            behind => {
                let read =
                    |rank: u64| rank.max(Coming::rank(behind + NEXT + NEXT, Coming::place(rank)));
                earliest(self.arrivals.map(read))
            }
        };
        match self.own.min(arrival) {
            u64::MAX => Coming::NOTHING,
            // Events are handled in the order in which they were due.
            rank => Coming {
                at: host.awake(Time::from_nanos(rank >> PLACE_BITS)),
                rank,
            },
        }
    }
}

#[inline(always)]
fn earliest([a, b, c, d, e]: [u64; MAX_REPLICAS]) -> u64 {
    a.min(b).min(c.min(d)).min(e)
}

impl Group {
    /// How many servers there are.
    pub(super) fn servers(&self) -> usize {
        self.members.all().len()
    }

    /// When to call [`Group::wake`] next.
    pub(in crate::server) fn due(&self) -> Time {
        self.agenda.next.at
    }

    /// The next event and its time.
    #[inline(always)]
    pub(super) fn next(&self) -> Option<(Time, Due)> {
        let Coming { at, rank } = self.agenda.next;
        let place = Coming::place(rank);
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
        let mut changed = self.members.touched;
        while let Some(server) = self.members.pop_touched() {
            self.agenda.servers[server].own = self.first_own(server);
        }
        while let Some(index) = self.routes.pop_touched() {
            let route = &self.routes[index];
            let (from, to) = route.ends;
            self.agenda.servers[to].arrivals[from] = Coming::rank(route.first_arrival(), index);
            changed |= 1 << to;
        }
        let mut next = Coming::NOTHING;
        let servers = self.agenda.servers.iter_mut().zip(self.members.all());
        for (server, (agenda, member)) in servers.enumerate() {
            if changed >> server & 1 != 0 {
                agenda.next = agenda.first(&member.host);
            }
            next = next.min(agenda.next);
        }
        self.agenda.next = next;
    }

    /// Passes the arrivals at `server` to `accept` in order, until it returns false, another event
    /// precedes them, or `before` is reached. The server must have had no fault, and `accept` must
    /// not change its schedule.
    #[inline(always)]
    pub(super) fn take_arrivals(
        &mut self,
        server: usize,
        before: Time,
        mut accept: impl FnMut(&mut Host, &Between) -> bool,
    ) {
        let others = self
            .agenda
            .servers
            .iter()
            .enumerate()
            .filter(|(other, _)| *other != server);
        let before = others.fold(before, |before, (_, other)| before.min(other.next.at));
        let agenda = &mut self.agenda.servers[server];
        let limit = agenda.own.min(Coming::rank(before, 0));
        let host = &mut self.members.untouched(server).host;
        while let first = earliest(agenda.arrivals)
            && first < limit
            && let route = &mut self.routes[Coming::place(first)]
            && let Some((_, between)) = route.under_way.front()
            && accept(host, between)
        {
            route.under_way.pop_front();
            agenda.arrivals[route.ends.0] =
                Coming::rank(route.first_arrival(), Coming::place(first));
        }
        self.look_ahead();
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
        debug_assert!((1..=64).contains(&all.len()));
        let mut watched = Self { all, touched: 0 };
        watched.all_mut();
        watched
    }

    pub(super) fn all(&self) -> &[T] {
        &self.all
    }

    /// Borrows an item without marking it dirty, for changes that do not affect its schedule.
    pub(super) fn untouched(&mut self, index: usize) -> &mut T {
        &mut self.all[index]
    }

    pub(super) fn all_mut(&mut self) -> &mut [T] {
        self.touched = u64::MAX >> (64 - self.all.len());
        &mut self.all
    }

    /// Clears one dirty flag and returns its index.
    fn pop_touched(&mut self) -> Option<usize> {
        let index = self.touched.trailing_zeros();
        self.touched &= self.touched.checked_sub(1)?;
        Some(index as usize)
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
        let touched = |watched: &mut Watched<i32>| {
            std::iter::from_fn(|| watched.pop_touched()).fold(0, |bits, index| bits | 1 << index)
        };
        let mut watched = Watched::new(vec![0; 9]);
        assert_eq!(touched(&mut watched), 0b1_1111_1111);
        assert_eq!(watched[3] + watched.all()[4], 0);
        assert_eq!(touched(&mut watched), 0);
        watched[8] += 1;
        watched[3] += 1;
        *watched.untouched(4) += 1;
        assert_eq!(touched(&mut watched), 0b1_0000_1000);
        watched.all_mut()[0] = 1;
        assert_eq!(touched(&mut watched), 0b1_1111_1111);
    }
}
