//! `hunt` finds the known bugs without their triggers, and nothing where there is no bug.
//! `make soak` runs the long versions.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde_json::json;
use tidegate::{HuntOptions, HuntReport, Lane, Scenario};

use crate::common;

const REPAIRED: &str = "server.all_repaired = true\n[[publishers]]";
/// Seeds are searched in rounds until the bug appears. All rounds together take under a minute.
const ROUNDS: [(u64, u64); 3] = [(1, 2_000), (2_001, 12_000), (12_001, 60_000)];

/// A scenario with only the client, server and gap mode of `bug`. Bugs that no release has are
/// selected by `defects`, and older clients by `knobs`.
fn without_trigger(bug: &Scenario) -> String {
    let (group, server) = (
        &bug.settings.publishers[0],
        bug.settings.server.clone().unwrap_or_default(),
    );
    let document = bug.document().unwrap();
    let knobs = document["publishers"][0]["knobs"]
        .as_object()
        .into_iter()
        .flatten();
    let knobs: Vec<_> = knobs
        .map(|(key, value)| format!("knobs.{key} = {value}"))
        .collect();
    format!(
        "[server]\nversion = {}\ndefects = {}\n[[publishers]]\nprofile = {}\ngap = {}\n{}",
        json!(server.version),
        json!(server.defects),
        json!(group.profile),
        json!(group.gap),
        knobs.join("\n")
    )
}

#[test]
#[ignore = "long; part of `make soak`"]
fn known_bugs_are_found_from_profile_version_and_gap_mode() {
    let (mut reports, mut missed) = (BTreeMap::new(), Vec::new());
    let mut files = common::files("sims/nats/known-bugs");
    files.retain(|file| !file.ends_with(".fixed.toml"));
    for file in &files {
        let bug = Scenario::read(file).unwrap();
        let fix = Scenario::read(&file.replace(".toml", ".fixed.toml")).unwrap();
        let defects = |scenario: &Scenario| {
            scenario
                .settings
                .server
                .clone()
                .unwrap_or_default()
                .named_defects()
        };
        let mut repaired = defects(&bug);
        repaired.retain(|defect| !defects(&fix).contains(defect));
        let result = common::simulate(&bug, bug.settings.seed, bug.settings.lane());
        let mut causes = bug.settings.expect.causes.clone();
        if causes.is_empty() {
            causes.extend(
                result
                    .violations
                    .into_iter()
                    .map(|violation| violation.cause),
            );
            causes.extend(result.stalls.into_iter().map(|stall| stall.cause));
        }
        let text = without_trigger(&bug);
        let found = ROUNDS
            .iter()
            .flat_map(|&round| [(round, false), (round, true)])
            .find_map(|((first, last), synthetic)| {
                let report = reports
                    .entry((text.clone(), first, synthetic))
                    .or_insert_with(|| {
                        let options = HuntOptions::default()
                            .seeds(first..=last)
                            .synthetic(synthetic);
                        tidegate::hunt(&Scenario::parse(file, &text).unwrap(), options).unwrap()
                    });
                let finding = report.findings.iter().find(|finding| {
                    causes.iter().any(|cause| finding.id.starts_with(cause))
                        && (repaired.is_empty()
                            || repaired
                                .iter()
                                .any(|(_, name)| finding.notes.concat().contains(name)))
                        && finding.faults <= 3
                        && finding.messages <= 50
                })?;

                Some(format!(
                    "within {last} seeds, synthetic {synthetic}, {} faults, {} messages",
                    finding.faults, finding.messages
                ))
            });
        println!("{file}: {}", found.as_deref().unwrap_or("not found"));
        if found.is_none() {
            missed.push(file);
        }
    }
    assert!(missed.is_empty(), "{missed:#?}");
}

#[test]
#[ignore = "long; part of `make soak`"]
fn the_reference_client_is_clean_on_a_repaired_server() {
    let scenario = Scenario::parse("clean", REPAIRED).unwrap();
    for synthetic in [false, true] {
        let options = HuntOptions::default()
            .seeds(1..=200_000)
            .synthetic(synthetic);
        let report = tidegate::hunt(&scenario, options).unwrap();
        assert!(report.findings.is_empty(), "{report}");
    }
}

fn hunt(text: &str, options: HuntOptions) -> HuntReport {
    let scenario = Scenario::parse("hunt.toml", text).unwrap();
    tidegate::hunt(&scenario, options.jobs(1)).unwrap()
}

/// The causes and their numbers of seeds, without shrinking.
fn count(text: &str, seeds: RangeInclusive<u64>) -> BTreeMap<String, u64> {
    let report = hunt(text, HuntOptions::default().seeds(seeds).cause("none"));
    let causes = report.filtered.into_iter();
    causes.map(|cause| (cause.id, cause.occurrences)).collect()
}

#[test]
fn short_hunt_is_clean() {
    for synthetic in [false, true] {
        let options = HuntOptions::default().seeds(1_630_000..=1_630_999);
        let report = hunt(REPAIRED, options.synthetic(synthetic));
        assert!(report.findings.is_empty(), "{report}");
    }
}

#[test]
fn short_hunt_finds_known_bugs() {
    let text = "server.version = '2.14.0'\n[[publishers]]\nprofile = 'go'";
    let found = count(text, 1..=1_000);
    for cause in [
        "blocked-after-end",
        "final-count-discarded",
        "flow-error-never-sent",
        "ping-counts-eob",
        "rejected-window",
        "sequence-skipped",
        "success-with-missing-messages",
        "unknown-batch-after-commit",
        "pub-ack-never-sent/gap-ok-commit-err-strands",
    ] {
        assert!(found.contains_key(cause), "{cause}: {found:?}");
    }
}

#[test]
fn idle_duplicate_fault_hides_nothing() {
    let text = |fault| {
        format!(
            "server = {{ defects = ['pub-ack-counts-one-more'], all_repaired = true }}
            stream.replicas = 1
            faults = [{fault}]
            publishers = [{{ count = 129, messages = 3, batches = 1 }}]"
        )
    };
    let found = count(
        &text("{ action = 'duplicate', frame = 'message', nth = 100000 }"),
        1..=40,
    );
    assert_eq!(
        found["pub-ack-agrees-with-the-stream/pub-ack-counts-one-more"],
        17
    );
}

#[test]
fn only_the_reopened_batch_is_exempt() {
    let judged = |defects| {
        let text = format!(
            "server = {{ defects = [{defects}], all_repaired = true }}
            network.latency = '5ms'
            faults = [{{ action = 'duplicate', frame = 'message', publisher = 0, delay = '1ms' }}]
            publishers = [{{ count = 2, messages = 1, commit = 'message' }}]"
        );
        let scenario = Scenario::parse("reopened.toml", &text).unwrap();
        let (findings, coverage) = tidegate_sim::check(&scenario.setup().into(), None).unwrap();
        assert!(coverage.reopened_a_batch());
        let found = findings.violations.into_iter();
        let mut found: Vec<_> = found
            .map(|it| (it.publisher.unwrap().0, it.cause))
            .collect();
        found.sort_unstable();
        found
    };
    assert_eq!(judged(""), []);
    // Publisher 0 gets its first PubAck before the duplicate arrives.
    let cause = "pub-ack-agrees-with-the-stream";
    assert_eq!(
        judged("'pub-ack-counts-one-more'"),
        [(0, cause), (1, cause)]
    );
}

#[test]
fn unrelated_faults_excuse_no_missing_pub_ack() {
    let bug = "stream.replicas = 3
        publishers = [{ messages = 3, commit = 'message' }, { messages = 1, start = '1ms' }]
        [[faults]]
        action = 'step-down'
        after = 'commit'";
    for other in [
        "action = 'delay'\nframe = 'message'\npublisher = 1\ndelay = '1ms'",
        "action = 'slow'\npublisher = 1\nfrom = '0s'\ndelay = '1ms'",
    ] {
        let reports = |text: &str| {
            (0..12)
                .filter(|delay| {
                    let text = text.replace(
                        "after = 'commit'",
                        &format!("after = 'commit'\nfrom = '{}us'", delay * 100),
                    );
                    let scenario = Scenario::parse("commit.toml", &text).unwrap();
                    let violations = common::simulate(&scenario, 1, Lane::Event).violations;
                    violations
                        .iter()
                        .any(|found| found.cause == "pub-ack-never-sent")
                })
                .count()
        };
        assert!(
            reports(&format!("{bug}\n[[faults]]\n{other}")) > 0,
            "{other}"
        );
    }
}

#[test]
fn tolerates_former_leaders_late_acks() {
    let text = r#"
        stream.replicas = 3
        server.all_repaired = true
        publishers = [{ profile = "adr-50", count = 2, messages = 4 }]
        faults = [
          { action = "step-down", after = "pub-ack" },
          { action = "limit-routes", after = "message", until = "9s", bandwidth = "256kbit/s", server = 1, way = "in" },
        ]
    "#;
    let scenario = Scenario::parse("late-acks.toml", text).unwrap();
    for seed in 1_630_200..1_630_240 {
        let result = common::simulate(&scenario, seed, Lane::Event);
        assert_eq!(result.violations, [], "seed {seed}");
    }
}

#[test]
fn batch_of_a_deposed_leader_is_forgotten() {
    let text = r#"
        stream = { replicas = 3, no_ack = true }
        server = { all_repaired = true, defects = ["deposed-leader-speaks"] }
        publishers = [{ profile = "adr-50", batches = 2, messages = 2 }]
        faults = [{ action = "cut-routes", after = "commit", until = "5s" }]
    "#;
    let scenario = Scenario::parse("deposed.toml", text).unwrap();
    let stalls = common::simulate(&scenario, 1_674_463, Lane::Event).stalls;
    let stalls: Vec<_> = stalls
        .iter()
        .map(|it| (it.cause.as_str(), it.outage))
        .collect();
    assert_eq!(stalls, [("commit-lost", true), ("batch-forgotten", true)]);
}

#[test]
fn deposed_leader_ends_no_batch() {
    let causes = |defects| {
        let text = format!(
            "stream.replicas = 3
            server = {{ all_repaired = true, defects = [{defects}] }}
            faults = [
              {{ action = 'hold-disk', after = 'message', nth = 11, until = '6s' }},
              {{ action = 'cut', after = 'flow-ack', nth = 2, until = '5s', publisher = 1 }},
              {{ action = 'kill', after = 'commit', until = '20s' }},
            ]
            [[publishers]]
            count = 2
            flow = 2
            outstanding_acks = 1
            messages = 11
            arrival = 'constant'
            rate_per_second = 10"
        );
        let scenario = Scenario::parse("deposed.toml", &text).unwrap();
        let violations = common::simulate(&scenario, 3_004_653, Lane::Event).violations;
        violations
            .into_iter()
            .map(|it| it.cause)
            .collect::<Vec<_>>()
    };
    let cause = "pub-ack-agrees-with-the-stream".to_owned();
    assert!(causes("'deposed-leader-speaks'").contains(&cause));
    assert!(causes("").is_empty());
}

#[test]
fn findings_keep_extended_keys() {
    let text = "cluster = { nodes = 5, zones = 3 }
        raft.early_campaign = true
        server.all_repaired = true
        faults = [{ action = 'step-down', from = '1ms', every = '50ms', times = 3 }]
        stream.replicas = 3
        publishers = [{ profile = 'jetstream-extra', flow = 4, outstanding_acks = 1, random_share = 0.5 }]";
    let report = hunt(
        text,
        HuntOptions::default().seeds(1..=4).cause("window-deadlock"),
    );
    let finding = &report.findings[0];
    let scenario = Scenario::parse("finding.toml", &finding.scenario).unwrap();
    let original = Scenario::parse("hunt.toml", text).unwrap();
    assert_eq!(scenario.extensions(), original.extensions(), "{report}");
    let replay = common::simulate(&scenario, scenario.settings.seed, Lane::Event);
    assert!(replay.expected && finding.faults == 0, "{report}");
    assert_eq!(replay.trace_hash, finding.trace_hash);
}

#[test]
fn live_command_needs_a_visible_symptom() {
    let offers = |text: &str, causes: &[&str], seeds| {
        let options = HuntOptions::default().seeds(seeds);
        let report = hunt(
            text,
            causes.iter().copied().fold(options, HuntOptions::cause),
        );
        assert_eq!(report.findings.len(), causes.len(), "{report}");
        let findings = report.findings.into_iter();
        let offered = findings.filter(|found| found.notes.concat().contains("tidegate live"));
        offered.map(|found| found.id).collect::<Vec<_>>()
    };
    let causes = [
        "sequence-skipped",
        "flow-error-never-sent",
        "ping-counts-eob",
        "unknown-batch-after-commit",
        "published-after-gap",
    ];
    let go = "[[publishers]]\nprofile = 'go'";
    assert_eq!(offers(go, &causes, 200..=450), ["sequence-skipped"]);
    let planted = "server.defects = ['ack-half-as-often']\n[[publishers]]";
    assert!(offers(planted, &["acks-come-as-often-as-promised"], 1..=10).is_empty());
}
