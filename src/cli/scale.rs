//! `--threads`, `--control` and `--workers`: the cores and machines that a command uses.

use std::num::NonZero;
use std::sync::Arc;

use clap::{Args, ValueHint};
use tidegate_control::Coordinator;

use super::access::AccessArguments;
use super::address::{ENVIRONMENT, named};
use super::credential::Environment;
use super::{Failure, print};
use crate::Cluster;
use tidegate_live::Connector;
use tidegate_report::shell_word;
use tidegate_scenario::LiveServers;

/// Replaces `NATS_` in the variables for the control server, so that it never receives the credentials
/// of the cluster under test.
const PREFIX: &str = "TIDEGATE_CONTROL_";
/// Determines how many simulations are queued without `--workers`.
const ASSUMED_WORKERS: NonZero<u32> = NonZero::new(4).unwrap();

#[derive(Args, Debug)]
#[command(next_help_heading = "Scaling")]
pub(super) struct ControlArguments {
    /// JetStream server that connects commands and workers; `env` reads TIDEGATE_CONTROL_URL
    #[arg(long, value_name = "URL,…|env", value_delimiter = ',')]
    control: Vec<String>,
    /// NATS CLI context for the control server
    #[arg(long, value_name = "NAME")]
    control_context: Option<String>,
    /// Credentials file for the control server; see also TIDEGATE_CONTROL_USER, _PASSWORD, _TOKEN and _CA
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, requires = "control")]
    control_creds: Option<String>,
}

impl ControlArguments {
    /// The control server, if the options name one.
    pub(super) fn connector(&self) -> Result<Option<Connector>, Failure> {
        if self.control.is_empty() && self.control_context.is_none() {
            return Ok(None);
        }
        let creds = if self.control_creds.is_some() {
            "--control-creds"
        } else {
            "NATS_CREDS"
        };
        self.resolve().map_err(|failure| {
            Failure::Usage(
                failure
                    .to_string()
                    .replace("NATS_CREDS", creds)
                    .replace("NATS_", PREFIX)
                    .replace("--servers", "--control"),
            )
        })
    }

    /// Resolves the settings as `--servers env` does, in an environment with the variables renamed.
    fn resolve(&self) -> Result<Option<Connector>, Failure> {
        let urls = match &self.control[..] {
            [] => None,
            [only] if only == ENVIRONMENT => None,
            urls => Some(named("--control", urls, None, ", or use --control-creds")?.join(",")),
        };
        let options = [
            ("NATS_URL", urls),
            ("NATS_CONTEXT", self.control_context.clone()),
            ("NATS_CREDS", self.control_creds.clone()),
        ];
        let options = options
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)));
        let variables = Environment::of_process()
            .0
            .into_iter()
            .filter(|(name, _)| !name.starts_with("NATS_"));
        let mut environment = Environment(
            variables
                .map(|(name, value)| (name.replace(PREFIX, "NATS_"), value))
                .collect(),
        );
        environment.0.extend(options);
        AccessArguments::default().connector(&[ENVIRONMENT.to_owned()], &environment)
    }
}

#[derive(Args, Debug)]
#[command(next_help_heading = "Scaling")]
pub(super) struct PoolArguments {
    #[command(flatten)]
    server: ControlArguments,
    /// Workers to spread live publishers over; simulations use every worker, and queue enough jobs for N
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    workers: Option<u32>,
}

impl PoolArguments {
    /// Connects to the control server, if the options name one.
    pub(super) fn coordinator(&self) -> Result<Option<Coordinator>, Failure> {
        match (
            self.server.connector()?,
            self.workers.and_then(NonZero::new),
        ) {
            (Some(control), workers) => Ok(Some(Coordinator::connect(
                &control,
                workers.unwrap_or(ASSUMED_WORKERS),
                print::note,
            )?)),
            (None, Some(_)) => Err(usage(
                "--workers needs --control URL, the server that the workers were started with",
            )),
            (None, None) => Ok(None),
        }
    }
}

#[derive(Args, Debug)]
#[command(next_help_heading = "Scaling")]
pub(super) struct ScaleArguments {
    /// Load generator threads per machine [default: one per spare core, leaving most to local servers]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1024))]
    threads: Option<u32>,
    #[command(flatten)]
    pool: PoolArguments,
}

impl ScaleArguments {
    /// Sets the threads and workers that load `cluster`.
    pub(super) fn apply(&self, cluster: Cluster) -> Result<Cluster, Failure> {
        if self.pool.server.connector()?.is_some() {
            if cluster.kind() != LiveServers::Given {
                return Err(usage(
                    "workers load only the servers that they were started with; name the same cluster with --servers or --context instead of using local servers",
                ));
            }
            if self.pool.workers.is_none() {
                return Err(usage(
                    "--control needs --workers N, the number of workers to spread the publishers over",
                ));
            }
        }
        let cluster = cluster.threads(self.threads.unwrap_or(0));
        Ok(match self.pool.coordinator()? {
            Some(coordinator) => cluster.workers(Arc::new(coordinator)),
            None => cluster,
        })
    }

    /// The workers for simulations, if any.
    pub(super) fn simulators(&self) -> Result<Option<Coordinator>, Failure> {
        match self.threads {
            Some(_) => Err(usage(
                "--threads applies only to real servers; use --jobs for simulations",
            )),
            None => self.pool.coordinator(),
        }
    }

    /// The options for a command that repeats the run, each after a space. They contain no secret.
    pub(super) fn replay(&self) -> String {
        let PoolArguments { server, workers } = &self.pool;
        let options = [
            ("threads", self.threads.map(|threads| threads.to_string())),
            (
                "control",
                (!server.control.is_empty()).then(|| server.control.join(",")),
            ),
            ("control-context", server.control_context.clone()),
            ("control-creds", server.control_creds.clone()),
            ("workers", workers.map(|workers| workers.to_string())),
        ];
        options
            .into_iter()
            .filter_map(|(name, value)| Some(format!(" --{name} {}", shell_word(&value?))))
            .collect()
    }
}

/// In an error of the control server, replaces the target's options with the equivalent variables.
pub(super) fn with_control_hints(mut error: String) -> String {
    if error.starts_with("control server:") {
        for (option, variable) in [
            ("--tlsca", "CA"),
            ("--tlscert", "CERT"),
            ("--tlskey", "KEY"),
        ] {
            error = error.replace(option, &format!("{PREFIX}{variable}"));
        }
        for option in ["--tlsfirst", "--inbox-prefix"] {
            error = error.replace(option, &format!("a --control-context that sets {option}"));
        }
    }
    error
}

fn usage(message: &str) -> Failure {
    Failure::Usage(message.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_of_the_control_server_get_its_hints() {
        let hinted = |error: &str| with_control_hints(error.to_owned());
        assert_eq!(
            hinted("control server: pass --tlsca"),
            "control server: pass TIDEGATE_CONTROL_CA"
        );
        assert_eq!(hinted("worker a: pass --tlsca"), "worker a: pass --tlsca");
    }
}
