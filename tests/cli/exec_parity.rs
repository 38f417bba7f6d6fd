//! The shims' timers and sockets behave like the real ones: each program prints the same in simulated and in real time.

use std::process::Command;
use std::time::Duration;

use crate::common::servers::local_server;
use crate::exec::{PATIENT, installed, require};
use crate::sandbox::{Sandbox, project};
use crate::served::{is_installed, run};

/// Only a program that hangs takes this long.
const HANG_TIMEOUT: Duration = Duration::from_secs(120);

/// Builds a Go program of the shim's module, or returns `None` without Go.
fn go_program(name: &str) -> Option<String> {
    is_installed("go", "version").then_some(())?;
    let binary = format!("{}/go-{name}", env!("CARGO_TARGET_TMPDIR"));
    let mut build = Command::new("go");
    build.args([
        "build",
        "-buildvcs=false",
        "-o",
        &binary,
        &format!("./internal/{name}"),
    ]);
    let built = build.current_dir(project("shims/go")).output().unwrap();
    assert!(built.status.success(), "{built:?}");
    Some(format!("'{binary}'"))
}

fn observations(output: &str) -> Vec<&str> {
    let lines = output.lines();
    lines.filter(|line| line.starts_with("SEEN ")).collect()
}

fn assert_parity(command: &str) {
    let server = local_server();
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("exec {command}")]);
    let real = run(shell.env("NATS_URL", &server.urls()[0]), HANG_TIMEOUT).expect(0);
    assert_eq!(observations(&real.err).last(), Some(&"SEEN end true"));

    let simulated = Sandbox::new().run(&["sim", "--messages=1", PATIENT, "--exec", command]);
    let err = simulated.expect(2).err;
    assert_eq!(observations(&err), observations(&real.err), "{err}");
    // This is the error for a program that exited with 0.
    assert!(err.contains("published no fast batch"), "{err}");
}

#[test]
fn node_shim_matches_real_time() {
    require!(installed("node"));
    assert_parity(&format!("node '{}'", project("tests/clients/parity.mjs")));
}

#[test]
fn python_shim_matches_real_time() {
    require!(installed("python3"));
    assert_parity(&format!("python3 '{}'", project("tests/clients/parity.py")));
}

#[test]
fn go_shim_matches_real_time() {
    assert_parity(&require!(go_program("parity")));
}

#[test]
fn go_verdict_is_right_or_refused() {
    let program = require!(go_program("verdicts"));
    for (case, code, text) in [
        ("clock", 0, ""),
        ("direct-get", 0, ""),
        ("signal", 0, ""),
        ("deadline-over-before-run", 0, ""),
        ("check-after-run-passes", 0, ""),
        ("check-after-run-fails", 1, "DATA LOSS"),
        (
            "deadline-before-run",
            2,
            "timer or deadline before tidegate.Run",
        ),
        ("connection-after-run", 2, "outside tidegate.Run"),
        ("channel-after-run", 2, "outside tidegate.Run"),
        ("second-run", 2, "tidegate.Run twice"),
        ("mutex", 2, "waits for a mutex"),
    ] {
        let command = format!("{program} {case}");
        let done = Sandbox::new().run(&["sim", "--messages=10", PATIENT, "--exec", &command]);
        let done = done.expect(code);
        let output = done.out + &done.err;
        assert!(output.contains(text), "{case}: {output}");
        assert_eq!(
            output.contains("--go-overlay"),
            code == 2,
            "{case}: {output}"
        );
    }
}
