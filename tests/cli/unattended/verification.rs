//! The read-back matches messages by identity, during a run and after it, and names what it could not verify.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use super::server::Server;
use crate::sandbox::{Sandbox, until};
use crate::scale::words;

/// A short batch without loss, and a long one whose third message the stream rejects.
const LOSSY: &str = "expect.errors = [10071]\n[[publishers]]\nmessages = 5\n\
    [[publishers]]\ngap = 'ok'\narrival = 'constant'\nrate_per_second = 10\nstop = '5m'\n\
    headers = [{ from = 3, to = 3, name = 'Nats-Expected-Last-Sequence', value = '999999' }]";

fn checkpoint(sandbox: &Sandbox) -> Value {
    if sandbox.path("out/checkpoint.json").exists() {
        sandbox.json("out/checkpoint.json")
    } else {
        Value::Null
    }
}

fn warning(result: &Value, code: &str) -> String {
    let mut warnings = result["warnings"].as_array().into_iter().flatten();
    let found = warnings.find(|warning| warning["code"] == code);
    found.map_or_else(String::new, |warning| warning["message"].to_string())
}

#[test]
fn duplicate_is_not_hidden_by_loss() {
    for soak in ["on", "off"] {
        let (sandbox, server) = (Sandbox::with(&[("s.toml", LOSSY)]), Server::start(""));
        let url = server.url();
        let line = format!("live s.toml --soak {soak} --servers {url} --out out --json");
        let run = sandbox.start_logged("log", &line);
        until("the short batch to be verified and forgotten", || {
            if soak == "on" {
                checkpoint(&sandbox)["soak"]["verified"].as_u64() > Some(35)
            } else {
                server.state_of("TIDEGATE")["messages"].as_u64() > Some(15)
            }
        });
        server.copy_last("TIDEGATE", "tidegate.0");
        run.signal("INT");
        let result = sandbox.finish_logged("log", run).document();
        assert_eq!(result["verdict"], "violation", "--soak {soak}");
        let totals = ["lost", "stored_again"].map(|key| &result["totals"][key]);
        assert_eq!(totals, [1, 1], "--soak {soak}");
        let violation = &result["violations"][0];
        assert_eq!(violation["publisher"], 0);
        let message = violation["message"].as_str().unwrap();
        assert!(message.starts_with("message 5: stored twice"), "{message}");
    }
}

/// The result of a run whose stream is purged again and again, which must fail it.
fn purged_run(flags: &str) -> Value {
    let (sandbox, server) = (Sandbox::new(), Server::start(""));
    let url = server.url();
    let line = format!("live --rate 500 --duration 2s {flags} --servers {url} --json");
    let has_ended = AtomicBool::new(false);
    let done = std::thread::scope(|scope| {
        scope.spawn(|| {
            until("the run to end", || {
                server.api("STREAM.PURGE.TIDEGATE", &json!({}));
                has_ended.load(Ordering::Relaxed)
            });
        });
        let done = sandbox.run(&words(&line));
        has_ended.store(true, Ordering::Relaxed);
        done
    });
    let result = done.expect(1).document();
    let message = warning(&result, "not-verified");
    assert!(message.contains("purged"), "{flags}: {message}");
    assert!(result["unmet"].to_string().contains("purged"), "{flags}");
    result
}

#[test]
fn purge_fails_the_run_and_is_named() {
    for soak in ["on", "off"] {
        for setting in ["max_bytes=64MiB", "retention=workqueue"] {
            let result = purged_run(&format!("--set stream.{setting} --soak {soak}"));
            assert_eq!(result["verdict"], "violation", "{setting}, --soak {soak}");
            let totals = &result["totals"];
            assert!(totals["lost"].as_u64() > Some(0), "{totals}");
            assert_eq!(totals["lost"], totals["acknowledged_lost"]);
        }
    }
}

#[test]
fn subject_limit_does_not_hide_a_purge() {
    for soak in ["on", "off"] {
        let result = purged_run(&format!(
            "--set stream.max_messages_per_subject=1 --set publishers.0.subjects=5000 --soak {soak}"
        ));
        assert_ne!(result["totals"]["lost"], 0, "--soak {soak}");
    }
}

#[test]
fn replaced_messages_are_not_lost() {
    let rollup = |value: &str| {
        format!(
            "stream.extra.allow_rollup_hdrs = true\n[[publishers]]\nsubjects = 3\n\
             headers = [{{ from = 200, to = 202, name = 'Nats-Rollup', value = '{value}' }}]"
        )
    };
    let limited = |publishers: &str| {
        format!("stream.max_messages_per_subject = 2\n[[publishers]]\nsubjects = 100\n{publishers}")
    };
    for scenario in [
        rollup("all"),
        rollup("sub"),
        limited("batches = 2"),
        limited("count = 3\nsubject_choice = 'zipf'"),
        limited("count = 3\nsubject_choice = 'random'\nsubject = 'tidegate.shared'"),
    ] {
        let sandbox = Sandbox::with(&[("s.toml", &format!("{scenario}\nmessages = 300"))]);
        for soak in ["on", "off"] {
            let line = format!("live s.toml --seed 7 --soak {soak} --json");
            let result = sandbox.run(&words(&line)).expect(0).document();
            assert_eq!(result["totals"]["lost"], 0, "{scenario}");
        }
    }
}

#[test]
fn expiry_is_named() {
    let line = "live --messages 500 --soak on --set stream.max_messages=10 --json";
    let result = Sandbox::new().run(&words(line)).expect(0).document();
    let unchecked = &result["soak"]["unchecked"];
    let message = warning(&result, "expired-unread");
    assert!(message.contains(&format!("{unchecked} messages expired")));
    assert_eq!(warning(&result, "not-verified"), "");
    let strict = format!("{line} --strict");
    Sandbox::new().run(&words(&strict)).expect(1);
}

#[test]
fn checkpoint_reports_failed_reads() {
    let (sandbox, server) = (Sandbox::new(), Server::start(""));
    let url = server.url();
    let line = format!("live --rate 100 --duration 20m --servers {url} --out out --json");
    let _run = sandbox.start_logged("log", &line);
    until("a stored message", || {
        server.state_of("TIDEGATE")["messages"].as_u64() > Some(0)
    });
    until("the failed reads in a checkpoint", || {
        server.api("STREAM.DELETE.TIDEGATE", &json!({}));
        warning(&checkpoint(&sandbox), "not-verified").contains("reads of the stream failed")
    });
}
