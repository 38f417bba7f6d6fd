//! The simulator: scenarios, judges, Raft and determinism.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

#[path = "../common/mod.rs"]
mod common;

mod api_latency;
mod atomic;
mod calibration;
mod clients;
mod cluster;
mod cluster_random;
mod determinism;
mod disks;
mod exits;
mod false_positives;
mod faults;
mod flow_policies;
mod hunt;
mod judges;
mod known_bugs;
mod leader_changes;
mod load;
mod memory_streams;
mod offered;
mod pulsar;
mod raft;
mod scenarios;
mod timing;
