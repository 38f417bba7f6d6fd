//! tidegate simulates and load-tests JetStream batch publishing (ADR-50).

pub mod cli;
mod internals;

pub use internals::*;
