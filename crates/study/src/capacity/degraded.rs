//! The cluster with one server down.

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_scenario::Spec;

use super::range::{Range, Subject};
use crate::length::RunLength;
use crate::outage::Outage;
use crate::workload::LateEvents;
use crate::{Evaluator, Sample, StudyError, Trial, workload};

/// Placement depends on the seed, so the checks take turns among this many of the worst servers.
const SUSPECTS: usize = 3;
/// With more servers than this, the runs that rank them are shortened.
const FULL_LENGTH_SERVERS: f64 = 8.0;

/// The range of rates with one server down.
#[derive(Serialize, JsonSchema)]
pub(super) struct Degraded {
    /// The index of the server whose loss costs most. Null if it is the stream's follower.
    pub(super) server: Option<u8>,
    #[serde(flatten)]
    pub(super) range: Range,
}

impl Degraded {
    /// Ranks the outages by their closed-loop throughput, and searches the worst up to the rate `healthy`.
    pub(super) fn find(
        evaluator: &mut Evaluator<'_>,
        scenario: &Spec,
        run_length: RunLength,
        outages: &[Outage],
        healthy: f64,
        repeats: usize,
    ) -> Result<Self, StudyError> {
        let saturated = &run_length.saturated(scenario);
        let share = (FULL_LENGTH_SERVERS / outages.len() as f64).min(1.0);
        let full_length = workload::length(&saturated.config);
        let compared = workload::length(&run_length.compared(scenario).config);
        let length = compared.map_or(0.0, Time::as_secs_f64);
        let brief = workload::saturated_for(saturated, workload::seconds(length * share));
        let is_live = evaluator.is_live();
        let mut ranked: Vec<(Outage, Sample)> = Vec::new();
        evaluator.run(
            outages.len(),
            |index| Trial::new(outages[index].before_load(brief.clone(), is_live), 0),
            |index, sample| ranked.push((outages[index], sample)),
        )?;
        ranked
            .sort_by(|(_, a), (_, b)| a.throughput_per_second.total_cmp(&b.throughput_per_second));
        let suspects: Vec<Outage> = ranked
            .iter()
            .take(SUSPECTS)
            .map(|(outage, _)| *outage)
            .collect();
        let (worst, baseline) = ranked.first().ok_or(StudyError::Cancelled)?;
        let is_shortened = workload::length(&brief.config) < full_length;
        let longer = run_length
            .lengthened(saturated, baseline)
            .or_else(|| is_shortened.then(|| saturated.clone()));
        let longer = longer
            .map(|longer| evaluator.run_one(&worst.before_load(longer, is_live), 0))
            .transpose()?;
        let subject = Subject {
            scenario,
            baseline: longer.as_ref().unwrap_or(baseline),
            degraded: Some((&suspects, healthy)),
            full_load: None,
            late_events: LateEvents::of(evaluator.scenario, is_live),
            is_live,
        };
        let mut range = Range::default();
        range.find(evaluator, &subject, repeats)?;
        range.judge_need(evaluator, scenario)?;
        Ok(Self {
            server: worst.server(),
            range,
        })
    }
}
