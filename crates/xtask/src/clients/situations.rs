//! The situations of `docs/reference/clients.md`. `tests/cli/profiles.rs` repeats them with real packages.

use tidegate::Scenario;

/// The pause between calls lets each reply arrive before the next call, so nothing races.
pub(crate) const BASE: &str = "time_limit = '60s'
[[publishers]]
subject = 'tidegate.a'
flow = 5
ack_timeout = '3s'
messages = 19
publish_cost = '20ms'
";

/// Each situation's name, and its overrides of [`BASE`].
pub(crate) const SITUATIONS: &[(&str, &[&str])] = &[
    ("No fault", &[]),
    ("One outstanding ack", &["publishers.0.outstanding_acks=1"]),
    (
        "First ack lost",
        &["faults=[{action='drop',frame='flow-ack',nth=1}]"],
    ),
    (
        "Flow ack lost at a full window",
        &[
            "publishers.0.outstanding_acks=1",
            "faults=[{action='drop',frame='flow-ack',nth=2}]",
        ],
    ),
    (
        "Two flow acks lost",
        &["faults=[{action='drop',frame='flow-ack',nth=2,count=2}]"],
    ),
    (
        "Message lost",
        &["faults=[{action='drop',frame='message',nth=8}]"],
    ),
    (
        "Message lost, gap ok",
        &[
            "publishers.0.gap=ok",
            "faults=[{action='drop',frame='message',nth=8}]",
        ],
    ),
    (
        "Message and gap report lost",
        &["faults=[{action='drop',frame='message',nth=8},{action='drop',frame='gap',nth=1}]"],
    ),
    (
        "Message lost at a full window",
        &[
            "publishers.0.outstanding_acks=1",
            "faults=[{action='drop',frame='message',nth=9}]",
        ],
    ),
    (
        "Message lost before the commit",
        &[
            "publishers.0.commit=message",
            "faults=[{action='drop',frame='message',nth=18}]",
        ],
    ),
    (
        "Message rejected",
        &["publishers.0.headers=[{from=8,to=8,name='Nats-Expected-Last-Sequence',value='999999'}]"],
    ),
    (
        "Message rejected, gap ok",
        &[
            "publishers.0.gap=ok",
            "publishers.0.headers=[{from=8,to=8,name='Nats-Expected-Last-Sequence',value='999999'}]",
        ],
    ),
    (
        "Window rejected, gap ok",
        &[
            "publishers.0.gap=ok",
            "publishers.0.headers=[{from=8,to=17,name='Nats-Expected-Last-Sequence',value='999999'}]",
        ],
    ),
    (
        "Commit rejected",
        &[
            "publishers.0.commit=message",
            "publishers.0.headers=[{from=19,to=19,name='Nats-Expected-Last-Sequence',value='999999'}]",
        ],
    ),
    (
        "PubAck lost",
        &["faults=[{action='drop',frame='pub-ack',nth=1}]"],
    ),
    (
        "End-of-batch lost",
        &["faults=[{action='drop',frame='eob',nth=1}]"],
    ),
    (
        "No responders",
        &[
            "publishers.0.subject=elsewhere",
            "publishers.0.outside_stream=true",
        ],
    ),
    ("Batches disabled", &["stream.allow_batched=false"]),
    (
        "R3 commit of 3 messages",
        &[
            "publishers.0.messages=3",
            "stream.replicas=3",
            "network.route_latency=100ms",
        ],
    ),
    (
        "Slow R3 commit of 3 messages",
        &[
            "publishers.0.messages=3",
            "stream.replicas=3",
            "network.route_latency=700ms",
        ],
    ),
    (
        "Publish refused locally",
        &["faults=[{action='drop',frame='message',nth=8,refused=true}]"],
    ),
    (
        "Idle for 11 s",
        &["publishers.0.pauses=[{after=7,for='11s'}]"],
    ),
];

/// A situation with one more publisher key, such as `profile=go`.
pub(crate) fn scenario(overrides: &[&str], client: &str) -> Scenario {
    let mut scenario = Scenario::parse("situation", BASE).unwrap();
    scenario.apply_set(overrides).unwrap();
    scenario
        .apply_set(&[format!("publishers.0.{client}")])
        .unwrap();
    scenario
}
