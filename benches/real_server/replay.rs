//! Whether runs on the real server replay exactly, and how fast they are.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::{VERSION, tidegate};

const REPLAYS: usize = 100;
const THREE_FAULTS: &str = "toml:stream.replicas = 3
faults = [
  { action = 'kill', from = '100ms', until = '3s' },
  { action = 'restart', from = '12s', until = '13s' },
  { action = 'cut-routes', from = '16s', until = '28s' },
]
[[publishers]]\ncount = 3\nflow = 5\nmessages = 50\nbatches = 0\nstop = '30s'\ngap = 'ok'\narrival = 'poisson'
rate_per_second = 20\nretry_no_responders = true";

/// The second half of the replays runs beside two busy loops.
pub(crate) fn replay(version: &str) {
    let mut hashes = BTreeMap::new();
    let mut replay_half = || {
        for _ in 0..REPLAYS / 2 {
            let (result, _) = tidegate(&["sim", THREE_FAULTS, "--real-server", version]);
            *hashes.entry(result["trace_hash"].to_string()).or_insert(0) += 1;
        }
    };
    replay_half();
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..2 {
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
    println!("{version}: {most} of {REPLAYS} replays have the same trace hash");
}

pub(crate) fn speed() {
    let light = [
        "sim",
        "--replicas=3",
        "--rate=100",
        "--flow=10",
        "--duration=1m",
        "--real-server",
        VERSION,
    ];
    // The first run may build the server.
    let mut seconds: Vec<f64> = (0..6).map(|_| tidegate(&light).1).skip(1).collect();
    seconds.sort_by(f64::total_cmp);
    println!(
        "one simulated minute at 100 msg/s on R3 takes {:.2} s (median of 5)",
        seconds[2]
    );
    // Selecting a cause that does not occur skips the shrinking.
    let search = [
        "hunt",
        "--replicas=3",
        "--seeds=1..100",
        "--jobs=2",
        "--cause=panic",
        "--real-server",
        VERSION,
    ];
    println!(
        "a hunt checks {:.0} R3 seeds per minute on two cores",
        100.0 * 60.0 / tidegate(&search).1
    );
}
