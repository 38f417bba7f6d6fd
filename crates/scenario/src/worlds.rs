//! What only one of the two worlds can do: the simulator's limits, and what no live run takes.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;

use super::error::{InputError, Problem};
use super::path::KeyPath;
use super::{ClientKind, FaultAction, Publishers, Scenario, Settings};
use tidegate_model::nats::MAX_PAYLOAD_BYTES;

/// Keys of `[server]` and `[disk]` that a nats-server has as settings of its own, too: servers that
/// are started for a run get them.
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

/// Most publishers of a file in the wire lane: each has a connection of its own, and the server takes
/// so many.
const PUBLISHERS_ON_WIRE: u32 = 10_000;
/// Most on the substrate turmoil, which looks at each pair of hosts in each of its steps.
const PUBLISHERS_ON_TURMOIL: u32 = 200;

/// What is said of monitoring ports that are not those of the servers of a run.
const OTHERS_UNASKED: &str = "names ports of servers that are not ours, and is passed over: this run starts servers \
                              of its own and asks those; use --servers, or leave the key out";
/// What is said of settings of servers that are there already.
const NOT_OURS_TO_SET: &str = "is a setting of servers, and is passed over: those of this run are there already, \
                               with settings of their own; use --local, or leave the key out";

/// The servers of a live run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LiveServers {
    /// So many are started for the run.
    Own(u8),
    /// They are there already.
    Given,
}

/// How a world is simulated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Pure machines on an event queue.
    Event,
    /// Real client code over the client protocol, on this substrate.
    Wire(Substrate),
}

/// What carries the bytes of the wire lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Substrate {
    /// Our own network: exact time, bandwidth, windows.
    Event,
    /// The crate turmoil: steps of a millisecond, no bandwidth; a second opinion.
    Turmoil,
}

impl Settings {
    /// The lane of a file that nobody asks for another: the event lane, unless a client has code of
    /// its own.
    pub fn lane(&self) -> Lane {
        if self
            .publishers
            .iter()
            .all(|group| group.client == ClientKind::Core)
        {
            Lane::Event
        } else {
            Lane::Wire(Substrate::Event)
        }
    }

    /// What a lane of the simulator does not do of what is asked for: the key as a dotted path, and
    /// what is allowed.
    ///
    /// [`Scenario::check_simulatable`] says the same with file and line.
    pub fn not_simulated(&self, lane: Lane) -> Option<(String, String)> {
        self.beyond_simulation(lane)
            .map(|problem| (problem.path.to_string(), problem.message))
    }

    fn beyond_simulation(&self, lane: Lane) -> Option<Problem> {
        if self.stream.count > 1 {
            let message = format!(
                "the simulator has one stream, not {}; say it under [only.live.stream], or run this file \
                 with `tidegate live`",
                self.stream.count
            );
            return Some(Problem::new(key("stream").key("count"), message));
        }
        match lane {
            Lane::Event => {}
            Lane::Wire(substrate) => return self.beyond_wire(substrate),
        }
        let mut groups = self.publishers.iter();
        let index = groups.position(|group| group.client != ClientKind::Core)?;
        let message = format!(
            "{} does not run in the event lane; use --lane wire, or simulate our own \
             client with --set publishers.{index}.client=core",
            self.publishers[index].client.word()
        );
        Some(Problem::new(
            key("publishers").index(index).key("client"),
            message,
        ))
    }
}

impl Settings {
    /// A cut resets connections, and turmoil has no resets; nor can it change a link, or limit one.
    fn beyond_wire(&self, substrate: Substrate) -> Option<Problem> {
        let (what, most, instead) = match substrate {
            Substrate::Event => (
                "the wire lane",
                PUBLISHERS_ON_WIRE,
                "the event lane, for clients that are \"core\"",
            ),
            Substrate::Turmoil => ("turmoil", PUBLISHERS_ON_TURMOIL, "--substrate event"),
        };
        let publishers = self.publisher_count();
        if publishers > u64::from(most) {
            let message = format!(
                "{publishers} publishers are too many for {what}; allowed are {most} in all, or more \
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
            FaultAction::Slow => "links of turmoil keep their latency; use --substrate event",
            FaultAction::Limit => "links of turmoil have no bandwidth; use --substrate event",
            _ => "turmoil cannot reset connections; use --substrate event, or a hold",
        };
        Some(Problem::new(
            key("faults").index(index).key("action"),
            message,
        ))
    }
}

impl Scenario {
    /// Whether a lane of the simulator does what this scenario asks for.
    ///
    /// # Errors
    /// Several streams; in the event lane, a client other than `core`; in the wire lane, more
    /// publishers than it takes; on turmoil, a cut, or a link that is slow or limited.
    pub fn check_simulatable(&self, lane: Lane) -> Result<(), InputError> {
        match self.settings.beyond_simulation(lane) {
            Some(problem) => Err(self.refuse(problem)),
            None => Ok(()),
        }
    }

    /// Whether a live run can do what this scenario asks for; gives notes on what it passes over.
    ///
    /// What is made by the simulator alone is refused: bugs switched on or off, faults of frames, disks and power,
    /// and all that describes modelled surroundings, whose place the real ones would take unseen. Servers of our own
    /// get what is a setting of theirs ([`SETTINGS_OF_REAL_SERVERS`]); others have it already, and a note says so.
    /// `strict` refuses that, too.
    ///
    /// # Errors
    /// The file has a key that only the simulator honours, or faults that are not made on such servers, or more
    /// replicas than there will be servers, or a limit with which none of those starts; or, with `strict`,
    /// something that is passed over.
    pub fn check_live(
        &self,
        servers: LiveServers,
        strict: bool,
    ) -> Result<Vec<String>, InputError> {
        self.check_simulated_keys()?;
        self.check_max_pending(servers)?;
        self.check_live_faults(servers)?;
        self.check_replicas(servers)?;
        let passed_over = self.passed_over(servers);
        match passed_over.first().filter(|_| strict) {
            Some((path, why)) => Err(self.refuse(Problem::new(path.clone(), *why))),
            None => {
                let notes = passed_over.iter();
                Ok(notes.map(|(path, why)| format!("{path} {why}")).collect())
            }
        }
    }

    /// No key is said that only the simulator honours.
    fn check_simulated_keys(&self) -> Result<(), InputError> {
        for (section, keys) in self.surroundings() {
            if let Some(path) = keys.into_iter().find(|path| !is_of_real_servers(path)) {
                let message = format!(
                    "is for the simulator only; say it under [only.sim.{section}], or run this file with \
                     `tidegate sim`"
                );
                return Err(self.refuse(Problem::new(path, message)));
            }
        }
        let default = Publishers::default().publish_cost;
        for (index, group) in self.settings.publishers.iter().enumerate() {
            let path = key("publishers").index(index).key("publish_cost");
            if group.publish_cost != default || self.writes(&path) {
                let message = "is for the simulator only: a real client takes the time that it takes; leave it out, \
                               or say the simulator's publishers under [[only.sim.publishers]]";
                return Err(self.refuse(Problem::new(path, message)));
            }
        }
        Ok(())
    }

    /// What is said of the surroundings, by section.
    fn surroundings(&self) -> [(&'static str, Vec<KeyPath>); 4] {
        let Settings {
            server,
            disk,
            network,
            raft,
            ..
        } = &self.settings;
        [
            ("server", self.said("server", server.as_ref())),
            ("disk", self.said("disk", disk.as_ref())),
            ("network", self.said("network", network.as_ref())),
            ("raft", self.said("raft", raft.as_ref())),
        ]
    }

    /// The keys of a section that are written, or not as by default.
    fn said<T: Default + Serialize>(&self, name: &str, section: Option<&T>) -> Vec<KeyPath> {
        let value = |section: &T| serde_json::to_value(section).unwrap_or_default();
        let Some(Value::Object(said)) = section.map(value) else {
            return Vec::new();
        };
        let default = value(&T::default());
        let keys = said.into_iter().filter_map(|(word, value)| {
            let path = key(name).key(&word);
            (default[&word] != value || self.writes(&path)).then_some(path)
        });
        keys.collect()
    }

    /// Whether the file says this key itself, or `--set` does.
    fn writes(&self, path: &KeyPath) -> bool {
        let changed = self
            .draft
            .overridden
            .iter()
            .any(|(changed, _)| changed == path);
        changed || self.says(&path.to_string())
    }

    /// What this run does without, each with the reason.
    fn passed_over(&self, servers: LiveServers) -> Vec<(KeyPath, &'static str)> {
        let live = self.settings.live.as_ref();
        match servers {
            LiveServers::Own(_) => {
                let named = live.filter(|live| !live.monitor.is_empty());
                let path = named.map(|_| key("live").key("monitor"));
                path.map(|path| (path, OTHERS_UNASKED))
                    .into_iter()
                    .collect()
            }
            LiveServers::Given => {
                let keys = self.surroundings().into_iter().flat_map(|(_, keys)| keys);
                keys.map(|path| (path, NOT_OURS_TO_SET)).collect()
            }
        }
    }

    /// No nats-server starts that could not keep its largest message for a client.
    fn check_max_pending(&self, servers: LiveServers) -> Result<(), InputError> {
        let server = self.settings.server.as_ref();
        let largest = MAX_PAYLOAD_BYTES as u64;
        let is_less = server.is_some_and(|server| server.max_pending.0 < largest);
        if servers == LiveServers::Given || !is_less {
            return Ok(());
        }
        let message = "is out of range for a nats-server; allowed are \"1MiB\", its largest message, to \"1GiB\"; \
                       say it under [only.sim.server], or run this file with `tidegate sim`";
        Err(self.refuse(Problem::new(key("server").key("max_pending"), message)))
    }

    /// Each fault is one that can be made on these servers.
    fn check_live_faults(&self, servers: LiveServers) -> Result<(), InputError> {
        let allowed = self.settings.live.as_ref();
        let allowed = allowed.is_some_and(|live| live.allow_leader_changes);
        let shares = self.settings.connections() < self.settings.publisher_count();
        for (index, fault) in self.settings.faults.iter().enumerate() {
            if shares && fault.publisher.is_some() {
                let message = "names the link of one publisher, and live.connections lets publishers share links";
                let path = key("faults").index(index).key("publisher");
                return Err(self.refuse(Problem::new(path, message)));
            }
            let word = fault.action.word();
            let made = fault.action.is_made_live();
            let message = match (fault.action, servers) {
                (FaultAction::StepDown, LiveServers::Given) if !allowed => format!(
                    "\"{word}\" makes servers that are not ours change leaders; say \
                     allow_leader_changes = true under [live] if it may, or use --local 3"
                ),
                (FaultAction::StepDown, _) => continue,
                (_, LiveServers::Own(_)) if made => continue,
                (_, LiveServers::Given) if made => {
                    format!("\"{word}\" needs servers of our own; use --local")
                }
                _ => format!(
                    "\"{word}\" is for the simulator only; say it under [[only.sim.faults]], or run \
                     this file with `tidegate sim`"
                ),
            };
            let path = key("faults").index(index).key("action");
            return Err(self.refuse(Problem::new(path, message)));
        }
        Ok(())
    }

    fn check_replicas(&self, servers: LiveServers) -> Result<(), InputError> {
        let replicas = self.settings.stream.replicas;
        let LiveServers::Own(count) = servers else {
            return Ok(());
        };
        if replicas <= count {
            return Ok(());
        }
        let instead = match replicas {
            3 => "start three with --local 3, or name a cluster with --servers",
            _ => "name a cluster with --servers; --local starts 3 at most",
        };
        let message = format!("{replicas} replicas need as many servers, not {count}; {instead}");
        let path = key("stream").key("replicas");
        Err(self.refuse(Problem::new(path, message)))
    }
}

impl Settings {
    /// Whether the faults of the file are about links or routes, which a live run then leads through ports of
    /// ours; and which publishers they name.
    pub fn disturbed_links(&self) -> Option<BTreeSet<u32>> {
        let faults = self.faults.iter();
        let about: Vec<_> = faults
            .filter(|fault| fault.action.is_of_links() || fault.action.is_of_routes())
            .collect();
        let named = about.iter().filter_map(|fault| fault.publisher);
        (!about.is_empty()).then(|| named.collect())
    }
}

/// Whether servers that are started for a run get this.
fn is_of_real_servers(path: &KeyPath) -> bool {
    SETTINGS_OF_REAL_SERVERS.contains(&path.to_string().as_str())
}

fn key(name: &str) -> KeyPath {
    KeyPath::root().key(name)
}
