//! FIFO channels backed by one shared slab.
//!
//! Thousands of channels hold a few items each. The most recently freed slot is reused first, so
//! memory and cache footprint scale with the items in flight rather than the channel count.

/// Terminates a channel's list or the free list.
const NONE: u32 = u32::MAX;

/// FIFO channels, numbered from 0.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Channels<T> {
    channels: Vec<Channel>,
    slots: Vec<Slot<T>>,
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
            channels: vec![empty; count],
            slots: Vec::new(),
            free: NONE,
        }
    }

    pub(super) const fn count(&self) -> usize {
        self.channels.len()
    }

    /// Appends an item. Returns true if the channel was empty.
    pub(super) fn push(&mut self, channel: usize, item: T) -> bool {
        let slot = self.fill(item);
        let channel = &mut self.channels[channel];
        channel.items += 1;
        let last = std::mem::replace(&mut channel.last, slot);
        if last == NONE {
            channel.first = slot;
        } else {
            self.slots[last as usize].next = slot;
        }
        last == NONE
    }

    /// Removes a channel's first item.
    pub(super) fn pop(&mut self, channel: usize) -> Option<T> {
        let channel = &mut self.channels[channel];
        let slot = self.slots.get_mut(channel.first as usize)?;
        let item = slot.item.take();
        let next = std::mem::replace(&mut slot.next, self.free);
        self.free = std::mem::replace(&mut channel.first, next);
        if next == NONE {
            channel.last = NONE;
        }
        channel.items -= 1;
        item
    }

    /// The number of items in a channel.
    pub(super) fn len(&self, channel: usize) -> usize {
        self.channels[channel].items as usize
    }

    /// A channel's first item.
    pub(super) fn first(&self, channel: usize) -> Option<&T> {
        self.item(self.channels[channel].first)
    }

    /// A channel's last item.
    pub(super) fn last(&self, channel: usize) -> Option<&T> {
        self.item(self.channels[channel].last)
    }

    /// A channel's items, in order.
    pub(super) fn items(&self, channel: usize) -> impl Iterator<Item = &T> {
        let mut next = self.channels[channel].first;
        std::iter::from_fn(move || {
            let slot = self.slots.get(next as usize)?;
            next = slot.next;
            slot.item.as_ref()
        })
    }

    fn item(&self, slot: u32) -> Option<&T> {
        self.slots.get(slot as usize)?.item.as_ref()
    }

    fn fill(&mut self, item: T) -> u32 {
        let filled = Slot {
            next: NONE,
            item: Some(item),
        };
        let index = self.free;
        match self.slots.get_mut(index as usize) {
            Some(slot) => {
                self.free = slot.next;
                *slot = filled;
                index
            }
            None => {
                self.slots.push(filled);
                // Memory runs out before the index overflows.
                self.slots.len() as u32 - 1
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lanes_keep_their_order_and_share_places() {
        let mut channels = Channels::new(2);
        for round in 0..1_000 {
            assert!(channels.push(0, round));
            assert!(channels.push(1, -round));
            assert!(!channels.push(0, round + 1));
            assert_eq!(
                channels.items(0).copied().collect::<Vec<_>>(),
                [round, round + 1]
            );
            assert_eq!(
                (channels.first(0), channels.last(0), channels.len(0)),
                (Some(&round), Some(&(round + 1)), 2)
            );
            assert_eq!(channels.pop(0), Some(round));
            assert_eq!(channels.pop(1), Some(-round));
            assert_eq!(channels.pop(1), None);
            assert_eq!(channels.pop(0), Some(round + 1));
            assert_eq!((channels.first(0), channels.last(0)), (None, None));
            assert_eq!((channels.len(0), channels.len(1)), (0, 0));
        }
        assert_eq!(channels.slots.len(), 3);
    }
}
