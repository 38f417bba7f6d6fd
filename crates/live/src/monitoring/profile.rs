//! Takes CPU profiles of the servers, and finds the time of a stream's serial loops in them.

use std::time::Duration;

use base64::Engine as _;
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use super::poll::{Endpoint, get};
use super::pprof::cumulative_ns;
use super::responses::body;
use crate::{Connector, LocalServers};

/// The goroutines of nats-server that ingest, append to the Raft log, and apply committed entries.
const LOOPS: [&str; 3] = [
    "server.(*stream).internalLoop",
    "server.(*raft).run",
    "server.(*jetStream).monitorStream",
];
/// How long after the end of a profile its bytes may arrive.
const PATIENCE: Duration = Duration::from_secs(2);
const PROFILEZ: &str = "$SYS.REQ.SERVER.PING.PROFILEZ";
/// What a server with `prof_port` logs before the port.
const PORT_NOTICE: &str = "profiling port: ";

/// A way to get CPU profiles from a deployment.
#[non_exhaustive]
pub enum Profiler {
    /// The URL of each server's profiling port.
    Ports(Vec<String>),
    /// A connector for the system account.
    System(Box<Connector>),
}

impl Profiler {
    /// For local servers that were started with `prof_port`.
    pub fn local(servers: &LocalServers) -> Option<Self> {
        let url = |log| {
            let text = std::fs::read_to_string(log).ok()?;
            let (_, rest) = text.rsplit_once(PORT_NOTICE)?;
            let port: u16 = rest.lines().next()?.trim().parse().ok()?;
            Some(format!("http://127.0.0.1:{port}"))
        };
        let urls: Option<Vec<String>> = servers.logs().into_iter().map(url).collect();
        urls.map(Self::Ports)
    }

    /// Profiles all servers for `seconds`. Returns the most CPU nanoseconds that one of them spent in ingest loops, in
    /// Raft logs and in apply loops.
    ///
    /// # Errors
    /// No server sent a profile, or one sent an error.
    pub fn loop_ns(&self, seconds: u64) -> Result<[u64; 3], String> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        let profiles = crate::block_on(&runtime, async {
            match self {
                Self::Ports(urls) => {
                    try_join_all(urls.iter().map(|url| from_port(url, seconds))).await
                }
                Self::System(connector) => from_system_account(connector, seconds).await,
            }
        })?;
        let mut most = [0; 3];
        for profile in &profiles {
            for (most, nanos) in most.iter_mut().zip(cumulative_ns(profile, LOOPS)?) {
                *most = nanos.max(*most);
            }
        }
        if most[0] == 0 {
            return Err("no profile shows a stream's loop".to_owned());
        }
        Ok(most)
    }
}

async fn from_port(url: &str, seconds: u64) -> Result<Vec<u8>, String> {
    let endpoint = Endpoint::find(url).await?;
    let path = format!("debug/pprof/profile?seconds={seconds}");
    let response = tokio::time::timeout(
        Duration::from_secs(seconds) + PATIENCE,
        get(&endpoint, &path),
    )
    .await
    .map_err(|_| format!("{url} timed out"))?
    .map_err(|error| format!("{url}: {error}"))?;
    Ok(body(&response)
        .map_err(|error| format!("{url}: {error}"))?
        .to_vec())
}

async fn from_system_account(connector: &Connector, seconds: u64) -> Result<Vec<Vec<u8>>, String> {
    let connection = connector
        .renewed()
        .connect()
        .await
        .map_err(|error| error.to_string())?;
    let (client, duration) = (&connection.client, Duration::from_secs(seconds));
    let inbox = client.new_inbox();
    let mut replies = client
        .subscribe(inbox.clone())
        .await
        .map_err(|error| error.to_string())?;
    let request = json!({ "name": "cpu", "duration": duration.as_nanos() as u64 }).to_string();
    client
        .publish_with_reply(PROFILEZ, inbox, request.into())
        .await
        .map_err(|error| error.to_string())?;
    // The number of servers is unknown, so replies are collected until the deadline.
    let deadline = tokio::time::Instant::now() + duration + PATIENCE;
    let mut profiles = Vec::new();
    while let Ok(Some(reply)) = tokio::time::timeout_at(deadline, replies.next()).await {
        if reply.status.is_some() {
            break;
        }
        profiles.push(decode(&reply.payload)?);
    }
    if profiles.is_empty() {
        return Err(format!(
            "no server replied to {PROFILEZ}; it needs a user of the system account"
        ));
    }
    Ok(profiles)
}

fn decode(reply: &[u8]) -> Result<Vec<u8>, String> {
    let reply: Value =
        serde_json::from_slice(reply).map_err(|error| format!("PROFILEZ: {error}"))?;
    let Some(profile) = reply["data"]["profile"].as_str() else {
        let why = reply["error"]["description"]
            .as_str()
            .or_else(|| reply["data"]["error"].as_str());
        return Err(format!(
            "PROFILEZ failed: {:?}",
            why.unwrap_or("no profile")
        ));
    };
    let decoded = base64::engine::general_purpose::STANDARD.decode(profile);
    decoded.map_err(|error| format!("PROFILEZ: {error}"))
}
