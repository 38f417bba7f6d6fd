//! What a long or watched run does besides publishing: it bounds its streams and reports interim results.

use std::convert::Infallible;

use tokio::sync::mpsc;

use crate::connection::connect::Connection;
use crate::generator::fleet::LiveWorld;
use crate::monitoring::poll::Monitor;
use crate::shard::{Feed, Snapshot};
use crate::storage::room_per_stream;
use crate::streams::guard::largest_load;
use crate::verification::follower::Follower;
use crate::verification::verify::ReadBack;
use tidegate_core::machine::Time;
use tidegate_core::units::Bytes;
use tidegate_driver::client::ClientContext as _;
use tidegate_driver::watch::ShardObservations;
use tidegate_observe::measure::{ServerSeries, ThroughputFloor};
use tidegate_scenario::{Config, Discard, SOAK_FROM, Storage, StreamSettings, Warning};

/// What a soak test's streams may hold together, and the least that one of many gets.
const FILE_BYTES: u64 = 1 << 30;
const MEMORY_BYTES: u64 = 256 << 20;
const MIN_STREAM_BYTES: u64 = 32 << 20;
/// On existing servers, the streams take at most one in this many bytes of the free storage. That leaves room for
/// other applications to grow during a long run, and to reserve storage for new streams.
const FREE_STORAGE_DIVISOR: u64 = 3;
/// With this much free storage, a study's run of unknown size needs no limit. It is several times what the storage
/// watch needs to stop the fastest load.
const AMPLE_BYTES: u64 = 3 << 30;
/// The closed-loop runs that a study derives are shorter than this. A longer one is the user's load, which is not changed.
const DERIVED_RUN: Time = Time::from_secs(10);
/// A smaller stream could not hold one message of the default `max_payload`.
const SMALLEST_USEFUL_BYTES: u64 = 1 << 20;

/// The state of a run that has not ended.
#[non_exhaustive]
pub struct Interim {
    /// The time up to which it was measured.
    pub at: Time,
    /// What the publishers measured, unless they run on the run's own thread.
    pub observations: Option<ShardObservations>,
    /// Their slowest seconds, likewise.
    pub floor: Option<ThroughputFloor>,
    /// In a soak test, the verdicts on the batches that have been verified.
    pub read_back: Option<ReadBack>,
    /// What could not be verified so far.
    pub warnings: Vec<Warning>,
    /// The servers' monitoring data.
    pub servers: Vec<ServerSeries>,
    /// Some publishers have been lost, and are missing from `observations`.
    pub has_lost_shards: bool,
}

/// Whether the load is scheduled to last long enough for a soak test.
pub fn is_long(config: &Config) -> bool {
    config.last_stop() >= SOAK_FROM
}

/// What decides the size of the streams of a soak test, or of a study's run.
#[derive(Clone, Copy)]
pub struct Bounding<'a> {
    config: &'a Config,
    is_shared: bool,
    is_study: bool,
}

impl<'a> Bounding<'a> {
    /// `is_shared` says whether other applications may use the servers.
    pub const fn new(config: &'a Config, is_shared: bool) -> Self {
        Self {
            config,
            is_shared,
            is_study: false,
        }
    }

    /// For a study's run on shared servers. A study derives closed-loop runs that the user cannot make smaller.
    pub const fn of_study(config: &'a Config) -> Self {
        Self {
            config,
            is_shared: true,
            is_study: true,
        }
    }

    /// The `max_bytes` for each of `streams`, unless something else limits them.
    pub(crate) async fn limit(
        self,
        connection: &Connection,
        streams: &[StreamSettings],
    ) -> Option<Bytes> {
        if self.is_study && largest_load(self.config).is_some() {
            return None;
        }
        let room = if self.is_shared {
            room_per_stream(connection, self.config, streams).await
        } else {
            None
        };
        if self.is_study {
            study_limit(self.config, room?)
        } else {
            stream_limit(self.config, room)
        }
    }
}

/// The `max_bytes` for each stream of a study's short run of unknown size, if the `room` for each is scarce.
fn study_limit(config: &Config, room: u64) -> Option<Bytes> {
    let stream = &config.stream;
    let limit = room / FREE_STORAGE_DIVISOR;
    let is_ample = room.saturating_mul(u64::from(stream.count)) >= AMPLE_BYTES;
    let is_bounded = stream.max_bytes.is_some() || stream.max_messages.is_some();
    if config.last_stop() > DERIVED_RUN {
        return None;
    }
    if is_ample || is_bounded || stream.discard == Discard::New || limit < SMALLEST_USEFUL_BYTES {
        return None;
    }
    Some(Bytes(limit))
}

/// The `max_bytes` for each stream, given the `room` that the free storage has for each.
fn stream_limit(config: &Config, room: Option<u64>) -> Option<Bytes> {
    let stream = &config.stream;
    let total = if stream.storage == Storage::Memory {
        MEMORY_BYTES
    } else {
        FILE_BYTES
    };
    let mut limit = (total / u64::from(stream.count)).max(MIN_STREAM_BYTES);
    if let Some(room) = room {
        limit = limit.min(room / FREE_STORAGE_DIVISOR);
    }
    let is_bounded = stream.max_bytes.is_some()
        || stream.max_messages.is_some()
        || stream.max_age.is_some_and(|age| age.0 > Time::ZERO)
        || largest_load(config).is_some_and(|(_, bytes)| bytes <= limit as f64);
    // A full stream that discards new messages would end the load.
    if is_bounded || stream.discard == Discard::New || limit < SMALLEST_USEFUL_BYTES {
        return None;
    }
    Some(Bytes(limit))
}

/// Passes the news of a run's publishers on to its follower and its watcher.
pub(crate) struct Dispatcher<'a, 'f, 'w> {
    pub(crate) world: &'a LiveWorld<'w>,
    /// `None` if the publishers run on this thread.
    pub(crate) feed: Option<Feed>,
    /// Present in a soak test.
    pub(crate) follower: Option<&'a Follower<'f>>,
    pub(crate) monitor: Option<&'a Monitor>,
    pub(crate) watcher: Option<&'a mpsc::UnboundedSender<Interim>>,
}

impl Dispatcher<'_, '_, '_> {
    pub(crate) async fn run(&self) -> Infallible {
        let following = async {
            match self.follower {
                Some(follower) => follower.follow().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            never = self.dispatch() => never,
            never = following => never,
        }
    }

    async fn dispatch(&self) -> Infallible {
        if self.follower.is_none() && self.watcher.is_none() {
            return std::future::pending().await;
        }
        let mut due = Snapshot::due_after(Time::ZERO);
        loop {
            tokio::time::sleep(Feed::INTERVAL).await;
            let (now, update) = (self.world.now(), self.feed.as_ref().map(Feed::take));
            let update = update.unwrap_or_default();
            if let Some(follower) = self.follower {
                follower.add(update.batches);
                follower.add(self.world.take_ended_batches());
            }
            if let Some(snapshot) = update.snapshot {
                self.report(snapshot.at, Some(snapshot));
            } else if self.feed.is_none() && now >= due {
                due = Snapshot::due_after(due);
                self.report(now, None);
            }
        }
    }

    fn report(&self, at: Time, snapshot: Option<Snapshot>) {
        if let Some(watcher) = self.watcher {
            self.world.flush();
            let mut interim = self.interim(at);
            if let Some(snapshot) = snapshot {
                interim.observations = Some(snapshot.observations);
                interim.floor = snapshot.floor;
                interim.has_lost_shards = snapshot.has_lost_shards;
            }
            let _ = watcher.send(interim);
        }
    }

    /// What the follower and the monitor know so far.
    pub(crate) fn interim(&self, at: Time) -> Interim {
        let verification = self.follower.and_then(Follower::interim);
        let (read_back, warnings) = verification.map(|it| (it.read_back, it.warnings)).unzip();
        Interim {
            at,
            observations: None,
            floor: None,
            read_back,
            warnings: warnings.unwrap_or_default(),
            servers: self.monitor.map_or_else(Vec::new, Monitor::series),
            has_lost_shards: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_scenario::Spec;

    #[test]
    fn bounds_only_unbounded_streams() {
        for (text, mebibytes) in [
            ("", Some(1_024)),
            ("[stream]\nstorage = 'memory'", Some(256)),
            ("[stream]\ncount = 4", Some(256)),
            ("[stream]\nmax_age = '1h'", None),
            ("[stream]\ndiscard = 'new'", None),
            ("arrival = 'constant'\nrate_per_second = 1", None),
        ] {
            let text = format!("[[publishers]]\ncount = 4\nbatches = 0\nstop = '2h'\n{text}");
            let config = Spec::parse("soak.toml", &text).unwrap().config;
            let limit = stream_limit(&config, None);
            assert_eq!(limit.map(|limit| limit.0 >> 20), mebibytes, "{text}");
        }
    }

    #[test]
    fn bounds_a_study_only_in_scarce_storage() {
        for (stream, room, mebibytes) in [
            ("", 210 << 20, Some(70)),
            ("max_age = '1h'", 210 << 20, Some(70)),
            ("", AMPLE_BYTES, None),
            ("max_bytes = '1MiB'", 210 << 20, None),
            ("discard = 'new'", 210 << 20, None),
        ] {
            let text = format!("[stream]\n{stream}\n[[publishers]]\nbatches = 0\nstop = '1s'");
            let config = Spec::parse("tune.toml", &text).unwrap().config;
            let limit = study_limit(&config, room);
            assert_eq!(limit.map(|limit| limit.0 >> 20), mebibytes, "{stream}");
        }
    }
}
