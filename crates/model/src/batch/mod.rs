//! State machines for fast ingest and atomic batches.

pub mod atomic;
pub mod fast;
pub mod limits;
pub mod message;
