//! Validates constraints between keys.
//!
//! `shape` has already checked individual ranges.

pub(crate) mod caveats;
pub(crate) mod client;
pub(crate) mod evidence;
pub(crate) mod faults;
pub(crate) mod load;
pub(crate) mod probes;
pub(crate) mod real_server;
pub(crate) mod shape;
pub(crate) mod sizes;
pub(crate) mod subjects;
pub(crate) mod targets;

use serde_json::Value;

use self::faults::check_fault;
use self::load::{check_payload, check_times};
use self::probes::check_probes;
use self::sizes::{MAX_LIVE_PAYLOAD, check_sizes};
use self::subjects::{check_group_subjects, check_stream_subjects};
use super::error::Problem;
use super::path::KeyPath;
use super::shown::shown;
use super::{
    BugOf, ClientKind, Config, Discard, Expect, ExpectedVerdict, Gate, PersistMode, ProfileName,
    Publishers, RaftSettings, ServerSettings, Slo, Storage, StreamSettings, Timestamps,
    TimestampsFile, WarmUp, Warning,
};
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_model::nats::header::MESSAGE_ID;
use tidegate_observe::judge::Judges;

/// Maximum number of publishers across all groups.
const MAX_PUBLISHERS: u64 = 100_000;
/// The most outstanding acks that ADR-50 allows ("Flow Control").
pub(super) const MAX_OUTSTANDING_ACKS: u8 = 3;
/// Maximum stream name length that leaves room for a numeric suffix.
const MAX_INDEXED_NAME: usize = 250;
/// Status codes that a publisher may receive instead of an error code.
const STATUSES: &[u16] = &[429, 503];

pub(super) type Checked = Result<(), Problem>;

pub(super) fn refuse(path: KeyPath, message: impl Into<String>) -> Checked {
    Err(Problem::new(path, message))
}

impl Config {
    /// Fills in the simulator-only sections, so that a result records the whole model.
    pub fn with_modelled_defaults(&self) -> Self {
        Self {
            server: Some(self.server.clone().unwrap_or_default()),
            disk: Some(self.disk.clone().unwrap_or_default()),
            network: Some(self.network.clone().unwrap_or_default()),
            raft: Some(self.raft.clone().unwrap_or_default()),
            ..self.clone()
        }
    }

    /// Replaces loaded replay data with its digest, so that a result identifies its input.
    pub fn with_digests(mut self) -> Self {
        for group in &mut self.publishers {
            if let (Some(timestamps), Some(moments)) = (&mut group.timestamps, group.moments.take())
            {
                let digest = Some(moments.digest());
                let read = timestamps.read();
                *timestamps = Timestamps::Read(TimestampsFile { digest, ..read });
            }
        }
        self
    }

    /// The number of publishers across all groups.
    pub fn publisher_count(&self) -> u64 {
        self.publishers
            .iter()
            .map(|group| u64::from(group.count))
            .sum()
    }
}

/// Rejects keys whose presence is a conflict, whatever their value.
pub(super) fn check_keys_written(file: &Value) -> Checked {
    let groups = file["publishers"].as_array();
    for (index, group) in groups.into_iter().flatten().enumerate() {
        let path = group_path(index);
        let written = |key: &str| group.get(key).is_some();
        client::check_keys(group, &path)?;
        if group["client"] == "jetstream-extra" {
            if written("gate") {
                let message = "requires client = \"core\"; jetstream-extra has its own gate";
                return refuse(path.key("gate"), message);
            }
            if written("profile") {
                return refuse(path.key("profile"), "requires client = \"core\"");
            }
        }
        if group["profile"] == "jetstream-extra" && written("gate") {
            let message =
                "requires profile = \"adr-50\"; the jetstream-extra profile sets its own gate";
            return refuse(path.key("gate"), message);
        }
    }
    Ok(())
}

/// Checks all constraints between keys.
pub(super) fn check_config(config: &Config) -> Checked {
    if config.about.contains(['\n', '\r']) {
        return refuse(key("about"), "must be a single line");
    }
    check_warm_up(config)?;
    check_stream(&config.stream)?;
    config.check_server_options()?;
    if let Some(cluster) = &config.cluster {
        cluster.check(config.stream.replicas)?;
    }
    if let Some(policy) = &config.policy {
        policy.check(config.server.as_ref())?;
    }
    let mut first = 0;
    for (index, group) in config.publishers.iter().enumerate() {
        let path = group_path(index);
        check_group(group, config, &path)?;
        check_group_subjects(group, first, &config.stream, &path)?;
        first += u64::from(group.count);
    }
    let publishers = config.publisher_count();
    if publishers > MAX_PUBLISHERS {
        let message = format!("the total count is {publishers}; the maximum is {MAX_PUBLISHERS}");
        return refuse(key("publishers"), message);
    }
    for index in 0..config.faults.len() {
        check_fault(config, index, &fault_path(index))?;
    }
    check_probes(config)?;
    config.check_consumers()?;
    check_defects(config)?;
    if let Some(live) = &config.live {
        live.check()?;
    }
    if let Some(raft) = &config.raft {
        check_raft(raft)?;
    }
    check_expect(&config.expect)
}

fn check_warm_up(config: &Config) -> Checked {
    match config.warm_up {
        WarmUp::Known(span) if span >= config.time_limit => {
            let message = format!(
                "{span} leaves nothing to measure; it must be shorter than time_limit, {}",
                config.time_limit
            );
            refuse(key("warm_up"), message)
        }
        WarmUp::Found(_) if !config.faults.is_empty() => {
            let message = "\"auto\" cannot detect a steady state in a run with faults; set a \
                           duration such as \"2s\"";
            refuse(key("warm_up"), message)
        }
        WarmUp::Known(_) | WarmUp::Found(_) => Ok(()),
    }
}

pub(super) fn key(name: &str) -> KeyPath {
    KeyPath::root().key(name)
}

fn group_path(index: usize) -> KeyPath {
    key("publishers").index(index)
}

fn fault_path(index: usize) -> KeyPath {
    key("faults").index(index)
}

fn check_stream(stream: &StreamSettings) -> Checked {
    let path = key("stream");
    let forbidden = |c: char| c.is_whitespace() || c.is_control() || ".*>/\\".contains(c);
    if let Some(c) = stream.name.chars().find(|&c| forbidden(c)) {
        let message = format!(
            "\"{}\" contains {c:?}; a stream name must not contain whitespace or any of . * > / \\",
            shown(&stream.name)
        );
        return refuse(path.key("name"), message);
    }
    check_stream_subjects(stream, &path.key("subjects"))?;
    stream.check_live_settings(&path)?;
    if stream.count > 1 && stream.name.len() > MAX_INDEXED_NAME {
        let message = format!(
            "{} characters leave no room for the index suffix of {} streams; the maximum is \
             {MAX_INDEXED_NAME}",
            stream.name.len(),
            stream.count
        );
        return refuse(path.key("name"), message);
    }
    if stream.persist_mode == PersistMode::Async {
        let path = path.key("persist_mode");
        if stream.storage == Storage::Memory {
            return refuse(path, "\"async\" needs storage = \"file\"");
        }
        if stream.replicas > 1 {
            return refuse(
                path,
                "\"async\" needs replicas = 1: replicas write to their log first",
            );
        }
        if stream.allow_atomic {
            return refuse(
                path,
                "\"async\" and allow_atomic = true are mutually exclusive",
            );
        }
    }
    if stream.discard_new_per_subject {
        let path = path.key("discard_new_per_subject");
        if stream.discard != Discard::New {
            return refuse(path, "needs discard = \"new\"");
        }
        if stream.max_messages_per_subject.is_none() {
            return refuse(path, "needs max_messages_per_subject to be set");
        }
    }
    Ok(())
}

fn check_group(group: &Publishers, config: &Config, path: &KeyPath) -> Checked {
    if group.client == ClientKind::JetstreamExtra && group.outstanding_acks > MAX_OUTSTANDING_ACKS {
        let message = format!(
            "{} is out of range for jetstream-extra; expected 1 to {MAX_OUTSTANDING_ACKS}, or use client = \"core\"",
            group.outstanding_acks
        );
        return refuse(path.key("outstanding_acks"), message);
    }
    if group.client == ClientKind::JetstreamExtra && group.gate == Gate::BeforePublish {
        let message = "requires client = \"core\"; jetstream-extra has its own gate";
        return refuse(path.key("gate"), message);
    }
    if group.profile == ProfileName::JetstreamExtra && group.gate == Gate::BeforePublish {
        let message =
            "requires profile = \"adr-50\"; the jetstream-extra profile sets its own gate";
        return refuse(path.key("gate"), message);
    }
    let core_only = [
        ("profile", group.profile != ProfileName::Adr),
        ("knobs", group.knobs.is_some()),
        ("ping_interval", group.ping_interval.is_some()),
        ("idle_ping", group.idle_ping.is_some()),
        ("errors_count_as_acks", group.errors_count_as_acks),
    ];
    if group.client == ClientKind::JetstreamExtra
        && let Some((name, _)) = core_only.iter().find(|(_, written)| *written)
    {
        return refuse(path.key(name), "requires client = \"core\"");
    }
    client::check_stall_wait(group, path)?;
    client::check_atomic(group, config, path)?;
    if let Some(interval) = group.ping_interval
        && interval >= group.ack_timeout
    {
        let message = format!(
            "{interval} must be shorter than ack_timeout ({}), or no ping is ever sent",
            group.ack_timeout
        );
        return refuse(path.key("ping_interval"), message);
    }
    check_times(group, config, path)?;
    check_pauses(group, path)?;
    check_headers(group, path)?;
    check_payload(group, path)?;
    check_sizes(group, MAX_LIVE_PAYLOAD, path)
}

fn check_pauses(group: &Publishers, path: &KeyPath) -> Checked {
    let mut earlier = 0;
    for (index, pause) in group.pauses.iter().enumerate() {
        let path = path.key("pauses").index(index).key("after");
        if pause.after <= earlier {
            let message = format!(
                "{} is not above {earlier}; list pauses in message order",
                pause.after
            );
            return refuse(path, message);
        }
        if pause.after > group.messages {
            let message = format!(
                "{} is out of range; expected 1 to {}, the number of messages per batch",
                pause.after, group.messages
            );
            return refuse(path, message);
        }
        earlier = pause.after;
    }
    Ok(())
}

fn check_headers(group: &Publishers, path: &KeyPath) -> Checked {
    for (index, rule) in group.headers.iter().enumerate() {
        let path = path.key("headers").index(index);
        if rule.from > rule.to {
            let message = format!("{} is above to, {}", rule.from, rule.to);
            return refuse(path.key("from"), message);
        }
        if rule.to > group.messages {
            let message = format!(
                "{} is out of range; expected up to {}, the number of messages per batch",
                rule.to, group.messages
            );
            return refuse(path.key("to"), message);
        }
        if !rule.name.chars().all(|c| c.is_ascii_graphic() && c != ':') {
            let message = "is not a valid header name; use printable ASCII characters except `:`";
            return refuse(path.key("name"), message);
        }
        if group.message_ids && rule.name == MESSAGE_ID {
            let message = "sets the message id, and so does message_ids = true; keep one";
            return refuse(path.key("name"), message);
        }
        if rule.value.contains(['\r', '\n']) {
            return refuse(path.key("value"), "must be a single line");
        }
    }
    Ok(())
}

fn check_raft(raft: &RaftSettings) -> Checked {
    for (what, min, max) in [
        (
            "election_timeout",
            raft.election_timeout_min,
            raft.election_timeout_max,
        ),
        (
            "campaign_timeout",
            raft.campaign_timeout_min,
            raft.campaign_timeout_max,
        ),
    ] {
        if max < min {
            let path = key("raft").key(&format!("{what}_max"));
            return refuse(path, format!("{max} is below {what}_min, {min}"));
        }
    }
    for (what, timeout) in [
        ("election_timeout_min", raft.election_timeout_min),
        ("lost_quorum", raft.lost_quorum),
    ] {
        // A heartbeat is skipped if anything was stored since the previous one.
        if raft.heartbeat.0 + raft.heartbeat.0 > timeout.0 {
            let fault = format!(
                "{} is more than half of {what}, {timeout}: an idle leader would lose leadership",
                raft.heartbeat
            );
            return refuse(key("raft").key("heartbeat"), fault);
        }
    }
    Ok(())
}

fn check_defects(config: &Config) -> Checked {
    let defects = config.server.iter().flat_map(|server| &server.defects);
    let core = config
        .publishers
        .iter()
        .any(|group| group.client == ClientKind::Core);
    for (index, defect) in defects.enumerate() {
        let path = key("server").key("defects").index(index);
        match defect.bug_of() {
            BugOf::Publisher if !core => {
                return refuse(path, "is a core client bug, but no group uses that client");
            }
            BugOf::Raft(_) if config.stream.replicas == 1 => {
                return refuse(path, "is a Raft bug, but the stream has replicas = 1");
            }
            BugOf::Server(_) | BugOf::Raft(_) | BugOf::Publisher | BugOf::Simulator => {}
        }
    }
    config.server.as_ref().map_or(Ok(()), check_repaired)
}

/// A repaired bug must exist in this version and must not also be enabled.
fn check_repaired(server: &ServerSettings) -> Checked {
    for (index, defect) in server.repaired.iter().enumerate() {
        let path = key("server").key("repaired").index(index);
        if !defect.is_in(server.version) {
            return refuse(
                path,
                format!("is not a known bug in nats-server {}", server.version),
            );
        }
        if server.defects.contains(defect) {
            return refuse(path, "is also listed in server.defects; remove one of them");
        }
    }
    Ok(())
}

fn check_expect(expect: &Expect) -> Checked {
    let path = key("expect");
    if let Some(Err(message)) = expect.slo.as_deref().map(str::parse::<Slo>) {
        return refuse(path.key("slo"), message);
    }
    for (index, code) in expect.warnings.iter().enumerate() {
        if !Warning::CODES.contains(&code.as_str()) {
            let message = format!(
                "\"{}\" is not a warning code; expected one of {}",
                shown(code),
                Warning::CODES.join(", ")
            );
            return refuse(path.key("warnings").index(index), message);
        }
    }
    let ranges = [
        ("pings", expect.pings_min, expect.pings_max),
        ("gaps", expect.gaps_min, expect.gaps_max),
    ];
    for (name, min, max) in ranges {
        if let (Some(min), Some(max)) = (min, max)
            && min > max
        {
            let message = format!("{min} is above {name}_max, {max}");
            return refuse(path.key(&format!("{name}_min")), message);
        }
    }
    let known = |code: u16| ErrorCode::from_number(code).is_some() || STATUSES.contains(&code);
    if let Some(index) = expect.errors.iter().position(|&code| !known(code)) {
        let message = format!(
            "{} is not a known error code; expected one of {}",
            expect.errors[index],
            known_codes()
        );
        return refuse(path.key("errors").index(index), message);
    }
    client::check_causes(expect, &path.key("causes"))?;
    let judges = [
        Judges::NAMES.as_slice(),
        Judges::OF_CLIENTS,
        &[Judges::OF_SERVER_PROCESSES],
    ]
    .concat();
    let unknown = |judge: &String| !judges.contains(&judge.as_str());
    if let Some(index) = expect.judges.iter().position(unknown) {
        let message = format!(
            "\"{}\" is not a judge; expected one of {}",
            shown(&expect.judges[index]),
            judges.join(", ")
        );
        return refuse(path.key("judges").index(index), message);
    }
    if !expect.judges.is_empty() && expect.verdict != ExpectedVerdict::Violation {
        let message = "lists expected violations, so verdict must be \"violation\"";
        return refuse(path.key("judges"), message);
    }
    if expect.stalls.is_some_and(|stalls| stalls > 0) && expect.verdict == ExpectedVerdict::Pass {
        let message = "expects stalls, so verdict cannot be \"pass\"; set it to \"stall\"";
        return refuse(path.key("stalls"), message);
    }
    Ok(())
}

fn known_codes() -> String {
    let codes = ErrorCode::ALL.iter().map(|code| code.number());
    let mut codes: Vec<u16> = STATUSES.iter().copied().chain(codes).collect();
    codes.sort_unstable();
    // Several errors can share a code.
    codes.dedup();
    let codes: Vec<String> = codes.iter().map(ToString::to_string).collect();
    codes.join(", ")
}
