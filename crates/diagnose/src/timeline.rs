//! The last frames of a batch, for its sequence diagram.

use std::collections::VecDeque;

use tidegate_core::diagram::Diagram;
use tidegate_core::machine::Time;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::nats::Operation;
use tidegate_model::nats::ack::FlowAck;
use tidegate_model::nats::error_code::ErrorCode;

use crate::batch::Run;

const ROWS: usize = 20;

/// An error code with the server's description. That of a failed store varies, so a finding quotes it instead.
pub(crate) fn error_code(code: u16) -> String {
    if code == ErrorCode::StoreFailed.number() {
        code.to_string()
    } else {
        tidegate_report::text::error_code(code)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Row {
    Request(Operation, u64),
    Reply(ControlFrame),
    RepeatedAck(FlowAck),
    Unreadable,
    Reconnected,
    Left { is_explicit: bool },
}

/// A row, and the similar ones that followed it.
#[derive(Clone, Copy, Debug)]
struct Repeated {
    at: Option<Time>,
    row: Row,
    count: u64,
}

impl Repeated {
    fn is_continued_by(&self, row: Row) -> bool {
        use ControlFrame::{Error, Refused, Status};
        match (self.row, row) {
            (Row::Request(Operation::Append, first), Row::Request(Operation::Append, next)) => {
                first + self.count == next
            }
            (
                Row::Reply(Error { sequence, code }),
                Row::Reply(Error {
                    sequence: next,
                    code: same,
                }),
            ) => code == same && sequence.0 + self.count == next.0,
            (
                Row::Request(Operation::Ping, _)
                | Row::RepeatedAck(_)
                | Row::Unreadable
                | Row::Reply(Refused(_) | Status(_)),
                _,
            ) => self.row == row,
            _ => false,
        }
    }

    /// Whether it can alternate with another row, as pings do with their replies.
    const fn may_alternate(&self) -> bool {
        matches!(
            self.row,
            Row::Request(Operation::Append | Operation::Ping, _)
                | Row::RepeatedAck(_)
                | Row::Reply(
                    ControlFrame::Error { .. } | ControlFrame::Refused(_) | ControlFrame::Status(_)
                )
        )
    }

    fn label(&self) -> String {
        let run = |from: u64| Run {
            from,
            to: from + self.count - 1,
        };
        let ack = |ack: FlowAck| format!("flow ack {}, flow {}", ack.sequence, ack.messages);
        let text = match self.row {
            Row::Request(Operation::Start, _) => "start: message 1".to_owned(),
            Row::Request(Operation::Append, from) => return run(from).to_string(),
            Row::Request(Operation::Commit, sequence) => format!("commit: message {sequence}"),
            Row::Request(Operation::CommitEob, _) => "end of batch".to_owned(),
            Row::Request(Operation::Ping, sequence) => format!("ping {sequence}"),
            Row::Reply(ControlFrame::Ack(first)) => ack(first),
            Row::RepeatedAck(repeated) => format!("{} again", ack(repeated)),
            Row::Reply(ControlFrame::Gap(gap)) => {
                format!("gap: expected {}, got {}", gap.expected, gap.received)
            }
            Row::Reply(ControlFrame::Error { sequence, code: 0 }) => {
                return format!("{} rejected", run(sequence.0));
            }
            Row::Reply(ControlFrame::Error { sequence, code }) => {
                return format!("{} rejected: {code}", run(sequence.0));
            }
            Row::Reply(ControlFrame::PubAck(ack)) => ack.count.map_or_else(
                || "PubAck".to_owned(),
                |count| format!("PubAck, count {count}"),
            ),
            Row::Reply(ControlFrame::Refused(0)) => "error".to_owned(),
            Row::Reply(ControlFrame::Refused(code)) => format!("error {}", error_code(code)),
            Row::Reply(ControlFrame::Status(code)) => format!("status {}", error_code(code)),
            Row::Unreadable => "reply without a payload".to_owned(),
            Row::Reconnected => "reconnects".to_owned(),
            Row::Left { is_explicit: true } => "unsubscribes".to_owned(),
            Row::Left { is_explicit: false } => "disconnects".to_owned(),
        };
        match self.count {
            1 => text,
            count => format!("{text} ({count} times)"),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Timeline {
    rows: VecDeque<Repeated>,
    omitted: u64,
}

impl Timeline {
    pub(crate) fn push(&mut self, at: Option<Time>, row: Row) {
        let reach = 1 + usize::from(self.rows.back().is_some_and(Repeated::may_alternate));
        let mut recent = self.rows.iter_mut().rev().take(reach);
        if let Some(earlier) = recent.find(|earlier| earlier.is_continued_by(row)) {
            earlier.count += 1;
            return;
        }
        if self.rows.len() == ROWS {
            self.rows.pop_front();
            self.omitted += 1;
        }
        self.rows.push_back(Repeated { at, row, count: 1 });
    }

    /// Draws the rows and the servers' `notices` among them, with times from `origin`, and ends with `alert`.
    pub(crate) fn draw(
        &self,
        origin: Option<Time>,
        notices: &[(Time, &str)],
        cause: &str,
        alert: &str,
    ) -> Diagram {
        let mut diagram = Diagram::new(cause);
        let (publisher, server) = (
            diagram.participant("publisher"),
            diagram.participant("server"),
        );
        let offset = |at: Option<Time>| {
            at.zip(origin)
                .map_or(Time::ZERO, |(at, origin)| at.since(origin))
        };
        let first = self.rows.front().and_then(|row| row.at);
        let mut notices = notices
            .iter()
            .filter(|(at, _)| Some(*at) >= first)
            .peekable();
        let mut at = Time::ZERO;
        for row in &self.rows {
            while let Some((time, text)) = notices.next_if(|(time, _)| Some(*time) < row.at) {
                diagram.alert(offset(Some(*time)), server, *text);
            }
            at = at.max(offset(row.at));
            match row.row {
                Row::Request(..) => diagram.message(at, publisher, server, row.label()),
                Row::Reconnected | Row::Left { .. } => diagram.note(at, publisher, row.label()),
                Row::Reply(_) | Row::RepeatedAck(_) | Row::Unreadable => {
                    diagram.message(at, server, publisher, row.label());
                }
            }
        }
        diagram.alert(at, publisher, alert);
        diagram.steps[0].omitted = self.omitted;
        diagram
    }
}
