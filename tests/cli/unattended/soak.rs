//! Long runs: their limits, verification during the run, checkpoints and objectives on memory.

use serde_json::{Value, json};

use super::server::Server;
use crate::sandbox::{Sandbox, until};
use crate::scale::{Process, words};

/// Batches of 20 messages for 20 minutes, which makes it a soak test.
const LOAD: &str =
    "live --publishers 2 --rate 400 --flow 5 --duration 20m --set messages=20 --out out --json";

fn await_verified(sandbox: &Sandbox, messages: u64) {
    until("verified messages in a checkpoint", || {
        sandbox.path("out/checkpoint.json").exists()
            && sandbox.json("out/checkpoint.json")["soak"]["verified"].as_u64() > Some(messages)
    });
}

fn interrupt(sandbox: &Sandbox, run: Process) -> Value {
    run.signal("INT");
    sandbox.finish_logged("log", run).expect(130).document()
}

#[test]
fn thirty_days_pass() {
    for (length, rate, messages) in [("24h", 0.01, 864), ("30d", 0.001, 2_592)] {
        let line =
            format!("sim --duration {length} --rate {rate} --flow 1 --set messages=1 --json");
        let result = Sandbox::new().run(&words(&line)).expect(0).document();
        assert_eq!(result["totals"]["acknowledged"], messages);
    }
}

#[test]
fn short_outage_shows_in_long_run() {
    let file = "[[publishers]]\ngap = 'ok'\nack_timeout = '30s'\n\
                [[faults]]\naction = 'hold'\nfrom = '30m'\nuntil = '1803s'";
    let sandbox = Sandbox::with(&[("s.toml", file)]);
    let line = "sim s.toml --duration 1h --rate 20 --flow 2 --out out --json";
    let floor = sandbox.run(&words(line)).expect(0).document()["throughput_floor"].take();
    let minima = floor["min_per_second"].as_array().unwrap().iter();
    let outages: Vec<_> = (0..)
        .zip(minima)
        .filter(|(_, rate)| **rate == 0)
        .map(|(at, _)| at)
        .collect();
    assert_eq!(
        outages,
        [1_801_000_000_000 / floor["bucket_ns"].as_u64().unwrap()]
    );
    assert!(
        sandbox
            .text_or_empty("out/report.html")
            .contains("slowest second")
    );
}

#[test]
fn verifies_before_messages_expire() {
    let (sandbox, server) = (Sandbox::new(), Server::start(""));
    let line = format!(
        "{LOAD} --threads 2 --set stream.max_messages=1000 --servers {}",
        server.url()
    );
    let run = sandbox.start_logged("log", &line);
    // More than the stream can hold.
    await_verified(&sandbox, 1_000);
    let result = interrupt(&sandbox, run);
    let totals = &result["totals"];
    assert_eq!(
        [&totals["stored"], &totals["lost"]],
        [&totals["published"], &json!(0)]
    );
    assert_eq!(result["violations"], json!([]));
    assert!(!sandbox.path("out/checkpoint.json").exists());
    assert!(server.state_of("TIDEGATE").is_null());
}

#[test]
fn checkpoint_counts_loss_in_an_open_batch() {
    let file = "[[publishers]]\ngap = 'ok'\n\
                headers = [{ from = 3, to = 4, name = 'Nats-Expected-Last-Sequence', value = '999999' }]";
    let sandbox = Sandbox::with(&[("s.toml", file)]);
    let line = "live s.toml --rate 200 --duration 20m --slo loss=0 --out out --json";
    let run = sandbox.start_logged("log", line);
    await_verified(&sandbox, 10);
    let checkpoint = sandbox.json("out/checkpoint.json");
    assert_eq!(checkpoint["totals"]["batches"]["endings"], json!([]));
    assert_eq!(checkpoint["totals"]["lost"], 2);
    assert_eq!(checkpoint["slo"][0]["met"], false);
    let result = interrupt(&sandbox, run);
    assert_eq!(result["totals"]["lost"], 2);
    assert_eq!(result["slo"][0]["met"], false);
    let page = sandbox.text_or_empty("out/report.html");
    assert!(page.contains("missed the SLO until then") && page.contains("loss=0 not met"));
}

#[test]
fn checkpoint_counts_loss_despite_expiry() {
    let file = "stream.max_messages = 5\n[[publishers]]\ngap = 'ok'\nmessages = 100\nflow = 50\n\
                headers = [{ from = 3, to = 12, name = 'Nats-Expected-Last-Sequence', value = '999999' }]";
    let sandbox = Sandbox::with(&[("s.toml", file)]);
    let line = "live s.toml --rate 200 --duration 20m --out out --json";
    let run = sandbox.start_logged("log", line);
    until("loss in a checkpoint", || {
        sandbox.path("out/checkpoint.json").exists()
            && sandbox.json("out/checkpoint.json")["totals"]["lost"].as_u64() >= Some(10)
    });
    let totals = interrupt(&sandbox, run)["totals"].take();
    assert_eq!(totals["lost"], totals["refused"]);
}

#[test]
fn outage_keeps_what_was_verified() {
    let (sandbox, server) = (Sandbox::new(), Server::start(""));
    let line = format!("{LOAD} --slo loss=0 --servers {}", server.url());
    let run = sandbox.start_logged("log", &line);
    await_verified(&sandbox, 0);
    let verified = sandbox.json("out/checkpoint.json")["soak"]["verified"].as_u64();
    drop(server);
    run.signal("INT");
    let result = sandbox.finish_logged("log", run).document();
    assert!(result["soak"]["verified"].as_u64() >= verified, "{result}");
    assert_eq!(result["slo"][0]["objective"], "loss=0");
}

#[test]
fn checkpoint_names_a_lost_worker() {
    let (sandbox, server) = (Sandbox::new(), Server::start(""));
    let options = format!("--control {0} --servers {0}", server.url());
    let [_kept, lost] = ["a", "b"].map(|name| sandbox.start_worker(name, &options));
    let _run = sandbox.start_logged("log", &format!("{LOAD} --workers 2 {options}"));
    await_verified(&sandbox, 0);
    let warnings = || sandbox.json("out/checkpoint.json")["warnings"].to_string();
    assert!(!warnings().contains("generator-lost"));
    drop(lost);
    until("the warning", || warnings().contains("generator-lost"));
}

#[test]
fn futile_retry_is_a_warning() {
    for (keys, is_futile) in [
        ("batches = 1", true),
        ("batches = 2\nclient = 'jetstream-sync'", true),
        ("batches = 2", false),
    ] {
        let file = format!("[[publishers]]\nmessages = 3\nretry_no_responders = true\n{keys}");
        let done = Sandbox::with(&[("s.toml", &file)]).run(&words("sim s.toml --lane wire --json"));
        let warnings = done.expect(0).document()["warnings"].to_string();
        assert_eq!(
            warnings.contains("retry_no_responders"),
            is_futile,
            "{keys}"
        );
    }
}

#[test]
fn rehearsal_retries_too() {
    let line = "live --rate 100 --duration 200ms --soak on --json";
    let result = Sandbox::new().run(&words(line)).document();
    assert_eq!(
        result["extensions"]["publishers"][0]["retry_no_responders"],
        true
    );
}

#[test]
fn publishers_outlast_an_election() {
    let file = "stream.replicas = 3\n[[publishers]]\ncount = 3\nmessages = 5\nflow = 1\n\
                [[faults]]\naction = 'kill'\nfrom = '1m'\nuntil = '90s'";
    let sandbox = Sandbox::with(&[("s.toml", file)]);
    let line = "sim s.toml --rate 15 --duration 10m --json";
    let totals = |line: &str| sandbox.run(&words(line)).document()["totals"].take();
    let retried = totals(line);
    assert_eq!(retried["published"], 9_000);
    assert!(retried["errors"]["503"].as_u64() > Some(0), "{retried}");
    let stopped = totals(&format!(
        "{line} --set publishers.0.retry_no_responders=false"
    ));
    assert!(stopped["published"].as_u64() < Some(7_000), "{stopped}");
}

#[test]
fn reports_what_expired_unread() {
    let line = "live --messages 500 --soak on --set stream.max_messages=10 --json";
    let result = Sandbox::new().run(&words(line)).expect(0).document();
    let count = |name: &str| result["soak"][name].as_u64().unwrap();
    assert_eq!(count("verified") + count("unchecked"), 500);
    assert!(count("unchecked") > 0, "{}", result["soak"]);
}

#[test]
fn detects_loss_after_reading() {
    let (sandbox, server) = (Sandbox::new(), Server::start(""));
    let line = format!("{LOAD} --storage memory --servers {}", server.url());
    let run = sandbox.start_logged("log", &line);
    await_verified(&sandbox, 0);
    let config = server.insist("STREAM.INFO.TIDEGATE", &json!({}))["config"].take();
    assert_eq!(config["max_bytes"], 256 << 20);
    run.signal("STOP");
    until("the stream to be replaced", || {
        server.api("STREAM.DELETE.TIDEGATE", &json!({}));
        server.insist("STREAM.CREATE.TIDEGATE", &config)["state"]["messages"] == 0
    });
    run.signal("INT");
    run.signal("CONT");
    let violations = sandbox.finish_logged("log", run).document()["violations"].to_string();
    assert!(
        violations.contains("lost messages after they were read"),
        "{violations}"
    );
}

#[test]
fn keeps_other_clients_messages() {
    let (sandbox, server) = (Sandbox::new(), Server::start(""));
    let run = sandbox.start_logged("log", &format!("{LOAD} --servers {}", server.url()));
    await_verified(&sandbox, 0);
    server.publish("tidegate.0");
    let notes = interrupt(&sandbox, run)["notes"].to_string();
    assert!(notes.contains("nothing was deleted"), "{notes}");
    server.insist("STREAM.INFO.TIDEGATE", &json!({}));
}

#[test]
fn checkpoint_of_workers_outlasts_a_kill() {
    let (sandbox, server) = (Sandbox::new(), Server::start(""));
    let options = format!("--control {0} --servers {0}", server.url());
    let _workers = ["a", "b"].map(|name| sandbox.start_worker(name, &options));
    let line = format!("{LOAD} --set stream.max_bytes=64MiB --workers 2 {options}");
    let run = sandbox.start_logged("log", &line);
    await_verified(&sandbox, 0);
    drop(run);
    let checkpoint = sandbox.json("out/checkpoint.json");
    assert_eq!(
        [&checkpoint["partial"], &checkpoint["violations"]],
        [&json!(true), &json!([])]
    );
    assert!(checkpoint["ack_latency_ns"]["count"].as_u64() > Some(0));
    let report = "report out/checkpoint.json --charts none";
    sandbox.run(&words(report)).expect(0);
    let again = format!(
        "live --messages 10 --soak on --out out --markdown again.md --servers {}",
        server.url()
    );
    sandbox.run(&words(&again)).expect(2);
    assert!(
        sandbox
            .text_or_empty("again.md")
            .contains("nats stream rm TIDEGATE")
    );
    assert_eq!(sandbox.json("out/checkpoint.json")["partial"], true);
}

#[test]
fn server_memory_is_an_objective() {
    for (command, limit, code) in [("live", "8GiB", 0), ("live", "1MiB", 1), ("sim", "8GiB", 1)] {
        let line = format!("{command} --messages 100 --slo memory<{limit} --json");
        let check = Sandbox::new().run(&words(&line)).expect(code).document()["slo"][0].take();
        assert_eq!(check["measured"].as_f64() > Some(1e6), command == "live");
    }
}
