//! Batches as pure machines, of both kinds: fast ingest and atomic batches.

pub mod atomic;
pub mod fast;
pub mod limits;
pub mod message;
