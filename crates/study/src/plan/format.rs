//! How a plan prints its figures.

use tidegate_report::text::{byte_rate, count, three_digits};

use crate::document::nanoseconds;

const HOUR: f64 = 3_600.0;
const DAY: f64 = 24.0 * HOUR;

pub(super) fn between([low, high]: [f64; 2], unit: impl Fn(f64) -> String) -> String {
    match (unit(low), unit(high)) {
        (low, high) if low == high => low,
        (low, high) => format!("{low} to {high}"),
    }
}

pub(super) fn share(fraction: f64) -> String {
    format!("{:.0} %", 100.0 * fraction)
}

pub(super) fn price(cost: f64) -> String {
    if cost >= 1_000.0 {
        count(cost.round() as u64)
    } else {
        three_digits(cost)
    }
}

/// Disks are sold in decimal units.
pub(super) fn decimal_size(bytes: f64) -> String {
    if bytes >= 999.5e12 {
        format!("{} PB", three_digits(bytes / 1e15))
    } else {
        byte_rate(bytes).replace("/s", "")
    }
}

/// A time of seconds to years.
pub(super) fn period(seconds: f64) -> String {
    if seconds >= 2.0 * DAY {
        format!("{} days", three_digits(seconds / DAY))
    } else if seconds >= HOUR {
        format!("{} h", three_digits(seconds / HOUR))
    } else if seconds >= 60.0 {
        format!("{} min", three_digits(seconds / 60.0))
    } else {
        nanoseconds(1e9 * seconds)
    }
}
