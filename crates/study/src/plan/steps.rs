//! What an operator has to do to deploy a plan, in order.

use std::path::Path;

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_report::shell_word;
use tidegate_scenario::{Consumers, Publishers, ServerSettings, Storage, SyncPolicy};

use super::deployment::{self, publisher_settings};
use super::format::decimal_size;
use super::problem::Problem;
use super::summary::Design;
use super::verify::Passed;
use super::{consumers, counted, files, limits, placement};

/// One thing that the plan relies on.
#[derive(Serialize, JsonSchema)]
pub(super) struct Step {
    /// Its subject.
    pub(super) step: &'static str,
    /// An instruction, or a command.
    pub(super) action: String,
}

pub(super) fn all(problem: &Problem, best: &Passed, design: &Design, folder: &Path) -> Vec<Step> {
    let path = |name: &str| shell_word(&folder.join(name).to_string_lossy());
    let config = &best.scenario.config;
    let mut steps = Vec::new();
    let mut add = |step, action| steps.push(Step { step, action });

    add("provision", machines(problem, design));
    if design.data.max_store_bytes.is_none() {
        let action =
            "Plan again with --max-age; nothing limits the streams, so they will fill any disk.";
        add("limit the streams", action.to_owned());
    }
    let configuration = match design.nodes {
        1 => path(&deployment::server_file(0)),
        _ => format!("{}N.conf   # on node N", path("plan-server-")),
    };
    let environment = path(deployment::ENVIRONMENT);
    add(
        "start the servers",
        format!("env $(cat {environment}) nats-server -c {configuration}"),
    );
    add(
        "keep these settings",
        server_settings(problem, best, design).join(", "),
    );
    let scenario = folder.join(files::SCENARIO);
    add(
        "confirm",
        files::confirm_command(&scenario.to_string_lossy()),
    );
    if let Some(unmeasured) = files::unmeasurable(&problem.slo) {
        let action = format!(
            "Real servers do not say when they store a message, so that run does not check {unmeasured}; \
             an e2e_ objective with a consumer is an upper bound."
        );
        add("mind what is unconfirmed", action);
    }
    if let Some(omitted) = problem.stream.omitted.as_ref().filter(|it| !it.is_empty()) {
        let action = format!(
            "The stream files leave out {}, whose load is not planned; copy them from the original.",
            tidegate_report::printable(&omitted.join(" and "))
        );
        add("complete the streams", action);
    }
    let create = match design.streams {
        1 => format!("nats stream add --config {}", path("plan-stream.json")),
        _ => format!(
            "for file in {}*.json; do nats stream add --config \"$file\"; done",
            path("plan-stream-")
        ),
    };
    add("create the streams", create);
    for group in &config.publishers {
        add(
            "set the publishers",
            publishers(group, config.publishers.len() > 1),
        );
    }
    if design.streams > 1 {
        let action = format!(
            "Publisher N uses stream N modulo {}; {} has the subjects.",
            design.streams,
            path(deployment::PUBLISHERS)
        );
        add("divide the publishers", action);
    }
    for group in &config.consumers {
        let clients = counted(group.clients(design.streams), "client");
        let mut action = match (design.streams, group.shared) {
            (1, _) => format!("{}: {clients}.", group.name),
            (_, Some(true)) => format!(
                "{}: {clients}, with one shared consumer on each stream.",
                group.name
            ),
            _ => format!(
                "{}: {clients}, divided evenly among all the streams.",
                group.name
            ),
        };
        // Each client keeps up to two pull requests waiting.
        let waiting = 2 * group.clients(design.streams).div_ceil(design.streams);
        let mut settings = Vec::new();
        if consumers::has_one_consumer(group) && waiting > limits::DEFAULT_MAX_WAITING {
            settings.push(format!("max_waiting={waiting}"));
        }
        if group.batch != Consumers::default().batch {
            action = format!(
                "{action} Pull at most {} at a time.",
                counted(group.batch, "message")
            );
        }
        if let Some(pending) = group.max_ack_pending {
            settings.push(format!("max_ack_pending={pending}"));
        }
        if let Some(wait) = group.ack_wait {
            settings.push(format!("ack_wait={wait}"));
        }
        if !settings.is_empty() {
            action = format!("{action} Set {}.", settings.join(", "));
        }
        add("run the consumers", action);
    }
    steps
}

fn machines(problem: &Problem, design: &Design) -> String {
    let mut parts = vec![format!("{} × {}", design.nodes, design.node_type)];
    let disk = design.disk_bytes_per_node.filter(|bytes| *bytes > 0);
    if let Some(bytes) = disk.filter(|_| !design.has_own_disk && !problem.has_disk_size) {
        parts.push(format!("with {} of disk each", decimal_size(bytes as f64)));
    }
    if problem.zones > 1 {
        parts.push(format!("node N in zone N modulo {}", problem.zones));
    }
    parts.join(", ") + "."
}

/// What must survive if the operator merges the files into an existing configuration.
fn server_settings(problem: &Problem, best: &Passed, design: &Design) -> Vec<String> {
    let config = &best.scenario.config;
    let (own, default) = (
        config.server.clone().unwrap_or_default(),
        ServerSettings::default(),
    );
    let store = match problem.stream.storage {
        Storage::File => "max_file_store",
        Storage::Memory => "max_memory_store",
    };
    let mut settings = vec![format!(
        "GOMEMLIMIT={}MiB",
        design.data.go_memory_limit_bytes >> 20
    )];
    if let Some(bytes) = design.data.max_store_bytes {
        settings.push(format!("{store} of {}", decimal_size(bytes as f64)));
    }
    if placement::needs_tags(problem, design.nodes) {
        settings.push("server_tags (the streams' placement tags need them)".to_owned());
    }
    if config
        .disk
        .iter()
        .any(|disk| disk.sync == SyncPolicy::Always)
    {
        settings.push("sync_interval: always".to_owned());
    }
    if own.batch_idle_timeout != default.batch_idle_timeout {
        settings.push(format!(
            "a batch idle timeout of {}",
            own.batch_idle_timeout
        ));
    }
    if own.batches_per_stream != default.batches_per_stream {
        settings.push(format!(
            "max_inflight_per_stream: {}",
            own.batches_per_stream
        ));
    }
    if own.batches_per_server != default.batches_per_server {
        settings.push(format!("max_inflight_total: {}", own.batches_per_server));
    }
    if let Some(count) = limits::raised_max_consumers(problem, design.streams) {
        settings.push(format!("default_max_consumers: {count}"));
    }
    if config.cluster.iter().any(|cluster| cluster.tls) {
        settings.push("your TLS settings".to_owned());
    }
    if own.extra.is_some() {
        settings.push("your server.extra, which the files leave out".to_owned());
    }
    settings
}

fn publishers(group: &Publishers, is_named: bool) -> String {
    let settings: Vec<String> = publisher_settings(group)
        .into_iter()
        .filter(|(key, _)| *key != "gap")
        .map(|(key, value)| format!("{key}={}", value.to_string().trim_matches('"')))
        .collect();
    if is_named {
        format!("{}: {}", group.name, settings.join(", "))
    } else {
        settings.join(", ")
    }
}

/// `Load: 20k msg/s at the peak and 4k msg/s on average, kept for 24h, with no consumers.`
pub(super) fn assumed_load(problem: &Problem) -> String {
    let stream = &problem.stream;
    let peak = crate::document::rate(problem.rate);
    let bursts = problem.groups().map(|(group, _)| group.burst);
    let burst = bursts.max().unwrap_or(1);
    let mut rates = if problem.duty < 1.0 {
        let average = crate::document::rate(problem.duty * problem.rate);
        format!("{peak} at the peak and {average} on average")
    } else if burst > 1 {
        peak
    } else {
        format!("{peak} at all times")
    };
    if burst > 1 {
        rates = format!("{rates}, in bursts of up to {}", counted(burst, "message"));
    }
    if problem.quiet < 1.0 && !problem.is_quiet_at_average() {
        let lowest = crate::document::rate(problem.quiet * problem.rate);
        rates = format!("{rates}, down to {lowest} while publishing");
    }
    let age = stream.max_age.filter(|age| age.0 > Time::ZERO);
    let limits = [
        age.map(|age| format!("for {age}")),
        stream
            .max_bytes
            .map(|bytes| format!("up to {bytes} per stream")),
        stream
            .max_messages
            .map(|count| format!("up to {count} messages per stream")),
        stream
            .max_messages_per_subject
            .map(|count| format!("up to {count} messages per subject")),
    ];
    let limits: Vec<String> = limits.into_iter().flatten().collect();
    let retention = if limits.is_empty() {
        "forever".to_owned()
    } else {
        limits.join(" and ")
    };
    let place = match stream.storage {
        Storage::File => "on disk",
        Storage::Memory => "in memory",
    };
    let groups = problem.scenario.config.consumers.iter();
    let consumers = match groups
        .map(|group| consumers::clients(problem, group, problem.streams.unwrap_or(1)))
        .sum()
    {
        0 => "no consumers".to_owned(),
        clients => counted(clients, "consumer"),
    };
    format!("Assumed load: {rates}, kept {place} {retention}, with {consumers}.")
}
