//! The deterministic simulator, and the server model on sockets.

pub mod serve;
pub mod sim;
