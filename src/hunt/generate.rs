//! Chooses the settings and faults for one seed.
//!
//! Most features are off in most runs (swarm testing), so that one bug rarely hides another. Sizes
//! favour small values and window boundaries, and most faults are tied to a protocol event.

use rand::RngExt as _;
use serde_json::{Value, json};

use super::document::{entries, items};
use super::program::{UNVARIED, atomic_failures, known_bugs};
use tidegate_core::machine::Time;
use tidegate_core::seed::{Generator, Seed};
use tidegate_core::units::Span;
use tidegate_scenario::{Arrival, ClientKind, Config, FaultAction, SyncPolicy};

const MILLISECOND: u64 = 1_000;
const SECOND: u64 = 1_000_000;
/// From this many fixed messages per run, most seeds use settings that are cheap to simulate.
const LONG_RUN: u64 = 1_000;

/// The seeds of [`fault_free`], which follow those of the known bugs.
const SMALL_GRANT_SEED: u64 = 22;
const LONG_BATCH_SEED: u64 = 23;
/// A long batch lasts at least this long, in case the publisher has its own timeout. Clients default to 30 s at most.
const LONG_BATCH: u64 = 35 * SECOND;
/// ADR-50's maximum, with which a batch takes the fewest round trips.
const MAX_OUTSTANDING_ACKS: u64 = 3;

/// The part of a scenario that an edit applies to.
#[derive(Clone, Copy)]
enum Section {
    Root,
    Table(&'static str),
    Group(usize),
    Faults,
}
use Section::{Faults, Group, Root, Table};

/// A fault, or keys that are only valid together.
pub(super) struct Edit(Section, Value);

impl Edit {
    pub(super) fn needs_core_client(&self) -> bool {
        self.1["refused"] == true
    }

    pub(super) fn applies_to_programs(&self) -> bool {
        !matches!(self.0, Group(_)) || UNVARIED.iter().all(|key| self.1[key].is_null())
    }

    pub(super) fn apply(&self, document: &mut Value) {
        let table = match self.0 {
            Root => document,
            Table(name) => &mut document[name],
            Group(index) => &mut document["publishers"][index],
            Faults => {
                document["faults"] = items(&document["faults"])
                    .iter()
                    .chain([&self.1])
                    .cloned()
                    .collect();
                return;
            }
        };
        for (key, value) in entries(&self.1) {
            table[key] = value.clone();
        }
    }
}

/// The edits for `seed`. They leave the keys of `fixed` alone; `settings` is its resolved form.
pub(super) fn edits(fixed: &Value, config: &Config, seed: u64, synthetic: bool) -> Vec<Edit> {
    let mut sampler = Sampler {
        random: Seed(seed).generator("hunt", 0),
        lame_ducks: Seed(seed).generator("hunt", 1),
        fixed,
        config,
        edits: Vec::new(),
    };
    // Small flows, pacing and the CPU model each multiply the events per message.
    let is_long = |group: &Value| {
        group["messages"].as_u64().unwrap_or(0) * group["count"].as_u64().unwrap_or(1) >= LONG_RUN
    };
    let is_cheap = items(&fixed["publishers"]).iter().any(is_long) && !sampler.one_in(12);
    if is_cheap {
        sampler.set(Root, json!({ "calibration": "none" }));
    }
    let replicas = sampler.number(
        Table("stream"),
        "replicas",
        &[1, 1, 1, 1, 3, 3, 3, 3, 3, 3, 3, 5],
    );
    let loads: Vec<_> = (0..config.publishers.len())
        .map(|index| sampler.group(index, replicas, is_cheap))
        .collect();
    let scale = sampler.pick(&loads);
    let cluster = sampler.cluster(replicas, scale, synthetic);
    if sampler.one_in(10) {
        sampler.lose_in_flight(scale);
        return sampler.edits;
    }
    let frame_faults = synthetic && sampler.one_in(2);
    for _ in 0..sampler.pick(&[0, 1, 1, 1, 1, 2, 2, 2, 3, 5]) {
        let fault = if frame_faults && !sampler.one_in(4) {
            sampler.frame_fault(scale)
        } else if sampler.one_in(12) {
            json!({ "action": "drop", "frame": "message", "refused": true, "nth": sampler.position(scale.messages) })
        } else {
            sampler.timed_fault(scale, cluster)
        };
        sampler.edits.push(Edit(Faults, fault));
    }
    sampler.edits
}

/// The edits that recreate a known client bug. Only the first seeds have them.
pub(super) fn known_bug(fixed: &Value, seed: u64) -> Option<Vec<Edit>> {
    let group = &fixed["publishers"][0];
    let flow = group["flow"].as_u64().unwrap_or(5);
    let messages = group["messages"].as_u64().unwrap_or(4 * flow - 1);
    let index = usize::try_from(seed.checked_sub(1)?).ok()?;
    let bug = known_bugs(messages, flow).into_iter().nth(index)?;
    let base = json!({ "flow": flow, "messages": messages });
    let mut edits = directed(0, fixed, &json!({ "publisher": base }));
    edits.extend(directed(0, fixed, &bug));
    Some(edits)
}

/// Like [`known_bug`], for a program that publishes atomic batches.
pub(super) fn atomic_failure(fixed: &Value, config: &Config, seed: u64) -> Option<Vec<Edit>> {
    const MESSAGES: u64 = 5;
    let mut groups = config.publishers.iter();
    let group = groups.position(|group| group.client.is_atomic())?;
    let messages = fixed["publishers"][group]["messages"].as_u64();
    let messages = messages.unwrap_or(MESSAGES);
    let index = usize::try_from(seed.checked_sub(1)?).ok()?;
    let failure = atomic_failures(messages).into_iter().nth(index)?;
    let base = json!({ "publisher": { "messages": messages } });
    let mut edits = directed(group, fixed, &base);
    edits.extend(directed(group, fixed, &failure));
    Some(edits)
}

/// The edits for two healthy situations that random settings rarely reach: a granted flow far below the request, and
/// a batch that outlasts the ack timeout although every ack is prompt.
pub(super) fn fault_free(fixed: &Value, config: &Config, seed: u64) -> Option<Vec<Edit>> {
    let mut groups = config.publishers.iter();
    let index = groups.position(|group| group.client.is_fast_ingest())?;
    let situation = match seed {
        SMALL_GRANT_SEED => {
            json!({ "publisher": { "flow": 100, "messages": 60 }, "server": { "flow_total": 1 } })
        }
        LONG_BATCH_SEED => long_batch(
            microseconds(config.publishers[index].ack_timeout),
            fixed["publishers"][index]["messages"].as_u64(),
        ),
        _ => return None,
    };
    Some(directed(index, fixed, &situation))
}

/// Stretches a batch with a flow of 1 on a slow link. Times are in microseconds.
fn long_batch(ack_timeout: u64, fixed_messages: Option<u64>) -> Value {
    // The least latency keeps the run short, and the greatest stays below a round trip of a second.
    const LATENCIES: (u64, u64) = (100 * MILLISECOND, 400 * MILLISECOND);
    // Bounds the run for an extremely short or long timeout.
    const MAX_MESSAGES: u64 = 3_000;
    let length = LONG_BATCH.max(ack_timeout.saturating_add(ack_timeout / 4));
    // The product of the messages and the one-way latency that gives this length.
    let needed = (length / 2).saturating_mul(MAX_OUTSTANDING_ACKS);
    let latency = fixed_messages.map_or(0, |messages| needed / messages.max(1));
    // A round trip takes at most a quarter of the timeout.
    let latency = latency
        .clamp(LATENCIES.0, LATENCIES.1)
        .min((ack_timeout / 8).max(1));
    json!({
        "publisher": { "messages": needed.div_ceil(latency).min(MAX_MESSAGES) },
        "server": { "flow_total": 1 },
        "network": { "latency": duration(latency) },
    })
}

/// The edits that apply a situation to a group of publishers, except for the keys of `fixed`.
fn directed(group: usize, fixed: &Value, situation: &Value) -> Vec<Edit> {
    let config = [
        (
            Group(group),
            &fixed["publishers"][group],
            &situation["publisher"],
        ),
        (Table("stream"), &fixed["stream"], &situation["stream"]),
        (Table("server"), &fixed["server"], &situation["server"]),
        (Table("network"), &fixed["network"], &situation["network"]),
    ];
    let config = config.into_iter().map(|(section, fixed, keys)| {
        let open = entries(keys).filter(|(key, _)| fixed[key].is_null());
        let open = open.map(|(key, value)| (key.to_owned(), value.clone()));
        Edit(section, Value::Object(open.collect()))
    });
    let faults = items(&situation["faults"]).iter();
    let edits = config.chain(faults.map(|fault| Edit(Faults, fault.clone())));
    edits.filter(|edit| edit.1 != json!({})).collect()
}

/// The properties of a publisher group that faults are scaled to. Times are in microseconds.
#[derive(Clone, Copy)]
struct GroupScale {
    is_atomic: bool,
    publishers: u64,
    messages: u64,
    flow: u64,
    ack_timeout: u64,
    /// An estimate of when the load ends.
    end: u64,
}

#[derive(Clone, Copy)]
struct Cluster {
    servers: u64,
    replicas: u64,
    syncs: bool,
}

struct Sampler<'a> {
    random: Generator,
    /// Decides which restarts use lame duck mode, without changing the rest of a seed's case.
    lame_ducks: Generator,
    fixed: &'a Value,
    config: &'a Config,
    edits: Vec<Edit>,
}

impl Sampler<'_> {
    fn group(&mut self, index: usize, replicas: u64, is_cheap: bool) -> GroupScale {
        let (section, group) = (Group(index), &self.config.publishers[index]);
        let (mut flow, mut acks) = (10, 2);
        if group.client.is_fast_ingest() {
            let flows: &[u64] = if is_cheap {
                &[25, 50, 64, 100, 100, 250]
            } else {
                &[1, 2, 2, 3, 4, 5, 8, 10, 20, 100]
            };
            flow = self.number(section, "flow", flows);
            acks = self.number(section, "outstanding_acks", &[1, 2, 2, 3]);
            self.word(section, "gap", 1, &["ok", "fail"]);
        }
        let window = (flow * acks).min(1_500);
        let sizes = [
            self.between(1, 5),
            window + self.between(0, 2),
            self.between(1, 3 * window),
            self.between(1, 50),
            self.magnitude(10, 500),
        ];
        // The file's header rules and pauses must stay within the batch.
        let used = group
            .headers
            .iter()
            .map(|rule| rule.to)
            .chain(group.pauses.iter().map(|pause| pause.after));
        let min = u64::from(used.max().unwrap_or(1));
        let messages = self.number(section, "messages", &sizes.map(|size| size + min - 1));
        let publishers = self.number(section, "count", &[1, 1, 1, 2, 2, 3, 4]);
        // A file that sets `messages` has chosen the size of the run.
        let batches = if self.table(section)["messages"].is_null() {
            self.number(section, "batches", &[1, 1, 1, 2, 3])
        } else {
            group.batches.into()
        };
        if group.client.commits() {
            self.word(section, "commit", 2, &["message"]);
        }
        if group.client == ClientKind::Atomic {
            let acks = [
                json!({ "ack_first": false }),
                json!({ "ack_every": self.position(messages) }),
            ];
            let acks = &acks[self.pick(&[0, 1])];
            self.sometimes(2, section, || json!({ "atomic": acks }));
        }
        self.word(section, "payload", 8, &["16B", "128B", "16KiB"]);
        self.word(section, "stagger", 8, &["1ms", "50ms", "2s"]);
        let timeout = self.pick(&[1, 2, 12, 20]) * SECOND;
        let ack_timeout =
            if self.sometimes(3, section, || json!({ "ack_timeout": duration(timeout) })) {
                timeout
            } else {
                microseconds(group.ack_timeout)
            };
        let pace = self.pick(&[10, 100, 1_000, 10_000]);
        let is_paced = !is_cheap
            && group.arrival == Arrival::Closed
            && self.sometimes(
                3,
                section,
                || json!({ "arrival": "constant", "rate_per_second": pace }),
            );
        let rate = if is_paced {
            pace
        } else {
            group
                .rate_per_second
                .map_or(10_000, |rate| rate.ceil() as u64)
        };
        let (after, pause) = (
            self.position(messages),
            self.pick(&["50ms", "1s", "6s", "11s"]),
        );
        self.sometimes(
            6,
            section,
            || json!({ "pauses": [{ "after": after, "for": pause }] }),
        );
        self.sometimes(
            100,
            section,
            || json!({ "outside_stream": true, "subject": "no-stream" }),
        );
        // That crate refuses these headers itself, without saying why.
        if group.client != ClientKind::JetstreamExtraAtomic && self.one_in(4) {
            let mut rule = self.header_rule(messages, window, replicas);
            // A program rightly takes error 10201 to mean that an earlier attempt has stored its batch.
            if group.client.is_atomic() && rule["name"] == "Nats-Msg-Id" {
                rule["name"] = "Nats-Expected-Last-Msg-Id".into();
            }
            self.set(section, json!({ "headers": [rule] }));
        } else {
            self.sometimes(12, section, || json!({ "message_ids": true }));
        }
        let end = microseconds(group.start) + (messages * batches).saturating_mul(SECOND) / rate;
        GroupScale {
            is_atomic: group.client.is_atomic(),
            publishers,
            messages,
            flow,
            ack_timeout,
            end,
        }
    }

    /// A header that makes the server reject or deduplicate a range of messages.
    fn header_rule(&mut self, messages: u64, window: u64, replicas: u64) -> Value {
        let headers = [
            ("Nats-Expected-Last-Sequence", "999999999"),
            ("Nats-Msg-Id", "duplicate"),
            ("Nats-Expected-Last-Msg-Id", "unknown"),
        ];
        // The model's handling of the last one is validated only for a single server.
        let (name, value) = self.pick(if replicas == 1 {
            &headers
        } else {
            &headers[..2]
        });
        let from = self.position(messages);
        let to = messages.min(from + self.pick(&[0, 1, window, messages]));
        json!({ "from": from, "to": to, "name": name, "value": value })
    }

    fn cluster(&mut self, replicas: u64, scale: GroupScale, synthetic: bool) -> Cluster {
        let (stream, server, network) = (Table("stream"), Table("server"), Table("network"));
        let limit = self.position(scale.messages);
        self.sometimes(
            25,
            stream,
            || json!({ "max_messages": limit, "discard": "new" }),
        );
        self.sometimes(100, stream, || json!({ "allow_batched": false }));
        if self
            .config
            .publishers
            .iter()
            .all(|group| group.client.is_fast_ingest())
        {
            self.sometimes(100, stream, || json!({ "no_ack": true }));
        }
        self.sometimes(30, server, || json!({ "batches_per_stream": 1 }));
        self.sometimes(
            30,
            server,
            || json!({ "ingest_messages": limit.min(scale.flow) }),
        );
        self.word(network, "latency", 4, &["1ms", "5ms", "40ms"]);
        self.word(network, "jitter", 10, &["100us", "2ms"]);
        if replicas > 1 {
            self.word(network, "route_latency", 5, &["20us", "1ms", "10ms"]);
        }
        // These are constants in nats-server. Low values let short runs reach snapshots and overruns.
        if replicas > 1 && synthetic {
            self.sometimes(8, Table("raft"), || json!({ "snapshot_entries": 8 }));
            // A follower applies an atomic batch only when it has all of it, so one that spans more entries than
            // these limits would pause it for ever. With the real limits, no batch is that long.
            if !self
                .config
                .publishers
                .iter()
                .any(|it| it.client.is_atomic())
            {
                self.sometimes(
                    8,
                    Table("raft"),
                    || json!({ "batch_entries": 1, "overrun": 20, "overrun_resume": 2 }),
                );
            }
        }
        let syncs = self.sometimes(10, Table("disk"), || json!({ "sync": "always" }))
            || self
                .config
                .disk
                .as_ref()
                .is_some_and(|disk| disk.sync == SyncPolicy::Always);
        let nodes = self
            .config
            .cluster
            .as_ref()
            .map(|cluster| cluster.node_count().into());
        Cluster {
            servers: nodes.unwrap_or(replicas),
            replicas,
            syncs: syncs && self.table(stream)["persist_mode"] != "async",
        }
    }

    /// Cuts a slow link while a request or its reply is halfway across. The margins are wide enough
    /// to lose the same frames on real servers.
    fn lose_in_flight(&mut self, scale: GroupScale) {
        let trigger = self.pick(&["message", "message", "commit"]);
        let (nth, from) = (
            self.occurrence(trigger, scale),
            self.pick(&["25ms", "75ms"]),
        );
        let faults = [
            json!({ "action": "slow", "from": "0s", "delay": "50ms" }),
            json!({ "action": "cut", "after": trigger, "nth": nth, "from": from, "until": "200ms" }),
        ];
        self.edits.extend(faults.map(|fault| Edit(Faults, fault)));
    }

    fn frame_fault(&mut self, scale: GroupScale) -> Value {
        let action = self.pick(&["drop", "drop", "drop", "duplicate", "duplicate", "delay"]);
        let frame = self.pick(if scale.is_atomic {
            &[
                "message", "message", "flow-ack", "pub-ack", "pub-ack", "eob",
            ]
        } else {
            &[
                "message",
                "message",
                "message",
                "flow-ack",
                "flow-ack",
                "pub-ack",
                "gap",
                "flow-error",
                "eob",
                "ping",
            ]
        });
        let mut fault =
            json!({ "action": action, "frame": frame, "nth": self.occurrence(frame, scale) });
        if self.one_in(5) {
            fault["count"] = self.between(2, 4).into();
        }
        if action == "delay" || (action == "duplicate" && self.one_in(2)) {
            let end = scale.end.min(scale.ack_timeout);
            let delays = [
                self.magnitude(100, scale.ack_timeout),
                self.magnitude(end / 8, end),
            ];
            fault["delay"] = duration(self.pick(&delays));
        }
        fault
    }

    fn timed_fault(&mut self, scale: GroupScale, cluster: Cluster) -> Value {
        use FaultAction::*;
        let action = if cluster.replicas > 1 && self.one_in(2) {
            self.pick(&[
                StepDown,
                StepDown,
                StepDown,
                StepDown,
                Freeze,
                CutRoutes,
                CutRoutes,
                HoldRoutes,
                SlowRoutes,
                LimitRoutes,
                RollingRestart,
            ])
        } else if cluster.syncs && self.one_in(3) {
            // Without syncs, a power loss discards acknowledged messages by design.
            PowerLoss
        } else {
            self.pick(&[
                Cut, Cut, Cut, Cut, Hold, Hold, Slow, Limit, Kill, Kill, Restart, Freeze, SlowDisk,
                HoldDisk,
            ])
        };
        let mut fault = json!({ "action": action.word() });
        let from = self.start(&mut fault, scale, cluster);
        // A blip, a wait that includes a ping, or an outage that includes an election.
        let lengths = [
            self.magnitude(MILLISECOND, SECOND),
            scale.ack_timeout * self.between(4, 9) / 10,
            self.between(1, 15) * SECOND,
        ];
        let length = self.pick(&lengths);
        match action {
            StepDown => {}
            RollingRestart => fault["down_for"] = duration(length),
            _ => {
                fault["until"] =
                    duration((from + length).next_multiple_of(10_u64.pow(length.ilog10())));
            }
        }
        match action {
            Slow | SlowRoutes | SlowDisk => {
                fault["delay"] = duration(self.magnitude(MILLISECOND, SECOND));
            }
            Limit | LimitRoutes => {
                fault["bandwidth"] = self.pick(&["256kbit/s", "10Mbit/s"]).into();
            }
            Restart if cluster.replicas > 1 && self.lame_ducks.random() => {
                fault["action"] = "lame-duck".into();
                fault["lame_duck_grace_period"] = duration(length / 2 + MILLISECOND);
            }
            _ => {}
        }
        if action.is_of_links() && self.one_in(3) {
            fault["publisher"] = self.between(0, scale.publishers - 1).into();
        }
        if action.is_of_server() && self.one_in(3) {
            fault["server"] = self.between(0, cluster.servers - 1).into();
        }
        if action.is_of_routes() && self.one_in(2) {
            fault["way"] = self.pick(&["in", "out"]).into();
        }
        fault
    }

    /// Sets the trigger and start of a fault, and returns the start.
    fn start(&mut self, fault: &mut Value, scale: GroupScale, cluster: Cluster) -> u64 {
        let follows_fault = matches!(self.edits.last(), Some(Edit(Faults, _)));
        let trigger = if follows_fault && self.one_in(3) {
            if cluster.replicas > 1 && self.one_in(2) {
                Some("leader-elected")
            } else if scale.is_atomic {
                Some("commit")
            } else {
                Some(self.pick(&["ping", "gap"]))
            }
        } else if self.one_in(6) {
            None
        } else if scale.is_atomic {
            Some(self.pick(&[
                "message", "message", "commit", "commit", "commit", "pub-ack",
            ]))
        } else {
            Some(self.pick(&[
                "message", "message", "message", "flow-ack", "flow-ack", "commit", "commit",
                "pub-ack",
            ]))
        };
        let from = match trigger {
            None => self.magnitude(scale.end / 20, scale.end),
            Some(trigger) => {
                fault["after"] = trigger.into();
                fault["nth"] = self.occurrence(trigger, scale).into();
                let delays = [
                    0,
                    self.magnitude(50, MILLISECOND),
                    self.magnitude(10, 100 * MILLISECOND),
                ];
                self.pick(&delays)
            }
        };
        fault["from"] = duration(from);
        from
    }

    /// Which frame of this kind to target.
    fn occurrence(&mut self, frame: &str, scale: GroupScale) -> u64 {
        match frame {
            "message" => self.position(scale.messages),
            "flow-ack" if scale.is_atomic => 1,
            "flow-ack" => self.position(scale.messages / scale.flow + scale.publishers.min(4)),
            _ => 1,
        }
    }

    fn table(&self, section: Section) -> &Value {
        match section {
            Root => self.fixed,
            Table(name) => &self.fixed[name],
            Group(index) => &self.fixed["publishers"][index],
            Faults => &Value::Null,
        }
    }

    /// Sets `keys` and returns true, unless the file sets any of them.
    fn set(&mut self, section: Section, keys: Value) -> bool {
        let is_open = entries(&keys).all(|(key, _)| self.table(section)[key].is_null());
        if is_open {
            self.edits.push(Edit(section, keys));
        }
        is_open
    }

    fn sometimes(&mut self, one_in: u64, section: Section, keys: impl FnOnce() -> Value) -> bool {
        self.one_in(one_in) && self.set(section, keys())
    }

    fn word(&mut self, section: Section, key: &str, one_in: u64, choices: &[&str]) {
        let word = self.pick(choices);
        self.sometimes(one_in, section, || json!({ key: word }));
    }

    /// Returns the file's value for `key`, or sets one of `choices`.
    fn number(&mut self, section: Section, key: &str, choices: &[u64]) -> u64 {
        let number = self.pick(choices);
        self.set(section, json!({ key: number }));
        self.table(section)[key].as_u64().unwrap_or(number)
    }

    /// A value in `1..=last`, often at either end.
    fn position(&mut self, last: u64) -> u64 {
        match self.between(0, 7) {
            0 => 1,
            1 => last,
            2 => (last - 1).max(1),
            _ => self.between(1, last),
        }
    }

    /// A value with two significant digits, roughly log-uniform between the bounds.
    fn magnitude(&mut self, low: u64, high: u64) -> u64 {
        let (low, high) = (low.max(1), high.max(low).max(1));
        let octave = low << self.between(0, (high / low).ilog2().into());
        let value = self.between(octave, high.min(octave.saturating_mul(2)));
        value - value % 10_u64.pow(value.ilog10().saturating_sub(1))
    }

    fn between(&mut self, low: u64, high: u64) -> u64 {
        self.random.random_range(low..=high)
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.between(1, count) == 1
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.between(1, choices.len() as u64) as usize - 1]
    }
}

fn duration(microseconds: u64) -> Value {
    Span(Time::from_nanos(microseconds.saturating_mul(1_000)))
        .to_string()
        .into()
}

const fn microseconds(span: Span) -> u64 {
    span.0.as_nanos() / 1_000
}
