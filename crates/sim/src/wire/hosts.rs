//! The tasks of the simulated hosts: the server, and publishers with real clients.

use std::rc::Rc;
use std::time::Duration;

use async_nats::jetstream;
use async_nats::{Client, ConnectOptions};
use tokio::net::TcpListener;

use super::clock::ServerClock;
use super::custom::Tap;
use super::publisher::{PublisherContext, Shared};
use super::{PORT, SERVER};
use crate::serve::serve_connections;
use tidegate_core::machine::Time;
use tidegate_driver::client::{CustomClient, connection_of_a_publisher};
use tidegate_driver::load::{ClientCode, MessageMaker, Plan, Prober, Runner, Transport};
use tidegate_model::batch::fast::publisher;
use tidegate_scenario::Config;

/// The JetStream API subject prefix.
const API: &str = "$JS.API";
/// Retry interval for the initial connection.
const RETRY: Duration = Duration::from_millis(100);
/// Timeout for a publisher's final flush.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the server until the simulation ends.
pub(super) async fn server(shared: Rc<Shared>) {
    let endpoint = Rc::clone(&shared.endpoint);
    let clock = Rc::new(ServerClock(Rc::clone(&shared.clock)));
    if let Ok(listener) = TcpListener::bind((SERVER, PORT)).await {
        // Cancelled when the simulation ends.
        let _ = serve_connections(listener, endpoint, clock).await;
    }
}

/// The configuration of one publisher.
pub(super) struct Publisher {
    pub(super) client: ClientCode,
    pub(super) settings: publisher::Settings,
    pub(super) cost: Time,
    pub(super) plan: Plan,
    pub(super) maker: MessageMaker,
    pub(super) time_limit: Time,
    /// The number of publishers and probes. The run starts when all have connected.
    pub(super) clients: usize,
}

/// Runs a built-in publisher, or the user's own if there is a `tap`.
pub(super) async fn publisher(context: PublisherContext, publisher: Publisher, tap: Option<Tap>) {
    let Some(Tap { client, mut frames }) = tap else {
        return publish(&context, publisher, None).await;
    };
    // Every frame must be recorded before the publisher reacts to it, whatever the task's budget.
    let observe = tokio::task::coop::unconstrained(async {
        while let Some(frame) = frames.recv().await {
            client.observe(&frame, &context);
        }
    });
    tokio::select! {
        biased;
        () = observe => {}
        () = publish(&context, publisher, Some(Rc::clone(&client))) => {}
    }
}

/// Runs a publisher from connect to disconnect.
async fn publish(
    context: &PublisherContext,
    publisher: Publisher,
    custom: Option<Rc<CustomClient>>,
) {
    let client = connect().await;
    context.connect(Some(client.clone()));
    if let Some(custom) = &custom
        && custom.connect(url()).await
    {
        context.connect_own();
    }
    let shared = &context.shared;
    begin(shared, publisher.clients).await;
    let mut runner = Runner::new(
        context,
        Transport::Nats(Box::new(jetstream::new(client.clone())), publisher.client),
        publisher.settings,
        publisher.plan,
        publisher.maker,
    );
    runner.set_cost(publisher.cost);
    let mut guard = RunnerGuard {
        runner: runner.with_custom(custom.clone()),
        shared,
        is_done: false,
    };
    guard.runner.run().await;
    guard.is_done = true;
    drop(guard);
    shared.publishing.set(shared.publishing.get() - 1);
    shared.published.notify_waiters();
    // Uncommitted messages may still be buffered in the client.
    let _ = tokio::time::timeout(FLUSH_TIMEOUT, client.flush()).await;
    // Messages delayed by a fault may still be in flight.
    context.wait_until_processed(publisher.time_limit).await;
    context.connect(None);
    if let Some(custom) = custom {
        custom.disconnect();
        // The user's background tasks may hold clones that would keep the connection open.
        let _ = client.drain().await;
    }
    drop(client);
    shared.done.set(shared.done.get() + 1);
    shared.clock.pause();
}

/// Registers a connected client and waits for the run to start.
async fn begin(shared: &Shared, clients: usize) {
    shared.register(clients);
    shared.clock.started().await;
}

/// Runs probe `id`, one of `clients` clients in total.
pub(super) async fn probe(
    context: PublisherContext,
    settings: Rc<Config>,
    id: u32,
    clients: usize,
) {
    let _done = Done(Rc::clone(&context.shared));
    let client = connect().await;
    let shared = &context.shared;
    let prober = Prober::prepare(client.clone(), API, &settings, id).await;
    begin(shared, clients).await;
    // Preparation should succeed, since the modelled stream always exists.
    if let Ok(prober) = prober {
        prober.run(&context, shared.all_published()).await;
    }
    drop(client);
}

/// Marks a probe as done on drop, even if the run ends first.
struct Done(Rc<Shared>);

impl Drop for Done {
    fn drop(&mut self) {
        self.0.done.set(self.0.done.get() + 1);
        self.0.clock.pause();
    }
}

/// Interrupts an unfinished runner on drop, since hosts are crashed when the run ends.
struct RunnerGuard<'w> {
    runner: Runner<'w, PublisherContext>,
    shared: &'w Shared,
    is_done: bool,
}

impl Drop for RunnerGuard<'_> {
    fn drop(&mut self) {
        if !self.is_done {
            self.runner.interrupt();
            let unfinished = &self.shared.unfinished;
            unfinished.set(unfinished.get() + 1);
        }
    }
}

fn url() -> String {
    format!("nats://{SERVER}:{PORT}")
}

/// Connects to the server, retrying indefinitely.
async fn connect() -> Client {
    loop {
        let options = connection_of_a_publisher(ConnectOptions::new());
        match options.connect(url()).await {
            Ok(client) => return client,
            Err(_) => tokio::time::sleep(RETRY).await,
        }
    }
}
