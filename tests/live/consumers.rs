//! Pull consumers as load.

use serde_json::json;
use tidegate_core::machine::Time;
use tidegate_observe::measure::ConsumerRecorder;

use crate::common::sandbox::until;
use crate::streams::{Application, EVENTS, assert_mentions, live};

#[test]
fn groups_receive_their_messages_and_appear_in_every_report() {
    let groups = [
        ("name = '<fan-out>'\ncount = 2", 400),
        ("count = 3\nshared = true\nbatch = 7", 200),
        ("ack_policy = 'all'\nmax_ack_pending = 10", 200),
        ("ack_policy = 'none'\nstart = '300ms'", 200),
        (
            "filter = 'events.in.{consumer}'\nprocessing_time = '2ms'",
            100,
        ),
    ];
    let sections = groups
        .map(|(keys, _)| format!("[[consumers]]\ndrain = '5m'\n{keys}\n"))
        .concat();
    let done = live(
        &format!("{EVENTS}subjects = 2\n{sections}"),
        "--slo e2e_p99<5m,backlog<=400,delivery_rate>1,loss=0",
    )
    .expect(0);
    let result = done.document();
    for (index, (keys, delivered)) in groups.into_iter().enumerate() {
        let group = &result["consumers"][index];
        assert_eq!(
            [
                &group["delivered"],
                &group["end_to_end_latency_ns"]["count"],
                &group["final_backlog"]
            ],
            [delivered, delivered, 0],
            "{keys}"
        );
    }
    let result: tidegate::RunResult = serde_json::from_value(result).unwrap();
    assert_mentions(
        &tidegate_report::table(&result, false),
        "<fan-out> (2 clients): 400 delivered",
    );
    assert_mentions(
        &tidegate_report::page(&result).unwrap(),
        "&lt;fan-out&gt;: end to end",
    );
}

#[test]
fn a_backlog_that_remains_fails_latency_objectives() {
    let text = format!("{EVENTS}[[consumers]]\nprocessing_time = '1m'\ndrain = '0s'");
    let result = live(&text, "--slo e2e_p99<1h").expect(1).document();
    assert_eq!(result["consumers"][0]["final_backlog"], 200);
    assert_mentions(&result["warnings"], "consumers-behind");
    assert_mentions(&result["unmet"], "did not clear the backlog");
}

#[test]
fn consumers_never_take_an_applications_work() {
    let application =
        Application::with_stream(json!({ "retention": "workqueue", "allow_batched": true }));
    application.during_run(EVENTS, "--consumers 2", || {
        application.publish();
        let sequence = || application.info()["state"]["last_seq"].as_u64().unwrap();
        let later = sequence() + 1;
        until("a later message to be consumed", || {
            sequence() > later
                && application
                    .call("STREAM.MSG.GET.EVENTS", &json!({ "seq": later }))
                    .is_none()
        });
    });
    assert_mentions(
        &application.live(EVENTS, "--consumers 1").expect(2).err,
        "not from this run",
    );
    let own =
        "--consumers 2 --set publishers.0.subject=events.own --set consumers.0.filter=events.own";
    let result = application.live(EVENTS, own).expect(0).document();
    assert_eq!(
        [
            &result["consumers"][0]["delivered"],
            &result["totals"]["stored"]
        ],
        [200, 200]
    );
    assert!(!result["notes"].to_string().contains("only the counts"));
    let state = &application.info()["state"];
    assert_eq!(
        [
            &state["subjects"]["events.theirs"],
            &state["consumer_count"]
        ],
        [1, 0]
    );
    application.add_consumer();
    assert_mentions(
        &application.live(EVENTS, own).expect(2).err,
        "already has a consumer",
    );
}

#[test]
fn consumed_messages_are_matched_by_identity() {
    for (retention, soak) in [
        ("workqueue", "off"),
        ("interest", "off"),
        ("workqueue", "on"),
    ] {
        let application =
            Application::with_stream(json!({ "retention": retention, "allow_batched": true }));
        let result =
            application.during_run(EVENTS, &format!("--consumers 1 --soak {soak}"), || {
                application.repeat_next("events.in", "events.in");
                let sequence = || application.info()["state"]["last_seq"].as_u64().unwrap();
                let later = sequence() + 1;
                until("the copy to be consumed", || {
                    application.info()["state"]["first_seq"].as_u64() > Some(later)
                });
            });
        assert_eq!(result["verdict"], "violation", "{retention}, {soak}");
        assert_eq!(result["totals"]["stored_again"], 1, "{retention}, {soak}");
    }
}

#[test]
fn unconsumed_removals_are_not_verified() {
    let text = format!("{EVENTS}subjects = 2\n[[consumers]]\nfilter = 'events.in.0'");
    let result = live(&text, "--set stream.retention=interest")
        .expect(1)
        .document();
    assert_mentions(
        &result["unmet"],
        "100 messages left the stream without being identified",
    );
    assert!(result["totals"]["lost"].is_null());
}

#[test]
fn soak_without_acks_accounts_for_every_removal() {
    let flags = "--set stream.retention=interest --soak on --rate 200";
    let text = format!("{EVENTS}subjects = 2\n[[consumers]]\nack_policy = 'none'\n");
    live(&text, flags).expect(0);
    let filtered = live(&format!("{text}filter = 'events.in.0'"), flags);
    assert_mentions(
        &filtered.expect(1).document()["unmet"],
        "100 messages left the stream without being identified",
    );
}

#[test]
fn wrong_subject_is_a_violation() {
    let application = Application::with_stream(json!({ "allow_batched": true }));
    let result = application.during_run(EVENTS, "--soak off", || {
        application.repeat_next("events.in", "events.other");
    });
    assert_mentions(
        &result["violations"],
        "1 messages were stored under another subject",
    );
}

#[test]
fn the_open_messaging_workload_measures_every_message() {
    let text = include_str!("../../workloads/open-messaging.toml");
    let flags = "--messages 1000 --set warm_up=0s --set stream.storage=memory --set expect.warnings=['load-not-carried']";
    let result = live(text, flags).expect(0).document();
    assert_eq!(
        result["consumers"][0]["end_to_end_latency_ns"]["count"],
        1_000
    );
}

#[test]
fn the_recorder_excludes_the_warm_up_and_bounds_its_series() {
    let mut recorder = ConsumerRecorder::new("", 1, Time::ZERO, Time::from_secs(1_000));
    for second in 0..5_000 {
        let (sent, latency) = (Time::from_secs(second), Time::from_nanos(1_000));
        recorder.delivery(sent + latency, Some(sent), true);
        recorder.backlog(sent + latency, Some(5_000 - second));
    }
    let summary = recorder.finish(Time::from_secs(5_000));
    let latency = &summary.end_to_end_latency_ns;
    assert_eq!(
        (
            latency.count,
            latency.p99,
            summary.max_backlog,
            summary.delivered_per_second
        ),
        (4_000, 1_000, Some(4_000), 1.0)
    );
    assert!(summary.series.len() <= 512);
    assert_eq!(
        summary
            .series
            .iter()
            .map(|sample| sample.delivered)
            .sum::<u64>(),
        5_000
    );
}
