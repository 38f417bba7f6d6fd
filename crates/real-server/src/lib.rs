//! Runs unmodified nats-server processes in simulated time, in place of the server model.
//!
//! The server is compiled against an overlay of Go's standard library. The overlay gives it one thread, a simulated
//! clock, seeded randomness, and sockets that are frames on a pipe. Each process then runs only during its turns, and
//! the same binary, scenario and seed give the same run.
//!
//! - `build` writes the overlay and compiles a release or a checkout.
//! - `cluster` runs the processes, the routes between them, and a monitoring connection to each.
//! - `servers` connects the cluster to the wire lane. Its `gateway` holds the clients' connections, and its `faults`
//!   act on processes and routes.
//! - `judging` derives the events that the judges need from the traffic and from reading the streams back.
//!
//! `crates/real-server/README.md` explains the design and its limits.

mod build;
mod cluster;
mod judging;
mod servers;

pub use build::{Binary, BuildError, Overlay, Source};
pub use cluster::EPOCH;
pub use servers::{Evidence, RealServers};
