//! Bounds the load of a run, whose every message is kept in memory and written to real files.

use tidegate_scenario::Config;

const MAX_MESSAGES: u64 = 1_000_000;
const MAX_BYTES: u64 = 1 << 30;

/// Fails if a run has sent too much.
pub(super) fn check_load(messages: u64, bytes: u64) -> Result<(), String> {
    if messages <= MAX_MESSAGES && bytes <= MAX_BYTES {
        return Ok(());
    }
    Err("the load exceeds the limit of one million messages or 1 GiB per run; lower it with --messages, or with --rate \
         and --duration"
        .to_owned())
}

/// Fails if a scenario plans to send too much. What a closed loop sends in a given time shows only during the run.
pub(crate) fn check_planned_load(config: &Config) -> Result<(), String> {
    let (mut messages, mut bytes) = (0.0, 0.0);
    for group in &config.publishers {
        let counted =
            (group.batches > 0).then(|| f64::from(group.batches) * f64::from(group.messages));
        let duration = group
            .stop
            .map_or(config.time_limit.0, |stop| stop.0)
            .since(group.start.0);
        let paced = group
            .rate_per_second
            .map(|rate| rate * duration.as_secs_f64());
        let each = match (counted, paced) {
            (Some(counted), Some(paced)) => counted.min(paced),
            (None, Some(paced)) => paced,
            (Some(counted), None) if group.stop.is_none() => counted,
            (_, None) => 0.0,
        };
        messages += each * f64::from(group.count);
        bytes += each * f64::from(group.count) * group.payload.smallest().0 as f64;
    }
    check_load(messages as u64, bytes as u64)
}
