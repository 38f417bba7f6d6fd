//! Merged shards measure the same as one observer, and jobs carry a scenario unchanged.

use rand::RngExt as _;
use tidegate_control::{decode, encode};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::watch::{Observers, ShardObservations};
use tidegate_model::event::{Event, Observer};
use tidegate_observe::measure::{CpuUsage, GeneratorStats, Series, latency_histogram};
use tidegate_scenario::PortableScenario;
use tidegate_scenario::RunsIn;
use tidegate_scenario::{Lane, Spec};

use crate::common::{files, run_in};

/// Bursts, late messages, a gap and a long wait, from publishers that end at very different times.
const MIXED: &str = r#"
format = 1
[[publishers]]
count = 3
messages = 300
batches = 2
gap = "ok"
[[publishers]]
count = 2
messages = 400
flow = 2
arrival = "poisson"
rate_per_second = 9000
start = "3ms"
[[publishers]]
messages = 20
ack_timeout = "60ms"
[[faults]]
action = "drop"
frame = "message"
publisher = 1
nth = 40
[[faults]]
action = "drop"
frame = "pub-ack"
publisher = 5
nth = 1
"#;

/// The events that publishers emit, each with its publisher.
#[derive(Default)]
struct ClientEvents {
    owners: Vec<u32>,
    events: Vec<(u32, (Time, Event))>,
}

impl Observer for ClientEvents {
    fn see(&mut self, at: Time, event: &Event) {
        match event {
            Event::BatchStarted { publisher, .. } => self.owners.push(publisher.0),
            Event::Published { .. }
            | Event::AckSeen { .. }
            | Event::GapSeen { .. }
            | Event::PubAckSeen { .. }
            | Event::RefusalSeen { .. }
            | Event::Blocked { .. }
            | Event::Unblocked { .. }
            | Event::BatchEnded { .. } => {}
            _ => return,
        }
        // A live run reuses clock readings, which creates bursts.
        let coarse = |time: Time| Time::from_nanos(time.as_nanos() / 20_000 * 20_000);
        let mut event = *event;
        if let Event::Published { intended, .. } = &mut event {
            *intended = coarse(*intended);
        }
        self.events.push((
            self.owners[event.batch().unwrap().0 as usize],
            (coarse(at), event),
        ));
    }
}

/// The bucket, value and count of every sample. Encodings differ, since they include the allocated range.
fn take_histograms(series: &mut Series) -> Vec<(usize, u64, u64)> {
    let mut samples = Vec::new();
    for column in [&mut series.ack_latency_ns, &mut series.response_time_ns] {
        for bucket in 0..column.max.len() {
            if let Some(histogram) = column.histogram(bucket).unwrap() {
                samples.extend(
                    histogram
                        .iter_recorded()
                        .map(|it| (bucket, it.value_iterated_to(), it.count_at_value())),
                );
            }
        }
        column.hdr_histogram_v2.clear();
    }
    samples
}

#[test]
fn merged_shards_equal_one_observer() {
    for (shards, warm_up) in [(2, "0s"), (3, "auto"), (6, "1ms"), (6, "auto")] {
        let scenario = Spec::parse("mixed", MIXED).unwrap();
        let mut config = scenario.config.clone();
        config.warm_up = serde_json::from_value(warm_up.into()).unwrap();
        let observers = || Observers::of(&config, false, None);
        let mut seen = ClientEvents::default();
        let end = run_in(
            &scenario.clone().into(),
            shards.into(),
            Lane::Event,
            Some(&mut seen),
        )
        .end;
        let mut whole = observers();
        for (_, (at, event)) in &seen.events {
            whole.see(*at, event);
        }
        let mut whole = whole.finish(end);
        assert!(whole.summary.totals.gaps > 0 && !whole.findings.long_waits.is_empty());

        let parts = (0..shards).map(|shard| {
            let own = seen
                .events
                .iter()
                .filter(|(owner, _)| owner % shards == shard);
            let events: Vec<_> = own.map(|(_, event)| *event).collect();
            let mut part = observers();
            part.see_all(&events);
            decode::<ShardObservations>(&encode(&part.into_shard(events.last().unwrap().0)))
                .unwrap()
        });
        let mut merged = observers().finish_with(parts.reduce(|a, b| b.merge(a, 0)), end);
        let peaks = &whole.summary.series.in_flight_max;
        let bounds = std::mem::replace(&mut merged.summary.series.in_flight_max, peaks.clone());
        assert!(bounds.iter().zip(peaks).all(|(bound, peak)| bound >= peak));
        assert_eq!(
            take_histograms(&mut merged.summary.series),
            take_histograms(&mut whole.summary.series)
        );
        assert_eq!(merged.summary, whole.summary);
        assert_eq!(merged.findings, whole.findings);
    }
}

#[test]
fn saturation_is_judged_per_thread() {
    let merged = |percents: [u64; 3]| {
        let threads = percents.map(|percent| {
            let usage = CpuUsage {
                publishing_ns: 1_000_000_000,
                cpu_ns: percent * 10_000_000,
                waited_for_core_ns: None,
            };
            GeneratorStats::new(usage, 600, &latency_histogram(), None).of_thread(600)
        });
        threads.into_iter().reduce(GeneratorStats::merge).unwrap()
    };
    let even = merged([60, 60, 60]);
    assert_eq!(
        (even.objection(), even.messages_per_cpu_second),
        (None, 1_000.0)
    );
    let objection = merged([5, 95, 5]).objection().unwrap();
    assert!(
        objection.contains("3 generator threads used 95 %"),
        "{objection}"
    );
}

#[test]
fn shipped_scenarios_travel_unchanged_except_for_paths() {
    for (folder, world) in [("sims/nats", RunsIn::Sim), ("workloads", RunsIn::Live)] {
        for file in files(folder) {
            let scenario = Spec::read_for(&file, world).unwrap();
            let job: PortableScenario = decode(&encode(&scenario.portable().unwrap())).unwrap();
            let text = format!("{job:?}");
            assert!(!text.contains(&file));
            let mut restored = Spec::from_portable(job, world).unwrap().config;
            for (group, original) in restored
                .publishers
                .iter_mut()
                .zip(&scenario.config.publishers)
            {
                assert!(
                    original
                        .timestamps
                        .iter()
                        .all(|path| !text.contains(&path.read().file))
                );
                group.timestamps.clone_from(&original.timestamps);
            }
            assert_eq!(restored, scenario.config, "{file}");
        }
    }
}

#[test]
fn a_damaged_job_is_rejected_or_intact() {
    let scenario = Spec::parse("mixed", MIXED).unwrap();
    let job = encode(&scenario.portable().unwrap());
    let mut random = Seed(1).generator("damage", 0);
    for _ in 0..200 {
        let mut damaged = job.to_vec();
        damaged[random.random_range(0..job.len())] ^= random.random_range(1..=u8::MAX);
        damaged.truncate(random.random_range(0..2 * job.len()));
        if let Ok(decoded) = decode::<PortableScenario>(&damaged) {
            assert_eq!(encode(&decoded), job);
        }
    }
}
