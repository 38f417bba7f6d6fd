//! A diagnosis as a report.

use tidegate_report::document::{Banner, Block, Document, Line, Table, Text, Tone};
use tidegate_report::text::count;
use tidegate_report::{duration, shell_word};
use tidegate_scenario::ProfileName;

use crate::incident::impact::Effects;
use crate::publishes::PublishTotals;
use crate::report::{
    BatchReport, Diagnosis, EventRole, Explanation, Finding, Role, TimelineEvent, UNKNOWN,
    UnmatchedReport, Verdict, batches,
};
use crate::timeline::error_code;
use crate::verdict::Confidence;

const MAX_ROWS: usize = 20;

impl Diagnosis {
    /// The verdict, each finding with its diagram, the batches or the timeline, and the notes.
    pub fn document(&self) -> Document {
        let total: u64 = self.totals.values().sum();
        let (tone, answer) = match (self.verdict, self.findings.len()) {
            (Verdict::Healthy, _) => (Tone::Good, "HEALTHY".to_owned()),
            (Verdict::Inconclusive, _) => (Tone::Notable, "INCONCLUSIVE".to_owned()),
            (Verdict::Findings, 1) => (Tone::Bad, "1 FINDING".to_owned()),
            (Verdict::Findings, findings) => (Tone::Bad, format!("{findings} FINDINGS")),
        };
        let mut document = Document::new(format!("Diagnosis: {answer}"));
        let mut banner = Banner::new("diagnosis", tone, answer);
        let states = self
            .totals
            .iter()
            .map(|(state, number)| format!("{} {}", count(*number), state.word()));
        if total > 0 {
            let states = states.collect::<Vec<_>>().join(", ");
            banner
                .subject
                .push(format!("{}: {states}", batches(total)).into());
        } else if self.is_untraced {
            banner.subject.push("no tracing".into());
        } else if self.publishes.is_none() {
            banner.subject.push("no fast-ingest batches".into());
        }
        banner
            .subject
            .extend(self.publishes.iter().map(|totals| totals.summary().into()));
        banner.subject.extend(
            self.server_version
                .iter()
                .map(|version| format!("nats-server {version}").into()),
        );
        let leading = if self.verdict == Verdict::Inconclusive {
            self.doubts.len()
        } else {
            0
        };
        let (reasons, notes) = self.notes.split_at(leading);
        banner
            .lines
            .extend(reasons.iter().map(|reason| Line::new(reason.as_str())));
        document.push(banner);
        for finding in &self.findings {
            document.push(finding.banner());
            if let Some(first) = &finding.first {
                document.push(Block::Diagram(finding.diagram.clone()));
                document.push(first.facts());
            }
            for explanation in &finding.explanations {
                document.push(explanation.lines(finding));
            }
        }
        let of_batches = self
            .findings
            .iter()
            .filter(|finding| finding.first.is_some());
        if total > of_batches.count() as u64 {
            document.push(self.table(total));
        }
        document.push(timeline(&self.timeline));
        if let Some(unmatched) = &self.unmatched {
            document.push(unmatched.table());
        }
        document.push(
            notes
                .iter()
                .map(|note| Line::note(note.as_str()))
                .collect::<Vec<_>>(),
        );
        document
    }

    fn table(&self, total: u64) -> Table {
        let mut shown: Vec<_> = self.batches.iter().collect();
        shown.sort_by_key(|batch| (batch.cause.is_none(), batch.long_waits.is_empty()));
        shown.truncate(MAX_ROWS);
        let title = if total > shown.len() as u64 {
            format!(
                "Batches ({} of {}; --json lists more)",
                shown.len(),
                count(total)
            )
        } else {
            "Batches".to_owned()
        };
        let rows = shown.into_iter().map(|batch| {
            vec![
                batch.location.clone(),
                batch.cause.unwrap_or_else(|| batch.state.word()).to_owned(),
                batch.gap.to_owned(),
                batch.flow.to_string(),
                batch.granted(),
                count(batch.messages),
                count(batch.gaps),
                count(batch.errors.values().sum()),
                count(batch.pings),
                batch.longest_wait().unwrap_or_default(),
            ]
        });
        let headings = [
            "first frame",
            "state",
            "gap",
            "flow",
            "granted",
            "messages",
            "gaps",
            "errors",
            "pings",
            "longest wait",
        ];
        Table::new(&title, &headings, rows)
    }
}

/// The earliest events. Routine ones give way to the others.
fn timeline(events: &[TimelineEvent]) -> Table {
    let mut shown: Vec<_> = events.iter().enumerate().collect();
    shown.sort_by_key(|(_, event)| event.role == EventRole::Routine);
    shown.truncate(MAX_ROWS);
    shown.sort_by_key(|(index, _)| *index);
    let title = if events.len() > shown.len() {
        format!(
            "Timeline ({} of {}; --json lists all)",
            shown.len(),
            count(events.len() as u64)
        )
    } else {
        "Timeline".to_owned()
    };
    let rows = shown.into_iter().map(|(_, event)| {
        let first = event.first_at.clone().unwrap_or_default();
        let last = event
            .last_at
            .as_deref()
            .filter(|_| event.count > 1)
            .unwrap_or_default();
        // The date is repeated only if it has changed.
        let last = match last.split_once(' ') {
            Some((date, clock)) if first.starts_with(date) => clock,
            _ => last,
        };
        let name = match event.role {
            EventRole::Cause => event.event.to_owned(),
            EventRole::Consequence => format!("then {}", event.event),
            EventRole::Routine => format!("({})", event.event),
        };
        vec![
            first.clone(),
            last.to_owned(),
            count(event.count),
            name,
            event
                .stream
                .map(|number| number.to_string())
                .unwrap_or_default(),
            event.location.clone(),
        ]
    });
    Table::new(
        &title,
        &["first", "last", "lines", "event", "stream", "see"],
        rows,
    )
}

impl UnmatchedReport {
    fn table(&self) -> Table {
        let shown = &self.kinds[..self.kinds.len().min(MAX_ROWS)];
        let lines: u64 = shown.iter().map(|kind| kind.count).sum();
        let title = if lines < self.lines {
            format!(
                "Other warnings and errors ({} of {} lines)",
                count(lines),
                count(self.lines)
            )
        } else {
            "Other warnings and errors".to_owned()
        };
        let rows = shown.iter().map(|kind| {
            vec![
                kind.location.clone(),
                count(kind.count),
                kind.level.to_owned(),
                kind.outline.clone(),
            ]
        });
        Table::new(&title, &["see", "lines", "level", "outline"], rows)
    }
}

impl PublishTotals {
    fn summary(&self) -> String {
        let states = [
            (self.acknowledged, "acknowledged"),
            (self.rejected, "rejected"),
            (self.unanswered, "unanswered"),
            (self.in_flight, "in flight"),
            (self.unreadable, "unreadable"),
        ];
        let states: Vec<_> = states
            .iter()
            .filter(|(number, _)| *number > 0)
            .map(|(number, state)| format!("{} {state}", count(*number)))
            .collect();
        format!(
            "{}: {}",
            crate::publishes::counted(self.published),
            states.join(", ")
        )
    }
}

impl Effects {
    /// One line for each group of publishers that see the same.
    fn lines(self) -> Vec<Line> {
        let kinds = [
            ("sync", self.sync),
            ("async", self.r#async),
            ("fast ingest", self.fast),
            ("core", self.core),
        ];
        kinds
            .chunk_by(|one, other| one.1 == other.1)
            .map(|group| {
                let names: Vec<_> = group.iter().map(|(name, _)| *name).collect();
                Line::labelled(Tone::Plain, &names.join(", "), group[0].1)
            })
            .collect()
    }
}

impl Finding {
    fn banner(&self) -> Banner {
        let mut banner = Banner::new(self.cause, Tone::Bad, self.kind.word().to_uppercase());
        banner.subject.push(Text::from(match self.confidence {
            Confidence::Unknown => "cause unknown".to_owned(),
            confidence => format!("{} ({})", self.cause, confidence.word()),
        }));
        if let Some(first) = &self.first {
            banner.subject.push(Text::from(match self.occurrences {
                1 => first.location.clone(),
                number => format!("{}, the first at {}", batches(number), first.location),
            }));
        }
        banner.lines.push(Line::new(self.evidence.as_str()));
        banner.lines.extend(self.sources.iter().map(|source| {
            let text = match source.words {
                Some(words) => format!("{}: {words}", source.location),
                None => source.location.clone(),
            };
            Line::labelled(Tone::Plain, "see", text)
        }));
        banner
    }
}

impl Explanation {
    fn lines(&self, finding: &Finding) -> Vec<Line> {
        let label = match self.role {
            Role::Consequence => "then",
            Role::Cause | Role::Alternative if finding.cause == UNKNOWN => "candidate",
            Role::Cause => "cause",
            Role::Alternative => "also possible",
        };
        let confidence = if self.role == Role::Consequence {
            format!(" ({})", self.confidence.word())
        } else {
            String::new()
        };
        let clients = if finding
            .first
            .as_ref()
            .is_none_or(|first| self.profiles == first.profiles)
        {
            String::new()
        } else {
            format!(" (with {})", names(&self.profiles))
        };
        let line = |label: &str, text: String| Line::labelled(Tone::Plain, label, text);
        let mut lines = vec![Line::labelled(
            Tone::Notable,
            label,
            format!("{}{confidence}{clients}: {}", self.cause, self.meaning),
        )];
        lines.extend(self.effects.into_iter().flat_map(Effects::lines));
        if self.role != Role::Alternative || finding.cause == UNKNOWN {
            for bug in &self.known_bugs {
                let (label, whose) = if bug.other_client {
                    ("similar", "A bug of another client: ")
                } else {
                    ("known bug", "")
                };
                lines.push(line(
                    label,
                    format!(
                        "{whose}{} See {} and {}.",
                        bug.about, bug.scenario, bug.source
                    ),
                ));
            }
            lines.extend(
                self.workaround
                    .map(|text| line("workaround", text.to_owned())),
            );
        }
        for reproduction in &self.reproductions {
            let trigger = match reproduction.trigger.as_str() {
                "none" => "no fault",
                trigger => trigger,
            };
            lines.push(line(
                "reproduced",
                format!(
                    "tidegate sim {}  # {trigger}",
                    shell_word(&reproduction.file)
                ),
            ));
            if let Some(confirmation) = &reproduction.confirmation {
                lines.push(line("real server", confirmation.clone()));
            }
        }
        let is_covered =
            self.role == Role::Cause && finding.reproduced && finding.consequence.is_some();
        let was_searched = finding.first.is_some() && self.can_be_reproduced();
        if self.reproductions.is_empty() && was_searched && !is_covered {
            lines.push(Line::muted("not reproduced"));
        }
        lines
    }
}

impl BatchReport {
    fn facts(&self) -> Block {
        let outstanding = self.outstanding_acks.map_or_else(
            || format!("{} or more (inferred)", self.outstanding_acks_at_least),
            |outstanding| outstanding.to_string(),
        );
        let timeout = match (self.ack_timeout_ns, self.ack_timeout_inferred) {
            (None, _) => "unknown".to_owned(),
            (Some(timeout), true) => format!("{} (inferred)", duration(timeout)),
            (Some(timeout), false) => duration(timeout),
        };
        let errors = self
            .errors
            .iter()
            .map(|(code, number)| format!("{} x {}", count(*number), error_code(*code)));
        let connection = self
            .connection
            .map_or_else(String::new, |id| format!(", cid {id}"));
        let start = if self.has_start {
            ""
        } else {
            "; the capture starts mid-batch"
        };
        let facts = [
            ("client", format!("{}{connection}", names(&self.profiles))),
            (
                "settings",
                format!(
                    "flow {}, gap mode {}, outstanding acks {outstanding}, ack timeout {timeout}",
                    self.flow, self.gap
                ),
            ),
            ("granted flow", self.granted()),
            (
                "messages",
                format!(
                    "up to {}, acknowledged up to {}{start}",
                    self.last_sequence, self.acknowledged
                ),
            ),
            ("errors", errors.collect::<Vec<_>>().join(", ")),
            ("longest wait", self.longest_wait().unwrap_or_default()),
        ];
        Block::facts(facts.into_iter().filter(|(_, value)| !value.is_empty()))
    }

    /// The successive flows, abridged.
    fn granted(&self) -> String {
        let mut flows: Vec<_> = self
            .granted_flow
            .iter()
            .map(|change| change.flow.to_string())
            .collect();
        if flows.len() > 5 {
            flows.splice(2..flows.len() - 2, ["…".to_owned()]);
        }
        flows.join(" > ")
    }

    fn longest_wait(&self) -> Option<String> {
        let wait = self.long_waits.iter().max_by_key(|wait| wait.waited_ns)?;
        Some(format!(
            "{} after message {} ({})",
            duration(wait.waited_ns),
            wait.after,
            wait.cause
        ))
    }
}

fn names(profiles: &[ProfileName]) -> String {
    match profiles.len() {
        0 => "no known profile".to_owned(),
        number if number == ProfileName::ALL.len() => "any profile".to_owned(),
        _ => profiles
            .iter()
            .map(|profile| profile.word())
            .collect::<Vec<_>>()
            .join(" or "),
    }
}
