//! Time and peak memory for a server log of 1 GB: real captures, repeated with new batch IDs and connections.

use std::error::Error;
use std::fs::File;
use std::io::{BufWriter, Seek as _, Write as _};
use std::process::Command;
use std::time::Instant;

use tidegate_diagnose::{Capture, Hints, diagnose};

const BYTES: usize = 1_000_000_000;
/// Long batches, and very short ones that all stall, which need the most memory and time.
const CAPTURES: [&str; 2] = ["healthy-cli", "go-lost-first-ack"];

fn peak_memory() -> Option<String> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))?;
    Some(peak.trim().to_owned())
}

fn log(capture: &str) -> Result<File, Box<dyn Error>> {
    let path = format!(
        "{}/tests/captures/{capture}.log.gz",
        env!("CARGO_MANIFEST_DIR")
    );
    let text = String::from_utf8(Command::new("gzip").args(["-dc", &path]).output()?.stdout)?;
    let traffic: String = text
        .split_inclusive('\n')
        .filter(|line| line.contains(":go"))
        .collect();
    assert!(!traffic.is_empty(), "{path} cannot be read");
    let mut file = BufWriter::new(tempfile::tempfile()?);
    let (mut written, mut copy) = (0, 0);
    while written < BYTES {
        copy += 1;
        let text = traffic
            .replace("_INBOX.", &format!("_INBOX.{copy}"))
            .replace("cid:", &format!("cid:{copy}"));
        file.write_all(text.as_bytes())?;
        written += text.len();
    }
    let mut file = file.into_inner()?;
    file.rewind()?;
    Ok(file)
}

fn main() -> Result<(), Box<dyn Error>> {
    for capture in CAPTURES {
        let file = log(capture)?;
        #[expect(clippy::disallowed_methods, reason = "wall time is what is measured")]
        let started = Instant::now();
        let diagnosis = diagnose(vec![Capture::new(capture, file)?], Hints::default())?;
        println!(
            "{capture}: {:.1} s, peak memory {}, batches {}",
            started.elapsed().as_secs_f64(),
            peak_memory().as_deref().unwrap_or("unknown"),
            serde_json::json!(diagnosis)["totals"]
        );
    }
    Ok(())
}
