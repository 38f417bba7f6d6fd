//! The files from which a plan is deployed: the servers' configuration and environment, the streams' configuration,
//! and the publishers' settings.

use serde_json::{Value, json};
use tidegate_core::units::{Bytes, Span};
use tidegate_scenario::{
    ClientKind, Config, DiskSettings, Publishers, ServerSettings, Storage, StreamSettings,
    SyncPolicy, redact_stream_config,
};

use super::problem::Problem;
use super::storage::Budget;
use super::verify::Passed;
use super::{limits, memory, placement};

pub(super) const ENVIRONMENT: &str = "plan-server.env";
pub(super) const PUBLISHERS: &str = "plan-publishers.toml";
/// nats-server's default `max_connections`.
const MAX_CONNECTIONS: f64 = 65_536.0;

/// A plan as real servers see it.
pub(super) struct Deployment<'a> {
    problem: &'a Problem,
    best: &'a Passed,
    budget: Budget,
    /// The nodes of each stream.
    placement: Vec<Vec<u8>>,
    streams: Vec<StreamSettings>,
}

pub(super) fn server_file(node: u8) -> String {
    format!("plan-server-{node}.conf")
}

impl<'a> Deployment<'a> {
    pub(super) fn of(problem: &'a Problem, best: &'a Passed) -> Self {
        let candidate = &best.candidate;
        let simulated = &best.scenario.config.stream;
        let template = StreamSettings {
            count: simulated.count,
            subjects: simulated.subjects.clone(),
            ..problem.stream.clone()
        };
        Self {
            problem,
            best,
            budget: Budget::of(problem, candidate),
            placement: placement::nodes_of_streams(problem, candidate.nodes, candidate.streams),
            streams: template.each().collect(),
        }
    }

    /// The names and contents of the files.
    pub(super) fn files(&self) -> Vec<(String, String)> {
        let mut files = Vec::new();
        for index in 0..self.streams.len() {
            let name = match self.streams.len() {
                1 => "plan-stream.json".to_owned(),
                _ => format!("plan-stream-{index}.json"),
            };
            files.push((name, format!("{:#}\n", self.stream(index))));
        }
        let nodes = 0..self.best.candidate.nodes;
        files.extend(nodes.map(|node| (server_file(node), self.server(node))));
        files.push((ENVIRONMENT.to_owned(), self.environment()));
        files.push((PUBLISHERS.to_owned(), self.publishers()));
        files
    }

    const fn config(&self) -> &Config {
        &self.best.scenario.config
    }

    const fn needs_tags(&self) -> bool {
        placement::needs_tags(self.problem, self.best.candidate.nodes)
    }

    fn stream(&self, index: usize) -> Value {
        let mut stream = self.streams[index].clone();
        stream.max_bytes = self.budget.stream_bytes.get(index).copied().map(Bytes);
        if self.needs_tags() {
            let tag = match self.placement[index][..] {
                [only] => placement::node_tag(only),
                _ => placement::stream_tag(&stream.name),
            };
            stream.placement = Some(placement::with_tag(&stream, tag));
        }
        redact_stream_config(&stream.server_config())
    }

    fn tags(&self, node: u8) -> Vec<String> {
        let zone = format!("{}{}", placement::ZONE_TAG, node % self.problem.zones);
        let mut tags = vec![placement::node_tag(node), zone];
        let held = self.streams.iter().zip(&self.placement);
        for (stream, _) in held.filter(|(_, nodes)| nodes.contains(&node)) {
            if self.needs_tags() {
                tags.push(placement::stream_tag(&stream.name));
            }
            // The user's own tags must be there too. One that starts with `!` must be absent.
            for tag in stream.placement.iter().flat_map(|own| &own.tags) {
                if !tag.starts_with('!') && !tags.contains(tag) {
                    tags.push(tag.clone());
                }
            }
        }
        tags
    }

    fn server(&self, node: u8) -> String {
        let mut lines = vec![
            "# Written by `tidegate plan`. Add your authentication and TLS, and adapt the host names and store_dir.".to_owned(),
            format!("# Start it with {ENVIRONMENT} in its environment: {}", self.go_limit()),
            format!("server_name: \"nats-{node}\""),
            format!("server_tags: {}", json!(self.tags(node))),
            "port: 4222".to_owned(),
        ];
        lines.extend(self.client_limits());
        lines.push("\njetstream {".to_owned());
        lines.push(format!("  store_dir: \"data/nats-{node}\""));
        lines.extend(self.jetstream().iter().map(|line| format!("  {line}")));
        lines.push("}".to_owned());
        let nodes = self.best.candidate.nodes;
        if nodes > 1 {
            let own = self.problem.stream.placement.as_ref();
            let name = own.and_then(|it| it.cluster.as_deref()).unwrap_or("nats");
            lines.push(format!(
                "\ncluster {{\n  name: {}\n  port: 6222\n  routes: [",
                json!(name)
            ));
            lines.extend((0..nodes).map(|peer| format!("    \"nats://nats-{peer}:6222\"")));
            lines.push("  ]\n}".to_owned());
        }
        lines.join("\n") + "\n"
    }

    fn client_limits(&self) -> Vec<String> {
        let config = self.config();
        let (own, default) = (
            config.server.clone().unwrap_or_default(),
            ServerSettings::default(),
        );
        let mut lines = changed([
            (
                "max_pending",
                json!(own.max_pending.0),
                json!(default.max_pending.0),
            ),
            (
                "write_deadline",
                duration(own.write_deadline),
                duration(default.write_deadline),
            ),
        ]);
        let clients = (config.publisher_count() + config.consumer_connections()) as f64;
        let survivors = f64::from(self.problem.survivors(self.best.candidate.nodes));
        let connections = (clients / survivors / self.problem.target).ceil();
        if connections > MAX_CONNECTIONS {
            lines.push(format!("max_connections: {connections}"));
        }
        lines
    }

    fn jetstream(&self) -> Vec<String> {
        let (problem, config) = (self.problem, self.config());
        let (own, default) = (
            config.server.clone().unwrap_or_default(),
            ServerSettings::default(),
        );
        let mut lines = vec![match (self.budget.server_bytes, problem.stream.storage) {
            (Some(bytes), Storage::File) => format!("max_file_store: {bytes}"),
            (Some(bytes), Storage::Memory) => format!("max_memory_store: {bytes}"),
            (None, _) => {
                "# Nothing limits the streams, so max_file_store is not sized; plan with --max-age."
                    .to_owned()
            }
        }];
        // With more replicas than zones, the server would refuse the streams.
        if problem.zones > 1 && problem.replicas() <= problem.zones {
            lines.push(format!("unique_tag: \"{}\"", placement::ZONE_TAG));
        }
        let disk = config.disk.clone().unwrap_or_default();
        let sync = match disk.sync {
            SyncPolicy::Always => json!("always"),
            SyncPolicy::Never => duration(disk.sync_interval),
        };
        lines.extend(changed([
            (
                "sync_interval",
                sync,
                duration(DiskSettings::default().sync_interval),
            ),
            (
                "max_buffered_msgs",
                json!(own.ingest_messages),
                json!(default.ingest_messages),
            ),
            (
                "max_buffered_size",
                json!(own.ingest_bytes.0),
                json!(default.ingest_bytes.0),
            ),
        ]));
        let batch = changed([
            (
                "max_inflight_per_stream",
                json!(own.batches_per_stream),
                json!(default.batches_per_stream),
            ),
            (
                "max_inflight_total",
                json!(own.batches_per_server),
                json!(default.batches_per_server),
            ),
            (
                "max_msgs",
                json!(own.atomic_batch_messages),
                json!(default.atomic_batch_messages),
            ),
            (
                "timeout",
                duration(own.batch_idle_timeout),
                duration(default.batch_idle_timeout),
            ),
        ]);
        let mut raised = Vec::new();
        if let Some(count) = limits::raised_max_consumers(problem, self.best.candidate.streams) {
            raised.push(format!("default_max_consumers: {count}"));
        }
        if !batch.is_empty() {
            raised.push(format!("batch {{ {} }}", batch.join(", ")));
        }
        if !raised.is_empty() {
            lines.push(format!("limits {{ {} }}", raised.join(", ")));
        }
        lines
    }

    fn go_limit(&self) -> String {
        let node = self.best.candidate.hardware(self.problem);
        format!(
            "GOMEMLIMIT={}MiB",
            memory::go_limit_bytes(node.memory.0) >> 20
        )
    }

    fn environment(&self) -> String {
        let mut lines = vec![self.go_limit()];
        if let Some(processors) = self.config().cluster.as_ref().and_then(|it| it.gomaxprocs) {
            lines.push(format!("GOMAXPROCS={processors}"));
        }
        lines.join("\n") + "\n"
    }

    fn publishers(&self) -> String {
        let mut lines = vec![
            "# Written by `tidegate plan`: the settings that each group of publishers needs.".to_owned(),
            "# Give every publisher the URLs of all servers. After a failed batch, it must start another, and send the".to_owned(),
            "# unacknowledged messages again.".to_owned(),
        ];
        if self.streams.len() > 1 {
            lines.push(format!(
                "# Publishers are numbered across all groups, and {{stream}} is that number modulo {}.",
                self.streams.len()
            ));
        }
        for group in &self.config().publishers {
            lines.push("\n[[publishers]]".to_owned());
            let identity = [
                ("name", json!(group.name)),
                ("count", json!(group.count)),
                ("client", json!(group.client)),
                ("subject", json!(group.subject)),
            ];
            let settings = identity.into_iter().chain(publisher_settings(group));
            lines.extend(settings.map(|(key, value)| format!("{key} = {value}")));
        }
        lines.join("\n") + "\n"
    }
}

/// The keys that the application has to set in its client.
pub(super) fn publisher_settings(group: &Publishers) -> Vec<(&'static str, Value)> {
    let mut settings = Vec::new();
    if group.client.is_fast_ingest() {
        settings.push(("flow", json!(group.flow)));
        settings.push(("outstanding_acks", json!(group.outstanding_acks)));
        settings.push(("gap", json!(group.gap)));
    }
    if group.client == ClientKind::JetstreamAsync {
        settings.push(("in_flight", json!(group.in_flight)));
    }
    if group.client.commits() && group.messages != u32::MAX {
        settings.push(("messages", json!(group.messages)));
    }
    settings.extend([
        ("ack_timeout", json!(group.ack_timeout)),
        ("ping_interval", json!(group.ping_interval)),
        ("idle_ping", json!(group.idle_ping)),
        ("retry_no_responders", json!(group.retry_no_responders)),
    ]);
    settings.retain(|(_, value)| !value.is_null());
    settings
}

/// The lines for the settings, given as name, value and default, that differ from their default.
fn changed<const N: usize>(settings: [(&str, Value, Value); N]) -> Vec<String> {
    let settings = settings.into_iter();
    settings
        .filter(|(_, value, default)| value != default)
        .map(|(name, value, _)| format!("{name}: {value}"))
        .collect()
}

/// Go reads the units in which a scenario prints its times.
fn duration(span: Span) -> Value {
    json!(span.to_string())
}
