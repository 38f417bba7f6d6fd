//! The study behind `docs/choosing-settings.md`: flow control settings over a grid of workloads.

mod summary;
mod workload;

use std::sync::Mutex;

use tidegate::types::scenario::RunsIn;
use tidegate::{Cluster, Target};

use self::workload::{Load, Outcome, Setting, Workload};
use crate::Generated;

const ROUND_TRIPS_US: [u32; 4] = [200, 2_000, 20_000, 100_000];
const PAYLOADS: [u32; 2] = [128, 4_096];
const PUBLISHERS: [u32; 4] = [1, 10, 100, 1_000];
const FLOWS: [u32; 6] = [1, 3, 10, 30, 100, 500];
/// Open-loop load, as a share of the best closed-loop throughput.
const UTILISATION: f64 = 0.3;
/// Changes to the server, each tried with 100/2.
const POLICIES: [&str; 4] = [
    "flow_policy='ingest-queue'",
    "flow_policy='raft-backlog'",
    "flow_policy='both'",
    "flow_total=5000",
];
const LIVE_REPEATS: u64 = 3;

/// A workload and the outcome of each setting.
struct Measured {
    workload: Workload,
    outcomes: Vec<(Setting, Outcome)>,
}

pub(crate) fn simulate() -> Vec<Generated> {
    let mut grid = Vec::new();
    for round_trip_us in ROUND_TRIPS_US {
        for replicas in [1, 3] {
            for payload in PAYLOADS {
                grid.extend(PUBLISHERS.map(|publishers| {
                    Workload::bulk(round_trip_us, replicas, payload, publishers)
                }));
            }
        }
    }
    let (queue, all) = (Mutex::new(grid.into_iter()), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            scope.spawn(|| {
                let own: Vec<_> = std::iter::from_fn(|| queue.lock().unwrap().next())
                    .flat_map(with_each_load)
                    .collect();
                all.lock().unwrap().extend(own);
            });
        }
    });
    let mut all = all.into_inner().unwrap();
    all.sort_by_key(|measured| measured.workload);
    vec![
        ("results/settings/runs.csv", summary::csv(&all)),
        ("results/settings/README.md", summary::page(&all)),
    ]
}

fn with_each_load(bulk: Workload) -> Vec<Measured> {
    let mut all = vec![measure(bulk)];
    let rate = (UTILISATION * all[0].best(|_| true).throughput) as u32;
    for load in [Load::Bulk, Load::Steady, Load::Bursty] {
        let workload = Workload {
            load,
            rate: if load == Load::Bulk { 0 } else { rate },
            ..bulk
        };
        all.extend((load != Load::Bulk).then(|| measure(workload)));
        all.extend((bulk.replicas > 1).then(|| {
            measure(Workload {
                leader_change: true,
                ..workload
            })
        }));
    }
    all
}

fn measure(workload: Workload) -> Measured {
    let grid = FLOWS
        .iter()
        .flat_map(|flow| [1, 2, 3].map(|acks| Setting::new(*flow, acks)));
    let mut settings: Vec<_> = grid
        .chain([workload.advice()])
        .map(|setting| workload.granted(setting))
        .collect();
    settings.extend(POLICIES.map(|policy| Setting {
        policy,
        ..Setting::new(100, 2)
    }));
    settings.sort();
    settings.dedup();
    let run = |setting| {
        (
            setting,
            Outcome::of(&workload.scenario(setting, None), Target::Simulator, 1),
        )
    };
    Measured {
        workload,
        outcomes: settings.into_iter().map(run).collect(),
    }
}

/// Runs twelve points on three local servers, and on a simulation of those servers.
pub(crate) fn confirm() -> Generated {
    let steady = Workload {
        load: Load::Steady,
        rate: 15_000,
        ..Workload::bulk(2_000, 1, 128, 10)
    };
    let bursty = Workload {
        load: Load::Bursty,
        rate: 6_000,
        ..Workload::bulk(20_000, 3, 128, 10)
    };
    let points = [
        (Workload::bulk(20_000, 1, 128, 1), (10, 2)),
        (Workload::bulk(20_000, 3, 4_096, 100), (500, 1)),
        (steady, (500, 1)),
        (bursty, (500, 1)),
    ]
    .map(|(workload, (flow, acks))| {
        [
            Setting::new(flow, acks),
            Setting::new(100, 2),
            workload.advice(),
        ]
        .map(|setting| (workload, setting))
    });
    let mut cluster = Cluster::local(3).unwrap();
    let mut runs: Vec<_> = points
        .concat()
        .into_iter()
        .map(|point| (point, Vec::new(), Vec::new()))
        .collect();
    for seed in 1..=LIVE_REPEATS {
        for ((workload, setting), live, simulated) in &mut runs {
            let scenario = |world| workload.scenario(*setting, Some(world));
            live.push(Outcome::of(
                &scenario(RunsIn::Live),
                Target::Live(&mut cluster),
                seed,
            ));
            simulated.push(Outcome::of(&scenario(RunsIn::Sim), Target::Simulator, seed));
        }
    }
    let median = |runs: &[Outcome], metric: fn(&Outcome) -> f64| {
        summary::median(runs.iter().map(metric).collect())
    };
    let rows = runs.iter().map(|((workload, setting), live, simulated)| {
        let [rate, predicted_rate] = [live, simulated].map(|runs| median(runs, |run| run.throughput));
        let [p99, predicted_p99] = [live, simulated].map(|runs| median(runs, |run| run.p99_ms));
        format!("| {workload} | {}/{} | {rate:.0} | {predicted_rate:.0} | {p99:.1} | {predicted_p99:.1} |\n", setting.flow, setting.acks)
    });
    let page = format!(
        "# Twelve points on real servers\n\nGenerated by `make study`. Medians of {LIVE_REPEATS} interleaved runs on three local \
         servers, with the round trip added by a proxy.\n\n\
         | Workload | Flow/acks | Live msg/s | Simulated | Live p99 (ms) | Simulated |\n|---|---|--:|--:|--:|--:|\n"
    );
    ("results/settings/live.md", page + &rows.collect::<String>())
}
