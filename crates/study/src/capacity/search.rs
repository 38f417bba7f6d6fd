//! Chooses the offered rates that locate both ends of the range in which an SLO is met.
//!
//! Latency is U-shaped in the rate: at low rates a message waits for the next flow ack, and at high rates it
//! queues. The search first descends that curve until a rate meets the SLO, then brackets each end.

use schemars::JsonSchema;
use serde::Serialize;

use crate::sample::Status;
use crate::{Sample, bisect};

/// One run at a total offered rate.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(super) struct Probe {
    /// The offered rate.
    pub(super) rate_per_second: f64,
    /// Whether it ran longer than the others.
    #[serde(rename = "long", skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_long: bool,
    /// The seed of a run that checks a rate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) seed: Option<u64>,
    /// The index of its seed.
    #[serde(skip)]
    pub(super) repeat: usize,
    #[serde(flatten)]
    pub(super) sample: Sample,
}

impl Probe {
    pub(super) fn new(rate_per_second: f64, mut sample: Sample) -> Self {
        sample.nodes = Vec::new();
        Self {
            rate_per_second,
            is_long: false,
            seed: None,
            repeat: 0,
            sample,
        }
    }

    pub(super) fn meets_slo(&self) -> bool {
        self.sample.status == Status::Ok
    }
}

/// One end of the range: the last probe inside, and the nearest one outside.
#[derive(Clone, Copy)]
pub(super) struct Edge<'a> {
    pub(super) inside: &'a Probe,
    pub(super) outside: Option<&'a Probe>,
}

#[derive(Clone, Copy)]
pub(super) struct Parameters {
    /// The first rate.
    pub(super) start: f64,
    /// The factor of the first step away from it; further steps grow.
    pub(super) step: f64,
    /// No rate below this is probed.
    pub(super) floor: f64,
    /// The upper end is not searched above this rate.
    pub(super) ceiling: f64,
    /// An end is found when the probes on its two sides are within this factor.
    pub(super) resolution: f64,
    pub(super) max_probes: usize,
    pub(super) lower_end: LowerEnd,
}

#[derive(Clone, Copy)]
pub(super) enum LowerEnd {
    Skip,
    Find,
    /// An earlier search found it at this rate.
    Near(f64),
}

pub(super) struct Search {
    parameters: Parameters,
    /// In the order of execution.
    pub(super) probes: Vec<Probe>,
}

impl Search {
    pub(super) const fn new(parameters: Parameters) -> Self {
        Self {
            parameters,
            probes: Vec::new(),
        }
    }

    /// The lowest rate that may be probed.
    pub(super) const fn floor(&self) -> f64 {
        self.parameters.floor
    }

    /// The next rate to probe, or `None` when the search is over.
    pub(super) fn next_rate(&self) -> Option<f64> {
        if self.probes.len() >= self.parameters.max_probes {
            return None;
        }
        match self.upper().zip(self.lower()) {
            Some((upper, lower)) => self
                .refine_upper(upper)
                .or_else(|| self.refine_lower(lower)),
            None => self.descend(),
        }
    }

    /// Whether it only matters if a probe at `rate` passes, because it bisects the upper end. The other probes steer
    /// the search by how much they miss the SLO, or show the goodput under overload.
    pub(super) fn needs_only_verdict(&self, rate: f64) -> bool {
        self.upper()
            .is_some_and(|edge| edge.outside.is_some() && rate > edge.inside.rate_per_second)
    }

    /// The range ends at the first failure, even if a higher rate happened to pass.
    pub(super) fn upper(&self) -> Option<Edge<'_>> {
        let lowest = self.lower()?.inside.rate_per_second;
        let outside = self
            .above(lowest)
            .filter(|probe| !probe.meets_slo())
            .min_by(by_rate);
        let inside = self
            .below(outside.map_or(f64::INFINITY, |probe| probe.rate_per_second))
            .max_by(by_rate)?;
        Some(Edge { inside, outside })
    }

    pub(super) fn lower(&self) -> Option<Edge<'_>> {
        let inside = self
            .probes
            .iter()
            .filter(|probe| probe.meets_slo())
            .min_by(by_rate)?;
        Some(Edge {
            inside,
            outside: self.below(inside.rate_per_second).max_by(by_rate),
        })
    }

    /// The probe that is nearest to meeting the SLO.
    pub(super) fn closest(&self) -> Option<&Probe> {
        let carried = self
            .probes
            .iter()
            .filter(|probe| probe.sample.status <= Status::MissesSlo);
        let closest = carried.min_by(|a, b| a.sample.slo_ratio.total_cmp(&b.sample.slo_ratio));
        closest.or_else(|| self.probes.iter().min_by(by_rate))
    }

    fn above(&self, rate: f64) -> impl Iterator<Item = &Probe> {
        self.probes
            .iter()
            .filter(move |probe| probe.rate_per_second > rate)
    }

    fn below(&self, rate: f64) -> impl Iterator<Item = &Probe> {
        self.probes
            .iter()
            .filter(move |probe| probe.rate_per_second < rate)
    }

    fn step_up(&self, rate: f64) -> f64 {
        rate * self
            .parameters
            .step
            .powi(self.above(self.parameters.start).count().max(1) as i32)
    }

    fn step_down(&self, rate: f64, factor: f64) -> Option<f64> {
        (rate > self.parameters.floor).then(|| (rate / factor).max(self.parameters.floor))
    }

    fn midpoint(&self, low: f64, high: f64) -> Option<f64> {
        bisect::midpoint(low, high, self.parameters.resolution)
    }

    fn descend(&self) -> Option<f64> {
        let Some(closest) = self.closest() else {
            return Some(self.parameters.start);
        };
        let rate = closest.rate_per_second;
        let low = self
            .below(rate)
            .max_by(by_rate)
            .map(|probe| probe.rate_per_second);
        let high = self
            .above(rate)
            .min_by(by_rate)
            .map(|probe| probe.rate_per_second);
        match (low, high) {
            (None, _) => self.step_down(rate, self.parameters.step.powi(self.probes.len() as i32)),
            (Some(low), None) if rate >= self.parameters.ceiling => self.midpoint(low, rate),
            (Some(_), None) => Some(self.step_up(rate)),
            (Some(low), Some(high)) if rate / low > high / rate => self.midpoint(low, rate),
            (Some(_), Some(high)) => self.midpoint(rate, high),
        }
    }

    fn refine_upper(&self, edge: Edge<'_>) -> Option<f64> {
        let inside = edge.inside.rate_per_second;
        let ceiling = self.parameters.ceiling;
        match edge.outside {
            _ if inside >= ceiling => None,
            Some(outside) => self
                .midpoint(inside, outside.rate_per_second)
                .map(|rate| rate.min(ceiling)),
            // One probe may exceed the ceiling, to show the goodput under overload.
            None => Some(self.step_up(inside)),
        }
    }

    fn refine_lower(&self, edge: Edge<'_>) -> Option<f64> {
        let (inside, inside_ratio) = (edge.inside.rate_per_second, edge.inside.sample.slo_ratio);
        // Slightly less than half the resolution: two probes around a correct estimate end the search.
        let nudge = self.parameters.resolution.powf(0.45);
        let outside = match (self.parameters.lower_end, edge.outside) {
            (LowerEnd::Skip, _) => return None,
            (_, Some(outside)) => outside,
            (LowerEnd::Near(rate), None) if rate < inside => {
                return self.step_down(inside, inside / rate * nudge * nudge);
            }
            (_, None) => {
                // If latency were inversely proportional to the rate, the end would be at `inside * inside_ratio`.
                let attempts = self.below(self.parameters.start).count().min(3) as i32;
                return self.step_down(inside, 2_f64.powi(attempts + 1) / inside_ratio);
            }
        };
        let (outside, outside_ratio) = (outside.rate_per_second, outside.sample.slo_ratio);
        let midpoint = self.midpoint(outside, inside)?;
        // The wait for a flow ack is linear in 1 / rate, so interpolate there, unless that keeps missing on one side.
        let mut recent = self.probes.iter().rev().take(3).map(Probe::meets_slo);
        let one_sided = recent
            .next()
            .is_some_and(|last| recent.all(|met| met == last));
        if one_sided || outside_ratio <= 1.0 {
            return Some(midpoint);
        }
        let share = (1.0 - inside_ratio) / (outside_ratio - inside_ratio);
        let estimate = 1.0 / (share / outside + (1.0 - share) / inside);
        Some(midpoint.clamp(estimate / nudge, estimate * nudge))
    }
}

pub(super) fn by_rate(a: &&Probe, b: &&Probe) -> std::cmp::Ordering {
    a.rate_per_second.total_cmp(&b.rate_per_second)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Round trip, wait for the flow ack, and an M/M/1 queue that saturates at 100,000 per second.
    fn probe(rate: f64, flow: f64, limit: f64) -> Probe {
        let slo_ratio = (0.002 + flow / rate + 20.0 / (1e5 - rate)) / limit;
        let status = match (rate < 1e5, slo_ratio < 1.0) {
            (false, _) => Status::Overloaded,
            (true, false) => Status::MissesSlo,
            (true, true) => Status::Ok,
        };
        let sample = Sample {
            status,
            slo_ratio,
            ..Sample::default()
        };
        Probe::new(rate, sample)
    }

    #[test]
    fn both_ends_match_a_fine_scan() {
        for start in [6e4, 8.5e4, 1.1e5] {
            for flow in [0.0, 10.0, 100.0, 500.0] {
                for limit in [0.001, 0.003, 0.005, 0.01, 0.05, 0.5] {
                    let mut search = Search::new(Parameters {
                        start,
                        floor: 50.0,
                        ..super::super::range::SIM_PARAMETERS
                    });
                    while let Some(rate) = search.next_rate() {
                        search.probes.push(probe(rate, flow, limit));
                    }
                    let scan = (0..8_000).map(|step| 50.0 * 1.001_f64.powi(step));
                    let met: Vec<f64> = scan
                        .filter(|rate| probe(*rate, flow, limit).meets_slo())
                        .collect();
                    for (found, scanned) in
                        [(search.lower(), met.first()), (search.upper(), met.last())]
                    {
                        let found = found.map(|edge| edge.inside.rate_per_second);
                        let error = found.unwrap_or(1.0) / scanned.unwrap_or(&1.0) - 1.0;
                        assert!(
                            error.abs() < 0.03,
                            "{start} {flow} {limit}: {found:?}, not {scanned:?}"
                        );
                    }
                }
            }
        }
    }
}
