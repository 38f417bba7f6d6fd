//! `--exec` in `sim`, `hunt` and `serve`: the program's own verdict counts, and it is not blamed for the model.

use serde_json::{Value, json};

use crate::exec::{PATIENT, causes, installed, packages, require};
use crate::sandbox::{CommandOutput, Sandbox, project};

/// The long timeouts keep a busy machine from changing a run in real time.
const CALM: &str = "format = 2\nserver.all_repaired = true\nserver.batch_idle_timeout = '10m'\n\
                    [[publishers]]\nflow = 20\nmessages = 10\nack_timeout = '100s'\n";
/// The first batch fails, and the scenario permits that.
const GAP: &str = "[[faults]]\naction = 'drop'\nframe = 'message'\nnth = 5\n\
                   [expect]\ngaps_min = 1\nerrors = [10208]\n";
const CRASH: [&str; 1] = ["publisher-panicked"];
const NONE: [&str; 0] = [];

/// The command of `importer.mjs`. `words` are its variables, followed by its steps.
fn importer(words: &str) -> String {
    let (variables, steps): (Vec<_>, Vec<_>) =
        words.split(' ').partition(|word| word.contains('='));
    let script = project("tests/clients/importer.mjs");
    format!(
        "{} node '{script}' {}",
        variables.join(" "),
        steps.join(" ")
    )
}

/// Runs a tidegate command on [`CALM`] followed by `more`.
fn run(arguments: &[&str], more: &str, command: &str) -> CommandOutput {
    let sandbox = Sandbox::with(&[("s.toml", &[CALM, more].concat())]);
    let patient = if arguments[0] == "serve" {
        "--timeout=100s"
    } else {
        PATIENT
    };
    sandbox.run(&[arguments, &["s.toml", "--json", patient, "--exec", command]].concat())
}

fn simulate(more: &str, words: &str) -> Value {
    let done = run(&["sim"], more, &importer(words));
    assert!(matches!(done.code, Some(0 | 1)), "{words}: {}", done.err);
    done.document()
}

/// The causes that a hunt meets. It filters for another cause, so that it shrinks none of them.
fn hunted_causes(seeds: &str, words: &str) -> Vec<Value> {
    let command = importer(words);
    let options = ["--repaired", "--json", "--cause=no-leader", PATIENT, seeds];
    let arguments = [&["hunt", "--exec", &command], &options[..]].concat();
    let report = Sandbox::new().run(&arguments).expect(0).document();
    let found = report["filtered"].as_array().into_iter().flatten();
    found.map(|problem| problem["id"].clone()).collect()
}

#[test]
fn only_an_unrecovered_failure_excuses_an_exit() {
    require!(installed("node"));
    for steps in [
        "batch exit 1",
        "silent exit 1",
        "pair exit 1",
        "batch batch",
    ] {
        assert_eq!(simulate(GAP, steps)["verdict"], "pass", "{steps}");
    }
    for steps in [
        "batch batch exit 1",
        "silent silent exit 1",
        "batch plain exit 1",
        "batch crash",
    ] {
        assert_eq!(causes(&simulate(GAP, steps)), CRASH, "{steps}");
    }
    // Without a report, only the next batch shows that the program gave up.
    let lost_ack = "[[faults]]\naction = 'drop'\nframe = 'flow-ack'\n";
    let retried = simulate(lost_ack, "FLAW=no-ping silent silent exit 1");
    assert!(causes(&retried).contains(&CRASH[0]), "{retried}");
}

#[test]
fn hunt_reports_an_exit_after_recovery() {
    require!(installed("node"));
    // Seed 5 drops a message of the first batch.
    let hunt = |steps| hunted_causes("--seeds=5..5", steps);
    assert_eq!(hunt("batch verify"), NONE);
    assert_eq!(hunt("batch batch verify"), CRASH);
}

#[test]
fn serve_excuses_only_an_unrecovered_failure() {
    require!(installed("node"));
    let failed =
        "[[faults]]\naction = 'drop'\nframe = 'message'\nnth = 5\n[expect]\nverdict = 'failed'\n";
    let serve = |more, steps| run(&["serve", "--expect"], more, &importer(steps));
    serve(failed, "batch exit 1").expect(0);
    for (more, steps) in [
        (failed, "batch batch exit 1"),
        (failed, "batch plain exit 1"),
        (failed, "batch; kill -9 $$"),
        (GAP, "batch batch exit 1"),
    ] {
        let out = serve(more, steps).expect(1).out;
        assert!(out.contains("the command failed"), "{steps}: {out}");
    }
}

#[test]
fn unmodelled_features_are_named() {
    require!(installed("node"));
    let create = |setting: &str| format!(r#"'$JS.API.STREAM.CREATE.N' '{{"name":"N",{setting}}}'"#);
    let request = |subject: &str| format!("'{subject}' ''");
    let expiring = create(r#""max_age":1000000000"#);
    let full = create(r#""max_age":1000000000,"max_msgs":1,"discard":"new""#);
    let info = request("$JS.API.STREAM.INFO.N");
    let everywhere = [
        (request("$JS.API.CONSUMER.CREATE.TIDEGATE.C"), "consumers"),
        (request("$JS.API.ACCOUNT.PURGE.A"), "ACCOUNT.PURGE"),
        (
            format!("{info} subscribe '$JS.EVENT.ADVISORY.>'"),
            "advisories",
        ),
    ];
    let others = [
        (request("$JS.API.CONSUMER.MSG.NEXT.TIDEGATE.C"), "consumers"),
        (request("$JS.API.CONSUMER.CREATE.KV_b.C"), "key-value"),
        (request("$JS.API.CONSUMER.CREATE.OBJ_b.C"), "object store"),
        (request("$JS.API.STREAM.SNAPSHOT.TIDEGATE"), "backup"),
        (request("$JS.hub.API.INFO"), "domains"),
        (request("$SYS.REQ.USER.INFO"), "system API"),
        (create(r#""mirror":{"name":"TIDEGATE"}"#), "mirrors"),
        (create(r#""sources":[{"name":"TIDEGATE"}]"#), "sources"),
        (format!("{expiring} sleep 2000 send {info}"), "expiry"),
        (format!("{full} sleep 2000 send N x"), "expiry"),
        (create(r#""first_seq":100"#), "`first_seq`"),
        (create(r#""future_setting":true"#), "`future_setting`"),
        (create(r#""subjects":["$JS.EVENT.>"]"#), "advisories"),
    ];
    let check = |arguments: &[&str], (message, feature): &(String, &str)| {
        let command = importer(&format!("batch send {message}"));
        let err = run(arguments, "", &command).expect(2).err;
        assert!(
            err.contains("model lacks") && err.contains(feature),
            "{err}"
        );
    };
    for case in &everywhere {
        check(&["hunt", "--seeds=1..1"], case);
        check(&["serve"], case);
    }
    for case in everywhere.iter().chain(&others) {
        check(&["sim"], case);
    }

    let unset = create(
        r#""max_age":1000000000,"sources":[],"republish":null,"first_seq":0,"description":"d""#,
    );
    let list = request("$JS.API.CONSUMER.LIST.N");
    let modelled = simulate(
        "",
        &format!(
            "batch send {unset} send {info} send {list} subscribe '$JS.EVENT.ADVISORY.STREAM.BATCH_ABANDONED.*' sleep 2000 send N x"
        ),
    );
    assert_eq!(modelled["verdict"], "pass");
}

#[test]
fn malformed_batch_fails_the_run() {
    require!(installed("node"));
    let long_id = format!("{}.5.fail.1.0", "C".repeat(70));
    for (reply, code) in [("C.5.maybe.1.0", "10206"), (long_id.as_str(), "10207")] {
        for steps in ["batch frame @", "frame @ batch", "frame @"] {
            let result = simulate("", &steps.replace('@', reply));
            assert_eq!(result["verdict"], "failed", "{steps}: {result}");
            assert!(result["unmet"].to_string().contains(code), "{result}");
        }
    }
}

#[test]
fn replay_keeps_an_overridden_variable() {
    require!(installed("node"));
    let command = format!("TIDEGATE_FLOW=7; {} $TIDEGATE_FLOW", importer("batch exit"));
    let sandbox = Sandbox::with(&[("s.toml", CALM)]);
    let out = sandbox
        .run(&["sim", "s.toml", PATIENT, "--exec", &command])
        .expect(1)
        .out;
    assert!(
        out.contains(r#"TIDEGATE_FLOW="$TIDEGATE_SECRET_1""#),
        "{out}"
    );
    assert!(out.contains("needs TIDEGATE_SECRET_1"), "{out}");
}

#[test]
fn secrets_in_other_forms_are_hidden() {
    require!(installed("node"));
    let print = "const { P, UPSTREAM } = process.env; \
                 console.log(`seen`, JSON.stringify(P), encodeURIComponent(P), UPSTREAM, fs.readFileSync(0, `utf8`))";
    let command = format!(r"echo MARKER1 | P='MARKER\2 /' node -e '{print}'");
    let sandbox = Sandbox::with(&[("s.toml", CALM)]);
    for subcommand in ["sim", "serve"] {
        let done = sandbox
            .command(&[subcommand, "s.toml", "--exec", &command])
            .env("UPSTREAM", "nats://a:MARKER3@one,nats://two?token=MARKER4")
            .output()
            .unwrap();
        let text = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
        assert!(
            text.contains(r#"seen "$P" $P nats://"#) && !text.contains("MARKER"),
            "{text}"
        );
    }
}

#[test]
fn unimplemented_calls_are_not_violations() {
    require!(installed("node"));
    require!(installed("python3"));
    for (command, name) in [
        ("node -e 'Atomics.waitAsync()'", "Atomics.waitAsync"),
        (
            "python3 -c 'import signal; signal.alarm(1)'",
            "signal.alarm",
        ),
        (
            "python3 -c 'import os, select; select.select([os.pipe()[0]], [], [], 1)'",
            "real file descriptor",
        ),
        (
            "python3 -c 'import select; select.epoll().poll(1)'",
            "select.epoll",
        ),
        (
            "python3 -c 'import signal; signal.sigtimedwait([signal.SIGUSR1], 1)'",
            "signal.sigtimedwait",
        ),
    ] {
        let err = run(&["sim"], "", command).expect(2).err;
        assert!(
            err.contains("left the simulation") && err.contains(name),
            "{err}"
        );
    }
}

#[test]
fn unmodelled_feature_voids_a_hunt() {
    require!(installed("node"));
    // The first run, without faults, has 7 messages.
    let consumer = importer("batch send '$JS.API.CONSUMER.CREATE.TIDEGATE.C' ''");
    let command = format!(
        "if [ $TIDEGATE_MESSAGES = 7 ]; then {}; else {consumer}; fi",
        importer("batch")
    );
    let hunt = run(&["hunt", "--budget=1h"], "", &command).expect(2);
    assert!(hunt.err.contains("lacks: consumers"), "{}", hunt.err);
}

#[test]
fn message_discarded_while_reconnecting_is_lost() {
    require!(installed("node"));
    let command = importer("batch reconnect batch");
    let permitted = "[expect]\nerrors = [10208]\n";
    let result = run(&["sim"], permitted, &command).expect(0).document();
    assert_eq!(result["totals"]["pings"], 1);

    // In real time, a busy machine may fail a batch, but cannot cause a violation.
    let short = ["serve", "--set=publishers.0.ack_timeout=1s"];
    let served = run(&short, permitted, &command).document();
    assert_eq!(served["runs"][0]["violations"], json!([]), "{served}");
}

#[test]
fn kind_of_an_error_is_judged_and_its_text_is_not() {
    require!(installed("node"));
    let no_stream = "outside_stream = true\nsubject = 'nowhere'\n";
    let lost = |frame| format!("[[faults]]\naction = 'drop'\nframe = '{frame}'\n");
    let (lost_pub_ack, lost_ack) = (lost("pub-ack"), lost("flow-ack"));
    let stall = ["first-ack-lost-no-ping"];
    for (more, variables, expected) in [
        (no_stream, "TEXT=unexpected", &NONE[..]),
        (no_stream, "TEXT=timeout", &NONE),
        (no_stream, "KIND=no-responders", &NONE),
        (no_stream, "KIND=other TEXT=503", &["status-misread"]),
        (&lost_pub_ack, "TEXT=in-doubt-after-10208", &NONE),
        (&lost_pub_ack, "KIND=in-doubt TEXT=10208", &NONE),
        (
            &lost_pub_ack,
            "KIND=unknown-batch",
            &["unknown-batch-after-commit"],
        ),
        (&lost_ack, "FLAW=no-ping TEXT=silence", &stall),
        (&lost_ack, "FLAW=no-ping KIND=timeout", &stall),
    ] {
        let result = simulate(more, &format!("{variables} batch verify"));
        assert_eq!(causes(&result), expected, "{variables}");
    }
    let err = run(&["sim"], GAP, &importer("KIND=late batch"))
        .expect(2)
        .err;
    assert!(
        err.contains(r#"unknown kind "late"; use one of timeout"#),
        "{err}"
    );
}

#[test]
fn hunt_tries_a_small_grant_and_a_long_batch() {
    require!(installed("node"));
    let hunt = |flaw: &str, seeds| hunted_causes(seeds, &format!("FLAW={flaw} batch"));
    assert_eq!(hunt("none", "--seeds=22..23"), NONE);
    assert_eq!(hunt("ignore-flow", "--seeds=22..22"), ["window-exceeded"]);
    assert_eq!(
        hunt("batch-deadline", "--seeds=23..23"),
        ["failure-without-fault"]
    );
}

#[test]
fn known_clients_report_kinds() {
    let command = require!(packages::node("publish.mjs"));
    let no_stream = "outside_stream = true\nsubject = 'nowhere'\n";
    let result = run(&["sim"], no_stream, &command).expect(1).document();
    assert_eq!(causes(&result), ["status-misread"]);
}
