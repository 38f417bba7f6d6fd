//! Commands outlast restarts and limits of the control server.

use serde_json::{Value, json};

use super::server::Server;
use crate::sandbox::{Sandbox, until};
use crate::scale::words;

const SWEEP: &str = "sweep --messages 10 --vary flow=1..40 --repeats 1 --json";

/// Runs `sweep` on a worker, which is frozen while the jobs are queued and `fault` strikes.
fn assert_sweep_survives(
    sandbox: &Sandbox,
    mut control: Server,
    sweep: &str,
    fault: impl FnOnce(&mut Server),
) {
    let option = format!("--control {}", control.url());
    let worker = sandbox.start_worker("worker", &option);
    worker.signal("STOP");
    let command = sandbox.start_logged("log", &format!("{sweep} {option}"));
    until("queued jobs", || {
        control.state_of("TIDEGATE_JOBS")["messages"].as_u64() > Some(0)
    });
    fault(&mut control);
    worker.signal("CONT");
    let distributed = sandbox.finish_logged("log", command).expect(0).document();
    assert_eq!(distributed, sandbox.run(&words(sweep)).document());
    let streams = control.insist("STREAM.NAMES", &json!({}))["streams"].take();
    assert_eq!(streams, json!(["TIDEGATE_JOBS"]));
}

#[test]
fn sweep_survives_a_restart() {
    assert_sweep_survives(&Sandbox::new(), Server::start(""), SWEEP, Server::restart);
}

#[test]
fn sweep_survives_lost_storage() {
    assert_sweep_survives(&Sandbox::new(), Server::start(""), SWEEP, |control| {
        control.wipe();
        control.restart();
    });
}

#[test]
fn sweep_fits_a_small_queue() {
    for discard in ["new", "old"] {
        let control = Server::start("");
        control.create_queue(&json!({ "max_bytes": 2_000, "discard": discard }));
        assert_sweep_survives(&Sandbox::new(), control, SWEEP, |_| {});
    }
}

#[test]
fn jobs_fit_max_payload() {
    // Irregular, so that it does not compress into one message.
    let times =
        (0..5_000_u64).map(|row| format!("{}ns\n", row * 100_000 + row * row * row % 99_991));
    let sandbox = Sandbox::with(&[
        ("times.txt", &times.collect::<String>()),
        (
            "s.toml",
            "[[publishers]]\narrival = 'replay'\ntimestamps = 'times.txt'",
        ),
    ]);
    let sweep = "sweep s.toml --vary flow=10 --repeats 1 --json";
    assert_sweep_survives(&sandbox, Server::start("max_payload: 2KB"), sweep, |_| {});
}

#[test]
fn live_run_survives_a_restart() {
    let (sandbox, mut control, target) = (Sandbox::new(), Server::start(""), Server::start(""));
    let options = format!("--control {} --servers {}", control.url(), target.url());
    let _worker = sandbox.start_worker("worker", &options);
    let load = "live --rate 200 --duration 20m --flow 10 --json --workers 1";
    let command = sandbox.start_logged("log", &format!("{load} {options}"));
    let stored = || target.state_of("TIDEGATE")["messages"].as_u64();
    until("the load", || stored() > Some(0));
    control.kill();
    let before = stored().unwrap_or(0);
    until("a second of load", || stored() > Some(before + 200));
    control.restart();
    command.signal("INT");
    let result = sandbox.finish_logged("log", command).expect(130).document();
    let totals = &result["totals"];
    assert!(totals["published"].as_u64() > Some(200), "{totals}");
    assert_eq!(totals["stored"], totals["published"]);
    assert!(!result["warnings"].to_string().contains("generator-lost"));
}

#[test]
fn undelivered_jobs_are_explained() {
    let (sandbox, control) = (Sandbox::new(), Server::start(""));
    let option = format!("--control {}", control.url());
    let _worker = sandbox.start_worker("worker", &option);
    let pause: Value = json!({ "pause_until": "2999-01-01T00:00:00Z" });
    control.insist("CONSUMER.PAUSE.TIDEGATE_JOBS.workers", &pause);
    let _command = sandbox.start_logged("log", &format!("{SWEEP} {option}"));
    sandbox.await_text("log", "waiting up to 30 s: ");
}
