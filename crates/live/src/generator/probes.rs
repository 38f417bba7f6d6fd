//! Runs API probes on a dedicated thread with one connection each, so that publisher CPU time is not
//! measured as server latency.

use std::future::Future;
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use crate::connection::connect::{Connection, Connector};
use crate::error::LiveError;
use crate::generator::alarm::Alarms;
use crate::generator::clock::Clock;
use crate::generator::fleet::LiveWorld;
use crate::streams::target::Target;
use tidegate_core::machine::Time;
use tidegate_driver::client::ClientContext;
use tidegate_driver::load::{Prober, Timed};
use tidegate_model::event::Event;
use tidegate_scenario::{Config, Spec};

/// The connected probes of a run.
pub(crate) struct Probes {
    /// The auxiliary stream for purge probes.
    other: Option<String>,
    thread: Option<Thread>,
}

struct Thread {
    /// Signals the start of the run.
    begin: oneshot::Sender<Clock>,
    /// Signals that the publishers have finished.
    publishing: oneshot::Sender<()>,
    events: mpsc::UnboundedReceiver<Event>,
    handle: JoinHandle<u64>,
}

impl Probes {
    /// Connects the probes and creates their auxiliary stream if needed.
    ///
    /// # Errors
    /// Fails if a connection cannot be opened or the stream already exists.
    pub(crate) async fn connect(scenario: &Spec, target: &Target) -> Result<Self, LiveError> {
        let config = &scenario.config;
        let other = config.other_stream();
        let thread = match config.probes.len() {
            0 => None,
            _ => Some(Thread::start(config.clone(), target.connector().clone()).await?),
        };
        // Create the stream last, so that earlier failures need no cleanup.
        if let Some(name) = &other {
            make(target, name).await?;
        }
        Ok(Self { other, thread })
    }

    /// Runs the probes and forwards their events during `publishing`, then waits for outstanding
    /// requests, up to the `timeout` chosen for the result. Returns that result and, if known, the
    /// number of messages that probes stored.
    pub(crate) async fn run_during<T>(
        &mut self,
        world: &LiveWorld<'_>,
        publishing: impl Future<Output = T>,
        timeout: impl FnOnce(&T) -> Option<Duration>,
    ) -> (T, Option<u64>) {
        let Some(mut thread) = self.thread.take() else {
            return (publishing.await, Some(0));
        };
        // This fails only if the thread has already exited.
        let _ = thread.begin.send(world.clock());
        let mut publishing = std::pin::pin!(publishing);
        let published = loop {
            tokio::select! {
                biased;
                Some(event) = thread.events.recv() => world.tell(world.now(), event),
                published = &mut publishing => break published,
            }
        };
        let _ = thread.publishing.send(());
        let timeout = timeout(&published);
        let end = async {
            while let Some(event) = thread.events.recv().await {
                // After an interrupt, requests in flight stay recorded as in flight.
                if timeout.is_none() {
                    world.tell(world.now(), event);
                }
            }
        };
        let has_ended = match timeout {
            None => {
                end.await;
                true
            }
            Some(timeout) => tokio::time::timeout(timeout, end).await.is_ok(),
        };
        let stored = has_ended.then(|| thread.handle.join().ok()).flatten();
        (published, stored)
    }

    /// Deletes the auxiliary stream.
    ///
    /// # Errors
    /// Fails if the API call fails.
    pub(crate) async fn remove(&self, target: &Target) -> Result<(), LiveError> {
        if let Some(name) = &self.other {
            let delete = format!("STREAM.DELETE.{name}");
            let call = "deleting the probe stream";
            target.connection().call(call, &delete, &json!({})).await?;
        }
        Ok(())
    }
}

async fn make(target: &Target, name: &str) -> Result<(), LiveError> {
    let connection = target.connection();
    let info = format!("STREAM.INFO.{name}");
    let existing = connection
        .call("looking up the probe stream", &info, &json!({}))
        .await;
    match existing {
        Ok(_) => {
            return Err(LiveError::RefusedStream {
                stream: name.to_owned(),
                reason: "it already exists and probes would purge it; delete it if it is left over from a \
                 killed run, or choose another name with --set stream.name=NAME"
                    .to_owned(),
            });
        }
        // Only this error proves that the stream does not exist.
        Err(error) if error.is_stream_not_found() => {}
        Err(error) => return Err(error),
    }
    let create = format!("STREAM.CREATE.{name}");
    let create = async |storage: &str| {
        // Some accounts require a size limit.
        let config =
            json!({ "name": name, "subjects": [name], "storage": storage, "max_bytes": 1 << 20 });
        connection
            .call("creating the probe stream", &create, &config)
            .await
            .map(drop)
    };
    match create("memory").await {
        // The account may have no memory storage.
        Err(LiveError::Api { .. }) => create("file").await,
        created => created,
    }
}

impl Thread {
    async fn start(config: Config, connector: Connector) -> Result<Self, LiveError> {
        let (begin, begun) = oneshot::channel();
        let (publishing, published) = oneshot::channel::<()>();
        let (sender, events) = mpsc::unbounded_channel();
        let (ready, is_ready) = oneshot::channel();
        let work = move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            let Ok(runtime) = runtime else { return 0 };
            runtime.block_on(async {
                // Kept so that they learn of servers that join.
                let mut connections = Vec::new();
                let probers = prepare(&config, &connector, &mut connections).await;
                let (probers, problem) = match probers {
                    Ok(probers) => (probers, Ok(())),
                    Err(problem) => (Vec::new(), Err(problem)),
                };
                // This fails only if the run was cancelled.
                let _ = ready.send(problem);
                let Ok(clock) = begun.await else { return 0 };
                let alarms = Alarms::default();
                let world = ProbeWorld {
                    clock,
                    alarms,
                    sender,
                };
                run_probers(probers, &world, published).await
            })
        };
        let handle = std::thread::Builder::new().name("probes".to_owned());
        let handle = handle.spawn(work).map_err(|error| {
            LiveError::system(
                "cannot start the probe thread".to_owned(),
                error.to_string(),
            )
        })?;
        match is_ready.await {
            Ok(ready) => ready?,
            Err(_) => {
                let what = "cannot start the probe runtime".to_owned();
                return Err(LiveError::system(what, String::new()));
            }
        }
        Ok(Self {
            begin,
            publishing,
            events,
            handle,
        })
    }
}

async fn prepare(
    config: &Config,
    connector: &Connector,
    connections: &mut Vec<Connection>,
) -> Result<Vec<Prober>, LiveError> {
    let mut probers = Vec::with_capacity(config.probes.len());
    for id in 0..config.probes.len() as u32 {
        let connection = connector.connect().await?;
        connections.push(connection.clone());
        let prober = Prober::prepare(connection.client, &connection.api_prefix, config, id).await;
        probers.push(prober.map_err(|reason| LiveError::Unreachable {
            servers: connector.shown().to_owned(),
            reason: format!("probe {id}: {reason}"),
        })?);
    }
    Ok(probers)
}

/// Runs all probes to completion and returns the number of messages they stored.
async fn run_probers(
    probers: Vec<Prober>,
    world: &ProbeWorld,
    published: oneshot::Receiver<()>,
) -> u64 {
    let (ended, end) = tokio::sync::watch::channel(false);
    let all = probers.into_iter().map(|prober| {
        let mut end = end.clone();
        let publishing = async move {
            // A closed channel also means that publishing has ended.
            let _ = end.wait_for(|is_over| *is_over).await;
        };
        prober.run(world, publishing)
    });
    let end_publishing = async {
        let _ = published.await;
        let _ = ended.send(true);
    };
    let (stored, ()) = tokio::join!(join_all(all), end_publishing);
    stored.iter().sum()
}

/// The probes' context: the run's clock and a channel to its observers.
struct ProbeWorld {
    clock: Clock,
    alarms: Alarms,
    sender: mpsc::UnboundedSender<Event>,
}

impl ClientContext for ProbeWorld {
    fn now(&self) -> Time {
        self.clock.now()
    }

    fn now_roughly(&self) -> Time {
        self.clock.now()
    }

    /// The event is timestamped slightly later, when the main thread receives it.
    fn tell(&self, _at: Time, event: Event) {
        // The receiver is dropped when the run is cancelled.
        let _ = self.sender.send(event);
    }
}

impl Timed for ProbeWorld {
    async fn until(&self, at: Time) {
        self.alarms.until(&self.clock, at).await;
    }
}
