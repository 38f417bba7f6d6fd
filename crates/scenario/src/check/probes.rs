//! Validates probes against the schedule, the stream and `[expect]`.

use super::{Checked, refuse};
use crate::path::KeyPath;
use crate::shown::shown;
use crate::{Config, Probe};
use tidegate_model::nats::subject::overlap;

/// Maximum in-flight requests per probe, which bounds memory for untrusted files.
const MAX_IN_FLIGHT: u64 = 100_000;

/// Checks `[[probes]]` and `expect.api_latency`.
pub(crate) fn check_probes(config: &Config) -> Checked {
    let root = KeyPath::root();
    for (index, probe) in config.probes.iter().enumerate() {
        let path = root.key("probes").index(index);
        check_times(probe, config, &path)?;
        if probe.operation.publishes() {
            check_stream(config, &path)?;
        }
    }
    if config.expect.api_latency.is_some() && config.probes.is_empty() {
        let path = root.key("expect").key("api_latency");
        return refuse(path, "requires at least one [[probes]] section");
    }
    Ok(())
}

fn check_times(probe: &Probe, config: &Config, path: &KeyPath) -> Checked {
    if probe.start >= config.time_limit {
        let message = format!(
            "{} is not before time_limit, {}",
            probe.start, config.time_limit
        );
        return refuse(path.key("start"), message);
    }
    if let Some(stop) = probe.stop.filter(|stop| *stop <= probe.start) {
        let message = format!(
            "{stop} is not after start, {}; use a later time, up to 720h",
            probe.start
        );
        return refuse(path.key("stop"), message);
    }
    let in_flight = probe.timeout.0.as_nanos() / probe.every.0.as_nanos().max(1);
    if in_flight > MAX_IN_FLIGHT {
        let message = format!(
            "{} allows {in_flight} requests in flight; timeout / every must not exceed {MAX_IN_FLIGHT}",
            probe.every
        );
        return refuse(path.key("every"), message);
    }
    Ok(())
}

/// Checks that the stream can store and acknowledge a probe's messages.
fn check_stream(config: &Config, path: &KeyPath) -> Checked {
    let stream = &config.stream;
    if stream.no_ack {
        let message = "waits for PubAcks, which stream.no_ack = true disables";
        return refuse(path.key("operation"), message);
    }
    let own = config.probe_filter();
    let mut filters = stream.subjects.iter();
    match filters.find(|filter| overlap(filter, &own)) {
        None => Ok(()),
        Some(filter) => {
            let message = format!(
                "publishes under {own}, which must not overlap the publishers' subjects; \
                 stream.subjects has \"{}\"",
                shown(filter)
            );
            refuse(path.key("operation"), message)
        }
    }
}
