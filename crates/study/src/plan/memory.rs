//! The memory of a server: its peak resident size, and the limit for Go's garbage collector.
//!
//! The constants are live data of nats-server 2.15.1, which Go's heap multiplies. `results/resources.md` gives the
//! measurements, and `benches/resources.rs` checks the formula on other loads.

use tidegate_scenario::{Retention, Storage};

use super::demand::Load;
use super::problem::Problem;
use super::{Survive, consumers};

const MIB: f64 = (1 << 20) as f64;
/// The resident size of an idle server.
const SERVER: f64 = 22.0 * MIB;
/// Go collects garbage when its heap has twice the size of the live data (`GOGC=100`).
const HEAP_GROWTH: f64 = 2.0;
/// The peak depends on when collections happen, and on how long a busy machine or a sync delays them. Measured peaks
/// were up to 1.25 times the doubled live data.
const MARGIN: f64 = 1.35;
/// The share of a node's memory at which Go collects garbage early. The rest is for what Go does not count: the
/// program's code, socket buffers and the page cache.
const GO_LIMIT_SHARE: f64 = 0.8;

/// A file store's block. The one that is being written stays in memory.
const BLOCK: f64 = 8.0 * MIB;
/// That block, its index, and the buffers that wait for reuse.
const FILE_STORE: f64 = 10.5 * MIB;
/// A stream at its limit also reads its oldest block, to remove messages, and briefly holds the next one too.
const OLDEST_BLOCK: f64 = 12.0 * MIB;
/// A Raft log has blocks of 4 MiB, and is compacted at 8 MiB.
const RAFT_LOG: f64 = 6.0 * MIB;
/// Seconds of a stream that its consumers keep in memory. A block expires 10 s after the last read
/// (`defaultCacheBufferExpiration` in `server/filestore.go`), and its buffer then waits in a pool.
const CACHE_SECONDS: f64 = 12.0;
/// A cached block has a buffer for a whole block, also if it has been rewritten at half that size.
const SPARSE_BLOCKS: f64 = 1.5;
/// Seconds of the load that wait in socket buffers and queues.
const QUEUED_SECONDS: f64 = 0.05;
const CONNECTION: f64 = 48_000.0;
const SUBJECT: f64 = 190.0;
/// Each block also has an index of its subjects, which expires this many seconds after its last use
/// (`defaultFssExpiration` in `server/filestore.go`).
const SUBJECT_INDEX_SECONDS: f64 = 120.0;
const SUBJECT_IN_BLOCK: f64 = 80.0;
/// The share of a burst's pulls that waits in the server at once. The sockets and the clients have the rest.
const BUFFERED_SHARE: f64 = 0.5;
const MESSAGE_ID: f64 = 240.0;
/// In a memory stream, besides the message's bytes.
const STORED_MESSAGE: f64 = 170.0;
/// Go rounds an allocation up to a size class, by up to an eighth.
const SIZE_CLASSES: f64 = 1.1;
/// Assumed: it shows only with terabytes of data.
const BLOCK_ON_DISK: f64 = 1_000.0;
/// A node is sized for this many standard deviations above its mean number of consumer leaders.
const LEADER_DEVIATIONS: f64 = 2.0;

/// The peak resident memory of a server that holds a replica of each of `streams`, the largest first, and serves
/// `publishers`. The whole plan has `stream_count` streams.
pub(super) fn peak_bytes(
    problem: &Problem,
    streams: &[Load],
    publishers: f64,
    stream_count: u32,
) -> f64 {
    let readers = consumers::per_stream(problem, stream_count);
    let pulls: f64 = streams
        .iter()
        .map(|load| pulled(problem, load, stream_count))
        .sum();
    let replicas: f64 = streams.iter().map(|load| replica(problem, load)).sum();
    let live = publishers * CONNECTION + replicas + pulls + read_blocks(problem, streams, readers);
    MARGIN * (SERVER + HEAP_GROWTH * live)
}

/// The value of `GOMEMLIMIT` on a node with `node_bytes` of memory, in whole MiB.
///
/// It follows the node and not the planned peak, because a limit near the live data makes Go collect continuously.
pub(super) fn go_limit_bytes(node_bytes: u64) -> u64 {
    ((node_bytes as f64 * GO_LIMIT_SHARE / MIB).floor() * MIB) as u64
}

/// The live data of one replica, once its stream is at its limit.
fn replica(problem: &Problem, load: &Load) -> f64 {
    let stream = &problem.stream;
    let messages = load.retained_messages;
    let subjects = if messages > 0.0 {
        messages.min(load.subjects)
    } else {
        load.subjects
    };
    let ids = load.id_rate * stream.duplicate_window.0.as_secs_f64();
    let mut store = match stream.storage {
        Storage::File => FILE_STORE + load.retained / BLOCK * BLOCK_ON_DISK,
        Storage::Memory => messages * STORED_MESSAGE + load.retained * SIZE_CLASSES,
    };
    if stream.storage == Storage::File {
        let per_block = BLOCK / load.record_bytes().max(1.0);
        let mut recent = load.rate * SUBJECT_INDEX_SECONDS;
        if messages > 0.0 {
            recent = recent.min(messages);
        }
        store += recent * (load.subjects / per_block).min(1.0) * SUBJECT_IN_BLOCK;
    }
    if reads_oldest_block(problem, load) {
        store += OLDEST_BLOCK;
    }
    if load.replaced > 0.0 {
        // Replacing a message loads its block, which then stays in the cache.
        let touched = load.rate * CACHE_SECONDS * BLOCK;
        store += touched.min(SPARSE_BLOCKS * (load.retained + load.replaced));
    }
    if problem.replicas() > 1 {
        store += RAFT_LOG;
    }
    store + subjects * SUBJECT + ids * MESSAGE_ID + load.body_rate * QUEUED_SECONDS
}

/// A limit of less than a block is met within the block that is being written.
fn reads_oldest_block(problem: &Problem, load: &Load) -> bool {
    let is_large = load.retained > BLOCK / 2.0 || problem.may_fill_disk();
    problem.stream.storage == Storage::File && is_large
}

/// The live data that consumers add: their connections, and the blocks that they keep in the cache.
fn read_blocks(problem: &Problem, streams: &[Load], readers: u32) -> f64 {
    let (stream, count) = (&problem.stream, streams.len() as u32);
    let clients = readers * count;
    let connections = f64::from(clients) * CONNECTION;
    // A work queue removes what was consumed, and with it the block.
    let keeps_blocks =
        stream.storage == Storage::File && stream.retention != Some(Retention::WorkQueue);
    if clients == 0 || !keeps_blocks {
        return connections;
    }
    // The consumers of a stream share its cache, so their number does not matter.
    let cache = |load: &Load| {
        let recent = load.record_rate * CACHE_SECONDS;
        if load.retained > 0.0 {
            recent.min(load.retained)
        } else {
            recent
        }
    };
    let read = read_streams(problem, count, readers);
    let largest = streams.iter().take(read.ceil() as usize);
    connections + largest.map(cache).sum::<f64>()
}

/// The live data of the messages that a burst puts into the buffers of one stream's consumer clients.
fn pulled(problem: &Problem, load: &Load, stream_count: u32) -> f64 {
    let size = load.burst_bytes / load.burst_messages.max(1.0);
    let of_group = |group| {
        let clients =
            f64::from(consumers::clients(problem, group, stream_count).div_ceil(stream_count));
        let copies = if consumers::has_one_consumer(group) {
            1.0
        } else {
            clients
        };
        (clients * f64::from(group.batch)).min(copies * load.burst_messages)
    };
    let messages: f64 = problem.scenario.config.consumers.iter().map(of_group).sum();
    BUFFERED_SHARE * messages * size
}

/// How many of a node's `streams` its consumers read, if each stream has `consumers`.
///
/// A consumer reads only on its own leader, which is a random one of the stream's running replicas.
fn read_streams(problem: &Problem, streams: u32, consumers: u32) -> f64 {
    let failed = u8::from(problem.survive != Survive::None);
    let running = f64::from(problem.replicas().saturating_sub(failed).max(1));
    let chance = 1.0 - (1.0 - 1.0 / running).powf(consumers.into());
    let mean = f64::from(streams) * chance;
    mean + LEADER_DEVIATIONS * (mean * (1.0 - chance)).sqrt()
}
