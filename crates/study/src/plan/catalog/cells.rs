//! What a cell says: its number in the field's base unit, and whatever its words add.

use tidegate_core::units::{BitRate, Bytes};
use tidegate_scenario::DiskSpec;

use super::columns::{Column, Field, MEDIA};
use super::number::{Amount, DecimalMark, currency, period_hours};

/// A larger bare number is more likely MiB than GiB.
const MAX_BARE_MEMORY: f64 = 4_096.0;
/// What price lists write where they have no figure.
const PLACEHOLDERS: [&str; 13] = [
    "",
    "-",
    "--",
    "–",
    "—",
    "n/a",
    "na",
    "#n/a",
    "none",
    "null",
    "unknown",
    "unavailable",
    "not available",
];
/// Words beside a disk's size that say nothing about its speed.
const DISK_WORDS: [&str; 14] = [
    "ebs", "only", "remote", "network", "storage", "local", "instance", "store", "disk", "disks",
    "sata", "sas", "yes", "no",
];
/// The bandwidths that are assumed for AWS's ratings of older instances, which come without a figure.
const RATED_HIGH_BITS: f64 = 1e9;
const RATED_LOWER_BITS: f64 = 1e8;

/// The meaning of a cell.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Reading {
    /// Cores, bytes, bits per second, bytes per second, or the number as it is.
    pub(super) value: Option<f64>,
    pub(super) disk: Option<DiskSpec>,
    /// Whether the disk is the preset for a word such as `NVMe` in a description.
    pub(super) is_described: bool,
    /// Whether a count is one of vCPUs.
    pub(super) is_virtual: bool,
    /// Whether a bandwidth is a burst rate or a rating.
    pub(super) is_vague: bool,
    pub(super) hours: Option<f64>,
    pub(super) currency: Option<&'static str>,
}

impl Reading {
    fn of(value: f64) -> Self {
        Self {
            value: Some(value),
            ..Self::default()
        }
    }
}

pub(super) fn is_placeholder(cell: &str) -> bool {
    PLACEHOLDERS.contains(&cell.to_lowercase().as_str())
}

/// Reads a cell that is not a placeholder. `mark` decides numbers such as `1.920`.
pub(super) fn read(column: &Column, cell: &str, mark: DecimalMark) -> Result<Reading, String> {
    match column.field {
        Field::Name => Ok(Reading::default()),
        Field::Cores | Field::Vcpus => cores(column, cell, mark),
        Field::Memory => memory(column, cell, mark),
        Field::Nic => interface(column, cell, mark),
        Field::Disk => match cell.parse() {
            Ok(disk) => Ok(Reading {
                disk: Some(disk),
                ..Reading::default()
            }),
            // Here a bare number could be any figure of a disk.
            Err(why) if Amount::plain(cell).is_some() => Err(why),
            Err(why) => storage(column, cell, mark).map_err(|_| why),
        },
        Field::DiskSize => storage(column, cell, mark),
        Field::DiskThroughput => throughput(column, cell, mark),
        Field::DiskIops => {
            let (count, unit) = quantity(cell, mark)?;
            let factor = match unit.to_lowercase().trim_end_matches("iops").trim() {
                "" => 1.0,
                "k" => 1e3,
                _ => return Err("expected a number such as 3000".to_owned()),
            };
            within((count * factor).floor(), 1.0, 1e8).map(Reading::of)
        }
        Field::Price | Field::StoragePrice => price(column, cell, mark),
        Field::PriceUnit => Ok(Reading {
            hours: words(cell).find_map(period_hours),
            ..Reading::default()
        }),
        Field::CpuSpeed => match quantity(cell, mark)? {
            (speed, "") => within(speed, 0.05, 20.0).map(Reading::of),
            _ => Err("expected a speed relative to the calibration's, such as 1.2".to_owned()),
        },
    }
}

fn within(number: f64, low: f64, high: f64) -> Result<f64, String> {
    if (low..=high).contains(&number) {
        Ok(number)
    } else {
        Err(format!("expected a number from {low} to {high}"))
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| c.is_whitespace() || "/()-–,*".contains(c));
    words.filter(|word| !word.is_empty())
}

/// A leading number, or a product such as `2 x 950`, and the text after it.
fn quantity(cell: &str, mark: DecimalMark) -> Result<(f64, &str), String> {
    let leading = |text| Amount::find(text).filter(|amount| amount.before.is_empty());
    let first = leading(cell).ok_or("expected a positive number")?;
    let second = first.after.strip_prefix(['x', 'X', '×', '*']);
    Ok(match second.and_then(leading) {
        Some(second) => (first.value(mark) * second.value(mark), second.after),
        None => (first.value(mark), first.after),
    })
}

fn cores(column: &Column, cell: &str, mark: DecimalMark) -> Result<Reading, String> {
    /// The words that may follow a count. Any remark may follow them, as in `2 vCPUs for a 4h burst`.
    const NOUNS: [&str; 10] = [
        "core",
        "cpu",
        "kern",
        "physical",
        "shared",
        "dedicated",
        "intel",
        "amd",
        "arm",
        "ampere",
    ];
    let (count, rest) = quantity(cell, mark)?;
    let word = words(rest).next().unwrap_or_default().to_lowercase();
    let starts_with = |nouns: &[&str]| nouns.iter().any(|noun| word.starts_with(noun));
    let says_virtual = starts_with(&["vcpu", "vcore", "thread"]);
    if count.fract() != 0.0 || !(rest.is_empty() || says_virtual || starts_with(&NOUNS)) {
        return Err("expected a whole number".to_owned());
    }
    Ok(Reading {
        is_virtual: says_virtual || column.field == Field::Vcpus,
        ..Reading::of(within(count, 1.0, 2_048.0)?)
    })
}

/// The bytes of a unit of size, which may be French.
fn bytes_per_unit(unit: &str) -> Option<f64> {
    let unit = unit
        .to_lowercase()
        .replace("bytes", "b")
        .replace("byte", "b");
    let unit = match unit.strip_suffix('o') {
        Some(prefix) => format!("{prefix}b"),
        None => unit,
    };
    let Bytes(bytes) = format!("1{unit}").parse().ok()?;
    unit.starts_with(char::is_alphabetic)
        .then_some(bytes as f64)
}

fn memory(column: &Column, cell: &str, mark: DecimalMark) -> Result<Reading, String> {
    let (number, rest) = quantity(cell, mark)?;
    let own = rest.split_whitespace().next();
    let unit = own.or(column.unit.as_deref());
    if unit.is_none() && number > MAX_BARE_MEMORY {
        return Err("add a unit, such as GiB or MiB".to_owned());
    }
    let factor = bytes_per_unit(unit.unwrap_or("GiB")).ok_or("expected a size such as 16 GiB")?;
    let bytes = within(
        (number * factor).round(),
        (16_u64 << 20) as f64,
        (64_u64 << 40) as f64,
    );
    Ok(Reading::of(bytes.map_err(|_| "expected 16MiB to 64TiB")?))
}

/// Reads `1.9TB`, `2 x 950 NVMe SSD`, `1900 GB (2 * 950 GB NVMe SSD)` or `EBS only`.
fn storage(column: &Column, cell: &str, mark: DecimalMark) -> Result<Reading, String> {
    const EXPECTED: &str = "expected a size such as 500GB or 2 x 1900 NVMe SSD, or EBS only";
    let lower = cell.to_lowercase();
    let says = |medium: &&str| words(&lower).any(|word| word == *medium);
    let mut medium = MEDIA.into_iter().find(says);
    let is_known = |word: &str| MEDIA.contains(&word) || DISK_WORDS.contains(&word);
    // The size may follow the kind of disk, and brackets after it only break it down.
    let mut rest = lower.as_str();
    while let Some(word) = words(rest).next().filter(|word| is_known(word)) {
        rest = rest.split_once(word).map_or("", |(_, rest)| rest);
    }
    let mut size = None;
    if words(rest).next().is_some() {
        let (number, after) =
            quantity(rest.trim_start_matches([' ', '(']), mark).map_err(|_| EXPECTED)?;
        let described = after.split('(').next().unwrap_or_default();
        let mut others = words(described).peekable();
        let own = others.next_if(|word| !is_known(word));
        let factor = bytes_per_unit(own.or(column.unit.as_deref()).unwrap_or("GB"));
        // Mirrored disks hold less than their sum, and `125MB/s` is no size.
        if !others.all(is_known) || lower.contains("raid") {
            return Err(EXPECTED.to_owned());
        }
        size = Some((number * factor.ok_or(EXPECTED)?).round()).filter(|size| *size > 0.0);
        medium = medium.or(column.medium).filter(|_| size.is_some());
    } else if words(&lower).any(|word| ["ebs", "remote", "network"].contains(&word)) {
        // A volume is not as fast as a local disk of its kind.
        medium = medium.filter(|medium| *medium == "gp3");
    }
    Ok(Reading {
        value: size,
        disk: medium.and_then(|medium| medium.parse().ok()),
        is_described: medium.is_some(),
        ..Reading::default()
    })
}

/// A unit of bandwidth: its multiple, such as 10^6, and the rest of it without `/s`.
fn split_rate_unit(unit: &str) -> Option<(f64, String)> {
    let unit = unit.replace(char::is_whitespace, "");
    let ends = ["/sec", "/s", "/S", "persecond"];
    let unit = ends
        .iter()
        .find_map(|end| unit.strip_suffix(end))
        .unwrap_or(&unit);
    let prefixes: [(&str, f64); 10] = [
        ("giga", 1e9),
        ("mega", 1e6),
        ("ki", 1_024.0),
        ("mi", 1_048_576.0),
        ("gi", 1_073_741_824.0),
        ("k", 1e3),
        ("m", 1e6),
        ("g", 1e9),
        ("t", 1e12),
        ("", 1.0),
    ];
    let lower = unit.to_ascii_lowercase();
    let (prefix, multiple) = prefixes.iter().find(|(it, _)| lower.starts_with(it))?;
    Some((*multiple, unit[prefix.len()..].to_owned()))
}

fn without_up_to(cell: &str) -> Option<&str> {
    let lower = cell.to_ascii_lowercase();
    let mut phrases = ["up to", "upto", "bis zu", "max.", "≤", "<="].into_iter();
    Some(cell[phrases.find(|phrase| lower.starts_with(phrase))?.len()..].trim())
}

fn interface(column: &Column, cell: &str, mark: DecimalMark) -> Result<Reading, String> {
    const EXPECTED: &str = "expected a bandwidth such as 10 Gbit/s or 1250 MB/s";
    let rated = match cell.to_lowercase().as_str() {
        "high" => Some(RATED_HIGH_BITS),
        "very low" | "low" | "low to moderate" | "moderate" => Some(RATED_LOWER_BITS),
        _ => None,
    };
    if let Some(bits) = rated {
        return Ok(Reading {
            is_vague: true,
            ..Reading::of(bits)
        });
    }
    let burst = without_up_to(cell);
    let (number, own) = quantity(burst.unwrap_or(cell), mark)?;
    let own = own.trim_end_matches("Ethernet").trim();
    let unit = if own.is_empty() {
        column.unit.as_deref().unwrap_or("Gbit")
    } else {
        own
    };
    if unit == "TB" {
        // This is the traffic that the price includes.
        return Ok(Reading::default());
    }
    let (multiple, kind) = split_rate_unit(unit).ok_or(EXPECTED)?;
    let bits = match (kind.as_str(), kind.to_lowercase().as_str()) {
        ("B", _) if !own.is_empty() && !own.contains('/') => return Err(EXPECTED.to_owned()),
        ("B" | "Bps", _) | (_, "byte" | "bytes" | "o") => 8.0,
        (_, "" | "b" | "bps" | "bit" | "bits" | "be" | "ige") => 1.0,
        _ => return Err(EXPECTED.to_owned()),
    };
    let rate = BitRate((number * multiple * bits).round() as u64);
    // The largest instances have several Tbit/s.
    if !(1_000_000..=100_000_000_000_000).contains(&rate.0) {
        return Err("expected 1Mbit/s to 100Tbit/s".to_owned());
    }
    Ok(Reading {
        is_vague: burst.is_some(),
        ..Reading::of((rate.0 as f64).min(1e12))
    })
}

fn throughput(column: &Column, cell: &str, mark: DecimalMark) -> Result<Reading, String> {
    const EXPECTED: &str = "write the unit as MB/s for bytes, or as Mbit/s for bits";
    let (number, own) = quantity(cell, mark)?;
    let unit = if own.is_empty() {
        column.unit.as_deref().unwrap_or("MB")
    } else {
        own
    };
    let (multiple, kind) = split_rate_unit(unit).ok_or(EXPECTED)?;
    let has_case = unit.starts_with(char::is_uppercase);
    let bytes = match (kind.as_str(), kind.to_lowercase().as_str()) {
        ("b" | "bps", _) if has_case => 0.125,
        (_, "bit" | "bits") => 0.125,
        ("Bps", _) | (_, "" | "b" | "byte" | "bytes" | "o") => 1.0,
        _ => return Err(EXPECTED.to_owned()),
    };
    let rate = within((number * multiple * bytes).round(), 1e5, 1e12);
    Ok(Reading::of(rate.map_err(|_| "expected 100kB/s to 1TB/s")?))
}

fn price(column: &Column, cell: &str, mark: DecimalMark) -> Result<Reading, String> {
    const EXPECTED: &str = "expected a price such as 120, $0.38 hourly or 50 €/month";
    let is_storage = column.field == Field::StoragePrice;
    let amount = Amount::find(cell).ok_or(EXPECTED)?;
    if amount.before.contains(['-', '–', '(']) {
        return Err("expected a positive number".to_owned());
    }
    let lowest = if is_storage { 0.0 } else { 1e-6 };
    let mut reading = Reading::of(within(amount.value(mark), lowest, 1e9)?);
    for word in words(amount.before).chain(words(amount.after)) {
        let bare = word.trim_end_matches('.').to_lowercase();
        if let Some(currency) = currency(word) {
            reading.currency = Some(currency);
        } else if let Some(hours) = period_hours(&bare) {
            reading.hours = Some(hours);
        } else if !(["", "per", "a", "an", "pro", "par", "max"].contains(&bare.as_str())
            || is_storage && bare == "gb")
        {
            return Err(EXPECTED.to_owned());
        }
    }
    if is_storage && reading.hours.is_some_and(|it| it != super::HOURS_PER_MONTH) {
        return Err("give the price of storage per GB and month".to_owned());
    }
    Ok(reading)
}
