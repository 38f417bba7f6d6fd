//! Tests which upgrade lets the load itself carry more.
//!
//! A closed loop shows what limits a steady, uniform load. It has no faults, its fastest groups dominate it, and it does
//! not wait for consumers. Any other load is therefore run at a rate that fails, with one resource doubled at a time.

use std::collections::BTreeSet;

use tidegate_scenario::{ClientKind, Discard, Publishers, Spec};

use super::bottleneck::{Bottleneck, CLEAR_GAIN};
use super::range::{Range, Subject};
use super::resource::{Resource, double_window};
use super::search::by_rate;
use crate::document::rate;
use crate::sample::Status;
use crate::{Evaluator, StudyError, workload};

/// A capacity of this share of the closed-loop throughput has the same limit, unless consumers set it.
const NEAR_SATURATION: f64 = 0.8;
/// A seed may pass by luck above the capacity, so the rate is raised up to this many times until it fails.
const MAX_RAISES: usize = 5;
/// Each group takes a run to test, so no single one is named among more than this many.
const MAX_GROUPS: usize = 8;

/// The load at a rate that it does not carry.
struct Overload {
    scenario: Spec,
    rate: f64,
    /// The index of the seed with which it fails.
    repeat: usize,
    /// The worst status with which an upgrade counts as a relief.
    acceptable: Status,
}

/// Confirms the resource that the closed loop has named, or replaces it.
pub(super) fn verify(
    evaluator: &mut Evaluator<'_>,
    subject: &Subject<'_>,
    range: &mut Range,
) -> Result<(), StudyError> {
    let scenario = subject.scenario;
    let config = &scenario.config;
    let rates = range.max_rate_per_second.zip(range.saturation_per_second);
    let is_saturated = rates.is_some_and(|(max, saturation)| max >= NEAR_SATURATION * saturation);
    if is_saturated && !config.simulates_consumers() {
        return Ok(());
    }
    let Some(mut overload) = Overload::find(evaluator, subject, range)? else {
        // Without a capacity, the report speaks only of the closed loop's throughput.
        if range.max_rate_per_second.is_some() && !is_saturated {
            range.bottleneck = Bottleneck::default();
            let note = "no limiting resource is named, because no run clearly above the capacity failed, so that no upgrade \
                        could be tested";
            evaluator.header.note_once(note);
        }
        return Ok(());
    };
    let bottleneck = &mut range.bottleneck;
    let named = bottleneck.limited_by;
    let relief = overload.best_relief(evaluator, &candidates(scenario, named))?;
    let at = rate(overload.rate);
    match relief {
        Some(_) if relief == named => {}
        Some(resource) => {
            let evidence = format!("a run at {at} is carried with {}", resource.upgrade());
            *bottleneck = Bottleneck::of(resource, evidence);
        }
        None if is_saturated => {}
        None => {
            let evidence = format!("a run at {at} fails with any one resource doubled");
            *bottleneck = Bottleneck {
                evidence: Some(evidence),
                ..Bottleneck::default()
            };
        }
    }
    if relief == Some(Resource::Window) && (2..=MAX_GROUPS).contains(&config.publishers.len()) {
        bottleneck.advice = overload.narrow_group(evaluator)?.map(group_advice);
    }
    Ok(())
}

/// The resources in the order of their tests. A shorter round trip also does what a larger window does, so it is last.
fn candidates(scenario: &Spec, named: Option<Resource>) -> Vec<Resource> {
    let config = &scenario.config;
    let mut others = Vec::new();
    if config.simulates_consumers() {
        others.push(Resource::Consumers);
    }
    if config.stream.discard == Discard::New {
        others.push(Resource::Stream);
    }
    others.extend(Resource::ALL);
    others.push(Resource::RoundTrip);
    others.retain(|resource| Some(*resource) != named);
    named.into_iter().chain(others).collect()
}

impl Overload {
    /// Clearly above the capacity. If no rate holds, the lowest one at which the load fell behind.
    ///
    /// It has the seed of a run that failed, since a rare burst may set the capacity.
    fn find(
        evaluator: &mut Evaluator<'_>,
        subject: &Subject<'_>,
        range: &Range,
    ) -> Result<Option<Self>, StudyError> {
        let (failure, factor, acceptable) = if range.max_rate_per_second.is_some() {
            (range.lowest_failure(), 1.0 + CLEAR_GAIN, Status::Ok)
        } else {
            let probes = range.probes.iter();
            let behind = probes.filter(|probe| probe.sample.status == Status::Overloaded);
            (behind.min_by(by_rate), 1.0, Status::MissesSlo)
        };
        let Some(failure) = failure else {
            return Ok(None);
        };
        // Short runs are cheaper, and usually fail too at a higher rate.
        for is_long in BTreeSet::from([false, failure.is_long]) {
            let mut rate = factor * failure.rate_per_second;
            for _ in 0..MAX_RAISES {
                let overload = Self {
                    scenario: subject.variant(rate, is_long, 0),
                    rate,
                    repeat: failure.repeat,
                    acceptable,
                };
                if !overload.is_relieved(evaluator, &overload.scenario)? {
                    return Ok(Some(overload));
                }
                rate *= 1.0 + CLEAR_GAIN;
            }
        }
        Ok(None)
    }

    /// The first of `resources` whose upgrade carries the load. The closed loop cannot rank them for several groups, so
    /// their load is raised until only one is left.
    fn best_relief(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        resources: &[Resource],
    ) -> Result<Option<Resource>, StudyError> {
        let mut reliefs = self.reliefs(evaluator, resources)?;
        for _ in 0..MAX_RAISES {
            if reliefs.len() < 2 {
                break;
            }
            let rate = self.rate * (1.0 + CLEAR_GAIN);
            let raised = Self {
                scenario: workload::at_rate(&self.scenario, rate),
                rate,
                ..*self
            };
            let remaining = raised.reliefs(evaluator, &reliefs)?;
            if remaining.is_empty() {
                break;
            }
            (*self, reliefs) = (raised, remaining);
        }
        Ok(reliefs.first().copied())
    }

    fn reliefs(
        &self,
        evaluator: &mut Evaluator<'_>,
        resources: &[Resource],
    ) -> Result<Vec<Resource>, StudyError> {
        let mut reliefs = Vec::new();
        for &resource in resources {
            let is_rival =
                self.scenario.config.publishers.len() > 1 && resource != Resource::RoundTrip;
            if (reliefs.is_empty() || is_rival)
                && self.is_relieved(evaluator, &resource.doubled(&self.scenario))?
            {
                reliefs.push(resource);
            }
        }
        Ok(reliefs)
    }

    fn is_relieved(
        &self,
        evaluator: &mut Evaluator<'_>,
        upgraded: &Spec,
    ) -> Result<bool, StudyError> {
        Ok(evaluator.run_one(upgraded, self.repeat)?.status <= self.acceptable)
    }

    /// The group whose window alone is enough to double.
    fn narrow_group(
        &self,
        evaluator: &mut Evaluator<'_>,
    ) -> Result<Option<&Publishers>, StudyError> {
        for (index, group) in self.scenario.config.publishers.iter().enumerate() {
            let mut upgraded = self.scenario.clone();
            double_window(&mut upgraded.config.publishers[index]);
            if self.is_relieved(evaluator, &upgraded)? {
                return Ok(Some(group));
            }
        }
        Ok(None)
    }
}

fn group_advice(group: &Publishers) -> String {
    let remedy = match group.client {
        client if client.is_fast_ingest() => "give it a larger window",
        ClientKind::JetstreamAsync => "raise its in_flight",
        ClientKind::JetstreamSync => "publish asynchronously there, or add publishers",
        _ => "give it longer batches or more publishers",
    };
    format!(
        "The group \"{}\" runs out of window first; {remedy}.",
        group.name
    )
}
