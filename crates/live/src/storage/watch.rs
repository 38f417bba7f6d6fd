//! Checks a load against the free storage before it starts, and watches that storage while it runs.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt as _, stream};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::copies::{self, Route};
use super::demand::Demand;
use super::gauge::{Delays, Gauge, Share};
use super::pool::{Footprint, Pool, Scope};
use super::source::{Source, Survey, request, stream_infos};
use super::{monitors, size};
use crate::error::{LiveError, clean};
use crate::streams::target::Target;
use crate::streams::temporary::CONCURRENT_CALLS;
use tidegate_scenario::{Config, Spec};

/// The part of the storage that is free at the start and that a run leaves to others. It is larger if the test
/// messages stay afterwards.
const RESERVE: f64 = 0.1;
const LASTING_RESERVE: f64 = 0.5;
/// Polling intervals. Each API request causes an audit advisory, so the short one is used only if the run might have
/// to stop within `NEAR_SECONDS`.
const FAR_INTERVAL: Duration = Duration::from_millis(500);
const NEAR_INTERVAL: Duration = Duration::from_millis(25);
const NEAR_SECONDS: f64 = 3.0;
/// Listing all streams is expensive, so it is repeated at most this often, and only near a limit.
const LIST_INTERVAL_SECONDS: f64 = 2.0;
/// Time for the next reading and for stopping the publishers, on a busy machine.
const REACTION_SECONDS: f64 = 0.25;
/// What the way through the control server adds to that.
const WORKER_REACTION_SECONDS: f64 = 0.25;
/// In a cluster, a server shares its usage at most every 250 ms while it writes (`minUsageUpdateWindow`), and its
/// last write within 1.5 s (`usageTick`).
const USAGE_UPDATE_SECONDS: f64 = 0.25;
const USAGE_TICK_SECONDS: f64 = 1.5;
/// A longer time without a reading is reported.
const NOTABLE_GAP_SECONDS: f64 = 5.0;

/// How long the reading after a stop may take. It delays the deletion of the run's streams.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);

const STOPPED_IN_TIME: &str = "stopped before storage ran out";
const STOPPED_LATE: &str =
    "stopped, but storage may have run out and failed other applications' publishes";
const REMEDY: &str =
    "publish less or more slowly, or bound the stream with a smaller stream.max_bytes";

/// Guards the storage of one run. Without sources, it never stops the run.
pub(crate) struct StorageWatch<'a> {
    target: &'a Target,
    /// The run's streams, followed by the `copies`.
    streams: RefCell<Vec<Footprint>>,
    /// What each held before the load.
    initial: Vec<f64>,
    /// For each stream that sources from or mirrors the run's, the ways in which messages reach it.
    copies: Vec<Vec<Route>>,
    demands: Vec<Demand>,
    sources: Vec<Watched<'a>>,
    notes: Vec<String>,
    has_load_ended: Cell<bool>,
    started: Cell<Instant>,
    longest_gap: Cell<f64>,
    /// Why the run was stopped, if the reading that caused it still left room for a publish.
    timely_stop: Cell<Option<String>>,
}

struct Watched<'a> {
    source: Source<'a>,
    gauges: RefCell<Vec<Gauge>>,
    listed_at: Cell<f64>,
}

impl<'a> StorageWatch<'a> {
    /// A watch for servers that nobody else uses.
    pub(crate) fn idle(target: &'a Target) -> Self {
        Self {
            target,
            streams: RefCell::default(),
            initial: Vec::new(),
            copies: Vec::new(),
            demands: Vec::new(),
            sources: Vec::new(),
            notes: Vec::new(),
            has_load_ended: Cell::new(false),
            started: Cell::new(Instant::now()),
            longest_gap: Cell::new(0.0),
            timely_stop: Cell::new(None),
        }
    }

    /// Reads the limits that apply to `target`.
    ///
    /// # Errors
    /// Refuses a load that does not fit, or that could not be stopped in time.
    pub(crate) async fn prepare(
        scenario: &'a Spec,
        target: &'a Target,
        has_workers: bool,
    ) -> Result<Self, LiveError> {
        let mut watch = Self::survey(scenario, target, has_workers).await;
        let live = scenario.config.live.as_ref();
        if live.is_some_and(|live| live.allow_destructive) {
            let risk = watch
                .gauges()
                .into_iter()
                .find(|gauge| gauge.share.remaining > gauge.pool.free() - gauge.reserve);
            let mut note = "live.allow_destructive is set, so storage is not watched".to_owned();
            if let Some(Gauge { pool, .. }) = risk {
                let free = size(pool.free());
                note += &format!("; {pool} has room for {free}, and this run may fill it");
            }
            watch.notes.push(note);
            watch.sources.clear();
        }
        if watch.objection().is_some() && watch.is_clustered() {
            // The usage may still include the streams of the previous run.
            sleep(Duration::from_secs_f64(
                USAGE_TICK_SECONDS + USAGE_UPDATE_SECONDS,
            ))
            .await;
            watch = Self::survey(scenario, target, has_workers).await;
        }
        match watch.objection() {
            None => Ok(watch),
            Some(objection) => Err(LiveError::Scenario {
                file: scenario.file.clone(),
                message: format!("{objection}; {REMEDY}"),
            }),
        }
    }

    /// What is not watched, or was not for some time, and what the run's reservations mean for others.
    pub(crate) fn notes(&self) -> Vec<String> {
        let mut notes = self.notes.clone();
        let gap = self.longest_gap.get();
        if gap > NOTABLE_GAP_SECONDS {
            notes.push(format!(
                "the free storage could not be read for {gap:.0} s, and was estimated from the write rate meanwhile"
            ));
        }
        notes
    }

    /// Completes when the publishers have to stop. Pass the error to [`Self::confirm_stop`] once they have.
    pub(crate) async fn during_load(&self) -> LiveError {
        self.started.set(Instant::now());
        self.until_low().await
    }

    /// Completes when other applications need the storage that deleting the run's streams would free.
    pub(crate) async fn after_load(&self) -> LiveError {
        if self.leaves_messages() {
            return std::future::pending().await;
        }
        self.has_load_ended.set(true);
        for watched in &self.sources {
            for gauge in watched.gauges.borrow_mut().iter_mut() {
                gauge.share.remaining = 0.0;
            }
        }
        let stop = self.until_low().await;
        self.confirm_stop(stop).await
    }

    /// Says that `stop` came in time, if every limit still has room now that the publishers have stopped.
    pub(crate) async fn confirm_stop(&self, stop: LiveError) -> LiveError {
        let Some(reason) = self.timely_stop.take() else {
            return stop;
        };
        let has_room = async |watched: &Watched<'_>| {
            let response = watched.source.read().await;
            response.is_ok_and(|response| {
                let pools = watched.source.pools(&response, &self.streams.borrow());
                let gauges = self.updated(&watched.gauges.borrow(), pools, self.now());
                gauges.iter().all(|gauge| self.has_room(gauge))
            })
        };
        let readings = futures_util::future::join_all(self.sources.iter().map(has_room));
        match tokio::time::timeout(CONFIRMATION_TIMEOUT, readings).await {
            Ok(rooms) if !rooms.contains(&false) => LiveError::system(STOPPED_IN_TIME, reason),
            _ => stop,
        }
    }

    /// Whether a limit admits other applications' publishes. A full one still shows the bytes that the last did not fit in.
    fn has_room(&self, gauge: &Gauge) -> bool {
        let publish = (self.target.connection().max_payload as f64).min(gauge.reserve / 2.0);
        gauge.pool.limit - gauge.pool.used > publish
    }

    /// Adds the streams that store the load again.
    async fn add_copies(&mut self, config: &Config) {
        // Without the list, they show only in the usage.
        let listed = stream_infos(self.target.connection())
            .await
            .unwrap_or_default();
        let own: Vec<&str> = self
            .target
            .streams()
            .iter()
            .map(|it| it.name.as_str())
            .collect();
        for copy in copies::find(&own, &listed) {
            let footprint = Footprint::from_info(copy.info);
            // What a stream with `max_bytes` can still store is not counted as free anyway.
            if footprint.reserved == 0.0 {
                let demand =
                    Demand::of_copy(config, &copy.routes, &footprint, &copy.info["config"]);
                self.demands.push(demand);
                self.streams.get_mut().push(footprint);
                self.copies.push(copy.routes);
            }
        }
        self.initial = self.streams.get_mut().iter().map(|it| it.stored).collect();
    }

    /// A clause that names the copies, if there are any.
    fn counting_copies(&self) -> String {
        let streams = self.streams.borrow();
        let copies = streams.iter().skip(self.target.streams().len());
        let names: Vec<String> = copies.map(|stream| clean(&stream.name)).collect();
        if names.is_empty() {
            return String::new();
        }
        format!(
            ", counting the streams that source from or mirror its own ({})",
            names.join(", ")
        )
    }

    /// What the copies in `pool` have yet to fetch. They may do so at once, and even after the publishers have stopped.
    fn backlog_of_copies(&self, pool: &Pool) -> f64 {
        let streams = self.streams.borrow();
        let growth = |index: usize| (streams[index].stored - self.initial[index]).max(0.0);
        let backlog = |(index, routes): (usize, &Vec<Route>)| {
            let offered: f64 = routes.iter().map(|route| growth(route.origin)).sum();
            pool.copies(&streams[index]) * (offered - growth(index)).max(0.0)
        };
        (self.target.streams().len()..)
            .zip(&self.copies)
            .map(backlog)
            .sum()
    }

    async fn survey(scenario: &'a Spec, target: &'a Target, has_workers: bool) -> Self {
        let (config, mut watch) = (&scenario.config, Self::idle(target));
        for (index, stream) in target.streams().iter().enumerate() {
            let footprint = Footprint::from_info(&json!({
                "config": stream.config, "state": stream.state, "cluster": stream.cluster,
            }));
            let demand = Demand::of(config, index, &footprint, &stream.config);
            watch.demands.push(demand);
            watch.streams.get_mut().push(footprint);
        }
        watch.add_copies(config).await;
        let own = watch.streams.borrow().clone();
        let survey = Survey::take(target.connection(), monitors(config), &own).await;
        let pools = survey.pools(&own);
        watch.notes = survey.failures;
        watch.notes.extend(unwatched_servers(&pools, &own));
        watch.notes.extend(large_reservation(&pools, &own));

        let mut delays = Delays {
            reaction: REACTION_SECONDS,
            usage_lag: 0.0,
        };
        if has_workers {
            delays.reaction += WORKER_REACTION_SECONDS;
        }
        if watch.is_clustered() {
            delays.reaction += USAGE_UPDATE_SECONDS;
            delays.usage_lag = USAGE_TICK_SECONDS;
        }
        let reserve = if watch.leaves_messages() || !watch.copies.is_empty() {
            LASTING_RESERVE
        } else {
            RESERVE
        };
        for (source, response) in survey.sources {
            let gauge = |pool: Pool| {
                let (share, reserve) = (watch.share(&pool), reserve * pool.free());
                Gauge::new(pool, share, reserve, delays)
            };
            let gauges = source.pools(&response, &own).into_iter().map(gauge);
            let gauges = RefCell::new(gauges.collect());
            watch.sources.push(Watched {
                source,
                gauges,
                listed_at: Cell::new(0.0),
            });
        }
        watch
    }

    /// Why the load may not start.
    fn objection(&self) -> Option<String> {
        self.gauges().into_iter().find_map(|gauge| {
            let (pool, free) = (&gauge.pool, gauge.pool.free());
            let least = self.total(pool, |_, demand| demand.least_growth);
            let need = if least > free - gauge.reserve {
                format!("the run would store at least {}", size(least))
            } else if gauge.is_low(0.0) {
                let blind = gauge.margin(0.0) - gauge.reserve;
                format!("the run may store {} before it can be stopped", size(blind))
            } else {
                return None;
            };
            Some(format!(
                "{need}{}, but {pool} has room for {}, of which {} is left to other applications",
                self.counting_copies(),
                size(free),
                size(gauge.reserve)
            ))
        })
    }

    async fn until_low(&self) -> LiveError {
        let mut watching: FuturesUnordered<_> = self
            .sources
            .iter()
            .filter(|watched| !watched.gauges.borrow().is_empty())
            .map(|watched| self.follow(watched))
            .collect();
        match watching.next().await {
            Some(reason) => {
                if self.gauges().iter().all(|gauge| self.has_room(gauge)) {
                    self.timely_stop.set(Some(reason.clone()));
                }
                LiveError::system(STOPPED_LATE, reason)
            }
            None => std::future::pending().await,
        }
    }

    /// Polls one source until one of its limits is too close, and returns the reason.
    async fn follow(&self, watched: &Watched<'_>) -> String {
        // A reading may be late or fail. The margin then grows with the age of the last one.
        let judging = async {
            loop {
                sleep(NEAR_INTERVAL).await;
                let now = self.now();
                for gauge in watched.gauges.borrow().iter() {
                    let age = now - gauge.read_at;
                    self.longest_gap.set(self.longest_gap.get().max(age));
                    if gauge.is_low(now) {
                        return describe(gauge, now);
                    }
                }
            }
        };
        tokio::select! {
            biased;
            never = self.poll(watched) => match never {},
            reason = judging => reason,
        }
    }

    async fn poll(&self, watched: &Watched<'_>) -> Infallible {
        let is_near = |gauges: &[Gauge]| {
            let soon = self.now() + NEAR_SECONDS;
            gauges.iter().any(|gauge| gauge.is_low(soon))
        };
        loop {
            let at = self.now();
            if let Ok(response) = watched.source.read().await {
                let updated = || {
                    let pools = watched.source.pools(&response, &self.streams.borrow());
                    self.updated(&watched.gauges.borrow(), pools, at)
                };
                // Old sizes of single streams only overstate the margin, so they suffice far from a limit. But
                // they would hide the backlog of a copy.
                let is_near_limit = is_near(&updated());
                if is_near_limit || !self.copies.is_empty() {
                    self.read_own_streams().await;
                }
                if is_near_limit && at - watched.listed_at.get() > LIST_INTERVAL_SECONDS {
                    watched.listed_at.set(at);
                    let own = self.streams.borrow().clone();
                    watched.source.list_streams(&response, &own).await;
                }
                let gauges = updated();
                watched.gauges.replace(gauges);
            }
            let interval = if is_near(&watched.gauges.borrow()) {
                NEAR_INTERVAL
            } else {
                FAR_INTERVAL
            };
            sleep(interval).await;
        }
    }

    /// The gauges after a reading. One whose limit has been lifted is dropped.
    fn updated(&self, gauges: &[Gauge], pools: Vec<Pool>, at: f64) -> Vec<Gauge> {
        let update = |pool: Pool| {
            let gauge = gauges.iter().find(|it| it.pool.is_same_limit(&pool));
            let (mut gauge, share) = (gauge?.clone(), self.share(&pool));
            gauge.record(at, pool, share);
            Some(gauge)
        };
        pools.into_iter().filter_map(update).collect()
    }

    async fn read_own_streams(&self) {
        let read = async |index: usize| {
            let subject = format!("STREAM.INFO.{}", self.streams.borrow()[index].name);
            if let Ok(info) = request(self.target.connection(), &subject, &json!({})).await {
                self.streams.borrow_mut()[index] = Footprint::from_info(&info);
            }
        };
        stream::iter(0..self.demands.len())
            .for_each_concurrent(CONCURRENT_CALLS, read)
            .await;
    }

    fn share(&self, pool: &Pool) -> Share {
        let remaining = self.total(pool, |stream, demand| {
            (demand.ceiling - stream.stored).max(0.0)
        });
        Share {
            stored: self.total(pool, |stream, _| stream.stored),
            remaining: if self.has_load_ended.get() {
                0.0
            } else {
                remaining
            },
            bytes_per_second: self.total(pool, |_, demand| demand.bytes_per_second),
            in_flight: self.total(pool, |_, demand| demand.in_flight)
                + self.backlog_of_copies(pool),
        }
    }

    /// Adds up a size per replica over the copies that count against `pool`.
    fn total(&self, pool: &Pool, bytes: impl Fn(&Footprint, &Demand) -> f64) -> f64 {
        let streams = self.streams.borrow();
        streams
            .iter()
            .zip(&self.demands)
            // A size may be infinite, and must not be multiplied by zero.
            .filter(|(stream, _)| pool.copies(stream) > 0.0)
            .map(|(stream, demand)| pool.copies(stream) * bytes(stream, demand))
            .sum()
    }

    fn gauges(&self) -> Vec<Gauge> {
        self.sources
            .iter()
            .flat_map(|watched| watched.gauges.borrow().clone())
            .collect()
    }

    fn is_clustered(&self) -> bool {
        self.streams.borrow().iter().any(|it| it.is_clustered)
    }

    fn leaves_messages(&self) -> bool {
        !self.target.created() || !self.target.connector().requires_cleanup
    }

    fn now(&self) -> f64 {
        self.started.get().elapsed().as_secs_f64()
    }
}

fn describe(gauge: &Gauge, now: f64) -> String {
    format!(
        "{} had {} free {:.1} s ago and was growing by {}/s, but stopping in time takes a margin of {}; the run \
         holds {} of it; {REMEDY}",
        gauge.pool,
        size(gauge.pool.free()),
        now - gauge.read_at,
        size(gauge.growth()),
        size(gauge.margin(now)),
        size(gauge.share.stored),
    )
}

/// A note if a server that holds one of `own` is not monitored.
fn unwatched_servers(pools: &[Pool], own: &[Footprint]) -> Option<String> {
    let is_monitored = |name: &String| {
        let scope = Scope::Server(name.clone());
        pools.iter().any(|pool| pool.scope == scope)
    };
    let is_covered = |stream: &Footprint| {
        if stream.servers.is_empty() {
            let is_server = |pool: &Pool| matches!(pool.scope, Scope::Server(_));
            !stream.is_clustered && pools.iter().any(is_server)
        } else {
            stream.servers.iter().all(is_monitored)
        }
    };
    if own.iter().all(is_covered) {
        return None;
    }
    let note = if pools.iter().any(|pool| pool.scope == Scope::Standalone) {
        "the storage that other accounts use on the server is not watched; set live.monitor to its monitoring URL"
    } else {
        "the servers' own storage limits are not watched; list the monitoring URL of every server in live.monitor"
    };
    Some(note.to_owned())
}

/// A note if the streams reserve more than half of what other applications could still reserve.
fn large_reservation(pools: &[Pool], own: &[Footprint]) -> Option<String> {
    pools.iter().find_map(|pool| {
        let reserved = pool.total(own, |stream| stream.reserved);
        (2.0 * reserved > pool.unreserved()).then(|| {
            format!(
                "stream.max_bytes reserves {} of {pool}, which leaves {} for the max_bytes of new streams",
                size(reserved),
                size((pool.unreserved() - reserved).max(0.0))
            )
        })
    })
}
