//! The settings that publishers and servers need, beyond the window, to lose nothing and to outlast an election.
//!
//! A key that the user has set is never changed. If it makes the load unsafe, no plan holds.

use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_scenario::{ClientKind, Config, ProfileName, Publishers, ServerSettings, Spec};

use super::checks::UnmetLimit;
use super::problem::Problem;
use super::schedule::{self, Variation};
use crate::document::nanoseconds;
use crate::outage::MIN_REPLICAS;
use crate::tune::setting::{ACK_TIMEOUTS, PING_INTERVALS};
use crate::workload::{ends_with_burst, longest_gap};
use crate::{StudyError, workload};

/// An idle publisher pings after this share of the server's timeout, so that two pings may be late.
const IDLE_PING_SHARE: f64 = 0.3;
/// The upper bound of `server.batch_idle_timeout`.
const MAX_IDLE_TIMEOUT: Time = Time::from_secs(24 * 3_600);
/// nats-server's limits on open atomic batches, unless the limits for all batches are configured.
const ATOMIC_BATCHES_PER_STREAM: u32 = 50;
const ATOMIC_BATCHES_PER_SERVER: u32 = 1_000;

/// How many batches of one kind may be open at once.
#[derive(Clone, Copy)]
struct BatchLimit {
    is_atomic: bool,
    per_stream: u32,
    per_server: u32,
}

/// Adds the settings to the problem's scenario.
pub(super) fn apply(problem: &mut Problem) -> Result<(), StudyError> {
    let changes = of_publishers(&problem.scenario);
    problem.scenario.apply_set(&changes)?;
    let mut changes = batch_limits(problem);
    changes.extend(idle_timeout(problem));
    changes.extend(super::limits::lowered_batches(problem));
    Ok(problem.scenario.apply_set(&changes)?)
}

/// Whether the group's batches can reach the server's default idle timeout between two messages, at the lowest rate.
pub(super) fn may_idle(problem: &Problem, group: &Publishers, variation: &Variation) -> bool {
    let default = ServerSettings::default().batch_idle_timeout;
    let timeout = default.min(server(&problem.scenario.config).batch_idle_timeout);
    longest_gap(group, variation.quiet) > problem.target * timeout.0.as_secs_f64()
}

/// Whether some batches stay open only because their messages arrive often enough.
pub(super) fn has_unpinged_batches(problem: &Problem) -> bool {
    let mut groups = problem.scenario.config.publishers.iter();
    groups
        .any(|group| group.client.commits() && !ends_with_burst(group) && group.idle_ping.is_none())
}

/// Fails if an open batch can reach the server's idle timeout.
pub(super) fn check_idle_timeout(problem: &Problem) -> Option<UnmetLimit> {
    let timeout = server(&problem.scenario.config).batch_idle_timeout;
    let silence = longest_silence(problem);
    UnmetLimit::exceeding(silence / timeout.0.as_secs_f64(), || {
        format!(
            "idle timeout: a publisher can be silent for {}, and the server ends its batch after {timeout}; \
             set a shorter idle_ping, or raise server.batch_idle_timeout",
            nanoseconds(1e9 * silence)
        )
    })
}

/// Fails if one of `streams` streams has more open batches than the target allows.
pub(super) fn check_stream_batches(problem: &Problem, streams: u32) -> Option<UnmetLimit> {
    let unmet = limits(problem).into_iter().filter_map(|limit| {
        let open = open_batches(problem, limit, streams);
        exceeding(problem, open, limit.per_stream, "stream")
    });
    unmet.max_by(UnmetLimit::cmp_excess)
}

/// The same for a server that holds `held` of the streams, all of which it may come to lead.
pub(super) fn check_server_batches(
    problem: &Problem,
    streams: u32,
    held: u32,
) -> Option<UnmetLimit> {
    let unmet = limits(problem).into_iter().filter_map(|limit| {
        let open = open_batches(problem, limit, streams).saturating_mul(held);
        let open = open.min(open_batches(problem, limit, 1));
        exceeding(problem, open, limit.per_server, "server")
    });
    unmet.max_by(UnmetLimit::cmp_excess)
}

fn exceeding(problem: &Problem, open: u32, allowed: u32, scope: &str) -> Option<UnmetLimit> {
    let excess = f64::from(open) / f64::from(allowed) / problem.target;
    UnmetLimit::exceeding(excess, || {
        format!(
            "open batches: a {scope} has {open}, above {} of server.batches_per_{scope}, which is {allowed}",
            super::format::share(problem.target)
        )
    })
}

fn server(config: &Config) -> ServerSettings {
    config.server.clone().unwrap_or_default()
}

fn of_publishers(scenario: &Spec) -> Vec<String> {
    let config = &scenario.config;
    let is_replicated = config.stream.replicas >= MIN_REPLICAS;
    let idle_timeout = server(config).batch_idle_timeout.0.as_secs_f64();
    let idle_ping = workload::seconds(IDLE_PING_SHARE * idle_timeout).max(Time::from_millis(1));
    let mut changes = Vec::new();
    for (index, group) in config.publishers.iter().enumerate() {
        let is_open = |key: &str| !scenario.is_explicit(&format!("publishers.{index}.{key}"));
        let mut set = |key: &str, value: String| {
            if is_open(key) {
                changes.push(format!("publishers.{index}.{key}={value}"));
            }
        };
        let is_core = group.client == ClientKind::Core;
        // The clients that the other profiles emulate do not ping on their own.
        if is_core && group.profile == ProfileName::Adr {
            set("idle_ping", Span(idle_ping).to_string());
        }
        if !is_replicated {
            continue;
        }
        if group.client.commits() {
            set("retry_no_responders", true.to_string());
        }
        // Without pings, only the timeout shows that a message was lost, so a long one would prolong the pause.
        if group.client.is_fast_ingest() {
            set("ack_timeout", Span(ACK_TIMEOUTS[2]).to_string());
        }
        if is_core && (is_open("ack_timeout") || group.ack_timeout.0 > PING_INTERVALS[1]) {
            set("ping_interval", Span(PING_INTERVALS[1]).to_string());
        }
    }
    changes
}

/// The longest time for which any open batch gets neither a message nor a ping, in seconds.
fn longest_silence(problem: &Problem) -> f64 {
    let silences = problem
        .groups()
        .zip(&problem.original.config.publishers)
        .filter(|((group, _), _)| group.client.commits())
        .map(|((group, variation), written)| {
            let pauses = written.pauses.iter().map(|it| it.span.0.as_secs_f64());
            let mut gap = pauses.fold(longest_gap(group, variation.quiet), f64::max);
            if !ends_with_burst(group) {
                gap = gap.max(schedule::longest_lull(written));
            }
            let ping = group.idle_ping.map(|ping| ping.0.as_secs_f64());
            ping.map_or(gap, |ping| ping.min(gap))
        });
    silences.fold(0.0, f64::max)
}

/// Raises the server's timeout for the publishers that cannot ping.
fn idle_timeout(problem: &Problem) -> Option<String> {
    const KEY: &str = "server.batch_idle_timeout";
    let silence = longest_silence(problem);
    let timeout = server(&problem.scenario.config).batch_idle_timeout.0;
    // Pings do not depend on the load, so they need no more reserve under a low target.
    let allowed = problem.target.max(2.0 * IDLE_PING_SHARE) * timeout.as_secs_f64();
    if silence <= allowed || problem.original.is_explicit(KEY) {
        return None;
    }
    let needed = workload::seconds((silence / problem.target).ceil());
    Some(format!("{KEY}={}", Span(needed.min(MAX_IDLE_TIMEOUT))))
}

fn limits(problem: &Problem) -> [BatchLimit; 2] {
    let (own, default) = (server(&problem.scenario.config), ServerSettings::default());
    let unless_configured = |own: u32, default: u32, atomic: u32| {
        if own == default { atomic } else { own }
    };
    [
        BatchLimit {
            is_atomic: false,
            per_stream: own.batches_per_stream,
            per_server: own.batches_per_server,
        },
        BatchLimit {
            is_atomic: true,
            per_stream: unless_configured(
                own.batches_per_stream,
                default.batches_per_stream,
                ATOMIC_BATCHES_PER_STREAM,
            ),
            per_server: unless_configured(
                own.batches_per_server,
                default.batches_per_server,
                ATOMIC_BATCHES_PER_SERVER,
            ),
        },
    ]
}

/// The most batches that count against `limit` on one of `streams` streams. Each publisher can have one open.
fn open_batches(problem: &Problem, limit: BatchLimit, streams: u32) -> u32 {
    let groups = problem.scenario.config.publishers.iter();
    groups
        .filter(|group| group.client.commits() && group.client.is_atomic() == limit.is_atomic)
        .map(|group| group.count.div_ceil(streams))
        .sum()
}

/// Raises the limits on open batches that more streams cannot satisfy.
fn batch_limits(problem: &Problem) -> Vec<String> {
    let default = ServerSettings::default();
    let mut changes = Vec::new();
    let mut raise = |key: &str, default: u32, streams: u32, allowed: fn(BatchLimit) -> u32| {
        let needed = |limit| f64::from(open_batches(problem, limit, streams)) / problem.target;
        let limits = limits(problem);
        let is_short = limits
            .iter()
            .any(|it| needed(*it) > f64::from(allowed(*it)));
        if is_short && !problem.original.is_explicit(key) {
            // One value serves both kinds of batch, and the default would leave the atomic limit in force.
            let most = limits.map(needed).into_iter().fold(0.0, f64::max);
            let raised = (most.ceil() as u32).max(default + 1).next_multiple_of(100);
            changes.push(format!("{key}={raised}"));
        }
    };
    raise(
        "server.batches_per_stream",
        default.batches_per_stream,
        problem.most_streams(),
        |limit| limit.per_stream,
    );
    raise(
        "server.batches_per_server",
        default.batches_per_server,
        1,
        |limit| limit.per_server,
    );
    changes
}
