//! Inspects processes through `/proc`, and runs a test in a separate process.

use std::process::{Child, Command, Stdio};

use rustix::process::Pid;

use super::sandbox::wait;

const CHILD: &str = "TIDEGATE_TEST_CHILD";

/// Processor time that a child has used, in hundredths of a second.
pub(crate) fn ticks(child: &Child) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id())).unwrap();
    // The parenthesised program name may contain anything.
    let (_, rest) = stat.rsplit_once(')').unwrap();
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let spent = fields[11..13].iter().map(|ticks| ticks.parse::<u64>());
    spent.sum::<Result<u64, _>>().unwrap()
}

pub(crate) fn processes() -> impl Iterator<Item = Pid> {
    let entries = std::fs::read_dir("/proc").unwrap();
    entries.filter_map(|entry| {
        let name = entry.ok()?.file_name();
        Pid::from_raw(name.to_str()?.parse().ok()?)
    })
}

/// The command line of a process; empty when it has ended.
pub(crate) fn arguments(pid: Pid) -> String {
    let line = std::fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero()));
    String::from_utf8_lossy(&line.unwrap_or_default()).replace('\0', " ")
}

/// Whether any process has `text` in its command line.
pub(crate) fn any_process_mentions(text: &str) -> bool {
    processes().any(|pid| arguments(pid).contains(text))
}

/// Whether this process was started by [`spawn_current_test`].
pub(crate) fn is_child() -> bool {
    std::env::var_os(CHILD).is_some()
}

/// Starts the calling test again in a child process.
pub(crate) fn spawn_current_test() -> Child {
    // The harness names each thread after its test.
    let thread = std::thread::current();
    Command::new(std::env::current_exe().unwrap())
        .args(["--exact", thread.name().unwrap(), "--nocapture"])
        .env(CHILD, "1")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Runs the calling test in a child process and returns its stdout. Fails unless exactly one test passed.
pub(crate) fn rerun_current_test() -> String {
    let stdout = wait(spawn_current_test()).expect(0).out;
    assert!(stdout.contains(" 1 passed;"), "{stdout}");
    stdout
}

/// Writes a shell script. Another process does so, because a file cannot be executed while a forked child
/// of this process has it open for writing.
pub(crate) fn write_script(path: &std::path::Path, body: &str) {
    let mut writer = Command::new("sh");
    writer.args([
        "-c",
        r#"printf '#!/bin/sh\n%s\n' "$1" >"$0" && chmod +x "$0""#,
    ]);
    assert!(writer.arg(path).arg(body).status().unwrap().success());
}
