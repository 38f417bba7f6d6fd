//! An 8-ary tournament tree that finds the earliest of many timestamps in constant time.
//!
//! An update visits one group of eight per level.

use crate::machine::Time;

/// A tournament tree over timestamps. The earliest leaf wins and ties go to the lowest index.
/// Leaves are numbered from 0 and start at [`Time::NEVER`].
///
/// Timestamp and leaf index share a word, with the index in the low bits, so one comparison orders
/// both and a match fits in a cache line. The remaining bits count nanoseconds: 52 days with a few
/// thousand leaves, nine hours with a few hundred thousand. Timestamps from [`Tournament::horizon`]
/// on are treated as never.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Tournament {
    /// Matches in level order, root first. The winners of eight adjacent matches meet in their
    /// parent; the last row holds the leaves.
    matches: Vec<[u64; SIDES]>,
    /// Where the last row begins.
    last_row: usize,
    /// Width of the leaf index.
    leaf_bits: u32,
}

const SIDES: usize = 8;

impl Tournament {
    /// Creates a tree with `leaves` leaves.
    pub fn new(leaves: usize) -> Self {
        let rows = leaves
            .max(1)
            .next_power_of_two()
            .ilog2()
            .div_ceil(SIDES.ilog2())
            .max(1);
        let last_row = (0..rows - 1).map(|row| SIDES.pow(row)).sum();
        let games = last_row + SIDES.pow(rows - 1);
        // Unset leaves lose to all others, and their relative order is irrelevant.
        Self {
            matches: vec![[u64::MAX; SIDES]; games],
            last_row,
            leaf_bits: leaves.max(2).next_power_of_two().ilog2(),
        }
    }

    /// The first timestamp treated as never.
    pub const fn horizon(&self) -> Time {
        Time::from_nanos(u64::MAX >> self.leaf_bits)
    }

    fn entry(&self, leaf: usize, at: Time) -> u64 {
        if at >= self.horizon() {
            return u64::MAX;
        }
        at.as_nanos() << self.leaf_bits | leaf as u64
    }

    const fn time_of(&self, entry: u64) -> Time {
        if entry == u64::MAX {
            Time::NEVER
        } else {
            Time::from_nanos(entry >> self.leaf_bits)
        }
    }

    /// A leaf's timestamp, or [`Time::NEVER`] if unset.
    ///
    /// # Panics
    /// If the leaf is out of range. The same applies to [`Tournament::set`].
    #[inline]
    pub fn time(&self, leaf: usize) -> Time {
        self.time_of(self.matches[self.last_row + leaf / SIDES][leaf % SIDES])
    }

    /// The earliest leaf and its timestamp. If that is [`Time::NEVER`], the leaf is arbitrary.
    #[inline]
    pub fn winner(&self) -> (Time, usize) {
        let winner = decide(&self.matches[0]);
        (
            self.time_of(winner),
            (winner & ((1 << self.leaf_bits) - 1)) as usize,
        )
    }

    /// Updates a leaf's timestamp.
    ///
    /// Propagates towards the root until a winner is unchanged. A match is rescanned only if its
    /// winner moved later; otherwise one comparison with the winner suffices.
    pub fn set(&mut self, leaf: usize, at: Time) {
        let mut entry = self.entry(leaf, at);
        let (mut game, mut side) = (self.last_row + leaf / SIDES, leaf % SIDES);
        loop {
            let sides = &mut self.matches[game];
            let before = std::mem::replace(&mut sides[side], entry);
            if before == entry || game == 0 {
                return;
            }
            // Match 0 is the root and the parent of 1..=8; match 1 is the parent of 9..=16.
            let next = ((game - 1) / SIDES, (game - 1) % SIDES);
            let winner = self.matches[next.0][next.1];
            if entry > winner {
                if before != winner {
                    return;
                }
                entry = decide(&self.matches[game]);
            }
            (game, side) = next;
        }
    }
}

#[inline]
fn decide(sides: &[u64; SIDES]) -> u64 {
    let [a, b, c, d, e, f, g, h] = *sides;
    a.min(b).min(c.min(d)).min(e.min(f).min(g.min(h)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_leaf_wins_and_the_lowest_among_equals() {
        let at = Time::from_nanos;
        let mut tournament = Tournament::new(70);
        assert_eq!(tournament.winner().0, Time::NEVER);
        tournament.set(69, at(7));
        tournament.set(8, at(7));
        assert_eq!(tournament.winner(), (at(7), 8));
        tournament.set(8, at(9));
        assert_eq!(tournament.winner(), (at(7), 69));
        tournament.set(69, Time::NEVER);
        assert_eq!(tournament.winner(), (at(9), 8));
        assert_eq!(
            (tournament.time(8), tournament.time(3)),
            (at(9), Time::NEVER)
        );
        tournament.set(8, tournament.horizon());
        assert_eq!(tournament.winner().0, Time::NEVER);
    }
}
