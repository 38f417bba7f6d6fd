//! The memory that `plan` states, against peak resident sizes of nats-server 2.15.1. `benches/resources.rs` measures more.

use crate::sandbox::Sandbox;

const FIXED: &str = "--nodes 1 --cores 8 --streams 1 --duration 300ms --quick --repeats 1 --json";

/// The planned memory as a multiple of a measured peak.
fn planned_ratio(load: &str, peak_mib: f64) -> f64 {
    let words = format!("plan {load} {FIXED}");
    let words: Vec<&str> = words.split(' ').collect();
    let plan = Sandbox::with(&[]).run(&words).expect(0).document();
    let bytes = &plan["recommended"]["data"]["server_memory_bytes"];
    bytes.as_f64().unwrap() / (peak_mib * f64::from(1 << 20))
}

/// Asserts that the plan covers a measured peak, and is at most 1.6 times as high.
#[track_caller]
fn assert_covers(load: &str, peak_mib: f64) {
    let ratio = planned_ratio(load, peak_mib);
    assert!((1.0..=1.6).contains(&ratio), "{load}: {ratio}");
}

#[test]
fn consumers_keep_blocks_in_memory() {
    let load = "--rate 400 --size 60KiB --flow 16";
    assert_covers(load, 44.0);
    assert_covers(&format!("{load} --consumers 1 --max-age 1h"), 565.0);
    assert_covers(
        &format!("{load} --consumers 1 --set stream.max_bytes=100MiB"),
        286.0,
    );
}

#[test]
fn recent_blocks_keep_an_index_of_their_subjects() {
    let load = "--rate 30k --publishers 2 --size 16 --max-age 1h --set publishers.0.subjects=50000";
    assert_covers(load, 465.0);
}

#[test]
fn bursts_fill_the_buffers_of_consumers() {
    let load = "--rate 10 --publishers 1 --size 300KiB --max-age 1m --set arrival=constant --set burst=100 --consumers 30";
    assert_covers(load, 1_116.0);
}

#[test]
fn stream_that_fills_its_disk_reads_its_oldest_block() {
    assert_covers(
        "--rate 1k --publishers 4 --size 8KiB --disk-size 200MB",
        70.0,
    );
}

/// The estimate is an upper bound here, and the manual says by how much.
#[test]
fn replaced_messages_keep_their_blocks_in_memory() {
    for (load, limit, subjects, choice, peak_mib) in [
        (
            "2k --publishers 2 --size 8KiB",
            1,
            20_000,
            "random",
            2_806.0,
        ),
        ("3k --publishers 3 --size 500", 2, 10_000, "random", 347.0),
        ("1k --publishers 2 --size 4KiB", 3, 2_000, "zipf", 1_225.0),
        ("400 --publishers 4 --size 20KiB", 5, 500, "random", 1_119.0),
        ("500 --publishers 1 --size 2KiB", 1, 300, "random", 50.0),
    ] {
        let load = format!(
            "--rate {load} --set stream.max_messages_per_subject={limit} \
             --set publishers.0.subjects={subjects} --set subject_choice={choice}"
        );
        let ratio = planned_ratio(&load, peak_mib);
        assert!((1.0..=3.3).contains(&ratio), "{load}: {ratio}");
    }
}

#[test]
fn full_memory_stream_doubles_the_heap() {
    let load = "--rate 4k --publishers 4 --set stream.storage=memory";
    assert_covers(
        &format!("{load} --size 16KiB --set stream.max_bytes=470MiB"),
        1_015.0,
    );
    assert_covers(
        &format!("{load} --size 1KiB --set stream.max_bytes=400MiB"),
        1_092.0,
    );
}

#[test]
fn full_memory_stream_rules_out_a_small_node() {
    let words = format!(
        "plan --rate 4k --size 16KiB --set stream.storage=memory --set stream.max_bytes=470MiB \
         --set cluster.memory=1GiB {FIXED}"
    );
    let words: Vec<&str> = words.split(' ').collect();
    let plan = Sandbox::with(&[]).run(&words).expect(1).document();
    assert!(plan["rejected"].to_string().contains("memory"), "{plan}");
}

#[test]
fn message_ids_fill_the_duplicate_window() {
    let ids = "--set message_ids=true --set stream.duplicate_window=20s";
    assert_covers(
        &format!("--rate 15k --publishers 4 --size 100 {ids}"),
        179.0,
    );
}
