//! Pure timing models of links, byte streams and disks.

pub mod disk;
pub mod fault;
pub mod limit;
pub mod link;
pub mod pace;
