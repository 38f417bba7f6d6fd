//! Judges the traffic of an external client.

use std::collections::VecDeque;
use std::process::ExitStatus;

use serde::Serialize;

use super::Served;
use crate::run::signal_of;
use tidegate_core::diagram::Diagram;
use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_driver::watch::Observers;
use tidegate_model::event::{Event, ExtendedEvent, Observer};
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_model::nats::header::Status;
use tidegate_observe::judge::ClientChecks;
use tidegate_observe::measure::{BatchOutcome, Totals};
use tidegate_report::diagram::{self, Explainer};
use tidegate_report::document::{Banner, Line, Tone};
use tidegate_report::{self as report, Stall, Verdict, Violation, printable};
use tidegate_scenario::facade::Convert as _;
use tidegate_scenario::{Config, Expect, Publishers};
use tidegate_sim::program::{RetryReview, nothing_to_judge};

/// A real client cannot be replayed, so this many recent events are kept for the diagram.
const HISTORY: usize = 1 << 19;
/// The client's ack timeout is unknown. Giving up after a wait of at least this long can be a stall.
const SHORTEST_STALL: Time = Time::from_millis(100);
/// The number of connections that are checked for stalls.
const PUBLISHERS: u32 = 100_000;

/// The observers of one run of the command.
pub(super) struct Evidence {
    observers: Observers<'static>,
    history: VecDeque<(Time, Event)>,
}

/// How the command ended, and what its traffic showed that events cannot express.
pub(super) struct CommandEnd {
    /// Its exit status, or why it was killed.
    pub(super) status: Result<ExitStatus, String>,
    /// The number of messages with an invalid reply subject.
    pub(super) malformed: u64,
    pub(super) has_unrecovered_failure: bool,
    /// What it did after an atomic batch had failed.
    pub(super) retries: RetryReview,
}

/// The verdict on one run of the command.
#[derive(Serialize)]
pub(super) struct Judged {
    #[serde(flatten)]
    served: Served,
    verdict: Verdict,
    pub(super) expected: bool,
    unmet: Vec<String>,
    notes: Vec<String>,
    /// Null if a signal ended the command.
    exit_code: Option<i32>,
    violations: Vec<Violation>,
    stalls: Vec<Stall>,
    totals: Totals,
    diagram: Option<Diagram>,
}

impl Evidence {
    pub(super) fn new(config: &Config) -> Self {
        let mut config = config.clone();
        config.publishers = vec![Publishers {
            count: PUBLISHERS,
            ack_timeout: Span(SHORTEST_STALL),
            errors_count_as_acks: true,
            ..Publishers::default()
        }];
        let mut observers = Observers::of(&config, true, None);
        observers.check_clients(ClientChecks::Wire);
        Self {
            observers,
            history: VecDeque::new(),
        }
    }

    /// Reaches the verdict.
    pub(super) fn judge(
        mut self,
        config: &Config,
        enforce: bool,
        served: Served,
        end: CommandEnd,
    ) -> Judged {
        let CommandEnd {
            status,
            malformed,
            has_unrecovered_failure,
            retries,
        } = end;
        self.observers.settle();
        let seen = self
            .observers
            .finish(self.history.back().map_or(Time::ZERO, |(at, _)| *at));
        let violations: Vec<Violation> = seen
            .findings
            .violations
            .into_iter()
            .chain(retries.violations)
            .map(Into::into)
            .collect();
        let stalls: Vec<Stall> = seen.findings.stalls.into_iter().map(Into::into).collect();
        let totals = seen.summary.totals;
        let expect = if enforce {
            config.expect.clone()
        } else {
            allowances(&config.expect)
        };
        let mut judgement = report::judge(&expect.convert(), &totals, &violations, &stalls, None);

        let exit_code = status.as_ref().ok().and_then(ExitStatus::code);
        // The exit status is the only evidence of what the client's calls returned, so a pass needs 0. In the
        // simulator an unexplained one is a violation, so it agrees with an expected violation here too.
        let is_excused = |status: ExitStatus| match expect.verdict {
            Verdict::Pass => false,
            Verdict::Violation => true,
            _ => has_unrecovered_failure && signal_of(status).is_none(),
        };
        let exit_problem = match status {
            Ok(status) if status.success() || is_excused(status) => None,
            Ok(status) => Some(format!("the command failed ({status})")),
            Err(reason) => Some(format!("the command was killed because {reason}")),
        };
        let mut problems: Vec<_> = exit_problem.into_iter().collect();
        let mut endings = totals.batches.endings.iter();
        if expect.verdict == Verdict::Pass
            && endings.any(|ending| ending.outcome == BatchOutcome::ClientError)
        {
            problems.push("the command left a batch without a commit".to_owned());
        }
        if malformed > 0 {
            problems.push(format!(
                "malformed fast-ingest reply subjects (error 10206 or 10207): {malformed}"
            ));
        } else if served.seen.connections == 0 {
            problems.push(
                "the command never connected; it must use the address in NATS_URL".to_owned(),
            );
        } else if totals.batches.started == 0 {
            problems.push(nothing_to_judge(config).to_owned());
        }
        if judgement.verdict == Verdict::Pass && !problems.is_empty() {
            judgement.verdict = Verdict::Failed;
        }
        judgement.unmet.extend(problems);

        let mut notes: Vec<String> = (0..)
            .zip(&config.faults)
            .filter(|(index, _)| {
                seen.summary
                    .faults
                    .iter()
                    .all(|fired| fired.fault != *index)
            })
            .map(|(index, fault)| format!("fault {index} ({}) never fired", fault.word()))
            .collect();
        notes.extend(retries.doubt.map(str::to_owned));
        let has_no_responders = totals.errors.contains_key(&Status::NO_RESPONDERS.code);
        if (served.seen.unheard > 0 || has_no_responders)
            && served.seen.batches + served.seen.atomic_committed == 0
        {
            notes.push(format!(
                "check the subject: {}",
                super::served(&config.stream)
            ));
        }
        if totals
            .errors
            .contains_key(&ErrorCode::AtomicDisabled.number())
        {
            notes.push("atomic batches need stream.allow_atomic = true".to_owned());
        }
        if expect != config.expect {
            notes.push("[expect] only permits errors and gaps; add --expect to enforce its verdict and counts".to_owned());
        }
        let diagram = Explainer::of(config, &violations, &stalls).map(|mut explainer| {
            explainer.see_all(self.history.make_contiguous());
            explainer.finish()
        });
        Judged {
            served,
            verdict: judgement.verdict,
            expected: judgement.unmet.is_empty(),
            unmet: judgement.unmet,
            notes,
            exit_code,
            violations,
            stalls,
            totals,
            diagram,
        }
    }
}

impl Observer for Evidence {
    fn see(&mut self, at: Time, event: &Event) {
        self.observers.see(at, event);
        if self.history.len() == HISTORY {
            self.history.pop_front();
        }
        self.history.push_back((at, *event));
    }

    fn see_extended(&mut self, at: Time, event: &ExtendedEvent) {
        self.observers.see_extended(at, event);
    }
}

/// The part of `[expect]` that holds for any client: the errors and gaps that the faults cause.
fn allowances(expect: &Expect) -> Expect {
    let has_gaps = expect.gaps.max(expect.gaps_min).max(expect.gaps_max) > Some(0);
    Expect {
        errors: expect.errors.clone(),
        gaps_max: has_gaps.then_some(u64::MAX),
        ..Expect::default()
    }
}

impl Judged {
    /// The verdict for Markdown and JUnit reports.
    pub(super) fn banner(&self, replay: &str) -> Banner {
        let tone = if self.expected { Tone::Good } else { Tone::Bad };
        let mut banner = Banner::new(&self.served.file, tone, self.badge());
        banner.subject.push(self.served.file.as_str().into());
        let (unmet, notes) = (self.unmet.iter(), self.notes.iter());
        let lines = &mut banner.lines;
        lines.extend(unmet.map(|line| Line::labelled(Tone::Bad, "unmet", line.as_str())));
        lines.extend(notes.map(|line| Line::note(line.as_str())));
        if !self.expected {
            lines.push(Line::replay(replay));
            lines.extend(tidegate_scenario::replay_note(replay).map(Line::note));
        }
        banner
    }

    fn badge(&self) -> String {
        let verdict = format!("{:?}", self.verdict).to_uppercase();
        match (self.verdict == Verdict::Pass, self.expected) {
            (true, false) => "FAILED (expectations not met)".to_owned(),
            (false, true) => format!("{verdict} (as expected)"),
            _ => verdict,
        }
    }

    pub(super) fn text(&self) -> String {
        let badge = self.badge();
        let Totals {
            batches,
            published,
            gaps,
            pings,
            ..
        } = &self.totals;
        let mut text = format!(
            "{badge}  {}  batches {}, published {published}, stored {}, gaps {gaps}, pings {pings}\n",
            printable(&self.served.file),
            batches.started,
            self.served.seen.stored + self.served.seen.atomic_stored,
        );
        for (label, lines) in [("unmet", &self.unmet), ("note", &self.notes)] {
            text.extend(
                lines
                    .iter()
                    .map(|line| format!("{label}  {}\n", printable(line))),
            );
        }
        if let Some(found) = &self.diagram {
            text += &(diagram::text_after(&text, found) + "\n");
        }
        text
    }
}
