//! Unwritable folders, full disks, closed pipes and terminals.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::common::sandbox::{Sandbox, project, wait};
use crate::common::servers::closed_port;
use crate::fixtures::{ENDLESS, SMALL};

#[test]
fn unwritable_folder_fails_before_run() {
    let (_reserved, closed) = closed_port();
    let url = format!("nats://{closed}");
    let sandbox = Sandbox::with(&[("endless.toml", ENDLESS), ("file", "")]);
    for out in ["file", "file/below", "endless.toml/x"] {
        for seeds in ["1..1", "1..2"] {
            // The run is endless, so the error must come before it.
            let done = sandbox.run(&["sim", "endless.toml", "--out", out, "--seeds", seeds]);
            let err = done.expect(3).err;
            assert!(err.contains(out) && err.contains("--out DIR"), "{err}");
            assert_eq!(err.lines().count(), 1, "{err}");
        }
    }
    for trace in ["file/t", "absent/t"] {
        let done = sandbox.run(&["sim", "endless.toml", "--trace", trace]);
        let err = done.expect(3).err;
        let start = format!("tidegate: {trace}: cannot be written: there is no folder ");
        assert!(err.starts_with(&start), "{err}");
    }
    assert!(!sandbox.path("absent").exists());
    assert!(
        !sandbox.path("results").exists()
            || sandbox.path("results").read_dir().unwrap().count() == 0
    );
    let done = sandbox.run(&[
        "conform",
        &project("tests/vectors/r1-2.15.1.json"),
        "--against",
        &url,
        "--record",
        "file/r",
    ]);
    assert!(done.expect(3).err.contains("file/r: cannot be written: "));
}

#[cfg(target_os = "linux")]
#[test]
fn full_disk_is_reported_and_salvaged() {
    let sandbox = Sandbox::with(&[("small.toml", SMALL)]);
    let arguments = ["sim", "small.toml", "--trace", "/dev/full", "--json"];
    let done = sandbox.run(&arguments).expect(3);
    assert_eq!(done.document()["verdict"], "pass");
    assert!(
        done.err
            .contains("/dev/full: cannot be written: No space left")
    );
    let full = || {
        std::fs::OpenOptions::new()
            .write(true)
            .open("/dev/full")
            .unwrap()
    };
    let result = "small.json";
    let small = sandbox.run(&["sim", "small.toml", "--json"]).expect(0).out;
    std::fs::write(sandbox.path(result), small).unwrap();
    for arguments in [
        &["sim", "small.toml", "--seeds", "1..2"][..],
        &["sim", "small.toml", "--json"],
        &["sim", "small.toml", "--seeds", "1..2", "--json"],
        &["sim", "small.toml", "--check-determinism"],
        &["trace", "small.toml", "--seed", "1"],
        &["report", result, "--charts", "none"],
        &["completions", "bash"],
    ] {
        let mut command = sandbox.command(arguments);
        let done = wait(command.stdout(full()).spawn().unwrap()).expect(3);
        assert!(
            done.err.contains("stdout cannot be written: No space left"),
            "{arguments:?}"
        );
        // A full stderr changes nothing.
        let mut command = sandbox.command(arguments);
        wait(command.stderr(full()).spawn().unwrap()).expect(0);
    }
    let arguments = ["sim", "small.toml", "--seeds", "1..2", "--out", "told"];
    let mut command = sandbox.command(&arguments);
    wait(command.stdout(full()).spawn().unwrap()).expect(3);
    let set = sandbox.json("told/result.json");
    assert_eq!(set["summary"]["runs"], 2, "the file stands all the same");
    use std::os::unix::fs::FileTypeExt as _;
    let device = Path::new("/dev/full").metadata().unwrap();
    assert!(
        device.file_type().is_char_device(),
        "a device is not replaced"
    );
}

#[test]
fn broken_pipe_is_not_an_error() {
    let sandbox = Sandbox::with(&[("small.toml", SMALL)]);
    let vectors = project("tests/vectors/r3-2.15.1.json");
    let result = "small.json";
    let small = sandbox.run(&["sim", "small.toml", "--json"]).expect(0).out;
    std::fs::write(sandbox.path(result), small).unwrap();
    let wrong = ["sim", "small.toml", "--json", "--set", "expect.stored=11"];
    for (arguments, code) in [
        (&["sim", "small.toml"][..], 0),
        (&wrong, 1),
        (&["sim", "small.toml", "--json"], 0),
        (&["sim", "small.toml", "--json", "--seeds", "1..3"], 0),
        (&["sim", "small.toml", "--check-determinism"], 0),
        (&["trace", "small.toml", "--seed", "1"], 0),
        (&["report", result, "--charts", "none"], 0),
        (&["conform", &vectors], 0),
        (&["completions", "zsh"], 0),
        (&["sim", "--help"], 0),
        (&["--version"], 0),
        (&["sim", "absent.toml"], 2),
    ] {
        // Both pipes are closed before the command can write: nothing may panic.
        let mut child = sandbox.command(arguments).spawn().unwrap();
        drop((child.stdout.take(), child.stderr.take()));
        assert_eq!(wait(child).code, Some(code), "{arguments:?}");
        let mut child = sandbox.command(arguments).spawn().unwrap();
        drop(child.stdout.take());
        wait(child).expect(code);
    }
}

#[cfg(unix)]
#[test]
fn terminal_gets_colour_unless_disabled() {
    // `script` provides a pseudo-terminal.
    let sandbox = Sandbox::with(&[("small.toml", SMALL)]);
    let run = |name: &str, value: &str| {
        let inner = format!("{} sim small.toml", env!("CARGO_BIN_EXE_tidegate"));
        let mut command = Command::new("script");
        command
            .args(["-qec", &inner, "/dev/null"])
            .current_dir(sandbox.folder.path())
            .env_remove("NO_COLOR")
            .env("TERM", "xterm")
            .env(name, value)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        Some(wait(command.spawn().ok()?))
    };
    let Some(plain) = run("OTHER", "1") else {
        eprintln!("skipped: no program `script`");
        return;
    };
    assert!(plain.out.contains("\x1b[1;32mPASS"), "{}", plain.out);
    assert!(run("NO_COLOR", "").unwrap().out.contains("\x1b[1;32mPASS"));
    assert!(!run("NO_COLOR", "1").unwrap().out.contains("\x1b[1;32m"));
    assert!(!run("TERM", "dumb").unwrap().out.contains('\x1b'));
}

#[test]
fn markdown_is_appended_to_the_step_summary_only() {
    let sandbox = Sandbox::with(&[("summary", "## Load tests"), ("other.md", "## Load tests")]);
    for file in ["summary", "./summary", "other.md"] {
        let mut command = sandbox.command(&["sim", "--messages", "5", "--markdown", file]);
        command.env("GITHUB_STEP_SUMMARY", sandbox.path("summary"));
        crate::sandbox::wait(command.spawn().unwrap()).expect(0);
    }
    let read = |name| std::fs::read_to_string(sandbox.path(name)).unwrap();
    assert!(read("summary").starts_with("## Load tests\n\n"));
    assert_eq!(read("summary").matches("PASS").count(), 2);
    assert!(!read("other.md").contains("Load tests"));
}

#[test]
fn output_files_are_written_through_links() {
    let sandbox = Sandbox::with(&[("target", ""), ("log", "before\n")]);
    std::os::unix::fs::symlink("target", sandbox.path("link")).unwrap();
    let mut command = sandbox.command(&[
        "sim",
        "--messages",
        "5",
        "--junit",
        "link",
        "--markdown",
        "/dev/fd/2",
    ]);
    command.stderr(
        std::fs::File::options()
            .append(true)
            .open(sandbox.path("log"))
            .unwrap(),
    );
    crate::sandbox::wait(command.spawn().unwrap()).expect(0);
    let read = |name| std::fs::read_to_string(sandbox.path(name)).unwrap();
    assert!(sandbox.path("link").is_symlink());
    assert!(read("target").contains("<testsuite"));
    assert!(read("log").starts_with("before\n") && read("log").contains("PASS"));
}
