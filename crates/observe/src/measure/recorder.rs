//! The recorder reduces a run's events to counts, histograms and time series.
//!
//! A publish is tracked until an ack covers it, so memory is bounded by the messages in flight.
//! Acks are cumulative: a flow ack credits every message up to its sequence, including those of a
//! lost earlier ack.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Deliveries;
use super::api::ApiRecord;
use super::batch::{Batch, ServerState};
use super::batches::Batches;
use super::finish::DROP_CAUSES;
use super::groups::{AckTimings, Group, GroupRecord, group_records};
use super::in_flight::{InFlight, Message, MessageRun};
use super::measured::{self, Credit, Measured};
use super::outcomes::MessageOutcomes;
use super::parts::{PartLocator, Parts};
use super::series::SeriesRecorder;
use super::stored::{StoreTimes, Unstored};
use super::summary::{FaultTimes, LeaderChange, Totals};
use tidegate_core::machine::Time;
use tidegate_model::event::{BatchNumber, Outcome, PublisherId};
use tidegate_model::nats::BatchSequence;

/// The number of timestamps kept per fault, and for leader changes.
pub const MOMENTS: usize = 64;

/// What to measure.
#[derive(Clone, Debug)]
pub struct Options {
    /// Rates and latencies exclude messages sent before this time. `None` detects the warm-up
    /// automatically.
    pub warm_up: Option<Time>,
    /// The start and end of each configured rate change. A run is not steady before the last one
    /// ends.
    pub load_changes: Vec<(Time, Time)>,
    /// The scenario's groups in order, with publishers numbered consecutively. If empty, all
    /// publishers form one group.
    pub groups: Vec<Group>,
    /// Whether server-side events are available: true in the simulator, false on live servers.
    pub server_watched: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            warm_up: Some(Time::ZERO),
            load_changes: Vec::new(),
            groups: Vec::new(),
            server_watched: false,
        }
    }
}

/// Observes a run in constant memory.
///
/// The serialised form holds what [`Recorder::merge`] needs, so it omits open batches.
#[derive(Clone, Serialize, Deserialize)]
pub struct Recorder {
    pub(super) places: PartLocator,
    pub(super) load_changes: Vec<(Time, Time)>,
    pub(super) server_watched: bool,
    /// No more messages are in transit to the stream.
    pub(super) settled: bool,
    #[serde(skip, default = "Batches::new")]
    pub(super) batches: Batches<Batch>,
    pub(super) groups: Vec<GroupRecord>,
    /// One more than the highest index of a started publisher.
    pub(super) publishers: usize,
    pub(super) totals: Totals,
    pub(super) series: SeriesRecorder,
    pub(super) withheld: u64,
    pub(super) stored: u64,
    pub(super) deduplicated: u64,
    pub(super) duplicate_pub_acks: u64,
    pub(super) slow_consumers: u64,
    pub(super) measured: Parts<Measured>,
    pub(super) open_batches: u64,
    pub(super) first_start: Option<u64>,
    pub(super) last_end: u64,
    pub(super) endings: BTreeMap<(Outcome, u16), u64>,
    /// Indexed like [`DROP_CAUSES`].
    pub(super) dropped: [u64; DROP_CAUSES.len()],
    #[serde(skip)]
    pub(super) api: ApiRecord,
    pub(super) faults: BTreeMap<u32, FaultTimes>,
    pub(super) leader_changes: Vec<LeaderChange>,
    #[serde(skip)]
    pub(super) fates: MessageOutcomes,
    #[serde(skip)]
    pub(super) store_times: StoreTimes,
    /// When the run ended, while its consumers drain.
    #[serde(skip)]
    pub(super) load_end: Option<Time>,
}

impl Recorder {
    /// Creates an empty recorder.
    pub fn new(options: Options) -> Self {
        Self {
            places: match options.warm_up {
                Some(warm_up) => PartLocator::after(warm_up.as_nanos()),
                None => PartLocator::slices(),
            },
            load_changes: options.load_changes,
            server_watched: options.server_watched,
            settled: false,
            batches: Batches::new(),
            groups: group_records(options.groups),
            publishers: 0,
            totals: Totals::default(),
            series: SeriesRecorder::new(),
            withheld: 0,
            stored: 0,
            deduplicated: 0,
            duplicate_pub_acks: 0,
            slow_consumers: 0,
            measured: Parts::default(),
            open_batches: 0,
            first_start: None,
            last_end: 0,
            endings: BTreeMap::new(),
            dropped: [0; DROP_CAUSES.len()],
            api: ApiRecord::default(),
            faults: BTreeMap::new(),
            leader_changes: Vec::new(),
            fates: MessageOutcomes::default(),
            store_times: StoreTimes::default(),
            load_end: None,
        }
    }

    /// Also measures simulated consumers.
    pub fn measure_deliveries(&mut self, deliveries: Deliveries) {
        self.store_times.deliveries = Some(Box::new(deliveries));
    }

    /// The run ended at `end`. Further deliveries count only within the time that their consumer has to drain.
    pub const fn begin_drain(&mut self, end: Time) {
        self.load_end = Some(end);
    }

    /// Merges parts until they cover `now`.
    #[inline]
    pub(super) fn advance_to(&mut self, now: Time) {
        if self.places.needs_folding(now.as_nanos()) {
            self.fold(now.as_nanos());
        }
    }

    #[cold]
    fn fold(&mut self, now: u64) {
        // Clamp as the series does: doubling would never reach a timestamp near `u64::MAX`.
        let now = now.min(u64::MAX / 4);
        while self.places.needs_folding(now) {
            self.places.fold();
            self.measured.fold();
            self.groups.iter_mut().for_each(|group| group.parts.fold());
            self.api.fold();
        }
    }

    /// No more messages are in transit to the stream.
    pub const fn settle(&mut self) {
        self.settled = true;
    }

    /// Records stored messages lost in a power failure.
    pub(super) const fn rewound(&mut self, lost: u64) {
        self.totals.lost_to_power += lost;
        self.stored = self.stored.saturating_sub(lost);
    }

    /// Messages published so far, for progress reporting.
    pub const fn published(&self) -> u64 {
        self.totals.published
    }

    #[inline(never)]
    pub(super) fn start(
        &mut self,
        now: Time,
        publisher: PublisherId,
        number: BatchNumber,
        flow: u16,
    ) {
        if self.batches.get_mut(number).is_some() {
            self.close(now, number);
            self.end_store_times(number);
        }
        let at = now.as_nanos();
        self.publishers = self.publishers.max(publisher.0 as usize + 1);
        let group = self
            .groups
            .partition_point(|group| group.end <= publisher.0);
        let spare = self.batches.take_spare();
        let batch = Batch {
            in_flight: spare.in_flight,
            unstored: spare.unstored,
            publisher: publisher.0,
            group: group.min(self.groups.len() - 1),
            flow,
            started: at,
            ..Batch::default()
        };
        self.groups[batch.group].first_start.get_or_insert(at);
        self.batches.insert(number, batch);
        self.totals.batches.started += 1;
        self.open_batches += 1;
        self.first_start.get_or_insert(at);
        self.series.change(now, |levels| {
            levels.flowing += u64::from(flow > 0);
            levels.flow_total += u64::from(flow);
        });
    }

    #[inline(always)]
    pub(super) fn publish(&mut self, now: Time, number: BatchNumber, message: Message) {
        self.totals.published += 1;
        self.totals.published_bytes += u64::from(message.bytes);
        if let Some(part_index) = self.places.of(message.sent) {
            self.measured.at(part_index).published += 1;
        }
        let Some(batch) = self.batches.get_mut(number) else {
            self.totals.unacknowledged += 1;
            return;
        };
        if u64::from(message.sequence) > batch.newest {
            batch.newest = message.sequence.into();
            if self.server_watched {
                batch.unstored.push(message);
            }
        }
        let group = &mut self.groups[batch.group];
        group.published += 1;
        group.last_sent = message.sent;
        group.last_intended = group.last_intended.max(message.intended);
        if batch.ended {
            self.totals.unacknowledged += 1;
            let sequence = u64::from(message.sequence);
            batch.unacknowledged.push((sequence, sequence));
            return;
        }
        // A resent sequence is counted, but only its first send is timed.
        if batch.in_flight.push(message) {
            self.series.published(now, 1);
        }
    }

    /// Records `count` messages from `next` on, if they continue the one just published.
    #[inline]
    pub(super) fn publish_more(&mut self, number: BatchNumber, next: Message, count: u32) -> bool {
        let Some(batch) = self.batches.get_mut(number) else {
            return false;
        };
        if !batch.in_flight.extend(next, count) {
            return false;
        }
        if self.server_watched {
            batch.unstored.push_burst(next, count);
        }
        let count = u64::from(count);
        batch.newest = batch.newest.max(u64::from(next.sequence) + count - 1);
        self.groups[batch.group].published += count;
        self.totals.published += count;
        self.totals.published_bytes += u64::from(next.bytes) * count;
        if let Some(part_index) = self.places.of(next.sent) {
            self.measured.at(part_index).published += count;
        }
        self.series.published(Time::from_nanos(next.sent), count);
        true
    }

    /// Records a flow ack.
    #[inline(always)]
    pub(super) fn ack(
        &mut self,
        now: Time,
        number: BatchNumber,
        flow: u16,
        sequence: BatchSequence,
    ) {
        self.totals.flow_acks += 1;
        let Some(batch) = self.batches.get_mut(number) else {
            return;
        };
        // If the client does not report the flow, the ack's arrival event may have.
        if !batch.ended && (flow > 0 || !batch.arrivals.are_reported()) {
            self.series.granted(now, &mut batch.flow, flow);
        }
        self.credit(now, number, sequence);
    }

    /// Credits every message of a batch up to `sequence`, each once.
    #[inline]
    pub(super) fn credit(&mut self, now: Time, number: BatchNumber, sequence: BatchSequence) {
        self.credit_all(now, number, |batch| {
            let in_flight = &mut batch.in_flight;
            let arrivals = &mut batch.arrivals;
            arrivals.next_covered(in_flight, sequence.0, now.as_nanos())
        });
    }

    /// Credits one message of a batch, once.
    pub(super) fn credit_one(&mut self, now: Time, number: BatchNumber, sequence: BatchSequence) {
        let mut wanted = Some(sequence.0);
        self.credit_all(now, number, |batch| {
            let run = batch.in_flight.take(wanted.take()?)?;
            Some((run, None))
        });
    }

    /// Credits the messages that `next` removes from those in flight, with their ack's arrival time
    /// if known.
    #[inline]
    fn credit_all(
        &mut self,
        now: Time,
        number: BatchNumber,
        mut next: impl FnMut(&mut Batch) -> Option<(MessageRun, Option<u64>)>,
    ) {
        let Some(batch) = self.batches.get_mut(number) else {
            return;
        };
        let at = now.as_nanos();
        let group = &mut self.groups[batch.group];
        let (mut messages, mut bytes) = (0, 0);
        let mut credit = Credit::default();
        self.series.advance_to(now);
        while let Some((mut run, arrived)) = next(batch) {
            messages += u64::from(run.messages);
            bytes += u64::from(run.bytes) * u64::from(run.messages);
            while run.messages > 0 {
                let (part_index, left_in_part) = self.places.locate(run.sent);
                if part_index != credit.part_index {
                    credit.record(&mut self.measured, group, batch.publisher);
                    credit = Credit {
                        part_index,
                        ..Credit::default()
                    };
                }
                let times = AckTimings {
                    latency: at.saturating_sub(run.sent),
                    response: at.saturating_sub(run.intended),
                    socket: arrived.map(|arrived| arrived.saturating_sub(run.sent)),
                    part_index,
                };
                let same = run
                    .split_within(times.tolerance().min(left_in_part))
                    .messages;
                credit.messages += u64::from(same);
                credit.bytes += u64::from(run.bytes) * u64::from(same);
                times.record(same, group, &mut self.series);
            }
        }
        credit.record(&mut self.measured, group, batch.publisher);
        self.series.acknowledged(now, messages, bytes);
        group.acknowledged += messages;
        self.totals.acknowledged += messages;
        self.totals.acknowledged_bytes += bytes;
    }

    /// Excludes `from..until` from being acknowledged, and returns the number of messages affected.
    pub(super) fn exclude(&mut self, number: BatchNumber, from: u64, until: u64) -> u64 {
        let Some(batch) = self.batches.get_mut(number) else {
            return 0;
        };
        batch.in_flight.exclude(from, until)
    }

    #[inline(always)]
    pub(super) fn block(&mut self, now: Time, number: BatchNumber) {
        if let Some(batch) = self.batches.get_mut(number)
            && batch.blocked_since.is_none()
            && !batch.ended
        {
            batch.blocked_since = Some(now.as_nanos());
            self.series.change(now, |levels| levels.blocked += 1);
        }
    }

    pub(super) fn unblock(&mut self, now: Time, number: BatchNumber) {
        let Some(batch) = self.batches.get_mut(number) else {
            return;
        };
        let Some(since) = batch.blocked_since.take() else {
            return;
        };
        self.series.change(now, |levels| levels.blocked -= 1);
        measured::wait(&mut self.measured, &self.places, since, now.as_nanos());
    }

    /// Ends a batch for its publisher, leaving none of its messages in flight.
    pub(super) fn close(&mut self, now: Time, number: BatchNumber) {
        self.unblock(now, number);
        let Some(batch) = self.batches.get_mut(number) else {
            return;
        };
        if !std::mem::replace(&mut batch.ended, true) {
            if self.server_watched {
                batch.unacknowledged = batch.in_flight.ranges();
            }
            let group = &mut self.groups[batch.group];
            group.last_end = group.last_end.max(now.as_nanos());
            let left = batch.in_flight.clear();
            self.totals.unacknowledged += left;
            measured::open(
                &mut self.measured,
                &self.places,
                batch.started,
                now.as_nanos(),
            );
            self.open_batches -= 1;
            let flow = u64::from(batch.flow);
            self.series.leave_in_flight(now, left);
            self.series.change(now, |levels| {
                levels.flowing -= flow.min(1);
                levels.flow_total -= flow;
            });
        }
        self.remove_if_finished(number);
        self.shrink_if_stored(number);
    }

    /// Frees the buffers of an ended batch that is stored but stays until the end of the run, because no server opens
    /// or forgets plain publishes.
    fn shrink_if_stored(&mut self, number: BatchNumber) {
        let is_stored = |batch: &mut Batch| {
            batch.server_state == ServerState::NotReceived && batch.present.is_whole(batch.newest)
        };
        if self.batches.get_mut(number).is_some_and(is_stored) {
            self.end_store_times(number);
            if let Some(batch) = self.batches.get_mut(number) {
                batch.in_flight = InFlight::default();
                batch.unstored = Unstored::default();
            }
        }
    }

    pub(super) fn end(&mut self, now: Time, number: BatchNumber, ending: (Outcome, u16)) {
        let ended = self.batches.get_mut(number).map(|batch| batch.ended);
        *self.endings.entry(ending).or_default() += 1;
        if ended == Some(false) {
            self.last_end = self.last_end.max(now.as_nanos());
            self.close(now, number);
        }
    }

    pub(super) fn remove_if_finished(&mut self, number: BatchNumber) {
        if let Some(batch) = self.batches.get_mut(number)
            && batch.ended
            && match batch.server_state {
                // Its first message may still be in transit.
                ServerState::NotReceived => !self.server_watched,
                ServerState::Open => false,
                ServerState::Over => true,
            }
        {
            self.settle_batch(number);
            self.end_store_times(number);
            self.batches.remove(number, |_| ());
        }
    }

    pub(super) fn decide(&mut self, number: BatchNumber, sequence: u64) {
        if let Some(batch) = self.batches.get_mut(number) {
            batch.decide(sequence);
        }
    }

    /// Records a change of a batch's state on the server.
    pub(super) fn set_server_state(&mut self, number: BatchNumber, server_state: ServerState) {
        if let Some(batch) = self.batches.get_mut(number) {
            batch.server_state = server_state;
        }
        self.remove_if_finished(number);
    }

    /// Records a ping reported by a publisher.
    pub(super) fn ping(&mut self, now: Time, number: BatchNumber) {
        self.totals.pings += 1;
        self.series.ping(now);
        if let Some(batch) = self.batches.get_mut(number) {
            batch.pings_counted += 1;
        }
    }

    /// Records a ping at the server. It counts only if the client did not report it, as with
    /// third-party clients.
    pub(super) fn ping_received(&mut self, now: Time, number: BatchNumber) {
        let Some(batch) = self.batches.get_mut(number) else {
            return;
        };
        batch.pings_received += 1;
        if batch.pings_received > batch.pings_counted {
            batch.pings_counted += 1;
            self.totals.pings += 1;
            self.series.ping(now);
        }
    }

    pub(super) fn error(&mut self, now: Time, code: u16) {
        *self.totals.errors.entry(code).or_default() += 1;
        self.series.error(now);
    }

    pub(super) fn leader_changed(&mut self, now: Time, leader: Option<u8>) {
        if self.leader_changes.len() < MOMENTS {
            self.leader_changes.push(LeaderChange {
                at_ns: now.as_nanos(),
                leader: leader.map(server_name),
            });
        }
    }

    pub(super) fn fault(&mut self, now: Time, fault: u32, server: Option<u8>) {
        let times = self.faults.entry(fault).or_insert_with(|| FaultTimes {
            fault,
            ..FaultTimes::default()
        });
        times.count += 1;
        times.last_ns = now.as_nanos();
        if times.at_ns.len() < MOMENTS {
            times.at_ns.push(now.as_nanos());
            times.servers.extend(server.map(server_name));
        }
    }

    pub(super) fn fault_over(&mut self, now: Time, fault: u32) {
        if let Some(times) = self.faults.get_mut(&fault) {
            times.over_ns = Some(now.as_nanos());
        }
    }
}

/// A server's name in results.
fn server_name(server: u8) -> String {
    format!("server {server}")
}

#[cfg(test)]
#[path = "recorder_tests.rs"]
mod tests;
