//! The wire lane is deterministic across threads and processes, for both clients and every
//! substrate. Planted nondeterminism is located by its first differing event.

#![expect(
    clippy::disallowed_types,
    reason = "random order is what is planted here"
)]

use crate::common;

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};

use tidegate::Scenario;
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_scenario::{Lane, Substrate};
use tidegate_sim::determinism::{Difference, compare};
use tidegate_sim::substrate::{
    EventSubstrate, LinkSettings, Links, Progress, Substrate as _, isolated,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Each substrate and its command-line name.
const SUBSTRATES: [(Substrate, &str); 2] =
    [(Substrate::Event, "event"), (Substrate::Turmoil, "turmoil")];
const CLIENTS: [&str; 2] = ["core", "jetstream-extra"];

const CUT: &str = r#"
[[faults]]
action = "cut"
publisher = 0
from = "6ms"
until = "8ms"
"#;

/// Every source of randomness: jitter, Poisson arrivals, sizes, and frame and link faults.
fn busy(client: &str, publishers: u32, substrate: Substrate) -> String {
    let last = publishers - 1;
    let cut = match substrate {
        Substrate::Event => CUT,
        Substrate::Turmoil => "", // has no resets
    };
    format!(
        r#"
format = 1
about = "Everything that draws, over real connections."
[network]
latency = "200us"
jitter = "150us"
[[publishers]]
client = "{client}"
count = {publishers}
flow = 20
gap = "ok"
ack_timeout = "3s"
arrival = "poisson"
rate_per_second = 5_000
messages = 60
batches = 2
payload = {{ min = "16B", max = "2KiB" }}
stagger = "100us"
[[faults]]
action = "drop"
place = "route"
frame = "message"
publisher = {last}
nth = 50
[[faults]]
action = "delay"
frame = "flow-ack"
nth = 3
delay = "5ms"
[[faults]]
action = "hold"
publisher = 0
from = "2ms"
until = "4ms"
{cut}"#
    )
}

fn trace_hash(scenario: &Scenario, seed: u64, substrate: Substrate) -> u64 {
    let outcome = common::run_in(scenario, seed, Lane::Wire(substrate), None);
    outcome.seen.trace_hash.unwrap()
}

/// Each file of this test: clients, and how many publishers.
fn files(substrate: Substrate) -> impl Iterator<Item = (String, u32)> {
    let each = CLIENTS
        .into_iter()
        .flat_map(|client| [(client, 1), (client, 100)]);
    each.map(move |(client, publishers)| (busy(client, publishers, substrate), publishers))
}

#[test]
fn deterministic_across_threads_and_seed_dependent() {
    for (substrate, _) in SUBSTRATES {
        for (text, publishers) in files(substrate) {
            let scenario = Scenario::parse("busy.toml", &text).unwrap();
            let hashes: Vec<u64> = std::thread::scope(|scope| {
                let run = || scope.spawn(|| trace_hash(&scenario, 7, substrate));
                let threads: Vec<_> = (0..4).map(|_| run()).collect();
                let joined = threads.into_iter().map(|thread| thread.join().unwrap());
                joined.collect()
            });
            let what = format!("{substrate:?}, {publishers} publishers: {hashes:x?}");
            assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{what}");
            assert_ne!(trace_hash(&scenario, 8, substrate), hashes[0], "{what}");
        }
    }
}

/// Another process, with other addresses in memory and other threads before this one.
#[test]
fn deterministic_across_processes() {
    let folder = tempfile::tempdir().unwrap();
    for (substrate, word) in SUBSTRATES {
        for (number, (text, publishers)) in files(substrate).enumerate() {
            let file = folder.path().join(format!("busy-{number}.toml"));
            std::fs::write(&file, &text).unwrap();
            let output = Command::new(env!("CARGO_BIN_EXE_tidegate"))
                .args(["sim", "--lane", "wire", "--substrate", word])
                .args(["--seed", "7", "--check-determinism"])
                .arg(&file)
                .output()
                .unwrap();
            let reported = String::from_utf8_lossy(&output.stdout).into_owned();
            let error = String::from_utf8_lossy(&output.stderr).into_owned();
            let what = format!("{publishers} publishers: {reported}{error}");
            assert!(output.status.success(), "{what}");

            let output = Command::new(env!("CARGO_BIN_EXE_tidegate"))
                .args(["sim", "--lane", "wire", "--substrate", word])
                .args(["--seed", "7", "--json"])
                .arg(&file)
                .output()
                .unwrap();
            let result: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
            let scenario = Scenario::parse("busy.toml", &text).unwrap();
            let here = format!("{:016x}", trace_hash(&scenario, 7, substrate));
            assert_eq!(result["trace_hash"], here.as_str(), "{what}");
        }
    }
}

#[test]
fn shipped_scenarios_are_deterministic() {
    // Turmoil steps every host once per millisecond, so long scenarios are left to `make soak`.
    let max_steps = common::env_or("TIDEGATE_TURMOIL_STEPS", 20_000);
    for file in common::files("sims/nats") {
        let scenario = Scenario::read(&file).unwrap();
        let first = common::run_in(&scenario, 1, Lane::Wire(Substrate::Event), None);
        let second = trace_hash(&scenario, 1, Substrate::Event);
        assert_eq!(first.seen.trace_hash, Some(second), "{file}");

        let groups = scenario.settings.publishers.iter();
        let hosts: u64 = groups.map(|group| u64::from(group.count)).sum();
        let steps = first.end.as_nanos() / 1_000_000 * hosts;
        let turmoil = Substrate::Turmoil;
        if steps <= max_steps && scenario.check_simulatable(Lane::Wire(turmoil)).is_ok() {
            let [one, other] = [1, 1].map(|seed| trace_hash(&scenario, seed, turmoil));
            assert_eq!(one, other, "{file} on turmoil");
        }
    }
}

#[test]
fn detects_nondeterminism_in_every_lane() {
    const LANES: [&[&str]; 3] = [
        &["--lane", "event"],
        &["--lane", "wire"],
        &["--lane", "wire", "--substrate", "turmoil"],
    ];
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("leak.toml");
    for (defects, code) in [("", 0), ("\"unseeded-draw\"", 1), ("\"hash-order\"", 1)] {
        let text = format!(
            "format = 1\nabout = \"A planted leak.\"\n[server]\ndefects = [{defects}]\n\
             [[publishers]]\nmessages = 5\n"
        );
        std::fs::write(&file, text).unwrap();
        for lane in LANES {
            let output = Command::new(env!("CARGO_BIN_EXE_tidegate"))
                .args(["sim", "--check-determinism"])
                .args(lane)
                .arg(&file)
                .output()
                .unwrap();
            let error = String::from_utf8_lossy(&output.stderr);
            assert_eq!(
                output.status.code(),
                Some(code),
                "{defects} {lane:?}: {error}"
            );
            let named = error.contains("event 1 differs") && error.contains("publisher");
            assert_eq!(named, code == 1, "{defects} {lane:?}: {error}");
        }
    }
}

// -- what breaks it ---------------------------------------------------------------------------

const SERVER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1));
const PORT: u16 = 4_222;

/// Words that a client may send in the order of a map.
const KEYS: u32 = 20;

/// What the client of the small world sends in its third round.
#[derive(Clone, Copy, Debug)]
enum Planted {
    /// Only seeded values: a map created on this thread, and random bytes.
    Nothing,
    /// System randomness that bypasses the thread's seed.
    Draw,
    /// A process-wide counter.
    Counter,
    /// The order of a map whose hasher was seeded on another thread.
    Order,
}

fn elsewhere() -> RandomState {
    // An unseeded thread.
    std::thread::spawn(RandomState::new).join().unwrap()
}

fn order(state: RandomState) -> Vec<u32> {
    let mut map = HashMap::with_hasher(state);
    map.extend((0..KEYS).map(|key| (key, ())));
    map.into_keys().collect()
}

impl Planted {
    fn word(self) -> String {
        static COUNTED: AtomicU64 = AtomicU64::new(0);
        match self {
            Self::Nothing => {
                let drawn = RandomState::new().hash_one(0);
                format!("{drawn:x} {:?}", order(RandomState::new()))
            }
            Self::Draw => format!("{:x}", elsewhere().hash_one(0)),
            Self::Counter => COUNTED.fetch_add(1, Ordering::Relaxed).to_string(),
            Self::Order => format!("{:?}", order(elsewhere())),
        }
    }
}

type Log = Rc<RefCell<Vec<String>>>;

/// Sends five lines, one after the other, and waits for each to come back. The third one is planted.
async fn client(planted: Planted, log: impl Fn(String)) {
    let mut stream = TcpStream::connect((SERVER, PORT)).await.unwrap();
    for round in 1..=5 {
        let word = match round {
            3 => planted.word(),
            _ => "as always".to_owned(),
        };
        let line = format!("{round} {word}");
        log(format!("sends {line}"));
        stream.write_all(line.as_bytes()).await.unwrap();
        let mut back = vec![0; line.len()];
        stream.read_exact(&mut back).await.unwrap();
        log(format!("hears {round}"));
    }
}

async fn echo() {
    let listener = TcpListener::bind((SERVER, PORT)).await.unwrap();
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut bytes = [0; 4_096];
    while let Ok(count @ 1..) = stream.read(&mut bytes).await {
        stream.write_all(&bytes[..count]).await.unwrap();
    }
}

/// The trace of a world of two hosts at seed 1.
fn trace(planted: Planted) -> Vec<String> {
    isolated(Seed(1), || {
        let link = LinkSettings {
            latency: Time::from_micros(150),
            jitter: Time::from_micros(50),
            bits_per_second: 1_000_000_000,
            window_bytes: 1 << 20,
        };
        let links = Links {
            default: link,
            between: BTreeMap::new(),
        };
        let mut world = EventSubstrate::new(links, Seed(1)).unwrap();
        let (entries, clock) = (Log::default(), world.clock());
        let log = Rc::clone(&entries);
        let logger = move |what: String| log.borrow_mut().push(format!("{} {what}", clock.now()));
        world.host(SERVER, Box::pin(echo()));
        world.host(CLIENT, Box::pin(client(planted, logger)));
        while world.step(Time::NEVER) == Progress::Going {}
        let lines = entries.take();
        assert_eq!(lines.len(), 10, "{lines:?}");
        lines
    })
    .unwrap()
}

fn compared(planted: Planted) -> Result<u64, Difference> {
    let [one, other] = [(); 2].map(|()| trace(planted));
    compare(one.into_iter(), other.into_iter())
}

#[test]
fn randomness_and_hash_order_are_seeded() {
    assert_eq!(compared(Planted::Nothing), Ok(10));
}

#[test]
fn nondeterminism_names_first_differing_event() {
    for planted in [Planted::Draw, Planted::Counter, Planted::Order] {
        let difference = compared(planted).expect_err("a leak");
        assert_eq!(difference.event, 5, "{planted:?}: {difference:?}");
        for side in [&difference.here, &difference.there] {
            let line = side.as_deref().unwrap();
            assert!(line.contains("s sends 3 "), "{planted:?}: {line}");
        }
    }
}
