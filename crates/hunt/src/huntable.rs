//! Builds a [`Space`] from the settings of a scenario file.

use crate::{Reproduction, Space};

/// Writes settings as a scenario file.
pub type Writer<S> = fn(&S) -> Result<Reproduction, String>;

/// Settings around which a hunt can search.
pub trait Huntable {
    /// The cases that add faults and vary the dotted keys for which `is_explicit` is false.
    fn space(&self, is_explicit: &dyn Fn(&str) -> bool, write: Writer<Self>) -> impl Space;
}
