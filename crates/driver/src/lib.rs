//! Clients, load generation, faults and observers shared by simulated and live runs.

pub mod client;
mod facade;
pub mod fault;
pub mod hardware;
pub mod load;
pub mod modelled;
pub mod watch;
