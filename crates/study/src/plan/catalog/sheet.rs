//! Splits CSV or TOML into headings and rows of cells, which are then interpreted alike.

use std::borrow::Cow;

use tidegate_scenario::decode_text;
use toml::de::{DeTable, DeValue};

use super::columns::{Column, REQUIRED};
use super::mistake::Mistake;
use super::number::Amount;

/// Enough for all instance types of one cloud.
pub(super) const MAX_ROWS: usize = 2_000;
/// How many lines of titles and comments may precede the headings.
const MAX_TITLE_LINES: usize = 1_000;
const SEPARATORS: [u8; 4] = [b',', b';', b'\t', b'|'];
/// Windows-1252 from 0x80 to 0x9f. Its other bytes are their own code points.
const WINDOWS_1252: [char; 32] = [
    '€', '?', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '?', 'Ž', '?', '?', '‘', '’',
    '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '?', 'ž', 'Ÿ',
];

#[derive(Default)]
pub(super) struct Sheet {
    pub(super) headings: Vec<Heading>,
    pub(super) rows: Vec<Row>,
    /// `None` for TOML.
    pub(super) separator: Option<u8>,
    pub(super) traffic_price: Option<f64>,
    /// Rows that could not be split into cells.
    pub(super) mistakes: Vec<Mistake>,
}

pub(super) struct Heading {
    pub(super) line: usize,
    pub(super) text: String,
}

pub(super) struct Row {
    pub(super) line: usize,
    /// In TOML, only the keys that the table has.
    pub(super) cells: Vec<Cell>,
}

pub(super) struct Cell {
    pub(super) line: usize,
    /// The index of its heading.
    pub(super) column: usize,
    pub(super) text: String,
    /// Whether it is a TOML number, whose point is always a decimal point.
    pub(super) is_number: bool,
}

/// Decodes UTF-8, UTF-16 or, failing those, Windows-1252.
pub(super) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Mistake> {
    let with_mark = |mark: [u8; 2]| {
        let marked = [&mark, bytes].concat();
        Cow::Owned(decode_text(&marked).unwrap_or_default().into_owned())
    };
    match bytes {
        [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] => {
            Err(Mistake::of_file("is a workbook; save the sheet as CSV"))
        }
        [1..=0x7f, 0, ..] => Ok(with_mark([0xff, 0xfe])),
        [0, 1..=0x7f, ..] => Ok(with_mark([0xfe, 0xff])),
        _ => Ok(decode_text(bytes).unwrap_or_else(|_| {
            let characters = bytes.iter().map(|&byte| match byte {
                0x80..=0x9f => WINDOWS_1252[usize::from(byte - 0x80)],
                _ => char::from(byte),
            });
            characters.collect()
        })),
    }
}

fn line_at(text: &str, offset: usize) -> usize {
    let before = text.bytes().take(offset);
    1 + before.filter(|byte| *byte == b'\n').count()
}

fn reader(text: &str, separator: u8) -> csv::Reader<&[u8]> {
    csv::ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
        .trim(csv::Trim::All)
        .from_reader(text.as_bytes())
}

/// The offset and the separator of the headings: the first row that names the most of the required columns.
fn find_headings(text: &str) -> Option<(usize, u8)> {
    let (mut best, mut most, mut offset) = (None, 0, 0);
    for line in text.split_inclusive('\n').take(MAX_TITLE_LINES) {
        for separator in SEPARATORS {
            // A quoted heading may go on in the next line.
            let may_split = line.as_bytes().contains(&separator) || line.contains('"');
            if !may_split || line.starts_with('#') && line.as_bytes().get(1) != Some(&separator) {
                continue;
            }
            let record = reader(&text[offset..], separator).into_records().next();
            let record = record.and_then(Result::ok).unwrap_or_default();
            let columns: Vec<Column> = record.iter().filter_map(Column::recognise).collect();
            let named = REQUIRED
                .iter()
                .filter(|fields| columns.iter().any(|it| fields.contains(&it.field)))
                .count();
            if named > most && record.len() > 1 {
                (best, most) = (Some((offset, separator)), named);
            }
        }
        if most == REQUIRED.len() {
            break;
        }
        offset += line.len();
    }
    best
}

pub(super) fn csv(text: &str) -> Result<Sheet, Mistake> {
    let Some((offset, separator)) = find_headings(text) else {
        let message = "has no headings; start with a row such as name,cores,memory,disk,price";
        return Err(Mistake::in_line(1, message));
    };
    let (body, mut line) = (&text[offset..], line_at(text, offset));
    let mut records = reader(body, separator).into_records().map_while(Result::ok);
    let headings = records.next().unwrap_or_default();
    let heading = |text: &str| Heading {
        line,
        text: text.to_owned(),
    };
    let mut sheet = Sheet {
        headings: headings.iter().map(heading).collect(),
        separator: Some(separator),
        ..Sheet::default()
    };
    let is_data = |record: &csv::StringRecord| {
        let is_rule = |cell: &str| cell.chars().all(|c| "-:=".contains(c));
        !record.iter().all(is_rule) && !record[0].starts_with('#') && !record.iter().eq(&headings)
    };
    let mut counted = 0;
    for record in records.filter(is_data).take(MAX_ROWS + 1) {
        // The position of a record includes the empty lines before it.
        let start = record.position().map_or(0, |at| at.byte() as usize);
        let empty = body.bytes().skip(start).take_while(|byte| *byte == b'\n');
        let start = start + empty.count();
        let passed = body.as_bytes().get(counted..start).unwrap_or_default();
        line += passed.split(|byte| *byte == b'\n').count() - 1;
        counted = start;
        if record.iter().skip(headings.len()).any(|it| !it.is_empty()) {
            let message =
                "the row has more cells than headings; quote cells that contain the separator";
            let column = (headings.len() + 1).to_string();
            sheet.mistakes.push(Mistake::at(line, &column, message));
            continue;
        }
        let cells = (0..headings.len()).map(|column| Cell {
            line,
            column,
            text: unquoted(record.get(column).unwrap_or_default()).to_owned(),
            is_number: false,
        });
        sheet.rows.push(Row {
            line,
            cells: cells.collect(),
        });
    }
    Ok(sheet)
}

/// Removes the quotes that remain after a space, and those of Excel's `="text"`.
fn unquoted(cell: &str) -> &str {
    let opened = cell.strip_prefix("=\"").or_else(|| cell.strip_prefix('"'));
    opened.and_then(|it| it.strip_suffix('"')).unwrap_or(cell)
}

pub(super) fn toml(text: &str) -> Result<Sheet, Mistake> {
    let document = DeTable::parse(text).map_err(|error| {
        let line = line_at(text, error.span().map_or(0, |span| span.start));
        Mistake::in_line(line, error.message())
    })?;
    let mut sheet = Sheet::default();
    for (key, value) in document.get_ref() {
        let (line, key) = (line_at(text, key.span().start), key.get_ref());
        if key == "traffic_price" {
            let price = scalar(value.get_ref()).and_then(|text| Amount::plain(&text));
            let invalid = || Mistake::at(line, key, "expected a price per GB, such as 0.02");
            sheet.traffic_price = Some(price.ok_or_else(invalid)?);
            continue;
        }
        let unknown = || {
            let message =
                "unknown key; expected traffic_price, and a [[node]] table for each node type";
            Mistake::at(line, key, message)
        };
        let items = value.get_ref().as_array().ok_or_else(unknown)?;
        for item in items.iter().take(MAX_ROWS + 1) {
            let mut cells = Vec::new();
            for (key, value) in item.get_ref().as_table().ok_or_else(unknown)? {
                let line = line_at(text, key.span().start);
                cells.push(Cell {
                    line,
                    column: sheet.column(key.get_ref(), line),
                    text: scalar(value.get_ref())
                        .unwrap_or_else(|| text.get(value.span()).unwrap_or("?").to_owned()),
                    is_number: matches!(value.get_ref(), DeValue::Float(_)),
                });
            }
            let line = line_at(text, item.span().start);
            sheet.rows.push(Row { line, cells });
        }
    }
    Ok(sheet)
}

fn scalar(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) if number.radix() == 10 => Some(number.as_str().to_owned()),
        DeValue::Float(number) => Some(number.as_str().parse::<f64>().ok()?.to_string()),
        _ => None,
    }
}

impl Sheet {
    /// The index of a heading, which is added if it is new.
    fn column(&mut self, text: &str, line: usize) -> usize {
        let known = self.headings.iter().position(|it| it.text == text);
        known.unwrap_or_else(|| {
            let text = text.to_owned();
            self.headings.push(Heading { line, text });
            self.headings.len() - 1
        })
    }
}
