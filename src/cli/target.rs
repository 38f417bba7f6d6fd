//! `--local`, `--servers` and the connection options: which servers a command loads.

use clap::Args;

use super::Failure;
use super::access::AccessArguments;
use super::credential::Environment;
use crate::Cluster;
use tidegate_report::shell_word;
use tidegate_scenario::MAX_LOCAL_SERVERS;

#[derive(Args, Debug)]
#[command(next_help_heading = "Servers")]
pub(super) struct TargetArguments {
    /// Start N local nats-server processes, 1 to 7
    #[arg(long, value_name = "N", value_parser = parse_local)]
    pub(super) local: Option<u8>,
    /// Connect to existing servers; `env` reads NATS_URL and the other NATS_* variables
    #[arg(
        long,
        value_name = "URL,…|env",
        value_delimiter = ',',
        conflicts_with = "local"
    )]
    servers: Vec<String>,
    #[command(flatten)]
    access: AccessArguments,
}

fn parse_local(text: &str) -> Result<u8, String> {
    let count = text.parse().ok();
    count
        .filter(|count| (1..=MAX_LOCAL_SERVERS).contains(count))
        .ok_or_else(|| format!("expected 1 to {MAX_LOCAL_SERVERS}"))
}

impl TargetArguments {
    /// The cluster that the options select, if they select one.
    pub(super) fn cluster(&self) -> Result<Option<Cluster>, Failure> {
        Ok(
            match self
                .access
                .connector(&self.servers, &Environment::of_process())?
            {
                None => self.local.map(Cluster::local).transpose()?,
                Some(connector) => Some(Cluster::from_connector(connector)),
            },
        )
    }

    /// The options for a command that repeats the run, each after a space. They contain no secret:
    /// [`cluster`](Self::cluster) refuses credentials in arguments.
    pub(super) fn replay(&self) -> String {
        let servers = (!self.servers.is_empty()).then(|| ("servers", self.servers.join(",")));
        let local = self.local.map(|count| ("local", count.to_string()));
        let options = servers.into_iter().chain(self.access.words()).chain(local);
        options
            .map(|(name, value)| {
                if value.is_empty() {
                    format!(" --{name}")
                } else {
                    format!(" --{name} {}", shell_word(&value))
                }
            })
            .collect()
    }
}
