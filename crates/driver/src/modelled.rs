//! Builds the server model and its stream from a scenario, for the simulator and `tidegate serve`.

use rand::RngExt;

use crate::hardware;
use tidegate_core::machine::Time;
use tidegate_core::seed::{Generator, Seed};
use tidegate_core::storage::disk::Disk;
use tidegate_model::batch::fast::flow::BackpressureSignal;
use tidegate_model::net::outbound::SlowConsumerLimits;
use tidegate_model::raft::{self, RaftDefect, RaftDefects, Range};
use tidegate_model::server::api::ApiRequest;
use tidegate_model::server::{Action, ClusterModel, Server, ServerDefect, ServerModel};
use tidegate_model::stream::config;
use tidegate_scenario::{
    BugOf, Config, Defect, Discard, DiskSettings, FlowPolicy, PersistMode, ServerSettings, Storage,
    StreamSettings, SyncPolicy,
};

/// A scenario setting that the model does not support.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {message}")]
pub struct NotModelled {
    /// The key, as a dotted path.
    pub key: String,
    /// What is wrong and what is allowed.
    pub message: String,
}

/// A modelled server at the beginning of a run.
#[derive(Clone, Debug)]
pub struct Modelled {
    /// The server, with its stream.
    pub server: Server,
    /// The actions emitted during setup.
    pub beginning: Vec<Action>,
}

impl From<Server> for Modelled {
    fn from(server: Server) -> Self {
        Self {
            server,
            beginning: Vec::new(),
        }
    }
}

/// Builds the scenario's server and creates its streams, with the scenario's own seed.
///
/// # Errors
/// Fails if the model does not support the server settings or rejects the stream.
pub fn server(settings: &Config) -> Result<Modelled, NotModelled> {
    seeded_server(settings, Seed(settings.seed))
}

/// Like [`server`], with the seed of the service times and the placement.
///
/// # Errors
/// See [`server`].
pub fn seeded_server(settings: &Config, seed: Seed) -> Result<Modelled, NotModelled> {
    let wanted = settings.server.clone().unwrap_or_default();
    let disk = settings.disk.clone().unwrap_or_default();
    let mut model = server_model(&wanted, &disk);
    model.cluster = cluster(settings);
    if let Some(cluster) = settings.cluster.as_ref() {
        hardware::adapt(&mut model, cluster, &disk);
    }
    let mut server = Server::new(model);
    if let Some(hardware) = hardware::model(settings) {
        server.install_hardware(hardware, seed);
    }
    let mut beginning: Vec<Action> = Vec::new();
    let streams = settings.streams_of_run();
    server.set_early_campaign(settings.campaigns_early_after_transfer());
    server.set_policy(settings.custom_policy().map_err(|message| NotModelled {
        key: "policy".to_owned(),
        message,
    })?);
    if settings.format >= 2 {
        server.confirm_leadership();
    }
    server.record_raft_events(streams.len() as u32);
    let own = streams
        .iter()
        .map(|stream| ("stream", stream_config(stream)));
    let other = settings.other_stream().map(|name| config::StreamConfig {
        name,
        storage: config::Storage::Memory,
        ..config::StreamConfig::default()
    });
    for (key, wanted) in own.chain(other.map(|config| ("probes", config))) {
        let request = ApiRequest::Create(wanted);
        let created = server.call(Time::ZERO, &request, &mut beginning);
        created.map_err(|error| NotModelled {
            key: key.to_owned(),
            message: format!("the server rejected the stream: {}", error.description),
        })?;
    }
    Ok(Modelled { server, beginning })
}

/// Enables direct gets for clients other than tidegate's, as on the streams of a live run. The model has no consumers to
/// read a stream with.
///
/// # Errors
/// Fails if the model rejects the change.
pub fn allow_direct_gets(server: &mut Server) -> Result<(), NotModelled> {
    let streams = server.streams().map(|stream| config::StreamConfig {
        allow_direct: true,
        ..stream.config().clone()
    });
    for config in streams.collect::<Vec<_>>() {
        let mut facts: Vec<Action> = Vec::new();
        let updated = server.call(Time::ZERO, &ApiRequest::Update(config), &mut facts);
        updated.map_err(|error| NotModelled {
            key: "stream".to_owned(),
            message: format!("the server rejected direct gets: {}", error.description),
        })?;
    }
    Ok(())
}

/// The Raft settings of the scenario's stream, or `None` for a single replica.
pub fn raft(settings: &Config) -> Option<raft::Settings> {
    let members = settings.stream.replicas;
    let disk = settings.disk.clone().unwrap_or_default();
    (members > 1).then(|| raft::Settings {
        members,
        sync_always: disk.sync == SyncPolicy::Always,
        ..cluster(settings).raft
    })
}

/// Builds a cluster with one server per replica.
fn cluster(settings: &Config) -> ClusterModel {
    let network = settings.network.clone().unwrap_or_default();
    let wanted = settings.raft.clone().unwrap_or_default();
    let default = ClusterModel::default();
    ClusterModel {
        servers: settings.stream.replicas,
        latency: network.route_latency.0,
        bits_per_second: network.route_bandwidth.0,
        propose_cost: wanted.propose_cost.0,
        propose_kibibyte_cost: wanted.propose_kibibyte_cost.0,
        apply_cost: wanted.apply_cost.0,
        snapshot_entries: wanted.snapshot_entries,
        snapshot_bytes: wanted.snapshot_bytes.0,
        raft: raft::Settings {
            election: Range {
                least: wanted.election_timeout_min.0,
                most: wanted.election_timeout_max.0,
            },
            campaign: Range {
                least: wanted.campaign_timeout_min.0,
                most: wanted.campaign_timeout_max.0,
            },
            transfer_delay: wanted.transfer_delay.0,
            heartbeat: wanted.heartbeat.0,
            lost_quorum: wanted.lost_quorum.0,
            batch_bytes: wanted.batch_bytes.0,
            batch_entries: wanted.batch_entries,
            overrun: wanted.overrun,
            resume: wanted.overrun_resume,
            catchup_bytes: wanted.catchup_bytes.0,
            catchup_stall: wanted.catchup_stall.0,
            defects: raft_defects(settings),
            ..default.raft
        },
        ..default
    }
}

/// Whether the scenario repairs `tail-dup-false-gap`, which every version has.
pub(crate) fn replicates_duplicates(settings: &Config) -> bool {
    let bug = &Defect::TailDupFalseGap;
    settings.server.as_ref().is_some_and(|server| {
        server.repaired.contains(bug) || (server.all_repaired && !server.defects.contains(bug))
    })
}

/// The enabled Raft bugs: those of the server version, adjusted by the scenario.
fn raft_defects(settings: &Config) -> RaftDefects {
    let server = settings.server.clone().unwrap_or_default();
    let version = server.version;
    let own = RaftDefect::ALL.into_iter();
    let own = own.filter(|defect| defect.is_in(version) && !server.all_repaired);
    own.chain(raft_bugs(&server.defects))
        .filter(|defect| !raft_bugs(&server.repaired).any(|repaired| repaired == *defect))
        .fold(RaftDefects::default(), RaftDefects::with)
}

fn raft_bugs(defects: &[Defect]) -> impl Iterator<Item = RaftDefect> {
    defects.iter().filter_map(|word| match word.bug_of() {
        BugOf::Raft(defect) => Some(defect),
        BugOf::Server(_) | BugOf::Publisher | BugOf::Simulator => None,
    })
}

fn server_bugs(defects: &[Defect]) -> impl Iterator<Item = ServerDefect> {
    defects.iter().filter_map(|word| match word.bug_of() {
        BugOf::Server(defect) => Some(defect),
        BugOf::Raft(_) | BugOf::Publisher | BugOf::Simulator => None,
    })
}

/// Samples a replica's timeout uniformly from `range`.
pub fn draw(range: Range, generator: &mut Generator) -> Time {
    let (min, max) = (range.least.as_nanos(), range.most.as_nanos());
    Time::from_nanos(if max > min {
        generator.random_range(min..max)
    } else {
        min
    })
}

fn server_model(wanted: &ServerSettings, disk: &DiskSettings) -> ServerModel {
    let sync = match disk.sync {
        SyncPolicy::Never => None,
        SyncPolicy::Always => Some(disk.sync_latency.0),
    };
    let default = ServerSettings::default();
    let model = ServerModel::of(wanted.version);
    let mut defects = model.defects;
    if wanted.all_repaired {
        defects.clear();
    }
    defects.extend(server_bugs(&wanted.defects));
    for repaired in server_bugs(&wanted.repaired) {
        defects.remove(&repaired);
    }
    ServerModel {
        version: model.version,
        flow_total: wanted.flow_total,
        flow_room: match wanted.flow_policy {
            FlowPolicy::EvenShare => None,
            FlowPolicy::IngestQueue => Some(BackpressureSignal::IngestQueue),
            FlowPolicy::RaftBacklog => Some(BackpressureSignal::RaftBacklog),
            FlowPolicy::Both => Some(BackpressureSignal::Both),
        },
        batch_idle_timeout: wanted.batch_idle_timeout.0,
        batches_per_stream: wanted.batches_per_stream,
        batches_per_server: wanted.batches_per_server,
        // One nats-server option sets the limit for both batch types, but their defaults differ.
        atomic_batches_per_stream: if wanted.batches_per_stream == default.batches_per_stream {
            model.atomic_batches_per_stream
        } else {
            wanted.batches_per_stream
        },
        atomic_batches_per_server: if wanted.batches_per_server == default.batches_per_server {
            model.atomic_batches_per_server
        } else {
            wanted.batches_per_server
        },
        atomic_batch_messages: wanted.atomic_batch_messages,
        ingest_messages: wanted.ingest_messages,
        ingest_bytes: wanted.ingest_bytes.0,
        message_cost: wanted.message_cost.0,
        kibibyte_cost: wanted.kibibyte_cost.0,
        api_cost: wanted.api_cost.0,
        api_workers: wanted.api_workers,
        api_queue: wanted.api_queue,
        patience: SlowConsumerLimits {
            max_pending: wanted.max_pending.0,
            write_deadline: wanted.write_deadline.0,
        },
        disk: Disk::new(disk.write_latency.0, disk.bytes_per_second.0, sync)
            .with_file_latency(disk.file_latency.0)
            .with_sync_interval(disk.sync_interval.0),
        cluster: model.cluster,
        defects,
    }
}

fn stream_config(stream: &StreamSettings) -> config::StreamConfig {
    let limit =
        |limit: Option<u64>| limit.map_or(-1, |limit| i64::try_from(limit).unwrap_or(i64::MAX));
    config::StreamConfig {
        name: stream.name.clone(),
        subjects: stream.subjects.clone(),
        storage: match stream.storage {
            Storage::File => config::Storage::File,
            Storage::Memory => config::Storage::Memory,
        },
        persist_mode: match stream.persist_mode {
            PersistMode::Default => config::PersistMode::Default,
            PersistMode::Async => config::PersistMode::Async,
        },
        discard: match stream.discard {
            Discard::Old => config::Discard::Old,
            Discard::New => config::Discard::New,
        },
        max_msgs: limit(stream.max_messages),
        max_bytes: limit(stream.max_bytes.map(|bytes| bytes.0)),
        max_msg_size: limit(stream.max_message_size.map(|bytes| bytes.0)),
        max_msgs_per_subject: limit(stream.max_messages_per_subject),
        discard_new_per_subject: stream.discard_new_per_subject,
        duplicate_window: i64::try_from(stream.duplicate_window.0.as_nanos()).unwrap_or(i64::MAX),
        num_replicas: u32::from(stream.replicas),
        allow_batched: stream.allow_batched,
        allow_atomic: stream.allow_atomic,
        no_ack: stream.no_ack,
        ..config::StreamConfig::default()
    }
}
