//! Many publishers at once on one thread, with a connection each or on some that they share.
//!
//! All publishers are polled by one task, beside the tasks of their connections; a publisher costs
//! no task, and a message no allocation, timer or channel beyond those of its client.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered};
use futures_util::{StreamExt, TryStreamExt};
use tokio::sync::Notify;

use crate::connection::connect::{Connector, PublisherConnection};
use crate::error::LiveError;
use crate::generator::alarm::Alarms;
use crate::generator::buffered::BufferedObservers;
use crate::generator::clock::{Clock, Meter};
use crate::interrupt::Interrupts;
use crate::verification::history::{History, Losses};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::client::{BatchEnd, ClientContext, ConnectionDriver};
use tidegate_driver::load::{
    ClientCode, MessageMaker, MessagesOfRun, Plan, Runner, Timed, Transport, World,
    publisher_settings,
};
use tidegate_model::event::{BatchNumber, Event, Observer, PublisherId};
use tidegate_observe::measure::{
    CpuUsage, GeneratorStats, LateStarts, LatencyHistogram, latency_histogram,
};
use tidegate_scenario::{Arrival, Driver, Settings};

/// So many connections are opened at a time.
const CONNECTING: usize = 32;
/// Longest time for publishers to end their batches after a stop.
const GRACE: Duration = Duration::from_secs(5);
/// A reading of the clock serves so many messages more, unless there is a wait between them: about
/// five microseconds, where reading it for each would take a twentieth of the whole cost.
const READING_USES: u8 = 7;
/// File descriptors beside those of the connections.
const OTHER_DESCRIPTORS: u64 = 256;
/// Maximum delay before observers receive an event during publishing.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);

/// How the publishing came to its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ended {
    /// Every publisher is done.
    Complete,
    /// The time limit of the file.
    TimeLimit,
    /// A signal, by number.
    Signal(u8),
}

/// What came of the publishing.
pub(crate) struct Published {
    pub(crate) ended: Ended,
    /// A second signal came: nothing more is to be waited for.
    pub(crate) hurried: bool,
    pub(crate) failures: Vec<PublisherFailure>,
    /// What the publishing thread took for it.
    pub(crate) spent: CpuUsage,
    /// The servers are gone, and that ended it.
    pub(crate) lost: Option<LiveError>,
    /// Publishers went by async-nats where the file lets them have connections of our own.
    pub(crate) is_detour: bool,
}

impl Published {
    /// Nothing cut it short.
    pub(crate) fn is_whole(&self) -> bool {
        self.ended == Ended::Complete && !self.hurried && self.lost.is_none()
    }
}

/// A publisher that a batch has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PublisherFailure {
    /// Which.
    pub publisher: PublisherId,
    /// Its group.
    pub group: String,
    /// How its last batch ended.
    pub end: BatchEnd,
}

/// The live world: one clock, and everybody who watches.
pub(crate) struct LiveWorld<'o> {
    clock: Clock,
    /// The newest reading of the clock, and how often it may still be used.
    reading: Cell<(Time, u8)>,
    /// When the publishers were given the thread last: between two such turns connections read.
    turn: Cell<Time>,
    buffered: RefCell<BufferedObservers<'o>>,
    claims: RefCell<History>,
    /// Only where the load knows when it wants its messages.
    late_starts: Option<RefCell<LateStarts>>,
    wake_lag: RefCell<LatencyHistogram>,
    batches: Cell<u32>,
    stopped: Cell<Option<Time>>,
    stopping: Notify,
    alarms: Alarms,
    /// Tells the user what is waited for.
    say: fn(&str),
}

impl<'o> LiveWorld<'o> {
    /// A world for a run of this file, whose clock starts now.
    pub(crate) fn new(settings: &Settings, observers: &'o mut [&'o mut dyn Observer]) -> Self {
        let is_open_loop = settings
            .publishers
            .iter()
            .any(|group| group.arrival != Arrival::Closed);
        Self {
            clock: Clock::start(),
            reading: Cell::new((Time::ZERO, 0)),
            turn: Cell::new(Time::ZERO),
            buffered: RefCell::new(BufferedObservers::new(observers)),
            claims: RefCell::default(),
            late_starts: is_open_loop.then(RefCell::default),
            wake_lag: RefCell::new(latency_histogram()),
            batches: Cell::new(0),
            stopped: Cell::new(None),
            stopping: Notify::new(),
            alarms: Alarms::default(),
            say: |_| {},
        }
    }

    /// Tells the user by `say` what is waited for.
    #[must_use]
    pub(crate) fn saying(self, say: fn(&str)) -> Self {
        Self { say, ..self }
    }

    /// Tells the user what is waited for.
    pub(crate) fn say(&self, what: &str) {
        (self.say)(what);
    }

    /// Its clock.
    pub(crate) const fn clock(&self) -> Clock {
        self.clock
    }

    /// What the publishers have said so far.
    pub(crate) fn claims(&self) -> std::cell::Ref<'_, History> {
        self.claims.borrow()
    }

    /// A leader stands still or is cut off from now on: it may be deposed and not hear of it.
    pub(crate) fn leader_may_be_deposed(&self) {
        self.claims.borrow_mut().leader_may_be_deposed();
    }

    /// Messages sent so far.
    pub(crate) fn published(&self) -> u64 {
        let claims = self.claims.borrow();
        claims.batches().iter().map(|batch| batch.published.0).sum()
    }

    /// The figures of the generator, for what the publishing took.
    pub(crate) fn generator(&self, spent: CpuUsage) -> GeneratorStats {
        let late = self.late_starts.as_ref();
        let late = late.map(|late| late.borrow().count());
        GeneratorStats::new(spent, self.published(), &self.wake_lag.borrow(), late)
    }

    /// Ends at `at`, whoever has stopped.
    pub(crate) async fn sleep_until(&self, at: Time) {
        if at == Time::NEVER {
            return std::future::pending().await;
        }
        self.alarms.until(&self.clock, at).await;
    }

    /// Keeps progress displays current when events are too rare to fill the buffer.
    async fn flush_periodically(&self) -> std::convert::Infallible {
        loop {
            tokio::time::sleep(FLUSH_INTERVAL).await;
            self.buffered.borrow_mut().hand_out();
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
        self.reading.set((now, READING_USES));
        now
    }

    fn now_roughly(&self) -> Time {
        match self.reading.get() {
            (_, 0) => self.now(),
            (reading, left) => {
                self.reading.set((reading, left - 1));
                reading
            }
        }
    }

    /// The beginning of this turn: connections have read nothing since, and whoever had something in his
    /// inbox then is given the thread.
    fn arrival(&self) -> Option<Time> {
        Some(self.turn.get())
    }

    fn tell(&self, at: Time, event: Event) {
        self.claims.borrow_mut().see(at, &event);
        if let Some(late) = &self.late_starts {
            late.borrow_mut().see(at, &event);
        }
        self.buffered.borrow_mut().tell(at, event);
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
    /// Of the connections that are our own.
    keepers: Vec<ConnectionDriver>,
    /// Not all that should be our own are.
    is_detour: bool,
    time_limit: Time,
}

struct Member {
    carrier: Transport,
    early_pings: bool,
    losses: Losses,
    plan: Plan,
    maker: MessageMaker,
    group: usize,
}

impl Fleet {
    /// Opens the connections of the publishers of the file; `run` names the run in payloads.
    ///
    /// # Errors
    /// A connection cannot be opened, or the file asks for a header that cannot be sent.
    pub(crate) async fn connect(
        settings: &Settings,
        file: &str,
        seed: Seed,
        run: u64,
        connector: &Connector,
    ) -> Result<Self, LiveError> {
        let connections = settings.connections();
        make_room_for_connections(connections, connector.descriptors())?;
        let groups = (0..).zip(&settings.publishers);
        let group_of = groups.flat_map(|(index, group)| (0..group.count).map(move |_| index));
        let messages = MessagesOfRun::new(settings, run);
        let cables = Cables::of(settings, connections);
        let opened: Vec<_> = stream::iter(0..connections as u32)
            .map(|number| {
                PublisherConnection::open(connector, number, cables.inboxes_begin(number, run))
            })
            .buffered(CONNECTING)
            .try_collect()
            .await?;
        let (connections, keepers): (Vec<_>, Vec<_>) = opened.into_iter().unzip();
        let members = Plan::all(settings, seed)
            .zip(group_of)
            .zip(connections.iter().cycle());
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
                carrier: connection.carrier(ClientCode::of(group)),
                early_pings: connection.early_pings,
                losses: connection.losses.clone(),
                plan,
                maker,
                group: index,
            })
        });
        Ok(Self {
            members: members.collect::<Result<_, LiveError>>()?,
            is_detour: cables.are_missing_in(&keepers),
            keepers: keepers.into_iter().flatten().collect(),
            time_limit: settings.time_limit.0,
        })
    }

    /// Publishes until all are done, the time is over, or a signal comes; a second signal does not
    /// wait for batches to end. Ends as well when `lost` does: there is no server any more.
    pub(crate) async fn run(
        self,
        settings: &Settings,
        world: &LiveWorld<'_>,
        lost: impl Future<Output = LiveError>,
        interrupts: &mut Interrupts,
    ) -> Published {
        let members = self.members.iter();
        let losses = members.map(|member| member.losses.clone()).collect();
        world.claims.borrow_mut().count_losses(losses);
        let mut crew: Vec<_> = self
            .members
            .into_iter()
            .map(|member| {
                let group = &settings.publishers[member.group];
                let publisher = member.plan.publisher();
                let mut settings = publisher_settings(group);
                settings.profile.ping_while_opening = member.early_pings;
                let (plan, maker) = (member.plan, member.maker);
                let runner = Runner::new(world, member.carrier, settings, plan, maker);
                (publisher, &group.name, runner)
            })
            .collect();
        let publishers: FuturesUnordered<_> =
            crew.iter_mut().map(|(_, _, runner)| runner.run()).collect();
        let limit = world.alarms.until(&world.clock, self.time_limit);
        // the runners yield by themselves: the budget of the runtime would make a full turn look
        // like a wait
        let publishing = beside(self.keepers, publishers.for_each(|()| async {}));
        let publishing = tokio::task::unconstrained(publishing);
        // boxed, so that the publishers let go of the crew below
        let mut publishing = Box::pin(publishing);
        let publishing = std::future::poll_fn(move |context| {
            world.turn.set(world.now());
            publishing.as_mut().poll(context)
        });
        let idle = settings.publishers.iter().map(|group| group.start.0).min();
        let meter = Meter::start();
        let supervised = supervise(world, publishing, limit, interrupts);
        // None of them could end a batch any more.
        let ((ended, hurried), lost) = tokio::select! {
            biased;
            supervised = supervised => (supervised, None),
            lost = lost => ((Ended::Complete, true), Some(lost)),
            never = world.flush_periodically() => match never {},
        };
        let spent = meter.stop(idle.unwrap_or(Time::ZERO));
        if lost.is_some() {
            world.stop();
        }
        let failures = crew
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
        world.buffered.borrow_mut().hand_out();
        Published {
            ended,
            hurried,
            failures,
            spent,
            lost,
            is_detour: self.is_detour,
        }
    }
}

/// Which connections can be our own: those that no other client than ours sends by.
struct Cables(Vec<bool>);

impl Cables {
    fn of(settings: &Settings, connections: u64) -> Self {
        let live = settings.live.clone().unwrap_or_default();
        let mut own = vec![live.driver == Driver::Own; connections as usize];
        let groups = settings.publishers.iter();
        let codes = groups
            .flat_map(|group| std::iter::repeat_n(ClientCode::of(group), group.count as usize));
        for (publisher, code) in codes.enumerate() {
            let connection = publisher % own.len();
            own[connection] &= code == ClientCode::Core;
        }
        Self(own)
    }

    /// Whether there are fewer keepers than connections that should be our own.
    fn are_missing_in(&self, keepers: &[Option<ConnectionDriver>]) -> bool {
        self.0.iter().filter(|own| **own).count() > keepers.iter().flatten().count()
    }

    /// What inboxes on a connection of our own begin with; `None` where it is to be one of async-nats.
    fn inboxes_begin(&self, number: u32, run: u64) -> Option<String> {
        let is_own = self.0.get(number as usize).is_some_and(|own| *own);
        is_own.then(|| format!("_INBOX.{run:016x}-{number}"))
    }
}

/// Does the publishing while the connections are kept, and ends when these have sent everything.
async fn beside(keepers: Vec<ConnectionDriver>, publishing: impl Future<Output = ()>) {
    let cables: Vec<_> = keepers.iter().map(ConnectionDriver::connection).collect();
    let mut kept: FuturesUnordered<_> = keepers.into_iter().map(ConnectionDriver::keep).collect();
    let sent = async {
        publishing.await;
        let flushing = async {
            for raw in &cables {
                raw.flushed().await;
            }
        };
        // A server that does not read keeps nobody.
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
        () = sent => {}
        () = keeping => {}
    }
}

/// Lets the publishers work to their end; at the time limit or a signal they get a short time to
/// end their batches, and are then dropped. Says whether a second signal came.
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
        let seconds = GRACE.as_secs();
        world.say(&format!(
            "waiting up to {seconds} s for publishers to end their batches; another signal ends the run at once"
        ));
    }
    tokio::select! {
        biased;
        signal = interrupts.next() => (Ended::Signal(signal), true),
        () = &mut publishing => (ended, false),
        () = tokio::time::sleep(GRACE) => (ended, false),
    }
}

/// Each connection takes so many file descriptors; the soft limit may be raised to the hard one.
fn make_room_for_connections(count: u64, descriptors: u64) -> Result<(), LiveError> {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let wanted = count * descriptors + OTHER_DESCRIPTORS;
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= wanted) {
        return Ok(());
    }
    limit.current = limit
        .maximum
        .map_or(Some(wanted), |most| Some(most.min(wanted)));
    let raised = setrlimit(Resource::Nofile, limit);
    if raised.is_ok() && limit.current.is_none_or(|current| current >= wanted) {
        return Ok(());
    }
    Err(LiveError::system(
        format!("the publishers need {count} connections"),
        format!(
            "this process may open {} files; raise the limit (ulimit -n), or let publishers share \
             connections (live.connections)",
            getrlimit(Resource::Nofile).current.unwrap_or(0)
        ),
    ))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

    use super::*;
    use tidegate_scenario::Scenario;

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
        scenario: &Scenario,
        url: String,
        stop: impl Future<Output = LiveError>,
    ) -> Vec<u32> {
        let settings = &scenario.settings;
        let connector = Connector::new(&[url]).unwrap();
        let fleet = Fleet::connect(settings, "", Seed(1), 1, &connector)
            .await
            .unwrap();
        let mut interrupts = Interrupts::from_channel(tokio::sync::broadcast::channel(1).1);
        let mut sizes = Sizes(Vec::new());
        {
            let observers: &mut [&mut dyn Observer] = &mut [&mut sizes];
            let world = LiveWorld::new(settings, observers);
            let run = fleet.run(settings, &world, stop, &mut interrupts);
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
        let scenario = Scenario::parse("pings.toml", &text).unwrap();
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
        let scenario = Scenario::read(file.to_str().unwrap()).unwrap();
        let sink = crate::generator::sink::Sink::start().unwrap();
        let sizes = publish(&scenario, sink.url(), std::future::pending()).await;
        assert_eq!(sizes, [100, 3_000, 17]);
    }
}
