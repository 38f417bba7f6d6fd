//! `--real-server`, `--confirm` and `--go-overlay`: nats-server and Go programs in simulated time.

#[path = "../common/checkout.rs"]
mod checkout;

use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use serde_json::{Value, json};

use crate::exec::{PATIENT, causes, require};
use crate::sandbox::{CommandOutput, Sandbox, project, wait_for};

const VERSION: &str = "2.15.1";
/// Building a server on a busy machine takes minutes.
const BUILD_TIMEOUT: Duration = Duration::from_secs(1_200);
const PACED: &str = "[[publishers]]\nflow = 5\nmessages = 60\ngap = 'ok'\narrival = 'constant'\nrate_per_second = 100\n\
                     ack_timeout = '30s'\n";

/// Present once the release is in the cache, so that tests do not all build it at once.
static SERVER: LazyLock<Option<()>> = LazyLock::new(|| {
    Command::new("go").arg("version").output().ok()?;
    run(
        &Sandbox::new(),
        &["sim", "--messages=1", "--real-server", VERSION],
    )
    .expect(0);
    Some(())
});

fn run(sandbox: &Sandbox, arguments: &[&str]) -> CommandOutput {
    wait_for(sandbox.command(arguments).spawn().unwrap(), BUILD_TIMEOUT)
}

fn simulate_on(server: &str, scenario: &str, more: &[&str]) -> Value {
    let sandbox = Sandbox::with(&[("s.toml", scenario)]);
    let done = run(
        &sandbox,
        &[&["sim", "s.toml", "--json", "--real-server", server], more].concat(),
    );
    assert!(matches!(done.code, Some(0 | 1)), "{}", done.err);
    done.document()
}

fn simulate(scenario: &str) -> Value {
    simulate_on(VERSION, scenario, &[])
}

fn warnings(result: &Value) -> Vec<&str> {
    let warnings = result["warnings"].as_array().unwrap().iter();
    warnings
        .map(|warning| warning["code"].as_str().unwrap())
        .collect()
}

#[test]
fn kill_restart_and_partition_replay_exactly() {
    require!(*SERVER);
    let scenario = "stream.replicas = 3\nfaults = [{ action = 'kill', from = '100ms', until = '3s' },\n\
                    { action = 'restart', from = '12s', until = '13s' },\n\
                    { action = 'cut-routes', from = '16s', until = '28s' }]\n\
                    [[publishers]]\ncount = 3\nflow = 5\nmessages = 50\nbatches = 0\nstop = '30s'\ngap = 'ok'\n\
                    arrival = 'poisson'\nrate_per_second = 10\nretry_no_responders = true";
    let replay = |folder: &str, seed: &str| {
        let sandbox = Sandbox::with(&[("s.toml", scenario), (&format!("{folder}/keep"), "")]);
        let mut command = sandbox.command(&[
            "sim",
            "s.toml",
            "--out=o",
            "--seed",
            seed,
            "--real-server",
            VERSION,
        ]);
        command
            .env("TMPDIR", sandbox.path(folder))
            .env(folder, folder);
        wait_for(command.spawn().unwrap(), BUILD_TIMEOUT);
        // Nothing is left of the servers' folders.
        assert_eq!(std::fs::read_dir(sandbox.path(folder)).unwrap().count(), 1);
        let log = |server| {
            std::fs::read_to_string(sandbox.path(&format!("o/result.server-{server}.log"))).unwrap()
        };
        (sandbox.json("o/result.json"), [0, 1, 2].map(log))
    };
    let ((first, logs), (second, second_logs)) = (replay("a", "1"), replay("a_longer_name", "1"));
    assert_eq!(first["trace_hash"], second["trace_hash"]);
    assert_eq!(logs, second_logs);
    assert_ne!(first["trace_hash"], replay("a", "2").0["trace_hash"]);

    assert_eq!(first["real_server"]["version"], VERSION);
    assert_eq!(first["faults"][0]["servers"], json!(["server 0"]));
    assert!(
        logs[0].contains("08:00:03.000000 [INF] Starting nats-server"),
        "{}",
        logs[0]
    );
    assert!(
        logs.iter()
            .any(|log| log.contains("08:00:12.000000 [INF] Trapped \"terminated\" signal"))
    );
    let changes = first["leader_changes"].as_array().unwrap();
    assert!(
        changes
            .iter()
            .filter(|change| !change["leader"].is_null())
            .count()
            >= 3,
        "{changes:?}"
    );
    assert!(first["totals"]["stored"].as_u64() > Some(100));
}

#[test]
fn answers_to_open_questions_hold() {
    require!(*SERVER);
    for file in crate::common::files("sims/adr-50-questions") {
        let result = simulate(&std::fs::read_to_string(&file).unwrap());
        assert_eq!(result["expected"], true, "{file}: {}", result["unmet"]);
    }
}

#[test]
fn every_client_passes_without_faults() {
    require!(*SERVER);
    for client in [
        "core",
        "jetstream-extra",
        "jetstream-async",
        "jetstream-sync",
        "atomic",
    ] {
        // The payloads are all equal, so only their timestamps identify them.
        let result = simulate(&format!(
            "stream.replicas = 3\nstream.allow_atomic = true\n[[publishers]]\ncount = 2\nmessages = 30\nbatches = 2\n\
             payload = 0\nclient = '{client}'"
        ));
        assert_eq!(result["expected"], true, "{client}: {}", result["unmet"]);
        assert_eq!(
            (&result["totals"]["stored"], &result["totals"]["lost"]),
            (&json!(120), &json!(0)),
            "{client}"
        );
    }
}

#[test]
fn known_bugs_have_the_causes_of_the_model() {
    require!(*SERVER);
    for example in [
        "window-of-one",
        "lost-flow-ack",
        "reject-the-window",
        "bug-no-first-ack",
        "bug-pending-for-ever",
    ] {
        let example = project(&format!("sims/nats/{example}.toml"));
        let model = Sandbox::new()
            .run(&["sim", &example, "--json"])
            .expect(0)
            .document();
        let real = run(
            &Sandbox::new(),
            &["sim", &example, "--json", "--real-server", VERSION],
        )
        .expect(0)
        .document();
        assert_eq!(
            (&real["verdict"], causes(&real)),
            (&model["verdict"], causes(&model)),
            "{example}"
        );
        assert_eq!(
            real["totals"]["stored"], model["totals"]["stored"],
            "{example}"
        );
    }
}

#[test]
fn read_back_tells_removal_from_loss() {
    require!(*SERVER);
    let evicting = simulate(&format!("stream.max_messages = 10\n{PACED}"));
    assert_eq!(
        (&evicting["expected"], &evicting["totals"]["stored"]),
        (&json!(true), &json!(60))
    );

    // The messages that the old leader could not replicate are missing too, but no ack covers them.
    let interrupted = simulate(&format!(
        "stream = {{ replicas = 3, max_messages = 10 }}\n\
         faults = [{{ action = 'hold-routes', from = '105ms', until = '12s' }}]\n{PACED}"
    ));
    assert!(interrupted["totals"]["lost"].as_u64() > Some(0));
    assert_eq!(
        warnings(&interrupted)
            .iter()
            .find(|code| ["acknowledged-loss", "not-verified"].contains(code)),
        None
    );

    // A message and its copy arrive together. The first is stored and later removed, and the second ends the batch.
    let repeated = simulate(
        "stream = { replicas = 3, max_messages = 7 }\n\
         faults = [{ action = 'duplicate', frame = 'message', nth = 2 }]\n\
         [[publishers]]\nbatches = 2\nmessages = 7",
    );
    assert_eq!(repeated["totals"]["stored"], 9);
    assert_eq!(warnings(&repeated), ["unacknowledged-loss"]);

    let forgetful = simulate(&format!(
        "stream.storage = 'memory'\nfaults = [{{ action = 'kill', from = '300ms', until = '1s' }}]\n{PACED}"
    ));
    assert_eq!(forgetful["violations"], json!([]));
    assert!(warnings(&forgetful).contains(&"acknowledged-loss"));

    let counter = simulate(&format!(
        "stream.extra.allow_msg_counter = true\n{PACED}payload = 0\n\
         headers = [{{ from = 1, to = 60, name = 'Nats-Incr', value = '+1' }}]"
    ));
    assert_eq!(
        (&counter["expected"], &counter["totals"]["stored"]),
        (&json!(true), &json!(60))
    );
}

#[test]
fn correct_refusals_are_not_blamed_on_the_server() {
    require!(*SERVER);
    let same_id = "seed = 9019\nstream = { replicas = 3, storage = 'memory' }\ncluster.nodes = 5\n[[publishers]]\n\
                   count = 2\nmessages = 1\nheaders = [{ from = 1, to = 1, name = 'Nats-Msg-Id', value = 'same' }]";
    assert_eq!(simulate(same_id)["expected"], true);

    let interleaved = "seed = 1110\nstream = { replicas = 3, max_messages_per_subject = 5 }\n[[publishers]]\ncount = 4\n\
                       gap = 'ok'\nmessages = 10\nheaders = [{ from = 8, to = 8, name = 'Nats-Msg-Id', value = 'same' }]";
    assert_eq!(simulate(interleaved)["violations"], json!([]));

    let too_large = simulate(&format!("server.extra.max_payload = 500\n{PACED}"));
    assert!(!causes(&too_large).contains(&"messages-not-stored"));

    let outside = simulate(
        "stream.allow_atomic = true\n[[publishers]]\nclient = 'atomic'\nmessages = 1\noutside_stream = true\n\
         subject = 'no-stream'",
    );
    assert!(!warnings(&outside).contains(&"not-verified"));
}

#[test]
fn interest_stream_cannot_be_verified() {
    require!(*SERVER);
    let result = simulate(&format!("stream.retention = 'interest'\n{PACED}"));
    assert!(warnings(&result).contains(&"not-verified"));
}

#[test]
fn streams_of_programs_are_read_back() {
    const PROGRAM: &str = r#"
import asyncio, json, sys

async def main() -> None:
    reader, writer = await asyncio.open_connection("localhost", 4222)
    writer.write(b'CONNECT {"verbose":false}\r\nSUB _INBOX.> 1\r\n')

    async def request(subject: str, reply: str, body: str) -> None:
        writer.write(f"PUB {subject} _INBOX.{reply} {len(body)}\r\n{body}\r\n".encode())
        await reader.readuntil(b"MSG")

    stream = {"name": "OWN", "subjects": ["own"], "allow_batched": True}
    await request("$JS.API.STREAM.CREATE.OWN", "a", json.dumps(stream))
    await request("own", "b.10.fail.1.0.$FI", "first")
    await request("own", "b.10.fail.2.2.$FI", "last")
    for operation in sys.argv[1:]:
        await request(f"$JS.API.STREAM.{operation}.OWN", "a", "")
    writer.close()

asyncio.run(main())
"#;
    require!(*SERVER);
    let sandbox = Sandbox::with(&[("own.py", PROGRAM)]);
    for (operation, is_verified) in [("", true), ("PURGE", true), ("DELETE", false)] {
        let program = format!("python3 own.py {operation}");
        let arguments = [
            "sim",
            "--messages=2",
            "--json",
            PATIENT,
            "--exec",
            &program,
            "--real-server",
            VERSION,
        ];
        let result = run(&sandbox, &arguments)
            .expect(i32::from(!is_verified))
            .document();
        assert_eq!(
            (&result["violations"], &result["totals"]["stored"]),
            (&json!([]), &json!(2))
        );
        assert_eq!(
            warnings(&result).contains(&"not-verified"),
            !is_verified,
            "{operation}"
        );
    }
    let arguments = [
        "hunt",
        "--seeds=101..101",
        "--replicas=1",
        "--cause=not-verified",
        "--json",
        PATIENT,
        "--exec",
        "python3 own.py DELETE",
        "--real-server",
        VERSION,
    ];
    let report = run(&sandbox, &arguments).expect(1).document();
    assert_eq!(report["findings"][0]["kind"], "inconclusive", "{report}");
}

#[test]
fn confirmation_brings_faults_forward_into_a_faster_load() {
    require!(*SERVER);
    let arguments = [
        "hunt",
        "--profile=go",
        "--seeds=32..32",
        "--confirm",
        "--json",
    ];
    let report = run(&Sandbox::new(), &arguments).expect(1).document();
    for finding in report["findings"].as_array().unwrap() {
        assert_eq!(finding["confirmed"], "confirmed", "{finding}");
    }
}

#[test]
fn equal_async_messages_are_not_blamed_for_each_other() {
    require!(*SERVER);
    let scenario = |payload: u32| {
        format!(
            "stream.replicas = 3\nfaults = [{{ action = 'kill', from = '100ms', until = '20s' }}]\n[[publishers]]\n\
             client = 'jetstream-async'\ncount = 3\narrival = 'constant'\nrate_per_second = 20\nbatches = 0\n\
             messages = 20\nstop = '15s'\npayload = {payload}"
        )
    };
    let (distinct, equal) = (simulate(&scenario(128)), simulate(&scenario(0)));
    assert!(distinct["totals"]["lost"].as_u64() > Some(0));
    assert_eq!(distinct["violations"], json!([]));
    assert!(!warnings(&distinct).contains(&"not-verified"));
    assert_eq!(equal["violations"], json!([]));
    assert!(warnings(&equal).contains(&"not-verified"));
}

/// The publisher gives up after two seconds, while its leader holds messages that it could not replicate.
#[test]
fn the_rest_of_a_fault_decides_what_is_stored() {
    require!(*SERVER);
    let stored = |fault: &str| {
        let scenario = format!(
            "stream.replicas = 3\nfaults = [{{ {fault}, from = '35ms' }}]\n[[publishers]]\nflow = 5\nmessages = 100\n\
             arrival = 'constant'\nrate_per_second = 100\nack_timeout = '2s'"
        );
        simulate(&scenario)["totals"]["stored"].clone()
    };
    assert_eq!(stored("action = 'cut-routes', until = '100ms'"), 10);
    assert_eq!(stored("action = 'hold-routes', until = '14s'"), 4);
}

#[test]
fn server_options_apply() {
    require!(*SERVER);
    let result = simulate(&format!(
        "server.extra.jetstream.limits.batch.max_inflight_total = 1\n{PACED}count = 2\nstagger = '50ms'"
    ));
    assert_eq!(
        (&result["verdict"], &result["totals"]["stored"]),
        (&json!("failed"), &json!(60))
    );

    let arguments = [
        "sim",
        "--messages=1",
        "--set=server.extra.no_such_option=1",
        "--real-server",
        VERSION,
    ];
    let error = run(&Sandbox::new(), &arguments).expect(2).err;
    assert!(
        error.contains("did not start") && error.contains("no_such_option"),
        "{error}"
    );
}

#[test]
fn refuses_what_cannot_apply() {
    let scenario = "[[publishers]]\n[[faults]]\naction = 'power-loss'\nfrom = '1s'";
    let sandbox = Sandbox::with(&[("s.toml", scenario)]);
    for (arguments, reason) in [
        (
            &["sim", "s.toml", "--real-server", VERSION][..],
            "s.toml:3: faults[0].action: \"power-loss\" cannot apply",
        ),
        (
            &["hunt", "s.toml", "--real-server", VERSION],
            "\"power-loss\" cannot apply",
        ),
        (
            &["sim", "--messages=1", "--real-server", "2.12.0"],
            "no fast ingest",
        ),
        (
            &["sim", "--messages=1", "--real-server", "."],
            "not a checkout",
        ),
        (
            &["capacity", "--real-server", VERSION],
            "cannot answer a study",
        ),
        (
            &["hunt", "--repaired", "--real-server", VERSION],
            "--repaired",
        ),
    ] {
        let error = sandbox.run(arguments).expect(2).err;
        assert!(error.contains(reason), "{arguments:?}: {error}");
    }
}

#[test]
fn unsuitable_go_is_a_usage_error() {
    use std::os::unix::fs::PermissionsExt as _;

    let sandbox = Sandbox::with(&[("old/go", "#!/bin/sh\necho go1.19.8; echo /no/such/folder")]);
    std::fs::set_permissions(
        sandbox.path("old/go"),
        std::fs::Permissions::from_mode(0o755),
    )
    .unwrap();
    for (path, reason) in [("none", "needs Go"), ("old", "does not fit go1.19.8")] {
        let mut command = sandbox.command(&["sim", "--messages=1", "--real-server", VERSION]);
        let error = wait_for(
            command.env("PATH", sandbox.path(path)).spawn().unwrap(),
            BUILD_TIMEOUT,
        )
        .expect(2)
        .err;
        assert!(
            error.contains(reason) && error.contains("Go 1.26.x works"),
            "{error}"
        );
    }
}

#[test]
fn hunt_confirms_a_finding_of_the_model() {
    require!(*SERVER);
    let sandbox = Sandbox::new();
    let arguments = [
        "hunt",
        "--seeds=1..300",
        "--replicas=1",
        "--cause=rejected-window",
        "--confirm",
        "--json",
        "--out=o",
    ];
    let report = run(&sandbox, &arguments).expect(1).document();
    let finding = &report["findings"][0];
    assert_eq!(finding["confirmed"], "confirmed", "{finding}");
    let file = finding["confirmed_file"].as_str().unwrap();
    assert!(sandbox.path(file).with_extension("server-0.log").is_file());

    let replayed = run(&sandbox, &["sim", file, "--json", "--real-server", VERSION])
        .expect(0)
        .document();
    assert_eq!(causes(&replayed), ["rejected-window"]);
    assert!(!replayed["notes"].to_string().contains("was found with"));
    let modelled = sandbox.run(&["sim", file, "--json"]).document();
    assert!(
        modelled["notes"]
            .to_string()
            .contains("but ran on the model")
    );
}

/// Each applies to the messages with its own subject.
const STORAGE_BUGS: (&str, &str) = (
    "\t// Store actual msg.\n",
    "if subject == \"tidegate.repeat\" { msgId = _EMPTY_ }\n\
     if mset.lseq == 9 && (subject == \"tidegate.remove\" || subject == \"tidegate.diverge\" && !isLeader) {\n\
     defer store.RemoveMsg(5) }\n\
     if mset.lseq == 9 && subject == \"tidegate.twice\" { store.StoreMsg(subject, hdr, msg, 0) }\n",
);
const PUB_ACK_BUG: (&str, &str) = (
    "\t\tresponse = append(pubAck, strconv.FormatUint(seq, 10)...)\n\t\tif batchId != _EMPTY_ {",
    "if subject == \"tidegate.ack\" { seq += 7 }\n\
     response = append(pubAck, strconv.FormatUint(seq, 10)...)\nif batchId != _EMPTY_ {",
);

fn check_storage_bugs(checkout: &str) {
    let repeated = "headers = [{ from = 5, to = 6, name = 'Nats-Msg-Id', value = 'same' }]";
    let atomic = "client = 'atomic'\n[stream]\nallow_atomic = true";
    let cases = [
        ("remove", "flow = 5", "acks-cover-what-they-claim"),
        (
            "diverge",
            "[stream]\nreplicas = 3",
            "replicas-apply-the-same",
        ),
        ("remove", atomic, "partial-batch-stored"),
        ("repeat", repeated, "nothing-stored-twice"),
        ("twice", "client = 'publish'", "nothing-stored-twice"),
        (
            "ack",
            "client = 'jetstream-sync'",
            "pub-ack-agrees-with-the-stream",
        ),
    ];
    for (bug, keys, cause) in cases {
        let scenario = format!("[[publishers]]\nmessages = 20\nsubject = 'tidegate.{bug}'\n{keys}");
        let result = simulate_on(checkout, &scenario, &[]);
        assert!(
            causes(&result).contains(&cause),
            "{bug}: {}",
            result["unmet"]
        );
        assert_eq!(simulate(&scenario)["expected"], true, "{bug}");
    }
    // Format 1 has no judges of atomic batches, so the read-back reports the loss.
    let scenario =
        format!("format = 1\n[[publishers]]\nmessages = 20\nsubject = 'tidegate.remove'\n{atomic}");
    let result = simulate_on(checkout, &scenario, &[]);
    assert_eq!(causes(&result), ["the-stream-has-what-acks-cover"]);
}

/// Each applies to the stream with its own name.
const LEADER_BUGS: [(&str, &str); 3] = [
    (
        "func (mset *stream) stop(deleteFlag, advisory bool) error {",
        "func (mset *stream) stop(deleteFlag, advisory bool) error {\nif mset.cfg.Name == \"HANG\" { select {} }",
    ),
    (
        "\t\t// Reset any inflight fast batches. We were",
        "if mset.cfg.Name == \"DEAF\" && mset.lseq > 0 { mset.unsubscribeInternal(mset.cfg.Subjects[0]) }\n\
         if mset.cfg.Name == \"LOCK\" && mset.lseq > 0 { select {} }\n//",
    ),
    (
        "\tif b.lseq != batch.seq || cleanup {",
        "if mset.cfg.Name == \"GAP\" && batch.seq == 50 { b.lseq-- }\n\
         if mset.cfg.Name == \"QUIET\" && batch.seq > b.lseq { b.lseq = batch.seq }\nif b.lseq != batch.seq || cleanup {",
    ),
];

fn check_leader_bugs(checkout: &str) {
    let step_down = "action = 'step-down', from = '105ms'";
    let drop = "action = 'drop', frame = 'message', nth = 25";
    let restart = "action = 'restart', from = '105ms', until = '1s'";
    for (bug, fault, cause) in [
        ("DEAF", step_down, "ping-never-answered"),
        ("LOCK", step_down, "ping-never-answered"),
        ("GAP", step_down, "the-stream-has-what-acks-cover"),
        ("QUIET", drop, "the-stream-has-what-acks-cover"),
        ("HANG", restart, "server-hangs"),
    ] {
        let scenario = format!(
            "stream = {{ name = '{bug}', replicas = 3 }}\nfaults = [{{ {fault} }}]\n{PACED}"
        );
        let result = simulate_on(checkout, &scenario, &[]);
        assert_eq!(
            result["violations"][0]["cause"], cause,
            "{bug}: {}",
            result["unmet"]
        );
        assert_eq!(simulate(&scenario)["violations"], json!([]), "{bug}");
    }
}

/// One build has all the bugs, each for the pings of a batch with its own flow.
#[test]
fn planted_bugs_get_named_results() {
    require!(*SERVER);
    let bugs = "switch batch.flow {\ncase 21: panic(\"planted\")\ncase 22: for {}\n\
                case 23: println(make([]byte, int(batch.flow) << 30))\n}\nsendFlowControl := false";
    let changes = [("sendFlowControl := true", bugs), STORAGE_BUGS, PUB_ACK_BUG];
    let checkout = checkout::with_changes(VERSION, &[&changes[..], &LEADER_BUGS].concat());
    let folder = checkout.path().to_str().unwrap();
    check_storage_bugs(folder);
    check_leader_bugs(folder);
    let scenario = |flow: u16| {
        format!(
            "faults = [{{ action = 'drop', frame = 'flow-ack', nth = 2 }}]\n[[publishers]]\nmessages = 99\noutstanding_acks = 1\nflow = {flow}"
        )
    };
    let files = [21, 22, 23, 24].map(|flow| (format!("{flow}.toml"), scenario(flow)));
    let sandbox = Sandbox::with(
        &files
            .each_ref()
            .map(|(name, text)| (name.as_str(), text.as_str())),
    );
    let arguments = [
        "sim",
        "21.toml",
        "22.toml",
        "23.toml",
        "24.toml",
        "--json",
        "--real-server",
        folder,
    ];
    let runs = run(&sandbox, &arguments).expect(1).document()["runs"].take();
    let first_causes: Vec<_> = runs
        .as_array()
        .unwrap()
        .iter()
        .map(|run| causes(run)[0])
        .collect();
    assert_eq!(
        first_causes,
        [
            "server-crashed",
            "server-spins",
            "server-out-of-memory",
            "ping-never-answered"
        ]
    );
    assert!(
        runs[0]["violations"][0]["message"]
            .as_str()
            .unwrap()
            .ends_with("panic: planted")
    );
    assert_eq!(simulate(&scenario(24))["verdict"], "pass");

    let arguments = [
        "hunt",
        "24.toml",
        "--seeds=1..4",
        "--replicas=1",
        "--cause=ping-never-answered",
        "--json",
        "--real-server",
        folder,
    ];
    let finding = run(&sandbox, &arguments).expect(1).document()["findings"][0].take();
    assert_eq!(
        (&finding["faults"], &finding["real_server"]),
        (&json!(1), &json!(folder)),
        "{finding}"
    );
    assert!(
        finding["notes"][0]
            .as_str()
            .unwrap()
            .starts_with("Real server:"),
        "{finding}"
    );
    // The release lacks the bug, and the result says that it is another binary.
    let file = finding["file"].as_str().unwrap();
    let replayed = run(&sandbox, &["sim", file, "--json", "--real-server", VERSION])
        .expect(1)
        .document();
    assert!(
        replayed["notes"]
            .to_string()
            .contains("was found with nats-server 2.15.1")
    );
}

#[test]
fn unmodified_go_program_runs_on_model_and_real_server() {
    require!(*SERVER);
    let program = format!("go -C '{}' run ./unmodified", project("examples/go"));
    let scenario = format!(
        "toml:stream.replicas = 3\nfaults = [{{ action = 'step-down', after = 'message', nth = 30 }}]\n{PACED}"
    );
    let arguments = [
        "sim",
        &scenario,
        "--go-overlay",
        PATIENT,
        "--exec",
        &program,
        "--check-determinism",
    ];
    let out = run(&Sandbox::new(), &arguments).expect(0).out;
    assert!(out.contains("equal in three runs"), "{out}");

    let verifying = format!("{program} verify");
    let arguments = [
        "sim",
        "--replicas=3",
        "--messages=25",
        "--go-overlay",
        PATIENT,
        "--exec",
        &verifying,
    ];
    let error = run(&Sandbox::new(), &arguments).expect(2).err;
    assert!(error.contains("consumer"), "{error}");
    let done = run(
        &Sandbox::new(),
        &[&arguments[..], &["--real-server", VERSION]].concat(),
    )
    .expect(0);
    assert!(
        done.err.contains("consumed 75 and recorded revision 1"),
        "{}",
        done.err
    );
}
