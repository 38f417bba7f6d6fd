//! What a study returns, and whether it met its expectations.

use std::ops::Deref;

use serde::Serialize;
use tidegate_study::{Document, Study};

use crate::Error;

/// The result of a study. It dereferences to the study's findings, and serialises as the command's `--json`.
pub struct StudyReport<F> {
    pub(crate) findings: F,
    pub(crate) document: Document,
    pub(crate) unmet: Option<String>,
    pub(crate) stopped_by: Option<Error>,
}

impl<F> StudyReport<F> {
    /// With `strict`, any warning but those listed is an unmet expectation.
    pub(super) fn new(findings: F, stopped_by: Option<Error>, strict: Option<&[String]>) -> Self
    where
        F: Study,
    {
        let document = findings.document();
        let mut warnings = document.warnings.iter();
        let objection =
            warnings.find(|code| strict.is_some_and(|permitted| !permitted.contains(code)));
        let unmet = if document.success {
            objection.map(|code| format!("--strict: the result has the warning {code}"))
        } else {
            Some(document.answer.clone())
        };
        Self {
            findings,
            document,
            unmet,
            stopped_by,
        }
    }

    /// The answer in one line.
    pub fn answer(&self) -> &str {
        &self.document.answer
    }

    /// Why the command would exit with 1: nothing met the objective, or a strict study has a warning.
    pub fn unmet(&self) -> Option<&str> {
        self.unmet.as_deref()
    }

    /// The codes of the warnings on which the answer rests.
    pub fn warnings(&self) -> &[String] {
        &self.document.warnings
    }

    /// What ended the study early. The report then covers only the finished runs.
    pub const fn stopped_by(&self) -> Option<&Error> {
        self.stopped_by.as_ref()
    }

    /// The report for a terminal.
    pub fn text(&self) -> String {
        self.document.text()
    }

    /// The report as a self-contained page.
    ///
    /// # Errors
    /// A chart cannot be drawn.
    pub fn html(&self) -> Result<String, Error> {
        self.document.html().map_err(|error| Error::Environment {
            message: error.to_string(),
            result: None,
            details: Box::default(),
        })
    }
}

impl<F> Deref for StudyReport<F> {
    type Target = F;

    fn deref(&self) -> &F {
        &self.findings
    }
}

impl<F: Serialize> Serialize for StudyReport<F> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.findings.serialize(serializer)
    }
}

impl<F> std::fmt::Debug for StudyReport<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StudyReport")
            .field("answer", &self.answer())
            .finish_non_exhaustive()
    }
}
