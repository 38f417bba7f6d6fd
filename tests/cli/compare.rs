//! `tidegate compare`.

use serde_json::Value;

use crate::common::sandbox::Sandbox;

#[test]
fn exit_code_signals_regression() {
    let text = "about = \"Open loop\"\nformat = 1\n[[publishers]]\nmessages = 20_000\n\
                arrival = \"poisson\"\nrate_per_second = 20_000.0\nflow = 50\n";
    let sandbox = Sandbox::with(&[("open.toml", text), ("empty/none", "")]);
    for (seed, flow) in [("1", "50"), ("2", "50"), ("1", "200"), ("2", "200")] {
        let flow = format!("publishers.0.flow={flow}");
        let out = format!("{flow}/{seed}");
        let run = ["sim", "open.toml", "--seed", seed, "--set", &flow, "--json"];
        let result = sandbox.run(&run).expect(0).out;
        std::fs::create_dir_all(sandbox.path(&out)).unwrap();
        std::fs::write(sandbox.path(&out).join("result.json"), result).unwrap();
    }
    let (few, many) = ("publishers.0.flow=50", "publishers.0.flow=200");
    let worse = sandbox
        .run(&["compare", few, many, "--out", "seen"])
        .expect(1);
    assert!(
        worse
            .out
            .starts_with("WORSE  publishers.0.flow=200 (2 sim runs)"),
        "{}",
        worse.out
    );
    assert!(
        worse
            .err
            .contains("worse than the baseline: publishers.0.flow=200")
    );
    for file in [
        "comparison.html",
        "comparison.json",
        "compare-latency.svg",
        "compare-latency.png",
    ] {
        assert!(sandbox.path("seen").join(file).is_file(), "{file}");
    }
    let back = sandbox
        .run(&["compare", many, few, "--judge", "ack-p50,ack-p99", "--json"])
        .expect(0);
    let document: Value = serde_json::from_str(&back.out).unwrap();
    assert_eq!(document["candidates"][0]["finding"], "better");
    assert_eq!(document["candidates"][0]["side"]["runs"], 2);
    // With one run per side and no tolerance, the result is inconclusive.
    let one = "publishers.0.flow=50/1/result.json";
    let other = "publishers.0.flow=50/2";
    let close = ["compare", one, other, "--tolerance", "0%"];
    sandbox.run(&close).expect(0);
    let strict = sandbox.run(&[&close[..], &["--strict"]].concat()).expect(1);
    assert!(
        strict.err.contains("cannot rule out a regression"),
        "{}",
        strict.err
    );
    for (arguments, part) in [
        (&["compare", one, "empty"][..], "empty/result.json"),
        (&["compare", one, one, "--judge", "speed"], "throughput"),
        (
            &["compare", one, one, "--tolerance", "200%"],
            "less than 100%",
        ),
        (&["compare", one], "CANDIDATE"),
        (&["compare", one, one, one, one, one, one, one], "CANDIDATE"),
    ] {
        let refused = sandbox.run(arguments).expect(2);
        assert!(refused.err.contains(part), "{}", refused.err);
    }
}

fn run(sandbox: &Sandbox, line: &str, code: i32) -> String {
    let done = sandbox
        .run(&line.split(' ').collect::<Vec<_>>())
        .expect(code);
    done.out + &done.err
}

#[test]
fn single_candidate_regression_fails() {
    let sandbox = Sandbox::new();
    let load = "sim --publishers 4 --rate 20k --duration 300ms --rtt 2ms --json --out";
    run(&sandbox, &format!("{load} five --flow 10 --seeds 1..5"), 0);
    run(&sandbox, &format!("{load} two --flow 10 --seeds 1..2"), 0);
    run(&sandbox, &format!("{load} slow --flow 100 --seeds 1..1"), 0);
    for baseline in ["five", "two"] {
        let out = run(
            &sandbox,
            &format!("compare {baseline} slow --markdown m.md --junit j.xml"),
            1,
        );
        let row = out
            .lines()
            .find(|line| line.starts_with("* response time p99"));
        assert!(row.unwrap().ends_with("worse"), "{out}");
    }
    let read = |name| std::fs::read_to_string(sandbox.path(name)).unwrap();
    assert!(read("m.md").starts_with("❌ **WORSE** · slow (1 sim run)"));
    let junit = read("j.xml");
    let (_, case) = junit.split_once("<testcase name=\"slow\"").unwrap();
    let (case, _) = case.split_once("</testcase>").unwrap();
    assert!(case.contains("<failure message=\"WORSE"), "{junit}");
    run(&sandbox, "compare five two --junit j.xml", 0);
    assert!(read("j.xml").contains("tests=\"1\"") && !read("j.xml").contains("<failure"));
}

#[test]
fn compares_with_released_studies() {
    let sandbox = Sandbox::with(&[
        (
            "old/capacity.json",
            include_str!("../released/8512c1e/capacity.json"),
        ),
        ("sweep.json", include_str!("../released/8512c1e/sweep.json")),
        (
            "cluster.json",
            include_str!("../released/c8044f4/capacity.json"),
        ),
    ]);
    for same in [
        "old old/capacity.json",
        "sweep.json sweep.json",
        "cluster.json cluster.json",
    ] {
        assert!(run(&sandbox, &format!("compare {same} --strict"), 0).starts_with("SAME"));
    }
    run(
        &sandbox,
        "capacity --publishers 2 --flow 5 --rtt 20ms --slo p99<60ms --out small",
        0,
    );
    let out = run(&sandbox, "compare old small --out page", 1);
    assert!(
        out.starts_with("WORSE  small") && out.contains("* capacity"),
        "{out}"
    );
    assert!(sandbox.path("page/comparison.html").is_file());

    run(
        &sandbox,
        "sweep --messages 200 --vary flow=5,50 --repeats 1 --rtt 2ms --out far",
        0,
    );
    let json: Value =
        serde_json::from_str(&run(&sandbox, "compare far sweep.json --json", 0)).unwrap();
    let row = &json["candidates"][0]["rows"][0];
    assert_eq!(
        row["metric"],
        serde_json::json!({ "name": "throughput", "point": { "flow": 5 } })
    );
    assert_eq!(row["finding"], "better");
    run(&sandbox, "compare sweep.json far", 1);

    run(&sandbox, "sim --messages 10 --seeds 1..2 --out runs", 0);
    for (arguments, message) in [
        ("old far", "cannot be compared with a `sweep`"),
        ("old runs", "name results of one kind"),
        ("old old --confidence 90%", "--confidence does not apply"),
        ("old old --judge ack-p99", "--judge does not apply"),
        ("far far --judge response-p99", "do not have this metric"),
    ] {
        let out = run(&sandbox, &format!("compare {arguments}"), 2);
        assert!(out.contains(message), "{out}");
    }
}
