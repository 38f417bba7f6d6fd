//! Results report what went wrong: warnings, SLOs and headlines.

use serde_json::Value;
use tidegate_observe::measure::{CpuUsage, GeneratorStats, latency_histogram};
use tidegate_report::{ResultFile, RunResult};

use crate::sandbox::{CommandOutput, Sandbox, project};

/// An open loop of 2,000 msg/s over a 2 ms round trip; more keys of the group may follow.
const OPEN_LOOP: &str = "format = 2\nabout = 'open loop'\n[network]\nlatency = '1ms'\n\
                         [[publishers]]\narrival = 'constant'\nrate_per_second = 2000\n";

/// A scenario, saved as `s.toml` in a sandbox.
struct Case(Sandbox);

impl Case {
    fn new(text: &str) -> Self {
        Self(Sandbox::with(&[("s.toml", text)]))
    }

    fn named(name: &str) -> Self {
        Self::new(&fixture(name))
    }

    #[track_caller]
    fn run(&self, command: &str, code: i32) -> CommandOutput {
        self.0
            .run(&command.split_whitespace().collect::<Vec<_>>())
            .expect(code)
    }

    #[track_caller]
    fn result(&self, options: &str, code: i32) -> RunResult {
        serde_json::from_str(&self.run(&format!("sim s.toml --json {options}"), code).out).unwrap()
    }
}

fn fixture(name: &str) -> String {
    std::fs::read_to_string(project(&format!("tests/cli/results/{name}.toml"))).unwrap()
}

fn codes(result: &RunResult) -> Vec<&str> {
    result
        .warnings
        .iter()
        .map(|warning| &*warning.code)
        .collect()
}

fn table(result: &RunResult) -> String {
    tidegate_report::table(result, false)
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap()
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is missing from:\n{text}");
    }
}

/// Loads a result from a file without derived fields, as the first release wrote it.
fn as_released(result: &RunResult) -> RunResult {
    let mut json = serde_json::to_value(result).unwrap();
    for key in ["warnings", "slo", "offered_per_second", "granted_flow"] {
        json.as_object_mut().unwrap().remove(key);
    }
    json["groups"][0]["last_sent_ns"] = Value::Null;
    json["groups"][0]["final_lag_ns"] = Value::Null;
    ResultFile::parse("old.json", &json.to_string())
        .unwrap()
        .into_runs()
        .remove(0)
}

#[test]
fn acknowledged_loss_is_in_every_summary_and_fails_format_2() {
    let case = Case::named("acked-loss-hidden");
    let out = case.run("sim s.toml --seeds 1..2 --out set", 0).out;
    assert_has(
        first_line(&out),
        &["WARNING: acknowledged-loss", "2,186 lost"],
    );
    assert_has(
        &out,
        &["acknowledged-loss in 2 of 2 runs", "at least 1,586 of"],
    );
    assert_eq!(
        case.0.json("set/result.json")["summary"]["warnings"][0]["runs"],
        2
    );
    let text = fixture("acked-loss-hidden").replace("format = 1", "format = 2");
    assert_has(
        &Case::new(&text).result("", 1).unmet.concat(),
        &["acknowledged-loss: "],
    );
}

#[test]
fn open_loops_are_compared_by_response_time() {
    let case = Case::named("compare-better");
    for flow in [50, 23] {
        case.run(
            &format!("sim s.toml --seeds 1..3 --set publishers.0.flow={flow} --out f{flow}"),
            0,
        );
    }
    let out = case.run("compare f50 f23 --strict", 1).out;
    assert_has(first_line(&out), &["WORSE", "load-not-carried"]);
    assert_has(&out, &["* response time p99"]);
    assert!(!out.contains("(g "), "{out}");
    assert!(
        case.run("compare f23 f50 --strict", 0)
            .out
            .starts_with("BETTER")
    );
}

#[test]
fn fire_and_forget_shows_its_loss_and_its_published_rate() {
    let result = Case::named("core-loss").result("", 0);
    assert_eq!(codes(&result), ["unacknowledged-loss"]);
    assert_has(
        &table(&result),
        &["9,990 of 10,000", "M msg/s published", "p99 n/a"],
    );
    assert_eq!(
        (result.granted_flow(), result.offered_per_second()),
        (None, None)
    );
}

#[test]
fn a_fault_that_never_fires_is_a_warning() {
    let out = Case::named("fault-never-fires")
        .run("sim s.toml --seeds 1..2", 0)
        .out;
    assert_has(first_line(&out), &["fault-without-effect"]);
    assert_has(&out, &["fault 0 (kill) never fired"]);
    Case::named("fault-never-fires").result("--strict", 1);
}

#[test]
fn requested_and_granted_flow_are_shown() {
    let result = Case::named("granted-flow-hidden")
        .result("", 0)
        .without_series();
    assert_eq!(result.warnings, []);
    assert_has(&table(&result), &["100 requested, 12 granted"]);
}

#[test]
fn unsent_load_is_in_the_headline_of_new_and_stored_results() {
    let result = Case::named("load-not-carried").result("--set publishers.0.stop=100ms", 0);
    for result in [as_released(&result), result] {
        let text = table(&result);
        assert_has(first_line(&text), &["load-not-carried"]);
        assert_has(
            &text,
            &["k msg/s acknowledged of 100k offered", "4,880 of 10,000"],
        );
        let page = tidegate_report::page(&result).unwrap();
        assert_has(
            &page,
            &[
                "<span>response time p99",
                "<b>100k</b>",
                "pass with warnings",
            ],
        );
    }
}

#[test]
fn overload_is_on_the_line_of_every_seed() {
    let case = Case::named("overload-passes");
    let out = case
        .run("sim s.toml --seeds 1..2 --set publishers.0.stop=200ms", 0)
        .out;
    for line in out.lines().take(2) {
        assert_has(
            line,
            &["load-not-carried", "of 1.3M offered; response time"],
        );
    }
}

#[test]
fn a_fixed_count_sent_far_behind_schedule_fails_unless_expected() {
    let text = format!("{OPEN_LOOP}messages = 1000\nflow = 1\n");
    let result = Case::new(&text).result("", 1);
    assert_eq!(result.totals.offered, result.totals.published);
    assert_has(&result.unmet[0], &["load-not-carried", "behind schedule"]);
    assert_eq!(codes(&as_released(&result)), ["load-not-carried"]);
    assert_eq!(
        codes(&as_released(&result.without_series())),
        ["load-not-carried"]
    );

    let case = Case::new(&format!(
        "{text}[expect]\nwarnings = ['load-not-carried', 'nothing-measured']\n"
    ));
    let mut permitted = case.result("", 0);
    permitted.fail_on_warnings();
    assert!(permitted.expected);
    let missed = case.result("--set expect.slo=p99<1h", 1);
    assert_has(
        &missed.unmet[0],
        &["SLO p99<1h not met", "the load was not carried"],
    );
}

#[test]
fn a_small_backlog_and_an_outage_that_was_caught_up_are_not_overload() {
    let held = |from, until| {
        let fault = format!("[[faults]]\naction = 'hold'\nfrom = '{from}'\nuntil = '{until}'\n");
        Case::new(&format!(
            "{OPEN_LOOP}flow = 20\nstop = '3s'\nbatches = 0\n{fault}"
        ))
        .result("", 0)
    };
    let outage = held("100ms", "2s");
    assert!(outage.response_time_ns.p50 > 100_000_000);
    assert_eq!(outage.warnings, []);
    let backlog = held("2970ms", "3010ms");
    assert!(backlog.totals.offered > backlog.totals.published);
    assert_eq!(backlog.warnings, []);
    let fault = "[[faults]]\naction = 'hold'\nfrom = '200ms'\nuntil = '2s'\n";
    let past_the_end = Case::new(&format!("{OPEN_LOOP}messages = 1000\n{fault}")).result("", 0);
    assert!(past_the_end.groups[0].final_lag_ns > Some(1_000_000_000));
    assert_eq!(past_the_end.warnings, []);
}

#[test]
fn closed_loop_groups_do_not_dilute_an_slo() {
    let case = Case::new(&format!(
        "{OPEN_LOOP}messages = 500\n[[publishers]]\nname = 'bulk'\nmessages = 20000\n\
         [expect]\nslo = 'p90<20ms,loss=0,api_p99<1s'\n"
    ));
    let result = case.result("", 1);
    assert!(result.response_time_ns.p90 < 20_000_000);
    assert_eq!(result.latency().count, 500);
    assert_has(
        &table(&result),
        &[
            "FAILED",
            "SLO p90<20ms not met",
            "SLO loss=0 met",
            "api_p99<1s met",
        ],
    );
}

#[test]
fn a_probe_timeout_fails_an_api_objective() {
    let mut result = Case::named("many-seeds").result("", 0);
    let slo = "api_p99<1s".parse().unwrap();
    result
        .api_latency_ns
        .insert("purge".to_owned(), result.ack_latency_ns.clone());
    assert!(result.check_slo(&slo)[0].met);
    result
        .api_calls
        .entry("purge".to_owned())
        .or_default()
        .unanswered = 1;
    assert!(!result.check_slo(&slo)[0].met);
}

#[test]
fn a_warm_up_that_outlasts_the_load_measures_nothing() {
    let result = Case::named("many-seeds").result("--set warm_up=1s", 0);
    assert_eq!(codes(&result), ["nothing-measured"]);
    assert_has(&table(&result), &["n/a msg/s"]);
}

#[test]
fn every_run_of_a_large_set_is_compared() {
    let case = Case::named("many-seeds");
    case.run("sim s.toml --seeds 1..60 --out many", 0);
    let comparison = case.run("compare many many --strict --json", 0).document();
    assert_eq!(comparison["baseline"]["runs"], 60);
    assert_eq!(comparison["candidates"][0]["finding"], "same");
}

#[test]
fn windows_larger_than_the_ingest_queue_are_a_warning() {
    let case = Case::named("mebibyte-fast");
    let text = table(&case.result("", 1));
    assert_has(
        &text,
        &[
            "window-exceeds-queue",
            "800 MiB",
            "128 MiB",
            "429 (too many requests)",
        ],
    );
    assert_eq!(case.result("--set publishers.0.flow=10", 0).warnings, []);
}

#[test]
fn a_different_result_is_moved_aside_and_an_identical_one_is_replaced() {
    for (options, latest, previous) in [
        (
            "--seeds 1..2",
            "results/s-sim-seeds1-2/result.json",
            "results/s-sim-seeds1-2.1/result.json",
        ),
        ("--seeds 1..2 --out o", "o/result.json", "o/result.1.json"),
    ] {
        let case = Case::named("overwritten");
        let run = || case.run(&format!("sim s.toml {options}"), 0);
        run();
        run();
        assert!(!case.0.path(previous).exists());
        let before = case.0.json(latest);
        std::fs::write(
            case.0.path("s.toml"),
            fixture("overwritten") + "[stream]\nreplicas = 3\n",
        )
        .unwrap();
        assert_has(&run().err, &["moved the previous result to"]);
        assert_eq!(case.0.json(previous), before);
        assert_has(&case.0.json(latest).to_string(), &["\"replicas\":3"]);
    }
}

#[test]
fn a_starved_generator_is_a_warning_and_fails_a_strict_run() {
    let mut result = Case::named("many-seeds").result("", 0);
    for (waited_ms, is_starved) in [(1_080, true), (760, true), (200, false)] {
        let usage = CpuUsage {
            publishing_ns: 1_860_000_000,
            cpu_ns: 780_000_000,
            waited_for_core_ns: Some(waited_ms * 1_000_000),
        };
        let stats = GeneratorStats::new(usage, 80_000, &latency_histogram(), None);
        assert_eq!(stats.client_bound, Some(is_starved));
        result.generator = Some(stats);
        let mut strict = as_released(&result);
        strict.fail_on_warnings();
        assert_eq!(strict.has_warning("generator-saturated"), is_starved);
        assert_eq!(strict.expected, !is_starved);
    }
}

#[test]
fn a_default_that_ends_the_load_before_its_stop_is_named() {
    let case = Case::named("stop-cut-short");
    let result = case.result("", 0);
    assert_eq!(codes(&result), ["load-cut-short"]);
    assert_has(
        &result.warnings[0].message,
        &["500 ms", "messages = 10000", "batches = 1"],
    );
    assert_eq!(case.result("--set publishers.0.stop=500ms", 0).warnings, []);
}

#[test]
fn replay_reproduces_exit_code() {
    let case = Case::named("fault-never-fires");
    let scenario = tidegate::Scenario::read(case.0.path("s.toml").to_str().unwrap()).unwrap();
    for (strict, code) in [(false, 0), (true, 1)] {
        let options = tidegate::RunOptions::default().strict(strict);
        let from_library = tidegate::run(&scenario, tidegate::Target::Simulator, options).unwrap();
        let from_command = case.result(if strict { "--strict" } else { "" }, code);
        for result in [from_library, from_command] {
            case.run(result.replay.strip_prefix("tidegate ").unwrap(), code);
        }
    }
}

#[test]
fn replay_keeps_piped_stream_config() {
    let config = r#"{"name":"WORK","num_replicas":3,"sources":[{"name":"EVENTS"}]}"#;
    let sandbox = Sandbox::with(&[("stream.json", config)]);
    let line = "sim --stream-config - --replicas 1 --messages 10 --strict --json";
    let mut command = sandbox.command(&line.split(' ').collect::<Vec<_>>());
    command.stdin(std::fs::File::open(sandbox.path("stream.json")).unwrap());
    let first = crate::sandbox::wait(command.spawn().unwrap())
        .expect(1)
        .document();
    let replay = first["replay"].as_str().unwrap();
    let script = format!("{} --json", replay.replacen("tidegate", "\"$0\"", 1));
    let mut shell = std::process::Command::new("sh");
    let second = shell
        .args(["-c", &script, env!("CARGO_BIN_EXE_tidegate")])
        .output()
        .unwrap();
    assert_eq!(second.status.code(), Some(1));
    let second: Value = serde_json::from_slice(&second.stdout).unwrap();
    assert_eq!(first["config_hash"], second["config_hash"]);
}

/// A group that sends 1,000 msg/s from `start` to `stop` seconds.
fn phase(start: u32, stop: u32) -> String {
    format!(
        "[[publishers]]\nname = 'from-{start}s'\narrival = 'constant'\nrate_per_second = 1000\n\
         start = '{start}s'\nstop = '{stop}s'\n"
    )
}

#[test]
fn group_rate_covers_its_own_phase() {
    for warm_up in ["", "--set warm_up=500ms", "--set warm_up=5s"] {
        let result = Case::new(&(phase(0, 1) + &phase(9, 10))).result(warm_up, 0);
        for group in &result.groups {
            let rate = group.messages_per_second;
            assert!((990.0..1_010.0).contains(&rate), "{warm_up}: {rate}");
        }
        assert_has(&table(&result), &["by publisher group", "from-9s"]);
    }
}

#[test]
fn equal_groups_need_no_table_of_rates() {
    let result = Case::new(&(phase(0, 1) + &phase(0, 1).replace("from", "also"))).result("", 0);
    assert!(!table(&result).contains("by publisher group"));
}

#[test]
fn short_background_load_leaves_the_achieved_rate() {
    let background = "[[publishers]]\nmessages = 5000\nstart = '1s'\n";
    let result = Case::new(&(phase(0, 4) + background)).result("--set warm_up=0s", 0);
    assert!(result.groups[1].messages_per_second > 10_000.0);
    let achieved = result.achieved_per_second().unwrap();
    assert!((990.0..1_010.0).contains(&achieved), "{achieved}");
}
