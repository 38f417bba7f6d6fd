//! Finds the range of total offered rate that meets an SLO, and what limits it.

mod bottleneck;
mod charts;
mod degraded;
pub(crate) mod nodes;
mod range;
mod relief;
mod report;
mod resource;
mod search;
mod usl;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};
use tidegate_core::machine::Time;
use tidegate_observe::measure::NodeUsage;
use tidegate_scenario::{ClientKind, Slo, Spec};

use self::bottleneck::Bottleneck;
use self::degraded::Degraded;
use self::range::{Range, Subject};
use self::resource::Resource;
use self::search::Probe;
use self::usl::Usl;
use crate::confirmation::LONG_RUN;
use crate::evaluator::slo_of;
use crate::header::Header;
use crate::length::RunLength;
use crate::limit::STEP;
use crate::outage::Outage;
use crate::sim_command::sim_command;
use crate::workload::{FullLoad, LateEvents};
use crate::{Evaluator, Forecast, StudyError, Trial, Vary, calibrate, workload};

/// Live searches disagree, and the answer is the lowest of this many.
const LIVE_REPEATS: usize = 5;
/// The shares of the capacity at which the report shows the latency.
const UTILISATIONS: [f64; 3] = [0.5, 0.7, 0.85];
/// Each point of a curve is a whole search.
const MAX_CURVE_POINTS: usize = 32;

/// The range of offered rates that meets an SLO, and what limits it.
#[derive(Serialize, JsonSchema)]
pub struct Capacity {
    #[serde(flatten)]
    header: Header,
    #[serde(flatten)]
    findings: Findings,
    /// The total rate that the scenario itself offers. Null if it states none.
    need_per_second: Option<f64>,
    /// The number of runs in which the servers replied with each error code.
    server_errors: BTreeMap<u16, usize>,
    /// Whether the scenario's own faults explain those errors.
    #[serde(skip)]
    is_disrupted: bool,
    /// Whether the load has one rate throughout, so that a run's goodput can be compared with it.
    #[serde(skip)]
    has_steady_load: bool,
    #[serde(skip)]
    slo: Slo,
    #[serde(skip)]
    vary: Option<Vary>,
    #[serde(skip)]
    curve_workload: String,
    #[serde(skip)]
    window_advice: Option<String>,
    /// The most messages per second and server that measurements support.
    #[serde(skip)]
    evidence_limit: f64,
}

#[derive(Default, Serialize, JsonSchema)]
struct Findings {
    #[serde(flatten)]
    range: Range,
    /// The maximum rate with the slowest and the fastest costs that fit the calibration's measurements.
    #[serde(skip_serializing_if = "Option::is_none")]
    calibration_range_per_second: Option<[f64; 2]>,
    /// The `sim` command that repeats the runs which confirmed the maximum rate. Absent on real servers, in a library
    /// call, and if flags cannot express the load.
    #[serde(skip_serializing_if = "Option::is_none")]
    sim_command: Option<String>,
    /// Runs at shares of the maximum rate.
    headroom: Vec<Headroom>,
    /// The length of each probe.
    duration_ns: Option<u64>,
    /// The part of that length that is not measured.
    warm_up_ns: Option<u64>,
    /// With `[cluster]`, the load on each node at the maximum rate.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nodes: Vec<NodeUsage>,
    /// The same search with one server down. Null if that was not measured.
    one_server_down: Option<Degraded>,
    /// With `--vary`, the same search for each value.
    points: Vec<Point>,
    /// The scalability model, if the number of publishers was varied.
    usl: Option<Usl>,
}

/// A run at a share of the maximum rate.
#[derive(Serialize, JsonSchema)]
struct Headroom {
    /// That share.
    utilisation: f64,
    #[serde(flatten)]
    probe: Probe,
}

/// The range of rates for one value of a varied key.
#[derive(Serialize, JsonSchema)]
struct Point {
    /// The key and its value.
    values: Value,
    #[serde(flatten)]
    range: Range,
}

impl Capacity {
    /// The highest total rate that meets the SLO, in messages per second. `None` if no rate was confirmed.
    pub const fn max_rate_per_second(&self) -> Option<f64> {
        self.findings.range.max_rate_per_second
    }

    /// The lowest such rate. Below it, messages wait too long for their flow ack, or no rate was probed.
    pub const fn min_rate_per_second(&self) -> Option<f64> {
        self.findings.range.min_rate_per_second
    }

    /// The highest such rate with one server down, if that was measured.
    pub fn one_server_down_per_second(&self) -> Option<f64> {
        self.findings
            .one_server_down
            .as_ref()?
            .range
            .max_rate_per_second
    }

    /// Whether the scenario's own rate is within that range. `None` if it states no rate.
    pub const fn need_met(&self) -> Option<bool> {
        self.findings.range.need_met
    }

    /// The limiting resource, as in the JSON: `window`, `server`, `disk`, `network`, `generator`, `consumers`,
    /// `stream` or `round-trip`.
    pub fn limited_by(&self) -> Option<&'static str> {
        self.findings
            .range
            .bottleneck
            .limited_by
            .map(Resource::name)
    }
}

/// Searches the capacity of the scenario, and of each variant that `vary` lists.
///
/// # Errors
/// The scenario has no acks to measure, a variant is invalid, or the first run failed.
pub fn run(evaluator: &mut Evaluator<'_>, vary: Option<&Vary>) -> Result<Capacity, StudyError> {
    let base = evaluator.scenario;
    check(evaluator, base)?;
    let variants = vary.map_or_else(|| Ok(Vec::new()), |vary| variants(evaluator, vary))?;
    let at_any_rate = |scenario| [1.0, 2.0].map(|rate| workload::at_rate(scenario, rate));
    evaluator.header.workload = workload::describe(evaluator.header.world, &at_any_rate(base));
    let curve_workload = workload::describe(
        evaluator.header.world,
        &variants.iter().flat_map(at_any_rate).collect::<Vec<_>>(),
    );
    evaluator.describe_hardware(base, base);
    let outages = Outage::of_each_server(evaluator, base);
    let repeats = evaluator
        .repeats
        .unwrap_or_else(|| if evaluator.is_live() { LIVE_REPEATS } else { 1 });
    // Variants and the degraded cluster are searched once, unless the user asks for more.
    let other_repeats = evaluator.repeats.unwrap_or(1);
    let others = variants.iter().chain(outages.as_ref().ok().map(|_| base));
    let searches = others.map(|scenario| (scenario, other_repeats));
    let forecast = forecast(evaluator, searches.chain([(base, repeats)]));
    evaluator.begin(forecast);

    let mut findings = Findings::default();
    let mut measure = || {
        let run_length = RunLength::of_saturation(evaluator, base)?;
        let timed = run_length.near_limit(base);
        findings.duration_ns = workload::length(&timed.config).map(Time::as_nanos);
        findings.warm_up_ns = timed.config.warm_up.known().map(Time::as_nanos);
        add_notes(&mut evaluator.header, &timed, repeats);
        evaluator.header.note_restarts(base, &timed);
        let unmeasured = outages.as_ref().err();
        evaluator
            .header
            .notes
            .extend(unmeasured.map(|why| format!("Not measured with one server down: {why}.")));

        survey(evaluator, &mut findings.range, base, run_length, repeats)?;
        findings.write_sim_command(evaluator, &timed);
        findings.measure_headroom(evaluator, &timed)?;
        // No cost of the calibration moves a limit of the stream.
        if let Some(rate) = findings.range.max_rate_per_second
            && findings.range.bottleneck.limited_by != Some(Resource::Stream)
        {
            let factors = calibrate::throughput_range(evaluator, &run_length.compared(&timed))?;
            findings.calibration_range_per_second =
                factors.map(|factors| factors.map(|factor| (rate * factor).round()));
        }
        if let (Ok(outages), Some(healthy)) = (&outages, findings.range.unguarded) {
            let mut degraded = Degraded::find(
                evaluator,
                &timed,
                run_length,
                outages,
                healthy,
                other_repeats,
            )?;
            degraded.range.limit_to(&findings.range);
            findings.one_server_down = Some(degraded);
        }
        vary.map_or(Ok(()), |vary| {
            findings.trace_curve(evaluator, vary, &variants, other_repeats)
        })
    };
    let outcome = measure();
    Ok(Capacity {
        header: evaluator.finish(outcome)?,
        findings,
        need_per_second: workload::total_rate(&base.config),
        server_errors: evaluator.errors.clone(),
        is_disrupted: workload::has_disruptions(&base.config),
        has_steady_load: workload::has_steady_load(base),
        slo: evaluator.slo.clone(),
        vary: vary.cloned(),
        curve_workload,
        evidence_limit: base.evidence_limit(),
        window_advice: crate::tune::window_advice(&base.config),
    })
}

/// Finds the range of a scenario as it is `written`, and what limits it.
fn survey(
    evaluator: &mut Evaluator<'_>,
    range: &mut Range,
    written: &Spec,
    run_length: RunLength,
    repeats: usize,
) -> Result<(), StudyError> {
    let timed = &run_length.near_limit(written);
    let full_load = FullLoad::of(written, timed);
    let saturated = &run_length.saturated(timed);
    let baseline = evaluator.run_one(saturated, 0)?;
    let longer = run_length.lengthened(saturated, &baseline);
    let longer = longer
        .map(|longer| evaluator.run_one(&longer, 0))
        .transpose()?;
    let subject = Subject {
        scenario: timed,
        baseline: longer.as_ref().unwrap_or(&baseline),
        degraded: None,
        full_load: full_load.as_ref(),
        late_events: LateEvents::of(written, evaluator.is_live()),
        is_live: evaluator.is_live(),
    };
    let searches = range.find(evaluator, &subject, repeats)?;
    range.judge_need(evaluator, timed)?;
    workload::warn_if_batches_may_expire(&mut evaluator.header, &timed.config);
    if let Some(max) = range.max_rate_per_second {
        let run = workload::at_rate(timed, max);
        subject
            .late_events
            .warn_if_unreached(&mut evaluator.header, &run, max);
        let carried = range
            .top
            .as_ref()
            .map_or(max, |top| top.throughput_per_second);
        workload::warn_if_tail_unsampled(&mut evaluator.header, &run.config, carried);
        workload::warn_if_batches_may_expire(&mut evaluator.header, &run.config);
    }
    let next_rate = range.unguarded.map(|rate| rate / STEP);
    let full_stream = subject.full_load.zip(next_rate);
    if let Some(stream) = full_stream.and_then(|(it, rate)| Bottleneck::of_full_stream(it, rate)) {
        range.bottleneck = stream;
        return Ok(());
    }
    if subject.fitting_rate() <= 0.0 {
        range.bottleneck.advice = subject.full_load.map(FullLoad::advice);
    }
    // In the simulator, what limits the throughput is known even if no rate meets the SLO.
    if range.max_rate_per_second.is_some() || !(evaluator.is_live() || searches.is_empty()) {
        range.bottleneck = if evaluator.is_live() {
            bottleneck::by_observation(&baseline, &searches)
        } else {
            bottleneck::by_experiment(evaluator, timed, run_length)?
        };
        if !evaluator.is_live() {
            relief::verify(evaluator, &subject, range)?;
        }
        if let Some(top) = &range.top {
            range.bottleneck.locate(subject.baseline, top);
        }
    }
    Ok(())
}

fn forecast<'a>(
    evaluator: &Evaluator<'_>,
    searches: impl Iterator<Item = (&'a Spec, usize)>,
) -> Forecast {
    let upgrades = if evaluator.is_live() {
        0
    } else {
        Resource::ALL.len()
    };
    let mut forecast = Forecast::default();
    for (scenario, repeats) in searches {
        let length = workload::length(&workload::timed(scenario, None).config);
        forecast.add(
            &workload::saturated_for(scenario, length.unwrap_or(Time::ZERO)),
            5 + 7 * repeats + range::EXPECTED_CHECKS + upgrades,
        );
    }
    forecast
}

fn check(evaluator: &Evaluator<'_>, scenario: &Spec) -> Result<(), StudyError> {
    evaluator.check(scenario)?;
    if scenario
        .config
        .publishers
        .iter()
        .any(|group| group.client == ClientKind::Publish)
    {
        return Err(StudyError::Usage(format!(
            "{}: capacity is measured by acks, and client = \"publish\" receives none; use another client",
            scenario.file
        )));
    }
    Ok(())
}

fn variants(evaluator: &Evaluator<'_>, vary: &Vary) -> Result<Vec<Spec>, StudyError> {
    let count = vary.values.len();
    if count > MAX_CURVE_POINTS {
        return Err(StudyError::Usage(format!(
            "--vary {}: {count} values exceed the limit of {MAX_CURVE_POINTS}; use a factor, such as 1..256:x2",
            vary.key
        )));
    }
    let variants = evaluator.variants(evaluator.scenario, 0);
    (0..count)
        .map(|index| {
            let scenario = variants.at(std::slice::from_ref(vary), &[index])?;
            check(evaluator, &scenario).map(|()| scenario)
        })
        .collect()
}

fn add_notes(header: &mut Header, scenario: &Spec, repeats: usize) {
    let arrivals = match workload::total_rate(&scenario.config) {
        Some(_) => {
            "Rates are totals over all publishers, with the workload's own arrival pattern (evenly spaced for --rate)."
        }
        None if workload::is_open_loop(&scenario.config) => {
            "Not every group has a rate to scale, so all publishers get equal Poisson arrivals; the scenario's bursts and proportions are not kept."
        }
        None => "Rates are totals, shared equally by the publishers as Poisson arrivals.",
    };
    let searches = match repeats {
        1 => "one search".to_owned(),
        _ => format!("the lowest of {repeats} searches"),
    };
    let long_run = if workload::is_steady(scenario) {
        format!(" and in a run {LONG_RUN} times as long")
    } else {
        String::new()
    };
    header.notes.push(arrivals.to_owned());
    header.note_method(format!(
        "A capacity comes from {searches}, and is lowered until it holds on fresh seeds{long_run}."
    ));
    let config = &scenario.config;
    let cluster = config.cluster.as_ref();
    if cluster.is_some_and(|cluster| cluster.node_count() > config.stream.replicas) {
        let note = "Placement depends on the seed, as it does on chance in nats-server. The capacity is that of the worst \
                    placement tried, so more nodes may not raise it, and the utilisation is that of one placement.";
        header.notes.push(note.to_owned());
    }
    header.note_run_length(config);
}

impl Findings {
    fn write_sim_command(&mut self, evaluator: &Evaluator<'_>, timed: &Spec) {
        let range = &self.range;
        self.sim_command = range.max_rate_per_second.and_then(|rate| {
            let samples = range.runs().map(|probe| &probe.sample);
            let repeats = range.confirming_repeats.clone();
            sim_command(evaluator, &workload::at_rate(timed, rate), samples, repeats)
        });
    }

    fn measure_headroom(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        scenario: &Spec,
    ) -> Result<(), StudyError> {
        let Some(max_rate) = self.range.max_rate_per_second else {
            return Ok(());
        };
        self.nodes = self
            .range
            .top
            .take()
            .map(|top| top.nodes)
            .unwrap_or_default();
        let rate = |index: usize| max_rate * UTILISATIONS[index];
        let trial = |index| Trial::new(workload::at_rate(scenario, rate(index)), 0);
        evaluator.run(UTILISATIONS.len(), trial, |index, sample| {
            self.headroom.push(Headroom {
                utilisation: UTILISATIONS[index],
                probe: Probe::new(rate(index), sample),
            });
        })
    }

    fn trace_curve(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        vary: &Vary,
        variants: &[Spec],
        repeats: usize,
    ) -> Result<(), StudyError> {
        let mut by_publishers = Vec::new();
        for (index, scenario) in variants.iter().enumerate() {
            let mut range = Range::default();
            evaluator.note_ignored_keys(scenario);
            let own_slo = slo_of(scenario)?.unwrap_or_default();
            let study_slo = std::mem::replace(&mut evaluator.slo, own_slo);
            let outcome = RunLength::of_saturation(evaluator, scenario)
                .and_then(|length| survey(evaluator, &mut range, scenario, length, repeats));
            evaluator.slo = study_slo;
            outcome?;
            by_publishers.extend(
                range
                    .max_rate_per_second
                    .map(|rate| (scenario.config.publisher_count() as f64, rate)),
            );
            self.points.push(Point {
                values: json!({ &vary.key: vary.json(index) }),
                range,
            });
        }
        // With several groups, the varied count is not the number of publishers.
        let one_group = evaluator.scenario.config.publishers.len() == 1;
        if one_group && vary.path().starts_with("publishers") && vary.path().ends_with(".count") {
            self.usl = Usl::fit(&by_publishers);
        }
        Ok(())
    }
}
