//! Decides whether `1.920` or `1,920` is nearly two or nearly two thousand.
//!
//! The evidence, strongest first: how the rest of the column is written, which reading a real node could have, how
//! large the rest of the column is, how the rest of the file is written, and the file's separator. Without any, the
//! cell is refused.

use std::ops::RangeInclusive;

use super::HOURS_PER_MONTH;
use super::cells::{self, Reading};
use super::columns::{Column, Field};
use super::number::{Amount, DecimalMark};
use super::sheet::{Cell, Sheet};

/// A reading fits a column if it is within this factor of the others. The two readings are 1,000 times apart.
const NEAR: f64 = 10.0;
const MARKS: [DecimalMark; 2] = [DecimalMark::Point, DecimalMark::Comma];

/// What the unambiguous cells of a column, or of a file, show.
#[derive(Clone, Default)]
struct Evidence {
    marks: Vec<DecimalMark>,
    values: Option<RangeInclusive<f64>>,
}

impl Evidence {
    fn add_mark(&mut self, mark: DecimalMark) {
        if !self.marks.contains(&mark) {
            self.marks.push(mark);
        }
    }

    fn add_value(&mut self, value: f64) {
        let known = self.values.take().unwrap_or(value..=value);
        self.values = Some(known.start().min(value)..=known.end().max(value));
    }

    fn mark(&self) -> Option<DecimalMark> {
        self.marks
            .first()
            .copied()
            .filter(|_| self.marks.len() == 1)
    }

    fn is_near(&self, value: f64) -> bool {
        let mut known = self.values.iter();
        known.any(|known| (known.start() / NEAR..=known.end() * NEAR).contains(&value))
    }
}

/// How a file writes its numbers.
pub(super) struct Locale {
    columns: Vec<Evidence>,
    file: Evidence,
    separator: Option<u8>,
}

impl Locale {
    /// `columns` has an entry for each heading of the sheet.
    pub(super) fn of(sheet: &Sheet, columns: &[Option<Column>]) -> Self {
        let mut locale = Self {
            columns: vec![Evidence::default(); columns.len()],
            file: Evidence::default(),
            separator: sheet.separator,
        };
        for cell in sheet.rows.iter().flat_map(|row| &row.cells) {
            let Some(column) = &columns[cell.column] else {
                continue;
            };
            let [with_point, with_comma] = MARKS.map(|mark| cells::read(column, &cell.text, mark));
            let Some(value) = with_point.as_ref().ok().and_then(|reading| reading.value) else {
                continue;
            };
            let evidence = &mut locale.columns[cell.column];
            if with_point == with_comma || cell.is_number {
                evidence.add_value(value);
            }
            if let Some(mark) = Amount::find(&cell.text).and_then(|amount| amount.mark()) {
                evidence.add_mark(mark);
                locale.file.add_mark(mark);
            }
        }
        locale
    }

    /// Reads a cell as its column implies.
    pub(super) fn read(&self, column: &Column, cell: &Cell) -> Result<Reading, String> {
        let [with_point, with_comma] = MARKS.map(|mark| cells::read(column, &cell.text, mark));
        if with_point == with_comma || cell.is_number {
            return with_point;
        }
        let evidence = &self.columns[cell.column];
        let mark = match (evidence.mark(), &with_point, &with_comma) {
            (Some(mark), ..) => mark,
            (None, Ok(point), Ok(comma)) => self.choose(column, cell, [point, comma]).ok_or(
                "it could have decimals or thousands; write it without a thousands separator, and not with \
                 exactly three decimals",
            )?,
            (None, Err(_), Ok(_)) => DecimalMark::Comma,
            (None, _, Err(_)) => DecimalMark::Point,
        };
        match mark {
            DecimalMark::Point => with_point,
            DecimalMark::Comma => with_comma,
        }
    }

    /// `readings` are those with each of [`MARKS`].
    fn choose(&self, column: &Column, cell: &Cell, readings: [&Reading; 2]) -> Option<DecimalMark> {
        let values = [readings[0].value?, readings[1].value?];
        let only = |fits: &dyn Fn(f64) -> bool| match values.map(fits) {
            [true, false] => Some(DecimalMark::Point),
            [false, true] => Some(DecimalMark::Comma),
            _ => None,
        };
        let larger = values[0].max(values[1]);
        let usual = usual_values(column, readings[0]);
        // Nobody gives these to three decimals where the number could be whole.
        let is_whole = matches!(
            column.field,
            Field::DiskIops | Field::Disk | Field::DiskSize | Field::Nic
        );
        if is_whole && usual.contains(&larger) {
            return only(&|value| value == larger);
        }
        let evidence = &self.columns[cell.column];
        let mark = only(&|value| usual.contains(&value))
            .or_else(|| only(&|value| evidence.is_near(value)));
        if mark.is_some() || !evidence.marks.is_empty() {
            return mark;
        }
        if let Some(mark) = self.file.mark() {
            return Some(mark);
        }
        // Spreadsheets separate cells with semicolons where the comma is the decimal mark. People who type them, and
        // tabs, say less, so the cell itself must agree.
        let fraction = only(&|value| value < larger)?;
        let of_currency = match readings[0].currency {
            Some("$" | "£" | "¥") => Some(DecimalMark::Point),
            Some("€") if !cell.text.starts_with('€') => Some(DecimalMark::Comma),
            _ => None,
        };
        let mark = match self.separator {
            Some(b';') => Some(DecimalMark::Comma).filter(|mark| *mark == fraction),
            Some(b',') | None => Some(DecimalMark::Point),
            Some(_) => of_currency.or_else(|| (fraction == DecimalMark::Point).then_some(fraction)),
        }?;
        // Monthly prices rarely have three decimals.
        let is_monthly = readings[0].hours.or(column.hours) >= Some(HOURS_PER_MONTH);
        let is_doubtful = is_monthly && mark == fraction;
        (of_currency.is_none_or(|own| own == mark) && !is_doubtful).then_some(mark)
    }
}

/// The figures that nodes on sale have, with a wide margin.
fn usual_values(column: &Column, reading: &Reading) -> RangeInclusive<f64> {
    let is_hourly = reading.hours.or(column.hours) == Some(1.0);
    let is_large_unit = matches!(reading.currency, None | Some("$" | "€" | "£" | "chf"));
    match column.field {
        Field::Memory => 2.5e8..=4e13,
        Field::Nic => 1e8..=8e11,
        Field::Disk | Field::DiskSize => 1e10..=4e14,
        Field::DiskThroughput => 2e7..=1e11,
        Field::Price if is_hourly && is_large_unit => 0.0..=999.0,
        Field::StoragePrice => 0.0..=999.0,
        _ => 0.0..=f64::MAX,
    }
}
