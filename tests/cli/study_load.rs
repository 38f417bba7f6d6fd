//! Studies run the load that the user wrote, and `sim` agrees with their answers.

use std::fmt::Write as _;

use serde_json::Value;

use crate::sandbox::{CommandOutput, Sandbox};

const KILL: &str = r#"--set faults=[{action="kill",role="leader",from="2s",until="5s"}]"#;

pub(crate) fn run(sandbox: &Sandbox, command: &str) -> CommandOutput {
    sandbox.run(&command.split_whitespace().collect::<Vec<_>>())
}

pub(crate) fn json(sandbox: &Sandbox, command: &str, code: i32) -> Value {
    let output = run(sandbox, &format!("{command} --json"));
    output.expect(code).document()
}

pub(crate) fn number(value: &Value) -> f64 {
    value.as_f64().unwrap()
}

/// A scenario `s.toml` with a round trip of 20 ms, and a group of two publishers with a flow of 10 for each of `groups`.
fn scenario(start: &str, groups: &[&str]) -> Sandbox {
    let mut text = format!("network.latency = '10ms'\n{start}\n");
    for (index, keys) in groups.iter().enumerate() {
        let group = "count = 2\nflow = 10\narrival = 'constant'";
        writeln!(text, "[[publishers]]\nname = 'g{index}'\n{group}\n{keys}").unwrap();
    }
    Sandbox::with(&[("s.toml", &text)])
}

/// Runs the `sim` command of a study, and returns its runs.
fn check(sandbox: &Sandbox, study: &Value) -> Vec<Value> {
    let command = study["sim_command"].as_str().unwrap();
    // Quoted words may contain spaces, but no quotes.
    let parts = command.split('\'').enumerate();
    let words = parts.flat_map(|(index, part)| {
        if index % 2 == 1 {
            vec![part]
        } else {
            part.split_whitespace().collect()
        }
    });
    let words: Vec<&str> = words.skip(1).chain(["--json"]).collect();
    let result = sandbox.run(&words).expect(0).document();
    result["runs"].as_array().unwrap().clone()
}

#[test]
fn a_load_that_fills_its_stream_is_not_carried() {
    // The load has 360,000 messages, of which each publisher's subject gets half.
    for (limit, key) in [
        ("max_bytes = '300MB'", "max_bytes"),
        ("max_messages = 280000", "max_messages"),
        (
            "max_messages_per_subject = 140000, discard_new_per_subject = true",
            "max_messages_per_subject",
        ),
    ] {
        let stream = format!("stream = {{ storage = 'memory', discard = 'new', {limit} }}");
        let sandbox = scenario(&stream, &["rate_per_second = 300\nstop = '10m'"]);
        let found = json(&sandbox, "capacity s.toml --strict", 1);
        assert_eq!(found["need_met"], false);
        assert_eq!(found["limited_by"], "stream");
        let rate = number(&found["max_rate_per_second"]);
        assert!((430.0..475.0).contains(&rate), "{key}: {rate}");
        let tuned = run(&sandbox, "tune s.toml --set server.flow_total=20").expect(1);
        let problem = format!("the whole load exceeds stream.{key},");
        assert!(tuned.out.contains(&problem), "{}", tuned.out);
    }
}

#[test]
fn the_stream_bounds_the_limits_of_a_setting() {
    let stream = "stream = { discard = 'new', max_messages = 168000 }";
    let sandbox = scenario(stream, &["rate_per_second = 100\nstop = '10m'"]);
    let tuned = json(&sandbox, "tune s.toml", 0);
    let rate = number(&tuned["limits"]["rate_per_second"]);
    assert!((240.0..=280.0).contains(&rate), "{rate}");
    assert_eq!(tuned["margin_met"], false);
}

#[test]
fn a_stated_count_that_fills_the_stream_has_no_capacity() {
    let stream = "stream = { discard = 'new', max_messages = 500000 }";
    let sandbox = scenario(stream, &["rate_per_second = 600\nmessages = 300000"]);
    let text = run(&sandbox, "capacity s.toml").expect(1).out;
    assert!(text.contains("exceeds stream.max_messages"), "{text}");
}

/// Asserts that the only point of a sweep with `vary` is the run of `sim` with `flags`.
#[track_caller]
fn assert_same_run(sandbox: &Sandbox, load: &str, vary: &str, flags: &str) {
    let swept = json(sandbox, &format!("sweep {load} {vary} --repeats 1"), 0);
    let alone = run(sandbox, &format!("sim {load} {flags} --json")).document();
    assert_eq!(
        swept["points"][0]["throughput_per_second"]["mean"],
        alone["throughput"]["messages_per_second"],
        "{vary}"
    );
}

#[test]
fn the_seed_flag_leaves_random_faults_alone() {
    let load = r#"--publishers 2 --rate 1k --duration 2s --replicas 3 --seed 4
        --set faults=[{action="slow",delay="50ms",from="100ms",until="400ms",every="1s",random=true}]"#;
    let sandbox = Sandbox::new();
    assert_same_run(&sandbox, load, "--vary flow=5", "--flow 5");

    let found = json(
        &sandbox,
        &format!("capacity {load} --flow 20 --rtt 20ms"),
        0,
    );
    assert_eq!(found["seed"], 4);
    assert_confirming_runs_repeat(&sandbox, &found);
}

#[test]
fn a_point_has_the_load_of_sim() {
    let groups = [
        "rate_per_second = 100\nstop = '1s'",
        "rate_per_second = 300\nstart = '2s'\nstop = '3s'",
    ];
    let sandbox = scenario("", &groups);
    for (load, vary, flags) in [
        (
            "s.toml --rate 1k",
            "--vary publishers.0.count=8",
            "--set publishers.0.count=8",
        ),
        (
            "--rate 1k --duration 2s --set rate_per_second=50",
            "--vary publishers=5",
            "--publishers 5",
        ),
        (
            "--client atomic --messages 100 --set publishers.0.count=7",
            "--vary publishers=1",
            "--set publishers.0.count=1",
        ),
        ("--messages 500", "--vary client=atomic", "--client atomic"),
    ] {
        assert_same_run(&sandbox, load, vary, flags);
    }
}

#[test]
fn each_point_has_its_own_slo() {
    let sandbox = Sandbox::new();
    let load =
        r#"--flow 5 --rtt 20ms --rate 200 --duration 1s --vary expect.slo="p99<1ms","p99<1s""#;
    let swept = json(&sandbox, &format!("sweep {load}"), 0);
    assert_eq!(swept["points"][0]["status"], "misses-slo");
    assert_eq!(swept["points"][1]["status"], "ok");
    let found = json(&sandbox, &format!("capacity {load}"), 0);
    assert_eq!(found["points"][0]["max_rate_per_second"], Value::Null);
    assert!(found["points"][1]["max_rate_per_second"].is_number());
}

#[test]
fn unequal_groups_get_the_least_margin() {
    let groups = [
        "rate_per_second = 200\nstop = '2s'",
        "rate_per_second = 2000\nstop = '2s'",
    ];
    let sandbox = scenario("", &groups);
    let tuned = json(&sandbox, "tune s.toml --slo p99<100ms", 0);
    // 20 % more load needs 48 messages per round trip, and a flow of 20 misses the SLO.
    let flow = number(&tuned["recommended"]["flow"]);
    assert!((17.0..20.0).contains(&flow), "{flow}");
    assert!(number(&tuned["limits"]["load_factor"]) >= 1.2);
    assert_eq!(tuned["margin_met"], false);
    // The flows that meet this SLO carry the load, and less than 10 % more.
    for margin in ["50%", "10%"] {
        let command = format!("tune s.toml --slo p99<83ms --margin {margin}");
        assert_eq!(json(&sandbox, &command, 1)["recommended"], Value::Null);
    }
}

#[test]
fn a_fault_that_more_load_triggers_narrows_the_margin() {
    // A flow of 4 stays just below this many acks at the stated load, and the server grants at most 6.
    let fault = r#"--set faults=[{action="kill",after="flow-ack",nth=500,until="2s"}]"#;
    let load = "--rate 100 --replicas 3 --rtt 20ms --duration 20s --set server.flow_total=6";
    let command = format!("tune {load} {fault} --slo p99<200ms --repeats 1");
    let tuned = json(&Sandbox::new(), &command, 0);
    let factor = number(&tuned["limits"]["load_factor"]);
    assert!((1.2..1.5).contains(&factor), "{factor}");
    assert_eq!(tuned["margin_met"], false);
}

#[test]
fn slow_sync_publishers_get_their_capacity() {
    let sandbox = Sandbox::new();
    for (load, holds) in [("2 --rtt 20ms", 16.0), ("5 --rtt 10ms", 245.0)] {
        let command = format!("capacity --client sync --slo p99<50ms --publishers {load}");
        let found = json(&sandbox, &command, 0);
        let rate = number(&found["max_rate_per_second"]);
        assert!(rate >= 0.9 * holds, "{load}: {rate}");
        let command = found["sim_command"].as_str().unwrap().replace('\'', "");
        let (flags, _) = command.split_once("--seeds").unwrap();
        let fresh = format!("{} --seeds 501..520 --json", &flags["tidegate".len()..]);
        let result = run(&sandbox, &fresh).document();
        let runs = result["runs"].as_array().unwrap().iter();
        assert!(runs.filter(|run| run["expected"] == true).count() >= 19);
    }
}

#[test]
fn capacity_names_slow_consumers() {
    let load = "capacity --publishers 2 --rtt 10ms --flow 10 --consumers 1 --duration 4s --slo e2e_p99<200ms";
    for (processing_time, limit) in [("2ms", "consumers"), ("10us", "window")] {
        let command = format!("{load} --set consumers.0.processing_time={processing_time}");
        assert_eq!(json(&Sandbox::new(), &command, 0)["limited_by"], limit);
    }
}

#[test]
fn capacity_names_slow_consumers_if_no_rate_holds() {
    let command = "capacity --publishers 4 --rtt 2ms --nodes 1 --consumers 1 --duration 2s --slo p99<100ms \
                   --set consumers.0.processing_time=500us";
    assert_eq!(json(&Sandbox::new(), command, 1)["limited_by"], "consumers");
}

#[test]
fn capacity_names_the_window_that_a_slow_link_fills() {
    let command = r#"capacity --publishers 2 --rtt 4ms --client async --slo p99<300ms --duration 5s
                     --set faults=[{action="slow",delay="50ms",from="2s",until="4s"}]"#;
    assert_eq!(json(&Sandbox::new(), command, 0)["limited_by"], "window");
}

#[test]
fn capacity_names_the_group_that_runs_out_of_window() {
    let text = "network.latency = '5ms'\n\
                [[publishers]]\nname = 'bulk'\narrival = 'poisson'\nrate_per_second = 2000\nstop = '3s'\nflow = 500\n\
                [[publishers]]\nname = 'orders'\nclient = 'sync'\narrival = 'poisson'\nrate_per_second = 40\nstop = '3s'";
    let sandbox = Sandbox::with(&[("s.toml", text)]);
    let out = run(&sandbox, "capacity s.toml").expect(0).out;
    assert!(out.contains("\"orders\" runs out of window first"), "{out}");
    assert!(!out.contains("outstanding acks"), "{out}");
}

#[test]
fn capacity_blames_no_server_for_short_batches() {
    let load =
        "capacity --publishers 2 --rtt 10ms --rate 100 --nodes 1 --cores 64 --set batches=100";
    for (messages, limit) in [(50, "window"), (2, "round trip")] {
        let command = format!("{load} --set messages={messages}");
        let out = run(&Sandbox::new(), &command).out;
        assert!(out.contains(&format!("Limited by the {limit}:")), "{out}");
        assert!(out.contains("use longer batches"), "{out}");
    }
}

#[test]
fn a_load_that_fits_its_stream_is_carried() {
    let stream = "stream = { discard = 'new', max_messages = 4000 }";
    // Both have 2,000 messages. The runs of the second last longer than the load.
    for (length, limit) in [("stop = '5s'", "stream"), ("messages = 1000", "window")] {
        let sandbox = scenario(stream, &[&format!("rate_per_second = 200\n{length}")]);
        let found = json(&sandbox, "capacity s.toml --strict", 0);
        assert_eq!(found["limited_by"], limit);
        assert!(number(&found["max_rate_per_second"]) > 750.0, "{found}");
        run(&sandbox, "tune s.toml").expect(0);
    }
}

#[test]
fn tune_explains_a_stream_that_its_runs_fill() {
    let command = "tune --publishers 2 --rtt 4ms --rate 2k --duration 5s --set discard=new --set max_messages=8000";
    let out = run(&Sandbox::new(), command).expect(1).out;
    assert!(out.contains("The stream has room for 1.6k msg/s"), "{out}");
}

/// How many of 60 seeds pass `sim` with these flags.
fn passing_seeds(sandbox: &Sandbox, flags: &str) -> usize {
    let result = run(sandbox, &format!("sim {flags} --seeds 1..60 --json")).document();
    let runs = result["runs"].as_array().unwrap().iter();
    runs.filter(|run| run["expected"] == true).count()
}

#[test]
fn no_group_borrows_the_spare_time_of_another() {
    // Each window carries 132 msg/s.
    let group = "[[publishers]]\nclient = 'async'\nin_flight = 8\narrival = 'poisson'\nburst = 30\nstop = '20s'";
    let passes = |rate: u32| {
        let text = format!(
            "network.latency = '30ms'\n{group}\nname = 'many'\ncount = 8\nrate_per_second = 100\n\
             {group}\nname = 'one'\nrate_per_second = {rate}"
        );
        passing_seeds(&Sandbox::with(&[("s.toml", &text)]), "s.toml")
    };
    assert_eq!(passes(75), 60);
    assert_eq!(passes(170), 0);
}

#[test]
fn idle_publishers_do_not_make_bursts_an_overload() {
    // The window carries 132 msg/s.
    let group =
        "[[publishers]]\nclient = 'async'\nin_flight = 8\narrival = 'poisson'\nstop = '20s'";
    let passes = |rate: u32| {
        let text = format!(
            "network.latency = '30ms'\n{group}\nname = 'idle'\ncount = 8\nrate_per_second = 5\n\
             {group}\nname = 'bursty'\nburst = 30\nrate_per_second = {rate}"
        );
        passing_seeds(&Sandbox::with(&[("s.toml", &text)]), "s.toml")
    };
    assert_eq!(passes(90), 60);
    assert_eq!(passes(170), 0);
}

/// Each burst fills the window, so the latency depends on how many bursts happen to come together.
pub(crate) const RARE_QUEUES: &str =
    "--client async --in-flight 8 --rtt 60ms --set arrival=poisson --set burst=8";

#[test]
fn limit_is_tested_with_a_seed_that_fails() {
    // The first short run of most of these studies passes well above the capacity.
    for seed in 1..=6 {
        let command =
            format!("capacity {RARE_QUEUES} --rate 40 --duration 3s --slo max<250ms --seed {seed}");
        let found = json(&Sandbox::new(), &command, 0);
        assert_eq!(found["limited_by"], "window", "{command}");
    }
}

#[test]
fn limit_of_mixed_groups_is_the_upgrade_that_gains_most() {
    let text = "[[publishers]]\nname = 'a'\nclient = 'sync'\narrival = 'poisson'\nrate_per_second = 50\n\
                [[publishers]]\nname = 'b'\ncount = 4\nclient = 'async'\narrival = 'poisson'\nrate_per_second = 2000";
    let sandbox = Sandbox::with(&[("s.toml", text)]);
    // Faster CPUs gain a third here, and a second message in flight for the sync publisher three quarters.
    let command =
        "capacity s.toml --rtt 2ms --slo p99<20ms --nodes 1 --cores 2 --set cluster.cpu_speed=2";
    assert_eq!(json(&sandbox, command, 0)["limited_by"], "window");
}

#[test]
fn tune_does_not_explain_its_choice_by_scatter() {
    let sandbox = Sandbox::new();
    let tuned = json(&sandbox, "tune --publishers 2", 0);
    let best = &tuned["recommended"];
    let sustained = |flow: &str| {
        let command = format!(
            "sim --publishers 2 --duration 3s --flow {flow} --outstanding-acks {}",
            best["outstanding_acks"]
        );
        number(&json(&sandbox, &command, 0)["throughput"]["messages_per_second"])
    };
    let reason = tuned["reason"].as_str().unwrap();
    let (slower, _) = reason.split_once(" gives up more than 5 %").unwrap();
    let slower = slower.strip_prefix("flow ").unwrap();
    assert!(
        sustained(slower) < 0.95 * sustained(&best["flow"].to_string()),
        "{reason}"
    );
}

#[test]
fn windows_do_not_hide_an_overloaded_server() {
    // The disk syncs 327 messages a second.
    let server = "--nodes 1 --disk gp3 --set disk.sync=always";
    for load in [
        "--client sync --publishers 100 --set arrival=poisson --set burst=100 --duration 5m",
        "--client async --publishers 8 --in-flight 4000 --set ack_timeout=5m --set arrival=poisson --set burst=50 --duration 2m",
        "--client async --in-flight 4000 --set ack_timeout=1m --duration 15s",
        // On real servers, a permanent fault begins a little after the load.
        "--client async --in-flight 4000 --set ack_timeout=1m --duration 15s --set faults=[{action='slow',delay='1ms',from='1ms'}]",
    ] {
        for (rate, is_overloaded) in [(285, false), (400, true)] {
            let command = format!("sim {server} {load} --rate {rate} --seeds 1..5");
            let result = json(&Sandbox::new(), &command, is_overloaded.into());
            for run in result["runs"].as_array().unwrap() {
                assert_eq!(
                    run["warnings"].to_string().contains("load-not-carried"),
                    is_overloaded,
                    "{command}"
                );
            }
        }
    }
}

#[test]
fn a_busy_group_keeps_its_allowance_beside_another() {
    // The first group uses 81 % of its window, and with this seed ends nine bursts behind.
    let group = "[[publishers]]\narrival = 'poisson'\nflow = 10\nidle_ping = '2s'";
    let text = format!(
        "{group}\nname = 'a'\nrate_per_second = 1600\nburst = 200\n\
         {group}\nname = 'b'\ncount = 10\nrate_per_second = 200\nburst = 20"
    );
    let sandbox = Sandbox::with(&[("s.toml", &text)]);
    let sim = "sim s.toml --rtt 10ms --duration 60s --seed 6";
    assert!(number(&json(&sandbox, sim, 0)["groups"][0]["final_lag_ns"]) > 1e9);
    run(
        &sandbox,
        &format!("{sim} --set publishers.0.rate_per_second=2300"),
    )
    .expect(1);
}

#[test]
fn tune_does_not_deny_a_margin_that_holds_narrowly() {
    // With 20 ms and three outstanding acks, a flow of 10 carries just under 1,500 msg/s.
    let sandbox = Sandbox::new();
    for (rate, reason, code) in [(980, "is not sure to carry", 0), (1050, "cannot carry", 1)] {
        let out = run(
            &sandbox,
            &format!("tune --rtt 20ms --rate {rate} --margin 50%,0"),
        )
        .expect(0)
        .out;
        assert!(
            out.contains(&format!("flow 10 {reason} 50 % more load")),
            "{out}"
        );
        let heavier = format!(
            "sim --rtt 20ms --flow 10 --outstanding-acks 3 --duration 1m --strict --rate {}",
            rate * 3 / 2
        );
        run(&sandbox, &heavier).expect(code);
    }
}

#[test]
fn random_bursts_overload_only_by_their_rate() {
    // The windows carry 265 msg/s.
    let load = "--publishers 2 --rtt 60ms --set arrival=poisson --set burst=30 --client async --in-flight 8";
    let passes = |rate: u32| {
        passing_seeds(
            &Sandbox::new(),
            &format!("{load} --rate {rate} --duration 19s"),
        )
    };
    assert_eq!([75, 150].map(passes), [60, 60]);
    assert!(passes(330) <= 3);
    // In a longer run, chance no longer hides an overload of 5 %.
    assert!(passing_seeds(&Sandbox::new(), &format!("{load} --rate 278 --duration 2m")) <= 3);
    let found = json(&Sandbox::new(), &format!("capacity {load} --rate 40"), 0);
    let rate = number(&found["max_rate_per_second"]);
    assert!((185.0..265.0).contains(&rate), "{rate}");
}

#[test]
fn a_varied_rate_wins_over_an_override() {
    let command = "sweep --duration 1s --set publishers.0.rate_per_second=500 --rate 2k --vary rate=4k --repeats 1";
    let point = &json(&Sandbox::new(), command, 0)["points"][0];
    let rate = number(&point["throughput_per_second"]["mean"]);
    assert!((3_900.0..4_100.0).contains(&rate), "{rate}");
}

#[test]
fn studies_reach_the_second_batch() {
    // Each publisher starts one every 100 s, and waits two round trips for it.
    let group = "rate_per_second = 500\nmessages = 50000\nbatches = 0\nstop = '3m'";
    let sandbox = scenario("warm_up = '2s'\nexpect.slo = ['max<55ms']", &[group]);
    run(&sandbox, "sim s.toml --duration 20s").expect(0);
    run(&sandbox, "sim s.toml").expect(1);
    assert_eq!(
        json(&sandbox, "capacity s.toml --strict", 1)["need_met"],
        false
    );
}

#[test]
fn an_unreached_second_batch_is_a_warning() {
    let group = "rate_per_second = 100\nmessages = 1000000\nbatches = 0\nstop = '10h'";
    let sandbox = scenario("time_limit = '11h'", &[group]);
    for study in [
        "capacity s.toml",
        "tune s.toml",
        "tune s.toml --vary size=64,128",
    ] {
        let out = run(&sandbox, &format!("{study} --strict")).expect(1).out;
        assert!(out.contains("(warnings: load-partly-tested)"), "{out}");
        run(&sandbox, &format!("{study} --strict --duration 4s")).expect(0);
    }
}

#[test]
fn tune_reaches_a_late_header() {
    let group = "rate_per_second = 100\nstop = '2m'\n\
                 headers = [{ from = 9000, to = 9000, name = 'Nats-Expected-Last-Sequence', value = '1' }]";
    let out = run(&scenario("", &[group]), "tune s.toml").expect(1).out;
    assert!(out.contains("error 10071"), "{out}");
}

#[test]
fn capacity_reaches_a_late_probe() {
    let start = "probes = [{ operation = 'purge', every = '100ms', start = '12s' }]\n\
                 expect.slo = ['api_p99<100ms']";
    let sandbox = scenario(start, &["rate_per_second = 100\nstop = '15s'"]);
    assert_eq!(json(&sandbox, "capacity s.toml", 0)["need_met"], true);
}

#[test]
fn no_rate_escapes_a_triggered_fault() {
    let start = "faults = [{ action = 'hold', after = 'flow-ack', nth = 400, until = '3s' }]\n\
                 expect.slo = ['max<1s']";
    let sandbox = scenario(start, &["rate_per_second = 300\nmessages = 3000"]);
    assert!(json(&sandbox, "capacity s.toml", 1)["max_rate_per_second"].is_null());
}

#[test]
fn messages_of_random_sizes_fit_at_the_capacity() {
    let group = "rate_per_second = 300\nstop = '1m'\npayload = { median = '1KiB', p99 = '32KiB', max = '256KiB' }";
    let sandbox = scenario("stream = { discard = 'new', max_bytes = '10MB' }", &[group]);
    let rate = number(&json(&sandbox, "capacity s.toml", 0)["max_rate_per_second"]);
    run(
        &sandbox,
        &format!("sim s.toml --rate {rate} --seeds 101..140"),
    )
    .expect(0);
}

#[test]
fn expiry_keeps_a_stream_from_filling() {
    let stream = "stream = { discard = 'new', max_messages = 1000, max_age = '1s' }";
    let sandbox = scenario(stream, &["rate_per_second = 100\nstop = '8s'"]);
    run(&sandbox, "tune s.toml").expect(0);
    assert_eq!(json(&sandbox, "capacity s.toml", 0)["need_met"], true);
}

#[test]
fn a_short_load_needs_headroom_too() {
    // The largest window carries 14.4k msg/s.
    for (rate, code) in [("11k", 0), ("13k", 1)] {
        run(&Sandbox::new(), &format!("tune --rate {rate} --rtt 100ms")).expect(code);
    }
}

#[test]
fn losing_messages_does_not_win_the_ranking() {
    let load = "--publishers 2 --rate 300 --rtt 4ms --replicas 3 --storage memory --duration 20s --set gap=ok";
    let tuned = json(&Sandbox::new(), &format!("tune {load} {KILL}"), 0);
    let lost = number(&tuned["recommended"]["lost"]["mean"]);
    assert!(lost < 60.0, "{lost}");
}

#[test]
fn a_setting_for_many_workloads_holds_on_fresh_seeds() {
    let load = "--publishers 2 --rate 200 --set arrival=poisson --set burst=20 --duration 4s --slo p99<250ms";
    let tuned = json(
        &Sandbox::new(),
        &format!("tune {load} --vary rtt=5ms,23ms"),
        0,
    );
    let is_carried = |index: usize| !tuned["workloads"][index]["regret"].is_null();
    assert_eq!([0, 1].map(is_carried), [true, false]);
}

#[test]
fn capacity_prints_a_command_for_changing_rates() {
    let group =
        "stop = '4s'\nrates = [{ at = '0s', per_second = 200 }, { at = '2s', per_second = 400 }]";
    let sandbox = scenario("", &[group]);
    let found = json(&sandbox, "capacity s.toml", 0);
    assert!(check(&sandbox, &found).len() >= 4);
}

/// Asserts that the `sim` command of a capacity gives the runs that confirmed it.
#[track_caller]
fn assert_confirming_runs_repeat(sandbox: &Sandbox, found: &Value) {
    let checks = found["checks"].as_array().unwrap();
    for run in check(sandbox, found) {
        let is_same = |check: &Value| {
            check["seed"] == run["seed"]
                && check["rate_per_second"] == found["max_rate_per_second"]
                && check["throughput_per_second"] == run["throughput"]["messages_per_second"]
        };
        assert!(checks.iter().any(is_same), "{}", found["sim_command"]);
    }
}

#[test]
fn studies_agree_on_a_load_with_faults() {
    let sandbox = Sandbox::new();
    let load = format!(
        "--replicas 3 --storage memory --rtt 20ms --rate 50 --flow 2 --set server.flow_total=4 \
         --set ack_timeout=30s --set ping_interval=250ms {KILL}"
    );
    let found = json(&sandbox, &format!("capacity {load}"), 0);
    let tuned = json(&sandbox, &format!("tune {load}"), 0);
    assert_eq!(found["need_met"], true);
    for study in [&found, &tuned] {
        let note = "start a new batch after a failed one; `sim` runs that load with --duration 20s";
        assert!(study["notes"].to_string().contains(note), "{study}");
    }
    assert_confirming_runs_repeat(&sandbox, &found);
    assert_eq!(check(&sandbox, &tuned).len(), 5);

    // With one batch as the stated load, a publisher sends nothing after the gap.
    for study in ["capacity", "tune"] {
        json(&sandbox, &format!("{study} {load} --messages 1000"), 1);
    }
}

#[test]
fn the_sim_command_repeats_a_capacity() {
    let groups = ["rate_per_second = 50", "rate_per_second = 150"];
    let sandbox = scenario("expect.lost = 3", &groups);
    for load in [
        "s.toml --slo p99<500ms",
        "--flow 5 --rtt 20ms --nodes 1 --slo e2e_p99<100ms",
    ] {
        let found = json(&sandbox, &format!("capacity {load} --duration 2s"), 0);
        assert_confirming_runs_repeat(&sandbox, &found);
    }
    let summary = run(&sandbox, "capacity --flow 5 --rtt 20ms").expect(0).out;
    assert!(summary.contains("\ncheck  tidegate sim "), "{summary}");
    assert!(summary.lines().count() <= 40, "{summary}");
}

#[test]
fn a_few_messages_are_no_sustained_load() {
    let groups = [
        "rate_per_second = 200\nmessages = 3000",
        "rate_per_second = 2000\nmessages = 100",
    ];
    let sandbox = scenario("", &groups);
    let tuned = json(&sandbox, "tune s.toml --slo p99<100ms", 0);
    // A sustained 2,000 msg/s would need a flow of 14.
    assert!(number(&tuned["recommended"]["flow"]) < 13.0, "{tuned}");
    assert_eq!(check(&sandbox, &tuned)[0]["totals"]["published"], 6_200);
    let command = "capacity s.toml --slo p99<100ms --flow 12 --outstanding-acks 3";
    let found = json(&sandbox, command, 0);
    assert_eq!(found["need_met"], true);
}
