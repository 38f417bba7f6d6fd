//! What a child process has done.
//!
//! Taken in by `#[path]`.

use std::process::Child;

/// Processor time that a child has used, in hundredths of a second.
pub(crate) fn ticks(child: &Child) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id())).unwrap();
    // The name of the program stands in brackets, and may hold anything.
    let (_, rest) = stat.rsplit_once(')').unwrap();
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let spent = fields[11..13].iter().map(|ticks| ticks.parse::<u64>());
    spent.sum::<Result<u64, _>>().unwrap()
}
