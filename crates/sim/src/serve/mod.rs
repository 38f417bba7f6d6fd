//! Serves the server model on a socket, with a scenario's faults applied.
//!
//! [`ServerEndpoint`] is the sans-IO state machine, [`serve`] runs it on `tokio::net` with a
//! [`Clock`], and [`Tally`] counts its activity. The same driver runs on real and simulated
//! sockets, so this module must not use threads, hash order, or any other source of time or
//! randomness.

mod clock;
mod connections;
mod driver;
mod endpoint;
pub(crate) mod identities;
pub(crate) mod kinds;
mod links;
mod ports;
mod tally;

pub use clock::{Clock, RealClock};
pub use connections::Connections;
pub(crate) use driver::serve_connections;
pub use driver::{serve, serve_wrapped};
pub use endpoint::ServerEndpoint;
pub use kinds::{Hosts, Messages, Numbering, reply_kind, reply_sequence};
pub use tally::{Frames, Tally};
