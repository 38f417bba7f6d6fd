//! Keeps a run on existing servers from exhausting the storage that it shares with other applications.

mod copies;
mod demand;
mod gauge;
mod pool;
mod source;
mod volume;
mod watch;

use serde_json::json;

use crate::connection::connect::Connection;
use pool::{Footprint, Pool};
use source::Survey;
use tidegate_scenario::{Config, StreamSettings};
pub(crate) use volume::Volume;
pub(crate) use watch::StorageWatch;

/// The largest `max_bytes` that all of `streams`, which do not exist yet, could reserve and fill, if a limit is known.
pub(crate) async fn room_per_stream(
    connection: &Connection,
    config: &Config,
    streams: &[StreamSettings],
) -> Option<u64> {
    let footprint = |stream: &StreamSettings| Footprint {
        reserved: 0.0,
        ..Footprint::from_info(&json!({ "config": stream.server_config() }))
    };
    let own: Vec<_> = streams.iter().map(footprint).collect();
    let survey = Survey::take(connection, monitors(config), &own).await;
    let room = |pool: &Pool| pool.free().min(pool.unreserved()) / pool.total(&own, |_| 1.0);
    survey.pools(&own).iter().map(|it| room(it) as u64).min()
}

fn monitors(config: &Config) -> &[String] {
    config.live.as_ref().map_or(&[], |live| &live.monitor)
}

fn size(bytes: f64) -> String {
    const MIB: f64 = (1 << 20) as f64;
    const GIB: f64 = (1 << 30) as f64;
    if bytes < MIB {
        format!("{bytes:.0} bytes")
    } else if bytes < GIB {
        format!("{:.1} MiB", bytes / MIB)
    } else {
        format!("{:.2} GiB", bytes / GIB)
    }
}
