//! The standard charts of a run.

use super::axis::{Axis, Kind, nines_of};
use super::canvas::Paint;
use super::lines::{Points, bars, levels, nines_curve, rates};
use super::sparse::Cadence;
use super::{Caption, Chart, Layer, Panel, Shape, marks, offered};
use crate::text::{
    byte_rate, count, duration, percent, printable, short, shortened, shortened_front,
};
use crate::{RunResult, World};
use tidegate_observe::measure::{LatencySeries, ThroughputFloor};

/// Offered, sent and acknowledged messages per second over time.
pub fn throughput(result: &RunResult) -> Chart {
    let acknowledged = rates(
        &result.series,
        &result.series.acknowledged,
        Cadence::of_acks(result),
    );
    let published = rates(
        &result.series,
        &result.series.published,
        Cadence::of_messages(result),
    );
    let offered = offered::line(result);
    let (y, peak) = rate_axis(
        &[&acknowledged, &published],
        offered.as_ref().map(|(_, line)| line),
    );
    let throughput = &result.throughput;
    let subtitle = format!(
        "Mean {} msg/s acknowledged ({}) over a measurement window of {}",
        short(throughput.messages_per_second),
        byte_rate(throughput.bytes_per_second),
        duration(result.window.until_ns.saturating_sub(result.window.from_ns)),
    );
    let mut layers = vec![
        layer(Some("sent"), Paint::Sky, Shape::Line(published)),
        layer(Some("acknowledged"), Paint::Blue, Shape::Line(acknowledged)),
    ];
    layers.extend(
        offered.map(|(label, line)| layer(Some(label), Paint::Orange, Shape::Dashed(line))),
    );
    layers.extend(peak);
    let panel = Panel {
        label: "Messages per second".to_owned(),
        y,
        layers,
        empty: (result.totals.published == 0).then_some("No messages were sent."),
    };
    over_time(result, "throughput", "Throughput", subtitle, vec![panel])
}

/// The line that shows the outages which a long run's means hide. If acks are so rare that most buckets have a
/// second without one, it would show nothing.
pub(super) fn slowest_seconds(result: &RunResult, floor: &ThroughputFloor) -> Option<Layer> {
    let width = floor.bucket_ns as f64;
    let loaded = floor.min_per_second.iter().zip(0..);
    let loaded = loaded.map(|(rate, index)| ((f64::from(index) + 0.5) * width, Some(*rate as f64)));
    let line: Points = loaded
        .filter(|(at, _)| at + width / 2.0 <= result.window.until_ns as f64)
        .collect();
    let busy = values(&[&line]).filter(|rate| *rate > 0.0).count();
    (2 * busy > line.len()).then(|| layer(Some("slowest second"), Paint::Green, Shape::Line(line)))
}

/// The axis of a throughput chart. The catch-up burst after an outage can dwarf the offered rate and flatten
/// the rest of the chart, so such a spike is clipped and labelled with its value instead.
pub(super) fn rate_axis(lines: &[&Points], offered: Option<&Points>) -> (Axis, Option<Layer>) {
    let offered = values(offered.as_slice()).fold(0.0, f64::max);
    let points = lines
        .iter()
        .copied()
        .flatten()
        .filter_map(|(x, rate)| Some((*x, (*rate)?)));
    let (at, peak) = points
        .max_by(|one, other| one.1.total_cmp(&other.1))
        .unwrap_or_default();
    let limit = offered * 2.5;
    let is_brief = values(lines).filter(|rate| *rate > limit).count() * 10 < values(lines).count();
    if offered > 0.0 && peak > limit * 2.0 && is_brief {
        let label = vec![(at, peak, format!("peak {} (off scale)", short(peak)))];
        let axis = Axis::from_zero(Kind::Number, [limit].into_iter());
        return (axis, Some(layer(None, Paint::Ink, Shape::Points(label))));
    }
    (
        Axis::from_zero(Kind::Number, [peak, offered].into_iter()),
        None,
    )
}

/// One of the two ways to measure a message's latency.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Latency {
    Ack,
    Response,
}

impl Latency {
    /// The primary and secondary measure. For open loops response time leads, because it includes the time
    /// that a message was queued before it was sent.
    pub(super) const fn ranked(open_loop: bool) -> [Self; 2] {
        if open_loop {
            [Self::Response, Self::Ack]
        } else {
            [Self::Ack, Self::Response]
        }
    }

    pub(super) const fn title(self) -> &'static str {
        match self {
            Self::Ack => "Ack latency",
            Self::Response => "Response time",
        }
    }

    const fn legend(self) -> &'static str {
        match self {
            Self::Ack => "ack latency (from actual send)",
            Self::Response => "response time (from scheduled send)",
        }
    }

    pub(super) const fn series(self, result: &RunResult) -> &LatencySeries {
        match self {
            Self::Ack => &result.series.ack_latency_ns,
            Self::Response => &result.series.response_time_ns,
        }
    }

    fn curve(self, result: &RunResult) -> Points {
        let histogram = match self {
            Self::Ack => result.ack_latency_ns.histogram(),
            Self::Response => result.response_time_ns.histogram(),
        };
        histogram
            .map(|histogram| nines_curve(&histogram))
            .unwrap_or_default()
    }
}

/// Ack latency and response time by percentile. The annotations refer to [`RunResult::latency`].
pub fn latency_curve(result: &RunResult) -> Chart {
    let [primary, secondary] = Latency::ranked(result.is_open_loop());
    let (primary_curve, secondary_curve) = (primary.curve(result), secondary.curve(result));
    let latency = result.latency();
    let percentiles = [
        (0.5, latency.p50, "p50"),
        (0.9, latency.p90, "p90"),
        (0.99, latency.p99, "p99"),
        (0.999, latency.p999, "p99.9"),
    ];
    let points = percentiles
        .iter()
        .filter(|(quantile, ..)| nines_of(*quantile) <= (latency.count as f64).log10())
        .map(|(quantile, value, name)| {
            let text = format!("{name}: {}", duration(*value));
            (nines_of(*quantile), *value as f64, text)
        });
    let panel = Panel {
        label: "Latency".to_owned(),
        y: Axis::durations(values(&[&primary_curve, &secondary_curve])),
        layers: vec![
            layer(
                Some(primary.legend()),
                Paint::Blue,
                Shape::Wide(primary_curve),
            ),
            layer(
                Some(secondary.legend()),
                Paint::Orange,
                Shape::Dashed(secondary_curve),
            ),
            layer(None, Paint::Blue, Shape::Points(points.collect())),
        ],
        empty: (latency.count == 0)
            .then_some("No messages were acknowledged in the measurement window."),
    };
    let subtitle = if latency.count == 0 {
        String::new()
    } else {
        format!(
            "p50 {}, p99 {}, max {} over {}",
            duration(latency.p50),
            duration(latency.p99),
            duration(latency.max),
            plural(latency.count, "message")
        )
    };
    Chart {
        x_label: "Percentile".to_owned(),
        x: Axis::percentiles(latency.count),
        marks: Vec::new(),
        ..over_time(result, "latency", primary.title(), subtitle, vec![panel])
    }
}

/// Latency percentiles over time: response time for open loops, otherwise ack latency.
pub fn latency_over_time(result: &RunResult) -> Chart {
    let [primary, secondary] = Latency::ranked(has_response_series(result));
    let line =
        |column: &[Option<u64>]| levels(&result.series, column, |value| value.map(|ns| ns as f64));
    let latency = primary.series(result);
    // Higher percentiles are drawn first, so that the lower ones stay visible where they coincide.
    let lines = [
        ("max", Paint::Red, line(&latency.max)),
        ("p99", Paint::Orange, line(&latency.p99)),
        ("p90", Paint::Blue, line(&latency.p90)),
        ("p50", Paint::Sky, line(&latency.p50)),
    ];
    let other = latencies_diverge(result).then(|| line(&secondary.series(result).p99));
    let drawn: Vec<_> = lines.iter().map(|(.., line)| line).chain(&other).collect();
    let y = Axis::durations(values(&drawn));
    let empty = values(&drawn).next().is_none();
    let layers = lines.map(|(name, paint, line)| layer(Some(name), paint, Shape::Line(line)));
    let other = other.map(|line| {
        let name = format!("{} p99", secondary.title().to_lowercase());
        layer(Some(&name), Paint::Green, Shape::Dashed(line))
    });
    let panel = Panel {
        label: primary.title().to_owned(),
        y,
        layers: layers.into_iter().chain(other).collect(),
        empty: empty.then_some("No messages were acknowledged."),
    };
    let subtitle = format!(
        "{} of {} acknowledged, including warm-up; plotted at the time of the ack",
        count(result.totals.acknowledged),
        plural(
            result.totals.offered.max(result.totals.published),
            "offered message"
        ),
    );
    let title = format!("{} over time", primary.title());
    over_time(result, "latency-over-time", &title, subtitle, vec![panel])
}

/// Whether the run is open-loop and its result has response times per bucket.
pub(super) fn has_response_series(result: &RunResult) -> bool {
    result.is_open_loop() && !result.series.response_time_ns.p99.is_empty()
}

/// Whether queueing ever put the response time p99 more than 10 % above the ack latency p99.
fn latencies_diverge(result: &RunResult) -> bool {
    let series = &result.series;
    let (response, latency) = (&series.response_time_ns.p99, &series.ack_latency_ns.p99);
    let mut pairs = response.iter().flatten().zip(latency.iter().flatten());
    pairs.any(|(response, latency)| response / 11 > latency / 10)
}

/// Gap rate and errors over time.
pub fn gaps(result: &RunResult) -> Chart {
    let series = &result.series;
    let rates: Vec<f64> = (0..series.len())
        .map(|index| {
            let missing = series.missing[index] as f64;
            let answered = missing + series.acknowledged[index] as f64;
            if answered > 0.0 {
                missing / answered
            } else {
                0.0
            }
        })
        .collect();
    let totals = &result.totals;
    let panel = Panel {
        label: "Missing messages, as a share of those acknowledged or reported missing".to_owned(),
        y: Axis::from_zero(Kind::Percent, rates.iter().copied()),
        layers: vec![layer(None, Paint::Red, Shape::Bars(bars(series, &rates)))],
        empty: (totals.missing == 0).then_some("No gaps were reported to any publisher."),
    };
    let errors: Vec<f64> = series.errors.iter().map(|errors| *errors as f64).collect();
    let mut panels = vec![panel];
    if errors.iter().any(|errors| *errors > 0.0) {
        panels.push(Panel {
            label: format!("Errors per {}", duration(series.bucket_ns)),
            y: Axis::from_zero(Kind::Number, errors.iter().copied()),
            layers: vec![layer(
                None,
                Paint::Orange,
                Shape::Bars(bars(series, &errors)),
            )],
            empty: None,
        });
    }
    let errors = totals
        .errors
        .values()
        .fold(0, |sum: u64, errors| sum.saturating_add(*errors));
    let subtitle = format!(
        "{} with {} missing ({}); {}",
        plural(totals.gaps, "gap"),
        plural(totals.missing, "message"),
        percent(result.gap_rate),
        plural(errors, "error"),
    );
    over_time(result, "gaps", "Gap rate", subtitle, panels)
}

/// Requested and granted flow, messages in flight and blocked publishers over time.
pub fn flow(result: &RunResult) -> Chart {
    let series = &result.series;
    let flow = &result.flow;
    let mean = levels(series, &flow.mean, |value| *value);
    let ends: Vec<_> = flow.min.iter().zip(&flow.max).collect();
    let band = levels(series, &ends, |(low, high)| low.zip(**high));
    let band: Vec<_> = band
        .into_iter()
        .map(|(x, ends)| (x, ends.map(|(low, high)| (f64::from(low), f64::from(high)))))
        .collect();
    let highest = flow.max.iter().flatten().map(|flow| f64::from(*flow));
    let in_flight = levels(series, &series.in_flight_mean, |mean| Some(*mean));
    let in_flight_max = levels(series, &series.in_flight_max, |max| Some(*max as f64));
    let blocked = levels(series, &series.blocked_mean, |mean| Some(*mean));
    let requested = requested_flows(result);
    let y = Axis::from_zero(
        Kind::Number,
        values(&[&mean])
            .chain(highest)
            .chain(requested.iter().copied()),
    );
    let no_flow = values(&[&mean]).next().is_none();
    let mut layers = vec![
        layer(Some("granted, min to max"), Paint::Green, Shape::Band(band)),
        layer(Some("granted, mean"), Paint::Green, Shape::Line(mean)),
    ];
    layers.extend(requested.iter().map(|flow| {
        let line = vec![(0.0, Some(*flow)), (series.end_ns as f64, Some(*flow))];
        layer(
            Some(&format!("requested {flow}")),
            Paint::Orange,
            Shape::Dashed(line),
        )
    }));
    let mut panels = vec![
        Panel {
            label: "Flow (messages per ack)".to_owned(),
            y,
            layers,
            empty: no_flow.then_some("No flow was granted: no fast-ingest batch was accepted."),
        },
        Panel {
            label: "Messages in flight".to_owned(),
            y: Axis::from_zero(Kind::Number, values(&[&in_flight, &in_flight_max])),
            layers: vec![
                layer(Some("max"), Paint::Sky, Shape::Line(in_flight_max)),
                layer(Some("mean"), Paint::Blue, Shape::Line(in_flight)),
            ],
            empty: series
                .in_flight_max
                .iter()
                .all(|max| *max == 0)
                .then_some("No messages were in flight."),
        },
    ];
    if values(&[&blocked]).any(|blocked| blocked > 0.0) {
        panels.push(Panel {
            label: "Publishers blocked on a full window (mean)".to_owned(),
            y: Axis::from_zero(Kind::Decimal, values(&[&blocked])),
            layers: vec![
                layer(None, Paint::Orange, Shape::Area(blocked.clone())),
                layer(None, Paint::Orange, Shape::Line(blocked)),
            ],
            empty: None,
        });
    }
    let subtitle = if result.stall_time_ns.total == 0 {
        "No publisher was blocked on a full window".to_owned()
    } else {
        format!(
            "Publishers were blocked on a full window for {} of their time in batches; longest wait {}",
            percent(result.stall_time_ns.share),
            duration(result.stall_time_ns.waits.max),
        )
    };
    over_time(
        result,
        "flow",
        "Flow and messages in flight",
        subtitle,
        panels,
    )
}

/// The lowest and highest flow that fast-ingest groups request, without duplicates.
fn requested_flows(result: &RunResult) -> Vec<f64> {
    let groups = result.config.publishers.iter();
    let flows = groups
        .filter(|group| group.client.is_fast_ingest())
        .map(|group| group.flow);
    let mut flows: Vec<f64> = flows
        .clone()
        .min()
        .into_iter()
        .chain(flows.max())
        .map(f64::from)
        .collect();
    flows.dedup();
    flows
}

/// The title and footer of a run's chart.
pub(super) fn caption(result: &RunResult, name: &'static str, title: &str) -> Caption {
    let chart = over_time(result, name, title, String::new(), Vec::new());
    Caption::new(
        name,
        &chart.title,
        "Means over the measurement window",
        &chart.footer,
    )
}

/// A chart with the run's title, footer, time axis and event marks.
pub(super) fn over_time(
    result: &RunResult,
    name: &'static str,
    title: &str,
    subtitle: String,
    panels: Vec<Panel>,
) -> Chart {
    let world = match result.world {
        World::Sim => "simulator",
        World::Live => "live",
    };
    let partial = if result.partial { ", partial" } else { "" };
    let file = printable(&result.file);
    let tool = printable(&result.tool_version);
    Chart {
        name,
        title: format!(
            "{title}: {}, seed {}, {world}{partial}",
            shortened_front(&file, 56),
            result.seed
        ),
        subtitle,
        footer: format!(
            "seed {} · config {} · {} measured · tidegate {}",
            result.seed,
            shortened(&printable(&result.config_hash), 16),
            plural(result.ack_latency_ns.count, "message"),
            shortened(&tool, 24),
        ),
        x_label: "Elapsed time".to_owned(),
        x: Axis::time(result.series.end_ns.max(result.duration_ns)),
        marks: marks::of(result, &result.scenario_faults()),
        panels,
    }
}

pub(super) fn layer(label: Option<&str>, paint: Paint, shape: Shape) -> Layer {
    Layer {
        label: label.map(str::to_owned),
        paint,
        shape,
    }
}

fn plural(number: u64, noun: &str) -> String {
    let end = if number == 1 { "" } else { "s" };
    format!("{} {noun}{end}", count(number))
}

/// All y values of `lines`.
pub(super) fn values<'a>(lines: &'a [&'a Points]) -> impl Iterator<Item = f64> + Clone + 'a {
    lines
        .iter()
        .flat_map(|line| line.iter().filter_map(|(_, value)| *value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_scenario::Arrival;

    #[test]
    fn response_time_leads_only_for_open_loops() {
        let mut result = crate::synthetic::faulty_result();
        result.ack_latency_ns.p99 = 8_000_000;
        result.response_time_ns.p99 = 9_000_000_000;
        for (arrival, title, p99) in [
            (Arrival::Closed, "Ack latency", "p99 8 ms"),
            (Arrival::Constant, "Response time", "p99 9 s"),
        ] {
            for group in &mut result.config.publishers {
                group.arrival = arrival;
            }
            let curve = latency_curve(&result);
            assert!(curve.title.starts_with(title) && curve.subtitle.contains(p99));
            assert!(latency_over_time(&result).title.starts_with(title));
        }
    }

    #[test]
    fn only_a_brief_spike_far_above_the_offered_rate_is_clipped() {
        let line = |spike: u32| -> Points {
            (0..100)
                .map(|x| (f64::from(x), Some(if x < spike { 5_000.0 } else { 100.0 })))
                .collect()
        };
        let steady = line(0);
        for (spike, offered, clipped) in [
            (2, Some(&steady), true),
            (30, Some(&steady), false),
            (2, None, false),
        ] {
            let (axis, label) = rate_axis(&[&line(spike)], offered);
            assert_eq!((axis.high < 5_000.0, label.is_some()), (clipped, clipped));
        }
    }

    #[test]
    fn the_flow_axis_includes_the_requested_flow() {
        let mut result = crate::synthetic::faulty_result();
        result.config.publishers[0].flow = 5_000;
        let chart = flow(&result);
        assert!(chart.panels[0].y.high >= 5_000.0);
        assert!(chart.svg().unwrap().contains("requested 5000"));
    }
}
