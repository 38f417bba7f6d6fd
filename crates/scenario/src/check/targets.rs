//! Checks a scenario against the capabilities of the simulator or of a live run.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;

use super::sizes::check_sizes;
use crate::error::{InputError, Problem};
use crate::keys::slo::{Slo, SloMetric};
use crate::path::KeyPath;
use crate::shown::shown;
use crate::{
    ClientKind, Compression, Config, FaultAction, MAX_LIVE_PAYLOAD, PersistMode, Publishers,
    Retention, Spec, Trigger,
};
use tidegate_core::units::Bytes;
use tidegate_model::nats::MAX_PAYLOAD_BYTES;

/// The `[server]` and `[disk]` keys that map to nats-server options and are applied to local
/// servers.
pub const SETTINGS_OF_REAL_SERVERS: [&str; 10] = [
    "server.atomic_batch_messages",
    "server.batch_idle_timeout",
    "server.batches_per_server",
    "server.batches_per_stream",
    "server.ingest_bytes",
    "server.ingest_messages",
    "server.max_pending",
    "server.write_deadline",
    "disk.sync",
    "disk.sync_interval",
];

/// Publisher limit in the wire lane, set by the server's connection limit.
const PUBLISHERS_ON_WIRE: u32 = 10_000;
/// Publisher limit on turmoil, which visits every pair of hosts on each step.
const PUBLISHERS_ON_TURMOIL: u32 = 200;

/// The note for `live.monitor` in a run on local servers.
const MONITOR_IGNORED: &str = "is ignored with local servers, which are monitored automatically; \
                               use --servers, or remove the key";
const PLACEMENT_IGNORED: &str = "is ignored with local servers; use --servers, or remove the key";
/// The note for server options in a run on external servers.
const OPTION_IGNORED: &str = "is ignored with external servers, which keep their own \
                              configuration; use --local, or remove the key";

/// The servers of a live run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LiveServers {
    /// This many local servers, started for the run.
    Own(u8),
    /// Existing, external servers.
    Given,
}

/// A simulation mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Pure state machines on an event queue.
    Event,
    /// Real client code over the client protocol, on this substrate.
    Wire(Substrate),
}

/// The simulated network under the wire lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Substrate {
    /// The built-in network, with exact timing, bandwidth and windows.
    Event,
    /// The turmoil crate, as a cross-check. It has 1 ms steps and no bandwidth model.
    Turmoil,
}

impl Config {
    /// The default lane: the event lane if it runs every client, otherwise the wire lane. Format 1 keeps its traces,
    /// so its synchronous and asynchronous publishers stay in the wire lane.
    pub fn lane(&self) -> Lane {
        let prefers_events = |group: &Publishers| {
            group.client == ClientKind::Core || (group.client.is_plain() && self.format >= 2)
        };
        if self.publishers.iter().all(prefers_events) {
            Lane::Event
        } else {
            Lane::Wire(Substrate::Event)
        }
    }

    /// The first setting that `lane` does not support, as a key and a message.
    ///
    /// [`Spec::check_simulatable`] reports the same with a file and line.
    pub fn not_simulated(&self, lane: Lane) -> Option<(String, String)> {
        self.unsupported_in(lane)
            .or_else(|| self.unsupported_by_model())
            .map(|problem| (problem.path.to_string(), problem.message))
    }

    pub(crate) fn unsupported_in(&self, lane: Lane) -> Option<Problem> {
        match lane {
            Lane::Event => {}
            Lane::Wire(substrate) => return self.unsupported_on_wire(substrate),
        }
        let mut groups = self.publishers.iter();
        let index = groups
            .position(|group| group.client != ClientKind::Core && !group.client.is_plain())?;
        let message = format!(
            "{} does not run in the event lane; use --lane wire, or simulate the core client with \
             --set publishers.{index}.client=core",
            self.publishers[index].client.word()
        );
        Some(Problem::new(
            key("publishers").index(index).key("client"),
            message,
        ))
    }
}

impl Config {
    /// A note that lists the settings that the simulator ignores, if there are any.
    pub fn ignored_by_simulator(&self) -> Option<String> {
        let stream = &self.stream;
        let ignores_consumers = !self.consumers.is_empty() && !self.simulates_consumers();
        let keys = [
            ("consumers", ignores_consumers),
            ("stream.max_age", stream.expiry().is_some()),
            (
                "stream.retention",
                stream.retention.unwrap_or_default() != Retention::Limits,
            ),
            (
                "stream.compression",
                stream.compression == Some(Compression::S2),
            ),
            ("stream.placement", stream.placement.is_some()),
        ];
        let keys = keys
            .into_iter()
            .filter(|(_, is_set)| *is_set)
            .map(|(key, _)| key.to_owned());
        let extra = stream
            .extra
            .keys()
            .map(|key| format!("stream.extra.{}", shown(key)));
        let keys: Vec<_> = keys.chain(extra).collect();
        (!keys.is_empty()).then(|| format!("the simulator ignores {}", keys.join(", ")))
    }
}

impl Config {
    /// The `max_payload` that local servers need, if the default is too low.
    pub fn local_max_payload(&self) -> Option<Bytes> {
        /// Room for the headers that clients add.
        const HEADROOM: u64 = 4 << 10;
        let largest = self
            .publishers
            .iter()
            .map(|group| group.largest_message().0)
            .max()?;
        (largest > MAX_PAYLOAD_BYTES as u64)
            .then(|| Bytes(largest + HEADROOM).min(MAX_LIVE_PAYLOAD))
    }

    /// The first setting that real servers support and that the model can neither run nor ignore.
    fn unsupported_by_model(&self) -> Option<Problem> {
        let refuse = |path, what: &str| {
            Some(Problem::new(
                path,
                format!("{what} in the simulator; use real servers (`tidegate live`, --local)"),
            ))
        };
        for (index, group) in self.publishers.iter().enumerate() {
            if let Err(problem) = check_sizes(
                group,
                Bytes(MAX_PAYLOAD_BYTES as u64),
                &key("publishers").index(index),
            ) {
                return refuse(problem.path, &problem.message);
            }
        }
        for (index, fault) in self.faults.iter().enumerate() {
            let path = key("faults").index(index).key("action");
            if fault.action == FaultAction::Kill && self.stream.persist_mode == PersistMode::Async {
                return refuse(path, "\"kill\" needs persist_mode = \"default\"");
            }
        }
        None
    }

    /// Real servers do not say when they store a message: its timestamp is taken before it is replicated or written,
    /// and on another clock.
    fn unmeasurable_live(&self) -> Option<Problem> {
        let slo = self.expect.slo.as_deref()?.parse::<Slo>().ok()?;
        let mut objectives = slo.objectives.iter();
        let stored = objectives.find(|it| matches!(it.metric, SloMetric::Stored(_)))?;
        let message = format!(
            "`{stored}` cannot be measured on real servers, which timestamp a message before they replicate and write \
             it; use --slo with e2e_ in place of stored_, which adds the delivery to a consumer"
        );
        Some(Problem::new(key("expect").key("slo"), message))
    }

    /// Checks the wire lane's limits. turmoil cannot reset, slow or throttle a connection.
    fn unsupported_on_wire(&self, substrate: Substrate) -> Option<Problem> {
        let (what, max, instead) = match substrate {
            Substrate::Event => (
                "the wire lane",
                PUBLISHERS_ON_WIRE,
                "the event lane and a fast, async or sync client",
            ),
            Substrate::Turmoil => ("turmoil", PUBLISHERS_ON_TURMOIL, "--substrate event"),
        };
        let publishers = self.publisher_count();
        if publishers > u64::from(max) {
            let message = format!(
                "{publishers} publishers are too many for {what}; the maximum is {max}, or more \
                 with {instead}"
            );
            return Some(Problem::new(key("publishers"), message));
        }
        if substrate == Substrate::Event {
            return None;
        }
        let mut faults = self.faults.iter();
        let beyond = |action: FaultAction| action.is_of_links() && action != FaultAction::Hold;
        let index = faults.position(|fault| beyond(fault.action))?;
        let message = match self.faults[index].action {
            FaultAction::Slow => "turmoil cannot change a link's latency; use --substrate event",
            FaultAction::Limit => "turmoil does not model bandwidth; use --substrate event",
            _ => "turmoil cannot reset connections; use --substrate event, or a hold",
        };
        Some(Problem::new(
            key("faults").index(index).key("action"),
            message,
        ))
    }
}

impl Spec {
    /// Checks that `lane` supports this scenario.
    ///
    /// # Errors
    /// The scenario has a client that the event lane does not run, too many publishers
    /// for the wire lane, or a cut, slow or limited link on turmoil.
    pub fn check_simulatable(&self, lane: Lane) -> Result<(), InputError> {
        let problem = self.config.unsupported_in(lane);
        match problem.or_else(|| self.config.unsupported_by_model()) {
            Some(problem) => Err(self.refuse(problem)),
            None => Ok(()),
        }
    }

    /// Checks the limits of the server model, which apply to every lane, and those of `serve`.
    ///
    /// # Errors
    /// A message exceeds 1 MiB, a kill would lose asynchronous writes, or an SLO needs consumers.
    pub fn check_modelled(&self) -> Result<(), InputError> {
        match self.config.unsupported_by_model() {
            Some(problem) => Err(self.refuse(problem)),
            None if self.config.has_consumer_slo() => Err(self.refuse(Problem::new(
                key("expect").key("slo"),
                "consumer objectives cannot be measured by `serve`; use `tidegate sim`",
            ))),
            None => Ok(()),
        }
    }

    /// Checks that a live run supports this scenario, and returns notes about ignored settings.
    ///
    /// Simulator-only features are rejected, since real servers would silently ignore them: bug
    /// switches, frame, disk and power faults, and the simulated environment.
    /// [`SETTINGS_OF_REAL_SERVERS`] are applied to local servers and produce a note for external
    /// ones.
    ///
    /// # Errors
    /// A key or fault is unsupported on these servers, there are more replicas than servers, a
    /// limit would stop nats-server from starting, or `strict` is set and a setting would be
    /// ignored.
    pub fn check_live(
        &self,
        servers: LiveServers,
        strict: bool,
    ) -> Result<Vec<String>, InputError> {
        self.check_simulated_keys()?;
        if let Some(problem) = self.config.unmeasurable_live() {
            return Err(self.refuse(problem));
        }
        self.check_max_pending(servers)?;
        self.check_live_faults(servers)?;
        self.check_replicas(servers)?;
        let mut ignored = self.ignored(servers);
        ignored.extend(self.ignored_cluster_keys(servers));
        match ignored.first().filter(|_| strict) {
            Some((path, why)) => Err(self.refuse(Problem::new(path.clone(), *why))),
            None => {
                let notes = ignored.iter();
                Ok(notes.map(|(path, why)| format!("{path} {why}")).collect())
            }
        }
    }

    /// Rejects simulator-only keys.
    fn check_simulated_keys(&self) -> Result<(), InputError> {
        for (section, keys) in self.environment_keys() {
            if let Some(path) = keys
                .into_iter()
                .find(|path| !applies_to_local_servers(path))
            {
                let message = format!(
                    "is for the simulator only; move it to [only.sim.{section}], or run this file with \
                     `tidegate sim`"
                );
                return Err(self.refuse(Problem::new(path, message)));
            }
        }
        if self.config.policy.is_some() {
            let message = "is for the simulator only, because nats-server has no such option; move it to \
                           [only.sim.policy], or use `tidegate sim` or `tidegate serve`";
            return Err(self.refuse(Problem::new(key("policy"), message)));
        }

        let default = Publishers::default().publish_cost;
        for (index, group) in self.config.publishers.iter().enumerate() {
            let path = key("publishers").index(index).key("publish_cost");
            if group.publish_cost != default || self.writes(&path) {
                let message = "is for the simulator only: remove it, or define the simulator's \
                               publishers under [[only.sim.publishers]]";
                return Err(self.refuse(Problem::new(path, message)));
            }
        }
        Ok(())
    }

    /// The environment keys that are set, by section.
    fn environment_keys(&self) -> [(&'static str, Vec<KeyPath>); 5] {
        let Config {
            server,
            disk,
            network,
            raft,
            ..
        } = &self.config;
        // `server.extra` is for real servers.
        let mut server = self.configured("server", server.as_ref());
        server.retain(|path| *path != key("server").key("extra"));
        [
            ("server", server),
            ("disk", self.configured("disk", disk.as_ref())),
            ("network", self.configured("network", network.as_ref())),
            ("raft", self.configured("raft", raft.as_ref())),
            ("cpu", self.configured("cpu", self.config.cpu.as_ref())),
        ]
    }

    /// The keys of a section that are explicit or differ from their default.
    fn configured<T: Default + Serialize>(&self, name: &str, section: Option<&T>) -> Vec<KeyPath> {
        let value = |section: &T| serde_json::to_value(section).unwrap_or_default();
        let Some(Value::Object(configured)) = section.map(value) else {
            return Vec::new();
        };
        let default = value(&T::default());
        let keys = configured.into_iter().filter_map(|(word, value)| {
            let path = key(name).key(&word);
            let is_calibrated =
                self.resolved[name][&word] == value && !path.exists_in(&self.draft.written);
            ((default[&word] != value && !is_calibrated) || self.writes(&path)).then_some(path)
        });
        keys.collect()
    }

    /// Whether the file or an override sets this key.
    fn writes(&self, path: &KeyPath) -> bool {
        let changed = self
            .draft
            .overridden
            .iter()
            .any(|(changed, _)| changed == path);
        changed || self.says(&path.to_string())
    }

    /// The settings that this run ignores, with reasons.
    fn ignored(&self, servers: LiveServers) -> Vec<(KeyPath, &'static str)> {
        let live = self.config.live.as_ref();
        match servers {
            LiveServers::Own(_) => {
                let named = live.filter(|live| !live.monitor.is_empty());
                let path = named.map(|_| key("live").key("monitor"));
                let placement = self.config.stream.placement.iter();
                path.map(|path| (path, MONITOR_IGNORED))
                    .into_iter()
                    .chain(placement.map(|_| (key("stream").key("placement"), PLACEMENT_IGNORED)))
                    .collect()
            }
            LiveServers::Given => {
                let keys = self
                    .environment_keys()
                    .into_iter()
                    .flat_map(|(_, keys)| keys);
                keys.map(|path| (path, OPTION_IGNORED)).collect()
            }
        }
    }

    /// nats-server does not start if `max_pending` is below `max_payload`.
    fn check_max_pending(&self, servers: LiveServers) -> Result<(), InputError> {
        let server = self.config.server.as_ref();
        let largest = self
            .config
            .local_max_payload()
            .unwrap_or(Bytes(MAX_PAYLOAD_BYTES as u64));
        let is_less = server.is_some_and(|server| server.max_pending < largest);
        if servers == LiveServers::Given || !is_less {
            return Ok(());
        }
        let message = format!(
            "is out of range for a nats-server; expected \"{largest}\" (its max_payload) to \"1GiB\"; \
                       move it to [only.sim.server], or run this file with `tidegate sim`"
        );
        Err(self.refuse(Problem::new(key("server").key("max_pending"), message)))
    }

    /// Checks that every fault can be injected on these servers.
    fn check_live_faults(&self, servers: LiveServers) -> Result<(), InputError> {
        let allowed = self.config.live.as_ref();
        let allowed = allowed.is_some_and(|live| live.allow_leader_changes);
        let shares = self.config.connections() < self.config.publisher_count();
        for (index, fault) in self.config.faults.iter().enumerate() {
            if fault.refused {
                continue;
            }
            if fault.after == Some(Trigger::Stored) {
                let message = "\"stored\" is not visible to a client; use \"flow-ack\", or run this file with `tidegate sim`";
                let path = key("faults").index(index).key("after");
                return Err(self.refuse(Problem::new(path, message)));
            }
            if shares && fault.publisher.is_some() && fault.action.is_of_links() {
                let message = "cannot target one publisher when connections are shared; remove it \
                               or live.connections";
                let path = key("faults").index(index).key("publisher");
                return Err(self.refuse(Problem::new(path, message)));
            }
            let word = fault.action.word();
            let is_supported = fault.action.is_made_live();
            let message = match (fault.action, servers) {
                (FaultAction::StepDown, LiveServers::Given) if !allowed => format!(
                    "\"{word}\" forces a leader change on external servers; set \
                     allow_leader_changes = true under [live] to permit it, or use --local 3"
                ),
                (FaultAction::StepDown, _) => continue,
                (_, LiveServers::Own(_)) if is_supported => continue,
                (_, LiveServers::Given) if is_supported => {
                    format!("\"{word}\" requires local servers; use --local")
                }
                _ => format!(
                    "\"{word}\" is for the simulator only; move it to [[only.sim.faults]], or run \
                     this file with `tidegate sim`"
                ),
            };
            let path = key("faults").index(index).key("action");
            return Err(self.refuse(Problem::new(path, message)));
        }
        Ok(())
    }

    fn check_replicas(&self, servers: LiveServers) -> Result<(), InputError> {
        let replicas = self.config.stream.replicas;
        let LiveServers::Own(count) = servers else {
            return Ok(());
        };
        if replicas <= count {
            return Ok(());
        }
        let message = format!(
            "{replicas} replicas need as many servers, not {count}; start them with --local {replicas}, or name a \
             cluster with --servers"
        );
        let path = key("stream").key("replicas");
        Err(self.refuse(Problem::new(path, message)))
    }
}

impl Config {
    /// The publishers named by link faults, or `None` if no link or route fault needs a proxy.
    pub fn disturbed_links(&self) -> Option<BTreeSet<u32>> {
        let faults = self.faults.iter();
        let about: Vec<_> = faults
            .filter(|fault| fault.action.is_of_links() || fault.action.is_of_routes())
            .collect();
        let named = about.iter().filter_map(|fault| fault.publisher);
        (!about.is_empty()).then(|| named.collect())
    }
}

/// Whether this key is applied to local servers.
fn applies_to_local_servers(path: &KeyPath) -> bool {
    SETTINGS_OF_REAL_SERVERS.contains(&path.to_string().as_str())
}

fn key(name: &str) -> KeyPath {
    KeyPath::root().key(name)
}
