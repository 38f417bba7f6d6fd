//! Parses replay files: one timestamp per line, or CSV or TSV with a header.
//!
//! Columns are found by name. Anything ambiguous, such as `0,5` without a header, is an error.

pub(crate) mod timestamps;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::shown::shown;
use super::{MomentOrigin, MomentUnit, MomentsError, TimestampsFile};
use crate::read::lines::line_at;
use tidegate_core::units::{Bytes, Span};

/// A longer recording usually has the wrong unit or origin.
const LONGEST_RECORDING_NS: u64 = 24 * 3_600 * 1_000_000_000;
pub(super) const MAX_ROWS: usize = 4_000_000;
const SECOND: u64 = 1_000_000_000;
/// Numbers between 2001 and 2096, in seconds since 1970, are taken to be epoch times.
const EPOCH_SECONDS: std::ops::Range<u64> = 1_000_000_000..4_000_000_000;
/// A larger backward step in relative times suggests concatenated recordings or a wrong column.
const MAX_DISORDER_SECONDS: u64 = 10;
/// How many lines, such as titles, are searched for the header.
const HEADER_SEARCH_LINES: usize = 20;
const SPREADSHEET_ERRORS: [&str; 6] = ["#DIV/0!", "#N/A", "#NAME?", "#NUM!", "#REF!", "#VALUE!"];
const DELIMITERS: [char; 4] = [',', '\t', ';', '|'];
/// Column names, from the most to the least specific.
const TIME_NAMES: [&[&str]; 3] = [
    &["timestamp", "timestamps"],
    &["time", "ts", "t", "datetime", "epoch"],
    &["date", "at", "arrival", "elapsed", "when", "seconds"],
];
const SIZE_NAMES: [&[&str]; 2] = [&["size"], &["bytes", "length", "len"]];
const UNITS: [(&str, &str, MomentUnit); 4] = [
    ("s", "seconds", MomentUnit::S),
    ("ms", "milliseconds", MomentUnit::Ms),
    ("us", "microseconds", MomentUnit::Us),
    ("ns", "nanoseconds", MomentUnit::Ns),
];

/// One recorded message.
pub(super) struct Row {
    pub(super) ns: u64,
    pub(super) size: Option<u32>,
}

/// The file's rows in time order, relative to the publisher's start.
pub(super) fn parse(bytes: &[u8], options: &TimestampsFile) -> Result<Vec<Row>, MomentsError> {
    // A legacy encoding is harmless in comments and unused columns.
    let mut text =
        crate::read::text::decode(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes));
    if text.contains('\r') {
        text = text.replace("\r\n", "\n").replace('\r', "\n").into();
    }
    let mut recording = Recording {
        unit: options.unit,
        from_first: options.origin == MomentOrigin::First,
        earliest: u64::MAX,
        ..Recording::default()
    };
    match find_header(&text) {
        Some((start, delimiter)) => recording.read_table(&text, start, delimiter),
        None => recording.read_lines(&text),
    }
    .map_err(|(offset, message)| MomentsError::Line(line_at(&text, offset), message))?;
    let origin = recording.origin();
    let mut rows = recording.rows;
    rows.sort_by_key(|row| row.ns);
    for row in &mut rows {
        row.ns -= origin;
    }
    Ok(rows)
}

/// The lines that have content, without comments, and their byte offsets.
fn content_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut next = 0;
    text.split('\n').filter_map(move |line| {
        let offset = next;
        next += line.len() + 1;
        let content = line.split('#').next()?;
        let content =
            content.trim_end_matches(|c: char| c.is_whitespace() || DELIMITERS.contains(&c));
        (!unquoted(content).is_empty()).then_some((offset, content))
    })
}

fn unquoted(field: &str) -> &str {
    field.trim_matches(|c: char| c.is_whitespace() || matches!(c, '"' | '\''))
}

/// The offset and delimiter of the widest line above the data that names a time column.
fn find_header(text: &str) -> Option<(usize, char)> {
    let is_value = |field| timestamp(unquoted(field), MomentUnit::Ns).is_some();
    let (offset, line) = content_lines(text)
        .take(HEADER_SEARCH_LINES)
        .take_while(|(_, line)| !line.split(DELIMITERS).any(is_value))
        .filter(|(_, line)| {
            line.split(DELIMITERS)
                .any(|name| rank(&name_words(name), &TIME_NAMES).is_some())
        })
        .max_by_key(|(_, line)| line.matches(DELIMITERS).count())?;
    let delimiter = DELIMITERS
        .into_iter()
        .rev()
        .max_by_key(|&c| line.matches(c).count())?;
    Some((offset, delimiter))
}

/// Splits a column name such as `Time (ms)`, `created_at` or `payloadSize` into lowercase words.
fn name_words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    for c in name
        .replace(['µ', 'μ'], "u")
        .replace("iB", "ib")
        .replace("kB", "kb")
        .chars()
    {
        if c.is_uppercase() && spaced.ends_with(char::is_lowercase) {
            spaced.push(' ');
        }
        spaced.push(if c.is_alphanumeric() { c } else { ' ' });
    }
    spaced.split_whitespace().map(str::to_lowercase).collect()
}

/// How well a column name matches; lower is better. Partial matches all tie.
fn rank(words: &[String], names: &[&[&str]]) -> Option<usize> {
    let tier = |word: &String| names.iter().position(|tier| tier.contains(&word.as_str()));
    let stem = words.iter().filter(|word| named_unit(word).is_none());
    tier(&stem.map(String::as_str).collect())
        .or_else(|| words.iter().find_map(tier).map(|_| names.len()))
}

fn named_unit(word: &str) -> Option<MomentUnit> {
    let mut units = UNITS.iter();
    // Also matches "millis", "micros" and "nanos".
    let found =
        units.find(|(short, long, _)| word == *short || (word.len() > 4 && long.starts_with(word)));
    found.map(|(_, _, unit)| *unit)
}

fn find_column(header: &[Vec<String>], names: &[&[&str]]) -> Result<Option<usize>, String> {
    let columns = header.iter().enumerate();
    let mut ranked: Vec<_> = columns
        .filter_map(|(index, words)| Some((rank(words, names)?, index)))
        .collect();
    ranked.sort_unstable();
    match ranked[..] {
        [(best, first), (next, second), ..] if best == next => Err(format!(
            "columns {} and {} could both be the {name}; name exactly one column `{name}`",
            first + 1,
            second + 1,
            name = names[0][0]
        )),
        _ => Ok(ranked.first().map(|(_, index)| *index)),
    }
}

/// What a timestamp counts from. A file may not mix clocks.
#[derive(Clone, Copy, PartialEq)]
enum Clock {
    Relative,
    Utc,
    /// A date without a time zone.
    Local,
}

#[derive(Default)]
struct Recording {
    unit: MomentUnit,
    from_first: bool,
    clock: Option<Clock>,
    earliest: u64,
    latest: u64,
    rows: Vec<Row>,
}

/// A byte offset and what is wrong there.
type Located = (usize, String);

impl Recording {
    fn read_lines(&mut self, text: &str) -> Result<(), Located> {
        content_lines(text).try_for_each(|(offset, line)| {
            self.push(unquoted(line), None).map_err(|why| (offset, why))
        })
    }

    fn read_table(&mut self, text: &str, start: usize, delimiter: char) -> Result<(), Located> {
        // A row that starts with a spreadsheet error would otherwise be skipped as a comment.
        for error in SPREADSHEET_ERRORS {
            if let Some(newline) = text.find(&format!("\n{error}")) {
                let why =
                    format!("starts with the spreadsheet error {error}; fix or remove the row");
                return Err((newline + 1, why));
            }
        }
        let in_header = |why: String| (start, why);
        let mut reader = csv::ReaderBuilder::new()
            .delimiter(delimiter as u8)
            .comment(Some(b'#'))
            .flexible(true)
            .from_reader(&text.as_bytes()[start..]);
        let header = reader
            .headers()
            .map_err(|why| in_header(why.to_string()))?
            .clone();
        let names: Vec<_> = header.iter().map(name_words).collect();
        let time = find_column(&names, &TIME_NAMES).map_err(in_header)?;
        let time =
            time.ok_or_else(|| in_header("has no time column; name one `timestamp`".to_owned()))?;
        let date = names.iter().position(|words| *words == ["date"]);
        let size = find_column(&names, &SIZE_NAMES).map_err(in_header)?;
        let size_unit = size.and_then(|size| names[size].last());
        let size_unit = size_unit.filter(|word| {
            format!("1 {word}")
                .parse()
                .is_ok_and(|Bytes(bytes)| bytes > 1)
        });
        if self.unit == MomentUnit::default() {
            self.unit = names[time]
                .iter()
                .find_map(|word| named_unit(word))
                .unwrap_or_default();
        }
        let mut record = csv::StringRecord::new();
        loop {
            let from = start + reader.position().byte() as usize;
            if !reader
                .read_record(&mut record)
                .map_err(|why| (from, why.to_string()))?
            {
                return Ok(());
            }
            let end = start + reader.position().byte() as usize;
            let in_row = |why: String| (end - 1, why);
            let field = |index| {
                unquoted(
                    record
                        .get(index)
                        .and_then(|field| field.split('#').next())
                        .unwrap_or(""),
                )
            };
            let is_blank_from = |first| (first..record.len()).all(|index| field(index).is_empty());
            if is_blank_from(0) || record == header {
                continue;
            }
            if record.as_slice().contains('\n') && text[from..end].matches('"').count() % 2 == 1 {
                return Err((from, "has a quote that is never closed".to_owned()));
            }
            if !is_blank_from(header.len()) {
                return Err(in_row(format!(
                    "has {} fields but the header has {}; quote any field that contains {delimiter:?}",
                    record.len(),
                    header.len()
                )));
            }
            let stamp = match date {
                Some(date) if field(time).find(':') == Some(2) => {
                    format!("{}T{}", field(date), field(time))
                }
                // Spreadsheets separate fields with semicolons where the comma is the decimal mark.
                _ if delimiter == ';' => field(time).replace(',', "."),
                _ => field(time).to_owned(),
            };
            let bytes =
                size.map(|size| payload_size(field(size), size_unit.map_or("", String::as_str)));
            self.push(&stamp, bytes.transpose().map_err(in_row)?)
                .map_err(in_row)?;
        }
    }

    fn push(&mut self, text: &str, size: Option<u32>) -> Result<(), String> {
        if self.rows.len() == MAX_ROWS {
            return Err(format!("exceeds the limit of {MAX_ROWS} timestamps"));
        }
        let (ns, clock) = timestamp(text, self.unit).ok_or_else(|| {
            self.wrong_unit(text)
                .unwrap_or_else(|| not_a_timestamp(text))
        })?;
        let first_clock = *self.clock.get_or_insert(clock);
        self.from_first |= first_clock != Clock::Relative;
        self.earliest = self.earliest.min(ns);
        self.latest = self.latest.max(ns);
        let is_too_long = self.latest - self.origin() > LONGEST_RECORDING_NS;
        let why = if (first_clock == Clock::Local) != (clock == Clock::Local) {
            "differs in format from the first timestamp; give every timestamp a time zone, or none"
                .to_owned()
        } else if is_too_long && self.from_first {
            "makes the recording longer than 24h; check `timestamps.unit`, or split the file"
                .to_owned()
        } else if is_too_long {
            "is later than 24h; add `origin = \"first\"` to `timestamps` to count from the first timestamp".to_owned()
        } else if clock == Clock::Relative && self.latest - ns > MAX_DISORDER_SECONDS * SECOND {
            format!("is more than {MAX_DISORDER_SECONDS}s out of order; sort the file by time")
        } else {
            self.rows.push(Row { ns, size });
            return Ok(());
        };
        Err(self
            .wrong_unit(text)
            .unwrap_or_else(|| format!("{} {why}", shown(text))))
    }

    const fn origin(&self) -> u64 {
        if self.from_first { self.earliest } else { 0 }
    }

    /// Suggests another unit in which `text` would be a plausible epoch time.
    fn wrong_unit(&self, text: &str) -> Option<String> {
        let is_epoch = |unit| matches!(timestamp(text, unit), Some((_, Clock::Utc)));
        let (short, long, _) = UNITS
            .iter()
            .find(|(_, _, unit)| is_epoch(*unit) && !is_epoch(self.unit))?;
        Some(format!(
            "{} looks like epoch {long}; set `unit = \"{short}\"` in `timestamps = {{ file = ... }}`",
            shown(text)
        ))
    }
}

fn not_a_timestamp(text: &str) -> String {
    if text.contains([char::REPLACEMENT_CHARACTER, '\0']) {
        return "is not UTF-8 text".to_owned();
    }
    let advice = if text.contains(DELIMITERS) {
        "columns need a header line such as `timestamp,size`, and numbers need a decimal point \
         and no thousands separator"
    } else {
        "expected a number, a duration such as 250us, a date such as 2026-01-31T10:00:00Z, or the \
         header `timestamp`"
    };
    format!("\"{}\" is not a timestamp; {advice}", shown(text))
}

fn timestamp(text: &str, unit: MomentUnit) -> Option<(u64, Clock)> {
    if let Some(span) = Span::with_bare(text, unit.nanoseconds()) {
        let ns = span.0.as_nanos();
        let is_epoch = EPOCH_SECONDS.contains(&(ns / SECOND));
        return Some((
            ns,
            if is_epoch {
                Clock::Utc
            } else {
                Clock::Relative
            },
        ));
    }
    // Scripts print floats such as 1e-05. An epoch time in that form has lost its precision.
    let float = text
        .parse::<f64>()
        .ok()
        .map(|number| number * unit.nanoseconds() as f64);
    match float.filter(|ns| (0.0..=LONGEST_RECORDING_NS as f64).contains(ns)) {
        Some(ns) => Some((ns.round() as u64, Clock::Relative)),
        None => date_time(text),
    }
}

/// Parses RFC 3339 and the variations that databases, loggers and nats-server write.
fn date_time(text: &str) -> Option<(u64, Clock)> {
    let (date, rest) = text.split_at_checked(10)?;
    let rest = rest.strip_prefix(['T', 't', ' '])?;
    let zone = rest.trim_start_matches(|c: char| c.is_ascii_digit() || ":.,".contains(c));
    let time = rest.strip_suffix(zone)?.replace(',', ".");
    let seconds = if time.len() == "10:00".len() {
        ":00"
    } else {
        ""
    };
    let offset = match zone.trim().trim_end_matches(" UTC") {
        "" | "Z" | "z" | "UTC" | "GMT" => "Z".to_owned(),
        offset => {
            let (hours, minutes) = offset.split_at_checked(3)?;
            format!("{hours}:{:0>2}", minutes.trim_start_matches(':'))
        }
    };
    let canonical = format!("{}T{time}{seconds}{offset}", date.replace('/', "-"));
    let ns = OffsetDateTime::parse(&canonical, &Rfc3339)
        .ok()?
        .unix_timestamp_nanos();
    Some((
        ns.try_into().ok()?,
        if zone.is_empty() {
            Clock::Local
        } else {
            Clock::Utc
        },
    ))
}

fn payload_size(text: &str, unit: &str) -> Result<u32, String> {
    let text = format!("{text}{unit}");
    // Spreadsheets write 1,500 or 1.5E+03. A byte count has no decimals, so both are unambiguous.
    let groups = text.split(|c: char| c.is_whitespace() || matches!(c, ',' | '\''));
    let is_group = |group: &str| group.len() == 3 && group.parse::<u16>().is_ok();
    let plain = match text.parse::<f64>() {
        Ok(number) => number.to_string(),
        Err(_) if groups.clone().skip(1).all(is_group) => groups.collect(),
        Err(_) => text.clone(),
    };
    match plain.parse() {
        // 1.000 is more likely a thousand bytes than one.
        Ok(Bytes(bytes)) if bytes <= super::MAX_LIVE_PAYLOAD.0 && !text.ends_with(".000") => {
            Ok(bytes as u32)
        }
        _ => Err(format!(
            "\"{}\" is not a payload size; expected 0 to 64MiB in whole bytes, such as 1500 or 2KiB",
            shown(&text)
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timestamps;
    use crate::tests::fragments;

    fn read(bytes: impl AsRef<[u8]>) -> Result<Vec<(u64, Option<u32>)>, MomentsError> {
        let rows = parse(bytes.as_ref(), &Timestamps::File("x".to_owned()).read())?;
        Ok(rows.iter().map(|row| (row.ns, row.size)).collect())
    }

    #[test]
    fn exports_of_one_recording_agree() {
        for text in [
            "timestamp,size\n0,200\n0.3,1024\n",
            "time,size\n0,2.00E+02\n0.3,\"1,024\"\n",
            "Time (ms)\tBytes\r0\t200\r300\t1KiB",
            "Orders by time\n\n\"time\";\"payloadSize\"\r\n0,0;200\r\n;\r\n0,3;1024.0\r\n",
            "size,response_time,ts\n1024,9,1767261600.4\n200,7,1767261600.1\n",
            "note,@timestamp,size\n\"a,\nb\",2026-01-01T10:00:00Z,200\nc,2026-01-01 11:00:00.3+01,1024",
            "date,time,size\n2026/01/01,23:59:59.9,200\n2026/01/02,00:00:00.2,1024",
            "t,size_kb\n0e0,0.2\n# rotated\nt,size_kb\n0.30000000000000004,1.024",
        ] {
            let expected = Ok(vec![(0, Some(200)), (300_000_000, Some(1024))]);
            assert_eq!(read(text), expected, "{text}");
            let marked = format!("\u{feff}{text}");
            let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            assert_eq!(read(utf16), expected, "{text}");
        }
    }

    #[test]
    fn ambiguous_rows_are_rejected_with_their_line() {
        for (text, line, advice) in [
            ("0\n0,5\n", 2, "`timestamp,size`"),
            ("time\n\n0,5\n", 3, "has 2 fields"),
            ("sent_at,acked_at\n1,2", 1, "columns 1 and 2"),
            ("time\n01/02/2026 10:00:00", 2, "2026-01-31T10:00:00Z"),
            ("1767261600100000", 1, "unit = \"us\""),
            ("time,size\n0,1\n#N/A,2", 3, "spreadsheet error"),
            ("1.76726E+09", 1, "is not a timestamp"),
            ("time,size\n0,1.000", 2, "payload size"),
            ("time,size\n0,65MiB", 2, "payload size"),
            ("time,size\n0,1\n1", 3, "payload size"),
            ("time,note\n0,\"a\n1,b\n", 2, "never closed"),
            ("2026-01-01T10:00:00Z\n2026-01-01T10:00:01", 2, "time zone"),
        ] {
            let error = read(text).unwrap_err();
            assert!(
                matches!(&error, MomentsError::Line(at, why) if *at == line && why.contains(advice)),
                "{text}: {error:?}"
            );
        }
    }

    #[test]
    fn arbitrary_tables_are_sorted_or_rejected() {
        let parts = [
            "time,size\n",
            "t\n",
            "1,2\n",
            "0.5",
            "3\n",
            ",",
            ";",
            "\"",
            "\r",
            "é",
            "#",
            "2026-01-01T10:00",
            "+01",
        ];
        for text in fragments(&parts) {
            match read(&text) {
                Ok(rows) => assert!(rows.is_sorted_by_key(|row| row.0), "{text:?}"),
                Err(MomentsError::Line(_, why) | MomentsError::File(why)) => {
                    assert!(!why.contains(char::is_control), "{text:?}");
                }
            }
        }
    }
}
