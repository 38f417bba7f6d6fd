//! The memory of a server: its peak resident size, and the limit for Go's garbage collector.
//!
//! `docs/internals/methods.md` gives the sources of the constants.

use tidegate_scenario::Storage;

use super::demand::Load;
use super::problem::Problem;

const MIB: f64 = (1 << 20) as f64;
const BLOCK: f64 = 8.0 * MIB;
/// The share of a node's memory at which Go collects garbage early. The rest is for what Go does not count: the
/// program's code, socket buffers and the page cache.
const GO_LIMIT_SHARE: f64 = 0.8;

// Resident memory of nats-server 2.15.1, including the garbage collector's reserve.
const SERVER_MEMORY: f64 = 48.0 * MIB;
const REPLICA_MEMORY: f64 = 32.0 * MIB;
const CONNECTION_MEMORY: f64 = 100_000.0;
const SUBJECT_MEMORY: f64 = 250.0;
const MESSAGE_ID_MEMORY: f64 = 250.0;
const STORED_MESSAGE_MEMORY: f64 = 250.0;
const STORED_BYTE_MEMORY: f64 = 1.3;
/// Assumed: it shows only with terabytes of data.
const BLOCK_MEMORY: f64 = 2_000.0;

/// The peak resident memory of a server that holds a replica of each of `streams`, and serves `publishers`.
pub(super) fn peak_bytes(problem: &Problem, streams: &[Load], publishers: f64) -> f64 {
    let replicas: f64 = streams
        .iter()
        .map(|load| replica_bytes(problem, load))
        .sum();
    SERVER_MEMORY + publishers * CONNECTION_MEMORY + replicas
}

/// The value of `GOMEMLIMIT` on a node with `node_bytes` of memory, in whole MiB.
///
/// It follows the node and not the planned peak, because a limit near the live data makes Go collect continuously.
pub(super) fn go_limit_bytes(node_bytes: u64) -> u64 {
    ((node_bytes as f64 * GO_LIMIT_SHARE / MIB).floor() * MIB) as u64
}

fn replica_bytes(problem: &Problem, load: &Load) -> f64 {
    let stream = &problem.stream;
    let messages = load.retained * load.rate / load.record_rate.max(f64::MIN_POSITIVE);
    let subjects = if messages > 0.0 {
        messages.min(load.subjects)
    } else {
        load.subjects
    };
    let ids = load.id_rate * stream.duplicate_window.0.as_secs_f64();
    let store = match stream.storage {
        Storage::File => load.retained / BLOCK * BLOCK_MEMORY,
        Storage::Memory => messages * STORED_MESSAGE_MEMORY + load.retained * STORED_BYTE_MEMORY,
    };
    REPLICA_MEMORY + subjects * SUBJECT_MEMORY + ids * MESSAGE_ID_MEMORY + store
}
