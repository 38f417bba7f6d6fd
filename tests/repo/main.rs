//! The documentation agrees with the code.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

#[path = "../common/mod.rs"]
mod common;

mod clauses;
mod known;
mod page;
mod pages;
mod released_types;
mod schema;
mod server_tests;
