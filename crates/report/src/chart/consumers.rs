//! The consumer chart of a live run, with one line per group.

use super::axis::{Axis, Kind};
use super::kinds::{layer, over_time, values};
use super::lines::{Points, bucket_rates};
use super::servers::PAINTS;
use super::sparse::Cadence;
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
        panel(groups, "Delivered per second", number, |samples| {
            let starts = std::iter::once(0).chain(samples.iter().map(|sample| sample.at_ns));
            let buckets = starts
                .zip(samples)
                .map(|(from, sample)| (from, sample.at_ns, sample.delivered as f64));
            bucket_rates(&buckets.collect::<Vec<_>>(), Cadence::of_messages(result))
        }),
        panel(groups, "Backlog (messages)", number, |samples| {
            gauge(samples, |sample| sample.backlog)
        }),
        panel(
            groups,
            "Max end-to-end latency",
            |lines| Axis::durations(values(lines)),
            |samples| gauge(samples, |sample| sample.max_latency_ns),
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

fn gauge(samples: &[ConsumerSample], value: fn(&ConsumerSample) -> Option<u64>) -> Points {
    samples
        .iter()
        .map(|sample| (sample.at_ns as f64, value(sample).map(|value| value as f64)))
        .collect()
}

fn panel(
    groups: &[ConsumerSummary],
    label: &str,
    axis: fn(&[&Points]) -> Axis,
    line: impl Fn(&[ConsumerSample]) -> Points,
) -> Panel {
    let lines: Vec<Points> = groups.iter().map(|group| line(&group.series)).collect();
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
