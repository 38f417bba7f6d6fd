//! Counts and histograms per publisher group.

use serde::{Deserialize, Serialize};

use super::parts::{LazyHistogram, Part, Parts};
use super::series::SeriesRecorder;
use super::summary::{GroupSummary, Window};
use super::{Distribution, LatencyHistogram, jain, rounded};

/// The maximum number of groups measured separately. Further groups share the last entry.
const GROUPS: usize = 16;

/// A publisher group that is measured separately.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Group {
    /// Name in the file.
    pub name: String,
    /// Number of publishers.
    pub publishers: u32,
    /// How its latencies are measured, if not at the arrival of the ack.
    pub note: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct GroupRecord {
    pub(super) group: Group,
    /// First publisher after the group.
    pub(super) end: u32,
    pub(super) published: u64,
    pub(super) acknowledged: u64,
    pub(super) last_sent: u64,
    pub(super) last_intended: u64,
    /// The start of its first batch, and the end of its latest.
    pub(super) first_start: Option<u64>,
    pub(super) last_end: u64,
    pub(super) parts: Parts<GroupPart>,
}

impl GroupRecord {
    /// The acknowledged rate over the time in which the group published. `in_window` messages were sent in `window`.
    fn messages_per_second(&self, in_window: u64, window: Window) -> f64 {
        let Some(first_start) = self.first_start else {
            return 0.0;
        };
        let shared = Window {
            from_ns: window.from_ns.max(first_start),
            until_ns: window.until_ns.min(self.last_end),
            warm_up: None,
        };
        let whole = Window {
            from_ns: first_start,
            ..shared
        };
        // The window may have missed most of an early phase, which then counts with its warm-up.
        let is_early = 2.0 * shared.seconds() < whole.seconds().min(window.seconds());
        let (messages, seconds) = if is_early {
            (self.acknowledged, whole.seconds())
        } else {
            (in_window, shared.seconds())
        };
        if seconds > 0.0 {
            rounded(messages as f64 / seconds, 3)
        } else {
            0.0
        }
    }
}

/// A group's measurements for the messages sent in one part of the run.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct GroupPart {
    pub(super) acknowledged: u64,
    /// Latencies of messages sent on schedule, which equal their response times.
    punctual: LazyHistogram,
    /// The other messages; allocated on first use.
    late: Option<Box<Late>>,
    /// From send until the ack reached the socket, if reported.
    socket: LazyHistogram,
    /// From the intended start until stored. Only simulations know it, and they have no shards.
    #[serde(skip)]
    pub(super) stored: LazyHistogram,
}

/// Messages sent behind schedule.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Late {
    latency: LazyHistogram,
    response: LazyHistogram,
}

impl Part for GroupPart {
    fn absorb(&mut self, next: Self) {
        self.acknowledged += next.acknowledged;
        self.punctual.absorb(next.punctual);
        self.socket.absorb(next.socket);
        self.stored.absorb(next.stored);
        match (&mut self.late, next.late) {
            (Some(ours), Some(theirs)) => {
                ours.latency.absorb(theirs.latency);
                ours.response.absorb(theirs.response);
            }
            (ours @ None, theirs) => *ours = theirs,
            (Some(_), None) => {}
        }
    }
}

impl GroupPart {
    /// From send to ack.
    pub(super) fn latency(&self) -> LatencyHistogram {
        self.with(self.late.as_ref().map(|late| &late.latency))
    }

    /// From the intended start to ack.
    pub(super) fn response(&self) -> LatencyHistogram {
        self.with(self.late.as_ref().map(|late| &late.response))
    }

    /// The number of messages whose response time is certain to exceed `ns`.
    pub(super) fn slower_than(&self, ns: u64) -> u64 {
        let late = self.late.as_ref();
        self.punctual.count_above(ns) + late.map_or(0, |late| late.response.count_above(ns))
    }

    /// The histograms have the same bounds, so adding cannot fail.
    fn with(&self, late: Option<&LazyHistogram>) -> LatencyHistogram {
        let mut sum = self.punctual.histogram();
        if let Some(late) = late {
            let added = sum.add(late.histogram());
            debug_assert!(added.is_ok());
        }
        sum
    }
}

/// The timings of an acknowledged message, and the part of the run in which it was sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct AckTimings {
    pub(super) latency: u64,
    pub(super) response: u64,
    /// Time until its ack reached the socket, if reported.
    pub(super) socket: Option<u64>,
    pub(super) part_index: Option<usize>,
}

impl AckTimings {
    /// How much later a message can be sent and still count alike in every histogram.
    #[inline]
    pub(super) const fn tolerance(&self) -> u64 {
        if self.latency != self.response || self.socket.is_some() {
            return 0;
        }
        histogram_tolerance(self.latency)
    }

    /// Records these timings for a number of messages.
    #[inline(always)]
    pub(super) fn record(
        self,
        messages: u32,
        group: &mut GroupRecord,
        series: &mut SeriesRecorder,
    ) {
        let Self {
            latency,
            response,
            socket,
            part_index,
        } = self;
        series.latency(latency, response, messages);
        let Some(part_index) = part_index else {
            return;
        };
        let part = group.parts.at(part_index);
        let messages = u64::from(messages);
        if latency == response {
            part.punctual.record(latency, messages);
        } else {
            let late = part.late.get_or_insert_default();
            late.latency.record(latency, messages);
            late.response.record(response, messages);
        }
        if let Some(socket) = socket {
            part.socket.record(socket, messages);
        }
    }
}

/// How much shorter a latency can be and still fall into the same bucket of a histogram.
#[inline]
pub(super) const fn histogram_tolerance(latency: u64) -> u64 {
    /// Three significant digits take 2,048 sub-buckets.
    const RESOLVED_BITS: u32 = 11;
    latency & (u64::MAX >> RESOLVED_BITS >> (latency | 1).leading_zeros())
}

/// The latency at the socket, if it is known for all `messages` of these parts.
pub(super) fn socket_latency(parts: &[GroupPart], messages: u64) -> Option<Distribution> {
    let reported = parts.iter().filter(|part| !part.socket.is_empty());
    let known = reported.map(|part| part.socket.histogram());
    let known = known.reduce(|mut sum, next| {
        let added = sum.add(next);
        debug_assert!(added.is_ok(), "the histograms have the same bounds");
        sum
    })?;
    (known.len() == messages).then(|| Distribution::of(&known))
}

pub(super) fn group_records(mut groups: Vec<Group>) -> Vec<GroupRecord> {
    if groups.is_empty() {
        groups.push(Group {
            name: "publishers".to_owned(),
            publishers: 0,
            note: None,
        });
    }
    if groups.len() > GROUPS {
        let others = groups.split_off(GROUPS - 1);
        groups.push(Group {
            name: format!("{} more groups", others.len()),
            publishers: others.iter().map(|group| group.publishers).sum(),
            note: others.into_iter().find_map(|group| group.note),
        });
    }
    let mut end = 0_u32;
    let records = groups.into_iter().map(|group| {
        end = end.saturating_add(group.publishers);
        GroupRecord {
            group,
            end,
            published: 0,
            acknowledged: 0,
            last_sent: 0,
            last_intended: 0,
            first_start: None,
            last_end: 0,
            parts: Parts::default(),
        }
    });
    records.collect()
}

/// `parts` holds each group's measurements within the measurement window.
pub(super) fn group_summaries(
    groups: &[GroupRecord],
    parts: &[GroupPart],
    publishers: &[u64],
    window: Window,
) -> Vec<GroupSummary> {
    let mut first = 0;
    let last = groups.len() - 1;
    let mut summaries = Vec::with_capacity(groups.len());
    for (index, (record, part)) in groups.iter().zip(parts).enumerate() {
        // Publishers numbered beyond all groups count towards the last.
        let end = if index == last {
            publishers.len()
        } else {
            (record.end as usize).min(publishers.len())
        };
        let members = &publishers[first.min(end)..end];
        first = end;
        let ack_latency_ns = Distribution::of(&part.latency());
        let response_time_ns = match part.late {
            None => ack_latency_ns.clone(),
            Some(_) => Distribution::of(&part.response()),
        };
        summaries.push(GroupSummary {
            name: record.group.name.clone(),
            publishers: u64::from(record.group.publishers).max(members.len() as u64),
            published: record.published,
            acknowledged: record.acknowledged,
            messages_per_second: record.messages_per_second(part.acknowledged, window),
            socket_latency_ns: socket_latency(std::slice::from_ref(part), ack_latency_ns.count),
            ack_latency_ns,
            response_time_ns,
            fairness: jain(members),
            note: record.group.note.clone(),
            last_sent_ns: (record.published > 0).then_some(record.last_sent),
            final_lag_ns: (record.published > 0)
                .then(|| record.last_sent.saturating_sub(record.last_intended)),
        });
    }
    summaries
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::latency_histogram;

    #[test]
    fn the_tolerance_keeps_a_latency_in_its_histogram_bucket() {
        let histogram = latency_histogram();
        for latency in (0..42).flat_map(|bit| [(1 << bit) - 1, 1 << bit, (5 << bit) / 3]) {
            let times = AckTimings {
                latency,
                response: latency,
                socket: None,
                part_index: None,
            };
            assert_eq!(
                latency - times.tolerance(),
                histogram.lowest_equivalent(latency)
            );
        }
    }
}
