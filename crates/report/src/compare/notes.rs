//! What a reader of a comparison has to know beside its figures.

use super::settings::differing_settings;
use super::{Basis, Metric, Pair, Row, SideDigest};

impl Pair<'_> {
    pub(super) fn notes(&self, rows: &[Row], missing: &[Metric]) -> Vec<String> {
        let mut notes = Vec::new();
        for (which, side) in [("baseline", self.baseline), ("candidate", self.candidate)] {
            notes.extend(of_side(which, side));
        }
        if !missing.is_empty() {
            let words: Vec<&str> = missing.iter().map(|metric| metric.title()).collect();
            notes.push(format!(
                "judged by what was not measured in every run: {}",
                words.join(", ")
            ));
        }
        notes.extend(self.certainty(rows).map(str::to_owned));
        if let (Some(base), Some(new)) =
            (self.baseline.sample.first(), self.candidate.sample.first())
        {
            notes.extend(differing_settings(base, new));
        }
        notes
    }

    /// What the intervals leave out, or why there are none.
    fn certainty(&self, rows: &[Row]) -> Option<&'static str> {
        let has = |basis| rows.iter().any(|row| row.basis == basis);
        let single = [self.baseline, self.candidate].map(|side| side.summary.runs == 1);
        match single {
            [false, false] => None,
            [true, true] if has(Basis::Slices) => Some(
                "a side has one run: intervals come from its time slices and leave out what changes \
                 from run to run; compare several runs of each side, made in turn",
            ),
            [true, true] => Some(
                "a side has one run, too short or from a file too old to say how sure its figures are, \
                 or not as sure as is asked for",
            ),
            [_, _] => Some(
                "one side has a single run, so that nothing says how sure a change is; give both sides \
                 several runs",
            ),
        }
    }
}

fn of_side(which: &str, side: &SideDigest) -> Vec<String> {
    let total = side.summary.runs;
    [
        (side.summary.unexpected, "did not meet expectations"),
        (side.partial, "ended early"),
        (
            side.other_settings,
            "have different settings from its first run",
        ),
        (
            side.duplicates,
            "are duplicates: the same seed gives the same run, which understates the variance",
        ),
    ]
    .into_iter()
    .filter(|(runs, _)| *runs > 0)
    .map(|(runs, what)| format!("{runs} of {total} runs of the {which} {what}"))
    .collect()
}
