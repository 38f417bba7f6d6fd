//! `tidegate compare`.

use serde_json::Value;

use crate::common::sandbox::Sandbox;

#[test]
fn compare_says_by_its_exit_code_whether_something_got_worse() {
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
