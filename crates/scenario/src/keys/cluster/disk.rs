//! A disk as its data sheet describes it, and the presets.

use std::borrow::Cow;
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::read::spelling::keyword;
use crate::shown::shown;
use tidegate_core::machine::Time;
use tidegate_core::units::{Bytes, Count, Span};

/// The write limits of a disk, written as `gp3`, `125MB/s,3000iops,1ms` or `gp3,250MB/s`.
///
/// Figures that are not given come from the preset, or else from `nvme`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[non_exhaustive]
pub struct DiskSpec {
    /// Sustained write throughput.
    pub bytes_per_second: u64,
    /// Write operations per second.
    pub iops: u64,
    /// Time until one operation is durable on an idle disk.
    pub latency: Time,
}

/// `docs/reference/scenarios/cluster.md` gives the sources and the assumptions.
const PRESETS: [(&str, DiskSpec); 4] = [
    // Samsung PM9A3, 1.92 TB.
    ("nvme", DiskSpec::new(2_700_000_000, 130_000, 30)),
    // Samsung PM893, 1.92 TB.
    ("ssd", DiskSpec::new(520_000_000, 30_000, 100)),
    // The baseline of an Amazon EBS gp3 volume. One published server made a synced write every 2.9 ms on it.
    ("gp3", DiskSpec::new(125 << 20, 3_000, 3_000)),
    // Seagate Exos X18.
    ("hdd", DiskSpec::new(270_000_000, 550, 4_160)),
];

/// The presets whose latency is in no data sheet, and what it rests on.
const ASSUMED_LATENCIES: [(&str, &str); 2] = [
    ("ssd", "its data sheet gives none"),
    ("gp3", "it rests on one published run"),
];
/// The latency of `gp3` in scenario format 1.
const FORMAT_1_GP3_LATENCY: Time = Time::from_millis(1);

impl DiskSpec {
    const fn new(bytes_per_second: u64, iops: u64, latency_us: u64) -> Self {
        Self {
            bytes_per_second,
            iops,
            latency: Time::from_micros(latency_us),
        }
    }

    /// The name of the preset with these figures.
    pub fn preset(self) -> Option<&'static str> {
        let found = PRESETS.iter().find(|(_, disk)| *disk == self);
        found.map(|(name, _)| *name)
    }

    /// Restores the latency that `written` had in scenario format 1.
    pub(crate) fn keep_format_1(&mut self, written: &str) {
        if latency_preset(written) == Some("gp3") {
            self.latency = FORMAT_1_GP3_LATENCY;
        }
    }

    /// Says that the latency is assumed, if it is. `written` is the text that the figures come from.
    pub(crate) fn assumption(self, written: &str) -> Option<String> {
        let preset = self.preset().or_else(|| latency_preset(written))?;
        let known = ASSUMED_LATENCIES.iter().find(|(name, _)| *name == preset);
        let why = match known {
            Some((_, why)) => format!("{preset} is a preset, and {why}"),
            None if self.preset().is_none() && keyword(terms(written).first()?) != preset => {
                format!("it was not given, and is that of {preset}")
            }
            None => return None,
        };
        Some(format!(
            "the disk's latency of {} is assumed: {why}; measure a synced write with fio, and add its time to \
             cluster.disk",
            Span(self.latency)
        ))
    }
}

/// The preset that supplies the latency of a disk written as `text`. `None` if the text gives one.
fn latency_preset(text: &str) -> Option<&'static str> {
    let terms = terms(text);
    if terms.iter().any(|term| term.parse::<Span>().is_ok()) {
        return None;
    }
    let first = keyword(terms.first()?);
    let named = PRESETS.iter().find(|(name, _)| *name == first);
    Some(named.unwrap_or(&PRESETS[0]).0)
}

impl Default for DiskSpec {
    fn default() -> Self {
        PRESETS[0].1
    }
}

/// Splits at commas and plus signs, and at spaces that do not precede a unit. A comma between digits groups thousands.
fn terms(text: &str) -> Vec<String> {
    let mut terms: Vec<String> = Vec::new();
    for word in text
        .split([',', '+', ';', ' '])
        .filter(|word| !word.is_empty())
    {
        let is_number = |term: &str| term.parse::<Count>().is_ok() && !term.ends_with("/s");
        let starts_with_digit = word.starts_with(|c: char| c.is_ascii_digit());
        let is_thousands = word.chars().take_while(char::is_ascii_digit).count() == 3;
        match terms.last_mut() {
            Some(last) if is_number(last) && (!starts_with_digit || is_thousands) => {
                last.push_str(word);
            }
            _ => terms.push(word.to_owned()),
        }
    }
    terms
}

fn without_suffix<'a>(term: &'a str, suffix: &str) -> Option<&'a str> {
    let (rest, end) = term.split_at_checked(term.len().checked_sub(suffix.len())?)?;
    end.eq_ignore_ascii_case(suffix).then_some(rest)
}

fn throughput(term: &str) -> Option<u64> {
    let size = without_suffix(term, "/s").or_else(|| without_suffix(term, "ps"))?;
    // `Mb/s` means bits.
    let is_bytes = size.ends_with('B') || (size.ends_with('b') && size == size.to_lowercase());
    size.parse()
        .ok()
        .filter(|_| is_bytes)
        .map(|Bytes(bytes)| bytes)
}

fn iops(term: &str) -> Option<u64> {
    let count: Count = without_suffix(term, "iops")?.parse().ok()?;
    Some(count.get() as u64)
}

impl FromStr for DiskSpec {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let not_a_disk = |term: &str| {
            format!(
                "\"{}\" is not a disk; write a preset ({}), figures such as \"125MB/s,3000iops,1ms\", or both",
                shown(term),
                PRESETS.map(|(name, _)| name).join(", ")
            )
        };
        let terms = terms(text);
        let first = keyword(terms.first().ok_or_else(|| not_a_disk(text))?);
        let preset = PRESETS.iter().find(|(name, _)| *name == first);
        let base = preset.map_or_else(Self::default, |(_, disk)| *disk);
        let mut figures = [None; 3];
        for term in &terms[usize::from(preset.is_some())..] {
            let latency = term.parse::<Span>().ok().map(|span| span.0.as_nanos());
            let readings: [(_, RangeInclusive<u64>, _); 3] = [
                (iops(term), 1..=100_000_000, "1 to 100M iops"),
                (
                    throughput(term),
                    100_000..=1_000_000_000_000,
                    "100kB/s to 1TB/s",
                ),
                (latency, 0..=1_000_000_000, "a latency of up to 1s"),
            ];
            let (figure, (value, range, expected)) = figures
                .iter_mut()
                .zip(readings)
                .find(|(_, (value, ..))| value.is_some())
                .ok_or_else(|| not_a_disk(term))?;
            if !value.is_some_and(|value| range.contains(&value)) {
                return Err(format!(
                    "{} is out of range; expected {expected}",
                    shown(term)
                ));
            }
            if std::mem::replace(figure, value).is_some() {
                return Err(format!(
                    "{} repeats a figure; give each one once",
                    shown(term)
                ));
            }
        }
        let [iops, bytes_per_second, latency] = figures;
        Ok(Self {
            bytes_per_second: bytes_per_second.unwrap_or(base.bytes_per_second),
            iops: iops.unwrap_or(base.iops),
            latency: latency.map_or(base.latency, Time::from_nanos),
        })
    }
}

/// All three figures, so that a stored result does not depend on the presets.
impl fmt::Display for DiskSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (throughput, latency) = (Bytes(self.bytes_per_second), Span(self.latency));
        write!(f, "{throughput}/s,{}iops,{latency}", self.iops)
    }
}

impl TryFrom<String> for DiskSpec {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<DiskSpec> for String {
    fn from(disk: DiskSpec) -> Self {
        disk.to_string()
    }
}

impl JsonSchema for DiskSpec {
    fn schema_name() -> Cow<'static, str> {
        "DiskSpec".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "string",
            "title": "a disk: nvme, ssd, gp3 or hdd, figures such as 125MB/s,3000iops,1ms, or both",
        })
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    #[test]
    fn accepts_ordinary_spellings() {
        for text in [
            "125MB/s,3000iops,1ms",
            "1 ms, 3,000 IOPS, 125 MB/s",
            "3k iops + 125MBps + 1000us",
            "GP3 125mb/s 1ms",
        ] {
            assert_eq!(
                text.parse(),
                Ok(DiskSpec::new(125_000_000, 3_000, 1_000)),
                "{text}"
            );
        }
    }

    #[test]
    fn says_which_latencies_are_assumed() {
        for (text, is_assumed) in [
            ("gp3", true),
            ("gp3,250MB/s,6000iops", true),
            ("125MiB/s,3000iops,3ms", true),
            ("ssd", true),
            ("250MB/s", true),
            ("gp3,2ms", false),
            ("nvme", false),
            ("hdd,200MB/s", false),
        ] {
            let disk: DiskSpec = text.parse().unwrap();
            assert_eq!(disk.assumption(text).is_some(), is_assumed, "{text}");
        }
    }

    #[test]
    fn rejects_ambiguous_figures() {
        for text in [
            "", "125", "125MB", "125Mb/s", "1Gbit/s", "0iops", "1ms,2ms", "1ms,gp3",
        ] {
            assert!(text.parse::<DiskSpec>().is_err(), "{text}");
        }
    }

    #[test]
    fn accepted_text_round_trips() {
        let pieces = [
            "gp3", ",", " ", "125", "3", "MB/s", "iops", "ms", "k", ".", "é", "000",
        ];
        let mut accepted = 0;
        for seed in 0..20_000_u64 {
            let random = xxh3_64(&seed.to_le_bytes()).to_le_bytes();
            let chosen = random[1..].iter().take(usize::from(random[0] % 7));
            let text: String = chosen
                .map(|&byte| pieces[usize::from(byte) % pieces.len()])
                .collect();
            if let Ok(disk) = text.parse::<DiskSpec>() {
                assert_eq!(disk.to_string().parse(), Ok(disk), "{text}");
                accepted += 1;
            }
        }
        assert!(accepted > 100);
    }
}
