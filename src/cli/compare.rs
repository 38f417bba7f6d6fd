//! `tidegate compare`: compares runs with a baseline, with an exit code for CI.

use std::convert::Infallible;
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};

use serde::Serialize;

use super::ci::CiArguments;
use super::report::{ChartFiles, write_charts, write_file};
use super::{Failure, files, print, results};
use tidegate_report::chart::MOST_SIDES;
use tidegate_report::document::Document;
use tidegate_report::{
    AnyMetric, Comparison, Finding, Rules, SideDigest, StudyResult, compare_digests,
    digests_document,
};

const MAX_STUDY_MEBIBYTES: u64 = 256;

const EXAMPLES: &str = "\
Examples:
  tidegate compare results/before results/after
  tidegate compare results/quickstart-sim-seed1 results/quickstart-live-seed1 --out comparison
  tidegate compare main-runs/ branch-runs/ --tolerance 3% --judge throughput,ack-p99 --strict
  tidegate compare before/capacity.json after/capacity.json --markdown summary.md

Each side is a result file, its folder, or a folder of such folders. Use several interleaved runs
per side: single runs cannot show the variance between runs. A candidate is also worse if more of
its runs fail, do not carry the load or lose acknowledged messages.

The results of `capacity` or of `sweep` are compared point by point.

Exit codes: 0 no regression, 1 a regression (with --strict, also an inconclusive comparison),
2 bad usage or an invalid result, 3 output cannot be written, 129, 130 and 143 ended by a signal.";

/// Compare runs or studies with a baseline and detect regressions
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct CompareArguments {
    /// The baseline: a result file or a folder of results
    #[arg(value_name = "BASELINE", value_hint = ValueHint::AnyPath)]
    baseline: PathBuf,
    /// The results to compare with the baseline
    #[arg(required = true, value_name = "CANDIDATE", value_hint = ValueHint::AnyPath, num_args = 1..MOST_SIDES)]
    candidates: Vec<PathBuf>,
    /// Ignore changes up to this size
    #[arg(long, value_name = "PERCENT", default_value = "5%", value_parser = part)]
    tolerance: f64,
    /// Joint confidence level of all findings; not for studies [default: 95%]
    #[arg(long, value_name = "PERCENT", value_parser = confidence)]
    confidence: Option<f64>,
    /// Comma-separated metrics that decide the outcome (default: throughput with response-p50 and
    /// response-p99 for open-loop load, otherwise with ack-p50 and ack-p99; for repeated runs with
    /// consumers, also delivery-rate and e2e-p99)
    #[arg(long, value_name = "METRIC", value_delimiter = ',', value_parser = metric)]
    judge: Vec<AnyMetric>,
    /// Also exit with 1 if the comparison is inconclusive
    #[arg(long)]
    strict: bool,
    /// Write charts and an HTML report to this folder
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    out: Option<PathBuf>,
    /// Print the comparison as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    ci: CiArguments,
}

/// Runs the command.
///
/// # Errors
/// A candidate regressed, a result file is invalid, or the output cannot be written.
pub(super) fn run(arguments: &CompareArguments) -> Result<(), Failure> {
    let paths = [
        std::slice::from_ref(&arguments.baseline),
        &arguments.candidates,
    ]
    .concat();
    arguments.ci.check(&paths)?;
    let studies = paths.iter().map(|path| results::study_file(path));
    let studies = studies.collect::<Result<Vec<_>, _>>()?;
    if studies.iter().all(Option::is_none) {
        return compare_runs(arguments, &paths);
    }
    let studies = paths
        .iter()
        .zip(studies)
        .map(|(path, file)| study(path, file));
    compare_studies(arguments, &studies.collect::<Result<Vec<_>, _>>()?)
}

fn compare_runs(arguments: &CompareArguments, paths: &[PathBuf]) -> Result<(), Failure> {
    let sides = std::thread::scope(|scope| {
        let readers: Vec<_> = paths
            .iter()
            .map(|path| scope.spawn(|| side(path)))
            .collect();
        readers
            .into_iter()
            .map(|reader| {
                reader
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            })
            .collect::<Result<Vec<_>, _>>()
    })?;
    let mut rules = Rules::for_sides(&sides);
    rules.tolerance = arguments.tolerance;
    rules.confidence = arguments.confidence.unwrap_or(rules.confidence);
    if !arguments.judge.is_empty() {
        rules.judged = AnyMetric::all()
            .filter(|metric| arguments.judge.contains(metric))
            .collect();
    }
    let comparison = compare_digests(&sides[0], &sides[1..], &rules);
    // Only the page has charts.
    let charted = sides.into_iter().filter(|_| arguments.out.is_some());
    let document = digests_document(&comparison, charted.collect());
    conclude(arguments, &comparison, &document)
}

fn compare_studies(arguments: &CompareArguments, studies: &[StudyResult]) -> Result<(), Failure> {
    let command = studies[0].command();
    let refuse = |message: &str| Err(Failure::Usage(message.to_owned()));
    if studies.iter().any(|study| study.command() != command) {
        return refuse(
            "a `capacity` result cannot be compared with a `sweep`; name two of one kind",
        );
    }
    if arguments.confidence.is_some() {
        return refuse(
            "--confidence does not apply to studies, which bring their own intervals; remove it",
        );
    }
    if command == "capacity" && !arguments.judge.is_empty() {
        return refuse(
            "--judge does not apply to `capacity` results, which are judged by their rates; remove it",
        );
    }
    let (tolerance, judged) = (arguments.tolerance, &arguments.judge);
    let comparison = Comparison::of_studies(&studies[0], &studies[1..], tolerance, judged);
    for candidate in &comparison.candidates {
        let is_measured = |metric: &&AnyMetric| {
            candidate
                .rows
                .iter()
                .any(|row| row.metric.name == metric.word())
        };
        let name = &candidate.summary.name;
        if candidate.finding != Finding::Unclear {
            continue;
        } else if command == "sweep" && candidate.rows.is_empty() {
            return refuse(&format!(
                "{name}: has no measured point in common with the baseline; use the same --vary"
            ));
        } else if let Some(metric) = judged.iter().find(|metric| !is_measured(metric)) {
            return refuse(&format!(
                "--judge {}: these sweeps do not have this metric",
                metric.word()
            ));
        }
    }
    conclude(arguments, &comparison, &comparison.document())
}

/// Writes and prints a comparison, and judges it.
fn conclude(
    arguments: &CompareArguments,
    comparison: &Comparison<impl Serialize>,
    document: &Document,
) -> Result<(), Failure> {
    let json = serde_json::to_string_pretty(comparison);
    let json = json.expect("comparisons have only string keys, so they serialise") + "\n";
    if let Some(folder) = &arguments.out {
        write_charts(document, &folder.join(""), ChartFiles::All)?;
        write_file(&folder.join("comparison.json"), Ok::<_, Infallible>(&json))?;
        let page = folder.join("comparison.html");
        write_file(&page, document.html())?;
        print::note(&format!("comparison in {}", page.display()));
    }
    print::out(&if arguments.json {
        json
    } else {
        document.text(print::colour())
    })?;
    arguments
        .ci
        .conclude("compare", document, judge(comparison, arguments.strict))
}

/// Whether the comparison passes.
fn judge<M>(comparison: &Comparison<M>, strict: bool) -> Result<(), Failure> {
    let name = |finding| {
        let found = comparison.candidates.iter();
        let found = found.filter(|candidate| candidate.finding == finding);
        found
            .map(|candidate| candidate.summary.name.as_str())
            .collect::<Vec<_>>()
            .join(", ")
    };
    let (worse, unclear) = (name(Finding::Worse), name(Finding::Unclear));
    if !worse.is_empty() {
        return Err(Failure::Unexpected(format!(
            "worse than the baseline: {worse}"
        )));
    }
    if strict && !unclear.is_empty() {
        return Err(Failure::Unexpected(format!(
            "cannot rule out a regression: {unclear}"
        )));
    }
    Ok(())
}

/// Reads the study at `path`, whose result is `file`.
fn study(path: &Path, file: Option<PathBuf>) -> Result<StudyResult, Failure> {
    let name = path.display().to_string();
    let usage = |why: &str| Failure::Usage(format!("{name}: {why}"));
    let file = file.ok_or_else(|| if path.exists() {
usage(
            "is not a `capacity` or `sweep` result, but another side is; name results of one kind",
        )
} else {
usage("no such file or folder")
})?;
    let text = files::read_file(&file, MAX_STUDY_MEBIBYTES).map_err(|why| usage(&why))?;
    Ok(StudyResult::parse(&name, &text)?)
}

/// Reads the runs at `path`.
fn side(path: &Path) -> Result<SideDigest, Failure> {
    let name = path.display().to_string();
    let mut side = SideDigest::new(&name);
    let mut world = None;
    results::for_each_run(&results::files(path)?, |run| {
        if *world.get_or_insert(run.world) != run.world {
            return Err(Failure::Usage(format!(
                "{name}: contains both simulated and live runs; pass them as separate arguments"
            )));
        }
        side.add_report(&run);
        Ok(())
    })?;
    world
        .map(|_| side)
        .ok_or_else(|| Failure::Usage(format!("{name}: contains no runs")))
}

/// Parses a percentage such as `5%` into a fraction.
fn part(text: &str) -> Result<f64, String> {
    // Without the percent sign, 0.5 would be ambiguous.
    let digits = text
        .strip_suffix('%')
        .ok_or("missing percent sign; write for example `5%` or `0.5%`")?;
    let value: f64 = digits
        .trim_end()
        .parse()
        .map_err(|_| "not a number; write for example `5%` or `0.5%`".to_owned())?;
    let value = value / 100.0;
    if (0.0..1.0).contains(&value) {
        Ok(value)
    } else {
        Err("out of range; expected at least 0% and less than 100%".to_owned())
    }
}

fn confidence(text: &str) -> Result<f64, String> {
    let allowed = "out of range; expected 50% to 99.99%";
    let value = part(text).map_err(|why| {
        if why.starts_with("out of range") {
            allowed.to_owned()
        } else {
            why
        }
    })?;
    if (0.5..=0.9999).contains(&value) {
        Ok(value)
    } else {
        Err(allowed.to_owned())
    }
}

fn metric(text: &str) -> Result<AnyMetric, String> {
    // SLOs write e2e_p99.
    let text = text.trim().replace('_', "-");
    AnyMetric::all()
        .find(|metric| metric.word() == text)
        .ok_or_else(|| {
            let known: Vec<_> = AnyMetric::all().map(AnyMetric::word).collect();
            format!("unknown metric; expected one of {}", known.join(", "))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_percentages() {
        assert_eq!(part("5%"), Ok(0.05));
        assert_eq!(metric(" ack-p99").map(AnyMetric::word), Ok("ack-p99"));
        for bad in ["", "x", "0.05", "5", "-1%", "100%", "NaN", "inf", "5 %x"] {
            assert!(part(bad).is_err(), "{bad}");
        }
        assert!(confidence("95%").is_ok());
        for bad in ["20%", "100%"] {
            assert!(
                confidence(bad).unwrap_err().contains("50% to 99.99%"),
                "{bad}"
            );
        }
        let error = metric("speed").unwrap_err();
        assert!(error.contains("throughput, ack-p50"), "{error}");
    }
}
