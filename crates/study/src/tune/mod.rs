//! Recommends flow and outstanding acks and, for a scenario with faults, ack timeout and ping interval. For async and
//! sync publishers it recommends `in_flight`, and compares that with fast ingest.

mod advice;
mod charts;
mod confirm;
mod limits;
mod margin;
mod price;
mod ranking;
mod reason;
mod report;
mod search;
pub(crate) mod setting;
mod switch;
pub(crate) mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::units::Span;
use tidegate_scenario::{LiveServers, Slo, Spec};

pub use self::confirm::confirm;
use self::limits::{Limits, Verdict};
pub use self::margin::Margin;
use self::margin::{RoundTrip, Stress};
use self::price::ClientBug;
use self::ranking::{Candidate, HEADROOM, LATENCY_SLACK, THROUGHPUT_SLACK};
pub(crate) use self::reason::window_advice;
use self::search::{FINALISTS, Search};
use self::setting::Setting;
use self::switch::Switch;
use self::window::Window;
use crate::header::Header;
use crate::length::RunLength;
use crate::sample::Status;
use crate::sim_command::sim_command;
use crate::workload::{FullLoad, LateEvents};
use crate::{Evaluator, Forecast, StudyError, workload};

/// About how many runs test margins and limits.
const MARGIN_RUNS: usize = 30;
/// The search ends without a recommendation once fresh seeds have refuted this many settings. The failures are then
/// hardly due to the settings, and a further one might pass by luck.
const MAX_REFUTATIONS: usize = 3;
/// A peak throughput is measured over this many of the widest windows that the server allows. The granted flow has
/// ramped up by the end of the warm-up, and the result is within a few percent of a long run's.
const PEAK_WINDOWS: f64 = 6.0;

/// The measured publisher settings, and the best of them.
#[derive(Serialize, JsonSchema)]
pub struct Tuning {
    #[serde(flatten)]
    header: Header,
    /// What the recommendation optimises, in words.
    objective: String,
    /// Which latency `p50_ns`, `p99_ns` and `p999_ns` hold.
    latency: &'static str,
    /// The best setting that holds on fresh seeds. Null if there is none.
    recommended: Option<Candidate>,
    /// The `sim` command that repeats its runs at the stated load. Absent on real servers, in a library call, and if
    /// flags cannot express the load.
    #[serde(skip_serializing_if = "Option::is_none")]
    sim_command: Option<String>,
    /// Why its neighbours are worse.
    reason: Option<String>,
    /// What the recommendation should carry beyond the stated load. Null for a closed loop.
    margin: Option<Margin>,
    /// Whether it does. Null for a closed loop.
    margin_met: Option<bool>,
    /// Up to where the recommendation holds. Null for a closed loop.
    limits: Option<Limits>,
    /// The best setting with two outstanding acks, if the recommendation has one.
    with_two_acks: Option<Candidate>,
    /// The bugs of the scenario's client that rule settings out.
    client_bugs: Vec<ClientBug>,
    /// Whether the settings are ranked by `p99_without_faults_ns`.
    outage_sets_p99: bool,
    /// The setting that comes nearest, if none is recommended.
    closest: Option<Candidate>,
    /// The scenario's own setting.
    current: Option<Baseline>,
    /// The default of most clients: a flow of 100 with two outstanding acks, or 4,000 async publishes in flight.
    default: Option<Baseline>,
    /// The settings that the measurements cannot tell from the recommendation.
    tied: Vec<Setting>,
    /// The settings that no other beats in both p99 and peak throughput, by p99.
    pareto_front: Vec<Setting>,
    /// Every setting that was measured.
    candidates: Vec<Candidate>,
    /// With `--confirm`, what the simulator predicted.
    #[serde(skip_serializing_if = "Option::is_none")]
    simulated: Option<confirm::Prediction>,
    /// For async and sync publishers, what fast ingest would make of the same load.
    #[serde(skip_serializing_if = "Option::is_none")]
    fast_ingest: Option<Switch>,
    /// Whether `closest` passed its repeats, and failed only on a fresh seed.
    #[serde(skip)]
    is_refuted: bool,
    #[serde(skip)]
    search: Search,
    #[serde(skip)]
    slo: Slo,
}

/// The publisher settings that `tune` recommends.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Recommendation {
    /// Requested messages per flow ack.
    pub flow: u16,
    /// Outstanding flow acks at which a publisher waits.
    pub outstanding_acks: u8,
    /// The ack timeout. It is tuned only for scenarios with faults.
    pub ack_timeout: Duration,
    /// The ping interval, likewise. `None` is a third of the ack timeout.
    pub ping_interval: Option<Duration>,
    /// Whether each group should keep its own settings. The other fields are then those of the first group.
    pub per_group: bool,
    /// For a stated rate: the total rate up to which the setting carries the load and meets the SLO.
    pub max_rate_per_second: Option<f64>,
    /// For a stated load: the round trip up to which it does so. `None` on existing servers.
    pub max_round_trip: Option<Duration>,
}

/// A setting to compare with, and the relative change from it to the recommendation.
#[derive(Serialize, JsonSchema)]
struct Baseline {
    #[serde(flatten)]
    candidate: Candidate,
    /// The change in throughput, as a fraction. Null without a recommendation, or if this setting fails.
    throughput_change: Option<f64>,
    /// The same for the peak throughput.
    peak_change: Option<f64>,
    /// The same for the p99.
    p99_change: Option<f64>,
}

/// What is measured once the best setting is known.
#[derive(Default)]
struct Review {
    /// The best setting that holds on fresh seeds.
    confirmed: Option<Setting>,
    /// The best one that passed its repeats, but does not.
    refuted: Option<Setting>,
    sim_command: Option<String>,
    limits: Option<Limits>,
    with_two_acks: Option<Setting>,
    client_bugs: Vec<ClientBug>,
    switch: Option<Switch>,
}

/// Searches the settings of the scenario's fast-ingest publishers or, if it has none, of its async and sync ones.
///
/// # Errors
/// The scenario has no such publisher, or the first run failed.
pub fn run(evaluator: &mut Evaluator<'_>, margin: Option<Margin>) -> Result<Tuning, StudyError> {
    let mut search = prepare(evaluator, evaluator.scenario, margin)?;
    add_notes(evaluator, &search);
    evaluator.begin(forecast(&search));
    let mut review = Review::default();
    let mut measure = || {
        search.run(evaluator)?;
        review.measure(evaluator, &mut search)?;
        review.sim_command = review.confirmed.and_then(|best| {
            let samples = search.candidates.values().flat_map(|one| &one.samples);
            let scenario = best.apply(&search.scenario);
            sim_command(evaluator, &scenario, samples, 0..search.repeats)
        });
        if !search.is_fast() {
            review.switch = Some(Switch::measure(
                evaluator,
                &search,
                review.confirmed,
                margin,
            )?);
        }
        Ok(())
    };
    let outcome = measure();
    Ok(Tuning::conclude(
        evaluator.finish(outcome)?,
        search,
        review,
        evaluator.slo.clone(),
    ))
}

impl Review {
    fn measure(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        search: &mut Search,
    ) -> Result<(), StudyError> {
        workload::warn_if_batches_may_expire(&mut evaluator.header, &search.scenario.config);
        self.confirm_best(evaluator, search)?;
        self.client_bugs = search.client_bugs(evaluator)?;
        if let Some(best) = self.confirmed {
            let throughput = search.candidates[&best].summary.throughput();
            search.late_events.warn_if_unreached(
                &mut evaluator.header,
                &search.scenario,
                throughput,
            );
            let run = &best.apply(&search.scenario).config;
            workload::warn_if_tail_unsampled(&mut evaluator.header, run, throughput);
            for setting in BTreeSet::from([best, search.baselines[0]]) {
                search.measure_loss(evaluator, setting)?;
            }
        }
        Ok(())
    }

    /// Takes the settings from the best on, until one holds on fresh seeds.
    fn confirm_best(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        search: &mut Search,
    ) -> Result<(), StudyError> {
        for _ in 0..MAX_REFUTATIONS {
            // This repeats further settings, one of which may turn out to be the best.
            let with_two_acks = match search.best() {
                Some(best) if best.setting.window.outstanding_acks() == Some(1) => {
                    search.best_with_two_acks(evaluator)?
                }
                _ => None,
            };
            let Some(best) = search.best() else {
                break;
            };
            match search.verdict(evaluator, best)? {
                Verdict::Confirmed(limits) => {
                    self.confirmed = Some(best.setting);
                    self.limits = limits;
                    self.with_two_acks = with_two_acks;
                    // A somewhat larger async window costs no latency, so it is worth another attempt.
                    match limits.and_then(|limits| limits.lacks_margin) {
                        Some(stress) if !search.is_fast() => {
                            search.deny_margin(evaluator, best.setting, stress)?;
                        }
                        _ => break,
                    }
                }
                Verdict::Refuted(refutation) => {
                    self.refuted.get_or_insert(refutation.setting);
                    search.reconsider(evaluator, &refutation)?;
                }
                Verdict::LacksHeadroom(refutation) => {
                    self.refuted.get_or_insert(refutation.setting);
                    search.deny_headroom(evaluator, &refutation)?;
                }
            }
        }
        Ok(())
    }
}

fn add_notes(evaluator: &mut Evaluator<'_>, search: &Search) {
    evaluator.describe_hardware(evaluator.scenario, evaluator.scenario);
    let (written, header) = (evaluator.scenario, &mut evaluator.header);
    header.note_restarts(written, &search.scenario);
    if !search.can_delay && search.is_open_loop() {
        let note = "A longer round trip was not tested, because tidegate cannot add latency to existing servers.";
        evaluator.header.notes.push(note.to_owned());
    }
}

fn prepare(
    evaluator: &mut Evaluator<'_>,
    scenario: &Spec,
    margin: Option<Margin>,
) -> Result<Search, StudyError> {
    let config = &scenario.config;
    if margin.is_some() && !workload::is_open_loop(config) {
        return Err(StudyError::Usage(
            "a margin applies to a stated load; add --rate, or remove --margin".to_owned(),
        ));
    }
    let current = Setting::current(config).ok_or_else(|| {
        StudyError::Usage(format!(
            "{}: atomic and core NATS publishers have no window to tune; use --client fast or --client async, or \
             `tidegate sweep` for other keys",
            scenario.file
        ))
    })?;
    let disrupted = workload::has_disruptions(config);
    let default_repeats = if disrupted || evaluator.is_live() {
        5
    } else {
        3
    };
    let margin = margin.unwrap_or_default();
    let can_delay = evaluator.runner.servers() != Some(LiveServers::Given);
    let wanted = if can_delay {
        margin
    } else {
        margin.with_factor(Stress::RoundTrip, 1.0)
    };
    let (sizes, pilot) = if current.window.is_fast() {
        (
            setting::coarse_flows(scenario, evaluator.is_live()),
            scenario.clone(),
        )
    } else {
        // The present window may be far too small, and the length of the runs must suit the wide ones too.
        let in_flight = current.client_default().window.size();
        let in_flight = in_flight.min(setting::largest_safe_in_flight(config));
        let wide = current.with_window(Window::Async { in_flight });
        (setting::coarse_in_flight(config), wide.apply(scenario))
    };
    let run_length = RunLength::of_saturation(evaluator, &pilot)?;
    let written = scenario;
    let scenario = shortened(written, run_length.or_offered(written), evaluator.is_live());
    let config = &scenario.config;
    let full_load = FullLoad::of(written, &scenario);
    Ok(Search {
        fitting_factor: full_load
            .as_ref()
            .map_or(f64::INFINITY, FullLoad::highest_factor),
        full_load,
        late_events: LateEvents::of(written, evaluator.is_live()),
        saturated: match setting::FlowBudget::of(config) {
            Some(budget) => {
                let widest = budget.widest_window() * u64::from(config.stream.count);
                run_length.saturated_up_to(&scenario, PEAK_WINDOWS * widest as f64)
            }
            None => run_length.compared(&scenario),
        },
        undisrupted: run_length
            .or_offered(&scenario)
            .timed(&workload::undisrupted(&scenario)),
        outage_sets_p99: false,
        wanted,
        required: wanted,
        has_dropped_margin: false,
        needs_headroom: margin.factor(Stress::Load) >= 1.0 + HEADROOM,
        tries_one_ack: true,
        round_trip: RoundTrip::new(&scenario, 0.0, evaluator.is_live()),
        can_delay,
        is_predictable: !evaluator.is_live()
            && workload::is_uniform(&scenario)
            && workload::is_balanced(config)
            && Window::of(&config.publishers[0]).is_some(),
        baselines: [current, current.client_default()],
        template: if disrupted && current.window.is_fast() {
            current.with_safe_timers(config)
        } else {
            current
        },
        sizes,
        repeats: evaluator.repeats.unwrap_or(default_repeats),
        candidates: BTreeMap::new(),
        scenario,
    })
}

/// A steady load, or one with faults and no length, gets the length that suits a study. In the simulator, a
/// steady one that ends soon anyway runs as written.
pub(crate) fn shortened(scenario: &Spec, run_length: RunLength, live: bool) -> Spec {
    let config = &scenario.config;
    let seconds = workload::forecast(config).seconds;
    let is_short = seconds <= workload::MAX_SIM_LENGTH.as_secs_f64();
    // Otherwise the fastest settings would win by finishing before the fault.
    let outruns_faults = config
        .faults
        .iter()
        .filter_map(|fault| fault.from)
        .any(|from| seconds < 3.0 * from.0.as_secs_f64());
    let ends_by_count = !workload::is_open_loop(config) && workload::length(config).is_none();
    if (workload::is_steady(scenario) && (live || !is_short))
        || (outruns_faults && ends_by_count)
        || workload::lacks_length(scenario)
    {
        run_length.timed(scenario)
    } else {
        let mut as_written = scenario.clone();
        workload::imitate_expiry(&mut as_written);
        as_written
    }
}

fn forecast(search: &Search) -> Forecast {
    let windows = search.sizes.len() * search.template.windows_of_size(1).len() * 3 / 2;
    let timers = if search.tunes_timers() {
        search
            .template
            .timer_variants(search.baselines[0], &search.scenario.config)
            .len()
    } else {
        0
    };
    let mut forecast = Forecast::default();
    forecast.add(
        &search.scenario,
        windows + (FINALISTS + 1 + timers) * search.repeats,
    );
    if search.is_open_loop() {
        forecast.add(&search.saturated, windows);
        forecast.add(&search.scenario, MARGIN_RUNS);
    }
    forecast
}

impl Tuning {
    /// The best fast-ingest setting, unless none meets the objective. For async or sync publishers, it is the one that
    /// they would switch to.
    pub fn recommended(&self) -> Option<Recommendation> {
        let (best, limits) = match &self.fast_ingest {
            Some(switch) => (&switch.recommended, switch.limits),
            None => (&self.recommended, self.limits),
        };
        let setting = best.as_ref()?.setting;
        let duration = |span: Span| Duration::from_nanos(span.0.as_nanos());
        Some(Recommendation {
            flow: setting.window.size(),
            outstanding_acks: setting.window.outstanding_acks()?,
            ack_timeout: duration(setting.ack_timeout),
            ping_interval: setting.ping_interval.map(duration),
            per_group: setting.per_group,
            max_rate_per_second: limits.and_then(|limits| limits.rate_per_second),
            max_round_trip: limits
                .and_then(|limits| Some(Duration::from_nanos(limits.round_trip_ns? as u64))),
        })
    }

    /// For async or sync publishers, the best `in_flight`, unless none meets the objective.
    pub fn recommended_in_flight(&self) -> Option<u16> {
        let window = self.recommended.as_ref()?.setting.window;
        (!window.is_fast()).then(|| window.size())
    }

    fn conclude(mut header: Header, search: Search, review: Review, slo: Slo) -> Self {
        let config = &search.scenario.config;
        let margin = search.wanted.describe_all();
        let margin = margin.as_deref().unwrap_or("the load");
        let goal = if search.is_open_loop() && search.is_fast() {
            format!("the lowest response time p99 that carries {margin}")
        } else if search.is_open_loop() {
            format!(
                "the smallest window that carries {margin}, with a response time p99 within {:.0} % of the lowest",
                LATENCY_SLACK * 100.0
            )
        } else {
            format!(
                "the lowest ack latency p99 within {:.0} % of the best throughput",
                THROUGHPUT_SLACK * 100.0
            )
        };
        let objective = goal
            + &header
                .slo
                .as_ref()
                .map_or_else(String::new, |slo| format!(", subject to {slo}"));
        header.note_method(format!("Objective: {objective}."));
        header.note_method(format!(
            "{} settings were measured. Runs per finalist: {}; where they differ, ± gives the 95 % confidence interval.",
            search.candidates.len(),
            search.repeats
        ));
        header.note_run_length(config);
        let ranking = search.ranking();
        let confirmed = review.confirmed.filter(|_| !header.partial);
        let best = confirmed.map(|setting| &search.candidates[&setting]);
        let refuted = review.refuted.map(|setting| &search.candidates[&setting]);
        let limits = review.limits.filter(|_| best.is_some());
        let has_margin = search.has_margin(limits);
        let [current, default] = search.baselines.map(|setting| {
            let candidate = search.candidates.get(&setting)?.clone();
            // The figures of a run that stalled or failed cover only the part that worked.
            let best = best.filter(|_| candidate.summary.status < Status::Failed);
            Some(Baseline {
                throughput_change: best
                    .map(|best| best.summary.throughput() / candidate.summary.throughput() - 1.0),
                peak_change: best.map(|best| best.peak() / candidate.peak() - 1.0),
                p99_change: best.map(|best| best.p99() / candidate.p99() - 1.0),
                candidate,
            })
        });
        Self {
            objective,
            latency: workload::latency_name(config),
            recommended: best.cloned(),
            sim_command: review.sim_command.filter(|_| best.is_some()),
            reason: best.map(|best| reason::explain(&search, best)),
            margin: search.is_open_loop().then_some(search.wanted),
            margin_met: search.is_open_loop().then_some(has_margin),
            limits,
            with_two_acks: review
                .with_two_acks
                .map(|setting| search.candidates[&setting].clone()),
            client_bugs: review.client_bugs,
            outage_sets_p99: search.outage_sets_p99,
            is_refuted: refuted.is_some(),
            closest: refuted
                .or_else(|| ranking.order.first().copied())
                .filter(|_| best.is_none() && !header.partial)
                .cloned(),
            current,
            default,
            tied: best.map_or_else(Vec::new, |best| ranking.tied_with(best)),
            pareto_front: ranking.pareto_front(),
            candidates: search.candidates.values().cloned().collect(),
            simulated: None,
            fast_ingest: review.switch,
            header,
            search,
            slo,
        }
    }
}
