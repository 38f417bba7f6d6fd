//! Short names of frames, faults and outcomes, for sequence diagrams and Perfetto traces.

use tidegate_model::event::{DropCause, Event, Outcome};
use tidegate_model::nats::{BatchSequence, Operation};
use tidegate_observe::measure::BatchOutcome;
use tidegate_scenario::Fault;

/// A sequence, or an inclusive range of them.
pub(super) fn range(first: u64, last: u64) -> String {
    if first < last {
        format!("{first}..{last}")
    } else {
        first.to_string()
    }
}

/// A publisher's frame.
pub(super) const fn operation(operation: Operation) -> &'static str {
    match operation {
        Operation::Start => "start",
        Operation::Append => "append",
        Operation::Commit => "commit",
        Operation::CommitEob => "end of batch",
        Operation::Ping => "ping",
    }
}

/// The reply that the server sent in `event`, and the sequence by which [`Event::Dropped`] refers to it.
pub(super) fn reply(event: &Event) -> Option<(String, BatchSequence)> {
    Some(match *event {
        Event::AckSent { flow, sequence, .. } => (format!("ack {sequence}, flow {flow}"), sequence),
        Event::GapSent {
            expected, received, ..
        } => (
            format!("gap: expected {expected}, got {received}"),
            received,
        ),
        Event::ErrorSent { code, sequence, .. } => {
            (format!("error {code} for {sequence}"), sequence)
        }
        Event::PubAckSent { count, .. } => (format!("PubAck, count {count}"), count),
        Event::RefusalSent { code, .. } => (format!("error {code}"), BatchSequence(0)),
        _ => return None,
    })
}

/// Why a frame was lost.
pub(super) const fn loss(cause: DropCause) -> &'static str {
    match cause {
        DropCause::IngestQueue => "ingest queue full",
        DropCause::Fault => "dropped",
        DropCause::Cut => "link cut",
        DropCause::NoResponders => "no responders",
        DropCause::NoLeader => "no leader",
        DropCause::ServerDown => "server down",
        DropCause::RouteDown => "route down",
        DropCause::SlowConsumer => "slow consumer",
    }
}

/// A fault of the scenario.
pub(super) fn fault(faults: &[Fault], index: u32) -> String {
    let action = faults.get(index as usize).map_or("", Fault::word);
    format!("fault {index}: {action}")
}

/// How a batch ended.
pub(super) fn ending(outcome: Outcome, code: u16) -> String {
    let outcome = BatchOutcome::from(outcome).as_str();
    match code {
        0 => outcome.to_owned(),
        _ => format!("{outcome}, error {code}"),
    }
}
