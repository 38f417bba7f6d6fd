//! Turns a [`Recorder`] into the [`Summary`] of its run.

use super::groups::{GroupPart, group_summaries, socket_latency};
use super::series::Slice;
use super::steady::steady_from;
use super::stored::StreamLatencies;
use super::summary::{
    BatchTotals, Ending, FoundWarmUp, StallTime, Summary, Throughput, Totals, Window, jain,
};
use super::{Distribution, LatencyHistogram, Recorder, Series, latency_histogram, rounded};
use tidegate_core::machine::Time;
use tidegate_model::event::DropCause;

impl Recorder {
    /// Stops measuring at `end`. Open batches and waits count up to that time.
    pub fn finish(self, end: Time) -> Summary {
        self.finish_with_streams(end).0
    }

    /// Like [`Recorder::finish`], with what only server-side events show.
    pub fn finish_with_streams(mut self, end: Time) -> (Summary, StreamLatencies) {
        let open = self.open_batches;
        let live = self.batches.live();
        let mut in_flight = 0_u64;
        if !self.settled {
            for batch in &live {
                let batch = self.batches.get_mut(*batch);
                in_flight =
                    in_flight.saturating_add(batch.map_or(0, |batch| batch.count_in_flight()));
            }
        }
        self.advance_to(end);
        for batch in live {
            self.close(end, batch);
        }
        for batch in self.batches.live() {
            self.settle_batch(batch);
            self.end_store_times(batch);
        }
        let until_ns = if open == 0 && self.last_end > 0 {
            self.last_end
        } else {
            end.as_nanos()
        };
        self.series.advance_to(end);
        let (part_index, warm_up) = self.warm_up(until_ns);
        let window = Window {
            from_ns: self
                .places
                .start(part_index)
                .max(self.first_start.unwrap_or(0)),
            until_ns,
            warm_up,
        };
        let per_second = |count: u64| match window.seconds() {
            seconds if seconds > 0.0 => rounded(count as f64 / seconds, 3),
            _ => 0.0,
        };
        let mut measured = self.measured.from(part_index);
        let shares = measured.shares(self.publishers);
        let parts = self
            .groups
            .iter_mut()
            .map(|group| group.parts.from(part_index));
        let parts: Vec<GroupPart> = parts.collect();
        let groups = group_summaries(&self.groups, &parts, &shares, window);
        let (ack_latency_ns, response_time_ns) = match groups.as_slice() {
            [only] => (only.ack_latency_ns.clone(), only.response_time_ns.clone()),
            _ => (
                merge_groups(parts.iter().map(GroupPart::latency)),
                merge_groups(parts.iter().map(GroupPart::response)),
            ),
        };
        let totals = self.totals(in_flight);
        let answered = totals.acknowledged + totals.missing;
        let throughput = Throughput {
            messages_per_second: per_second(measured.acknowledged),
            bytes_per_second: per_second(measured.bytes),
            published_per_second: per_second(measured.published),
        };
        let (series, flow) = self.series.finish(end);
        let (api_latency_ns, api_calls) = self.api.window(part_index);
        let mut streams = StreamLatencies::default();
        if self.server_watched && !self.store_times.is_incomplete {
            let stored = parts.iter().map(|part| part.stored.histogram());
            streams.stored_ns = stored.map(|stored| Distribution::of(&stored)).collect();
        }
        if let Some(deliveries) = self.store_times.deliveries {
            streams.consumers = deliveries.finish(end);
        }
        let summary = Summary {
            duration_ns: end.as_nanos(),
            long_waits: Vec::new(),
            window,
            throughput,
            socket_latency_ns: socket_latency(&parts, ack_latency_ns.count),
            ack_latency_ns,
            response_time_ns,
            stall_time_ns: StallTime {
                total: measured.waited,
                share: ratio(measured.waited, measured.open_time),
                waits: Distribution::of(&measured.waits()),
            },
            gap_rate: ratio(totals.missing, answered),
            fairness: jain(&shares),
            groups,
            flow,
            series: known(series, self.server_watched),
            api_latency_ns,
            api_calls,
            faults: self.faults.into_values().collect(),
            leader_changes: self.leader_changes,
            lost_ranges: self.fates.into_ranges(),
            totals,
        };
        (summary, streams)
    }

    /// The first part of the measurement window and, for an automatic warm-up, how it was detected.
    /// The window starts once messages acknowledged (or sent, without any acks) and messages in
    /// flight are both steady and the configured rates no longer change.
    fn warm_up(&self, until: u64) -> (usize, Option<FoundWarmUp>) {
        let Some(slice_ns) = self.places.slice_width() else {
            return (0, None);
        };
        let first = self.first_start.unwrap_or(0) / slice_ns;
        let whole = (until / slice_ns).saturating_sub(first);
        let slices = self.series.slices(slice_ns).into_iter();
        let slices = slices.skip(first as usize).take(whole as usize);
        let slices: Vec<Slice> = slices.collect();
        let moved = |slice: &Slice| match self.totals.acknowledged {
            0 => slice.published,
            _ => slice.acknowledged,
        };
        let moved: Vec<u64> = slices.iter().map(moved).collect();
        let in_flight: Vec<u64> = slices.iter().map(|slice| slice.in_flight).collect();
        let begun = self.load_changes.iter();
        let begun = begun.filter(|(from, _)| from.as_nanos() < until);
        let changed = begun.map(|(_, changed)| changed.as_nanos().min(until));
        let changes_ns = changed.max().unwrap_or(0);
        let changes = (changes_ns.div_ceil(slice_ns).saturating_sub(first)) as usize;
        // As for the other criteria, a change in the second half counts as a trend.
        let load = (changes <= slices.len() / 2).then_some(changes);
        let ends = [steady_from(&moved), steady_from(&in_flight), load];
        let steady = ends.into_iter().collect::<Option<Vec<usize>>>();
        let left_out = steady.iter().flatten().copied().max().unwrap_or(0);
        let part_index = if left_out > 0 {
            first as usize + left_out
        } else {
            0
        };
        let found = FoundWarmUp {
            steady: steady.is_some(),
            load_changes_until_ns: (changes_ns > 0).then_some(changes_ns),
            until_ns: self.places.start(part_index),
            slice_ns,
            slices: slices.len() as u64,
        };
        (part_index, Some(found))
    }

    /// `in_flight` is the number of messages still in transit or queued at the end.
    fn totals(&self, in_flight: u64) -> Totals {
        let endings = self
            .endings
            .iter()
            .map(|(&(outcome, code), &batches)| Ending {
                outcome: outcome.into(),
                code,
                batches,
            });
        let dropped = DROP_CAUSES.iter().zip(self.dropped);
        let never_stored = self
            .totals
            .published
            .saturating_sub(self.stored)
            .saturating_sub(self.deduplicated);
        let in_flight = in_flight.min(never_stored);
        // After a power failure it is unknown which of the lost messages were acknowledged.
        let are_known = self.server_watched && self.totals.lost_to_power == 0;
        Totals {
            offered: self.totals.published + self.withheld,
            stored: self.server_watched.then_some(self.stored),
            lost: self.server_watched.then_some(never_stored - in_flight),
            under_way: self.server_watched.then_some(in_flight),
            acknowledged_lost: are_known.then_some(self.fates.acknowledged_lost),
            unacknowledged_stored: are_known.then_some(self.fates.unacknowledged_stored),
            out_of_order: self.server_watched.then_some(self.fates.out_of_order),
            slow_consumers: self.server_watched.then_some(self.slow_consumers),
            duplicates: if self.server_watched {
                self.deduplicated
            } else {
                self.duplicate_pub_acks
            },
            dropped: dropped
                .filter(|(_, count)| *count > 0)
                .map(|(cause, count)| (drop_name(*cause).to_owned(), count))
                .collect(),
            batches: BatchTotals {
                started: self.totals.batches.started,
                endings: endings.collect(),
            },
            ..self.totals.clone()
        }
    }
}

/// Clears the columns that need server-side events if there were none.
fn known(series: Series, server_watched: bool) -> Series {
    let stored = if server_watched {
        series.stored
    } else {
        Vec::new()
    };
    Series { stored, ..series }
}

fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 {
        0.0
    } else {
        rounded(part as f64 / whole as f64, 9)
    }
}

pub(super) const DROP_CAUSES: [DropCause; 8] = [
    DropCause::IngestQueue,
    DropCause::Fault,
    DropCause::Cut,
    DropCause::NoResponders,
    DropCause::NoLeader,
    DropCause::ServerDown,
    DropCause::RouteDown,
    DropCause::SlowConsumer,
];

const fn drop_name(cause: DropCause) -> &'static str {
    match cause {
        DropCause::IngestQueue => "ingest-queue",
        DropCause::Fault => "fault",
        DropCause::Cut => "cut",
        DropCause::NoResponders => "no-responders",
        DropCause::NoLeader => "no-leader",
        DropCause::ServerDown => "server-down",
        DropCause::RouteDown => "route-down",
        DropCause::SlowConsumer => "slow-consumer",
    }
}

/// One distribution over several groups.
fn merge_groups(groups: impl Iterator<Item = LatencyHistogram>) -> Distribution {
    let mut all = latency_histogram();
    for group in groups {
        all.add(group)
            .expect("all these histograms have the same bounds");
    }
    Distribution::of(&all)
}
