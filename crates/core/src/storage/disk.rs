//! A disk that serializes writes, each with a fixed cost, a per-byte cost and an optional sync.

use crate::machine::Time;

/// A disk that performs one write at a time.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Disk {
    write_latency: Time,
    picoseconds_per_byte: u64,
    /// Sync latency per write; `None` if writes are not synced.
    sync_latency: Option<Time>,
    /// Time to rewrite and sync a small file.
    file_latency: Time,
    /// Background sync interval; `NEVER` if disabled.
    sync_interval: Time,
}

impl Disk {
    /// A disk with `write_latency` for each write, `bytes_per_second`, and `sync_latency` after
    /// each write (`None`: no sync).
    pub fn new(write_latency: Time, bytes_per_second: u64, sync_latency: Option<Time>) -> Self {
        let picoseconds_per_byte = 1_000_000_000_000 / bytes_per_second.max(1);
        Self {
            write_latency,
            picoseconds_per_byte,
            sync_latency,
            file_latency: Time::ZERO,
            sync_interval: Time::NEVER,
        }
    }

    /// Sets the time to rewrite and sync a small file, even if other writes are not synced.
    #[must_use]
    pub const fn with_file_latency(self, file_latency: Time) -> Self {
        Self {
            file_latency,
            ..self
        }
    }

    /// Sets the interval of background syncs, which do not delay writes.
    #[must_use]
    pub const fn with_sync_interval(self, sync_interval: Time) -> Self {
        Self {
            sync_interval,
            ..self
        }
    }

    /// The first background sync of store `number` (zero-based, out of `of`), opened at `now`.
    ///
    /// Stores are spread between half an interval and a full one, in place of random jitter.
    pub fn first_sync(&self, now: Time, number: usize, of: usize) -> Time {
        if self.sync_interval == Time::NEVER {
            return Time::NEVER;
        }
        let half = self.sync_interval.as_nanos() / 2;
        let share = half / of.max(1) as u64;
        now + Time::from_nanos(half.saturating_add(share.saturating_mul(number as u64)))
    }

    /// The next background sync after `now`, given that one was due at `due`.
    pub fn next_sync(&self, due: Time, now: Time) -> Time {
        let interval = self.sync_interval.as_nanos().max(1);
        let missed = (now - due).as_nanos() / interval;
        due + Time::from_nanos(interval.saturating_mul(missed + 1))
    }

    /// Whether each write is synced.
    pub const fn syncs(&self) -> bool {
        self.sync_latency.is_some()
    }

    /// Time to write `files` small files totalling `bytes`.
    pub fn files_span(&self, files: u64, bytes: u64) -> Time {
        let whole = files.saturating_mul(self.file_latency.as_nanos());
        Time::from_nanos(whole + bytes.saturating_mul(self.picoseconds_per_byte) / 1_000)
    }

    /// Time for `writes` writes totalling `bytes`.
    pub fn span(&self, writes: u64, bytes: u64) -> Time {
        let sync = self.sync_latency.unwrap_or(Time::ZERO);
        let each = (self.write_latency + sync).as_nanos();
        Time::from_nanos(
            writes.saturating_mul(each) + bytes.saturating_mul(self.picoseconds_per_byte) / 1_000,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn background_syncs_follow_interval() {
        let second = Time::from_secs;
        let disk = Disk::new(Time::ZERO, 1, None);
        assert_eq!(disk.first_sync(second(5), 0, 3), Time::NEVER);
        let disk = disk.with_sync_interval(second(60));
        let first = [0, 1, 2].map(|number| disk.first_sync(second(5), number, 3));
        assert_eq!(first, [second(35), second(45), second(55)]);
        assert_eq!(disk.next_sync(second(35), second(35)), second(95));
        assert_eq!(disk.next_sync(second(35), second(94)), second(95));
        assert_eq!(disk.next_sync(second(35), second(300)), second(335));
    }

    #[test]
    fn charges_sync_per_write_and_file() {
        let quiet = Disk::new(Time::from_nanos(700), 1_000_000_000, None);
        let syncing = Disk::new(
            Time::from_nanos(700),
            1_000_000_000,
            Some(Time::from_micros(210)),
        );
        assert_eq!(quiet.span(10, 1_000), Time::from_nanos(8_000));
        let slow = quiet.clone().with_file_latency(Time::from_millis(6));
        assert_eq!(slow.span(10, 1_000), quiet.span(10, 1_000));
        assert_eq!(slow.files_span(2, 1_000), Time::from_nanos(12_001_000));
        assert_eq!(syncing.span(10, 1_000), Time::from_nanos(2_108_000));
    }
}
