//! Merges the recordings of publishers that ran on different threads or machines.
//!
//! Merging precedes warm-up detection and rounding, so the summary equals that of one recorder that
//! saw every event. The one exception is the peak number of messages in flight, which becomes an upper
//! bound.

use super::{Recorder, Totals};
use tidegate_core::machine::Time;

impl Recorder {
    /// Ends a shard's recording at `end`, closing its open batches.
    pub fn seal(&mut self, end: Time) {
        self.advance_to(end);
        if self.open_batches > 0 {
            self.last_end = end.as_nanos();
        }
        for batch in self.batches.live() {
            self.close(end, batch);
        }
    }

    /// Adds what the publishers of a [sealed](Self::seal) recorder with the same options and clock saw.
    /// Its faults, probes and server-side events are ignored, because they belong to the whole run.
    pub fn merge(&mut self, mut other: Self) {
        let last = Time::from_nanos(self.places.last().max(other.places.last()));
        self.advance_to(last);
        other.advance_to(last);
        self.measured.merge(other.measured);
        self.series.merge(other.series);
        self.totals.merge(other.totals);
        for (ours, theirs) in self.groups.iter_mut().zip(other.groups) {
            ours.published += theirs.published;
            ours.acknowledged += theirs.acknowledged;
            ours.last_sent = ours.last_sent.max(theirs.last_sent);
            ours.last_intended = ours.last_intended.max(theirs.last_intended);
            ours.first_start = ours.first_start.into_iter().chain(theirs.first_start).min();
            ours.last_end = ours.last_end.max(theirs.last_end);
            ours.parts.merge(theirs.parts);
        }
        for (ending, batches) in other.endings {
            *self.endings.entry(ending).or_default() += batches;
        }
        for (ours, theirs) in self.dropped.iter_mut().zip(other.dropped) {
            *ours += theirs;
        }
        self.publishers = self.publishers.max(other.publishers);
        self.withheld += other.withheld;
        self.duplicate_pub_acks += other.duplicate_pub_acks;
        self.first_start = self.first_start.into_iter().chain(other.first_start).min();
        self.last_end = self.last_end.max(other.last_end);
    }
}

impl Totals {
    /// Adds the counts that come from publishers' events. The rest are derived when the run ends.
    fn merge(&mut self, other: Self) {
        self.published += other.published;
        self.published_bytes += other.published_bytes;
        self.acknowledged += other.acknowledged;
        self.acknowledged_bytes += other.acknowledged_bytes;
        self.unacknowledged += other.unacknowledged;
        self.gaps += other.gaps;
        self.missing += other.missing;
        self.refused += other.refused;
        self.pings += other.pings;
        self.flow_acks += other.flow_acks;
        self.pub_acks += other.pub_acks;
        self.batches.started += other.batches.started;
        for (code, count) in other.errors {
            *self.errors.entry(code).or_default() += count;
        }
    }
}
