//! The streams under test, and the guard for existing ones.

pub(crate) mod guard;
pub(crate) mod target;
