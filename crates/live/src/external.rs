//! Faults and the read-back for a run on local servers whose publishers are not tidegate's own.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::error::LiveError;
use crate::faults::chaos::Chaos;
use crate::faults::cluster::Cluster;
use crate::generator::clock::Clock;
use crate::generator::fleet::LiveWorld;
use crate::servers::local::LocalServers;
use crate::streams::target::Target;
use tidegate_core::machine::Time;
use tidegate_model::event::{Event, Observer, PublisherId};
use tidegate_scenario::Config;

/// How long the control connection may take to return after the faults.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The messages that are requested at once. The server's API queue holds far more.
const CONCURRENT_READS: usize = 32;
const READING: &str = "reading the stream";

/// The servers of a run whose load comes from elsewhere.
pub struct ExternalLoad<'a> {
    config: &'a Config,
    target: &'a Target,
    servers: &'a LocalServers,
    cluster: Cluster<'a>,
    /// The server that led the stream at the start.
    leader: usize,
}

/// What happened to the servers and links during a run.
#[derive(Default)]
#[non_exhaustive]
pub struct Disturbances {
    /// The faults and leader changes.
    pub events: Vec<(Time, Event)>,
    /// Notes for the reader of the result.
    pub notes: Vec<String>,
}

impl<'a> ExternalLoad<'a> {
    /// Connects to the servers.
    ///
    /// # Errors
    /// A connection cannot be opened.
    pub async fn prepare(
        config: &'a Config,
        target: &'a Target,
        servers: &'a LocalServers,
    ) -> Result<Self, LiveError> {
        let cluster = Cluster::connect(target, Some(servers)).await?;
        Ok(Self {
            config,
            target,
            servers,
            leader: cluster.leader().map_or(0, usize::from),
            cluster,
        })
    }

    /// The servers as a publisher reaches them, through its fault proxies, in the order in which it tries them. As in
    /// the simulator, publisher 0 starts with the leader.
    pub fn addresses(&self, publisher: PublisherId) -> Vec<SocketAddr> {
        let mut addresses = match self.servers.links().filter(|links| links.has_clients()) {
            Some(links) => links.for_publisher(Some(publisher.0)),
            None => {
                let urls = self.servers.urls().iter();
                urls.filter_map(|url| url.rsplit('/').next()?.parse().ok())
                    .collect()
            }
        };
        let first = (self.leader + publisher.0 as usize) % addresses.len().max(1);
        addresses.rotate_left(first);
        addresses
    }

    /// Injects the timed faults on `clock` until the sender of the publishers' `events` is dropped, and then lets the
    /// servers recover. `say` shows a status message during a wait.
    ///
    /// # Errors
    /// A fault cannot be injected, or all servers have died.
    pub async fn disturb(
        &self,
        clock: Clock,
        mut events: UnboundedReceiver<(Time, Event)>,
        say: fn(&str),
    ) -> Result<Disturbances, LiveError> {
        let mut disturbances = Disturbances::default();
        let notes = {
            let observers: &mut [&mut dyn Observer] = &mut [&mut disturbances];
            let world = LiveWorld::new(self.config, observers)
                .on_clock(clock)
                .with_status_callback(say);
            let chaos = Chaos::new(self.config, &self.cluster, &world);
            let publishing = async {
                while let Some((at, event)) = events.recv().await {
                    world.triggers.see(at, &event);
                }
            };
            tokio::select! {
                biased;
                failed = chaos.run() => return failed.map(|never: Infallible| match never {}),
                gone = self.servers.gone() => return Err(gone),
                () = publishing => {}
            }
            chaos.heal().await?;
            world.flush();
            chaos.into_notes()
        };
        disturbances.notes = notes;
        let connection = self.target.connection();
        connection.wait_until_up(RECONNECT_TIMEOUT).await;
        Ok(disturbances)
    }

    /// The header block of every message in every stream, in order, or `None` if a stream has removed messages.
    ///
    /// # Errors
    /// The servers do not answer.
    pub async fn read_back(&self) -> Result<Option<Vec<Vec<u8>>>, LiveError> {
        let (connection, nothing) = (self.target.connection(), json!({}));
        let names = connection.call(READING, "STREAM.NAMES", &nothing).await?;
        let names = names["streams"].as_array().into_iter().flatten();
        let mut blocks = Vec::new();
        for name in names.filter_map(|name| name.as_str()) {
            let subject = format!("STREAM.INFO.{name}");
            let info = connection.call(READING, &subject, &nothing).await?;
            let last = info["state"]["last_seq"].as_u64().unwrap_or(0);
            if info["state"]["messages"] != last {
                return Ok(None);
            }
            let subject = &format!("STREAM.MSG.GET.{name}");
            let reads = stream::iter(1..=last).map(|sequence| async move {
                let request = json!({ "seq": sequence });
                let reply = connection.call(READING, subject, &request).await?;
                let encoded = reply["message"]["hdrs"].as_str().unwrap_or_default();
                let block = BASE64_STANDARD.decode(encoded);
                block.map_err(|error| {
                    LiveError::system("a stored message has invalid headers", error)
                })
            });
            let read: Vec<_> = reads.buffered(CONCURRENT_READS).try_collect().await?;
            blocks.extend(read);
        }
        Ok(Some(blocks))
    }
}

impl Observer for Disturbances {
    fn see(&mut self, at: Time, event: &Event) {
        self.events.push((at, *event));
    }
}
