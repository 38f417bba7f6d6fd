//! FIFO channels backed by one shared slab.
//!
//! Thousands of channels hold a few items each. The most recently freed slot is reused first, so
//! memory and cache footprint scale with the items in flight rather than the channel count.

/// Terminates a channel's list or the free list.
const NONE: u32 = u32::MAX;

/// FIFO channels, numbered from 0.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Channels<T> {
    lanes: Vec<Channel>,
    places: Vec<Slot<T>>,
    /// Head of the free list.
    free: u32,
}

/// A linked list of slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Channel {
    first: u32,
    last: u32,
    items: u32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Slot<T> {
    /// The next slot in the channel or free list.
    next: u32,
    /// `None` while the slot is free.
    item: Option<T>,
}

impl<T> Channels<T> {
    pub(super) fn new(count: usize) -> Self {
        let empty = Channel {
            first: NONE,
            last: NONE,
            items: 0,
        };
        Self {
            lanes: vec![empty; count],
            places: Vec::new(),
            free: NONE,
        }
    }

    pub(super) const fn count(&self) -> usize {
        self.lanes.len()
    }

    /// Appends an item. Returns true if the channel was empty.
    pub(super) fn push(&mut self, lane: usize, item: T) -> bool {
        let place = self.fill(item);
        let lane = &mut self.lanes[lane];
        lane.items += 1;
        let last = std::mem::replace(&mut lane.last, place);
        if last == NONE {
            lane.first = place;
        } else {
            self.places[last as usize].next = place;
        }
        last == NONE
    }

    /// Removes a channel's first item.
    pub(super) fn pop(&mut self, lane: usize) -> Option<T> {
        let lane = &mut self.lanes[lane];
        let place = self.places.get_mut(lane.first as usize)?;
        let item = place.item.take();
        let next = std::mem::replace(&mut place.next, self.free);
        self.free = std::mem::replace(&mut lane.first, next);
        if next == NONE {
            lane.last = NONE;
        }
        lane.items -= 1;
        item
    }

    /// The number of items in a channel.
    pub(super) fn len(&self, lane: usize) -> usize {
        self.lanes[lane].items as usize
    }

    /// A channel's first item.
    pub(super) fn first(&self, lane: usize) -> Option<&T> {
        self.item(self.lanes[lane].first)
    }

    /// A channel's last item.
    pub(super) fn last(&self, lane: usize) -> Option<&T> {
        self.item(self.lanes[lane].last)
    }

    /// A channel's items, in order.
    pub(super) fn items(&self, lane: usize) -> impl Iterator<Item = &T> {
        let mut next = self.lanes[lane].first;
        std::iter::from_fn(move || {
            let place = self.places.get(next as usize)?;
            next = place.next;
            place.item.as_ref()
        })
    }

    fn item(&self, place: u32) -> Option<&T> {
        self.places.get(place as usize)?.item.as_ref()
    }

    fn fill(&mut self, item: T) -> u32 {
        let filled = Slot {
            next: NONE,
            item: Some(item),
        };
        let index = self.free;
        match self.places.get_mut(index as usize) {
            Some(place) => {
                self.free = place.next;
                *place = filled;
                index
            }
            None => {
                self.places.push(filled);
                // Memory runs out before the index overflows.
                self.places.len() as u32 - 1
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lanes_keep_their_order_and_share_places() {
        let mut lanes = Channels::new(2);
        for round in 0..1_000 {
            assert!(lanes.push(0, round));
            assert!(lanes.push(1, -round));
            assert!(!lanes.push(0, round + 1));
            assert_eq!(
                lanes.items(0).copied().collect::<Vec<_>>(),
                [round, round + 1]
            );
            assert_eq!(
                (lanes.first(0), lanes.last(0), lanes.len(0)),
                (Some(&round), Some(&(round + 1)), 2)
            );
            assert_eq!(lanes.pop(0), Some(round));
            assert_eq!(lanes.pop(1), Some(-round));
            assert_eq!(lanes.pop(1), None);
            assert_eq!(lanes.pop(0), Some(round + 1));
            assert_eq!((lanes.first(0), lanes.last(0)), (None, None));
            assert_eq!((lanes.len(0), lanes.len(1)), (0, 0));
        }
        assert_eq!(lanes.places.len(), 3);
    }
}
