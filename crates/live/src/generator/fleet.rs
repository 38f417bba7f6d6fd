//! Runs the publishers of one thread, over dedicated or shared connections.
//!
//! A single task polls every publisher, alongside the connection tasks. This adds no per-message
//! allocation, timer or channel to those of the client.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt as _, StreamExt, TryStreamExt};
use tokio::sync::Notify;

use crate::connection::connect::{Connector, PublisherConnection};
use crate::error::LiveError;
use crate::faults::triggers::SharedTriggers;
use crate::generator::alarm::Alarms;
use crate::generator::buffered::BufferedObservers;
use crate::generator::clock::{Clock, Meter};
use crate::generator::repoll::repolling;
use crate::interrupt::Interrupts;
use crate::shard::{Command, Relay, Shard};
use crate::verification::history::{BatchHistory, History, Losses};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::client::{BatchEnd, ClientContext, ConnectionDriver};
use tidegate_driver::load::{
    ClientCode, MessageMaker, MessagesOfRun, Plan, Runner, Timed, Transport, World,
    publisher_settings,
};
use tidegate_model::event::{BatchNumber, Event, Observer, PublisherId};
use tidegate_model::nats::Operation;
use tidegate_observe::measure::{
    CpuUsage, GeneratorStats, LateStarts, LatencyHistogram, latency_histogram,
};
use tidegate_scenario::{Arrival, Config, Driver};

/// Maximum concurrent connection attempts.
const CONNECTING: usize = 32;
/// Grace period for publishers to end their batches after a stop.
const GRACE: Duration = Duration::from_secs(5);
/// How often a clock reading is reused between waits, which spans about 5 µs. Reading the clock for
/// every message would take 5% of the CPU time.
const CLOCK_REUSES: u8 = 7;
/// File descriptors reserved for uses other than connections.
const OTHER_DESCRIPTORS: u64 = 256;
/// Maximum delay before observers receive an event during publishing.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);

/// Why publishing ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ended {
    /// Every publisher is done.
    Complete,
    /// The scenario's time limit was reached.
    TimeLimit,
    /// A signal, by number.
    Signal(u8),
}

/// The result of the publishing phase.
pub(crate) struct Published {
    pub(crate) ended: Ended,
    /// A second signal arrived, so skip all further waits.
    pub(crate) aborted: bool,
    pub(crate) failures: Vec<PublisherFailure>,
    /// CPU usage of the publishing thread.
    pub(crate) spent: CpuUsage,
    /// Set if publishing ended because the servers were lost, or their storage ran low.
    pub(crate) lost: Option<LiveError>,
    /// Some publishers fell back from raw connections to async-nats.
    pub(crate) used_fallback: bool,
}

impl Published {
    /// Whether publishing ran to completion.
    pub(crate) fn is_complete(&self) -> bool {
        self.ended == Ended::Complete && !self.aborted && self.lost.is_none()
    }
}

/// A publisher with a failed batch.
#[derive(Clone, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub struct PublisherFailure {
    /// The publisher's ID.
    pub publisher: PublisherId,
    /// Its group.
    pub group: String,
    /// How its last batch ended.
    pub end: BatchEnd,
}

/// The clock and observers of a live run.
pub(crate) struct LiveWorld<'o> {
    clock: Clock,
    /// The latest clock reading and its remaining uses.
    reading: Cell<(Time, u8)>,
    /// When the publishers were last polled. Connections read between polls.
    turn: Cell<Time>,
    buffered: RefCell<BufferedObservers<'o>>,
    history: RefCell<History>,
    /// Present only for open-loop load.
    late_starts: Option<RefCell<LateStarts>>,
    wake_lag: RefCell<LatencyHistogram>,
    batches: Cell<u32>,
    stopped: Cell<Option<Time>>,
    stopping: Notify,
    alarms: Alarms,
    pub(crate) triggers: SharedTriggers,
    relay: Relay,
    /// Shows the user a status message during a wait.
    on_status: fn(&str),
}

impl<'o> LiveWorld<'o> {
    /// Creates the environment for a run and starts its clock.
    pub(crate) fn new(config: &Config, observers: &'o mut [&'o mut dyn Observer]) -> Self {
        let is_open_loop = config
            .publishers
            .iter()
            .any(|group| group.arrival != Arrival::Closed);
        Self {
            clock: Clock::start(),
            reading: Cell::new((Time::ZERO, 0)),
            turn: Cell::new(Time::ZERO),
            buffered: RefCell::new(BufferedObservers::new(observers)),
            history: RefCell::default(),
            late_starts: is_open_loop.then(RefCell::default),
            wake_lag: RefCell::new(latency_histogram()),
            batches: Cell::new(0),
            stopped: Cell::new(None),
            stopping: Notify::new(),
            alarms: Alarms::default(),
            triggers: SharedTriggers::new(&config.faults),
            relay: Relay::default(),
            on_status: |_| {},
        }
    }

    /// Replaces the clock with one that other threads share.
    #[must_use]
    pub(crate) fn on_clock(self, clock: Clock) -> Self {
        Self { clock, ..self }
    }

    /// Sets the shards that learn of faults.
    #[must_use]
    pub(crate) fn relaying(self, relay: Relay) -> Self {
        Self { relay, ..self }
    }

    /// Emits a fault or a leader change, here and in every shard.
    pub(crate) fn broadcast(&self, event: Event) {
        self.tell(self.now(), event);
        self.relay.forward(event);
    }

    /// Replaces the publishers' history, and returns the old one.
    pub(crate) fn replace_history(&self, history: History) -> History {
        self.history.replace(history)
    }

    /// Sets the callback for status messages.
    #[must_use]
    pub(crate) fn with_status_callback(self, on_status: fn(&str)) -> Self {
        Self { on_status, ..self }
    }

    /// Shows the user a status message during a wait.
    pub(crate) fn show_status(&self, what: &str) {
        (self.on_status)(what);
    }

    /// Its clock.
    pub(crate) const fn clock(&self) -> Clock {
        self.clock
    }

    /// The publishers' history so far.
    pub(crate) fn history(&self) -> std::cell::Ref<'_, History> {
        self.history.borrow()
    }

    /// Records that a leader was frozen or partitioned, so it may become stale without knowing.
    pub(crate) fn leader_may_be_deposed(&self) {
        self.history.borrow_mut().leader_may_be_deposed();
        self.relay.send(Command::LeaderMayBeDeposed);
    }

    /// Messages sent so far.
    pub(crate) fn published(&self) -> u64 {
        self.history.borrow().messages()
    }

    /// See [`History::take_ended`].
    pub(crate) fn take_ended_batches(&self) -> Vec<BatchHistory> {
        self.history.borrow_mut().take_ended()
    }

    /// Passes the buffered events to the observers.
    pub(crate) fn flush(&self) {
        self.buffered.borrow_mut().flush();
    }

    /// Returns the load generator's statistics for the given CPU usage.
    pub(crate) fn generator(&self, spent: CpuUsage) -> GeneratorStats {
        let late = self.late_starts.as_ref();
        let late = late.map(|late| late.borrow().count());
        GeneratorStats::new(spent, self.published(), &self.wake_lag.borrow(), late)
    }

    /// Sleeps until `at`, even if the run has been stopped.
    pub(crate) async fn sleep_until(&self, at: Time) {
        if at == Time::NEVER {
            return std::future::pending().await;
        }
        self.alarms.until(&self.clock, at).await;
    }

    /// Keeps progress displays current when events are too rare to fill the buffer.
    pub(crate) async fn flush_periodically(&self) -> std::convert::Infallible {
        loop {
            tokio::time::sleep(FLUSH_INTERVAL).await;
            self.flush();
        }
    }

    fn stop(&self) {
        if self.stopped.get().is_none() {
            self.stopped.set(Some(self.clock.now()));
            self.stopping.notify_waiters();
        }
    }
}

impl ClientContext for LiveWorld<'_> {
    fn now(&self) -> Time {
        let now = self.clock.now();
        self.reading.set((now, CLOCK_REUSES));
        now
    }

    #[inline]
    fn now_roughly(&self) -> Time {
        match self.reading.get() {
            (_, 0) => self.now(),
            (reading, left) => {
                self.reading.set((reading, left - 1));
                reading
            }
        }
    }

    /// The start of this poll. Connections have read nothing since, and every publisher with a pending
    /// frame runs in it.
    fn arrival(&self) -> Option<Time> {
        Some(self.turn.get())
    }

    fn refuses(&self, batch: BatchNumber, operation: Operation) -> bool {
        let refusal = self.triggers.refusal(batch, operation);
        refusal
            .inspect(|event| self.tell(self.reading.get().0, *event))
            .is_some()
    }

    fn may_refuse(&self) -> bool {
        self.triggers.in_use()
    }

    #[inline(always)]
    fn tell(&self, at: Time, event: Event) {
        self.triggers.see(at, &event);
        self.history.borrow_mut().see(at, &event);
        if let Some(late) = &self.late_starts {
            late.borrow_mut().see(at, &event);
        }
        self.buffered.borrow_mut().enqueue(at, event);
    }
}

impl World for LiveWorld<'_> {
    fn open_batch(&self) -> BatchNumber {
        let number = self.batches.get();
        self.batches.set(number + 1);
        BatchNumber(number)
    }

    fn stopped(&self) -> Option<Time> {
        self.stopped.get()
    }
}

impl Timed for LiveWorld<'_> {
    async fn until(&self, at: Time) {
        if self.stopped.get().is_some() {
            return;
        }
        tokio::select! {
            biased;
            () = self.stopping.notified() => {}
            () = self.alarms.until(&self.clock, at) => {
                let lag = self.clock.now().since(at).as_nanos();
                self.wake_lag.borrow_mut().saturating_record(lag);
            }
        }
    }
}

/// Publishers with their connections, ready to run.
pub(crate) struct Fleet {
    members: Vec<Member>,
    /// Drivers of the raw connections.
    drivers: Vec<ConnectionDriver>,
    /// Kept so that they learn of servers that join.
    _connections: Vec<PublisherConnection>,
    /// Some raw connections fell back to async-nats.
    used_fallback: bool,
    time_limit: Time,
}

struct Member {
    transport: Transport,
    early_pings: bool,
    losses: Losses,
    plan: Plan,
    maker: MessageMaker,
    group: usize,
}

impl Fleet {
    /// Connects the scenario's publishers. `run` identifies the run in payloads.
    ///
    /// # Errors
    /// Fails if a connection cannot be opened or a header is invalid.
    pub(crate) async fn connect(
        config: &Config,
        file: &str,
        seed: Seed,
        run: u64,
        connector: &Connector,
    ) -> Result<Self, LiveError> {
        reserve_descriptors(config, Shard::ALL, 0, connector)?;
        Self::connect_shard(config, file, seed, run, connector, Shard::ALL).await
    }

    /// Like [`Fleet::connect`], for the publishers of one shard, after [`reserve_descriptors`].
    pub(crate) async fn connect_shard(
        config: &Config,
        file: &str,
        seed: Seed,
        run: u64,
        connector: &Connector,
        shard: Shard,
    ) -> Result<Self, LiveError> {
        let total = config.connections();
        let numbers: Vec<u32> = shard.connections(total).collect();
        let groups = (0..).zip(&config.publishers);
        let group_of = groups.flat_map(|(index, group)| (0..group.count).map(move |_| index));
        let messages = MessagesOfRun::new(config, run);
        let raw_connections = RawConnections::of(config, total);
        let opened: Vec<_> = stream::iter(shard.connections(total))
            .map(|number| {
                PublisherConnection::open(connector, number, raw_connections.inbox_id(number, run))
            })
            .buffered(CONNECTING)
            .try_collect()
            .await?;
        let (connections, drivers): (Vec<_>, Vec<_>) = opened.into_iter().unzip();
        let members = Plan::all(config, seed)
            .zip(group_of)
            .zip((0..total as u32).cycle())
            .filter_map(|(member, number)| {
                Some((member, &connections[numbers.binary_search(&number).ok()?]))
            });
        let members = members.map(|(((plan, group), index), connection)| {
            let publisher = plan.publisher().0;
            let maker =
                MessageMaker::new(group, publisher, messages.clone()).map_err(|message| {
                    LiveError::Scenario {
                        file: file.to_owned(),
                        message,
                    }
                })?;
            Ok(Member {
                transport: connection.transport(ClientCode::of(group)),
                early_pings: connection.early_pings,
                losses: connection.losses.clone(),
                plan,
                maker,
                group: index,
            })
        });
        Ok(Self {
            members: members.collect::<Result<_, LiveError>>()?,
            used_fallback: raw_connections.is_incomplete(&numbers, &drivers),
            drivers: drivers.into_iter().flatten().collect(),
            _connections: connections,
            time_limit: config.time_limit.0,
        })
    }

    /// Publishes until completion, the time limit, a signal, or `lost` reports that no server is left. A
    /// second signal skips the wait for open batches.
    pub(crate) async fn run(
        self,
        config: &Config,
        world: &LiveWorld<'_>,
        lost: impl Future<Output = LiveError>,
        interrupts: &mut Interrupts,
    ) -> Published {
        let mut losses = vec![Losses::default(); config.publisher_count() as usize];
        for member in &self.members {
            losses[member.plan.publisher().0 as usize] = member.losses.clone();
        }
        world.history.borrow_mut().count_losses(losses);
        let idle = self
            .members
            .iter()
            .map(|member| config.publishers[member.group].start.0)
            .min();
        let mut runners: Vec<_> = self
            .members
            .into_iter()
            .map(|member| {
                let group = &config.publishers[member.group];
                let publisher = member.plan.publisher();
                let mut config = publisher_settings(group);
                config.profile.ping_while_opening &= member.early_pings;
                let (plan, maker) = (member.plan, member.maker);
                let runner = Runner::new(world, member.transport, config, plan, maker);
                (publisher, &group.name, runner)
            })
            .collect();
        let publishers: FuturesUnordered<_> = runners
            .iter_mut()
            .map(|(_, _, runner)| runner.run())
            .collect();
        let limit = world.alarms.until(&world.clock, self.time_limit);
        let mut publishers = publishers.collect::<()>();
        let publishing = std::future::poll_fn(move |context| {
            world.turn.set(world.now());
            publishers.poll_unpin(context)
        });
        let publishing = repolling(drive_connections(self.drivers, publishing));
        // Runners yield explicitly. A yield forced by tokio's budget would be mistaken for flow control.
        // Boxed and moved, so that the borrow of the runners ends before they are used below.
        let publishing = Box::pin(tokio::task::unconstrained(publishing));
        let meter = Meter::start();
        let supervised = supervise(world, publishing, limit, interrupts);
        // Without a server, no batch can end cleanly.
        let ((ended, aborted), lost) = tokio::select! {
            biased;
            supervised = supervised => (supervised, None),
            lost = lost => ((Ended::Complete, true), Some(lost)),
            never = world.flush_periodically() => match never {},
        };
        let spent = meter.stop(idle.unwrap_or(Time::ZERO));
        if lost.is_some() {
            world.stop();
        }
        let failures = runners
            .iter_mut()
            .filter_map(|(publisher, group, runner)| {
                runner.interrupt();
                Some(PublisherFailure {
                    publisher: *publisher,
                    group: (*group).clone(),
                    end: runner.failure()?.clone(),
                })
            })
            .collect();
        world.flush();
        Published {
            ended,
            aborted,
            failures,
            spent,
            lost,
            used_fallback: self.used_fallback,
        }
    }
}

/// Which connections can be raw: those used only by the core client.
struct RawConnections(Vec<bool>);

impl RawConnections {
    fn of(config: &Config, connections: u64) -> Self {
        let live = config.live.clone().unwrap_or_default();
        let mut own = vec![live.driver == Driver::Own; connections as usize];
        let groups = config.publishers.iter();
        let codes = groups
            .flat_map(|group| std::iter::repeat_n(ClientCode::of(group), group.count as usize));
        for (publisher, code) in codes.enumerate() {
            let connection = publisher % own.len();
            own[connection] &= code == ClientCode::Core;
        }
        Self(own)
    }

    /// Whether fewer raw connections were opened than planned.
    fn is_incomplete(&self, numbers: &[u32], drivers: &[Option<ConnectionDriver>]) -> bool {
        numbers
            .iter()
            .zip(drivers)
            .any(|(number, driver)| self.0[*number as usize] && driver.is_none())
    }

    /// The inbox ID of a raw connection, or `None` for an async-nats connection.
    fn inbox_id(&self, number: u32, run: u64) -> Option<String> {
        let is_own = self.0.get(number as usize).is_some_and(|own| *own);
        is_own.then(|| format!("{run:016x}-{number}"))
    }
}

/// Runs `publishing` while driving the raw connections, then flushes them.
async fn drive_connections(drivers: Vec<ConnectionDriver>, publishing: impl Future<Output = ()>) {
    let raw_connections: Vec<_> = drivers.iter().map(ConnectionDriver::connection).collect();
    let mut kept: FuturesUnordered<_> = drivers.into_iter().map(ConnectionDriver::keep).collect();
    let sent = async {
        publishing.await;
        let flushing = async {
            for raw in &raw_connections {
                raw.flushed().await;
            }
        };
        // A server that stops reading must not block shutdown.
        let _ = tokio::time::timeout(GRACE, flushing).await;
    };
    let keeping = async {
        if let Some(never) = kept.next().await {
            match never {}
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = keeping => {}
        () = sent => {}
    }
}

/// Runs the publishers to completion. At the time limit or a signal they get a grace period and are then
/// cancelled. Also returns whether a second signal arrived.
async fn supervise(
    world: &LiveWorld<'_>,
    mut publishing: impl Future<Output = ()> + Unpin,
    limit: impl Future<Output = ()>,
    interrupts: &mut Interrupts,
) -> (Ended, bool) {
    let ended = tokio::select! {
        biased;
        signal = interrupts.next() => Ended::Signal(signal),
        () = limit => Ended::TimeLimit,
        () = &mut publishing => return (Ended::Complete, false),
    };
    world.stop();
    if matches!(ended, Ended::Signal(_)) {
        announce_grace(world);
    }
    tokio::select! {
        biased;
        signal = interrupts.next() => (Ended::Signal(signal), true),
        () = &mut publishing => (ended, false),
        () = tokio::time::sleep(GRACE) => (ended, false),
    }
}

/// Explains the wait that follows a signal.
pub(crate) fn announce_grace(world: &LiveWorld<'_>) {
    let seconds = GRACE.as_secs();
    world.show_status(&format!(
        "waiting up to {seconds} s for publishers to end their batches; interrupt again to \
             stop immediately"
    ));
}

/// Makes room for the connections of `shard`, the consumers, and the runtimes of additional `threads`.
pub(crate) fn reserve_descriptors(
    config: &Config,
    shard: Shard,
    threads: u32,
    connector: &Connector,
) -> Result<(), LiveError> {
    const PER_RUNTIME: u64 = 4;
    let connections = shard.connections(config.connections()).len() as u64;
    // A consumer may also hold a timer.
    let others = 2 * config.consumer_connections() + PER_RUNTIME * connections.min(threads.into());
    raise_descriptor_limit(connections + others, connector.descriptors())
}

/// Raises the soft file descriptor limit, up to the hard limit, to fit `count` connections.
fn raise_descriptor_limit(count: u64, descriptors: u64) -> Result<(), LiveError> {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let wanted = count * descriptors + OTHER_DESCRIPTORS;
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= wanted) {
        return Ok(());
    }
    limit.current = limit
        .maximum
        .map_or(Some(wanted), |max| Some(max.min(wanted)));
    let raised = setrlimit(Resource::Nofile, limit);
    if raised.is_ok() && limit.current.is_none_or(|current| current >= wanted) {
        return Ok(());
    }
    Err(LiveError::system(
        format!("the run needs {count} connections"),
        format!(
            "the open file limit is {}; raise it (ulimit -n), or let publishers share \
             connections (live.connections)",
            getrlimit(Resource::Nofile).current.unwrap_or(0)
        ),
    ))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

    use super::*;
    use tidegate_scenario::Spec;

    const HEADER: &str = "format = 1\nabout = \"Fleet.\"\n[[publishers]]\n";

    struct Sizes(Vec<u32>);

    impl Observer for Sizes {
        fn see(&mut self, _: Time, event: &Event) {
            if let Event::Published {
                operation, bytes, ..
            } = *event
                && operation.stores()
            {
                self.0.push(bytes);
            }
        }
    }

    /// Publishes to `url` until the scenario or `stop` ends, and returns the payload sizes.
    async fn publish(
        scenario: &Spec,
        url: String,
        stop: impl Future<Output = LiveError>,
    ) -> Vec<u32> {
        let config = &scenario.config;
        let connector = Connector::new(&[url]).unwrap();
        let fleet = Fleet::connect(config, "", Seed(1), 1, &connector)
            .await
            .unwrap();
        let mut interrupts = Interrupts::from_channel(tokio::sync::broadcast::channel(1).1);
        let mut sizes = Sizes(Vec::new());
        {
            let observers: &mut [&mut dyn Observer] = &mut [&mut sizes];
            let world = LiveWorld::new(config, observers);
            let run = fleet.run(config, &world, stop, &mut interrupts);
            tokio::time::timeout(Duration::from_secs(120), run)
                .await
                .unwrap();
        }
        sizes.0
    }

    /// With the default interval the first ping would take 20 minutes.
    #[tokio::test]
    async fn a_silent_server_is_pinged_at_the_configured_interval() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("nats://{}", listener.local_addr().unwrap());
        let server = tokio::spawn(async move {
            let (reader, mut writer) = listener.accept().await.unwrap().0.into_split();
            let info = b"INFO {\"version\":\"2.15.1\",\"max_payload\":1024}\r\nPONG\r\n";
            writer.write_all(info).await.unwrap();
            let mut lines = BufReader::new(reader).lines();
            for _ in 0..5 {
                while !lines
                    .next_line()
                    .await
                    .unwrap()
                    .unwrap()
                    .ends_with(".1.4.$FI 0")
                {}
            }
            LiveError::Stopped
        });
        let text =
            format!("{HEADER}payload = \"0B\"\nack_timeout = \"1h\"\nping_interval = \"2ms\"\n");
        let scenario = Spec::parse("pings.toml", &text).unwrap();
        assert_eq!(
            publish(&scenario, url, async { server.await.unwrap() }).await,
            [0]
        );
    }

    #[tokio::test]
    async fn replayed_messages_have_the_sizes_of_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let rows = "time,size\n0ms,100\n1ms,3000\n2ms,17\n";
        std::fs::write(folder.path().join("log.csv"), rows).unwrap();
        let file = folder.path().join("replay.toml");
        let text = "[[publishers]]\narrival = \"replay\"\ntimestamps = \"log.csv\"\nack_timeout = \"1h\"\n";
        std::fs::write(&file, text).unwrap();
        let scenario = Spec::read(file.to_str().unwrap()).unwrap();
        let sink = crate::generator::sink::Sink::start().unwrap();
        let sizes = publish(&scenario, sink.url(), std::future::pending()).await;
        assert_eq!(sizes, [100, 3_000, 17]);
    }
}
