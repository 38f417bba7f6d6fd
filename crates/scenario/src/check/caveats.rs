//! What a run of a scenario ignores, or does differently from what its author probably expects.

use super::MAX_OUTSTANDING_ACKS;
use super::client::foreign_keys;
use crate::path::KeyPath;
use crate::shown::shown;
use crate::{
    Arrival, Compression, Fault, FaultAction, FrameKind, LiveServers, MomentShare, Spec, Storage,
    SyncPolicy, Trigger, Warning,
};
use tidegate_core::machine::Time;

/// A burst of fewer messages than this adds too little queueing to matter.
const SYNCHRONIZED_PUBLISHERS: u32 = 10;
/// No write to the page cache takes this long, so such a latency comes from a device's data sheet.
const DEVICE_LATENCY: Time = Time::from_micros(50);

/// Keys that `[cluster]` replaces, and their replacements.
const REPLACED_BY_CLUSTER: [(&str, &str); 9] = [
    ("cpu.cores", "cluster.cores"),
    ("cpu.shared", "cluster.shared"),
    ("cpu.servers", "cluster.nodes"),
    ("cpu.stage_file_cost", "cpu.stage_store_cost"),
    ("network.route_latency", "cluster.rtt"),
    ("network.route_bandwidth", "cluster.nic"),
    ("disk.bytes_per_second", "cluster.disk"),
    ("disk.write_latency", "cluster.disk"),
    ("disk.sync_latency", "cluster.disk"),
];

/// Keys that only `[cluster]` uses.
const CLUSTER_COSTS: [&str; 7] = [
    "cpu.sync_cost",
    "cpu.stage_store_cost",
    "cpu.tls_socket_cost",
    "cpu.tls_kibibyte_cost",
    "cpu.deliver_cost",
    "cpu.consumer_ack_cost",
    "cpu.consumer_update_cost",
];

impl Spec {
    /// The warnings that are known before a run on `servers`, or in the simulator. There is at most one per code.
    pub fn warnings(&self, servers: Option<LiveServers>) -> Vec<Warning> {
        let mut ignored = match servers {
            Some(servers) => self.check_live(servers, false).unwrap_or_default(),
            None => self.keys_without_effect(),
        };
        ignored.extend(self.load_keys_without_effect());
        ignored.extend(self.client_keys_without_effect());
        ignored.extend(self.idle_streams());
        ignored.extend(self.omitted_stream_settings());
        let mut futile = self.futile_step_down();
        futile.extend(self.futile_on_atomic_batches());
        let compressible = servers.and_then(|_| self.compressible_payloads());
        [
            (Warning::SETTING_IGNORED, ignored),
            (Warning::FAULT_WITHOUT_EFFECT, futile),
            (Warning::LOAD_CUT_SHORT, self.truncated_replays()),
            (Warning::SYNCHRONIZED_PUBLISHERS, self.synchronized_groups()),
            (
                Warning::COMPRESSIBLE_PAYLOADS,
                compressible.into_iter().collect::<Vec<_>>(),
            ),
        ]
        .into_iter()
        .filter(|(_, findings)| !findings.is_empty())
        .map(|(code, findings)| Warning::new(code, findings.join("; ")))
        .collect()
    }

    /// The notes that are known before a run on `servers`, or in the simulator.
    pub fn notes(&self, servers: Option<LiveServers>) -> Vec<String> {
        let groups = self.config.publishers.iter();
        let max = groups.map(|group| group.outstanding_acks).max();
        let beyond_the_adr = max.filter(|max| *max > MAX_OUTSTANDING_ACKS).map(|max| {
            format!(
                "ADR-50 allows at most {MAX_OUTSTANDING_ACKS} outstanding acks, not {max}; `nats bench` and \
                 orbit.go accept more, but other clients may not"
            )
        });
        let is_flat_model = servers.is_none() && self.config.cluster.is_none();
        let misleading = is_flat_model.then(|| self.simplifications()).flatten();
        let placement = self.assumed_spread().filter(|_| servers.is_none());
        let assumed = self.assumed_disk_latency().filter(|_| servers.is_none());
        beyond_the_adr
            .into_iter()
            .chain(misleading)
            .chain(assumed)
            .chain(placement)
            .collect()
    }

    /// Says that a disk's latency is assumed, if it is and the load waits for syncs.
    pub fn assumed_disk_latency(&self) -> Option<String> {
        let config = &self.config;
        let syncs_always = config
            .disk
            .as_ref()
            .is_some_and(|disk| disk.sync == crate::SyncPolicy::Always);
        let stages_in_files = config.stream.replicas == 1
            && config
                .publishers
                .iter()
                .any(|group| group.client.is_atomic());
        if config.stream.storage == Storage::Memory || !(syncs_always || stages_in_files) {
            return None;
        }
        config
            .cluster
            .as_ref()?
            .assumed_latency(&self.draft.written["cluster"])
    }

    /// nats-server balances replicated streams by their number, but others by free storage.
    fn assumed_spread(&self) -> Option<String> {
        let (cluster, stream) = (self.config.cluster.as_ref()?, &self.config.stream);
        let has_choice = stream.replicas == 1 && stream.count > 1 && cluster.node_count() > 1;
        (has_choice && !cluster.pinned).then(|| {
            "the streams are spread over the nodes, which needs placement tags or exactly equal free storage; \
             otherwise nats-server puts every R1 stream on the node with the most free storage"
                .to_owned()
        })
    }

    fn keys_without_effect(&self) -> Vec<String> {
        let stream = &self.config.stream;
        let (is_single, in_memory) = (stream.replicas == 1, stream.storage == Storage::Memory);
        let mut reasons = Vec::new();
        let mut unless = |is_ignored: bool, key: &'static str, why: &str| {
            if is_ignored && self.is_explicit(key) {
                reasons.push(format!("{key} has no effect {why}"));
            }
        };
        if let Some(cluster) = &self.config.cluster {
            for (key, instead) in REPLACED_BY_CLUSTER {
                unless(true, key, &format!("with [cluster], which uses {instead}"));
            }
            let why = "with [cluster], where each publisher is a process";
            unless(!cluster.shared, "cpu.client_threads", why);
            unless(cluster.zones == 1, "cluster.zone_rtt", "with one zone");
            unless(cluster.node_count() == 1, "cluster.rtt", "with one node");
            unless(in_memory, "cluster.disk", "on a memory stream");
            let disk = self.config.disk.as_ref();
            let syncs = self.config.stream.allow_atomic
                || disk.is_some_and(|disk| disk.sync == SyncPolicy::Always);
            let why = "without synced writes";
            unless(in_memory || !syncs, "cluster.gomaxprocs", why);
        } else {
            for key in CLUSTER_COSTS {
                unless(true, key, "without [cluster]");
            }
            unless(
                !is_single,
                "cpu.servers",
                "on replicated streams without [cluster]",
            );
            let has_routes = !is_single || self.config.cpu.iter().any(|cpu| cpu.servers > Some(1));
            unless(!has_routes, "network.route_latency", "with one server");
            unless(!has_routes, "network.route_bandwidth", "with one server");
        }
        unless(true, "server.extra", "in the simulator");
        unless(is_single, "raft", "with one replica");
        unless(in_memory && is_single, "disk", "on a memory stream");
        // A scenario made from stored settings states every key.
        if !self.has_source() {
            reasons.clear();
        }
        reasons.extend(self.config.ignored_by_simulator());
        reasons
    }

    fn load_keys_without_effect(&self) -> impl Iterator<Item = String> {
        // Studies change the arrivals directly, so only the resolved ones count.
        let is_constant =
            |index: usize| self.resolved["publishers"][index]["arrival"] == "constant";
        let groups = self.config.publishers.iter().enumerate();
        groups.flat_map(move |(index, group)| {
            let spread = (group.spread == Some(true) && !is_constant(index))
                .then_some("spread has no effect without constant arrivals");
            let retry = (group.retry_no_responders.is_some() && !group.can_retry()).then_some(
                "retry_no_responders has no effect without several fast or atomic batches",
            );
            let notes = spread.into_iter().chain(retry);
            notes.map(move |note| format!("publishers.{index}.{note}"))
        })
    }

    /// A file may keep the keys of its own client when an override selects another.
    fn client_keys_without_effect(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        for (index, group) in self.config.publishers.iter().enumerate() {
            let mut add = |key: &str, why: &str| {
                reasons.push(format!("publishers.{index}.{key} has no effect {why}"));
            };
            let path = KeyPath::root().key("publishers").index(index);
            for (key, _) in foreign_keys(group.client) {
                if self.says(&path.key(key).to_string()) {
                    add(key, &format!("with client = \"{}\"", group.client.word()));
                }
            }
            let Some(settings) = self.config.plain_settings(group) else {
                continue;
            };
            if group.stall_wait.is_some() && settings.waits_for_whole_window {
                add("stall_wait", "with in_flight_mode = \"batch\"");
            }
            if group.retry_wait.is_some() && settings.retry_attempts == 0 {
                add("retry_wait", "without retry_attempts");
            }
        }
        reasons
    }

    fn idle_streams(&self) -> Option<String> {
        let streams = u64::from(self.config.stream.count);
        let idle = streams.saturating_sub(self.config.publisher_count());
        (idle > 0).then(|| {
            format!("{idle} of {streams} streams are idle, because a publisher uses only one")
        })
    }

    fn omitted_stream_settings(&self) -> Option<String> {
        let omitted = self.config.stream.omitted.as_ref()?;
        let names: Vec<_> = omitted.iter().map(|name| shown(name)).collect();
        (!names.is_empty()).then(|| {
            format!(
                "the imported stream's {} settings were left out, so this run measures direct publishing to a plain stream",
                names.join(" and ")
            )
        })
    }

    fn futile_step_down(&self) -> Vec<String> {
        let mut faults = self.config.faults.iter();
        let found = faults.position(|fault| fault.action == FaultAction::StepDown);
        let found = found.filter(|_| self.config.stream.replicas == 1);
        found
            .map(|index| {
                format!("fault {index} (step-down) has no other replica to transfer leadership to")
            })
            .into_iter()
            .collect()
    }

    /// The faults that select only atomic publishers, and wait for a frame that those do not have.
    fn futile_on_atomic_batches(&self) -> impl Iterator<Item = String> {
        let faults = self.config.faults.iter().enumerate();
        faults.filter_map(|(index, fault)| {
            let why = match (fault.frame, fault.after) {
                (Some(_), _) if !self.config.follows_atomic_frames() => {
                    "frame faults select atomic batches only with format = 2"
                }
                (Some(FrameKind::Ping | FrameKind::Gap | FrameKind::FlowError), _) => {
                    "atomic batches have only the frames message, eob, flow-ack and pub-ack"
                }
                (_, Some(Trigger::Ping | Trigger::Gap | Trigger::FlowError | Trigger::FlowAck)) => {
                    "atomic batches have only the triggers message, commit, stored and pub-ack"
                }
                _ => return None,
            };
            self.selects_only_atomic_publishers(fault)
                .then(|| format!("fault {index} ({}) cannot fire: {why}", fault.word()))
        })
    }

    fn selects_only_atomic_publishers(&self, fault: &Fault) -> bool {
        let mut first = 0;
        self.config.publishers.iter().all(|group| {
            let own = first..first + group.count;
            first = own.end;
            group.client.is_atomic() || fault.publisher.is_some_and(|one| !own.contains(&one))
        })
    }

    /// Groups whose message limit is below the length of their replay file. With `stop`, the end is deliberate.
    fn truncated_replays(&self) -> Vec<String> {
        let groups = self.config.publishers.iter();
        let truncated = groups.filter(|group| group.batches != 0 && group.stop.is_none()).filter_map(|group| {
            let replay = group.timestamps.as_ref()?.read();
            let lines = group.moments.as_ref()?.ns.len() as u64;
            let shares = match replay.share {
                MomentShare::Copy => 1,
                MomentShare::Deal => u64::from(group.count),
            };
            let limit = (u64::from(group.messages) * u64::from(group.batches)).saturating_mul(shares);
            (lines > limit).then(|| {
                format!(
                    "group \"{}\" leaves out the last {} of the {lines} timestamps in its replay file; set \
                     `batches = 0`, or raise `messages`",
                    shown(&group.name),
                    lines - limit
                )
            })
        });
        truncated.collect()
    }

    fn synchronized_groups(&self) -> Vec<String> {
        let groups = self.config.publishers.iter();
        let mut synchronized = groups.filter(|group| {
            group.arrival == Arrival::Constant
                && group.count >= SYNCHRONIZED_PUBLISHERS
                && group.stagger.0 == Time::ZERO
                && group.spread.is_none()
        });
        let Some(group) = synchronized.next() else {
            return Vec::new();
        };
        vec![format!(
            "all {} publishers of group \"{}\" send at the same instants, which inflates latency; set \
                 `spread = true`, or `spread = false` to keep the bursts",
            group.count,
            shown(&group.name)
        )]
    }

    fn compressible_payloads(&self) -> Option<String> {
        let mut groups = self.config.publishers.iter();
        let repeats = groups.any(|group| group.random_share.is_none());
        (repeats && self.config.stream.compression == Some(Compression::S2)).then(|| {
            "the default payloads repeat, so they compress far better than real data; set `random_share`, \
             for example to 0.5"
                .to_owned()
        })
    }

    /// Where the model without `[cluster]` does not describe the hardware that the scenario suggests.
    fn simplifications(&self) -> Option<String> {
        let config = &self.config;
        let has_many = config.publisher_count() > 1;
        let is_set = |key| self.has_source() && self.is_explicit(key);
        let disk = config.disk.clone().unwrap_or_default();
        let is_synced = disk.sync == SyncPolicy::Always;
        let cpu = config.cpu.clone().unwrap_or_default();
        let found = [
            (
                has_many && is_set("network.bandwidth"),
                "network.bandwidth is per publisher and no server's interface is limited",
            ),
            (
                !is_synced
                    && is_set("disk.write_latency")
                    && disk.write_latency.0 >= DEVICE_LATENCY,
                "there is no page cache, so every write waits for disk.write_latency",
            ),
            (
                is_synced && config.stream.count > 1,
                "a server syncs one file at a time",
            ),
            (
                cpu.shared && is_set("cpu.cores") && !is_set("cpu.shared"),
                "all servers and publishers share cpu.cores",
            ),
            (
                has_many && !cpu.shared && is_set("cpu.shared") && !is_set("cpu.client_threads"),
                "all publishers share one thread",
            ),
        ];
        let found: Vec<_> = found
            .iter()
            .filter(|(applies, _)| *applies)
            .map(|(_, text)| *text)
            .collect();
        (!found.is_empty()).then(|| format!("without [cluster], {}", found.join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scenario(top: &str, group: &str) -> Spec {
        Spec::parse("s.toml", &format!("{top}\n[[publishers]]\n{group}")).unwrap()
    }

    const CONSTANT: &str = "count = 100\narrival = 'constant'\nrate_per_second = 1\n";

    #[test]
    fn warns_about_keys_without_effect() {
        for (top, group, expected) in [
            (
                "stream.replicas = 3\ncpu.servers = 12",
                "",
                "cpu.servers has no effect",
            ),
            ("cluster.nodes = 3\ncpu.cores = 4", "", "uses cluster.cores"),
            ("cluster.zone_rtt = '2ms'", "", "with one zone"),
            ("cluster.gomaxprocs = 4", "", "without synced writes"),
            (
                "format = 1\nraft.heartbeat = '500ms'",
                "",
                "with one replica",
            ),
            (
                "format = 1\nstream.max_age = '1h'",
                "",
                "ignores stream.max_age",
            ),
            (
                "stream.omitted = ['sources']",
                "",
                "sources settings were left out",
            ),
            ("stream.count = 8", "count = 2", "6 of 8 streams are idle"),
            ("", "spread = true", "without constant arrivals"),
            (
                "faults = [{ action = 'step-down', from = '1s' }]",
                "",
                "no other replica",
            ),
            ("format = 1", CONSTANT, "the same instants"),
        ] {
            let warnings = scenario(top, group).warnings(None);
            assert!(
                matches!(&warnings[..], [only] if only.message.contains(expected)),
                "{top}: {warnings:?}"
            );
        }
    }

    #[test]
    fn effective_keys_cause_no_warning() {
        for (top, group) in [
            ("cluster = { zones = 3, zone_rtt = '2ms' }", ""),
            ("stream.replicas = 3\nraft.heartbeat = '500ms'", ""),
            ("", &format!("{CONSTANT}spread = false")),
            ("", &format!("{CONSTANT}stagger = '1ms'")),
        ] {
            assert_eq!(scenario(top, group).warnings(None), [], "{top} {group}");
        }
    }

    #[test]
    fn compression_of_default_payloads_is_a_warning() {
        let codes = |group| {
            let warnings =
                scenario("stream.compression = 's2'", group).warnings(Some(LiveServers::Given));
            warnings
                .into_iter()
                .map(|warning| warning.code)
                .collect::<Vec<_>>()
        };
        assert_eq!(codes(""), [Warning::COMPRESSIBLE_PAYLOADS]);
        assert!(codes("random_share = 0.5").is_empty());
    }

    #[test]
    fn notes_name_misleading_simplifications() {
        for (top, group, expected) in [
            ("disk.write_latency = '3ms'", "", "no page cache"),
            (
                "disk.sync = 'always'\nstream.count = 2",
                "",
                "one file at a time",
            ),
            (
                "network.bandwidth = '1Gbit/s'",
                "count = 2",
                "per publisher",
            ),
            ("cpu.shared = false", "count = 2", "share one thread"),
            ("", "outstanding_acks = 64", "at most 3"),
        ] {
            assert!(
                scenario(top, group).notes(None).concat().contains(expected),
                "{top}"
            );
        }
        assert!(
            scenario("disk.sync = 'always'\nstream.count = 2\ncluster = {}", "")
                .notes(None)
                .is_empty()
        );
    }
}
