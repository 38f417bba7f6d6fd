//! Protocol-independent simulation core: time, seeds, units, event queue, cores, links and disks.

pub mod cpu;
pub mod diagram;
pub mod id_map;
pub mod machine;
pub mod net;
pub mod protocol;
pub mod queue;
pub mod seed;
pub mod storage;
pub mod text;
pub mod tournament;
pub mod units;
pub mod window;
