//! The consumer chart of a live run, with one line per group.

use super::axis::{Axis, Kind};
use super::kinds::{layer, over_time, values};
use super::lines::Points;
use super::servers::PAINTS;
use super::{Chart, Panel, Shape};
use crate::RunResult;
use crate::text::{count, printable, shortened};
use tidegate_observe::measure::{ConsumerSample, ConsumerSummary};

/// Delivery rate, backlog and end-to-end latency over time, for up to six groups.
pub(super) fn consumers(result: &RunResult) -> Option<Chart> {
    let groups = &result.consumers[..result.consumers.len().min(PAINTS.len())];
    let end = groups
        .iter()
        .filter_map(|group| Some(group.series.last()?.at_ns))
        .max()?;
    let number = |lines: &[&Points]| Axis::from_zero(Kind::Number, values(lines));
    let panels = vec![
        panel(groups, "Delivered per second", number, |sample, seconds| {
            (seconds > 0.0).then(|| sample.delivered as f64 / seconds)
        }),
        panel(groups, "Backlog (messages)", number, |sample, _| {
            Some(sample.backlog? as f64)
        }),
        panel(
            groups,
            "Max end-to-end latency",
            |lines| Axis::durations(values(lines)),
            |sample, _| Some(sample.max_latency_ns? as f64),
        ),
    ];
    let subtitle = format!(
        "{} deliveries; the backlog counts undelivered and unacknowledged messages",
        count(groups.iter().map(|group| group.delivered).sum())
    );
    Some(Chart {
        x: Axis::time(end.max(result.duration_ns)),
        ..over_time(result, "consumers", "Consumers", subtitle, panels)
    })
}

/// `value` receives a sample and the seconds that it covers.
fn panel(
    groups: &[ConsumerSummary],
    label: &str,
    axis: fn(&[&Points]) -> Axis,
    value: fn(&ConsumerSample, f64) -> Option<f64>,
) -> Panel {
    let line = |group: &ConsumerSummary| {
        let starts = std::iter::once(0).chain(group.series.iter().map(|sample| sample.at_ns));
        let samples = group.series.iter().zip(starts);
        samples
            .map(|(sample, from)| {
                (
                    sample.at_ns as f64,
                    value(sample, sample.at_ns.saturating_sub(from) as f64 / 1e9),
                )
            })
            .collect()
    };
    let lines: Vec<Points> = groups.iter().map(line).collect();
    let y = axis(&lines.iter().collect::<Vec<_>>());
    let is_empty = lines.iter().flatten().all(|(_, value)| value.is_none());
    let layers = groups
        .iter()
        .zip(lines)
        .zip(PAINTS)
        .map(|((group, line), paint)| {
            layer(
                Some(&shortened(&printable(&group.name), 20)),
                paint,
                Shape::Line(line),
            )
        });
    Panel {
        label: label.to_owned(),
        y,
        layers: layers.collect(),
        empty: is_empty.then_some("Nothing was measured."),
    }
}
