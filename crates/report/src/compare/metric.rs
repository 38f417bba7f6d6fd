//! The metrics of a comparison: how each is read from a result, and which direction is better.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Finding;
use crate::RunResult;
use crate::text::{duration, percent, short};

/// A metric of a run.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Metric {
    /// Messages acknowledged per second.
    Throughput,
    /// Median ack latency.
    AckP50,
    /// Its 90th percentile.
    AckP90,
    /// Its 99th percentile.
    AckP99,
    /// Its 99.9th percentile.
    AckP999,
    /// Median response time.
    ResponseP50,
    /// Its 99th percentile.
    ResponseP99,
    /// Its 99.9th percentile.
    ResponseP999,
    /// The fraction of open-batch time spent blocked on a full window.
    StallShare,
    /// The fraction of messages with a known outcome that gaps reported missing.
    GapRate,
}

/// How a metric's change is expressed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Scale {
    /// Relative to the baseline, for positive metrics.
    Ratio,
    /// As a difference, for metrics that are fractions.
    Difference,
}

impl Scale {
    /// The value on the scale on which runs are averaged and compared.
    pub(super) fn apply(self, value: f64) -> f64 {
        match self {
            Self::Ratio => value.ln(),
            Self::Difference => value,
        }
    }

    /// The inverse of [`Self::apply`].
    pub(super) fn invert(self, value: f64) -> f64 {
        match self {
            Self::Ratio => value.exp(),
            Self::Difference => value,
        }
    }

    /// The change that a difference on this scale means.
    pub(super) fn change(self, difference: f64) -> f64 {
        match self {
            Self::Ratio => difference.exp_m1(),
            Self::Difference => difference,
        }
    }
}

impl Metric {
    /// All metrics, in display order.
    pub const ALL: [Self; 10] = [
        Self::Throughput,
        Self::AckP50,
        Self::AckP90,
        Self::AckP99,
        Self::AckP999,
        Self::ResponseP50,
        Self::ResponseP99,
        Self::ResponseP999,
        Self::StallShare,
        Self::GapRate,
    ];

    /// The metrics that decide a comparison of closed-loop runs by default.
    pub const JUDGED: [Self; 3] = [Self::Throughput, Self::AckP50, Self::AckP99];

    /// The metrics that decide a comparison of open-loop runs by default.
    pub const JUDGED_OPEN_LOOP: [Self; 3] =
        [Self::Throughput, Self::ResponseP50, Self::ResponseP99];

    /// The name used on the command line and in JSON.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Throughput => "throughput",
            Self::AckP50 => "ack-p50",
            Self::AckP90 => "ack-p90",
            Self::AckP99 => "ack-p99",
            Self::AckP999 => "ack-p999",
            Self::ResponseP50 => "response-p50",
            Self::ResponseP99 => "response-p99",
            Self::ResponseP999 => "response-p999",
            Self::StallShare => "stall-share",
            Self::GapRate => "gap-rate",
        }
    }

    /// The display name.
    pub const fn title(self) -> &'static str {
        match self {
            Self::Throughput => "throughput",
            Self::AckP50 => "ack latency p50",
            Self::AckP90 => "ack latency p90",
            Self::AckP99 => "ack latency p99",
            Self::AckP999 => "ack latency p99.9",
            Self::ResponseP50 => "response time p50",
            Self::ResponseP99 => "response time p99",
            Self::ResponseP999 => "response time p99.9",
            Self::StallShare => "window-full time",
            Self::GapRate => "gap rate",
        }
    }

    /// The value in a run; `None` if it was not measured.
    pub(super) fn of(self, run: &RunResult) -> Option<f64> {
        let (ack, response) = (&run.ack_latency_ns, run.response_time());
        let span = |count: u64, ns: u64| (count > 0 && ns > 0).then_some(ns as f64);
        match self {
            Self::Throughput => {
                let rate = run.throughput.messages_per_second;
                (rate > 0.0).then_some(rate)
            }
            Self::AckP50 => span(ack.count, ack.p50),
            Self::AckP90 => span(ack.count, ack.p90),
            Self::AckP99 => span(ack.count, ack.p99),
            Self::AckP999 => span(ack.count, ack.p999),
            Self::ResponseP50 => span(response.count, response.p50),
            Self::ResponseP99 => span(response.count, response.p99),
            Self::ResponseP999 => span(response.count, response.p999),
            Self::StallShare => (run.totals.published > 0).then_some(run.stall_time_ns.share),
            Self::GapRate => (run.totals.published > 0).then_some(run.gap_rate),
        }
    }

    /// The quantile of a latency metric.
    pub(super) const fn quantile(self) -> Option<f64> {
        match self {
            Self::AckP50 | Self::ResponseP50 => Some(0.5),
            Self::AckP90 => Some(0.9),
            Self::AckP99 | Self::ResponseP99 => Some(0.99),
            Self::AckP999 | Self::ResponseP999 => Some(0.999),
            Self::Throughput | Self::StallShare | Self::GapRate => None,
        }
    }

    pub(super) const fn is_response_time(self) -> bool {
        matches!(
            self,
            Self::ResponseP50 | Self::ResponseP99 | Self::ResponseP999
        )
    }

    /// Whether higher is better.
    pub(super) const fn more_is_better(self) -> bool {
        matches!(self, Self::Throughput)
    }

    /// The tolerance for this metric. Message loss has none.
    pub(super) const fn tolerated(self, tolerance: f64) -> f64 {
        match self {
            Self::GapRate => 0.0,
            _ => tolerance,
        }
    }

    /// Classifies a change by its confidence interval.
    pub(super) fn finding(
        self,
        tolerance: f64,
        change: f64,
        interval: Option<[f64; 2]>,
    ) -> Finding {
        let Some([low, high]) = interval else {
            return Finding::Unclear;
        };
        let tolerance = self.tolerated(tolerance);
        let (gain, min, max) = if self.more_is_better() {
            (change, low, high)
        } else {
            (-change, -high, -low)
        };
        if max < 0.0 && gain < -tolerance {
            Finding::Worse
        } else if min > 0.0 && gain > tolerance {
            Finding::Better
        } else if min >= -tolerance && max <= tolerance {
            Finding::Same
        } else {
            Finding::Unclear
        }
    }

    pub(super) const fn scale(self) -> Scale {
        match self {
            Self::StallShare | Self::GapRate => Scale::Difference,
            Self::Throughput
            | Self::AckP50
            | Self::AckP90
            | Self::AckP99
            | Self::AckP999
            | Self::ResponseP50
            | Self::ResponseP99
            | Self::ResponseP999 => Scale::Ratio,
        }
    }

    /// Formats a value with its unit.
    pub(crate) fn format(self, value: f64) -> String {
        match self {
            Self::Throughput => format!("{} msg/s", short(value)),
            Self::StallShare | Self::GapRate => percent(value),
            Self::AckP50
            | Self::AckP90
            | Self::AckP99
            | Self::AckP999
            | Self::ResponseP50
            | Self::ResponseP99
            | Self::ResponseP999 => duration(value as u64),
        }
    }

    /// Formats a change in percent of the baseline, or in percentage points.
    pub(crate) fn format_change(self, change: f64) -> String {
        if self.scale() == Scale::Ratio && change > 9.0 {
            return format!("x {}", short(change + 1.0));
        }
        let sign = if change > 0.0 { "+" } else { "" };
        let points = match self.scale() {
            Scale::Ratio => "%",
            Scale::Difference => "pp",
        };
        let percent = change * 100.0;
        let digits = match percent.abs() {
            small if small < 1.0 => 2,
            middling if middling < 10.0 => 1,
            _ => 0,
        };
        format!("{sign}{percent:.digits$} {points}")
    }
}
