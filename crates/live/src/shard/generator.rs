//! A run's load generator: publishers on the run's own thread, or shards.

use std::num::NonZero;
use std::pin::pin;
use std::time::Duration;

use super::job::stream_info;
use super::thread::SharedRun;
use super::{Command, Feed, LoadJob, Relay, Shard, ShardResult, Sharding, Shards, default_threads};
use crate::generator::fleet::{Ended, Fleet, LiveWorld, Published, announce_grace};
use crate::{Clock, History, Interrupts, LiveError, RunOptions, Target};
use tidegate_observe::measure::CpuUsage;
use tidegate_scenario::{Spec, Trigger};

/// How long an aborted run waits for the results of its shards.
const ABORT_TIMEOUT: Duration = Duration::from_secs(2);
/// A longer wait for workers is worth a status message.
const SLOW_JOIN: Duration = Duration::from_secs(2);

pub(crate) enum Generator {
    /// The run's observers see every event. `None` once publishing has begun.
    Inline(Option<Fleet>),
    Sharded(Box<Shards>),
}

impl Generator {
    /// Connects all publishers. `run` identifies the run in payloads.
    pub(crate) async fn connect(
        scenario: &Spec,
        target: &Target,
        run: u64,
        options: &RunOptions<'_>,
        sharding: &Sharding,
    ) -> Result<Self, LiveError> {
        let Spec { config, file, .. } = scenario;
        let refuse = |message| LiveError::Scenario {
            file: file.clone(),
            message,
        };
        let (connections, meter) = (config.connections(), sharding.meter.as_ref());
        let is_shared = |threads: NonZero<u32>| threads.get() > 1 && connections > 1;
        let counting = config
            .faults
            .iter()
            .position(|fault| fault.refused || fault.after.is_some_and(Trigger::is_of_publisher));
        if let Some(fault) = counting
            && (sharding.workers.is_some() || sharding.threads.is_some_and(is_shared))
        {
            return Err(refuse(format!(
                "faults[{fault}]: counts the publishers' events, which needs a single thread; remove --threads and --control, or replace `after` with `from`"
            )));
        }
        if let Some(workers) = &sharding.workers {
            let mut job = LoadJob {
                scenario: scenario.portable().map_err(|error| refuse(error.message))?,
                seed: options.seed.0,
                run,
                shard: Shard::ALL,
                threads: sharding.threads,
                shows_progress: meter.is_some(),
                reporting: sharding.reporting(),
                stream_created:
                    stream_info(target.connection(), target.first_stream()).await?["created"].take(),
            };
            if u64::from(workers.count().get()) > connections {
                (options.say)(&format!(
                    "using {connections} of {} workers, one per connection; {} to use all",
                    workers.count(),
                    if connections < config.publisher_count() {
                        "raise live.connections"
                    } else {
                        "add publishers"
                    }
                ));
            }
            let mut shards = Shards::new(options.say);
            for shard in Shard::ALL.split(workers.count(), connections) {
                job.shard = shard;
                workers.launch(&job, shards.link(meter));
            }
            join(&mut shards, options.say).await?;
            return Ok(Self::Sharded(Box::new(shards)));
        }
        let local_servers = options
            .own_servers
            .map_or(0, |servers| servers.urls().len());
        let threads = sharding
            .threads
            .unwrap_or_else(|| default_threads(local_servers));
        // Following the streams and building interim results must not delay the publishers.
        let is_busy = sharding.is_soak || sharding.watcher.is_some();
        if counting.is_some() || !(is_shared(threads) || is_busy) {
            let fleet = Fleet::connect(
                &scenario.config,
                file,
                options.seed,
                run,
                target.connector(),
            )
            .await?;
            return Ok(Self::Inline(Some(fleet)));
        }
        let load = SharedRun {
            scenario: scenario.clone(),
            seed: options.seed,
            run,
            reporting: sharding.reporting(),
            connector: target.connector().clone(),
        };
        Ok(Self::Sharded(Box::new(
            load.connect(Shard::ALL, threads, meter).await?,
        )))
    }

    /// The updates of the shards, if there are any.
    pub(crate) fn feed(&self) -> Option<Feed> {
        match self {
            Self::Inline(_) => None,
            Self::Sharded(shards) => Some(shards.feed()),
        }
    }

    /// Starts the run's clock, at the same instant for all shards.
    pub(crate) async fn start(&mut self) -> (Clock, Relay) {
        let Self::Sharded(shards) = self else {
            return (Clock::start(), Relay::default());
        };
        let clock = Clock::starting_at(Clock::start().origin() + shards.notice);
        shards.start(clock);
        clock.started().await;
        (clock, shards.relay.clone())
    }

    /// See [`Fleet::run`]. What shards measured is left to [`Generator::collect`].
    pub(crate) async fn run(
        &mut self,
        scenario: &Spec,
        world: &LiveWorld<'_>,
        lost: impl Future<Output = LiveError>,
        interrupts: &mut Interrupts,
    ) -> Published {
        let shards = match self {
            Self::Inline(fleet) => {
                let fleet = fleet.take().expect("a generator runs once");
                return fleet.run(&scenario.config, world, lost, interrupts).await;
            }
            Self::Sharded(shards) => shards,
        };
        let mut published = Published {
            ended: Ended::Complete,
            aborted: false,
            failures: Vec::new(),
            spent: CpuUsage::default(),
            lost: None,
            used_fallback: false,
        };
        let mut lost = pin!(lost);
        while !published.aborted {
            tokio::select! {
                biased;
                signal = interrupts.next() => {
                    published.aborted = published.ended != Ended::Complete;
                    published.ended = Ended::Signal(signal);
                    if !published.aborted {
                        shards.send(Command::Stop);
                        announce_grace(world);
                    }
                }
                () = shards.finished() => break,
                error = &mut lost => {
                    shards.send(Command::Abort);
                    (published.lost, published.aborted) = (Some(error), true);
                }
                never = world.flush_periodically() => match never {},
            }
        }
        published
    }

    /// Merges the shards' results, and moves their batches into the history of `world`. With `abort`,
    /// it first stops them and waits only briefly.
    pub(crate) async fn collect(&mut self, world: &LiveWorld<'_>, abort: bool) -> ShardResult {
        let Self::Sharded(shards) = self else {
            return ShardResult::default();
        };
        if abort {
            shards.send(Command::Abort);
            let _ = tokio::time::timeout(ABORT_TIMEOUT, shards.completed()).await;
        } else {
            shards.completed().await;
        }
        let mut result = shards.take_result();
        world.replace_history(History::of_shards(
            std::mem::take(&mut result.batches),
            result.has_lost_shards,
        ));
        result
    }
}

async fn join(workers: &mut Shards, on_status: fn(&str)) -> Result<(), LiveError> {
    if let Ok(joined) = tokio::time::timeout(SLOW_JOIN, workers.connected()).await {
        return joined;
    }
    let (ready, all) = workers.readiness();
    on_status(&format!("waiting for workers: {ready} of {all} are ready"));
    workers.connected().await
}
