//! Draws a valid scenario without faults from a seed.

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};
use tidegate_core::seed::{Generator, Seed};
use tidegate_scenario::{Arrival, ClientKind};

/// The file that `replay` arrivals read.
pub(super) const REPLAY_FILE: &str = "times.txt";

/// Fast ingest is drawn most often, because most commands are about it.
const CLIENTS: [ClientKind; 10] = [
    ClientKind::Core,
    ClientKind::Core,
    ClientKind::Core,
    ClientKind::JetstreamExtra,
    ClientKind::Publish,
    ClientKind::JetstreamSync,
    ClientKind::JetstreamAsync,
    ClientKind::JetstreamAsync,
    ClientKind::Atomic,
    ClientKind::JetstreamExtraAtomic,
];
const ARRIVALS: [Arrival; 4] = [
    Arrival::Closed,
    Arrival::Constant,
    Arrival::Poisson,
    Arrival::Replay,
];

/// A scenario that the simulator and local servers both accept.
pub(super) struct Combination {
    pub(super) client: ClientKind,
    pub(super) arrival: Arrival,
    /// The keys that the user wrote.
    pub(super) document: Value,
}

impl Combination {
    pub(super) fn draw(seed: u64) -> Self {
        let random = &mut Seed(seed).generator("combination", 0);
        let (client, arrival) = (pick(random, &CLIENTS), pick(random, &ARRIVALS));
        let replicas = pick(random, &[1, 1, 3, 3, 5]);
        let count = pick(random, &[1, 2, 5, 16]);
        let mut document = json!({
            "stream": { "storage": pick(random, &["file", "memory"]), "replicas": replicas },
            "publishers": [{
                "client": client,
                "count": count,
                "arrival": arrival,
                "payload": pick(random, &["0B", "16B", "128B", "1KiB", "16KiB"]),
            }],
        });
        add_window(&mut document, client, random);
        add_load(&mut document["publishers"][0], client, arrival, random);
        if count > 1 && random.random_ratio(1, 4) {
            document["stream"]["count"] = 2.into();
        }
        if random.random_ratio(1, 3) {
            // A payload must have room for the timestamp that consumers read.
            document["publishers"][0]["payload"] = pick(random, &["128B", "4KiB"]).into();
            document["consumers"] = json!([{ "count": random.random_range(2..=4) }]);
        }
        if random.random_ratio(1, 3) {
            let nodes = replicas + random.random_range(0..=2);
            let zones = if nodes >= 3 { pick(random, &[1, 3]) } else { 1 };
            document["cluster"] = json!({ "nodes": nodes, "zones": zones });
        }
        Self {
            client,
            arrival,
            document,
        }
    }

    pub(super) fn text(&self) -> String {
        toml::to_string(&self.document).unwrap()
    }

    /// Whether the scenario has a key such as `publishers[0].flow`.
    pub(super) fn has_key(&self, key: &str) -> bool {
        let pointer = format!("/{}", key.replace(['.', '['], "/").replace(']', ""));
        self.document.pointer(&pointer).is_some()
    }

    /// The cause of the known bug that it may meet. jetstream-extra checks its window before it publishes, so with one
    /// outstanding ack it never sends the message that the server would acknowledge.
    pub(super) fn known_bug(&self) -> Option<&'static str> {
        let group = &self.document["publishers"][0];
        if self.client != ClientKind::JetstreamExtra || group["outstanding_acks"] != 1 {
            None
        } else if group["flow"] == 1 {
            Some("first-add-blocked")
        } else {
            Some("window-deadlock")
        }
    }
}

/// 200 timestamps within half a second, some of them equal.
pub(super) fn replay_text() -> String {
    let lines = (0..200).map(|index| format!("{}ms\n", index / 2 * 5));
    lines.collect()
}

fn pick<T: Copy>(random: &mut Generator, choices: &[T]) -> T {
    *choices.choose(random).unwrap()
}

fn add_window(document: &mut Value, client: ClientKind, random: &mut Generator) {
    let group = &mut document["publishers"][0];
    if client.is_fast_ingest() {
        group["flow"] = pick(random, &[1, 2, 10, 100, 1_000, 65_535]).into();
        group["outstanding_acks"] = random.random_range(1..=3).into();
        group["gap"] = pick(random, &["ok", "fail"]).into();
    }
    if client == ClientKind::JetstreamAsync {
        group["in_flight"] = pick(random, &[1, 16, 256, 4_096, 65_535]).into();
        if random.random_ratio(1, 3) {
            group["in_flight_mode"] = "batch".into();
        } else {
            group["stall_wait"] = pick(random, &["0s", "1ms", "200ms"]).into();
        }
    }
    if client.is_plain() && random.random_ratio(1, 2) {
        group["retry_attempts"] = pick(random, &[1, 255]).into();
        group["retry_wait"] = pick(random, &["1ms", "1s"]).into();
    }
    if client.commits() {
        let commit = pick(random, &["eob", "message"]);
        // This client has no end-of-batch marker, so it keeps its default.
        if client != ClientKind::JetstreamExtraAtomic {
            group["commit"] = commit.into();
        }
    }
    if client.is_atomic() {
        group["messages"] = pick(random, &[1, 20, 1_000]).into();
        if client == ClientKind::Atomic && group["messages"] == 20 {
            group["atomic"]["ack_first"] = false.into();
            group["atomic"]["ack_every"] = 7.into();
        }
        document["stream"]["allow_atomic"] = true.into();
    }
}

fn add_load(group: &mut Value, client: ClientKind, arrival: Arrival, random: &mut Generator) {
    match arrival {
        Arrival::Closed => {
            if !client.is_atomic() {
                // Enough to fill most windows of an async publisher, unless that would be gigabytes.
                let is_small = group["payload"] != "16KiB";
                let most = if is_small { 5_000 } else { 500 };
                group["messages"] = pick(random, &[1, 50, 300, most]).into();
            }
            group["batches"] = random.random_range(1..=2).into();
        }
        Arrival::Constant | Arrival::Poisson => {
            group["rate_per_second"] = pick(random, &[20, 200, 1_000]).into();
            group["burst"] = pick(random, &[1, 1, 10]).into();
            group["stop"] = "500ms".into();
        }
        Arrival::Replay => group["timestamps"] = REPLAY_FILE.into(),
    }
}
