//! Checks a scenario against what nats-server processes in simulated time can do.

use serde_json::Value;

use crate::error::{InputError, Problem};
use crate::path::KeyPath;
use crate::{BugOf, Config, FaultAction, Lane, SETTINGS_OF_REAL_SERVERS, Spec, Substrate, Trigger};

/// Each server is a process of about 40 MiB, with four routes to every other.
const MAX_SERVERS: u8 = 9;
/// The other keys of the server and disk tables that apply. The flag overrides the version.
const APPLIED: [&str; 3] = ["server.defects", "server.extra", "server.version"];
const REMEDY: &str = "remove it, or run the model without --real-server";

impl Spec {
    /// Checks that real servers in simulated time can run this scenario.
    ///
    /// # Errors
    /// A key or fault exists only in the model.
    pub fn check_real_server(&self) -> Result<(), InputError> {
        match self.config.unsupported_by_real_server(&self.document()?) {
            Some(problem) => Err(self.refuse(problem)),
            None => Ok(()),
        }
    }
}

impl Config {
    /// The first key that real servers in simulated time cannot apply, and why. `written` is the scenario's
    /// [document](Spec::document), because a calibration's defaults do no harm.
    pub fn not_on_real_server(&self, written: &Value) -> Option<(String, String)> {
        self.unsupported_by_real_server(written)
            .map(|problem| (problem.path.to_string(), problem.message))
    }

    /// The number of servers that the scenario needs.
    pub fn server_count(&self) -> u8 {
        match &self.cluster {
            Some(cluster) => cluster.node_count(),
            None => self.stream.replicas,
        }
    }

    fn unsupported_by_real_server(&self, written: &Value) -> Option<Problem> {
        self.unsupported_in(Lane::Wire(Substrate::Event))
            .or_else(|| self.model_only_fault())
            .or_else(|| model_only_key(written))
            .or_else(|| self.model_only_feature())
    }

    fn model_only_fault(&self) -> Option<Problem> {
        self.faults.iter().enumerate().find_map(|(index, fault)| {
            let (name, why) = match fault.action {
                FaultAction::SlowDisk | FaultAction::HoldDisk => {
                    ("action", "a real server's disk takes no simulated time")
                }
                FaultAction::PowerLoss => {
                    ("action", "a real server's files keep their unsynced data")
                }
                _ if fault.after == Some(Trigger::Stored) => (
                    "after",
                    "only the read-back shows what a real server stored",
                ),
                _ => return None,
            };
            let word = if name == "after" {
                "stored"
            } else {
                fault.word()
            };
            let path = key("faults").index(index).key(name);
            Some(refusal(
                path,
                &format!("\"{word}\" cannot apply, because {why}"),
            ))
        })
    }

    fn model_only_feature(&self) -> Option<Problem> {
        let mut defects = self.server.iter().flat_map(|server| &server.defects);
        if defects.any(|defect| !matches!(defect.bug_of(), BugOf::Publisher)) {
            let why = "cannot apply, because a real server has the bugs of its source";
            return Some(refusal(key("server").key("defects"), why));
        }
        if self.policy.is_some() {
            let why = "cannot apply, because nats-server has no such option";
            return Some(refusal(key("policy"), why));
        }
        if !self.consumers.is_empty() {
            let message = "cannot apply, because the simulator's consumers are part of the model; remove them, \
                           or consume in a program with --exec";
            return Some(Problem::new(key("consumers"), message));
        }
        if self.cluster.as_ref().is_some_and(|cluster| cluster.tls) {
            let why = "cannot apply, because the run must read the servers' traffic";
            return Some(refusal(key("cluster").key("tls"), why));
        }
        if self.server_count() > MAX_SERVERS {
            let message = format!("is too high for --real-server; use at most {MAX_SERVERS} nodes");
            return Some(Problem::new(key("cluster").key("nodes"), message));
        }
        None
    }
}

fn model_only_key(written: &Value) -> Option<Problem> {
    ["server", "disk", "raft", "cpu"]
        .into_iter()
        .find_map(|table| {
            let mut names = written[table].as_object()?.keys();
            let name = names.find(|name| {
                let path = format!("{table}.{name}");
                !SETTINGS_OF_REAL_SERVERS.contains(&path.as_str())
                    && !APPLIED.contains(&path.as_str())
            })?;
            let why = match (table, name.as_str()) {
                ("server", "repaired" | "all_repaired") => {
                    "a real server has the bugs of its source"
                }
                ("disk", _) => "a real server's disk takes no simulated time",
                (_, name) if table == "cpu" || name.ends_with("_cost") => {
                    "a real server's CPU takes no simulated time"
                }
                _ => "nats-server has no such option",
            };
            Some(refusal(
                key(table).key(name),
                &format!("cannot apply, because {why}"),
            ))
        })
}

fn refusal(path: KeyPath, why: &str) -> Problem {
    Problem::new(path, format!("{why}; {REMEDY}"))
}

fn key(name: &str) -> KeyPath {
    KeyPath::root().key(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(keys: &str) -> Result<(), String> {
        let scenario = Spec::parse("x.toml", &format!("{keys}\n[[publishers]]\n")).unwrap();
        scenario
            .check_real_server()
            .map_err(|error| error.to_string())
    }

    #[test]
    fn accepts_options_of_real_servers() {
        let keys = "stream.replicas = 3\nserver.ingest_messages = 9\nserver.extra.debug = true\n\
                    disk.sync = 'always'\nnetwork.route_latency = '1ms'\n\
                    faults = [{ action = 'drop', frame = 'flow-ack' }, { action = 'kill', from = '1s' }]";
        assert_eq!(check(keys), Ok(()));
    }

    #[test]
    fn refuses_model_only_keys_by_name() {
        for (keys, name) in [
            (
                "faults = [{ action = 'power-loss', from = '1s' }]",
                "faults[0].action",
            ),
            (
                "faults = [{ action = 'cut', after = 'stored' }]",
                "faults[0].after",
            ),
            ("disk.write_latency = '1ms'", "disk.write_latency"),
            ("server.all_repaired = true", "server.all_repaired"),
            ("server.defects = ['ghost-batch']", "server.defects"),
            ("server.flow_total = 1", "server.flow_total"),
            ("policy.ack_delay = '1ms'", "policy"),
        ] {
            let error = check(keys).unwrap_err();
            assert!(error.starts_with("x.toml:1"), "{error}");
            assert!(
                error.contains(name) && error.contains("cannot apply"),
                "{error}"
            );
        }
    }
}
