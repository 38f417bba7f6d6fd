//! The files of a plan keep the user's settings, and stay within the limits of real servers.

use serde_json::json;

use super::{assert_mentions, plan, planned, run};
use crate::sandbox::Sandbox;

const SLOW: &str = "--rate 20 --size 100 --duration 200ms --repeats 1 --quick";

fn server(flags: &str) -> String {
    let planned = planned(&format!("{SLOW} {flags}"));
    std::fs::read_to_string(planned.folder.path().join("plan-server-0.conf")).unwrap()
}

#[test]
fn raises_the_default_consumer_limit() {
    // One more for the verification, at 5 %.
    let many = "--consumers 59 --utilisation 5%";
    assert!(server(many).contains("default_max_consumers: 1200"));
    for unlimited in [
        "--set consumers.0.shared=true",
        "--set stream.extra.max_consumers=59",
        "--set server.version=2.14.6",
    ] {
        let text = server(&format!("{many} {unlimited}"));
        assert!(!text.contains("default_max_consumers"), "{unlimited}");
    }
}

#[test]
fn refuses_what_the_stream_would_refuse() {
    for (flags, expected) in [
        (
            "--consumers 3 --set stream.extra.max_consumers=2",
            "max_consumers",
        ),
        (
            "--consumers 1 --set consumers.0.max_ack_pending=500 \
             --set stream.extra.consumer_limits={max_ack_pending=100}",
            "max_ack_pending",
        ),
        ("--set stream.max_message_size=99", "max_message_size"),
    ] {
        let refused = plan(&format!("{SLOW} {flags}"), 1);
        assert_mentions(&refused["closest"]["reason"], expected);
    }
}

#[test]
fn stream_files_keep_imported_settings() {
    let mut config = json!({
        "name": "ORDERS", "subjects": ["orders.>"], "description": "All \"orders\"", "allow_direct": true,
        "deny_delete": true, "metadata": { "team": "shop", "_nats.level": "3" },
        "republish": { "src": ">", "dest": "copy.>" },
    });
    let sandbox = Sandbox::with(&[("orders.json", &config.to_string())]);
    let flags = format!("{SLOW} --stream-config orders.json --out out --json");
    let found = run(&sandbox, &flags).expect(0).document();
    let stream = sandbox.json("out/plan-stream.json");
    config["metadata"] = json!({ "team": "shop" });
    for setting in ["description", "allow_direct", "deny_delete", "metadata"] {
        assert_eq!(stream[setting], config[setting], "{setting}");
    }
    assert_mentions(&found["steps"], "leave out republish");
}

#[test]
fn memory_plan_warns_only_of_a_given_disk() {
    let flags = format!("{SLOW} --storage memory --strict");
    plan(&flags, 0);
    let given = plan(&format!("{flags} --disk ssd"), 1);
    assert_mentions(&given["recommended"]["warnings"], "setting-ignored");
}
