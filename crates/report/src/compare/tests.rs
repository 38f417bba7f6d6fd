//! Comparisons of synthetic runs with known differences.

use rand::RngExt as _;

use super::*;
use crate::World;
use crate::synthetic::{self, Shape};

/// A run whose slices are independent of one another.
fn run(latency_us: f64, rate: f64) -> RunResult {
    let mut run = oscillating(latency_us, rate);
    let series = &mut run.series;
    let latency = &mut series.ack_latency_ns;
    shuffle(&mut series.acknowledged);
    shuffle(&mut latency.hdr_histogram_v2);
    shuffle(&mut latency.p50);
    shuffle(&mut latency.p99);
    run
}

/// A synthetic run, whose latency oscillates a few times.
fn oscillating(latency_us: f64, rate: f64) -> RunResult {
    RunResult::new(synthetic::record(&Shape {
        publishers: 4,
        seconds: 10.0,
        rate,
        latency_us,
        has_faults: false,
    }))
}

/// Applies the same permutation to all columns of one length.
fn shuffle<T: Clone>(column: &mut [T]) {
    let old = column.to_vec();
    let mut order: Vec<usize> = (0..old.len()).collect();
    order.sort_by_key(|index| xxhash_rust::xxh3::xxh3_64(&index.to_le_bytes()));
    for (place, index) in order.into_iter().enumerate() {
        column[place] = old[index].clone();
    }
}

fn side(name: &str, runs: Vec<RunResult>) -> Side {
    Side {
        name: name.to_owned(),
        runs,
    }
}

fn of(baseline: Vec<RunResult>, candidate: Vec<RunResult>) -> Candidate {
    let candidates = [side("new", candidate)];
    let comparison = compare(&side("old", baseline), &candidates, &Rules::default());
    comparison.candidates.into_iter().next().unwrap()
}

fn row(candidate: &Candidate, metric: Metric) -> &Row {
    let mut rows = candidate.rows.iter();
    rows.find(|row| row.metric == metric).unwrap()
}

/// Runs that differ from `one` in their rate, by these factors.
fn at_rates(one: &RunResult, factors: &[f64]) -> Vec<RunResult> {
    let runs = factors.iter().map(|factor| {
        let mut run = one.clone();
        run.throughput.messages_per_second *= factor;
        run
    });
    runs.collect()
}

#[test]
fn identical_runs_are_unchanged() {
    let one = run(250.0, 2_000.0);
    let rules = Rules {
        tolerance: 0.15,
        ..Rules::default()
    };
    let itself = [side("new", vec![one.clone()])];
    let found = compare(&side("old", vec![one]), &itself, &rules)
        .candidates
        .remove(0);
    assert_eq!(found.finding, Finding::Same, "{:?}", found.rows);
    for row in &found.rows {
        assert_eq!(row.change, 0.0);
        if row.judged {
            assert_eq!(row.basis, Basis::Slices);
            let [low, high] = row.interval.unwrap();
            assert!(low <= 0.0 && (0.0..0.15).contains(&high), "{row:?}");
        }
    }
    let p50 = row(&found, Metric::AckP50);
    assert_eq!(p50.chance_faster, Some(0.5));
    assert!(found.notes.iter().any(|note| note.contains("one run")));
}

#[test]
fn slower_acks_are_worse_and_faster_ones_are_better() {
    let (fast, slow) = (run(20_000.0, 10_000.0), run(30_000.0, 10_000.0));
    let found = of(vec![fast.clone()], vec![slow.clone()]);
    assert_eq!(found.finding, Finding::Worse, "{:#?}", found.rows);
    let p50 = row(&found, Metric::AckP50);
    let [low, high] = p50.interval.unwrap();
    assert!(low < p50.change && p50.change < high, "{p50:?}");
    assert_eq!(p50.finding, Finding::Worse);
    assert!(p50.chance_faster.unwrap() < 0.5);
    let back = of(vec![slow], vec![fast]);
    assert_eq!(back.finding, Finding::Better);
    let sum = row(&back, Metric::AckP50).chance_faster.unwrap() + p50.chance_faster.unwrap();
    assert!((sum - 1.0).abs() < 1e-5);
}

#[test]
fn multiple_runs_use_their_variance() {
    let one = run(250.0, 2_000.0);
    let base = at_rates(&one, &[0.98, 1.0, 1.02, 1.01]);
    let slower = of(base.clone(), at_rates(&one, &[0.88, 0.9, 0.91, 0.9]));
    let rate = row(&slower, Metric::Throughput);
    assert_eq!((rate.basis, rate.finding), (Basis::Runs, Finding::Worse));
    assert!((rate.change + 0.105).abs() < 0.01, "{rate:?}");
    assert!(rate.hedges_g.unwrap() < -3.0);
    assert_eq!(slower.finding, Finding::Worse);
    // The same mean difference, but too much variance to be significant.
    let scattered = of(base, at_rates(&one, &[0.6, 1.2, 0.7, 1.1]));
    let rate = row(&scattered, Metric::Throughput);
    assert_eq!(rate.finding, Finding::Unclear);
    assert_eq!(scattered.finding, Finding::Unclear);
    let text = scattered
        .notes
        .iter()
        .filter(|note| !note.contains("are duplicates"));
    assert_eq!(text.count(), 0, "{:?}", scattered.notes);
}

#[test]
fn change_within_tolerance_is_ignored() {
    let one = run(250.0, 2_000.0);
    let base = at_rates(&one, &[0.999, 1.0, 1.001]);
    let found = of(base.clone(), at_rates(&one, &[0.979, 0.98, 0.981]));
    assert_eq!(row(&found, Metric::Throughput).finding, Finding::Same);
    let rules = Rules {
        tolerance: 0.01,
        ..Rules::default()
    };
    let strict = [side("new", at_rates(&one, &[0.979, 0.98, 0.981]))];
    let strict = compare(&side("old", base), &strict, &rules);
    assert_eq!(strict.candidates[0].finding, Finding::Worse);
}

#[test]
fn failed_runs_always_regress() {
    let one = run(250.0, 2_000.0);
    let mut wrong = one.clone();
    wrong.expected = false;
    let found = of(vec![one.clone()], vec![wrong.clone()]);
    assert_eq!(found.finding, Finding::Worse);
    let text = "1 of 1 runs of the candidate did not meet expectations";
    assert!(
        found.notes.iter().any(|note| note == text),
        "{:?}",
        found.notes
    );
    assert_ne!(of(vec![wrong], vec![one]).finding, Finding::Worse);
}

#[test]
fn short_runs_are_inconclusive() {
    let mut short = run(250.0, 2_000.0);
    short.window.until_ns = short.window.from_ns + 3 * short.series.bucket_ns;
    let found = of(vec![short.clone()], vec![short.clone()]);
    assert_eq!(found.finding, Finding::Unclear);
    assert_eq!(row(&found, Metric::Throughput).interval, None);
    // With only a few oscillations, the slices are strongly correlated.
    let waves = oscillating(250.0, 2_000.0);
    let found = of(vec![waves.clone()], vec![waves]);
    assert_eq!(row(&found, Metric::AckP50).interval, None);
    // A result from an earlier version.
    short.series.ack_latency_ns.hdr_histogram_v2.clear();
    assert_eq!(
        of(vec![short.clone()], vec![short]).finding,
        Finding::Unclear
    );
}

#[test]
fn message_loss_exceeds_any_tolerance() {
    let clean = run(250.0, 2_000.0);
    let mut lossy = clean.clone();
    lossy.gap_rate = 0.001;
    let rules = Rules {
        judged: vec![Metric::GapRate],
        ..Rules::default()
    };
    let sides = [side("new", vec![lossy.clone(), lossy])];
    let found = compare(&side("old", vec![clean.clone(), clean]), &sides, &rules);
    assert_eq!(found.candidates[0].finding, Finding::Worse);
}

#[test]
fn missing_judged_metric_fails() {
    let one = run(250.0, 2_000.0);
    let mut silent = one.clone();
    silent.throughput.messages_per_second = 0.0;
    silent.ack_latency_ns.count = 0;
    let found = of(vec![one.clone()], vec![silent.clone()]);
    assert_eq!(found.finding, Finding::Worse);
    assert!(
        found
            .notes
            .iter()
            .any(|note| note.contains("not measured in every run"))
    );
    assert_eq!(
        of(vec![silent.clone()], vec![one.clone()]).finding,
        Finding::Unclear
    );
    let rules = Rules {
        judged: vec![Metric::AckP50, Metric::StallShare],
        ..Rules::default()
    };
    let sides = [side("new", vec![silent.clone(), silent])];
    let found = compare(&side("old", vec![one.clone(), one]), &sides, &rules);
    assert_eq!(found.candidates[0].finding, Finding::Unclear);
}

#[test]
fn reports_duplicate_simulation() {
    let one = run(250.0, 2_000.0);
    let found = of(vec![one.clone(), one.clone()], vec![one.clone(), one]);
    let text = found
        .notes
        .iter()
        .filter(|note| note.contains("are duplicates"));
    assert_eq!(text.count(), 2, "{:?}", found.notes);
}

#[test]
fn reports_differing_settings() {
    let one = run(250.0, 2_000.0);
    let mut other = one.clone();
    other.config.publishers[0].flow = 50;
    other.config_hash = "other".to_owned();
    let found = of(vec![one.clone()], vec![other]);
    let text = "settings differ: publishers.0.flow from 100 to 50";
    assert!(
        found.notes.iter().any(|note| note == text),
        "{:?}",
        found.notes
    );
    let mut live = one.clone();
    live.world = World::Live;
    let found = of(vec![one], vec![live]);
    assert!(
        found
            .notes
            .iter()
            .any(|note| note.contains("sim, the candidate in live"))
    );
}

#[test]
fn every_shape_is_compared_and_drawn() {
    let results: Vec<Side> = synthetic::shapes()
        .iter()
        .map(|(name, shape)| side(name, vec![RunResult::new(synthetic::record(shape))]))
        .collect();
    let (baseline, candidates) = results.split_first().unwrap();
    let comparison = compare(baseline, candidates, &Rules::default());
    let sides: Vec<&Side> = results.iter().collect();
    let page = comparison_page(&comparison, &sides).unwrap();
    assert!(!page.contains("NaN") && !page.contains("inf "));
    let text = comparison_table(&comparison, false);
    assert_eq!(
        text.matches("against calm (1 sim run)").count(),
        candidates.len()
    );
    let json = serde_json::to_string(&comparison).unwrap();
    assert_eq!(
        serde_json::from_str::<Comparison>(&json).unwrap(),
        comparison
    );
    if let Some(folder) = std::env::var_os("TIDEGATE_LOOK").map(std::path::PathBuf::from) {
        std::fs::write(folder.join("comparison.html"), &page).unwrap();
        std::fs::write(folder.join("comparison.txt"), &text).unwrap();
    }
}

#[test]
fn escapes_names_in_html() {
    let evil = "</script><svg onload=alert(1)>\u{1b}[2J";
    let one = run(250.0, 2_000.0);
    let (base, new) = (side(evil, vec![one.clone()]), side(evil, vec![one]));
    let comparison = compare(&base, std::slice::from_ref(&new), &Rules::default());
    let page = comparison_page(&comparison, &[&base, &new]).unwrap();
    assert!(!page.contains("onload=alert(1)>") && !page.contains('\u{1b}'));
    assert!(!comparison_table(&comparison, false).contains('\u{1b}'));
}

#[test]
fn slower_consumers_are_a_regression() {
    // At a third of the rate, messages wait three times as long for their flow ack.
    let sides = [(300.0, 500.0), (100.0, 250.0)].map(|(rate, delivered)| {
        let mut group = tidegate_observe::measure::ConsumerSummary::default();
        group.delivered_per_second = delivered;
        group.end_to_end_latency_ns = run(1_000.0, rate).ack_latency_ns;
        let mut one = run(1_000.0, 100.0);
        one.consumers = vec![group];
        SideDigest::of(&side("side", vec![one; 2]))
    });
    let comparison = compare_digests(&sides[0], &sides[1..], &Rules::for_sides(&sides));
    let found = &comparison.candidates[0];
    assert_eq!(found.finding, Finding::Worse);
    let worse: Vec<_> = found
        .rows
        .iter()
        .filter(|row| row.judged && row.finding == Finding::Worse)
        .collect();
    assert_eq!(
        (worse[0].metric, worse[0].change),
        (AnyMetric::DeliveryRate, -0.5)
    );
    assert_eq!(
        (worse[1].metric, worse[1].change.round()),
        (AnyMetric::E2eP99, 2.0)
    );
    for metric in AnyMetric::all() {
        assert_eq!(serde_json::json!(metric), metric.word());
    }
}

#[test]
fn the_path_of_a_calibration_is_not_a_setting() {
    let base = run(1_000.0, 100.0);
    let mut new = base.clone();
    new.config.calibration = Some("./cluster.toml".to_owned());
    new.config_hash.clear();
    let [base, new] = [base, new].map(|run| SideDigest::of(&side("side", vec![run])));
    assert_eq!(settings::differing_settings(&base, &new), None);
}

#[test]
fn wide_intervals_stay_readable() {
    for (ends, shown) in [
        ([-0.2, 0.3], "-20 to +30 %"),
        ([-0.2, 19.0], "-20 % to x 20"),
        ([-1.0, 1e40], "too few runs"),
    ] {
        assert_eq!(document::interval(Metric::Throughput, Some(ends)), shown);
    }
}

#[test]
fn lists_differing_extensions() {
    let [baseline, candidate] = [3, 5].map(|nodes| {
        let mut report = crate::synthetic::clustered();
        let keys = serde_json::json!({ "cluster": { "nodes": nodes } });
        report.details.extensions = serde_json::from_value(keys).unwrap();
        report.config_hash = nodes.to_string();
        let mut side = SideDigest::new("side");
        side.add_report(&report);
        side
    });
    assert_eq!(
        settings::differing_settings(&baseline, &candidate).as_deref(),
        Some("settings differ: cluster.nodes from 3 to 5")
    );
}

/// Whether the candidate's throughput is a regression. Each factor scales the rate of one run.
fn regresses(one: &RunResult, baseline: &[f64], candidate: &[f64]) -> bool {
    let rules = Rules {
        judged: vec![Metric::Throughput],
        confidence: 0.9,
        ..Rules::default()
    };
    let [baseline, candidate] =
        [baseline, candidate].map(|factors| side("side", at_rates(one, factors)));
    compare(&baseline, &[candidate], &rules).candidates[0].finding == Finding::Worse
}

#[test]
fn more_baselines_never_weaken() {
    let one = run(250.0, 2_000.0);
    let mut regressions = 0;
    for seed in 0..24 {
        let mut generator = Seed(seed).generator("gate", 0);
        let (noise, level) = (
            generator.random_range(0.001..0.15),
            generator.random_range(0.4..1.0),
        );
        let mut draw = |level: f64, runs: u64| {
            (0..runs)
                .map(|_| level * (1.0 + generator.random_range(-noise..noise)))
                .collect::<Vec<_>>()
        };
        let (baseline, candidate) = (draw(1.0, 4), draw(level, 1 + seed % 3));
        let alone = baseline
            .chunks(1)
            .take_while(|run| regresses(&one, run, &candidate));
        for runs in 2..=alone.count() {
            assert!(
                regresses(&one, &baseline[..runs], &candidate),
                "seed {seed}, {runs} runs"
            );
            regressions += 1;
        }
    }
    assert!(regressions >= 30, "{regressions}");
}

#[test]
fn noise_is_rarely_a_regression() {
    let one = run(250.0, 2_000.0);
    let alarms = (0..40).filter(|seed| {
        let mut generator = Seed(*seed).generator("noise", 0);
        let runs = [(); 6].map(|()| generator.random_range(0.8..1.2));
        regresses(&one, &runs[..5], &runs[5..])
    });
    assert!(alarms.count() <= 6);
}

#[test]
fn broken_baseline_run_hides_nothing() {
    let one = run(250.0, 2_000.0);
    assert!(regresses(&one, &[1.0, 1.01, 0.0], &[0.5]));
    assert!(regresses(&one, &[1.0, 1.01, 0.0], &[0.0]));
    assert!(!regresses(&one, &[1.0, 1.01, 0.0], &[1.0]));
}
