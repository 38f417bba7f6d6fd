//! Searches a space of simulations for failures, and shrinks one example of each cause.
//!
//! A protocol implements [`Space`]. A [`hunt`] then has two phases:
//!
//! 1. [`search`] checks one case per seed and returns a [`Tally`], whose size depends only on the
//!    number of causes. Tallies merge in any order, so threads or machines can share a seed range.
//! 2. [`conclude`] regenerates the smallest cases of each cause, shrinks them, and returns a
//!    [`Report`] with a scenario for each.

mod baseline;
mod chunked;
mod huntable;
mod limits;
mod report;
mod search;
mod shrink;
mod space;
mod tally;
#[cfg(test)]
mod tests;

pub use baseline::{Baseline, BaselineComparison, Subject};
pub use chunked::ChunkedSearch;
pub use huntable::{Huntable, Writer};
pub use limits::Limits;
pub use report::{Confirmed, Coverage, FilteredCause, Finding, Report};
pub use search::search;
pub use shrink::{conclude, smaller};
pub use space::{KnownBug, Problem, Reproduction, SHRINK_TIME, Size, Space, Trial};
pub use tally::Tally;

/// Searches `space` and shrinks the findings.
pub fn hunt<S: Space>(space: &S, limits: &Limits) -> Report {
    conclude(space, &search(space, limits), limits)
}
