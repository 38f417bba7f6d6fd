//! Whether a hunt finds and shrinks stalls that were planted in a copy of nats-server.

#[path = "../../tests/common/checkout.rs"]
mod checkout;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Instant;

use crate::{VERSION, tidegate};

/// Changes to `server/jetstream_batching.go` or `server/stream.go`, each of which stalls publishers.
const PLANTED: [(&str, &str, &str); 3] = [
    (
        "a ping does not resend the flow ack",
        "sendFlowControl := true",
        "sendFlowControl := false",
    ),
    (
        "a new leader ignores the rest of a batch",
        "\tb.commit = false\n\tb.pending = 0",
        "\tb.commit = true\n\tb.pending = 0",
    ),
    (
        "an end of batch that must wait is forgotten",
        "\t// Otherwise, we need to wait and the PubAck",
        "\tb.commit = b.pending == 0\n\t// Otherwise, we need to wait and the PubAck",
    ),
];

/// The identifiers of the stalls and violations in a range of seeds, without shrinking them.
fn causes_found(server: &str, seeds: &str) -> BTreeSet<String> {
    let (report, _) = tidegate(&["hunt", "--real-server", server, seeds, "--cause=panic"]);
    let found = report["filtered"].as_array().into_iter().flatten();
    found
        .filter_map(|cause| Some(cause["id"].as_str()?.to_owned()))
        .collect()
}

pub(crate) fn planted(seeds: &RangeInclusive<u64>) {
    let seeds = format!("--seeds={}..{}", seeds.start(), seeds.end());
    let known = causes_found(VERSION, &seeds);
    println!("the unmodified server shows {known:?}");
    for (bug, old, new) in PLANTED {
        let checkout = checkout::with_changes(VERSION, &[(old, new)]);
        let folder = checkout.path().display().to_string();
        #[expect(clippy::disallowed_methods, reason = "wall time is what is measured")]
        let started = Instant::now();
        let found: Vec<String> = causes_found(&folder, &seeds)
            .difference(&known)
            .cloned()
            .collect();
        let seconds = started.elapsed().as_secs_f64();
        println!("{bug}: {found:?} after {seconds:.0} s, with the build");
        if !found.is_empty() {
            let (report, seconds) = tidegate(&[
                "hunt",
                "--real-server",
                &folder,
                &seeds,
                "--cause",
                &found.join(","),
            ]);
            for finding in report["findings"].as_array().into_iter().flatten() {
                println!("  {} shrunk to {} faults", finding["id"], finding["faults"]);
            }
            println!("  searching again and shrinking took {seconds:.0} s");
        }
    }
}
