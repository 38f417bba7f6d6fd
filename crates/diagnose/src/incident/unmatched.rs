//! Counts the warnings and errors that match no rule.

use super::Mark;

/// Further kinds are only counted.
const MAX_KINDS: usize = 200;

#[derive(Default)]
pub(crate) struct Unmatched {
    pub(crate) lines: u64,
    /// In the order of first occurrence.
    pub(crate) kinds: Vec<UnmatchedKind>,
}

/// The lines with one level and outline.
pub(crate) struct UnmatchedKind {
    pub(crate) is_error: bool,
    pub(crate) outline: String,
    pub(crate) count: u64,
    pub(crate) first: Mark,
    pub(crate) last: Mark,
}

impl Unmatched {
    pub(crate) fn add(&mut self, mark: Mark, is_error: bool, outline: String) {
        self.lines += 1;
        let mut kinds = self.kinds.iter_mut();
        if let Some(kind) = kinds.find(|kind| kind.is_error == is_error && kind.outline == outline)
        {
            kind.count += 1;
            kind.last = kind.last.max(mark);
        } else if self.kinds.len() < MAX_KINDS {
            self.kinds.push(UnmatchedKind {
                is_error,
                outline,
                count: 1,
                first: mark,
                last: mark,
            });
        }
    }
}
