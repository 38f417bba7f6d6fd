//! Compares the results of `capacity` or `sweep`, point by point.
//!
//! A study keeps estimates and not runs, so a change is significant if the two intervals are disjoint.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tidegate_observe::measure::rounded;
use tidegate_scenario::InputError;

use super::metric::Scale;
use super::{
    AnyMetric, Basis, Candidate, Comparison, FORMAT, Finding, Metric, Row, SideSummary, document,
};
use crate::World;
use crate::document::Document;

/// The confidence level of the intervals that studies report.
const CONFIDENCE: f64 = 0.95;
/// The largest ratio reported; an interval that reaches zero has no finite one.
const MAX_RATIO: f64 = 1e6;
/// The maximum number of points named in one note.
const MAX_LISTED: usize = 5;

/// The figures of a stored `capacity` or `sweep` result.
#[derive(Debug)]
pub struct StudyResult {
    name: String,
    stored: Stored,
}

/// A metric at one point of a study.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct PointMetric {
    /// `capacity`, `capacity-one-server-down`, or the name of a run's metric.
    pub name: &'static str,
    /// The values of the varied keys; empty for the scenario as written.
    pub point: Map<String, Value>,
    #[serde(skip)]
    title: &'static str,
    #[serde(skip)]
    kind: Metric,
}

/// The fields of a study's JSON that a comparison reads. Others are ignored, so that studies can grow.
#[derive(Debug, Deserialize)]
struct Stored {
    tool_version: Option<String>,
    world: World,
    runs: u64,
    partial: bool,
    workload: String,
    hardware: Option<Value>,
    calibration: Option<String>,
    slo: Option<String>,
    config_hash: String,
    /// The name of a sweep's latency. A capacity search has none.
    latency: Option<String>,
    need_met: Option<bool>,
    one_server_down: Option<Point>,
    points: Vec<Point>,
    /// The scenario as written, in a capacity search.
    #[serde(flatten)]
    own: Point,
}

/// A point of either kind of study.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Point {
    values: Map<String, Value>,
    status: Option<String>,
    warnings: Vec<String>,
    max_rate_per_second: Option<f64>,
    max_rate_interval: Option<[f64; 2]>,
    throughput_per_second: Option<Estimate>,
    p50_ns: Option<Estimate>,
    p99_ns: Option<Estimate>,
    p999_ns: Option<Estimate>,
    gap_rate: Option<Estimate>,
    end_to_end_p99_ns: Option<Estimate>,
    delivered_per_second: Option<Estimate>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
struct Estimate {
    mean: f64,
    low: Option<f64>,
    high: Option<f64>,
}

/// A figure that a study tried to measure.
struct Figure {
    metric: PointMetric,
    estimate: Option<Estimate>,
    is_judged: bool,
}

impl StudyResult {
    /// Parses `capacity.json` or `sweep.json`. `name` identifies it in errors and reports.
    ///
    /// # Errors
    /// The text is not the result of one of these studies, or has a newer format.
    pub fn parse(name: &str, text: &str) -> Result<Self, InputError> {
        let error = |line: usize, message: String| InputError {
            file: name.to_owned(),
            line: (line > 0).then_some(line),
            key: None,
            message,
        };
        let invalid = |why: serde_json::Error| {
            let reason = crate::file::without_position(&why);
            error(
                why.line(),
                format!("not a `capacity` or `sweep` result: {reason}"),
            )
        };
        let json: Value = serde_json::from_str(text).map_err(invalid)?;
        crate::file::check_format(&json).map_err(|why| error(0, format!("format: {why}")))?;
        if json
            .get("max_rate_per_second")
            .or_else(|| json.get("keys"))
            .is_none()
        {
            let message =
                "only the results of `sim`, `live`, `capacity` and `sweep` can be compared";
            return Err(error(0, message.to_owned()));
        }
        Ok(Self {
            name: name.to_owned(),
            stored: serde_json::from_str(text).map_err(invalid)?,
        })
    }

    /// The command that made the result: `capacity` or `sweep`.
    pub fn command(&self) -> &'static str {
        self.stored.latency.as_ref().map_or("capacity", |_| "sweep")
    }

    fn summary(&self) -> SideSummary {
        SideSummary {
            name: self.name.clone(),
            world: self.stored.world,
            runs: self.stored.runs,
            unexpected: 0,
            warnings: Vec::new(),
        }
    }

    /// `judged` replaces a sweep's default metrics, unless it is empty.
    fn figures(&self, judged: &[AnyMetric]) -> Vec<Figure> {
        let stored = &self.stored;
        if let Some(latency) = &stored.latency {
            let points = stored.points.iter();
            return points
                .flat_map(|point| point.sweep_figures(latency, judged))
                .collect();
        }
        let points = std::iter::once(&stored.own).chain(&stored.points);
        let capacities = points.map(|point| point.capacity("capacity", "capacity"));
        let degraded = stored.one_server_down.iter();
        let degraded = degraded
            .map(|point| point.capacity("capacity-one-server-down", "with one server down"));
        capacities.chain(degraded).collect()
    }
}

impl Point {
    fn metric(&self, name: &'static str, title: &'static str, kind: Metric) -> PointMetric {
        PointMetric {
            name,
            point: self.values.clone(),
            title,
            kind,
        }
    }

    fn capacity(&self, name: &'static str, title: &'static str) -> Figure {
        // The interval ends at a rate that failed, so the capacity can only be lower than stated.
        let low = self.max_rate_interval.map(|[low, _]| low);
        let high = None;
        Figure {
            metric: self.metric(name, title, Metric::Throughput),
            estimate: self
                .max_rate_per_second
                .map(|mean| Estimate { mean, low, high }),
            is_judged: true,
        }
    }

    fn sweep_figures(&self, latency: &str, judged: &[AnyMetric]) -> Vec<Figure> {
        let [p50, p99, p999] = match latency {
            "response time" => [
                Metric::ResponseP50,
                Metric::ResponseP99,
                Metric::ResponseP999,
            ],
            _ => [Metric::AckP50, Metric::AckP99, Metric::AckP999],
        };
        let publishers = [
            (Metric::Throughput.into(), self.throughput_per_second, true),
            (p50.into(), self.p50_ns, true),
            (p99.into(), self.p99_ns, true),
            (p999.into(), self.p999_ns, false),
            (Metric::GapRate.into(), self.gap_rate, false),
        ];
        let consumers = [
            (AnyMetric::DeliveryRate, self.delivered_per_second, true),
            (AnyMetric::E2eP99, self.end_to_end_p99_ns, true),
        ];
        let consumers = consumers
            .into_iter()
            .filter(|(_, estimate, _)| estimate.is_some());
        let figures = publishers.into_iter().chain(consumers);
        let figures = figures.map(|(metric, estimate, by_default): (AnyMetric, _, _)| Figure {
            metric: self.metric(metric.word(), metric.title(), metric.kind()),
            estimate: estimate.filter(|estimate| {
                estimate.mean > 0.0 || metric.kind().scale() == Scale::Difference
            }),
            is_judged: judged.contains(&metric) || (judged.is_empty() && by_default),
        });
        figures.collect()
    }
}

impl PointMetric {
    fn describe(&self) -> (String, Metric) {
        let title = if self.point.is_empty() {
            self.title.to_owned()
        } else {
            format!("{}: {}", label(&self.point), self.title)
        };
        (title, self.kind)
    }

    /// Equal for the same metric at the same point, however a number is spelled.
    fn key(&self) -> (String, &'static str) {
        (label(&self.point), self.name)
    }
}

/// `flow=5, rtt=2ms`.
fn label(values: &Map<String, Value>) -> String {
    let values = values
        .iter()
        .map(|(key, value)| match (value.as_str(), value.as_f64()) {
            (Some(text), _) => format!("{key}={text}"),
            (_, Some(number)) => format!("{key}={number}"),
            _ => format!("{key}={value}"),
        });
    values.collect::<Vec<_>>().join(", ")
}

impl Comparison<PointMetric> {
    /// Compares each of `candidates` with `baseline`. Changes up to the fraction `tolerance` are
    /// ignored. `judged` replaces the metrics that decide a comparison of sweeps, unless it is empty.
    pub fn of_studies(
        baseline: &StudyResult,
        candidates: &[StudyResult],
        tolerance: f64,
        judged: &[AnyMetric],
    ) -> Self {
        let candidates = candidates.iter();
        Self {
            format: FORMAT,
            tool_version: env!("CARGO_PKG_VERSION").to_owned(),
            confidence: CONFIDENCE,
            tolerance,
            baseline: baseline.summary(),
            candidates: candidates
                .map(|new| compare(baseline, new, tolerance, judged))
                .collect(),
        }
    }

    /// The report for people.
    pub fn document(&self) -> Document {
        document::full(self, PointMetric::describe, Vec::new())
    }
}

fn compare(
    baseline: &StudyResult,
    candidate: &StudyResult,
    tolerance: f64,
    judged: &[AnyMetric],
) -> Candidate<PointMetric> {
    let (base, new) = (&baseline.stored, &candidate.stored);
    let figures = candidate.figures(judged).into_iter();
    let estimates: std::collections::BTreeMap<_, _> = figures
        .map(|figure| (figure.metric.key(), figure.estimate))
        .collect();
    let (mut rows, mut lost, mut gained, mut absent) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for figure in baseline.figures(judged) {
        let list = match (figure.estimate, estimates.get(&figure.metric.key())) {
            (Some(base), Some(Some(new))) => {
                rows.push(row(figure, base, *new, tolerance));
                continue;
            }
            (Some(_), Some(None)) if !new.partial => &mut lost,
            (Some(_), _) => &mut absent,
            (None, Some(Some(_))) => &mut gained,
            (None, _) => continue,
        };
        if figure.is_judged {
            list.push(figure.metric.describe().0);
        }
    }
    let failing = newly_failing(base, new);
    let judged_rows = || rows.iter().filter(|row| row.judged);
    let has = |finding| judged_rows().any(|row| row.finding == finding);
    let is_incomplete = base.partial || new.partial || !absent.is_empty();
    let finding = match () {
        () if has(Finding::Worse) || !lost.is_empty() || !failing.is_empty() => Finding::Worse,
        () if has(Finding::Unclear) || is_incomplete => Finding::Unclear,
        () if has(Finding::Better) || !gained.is_empty() => Finding::Better,
        () if has(Finding::Same) => Finding::Same,
        () => Finding::Unclear,
    };
    let mut notes: Vec<String> = [
        ("passed in the baseline, but not in the candidate", failing),
        ("the candidate achieved no value for", lost),
        ("only the candidate achieved a value for", gained),
        ("the candidate did not measure", absent),
    ]
    .into_iter()
    .filter(|(_, items)| !items.is_empty())
    .map(|(what, items)| format!("{what}: {}", listed(&items)))
    .collect();
    if judged_rows().any(|row| row.interval.is_none()) {
        notes.push(
            "figures without an interval are judged by the tolerance alone; use --repeats 3"
                .to_owned(),
        );
    }
    notes.extend(caveats(base, new));
    Candidate {
        summary: candidate.summary(),
        finding,
        rows,
        notes,
    }
}

fn row(figure: Figure, base: Estimate, new: Estimate, tolerance: f64) -> Row<PointMetric> {
    let kind = figure.metric.kind;
    let change = |from: f64, to: f64| match kind.scale() {
        Scale::Ratio => rounded((to / from).min(MAX_RATIO) - 1.0, 6) + 0.0,
        Scale::Difference => rounded(to - from, 6) + 0.0,
    };
    let ends =
        |estimate: Estimate| [estimate.low, estimate.high].map(|end| end.unwrap_or(estimate.mean));
    let ([base_low, base_high], [new_low, new_high]) = (ends(base), ends(new));
    let interval = if base == new {
        // Identical estimates come from the same simulations, whose errors cancel.
        [0.0; 2]
    } else {
        [change(base_high, new_low), change(base_low, new_high)]
    };
    let has_interval = base.low.is_some() || new.low.is_some();
    let change = change(base.mean, new.mean);
    Row {
        metric: figure.metric,
        baseline: base.mean,
        candidate: new.mean,
        change,
        interval: has_interval.then_some(interval),
        basis: if has_interval {
            Basis::Runs
        } else {
            Basis::Nothing
        },
        hedges_g: None,
        chance_faster: None,
        finding: kind.finding(tolerance, change, Some(interval)),
        judged: figure.is_judged,
    }
}

/// The stated need and the points that are satisfied in `base`, but not in `new`.
fn newly_failing(base: &Stored, new: &Stored) -> Vec<String> {
    let is_ok = |point: &&Point| point.status.as_deref() == Some("ok");
    let passed = base
        .points
        .iter()
        .filter(is_ok)
        .map(|point| label(&point.values));
    let passed: BTreeSet<_> = passed.collect();
    let failing = new
        .points
        .iter()
        .filter(|point| !is_ok(point))
        .filter_map(|point| {
            let (label, status) = (label(&point.values), point.status.as_ref()?);
            passed
                .contains(&label)
                .then(|| format!("{label} ({status})"))
        });
    let misses_need = (base.need_met, new.need_met) == (Some(true), Some(false));
    let need = misses_need.then(|| "the stated load".to_owned());
    need.into_iter().chain(failing).collect()
}

/// Differences in what the studies measured, and reasons not to take them at face value.
fn caveats(base: &Stored, new: &Stored) -> Vec<String> {
    let traits = |study: &Stored| {
        // Older results do not name their hardware.
        let is_known = base.hardware.is_some() && new.hardware.is_some();
        let hardware = study.hardware.as_ref().filter(|_| is_known);
        let hardware = hardware.and_then(Value::as_str);
        [
            ("world", Some(study.world.as_str())),
            ("workload", Some(&*study.workload)),
            ("hardware", hardware),
            ("calibration", study.calibration.as_deref()),
            ("SLO", study.slo.as_deref()),
        ]
        .map(|(name, value)| (name, value.unwrap_or("not stated").to_owned()))
    };
    let differing = traits(base)
        .into_iter()
        .zip(traits(new))
        .filter(|(from, to)| from != to);
    let mut notes: Vec<String> = differing
        .map(|((name, from), (_, to))| format!("the {name} changed from \"{from}\" to \"{to}\""))
        .collect();
    if notes.is_empty() && base.config_hash != new.config_hash {
        notes.push("the scenarios differ; `replay` in each result has its command".to_owned());
    }
    if base.tool_version != new.tool_version {
        let note = "different versions of tidegate made the results, so the method may differ too";
        notes.push(note.to_owned());
    }
    for (which, study) in [("baseline", base), ("candidate", new)] {
        if study.partial {
            notes.push(format!("the {which} ended early"));
        }
        let points = std::iter::once(&study.own).chain(&study.points);
        let codes: BTreeSet<_> = points.flat_map(|point| point.warnings.clone()).collect();
        let codes: Vec<_> = codes.into_iter().collect();
        if !codes.is_empty() {
            notes.push(format!("the {which} has warnings: {}", listed(&codes)));
        }
    }
    notes
}

fn listed(items: &[String]) -> String {
    match items.split_at_checked(MAX_LISTED) {
        Some((first, rest @ [_, ..])) => format!("{}; and {} more", first.join("; "), rest.len()),
        _ => items.join("; "),
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;
    use serde_json::json;
    use tidegate_core::seed::Seed;

    use super::*;

    fn study(mut fields: Value) -> Value {
        let header = json!({
            "format": 1, "world": "sim", "runs": 6, "partial": false, "workload": "w", "config_hash": "0",
        });
        fields
            .as_object_mut()
            .unwrap()
            .extend(header.as_object().unwrap().clone());
        fields
    }

    fn capacity(rate: f64) -> Value {
        study(json!({
            "max_rate_per_second": rate, "max_rate_interval": [rate * 0.98, rate], "need_met": true,
            "one_server_down": { "max_rate_per_second": 500.0 }, "points": [],
        }))
    }

    fn sweep(p99: f64, margin: f64) -> Value {
        let estimate =
            |mean: f64| json!({ "mean": mean, "low": mean - margin, "high": mean + margin });
        let point = |flow, p99| {
            json!({
                "values": { "flow": flow }, "status": "ok", "throughput_per_second": estimate(1e4),
                "p50_ns": estimate(1e3), "p99_ns": estimate(p99),
            })
        };
        study(
            json!({ "keys": ["flow"], "latency": "ack latency", "points": [point(5, 2e3), point(50, p99)] }),
        )
    }

    fn compared(base: &Value, new: &Value) -> Comparison<PointMetric> {
        let [base, new] =
            [base, new].map(|json| StudyResult::parse("s", &json.to_string()).unwrap());
        Comparison::of_studies(&base, &[new], 0.05, &[])
    }

    fn with(mut study: Value, pointer: &str, value: Value) -> Value {
        *study.pointer_mut(pointer).unwrap() = value;
        study
    }

    #[test]
    fn judges_capacity() {
        let edited = |pointer, value| with(capacity(1e3), pointer, value);
        for (candidate, finding) in [
            (capacity(1e3), Finding::Same),
            (capacity(990.0), Finding::Same),
            (capacity(960.0), Finding::Unclear),
            (capacity(900.0), Finding::Worse),
            (capacity(1_200.0), Finding::Better),
            (edited("/max_rate_per_second", Value::Null), Finding::Worse),
            (edited("/need_met", json!(false)), Finding::Worse),
            (
                edited("/one_server_down/max_rate_per_second", json!(400.0)),
                Finding::Worse,
            ),
            (edited("/one_server_down", Value::Null), Finding::Unclear),
            (edited("/partial", json!(true)), Finding::Unclear),
        ] {
            let found = compared(&capacity(1e3), &candidate).candidates.remove(0);
            assert_eq!(found.finding, finding, "{candidate}");
        }
    }

    #[test]
    fn judges_sweep_points() {
        let edited = |pointer, value| with(sweep(4e3, 10.0), pointer, value);
        for (candidate, finding) in [
            (sweep(4_020.0, 10.0), Finding::Same),
            (sweep(5e3, 10.0), Finding::Worse),
            (sweep(4_500.0, 900.0), Finding::Unclear),
            (edited("/points/0/status", json!("stall")), Finding::Worse),
            (edited("/points/0/p99_ns", Value::Null), Finding::Worse),
            (edited("/points/0/values/flow", json!(5.0)), Finding::Same),
            (edited("/points/0/values/flow", json!(6)), Finding::Unclear),
        ] {
            let found = compared(&sweep(4e3, 10.0), &candidate).candidates.remove(0);
            assert_eq!(found.finding, finding, "{candidate}");
        }
        let text = compared(&sweep(4e3, 10.0), &sweep(5e3, 10.0))
            .document()
            .text(false);
        let row = text.lines().find(|line| line.ends_with("worse")).unwrap();
        assert!(
            row.starts_with("* flow=50: ack latency p99") && row.contains("+25 %"),
            "{text}"
        );
    }

    #[test]
    fn survives_damaged_figures() {
        let values = [
            json!(0),
            json!(-1.5),
            json!(1e308),
            json!("x"),
            json!([]),
            Value::Null,
        ];
        let mut generator = Seed(1).generator("damage", 0);
        let mut parsed = 0;
        for _ in 0..60 {
            let mut damaged = sweep(4e3, 10.0);
            for end in ["mean", "low", "high"] {
                if generator.random_bool(0.5) {
                    damaged["points"][1]["p99_ns"][end] =
                        values[generator.random_range(0..values.len())].clone();
                }
            }
            if StudyResult::parse("s", &damaged.to_string()).is_ok() {
                parsed += 1;
                let page = compared(&damaged, &sweep(4e3, 10.0))
                    .document()
                    .html()
                    .unwrap();
                assert!(!page.contains("NaN"), "{damaged}");
            }
        }
        assert!((10..50).contains(&parsed), "{parsed}");
    }
}
