//! A sequence diagram that explains a finding, for any protocol. The report crate renders it.

use std::cmp::Reverse;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::machine::Time;

/// The events that led to a stall or violation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Diagram {
    /// The cause, in one sentence.
    pub cause: String,
    /// The columns, from left to right.
    pub participants: Vec<String>,
    /// The rows, from top to bottom.
    pub steps: Vec<Step>,
}

/// One row of a diagram.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Step {
    /// Time since the start of the run.
    pub at_ns: u64,
    /// How the row is drawn.
    pub kind: StepKind,
    /// The index of the sender, or of the participant that a note or alert concerns.
    pub from: usize,
    /// The index of the receiver. Equal to `from` for a note or alert.
    pub to: usize,
    /// The label.
    pub text: String,
    /// The number of rows omitted just before this one.
    pub omitted: u64,
}

/// How a row is drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum StepKind {
    /// A message.
    Message,
    /// A message that never arrived.
    Lost,
    /// The state of a participant.
    Note,
    /// A fault or a finding.
    Alert,
}

impl Step {
    /// Whether the row is highlighted.
    pub const fn is_notable(&self) -> bool {
        matches!(self.kind, StepKind::Lost | StepKind::Alert)
    }
}

impl Diagram {
    /// Creates an empty diagram.
    pub fn new(cause: impl Into<String>) -> Self {
        Self {
            cause: cause.into(),
            participants: Vec::new(),
            steps: Vec::new(),
        }
    }

    /// The index of the participant with this name, which is added on first use.
    pub fn participant(&mut self, name: impl AsRef<str>) -> usize {
        let name = name.as_ref();
        let known = self.participants.iter().position(|known| known == name);
        known.unwrap_or_else(|| {
            self.participants.push(name.to_owned());
            self.participants.len() - 1
        })
    }

    /// Adds a message.
    pub fn message(&mut self, at: Time, from: usize, to: usize, text: impl Into<String>) {
        self.push(at, StepKind::Message, from, to, text.into());
    }

    /// Adds a message that never arrived.
    pub fn lost(&mut self, at: Time, from: usize, to: usize, text: impl Into<String>) {
        self.push(at, StepKind::Lost, from, to, text.into());
    }

    /// Adds the state of a participant.
    pub fn note(&mut self, at: Time, on: usize, text: impl Into<String>) {
        self.push(at, StepKind::Note, on, on, text.into());
    }

    /// Adds a fault or a finding.
    pub fn alert(&mut self, at: Time, on: usize, text: impl Into<String>) {
        self.push(at, StepKind::Alert, on, on, text.into());
    }

    fn push(&mut self, at: Time, kind: StepKind, from: usize, to: usize, text: String) {
        self.steps.push(Step {
            at_ns: at.as_nanos(),
            kind,
            from,
            to,
            text,
            omitted: 0,
        });
    }

    /// Sorts the rows by time, and keeps the `rows` that are nearest to a highlighted row or the end.
    pub fn truncate(&mut self, rows: usize) {
        self.steps.sort_by_key(|step| step.at_ns);
        let length = self.steps.len();
        let mut distance: Vec<usize> = (0..length).rev().collect();
        for (index, step) in self.steps.iter().enumerate() {
            distance[index] = distance[index].min(match step.kind {
                StepKind::Alert => 0,
                StepKind::Lost => 2,
                _ if index > 0 => distance[index - 1] + 1,
                _ => length,
            });
        }
        for index in (1..length).rev() {
            distance[index - 1] = distance[index - 1].min(distance[index] + 1);
        }
        let rank = |index: usize| (distance[index], Reverse(index));
        let mut ranks: Vec<_> = (0..length).map(rank).collect();
        ranks.sort_unstable();
        let Some(&cutoff) = ranks.get(rows) else {
            return;
        };
        let mut omitted = 0;
        for (index, mut step) in std::mem::take(&mut self.steps).into_iter().enumerate() {
            if rank(index) < cutoff {
                step.omitted += std::mem::take(&mut omitted);
                self.steps.push(step);
            } else {
                omitted += 1 + step.omitted;
            }
        }
    }
}
