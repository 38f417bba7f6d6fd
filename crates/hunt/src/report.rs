//! The result of a hunt, as data and as text.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::tally::Group;
use crate::{BaselineComparison, KnownBug, Subject, Tally};

/// The result of a hunt. `Display` renders it for a terminal or a failed test.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Report {
    /// The number of seeds checked.
    pub seeds: u64,
    /// The first and last seed, if any was checked.
    pub seed_range: Option<(u64, u64)>,
    /// The number of seeds with at least one problem.
    pub failing_seeds: u64,
    /// The search was interrupted.
    pub partial: bool,
    /// For a clean hunt, the upper 95% confidence bound on the probability that a seed fails.
    pub failure_rate_below: Option<f64>,
    /// One finding per cause, smallest first. With a baseline, only the new causes.
    pub findings: Vec<Finding>,
    /// The causes that were found but did not match the filter.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filtered: Vec<FilteredCause>,
    /// How often each protocol state was reached.
    pub coverage: Vec<Coverage>,
    /// What was hunted, if the command line recorded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<Subject>,
    /// The comparison with an earlier hunt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub baseline: Option<BaselineComparison>,
}

/// One cause of failure, with a shrunk scenario that reproduces it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Finding {
    /// The class of failure, such as `stall` or `violation`.
    pub kind: String,
    /// Identifies the cause.
    pub id: String,
    /// The cause in one sentence.
    pub cause: String,
    /// The bug of the program's client package that explains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known_bug: Option<KnownBug>,
    /// Tells unrelated failures with the same ID apart, such as crashes with different messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<String>,
    /// The path of the scenario, once it is saved.
    pub file: Option<String>,
    /// The number of faults in the scenario.
    pub faults: u64,
    /// The number of messages in the scenario.
    pub messages: u64,
    /// The seed whose case was shrunk.
    pub seed: u64,
    /// The number of seeds that failed with this cause.
    pub occurrences: u64,
    /// Shrinking finished within its time limit.
    pub minimal: bool,
    /// The scenario fails only with its own seed and timing, not with all others that were tried.
    pub timing_dependent: bool,
    /// Further explanation, such as a change that removes the problem.
    pub notes: Vec<String>,
    /// The trace hash of a replay.
    pub trace_hash: Option<String>,
    /// The command of the program under test, which a replay needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Whether that command needs `--go-overlay`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub go_overlay: bool,
    /// The version or folder of the real server that it was found in, which a replay needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub real_server: Option<String>,
    /// Whether a real server does the same. Absent unless that was tried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmed: Option<Confirmed>,
    /// The path of the scenario with which the real server did the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmed_file: Option<String>,
    /// The log of each real server during a replay.
    #[serde(skip)]
    pub logs: Vec<String>,
    /// The text of the scenario file. It is empty if the replay failed, and a note says why.
    pub scenario: String,
    /// An HTML report of the replay.
    #[serde(skip)]
    pub page: Option<String>,
}

/// Whether a real server does what the model did.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Confirmed {
    /// A run on the real server had the same cause.
    Confirmed,
    /// None of the runs that were tried had it, which does not rule it out.
    NotConfirmed,
    /// The scenario needs something that only the model has.
    NotApplicable,
}

/// A cause of failure that was counted but not shrunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FilteredCause {
    /// The class of failure.
    pub kind: String,
    /// Identifies the cause.
    pub id: String,
    /// The seed of the smallest case.
    pub seed: u64,
    /// The number of seeds that failed with this cause.
    pub occurrences: u64,
    /// The bug of the program's client package that explains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known_bug: Option<KnownBug>,
    /// Tells unrelated failures with the same ID apart, such as crashes with different messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<String>,
}

/// How often a protocol state was reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Coverage {
    /// The name of the state.
    pub state: String,
    /// The number of seeds that reached it.
    pub seeds: u64,
}

impl Report {
    pub(crate) fn new(
        states: &[&str],
        tally: &Tally,
        mut findings: Vec<Finding>,
        filtered: &[&Group],
    ) -> Self {
        let filtered = filtered.iter().filter_map(|group| group.summary());
        findings
            .sort_by_cached_key(|one| (one.faults, one.messages, one.kind.clone(), one.id.clone()));
        let counts = tally.reached.iter().copied().chain(std::iter::repeat(0));
        let coverage = states.iter().zip(counts).map(|(&state, seeds)| Coverage {
            state: state.to_owned(),
            seeds,
        });
        let is_clean = tally.seeds > 0 && tally.failing_seeds == 0;
        Self {
            seeds: tally.seeds,
            seed_range: tally.range,
            failing_seeds: tally.failing_seeds,
            partial: tally.partial,
            // The Clopper-Pearson bound for zero failures, about 3 / seeds.
            failure_rate_below: is_clean.then(|| 1.0 - 0.05_f64.powf(1.0 / tally.seeds as f64)),
            findings,
            filtered: filtered.collect(),
            coverage: coverage.collect(),
            subject: None,
            baseline: None,
        }
    }

    fn write_coverage(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (reached, missed): (Vec<_>, Vec<_>) =
            self.coverage.iter().partition(|state| state.seeds > 0);
        writeln!(
            f,
            "\nReached {} of {} protocol states.",
            reached.len(),
            self.coverage.len()
        )?;
        if self.failing_seeds == 0 {
            for Coverage { state, seeds } in reached {
                writeln!(f, "{:>16}  {state}", counted(*seeds, "seed"))?;
            }
        }
        if !missed.is_empty() {
            let names: Vec<_> = missed.iter().map(|missed| missed.state.as_str()).collect();
            writeln!(f, "Not reached: {}.", names.join(", "))?;
        }
        Ok(())
    }
}

/// A precision, as in `{report:.3}`, limits how many findings are shown in full. Each further one gets a line.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = match self.baseline {
            Some(_) => "new finding",
            None => "finding",
        };
        match self.findings.len() {
            0 => write!(f, "No {noun}s")?,
            count => write!(f, "{}", counted(count as u64, noun))?,
        }
        if !self.filtered.is_empty() {
            write!(f, " with the selected causes")?;
        }
        write!(f, " in {}", counted(self.seeds, "seed"))?;
        if let Some((first, last)) = self.seed_range {
            write!(f, " ({first}..{last})")?;
        }
        writeln!(f, "{}.", if self.partial { "; interrupted" } else { "" })?;
        if let Some(rate) = self.failure_rate_below.filter(|rate| *rate <= 0.5) {
            let runs = counted((1.0 / rate) as u64, "generated run");
            writeln!(
                f,
                "This rules out a failure rate above 1 in {runs}, with 95% confidence."
            )?;
        }
        let in_full = f.precision().unwrap_or(usize::MAX).min(self.findings.len());
        let (first, further) = self.findings.split_at(in_full);
        for finding in first {
            write!(f, "\n{finding}")?;
        }
        if !further.is_empty() {
            writeln!(f, "\nFurther findings:")?;
        }
        for finding in further {
            let seeds = counted(finding.occurrences, "seed");
            writeln!(f, "{seeds:>16}  {}", finding.summary())?;
        }
        if !self.filtered.is_empty() {
            writeln!(f, "\nOther causes, not shrunk:")?;
        }
        for other in &self.filtered {
            let seeds = counted(other.occurrences, "seed");
            writeln!(f, "{seeds:>16}  {other}")?;
        }
        if let Some(baseline) = &self.baseline {
            write!(f, "{baseline}")?;
        }
        self.write_coverage(f)
    }
}

impl Finding {
    /// The finding without its scenario.
    pub fn summary(&self) -> FilteredCause {
        FilteredCause {
            kind: self.kind.clone(),
            id: self.id.clone(),
            seed: self.seed,
            occurrences: self.occurrences,
            known_bug: self.known_bug.clone(),
            signature: self.signature.clone(),
        }
    }
}

impl fmt::Display for FilteredCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind, self.id)?;
        if let Some(signature) = &self.signature {
            write!(f, " ({signature})")?;
        }
        if let Some(bug) = &self.known_bug {
            write!(f, " (known bug in {} {})", bug.package, bug.version)?;
        }
        Ok(())
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}\n  {}", self.kind, self.id, self.cause)?;
        if let Some(bug) = &self.known_bug {
            writeln!(f, "  {bug}")?;
        }
        if self.timing_dependent {
            writeln!(f, "  A race: other seeds or latencies may not trigger it.")?;
        }
        for note in &self.notes {
            writeln!(f, "  {note}")?;
        }
        writeln!(
            f,
            "  Seen in {}; {} to {} and {}.",
            counted(self.occurrences, "seed"),
            if self.minimal {
                "shrunk"
            } else {
                "partly shrunk"
            },
            counted(self.faults, "fault"),
            counted(self.messages, "message"),
        )?;
        match &self.file {
            Some(file) => writeln!(f, "  {file}"),
            None => self
                .scenario
                .lines()
                .try_for_each(|line| writeln!(f, "    {line}")),
        }
    }
}

/// Formats `1 seed` or `12,000 seeds`.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    let mut digits = count.to_string();
    for position in (1..digits.len().saturating_sub(2)).rev().step_by(3) {
        digits.insert(position, ',');
    }
    format!("{digits} {noun}{}", if count == 1 { "" } else { "s" })
}
