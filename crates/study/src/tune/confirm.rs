//! Searches in the simulator, and lets real servers decide among the best few settings.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_scenario::LiveServers;

use super::ranking::Candidate;
use super::search::Search;
use super::setting::Setting;
use super::switch::Switch;
use super::{MARGIN_RUNS, Margin, Review, Tuning, add_notes, forecast, prepare};
use crate::calibrate::one_way_latency;
use crate::document::{Table, change, nanoseconds, rate};
use crate::sample::Status;
use crate::{Evaluator, Forecast, StudyError};

/// What the simulator predicted for the settings that were then measured.
#[derive(Serialize, JsonSchema)]
pub(super) struct Prediction {
    /// The setting that the simulator chose.
    recommended: Option<Setting>,
    /// The number of settings that were simulated.
    searched: usize,
    /// The simulated figures of the finalists.
    candidates: Vec<Candidate>,
}

/// Like [`run`](super::run), with the search in `simulator` and the finalists measured in `live`.
///
/// # Errors
/// No publisher has a window, the search failed, or the first live run failed.
pub fn confirm(
    simulator: &mut Evaluator<'_>,
    live: &mut Evaluator<'_>,
    margin: Option<Margin>,
) -> Result<Tuning, StudyError> {
    let mut simulated = prepare(simulator, simulator.scenario, margin)?;
    let mut measured = prepare(live, live.scenario, margin)?;
    add_notes(simulator, &simulated);
    add_notes(live, &measured);
    let knows_network =
        simulator.header.is_calibrated || simulator.scenario.is_explicit("network.latency");
    if live.runner.servers() == Some(LiveServers::Given)
        && !knows_network
        && let Some(fastest) = live.run_one(&measured.scenario, 0)?.min_ack_latency_ns
    {
        let latency = one_way_latency(fastest);
        for scenario in [
            &mut simulated.scenario,
            &mut simulated.saturated,
            &mut simulated.undisrupted,
        ] {
            scenario.config.network.get_or_insert_default().latency.0 =
                Time::from_nanos(latency as u64);
        }
        live.header.notes.push(format!(
            "The search assumed a round trip of {}, from a first live run.",
            nanoseconds(2.0 * latency)
        ));
    }
    simulator.runner.begin(forecast(&simulated));
    simulated.run(simulator)?;
    let finalists: BTreeSet<Setting> = shortlist(&simulated).chain(measured.baselines).collect();
    simulated.confirm(simulator, &finalists)?;

    let mut forecast = Forecast::default();
    forecast.add(
        &measured.scenario,
        finalists.len() * (measured.repeats + usize::from(measured.is_open_loop())),
    );
    if measured.is_open_loop() {
        forecast.add(&measured.saturated, finalists.len());
        forecast.add(&measured.scenario, MARGIN_RUNS);
    }
    live.runner.begin(forecast);
    measured.sizes = finalists.iter().map(|one| one.window.size()).collect();
    let mut review = Review::default();
    let mut measure = || {
        measured.survey(live, &finalists)?;
        measured.confirm(live, &finalists)?;
        if measured.best().is_none() && measured.drop_margin() {
            measured.confirm(live, &finalists)?;
        }
        review.measure(live, &mut measured)?;
        if !measured.is_fast() {
            review.switch = Some(predict_switch(simulator, &mut simulated, margin)?);
        }
        Ok(())
    };
    let outcome = measure();
    let mut header = live.finish(outcome)?;
    header.calibration.clone_from(&simulator.header.calibration);
    header.notes.extend(simulator.header.notes.iter().cloned());
    header.notes.push(format!(
        "The finalists come from {} settings simulated with {}.",
        simulated.candidates.len(),
        header
            .calibration
            .as_deref()
            .unwrap_or("uncalibrated costs")
    ));
    let mut tuning = Tuning::conclude(header, measured, review, live.slo.clone());
    tuning.simulated = Some(Prediction {
        recommended: simulated.best().map(|best| best.setting),
        searched: simulated.candidates.len(),
        candidates: finalists
            .iter()
            .map(|setting| simulated.candidates[setting].clone())
            .collect(),
    });
    Ok(tuning)
}

/// The best setting for each number of outstanding acks, since live runs could not tell neighbouring flows apart,
/// and the winner with twice its flow, in case the real servers are slower.
fn shortlist(search: &Search) -> impl Iterator<Item = Setting> {
    let (ranking, best) = (search.ranking(), search.best().map(|best| best.setting));
    let usable = ranking
        .order
        .iter()
        .filter(|one| one.summary.status < Status::Failed);
    let order: Vec<Setting> = best
        .into_iter()
        .chain(usable.map(|one| one.setting))
        .collect();
    let kinds = search.template.windows_of_size(1);
    let leaders = kinds.into_iter().filter_map(move |kind| {
        let mut order = order.iter().copied();
        order.find(|setting| setting.window.is_like(kind.window))
    });
    let wider = best.zip(search.sizes.last()).map(|(best, highest)| {
        let size = best.window.size();
        best.with_window(
            best.window
                .with_size(size.saturating_mul(2).min(*highest).max(size)),
        )
    });
    leaders.chain(wider)
}

/// Compares both clients in the simulator, since the few live runs do not show their highest throughput.
fn predict_switch(
    simulator: &mut Evaluator<'_>,
    simulated: &mut Search,
    margin: Option<Margin>,
) -> Result<Switch, StudyError> {
    let best = simulated.best().map(|best| best.setting);
    if let Some(best) = best {
        simulated.measure_loss(simulator, best)?;
    }
    let mut switch = Switch::measure(simulator, simulated, best, margin)?;
    switch.is_prediction = true;
    Ok(switch)
}

impl Prediction {
    /// Whether the live runs agree with the simulator's choice.
    pub(super) fn verdict(&self, tuning: &Tuning) -> Option<String> {
        let (predicted, measured) = (
            self.recommended?,
            tuning.recommended.as_ref().map(|best| best.setting),
        );
        (!tuning.header.partial).then(|| match measured {
            Some(best) if best == predicted => {
                format!("The real servers confirm the simulator's choice, {predicted}.")
            }
            Some(_) if tuning.tied.contains(&predicted) => format!(
                "The simulator chose {predicted}, which is statistically tied on the real servers."
            ),
            _ => format!("The real servers do not confirm the simulator's choice, {predicted}."),
        })
    }

    pub(super) fn table(&self, tuning: &Tuning) -> Table {
        let rows = self.candidates.iter().filter_map(|simulated| {
            let (live, predicted) = (
                &tuning.search.candidates.get(&simulated.setting)?.summary,
                &simulated.summary,
            );
            let cells = |live: f64, predicted: f64, unit: fn(f64) -> String| {
                if live.is_normal() && predicted.is_normal() {
                    [
                        unit(live),
                        format!("{} ({})", unit(predicted), change(predicted / live - 1.0)),
                    ]
                } else {
                    ["-", "-"].map(str::to_owned)
                }
            };
            let figures = [
                cells(live.throughput(), predicted.throughput(), rate),
                cells(live.p99(), predicted.p99(), nanoseconds),
            ];
            Some(
                [tuning.name(simulated.setting)]
                    .into_iter()
                    .chain(figures.concat())
                    .collect(),
            )
        });
        Table::new(
            "Live against simulated",
            &[
                tuning.setting_heading(),
                "live throughput",
                "simulated",
                "live p99",
                "simulated",
            ],
            rows,
        )
    }
}
