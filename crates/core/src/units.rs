//! Quantities with units: durations, sizes, bit rates and counts.
//!
//! Each parses from text with a unit and prints back to text that parses to the same value.

use std::fmt;
use std::str::FromStr;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::machine::Time;

/// A duration, written as `250us`, `1.5ms`, `10s`, `1m30s` or `1h`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Span(pub Time);

/// A number of bytes, written as `128`, `1KiB`, `64MiB`, `10kB` or `2GB`.
///
/// Case is ignored. `KB`, `MB` and `GB` are decimal; `KiB`, `MiB` and `GiB` are binary.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Bytes(pub u64);

/// A bit rate, written as `10Gbit/s`, `100Mbps` or `56kbit/s`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct BitRate(pub u64);

/// A non-negative count or rate, written as `1500`, `1.5k`, `2M`, `1e6` or `10k/s`.
#[derive(Clone, Copy, PartialEq, PartialOrd, Debug)]
#[non_exhaustive]
pub struct Count(f64);

impl Count {
    /// The value, which is finite.
    pub const fn get(self) -> f64 {
        self.0
    }
}

impl FromStr for Count {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = text.replace('_', "");
        let mut units = ["msgs/s", "msg/s", "/s"].iter();
        let number = units
            .find_map(|unit| number.trim().strip_suffix(unit))
            .unwrap_or(&number)
            .trim();
        let mut suffixes = [('k', 3), ('K', 3), ('M', 6), ('G', 9)].iter();
        let scaled = suffixes.find_map(|(suffix, exponent)| {
            Some(format!(
                "{}e{exponent}",
                number.strip_suffix(*suffix)?.trim()
            ))
        });
        let value = scaled.as_deref().unwrap_or(number).parse::<f64>().ok();
        value
            .filter(|value| value.is_finite() && value.is_sign_positive())
            .map(Self)
            .ok_or_else(|| format!("`{text}` is not a number such as 500, 10k or 1e6"))
    }
}

/// Largest first, so that printing finds the largest unit that divides the value.
const SPAN_UNITS: &[(&str, u64)] = &[
    ("h", 3_600_000_000_000),
    ("m", 60_000_000_000),
    ("s", 1_000_000_000),
    ("ms", 1_000_000),
    ("us", 1_000),
    ("ns", 1),
];
const BYTE_UNITS: &[(&str, u64)] = &[
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1_000),
    ("B", 1),
];
const RATE_UNITS: &[(&str, u64)] = &[
    ("Gbit/s", 1_000_000_000),
    ("Mbit/s", 1_000_000),
    ("kbit/s", 1_000),
    ("bit/s", 1),
];

/// Other spellings of units. Case is ignored, so `KB` is `kB`: 1,000 bytes.
const ALIASES: &[(&str, &[&str])] = &[
    ("h", &["hr", "hrs", "hour", "hours"]),
    ("m", &["min", "mins", "minute", "minutes"]),
    ("s", &["sec", "secs", "second", "seconds"]),
    ("ms", &["msec", "millisecond", "milliseconds"]),
    // The micro sign and the Greek letter mu.
    (
        "us",
        &["\u{b5}s", "\u{3bc}s", "usec", "microsecond", "microseconds"],
    ),
    ("ns", &["nsec", "nanosecond", "nanoseconds"]),
    ("TiB", &["Ti"]),
    ("TB", &["T"]),
    ("GiB", &["Gi"]),
    ("GB", &["G"]),
    ("MiB", &["Mi"]),
    ("MB", &["M"]),
    ("KiB", &["Ki"]),
    ("kB", &["k"]),
    ("B", &["byte", "bytes"]),
    ("Gbit/s", &["Gbps", "Gb/s", "Gbit", "Gbits/s", "Gb", "GbE"]),
    ("Mbit/s", &["Mbps", "Mb/s", "Mbit", "Mbits/s", "Mb"]),
    ("kbit/s", &["kbps", "kb/s", "kbit", "kbits/s"]),
    ("bit/s", &["bps", "b/s", "bit", "bits/s"]),
];

fn factor(unit: &str, units: &[(&str, u64)]) -> Option<u64> {
    // `MB`, `MB/s` and `MBps` mean bytes and must not be read as bits.
    if ["B/", "Bp", "BP"].iter().any(|bytes| unit.contains(bytes))
        || (units == RATE_UNITS && unit.ends_with('B'))
    {
        return None;
    }
    let is_unit = |name: &&str| name.eq_ignore_ascii_case(unit);
    let has_alias = |name: &str| {
        ALIASES
            .iter()
            .any(|(of, aliases)| *of == name && aliases.iter().any(is_unit))
    };
    let found = units
        .iter()
        .find(|(name, _)| is_unit(name) || has_alias(name));
    found.map(|(_, factor)| *factor)
}

/// Parses a number and a unit, or for durations a descending series of them such as `1m30s`.
/// `bare` is the factor of a number without a unit.
fn parse(text: &str, units: &[(&str, u64)], bare: Option<u64>) -> Option<u64> {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.' || c == '_';
    let mut rest = text.trim();
    if rest.chars().all(is_numeric) {
        return scale(rest, bare?);
    }
    let (mut total, mut previous) = (0_u64, u64::MAX);
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        if !tail.is_empty() && units != SPAN_UNITS {
            return None;
        }
        previous = factor(unit.trim(), units).filter(|factor| *factor < previous)?;
        total = total.checked_add(scale(number, previous)?)?;
        rest = tail;
    }
    Some(total)
}

/// Multiplies a decimal number by `factor`, provided that the product is an integer.
fn scale(number: &str, factor: u64) -> Option<u64> {
    let number = number.replace('_', "");
    let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
    if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') || fraction.len() > 18 {
        return None;
    }
    let whole: u64 = if whole.is_empty() {
        0
    } else {
        whole.parse().ok()?
    };
    let scale = 10_u128.pow(fraction.len() as u32);
    let fraction: u128 = if fraction.is_empty() {
        0
    } else {
        fraction.parse().ok()?
    };
    let scaled = fraction * u128::from(factor);
    if !scaled.is_multiple_of(scale) {
        return None;
    }
    whole
        .checked_mul(factor)?
        .checked_add(u64::try_from(scaled / scale).ok()?)
}

fn print(value: u64, units: &[(&str, u64)], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let fitting = units
        .iter()
        .find(|(_, factor)| value != 0 && value.is_multiple_of(*factor));
    let (name, factor) = fitting.unwrap_or(&units[units.len() - 1]);
    write!(f, "{}{name}", value / factor)
}

impl Span {
    /// Like [`Span::from_str`], but a number without a unit is multiplied by `nanoseconds`.
    pub fn with_bare(text: &str, nanoseconds: u64) -> Option<Self> {
        parse(text, SPAN_UNITS, Some(nanoseconds)).map(|ns| Self(Time::from_nanos(ns)))
    }
}

macro_rules! quantity {
    ($name:ident, $units:ident, $bare:expr, $make:expr, $value:expr, $expected:literal, $pattern:literal, $title:literal) => {
        impl FromStr for $name {
            type Err = String;
            fn from_str(text: &str) -> Result<Self, String> {
                parse(text, $units, $bare)
                    .map($make)
                    .ok_or_else(|| format!("`{text}` is not {}", $expected))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                print($value(self), $units, f)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                struct Text;
                impl Visitor<'_> for Text {
                    type Value = $name;
                    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                        f.write_str($expected)
                    }
                    fn visit_str<E: de::Error>(self, text: &str) -> Result<$name, E> {
                        text.parse().map_err(E::custom)
                    }
                }
                deserializer.deserialize_str(Text)
            }
        }

        impl JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }
            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({ "type": "string", "title": $title, "pattern": $pattern })
            }
        }
    };
}

quantity!(
    Span,
    SPAN_UNITS,
    None,
    |ns| Self(Time::from_nanos(ns)),
    |span: &Span| span.0.as_nanos(),
    "a duration such as \"250us\", \"1.5ms\", \"10s\", \"2m\" or \"1h\"",
    r"^([0-9_.]+ *[A-Za-zµμ]+ *)+$",
    "a duration: number and ns, us, ms, s, m or h"
);
quantity!(
    Bytes,
    BYTE_UNITS,
    Some(1),
    Self,
    |bytes: &Bytes| bytes.0,
    "a number of bytes such as \"128\", \"1KiB\", \"64MiB\" or \"10kB\"",
    r"^[0-9_.]+ *[A-Za-z]*$",
    "bytes: number and B, kB, KiB, MB, MiB, GB, GiB, TB or TiB"
);
quantity!(
    BitRate,
    RATE_UNITS,
    None,
    Self,
    |rate: &BitRate| rate.0,
    "a bit rate such as \"10Gbit/s\" or \"100Mbit/s\"",
    r"^[0-9_.]+ *[A-Za-z/]+$",
    "a bit rate: number and bit/s, kbit/s, Mbit/s or Gbit/s"
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_round_trips() {
        for ns in [
            0,
            1,
            999,
            1_000,
            250_000,
            1_500_000,
            10_000_000_000,
            3_600_000_000_000,
            u64::MAX,
        ] {
            let span = Span(Time::from_nanos(ns));
            assert_eq!(span.to_string().parse::<Span>().unwrap(), span);
        }
        for bytes in [0, 1, 1_000, 1_024, 64 << 20, 3_000_000_000, u64::MAX] {
            assert_eq!(
                Bytes(bytes).to_string().parse::<Bytes>().unwrap(),
                Bytes(bytes)
            );
        }
    }

    #[test]
    fn common_spellings_are_accepted() {
        for (text, canonical) in [
            ("1m30s", "90s"),
            ("1h 5 Min", "65m"),
            ("500µs", "500us"),
            ("2MS", "2ms"),
        ] {
            assert_eq!(text.parse::<Span>().unwrap().to_string(), canonical);
        }
        for (text, bytes) in [
            ("1KB", 1_000),
            ("1kib", 1_024),
            ("2Mi", 2 << 20),
            ("1mb", 1_000_000),
            ("5 bytes", 5),
        ] {
            assert_eq!(text.parse(), Ok(Bytes(bytes)));
        }
        for text in ["1Gbps", "1Gb", "1GbE", "1gbit", "1000 Mb/s", "1GBit/s"] {
            assert_eq!(text.parse(), Ok(BitRate(1_000_000_000)));
        }
        assert!("1GB".parse::<BitRate>().is_err());
    }

    #[test]
    fn ambiguous_spellings_are_rejected() {
        for text in [
            "1m30", "1s1m", "1s1s", "1,5s", "1 5s", "1MB/s", "1MBps", "1M5k",
        ] {
            assert!(text.parse::<Span>().is_err(), "{text}");
            assert!(text.parse::<Bytes>().is_err(), "{text}");
            assert!(text.parse::<BitRate>().is_err(), "{text}");
        }
    }

    #[test]
    fn rejects_inexact_decimals() {
        assert_eq!(
            "1.5ms".parse::<Span>().unwrap(),
            Span(Time::from_micros(1_500))
        );
        assert_eq!("0.5KiB".parse::<Bytes>().unwrap(), Bytes(512));
        for bad in [
            "",
            "ms",
            "1",
            "1.5ns",
            "1e3s",
            "-1s",
            "1 fortnight",
            "1.2.3s",
            "99999999999999h",
        ] {
            assert!(bad.parse::<Span>().is_err(), "{bad}");
        }
        assert!("10G".parse::<BitRate>().is_err());
    }
}
