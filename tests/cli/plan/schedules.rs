//! A plan covers every part of a load that varies over time.

use std::fmt::Write as _;

use serde_json::Value;

use super::run;
use crate::sandbox::Sandbox;

const REPLAY: &str = "[[publishers]]\narrival = 'replay'\ntimestamps = { file = 'load.csv' }";
/// A stored message has this many bytes besides its payload.
const OVERHEAD: f64 = 40.0;

fn plan(sandbox: &Sandbox, flags: &str) -> Value {
    let flags = format!("load.toml --repeats 1 --quick --out out --json {flags}");
    run(sandbox, &flags).expect(0).document()
}

#[track_caller]
fn assert_near(figure: &Value, expected: f64) {
    let error = figure.as_f64().unwrap() / expected - 1.0;
    assert!(error.abs() < 0.001, "{figure} against {expected}");
}

#[test]
fn each_group_is_planned_at_its_own_peak() {
    let load = "\
[[publishers]]
name = 'day'
arrival = 'poisson'
payload = '100B'
rates = [{ at = '0s', per_second = 200 }, { at = '60s', per_second = 0 }]
stop = '180s'
[[publishers]]
name = 'night'
arrival = 'poisson'
payload = '800kB'
rates = [{ at = '60s', per_second = 200 }]
stop = '180s'";
    let found = plan(&Sandbox::with(&[("load.toml", load)]), "");
    assert_eq!(found["rate_per_second"], 400.0);
    // 160 MB/s are more than a gp3 volume takes.
    assert_eq!(found["recommended"]["disk"], "ssd");
    assert_near(
        &found["recommended"]["data"]["growth_bytes_per_second"],
        200.0 * (100.0 + OVERHEAD) / 3.0 + 200.0 * (800e3 + OVERHEAD) * 2.0 / 3.0,
    );
}

#[test]
fn replay_is_planned_at_its_peak_in_bytes() {
    let mut csv = "timestamp,size\n".to_owned();
    for second in 0..6 {
        let (count, size) = if second == 3 {
            (200, 900_000)
        } else {
            (400, 100)
        };
        for index in 0..count {
            let micros = second * 1_000_000 + index * 1_000_000 / count;
            writeln!(csv, "{micros}us,{size}").unwrap();
        }
    }
    let sandbox = Sandbox::with(&[("load.toml", REPLAY), ("load.csv", &csv)]);
    let found = plan(&sandbox, "--duration 2s");
    assert_eq!(found["rate_per_second"], 400.0);
    assert_eq!(found["recommended"]["disk"], "ssd");
    // Storage follows the whole recording.
    assert_near(
        &found["recommended"]["data"]["growth_bytes_per_second"],
        (200.0 * 900e3 + 2_000.0 * 100.0 + 2_200.0 * OVERHEAD) / 5.9975,
    );
}

#[test]
fn each_stream_stores_its_own_average() {
    let load = "\
[[publishers]]
name = 'intermittent'
arrival = 'poisson'
rate_per_second = 600
batches = 0
on_for = '5s'
off_for = '55s'
stop = '5m'
[[publishers]]
name = 'steady'
arrival = 'poisson'
rate_per_second = 600
stop = '5m'";
    let sandbox = Sandbox::with(&[("load.toml", load)]);
    let found = plan(&sandbox, "--streams 2 --max-age 1d");
    assert_near(&found["average_rate_per_second"], 650.0);
    // An hour of the day is at the peak.
    let messages = [(600.0 + 23.0 * 50.0) * 3_600.0, 24.0 * 600.0 * 3_600.0];
    // Poisson arrivals may exceed that by six standard deviations of a day at the peak.
    let messages = messages.map(|mean| mean + 6.0 * f64::sqrt(messages[1]));
    let data = &found["recommended"]["data"];
    let record = data["record_bytes"].as_f64().unwrap();
    assert_near(
        &data["retained_bytes"],
        record * (messages[0] + messages[1]),
    );
    for (index, messages) in messages.into_iter().enumerate() {
        let stream = sandbox.json(&format!("out/plan-stream-{index}.json"));
        let room = stream["max_bytes"].as_f64().unwrap() / (record * messages);
        assert!((1.0..1.5).contains(&room), "{index}: {room}");
    }
}

#[test]
fn slo_holds_in_the_slow_part_of_a_schedule() {
    let load = "\
[[publishers]]
arrival = 'poisson'
rates = [{ at = '0s', per_second = 2000 }, { at = '5s', per_second = 50 }]
stop = '25s'";
    let sandbox = Sandbox::with(&[("load.toml", load)]);
    let best = &plan(&sandbox, "--slo p99<100ms")["recommended"];
    let (flow, acks) = (&best["flow"], &best["outstanding_acks"]);
    let line = format!("sim load.toml --slo p99<100ms --flow {flow} --outstanding-acks {acks}");
    sandbox.run(&line.split(' ').collect::<Vec<_>>()).expect(0);
}

#[test]
fn batches_outlast_a_lull() {
    let load = "\
[[publishers]]
arrival = 'poisson'
profile = 'go'
rates = [{ at = '0s', per_second = 100 }, { at = '5s', per_second = 0 }, { at = '40s', per_second = 100 }]
stop = '45s'";
    let sandbox = Sandbox::with(&[("load.toml", load)]);
    plan(&sandbox, "");
    let server = std::fs::read_to_string(sandbox.path("out/plan-server-0.conf")).unwrap();
    // 35 s are 70 % of it.
    assert!(server.contains("timeout: \"50s\""), "{server}");
}
