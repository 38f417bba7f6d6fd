//! A block device as its data sheet describes it, behind a page cache.
//!
//! Throughput and operations are independent limits, each a FIFO backlog. An unsynced write returns at once unless the
//! page cache is full. A synced write overtakes the cache's write-back and waits for the device's latency, which
//! overlaps between writers. What is deleted before its write-back never reaches the device.

use super::meter::Meter;
use crate::machine::Time;
use crate::window::Window;

/// The most that one operation transfers. Amazon EBS counts larger writes as several.
const OPERATION_BYTES: u64 = 256 << 10;
/// A sync writes whole pages.
const PAGE_BYTES: u64 = 4 << 10;

/// Parameters of a device.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub struct DeviceModel {
    /// Write throughput.
    pub bytes_per_second: u64,
    /// Write operations per second.
    pub iops: u64,
    /// The duration of one small synced write on an idle device.
    pub latency: Time,
    /// Unsynced bytes at which writers are throttled.
    pub cache_bytes: u64,
    /// Whether the cache starts full, as after a long overload.
    pub starts_full: bool,
    /// When the load starts. A cache that starts full fills only then, since it would drain while the device is idle.
    pub load_start: Time,
    /// The longest that a page stays in the cache. With zero, every byte reaches the device.
    pub flush_interval: Time,
}

/// A time for each of the two limits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub struct DeviceTime {
    /// At the throughput limit.
    pub transfer: Time,
    /// At the limit on operations.
    pub operations: Time,
}

impl DeviceTime {
    fn queue(&mut self, now: Time, work: Self) {
        self.transfer = self.transfer.max(now) + work.transfer;
        self.operations = self.operations.max(now) + work.operations;
    }
}

/// The state of a device and its page cache.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Device {
    model: DeviceModel,
    /// The work of writing a full cache back.
    cache: DeviceTime,
    /// When the cache becomes full, unless that has happened or never will.
    fills_at: Option<Time>,
    /// When all writes, and when the synced ones, are on the device.
    all: DeviceTime,
    synced: DeviceTime,
    window: Window,
    accepted: DeviceTime,
    /// The unsynced bytes that reach the device.
    written_back: Meter,
}

impl Device {
    /// A device that measures its use during `window`.
    pub fn new(model: DeviceModel, window: Window) -> Self {
        let cache = model.write_back(model.cache_bytes);
        let idle = DeviceTime::default();
        Self {
            model,
            cache,
            fills_at: model.starts_full.then_some(model.load_start),
            all: idle,
            synced: idle,
            window,
            accepted: idle,
            written_back: Meter::default(),
        }
    }

    /// Writes to the page cache, and returns when the writer may continue.
    pub fn write(&mut self, now: Time, bytes: u64) -> Time {
        self.written_back.add(now, bytes);
        self.accept(now, self.model.write_back(bytes), DeviceTime::default())
    }

    /// Appends to a log that is deleted once per `lifetime`, and returns when the writer may continue.
    ///
    /// The device is charged at once for the share that a write-back is expected to find, so that a short run shows the
    /// steady state. A full cache throttles the writer all the same.
    pub fn write_log(&mut self, now: Time, bytes: u64, lifetime: Time) -> Time {
        // Linux also starts to write back when half of the allowed bytes are dirty (`vm.dirty_background_ratio`).
        let filled = self.written_back.time_for(now, self.model.cache_bytes / 2);
        let interval = self.model.flush_interval.min(filled.unwrap_or(Time::NEVER));
        self.write(now, flushed_bytes(bytes, lifetime, interval))
    }

    /// Syncs `bytes` in `syncs` consecutive writes, which the writer can start at `ready`.
    ///
    /// Returns when the last is durable, and how long they would take on an idle device.
    pub fn sync(&mut self, now: Time, ready: Time, syncs: u64, bytes: u64) -> (Time, Time) {
        let each = bytes.div_ceil(syncs.max(1));
        let pages = each.max(1).next_multiple_of(PAGE_BYTES);
        let work = DeviceTime {
            transfer: duration(syncs * pages, self.model.bytes_per_second),
            operations: duration(syncs * pages.div_ceil(OPERATION_BYTES), self.model.iops),
        };
        self.synced.queue(now, work);
        // The latency covers the first page of each write.
        let alone = Time::from_nanos(self.model.latency.as_nanos().saturating_mul(syncs))
            + duration(syncs * (pages - PAGE_BYTES), self.model.bytes_per_second);
        (
            self.accept(now, work, self.synced).max(ready + alone),
            alone,
        )
    }

    /// The work accepted during the window. It exceeds the window while the cache fills.
    pub const fn accepted(&self) -> DeviceTime {
        self.accepted
    }

    /// Adds work, and returns when it is past the `queued` times and the cache has room for it.
    fn accept(&mut self, now: Time, work: DeviceTime, queued: DeviceTime) -> Time {
        if let Some(start) = self.fills_at.take_if(|start| now >= *start) {
            self.all = DeviceTime::default();
            self.all.queue(start, self.cache);
        }
        self.all.queue(now, work);
        let transfer = queued.transfer.max(self.all.transfer - self.cache.transfer);
        let operations = queued
            .operations
            .max(self.all.operations - self.cache.operations);
        self.accepted.transfer += self.measured(now, work.transfer, transfer);
        self.accepted.operations += self.measured(now, work.operations, operations);
        now.max(transfer).max(operations)
    }

    /// The part of `work` inside the window. What precedes `end` takes its own time; the cache absorbs the rest now.
    fn measured(&self, now: Time, work: Time, end: Time) -> Time {
        let paced = work.min(end - now);
        let absorbed = if self.window.contains(now) {
            work - paced
        } else {
            Time::ZERO
        };
        absorbed + self.window.overlap(end - paced, end)
    }
}

impl DeviceModel {
    /// The kernel merges unsynced writes into operations of the largest size.
    fn write_back(&self, bytes: u64) -> DeviceTime {
        DeviceTime {
            transfer: duration(bytes, self.bytes_per_second),
            operations: duration(bytes, self.iops.saturating_mul(OPERATION_BYTES)),
        }
    }
}

/// The part of `bytes` that flushes at every `interval` find in a log that is deleted once per `lifetime`.
///
/// A flush finds half of a short-lived log on average. A long-lived one loses only what follows its last flush.
fn flushed_bytes(bytes: u64, lifetime: Time, interval: Time) -> u64 {
    let half_of_ratio = |short: Time, long: Time| {
        let scaled = u128::from(bytes) * u128::from(short.as_nanos());
        (scaled / (2 * u128::from(long.as_nanos().max(1)))) as u64
    };
    if lifetime < interval {
        half_of_ratio(lifetime, interval)
    } else {
        bytes - half_of_ratio(interval, lifetime)
    }
}

fn duration(amount: u64, per_second: u64) -> Time {
    let per_second = per_second.max(1);
    match amount.checked_mul(1_000_000_000) {
        Some(scaled) => Time::from_nanos(scaled.div_ceil(per_second)),
        None => Time::from_micros(amount.saturating_mul(1_000_000).div_ceil(per_second)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: fn(u64) -> Time = Time::from_millis;
    const MB: u64 = 1_000_000;

    fn device(starts_full: bool) -> Device {
        let model = DeviceModel {
            bytes_per_second: 100 * MB,
            iops: 2_000,
            latency: MS(4),
            cache_bytes: 50 * MB,
            starts_full,
            load_start: Time::ZERO,
            flush_interval: MS(30_000),
        };
        Device::new(model, Window::new(Time::ZERO, Time::NEVER))
    }

    #[test]
    fn cache_absorbs_a_burst() {
        let mut device = device(false);
        assert_eq!(device.write(Time::ZERO, 50 * MB), Time::ZERO);
        assert_eq!(device.write(Time::ZERO, 10 * MB), MS(100));
        assert_eq!(device.write(MS(300), 20 * MB), MS(300));
        assert_eq!(device.accepted().transfer, MS(800));
    }

    #[test]
    fn full_cache_throttles_at_once() {
        assert_eq!(device(true).write(Time::ZERO, 10 * MB), MS(100));
    }

    #[test]
    fn cache_fills_when_load_starts() {
        let model = DeviceModel {
            load_start: MS(9_000),
            ..device(true).model
        };
        let mut device = Device::new(model, Window::new(Time::ZERO, Time::NEVER));
        assert_eq!(device.write(MS(10), MB), MS(10));
        assert_eq!(device.write(MS(9_000), 10 * MB), MS(9_100));
    }

    #[test]
    fn only_a_lasting_log_reaches_the_device() {
        let busy = |lifetime| {
            let mut device = device(false);
            device.write_log(Time::ZERO, 10 * MB, MS(lifetime));
            device.accepted().transfer
        };
        assert_eq!([600, 30_000, 150_000].map(busy), [1, 50, 90].map(MS));
    }

    #[test]
    fn other_writes_push_a_log_out() {
        let mut device = device(false);
        // At this rate, write-back starts after a quarter of a second.
        device.write(Time::ZERO, 10 * MB);
        device.write_log(MS(100), 10 * MB, MS(1_250));
        assert_eq!(device.accepted().transfer, MS(100 + 90));
    }

    #[test]
    fn full_cache_throttles_a_log() {
        let mut device = device(true);
        device.write(Time::ZERO, 10 * MB);
        assert_eq!(device.write_log(Time::ZERO, MB, Time::ZERO), MS(100));
    }

    #[test]
    fn syncs_overlap_up_to_iops() {
        let mut device = device(false);
        let ends: Vec<Time> = (0..16)
            .map(|_| device.sync(Time::ZERO, Time::ZERO, 10, 1_000).0)
            .collect();
        assert_eq!([ends[0], ends[7], ends[15]], [MS(40), MS(40), MS(80)]);
    }

    #[test]
    fn syncs_overtake_write_back() {
        let mut device = device(false);
        device.write(Time::ZERO, 40 * MB);
        assert_eq!(device.sync(Time::ZERO, MS(1), 1, 100), (MS(5), MS(4)));
    }
}
