//! Runs the `tidegate` binary of this build, or the one that `TIDEGATE` names.

use std::process::Command;

use serde_json::Value;

/// The JSON that the command with these arguments prints, whatever its verdict.
pub(crate) fn tidegate(line: &str) -> Value {
    let binary =
        std::env::var("TIDEGATE").unwrap_or_else(|_| env!("CARGO_BIN_EXE_tidegate").to_owned());
    let output = Command::new(binary)
        .args(line.split_whitespace())
        .arg("--json")
        .output()
        .expect("tidegate starts");
    serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|_| panic!("{line}: {}", String::from_utf8_lossy(&output.stderr)))
}
