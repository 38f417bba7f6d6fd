//! Pure timing models of disks and their page cache.

pub mod device;
pub mod disk;
pub mod meter;
