//! Compares a hunt with an earlier one, so that only new causes fail it.

use std::fmt;

use schemars::JsonSchema;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::report::counted;
use crate::{FilteredCause, Finding, Report};

/// The causes that an earlier hunt found. It is deserialised from the [`Report`] of any release.
#[derive(Clone, Debug, Deserialize)]
#[serde(from = "Earlier")]
#[non_exhaustive]
pub struct Baseline {
    file: String,
    causes: Vec<FilteredCause>,
    subject: Option<Subject>,
    /// The command of its findings, which results without a subject record.
    command: Option<String>,
    warnings: Vec<String>,
}

/// What a hunt tested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Subject {
    /// The name of the scenario or client.
    pub scenario: String,
    /// A hash of the settings that stayed fixed.
    pub settings: String,
    /// The command of the program under test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

/// How the causes of a hunt relate to those of its baseline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BaselineComparison {
    /// The path of the baseline.
    pub file: String,
    /// The causes that the baseline lacks. Each is also a finding.
    pub new: Vec<FilteredCause>,
    /// The causes that the baseline has too. They are not shrunk.
    pub known: Vec<FilteredCause>,
    /// The causes of the baseline that did not occur, with its seeds and counts.
    pub no_longer_found: Vec<FilteredCause>,
    /// Reasons to doubt that the baseline fits.
    pub warnings: Vec<String>,
}

/// The fields of a report that a baseline needs. Only a hunt's result has the first three.
#[derive(Deserialize)]
struct Earlier {
    #[serde(rename = "failing_seeds")]
    _failing_seeds: IgnoredAny,
    partial: bool,
    findings: Vec<EarlierFinding>,
    #[serde(default)]
    filtered: Vec<FilteredCause>,
    subject: Option<Subject>,
    baseline: Option<BaselineComparison>,
}

#[derive(Deserialize)]
struct EarlierFinding {
    #[serde(flatten)]
    cause: FilteredCause,
    command: Option<String>,
}

impl From<Earlier> for Baseline {
    fn from(earlier: Earlier) -> Self {
        let mut warnings = Vec::new();
        if earlier.partial {
            warnings.push("its hunt was interrupted, so it may lack causes".to_owned());
        }
        let command = earlier.findings.iter().find_map(|it| it.command.clone());
        let causes = match earlier.baseline {
            // Otherwise repeating a failed hunt in the same folder would make it pass.
            Some(comparison) => {
                if !comparison.new.is_empty() {
                    warnings.push(
                        "its own new findings are still new; to accept them, hunt without --baseline"
                            .to_owned(),
                    );
                }
                [comparison.known, comparison.no_longer_found].concat()
            }
            None => {
                let findings = earlier.findings.into_iter().map(|finding| finding.cause);
                findings.chain(earlier.filtered).collect()
            }
        };
        Self {
            file: String::new(),
            causes,
            subject: earlier.subject,
            command,
            warnings,
        }
    }
}

impl Subject {
    /// Describes a hunt.
    pub const fn new(scenario: String, settings: String, command: Option<String>) -> Self {
        Self {
            scenario,
            settings,
            command,
        }
    }
}

impl Baseline {
    /// Names the baseline's file, and checks that it is about the same `subject`.
    #[must_use]
    pub fn for_hunt(mut self, file: &str, subject: &Subject) -> Self {
        file.clone_into(&mut self.file);
        let command = match &self.subject {
            Some(earlier) => {
                if earlier.settings != subject.settings {
                    self.warnings.push(format!(
                        "it comes from another scenario or other settings ({})",
                        earlier.scenario
                    ));
                }
                &earlier.command
            }
            None => {
                self.warnings.push(
                    "it does not record its scenario or label known bugs, so causes are compared by name \
                     alone; hunt without --baseline for a new one"
                        .to_owned(),
                );
                &self.command
            }
        };
        let is_recorded = self.subject.is_some() || !self.causes.is_empty();
        if is_recorded && *command != subject.command {
            self.warnings.push(match command {
                Some(command) => format!("it comes from another program ({command})"),
                None => "it comes from a hunt without --exec".to_owned(),
            });
        }
        self
    }

    /// Reasons to doubt that the baseline fits.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    pub(crate) fn covers(&self, cause: &FilteredCause) -> bool {
        self.causes.iter().any(|earlier| covers(earlier, cause))
    }

    pub(crate) fn compare(&self, known: Vec<FilteredCause>, report: &Report) -> BaselineComparison {
        let is_gone = |earlier: &&FilteredCause| {
            let mut found = known.iter().chain(&report.filtered);
            !found.any(|cause| covers(earlier, cause))
        };
        BaselineComparison {
            file: self.file.clone(),
            new: report.findings.iter().map(Finding::summary).collect(),
            no_longer_found: self.causes.iter().filter(is_gone).cloned().collect(),
            known,
            warnings: self.warnings.clone(),
        }
    }
}

/// A package's bug does not excuse the same symptom in the application, nor one crash another.
fn covers(earlier: &FilteredCause, cause: &FilteredCause) -> bool {
    let has_same_source = earlier.known_bug.as_ref().is_none_or(|bug| {
        let now = cause.known_bug.as_ref();
        now.is_some_and(|now| now.package == bug.package)
    });
    earlier.kind == cause.kind
        && earlier.id == cause.id
        && has_same_source
        && (earlier.signature.is_none() || earlier.signature == cause.signature)
}

impl fmt::Display for BaselineComparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "\nBaseline {}: {} new, {} known, {} no longer found.",
            self.file,
            self.new.len(),
            self.known.len(),
            self.no_longer_found.len()
        )?;
        for (label, causes) in [("new", &self.new), ("known", &self.known)] {
            for cause in causes {
                let seeds = counted(cause.occurrences, "seed");
                writeln!(f, "{label:>16}  {cause}, in {seeds}")?;
            }
        }
        for cause in &self.no_longer_found {
            writeln!(f, "{:>16}  {cause}", "no longer found")?;
        }
        Ok(())
    }
}
