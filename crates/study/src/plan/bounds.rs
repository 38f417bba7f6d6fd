//! Rules candidates out by arithmetic. The figures for throughput are lower bounds, so passing proves nothing.

use tidegate_core::units::Span;
use tidegate_report::text::{byte_rate, byte_size, three_digits};
use tidegate_scenario::{Storage, SyncPolicy};

use super::checks::UnmetLimit;
use super::demand::{Load, Streams};
use super::format::share;
use super::problem::Problem;
use super::space::Candidate;
use super::window::Window;
use super::{limits, settings, storage, subjects};
use crate::document::{nanoseconds, rate};

const KIB: f64 = 1_024.0;

type Unit = fn(f64) -> String;

/// The limit that the candidate exceeds most, if it exceeds any.
pub(super) fn check(problem: &Problem, candidate: &Candidate) -> Option<UnmetLimit> {
    let (node, demand) = (candidate.hardware(problem), &candidate.demand);
    let (total, held, nodes) = (
        demand.total,
        demand.fullest_node,
        f64::from(candidate.nodes),
    );
    let followers = f64::from(problem.replicas() - 1);
    // Unless it is synced, a busy Raft log is deleted before it reaches the disk.
    let disk = problem.scenario.config.disk.as_ref();
    let syncs_log = followers > 0.0 && disk.is_some_and(|disk| disk.sync == SyncPolicy::Always);
    let written = match problem.stream.storage {
        Storage::File if syncs_log => held.record_rate + held.transit_rate(),
        Storage::File => held.record_rate,
        Storage::Memory => 0.0,
    };
    let sent = followers * (total.body_rate / nodes).max(demand.busiest_stream.body_rate);
    let network = sent.max(held.body_rate);
    let cores =
        (cpu_seconds(problem, total) / nodes + subjects::replacement_cores(&held)) / node.cpu_speed;

    let memory_size = |bytes: f64| byte_size(bytes as u64);
    let resources: [(_, _, _, Unit); 4] = [
        (
            "memory",
            demand.memory_bytes,
            node.memory.0 as f64,
            memory_size,
        ),
        (
            "disk throughput",
            written,
            node.disk.bytes_per_second as f64,
            byte_rate,
        ),
        (
            "network interface",
            network,
            node.nic.0 as f64 / 8.0,
            byte_rate,
        ),
        ("cores", cores, node.cores.into(), three_digits),
    ];
    let fullest = resources.into_iter();
    let (name, needed, limit, unit) = fullest.max_by(|a, b| (a.1 / a.2).total_cmp(&(b.1 / b.2)))?;
    let of_node = UnmetLimit::exceeding(needed / limit / problem.target, || {
        let (needed, limit, target) = (unit(needed), unit(limit), share(problem.target));
        format!("{name}: a node needs at least {needed}, above {target} of {limit}")
    });
    let unmet = [
        of_node,
        beyond_evidence(problem, demand.most_rate),
        of_stream(problem, &candidate.loads, node.cpu_speed),
        storage::check(problem, candidate),
        settings::check_idle_timeout(problem),
        limits::check(problem, candidate),
        settings::check_server_batches(problem, candidate.streams, demand.most_streams),
    ];
    unmet.into_iter().flatten().max_by(UnmetLimit::cmp_excess)
}

/// The limits that only more streams can lift.
pub(super) fn of_stream(
    problem: &Problem,
    streams: &Streams,
    cpu_speed: f64,
) -> Option<UnmetLimit> {
    let server = problem.scenario.config.server.clone().unwrap_or_default();
    let stream = streams.busiest();
    let ingest = stream.rate * server.message_cost.0.as_secs_f64() / cpu_speed;
    let replacing = subjects::replacement_cores(&stream) / cpu_speed;
    let window = Window::widest(problem, stream.publishers).tightest(problem, stream.publishers);
    let (needed, size) = window.unwrap_or((0.0, 1.0));
    let unmet = [
        beyond_evidence(problem, stream.rate),
        settings::check_stream_batches(problem, streams.each().len() as u32),
        UnmetLimit::exceeding(ingest / problem.target, || {
            let cores = three_digits(ingest);
            format!(
                "serial loop: a stream's ingest needs at least {cores} cores and can use only one"
            )
        }),
        UnmetLimit::exceeding(replacing / problem.target, || {
            let cores = three_digits(replacing);
            format!(
                "serial loop: replacing a stream's messages for max_messages_per_subject may take {cores} cores, \
                 and it can use only one"
            )
        }),
        UnmetLimit::exceeding(needed / size, || {
            format!(
                "window: a publisher needs {:.0} messages in flight for a round trip of {}, and may have {size}",
                needed.ceil(),
                nanoseconds(1e9 * problem.round_trip())
            )
        }),
    ];
    unmet.into_iter().flatten().max_by(UnmetLimit::cmp_excess)
}

/// Fails if the headroom would need a server to store more than any has been shown to. More cores do not change that.
fn beyond_evidence(problem: &Problem, server_rate: f64) -> Option<UnmetLimit> {
    let limit = problem.scenario.evidence_limit();
    UnmetLimit::exceeding(server_rate / limit / problem.target, || {
        format!(
            "evidence: a server stores {}, above {} of the {} that measurements support on any number of cores",
            rate(server_rate),
            share(problem.target),
            rate(limit)
        )
    })
}

/// The CPU time per second, on all nodes, that no batching can save: reading, checking, copying and storing.
fn cpu_seconds(problem: &Problem, load: Load) -> f64 {
    let config = &problem.scenario.config;
    let cpu = config.cpu.clone().unwrap_or_default();
    let server = config.server.clone().unwrap_or_default();
    let raft = config.raft.clone().unwrap_or_default();
    let cost = |message: Span, kibibyte: Span| {
        load.rate * message.0.as_secs_f64() + load.body_rate / KIB * kibibyte.0.as_secs_f64()
    };
    let (replicas, free) = (f64::from(problem.replicas()), Span::default());
    let files = match problem.stream.storage {
        Storage::File => replicas * cost(free, cpu.write_kibibyte_cost),
        Storage::Memory => 0.0,
    };
    cost(cpu.frame_cost, cpu.frame_kibibyte_cost)
        + cost(server.message_cost, free)
        + 2.0 * (replicas - 1.0) * cost(free, cpu.frame_kibibyte_cost)
        + replicas * cost(raft.apply_cost, server.kibibyte_cost)
        + files
}
