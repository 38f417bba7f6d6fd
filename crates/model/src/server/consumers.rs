//! Pull consumers as load: the CPU time, bytes and Raft writes of deliveries and acks.
//!
//! A consumer counts the stream's new messages and hands them to its clients in rounds. All steps of a round are
//! charged to the hardware when it starts. Like the live client, a simulated one requests its next batch when it has processed the last. No
//! message is tracked, so none is redelivered.

use std::collections::VecDeque;

use super::Server;
use super::cluster::Servers;
use super::hardware::{ConsumerPath, Hardware, Worker};
use super::hosted::HostedStream;
use super::message::ConnectionId;
use crate::event::{ExtendedEvent, Observer};
use tidegate_core::cpu::Thread;
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_core::tournament::Tournament;

/// The fixed-point representation of one message.
const ONE: u64 = 1_000_000;
/// What a delivery adds to a stored record: its inbox and ack subject, less the record's own header.
const DELIVERY_BYTES: u64 = 70;
/// The size of an ack or a pull request.
const ACK_BYTES: u64 = 80;
/// The size of a delivery or an ack in the consumer's Raft log.
const UPDATE_BYTES: u64 = 20;

/// A pull consumer and its clients.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub struct ConsumerModel {
    /// Its stream, in order of creation.
    pub stream: u32,
    /// The share of the stream's messages that pass its filter, in millionths.
    pub share_ppm: u32,
    /// The clients that divide its messages.
    pub clients: u32,
    /// Messages per pull request.
    pub batch: u32,
    /// Messages per ack, or 0 without acks.
    pub messages_per_ack: u32,
    /// A client's time per message.
    pub processing: Time,
    /// When the clients start to pull.
    pub start: Time,
    /// One-way latency between a client and its node.
    pub latency: Time,
    /// How long the clients may take to clear the backlog after the run.
    pub drain: Time,
}

/// All consumers of a cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Consumers {
    /// Ordered by stream.
    all: Vec<Consumer>,
    due: Tournament,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Consumer {
    pub(super) model: ConsumerModel,
    /// Its place among the models.
    number: u32,
    /// Selects its leader among the stream's replicas.
    draw: u64,
    /// The node of its latest round.
    pub(super) node: u8,
    /// The last stream sequence that it knows of, and the mean size of a record.
    seen: u64,
    record_bytes: u64,
    /// Undelivered messages, in units of 1 / [`ONE`].
    pending: u64,
    pub(super) delivered: u64,
    /// In the order in which they are served.
    clients: VecDeque<Client>,
    /// When the delivery loop can start another round.
    free: Time,
    pub(super) delivery: Thread,
    pub(super) acks: Thread,
    /// Each replica's Raft loop.
    replicas: Vec<Thread>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Client {
    connection: u32,
    /// Messages that its pull request still allows, and when the request arrives.
    credit: u64,
    pulls: Time,
    /// When it has processed what it was sent.
    idle: Time,
}

impl Consumers {
    /// The clients use the connections from `first_connection` on.
    pub(super) fn new(models: &[ConsumerModel], first_connection: u32, seed: Seed) -> Self {
        let mut connections = first_connection..;
        let consumer = |(index, model): (u64, &ConsumerModel)| {
            let client = |connection| Client {
                connection,
                credit: model.batch.max(1).into(),
                pulls: model.start,
                idle: Time::ZERO,
            };
            let own = connections.by_ref().take(model.clients as usize);
            Consumer {
                model: *model,
                number: index as u32,
                draw: seed.child("consumer", index).0,
                node: 0,
                seen: 0,
                record_bytes: 0,
                pending: 0,
                delivered: 0,
                clients: own.map(client).collect(),
                free: Time::ZERO,
                delivery: Thread::default(),
                acks: Thread::default(),
                replicas: Vec::new(),
            }
        };
        let mut all: Vec<Consumer> = (0..).zip(models).map(consumer).collect();
        all.sort_by_key(|consumer| consumer.model.stream);
        Self {
            due: Tournament::new(all.len()),
            all,
        }
    }

    pub(super) fn all(&self) -> &[Consumer] {
        &self.all
    }

    /// The next round.
    pub(super) fn due(&self) -> Time {
        self.due.winner().0
    }

    /// Notes the messages that a stream has stored since the last call.
    pub(super) fn notice(&mut self, now: Time, stream: u32, position: &HostedStream) {
        let log = position.stream().log();
        let first = self.all.partition_point(|it| it.model.stream < stream);
        for (index, consumer) in self.all.iter_mut().enumerate().skip(first) {
            // All consumers of a stream have seen the same.
            if consumer.model.stream != stream || consumer.seen >= log.last().0 {
                return;
            }
            let new = log.last().0 - std::mem::replace(&mut consumer.seen, log.last().0);
            consumer.pending += new * u64::from(consumer.model.share_ppm);
            consumer.record_bytes = log.bytes() / log.messages().max(1);
            if self.due.time(index) == Time::NEVER {
                self.due.set(index, consumer.due().max(now));
            }
        }
    }

    /// Runs the round that is due, and returns its delivery.
    pub(super) fn wake(
        &mut self,
        now: Time,
        places: &[Option<HostedStream>],
        servers: &Servers,
        hardware: &mut Hardware,
    ) -> Option<ExtendedEvent> {
        let index = self.due.winner().1;
        let consumer = &mut self.all[index];
        let position = places.get(consumer.model.stream as usize);
        let delivery = position
            .and_then(|position| consumer.round(now, position.as_ref()?, servers, hardware));
        // Without a running replica, it waits for the stream's next message.
        let due = if delivery.is_some() {
            consumer.due()
        } else {
            Time::NEVER
        };
        self.due.set(index, due.max(now));
        delivery
    }
}

impl Server {
    /// Shows `observer` how the consumers clear their backlogs after a run that ended at `end`. It works on a copy,
    /// so the run is no longer and its use of the hardware is the same.
    pub fn drain_consumers(&self, end: Time, observer: &mut dyn Observer) {
        let (Some(consumers), Some(hardware)) = (&self.consumers, &self.hardware) else {
            return;
        };
        let (mut consumers, mut hardware) = (consumers.clone(), hardware.clone());
        while consumers.due() != Time::NEVER {
            let (now, index) = (consumers.due().max(end), consumers.due.winner().1);
            let model = consumers.all[index].model;
            if now > end.max(model.start) + model.drain {
                consumers.due.set(index, Time::NEVER);
            } else if let Some(delivery) =
                consumers.wake(now, &self.hosted_streams, &self.servers, &mut hardware)
            {
                observer.see_extended(now, &delivery);
            }
        }
        for consumer in &consumers.all {
            let stopped = ExtendedEvent::ConsumerStopped {
                consumer: consumer.number,
                backlog: consumer.backlog(),
            };
            observer.see_extended(end, &stopped);
        }
    }
}

impl Consumer {
    /// Messages that it has yet to deliver.
    pub(super) const fn backlog(&self) -> u64 {
        self.pending / ONE
    }

    fn due(&self) -> Time {
        let client = self.clients.front().filter(|_| self.backlog() > 0);
        client.map_or(Time::NEVER, |client| client.pulls.max(self.free))
    }

    /// Delivers what the next client's request allows, and takes its acks.
    fn round(
        &mut self,
        now: Time,
        index: &HostedStream,
        servers: &Servers,
        hardware: &mut Hardware,
    ) -> Option<ExtendedEvent> {
        let running = || index.nodes().filter(|node| servers.is_up(*node));
        self.node = running().nth((self.draw % running().count().max(1) as u64) as usize)?;
        let (model, node) = (self.model, usize::from(self.node));
        let mut client = self.clients.pop_front()?;
        let messages = self.backlog().min(client.credit);
        self.pending -= messages * ONE;
        self.delivered += messages;
        client.credit -= messages;
        let acks = match u64::from(model.messages_per_ack) {
            0 => 0,
            each => self.delivered / each - (self.delivered - messages) / each,
        };

        let bytes = messages * (self.record_bytes + DELIVERY_BYTES);
        self.free = hardware.deliver(now, Worker::new(node, &mut self.delivery), messages);
        let committed = self.replicate(now, messages + acks, index, servers, hardware);
        // Without a topology, a client connects to the server of its consumer.
        let (mut home, mut latency) = (self.node, model.latency);
        if servers.has_topology() {
            home = servers.home(ConnectionId(client.connection));
            latency += servers.latency(self.node, home);
        }
        let path = ConsumerPath {
            connection: client.connection,
            home: usize::from(home),
            node,
        };
        let sent = committed + latency;
        let received = sent + hardware.send_to_consumer(now, path, messages, bytes);
        let processing = Time::from_nanos(model.processing.as_nanos().saturating_mul(messages));
        let begins = client.idle.max(received);
        client.idle = begins + processing;

        let frames = acks + u64::from(client.credit == 0);
        let mut answered = client.idle;
        if frames > 0 {
            let returned = hardware.receive_from_consumer(now, path, frames, frames * ACK_BYTES);
            answered = answered.max(sent + returned) + latency;
            answered =
                answered.max(hardware.acknowledge(now, Worker::new(node, &mut self.acks), frames));
        }
        if client.credit == 0 {
            (client.credit, client.pulls) = (model.batch.max(1).into(), answered);
            self.clients.push_back(client);
        } else {
            self.clients.push_front(client);
        }
        Some(ExtendedEvent::Delivered {
            consumer: self.number,
            messages,
            backlog: self.backlog(),
            begins,
        })
    }

    /// Logs deliveries and acks on every running replica, and returns when a quorum has them.
    fn replicate(
        &mut self,
        now: Time,
        updates: u64,
        index: &HostedStream,
        servers: &Servers,
        hardware: &mut Hardware,
    ) -> Time {
        let count = index.nodes().count();
        if count == 1 {
            return self.free;
        }
        self.replicas.resize(count, Thread::default());
        let (leader, bytes) = (usize::from(self.node), updates * UPDATE_BYTES);
        let to_file = index.stream().writes_files();
        let mut stored = Vec::with_capacity(count);
        for (node, thread) in index.nodes().zip(&mut self.replicas) {
            if !servers.is_up(node) {
                continue;
            }
            let (latency, node) = (servers.latency(self.node, node), usize::from(node));
            let logged =
                hardware.log_updates(now, Worker::new(node, thread), updates, bytes, to_file);
            let mut end = self.free + (logged - now);
            if node != leader {
                for (from, to, bytes) in [(leader, node, bytes), (node, leader, ACK_BYTES)] {
                    end += hardware.route(now, now, from, to, 1, bytes) - now + latency;
                }
            }
            stored.push(end);
        }
        stored.sort_unstable();
        let quorum = stored.get(count / 2).or_else(|| stored.last());
        quorum.copied().unwrap_or(self.free)
    }
}
