//! The wire lane: real client code on a simulated network.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

#[path = "../common/mod.rs"]
mod common;

mod determinism_wire;
mod entropy;
mod facade;
mod frames;
mod lanes;
mod lanes_random;
mod own_publisher;
mod scripted;
mod slow_consumers;
mod substrate;
mod substrate_nats;
mod substrate_runtime;
mod substrate_turmoil;
