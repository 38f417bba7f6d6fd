//! The documentation and the released API agree with the code.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

#[path = "../common/mod.rs"]
mod common;

mod clauses;
mod examples;
mod facade;
mod known;
mod links;
mod page;
mod pages;
#[path = "../released/8512c1e/api.rs"]
#[rustfmt::skip]
#[allow(clippy::all, reason = "a fixture")]
mod released_names_0_1_1;
#[path = "../released/c8044f4/api.rs"]
#[rustfmt::skip]
#[allow(clippy::all, reason = "a fixture")]
mod released_names_0_1_2;
#[path = "../released/8512c1e/types.rs"]
#[rustfmt::skip]
mod released_types_0_1_1;
#[path = "../released/c8044f4/types.rs"]
#[rustfmt::skip]
mod released_types_0_1_2;
mod server_tests;
