//! The built-in publisher with the `jetstream-extra` profile sends the same frames as that crate,
//! in both lanes, across random scenarios with faults. `TIDEGATE_LANE_SEEDS` sets their number.

use crate::common;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::frames::{Answer, Batch, Frames, Sent, describe_difference};
use rand::RngExt;
use rand::seq::IndexedRandom;
use tidegate::Scenario;
use tidegate_core::seed::{Generator, Seed};
use tidegate_model::event::Outcome;
use tidegate_model::nats::Operation;
use tidegate_scenario::{Lane, Substrate};

const WIRE: Lane = Lane::Wire(Substrate::Event);
const SEEDS: u64 = 250;

/// One word of several.
fn pick(draw: &mut Generator, words: &[&'static str]) -> &'static str {
    words.choose(draw).unwrap()
}

/// A random single-publisher scenario for `client`.
fn world(seed: u64, client: &str) -> String {
    let draw = &mut Seed(seed).generator("world", 0);
    let messages = draw.random_range(1..=60);
    let mut text = format!(
        "format = 1\nabout = \"A random world.\"\n\
         [network]\nlatency = \"{}\"\n\
         [[publishers]]\n{client}\nflow = {}\noutstanding_acks = {}\ngap = \"{}\"\n\
         ack_timeout = \"{}\"\npublish_cost = \"{}\"\nmessages = {messages}\nbatches = {}\n\
         commit = \"{}\"\npayload = {}\n",
        pick(draw, &["10us", "100us", "1ms", "7ms"]),
        pick(draw, &["1", "2", "3", "5", "10", "20", "100"]),
        draw.random_range(1..=3),
        pick(draw, &["ok", "fail"]),
        pick(draw, &["50ms", "150ms", "250ms", "1s", "3s"]),
        pick(draw, &["0s", "600ns", "20us", "150us"]),
        draw.random_range(1..=3),
        pick(draw, &["eob", "eob", "message", "none"]),
        pick(
            draw,
            &["\"16B\"", "\"1KiB\"", "{ min = \"0B\", max = \"200B\" }"]
        ),
    );
    if draw.random_ratio(1, 3) {
        let after = draw.random_range(1..=messages);
        let span = pick(draw, &["1ms", "30ms", "2s", "11s"]);
        writeln!(text, "pauses = [{{ after = {after}, for = \"{span}\" }}]").unwrap();
    }
    if draw.random_ratio(1, 3) {
        let from = draw.random_range(1..=messages);
        let to = draw.random_range(from..=messages.min(from + 12));
        writeln!(
            text,
            "headers = [{{ from = {from}, to = {to}, name = \"Nats-Expected-Last-Sequence\", \
             value = \"999999\" }}]"
        )
        .unwrap();
    }
    for _ in 0..draw.random_range(0..=3) {
        text += &fault(draw);
    }
    text
}

fn fault(draw: &mut Generator) -> String {
    let frames = [
        "message",
        "message",
        "eob",
        "ping",
        "flow-ack",
        "flow-ack",
        "flow-ack",
        "gap",
        "flow-error",
        "pub-ack",
    ];
    let frame = pick(draw, &frames);
    let nth = draw.random_range(1..=if frame == "message" { 40 } else { 8 });
    let count = pick(draw, &["1", "1", "2", "5"]);
    let action = pick(draw, &["drop", "drop", "drop", "delay", "duplicate"]);
    let delay = match action {
        "delay" => "delay = \"40ms\"\n",
        "duplicate" => pick(draw, &["", "delay = \"3ms\"\n"]),
        _ => "",
    };
    format!(
        "[[faults]]\naction = \"{action}\"\nframe = \"{frame}\"\nnth = {nth}\ncount = {count}\n{delay}"
    )
}

fn frames(seed: u64, client: &str, lane: Lane) -> Frames {
    frames_of(&world(seed, client), seed, lane)
}

fn frames_of(text: &str, seed: u64, lane: Lane) -> Frames {
    let scenario =
        Scenario::parse("random.toml", text).unwrap_or_else(|error| panic!("{error}\n{text}"));
    let mut frames = Frames::default();
    common::run_in(&scenario, seed, lane, Some(&mut frames));
    frames
}

/// Describes the first difference between the built-in publisher and the crate.
fn difference(core: &Batch, extra: &Batch) -> Option<String> {
    // The crate sends pings and commits inside calls, so they are observed on arrival or loss. It
    // does not report whether a failed call sent its message.
    let appended = |batch: &Batch| -> Vec<Sent> {
        let is_reported =
            |sent: &&Sent| matches!(sent.operation, Operation::Start | Operation::Append);
        batch.sent.iter().filter(is_reported).copied().collect()
    };
    let (sent, mut output) = (appended(core), appended(extra));
    if output.len() + 1 == sent.len() {
        output.extend(sent.last());
    }
    // The crate reports less about a failed batch: it omits some codes, does not distinguish
    // rejection from an end by the server, and drops acks read in a failed call.
    let ended = |batch: &Batch| match batch.end? {
        (Outcome::Committed, _, acknowledged) => Some((Outcome::Committed, acknowledged)),
        (Outcome::Refused, ..) => Some((Outcome::EndedByServer, 0)),
        (outcome, ..) => Some((outcome, 0)),
    };
    // An error that the crate sees in its last call would reach the built-in publisher one call
    // later, so that one abandons the batch.
    let ends = match (ended(core), ended(extra)) {
        (Some((Outcome::Abandoned, _)), Some((Outcome::EndedByServer, _))) => [ended(extra); 2],
        ends => ends.into(),
    };
    core.server_visible_difference(extra)
        .or_else(|| describe_difference("answered", &core.answered, &extra.answered))
        .or_else(|| describe_difference("sent", &sent, &output))
        .or_else(|| describe_difference("end", &ends[..1], &ends[1..]))
}

/// Whether the server ended a batch first. The number of further messages then differs between
/// lanes, because bytes arrive together and frames one by one.
fn is_race(frames: &Frames) -> bool {
    let early = |answer: &Answer| {
        matches!(
            answer,
            Answer::Refused { .. } | Answer::Gap { .. } | Answer::Error { .. }
        )
    };
    let mut batches = frames.batches.values();
    batches.any(|batch| batch.answered.iter().any(early))
}

/// Totals across seeds.
#[derive(Default)]
struct Tally {
    differences: Vec<String>,
    /// Worlds that were compared in the event lane too.
    in_both_lanes: u64,
    /// Frames of publishers that were lost, replies of each kind, pings and failed batches.
    seen: BTreeMap<&'static str, u64>,
}

impl Tally {
    fn compare(&mut self, seed: u64) {
        let extra = frames(seed, "client = \"jetstream-extra\"", WIRE);
        let mut lanes = vec![WIRE];
        if !is_race(&extra) {
            self.in_both_lanes += 1;
            lanes.push(Lane::Event);
        }
        for lane in lanes {
            let core = frames(seed, "profile = \"jetstream-extra\"", lane);
            let difference = run_difference(&core, &extra);
            self.differences
                .extend(difference.map(|what| format!("seed {seed}, core in {lane:?}: {what}")));
        }
        for batch in extra.batches.values() {
            self.count(batch);
        }
    }

    fn count(&mut self, batch: &Batch) {
        let mut count = |what, number: usize| *self.seen.entry(what).or_default() += number as u64;
        count("lost", batch.lost.len());
        let pings = batch.controls.iter();
        count(
            "ping",
            pings
                .filter(|sent| sent.operation == Operation::Ping)
                .count(),
        );
        for answer in &batch.answered {
            let kind = match answer {
                Answer::Ack { .. } => "ack",
                Answer::Gap { .. } => "gap",
                Answer::Error { .. } => "error",
                Answer::PubAck { .. } => "pub-ack",
                Answer::Refused { .. } => "refused",
            };
            count(kind, 1);
        }
        let end = match batch.end.map(|(outcome, ..)| outcome) {
            Some(Outcome::Committed) => "committed",
            Some(Outcome::EndedByServer) => "ended-by-server",
            Some(Outcome::TimedOut) => "timed-out",
            Some(Outcome::ClientError) => "client-error",
            Some(Outcome::Abandoned) => "abandoned",
            Some(Outcome::Refused | Outcome::NoResponders | Outcome::Interrupted) | None => "other",
        };
        count(end, 1);
    }

    fn add(mut self, other: Self) -> Self {
        self.differences.extend(other.differences);
        self.in_both_lanes += other.in_both_lanes;
        for (what, number) in other.seen {
            *self.seen.entry(what).or_default() += number;
        }
        self
    }
}

/// Compares up to the first batch that the server ended. The crate may notice that one call
/// earlier, which shifts everything after it.
fn run_difference(core: &Frames, extra: &Frames) -> Option<String> {
    let places = |frames: &Frames| frames.batches.keys().copied().collect::<Vec<_>>();
    describe_difference("batch", &places(core), &places(extra)).or_else(|| {
        for (place, batch) in &core.batches {
            let other = &extra.batches[place];
            if let Some(what) = difference(batch, other) {
                return Some(format!("batch {place:?}: {what}"));
            }
            let (outcome, ..) = other.end?;
            if matches!(outcome, Outcome::EndedByServer | Outcome::Refused) {
                return None;
            }
        }
        None
    })
}

#[test]
fn rust_profile_matches_real_crate() {
    let seeds = common::env_or("TIDEGATE_LANE_SEEDS", SEEDS);
    let next = AtomicU64::new(1);
    let work = || {
        let mut tally = Tally::default();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed > seeds {
                return tally;
            }
            tally.compare(seed);
        }
    };
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    let tally = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        let tallies = threads.into_iter().map(|thread| thread.join().unwrap());
        tallies.fold(Tally::default(), Tally::add)
    });
    let Tally {
        differences,
        in_both_lanes,
        seen,
    } = tally;
    assert!(
        differences.is_empty(),
        "{} worlds:\n{}",
        differences.len(),
        differences.join("\n")
    );
    // Every kind of event must occur regularly.
    assert!(in_both_lanes >= seeds / 3, "{in_both_lanes}");
    for what in [
        "lost",
        "ping",
        "ack",
        "gap",
        "error",
        "pub-ack",
        "refused",
        "committed",
        "ended-by-server",
        "timed-out",
        "client-error",
        "abandoned",
    ] {
        let number = seen.get(what).copied().unwrap_or_default();
        assert!(number >= seeds / 50, "{what}: {seen:?}");
    }
}

/// A late duplicate of an older ack lowers the crate's flow, so it blocks until a ping repeats the
/// newest ack. Random scenarios rarely hit this.
#[test]
fn stale_ack_sets_flow_in_both_clients() {
    let text = |client: &str| {
        format!(
            "format = 1\nabout = \"A late copy.\"\n[network]\nlatency = \"1ms\"\n[[publishers]]\n\
             {client}\nflow = 100\npublish_cost = \"50us\"\ncommit = \"none\"\nmessages = 200\nbatches = 2\n\
             [[faults]]\naction = \"duplicate\"\nframe = \"flow-ack\"\nnth = 5\ndelay = \"12ms\"\n"
        )
    };
    let extra = frames_of(&text("client = \"jetstream-extra\""), 1, WIRE);
    let core = frames_of(&text("profile = \"jetstream-extra\""), 1, WIRE);
    assert_eq!(run_difference(&core, &extra), None);
    let adr = frames_of(&text("gate = \"before-publish\""), 1, WIRE);
    assert!(run_difference(&adr, &extra).is_some());
}

/// The comparison detects a profile that copies only the crate's window check.
#[test]
fn gate_rule_alone_differs_from_crate() {
    let differ = |seed: &u64| {
        let extra = frames(*seed, "client = \"jetstream-extra\"", WIRE);
        let core = frames(*seed, "gate = \"before-publish\"", WIRE);
        run_difference(&core, &extra).is_some()
    };
    let differing = (1..=100).filter(differ).count();
    assert!(differing >= 10, "{differing}");
}
