//! The binary, as users run it.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

#[path = "../common/mod.rs"]
mod common;

mod commands;
mod compatibility;
mod examples;
mod first_run;
mod input;
mod readme;
mod results;
mod sandbox;
mod serve;
mod serve_clients;
mod serve_guide;
mod serve_hostile;
mod serve_live;
mod study;
