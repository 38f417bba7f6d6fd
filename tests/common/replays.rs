//! Counts how many replays of a simulation agree, for the benchmarks of programs and real servers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;

const REPLAYS: usize = 100;
const BUSY_LOOPS: usize = 2;

/// Compares the trace hashes of the results that `simulate` returns. Half of the replays run beside busy loops.
pub(crate) fn agreement(simulate: impl Fn() -> Value) -> String {
    let mut hashes = BTreeMap::new();
    let mut replay_half = || {
        for _ in 0..REPLAYS / 2 {
            let hash = simulate()["trace_hash"].to_string();
            *hashes.entry(hash).or_insert(0) += 1;
        }
    };
    replay_half();
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..BUSY_LOOPS {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        replay_half();
        is_done.store(true, Ordering::Relaxed);
    });
    let most = hashes.values().max().unwrap_or(&0);
    format!("{most} of {REPLAYS} replays have the same trace hash")
}
