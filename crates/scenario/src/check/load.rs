//! Validates a group's arrivals, payload sizes and schedule.
//!
//! `shape` has already checked individual ranges.

use super::{Checked, refuse};
use crate::path::KeyPath;
use crate::read::format::scheduled_end;
use crate::{Arrival, Config, IDENTIFIED, PayloadSize, Publishers, SizeSpread, Timestamps};
use tidegate_core::machine::Time;
use tidegate_core::units::{Bytes, Span};

/// The resolution of scheduled rates, in messages per second.
const FINEST_RATE: f64 = 0.001;

/// Validates the arrival process.
pub(crate) fn check_arrivals(group: &Publishers, path: &KeyPath) -> Checked {
    check_rate(group, path)?;
    check_rates(group, path)?;
    check_bursts(group, path)?;
    check_timestamps(group, path)
}

/// Rate-driven arrivals need exactly one source for their rate; the others must have none.
fn check_rate(group: &Publishers, path: &KeyPath) -> Checked {
    let by_rate = matches!(group.arrival, Arrival::Constant | Arrival::Poisson);
    let written = [
        ("rate_per_second", group.rate_per_second.is_some()),
        ("rates", !group.rates.is_empty()),
        ("burst", group.burst != 1),
        (
            "burst_rate_per_second",
            group.burst_rate_per_second.is_some(),
        ),
    ];
    if !by_rate && let Some((key, _)) = written.iter().find(|(_, written)| *written) {
        let why = match group.arrival {
            Arrival::Replay => "\"replay\" takes its timing from timestamps",
            Arrival::Closed | Arrival::Constant | Arrival::Poisson => {
                "\"closed\" publishes as fast as acks allow"
            }
        };
        let message =
            format!("needs an open loop with a rate: arrival = \"constant\" or \"poisson\"; {why}");
        return refuse(path.key(key), message);
    }
    match (by_rate, group.rate_per_second, group.rates.is_empty()) {
        (true, None, true) => {
            let message = "an open loop needs rate_per_second, or rates with at least one entry";
            refuse(path.key("arrival"), message)
        }
        (_, Some(_), false) => {
            let message = "conflicts with rate_per_second; keep one of them";
            refuse(path.key("rates"), message)
        }
        _ => Ok(()),
    }
}

fn check_rates(group: &Publishers, path: &KeyPath) -> Checked {
    let mut before = None;
    for (index, change) in group.rates.iter().enumerate() {
        let path = path.key("rates").index(index);
        if let Some(before) = before.replace(change.at)
            && change.at <= before
        {
            let message = format!(
                "{} is not after {before}; list rate changes in time order, up to 720h",
                change.at
            );
            return refuse(path.key("at"), message);
        }
        if change.ramp && change.at.0 == Time::ZERO {
            let message = "a ramp cannot end at 0s; set a later `at`";
            return refuse(path.key("ramp"), message);
        }
        if change.per_second > 0.0 && change.per_second < FINEST_RATE {
            let message = format!(
                "{} is out of range; expected 0, or {FINEST_RATE} to 10000000",
                change.per_second
            );
            return refuse(path.key("per_second"), message);
        }
    }
    if !group.rates.is_empty() && highest_rate(group) <= 0.0 {
        let message = "are all 0; at least one rate must be positive";
        return refuse(path.key("rates"), message);
    }
    Ok(())
}

fn highest_rate(group: &Publishers) -> f64 {
    let rates = group.rates.iter().map(|change| change.per_second);
    rates.chain(group.rate_per_second).fold(0.0, f64::max)
}

fn check_bursts(group: &Publishers, path: &KeyPath) -> Checked {
    if let Some(within) = group.burst_rate_per_second {
        let path = path.key("burst_rate_per_second");
        if group.burst == 1 {
            return refuse(path, "needs burst, the number of messages per burst");
        }
        let highest = highest_rate(group);
        if within <= highest {
            let message =
                format!("{within} is not above the rate, {highest}, so bursts would overlap");
            return refuse(path, message);
        }
    }
    match group.rate_per_second {
        Some(rate) if group.burst > 1 && rate < FINEST_RATE => {
            let message = format!("needs rate_per_second to be {FINEST_RATE} or more");
            refuse(path.key("burst"), message)
        }
        Some(_) | None => Ok(()),
    }
}

fn check_timestamps(group: &Publishers, path: &KeyPath) -> Checked {
    match (group.arrival, &group.timestamps) {
        (Arrival::Replay, None) => {
            let message = "\"replay\" needs timestamps, the path of a replay file";
            refuse(path.key("arrival"), message)
        }
        (Arrival::Closed | Arrival::Constant | Arrival::Poisson, Some(_)) => {
            let message = "requires arrival = \"replay\"";
            refuse(path.key("timestamps"), message)
        }
        (Arrival::Replay, Some(timestamps)) => check_names(timestamps, &path.key("timestamps")),
        (_, None) => Ok(()),
    }
}

fn check_names(timestamps: &Timestamps, path: &KeyPath) -> Checked {
    let read = timestamps.read();
    let file = match timestamps {
        Timestamps::File(_) => path.clone(),
        Timestamps::Read(_) => path.key("file"),
    };
    if read.file.contains(char::is_control) {
        return refuse(file, "must not contain control characters");
    }
    let is_digit = |c: char| matches!(c, '0'..='9' | 'a'..='f');
    match read.digest {
        Some(digest) if !digest.chars().all(is_digit) => {
            let message =
                "is not a digest; expected 16 lowercase hexadecimal digits, as shown in results";
            refuse(path.key("digest"), message)
        }
        Some(_) | None => Ok(()),
    }
}

/// Validates the size distribution. Headers must already be valid.
pub(crate) fn check_payload(group: &Publishers, path: &KeyPath) -> Checked {
    let path = &path.key("payload");
    match &group.payload {
        PayloadSize::Range(range) if range.min > range.max => {
            let message = format!("{} is above max, {}", range.min, range.max);
            refuse(path.key("min"), message)
        }
        PayloadSize::Spread(spread) => check_spread(spread, group.largest_payload(), path),
        PayloadSize::Fixed(_) | PayloadSize::Range(_) | PayloadSize::Weighted(_) => Ok(()),
    }
}

/// The bounds must not clip the median or p99.
fn check_spread(spread: &SizeSpread, largest: Bytes, path: &KeyPath) -> Checked {
    let SizeSpread {
        median, p99, min, ..
    } = *spread;
    if min > median && min == IDENTIFIED {
        // Report `median`, because `min` may not be in the file.
        let message = format!("{median} is below the default min of {min}; set a smaller min");
        return refuse(path.key("median"), message);
    }
    if min > median {
        let message = format!("{min} is above median, {median}");
        return refuse(path.key("min"), message);
    }
    if p99 < median {
        let message = format!("{p99} is below median, {median}");
        return refuse(path.key("p99"), message);
    }
    if p99 > largest {
        let message = format!("{p99} is above max, {largest}");
        return refuse(path.key("p99"), message);
    }
    Ok(())
}

pub(crate) fn check_times(group: &Publishers, config: &Config, path: &KeyPath) -> Checked {
    if group.batches == 0 && scheduled_end(group).is_none() {
        let message = "0 means \"until stop\"; set stop, or a batch count from 1 to 1000000";
        return refuse(path.key("batches"), message);
    }
    let last_start = {
        let others = u64::from(group.count.saturating_sub(1));
        let span = group.stagger.0.as_nanos().saturating_mul(others);
        group.start.0 + Time::from_nanos(span)
    };
    if last_start >= config.time_limit.0 {
        let path = path.key(if group.start >= config.time_limit {
            "start"
        } else {
            "stagger"
        });
        let message = format!(
            "the last publisher would start at {}; time_limit is {}",
            Span(last_start),
            config.time_limit
        );
        return refuse(path, message);
    }
    check_stop(group, last_start, path)?;
    match (group.on_for, group.off_for) {
        (Some(_), None) => refuse(
            path.key("on_for"),
            "needs off_for, the length of the inactive period",
        ),
        (None, Some(_)) => refuse(
            path.key("off_for"),
            "needs on_for, the length of the active period",
        ),
        (Some(_), Some(_)) if group.batches == 1 => {
            // Report `on_for`, because `batches` may not be in the file.
            let message = "ends the batch, so with batches = 1 the publisher never resumes; raise \
                           batches, or set batches = 0 and stop";
            refuse(path.key("on_for"), message)
        }
        (Some(_), Some(_)) | (None, None) => Ok(()),
    }
}

/// Every publisher must stop after it starts. Staggering is linear, so the first and last suffice.
fn check_stop(group: &Publishers, last_start: Time, path: &KeyPath) -> Checked {
    let Some(stop) = group.stop else {
        if group.stop_stagger.0 > Time::ZERO {
            let message = "needs stop, the stop time of the first publisher";
            return refuse(path.key("stop_stagger"), message);
        }
        return Ok(());
    };
    let others = u64::from(group.count.saturating_sub(1));
    let later = group.stop_stagger.0.as_nanos().saturating_mul(others);
    let last_stop = stop.0 + Time::from_nanos(later);
    if stop <= group.start {
        let message = format!(
            "{stop} is not after the start of the first publisher, {}; use a later time, up to 720h",
            group.start
        );
        return refuse(path.key("stop"), message);
    }
    if last_stop <= last_start {
        let message = format!(
            "the last publisher would stop at {}, which is not after its start, {}; increase stop or stop_stagger",
            Span(last_stop),
            Span(last_start)
        );
        return refuse(path.key("stop"), message);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::Spec;

    #[test]
    fn median_below_default_min_names_median() {
        let refused = |more: &str| {
            let head = "format = 1\nabout = \"x\"\n[[publishers]]\n";
            let payload = format!("payload = {{ median = \"8B\", p99 = \"15B\"{more} }}");
            let parsed = Spec::parse("f.toml", &format!("{head}{payload}"));
            parsed.err().map(|error| error.to_string())
        };
        assert_eq!(
            refused("").unwrap(),
            "f.toml:4: publishers[0].payload.median: 8B is below the default min of 16B; set a smaller min"
        );
        assert_eq!(
            refused(", min = \"9B\"").unwrap(),
            "f.toml:4: publishers[0].payload.min: 9B is above median, 8B"
        );
        assert_eq!(refused(", min = \"8B\""), None);
    }
}
