//! Time series as stored in results: one column per metric.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::distribution::{DistributionError, LatencyHistogram, decode};
use super::latencies::bucket_shape;

/// Time series in columns. Entry *i* is the bucket that starts at `i * bucket_ns`; the last one
/// ends at `end_ns`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Series {
    /// Width of a bucket.
    pub bucket_ns: u64,
    /// End of the last bucket.
    pub end_ns: u64,
    /// Messages sent.
    pub published: Vec<u64>,
    /// Messages acknowledged.
    pub acknowledged: Vec<u64>,
    /// The size of those messages in bytes.
    pub acknowledged_bytes: Vec<u64>,
    /// Messages stored. Empty without server-side events, or if the file does not record it.
    #[serde(default)]
    pub stored: Vec<u64>,
    /// Gaps seen.
    pub gaps: Vec<u64>,
    /// Messages that gaps reported missing.
    pub missing: Vec<u64>,
    /// Errors seen.
    pub errors: Vec<u64>,
    /// Pings sent. Empty if the file does not record it.
    #[serde(default)]
    pub pings: Vec<u64>,
    /// Mean number of messages in flight.
    pub in_flight_mean: Vec<f64>,
    /// Maximum number of messages in flight. With several generator threads, the sum of their maxima.
    pub in_flight_max: Vec<u64>,
    /// Mean number of publishers blocked on a full window.
    pub blocked_mean: Vec<f64>,
    /// Ack latency, bucketed by the time of the ack.
    pub ack_latency_ns: LatencySeries,
    /// Response time, bucketed likewise. Empty if the file does not record it.
    #[serde(default)]
    pub response_time_ns: LatencySeries,
    /// API probe outcomes, by operation. Empty if no request completed or timed out, and in older
    /// results.
    #[serde(default)]
    pub api: BTreeMap<String, ApiSeries>,
}

/// One operation's outcomes in columns like [`Series`], bucketed by the time of the response.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApiSeries {
    /// Successful requests.
    pub answered: Vec<u64>,
    /// Requests that were rejected or timed out.
    pub failed: Vec<u64>,
    /// Latency of successful requests, from their intended start.
    pub latency_ns: LatencySeries,
}

/// Percentiles over time; null for buckets without samples.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LatencySeries {
    /// Median.
    pub p50: Vec<Option<u64>>,
    /// 90th percentile.
    pub p90: Vec<Option<u64>>,
    /// 99th percentile.
    pub p99: Vec<Option<u64>>,
    /// Maximum.
    pub max: Vec<Option<u64>>,
    /// Each bucket's HdrHistogram with two significant digits: uncompressed V2 encoding in base64.
    /// Empty if the file does not record it.
    #[serde(default)]
    pub hdr_histogram_v2: Vec<Option<String>>,
}

impl LatencySeries {
    /// The histogram of bucket `index`, with two significant digits. `None` if the bucket has no
    /// samples or the result predates these histograms.
    ///
    /// # Errors
    /// The encoding is corrupt.
    pub fn histogram(&self, index: usize) -> Result<Option<LatencyHistogram>, DistributionError> {
        match self.hdr_histogram_v2.get(index) {
            Some(Some(text)) => match decode(text, &bucket_shape()) {
                Some(histogram) => Ok(Some(histogram)),
                None => Err(DistributionError),
            },
            Some(None) | None => Ok(None),
        }
    }
}

/// The granted flow (messages per ack) over time, in columns like [`Series`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FlowSeries {
    /// Width of a bucket.
    pub bucket_ns: u64,
    /// Mean over time and open batches; null where none was open.
    pub mean: Vec<Option<f64>>,
    /// Lowest flow granted by an ack; null without acks.
    pub min: Vec<Option<u16>>,
    /// Highest flow granted by an ack; null without acks.
    pub max: Vec<Option<u16>>,
}

impl Series {
    /// The number of buckets.
    pub fn len(&self) -> usize {
        self.published.len()
    }

    /// Whether there is no bucket.
    pub fn is_empty(&self) -> bool {
        self.published.is_empty()
    }

    /// Start and end of bucket `index` in nanoseconds.
    pub fn span_of(&self, index: usize) -> (u64, u64) {
        let start = (index as u64).saturating_mul(self.bucket_ns);
        let end = start.saturating_add(self.bucket_ns).min(self.end_ns);
        (start, end.max(start))
    }
}
