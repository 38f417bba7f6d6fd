//! Runs shards on threads of this process, each with its own runtime.

use std::cell::RefCell;
use std::convert::Infallible;
use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{broadcast, mpsc};

use super::{
    Command, Feed, FeedSender, Link, Reporting, Shard, ShardResult, Shards, SharedObserver,
    Snapshot, Update,
};
use crate::generator::fleet::{Ended, Fleet, LiveWorld, reserve_descriptors};
use crate::progress::Meter;
use crate::{Connector, Interrupts, LiveError};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::client::ClientContext as _;
use tidegate_driver::watch::{Observers, floor_recorder};
use tidegate_model::event::{Event, Observer};
use tidegate_scenario::Spec;

/// Time for every thread to wake up before the start.
const START_NOTICE: Duration = Duration::from_millis(5);

/// What the threads of a run have in common.
pub(super) struct SharedRun {
    pub(super) scenario: Spec,
    pub(super) seed: Seed,
    pub(super) run: u64,
    pub(super) reporting: Reporting,
    pub(super) connector: Connector,
}

impl SharedRun {
    /// Splits `shard` over at most `threads` threads, and connects their publishers.
    pub(super) async fn connect(
        self,
        shard: Shard,
        threads: NonZero<u32>,
        meter: Option<&Meter>,
    ) -> Result<Shards, LiveError> {
        reserve_descriptors(&self.scenario.config, shard, threads.get(), &self.connector)?;
        let (load, mut shards) = (Arc::new(self), Shards::new(|_| {}));
        let failed = |error| LiveError::system("cannot start a generator thread", error);
        for shard in shard.split(threads, load.scenario.config.connections()) {
            let (load, link) = (Arc::clone(&load), shards.link(meter));
            let work = move || match tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
            {
                Ok(runtime) => runtime.block_on(load.serve(shard, link)),
                Err(error) => link.fail_with(failed(error)),
            };
            std::thread::Builder::new()
                .name("generator".to_owned())
                .spawn(work)
                .map_err(failed)?;
        }
        shards.connected().await?;
        Ok(shards)
    }

    async fn serve(&self, shard: Shard, mut link: Link) {
        match self.publish(shard, &mut link).await {
            Ok(result) => link.complete(result),
            Err(error) => link.fail_with(error),
        }
        // async-nats needs the runtime to send what it has buffered.
        while link.commands.recv().await.is_some() {}
    }

    async fn publish(&self, shard: Shard, link: &mut Link) -> Result<ShardResult, LiveError> {
        let Spec { config, file, .. } = &self.scenario;
        let fleet = Fleet::connect_shard(
            &self.scenario.config,
            file,
            self.seed,
            self.run,
            &self.connector,
            shard,
        )
        .await?;
        let mut meter = link.meter.take();
        let observers = Observers::of(config, false, meter.as_mut().map(|meter| meter as _));
        let (observers, floor) = (
            RefCell::new(observers),
            floor_recorder(config).map(RefCell::new),
        );
        let floor_until = |end| floor.as_ref().map(|floor| floor.borrow().until(end));
        let snapshot = |at, is_final| Snapshot {
            has_lost_shards: false,
            at,
            is_final,
            observations: observers.borrow().snapshot(at),
            floor: floor_until(at),
        };
        link.ready(START_NOTICE);
        let clock = (&mut link.start).await.map_err(|_| LiveError::Stopped)?;
        let mut result = {
            let (mut shared, mut floor) = (
                SharedObserver(&observers),
                floor.as_ref().map(SharedObserver),
            );
            let mut all: Vec<&mut dyn Observer> = vec![&mut shared];
            all.extend(floor.as_mut().map(|floor| floor as &mut dyn Observer));
            let world = LiveWorld::new(config, &mut all).on_clock(clock);
            let (stop, stops) = broadcast::channel(1);
            clock.started().await;
            let aborted = async {
                tokio::select! {
                    biased;
                    error = apply_commands(&mut link.commands, &world, stop) => error,
                    never = self.post_updates(&link.feed, &world, |at| snapshot(at, false)) => match never {},
                }
            };
            let published = fleet
                .run(
                    config,
                    &world,
                    aborted,
                    &mut Interrupts::from_channel(stops),
                )
                .await;
            let generator = world
                .generator(published.spent)
                .of_thread(world.published());
            let history = world.replace_history(crate::History::default());
            ShardResult {
                end: world.now(),
                generator: Some(generator),
                failures: published.failures,
                lost_connections: history.lost_connections(),
                batches: history.into_batches(),
                reached_time_limit: published.ended == Ended::TimeLimit,
                used_fallback: published.used_fallback,
                ..ShardResult::default()
            }
        };
        link.feed.post(Update {
            batches: Vec::new(),
            snapshot: self.reporting.snapshots.then(|| snapshot(result.end, true)),
        });
        result.floor = floor_until(result.end);
        result.observations = Some(observers.into_inner().into_shard(result.end));
        Ok(result)
    }

    async fn post_updates(
        &self,
        feed: &FeedSender,
        world: &LiveWorld<'_>,
        snapshot: impl Fn(Time) -> Snapshot,
    ) -> Infallible {
        let Reporting { batches, snapshots } = self.reporting;
        if !batches && !snapshots {
            return std::future::pending().await;
        }
        let mut due = Snapshot::due_after(Time::ZERO);
        loop {
            tokio::time::sleep(Feed::INTERVAL).await;
            let mut update = Update::default();
            if batches {
                update.batches = world.take_ended_batches();
            }
            if snapshots && world.now() >= due {
                due = Snapshot::due_after(due);
                world.flush();
                update.snapshot = Some(snapshot(world.now()));
            }
            feed.post(update);
        }
    }
}

/// Applies commands, and completes when the shard must abort.
async fn apply_commands(
    commands: &mut mpsc::UnboundedReceiver<Command>,
    world: &LiveWorld<'_>,
    stop: broadcast::Sender<()>,
) -> LiveError {
    // A second interrupt would abort the publishers.
    let mut stop = Some(stop);
    let emit = |event| world.tell(world.now(), event);
    loop {
        match commands.recv().await {
            None | Some(Command::Abort) => return LiveError::Stopped,
            Some(Command::Stop) => _ = stop.take().map(|stop| stop.send(())),
            Some(Command::Fault(fault, server)) => emit(Event::Fault { fault, server }),
            Some(Command::Healed(fault)) => emit(Event::Healed { fault }),
            Some(Command::LeaderChanged(leader)) => emit(Event::LeaderChanged { leader }),
            Some(Command::LeaderMayBeDeposed) => world.leader_may_be_deposed(),
        }
    }
}
