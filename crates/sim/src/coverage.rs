//! Records which protocol states a run reached.

use tidegate_core::machine::Time;
use tidegate_model::event::{Event, Observer, Outcome};
use tidegate_model::nats::Operation;
use tidegate_model::raft::RaftEvent;

macro_rules! states {
    ($($state:ident => $name:literal,)*) => {
        #[derive(Clone, Copy)]
        enum State { $($state,)* }

        impl Coverage {
            /// The names of the states, by index.
            pub const STATES: &[&str] = &[$($name,)*];
        }
    };
}

states! {
    WindowFull => "window full",
    ConcurrentBatches => "concurrent batches",
    Ping => "ping",
    Commit => "commit with a message",
    Eob => "commit with an end of batch",
    Gap => "gap reported",
    Rejected => "message rejected",
    Deduplicated => "message deduplicated",
    ErrorReply => "error or status reply",
    Expired => "batch expired",
    Committed => "batch committed",
    TimedOut => "ack timeout",
    Failed => "batch failed",
    Fault => "fault injected",
    StartLost => "first message lost",
    AppendLost => "later message lost",
    CommitLost => "commit lost",
    PingLost => "ping lost",
    ReplyLost => "reply lost",
    LeaderChange => "leader change during a batch",
    Recovery => "replica restart",
    Catchup => "replica catch-up",
    Truncation => "Raft log truncation",
}

/// The protocol states that one run reached.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Coverage {
    reached: u64,
    open_batches: u32,
    pub(super) reopened: bool,
    pub(super) failed_without_fault: bool,
    pub(super) only_timed_out: bool,
}

impl Coverage {
    /// The indexes in [`Self::STATES`] that were reached.
    pub fn reached(self) -> impl Iterator<Item = usize> {
        (0..Self::STATES.len()).filter(move |state| self.reached & (1 << state) != 0)
    }

    /// Whether a duplicated message made a server open a batch again.
    pub const fn reopened_a_batch(self) -> bool {
        self.reopened
    }

    /// Whether a batch failed although it met no fault, loss or error reply, and no judge explains it.
    pub const fn failed_without_fault(self) -> bool {
        self.failed_without_fault
    }

    /// Whether some batches failed without a fault, and all of those timed out.
    pub const fn timed_out_without_fault(self) -> bool {
        self.failed_without_fault && self.only_timed_out
    }
}

impl Observer for Coverage {
    #[inline]
    fn see(&mut self, _: Time, event: &Event) {
        let state = match *event {
            Event::BatchStarted { .. } => {
                self.open_batches += 1;
                return;
            }
            Event::BatchEnded { outcome, .. } => {
                self.open_batches = self.open_batches.saturating_sub(1);
                match outcome {
                    Outcome::Abandoned | Outcome::Interrupted => return,
                    Outcome::Committed => State::Committed,
                    Outcome::TimedOut => State::TimedOut,
                    _ => State::Failed,
                }
            }
            Event::Published { operation, .. } | Event::ControlReceived { operation, .. } => {
                match operation {
                    Operation::Start | Operation::Append => return,
                    Operation::Commit => State::Commit,
                    Operation::CommitEob => State::Eob,
                    Operation::Ping => State::Ping,
                }
            }
            Event::Dropped { operation, .. } => match operation {
                Some(Operation::Start) => State::StartLost,
                Some(Operation::Append) => State::AppendLost,
                Some(Operation::Commit | Operation::CommitEob) => State::CommitLost,
                Some(Operation::Ping) => State::PingLost,
                None => State::ReplyLost,
            },
            Event::Raft { event, .. } => match event {
                RaftEvent::Recovered { .. } => State::Recovery,
                RaftEvent::AskedForCatchup => State::Catchup,
                RaftEvent::Truncated { .. } => State::Truncation,
                _ => return,
            },
            Event::Blocked { .. } => State::WindowFull,
            Event::BatchOpened { open: 2.., .. } => State::ConcurrentBatches,
            Event::GapSent { .. } => State::Gap,
            Event::Rejected { .. } | Event::ErrorSeen { .. } => State::Rejected,
            Event::Deduplicated { .. } => State::Deduplicated,
            Event::RefusalSent { .. } | Event::RefusalSeen { .. } => State::ErrorReply,
            Event::BatchForgotten { idle: true, .. } => State::Expired,
            Event::Fault { .. } => State::Fault,
            Event::LeaderChanged { .. } if self.open_batches > 0 => State::LeaderChange,
            _ => return,
        };
        self.reached |= 1 << state as u8;
    }
}
