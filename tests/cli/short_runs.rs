//! What a short run cannot show is a warning, and the warning's advice works in a long run.

use serde_json::Value;

use crate::sandbox::Sandbox;
use crate::study_load::{RARE_QUEUES, json, number, run};

fn advised_duration(study: &Value) -> String {
    let notes = study["notes"].to_string();
    let (_, advice) = notes.split_once("may miss it; use --duration ").unwrap();
    advice.split_once('.').unwrap().0.to_owned()
}

/// The flags for the window that `tune` recommends.
fn window(tuned: &Value) -> String {
    let best = &tuned["recommended"];
    format!(
        "--flow {} --outstanding-acks {}",
        best["flow"], best["outstanding_acks"]
    )
}

#[test]
fn advised_duration_samples_the_tail() {
    let sandbox = Sandbox::new();
    let load = format!("{RARE_QUEUES} --slo p99.9<250ms");
    let capacity = |duration: &str, code| {
        json(
            &sandbox,
            &format!("capacity {load} --rate 25 --duration {duration} --strict"),
            code,
        )
    };
    let for_an_hour = |found: &Value| {
        let rate = number(&found["max_rate_per_second"]);
        run(
            &sandbox,
            &format!("sim {load} --rate {rate} --duration 1h --seed 100"),
        )
    };
    let short = capacity("3s", 1);
    for_an_hour(&short).expect(1);
    for_an_hour(&capacity(&advised_duration(&short), 0)).expect(0);
}

#[test]
fn no_study_confirms_the_maximum_of_random_arrivals() {
    for study in [
        "tune",
        "tune --vary rtt=5ms,10ms",
        "capacity --flow 5 --rtt 10ms",
        "plan --quick --max-age 1h",
    ] {
        for (arrival, slo, warns) in [
            ("poisson", "max", true),
            ("poisson", "p99", false),
            ("constant", "max", false),
        ] {
            let command = format!(
                "{study} --rate 500 --duration 2s --set arrival={arrival} --slo {slo}<100ms"
            );
            let out = run(&Sandbox::new(), &command).expect(0).out;
            let answer = out.lines().next().unwrap();
            assert_eq!(
                answer.contains("tail-not-sampled"),
                warns,
                "{command}: {out}"
            );
        }
    }
}

#[test]
fn rare_large_messages_need_a_longer_run() {
    let sandbox = Sandbox::new();
    let tune = "tune --rate 10 --rtt 2ms --set network.bandwidth=100Mbit/s --slo p99.9<20ms";
    run(&sandbox, &format!("{tune} --strict")).expect(0);
    let tune =
        format!("{tune} --set payload=[{{size='1KiB',weight=997}},{{size='900KiB',weight=3}}]");
    let duration = advised_duration(&json(&sandbox, &tune, 0));
    // A large message takes 74 ms on this link, with any window.
    let longer = json(&sandbox, &format!("{tune} --duration {duration}"), 1);
    assert!(longer["recommended"].is_null());
}

const SLOW_GROUP: &str = "network.latency = '20ms'\n\
    [[publishers]]\nname = 'steady'\narrival = 'constant'\nrate_per_second = 400\n\
    [[publishers]]\nname = 'slow'\ncount = 20\narrival = 'poisson'\nrate_per_second = 0.5\n";

#[test]
fn slow_publishers_are_advised_to_ping() {
    let sandbox = Sandbox::with(&[("s.toml", SLOW_GROUP)]);
    for (ping, expires) in [("", true), ("--set idle_ping=3s", false)] {
        let load = format!("s.toml --slo loss=0 {ping}");
        for study in ["tune", "capacity", "tune --vary size=64,128"] {
            let notes =
                json(&sandbox, &format!("{study} {load} --duration 2s"), 0)["notes"].to_string();
            assert_eq!(
                notes.contains("batch-may-expire"),
                expires,
                "{study}: {notes}"
            );
        }
        run(&sandbox, &format!("sim {load} --duration 5m")).expect(expires.into());
    }
}

#[test]
fn a_run_shorter_than_the_bound_confirms_no_slow_flow() {
    let sandbox = Sandbox::with(&[("s.toml", SLOW_GROUP)]);
    let load = "s.toml --set idle_ping=9s --slo p99<5s";
    let tuned = json(&sandbox, &format!("tune {load} --duration 3s"), 0);
    assert_eq!(advised_duration(&tuned), "60s");
    run(
        &sandbox,
        &format!("sim {load} {} --duration 60s", window(&tuned)),
    )
    .expect(1);
}
