//! The links and disks of the core, and nats-server's outbound buffer.

pub mod outbound;

pub use tidegate_core::net::{limit, link, pace};
pub use tidegate_core::storage::disk;
