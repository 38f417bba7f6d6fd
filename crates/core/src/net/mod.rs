//! Pure timing models of links, interfaces, byte streams and disks.

pub mod device;
pub mod disk;
pub mod fault;
pub mod interface;
pub mod limit;
pub mod link;
pub mod meter;
pub mod pace;
