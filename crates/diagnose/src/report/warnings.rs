//! Reports the servers' own warnings: a timeline, and a finding for each cause that started a chain of them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_report::text::count;
use time::OffsetDateTime;

use super::{Explanation, Finding, Role, Source, location};
use crate::capture::{Capture, YEAR_UNKNOWN, releases};
use crate::incident::impact::{self, Harm};
use crate::incident::{Episode, History, Mark, Place, cause};
use crate::verdict::{Confidence, Kind, MAX_QUOTES, sentence};

pub(super) const NO_TRACE: &str = "Without tracing, a log shows only what the server warns about. It omits stalls, missing acks and most \
     rejections, such as those of a full stream. To see them, start nats-server with -V, or set `trace: true` and reload it.";

/// The repeats of one warning in one log.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct TimelineEvent {
    /// A cause, or `first-election`.
    pub(crate) event: &'static str,
    /// Its part in what happened.
    pub(crate) role: EventRole,
    /// The cause that started its chain, if it is a consequence.
    follows: Option<&'static str>,
    /// The stream that it concerns. Names are private, so streams are numbered from 1.
    pub(crate) stream: Option<usize>,
    /// The number of repeats.
    pub(crate) count: u64,
    /// The log's timestamp of the first one.
    pub(crate) first_at: Option<String>,
    /// The log's timestamp of the last one.
    pub(crate) last_at: Option<String>,
    /// `FILE:LINE` of its first line.
    pub(crate) location: String,
    /// The fixed part of the server's words.
    words: Option<&'static str>,
    /// The release series that print those words.
    releases: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum EventRole {
    Cause,
    Consequence,
    Routine,
}

/// The warnings and errors that no rule matches.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct UnmatchedReport {
    /// Their number.
    pub(crate) lines: u64,
    /// Their kinds: errors before warnings, and then the most frequent first.
    pub(crate) kinds: Vec<UnmatchedLines>,
}

/// Lines that differ only in names and numbers.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct UnmatchedLines {
    /// Their log level.
    pub(crate) level: &'static str,
    /// The line without anything but the server's own words.
    pub(crate) outline: String,
    /// Their number.
    pub(crate) count: u64,
    /// The log's timestamp of the first one.
    first_at: Option<String>,
    /// The log's timestamp of the last one.
    last_at: Option<String>,
    /// The place of the first one, as `FILE:LINE`.
    pub(crate) location: String,
}

/// A complete history, with the place of each episode.
pub(super) struct Review<'a, 'b> {
    history: &'a History,
    captures: &'a [Capture<'b>],
    /// Oldest first.
    episodes: Vec<(&'a Episode, Place)>,
}

impl<'a, 'b> Review<'a, 'b> {
    pub(super) fn new(history: &'a History, captures: &'a [Capture<'b>]) -> Self {
        let places = history.places(captures.len());
        let mut episodes: Vec<_> = history.episodes.iter().zip(places).collect();
        episodes.sort_by_key(|(episode, _)| episode.first);
        Self {
            history,
            captures,
            episodes,
        }
    }

    pub(super) fn timeline(&self) -> Vec<TimelineEvent> {
        let event = |&(episode, place): &(&Episode, Place)| {
            let root = self.root(place);
            let follows = root.filter(|root| *root != episode.cause);
            let words = episode
                .quotes
                .first()
                .and_then(|quote| quote.statement.words);
            TimelineEvent {
                event: episode.cause,
                role: match (root, follows) {
                    (None, _) => EventRole::Routine,
                    (Some(_), None) => EventRole::Cause,
                    (Some(_), Some(_)) => EventRole::Consequence,
                },
                follows,
                stream: episode.stream,
                count: episode.count,
                first_at: episode.first.at.and_then(timestamp),
                last_at: episode.last.at.and_then(timestamp),
                location: location(episode.first, self.captures),
                words,
                releases: words.map(releases).unwrap_or_default(),
            }
        };
        self.episodes.iter().map(event).collect()
    }

    /// A finding for each root cause that `known` lacks: the most harmful first, and of equals the earliest.
    ///
    /// A trace shows whether publishers survived an incident, so there only a reported loss is a finding by itself.
    pub(super) fn findings(&self, is_untraced: bool, known: &[Finding]) -> Vec<Finding> {
        let mut chains: BTreeMap<&'static str, Vec<&Episode>> = BTreeMap::new();
        for &(episode, place) in &self.episodes {
            if let Some(root) = self.root(place) {
                chains.entry(root).or_default().push(episode);
            }
        }
        let worst = |chain: &[&Episode]| chain.iter().map(|episode| harm(episode.cause)).max();
        let mut chains: Vec<_> = chains
            .into_iter()
            .filter(|(root, _)| is_untraced || harm(root) == Harm::Loss)
            .filter(|(root, _)| known.iter().all(|finding| finding.cause != *root))
            .collect();
        chains.sort_by_key(|(_, chain)| (Reverse(worst(chain)), chain[0].first));
        chains
            .iter()
            .filter_map(|(root, chain)| self.finding(root, chain))
            .collect()
    }

    pub(super) fn unmatched(&self) -> Option<UnmatchedReport> {
        let unmatched = &self.history.unmatched;
        let mut kinds: Vec<_> = unmatched.kinds.iter().collect();
        kinds.sort_by_key(|kind| Reverse((kind.is_error, kind.count)));
        let kinds = kinds.into_iter().map(|kind| UnmatchedLines {
            level: if kind.is_error { "error" } else { "warning" },
            outline: kind.outline.clone(),
            count: kind.count,
            first_at: kind.first.at.and_then(timestamp),
            last_at: kind.last.at.and_then(timestamp),
            location: location(kind.first, self.captures),
        });
        (unmatched.lines > 0).then(|| UnmatchedReport {
            lines: unmatched.lines,
            kinds: kinds.collect(),
        })
    }

    pub(super) fn notes(&self, is_untraced: bool, version: Option<&str>) -> Vec<String> {
        let mut notes = Vec::new();
        if self
            .episodes
            .iter()
            .any(|(_, place)| *place == Place::Routine)
        {
            notes.push(
                "Events in parentheses are not findings. A stream's first election also follows its creation, and a shutdown \
                 that ends every log is taken as deliberate."
                    .to_owned(),
            );
        }
        if self.history.is_condensed {
            notes.push("The timeline is full, so later repeats were merged across time and streams. Split the logs.".to_owned());
        }
        if !is_untraced {
            return notes;
        }
        if self.history.routine_lines > 0 {
            notes.push(format!(
                "Routine lines of starts, route handshakes and shutdowns that are left out: {}.",
                count(self.history.routine_lines)
            ));
        }
        if version.is_some_and(|version| version.starts_with("2.10.")) {
            notes.push("nats-server 2.10 does not limit its ingest queue, so an overload shows as growing memory, not as a warning.".to_owned());
        }
        if matches!(self.captures, [only] if only.has_routes()) {
            notes.push(
                "Add the logs of the other servers. Only a stream's new leader logs its election."
                    .to_owned(),
            );
        }
        for capture in self.captures {
            let name = &capture.name;
            if capture.end.is_none() {
                notes.push(format!(
                    "{name} has no timestamps with fractions of a second, so events that are far apart may be linked. Set logtime: true."
                ));
            }
            if capture.is_truncated() {
                notes.push(format!(
                    "{name} is truncated after line {}.",
                    capture.line_count()
                ));
            }
        }
        notes
    }

    fn root(&self, place: Place) -> Option<&'static str> {
        match place {
            Place::Routine => None,
            Place::Root(index) => Some(self.history.episodes[index].cause),
        }
    }

    /// `chain` has the episodes of `root` and of its consequences, oldest first.
    fn finding(&self, root: &'static str, chain: &[&Episode]) -> Option<Finding> {
        let (own, mut others): (Vec<&Episode>, Vec<&Episode>) =
            chain.iter().partition(|episode| episode.cause == root);
        others.sort_by_key(|episode| Reverse(harm(episode.cause)));
        let mut seen = BTreeSet::new();
        others.retain(|episode| seen.insert(episode.cause));

        let mut explanations = vec![explanation(root, Role::Cause, confidence(root))];
        for episode in &others {
            let mut then = explanation(episode.cause, Role::Consequence, Confidence::Likely);
            // Only the worst consequence is spelled out, and only if it is no milder than the cause.
            if explanations.len() > 1 || harm(episode.cause) < harm(root) {
                (then.effects, then.workaround) = (None, None);
            }
            explanations.push(then);
        }

        let mut phrases = BTreeSet::new();
        let sources = own
            .iter()
            .flat_map(|episode| &episode.quotes)
            .filter(|quote| phrases.insert(quote.statement.words))
            .take(MAX_QUOTES)
            .chain(others.iter().filter_map(|episode| episode.quotes.first()))
            .map(|quote| Source::new(quote, self.captures))
            .collect();

        let lines: u64 = own.iter().map(|episode| episode.count).sum();
        let (first, last) = (
            own.first()?.first,
            own.iter().map(|episode| episode.last).max()?,
        );
        let streams: BTreeSet<_> = own.iter().filter_map(|episode| episode.stream).collect();
        let mut facts = vec![match lines {
            1 => "Logged once".to_owned(),
            _ => format!("Logged {} times", count(lines)),
        }];
        facts.extend(period(first, last));
        facts.extend(streams.first().map(|number| match streams.len() {
            many if self.history.is_condensed => {
                format!("for at least {} of the streams", count(many as u64))
            }
            1 => format!("for stream {number}"),
            many => format!("for {} streams", count(many as u64)),
        }));
        let evidence = format!("{}. {}.", sentence(root), facts.join(" "));
        Some(Finding {
            occurrences: lines,
            ..Finding::explained_by(Kind::Warning, explanations, sources, evidence)
        })
    }
}

/// When something happened, as part of a sentence.
pub(super) fn period(first: Mark, last: Mark) -> Option<String> {
    let (first, last) = (timestamp(first.at?)?, timestamp(last.at?)?);
    Some(if first == last {
        format!("at {first}")
    } else {
        format!("from {first} to {last}")
    })
}

/// A time as the log has it, to the millisecond.
fn timestamp(at: Time) -> Option<String> {
    let time = OffsetDateTime::from_unix_timestamp_nanos(at.as_nanos().into()).ok()?;
    let year = if u64::try_from(time.year()) == Ok(YEAR_UNKNOWN) {
        String::new()
    } else {
        format!("{}/", time.year())
    };
    let (hour, minute, second, millisecond) = time.to_hms_milli();
    Some(format!(
        "{year}{:02}/{:02} {hour:02}:{minute:02}:{second:02}.{millisecond:03}",
        u8::from(time.month()),
        time.day()
    ))
}

fn harm(cause: &str) -> Harm {
    impact::of(cause).map_or(Harm::Unclear, |impact| impact.harm)
}

fn explanation(cause: &'static str, role: Role, confidence: Confidence) -> Explanation {
    Explanation {
        kind: Kind::Warning,
        effects: impact::of(cause).map(|impact| impact.effects),
        ..Explanation::general(cause, role, confidence)
    }
}

fn confidence(root: &str) -> Confidence {
    match root {
        // The log may lack the shutdown, and a stream may have been deleted and created again.
        cause::SERVER_RESTARTED | cause::LEADER_CHANGED => Confidence::Likely,
        // The server itself reported a lost quorum.
        cause::SERVER_ISOLATED => Confidence::Likely,
        _ if harm(root) == Harm::Unclear => Confidence::Possible,
        _ => Confidence::Certain,
    }
}
