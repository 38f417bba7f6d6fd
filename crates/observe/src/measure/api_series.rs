//! API probe time series: the latency and failures of each operation per bucket.

use std::collections::BTreeMap;

use super::ApiSeries;
use super::latencies::{HistogramPool, Latencies};
use tidegate_model::event::{ApiOperation, Event};

/// Request outcomes in one bucket, by operation. Empty without probes.
#[derive(Clone, Default)]
pub(super) struct ApiBucket(BTreeMap<ApiOperation, RequestOutcomes>);

#[derive(Clone, Default)]
struct RequestOutcomes {
    latencies: Latencies,
    failed: u64,
}

impl ApiBucket {
    /// Records a completed request.
    pub(super) fn see(&mut self, event: &Event, spare: &mut HistogramPool) {
        match *event {
            Event::ApiAnswered {
                operation,
                code: 0,
                latency,
                ..
            } => {
                let outcomes = self.0.entry(operation).or_default();
                outcomes.latencies.record(latency.as_nanos(), 1, spare);
            }
            Event::ApiAnswered { operation, .. } | Event::ApiUnanswered { operation, .. } => {
                self.0.entry(operation).or_default().failed += 1;
            }
            _ => {}
        }
    }

    pub(super) fn pack(&mut self) {
        self.0.values_mut().for_each(|it| it.latencies.pack());
    }

    /// Merges the following bucket into this one.
    pub(super) fn absorb(&mut self, next: Self, spare: &mut HistogramPool) {
        for (operation, outcomes) in next.0 {
            let ours = self.0.entry(operation).or_default();
            ours.latencies.absorb(outcomes.latencies, spare);
            ours.failed += outcomes.failed;
        }
    }
}

/// The columns of each probed operation, by name.
pub(super) fn columns<'b>(
    buckets: &(impl Iterator<Item = &'b ApiBucket> + Clone),
) -> BTreeMap<String, ApiSeries> {
    let mut all = BTreeMap::new();
    let nothing = RequestOutcomes::default();
    for operation in buckets.clone().flat_map(|bucket| bucket.0.keys()) {
        all.entry(operation.as_str().to_owned()).or_insert_with(|| {
            let mut series = ApiSeries::default();
            for bucket in buckets.clone() {
                let outcomes = bucket.0.get(operation).unwrap_or(&nothing);
                series.answered.push(outcomes.latencies.len());
                series.failed.push(outcomes.failed);
                outcomes.latencies.write([&mut series.latency_ns]);
            }
            series
        });
    }
    all
}
