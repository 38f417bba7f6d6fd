//! What terminals and log collectors add to a line: colours and timestamps.

use std::borrow::Cow;

use memchr::memchr;
use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use time::format_description::well_known::Rfc3339;
use time::{Date, Month, OffsetDateTime};

/// Prefixes and colours occur only this near to the start of a line.
pub(super) const PREFIX_BYTES: usize = 4 << 10;
/// Stands in for a year that is not printed. Any leap year will do.
pub(crate) const YEAR_UNKNOWN: u64 = 2000;
const ESCAPE: u8 = 0x1b;

/// What separates the fields of a collector's prefix.
pub(super) const SEPARATORS: &[u8] = b" \t,;\"=";

pub(super) fn without_colours(line: &[u8]) -> Cow<'_, [u8]> {
    if memchr(ESCAPE, &line[..line.len().min(PREFIX_BYTES)]).is_none() {
        return line.into();
    }
    let mut parts = line.split(|byte| *byte == ESCAPE);
    let mut text = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        let end = part.iter().position(u8::is_ascii_alphabetic);
        text.extend_from_slice(&part[end.map_or(0, |end| end + 1)..]);
    }
    text.into()
}

/// The time in the text before a log level. The server's own is preferred to a collector's.
pub(super) fn log_time(prefix: &[u8]) -> Option<Time> {
    const LENGTH: usize = "2026/01/31 23:59:59.000000 ".len();
    let own = prefix.len().checked_sub(LENGTH);
    own.and_then(|start| server_time(&prefix[start..]))
        .or_else(|| {
            let words = prefix.split(|byte| SEPARATORS.contains(byte));
            let words: Vec<_> = words
                .filter_map(|word| str::from_utf8(word).ok())
                .filter(|word| !word.is_empty())
                .collect();
            let single = words.iter().find_map(|word| collector_time(word));
            single
                .or_else(|| {
                    words
                        .windows(2)
                        .find_map(|pair| collector_time(&pair.join("T")))
                })
                .or_else(|| {
                    words
                        .windows(3)
                        .find_map(|words| month_day_time(words[0], words[1], words[2]))
                })
        })
}

/// Reads RFC 3339, with or without a zone, or the time since the epoch.
///
/// A time in whole seconds is ignored, because it would turn some waits of a millisecond into a second.
pub(super) fn collector_time(text: &str) -> Option<Time> {
    /// The digits of the seconds since the epoch, from 2001 to 2286.
    const SECOND_DIGITS: usize = 10;
    const NANOSECOND_DIGITS: usize = 19;
    if !text.starts_with(['1', '2']) || text.len() <= SECOND_DIGITS {
        return None;
    }
    if text
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'.')
    {
        let is_epoch = match text.find('.') {
            Some(point) => point == SECOND_DIGITS,
            None => matches!(text.len(), 13 | 16 | NANOSECOND_DIGITS),
        };
        let nanos = format!(
            "{:0<NANOSECOND_DIGITS$.NANOSECOND_DIGITS$}",
            text.replacen('.', "", 1)
        );
        return nanos
            .parse()
            .ok()
            .filter(|_| is_epoch)
            .map(Time::from_nanos);
    }
    if !text.contains('.') {
        return None;
    }
    let parse = |text: &str| OffsetDateTime::parse(text, &Rfc3339).ok();
    let time = parse(text).or_else(|| parse(&format!("{text}Z")))?;
    Some(Time::from_nanos(
        time.unix_timestamp_nanos().try_into().ok()?,
    ))
}

fn server_time(text: &[u8]) -> Option<Time> {
    if (text[4], text[7]) != (b'/', b'/') {
        return None;
    }
    let (year, month, day) = (
        number(&text[..4])?,
        number(&text[5..7])?,
        number(&text[8..10])?,
    );
    date_time(year, month, day, &text[11..26])
}

/// The time that `nats sub` prints with `--timestamp` or `--delta-time`.
pub(super) fn subscriber_time(text: &str) -> Option<Time> {
    match text.split_ascii_whitespace().collect::<Vec<_>>()[..] {
        [month, day, clock] => month_day_time(month, day, clock),
        [delta] => Some(delta.replace('µ', "u").parse::<Span>().ok()?.0),
        _ => None,
    }
}

/// Reads `Jan 31 23:59:59.000000`, which `journalctl -o short-precise` prints too.
fn month_day_time(month: &str, day: &str, clock: &str) -> Option<Time> {
    const MONTHS: [&str; 12] = [
        "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
    ];
    let month = MONTHS.iter().position(|name| *name == month)?;
    date_time(
        YEAR_UNKNOWN,
        month as u64 + 1,
        day.parse().ok()?,
        clock.as_bytes(),
    )
}

/// `clock` has the form `23:59:59.000000`.
fn date_time(year: u64, month: u64, day: u64, clock: &[u8]) -> Option<Time> {
    let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
    let date = Date::from_calendar_date(year.try_into().ok()?, month, day.try_into().ok()?).ok()?;
    let midnight = u64::try_from(date.midnight().assume_utc().unix_timestamp()).ok()?;
    let part = |range: std::ops::Range<usize>| number(clock.get(range)?);
    let seconds = midnight + part(0..2)? * 3_600 + part(3..5)? * 60 + part(6..8)?;
    let micros = seconds * 1_000_000 + part(9..15)?;
    micros.checked_mul(1_000).map(Time::from_nanos)
}

/// Parses up to 18 decimal digits.
pub(super) fn number(digits: &[u8]) -> Option<u64> {
    let is_valid = (1..=18).contains(&digits.len()) && digits.iter().all(u8::is_ascii_digit);
    is_valid.then(|| {
        digits
            .iter()
            .fold(0, |value, digit| value * 10 + u64::from(digit - b'0'))
    })
}
