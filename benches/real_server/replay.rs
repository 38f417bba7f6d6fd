//! Whether runs on the real server replay exactly, and how fast they are.

use crate::{VERSION, replays, tidegate};

const THREE_FAULTS: &str = "toml:stream.replicas = 3
faults = [
  { action = 'kill', from = '100ms', until = '3s' },
  { action = 'restart', from = '12s', until = '13s' },
  { action = 'cut-routes', from = '16s', until = '28s' },
]
[[publishers]]\ncount = 3\nflow = 5\nmessages = 50\nbatches = 0\nstop = '30s'\ngap = 'ok'\narrival = 'poisson'
rate_per_second = 20\nretry_no_responders = true";

pub(crate) fn replay(version: &str) {
    let simulate = || tidegate(&["sim", THREE_FAULTS, "--real-server", version]).0;
    println!("{version}: {}", replays::agreement(simulate));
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
