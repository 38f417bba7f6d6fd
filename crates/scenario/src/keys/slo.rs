//! Service level objectives, as `--slo` and `expect.slo` write them: `p99<50ms,loss=0`.

use std::fmt;
use std::str::FromStr;

use tidegate_core::units::{Bytes, Count, Span};

use crate::shown::shown;

const MAX_OBJECTIVES: usize = 32;

/// Objectives that must all be met.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Slo {
    /// In the order written.
    pub objectives: Vec<Objective>,
}

/// A bound on one metric.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Objective {
    /// What is bounded.
    pub metric: SloMetric,
    /// The bound, in the metric's unit: a minimum for throughput, otherwise a maximum.
    pub limit: f64,
    inclusive: bool,
    text: String,
}

/// What an objective bounds.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub enum SloMetric {
    /// Nanoseconds at this quantile: response time for open-loop load, otherwise ack latency.
    Latency(f64),
    /// Nanoseconds at this quantile, for the slowest probed API operation.
    ApiLatency(f64),
    /// Acknowledged messages per second.
    Throughput,
    /// Messages published and not stored.
    Loss,
    /// The same as a fraction of those published.
    LossRate,
    /// The fraction of messages that gaps reported missing.
    GapRate,
    /// The longest wait on a full window, in nanoseconds.
    LongestWait,
    /// Nanoseconds from intended send time to delivery at this quantile, for the slowest consumer group.
    EndToEnd(f64),
    /// Messages delivered per second, over all consumers.
    DeliveryRate,
    /// The largest backlog of any consumer group, in messages.
    Backlog,
    /// The peak resident memory of any real server, in bytes.
    ServerMemory,
    /// Nanoseconds from intended send time until the stream stores a message, at this quantile. Only simulations
    /// measure it.
    Stored(f64),
}

impl SloMetric {
    /// Whether objectives set a minimum for this metric instead of a maximum.
    pub const fn is_rate(self) -> bool {
        matches!(self, Self::Throughput | Self::DeliveryRate)
    }

    pub(crate) const fn needs_consumers(self) -> bool {
        matches!(self, Self::EndToEnd(_) | Self::DeliveryRate | Self::Backlog)
    }
}

impl Objective {
    /// Whether a measured value is within the bound.
    pub fn is_met_by(&self, value: f64) -> bool {
        let within = if self.metric.is_rate() {
            value > self.limit
        } else {
            value < self.limit
        };
        within || (self.inclusive && value == self.limit)
    }

    fn parse(text: &str) -> Result<Self, String> {
        let is_operator = |c| matches!(c, '<' | '>' | '=' | '≤' | '≥');
        let at = text
            .find(is_operator)
            .ok_or("has no bound; write for example 'p99<50ms', in quotes")?;
        let (name, rest) = text.split_at(at);
        let value = rest.trim_start_matches(is_operator);
        let operator = &rest[..rest.len() - value.len()];
        let (name, value) = (
            name.trim().to_lowercase().replace(['-', ' '], "_"),
            value.trim(),
        );
        let metric = metric(&name, value).ok_or(
            "has an unknown metric; use a percentile (p50, p99.9, max), stored_p99, api_p99, throughput, \
             loss, gap_rate, longest_wait, e2e_p99, delivery_rate, backlog or memory",
        )?;
        let limit = limit(metric, value)?;
        let inclusive = match (metric.is_rate(), operator) {
            (true, ">") => false,
            (true, ">=" | "≥") | (false, "<=" | "≤") => true,
            (true, _) => return Err("needs a lower bound; use > or >=".to_owned()),
            (false, "=" | "==") if limit == 0.0 => true,
            (false, "<") if limit > 0.0 => false,
            (false, "<") => return Err(format!("can never be met; write {name}=0")),
            (false, _) => return Err("needs an upper bound; use < or <=".to_owned()),
        };
        Ok(Self {
            metric,
            limit,
            inclusive,
            text: format!("{name}{operator}{value}"),
        })
    }
}

fn metric(name: &str, value: &str) -> Option<SloMetric> {
    Some(match name {
        "throughput" | "goodput" | "rate" => SloMetric::Throughput,
        "loss" | "lost" if !value.ends_with('%') => SloMetric::Loss,
        "loss" | "lost" | "loss_rate" => SloMetric::LossRate,
        "gap_rate" => SloMetric::GapRate,
        "longest_wait" | "max_wait" | "wait" => SloMetric::LongestWait,
        "delivery_rate" => SloMetric::DeliveryRate,
        "backlog" | "max_backlog" => SloMetric::Backlog,
        "memory" | "server_memory" => SloMetric::ServerMemory,
        _ => match name.rsplit_once('_') {
            Some(("api", name)) => SloMetric::ApiLatency(quantile(name)?),
            Some(("stored" | "store", name)) => SloMetric::Stored(quantile(name)?),
            Some(("e2e" | "end_to_end", name)) => SloMetric::EndToEnd(quantile(name)?),
            _ => SloMetric::Latency(quantile(name)?),
        },
    })
}

fn quantile(name: &str) -> Option<f64> {
    let digits = match name {
        "max" => "100",
        "median" => "50",
        _ => name.strip_prefix('p')?,
    };
    let percent: f64 = match digits.strip_prefix("99") {
        // p999 is the usual spelling of p99.9.
        Some(decimals) if decimals.bytes().all(|byte| byte.is_ascii_digit()) => {
            format!("99.{decimals}").parse().ok()?
        }
        _ => digits.parse().ok()?,
    };
    (percent > 0.0 && percent <= 100.0).then_some(percent / 100.0)
}

fn limit(metric: SloMetric, value: &str) -> Result<f64, &'static str> {
    let count = |text: &str| text.parse::<Count>().ok().map(Count::get);
    match metric {
        SloMetric::Latency(_)
        | SloMetric::ApiLatency(_)
        | SloMetric::EndToEnd(_)
        | SloMetric::Stored(_)
        | SloMetric::LongestWait => {
            let nanoseconds = value
                .parse::<Span>()
                .ok()
                .map(|span| span.0.as_nanos() as f64);
            nanoseconds
                .or_else(|| (value == "0").then_some(0.0))
                .ok_or("needs a duration with a unit, such as 50ms")
        }
        SloMetric::ServerMemory => {
            let bytes = value.parse::<Bytes>().ok().map(|bytes| bytes.0 as f64);
            bytes.ok_or("needs a size with a unit, such as 2GiB")
        }
        SloMetric::Backlog => count(value).ok_or("needs a number of messages, such as 10k"),
        SloMetric::Throughput | SloMetric::DeliveryRate => {
            count(value).ok_or("needs messages per second, such as 50k")
        }
        SloMetric::Loss => count(value)
            .filter(|messages| messages.fract() == 0.0)
            .ok_or("needs a number of messages, or a percentage such as 0.1%"),
        SloMetric::LossRate | SloMetric::GapRate => match value.strip_suffix('%') {
            Some(percent) => count(percent).map(|percent| percent / 100.0),
            None => count(value),
        }
        .filter(|fraction| *fraction <= 1.0)
        .ok_or("needs a fraction from 0 to 1, or a percentage such as 0.1%"),
    }
}

impl FromStr for Slo {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text
            .split([',', ';'])
            .map(str::trim)
            .filter(|part| !part.is_empty());
        if !(1..=MAX_OBJECTIVES).contains(&parts.clone().count()) {
            return Err(format!(
                "expected 1 to {MAX_OBJECTIVES} objectives, such as 'p99<50ms,loss=0'"
            ));
        }
        let parse = |part| Objective::parse(part).map_err(|why| format!("`{}` {why}", shown(part)));
        Ok(Self {
            objectives: parts.map(parse).collect::<Result<_, _>>()?,
        })
    }
}

impl fmt::Display for Objective {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Display for Slo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts: Vec<&str> = self
            .objectives
            .iter()
            .map(|objective| &*objective.text)
            .collect();
        f.write_str(&texts.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fragments;

    #[test]
    fn objectives_bound_their_metric() {
        for (text, metric, met, missed) in [
            ("P99 < 50ms", SloMetric::Latency(0.99), 49e6, 50e6),
            ("p999<=1s", SloMetric::Latency(99.9 / 100.0), 1e9, 1.1e9),
            ("api_max≤2s", SloMetric::ApiLatency(1.0), 2e9, 3e9),
            ("throughput>=50k/s", SloMetric::Throughput, 50e3, 49e3),
            ("end-to-end p99<1s", SloMetric::EndToEnd(0.99), 0.9e9, 1e9),
            ("stored_p99<10ms", SloMetric::Stored(0.99), 9e6, 10e6),
            ("Stored max<=1s", SloMetric::Stored(1.0), 1e9, 1.1e9),
            ("delivery_rate>1k", SloMetric::DeliveryRate, 1001.0, 1e3),
            ("backlog<=10k", SloMetric::Backlog, 1e4, 10_001.0),
            ("loss=0", SloMetric::Loss, 0.0, 1.0),
            ("loss<1%", SloMetric::LossRate, 0.009, 0.01),
            ("gap-rate<0.5", SloMetric::GapRate, 0.4, 0.5),
            ("longest_wait<1m30s", SloMetric::LongestWait, 89e9, 90e9),
        ] {
            let objective = Objective::parse(text).unwrap();
            assert_eq!(objective.metric, metric, "{text}");
            assert!(objective.is_met_by(met), "{text}");
            assert!(
                !objective.is_met_by(missed) && !objective.is_met_by(f64::NAN),
                "{text}"
            );
        }
    }

    #[test]
    fn errors_explain_the_fix() {
        for (text, advice) in [
            ("", "expected 1 to"),
            ("p99", "in quotes"),
            ("p101<1s", "unknown metric"),
            ("p99<50", "with a unit"),
            ("p99>1s", "upper bound"),
            ("throughput<5", "lower bound"),
            ("loss<0", "write loss=0"),
            ("gap_rate<2", "from 0 to 1"),
        ] {
            let error = text.parse::<Slo>().unwrap_err();
            assert!(error.contains(advice), "{text}: {error}");
        }
    }

    #[test]
    fn whatever_parses_round_trips() {
        let parts = [
            "p99<", "loss≤", "rate>", "max<1s,", "=", "1", "5ms", "%", ",", " ", "e999", "-",
        ];
        let parsed: Vec<Slo> = fragments(&parts)
            .filter_map(|text| text.parse().ok())
            .collect();
        assert!(parsed.len() > 50);
        for slo in parsed {
            assert!(
                slo.objectives
                    .iter()
                    .all(|it| it.limit.is_finite() && it.limit >= 0.0)
            );
            assert_eq!(slo.to_string().parse(), Ok(slo));
        }
    }
}
