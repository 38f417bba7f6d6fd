//! How long an open batch can go without a message. The runs of a study are mostly too short to see it expire.

use tidegate_scenario::{Arrival, Config, Publishers};

use crate::header::Header;
use crate::warning::BATCH_MAY_EXPIRE;

/// One gap between Poisson arrivals in 500 million is longer than this many mean intervals.
const LONGEST_POISSON_GAP: f64 = 20.0;

/// Whether every batch ends with the burst that opened it, so that it neither idles nor waits for its flow to fill.
pub(crate) const fn ends_with_burst(group: &Publishers) -> bool {
    // The `messages` of a single fast batch are only the length of the run.
    let has_batch_size = group.batches != 1 || group.client.is_atomic();
    has_batch_size && group.burst.is_multiple_of(group.messages)
}

/// The longest time between two messages of an open batch, in seconds, at `share` of the group's rate.
pub(crate) fn longest_gap(group: &Publishers, share: f64) -> f64 {
    if !group.client.commits() || ends_with_burst(group) {
        return 0.0;
    }
    let rate = share * group.rate_per_second.unwrap_or(1.0);
    let interval = f64::from(group.burst) / rate;
    if group.arrival == Arrival::Poisson {
        LONGEST_POISSON_GAP * interval
    } else {
        interval
    }
}

/// Warns if a group with a steady rate can be silent for the server's idle timeout.
pub(crate) fn warn_if_batches_may_expire(header: &mut Header, config: &Config) {
    let timeout = config.server.clone().unwrap_or_default().batch_idle_timeout;
    let silent = config.publishers.iter().find(|group| {
        group.rate_per_second.is_some()
            && group.messages > group.burst
            && group.idle_ping.is_none_or(|ping| ping.0 >= timeout.0)
            && longest_gap(group, 1.0) > timeout.0.as_secs_f64()
    });
    let Some(group) = silent else {
        return;
    };
    let remedy = if group.client.is_fast_ingest() {
        "ping within that time (idle_ping)"
    } else {
        "collect a whole batch before sending it"
    };
    let clause = format!(
        "a publisher of the group \"{}\" can be silent for {timeout}, after which the server ends its batch and rejects \
         further messages; {remedy}, or raise server.batch_idle_timeout",
        group.name
    );
    header.warn(BATCH_MAY_EXPIRE, &clause);
}
