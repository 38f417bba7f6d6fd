//! Measures simulated consumers. They only count messages, so each delivery is matched to the messages' intended
//! starts by its position in the stream.

use std::collections::VecDeque;

use super::{ConsumerRecorder, ConsumerSummary};
use tidegate_core::machine::Time;
use tidegate_model::event::ExtendedEvent;
use tidegate_model::server::ConsumerModel;

/// The unit of [`ConsumerModel::share_ppm`].
const MILLION: u64 = 1_000_000;
/// The interval of the samples, as in a live run.
const SAMPLE_INTERVAL: Time = Time::from_nanos(100_000_000);
/// Beyond this many stamps in all streams, neighbours are merged, so a long backlog takes 24 MiB at most.
const MAX_STAMPS: usize = 1 << 20;
/// The fewest stamps of a stream that are worth tidying up.
const MIN_STAMPS: usize = 256;

/// A group of simulated consumers.
#[derive(Clone, Debug)]
pub struct ConsumerGroup {
    name: String,
    clients: u32,
    consumers: Vec<ConsumerModel>,
}

impl ConsumerGroup {
    /// A group whose `clients` pull from `consumers`.
    pub fn new(name: &str, clients: u32, consumers: Vec<ConsumerModel>) -> Self {
        Self {
            name: name.to_owned(),
            clients,
            consumers,
        }
    }
}

/// Builds the summaries of the simulated consumer groups.
#[derive(Clone)]
pub struct Deliveries {
    streams: Vec<Stamps>,
    consumers: Vec<Consumer>,
    groups: Vec<Group>,
    next_sample: Time,
}

/// The intended starts of a stream's messages that some consumer has yet to deliver.
#[derive(Clone, Default)]
struct Stamps {
    /// In stream order.
    queue: VecDeque<Stamp>,
    /// The length at which to drop the delivered ones.
    tidy_at: usize,
}

/// The earliest intended start of the messages with these stream sequences.
#[derive(Clone, Copy)]
struct Stamp {
    first: u64,
    last: u64,
    intended: u64,
}

#[derive(Clone)]
struct Consumer {
    model: ConsumerModel,
    group: usize,
    sent: u64,
    /// Unsent messages and those of its latest delivery, which are unacknowledged.
    backlog: u64,
}

#[derive(Clone)]
struct Group {
    recorder: ConsumerRecorder,
    backlog: u64,
    /// The largest backlog since the last sample.
    peak_backlog: u64,
    /// Messages that were not processed by the end of the drain.
    left: u64,
}

impl Consumer {
    /// The stream sequence of its next message. A filter passes evenly spaced messages.
    fn next_sequence(&self) -> u64 {
        match u64::from(self.model.share_ppm) {
            0 => u64::MAX,
            MILLION => self.sent + 1,
            share => ((self.sent + 1) * MILLION).div_ceil(share),
        }
    }
}

impl Stamps {
    /// Drops the stamps below `needed`, and halves the resolution if more than `limit` remain.
    fn tidy(&mut self, needed: u64, limit: usize) {
        let delivered = self.queue.partition_point(|stamp| stamp.last < needed);
        self.queue.drain(..delivered);
        if self.queue.len() > limit {
            // Only the shortest are merged, so that the oldest do not grow without bound.
            let span = self.queue[self.queue.len() - 1].last - self.queue[0].first;
            let width = 4 * span / limit as u64;
            let mut merged: VecDeque<Stamp> = VecDeque::new();
            for stamp in self.queue.drain(..) {
                match merged.back_mut() {
                    Some(before) if stamp.last - before.first < width => {
                        before.last = stamp.last;
                        before.intended = before.intended.min(stamp.intended);
                    }
                    _ => merged.push_back(stamp),
                }
            }
            self.queue = merged;
        }
        self.tidy_at = 2 * self.queue.len() + MIN_STAMPS;
    }
}

impl Deliveries {
    /// The consumers of `groups` are numbered consecutively. Publishers are assigned to the `streams` round-robin.
    pub fn new(groups: Vec<ConsumerGroup>, streams: u32, warm_up: Time) -> Self {
        let mut deliveries = Self {
            streams: vec![Stamps::default(); streams.max(1) as usize],
            consumers: Vec::new(),
            groups: Vec::new(),
            next_sample: SAMPLE_INTERVAL,
        };
        for (index, group) in groups.into_iter().enumerate() {
            let start = group.consumers.first().map_or(Time::ZERO, |it| it.start);
            deliveries.groups.push(Group {
                recorder: ConsumerRecorder::new(&group.name, group.clients, start, warm_up),
                backlog: 0,
                peak_backlog: 0,
                left: 0,
            });
            let consumers = group.consumers.into_iter().map(|model| Consumer {
                model,
                group: index,
                sent: 0,
                backlog: 0,
            });
            deliveries.consumers.extend(consumers);
        }
        deliveries
    }

    /// Notes when a stored message should have been sent.
    pub(super) fn stored(&mut self, publisher: u32, stream_sequence: u64, intended: u64) {
        let count = self.streams.len();
        let stream = publisher as usize % count;
        let stamps = &mut self.streams[stream];
        match stamps.queue.back_mut() {
            // After a power failure the stream reuses sequences, which its consumers have passed.
            Some(last) if stream_sequence <= last.last => return,
            Some(last) if last.intended == intended && last.last + 1 == stream_sequence => {
                last.last = stream_sequence;
            }
            _ => stamps.queue.push_back(Stamp {
                first: stream_sequence,
                last: stream_sequence,
                intended,
            }),
        }
        if stamps.queue.len() >= stamps.tidy_at {
            let consumers = self.consumers.iter();
            let own = consumers.filter(|consumer| consumer.model.stream as usize == stream);
            let needed = own.map(Consumer::next_sequence).min().unwrap_or(u64::MAX);
            stamps.tidy(needed, (MAX_STAMPS / 2 / count).max(MIN_STAMPS));
        }
    }

    /// `load_end` is the end of the run, once that is known.
    pub(super) fn see(&mut self, at: Time, event: &ExtendedEvent, load_end: Option<Time>) {
        match *event {
            ExtendedEvent::Delivered {
                consumer,
                messages,
                backlog,
                begins,
            } => {
                self.sample_until(at);
                let consumer = consumer as usize;
                self.set_backlog(consumer, backlog + messages);
                self.deliver(consumer, messages, begins, load_end);
            }
            ExtendedEvent::ConsumerStopped { consumer, backlog } => {
                let consumer = consumer as usize;
                self.set_backlog(consumer, backlog);
                self.groups[self.consumers[consumer].group].left += backlog;
            }
            _ => {}
        }
    }

    /// The summaries of a run that ended at `end`.
    pub(super) fn finish(self, end: Time) -> Vec<ConsumerSummary> {
        let at = self.next_sample;
        let summaries = self.groups.into_iter().map(|mut group| {
            let peak = group.peak_backlog.max(group.left);
            group.recorder.backlog(at, Some(peak));
            let mut summary = group.recorder.finish(end);
            summary.final_backlog = Some(group.left);
            summary
        });
        summaries.collect()
    }

    fn deliver(&mut self, consumer: usize, messages: u64, begins: Time, load_end: Option<Time>) {
        let consumer = &mut self.consumers[consumer];
        let (group, model) = (&mut self.groups[consumer.group], consumer.model);
        let deadline = load_end.map_or(Time::NEVER, |end| end.max(model.start) + model.drain);
        let stamps = &self.streams[model.stream as usize].queue;
        let first = consumer.next_sequence();
        let mut index = stamps.partition_point(|stamp| stamp.last < first);
        let mut at = begins;
        for _ in 0..messages {
            let sequence = consumer.next_sequence();
            consumer.sent += 1;
            while stamps.get(index).is_some_and(|stamp| stamp.last < sequence) {
                index += 1;
            }
            // A probe's message has no stamp.
            let stamp = stamps.get(index).filter(|stamp| stamp.first <= sequence);
            if at > deadline {
                group.left += 1;
            } else if let Some(stamp) = stamp {
                let intended = Time::from_nanos(stamp.intended);
                group.recorder.delivery(at, Some(intended), true);
            }
            at += model.processing;
        }
    }

    fn set_backlog(&mut self, consumer: usize, backlog: u64) {
        let consumer = &mut self.consumers[consumer];
        let group = &mut self.groups[consumer.group];
        group.backlog = group.backlog - consumer.backlog + backlog;
        group.peak_backlog = group.peak_backlog.max(group.backlog);
        consumer.backlog = backlog;
    }

    /// Ends the samples before `now`. An interval without deliveries has no known backlog.
    fn sample_until(&mut self, now: Time) {
        while self.next_sample <= now {
            for group in &mut self.groups {
                let peak = std::mem::take(&mut group.peak_backlog);
                let known = (peak > 0).then_some(peak);
                group.recorder.backlog(self.next_sample, known);
            }
            self.next_sample += SAMPLE_INTERVAL;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deliveries(share_ppm: u32) -> Deliveries {
        let mut model = ConsumerModel::default();
        model.share_ppm = share_ppm;
        model.processing = Time::from_nanos(10);
        let group = ConsumerGroup::new("workers", 1, vec![model]);
        Deliveries::new(vec![group], 1, Time::ZERO)
    }

    fn deliver(mut deliveries: Deliveries, messages: u64, begins_ns: u64) -> ConsumerSummary {
        let begins = Time::from_nanos(begins_ns);
        let event = ExtendedEvent::Delivered {
            consumer: 0,
            messages,
            backlog: 0,
            begins,
        };
        deliveries.see(begins, &event, None);
        deliveries.finish(begins).remove(0)
    }

    #[test]
    fn filter_selects_evenly_spaced_messages() {
        let mut half = deliveries(500_000);
        for sequence in 1..=4 {
            half.stored(0, sequence, sequence * 100);
        }
        // Messages 2 and 4 are processed at 1,000 and 1,010.
        let latency = deliver(half, 2, 1_000).end_to_end_latency_ns;
        assert_eq!((latency.count, latency.min, latency.max), (2, 610, 800));
    }

    #[test]
    fn long_backlog_is_bounded_and_never_understated() {
        let mut stamps = Stamps::default();
        for sequence in 1..=100_000 {
            stamps.queue.push_back(Stamp {
                first: sequence,
                last: sequence,
                intended: sequence,
            });
            if stamps.queue.len() >= stamps.tidy_at {
                stamps.tidy(1, 1_000);
            }
            assert!(stamps.queue.len() <= 2_000 + MIN_STAMPS);
        }
        let is_tight =
            |stamp: &Stamp| stamp.intended == stamp.first && stamp.last - stamp.first < 400;
        assert!(stamps.queue.iter().all(is_tight));
    }
}
