//! One live run, from a prepared target to stream verification.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::runtime::Runtime;

use crate::connection::preflight::{check_account, check_payloads};
use crate::consumers::ConsumerLoad;
use crate::error::LiveError;
use crate::faults::chaos::Chaos;
use crate::faults::cluster::Cluster;
use crate::generator::fleet::{Ended, LiveWorld, Published, PublisherFailure};
use crate::generator::probes::Probes;
use crate::interrupt::Interrupts;
use crate::monitoring::poll::{Monitor, MonitorReport, Monitored};
use crate::monitoring::responses::StreamIdentity;
use crate::servers::local::LocalServers;
use crate::shard::{Feed, Generator, ShardResult, Sharding};
use crate::soak::Dispatcher;
use crate::storage::StorageWatch;
use crate::streams::existing;
use crate::streams::guard::check_non_destructive;
use crate::streams::target::Target;
use crate::streams::temporary::TemporaryConsumers;
use crate::verification::consumed::ConsumedLog;
use crate::verification::follower::{Follower, Schedule};
use crate::verification::history::History;
use crate::verification::verifier::Verifier;
use crate::verification::verify::ReadBack;
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::client::ClientContext;
use tidegate_driver::load::PayloadContent;
use tidegate_model::event::Observer;
use tidegate_observe::measure::{ConsumerSummary, GeneratorStats, ServerSeries};
use tidegate_scenario::{Fault, IDENTIFIED, LiveSettings, Publishers, Spec};

/// How long to tolerate having no server, outside injected faults. This is enough for a restart.
const NO_SERVER_TIMEOUT: Duration = Duration::from_secs(10);
/// The same in a soak test, which should outlast the restart of a whole cluster.
const SOAK_NO_SERVER_TIMEOUT: Duration = Duration::from_secs(300);
/// Grace period for probes after an interrupt. Their stored message count is known only once they
/// finish.
const PROBE_GRACE: Duration = Duration::from_secs(2);
/// Time for each cleanup step after a complete run, which allows for an election, and after any other.
const CLEANUP: Duration = Duration::from_secs(60);
const SHORT_CLEANUP: Duration = Duration::from_secs(2);

/// The note for a run whose publishers fell back to async-nats.
const FALLBACK_NOTE: &str = "publishers fell back to async-nats connections, which use more CPU; tidegate's built-in \
 connection does not support WebSocket";

/// Options for a live run.
#[derive(Clone, Debug)]
pub struct RunOptions<'a> {
    /// Seed for arrival times and payload sizes.
    pub seed: Seed,
    /// Read the stream back and verify it.
    pub read_back: bool,
    /// The local servers, if any. The run ends if they all die.
    pub own_servers: Option<&'a LocalServers>,
    /// Shows the user a status message during a wait.
    pub say: fn(&str),
}

impl RunOptions<'_> {
    /// Completes when all local servers have died.
    async fn all_servers_exited(&self) -> LiveError {
        match self.own_servers {
            Some(servers) => servers.gone().await,
            None => std::future::pending().await,
        }
    }
}

/// The result of a live run, apart from its events.
#[derive(Clone, PartialEq, Debug)]
pub struct LiveOutcome {
    /// How the publishing ended.
    pub ended: Ended,
    /// The version that the server reports.
    pub server_version: String,
    /// The servers, without credentials.
    pub servers: String,
    /// When publishing ended.
    pub published_until: Time,
    /// The load generator's CPU usage and headroom, or `None` if publishing never started.
    pub generator: Option<GeneratorStats>,
    /// Server metrics collected during the run.
    pub monitored: Vec<ServerSeries>,
    /// The measurements of each consumer group.
    pub consumers: Vec<ConsumerSummary>,
    /// Notes for the reader of the result.
    pub notes: Vec<String>,
    /// Publishers that failed.
    pub failures: Vec<PublisherFailure>,
    /// The verification result, or `None` if read-back was skipped or interrupted.
    pub read_back: Option<ReadBack>,
}

impl LiveOutcome {
    /// Whether the run ended early, leaving partial results.
    pub const fn is_partial(&self) -> bool {
        match self.ended {
            Ended::Complete => false,
            Ended::TimeLimit | Ended::Signal(_) => true,
        }
    }
}

/// Runs `scenario` against `target` and sends all events to `observers`.
///
/// On a signal or at the time limit, publishers end their batches and the outcome is marked partial.
///
/// # Errors
/// Fails if the publishers cannot connect or the stream cannot be read back. Events already emitted
/// remain valid.
pub async fn run(
    scenario: &Spec,
    target: &Target,
    observers: &mut [&mut dyn Observer],
    options: &RunOptions<'_>,
    interrupts: &mut Interrupts,
) -> Result<LiveOutcome, LiveError> {
    run_sharded(
        scenario,
        target,
        observers,
        options,
        interrupts,
        &Sharding::default(),
        &mut ShardResult::default(),
    )
    .await
}

/// Like [`run`], with the publishers placed by `sharding`. If they are on other threads, `observers` miss
/// their events, and `shards` receives what they measured, even if the run fails.
///
/// The future is boxed so that it is compiled at this crate's optimisation level. The code of a bare `async fn`
/// is generated in the crate that polls it.
#[inline(never)]
pub fn run_sharded<'a>(
    scenario: &'a Spec,
    target: &'a Target,
    observers: &'a mut [&mut dyn Observer],
    options: &'a RunOptions<'_>,
    interrupts: &'a mut Interrupts,
    sharding: &'a Sharding,
    shards: &'a mut ShardResult,
) -> LocalBoxFuture<'a, Result<LiveOutcome, LiveError>> {
    Box::pin(execute(
        scenario, target, observers, options, interrupts, sharding, shards,
    ))
}

async fn execute(
    scenario: &Spec,
    target: &Target,
    observers: &mut [&mut dyn Observer],
    options: &RunOptions<'_>,
    interrupts: &mut Interrupts,
    sharding: &Sharding,
    shards: &mut ShardResult,
) -> Result<LiveOutcome, LiveError> {
    let config = &scenario.config;
    check_target(scenario, target)?;
    if options.own_servers.is_none() {
        tokio::select! {
            biased;
            signal = interrupts.next() => return Ok(interrupted_outcome(target, signal)),
            checked = check_account(scenario, target) => checked?,
        }
    }
    let storage = if options.own_servers.is_some() {
        StorageWatch::idle(target)
    } else {
        tokio::select! {
            biased;
            signal = interrupts.next() => return Ok(interrupted_outcome(target, signal)),
            storage = StorageWatch::prepare(scenario, target, sharding.workers.is_some()) => storage?,
        }
    };
    for note in storage.notes() {
        (options.say)(&note);
    }
    // As in the simulator, publisher 0 connects to the leader. Otherwise chance placement would add a hop to some runs.
    if let (Some(servers), Some(stream)) = (options.own_servers, target.streams().first())
        && let Some(leader) = servers
            .names()
            .iter()
            .position(|name| Some(name) == stream.leader.as_ref())
    {
        target.connector().start_at(leader);
    }
    let run = target.next_run_id();
    let connecting = Generator::connect(scenario, target, run, options, sharding);
    let generator = tokio::select! {
        biased;
        signal = interrupts.next() => return Ok(interrupted_outcome(target, signal)),
        generator = connecting => generator?,
    };
    let cluster = tokio::select! {
        biased;
        signal = interrupts.next() => return Ok(interrupted_outcome(target, signal)),
        cluster = cluster(scenario, target, options) => cluster?,
    };
    let mut probes = Probes::connect(scenario, target).await?;
    let temporary = TemporaryConsumers::new(target.connection(), run);
    let verifier = Verifier {
        target,
        config,
        content: PayloadContent::of(&scenario.config, run),
        temporary: &temporary,
    };
    let result = run_load(
        scenario,
        Prepared {
            generator,
            cluster,
            storage: &storage,
            sharding,
            probes: &mut probes,
        },
        &verifier,
        observers,
        shards,
        options,
        interrupts,
    )
    .await;
    let timeout = match &result {
        Ok(outcome) if !matches!(outcome.ended, Ended::Signal(_)) => CLEANUP,
        _ => SHORT_CLEANUP,
    };
    tokio::select! {
        biased;
        _ = tokio::time::timeout(timeout, temporary.delete_all()) => {}
        _ = interrupts.next() => {}
    }
    if let Some(note) = temporary
        .remaining()
        .filter(|_| options.own_servers.is_none())
    {
        (options.say)(&note);
    }
    let removed = probes.remove(target).await;
    let mut outcome = result?;
    outcome.notes.extend(storage.notes());
    // A failed cleanup does not invalidate the measurements.
    outcome.notes.extend(
        removed
            .err()
            .map(|error| format!("the probe stream may still exist; delete it manually: {error}")),
    );
    Ok(outcome)
}

/// [`Runtime::block_on`], with the event loop compiled at this crate's optimisation level.
pub fn block_on<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    #[inline(never)]
    fn drive(runtime: &Runtime, future: LocalBoxFuture<'_, ()>) {
        runtime.block_on(future);
    }
    let mut output = None;
    drive(runtime, Box::pin(async { output = Some(future.await) }));
    output.expect("the future has completed")
}

/// The parts of a run that are set up before its load.
struct Prepared<'a, 'b> {
    generator: Generator,
    cluster: Option<Cluster<'a>>,
    storage: &'a StorageWatch<'a>,
    sharding: &'b Sharding,
    probes: &'b mut Probes,
}

/// Publishes with consumers, probes and faults running concurrently, then reads the stream back.
async fn run_load(
    scenario: &Spec,
    prepared: Prepared<'_, '_>,
    verifier: &Verifier<'_>,
    observers: &mut [&mut dyn Observer],
    shards: &mut ShardResult,
    options: &RunOptions<'_>,
    interrupts: &mut Interrupts,
) -> Result<LiveOutcome, LiveError> {
    let Prepared {
        mut generator,
        cluster,
        storage,
        sharding,
        probes,
    } = prepared;
    let config = &scenario.config;
    let target = verifier.target;
    let consumed_log = ConsumedLog::new(verifier)
        .filter(|_| options.read_back)
        .map(Arc::new);
    let preparing = async {
        let unreadable = if options.read_back && options.own_servers.is_none() {
            verifier
                .missing_permission()
                .await
                .inspect(|why| (options.say)(why))
        } else {
            None
        };
        (
            unreadable,
            ConsumerLoad::connect(
                scenario,
                target,
                verifier.temporary,
                verifier.content.clone(),
                consumed_log.clone(),
            )
            .await,
        )
    };
    let (mut unread, consumers) = tokio::select! {
        biased;
        signal = interrupts.next() => return Ok(interrupted_outcome(target, signal)),
        (unreadable, consumers) = preparing => (unreadable, consumers?),
    };
    let monitored_stream = tokio::select! {
        biased;
        signal = interrupts.next() => return Ok(interrupted_outcome(target, signal)),
        identity = StreamIdentity::of(target) => identity?,
    };
    let mut observers: Vec<&mut dyn Observer> = observers
        .iter_mut()
        .map(|observer| &mut **observer as _)
        .collect();
    let (clock, relay) = generator.start().await;
    let feed = generator.feed();
    let server_cpu = || {
        options
            .own_servers
            .map_or_else(Vec::new, LocalServers::cpu_ns)
    };
    let cpu_before = server_cpu();
    let world = LiveWorld::new(config, &mut observers)
        .on_clock(clock)
        .relaying(relay)
        .with_status_callback(options.say);
    let chaos = cluster
        .as_ref()
        .map(|cluster| Chaos::new(&scenario.config, cluster, &world));
    let is_storage_low = Cell::new(false);
    let lost = async {
        tokio::select! {
            biased;
            lost = lost(target, options, chaos.as_ref(), sharding.is_soak) => lost,
            low = storage.during_load() => {
                is_storage_low.set(true);
                low
            }
        }
    };
    let live = config.live.clone().unwrap_or_default();
    let monitor = Monitor::start(
        monitored(&live, options.own_servers),
        monitored_stream,
        Duration::from_nanos(live.monitor_every.0.as_nanos()),
        world.clock(),
    );
    consumers.start(world.clock());
    let publishing = async {
        let published = generator.run(scenario, &world, lost, interrupts).await;
        consumers.drain();
        published
    };
    let probe_timeout = |published: &Published| {
        if published.aborted {
            Some(Duration::ZERO)
        } else {
            (!published.is_complete()).then_some(PROBE_GRACE)
        }
    };
    // Local servers are removed with all their data.
    let is_guarded = options.own_servers.is_none();
    let schedule = if !sharding.is_soak {
        Schedule::Afterwards
    } else if options.read_back && unread.is_none() {
        Schedule::Throughout
    } else {
        Schedule::Never
    };
    let shorts = verifier.untagged_publishers();
    let rules = verifier.loss_rules(&shorts);
    let follower = Follower::new(
        verifier,
        &shorts,
        &rules,
        schedule,
        world.clock(),
        options.seed,
        consumed_log,
    );
    // Hands the follower the batches that it does not have yet.
    let hand_over = || {
        let update = feed.as_ref().map(Feed::take).unwrap_or_default();
        follower.add(update.batches);
        follower.add_rest(world.replace_history(History::default()));
    };
    let guard_quickly = async |probed| {
        let guarding = follower.check_ownership(probed, None);
        if is_guarded {
            let _ = tokio::time::timeout(SHORT_CLEANUP, guarding).await;
        }
    };
    let dispatcher = Dispatcher {
        world: &world,
        feed: feed.clone(),
        follower: sharding.is_soak.then_some(&follower),
        monitor: monitor.as_ref(),
        watcher: sharding.watcher.as_ref(),
    };
    let interim = || sharding.is_soak.then(|| dispatcher.interim(world.now()));
    let (mut published, probed) = tokio::select! {
        biased;
        published = probes.run_during(&world, publishing, probe_timeout) => published,
        Err(error) = inject_faults(chaos.as_ref()) => {
            *shards = generator.collect(&world, true).await;
            shards.interim = interim();
            hand_over();
            guard_quickly(config.probes.is_empty().then_some(0)).await;
            return Err(error);
        }
        never = dispatcher.run() => match never {},
        never = follower.sample_growth() => match never {},
        never = follower.relieve_consumed_log() => match never {},
    };
    let finished_at = world.now();
    let (cpu_after, interim) = (server_cpu(), interim());
    let monitoring = monitor
        .filter(|_| published.lost.is_none())
        .map_or_else(MonitorReport::default, Monitor::finish);
    *shards = generator.collect(&world, published.aborted).await;
    shards.interim = interim;
    // A restarted process counts from zero again.
    if !config
        .faults
        .iter()
        .any(|fault| fault.action.ends_servers())
    {
        let spent = cpu_after.iter().zip(cpu_before);
        shards.server_cpu_ns = spent
            .map(|(after, before)| after.saturating_sub(before))
            .collect();
    }
    if let Some(lost) = published.lost {
        // The servers still respond, so the streams can be checked for other clients' messages.
        if is_storage_low.get() {
            hand_over();
            let stopped = storage.confirm_stop(lost).await;
            guard_quickly(probed).await;
            return Err(stopped);
        }
        return Err(lost);
    }
    let losses = world.history().lost_connections() + shards.lost_connections;
    shards.amend(&mut published);
    let mut ended = published.ended;
    let published_until = finished_at.max(shards.end);
    let stats = shards
        .generator
        .take()
        .unwrap_or_else(|| world.generator(published.spent));
    hand_over();
    let emit = |event| world.tell(world.now_roughly(), event);
    if shards.has_lost_shards
        && config
            .publishers
            .iter()
            .any(|group| only_counted(group).is_some())
    {
        unread.get_or_insert_with(|| "loss is not verified, because short messages of the lost publishers cannot be excluded".to_owned());
    }
    let mut found = None;
    let is_interrupted = matches!(ended, Ended::Signal(_));
    let settling = async {
        // Consumers must not drain their backlog on a faster network than the load had.
        let only_slows = |fault: &Fault| fault.delay.is_some() || fault.bandwidth.is_some();
        if !is_interrupted && config.faults.iter().all(only_slows) {
            consumers.drained().await;
        }
        if let Some(chaos) = &chaos {
            heal(chaos, target).await?;
        }
        if !is_interrupted {
            consumers.drained().await;
        }
        consumers.stop();
        if options.read_back && unread.is_none() {
            tokio::select! {
                biased;
                result = follower.finish(probed, &emit) => match result {
                    Ok(result) => found = Some(result),
                    // The measurements are still valid, and an interrupted run is already partial.
                    Err(error) if is_interrupted || matches!(error, LiveError::Permission(_)) => {
                        unread = Some(format!("the stream was not read back: {error}"));
                        if !matches!(error, LiveError::Permission(_)) {
                            // Do not make the user wait for an unresponsive server again.
                            guard_quickly(probed).await;
                            return Ok(());
                        }
                    }
                    Err(error) => return Err(error),
                },
                gone = options.all_servers_exited() => return Err(gone),
                lost = target.connection().lost() => return Err(lost),
            }
        }
        if found.is_none() && is_guarded {
            follower.check_ownership(probed, Some(options.say)).await;
        }
        Ok(())
    };
    let settled = tokio::select! {
        biased;
        signal = interrupts.next(), if !published.aborted => {
            ended = Ended::Signal(signal);
            None
        }
        settled = settling, if !published.aborted => Some(settled),
        low = storage.after_load(), if !published.aborted => Some(Err(low)),
        else => None,
    };
    let consumed = consumers.finish().await;
    if settled != Some(Ok(())) {
        guard_quickly(probed).await;
    }
    settled.transpose()?;
    let mut notes = chaos.map_or_else(Vec::new, Chaos::into_notes);
    notes.extend(monitoring.notes);
    notes.extend(target.connector().server_errors());
    notes.append(&mut shards.server_errors);
    if losses > 0 {
        notes.push(lost_connections(losses));
    }
    if published.used_fallback {
        notes.push(FALLBACK_NOTE.to_owned());
    }
    notes.extend(config.publishers.iter().filter_map(only_counted));
    notes.extend(
        target
            .streams()
            .iter()
            .find(|stream| !stream.created)
            .map(existing::describe),
    );
    notes.extend(consumed.notes);
    notes.extend(unread);
    let (read_back, warnings) = found.map(|it| (it.read_back, it.warnings)).unzip();
    shards.warnings = warnings.unwrap_or_default();
    Ok(LiveOutcome {
        ended,
        failures: published.failures,
        published_until,
        generator: Some(stats),
        monitored: monitoring.series,
        read_back,
        consumers: consumed.groups,
        notes,
        ..interrupted_outcome(target, 0)
    })
}

/// The servers to monitor: the local ones, or those listed in the scenario.
fn monitored(live: &LiveSettings, own: Option<&LocalServers>) -> Vec<Monitored> {
    match own {
        Some(own) => own.monitored().collect(),
        None => {
            let named = live.monitor.iter().map(|url| Monitored {
                name: None,
                url: url.clone(),
            });
            named.collect()
        }
    }
}

/// Sets up leader tracking, which runs with replicas or faults need.
async fn cluster<'a>(
    scenario: &Spec,
    target: &Target,
    options: &RunOptions<'a>,
) -> Result<Option<Cluster<'a>>, LiveError> {
    let config = &scenario.config;
    let is_replicated = target
        .streams()
        .first()
        .is_some_and(|stream| stream.limit("num_replicas") > Some(1));
    if !is_replicated && config.faults.is_empty() {
        return Ok(None);
    }
    Cluster::connect(target, options.own_servers)
        .await
        .map(Some)
}

/// Completes when no server is reachable and no injected fault explains it.
async fn lost(
    target: &Target,
    options: &RunOptions<'_>,
    chaos: Option<&Chaos<'_, '_>>,
    is_soak: bool,
) -> LiveError {
    let timeout = if is_soak {
        SOAK_NO_SERVER_TIMEOUT
    } else {
        NO_SERVER_TIMEOUT
    };
    let expected = || chaos.is_some_and(Chaos::has_server_down);
    tokio::select! {
        biased;
        gone = options.all_servers_exited() => gone,
        lost = target.connection().wait_until_lost(timeout, expected) => lost,
    }
}

/// Clears all faults after publishing and waits for the control connection to recover.
async fn heal(chaos: &Chaos<'_, '_>, target: &Target) -> Result<(), LiveError> {
    chaos.heal().await?;
    target.connection().wait_until_up(NO_SERVER_TIMEOUT).await;
    Ok(())
}

/// Injects the faults. Completes only if an injection fails.
async fn inject_faults(
    chaos: Option<&Chaos<'_, '_>>,
) -> Result<std::convert::Infallible, LiveError> {
    match chaos {
        Some(chaos) => chaos.run().await,
        None => std::future::pending().await,
    }
}

fn lost_connections(losses: u64) -> String {
    match losses {
        1 => {
            "a publisher connection was lost once; messages in flight may have been lost".to_owned()
        }
        _ => format!(
            "publisher connections were lost {losses} times; messages in flight may have been \
             lost"
        ),
    }
}

/// Returns a note if read-back cannot identify the group's messages individually.
fn only_counted(group: &Publishers) -> Option<String> {
    let smallest = group.payload.smallest();
    (smallest < IDENTIFIED).then(|| {
        format!(
            "{}: payloads may be as small as {smallest}, but identifying a message takes \
             {IDENTIFIED}; these messages are only counted by subject during read-back and \
             compared with the number acknowledged",
            group.name
        )
    })
}

fn interrupted_outcome(target: &Target, signal: u8) -> LiveOutcome {
    LiveOutcome {
        ended: Ended::Signal(signal),
        server_version: target.connection().version.clone(),
        servers: target.connector().shown().to_owned(),
        published_until: Time::ZERO,
        generator: None,
        monitored: Vec::new(),
        consumers: Vec::new(),
        notes: Vec::new(),
        failures: Vec::new(),
        read_back: None,
    }
}

/// Checks that `scenario` can run against `target`, before anything is published.
///
/// # Errors
/// Fails if messages are too large for the server, or if the run could remove existing messages without
/// `allow_destructive`.
pub fn check_target(scenario: &Spec, target: &Target) -> Result<(), LiveError> {
    scenario
        .config
        .check_header_variables()
        .map_err(|message| LiveError::Scenario {
            file: scenario.file.clone(),
            message,
        })?;
    check_payloads(scenario, target)?;
    existing::check_subjects(scenario, target)?;
    check_non_destructive(scenario, target)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_core::units::Bytes;
    use tidegate_scenario::{PayloadSize, SizeRange};

    #[test]
    fn names_groups_with_unidentifiable_payloads() {
        let from = |min: u64| {
            only_counted(&Publishers {
                name: "short".to_owned(),
                payload: PayloadSize::Range(SizeRange {
                    min: Bytes(min),
                    max: Bytes(100),
                }),
                ..Publishers::default()
            })
        };
        assert_eq!(from(16), None);
        let note = from(15).unwrap();
        assert!(
            note.starts_with("short: payloads may be as small as 15B")
                && note.contains("only counted"),
            "{note}"
        );
    }
}
