//! Wording that several crates share.

/// A count with its noun, which must form its plural with an s: `1 core` or `4 cores`.
pub fn plural(count: u64, noun: &str) -> String {
    let ending = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{ending}")
}
