//! Records each frame's way to its stream, and emits the server events that the replies show at once.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use super::batch::Batch;
use super::delivery::{Content, Delivery, Fate, Sent};
use super::hindsight::{Checkpoint, Record};
use super::limits::check_load;
use super::read_back::{Request, read_back};
use super::review::{Obligations, Review};
use crate::cluster::{
    Cluster, FrameKey, MAX_REPLY_TOKENS, Sighting, StreamView, Turn, route_round_trip,
};
use tidegate_core::machine::Time;
use tidegate_driver::client::{AtomicFrame, read_control_frame};
use tidegate_driver::load::PayloadContent;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, DropCause, Event, PublisherId};
use tidegate_model::nats::header::{BATCH_COMMIT, HeaderBlock, Status};
use tidegate_model::nats::reply::{self, Parsed};
use tidegate_model::nats::wire::{Message, Publish, ServerFrame};
use tidegate_model::nats::{BatchSequence, GapMode, Operation, subject};
use tidegate_model::server::message::Payload;
use tidegate_scenario::{Config, Storage};
use tidegate_sim::backend::{Identities, LaneHandle, Mark};

struct Followed {
    batch: Batch,
    publisher: PublisherId,
    /// The server that last received one of its frames.
    server: Option<u8>,
}

pub(crate) struct Traffic {
    lane: LaneHandle,
    stream_names: Vec<String>,
    /// The subjects of each stream.
    filters: Vec<Vec<String>>,
    is_replicated: bool,
    follows_atomic_frames: bool,
    idle_timeout: Time,
    max_pending: u64,
    storage: &'static str,
    identities: Identities,
    /// The latest identity of each content outside a fast batch, which a client's retry repeats.
    retried: BTreeMap<Content, (BatchNumber, BatchSequence)>,
    /// By the hash of the batch ID that the servers see.
    numbers: BTreeMap<u64, BatchNumber>,
    batches: BTreeMap<BatchNumber, Followed>,
    open: BTreeSet<BatchNumber>,
    /// The deliveries with each key, as indexes into the record.
    by_key: BTreeMap<FrameKey, Vec<usize>>,
    /// The unanswered deliveries outside fast batches, by the hash of their reply subject.
    by_reply: BTreeMap<u64, usize>,
    /// Each server with a stream from whose subjects it has unsubscribed.
    withdrawn: BTreeSet<(u8, usize)>,
    leader: Option<u8>,
    /// The last sequence that any server has reported for each stream.
    last_sequences: Vec<u64>,
    bytes: u64,
    record: Record,
    obligations: Obligations,
}

impl Traffic {
    pub(crate) fn new(config: &Config, lane: LaneHandle, leader: Option<u8>) -> Self {
        let (streams, server) = (
            config.streams_of_run(),
            config.server.clone().unwrap_or_default(),
        );
        Self {
            lane,
            stream_names: streams.iter().map(|stream| stream.name.clone()).collect(),
            last_sequences: vec![0; streams.len()],
            filters: streams.into_iter().map(|stream| stream.subjects).collect(),
            is_replicated: config.stream.replicas > 1,
            follows_atomic_frames: config.follows_atomic_frames(),
            idle_timeout: server.batch_idle_timeout.0,
            max_pending: server.max_pending.0,
            storage: match config.stream.storage {
                Storage::File => "file",
                Storage::Memory => "memory",
            },
            identities: Identities::default(),
            retried: BTreeMap::new(),
            numbers: BTreeMap::new(),
            batches: BTreeMap::new(),
            open: BTreeSet::new(),
            by_key: BTreeMap::new(),
            by_reply: BTreeMap::new(),
            withdrawn: BTreeSet::new(),
            leader,
            bytes: 0,
            record: Record::new(config.stream.duplicate_window.0),
            obligations: Obligations::new(route_round_trip(config), config.stream.no_ack),
        }
    }

    pub(crate) fn stream_names(&self) -> &[String] {
        &self.stream_names
    }

    /// Whether a batch has had no PubAck.
    pub(crate) fn has_open_batches(&self) -> bool {
        !self.open.is_empty()
    }

    pub(crate) const fn identities(&mut self) -> &mut Identities {
        &mut self.identities
    }

    /// The index of the scenario's stream that has this subject.
    pub(crate) fn stream_of(&self, name: &str) -> Option<usize> {
        let mut streams = self.filters.iter();
        streams.position(|filters| filters.iter().any(|filter| subject::matches(filter, name)))
    }

    /// The batch of a frame that a server was given, and its publisher.
    pub(crate) fn batch_of(&self, key: FrameKey) -> Option<(BatchNumber, PublisherId)> {
        let number = *self.numbers.get(&key.batch)?;
        Some((number, self.batches.get(&number)?.publisher))
    }

    /// Describes a publish, unless it concerns neither a batch nor a stream of the scenario. The caller
    /// completes it with [`Sent::take_names_from`].
    pub(crate) fn identify(
        &mut self,
        publisher: PublisherId,
        publish: &Publish,
    ) -> Result<Option<Sent>, String> {
        let header = publish
            .header
            .as_deref()
            .and_then(|header| HeaderBlock::parse(header).ok());
        let inbox = publish.reply.as_ref().map_or("", |reply| reply.as_str());
        self.record
            .interference
            .see_publish(publish.subject.as_str(), inbox, header.as_ref());
        let value_of = |name| header.as_ref().and_then(|block| block.headers.get(name));
        let mut sent = Sent {
            publisher,
            identity: None,
            key: None,
            atomic: None,
            request: (0, GapMode::Fail),
            stream: self.stream_of(publish.subject.as_str()),
            content: Content::of(publish.subject.as_str(), header.as_ref(), &publish.payload),
            payload: Payload {
                bytes: u32::try_from(publish.payload.len()).unwrap_or(u32::MAX),
                digest: PayloadContent::carried_digest(&publish.payload),
            },
            reply: None,
            ends_atomic_batch: value_of(BATCH_COMMIT) == Some("eob"),
        };
        if let Parsed::Fast(fast) = reply::parse(inbox) {
            if subject::tokens(inbox).count() > MAX_REPLY_TOKENS {
                return Err(format!(
                    "a reply subject has more than {MAX_REPLY_TOKENS} tokens; shorten the inbox prefix"
                ));
            }
            sent.identity = Some((self.lane.batch_number(fast.batch_id), fast.sequence));
            sent.request = (fast.flow, fast.gap);
            if sent.stream.is_none() {
                let others = &mut self.record.other_subjects;
                others.insert(sent.content.subject, publish.subject.as_str().to_owned());
            }
            if self.lane.has_programs() {
                // Payloads may hold a process ID or the real date, which must not change the trace hash.
                sent.payload.digest = 0;
            }
        } else if self.follows_atomic_frames
            && let Some(frame) = AtomicFrame::of(publish)
        {
            sent.identity = Some((self.lane.batch_number(&frame.id), frame.sequence));
            sent.atomic = Some(frame.operation);
            // Only the built-in publishers announce their messages, whose payloads are reproducible.
            if self.identities.take(publisher, sent.payload).is_none() {
                sent.payload.digest = 0;
            }
        } else if let Some(identity) = self.identities.take(publisher, sent.payload) {
            self.retried.insert(sent.content, identity);
            sent.identity = Some(identity);
        } else if sent.stream.is_some() {
            sent.identity = self.retried.get(&sent.content).copied();
        } else {
            return Ok(None);
        }
        Ok(Some(sent))
    }

    /// Records that a server was given a frame.
    pub(crate) fn hand_over(&mut self, now: Time, sent: Sent) -> Result<(), String> {
        self.bytes += u64::from(sent.payload.bytes);
        let deliveries = &mut self.record.deliveries;
        if let (Some(key), Some((number, _))) = (sent.key, sent.identity) {
            let (flow, gap) = sent.request;
            self.numbers.insert(key.batch, number);
            self.batches.entry(number).or_insert_with(|| Followed {
                batch: Batch::new(number, flow, gap, self.idle_timeout),
                publisher: sent.publisher,
                server: None,
            });
            self.by_key.entry(key).or_default().push(deliveries.len());
        } else if let Some(reply) = sent.reply {
            self.by_reply.insert(reply, deliveries.len());
        }
        deliveries.push(Delivery {
            sent,
            arrival: self.lane.mark(now),
            fate: if sent.key.is_some() {
                Fate::Travelling
            } else {
                Fate::Accepted
            },
            acknowledged_as: None,
        });
        check_load(deliveries.len() as u64, self.bytes)
    }

    /// Follows the frames through a server's turn. `observed` went to its monitor.
    pub(crate) fn see_turn<'a>(
        &mut self,
        now: Time,
        turn: &Turn,
        observed: &[Message],
        to_clients: impl Iterator<Item = &'a ServerFrame> + Clone,
    ) {
        for frame in to_clients.clone() {
            self.see_plain_reply(frame);
        }
        let has_protocol_error = to_clients
            .clone()
            .any(|frame| matches!(frame, ServerFrame::Error(_)));
        let mut forwarded = BTreeSet::new();
        for sighting in &turn.routed {
            match sighting {
                Sighting::Request(key) => _ = forwarded.insert(*key),
                Sighting::Interest {
                    filter,
                    is_subscribed,
                } => self.see_interest(turn.server, filter, *is_subscribed),
                Sighting::Reply(_) => {}
            }
        }
        let replies = own_replies(turn, observed, to_clients);
        let mut by_key: BTreeMap<FrameKey, Vec<ControlFrame>> = BTreeMap::new();
        for (key, reply) in &replies {
            by_key.entry(*key).or_default().push(*reply);
        }
        let mut copies: BTreeMap<FrameKey, usize> = BTreeMap::new();
        for sighting in &turn.arrived {
            if let Sighting::Request(key) = *sighting {
                *copies.entry(key).or_default() += 1;
            }
        }
        let mut arrived = Vec::new();
        for sighting in &turn.arrived {
            if let Sighting::Request(key) = *sighting {
                let mut replies = by_key.get(&key).cloned().unwrap_or_default();
                if copies[&key] > 1 && !self.has_arrived(key) {
                    // Copies share their reply subject, and a backward gap answers only the later one.
                    replies.retain(
                        |reply| !matches!(reply, ControlFrame::Gap(gap) if gap.received < gap.expected),
                    );
                }
                arrived.extend(self.arrive(now, turn, key, forwarded.contains(&key), &replies));
            }
        }
        // Whatever these frames stored comes after the opening of their batches, and before the replies.
        for index in arrived {
            self.record.deliveries[index].arrival = self.lane.mark(now);
        }
        for (key, reply) in replies {
            self.see_reply(now, key, reply);
        }
        if has_protocol_error {
            // The server has discarded a frame before any stream saw it, and perhaps all that followed.
            self.disturbed(now);
        }
    }

    /// Whether any copy of a frame has reached a stream.
    fn has_arrived(&self, key: FrameKey) -> bool {
        let mut copies = self.by_key.get(&key).into_iter().flatten();
        copies.any(|index| self.record.deliveries[*index].fate != Fate::Travelling)
    }

    fn see_plain_reply(&mut self, frame: &ServerFrame) {
        if let ServerFrame::Message(message) = frame {
            self.record.interference.see_reply(message);
        }
        if let ServerFrame::Message(message) = frame
            && let Some(index) = self.by_reply.remove(&xxh3_64(message.subject.as_bytes()))
            && let Ok(ControlFrame::PubAck(ack)) = read_control_frame(message)
            && !ack.duplicate
        {
            self.record.deliveries[index].acknowledged_as = Some(ack.sequence.0);
        }
    }

    fn see_interest(&mut self, server: u8, filter: &str, is_subscribed: bool) {
        let mut streams = self.filters.iter();
        if let Some(stream) = streams.position(|filters| filters.iter().any(|own| own == filter)) {
            if is_subscribed {
                self.withdrawn.remove(&(server, stream));
            } else {
                self.withdrawn.insert((server, stream));
            }
        }
    }

    /// Records that a frame has reached a server, and returns its index.
    fn arrive(
        &mut self,
        now: Time,
        turn: &Turn,
        key: FrameKey,
        is_forwarded: bool,
        replies: &[ControlFrame],
    ) -> Option<usize> {
        let (server, deliveries) = (turn.server, &mut self.record.deliveries);
        let mut copies = self.by_key.get(&key)?.iter().copied();
        let index = copies.find(|index| deliveries[*index].fate == Fate::Travelling)?;
        let delivery = &mut deliveries[index];
        let (number, _) = delivery.sent.identity?;
        if let Some(ControlFrame::Status(status)) = replies.first() {
            let is_overflow = *status == Status::TOO_MANY_REQUESTS.code;
            let cause = if is_overflow {
                DropCause::IngestQueue
            } else {
                DropCause::NoResponders
            };
            delivery.fate = Fate::Bounced;
            self.lane.emit(now, delivery.sent.dropped(cause)?);
            return Some(index);
        }
        let stream = delivery.sent.stream;
        let is_leader = stream == Some(0) && self.leader == Some(server);
        let has_withdrawn = stream.is_some_and(|stream| self.withdrawn.contains(&(server, stream)));
        if replies.is_empty() && !is_leader && (is_forwarded || has_withdrawn) {
            return Some(index);
        }
        let (followed, mut events) = (self.batches.get_mut(&number)?, Vec::new());
        followed.server = Some(server);
        delivery.fate = followed.batch.receive(now, key, replies, &mut events);
        if is_leader && turn.exit.is_none() {
            let is_accepted = delivery.fate == Fate::Accepted && followed.batch.is_open();
            self.obligations
                .received(now, number, key, is_accepted, replies);
        }
        self.emit(now, events);
        Some(index)
    }

    fn see_reply(&mut self, now: Time, key: FrameKey, reply: ControlFrame) {
        let Some((number, _)) = self.batch_of(key) else {
            return;
        };
        match reply {
            ControlFrame::Ack(ack) => {
                self.record
                    .covered(number, ack.sequence, self.lane.mark(now));
            }
            ControlFrame::Gap(gap) => self.record.reported(number, gap),
            ControlFrame::PubAck(ack) => self.record.ended(number, ack, self.lane.mark(now)),
            ControlFrame::Error { .. } | ControlFrame::Refused(_)
                if key.operation != Operation::Ping =>
            {
                // A replicated stream may reject a message only when it stores it.
                if let Some(index) = self.by_key.get(&key).and_then(|copies| copies.last()) {
                    self.record.deliveries[*index].fate = Fate::Refused;
                }
            }
            _ => {}
        }
        self.obligations.replied(number, reply);
        let mut events = Vec::new();
        if let Some(followed) = self.batches.get_mut(&number) {
            followed.batch.reply(now, key, reply, &mut events);
        }
        self.emit(now, events);
    }

    /// Records the new leader of the first stream. With one replica, that is its server while it runs.
    pub(crate) fn leader_changed(&mut self, now: Time, leader: Option<u8>) {
        self.leader = leader;
        self.obligations.leader_changed(now);
        if self.is_replicated {
            self.lane.emit(now, Event::LeaderChanged { leader });
            for number in &self.open {
                self.batches
                    .entry(*number)
                    .and_modify(|followed| followed.batch.leader_changed(now));
            }
        }
    }

    /// Records that a process has ended. Without replicas, its batches end with it.
    pub(crate) fn server_stopped(&mut self, now: Time, server: u8) {
        self.record.interference.server_stopped(now, server);
        self.withdrawn.retain(|(other, _)| *other != server);
        let mut events = Vec::new();
        for followed in self.batches.values_mut() {
            if !self.is_replicated && followed.server == Some(server) {
                followed.batch.forget(now, &mut events);
            }
        }
        self.emit(now, events);
    }

    /// Records that a server fault is in effect.
    pub(crate) fn disturbed(&mut self, now: Time) {
        self.obligations.disturbed(now);
    }

    /// Records how far a server has stored its streams.
    pub(crate) fn see_streams(&mut self, views: &[StreamView]) {
        for view in views {
            if let Some(stream) = self.stream_names.iter().position(|name| *name == view.name) {
                self.last_sequences[stream] = self.last_sequences[stream].max(view.state.last_seq);
            }
        }
    }

    /// Records that no stream has stored more than [`Self::see_streams`] has shown.
    pub(crate) fn checkpoint(&mut self, now: Time) {
        self.record.checkpoints.push(Checkpoint {
            mark: self.lane.mark(now),
            last_sequences: self.last_sequences.clone(),
        });
    }

    /// Reads the streams back, and returns the events that only they, or the passing of time until `end`, reveal.
    pub(crate) fn conclude(
        &mut self,
        end: Time,
        cluster: &mut Cluster,
        review: &mut Review,
    ) -> Result<Vec<(Mark, Event)>, String> {
        let request = Request {
            streams: &self.stream_names,
            other_subjects: &self.record.other_subjects,
            deleted: self.record.interference.deleted(),
            storage: self.storage,
            max_pending: self.max_pending,
        };
        let contents = read_back(cluster, &request)?;
        let mut events = self.record.events(&contents, self.lane.mark(end), review);
        review.check(&self.obligations, &events);
        for (batch, followed) in &mut self.batches {
            let expired = Event::BatchForgotten {
                batch: *batch,
                idle: true,
            };
            let expiries = followed.batch.expiries(end).iter();
            events.extend(expiries.map(|at| (self.lane.mark_before(*at), expired)));
        }
        Ok(events)
    }

    fn emit(&mut self, now: Time, events: Vec<Event>) {
        for mut event in events {
            match &mut event {
                Event::BatchOpened { batch, open, .. } => {
                    self.open.insert(*batch);
                    *open = self.open.len() as u32;
                }
                Event::BatchForgotten { batch, .. } => _ = self.open.remove(batch),
                _ => {}
            }
            self.lane.emit(now, event);
        }
    }
}

/// The replies to fast batches that a server produced itself during a turn, in order.
fn own_replies<'a>(
    turn: &Turn,
    observed: &[Message],
    to_clients: impl Iterator<Item = &'a ServerFrame>,
) -> Vec<(FrameKey, ControlFrame)> {
    let decode = |message: &Message| {
        Some((
            FrameKey::of(message.subject.as_str())?,
            read_control_frame(message).ok()?,
        ))
    };
    let mut passed_on: BTreeMap<FrameKey, usize> = BTreeMap::new();
    for sighting in &turn.arrived {
        if let Sighting::Reply(key) = sighting {
            *passed_on.entry(*key).or_default() += 1;
        }
    }
    let mut replies: Vec<_> = observed.iter().filter_map(decode).collect();
    replies.retain(|(key, _)| match passed_on.get_mut(key) {
        Some(count @ 1..) => {
            *count -= 1;
            false
        }
        _ => true,
    });
    // This status goes only to the connection that published.
    let no_responders = ControlFrame::Status(Status::NO_RESPONDERS.code);
    let direct = to_clients.filter_map(|frame| match frame {
        ServerFrame::Message(message) if message.header.is_some() => decode(message),
        _ => None,
    });
    replies.extend(direct.filter(|(_, reply)| *reply == no_responders));
    replies
}
