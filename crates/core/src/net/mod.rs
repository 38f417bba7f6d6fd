//! Links, streams of bytes and disks: pure machines that answer "when".

pub mod disk;
pub mod fault;
pub mod limit;
pub mod link;
pub mod pace;
