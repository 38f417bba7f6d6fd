//! Documents and generated files agree with the code.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

#[path = "../common/mod.rs"]
mod common;

mod clauses;
mod pages;
mod schema;
mod server_tests;
mod third_party;
