//! Whether a study's runs are long enough to show the percentile that an SLO bounds.
//!
//! Random messages are now and then large, or come close together. If a run has so few of them that the percentile is
//! simply its worst one, a longer run finds a worse one, however many seeds have passed.

use tidegate_core::machine::Time;
use tidegate_scenario::{Arrival, Config, Objective, Publishers, Slo, SloMetric};

use super::{ends_with_burst, forecast, payload_variance, random_burst};
use crate::document::nanoseconds;
use crate::header::Header;
use crate::tune::setting::FlowBudget;
use crate::warning::TAIL_NOT_SAMPLED;

/// The advised runs are this many times as long as needed, so that they also suit a lower capacity.
const ADVISED_RESERVE: f64 = 3.0;
/// A flow that takes this share of a latency bound to fill on average can exceed it.
const SLOW_FILL: f64 = 0.5;
/// The granted flow doubles from 1, so a wait for it shows only in a run that is this many times as long.
const RAMP_WAITS: f64 = 4.0;

/// Warns if `run`, at `rate` messages a second, is too short for a latency objective of its SLO.
pub(crate) fn warn_if_tail_unsampled(header: &mut Header, run: &Config, rate: f64) {
    let slo = run.expect.slo.as_deref().map(str::parse::<Slo>);
    let Some(Ok(slo)) = slo.filter(|_| rate > 0.0) else {
        return;
    };
    let warm_up = run.warm_up.known().map_or(0.0, Time::as_secs_f64);
    let measured = (forecast(run).seconds - warm_up).max(0.0);
    let needs = slo
        .objectives
        .iter()
        .map(|objective| (objective, needed_seconds(run, rate, objective)));
    let longest = needs.max_by(|left, right| left.1.total_cmp(&right.1));
    let length = nanoseconds(measured * 1e9);
    match longest {
        Some((objective, needed)) if needed.is_infinite() => {
            let clause = format!(
                "{objective} is confirmed only for {length} of load, because the maximum of a random load keeps growing \
                 with time; bound a percentile such as p99.9 instead"
            );
            header.warn(TAIL_NOT_SAMPLED, &clause);
        }
        Some((objective, needed)) if needed > measured => {
            let advised = (warm_up + ADVISED_RESERVE * needed).ceil();
            let clause = format!(
                "{length} of load is too short to confirm {objective}, so a longer run may miss it; use \
                 --duration {advised}s"
            );
            header.warn(TAIL_NOT_SAMPLED, &clause);
        }
        _ if slo
            .objectives
            .iter()
            .any(|objective| message_quantile(objective) == Some(1.0)) =>
        {
            header.note_once("the maximum latency is that of these runs; servers vary, so a longer run can exceed it");
        }
        _ => {}
    }
}

/// How long a run must measure before it can miss an objective that a sustained load would miss.
fn needed_seconds(run: &Config, rate: f64, objective: &Objective) -> f64 {
    let Some(quantile) = message_quantile(objective) else {
        return 0.0;
    };
    let tail_rate = rate * (1.0 - quantile);
    let bound = objective.limit / 1e9;
    let mut needed = 0.0;
    if run.publishers.iter().any(is_random) {
        needed = random_burst(run) / tail_rate;
    }
    let waits_for_acks = matches!(objective.metric, SloMetric::Latency(_));
    if waits_for_acks && slowly_acked_rate(run, SLOW_FILL * bound) > tail_rate {
        needed = needed.max(RAMP_WAITS * bound);
    }
    needed
}

fn is_random(group: &Publishers) -> bool {
    group.arrival == Arrival::Poisson || payload_variance(group) > 0.0
}

/// The total rate of the publishers whose flow takes more than `seconds` to fill.
fn slowly_acked_rate(run: &Config, seconds: f64) -> f64 {
    let granted = FlowBudget::of(run).map_or(u16::MAX, |budget| budget.share);
    let groups = run.publishers.iter();
    let waiting = groups.filter(|group| group.client.is_fast_ingest() && !ends_with_burst(group));
    let rates = waiting.filter_map(|group| {
        let rate = group.rate_per_second?;
        let flow = u32::from(group.flow.min(granted)).min(group.messages);
        let awaited = flow.saturating_sub(1).next_multiple_of(group.burst);
        (f64::from(awaited) / rate > seconds).then(|| rate * f64::from(group.count))
    });
    rates.sum()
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
