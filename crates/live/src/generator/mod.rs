//! The load generator: publishers, API probes, their clock, and its own ceiling.

pub(crate) mod alarm;
pub(crate) mod buffered;
pub(crate) mod ceiling;
pub(crate) mod clock;
pub(crate) mod fleet;
pub(crate) mod probes;
mod repoll;
pub(crate) mod sink;
