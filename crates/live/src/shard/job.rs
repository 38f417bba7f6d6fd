//! A shard as data, and the checks that a worker makes before it publishes.

use std::num::NonZero;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::thread::SharedRun;
use super::{Reporting, Shard, Shards, default_threads};
use crate::progress::Meter;
use crate::streams::ownership;
use crate::{Connection, Connector, LiveError};
use tidegate_core::seed::Seed;
use tidegate_scenario::{Config, PortableScenario, RunsIn, Spec};

/// One worker's share of a live run. It names no server and carries no credentials.
#[derive(Serialize, Deserialize)]
pub struct LoadJob {
    pub(super) scenario: PortableScenario,
    pub(super) seed: u64,
    pub(super) run: u64,
    pub(super) shard: Shard,
    pub(super) threads: Option<NonZero<u32>>,
    pub(super) shows_progress: bool,
    pub(super) reporting: Reporting,
    /// The first stream's creation time, which distinguishes it from a namesake on another cluster.
    pub(super) stream_created: Value,
}

impl LoadJob {
    /// Connects the job's publishers to `target`. `threads` overrides the job's request.
    ///
    /// # Errors
    /// The job is invalid, or the target is unreachable or does not hold the coordinator's streams.
    pub async fn connect(
        self,
        target: &Connector,
        threads: Option<NonZero<u32>>,
        meter: &Meter,
    ) -> Result<Shards, LiveError> {
        let scenario = Spec::from_portable(self.scenario, RunsIn::Live).map_err(refused)?;
        scenario.config.check_header_variables().map_err(refused)?;
        let connector = target.renewed();
        check_streams(&scenario.config, &self.stream_created, &connector).await?;
        let threads = threads
            .or(self.threads)
            .unwrap_or_else(|| default_threads(0));
        let load = SharedRun {
            scenario,
            seed: Seed(self.seed),
            run: self.run,
            reporting: self.reporting,
            connector: connector.clone(),
        };
        let mut shards = load
            .connect(self.shard, threads, self.shows_progress.then_some(meter))
            .await?;
        shards.connector = Some(connector);
        Ok(shards)
    }
}

/// Checks that every message will go to a stream that the coordinator has prepared.
async fn check_streams(
    config: &Config,
    created: &Value,
    connector: &Connector,
) -> Result<(), LiveError> {
    let connection = connector.connect().await?;
    let leaves_streams = config.publishers.iter().any(|group| group.outside_stream);
    let mut configs = Vec::new();
    for (number, stream) in (0..).zip(config.streams_of_run()) {
        let info = stream_info(&connection, &stream.name).await?;
        if info.is_null() || (number == 0 && info["created"] != *created) {
            return Err(refused(format!(
                "its target, {}, does not have the coordinator's stream {}; give both the same cluster and account",
                connector.shown(),
                stream.name
            )));
        }
        let filters = info["config"]["subjects"].as_array().into_iter().flatten();
        let filters: Vec<_> = filters.filter_map(Value::as_str).collect();
        if leaves_streams || config.misplaced_subject(number, &filters).is_some() {
            return Err(refused(format!(
                "it publishes outside stream {}; run it without workers",
                stream.name
            )));
        }
        configs.push(info["config"].clone());
    }
    // The worker has its own inbox prefix, and may be connected to another domain.
    let configs: Vec<_> = configs.iter().collect();
    let conflict = ownership::conflict(config, &configs, connector, &connection).await;
    conflict.map_or(Ok(()), |why| Err(refused(why)))
}

/// Null if there is no such stream.
pub(super) async fn stream_info(connection: &Connection, name: &str) -> Result<Value, LiveError> {
    match connection
        .call(
            "reading the stream",
            &format!("STREAM.INFO.{name}"),
            &json!({}),
        )
        .await
    {
        Err(error) if error.is_stream_not_found() => Ok(Value::Null),
        info => info,
    }
}

fn refused(why: impl std::fmt::Display) -> LiveError {
    LiveError::system("refused the job", why)
}
