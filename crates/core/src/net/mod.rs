//! Pure timing models of links, interfaces and byte streams.

pub mod fault;
pub mod interface;
pub mod limit;
pub mod link;
pub mod pace;
