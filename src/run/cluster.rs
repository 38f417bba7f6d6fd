//! The servers of live runs: an existing deployment, or local processes started on demand.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Error, RunOptions};
use tidegate_live::shard::{Sharding, Workers};
use tidegate_live::{
    Access, Ceilings, Connector, Deployment, LiveError, LocalServers, Options, Profiler,
    SearchPaths, find_server,
};
use tidegate_report::RunReport;
use tidegate_report::shell_word;
use tidegate_scenario::{LiveServers, MAX_LOCAL_SERVERS, Spec};
use tidegate_scenario::{redact_urls, referenced_variables};

const CANCELLED_WHILE_STARTING: &str =
    "interrupted while servers were starting; stopping them takes a few seconds";

/// Real NATS servers. One cluster serves any number of runs, one at a time.
#[non_exhaustive]
pub struct Cluster {
    pub(super) servers: Servers,
    /// The generator's maximum rates, measured once per kind of load.
    pub(super) ceilings: Ceilings,
    pub(super) sharding: Sharding,
    pub(super) watcher: Option<Watcher>,
}

/// Receives the interim results of a run.
pub(super) type Watcher = Box<dyn Fn(RunReport) + Send + Sync>;

pub(super) enum Servers {
    Existing(Box<Connector>),
    Local {
        count: u8,
        running: Option<LocalServers>,
        /// What the running servers provide; `None` if they must not be reused.
        provided: Option<Requirements>,
    },
}

/// What a scenario needs from local servers. They are restarted when it changes.
#[derive(PartialEq, Eq)]
pub(super) struct Requirements {
    deployment: Box<Deployment>,
    /// Whether links pass through fault proxies, and which publishers get their own.
    proxied: Option<BTreeSet<u32>>,
}

impl Cluster {
    /// One to seven `nats-server` processes on 127.0.0.1. The first run starts them, after fetching the
    /// binary if necessary. Dropping the cluster stops them and deletes their data.
    ///
    /// # Errors
    /// `count` is out of range.
    pub fn local(count: u8) -> Result<Self, Error> {
        if !(1..=MAX_LOCAL_SERVERS).contains(&count) {
            return Err(Error::Refused(format!(
                "a local cluster has 1 to {MAX_LOCAL_SERVERS} servers, not {count}"
            )));
        }
        Ok(Self::of(Servers::Local {
            count,
            running: None,
            provided: None,
        }))
    }

    /// An existing deployment. Each run connects to it.
    ///
    /// # Errors
    /// There is no URL, or one is malformed.
    pub fn existing(urls: &[impl AsRef<str>], access: Access) -> Result<Self, Error> {
        let urls: Vec<String> = urls.iter().map(|url| url.as_ref().to_owned()).collect();
        if urls.is_empty() {
            return Err(Error::Refused("name at least one server URL".to_owned()));
        }
        let connector = Connector::new(&urls).map_err(|error| Error::Refused(error.to_string()))?;
        Ok(Self::from_connector(connector.with_access(access)))
    }

    /// An existing deployment that needs settings beyond [`Access`], such as an inbox prefix.
    pub fn from_connector(connector: Connector) -> Self {
        Self::of(Servers::Existing(Box::new(connector)))
    }

    /// Spreads the publishers of each run over this many threads instead of one. 0 chooses a number that
    /// suits the machine, as the command line does.
    #[must_use]
    pub fn threads(mut self, threads: u32) -> Self {
        self.sharding.threads = std::num::NonZero::new(threads);
        self
    }

    /// Changes the number of local servers for the next run.
    pub(crate) const fn resize(&mut self, servers: u8) {
        if let Servers::Local { count, .. } = &mut self.servers {
            *count = servers;
        }
    }

    /// Whether the next runs are soak tests.
    pub(crate) const fn set_soak(&mut self, is_soak: bool) {
        self.sharding.is_soak = is_soak;
    }

    /// Passes interim results of the next run to `watcher`, which must not block.
    pub(crate) fn watch_next_run(&mut self, watcher: impl Fn(RunReport) + Send + Sync + 'static) {
        self.watcher = Some(Box::new(watcher));
    }

    /// Lets other machines publish.
    pub(crate) fn workers(mut self, workers: Arc<dyn Workers>) -> Self {
        self.sharding.workers = Some(workers);
        self
    }

    /// Stops local servers. Unlike dropping the cluster, this reports a failure.
    ///
    /// # Errors
    /// A process did not exit.
    pub fn stop(self) -> Result<(), Error> {
        match self.servers {
            Servers::Local {
                running: Some(servers),
                ..
            } => Ok(servers.stop()?),
            Servers::Local { running: None, .. } | Servers::Existing(_) => Ok(()),
        }
    }

    /// The profiling ports of local servers that are running with `prof_port`.
    pub(crate) fn local_profiler(&self) -> Option<Profiler> {
        match &self.servers {
            Servers::Local { running, .. } => Profiler::local(running.as_ref()?),
            Servers::Existing(_) => None,
        }
    }

    pub(crate) const fn kind(&self) -> LiveServers {
        match self.servers {
            Servers::Existing(_) => LiveServers::Given,
            Servers::Local { count, .. } => LiveServers::Own(count),
        }
    }

    /// The command-line option that selects this cluster, without credentials.
    pub(crate) fn option(&self) -> String {
        self.servers.option()
    }

    fn of(servers: Servers) -> Self {
        Self {
            servers,
            ceilings: Ceilings::default(),
            sharding: Sharding::default(),
            watcher: None,
        }
    }
}

impl Servers {
    /// The command-line option that selects these servers, without credentials.
    pub(super) fn option(&self) -> String {
        match self {
            Self::Local { count, .. } => format!("--local {count}"),
            Self::Existing(connector) => {
                let urls = connector.shown().replace(", ", ",");
                format!("--servers {}", shell_word(&urls))
            }
        }
    }

    /// Makes the next run start new local servers: an aborted run may leave streams and faults behind.
    pub(super) fn invalidate(&mut self) {
        if let Self::Local { provided, .. } = self {
            *provided = None;
        }
    }

    /// How local servers are set up for `scenario`.
    pub(super) fn deployment(&self, scenario: &Spec) -> Option<Deployment> {
        match self {
            Self::Local { count, .. } => Some(Deployment::of(scenario, *count)),
            Self::Existing(_) => None,
        }
    }

    /// Starts local servers unless suitable ones are running.
    pub(super) fn prepare(
        &mut self,
        scenario: &Spec,
        options: &RunOptions<'_>,
    ) -> Result<(Connector, Option<&LocalServers>), Error> {
        let config = &scenario.config;
        let (count, running, provided) = match self {
            Self::Existing(connector) => {
                return Ok((
                    connector.renewed().requiring_cleanup(!options.keep_streams),
                    None,
                ));
            }
            Self::Local {
                count,
                running,
                provided,
            } => (*count, running, provided),
        };
        let required = Requirements {
            deployment: Box::new(Deployment::of(scenario, count)),
            proxied: config.disturbed_links(),
        };
        let servers = match running.take() {
            Some(servers) if provided.as_ref() == Some(&required) => servers,
            unsuitable => {
                unsuitable.map_or(Ok(()), LocalServers::stop)?;
                start(scenario, &required, options)?
            }
        };
        *provided = Some(required);
        let servers = running.insert(servers);
        Ok((
            servers.lead(Connector::new(servers.urls())?)?,
            Some(servers),
        ))
    }
}

/// Refuses a `server.extra` that refers to variables which are not set.
fn check_variables(scenario: &Spec) -> Result<(), Error> {
    let options = serde_json::json!(scenario.config.server_options()).to_string();
    let missing: Vec<&str> = referenced_variables(&options)
        .into_iter()
        .filter(|name| std::env::var_os(name).is_none())
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "{}: server.extra: refers to environment variables that are not set; export {}",
        scenario.file,
        missing.join(", ")
    )))
}

fn start(
    scenario: &Spec,
    required: &Requirements,
    options: &RunOptions<'_>,
) -> Result<LocalServers, Error> {
    check_variables(scenario)?;
    let (cancel, mut log) = (&options.cancel, options.log);
    let binary =
        cancel.or_abandon(move || find_server(None, &SearchPaths::of_process(), &mut log))??;
    let options = Options {
        stop: Arc::clone(cancel.flag()),
        links: required.proxied.clone(),
        ..Options::new(binary.path)
    };
    let started = cancel.notifying(
        || log(CANCELLED_WHILE_STARTING),
        || LocalServers::deploy(&required.deployment, &options),
    );
    started.map_err(|error| match (&error, &scenario.config.server) {
        (LiveError::LocalServer { log, .. }, Some(_)) => {
            // The server prefixes its complaint with the position in the generated file.
            let complaint = log
                .lines()
                .find_map(|line| line.split_once("server.conf:")?.1.split_once(' '));
            complaint.map(|(_, why)| why).map_or_else(
                || error.clone().into(),
                |why| {
                    Error::Refused(format!(
                        "{}: server.extra: nats-server refuses it: {}",
                        scenario.file,
                        redact_urls(why)
                    ))
                },
            )
        }
        _ => error.into(),
    })
}
