//! Polls the server for a group's backlog, and decides when the group has drained it.

use std::cell::RefCell;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};

use super::Context;
use super::setup::Consumer;
use crate::error::LiveError;
use crate::streams::temporary::CONCURRENT_CALLS;
use tidegate_core::machine::Time;
use tidegate_observe::measure::ConsumerRecorder;
use tidegate_scenario::AckPolicy;

const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// Keeps the whole run to 100 consumer info requests per second.
const INTERVAL_PER_CONSUMER: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(3);

/// Samples until the load has ended, and the backlog is empty or the group's `drain` time has passed.
pub(super) async fn sample_until_drained(
    context: &Context,
    index: usize,
    all: &[Consumer],
    recorder: &RefCell<ConsumerRecorder>,
) {
    let group = &context.config.consumers[index];
    let interval = Time::from_nanos(INTERVAL_PER_CONSUMER.as_nanos() as u64 * all.len() as u64);
    // Each consumer, with the last stream sequence that it has to reach.
    let mut consumers: Vec<_> = all
        .iter()
        .filter(|consumer| consumer.group == index)
        .map(|consumer| (consumer, u64::MAX))
        .collect();
    let sample = async |consumers: &[(&Consumer, u64)]| {
        let total = total_backlog(context, consumers).await;
        let mut recorder = recorder.borrow_mut();
        if let Err(Some(denied @ LiveError::Permission(_))) = &total {
            recorder.error(&denied.to_string());
        }
        let total = total.ok();
        recorder.backlog(context.clock.now(), total);
        total
    };
    let mut due = interval;
    let load_end = loop {
        tokio::time::sleep(MIN_INTERVAL).await;
        if let Some(end) = context.load_end.get() {
            break end;
        }
        if context.clock.now() >= due {
            due = context.clock.now() + interval;
            sample(&consumers).await;
        }
    };
    // An application may keep publishing to an existing stream, whose backlog then never empties.
    for (consumer, last) in &mut consumers {
        if let Some(stream) = &consumer.existing_stream {
            let Ok(info) = request(context, &format!("STREAM.INFO.{stream}")).await else {
                break;
            };
            *last = info["state"]["last_seq"].as_u64().unwrap_or(u64::MAX);
        }
    }
    let deadline = load_end.max(group.start.0) + group.drain.0;
    // Unacknowledged messages may still be on their way into the stream.
    tokio::time::sleep(MIN_INTERVAL).await;
    while sample(&consumers).await != Some(0) && context.clock.now() < deadline {
        let wait = interval.min(deadline.since(context.clock.now()));
        tokio::time::sleep(Duration::from_nanos(wait.as_nanos()).max(MIN_INTERVAL)).await;
    }
}

async fn total_backlog(
    context: &Context,
    consumers: &[(&Consumer, u64)],
) -> Result<u64, Option<LiveError>> {
    let unfinished = consumers
        .iter()
        .filter(|(consumer, last)| consumer.stream_sequence.get() <= *last);
    let mut backlogs = stream::iter(unfinished)
        .map(|(consumer, _)| backlog(context, consumer))
        .buffer_unordered(CONCURRENT_CALLS);
    let mut total = 0_u64;
    while let Some(backlog) = backlogs.next().await {
        total = total.saturating_add(backlog?);
    }
    Ok(total)
}

/// The messages that are undelivered, or delivered and not yet processed.
async fn backlog(context: &Context, consumer: &Consumer) -> Result<u64, Option<LiveError>> {
    let info = request(context, &format!("CONSUMER.INFO.{}", consumer.id)).await?;
    let count = |value: &Value| value.as_u64().unwrap_or(0);
    let in_progress = match context.config.consumers[consumer.group].ack_policy {
        AckPolicy::None => count(&info["delivered"]["consumer_seq"])
            .saturating_sub(consumer.consumer_sequence.get()),
        _ => count(&info["num_ack_pending"]).saturating_sub(consumer.skipped.get()),
    };
    Ok(count(&info["num_pending"]).saturating_add(in_progress))
}

/// The error is `None` after a timeout, which is short so that an election does not stall the sampling.
async fn request(context: &Context, subject: &str) -> Result<Value, Option<LiveError>> {
    let answer = tokio::time::timeout(
        TIMEOUT,
        context
            .control
            .call("reading the backlog", subject, &json!({})),
    )
    .await;
    answer.map_err(|_| None)?.map_err(Some)
}
