//! Runs against real servers.

use std::pin::Pin;

use crate::convert::{Convert, each};
use crate::event::Observer;
use crate::machine::Time;
use crate::measure::{Generator, ServerSeries};
use crate::scenario::{Scenario, Settings, StreamSettings};
use crate::seed::Seed;
use tidegate_live as current;
pub use tidegate_live::{
    Access, BatchHistory, Clock, Connection, Connector, DEFAULT_VERSION, Download, Ended, Finding,
    History, Identity, Interrupts, LiveError, LocalServers, MonitorResponses, NoAnswers, Options,
    PublisherFailure, ReadBack, RunOptions, SearchPaths, Server, Source, TargetStream, block_on,
    fetch_server, find_server, hangup_counts, lags_of, parse_version, progress, shard,
    without_credentials,
};
use tidegate_scenario::{Spec, facade};

#[deprecated = "renamed to `SearchPaths`"]
pub type Surroundings = SearchPaths;
#[deprecated = "renamed to `History`"]
pub type Claims = History;
#[deprecated = "renamed to `BatchHistory`"]
pub type Claim = BatchHistory;
#[deprecated = "renamed to `MonitorResponses`"]
pub type Answers = MonitorResponses;

frozen! {
    #[derive(Clone, PartialEq, Debug)]
    struct LiveOutcome = current::LiveOutcome {
        ended: Ended, server_version: String, servers: String, published_until: Time, generator: Option<Generator>,
        monitored: Vec<ServerSeries>, notes: Vec<String>, failures: Vec<PublisherFailure>,
        read_back: Option<ReadBack>,
    } + [consumers];
}

impl LiveOutcome {
    pub const fn is_partial(&self) -> bool {
        !matches!(self.ended, Ended::Complete)
    }
}

fn thaw(scenario: &Scenario) -> Result<Spec, LiveError> {
    let current = scenario.thaw();
    current
        .map(|current| Spec::from(&current))
        .map_err(|error| LiveError::Scenario {
            file: error.file,
            message: error.message,
        })
}

fn thaw_streams(streams: &[StreamSettings]) -> Vec<tidegate_scenario::StreamSettings> {
    let streams: Vec<facade::StreamSettings> = each(streams);
    facade::each(&streams)
}

pub fn run_sharded<'a>(
    scenario: &'a facade::Scenario,
    target: &'a current::Target,
    observers: &'a mut [&mut dyn Observer],
    options: &'a RunOptions<'_>,
    interrupts: &'a mut Interrupts,
    sharding: &'a shard::Sharding,
    shards: &'a mut shard::ShardResult,
) -> Pin<Box<dyn Future<Output = Result<current::LiveOutcome, LiveError>> + 'a>> {
    Box::pin(async move {
        let scenario = Spec::from(scenario);
        current::run_sharded(
            &scenario, target, observers, options, interrupts, sharding, shards,
        )
        .await
    })
}

pub fn configuration(settings: &Settings) -> String {
    current::configuration(&settings.thaw())
}

pub fn check_target(scenario: &Scenario, target: &Target) -> Result<(), LiveError> {
    current::check_target(&thaw(scenario)?, &target.0)
}

pub async fn run(
    scenario: &Scenario,
    target: &Target,
    observers: &mut [&mut dyn Observer],
    options: &RunOptions<'_>,
    interrupts: &mut Interrupts,
) -> Result<LiveOutcome, LiveError> {
    let scenario = thaw(scenario)?;
    let outcome = current::run(&scenario, &target.0, observers, options, interrupts).await?;
    Ok(outcome.convert())
}

#[derive(Default)]
pub struct Ceilings(current::Ceilings);

impl Ceilings {
    pub async fn measure(
        &mut self,
        scenario: &Scenario,
        seed: Seed,
        interrupts: &mut Interrupts,
    ) -> Result<Result<f64, u8>, LiveError> {
        self.0.measure(&thaw(scenario)?, seed, interrupts).await
    }
}

pub struct Target(current::Target);

impl Target {
    pub async fn prepare(
        servers: &[String],
        streams: &[StreamSettings],
    ) -> Result<Self, LiveError> {
        current::Target::prepare(servers, &thaw_streams(streams))
            .await
            .map(Self)
    }

    pub async fn prepare_unless_interrupted(
        connector: Connector,
        streams: &[StreamSettings],
        interrupts: &mut Interrupts,
    ) -> Result<Result<Self, u8>, LiveError> {
        let streams = thaw_streams(streams);
        let target = current::Target::prepare_unless_interrupted(connector, &streams, interrupts);
        Ok(target.await?.map(Self))
    }

    pub async fn remove(self) -> Result<(), LiveError> {
        self.0.remove().await
    }

    pub async fn remove_soon(self, interrupts: &mut Interrupts) -> Result<(), LiveError> {
        self.0.remove_soon(interrupts).await
    }

    forward! {
        const fn connector(&self) -> &Connector;
        const fn connection(&self) -> &Connection;
        fn streams(&self) -> &[TargetStream];
        fn first_stream(&self) -> &str;
        fn created(&self) -> bool;
    }
}
