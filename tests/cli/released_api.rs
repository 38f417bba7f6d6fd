//! Programs written against the 0.1.0 library get the same runs as the command line, or an error.

use std::process::Command;
use std::rc::Rc;
use std::sync::atomic::AtomicBool;

use serde_json::{Value, json};
use tidegate::live;
use tidegate::load::{ClientCode, Plan};
use tidegate::report::{Cost, ResultFile, RunRecord, RunResult, Verdict, World, resolved};
use tidegate::scenario::{Expect, RunsIn, Scenario, Settings, config_hash};
use tidegate::seed::Seed;
use tidegate::serve::{Hub, RealClock, serve};
use tidegate::sim::{self, RunControl, SimError};
use tidegate::watch::Watch;
use tidegate_scenario::facade::Convert as _;

const RELEASED: &str = "tests/released/1dbc15f";
/// The files of `sims/` and `workloads/` in the release.
const SHIPPED: &str = include_str!("../released/1dbc15f/shipped.txt");
const SMALL: &str = "sims/nats/lost-flow-ack.toml";

fn simulate(settings: &Settings) -> Result<RunResult, SimError> {
    let control = RunControl {
        stop: &AtomicBool::new(false),
        progress: &mut |_| (),
        observer: None,
    };
    let outcome = sim::run(settings, Seed(settings.seed), settings.lane(), control)?;
    let findings = outcome.seen.findings;
    Ok(RunResult::new(RunRecord {
        world: World::Sim,
        lane: Some(settings.lane().into()),
        file: String::new(),
        seed: settings.seed,
        trace_hash: outcome.seen.trace_hash,
        partial: outcome.partial,
        unfinished: outcome.unfinished,
        summary: outcome.seen.summary,
        violations: findings.violations.into_iter().map(Into::into).collect(),
        stalls: findings.stalls.into_iter().map(Into::into).collect(),
        cost: Cost::default(),
        generator: None,
        servers: Vec::new(),
        objections: Vec::new(),
        settings: settings.clone(),
        notes: Vec::new(),
        replay: String::new(),
    }))
}

/// The result file that `tidegate sim` prints.
fn command_line(file: &str, overrides: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tidegate"));
    command.args(["sim", file, "--json"]);
    command.args(overrides.iter().flat_map(|change| ["--set", change]));
    String::from_utf8(command.output().unwrap().stdout).unwrap()
}

fn assert_same_run(scenario: &Scenario, overrides: &[&str]) -> RunResult {
    let text = command_line(&scenario.file, overrides);
    let printed: Value = serde_json::from_str(&text).unwrap();
    let result = simulate(&scenario.settings).unwrap();
    for written in [json!(result), json!(ResultFile::parse("x", &text).unwrap())] {
        for key in [
            "/trace_hash",
            "/verdict",
            "/expected",
            "/config",
            "/config_hash",
            "/warnings/0/code",
        ] {
            assert_eq!(
                written.pointer(key),
                printed.pointer(key),
                "{}: {key}",
                scenario.file
            );
        }
    }
    result
}

#[test]
fn shipped_files_load_without_loss() {
    for file in SHIPPED.lines() {
        for world in RunsIn::ALL {
            let frozen = Scenario::read_for(file, world).unwrap().settings;
            let current = tidegate::Scenario::read_for(file, world).unwrap().settings;
            assert_eq!(json!(frozen), json!(current), "{file}");
            for (frozen, current) in frozen.publishers.iter().zip(&current.publishers) {
                assert_eq!(frozen.moments, current.moments, "{file}");
                let client = tidegate_driver::load::ClientCode::of(&current.convert());
                assert_eq!(
                    format!("{:?}", ClientCode::of(frozen)),
                    format!("{client:?}")
                );
            }
        }
    }
}

#[test]
fn files_with_added_keys_run_as_on_the_command_line() {
    for name in [
        "bug-lost-pub-ack",
        "power-lost-unsynced",
        "rust-503-on-start",
        "slow-consumer-pending",
    ] {
        let scenario = Scenario::read(&format!("sims/nats/{name}.toml")).unwrap();
        assert!(assert_same_run(&scenario, &[]).expected, "{name}");
    }
}

#[test]
#[ignore = "simulates every released file twice"]
fn all_shipped_files_run_as_on_the_command_line() {
    for file in SHIPPED.lines() {
        let scenario = Scenario::read(file).unwrap();
        if scenario.check_simulatable(scenario.settings.lane()).is_ok() {
            assert_same_run(&scenario, &[]);
        }
    }
}

#[test]
fn an_unexpected_warning_still_fails_the_run() {
    let mut scenario = Scenario::read("sims/nats/power-lost-unsynced.toml").unwrap();
    scenario.apply_set(&["expect.warnings=[]"]).unwrap();
    assert!(!assert_same_run(&scenario, &["expect.warnings=[]"]).expected);
}

#[test]
fn edits_take_effect_and_survive_overrides() {
    let mut scenario = Scenario::read(SMALL).unwrap();
    scenario.settings.publishers[0].messages = 77;
    let mut result = assert_same_run(&scenario, &["publishers.0.messages=77"]);
    scenario.apply_set(&["seed=5"]).unwrap();
    assert_same_run(&scenario, &["publishers.0.messages=77", "seed=5"]);
    result.verdict = Verdict::Stall;
    assert_eq!(json!(result)["verdict"], "stall");
}

#[test]
fn an_expected_cause_is_reported_as_unchecked_until_the_verdict_changes() {
    let mut settings = Scenario::read("sims/nats/bug-lost-pub-ack.toml")
        .unwrap()
        .settings;
    assert!(simulate(&settings).unwrap().notes[0].contains("expect.causes"));
    settings.expect = Expect::default();
    let scenario = Scenario::from_settings("x", &settings).unwrap();
    assert_eq!(json!(scenario.settings)["expect"].get("causes"), None);
}

#[test]
fn other_added_keys_are_rejected_by_name() {
    for (change, key) in [
        ("publishers.0.profile=go", "publishers[0].profile"),
        (
            "publishers.0.ping_interval=1s",
            "publishers[0].ping_interval",
        ),
        ("stream.max_age=1h", "stream.max_age"),
        ("server.all_repaired=true", "server.all_repaired"),
        ("cpu.cores=64", "cpu.cores"),
        ("expect.slo=p99<1s", "expect.slo"),
        ("expect.warnings=['extrapolated']", "expect.warnings"),
    ] {
        let mut scenario = Scenario::read(SMALL).unwrap();
        let error = scenario.apply_set(&[change]).unwrap_err();
        assert_eq!(error.key.as_deref(), Some(key));
        assert!(error.message.contains("`tidegate::Scenario`"), "{error}");
        assert_eq!(scenario, Scenario::read(SMALL).unwrap());

        let current = tidegate::Scenario::load(SMALL, RunsIn::Sim, &[change.to_owned()]).unwrap();
        let error = serde_json::from_value::<Settings>(json!(current.settings)).unwrap_err();
        assert!(error.to_string().starts_with(key), "{error}");
    }
}

#[test]
fn a_result_with_an_added_key_loads_but_cannot_be_rerun() {
    let text = command_line(SMALL, &["publishers.0.profile=go"]);
    let result = ResultFile::parse("x", &text).unwrap().into_runs().remove(0);
    assert!(
        result
            .notes
            .concat()
            .contains("config.publishers[0].profile")
    );
    let settings = resolved(World::Sim, result.without_series().config);
    assert_eq!(simulate(&settings).unwrap_err().key, "config");
    assert!(Scenario::from_settings("x", &settings).is_err());
}

#[test]
fn released_results_keep_their_format_and_hash() {
    for name in ["sim.json", "live.json", "seeds.json"] {
        let text = std::fs::read_to_string(format!("{RELEASED}/{name}")).unwrap();
        let file = ResultFile::parse(name, &text).unwrap();
        assert_eq!(ResultFile::parse(name, &file.to_json()).unwrap(), file);
        for run in file.runs() {
            assert_eq!(run.config.format, 1);
            assert_eq!(
                format!("{:016x}", config_hash(&run.config)),
                run.config_hash
            );
        }
    }
}

#[test]
fn plans_are_paired_with_their_groups() {
    let text = "[[publishers]]\nname = 'a'\ncount = 2\n[[publishers]]\nname = 'b'";
    let settings = Scenario::parse("x", text).unwrap().settings;
    let plans =
        Plan::all(&settings, Seed(1)).map(|(plan, group)| (plan.publisher().0, &*group.name));
    assert_eq!(plans.collect::<Vec<_>>(), [(0, "a"), (1, "a"), (2, "b")]);
}

#[tokio::test]
async fn a_live_run_publishes_to_a_served_model() {
    let mut scenario = Scenario::parse_for("x", "[[publishers]]", RunsIn::Live).unwrap();
    scenario.settings.publishers[0].messages = 77;
    let (settings, seed) = (&scenario.settings, Seed(1));
    let model = tidegate::modelled::server(settings).unwrap();
    let observer = Box::new(tidegate::event::TraceHasher::default());
    let endpoint = Hub::new(
        model,
        Default::default(),
        Default::default(),
        seed,
        observer,
    );
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let urls = [format!("nats://{}", listener.local_addr().unwrap())];
    let mut watch = Watch::new(settings, false, None);
    let client = async {
        let target = live::Target::prepare(&urls, &settings.streams_of_run())
            .await
            .unwrap();
        let options = live::RunOptions {
            seed,
            read_back: false,
            own_servers: None,
            say: |_| (),
        };
        let (_sender, requests) = tokio::sync::broadcast::channel(1);
        let interrupts = &mut live::Interrupts::from_channel(requests);
        let outcome = live::run(&scenario, &target, &mut [&mut watch], &options, interrupts).await;
        assert!(!outcome.unwrap().is_partial());
    };
    let server = serve(
        listener,
        Rc::new(endpoint.into()),
        Rc::new(RealClock::start(1000)),
        client,
    );
    tokio::task::LocalSet::new()
        .run_until(server)
        .await
        .unwrap();
    assert_eq!(watch.published(), 77);
}

#[test]
fn extensions_are_refused_instead_of_dropped() {
    for (text, key) in [
        ("cluster.nodes = 3\n[[publishers]]", "cluster"),
        (
            "[[publishers]]\nrandom_share = 0.5",
            "publishers[0].random_share",
        ),
        (
            "[[publishers]]\n[[faults]]\naction = 'lame-duck'\nfrom = '1s'",
            "faults[0].action",
        ),
    ] {
        let error = Scenario::parse("s.toml", text).unwrap_err();
        assert_eq!(error.key.as_deref(), Some(key));
    }
}
