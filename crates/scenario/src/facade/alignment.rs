//! Follows the items of a list in [`Settings`](super::Settings) through a caller's direct changes.
//!
//! The released API keeps some keys of a group or fault in a parallel list, which has to move with its items.

/// For each item of `after`, its index in `before`, or `None` if it is new.
///
/// Items that were only reordered, added or removed are recognised by their value. Otherwise, in a list of the same
/// length, an item for which `is_same_item` holds was edited in place, even if it now equals one of its neighbours.
pub(super) fn origins<T: PartialEq>(
    before: &[T],
    after: &[T],
    is_same_item: impl Fn(&T, &T) -> bool,
) -> Vec<Option<usize>> {
    let mut by_value = Matching::new(before, after);
    if before.len() != after.len() {
        by_value.match_anywhere();
        return by_value.origins;
    }
    by_value.match_in_place(T::eq);
    by_value.match_anywhere();
    if by_value.origins.iter().all(Option::is_some) {
        return by_value.origins;
    }
    let mut edited = Matching::new(before, after);
    edited.match_in_place(is_same_item);
    edited.match_anywhere();
    edited.match_in_place(|_, _| true);
    edited.origins
}

/// Pairs each old item with at most one new item.
struct Matching<'a, T> {
    before: &'a [T],
    after: &'a [T],
    origins: Vec<Option<usize>>,
    is_taken: Vec<bool>,
}

impl<'a, T: PartialEq> Matching<'a, T> {
    fn new(before: &'a [T], after: &'a [T]) -> Self {
        Self {
            before,
            after,
            origins: vec![None; after.len()],
            is_taken: vec![false; before.len()],
        }
    }

    fn match_in_place(&mut self, matches: impl Fn(&T, &T) -> bool) {
        for (index, (old, new)) in self.before.iter().zip(self.after).enumerate() {
            if self.origins[index].is_none() && !self.is_taken[index] && matches(old, new) {
                self.pair(index, index);
            }
        }
    }

    fn match_anywhere(&mut self) {
        for (index, new) in self.after.iter().enumerate() {
            if self.origins[index].is_some() {
                continue;
            }
            let mut free = (0..self.before.len()).filter(|&origin| !self.is_taken[origin]);
            if let Some(origin) = free.find(|&origin| self.before[origin] == *new) {
                self.pair(index, origin);
            }
        }
    }

    fn pair(&mut self, index: usize, origin: usize) {
        self.origins[index] = Some(origin);
        self.is_taken[origin] = true;
    }
}
