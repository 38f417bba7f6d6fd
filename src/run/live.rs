//! A run against real servers: create the streams, publish, verify, and delete the streams.

use std::cell::RefCell;

use tokio::sync::mpsc;

use super::cluster::Watcher;
use super::notes::notes;
use super::program::{self, ShellCommand};
use super::record::{add_read_back, record};
use super::stopwatch::Stopwatch;
use super::{Cluster, Error, RunOptions, check_live_program, saturation};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_core::units::Bytes;
use tidegate_driver::watch::{Observations, Observers, floor_recorder};
use tidegate_live::shard::{ShardResult, Sharding, SharedObserver};
use tidegate_live::soak::{Bounding, Interim};
use tidegate_live::{
    self as live, Ceilings, Connector, Deployment, Ended, ExternalLoad, Interrupts, LiveError,
    LiveOutcome, LocalServers, ReadBack, Target as Streams, TargetStream, check_target,
};
use tidegate_model::event::{Event, Observer};
use tidegate_observe::measure::{FloorRecorder, ThroughputFloor};
use tidegate_report::text::{byte_size, duration};
use tidegate_report::{RunRecord, RunReport, RunResult, Soak, Warning, World};
use tidegate_scenario::Spec;

const SHARED_CORES: &str = "cluster.cores was not applied: this machine cannot give each node its own cores, so the \
    servers and publishers shared all of them";
const BOUNDED_STUDY: &str = "storage is scarce, so the streams of short closed-loop runs keep at most a third of what is \
    free; discarding older messages may lower their throughput";

pub(super) fn run(
    scenario: &Spec,
    cluster: &mut Cluster,
    options: RunOptions<'_>,
) -> Result<RunReport, Error> {
    let notes = match options.command {
        Some(_) => check_live_program(scenario, cluster.kind(), options.strict)?,
        None => scenario.check_live(cluster.kind(), options.strict)?,
    };
    for note in notes {
        (options.log)(&format!("{}: {note}", scenario.file));
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| {
            Error::environment(&format!("cannot start the async runtime: {error}"), None)
        })?;
    let servers_option = cluster.servers.option();
    let deployment = cluster.servers.deployment(scenario);
    let differences = scenario.differences_from_simulator(cluster.kind());
    let shares_cores = scenario.config.cluster.is_some()
        && deployment.as_ref().is_some_and(|it| !it.has_own_cores());
    let (connector, local) = cluster.servers.prepare(scenario, &options)?;
    let _pinned = deployment.as_ref().map(Deployment::pin_generator);
    let mut run = LiveRun {
        scenario,
        local,
        servers_option,
        ceilings: &mut cluster.ceilings,
        sharding: cluster.sharding.clone(),
        watcher: cluster.watcher.take(),
        stream_limit: None,
        interrupts: options.cancel.subscribe()?,
        options,
        result: None,
    };
    let finished = tidegate_live::block_on(&runtime, run.execute(connector));
    // A pending name lookup must not delay the result.
    runtime.shutdown_background();
    // If a local server died, that is the cause of whatever failed.
    let cause = |error| {
        local
            .and_then(LocalServers::death)
            .map_or(error, Error::from)
    };
    let (
        finished,
        LiveRun {
            mut result,
            options,
            interrupts,
            ..
        },
    ) = (finished.map_err(cause), run);
    drop(interrupts);
    if finished.is_err() || options.cancel.is_cancelled() {
        cluster.servers.invalidate();
    }
    if let Some(result) = &mut result {
        result.notes.extend(differences);
        if shares_cores {
            result.notes.push(SHARED_CORES.to_owned());
        }
    }
    match (finished, result) {
        (Ok(()), result) => result.ok_or(Error::Cancelled),
        (Err(error), None) => Err(error),
        (Err(error), result) => Err(Error::environment(&error, result)),
    }
}

struct LiveRun<'a, 'o> {
    scenario: &'a Spec,
    local: Option<&'a LocalServers>,
    servers_option: String,
    ceilings: &'a mut Ceilings,
    sharding: Sharding,
    watcher: Option<Watcher>,
    /// The size to which a soak test or a study limited its streams.
    stream_limit: Option<Bytes>,
    interrupts: Interrupts,
    options: RunOptions<'o>,
    /// What was measured. It is kept even if a later step fails.
    result: Option<RunReport>,
}

impl<'a> LiveRun<'a, '_> {
    async fn execute(&mut self, connector: Connector) -> Result<(), Error> {
        let mut config = self.scenario.config.streams_of_run();
        if self.local.is_some() {
            for stream in &mut config {
                stream.placement = None;
            }
        }
        let is_shared = self.local.is_none();
        let bounding = if self.sharding.is_soak {
            Some(Bounding::new(&self.scenario.config, is_shared))
        } else if self.options.repeated && is_shared {
            Some(Bounding::of_study(&self.scenario.config))
        } else {
            None
        };
        let required = Some(self.scenario.required_stream_settings());
        let study = self.options.repeated.then_some(self.scenario);
        let prepared = Streams::prepare_for(
            connector,
            &config,
            required,
            study,
            bounding,
            &mut self.interrupts,
        );
        let streams = prepared.await?.map_err(|_| Error::Cancelled)?;
        if let Err(refused) = self.admit(&streams) {
            streams.remove().await?;
            return Err(refused);
        }
        self.stream_limit = streams.soak_limit();
        if self.sharding.is_soak {
            (self.options.log)(&format!("soak test: {}", describe_bounds(&streams)));
        } else if self.stream_limit.is_some() && streams.created() {
            (self.options.log)(BOUNDED_STUDY);
        }
        let measured = match self.options.command.clone().zip(self.local) {
            Some((command, local)) => self.measure_program(&command, local, &streams).await,
            None => self.measure(&streams).await,
        };
        let cancelled = self.options.cancel.is_cancelled();
        let aborted = cancelled || measured.is_err();
        // Streams that never received a message would only hold on to their reservations.
        let is_refused =
            matches!(measured, Err(LiveError::Scenario { .. })) && self.result.is_none();
        if (self.options.keep_streams && !is_refused)
            || streams.keep_reason().is_some()
            || (aborted && self.local.is_some())
        {
            return Ok(measured?);
        }
        let removed = if cancelled {
            streams.remove_soon(&mut self.interrupts).await
        } else {
            streams.remove().await
        };
        match removed {
            Err(remains) if aborted => (self.options.log)(&remains.to_string()),
            removed => removed?,
        }
        Ok(measured?)
    }

    /// The guard for existing streams.
    fn admit(&self, streams: &Streams) -> Result<(), Error> {
        check_target(self.scenario, streams)?;
        let mut existing = streams.streams().iter().filter(|stream| !stream.created);
        let Some(first) = existing.next() else {
            return Ok(());
        };
        let exists = match existing.count() {
            0 => format!("stream {} already exists", first.name),
            more => format!("stream {} and {more} more already exist", first.name),
        };
        let remedy = first.deletion_advice() + "choose";
        if self.options.strict {
            return Err(Error::Refused(format!(
                "{exists}, and --strict requires new streams; {remedy} another name with \
                 --set stream.name=NAME"
            )));
        }
        let live = self.scenario.config.live.as_ref();
        if self.options.repeated && !live.is_some_and(|live| live.allow_destructive) {
            return Err(Error::Refused(format!(
                "{exists}, and would keep the messages of every run; {remedy} another name with \
                 --set stream.name=NAME, or accept that with --set live.allow_destructive=true"
            )));
        }
        (self.options.log)(&format!(
            "{exists}; existing streams are used and not deleted"
        ));
        Ok(())
    }

    async fn measure(&mut self, streams: &Streams) -> Result<(), LiveError> {
        let stopwatch = Stopwatch::start();
        let mut meter = self.options.meter.take();
        self.sharding.meter.clone_from(&meter);
        let extra = self
            .options
            .observer
            .take()
            .map(|observer| observer as &mut dyn Observer)
            .or_else(|| meter.as_mut().map(|meter| meter as _));
        let observers = RefCell::new(Observers::of(&self.scenario.config, false, extra));
        let floor = floor_recorder(&self.scenario.config).map(RefCell::new);
        let mut last_event = LastEvent::default();
        let options = live::RunOptions {
            seed: self.options.seed_of(self.scenario),
            read_back: self.options.verify,
            own_servers: self.local,
            say: self.options.log,
        };
        let mut shared = (
            SharedObserver(&observers),
            floor.as_ref().map(SharedObserver),
        );
        let mut all: Vec<&mut dyn Observer> = vec![&mut shared.0, &mut last_event];
        all.extend(shared.1.as_mut().map(|floor| floor as &mut dyn Observer));
        let mut shards = ShardResult::default();
        let (sender, mut interims) = mpsc::unbounded_channel();
        self.sharding.watcher = self.watcher.is_some().then_some(sender);
        let reporter = self.reporter();
        let mut running = live::run_sharded(
            self.scenario,
            streams,
            &mut all,
            &options,
            &mut self.interrupts,
            &self.sharding,
            &mut shards,
        );
        let outcome = loop {
            tokio::select! {
                biased;
                outcome = &mut running => break outcome,
                Some(interim) = interims.recv() => if let Some(watcher) = &self.watcher {
                    watcher(reporter.interim(interim, &observers.borrow(), floor.as_ref()));
                },
            }
        };
        drop(running);
        let observers = observers.into_inner();
        let has_started = last_event.has_batch || shards.observations.is_some();
        let (so_far, warnings_so_far, servers) = match shards.interim {
            Some(interim) => (interim.read_back, interim.warnings, interim.servers),
            None => (None, Vec::new(), Vec::new()),
        };
        let (read_back, unverified) = match &outcome {
            Ok(outcome) if outcome.read_back.is_some() || !outcome.is_partial() => {
                (outcome.read_back.as_ref(), &shards.warnings)
            }
            _ => (so_far.as_ref(), &warnings_so_far),
        };
        let finish = |end| {
            let mut observed = observers.finish_with(shards.observations, end);
            if let Some(found) = read_back {
                add_read_back(found, end, &mut observed);
            }
            observed
        };
        let mut record = match (&outcome, has_started.then(|| last_event.at.max(shards.end))) {
            (
                Err(_)
                | Ok(LiveOutcome {
                    ended: Ended::Signal(_),
                    ..
                }),
                None,
            ) => return outcome.map(drop),
            (Ok(outcome), _) => self.completed(outcome, finish(outcome.published_until), streams),
            (Err(error), Some(end)) => {
                // Only the first line: a server log may follow.
                let note = format!(
                    "aborted: {}",
                    error.to_string().lines().next().unwrap_or_default()
                );
                let notes = std::iter::once(note).chain(streams.keep_reason().map(str::to_owned));
                RunRecord {
                    partial: true,
                    servers,
                    ..reporter.record(
                        finish(end),
                        notes.chain(streams.connector().server_errors()).collect(),
                    )
                }
            }
        };
        record.partial |= !shards.problems.is_empty();
        record.notes.extend_from_slice(&shards.problems);
        record.cost = stopwatch.stop(record.summary.totals.published, record.summary.duration_ns);
        if let Ok(LiveOutcome {
            generator: Some(stats),
            ..
        }) = &outcome
        {
            let (ceilings, interrupts) = (&mut *self.ceilings, &mut self.interrupts);
            saturation::check(
                &mut record,
                stats.clone(),
                self.scenario,
                &self.options,
                ceilings,
                interrupts,
            )
            .await;
        }
        let consumers = outcome.as_ref().map(|outcome| outcome.consumers.clone());
        let result = RunResult::with_consumers(record, consumers.unwrap_or_default());
        let result = self
            .result
            .insert(RunReport::of(result, &self.scenario.config));
        result.note_unverified(unverified);
        reporter.add_details(result, shards.floor, floor.as_ref(), read_back);
        if reporter.is_soak && result.partial {
            reporter.check_slo_so_far(result);
        }
        let generator = result.generator.as_ref().map(|stats| stats.cpu_ns);
        let processes = shards.server_cpu_ns.iter().copied().chain(generator);
        result.details.process_cpu.0 = processes
            .filter(|_| generator.is_some())
            .map(Time::from_nanos)
            .collect();
        result.note_lost_generators(&shards.problems);
        outcome?;
        match shards.problems.into_iter().next() {
            Some(reason) if !self.options.cancel.is_cancelled() => Err(LiveError::System {
                what: "the result is partial".to_owned(),
                reason,
            }),
            _ => Ok(()),
        }
    }

    /// Like [`Self::measure`], with a process of `command` in place of each publisher.
    async fn measure_program(
        &mut self,
        command: &ShellCommand,
        local: &LocalServers,
        streams: &Streams,
    ) -> Result<(), LiveError> {
        let (scenario, stopwatch) = (self.scenario, Stopwatch::start());
        let servers = ExternalLoad::prepare(&scenario.config, streams, local).await?;
        let (seed, log) = (self.options.seed_of(scenario), self.options.log);
        let running =
            program::live::run(command, scenario, seed, &servers, &mut self.interrupts, log);
        let Some(outcome) = running.await? else {
            return Ok(());
        };
        let mut notes = outcome.notes;
        notes.extend(local.losses());
        notes.push(program::ignored_keys(&scenario.config));
        let mut record = RunRecord {
            partial: outcome.is_partial,
            unfinished: outcome.is_unfinished,
            ..self.reporter().record(outcome.observed, notes)
        };
        record.cost = stopwatch.stop(record.summary.totals.published, record.summary.duration_ns);
        let mut result = RunReport::of(RunResult::new(record), &scenario.config);
        if let Some(doubt) = outcome.retry_doubt {
            result.warn(Warning::RETRIES_NOT_JUDGED, doubt);
        }
        if !outcome.is_verified && !outcome.is_partial {
            let why = "a stream has removed messages, so the read-back cannot tell what the command stored; \
                       remove the stream's limits";
            result.note_unverified(&[Warning::new(Warning::NOT_VERIFIED, why)]);
        }
        self.result = Some(result);
        Ok(())
    }

    fn completed(
        &self,
        outcome: &LiveOutcome,
        observed: Observations,
        streams: &Streams,
    ) -> RunRecord {
        let mut notes = notes(outcome);
        let connections = self.scenario.config.connections();
        if let Some(threads) = self.sharding.threads
            && u64::from(threads.get()) > connections
        {
            notes.push(format!("used {connections} of {threads} requested threads, because each needs a publisher connection of its own"));
        }
        notes.extend(self.local.into_iter().flat_map(LocalServers::losses));
        notes.extend(streams.keep_reason().map(str::to_owned));
        let is_unverified =
            self.options.verify && outcome.read_back.is_none() && !outcome.is_partial();
        let objection = (is_unverified && self.options.strict)
            .then(|| "--strict requires the read-back, unless --no-verify is given".to_owned());
        RunRecord {
            partial: matches!(outcome.ended, Ended::Signal(_)),
            unfinished: outcome.ended == Ended::TimeLimit,
            servers: outcome.monitored.clone(),
            objections: objection.into_iter().collect(),
            ..self.reporter().record(observed, notes)
        }
    }

    fn reporter(&self) -> Reporter<'a> {
        Reporter {
            scenario: self.scenario,
            seed: self.options.seed_of(self.scenario),
            replay: self.options.replay.clone(),
            servers_option: self.servers_option.clone(),
            is_soak: self.sharding.is_soak,
            stream_limit: self.stream_limit,
        }
    }
}

/// Says what limits the size of a soak test's streams.
fn describe_bounds(streams: &Streams) -> String {
    match streams.soak_limit().map(|limit| byte_size(limit.0)) {
        Some(limit) if streams.created() => format!("each stream keeps its last {limit}"),
        Some(limit) => {
            format!("each new stream keeps its last {limit}; existing streams are not changed")
        }
        None if streams.streams().iter().all(TargetStream::has_limits) => {
            "the stream's own limits apply".to_owned()
        }
        None => "no limit is set on the stream's size".to_owned(),
    }
}

/// Builds the parts that a run's interim and final results have in common.
struct Reporter<'a> {
    scenario: &'a Spec,
    seed: Seed,
    replay: Option<String>,
    servers_option: String,
    is_soak: bool,
    stream_limit: Option<Bytes>,
}

impl Reporter<'_> {
    fn record(&self, observed: Observations, notes: Vec<String>) -> RunRecord {
        let record = record(World::Live, self.scenario, self.seed, observed, notes);
        let replay = self.replay.clone();
        RunRecord {
            replay: replay.unwrap_or_else(|| format!("{} {}", record.replay, self.servers_option)),
            ..record
        }
    }

    fn interim(
        &self,
        interim: Interim,
        observers: &Observers<'_>,
        floor: Option<&RefCell<FloorRecorder>>,
    ) -> RunReport {
        let mut observed = observers.interim(interim.observations, interim.at);
        if let Some(found) = &interim.read_back {
            add_read_back(found, interim.at, &mut observed);
        }
        let note = format!(
            "checkpoint after {}: messages in flight count as unacknowledged, and the latest batches have not been compared with their acks",
            duration(interim.at.as_nanos())
        );
        let record = RunRecord {
            partial: true,
            servers: interim.servers,
            ..self.record(observed, vec![note])
        };
        let mut result = RunReport::of(RunResult::new(record), &self.scenario.config);
        result.note_unverified(&interim.warnings);
        if interim.has_lost_shards {
            let reason =
                "a worker was lost; its publishers are missing from the totals and latencies";
            result.note_lost_generators(&[reason.to_owned()]);
        }
        self.check_slo_so_far(&mut result);
        self.add_details(
            &mut result,
            interim.floor,
            floor,
            interim.read_back.as_ref(),
        );
        result
    }

    /// Checks a partial result against the objectives, without failing it.
    fn check_slo_so_far(&self, result: &mut RunReport) {
        if let Some(Ok(slo)) = self.scenario.config.expect.slo.as_deref().map(str::parse) {
            result.slo = result.check_slo(&slo);
        }
    }

    /// The publishers ran either in shards or under the run's own observers.
    fn add_details(
        &self,
        result: &mut RunReport,
        floor_of_shards: Option<ThroughputFloor>,
        own_floor: Option<&RefCell<FloorRecorder>>,
        read_back: Option<&ReadBack>,
    ) {
        let end = Time::from_nanos(result.duration_ns);
        result
            .set_throughput_floor(floor_of_shards.or_else(|| Some(own_floor?.borrow().until(end))));
        if self.is_soak {
            // The stream is verified up to a later time than a checkpoint's totals, or than a lost worker's.
            let published = result.totals.published;
            let kept = published.saturating_sub(result.totals.lost.unwrap_or(0));
            result.totals.stored = result.totals.stored.map(|stored| stored.min(kept));
            let verified = read_back.map_or(0, |found| {
                (found.stored + found.lost).saturating_sub(found.evicted + found.only_counted)
            });
            let limit = self.stream_limit.map(|limit| limit.0);
            result.details.soak = Some(Soak::new(result, verified, limit));
        }
    }
}

/// The timestamp of the latest event: the end of a run that is aborted.
#[derive(Default)]
struct LastEvent {
    at: Time,
    has_batch: bool,
}

impl Observer for LastEvent {
    fn see(&mut self, at: Time, event: &Event) {
        self.see_all(&[(at, *event)]);
    }

    /// Avoids visiting every event, because this crate is not optimised.
    fn see_all(&mut self, events: &[(Time, Event)]) {
        self.at = events.last().map_or(self.at, |(at, _)| *at);
        self.has_batch = self.has_batch
            || events
                .iter()
                .any(|(_, event)| matches!(event, Event::BatchStarted { .. }));
    }
}
