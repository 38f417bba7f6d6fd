//! JetStream API handlers.

use std::sync::Arc;

use super::{
    AccountInfo, ApiAnswer, ApiCall, ApiFailure, ApiRequest, InfoDetails, Listed, Page,
    StoredMessage, StreamInfo, Which,
};
use crate::batch::message::{ReplyTo, StreamNumber, SubjectId};
use crate::nats::StreamSequence;
use crate::nats::error_code::ErrorCode;
use crate::nats::subject::OfServer;
use crate::server::group::MAX_REPLICAS;
use crate::server::host::Host;
use crate::server::{Action, Group, GroupSink, HostedStream, Server, ServerContext};
use crate::stream::Stream;
use crate::stream::config::{Storage, StreamConfig};
use crate::stream::proposal::Proposal;
use crate::stream::subjects::{Subjects, overlap};
use tidegate_core::machine::{Sink, Time};

/// nats-server's page sizes for names, streams and subjects.
const NAMES_LIMIT: u64 = 1_024;
const LIST_LIMIT: u64 = 256;
const SUBJECTS_LIMIT: u64 = 100_000;

type Answer = Result<ApiAnswer, ApiFailure>;

impl Server {
    /// Executes a call at `now`.
    pub(in crate::server) fn answer(
        &mut self,
        now: Time,
        request: &ApiRequest,
        out: &mut dyn Sink<Action>,
    ) -> Answer {
        let answer = self.execute(now, request, out);
        self.reschedule_all(now);
        answer
    }

    fn execute(&mut self, now: Time, request: &ApiRequest, out: &mut dyn Sink<Action>) -> Answer {
        match request {
            ApiRequest::Account => Ok(ApiAnswer::Account(self.account())),
            ApiRequest::Names(page) => Ok(self.names(page)),
            ApiRequest::List(page) => Ok(self.list(now, page)),
            ApiRequest::Create(config) => self.create(now, config, out),
            ApiRequest::Update(config) => self.update(now, config, out),
            ApiRequest::Delete { stream } => self.delete(stream, out),
            ApiRequest::Info { stream, details } => {
                let hosted = self
                    .hosted_stream(stream)
                    .ok_or(ErrorCode::StreamNotFound)?;
                let mut info = detailed(now, hosted.stream(), &self.subjects, details);
                info.cluster = hosted.cluster();
                Ok(ApiAnswer::Stream(Box::new(info)))
            }
            ApiRequest::Purge { stream, purge } => {
                let index = self.index(stream)?;
                let Some(Some(HostedStream::Standalone(host))) =
                    self.hosted_streams.get_mut(index as usize)
                else {
                    return Err(ErrorCode::StreamNotFound.into());
                };
                let purged = host
                    .stream
                    .purge(&self.subjects, purge, self.model.version)?;
                Ok(ApiAnswer::Purged(purged))
            }
            ApiRequest::MessageGet { stream, which } => self.message(stream, which),
            ApiRequest::MessageDelete { stream, sequence } => {
                let index = self.index(stream)?;
                let Some(Some(HostedStream::Standalone(host))) =
                    self.hosted_streams.get_mut(index as usize)
                else {
                    return Err(ErrorCode::StreamNotFound.into());
                };
                host.stream.delete_message(*sequence)?;
                Ok(ApiAnswer::Done)
            }
            ApiRequest::StepDown { stream } => self.step_down(now, stream, out),
            ApiRequest::Other { stream, call } => self.other(stream, *call),
        }
    }

    fn create(&mut self, now: Time, config: &StreamConfig, out: &mut dyn Sink<Action>) -> Answer {
        if config.sealed {
            return Err(ApiFailure::invalid_config(
                "stream configuration for create can not be sealed",
            ));
        }
        let config = config.clone().complete(self.model.version)?;
        if let Some(stream) = self.stream(&config.name) {
            if *stream.config() == config {
                return Ok(ApiAnswer::Existing(Box::new(info(now, stream))));
            }
            return Err(ErrorCode::StreamNameInUse.into());
        }
        self.check_subjects(&config)?;
        self.check_replicas(&config)?;
        let number = StreamNumber(self.created);
        self.created += 1;
        let mut stream = Stream::new(number, now, config, self.model.batch_idle_timeout);
        stream.govern(self.policy.clone());
        let name = stream.name().clone();
        let answer = ApiAnswer::Stream(Box::new(info(now, &stream)));
        let free = self.hosted_streams.iter().position(Option::is_none);
        let index = free.unwrap_or(self.hosted_streams.len());
        if index == self.hosted_streams.len() {
            self.hosted_streams.push(None);
        }
        self.filters.add(index as u32, &stream.config().subjects);
        self.hosted_streams[index] = Some(self.settle(now, index as u32, stream, out));
        self.names.insert(name, index as u32);
        self.reroute();
        Ok(answer)
    }

    /// Places a new stream on its servers.
    fn settle(
        &mut self,
        now: Time,
        index: u32,
        stream: Stream,
        out: &mut dyn Sink<Action>,
    ) -> HostedStream {
        let replicas = stream.config().num_replicas.max(1) as usize;
        let (nodes, leader) = self.select_nodes(index, replicas);
        if let [node] = nodes[..] {
            let mut host = Host::new(stream);
            host.node = node;
            host.begin_syncs(now, &self.model.disk);
            return HostedStream::Standalone(Box::new(host));
        }
        let context = ServerContext {
            model: &self.model,
            defect_flags: &self.defect_flags,
            subjects: &self.subjects,
            servers: &self.servers,
            elsewhere: self.elsewhere(index),
        };
        let out = &mut GroupSink {
            now,
            stream: stream.number(),
            is_first: index == 0,
            is_only: true,
            leader_changed: false,
            raft_events: &mut self.raft_events,
            out,
        };
        let group = Group::new(now, &stream, &nodes, leader, &context, out);
        HostedStream::Group(Box::new(group))
    }

    fn check_replicas(&self, config: &StreamConfig) -> Result<(), ApiFailure> {
        let servers = u32::from(self.model.cluster.servers);
        let wanted = config.num_replicas.clamp(1, servers) as u8;
        let has_room = if self.servers.has_topology() {
            self.servers.running().count() >= usize::from(wanted)
        } else {
            // Replicas can only be placed on the first servers.
            (0..wanted).all(|server| self.is_up(server))
        };
        if !has_room {
            return Err(ErrorCode::SystemUnavailable.into());
        }
        match config.num_replicas {
            0..=1 => Ok(()),
            _ if self.model.cluster.servers == 1 => {
                let text = "replicas > 1 not supported in non-clustered mode";
                Err(ApiFailure::new(500, 10074, text))
            }
            wanted if wanted > servers => Err(ApiFailure::new(
                400,
                10005,
                "no suitable peers for placement",
            )),
            // `StreamMaxReplicas` in nats-server's `server/stream.go`.
            wanted if wanted > MAX_REPLICAS as u32 => {
                Err(ApiFailure::new(500, 10052, "maximum replicas is 5"))
            }
            _ => Ok(()),
        }
    }

    fn step_down(&mut self, now: Time, name: &str, out: &mut dyn Sink<Action>) -> Answer {
        if self.model.cluster.servers == 1 {
            return Err(ErrorCode::ClusterRequired.into());
        }
        let index = self.index(name)?;
        let mut done = Ok(());
        self.on_group(now, index, out, |group, _, out| {
            done = group.step_down(now, out);
            None
        });
        done.map(|()| ApiAnswer::Done)
    }

    /// Proposes a call that needs consensus, to be answered on apply. Returns calls that should be
    /// answered immediately.
    pub(in crate::server) fn propose_call(
        &mut self,
        now: Time,
        to: ReplyTo,
        request: &ApiRequest,
        out: &mut dyn Sink<Action>,
    ) -> bool {
        let (name, proposal) = match request {
            ApiRequest::Purge { stream, purge } => {
                (stream, Proposal::Purge(Box::new(purge.clone())))
            }
            ApiRequest::MessageDelete { stream, sequence } => (stream, Proposal::Delete(*sequence)),
            _ => return false,
        };
        let Ok(index) = self.index(name) else {
            return false;
        };
        let hosted = self.hosted_streams.get(index as usize);
        if !matches!(hosted, Some(Some(HostedStream::Group(_)))) {
            return false;
        }
        let call = request.call();
        self.on_group(now, index, out, |group, context, out| {
            group.call(now, to, call, proposal, context, out);
            None
        });
        true
    }

    fn update(&mut self, now: Time, config: &StreamConfig, out: &mut dyn Sink<Action>) -> Answer {
        let version = self.model.version;
        // The configuration is validated before the stream is looked up (`jetstream_api.go`,
        // `jsStreamUpdateRequest`).
        config.clone().complete(version)?;
        self.index(&config.name)?;
        self.check_subjects(config)?;
        let hosted = self.hosted_stream_mut(&config.name)?;
        for host in hosted.hosts() {
            host.with_facts(out, |stream, effects| {
                stream.update(config.clone(), version, effects)
            })?;
        }
        hosted.refresh_schedule();
        let answer = ApiAnswer::Stream(Box::new(info(now, hosted.stream())));
        self.rebuild_routes();
        Ok(answer)
    }

    /// Deletes a stream and silently drops its queued messages.
    fn delete(&mut self, name: &str, out: &mut dyn Sink<Action>) -> Answer {
        let index = self.index(name)?;
        for host in self.hosted_stream_mut(name)?.hosts() {
            host.with_facts(out, |stream, effects| stream.forget_batches(effects));
        }
        self.hosted_streams[index as usize] = None;
        self.names.remove(name);
        self.awaiting_choice
            .retain(|(chooser, _)| *chooser != index);
        self.rebuild_routes();
        Ok(ApiAnswer::Done)
    }

    /// Removes the memory streams. Only a cluster's meta group would have kept their configuration over a restart.
    pub(in crate::server) fn forget_memory_streams(&mut self, out: &mut dyn Sink<Action>) {
        let in_memory = self
            .streams()
            .filter(|stream| stream.config().storage == Storage::Memory);
        let names: Vec<_> = in_memory.map(|stream| stream.name().clone()).collect();
        for name in names {
            // The stream exists, so this cannot fail.
            let _ = self.delete(&name, out);
        }
    }

    fn message(&self, name: &str, which: &Which) -> Answer {
        let stream = self.stream(name).ok_or(ErrorCode::StreamNotFound)?;
        let found = match which {
            Which::At(sequence) => Some(*sequence),
            Which::Last(filter) => stream.last_matching(&self.subjects, filter),
            Which::Next(from, filter) => stream.next_matching(&self.subjects, Some(filter), *from),
        };
        let sequence = found.ok_or(ErrorCode::NoMessageFound)?;
        self.stored(stream, sequence)
    }

    /// Usage of the single account that owns all streams.
    fn account(&self) -> AccountInfo {
        let bytes = |storage| {
            let of_kind = self.streams().filter(|s| s.config().storage == storage);
            of_kind.map(|stream| stream.log().bytes()).sum()
        };
        AccountInfo {
            memory_bytes: bytes(Storage::Memory),
            storage_bytes: bytes(Storage::File),
            streams: self.streams().count() as u64,
            api_level: self.model.version.api_level(),
        }
    }

    fn names(&self, page: &Page) -> ApiAnswer {
        let names: Vec<Arc<str>> = self.on_page(page).map(|s| Arc::clone(s.name())).collect();
        let listed = listed(names.len(), page.offset, NAMES_LIMIT);
        ApiAnswer::Names(of_page(names, listed), listed)
    }

    fn list(&self, now: Time, page: &Page) -> ApiAnswer {
        let streams: Vec<&Stream> = self.on_page(page).collect();
        let listed = listed(streams.len(), page.offset, LIST_LIMIT);
        let streams = of_page(streams, listed).into_iter();
        ApiAnswer::List(streams.map(|stream| info(now, stream)).collect(), listed)
    }

    fn on_page<'a>(&'a self, page: &'a Page) -> impl Iterator<Item = &'a Stream> {
        self.streams().filter(|stream| {
            page.subject.as_deref().is_none_or(|wanted| {
                let mut filters = stream.config().subjects.iter();
                filters.any(|filter| overlap(filter, wanted))
            })
        })
    }

    /// Handles calls for peers, backups and consumers, which are not modelled.
    fn other(&self, name: &str, call: ApiCall) -> Answer {
        if call == ApiCall::PeerRemove {
            return Err(ErrorCode::ClusterRequired.into());
        }
        self.index(name)?;
        match call {
            ApiCall::ConsumerNames | ApiCall::ConsumerList => Ok(ApiAnswer::NoConsumers),
            ApiCall::ConsumerInfo | ApiCall::ConsumerDelete => {
                Err(ApiFailure::new(404, 10014, "consumer not found"))
            }
            ApiCall::ConsumerCreate => {
                Err(ApiFailure::new(500, 10012, "consumers are not modelled"))
            }
            ApiCall::Snapshot => Err(ApiFailure::new(500, 10064, "backups are not modelled")),
            ApiCall::Restore => Err(ApiFailure::new(500, 10062, "backups are not modelled")),
            _ => Err(ApiFailure::new(400, 10003, "bad request")),
        }
    }

    fn stored(&self, stream: &Stream, sequence: StreamSequence) -> Answer {
        let record = stream.message(sequence)?;
        let log = stream.log();
        Ok(ApiAnswer::Message(Box::new(StoredMessage {
            stream: stream.number(),
            subject: self.text(record.subject),
            sequence,
            headers: log.headers(sequence).cloned(),
            payload: record.payload,
            at: log.stored_at(sequence).unwrap_or_default(),
        })))
    }

    fn check_subjects(&self, config: &StreamConfig) -> Result<(), ApiFailure> {
        config.check_name()?;
        let mut filters = config.subjects.iter();
        let own = filters.find_map(|filter| OfServer::in_filter(filter));
        if let Some(own) = own.filter(|_| !config.no_ack) {
            return Err(ApiFailure::invalid_config(own.refusal()));
        }
        let others = self
            .hosted_streams
            .iter()
            .flatten()
            .map(|hosted| hosted.stream().config());
        let taken = others
            .filter(|other| other.name != config.name)
            .flat_map(|other| &other.subjects)
            .any(|taken| config.subjects.iter().any(|wanted| overlap(taken, wanted)));
        if taken {
            return Err(ErrorCode::SubjectsOverlap.into());
        }
        Ok(())
    }

    fn index(&self, name: &str) -> Result<u32, ErrorCode> {
        self.names
            .get(name)
            .copied()
            .ok_or(ErrorCode::StreamNotFound)
    }

    fn hosted_stream_mut(&mut self, name: &str) -> Result<&mut HostedStream, ErrorCode> {
        let index = self.index(name)?;
        let hosted = self
            .hosted_streams
            .get_mut(index as usize)
            .and_then(Option::as_mut);
        hosted.ok_or(ErrorCode::StreamNotFound)
    }

    fn text(&self, subject: SubjectId) -> std::sync::Arc<str> {
        self.subjects.shared(subject).unwrap_or_else(|| "".into())
    }
}

fn listed(total: usize, offset: u64, limit: u64) -> Listed {
    let total = total as u64;
    Listed {
        total,
        offset: offset.min(total),
        limit,
    }
}

fn of_page<T>(all: Vec<T>, listed: Listed) -> Vec<T> {
    let skipped = usize::try_from(listed.offset).unwrap_or(usize::MAX);
    let limit = usize::try_from(listed.limit).unwrap_or(usize::MAX);
    all.into_iter().skip(skipped).take(limit).collect()
}

/// Stream information with the requested details.
fn detailed(now: Time, stream: &Stream, subjects: &Subjects, details: &InfoDetails) -> StreamInfo {
    let mut info = info(now, stream);
    let log = stream.log();
    if details.deleted && log.messages() > 0 {
        let all = (log.first().0..=log.last().0).map(StreamSequence);
        info.deleted_sequences = all.filter(|at| log.get(*at).is_none()).collect();
    }
    if let Some(filter) = &details.subjects_filter {
        let counts: Vec<_> = stream
            .counts_of_each(subjects, filter)
            .into_iter()
            .collect();
        if !counts.is_empty() {
            let listed = listed(counts.len(), details.offset, SUBJECTS_LIMIT);
            let own = |(text, count): (&str, u64)| (text.to_owned(), count);
            let counts = of_page(counts, listed).into_iter().map(own).collect();
            info.subject_counts = Some((counts, listed));
        }
    }
    info
}

fn info(now: Time, stream: &Stream) -> StreamInfo {
    let log = stream.log();
    let first_at = if log.messages() > 0 {
        log.stored_at(log.first())
    } else {
        None
    };
    StreamInfo {
        config: stream.config().clone(),
        created: stream.created(),
        messages: log.messages(),
        bytes: log.bytes(),
        first: log.first(),
        first_at,
        last: log.last(),
        last_at: log.last_at(),
        deleted: log.deleted(),
        deleted_sequences: Vec::new(),
        subjects: stream.subject_count(),
        subject_counts: None,
        cluster: None,
        at: now,
    }
}
