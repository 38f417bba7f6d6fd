//! State machines for fast ingest, atomic batches and plain publishing.

pub mod atomic;
pub mod fast;
pub mod limits;
pub mod message;
pub mod plain;
