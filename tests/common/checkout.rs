//! A copy of nats-server's source with changes in its batch code.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

const FILES: [&str; 2] = ["server/jetstream_batching.go", "server/stream.go"];

/// A checkout of a release in which the second text of each pair replaces the first, which must occur exactly once.
pub(crate) fn with_changes(version: &str, changes: &[(&str, &str)]) -> TempDir {
    let checkout = tempfile::tempdir().expect("a temporary folder");
    let module = format!("github.com/nats-io/nats-server/v2@v{version}");
    let mut go = Command::new("go");
    let download = go
        .args(["mod", "download", "-json", &module])
        .current_dir(&checkout)
        .output();
    let download: serde_json::Value =
        serde_json::from_slice(&download.expect("go runs").stdout).expect("go prints JSON");
    let source = format!(
        "{}/.",
        download["Dir"].as_str().expect("the module was downloaded")
    );
    let copied = Command::new("cp")
        .args(["-r", "--no-preserve=mode", &source])
        .arg(checkout.path())
        .status();
    assert!(copied.expect("cp runs").success());
    for (old, new) in changes {
        let mut places = 0;
        for file in FILES.map(|file| checkout.path().join(file)) {
            let text = fs::read_to_string(&file).expect("the release has this file");
            places += text.matches(old).count();
            fs::write(file, text.replace(old, new)).expect("the copy is writable");
        }
        assert_eq!(places, 1, "{old}");
    }
    checkout
}
