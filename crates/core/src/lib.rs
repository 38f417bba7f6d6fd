//! Protocol-independent simulation core: time, seeds, units, event queue, links and disks.

pub mod diagram;
pub mod machine;
pub mod net;
pub mod queue;
pub mod seed;
pub mod tournament;
pub mod units;
