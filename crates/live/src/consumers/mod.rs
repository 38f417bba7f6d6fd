//! Pull consumers as load.
//!
//! `setup` creates them on the server. Their clients (`client`) and the backlog sampler (`backlog`) run on
//! a dedicated thread, so that publisher CPU time is not measured as delivery latency. Payloads carry their
//! intended send time on the run's clock, so latency needs nothing to be kept per message.

mod backlog;
mod client;
mod setup;

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use futures_util::stream::{self, FuturesUnordered};
use futures_util::{StreamExt as _, TryStreamExt as _};
use tokio::sync::{mpsc, oneshot};

use crate::connection::connect::{Connection, Connector};
use crate::error::LiveError;
use crate::generator::alarm::Alarms;
use crate::generator::clock::{Clock, Meter};
use crate::streams::inbox::{Inbox, Route};
use crate::streams::target::Target;
use crate::streams::temporary::{CONCURRENT_CALLS, TemporaryConsumers};
use crate::verification::consumed::ConsumedLog;
use setup::Consumer;
use tidegate_core::machine::Time;
use tidegate_driver::load::PayloadContent;
use tidegate_observe::measure::{ConsumerRecorder, ConsumerSummary};
use tidegate_scenario::{Config, Spec};

/// The share of a core above which the thread may have limited delivery.
const SATURATED_PERCENT: u64 = 85;

/// What the consumers measured.
#[derive(Default)]
pub(crate) struct Consumed {
    pub(crate) groups: Vec<ConsumerSummary>,
    pub(crate) notes: Vec<String>,
}

/// A handle to the consumers' thread, if the scenario has consumers. Dropping it stops the thread.
pub(crate) struct ConsumerLoad {
    commands: mpsc::UnboundedSender<Command>,
    result: oneshot::Receiver<Consumed>,
}

enum Command {
    Start(Clock),
    /// The publishers have finished.
    Drain,
    Stop,
}

impl ConsumerLoad {
    /// Creates the consumers and connects their clients.
    ///
    /// # Errors
    /// Fails if a consumer is unsafe or refused, or a connection cannot be opened.
    pub(crate) async fn connect(
        scenario: &Spec,
        target: &Target,
        temporary: &TemporaryConsumers<'_>,
        content: PayloadContent,
        log: Option<Arc<ConsumedLog>>,
    ) -> Result<Self, LiveError> {
        const STARTING: &str = "cannot start the consumer thread";
        let (commands, received) = mpsc::unbounded_channel();
        let (report, result) = oneshot::channel();
        let consumers = setup::create(scenario, target, temporary).await?;
        if !consumers.is_empty() {
            let (config, connector) = (scenario.config.clone(), target.connector().clone());
            let (ready, is_ready) = oneshot::channel();
            let work = move || {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()
                    .ok()?;
                report
                    .send(runtime.block_on(run(
                        config, connector, content, log, consumers, ready, received,
                    ))?)
                    .ok()
            };
            std::thread::Builder::new()
                .name("consumers".to_owned())
                .spawn(work)
                .map_err(|error| LiveError::system(STARTING, error))?;
            is_ready
                .await
                .map_err(|error| LiveError::system(STARTING, error))??;
        }
        Ok(Self { commands, result })
    }

    pub(crate) fn start(&self, clock: Clock) {
        self.send(Command::Start(clock));
    }

    /// Lets the clients finish once their backlog is cleared or their `drain` time has passed.
    pub(crate) fn drain(&self) {
        self.send(Command::Drain);
    }

    /// Completes when the clients have finished.
    pub(crate) async fn drained(&self) {
        self.commands.closed().await;
    }

    pub(crate) fn stop(&self) {
        self.send(Command::Stop);
    }

    /// Stops the clients and returns their measurements.
    pub(crate) async fn finish(self) -> Consumed {
        self.stop();
        self.result.await.unwrap_or_default()
    }

    fn send(&self, command: Command) {
        // This fails if the thread has finished or was not needed.
        let _ = self.commands.send(command);
    }
}

/// What the clients and the sampler share.
struct Context {
    config: Config,
    connector: Connector,
    control: Connection,
    content: PayloadContent,
    /// Where deliveries are recorded if acks remove them from the stream.
    log: Option<Arc<ConsumedLog>>,
    clock: Clock,
    alarms: Alarms,
    /// When the publishers finished, once they have.
    load_end: Cell<Option<Time>>,
}

/// The body of the thread. Returns `None` if the run never started.
async fn run(
    config: Config,
    connector: Connector,
    content: PayloadContent,
    log: Option<Arc<ConsumedLog>>,
    consumers: Vec<Consumer>,
    ready: oneshot::Sender<Result<(), LiveError>>,
    mut commands: mpsc::UnboundedReceiver<Command>,
) -> Option<Consumed> {
    let clients = || {
        consumers
            .iter()
            .flat_map(|consumer| std::iter::repeat_n(consumer, consumer.clients))
    };
    // Numbered after the publishers, so that a fault on one publisher's link affects no consumer.
    let routes = (config.publisher_count() as u32..)
        .map(Route::Client)
        .take(clients().count());
    let connecting = async {
        let control = connector.connect().await?;
        let opening =
            stream::iter(routes.clone()).map(|route| Inbox::open(&connector, &control, route));
        let inboxes: Vec<_> = opening.buffered(CONCURRENT_CALLS).try_collect().await?;
        Ok::<_, LiveError>((control, inboxes))
    };
    let connected = connecting.await;
    ready
        .send(connected.as_ref().map(drop).map_err(Clone::clone))
        .ok()?;
    let (control, inboxes) = connected.ok()?;
    let Command::Start(clock) = commands.recv().await? else {
        return None;
    };
    let recorders = recorders(&config);
    let context = &Context {
        config,
        connector,
        control,
        content,
        log,
        clock,
        alarms: Alarms::default(),
        load_end: Cell::new(None),
    };
    let mut pulling: Vec<_> = recorders.iter().map(|_| FuturesUnordered::new()).collect();
    for ((consumer, route), inbox) in clients().zip(routes).zip(inboxes) {
        let client = client::Client {
            context,
            consumer,
            recorder: &recorders[consumer.group],
        };
        pulling[consumer.group].push(client.run(inbox, route));
    }
    let groups =
        pulling
            .iter_mut()
            .zip(&recorders)
            .enumerate()
            .map(async |(group, (clients, recorder))| {
                tokio::select! {
                    biased;
                    () = backlog::sample_until_drained(context, group, &consumers, recorder) => {}
                    Some(never) = clients.next() => match never {},
                }
            });
    let stopped = async {
        while let Some(Command::Drain) = commands.recv().await {
            context.load_end.set(Some(clock.now()));
        }
    };
    let meter = Meter::start();
    tokio::select! {
        biased;
        () = stopped => {}
        _ = futures_util::future::join_all(groups) => {}
    }
    drop(pulling);
    let spent = meter.stop(Time::ZERO);
    let load_end = context.load_end.get().unwrap_or_else(|| clock.now());
    Some(Consumed {
        groups: recorders
            .into_iter()
            .map(|recorder| recorder.into_inner().finish(load_end))
            .collect(),
        notes: notes(
            &context.config,
            spent.cpu_ns * 100 / spent.publishing_ns.max(1),
        ),
    })
}

fn recorders(config: &Config) -> Vec<RefCell<ConsumerRecorder>> {
    let warm_up = config.warm_up.known().unwrap_or(Time::ZERO);
    let load_start = config
        .publishers
        .iter()
        .map(|group| group.start)
        .min()
        .unwrap_or_default();
    let groups = config.consumers.iter();
    groups
        .map(|group| {
            ConsumerRecorder::new(
                &group.name,
                group.clients(config.stream.count),
                group.start.max(load_start).0,
                warm_up,
            )
        })
        .map(RefCell::new)
        .collect()
}

fn notes(config: &Config, cpu_percent: u64) -> Vec<String> {
    let mut notes = Vec::new();
    let min = PayloadContent::TIMESTAMPED_BYTES;
    if config
        .publishers
        .iter()
        .any(|group| group.payload.smallest().0 < min)
    {
        notes.push(format!(
            "payloads under {min} bytes carry no timestamp, so end-to-end latency excludes them"
        ));
    }
    if cpu_percent > SATURATED_PERCENT {
        notes.push(format!("the consumers' thread used {cpu_percent} % of a core, so tidegate may have limited the delivery rate"));
    }
    notes
}
