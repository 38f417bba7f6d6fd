//! Synthetic runs for tests and for visual inspection.
//!
//! With `TIDEGATE_LOOK=folder`, the test below writes its charts and pages to that folder.

use std::collections::BTreeMap;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha12Rng;

use super::result::tests::settings;
use super::{Cost, RunRecord, RunResult, Stall, Violation, World, replay_command};
use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_model::event::{
    ApiOperation, BatchNumber, Event, Observer as _, Outcome, PublisherId,
};
use tidegate_model::nats::{BatchSequence, GapMode, Operation, StreamSequence};
use tidegate_observe::measure::{
    CpuUsage, FaultTimes, GeneratorStats, Group, LeaderChange, Options, Recorder, ServerFigures,
    ServerSeries, latency_histogram,
};
use tidegate_scenario::WarmUp;

/// The parameters of a synthetic run.
pub(super) struct Shape {
    pub(super) publishers: u32,
    pub(super) seconds: f64,
    /// Messages per second per publisher.
    pub(super) rate: f64,
    pub(super) latency_us: f64,
    pub(super) has_faults: bool,
}

/// A generator that used 0.9 s of CPU for 180,000 messages and woke late one time in ten.
pub(super) fn generator() -> GeneratorStats {
    let spent = CpuUsage {
        publishing_ns: 1_000_000_000,
        cpu_ns: 900_000_000,
        waited_for_core_ns: Some(5_000_000),
    };
    let mut lag = latency_histogram();
    lag.saturating_record_n(50_000, 9);
    lag.saturating_record(2_000_000);
    GeneratorStats::new(spent, 180_000, &lag, Some(3)).below(240_000.0)
}

/// Records a run of this shape.
pub(super) fn record(shape: &Shape) -> RunRecord {
    let end = Time::from_nanos((shape.seconds * 1e9) as u64);
    let warm_up = Time::from_nanos((shape.seconds * 5e7) as u64);
    let mut recorder = Recorder::new(Options {
        warm_up: Some(warm_up),
        load_changes: Vec::new(),
        groups: vec![Group {
            name: "steady".to_owned(),
            publishers: shape.publishers,
            note: shape
                .has_faults
                .then(|| "acks are taken in inside calls only".to_owned()),
        }],
        server_watched: true,
    });
    simulate(shape, end, &mut recorder);
    let summary = recorder.finish(end);
    let mut settings = settings();
    settings.warm_up = WarmUp::Known(Span(warm_up));
    let mut record = RunRecord {
        cost: Cost::new(
            1_700_000_000,
            summary.totals.published,
            end.as_nanos(),
            Some(34 << 20),
        ),
        summary,
        replay: replay_command(World::Sim, "sims/nats/steady.toml", 7, &[]),
        ..super::result::tests::record()
    };
    if shape.has_faults {
        add_failures(&mut record, &mut settings, shape.seconds);
    }
    record.settings = settings;
    record
}

fn add_failures(
    record: &mut RunRecord,
    settings: &mut tidegate_scenario::facade::Settings,
    seconds: f64,
) {
    let at = |part: f64| (seconds * part * 1e9) as u64;
    settings.faults = serde_json::from_value(serde_json::json!([
        { "action": "drop", "frame": "flow-ack", "nth": 3 },
        { "action": "cut", "from": format!("{}ns", at(0.55)), "until": format!("{}ns", at(0.65)) },
        { "action": "hold", "from": format!("{}ns", at(0.55)), "until": format!("{}ns", at(0.65)) },
        { "action": "slow", "delay": "1ms", "from": format!("{}ns", at(0.57)), "until": format!("{}ns", at(0.62)) },
    ]))
    .unwrap();
    let lasting = [(1, 0.55, 0.65), (2, 0.55, 0.65), (3, 0.57, 0.62)];
    let lasting = lasting.map(|(fault, from, until)| FaultTimes {
        fault,
        count: 1,
        at_ns: vec![at(from)],
        last_ns: at(from),
        over_ns: Some(at(until)),
        ..FaultTimes::default()
    });
    record.summary.faults.extend(lasting);
    record.summary.leader_changes = vec![LeaderChange {
        at_ns: at(0.3),
        leader: Some("n2".to_owned()),
    }];
    record.stalls = vec![Stall {
        publisher: 1,
        batch: 1,
        at_ns: at(0.9),
        release: "flow ack 4711, which was dropped at the server's output".to_owned(),
        ..Stall::default()
    }];
    record.violations = vec![Violation {
        judge: "gate".to_owned(),
        clause: "fast.flow.gate".to_owned(),
        cause: "window-exceeded".to_owned(),
        at_ns: at(0.42),
        publisher: Some(0),
        batch: Some(0),
        message: "sent 201 while shut at 200 on <subject>\u{1b}[2J".to_owned(),
    }];
    record.notes = vec!["The modelled server is uncalibrated.".to_owned()];
    record.servers = servers(seconds);
}

/// An unresponsive server, a leader, and a follower that is frozen for a tenth of the run.
fn servers(seconds: f64) -> Vec<ServerSeries> {
    let figures = |number: u64, sample: u64| ServerFigures {
        cpu_percent: Some((40 + 5 * number + sample % 7) as f64),
        memory_bytes: Some((30 + number + sample / 4) << 20),
        slow_consumers: Some(sample / 20),
        leads: Some(number == 1),
        raft_lag: Some(if number == 1 { 0 } else { sample % 11 }),
        ..ServerFigures::default()
    };
    let server = |number: u64| {
        let url = format!("127.0.0.1:{}", 8_222 + number);
        let mut series = ServerSeries::new(format!("server {number}"), url);
        for sample in 0..40 {
            let part = sample as f64 / 40.0;
            let is_silent = number == 0 || (number == 2 && (0.55..0.65).contains(&part));
            let reported = if is_silent {
                ServerFigures::default()
            } else {
                figures(number, sample)
            };
            series.push((seconds * part * 1e9) as u64, reported);
        }
        series
    };
    (0..3).map(server).collect()
}

/// Emits publishes, acks with varying latency, and occasional gaps.
struct Generator<'a> {
    shape: &'a Shape,
    recorder: &'a mut Recorder,
    random: ChaCha12Rng,
    later: BTreeMap<(u64, u64), Event>,
    order: u64,
}

impl Generator<'_> {
    fn see(&mut self, at: u64, event: &Event) {
        self.recorder.see(Time::from_nanos(at), event);
    }

    fn see_later(&mut self, at: u64, event: Event) {
        self.order += 1;
        self.later.insert((at, self.order), event);
    }

    fn one_in(&mut self, of: u32) -> bool {
        self.shape.has_faults && self.random.random_range(0..of) == 0
    }

    fn publish(&mut self, now: u64, batch: BatchNumber, sequence: BatchSequence) {
        let late = self.random.random_range(0.0..1.0_f64).powi(6) * 4.0;
        let intended = now.saturating_sub((late * self.shape.latency_us * 1e3) as u64);
        let bytes = 1_024;
        let published = Event::Published {
            batch,
            operation: Operation::Append,
            bytes,
            sequence,
            intended: Time::from_nanos(intended),
        };
        self.see(now, &published);
        let stored = Event::Stored {
            batch,
            bytes,
            digest: 0,
            sequence,
            stream_sequence: StreamSequence(1),
        };
        self.see(now, &stored);
    }

    /// Schedules the replies to a message sent at this fraction of the run.
    fn follow(&mut self, now: u64, batch: BatchNumber, sequence: BatchSequence, part: f64) {
        let tail = self.random.random_range(0.0..1.0_f64).powi(40) * 30.0;
        let cut = self.shape.has_faults && (0.55..0.65).contains(&part);
        let slow = if cut { 12.0 } else { 1.0 };
        let wave = 1.0 + 0.4 * (part * 25.0).sin();
        let latency = (self.shape.latency_us * 1e3 * wave * slow * (1.0 + tail)) as u64;
        let flow = if part < 0.5 { 50 } else { 25 };
        if sequence.0.is_multiple_of(u64::from(flow)) {
            let ack = Event::AckSeen {
                batch,
                flow,
                sequence,
            };
            self.see_later(now + latency, ack);
        }
        if self.one_in(2_000) {
            let gap = Event::GapSeen {
                batch,
                expected: sequence,
                received: BatchSequence(sequence.0 + 3),
            };
            self.see_later(now + 1_000, gap);
        }
        if self.one_in(3_000) {
            self.see(now, &Event::Blocked { batch });
            self.see_later(now + 4 * latency, Event::Unblocked { batch });
        }
    }

    /// Sends one request per probe. The second probe times out while the link is cut.
    fn send_probes(&mut self, now: u64, part: f64) {
        for (probe, operation) in [(0, ApiOperation::Update), (1, ApiOperation::Purge)] {
            let event = Event::ApiAsked {
                probe,
                operation,
                late: Time::ZERO,
            };
            self.see(now, &event);
            let latency = Time::from_micros(700 + u64::from(probe) * 9_000 + now % 1_000);
            let ended = if probe == 1 && (0.55..0.65).contains(&part) {
                Event::ApiUnanswered {
                    probe,
                    operation,
                    waited: latency,
                }
            } else {
                Event::ApiAnswered {
                    probe,
                    operation,
                    code: 0,
                    latency,
                }
            };
            self.see_later(now + latency.as_nanos(), ended);
        }
    }

    fn catch_up(&mut self, now: u64) {
        while let Some(entry) = self.later.first_entry().filter(|next| next.key().0 <= now) {
            let at = entry.key().0;
            let event = entry.remove();
            self.see(at, &event);
        }
    }
}

fn simulate(shape: &Shape, end: Time, recorder: &mut Recorder) {
    let publishers = u64::from(shape.publishers);
    let step = 1e9 / (shape.rate * publishers as f64);
    let total = (end.as_nanos() as f64 / step) as u64;
    let mut generator = Generator {
        shape,
        recorder,
        random: ChaCha12Rng::seed_from_u64(7),
        later: BTreeMap::new(),
        order: 0,
    };
    for number in 0..shape.publishers {
        let started = Event::BatchStarted {
            publisher: PublisherId(number),
            batch: BatchNumber(number),
            flow: 100,
            outstanding_acks: 2,
            gap: GapMode::Ok,
        };
        generator.see(0, &started);
    }
    for index in 0..total {
        let now = (index as f64 * step) as u64;
        let part = index as f64 / total as f64;
        generator.catch_up(now);
        let batch = BatchNumber((index % publishers) as u32);
        let sequence = BatchSequence(index / publishers + 1);
        generator.publish(now, batch, sequence);
        generator.follow(now, batch, sequence, part);
        if shape.has_faults && index.is_multiple_of(2_000) {
            generator.send_probes(now, part);
        }
        if shape.has_faults && [0.2, 0.21, 0.75].contains(&part) {
            let server = None;
            generator.see(now, &Event::Fault { fault: 0, server });
        }
    }
    for number in 0..shape.publishers {
        let ended = Event::BatchEnded {
            batch: BatchNumber(number),
            outcome: Outcome::Committed,
            code: 0,
            acknowledged: BatchSequence(0),
        };
        generator.see(end.as_nanos(), &ended);
    }
}

/// The runs that charts and pages must handle: short and long, small and large, with and without
/// faults.
pub(super) fn shapes() -> Vec<(&'static str, Shape)> {
    let calm = |publishers, seconds, rate, latency_us| Shape {
        publishers,
        seconds,
        rate,
        latency_us,
        has_faults: false,
    };
    vec![
        ("calm", calm(10, 10.0, 2_000.0, 250.0)),
        (
            "trouble",
            Shape {
                has_faults: true,
                ..calm(10, 10.0, 2_000.0, 900.0)
            },
        ),
        ("long", calm(3, 36_000.0, 2.0, 2_000_000.0)),
        ("many", calm(3_000, 60.0, 2.0, 90_000.0)),
        ("short", calm(1, 0.004, 200_000.0, 40.0)),
        ("one", calm(1, 0.000_05, 20_000.0, 40.0)),
    ]
}

/// A run with every kind of failure.
pub(super) fn faulty_result() -> RunResult {
    let shapes = shapes();
    let (_, shape) = shapes.iter().find(|(name, _)| *name == "trouble").unwrap();
    RunResult::new(record(shape))
}

#[test]
fn every_shape_gives_charts_and_a_page() {
    let sample = std::env::var_os("TIDEGATE_LOOK").map(std::path::PathBuf::from);
    for (name, shape) in shapes() {
        let result = RunResult::new(record(&shape));
        let sent: u64 = result.series.published.iter().sum();
        assert_eq!(sent, result.totals.published, "{name}");
        let page = super::page(&result).unwrap();
        let terminal = super::table(&result, true);
        if let Some(folder) = &sample {
            for (extension, text) in [("html", &page), ("txt", &terminal)] {
                let path = folder.join(name).with_extension(extension);
                super::write_atomically(&path, text.as_bytes()).unwrap();
            }
        }
        for chart in super::chart::all(&result) {
            let svg = chart.svg().unwrap();
            assert!(!svg.contains("NaN") && !svg.contains("inf"), "{name}");
            if let Some(folder) = &sample {
                let path = folder.join(format!("{name}-{}", chart.name));
                super::write_atomically(&path.with_extension("svg"), svg.as_bytes()).unwrap();
                chart.write_png(&path.with_extension("png")).unwrap();
            }
        }
    }
}

#[test]
fn extreme_values_render_without_panic() {
    let shapes = shapes();
    let (_, shape) = shapes.iter().find(|(name, _)| *name == "short").unwrap();
    let sane = RunResult::new(record(shape));
    for extreme in [0, 1, u64::MAX] {
        let mut result = sane.clone();
        let series = &mut result.series;
        for column in [
            &mut series.published,
            &mut series.acknowledged,
            &mut series.missing,
            &mut series.errors,
            &mut series.in_flight_max,
        ] {
            column.fill(extreme);
        }
        for mean in [f64::MAX, -1.0, f64::MIN_POSITIVE] {
            result.series.in_flight_mean.fill(mean);
            result.series.blocked_mean.fill(mean);
            result.series.ack_latency_ns.p50.fill(Some(extreme));
            result.series.bucket_ns = extreme;
            result.series.end_ns = extreme;
            result.duration_ns = extreme;
            result.totals.missing = extreme;
            result.totals.errors = [(1, extreme), (2, extreme)].into();
            result.ack_latency_ns.count = extreme.max(1);
            result.ack_latency_ns.max = extreme;
            result.gap_rate = mean;
            let page = super::page(&result).unwrap();
            assert!(page.ends_with("</html>\n"));
            assert!(!super::table(&result, false).is_empty());
        }
    }
}

/// A run on three nodes, of which the first is limited by its disk.
pub(crate) fn clustered() -> crate::RunReport {
    use tidegate_observe::measure::{LoopUsage, NodeUsage, Usage};
    let mut report = crate::RunReport::from(faulty_result());
    let keys = serde_json::json!({ "cluster": { "nodes": 3, "cores": 8 } });
    report.details.extensions = serde_json::from_value(keys).unwrap();
    report.details.hardware = Some("3 nodes, each 8 cores, 10 Gbit/s, gp3".to_owned());
    for index in 0..3 {
        let load = 1.0 / f64::from(index + 1);
        let mut node = NodeUsage::default();
        node.name = format!("server {index}");
        node.zone = Some(index);
        (node.leaders, node.replicas) = (u32::from(index == 0), 1);
        node.cpu = Usage::new(2.0 * load, Some(8.0));
        node.network_in = Usage::new(125e6 * load, Some(1.25e9));
        node.network_out = Usage::new(250e6 * load, Some(1.25e9));
        node.disk_throughput = Usage::new(120e6 * load, Some(125e6));
        node.disk_iops = Usage::new(600.0 * load, None);
        node.busiest_loop = Some(LoopUsage::new("stream 0 ingest", 0.6 * load));
        report.details.nodes.push(node);
    }
    report
}
