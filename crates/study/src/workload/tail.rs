//! Whether a study's runs are long enough to show the percentile that an SLO bounds.
//!
//! Random arrivals now and then come close together, or far apart. If a run has so few of them that the percentile is
//! simply its worst one, a longer run finds a worse one, however many seeds have passed.

use tidegate_core::machine::Time;
use tidegate_scenario::{Arrival, Config, Objective, Slo, SloMetric};

use super::{forecast, random_burst};
use crate::document::nanoseconds;
use crate::header::Header;
use crate::warning::TAIL_NOT_SAMPLED;

/// The advised runs have this many arrivals beyond the percentile, so that they still have one at the lower capacity
/// that they may find.
const ADVISED_TAIL_ARRIVALS: f64 = 3.0;

/// Warns if `run`, at `rate` messages a second, has no whole arrival beyond the highest percentile of its SLO.
pub(crate) fn warn_if_tail_unsampled(header: &mut Header, run: &Config, rate: f64) {
    if let Some(clause) = unsampled_tail(run, rate) {
        header.warn(TAIL_NOT_SAMPLED, &clause);
    }
}

fn unsampled_tail(run: &Config, rate: f64) -> Option<String> {
    let mut groups = run.publishers.iter();
    if rate <= 0.0 || !groups.any(|group| group.arrival == Arrival::Poisson) {
        return None;
    }
    let slo: Slo = run.expect.slo.as_deref()?.parse().ok()?;
    let (objective, quantile) = slo
        .objectives
        .iter()
        .filter_map(|objective| Some((objective, message_quantile(objective)?)))
        .max_by(|left, right| left.1.total_cmp(&right.1))?;
    let warm_up = run.warm_up.known().map_or(0.0, Time::as_secs_f64);
    let measured = (forecast(run).seconds - warm_up).max(0.0);
    let length = nanoseconds(measured * 1e9);
    if quantile >= 1.0 {
        return Some(format!(
            "{objective} is confirmed only for {length} of load, because the maximum of random arrivals keeps growing \
             with time; bound a percentile such as p99.9 instead"
        ));
    }
    let needed = random_burst(run) / (rate * (1.0 - quantile));
    if measured >= needed {
        return None;
    }
    let advised = (warm_up + ADVISED_TAIL_ARRIVALS * needed).ceil();
    Some(format!(
        "{length} of load has too few random arrivals to confirm {objective}, so a longer run may miss it; use \
         --duration {advised}s, or bound a lower percentile"
    ))
}

/// The quantile of an objective that bounds a latency of the published messages.
const fn message_quantile(objective: &Objective) -> Option<f64> {
    match objective.metric {
        SloMetric::Latency(quantile)
        | SloMetric::Stored(quantile)
        | SloMetric::EndToEnd(quantile) => Some(quantile),
        _ => None,
    }
}
