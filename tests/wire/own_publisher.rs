//! A user's publisher in the simulator. Including the example crate's source runs its tests without a second
//! build; `make soak-example` builds the crate itself.

#[path = "../../examples/own-publisher/src/lib.rs"]
#[expect(unreachable_pub, reason = "the root of a library")]
mod example;

use async_nats::Error;
use tidegate::{
    BatchOptions, FastBatch, GapMode, Message, Publisher, RunOptions, RunResult, Scenario, Target,
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Flaw {
    None,
    WideWindow,
    WrongGapMode,
    DropsMessage,
    HidesFailure,
    WrongCount,
    HangsOnFailure,
    Panics,
    LeaksConnection,
}

struct Flawed {
    batch: example::Batch,
    flaw: Flaw,
    calls: u64,
}

impl FastBatch for Flawed {
    async fn add(&mut self, message: Message) -> Result<(), Error> {
        self.calls += 1;
        match (self.flaw, self.calls) {
            (Flaw::DropsMessage, 7) => Ok(()),
            (Flaw::Panics, 7) => panic!("planted"),
            _ => self.batch.publish(message).await,
        }
    }

    async fn commit(self, last: Option<Message>) -> Result<u64, Error> {
        match (self.flaw, self.batch.finish(last).await) {
            (Flaw::HidesFailure, Err(_)) => Ok(self.calls),
            (Flaw::HangsOnFailure, Err(_)) => std::future::pending().await,
            (Flaw::WrongCount, Ok(count)) => Ok(count + 1),
            (_, result) => result,
        }
    }
}

fn run(flaw: Flaw, more: &str) -> Result<RunResult, tidegate::Error> {
    let publisher = Publisher::new(
        async move |client: async_nats::Client, options: BatchOptions| {
            if flaw == Flaw::LeaksConnection {
                std::mem::forget(client.clone());
            }
            let config = example::Config {
                flow: options.flow,
                outstanding_acks: options.outstanding_acks + u8::from(flaw == Flaw::WideWindow),
                allow_gaps: (options.gap == GapMode::Ok) != (flaw == Flaw::WrongGapMode),
                ack_timeout: options.ack_timeout,
                planted_bug: false,
            };
            let batch = example::Batch::open(client, config).await?;
            Ok(Flawed {
                batch,
                flaw,
                calls: 0,
            })
        },
    );
    let text =
        format!("format = 2\ntime_limit = '1m'\n[[publishers]]\nflow = 10\nmessages = 45\n{more}");
    let options = RunOptions::default().publisher(publisher);
    tidegate::run(
        &Scenario::parse("own.toml", &text)?,
        Target::Simulator,
        options,
    )
}

#[test]
fn a_correct_publisher_is_measured_like_a_built_in_one() {
    for more in [
        "",
        "commit = 'eob'",
        "payload = '0B'",
        "gap = 'ok'\n[stream]\nreplicas = 3",
    ] {
        let result = run(
            Flaw::LeaksConnection,
            &format!("count = 2\nbatches = 3\n{more}"),
        )
        .unwrap();
        assert!(result.expected && result.diagram.is_none(), "{result}");
        let totals = &result.totals;
        assert_eq!(
            (totals.published, totals.acknowledged, totals.stored),
            (270, 270, Some(270))
        );
        assert!(result.duration_ns < 1_000_000_000, "{result}");
    }
}

#[test]
fn each_flaw_is_a_violation_with_a_diagram() {
    let gap = "gap = 'fail'\n[[faults]]\naction = 'drop'\nframe = 'message'\nnth = 43";
    assert_eq!(run(Flaw::None, gap).unwrap().violations, []);
    for (flaw, more, cause) in [
        (
            Flaw::WideWindow,
            "[network]\nlatency = '5ms'",
            "window-exceeded",
        ),
        (Flaw::DropsMessage, "", "message-never-sent"),
        (Flaw::HidesFailure, gap, "success-with-missing-messages"),
        (Flaw::WrongCount, "", "count-without-pub-ack"),
        (Flaw::HangsOnFailure, gap, "no-deadline"),
        (Flaw::Panics, "", "publisher-panicked"),
    ] {
        let result = run(flaw, more).unwrap();
        assert_eq!(
            result.violations.first().map(|found| &*found.cause),
            Some(cause),
            "{result}"
        );
        assert!(result.diagram.unwrap().steps.len() > 3, "{flaw:?}");
    }
}

#[test]
fn messages_lost_in_the_buffer_of_a_broken_connection_are_not_skipped_sequences() {
    let more = "gap = 'ok'\npayload = '8KiB'\n[network]\nwindow = '16KiB'\n\
                [[faults]]\naction = 'cut'\nafter = 'message'\nnth = 5\nuntil = '10ms'";
    let result = run(Flaw::None, more).unwrap();
    assert!(
        result.violations.is_empty() && result.totals.gaps > 0,
        "{result}"
    );
    assert_eq!(result.totals.published, 45);
}

#[test]
fn ignoring_the_options_is_an_error_rather_than_a_finding() {
    let error = run(Flaw::WrongGapMode, "").unwrap_err().to_string();
    assert!(error.contains("apply the BatchOptions"), "{error}");
}
