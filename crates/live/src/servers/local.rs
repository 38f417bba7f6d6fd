//! Runs a local nats-server or cluster on 127.0.0.1, in a temporary directory.
//!
//! A guard process ensures that no server outlives tidegate; see `node`.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tempfile::TempDir;

use crate::connection::access::Access;
use crate::connection::connect::Connector;
use crate::error::LiveError;
use crate::faults::links::Links;
use crate::generator::clock::Clock;
use crate::monitoring::poll::Monitored;
use crate::servers::deployment::Deployment;
use crate::servers::layout::Layout;
use crate::servers::node::Node;

/// Startup is retried because another process may take a port between selection and use.
const PORT_ATTEMPTS: u32 = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between liveness checks during a run.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Options for starting local servers.
#[derive(Clone, Debug)]
pub struct Options {
    /// The nats-server to run.
    pub binary: PathBuf,
    /// Extra configuration for each server, such as `jetstream { limits { batch { timeout: "700ms" } }
    /// }`. The store directory, ports and cluster are already configured; users are not.
    pub extra_config: String,
    /// Startup timeout.
    pub patience: Duration,
    /// Preferred client ports, one per server. If empty, free ports are chosen.
    pub ports: Vec<u16>,
    /// Enables fault proxies on client links and routes, with dedicated proxies for these publishers.
    /// `None` disables them.
    pub links: Option<BTreeSet<u32>>,
    /// Set this at any time to cancel startup.
    pub stop: Arc<AtomicBool>,
}

impl Options {
    /// Defaults to free ports, no extra configuration and a 30 s timeout.
    pub fn new(binary: impl Into<PathBuf>) -> Self {
        Self {
            binary: binary.into(),
            extra_config: String::new(),
            patience: Duration::from_secs(30),
            ports: Vec::new(),
            links: None,
            stop: Arc::default(),
        }
    }
}

/// Running servers. Dropping them stops them and removes their files.
#[derive(Debug)]
pub struct LocalServers {
    nodes: Vec<Node>,
    urls: Vec<String>,
    names: Vec<String>,
    monitors: Vec<String>,
    links: Option<Box<Links>>,
    /// What clients must trust, if the servers offer TLS.
    certificate: Option<PathBuf>,
    directory: Option<TempDir>,
}

impl LocalServers {
    /// Starts `count` servers (at least 1) and waits until JetStream accepts streams on all of them.
    ///
    /// # Errors
    /// Fails if the binary cannot run, a server exits or times out, or `options.stop` is set. Server
    /// failures include the end of the log. No process is left running.
    pub fn start(count: usize, options: &Options) -> Result<Self, LiveError> {
        Self::deploy(&Deployment::plain(count), options)
    }

    /// Like [`LocalServers::start`], with the zones, cores and server options of `deployment`.
    ///
    /// # Errors
    /// See [`LocalServers::start`].
    pub fn deploy(deployment: &Deployment, options: &Options) -> Result<Self, LiveError> {
        let mut attempt = 1;
        loop {
            let preferred: &[u16] = if attempt == 1 { &options.ports } else { &[] };
            match Self::try_start(deployment, options, preferred) {
                Err(StartError::PortTaken(error)) if attempt == PORT_ATTEMPTS => return Err(error),
                Err(StartError::PortTaken(_)) => attempt += 1,
                Err(StartError::Other(error)) => return Err(error),
                Ok(servers) => return Ok(servers),
            }
        }
    }

    /// One client URL per server. Link faults do not affect these addresses.
    pub fn urls(&self) -> &[String] {
        &self.urls
    }

    /// Routes publishers through the fault proxies, if any, and enables TLS if the servers offer it.
    ///
    /// # Errors
    /// Never fails in practice, since proxy addresses are valid URLs.
    pub fn lead(&self, connector: Connector) -> Result<Connector, LiveError> {
        let connector = match &self.certificate {
            Some(certificate) => connector.with_access(Access {
                root_certificates: Some(certificate.clone()),
                ..Access::default()
            }),
            None => connector,
        };
        connector.by(self.links().filter(|links| links.has_clients()))
    }

    /// Process ids of the servers.
    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(Node::server_pid).collect()
    }

    /// The CPU time of each server's current process so far. Empty if the system does not report it.
    pub(crate) fn cpu_ns(&self) -> Vec<u64> {
        let all: Option<_> = self.nodes.iter().map(Node::cpu_ns).collect();
        all.unwrap_or_default()
    }

    /// The servers' log files, which are deleted when the servers stop.
    pub fn logs(&self) -> Vec<PathBuf> {
        self.nodes.iter().map(Node::log).collect()
    }

    /// The end of every log, for error messages.
    pub fn log_tail(&self) -> String {
        self.nodes.iter().map(Node::log_tail).collect()
    }

    /// Describes each server that exited unexpectedly.
    pub fn losses(&self) -> Vec<String> {
        let count = self.nodes.len();
        let exited_unexpectedly = |(_, node): &(u32, &Node)| !node.is_ended_by_fault();
        let numbered = (1..).zip(&self.nodes).filter(exited_unexpectedly);
        numbered
            .filter_map(|(number, node)| {
                Some(format!(
                    "nats-server {number} of {count}: {}",
                    node.ended()?
                ))
            })
            .collect()
    }

    /// The server names, in index order.
    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }

    /// The servers with their monitoring ports.
    pub(crate) fn monitored(&self) -> impl Iterator<Item = Monitored> + '_ {
        let numbered = self.monitors.iter().enumerate();
        numbered.map(|(number, url)| Monitored {
            name: Some(format!("server {number}")),
            url: url.clone(),
        })
    }

    /// The fault proxies, if any.
    pub(crate) fn links(&self) -> Option<&Links> {
        self.links.as_deref()
    }

    /// The number of servers.
    pub(crate) fn count(&self) -> usize {
        self.nodes.len()
    }

    /// Returns a server by its zero-based index.
    pub(crate) fn node(&self, index: u8) -> Option<&Node> {
        self.nodes.get(usize::from(index))
    }

    /// Returns an error if all servers have died. One stopped by a fault does not count, since it may
    /// restart.
    pub fn death(&self) -> Option<LiveError> {
        if self.nodes.iter().any(Node::is_ended_by_fault) {
            return None;
        }
        let ends: Vec<String> = self.nodes.iter().map(Node::ended).collect::<Option<_>>()?;
        Some(LiveError::ServerDied {
            how: ends.join("; "),
            log: self.log_tail(),
        })
    }

    /// Completes when all local servers have died.
    pub async fn gone(&self) -> LiveError {
        loop {
            if let Some(death) = self.death() {
                return death;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Stops the servers and deletes their files.
    ///
    /// # Errors
    /// Fails if a server is still running after 10 s or its files cannot be deleted.
    pub fn stop(mut self) -> Result<(), LiveError> {
        self.shut_down()
    }

    fn try_start(
        deployment: &Deployment,
        options: &Options,
        ports: &[u16],
    ) -> Result<Self, StartError> {
        let directory = tempfile::Builder::new()
            .prefix("tidegate-")
            // The servers' configuration may hold secrets.
            .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700))
            .tempdir()
            .map_err(|error| LiveError::system("cannot create a temporary directory", error))?;
        let count = deployment.count();
        let layout = {
            // The proxies' thread starts here.
            let _pinned = deployment.pin_generator();
            Layout::new(deployment, options, ports, directory.path())?
        };
        let mut servers = Self {
            nodes: Vec::with_capacity(count),
            urls: layout.urls(),
            names: (0..count).map(|index| layout.name(index)).collect(),
            monitors: layout.monitors(),
            links: None,
            certificate: layout.certificate(),
            directory: Some(directory),
        };
        for index in 0..count {
            let _pinned = deployment.pin(index);
            let node = Node::spawn(&options.binary, layout.node(index), layout.root())?;
            servers.nodes.push(node);
        }
        servers.wait_ready(&layout, options)?;
        servers.links = layout.into_links().map(Box::new);
        Ok(servers)
    }

    fn wait_ready(&self, layout: &Layout<'_>, options: &Options) -> Result<(), StartError> {
        let clock = Clock::start();
        let timeout = options.patience;
        loop {
            if options.stop.load(Ordering::Relaxed) {
                return Err(StartError::Other(LiveError::Stopped));
            }
            for node in &self.nodes {
                check_alive(node)?;
            }
            let Err(last) = layout.is_ready() else {
                return Ok(());
            };
            if clock.is_past(timeout) {
                return Err(StartError::Other(LiveError::LocalServer {
                    reason: format!("not ready within {} s: {last}", timeout.as_secs()),
                    log: self.log_tail(),
                }));
            }
            std::thread::park_timeout(POLL_INTERVAL);
        }
    }

    fn shut_down(&mut self) -> Result<(), LiveError> {
        let Some(directory) = self.directory.take() else {
            return Ok(());
        };
        for node in &self.nodes {
            node.close_pipe();
        }
        for node in &mut self.nodes {
            node.wait_for_exit()?;
        }
        let path = directory.keep();
        match fs::remove_dir_all(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(LiveError::system(
                format!("cannot remove {}", path.display()),
                error,
            )),
            _ => Ok(()),
        }
    }
}

impl Drop for LocalServers {
    fn drop(&mut self) {
        // Errors cannot be reported here. The guards clean up whatever remains.
        let _ = self.shut_down();
    }
}

/// Fails if a server exited during startup, for example because its port was taken.
fn check_alive(node: &Node) -> Result<(), StartError> {
    let Some(reason) = node.ended() else {
        return Ok(());
    };
    let log = node.log_tail();
    let taken = log.contains("address already in use");
    let error = LiveError::LocalServer { reason, log };
    Err(if taken {
        StartError::PortTaken(error)
    } else {
        StartError::Other(error)
    })
}

enum StartError {
    PortTaken(LiveError),
    Other(LiveError),
}

impl From<LiveError> for StartError {
    fn from(error: LiveError) -> Self {
        Self::Other(error)
    }
}
