//! Applications under `--exec`: inherited bugs, baselines, resuming, threads, and confirmation on real servers.

use std::path::Path;
use std::sync::LazyLock;

use serde_json::{Value, json};

use crate::common::servers::server_binary;
use crate::exec::{PATIENT, causes, installed, packages, require};
use crate::sandbox::{CommandOutput, Sandbox, project};

const CALM: &str = "toml:[[publishers]]\nflow = 5\nmessages = 19";
/// Seed 2 loses the first ack.
const FIRST_ACK: &str = "--seeds=2..2";
/// Seeds 3 and 4 lose other acks, and seed 5 a message.
const LOSSES: &str = "--seeds=2..5";
const LOST_MESSAGE: &str = "--seeds=5..5";
/// No run panics, so the causes are only counted. That is much faster than shrinking them.
const COUNT_ONLY: &str = "--cause=panic";
const SKIPPED: &str = "resume-skipped-messages";
const REPEATED: &str = "resume-repeated-messages";

fn hunt(sandbox: &Sandbox, command: &str, arguments: &[&str]) -> CommandOutput {
    let common = ["hunt", "--repaired", "--json", PATIENT, "--exec", command];
    sandbox.run(&[&common, arguments].concat())
}

fn ids(list: &Value) -> Vec<&str> {
    let entries = list.as_array().into_iter().flatten();
    entries.map(|entry| entry["id"].as_str().unwrap()).collect()
}

fn with_orders(command: &str) -> String {
    format!(
        "{command} '{}'",
        project("examples/importers/orders.ndjson")
    )
}

/// Writes a copy of a source file in which `correct` is replaced.
pub(crate) fn plant(source: &Path, copy: &Path, correct: &str, wrong: &str) {
    let text = std::fs::read_to_string(source).unwrap();
    assert_eq!(text.matches(correct).count(), 1, "{correct}");
    std::fs::write(copy, text.replace(correct, wrong)).unwrap();
}

/// Checks that `correct` is green against its baseline and that `wrong` is not, and returns the finding of `wrong`.
fn check_application(sandbox: &Sandbox, correct: &str, wrong: &str, package: [&str; 2]) -> Value {
    let first = hunt(sandbox, correct, &[LOSSES, COUNT_ONLY, "--out=first"]);
    let first = first.expect(0).document();
    let inherited = first["filtered"].as_array().unwrap();
    assert!(ids(&first["filtered"]).contains(&"first-ack-lost-no-ping"));
    for cause in inherited {
        let bug = &cause["known_bug"];
        assert_eq!([&bug["package"], &bug["version"]], package, "{cause}");
        assert!(bug["workaround"].is_string());
    }

    let baseline = "--baseline=first/hunt.json";
    let green = hunt(sandbox, correct, &[LOSSES, baseline]).expect(0);
    assert!(!green.err.contains("warning"), "{}", green.err);
    assert_eq!(green.document()["baseline"]["known"], first["filtered"]);

    let red = hunt(sandbox, wrong, &[LOST_MESSAGE, baseline]).expect(1);
    assert!(red.err.contains("another program"), "{}", red.err);
    let red = red.document();
    assert_eq!(ids(&red["baseline"]["new"]).len(), 1, "{red}");
    let finding = red["findings"][0].clone();
    assert_eq!(finding["known_bug"], Value::Null);
    let notes = finding["notes"].to_string();
    assert!(notes.contains("recurred in 10 of 10"), "{notes}");
    finding
}

fn live(sandbox: &Sandbox, scenario: &str, command: &str) -> CommandOutput {
    let arguments = ["live", scenario, "--json", PATIENT, "--exec", command];
    let mut live = sandbox.command(&arguments);
    crate::sandbox::wait(live.env("NATS_SERVER", server_binary()).spawn().unwrap())
}

/// The command of `resumer.mjs`, or `None` without Node.js and npm.
static RESUMER: LazyLock<Option<String>> = LazyLock::new(|| {
    let copy = packages::JAVASCRIPT.as_ref()?.join("resumer.mjs");
    std::fs::copy(project("tests/clients/resumer.mjs"), copy).unwrap();
    packages::node("resumer.mjs")
});
const LOSES_MESSAGE_8: &str = "toml:format = 2\nserver.all_repaired = true\n\
                               faults = [{ action = 'drop', frame = 'message', nth = 8 }]\n[[publishers]]";
const UNJUDGED: &str = "skipped messages cannot be ruled out";

/// Simulates `resumer.mjs` with a gap in its first batch, and returns whether it skipped and whether that is in doubt.
fn resume(resumer: &str, words: &str) -> (bool, bool) {
    let command = format!("{resumer} {words}");
    let arguments = [
        "sim",
        LOSES_MESSAGE_8,
        "--json",
        PATIENT,
        "--exec",
        &command,
    ];
    let result = Sandbox::new().run(&arguments).document();
    let causes = causes(&result);
    for wrong in [REPEATED, "publisher-panicked"] {
        assert!(!causes.contains(&wrong), "{words}: {result}");
    }
    let is_in_doubt = result["warnings"].to_string().contains(UNJUDGED);
    (causes.contains(&SKIPPED), is_in_doubt)
}

#[test]
fn swallowed_failure_is_a_skip() {
    let resumer = require!(RESUMER.as_ref());
    assert_eq!(resume(resumer, "swallow"), (true, false));
    assert_eq!(resume(resumer, "swallow equal"), (true, false));
    assert_eq!(resume(resumer, "report"), (false, false));
}

#[test]
fn fallback_must_not_skip() {
    let resumer = require!(RESUMER.as_ref());
    assert_eq!(resume(resumer, "fallback"), (false, false));
    assert_eq!(resume(resumer, "fallback skip"), (true, false));
}

#[test]
fn fallback_is_judged_by_its_replies() {
    let resumer = require!(RESUMER.as_ref());
    let simulate = |scenario: &str, words: &str| {
        let command = format!("{resumer} fallback {words}");
        let arguments = ["sim", scenario, "--json", PATIENT, "--exec", &command];
        Sandbox::new().run(&arguments).document()
    };
    assert!(causes(&simulate(LOSES_MESSAGE_8, "again")).contains(&REPEATED));
    // The stream has no leader while the program falls back.
    let leaderless = "toml:format = 2\nserver.all_repaired = true\nstream.replicas = 3\n\
                      faults = [{ action = 'kill', role = 'leader', after = 'flow-ack', nth = 3, until = '30s' }]\n\
                      [[publishers]]";
    assert!(causes(&simulate(leaderless, "careless")).contains(&SKIPPED));
    let honest = simulate(leaderless, "");
    for wrong in [SKIPPED, "publisher-panicked"] {
        assert!(!causes(&honest).contains(&wrong), "{honest}");
    }
}

#[test]
fn equal_payloads_are_compared_in_order() {
    let resumer = require!(RESUMER.as_ref());
    for words in ["equal skip", "equal fallback skip"] {
        assert_eq!(resume(resumer, words), (true, false), "{words}");
    }
    // A skip of three messages would look the same.
    for words in ["equal", "equal fallback", "equal later"] {
        assert_eq!(resume(resumer, words), (false, true), "{words}");
    }
    let command = format!("{resumer} equal");
    let green = hunt(
        &Sandbox::new(),
        &command,
        &[LOST_MESSAGE, "--cause", SKIPPED],
    )
    .expect(0);
    assert!(green.err.contains(UNJUDGED), "{}", green.err);
}

#[test]
fn timeout_in_the_reconnect_buffer_has_a_fault() {
    let resumer = require!(RESUMER.as_ref());
    // The second batch starts during the cut, and leaves the client after its call has failed.
    let scenario = "toml:faults = [{ action = 'cut', after = 'commit', until = '5s' }]\n\
                    stream.replicas = 3\nnetwork.route_latency = '10ms'\n[[publishers]]";
    let arguments = [scenario, "--seeds=26..26", COUNT_ONLY];
    let report = hunt(&Sandbox::new(), resumer, &arguments).expect(0);
    let report = report.document();
    assert!(
        !ids(&report["filtered"]).contains(&"failure-without-fault"),
        "{report}"
    );
}

#[test]
fn live_names_the_lost_ack_of_a_duplicate() {
    let resumer = require!(RESUMER.as_ref());
    // The stream takes the first message of the second attempt for a duplicate.
    let scenario = "toml:format = 2\nfaults = [{ action = 'drop', frame = 'flow-ack' }, \
                    { action = 'drop', frame = 'flow-ack', nth = 3 }]\n[[publishers]]";
    let result = live(&Sandbox::new(), scenario, resumer)
        .expect(1)
        .document();
    let causes = causes(&result);
    assert!(!causes.contains(&"messages-lost-no-ping"), "{result}");
    // On a busy machine, the ack may be lost so late that the timeout proves nothing.
    if crate::common::timing::timing_checks() {
        assert!(causes.contains(&"flow-ack-lost-no-ping"), "{result}");
    }
    assert_eq!(result["totals"]["stored"], 60);
}

#[test]
fn typescript_importer_turns_red_when_it_skips() {
    let folder = require!(packages::TYPESCRIPT_IMPORTER.as_ref());
    let (source, copy) = (folder.join("importer.ts"), folder.join("skips.ts"));
    plant(&source, &copy, "next += stored;", "next += stored + 1;");
    let tsx = folder.join("node_modules/.bin/tsx");
    let run = |file: &Path| with_orders(&format!("'{}' '{}'", tsx.display(), file.display()));
    let package = ["@nats-io/jetstream", "3.4.0"];
    let finding = check_application(&Sandbox::new(), &run(&source), &run(&copy), package);
    assert_eq!(finding["id"], SKIPPED);
    // The importer logs through pino's worker thread.
    assert!(finding["notes"].to_string().contains("with one trace"));
}

#[test]
fn python_importer_turns_red_when_it_repeats() {
    let (python, folder) = require!(packages::PYTHON_IMPORTER.as_ref());
    let (source, copy) = (folder.join("importer.py"), folder.join("repeats.py"));
    let wrong = "done += stored if done + stored == len(orders) else max(stored - 1, 0)";
    plant(&source, &copy, "done += stored", wrong);
    let run = |file: &Path| with_orders(&format!("'{python}' '{}'", file.display()));
    let package = ["nats-jetstream-extra", "0.1.0"];
    let finding = check_application(&Sandbox::new(), &run(&source), &run(&copy), package);
    assert_eq!(finding["id"], REPEATED);
    // The importer has the threads of tqdm and loguru.
    assert!(finding["notes"].to_string().contains("with one trace"));
}

#[test]
fn go_importer_turns_red_and_real_servers_confirm_it() {
    require!(packages::GO.as_ref());
    let sandbox = Sandbox::new();
    let source = Path::new(&project("examples/go/importer/main.go")).to_owned();
    let copy = sandbox.path("main.go");
    // It takes a message that was sent for one that is stored.
    plant(&source, &copy, "ack.AckSequence", "ack.BatchSequence");
    let correct = with_orders(&packages::build_go(&source, &sandbox.path("correct")));
    let wrong = with_orders(&packages::build_go(&copy, &sandbox.path("wrong")));
    let package = ["github.com/synadia-io/orbit.go/jetstreamext", "v0.4.0"];
    let finding = check_application(&sandbox, &correct, &wrong, package);
    assert_eq!(finding["id"], SKIPPED);

    // The file has server.all_repaired, and drops a single frame.
    let file = finding["file"].as_str().unwrap();
    let printed = format!("tidegate live {file} --local 1 --exec ");
    assert!(finding["notes"].to_string().contains(&printed), "{finding}");
    let confirmed = live(&sandbox, file, &wrong).expect(0).document();
    assert!(causes(&confirmed).contains(&SKIPPED), "{confirmed}");
    let refuted = live(&sandbox, file, &correct).expect(1).document();
    assert!(!causes(&refuted).contains(&SKIPPED), "{refuted}");
    assert_eq!(refuted["totals"]["stored"], 24);
}

#[test]
fn npx_runs_typescript_as_commonjs() {
    let folder = require!(packages::TYPESCRIPT_IMPORTER.as_ref());
    // Outside a package of ES modules, tsx compiles on the main thread, with esbuild's worker.
    let folder = folder.join("commonjs");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("package.json"), "{}").unwrap();
    let source = "import { connect } from '@nats-io/transport-node';\n\
                  import { startFastIngest } from '@nats-io/jetstream/internal';\n\
                  connect({ servers: process.env.NATS_URL as string }).then(async (connection) => {\n\
                  const subject: string = process.env.TIDEGATE_SUBJECT ?? '';\n\
                  await (await startFastIngest(connection, subject, '1', { allowGaps: false })).end();\n\
                  await connection.close(); });";
    std::fs::write(folder.join("app.ts"), source).unwrap();
    let command = format!(
        "cd '{}' && TSX_DISABLE_CACHE=1 npx --no-install tsx app.ts",
        folder.display()
    );
    let result = Sandbox::new().run(&["sim", CALM, "--json", PATIENT, "--exec", &command]);
    assert_eq!(result.expect(0).document()["totals"]["acknowledged"], 1);
}

#[test]
fn own_code_is_not_excused_by_a_loaded_package() {
    let folder = require!(packages::JAVASCRIPT.as_ref());
    let (sandbox, package) = (Sandbox::new(), packages::node("publish.mjs").unwrap());
    let inherited = hunt(&sandbox, &package, &[FIRST_ACK, COUNT_ONLY, "--out=first"]);
    let inherited = &inherited.expect(0).document()["filtered"][0];
    assert_eq!(inherited["known_bug"]["package"], "@nats-io/jetstream");

    // This publisher does not ping either, and loads the package without using it.
    let loaded = folder.join("node_modules/@nats-io/jetstream/lib/internal_mod.js");
    let own = project("tests/clients/importer.mjs");
    let own = format!("FLAW=no-ping node -r '{}' '{own}' batch", loaded.display());
    let red = hunt(&sandbox, &own, &[FIRST_ACK, "--baseline=first/hunt.json"]);
    let finding = &red.expect(1).document()["findings"][0];
    assert_eq!(finding["id"], inherited["id"]);
    assert_eq!(finding["known_bug"], Value::Null);
}

#[test]
fn go_package_is_recognised_without_reports() {
    require!(packages::GO.as_ref());
    let sandbox = Sandbox::new();
    let source = Path::new(&project("examples/go/importer/main.go")).to_owned();
    let copy = sandbox.path("main.go");
    plant(
        &source,
        &copy,
        "batch = orbit.Watch(batch)",
        "_ = orbit.Watch",
    );
    let command = with_orders(&packages::build_go(&copy, &sandbox.path("silent")));
    let report = hunt(&sandbox, &command, &[FIRST_ACK, COUNT_ONLY]).expect(0);
    let cause = &report.document()["filtered"][0];
    assert_eq!(cause["known_bug"]["version"], "v0.4.0", "{cause}");
}

#[test]
fn batch_that_failed_in_the_reconnect_buffer_is_no_stall() {
    require!(packages::GO.as_ref());
    let sandbox = Sandbox::new();
    let source = project("examples/go/importer/main.go");
    let command = with_orders(&packages::build_go(
        Path::new(&source),
        &sandbox.path("import"),
    ));
    let scenario = "toml:faults = [{ action = 'cut', after = 'commit', until = '20s' }]\n\
                    network.latency = '40ms'\n[[publishers]]";
    let result = sandbox.run(&["sim", scenario, "--json", PATIENT, "--exec", &command]);
    let result = result.document();
    assert!(
        !causes(&result).contains(&"first-ack-lost-no-ping"),
        "{result}"
    );
    assert_eq!(result["totals"]["stored"], 24);
}

#[test]
fn another_crash_is_new() {
    require!(installed("node"));
    let sandbox = Sandbox::new();
    let crash = |message: &str| {
        let importer = project("tests/clients/importer.mjs");
        format!("node '{importer}' batch; echo 'Error: {message}' >&2; exit 1")
    };
    let (seed, baseline) = ("--seeds=1..1", "--baseline=first/hunt.json");
    hunt(
        &sandbox,
        &crash("disk 1 is full"),
        &[seed, COUNT_ONLY, "--out=first"],
    )
    .expect(0);
    hunt(&sandbox, &crash("disk 2 is full"), &[seed, baseline]).expect(0);
    let other = hunt(
        &sandbox,
        &crash("orders are missing"),
        &[seed, COUNT_ONLY, baseline],
    );
    let comparison = &other.document()["baseline"];
    assert_eq!(
        comparison["no_longer_found"][0]["signature"],
        "Error disk is full"
    );
}

#[test]
fn python_threads_take_turns() {
    require!(installed("python3"));
    let command = format!("python3 '{}'", project("tests/clients/threads.py"));
    let run = || {
        let done = Sandbox::new().run(&["sim", CALM, "--json", PATIENT, "--exec", &command]);
        done.expect(0).err
    };
    let first = run();
    for line in [
        "ticker tick at 2.0",
        "MainThread committed",
        "late thread ended",
    ] {
        assert!(first.contains(line), "{first}");
    }
    assert_eq!(first, run());
}

#[test]
fn refusal_names_caller_and_remedy() {
    require!(installed("node").and_then(|()| installed("python3")));
    let sandbox = Sandbox::with(&[
        (
            "metrics.py",
            "import socket\ndef serve():\n    socket.socket().bind(('127.0.0.1', 0))\n",
        ),
        ("app.py", "import metrics\nmetrics.serve()\n"),
        (
            "app.mjs",
            "import { Worker } from 'node:worker_threads';\nnew Worker('', { eval: true });\n",
        ),
    ]);
    for (command, parts) in [
        (
            "python3 app.py",
            [
                "in metrics at ",
                "metrics.py:3, called from ",
                "app.py:2; skip that",
            ],
        ),
        (
            "node app.mjs",
            ["started a thread at ", "app.mjs:2; ", "on the main thread"],
        ),
    ] {
        let err = sandbox
            .run(&["sim", CALM, PATIENT, "--exec", command])
            .expect(2)
            .err;
        assert!(parts.iter().all(|part| err.contains(part)), "{err}");
    }
}

#[test]
fn live_verdict_needs_evidence() {
    let command = require!(packages::node("publish.mjs"));
    let sandbox = Sandbox::new();
    let patient = format!("{CALM}\nack_timeout = '60s'");
    let calm = live(&sandbox, &patient, &command).expect(0).document();
    assert_eq!(
        [&calm["totals"]["stored"], &calm["totals"]["lost"]],
        [19, 0]
    );

    let limited = format!("{patient}\n[stream]\nmax_messages = 5");
    let unverified = live(&sandbox, &limited, &command).expect(1).document();
    assert!(
        unverified["unmet"].to_string().contains("read-back"),
        "{unverified}"
    );

    let idle = live(&sandbox, CALM, "node -e 0").expect(2).err;
    assert!(idle.contains("without connecting"), "{idle}");
}

#[test]
fn live_names_a_missing_ping() {
    let command = require!(packages::node("publish.mjs"));
    let scenario =
        format!("{CALM}\nack_timeout = '2s'\n[[faults]]\naction = 'drop'\nframe = 'flow-ack'");
    let result = live(&Sandbox::new(), &scenario, &command)
        .expect(1)
        .document();
    // On a busy machine, the ack may be lost so late that the timeout proves nothing.
    if crate::common::timing::timing_checks() || result["verdict"] != "failed" {
        assert_eq!(causes(&result), ["first-ack-lost-no-ping"]);
    }
    assert_eq!(result["totals"]["acknowledged"], json!(0));
}
