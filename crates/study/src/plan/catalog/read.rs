//! Interprets the rows of a catalogue as node types.

use std::collections::BTreeSet;

use tidegate_core::units::{BitRate, Bytes};
use tidegate_report::printable;
use tidegate_scenario::{DiskSpec, InputError};

use super::cells::{Reading, is_placeholder};
use super::columns::{Column, Field, REQUIRED};
use super::locale::Locale;
use super::mistake::{Mistake, error, shown};
use super::sheet::{self, Cell, MAX_ROWS, Row, Sheet};
use super::{Catalog, Entry, HOURS_PER_MONTH, Period, modest_disk};

/// Larger nodes count as this many cores, the most that a scenario allows.
const MAX_CORES: u16 = 1_024;

pub(super) fn parse_bytes(file: &str, bytes: &[u8]) -> Result<Catalog, InputError> {
    let text = sheet::decode(bytes).map_err(|mistake| error(file, false, vec![mistake]))?;
    parse(file, &text)
}

pub(super) fn parse(file: &str, text: &str) -> Result<Catalog, InputError> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let text = text.trim_end_matches('\u{1a}').replace('\r', "\n");
    let is_toml = match file.to_lowercase().rsplit_once('.') {
        Some((_, "toml")) => true,
        Some((_, "csv" | "tsv")) => false,
        _ => text.lines().any(|line| line.starts_with('[')),
    };
    let sheet = if is_toml {
        sheet::toml(&text)
    } else {
        sheet::csv(&text)
    };
    let sheet = sheet.map_err(|mistake| vec![mistake]);
    let catalog = sheet.and_then(|sheet| interpret(file, sheet));
    catalog.map_err(|mistakes| error(file, is_toml, mistakes))
}

fn interpret(file: &str, mut sheet: Sheet) -> Result<Catalog, Vec<Mistake>> {
    if let Some(row) = sheet.rows.get(MAX_ROWS) {
        let message = format!("has more than {MAX_ROWS} node types; remove some");
        return Err(vec![Mistake::in_line(row.line, &message)]);
    }
    let mistakes = std::mem::take(&mut sheet.mistakes);
    let headings = sheet.headings.iter();
    let columns: Vec<_> = headings.map(|it| Column::recognise(&it.text)).collect();
    let mut reader = Reader {
        locale: Locale::of(&sheet, &columns),
        sheet: &sheet,
        used: BTreeSet::new(),
        columns,
        mistakes,
        currency: None,
        catalog: Catalog {
            file: printable(file).into_owned(),
            traffic_price: sheet.traffic_price,
            entries: Vec::new(),
            period: None,
            ignored_columns: Vec::new(),
            skipped_lines: Vec::new(),
            describes_disks: false,
        },
    };
    reader.check_headings();
    let rows = sheet.rows.iter();
    let mut rows: Vec<Priced> = rows.filter_map(|row| reader.read_row(row)).collect();
    reader.check_names(&mut rows);
    reader.unify_periods(&mut rows);
    reader.finish(rows)
}

/// A node type whose price is still for the period that its row gave.
struct Priced {
    line: usize,
    entry: Entry,
    hours: Option<f64>,
}

struct Reader<'a> {
    sheet: &'a Sheet,
    /// One for each heading.
    columns: Vec<Option<Column>>,
    /// The indices of those that some row was read from.
    used: BTreeSet<usize>,
    locale: Locale,
    currency: Option<&'static str>,
    catalog: Catalog,
    mistakes: Vec<Mistake>,
}

impl<'a> Reader<'a> {
    fn refuse_heading(&mut self, column: usize, message: &str) {
        let heading = &self.sheet.headings[column];
        let mistake = Mistake::at(heading.line, &heading.text, message);
        if !self.mistakes.contains(&mistake) {
            self.mistakes.push(mistake);
        }
    }

    fn refuse(&mut self, cell: &Cell, message: &str) {
        let heading = &self.sheet.headings[cell.column].text;
        self.mistakes.push(Mistake::at(cell.line, heading, message));
    }

    fn check_headings(&mut self) {
        let sheet = self.sheet;
        let mut fields: Vec<Field> = self.columns.iter().flatten().map(|it| it.field).collect();
        for (index, heading) in sheet.headings.iter().enumerate() {
            match &self.columns[index] {
                Some(column) if column.field == Field::StoragePrice => {
                    let mut unit = column.unit.iter();
                    if column.hours.is_some_and(|hours| hours != HOURS_PER_MONTH)
                        || unit.any(|unit| !unit.eq_ignore_ascii_case("gb"))
                    {
                        self.refuse_heading(index, "give the price of storage per GB and month");
                    }
                }
                Some(_) => {}
                None => {
                    // In TOML, the other tables may have the right key.
                    let is_lacking = |it: &Field| sheet.separator.is_none() || !fields.contains(it);
                    if let Some(meant) = Field::misspelt_as(&heading.text).filter(is_lacking) {
                        let message =
                            format!("unknown column; did you mean `{}`?", meant.heading());
                        self.refuse_heading(index, &message);
                        fields.push(meant);
                    }
                }
            }
        }
        if let Some(first) = sheet.headings.first().filter(|_| sheet.separator.is_some()) {
            for required in REQUIRED {
                if !required.iter().any(|field| fields.contains(field)) {
                    self.mistakes.push(missing(first.line, required[0]));
                }
            }
        }
    }

    /// The cell of a row for each field, in the order of the fields, and the second best name.
    fn select(&mut self, row: &'a Row) -> (Vec<(Column, &'a Cell)>, Option<&'a Cell>) {
        let cells = row.cells.iter();
        let mut cells: Vec<(Column, &Cell)> = cells
            .filter_map(|cell| Some((self.columns[cell.column].clone()?, cell)))
            .collect();
        // Of an hourly and a monthly price, the monthly one is what a node that always runs costs.
        let order = |it: &Column| (it.field, it.rank, it.hours != Some(HOURS_PER_MONTH));
        cells.sort_by_key(|(column, _)| order(column));
        for pair in cells.windows(2) {
            let [(first, kept), (second, cell)] = pair else {
                continue;
            };
            if order(first) == order(second) && first.hours == second.hours && first.rank == 0 {
                let other = shown(&self.sheet.headings[kept.column].text);
                let message = format!("means the same as \"{other}\"; remove one");
                self.refuse_heading(cell.column, &message);
            }
        }
        let second = cells.get(1).filter(|(it, _)| it.field == Field::Name);
        let alias = second.map(|(_, cell)| *cell);
        cells.dedup_by_key(|(column, _)| column.field);
        self.used.extend(cells.iter().map(|(_, cell)| cell.column));
        (cells, alias)
    }

    /// `None` for a row that is skipped.
    fn read_row(&mut self, row: &'a Row) -> Option<Priced> {
        let (mut cells, alias) = self.select(row);
        let filled = row.cells.iter().filter(|cell| !cell.text.is_empty());
        let is_caption = filled.count() == 1 && self.sheet.separator.is_some();
        let is_unpriced = cells.iter().any(|(column, cell)| {
            column.field == Field::Price && !cell.text.is_empty() && is_placeholder(&cell.text)
        });
        if is_caption || is_unpriced {
            self.catalog.skipped_lines.push(row.line);
            return None;
        }
        let is_empty = |column: &Column, cell: &Cell| match column.field {
            Field::Name => ["", "-"].contains(&cell.text.as_str()),
            _ => is_placeholder(&cell.text),
        };
        for fields in REQUIRED {
            let own = || cells.iter().filter(|(it, _)| fields.contains(&it.field));
            match own().next() {
                Some((_, cell)) if own().all(|(column, cell)| is_empty(column, cell)) => {
                    self.refuse(cell, "is empty; every node type needs one");
                }
                None if self.sheet.separator.is_none() => {
                    self.mistakes.push(missing(row.line, fields[0]));
                }
                _ => {}
            }
        }
        cells.retain(|(column, cell)| !is_empty(column, cell));
        let mut priced = Priced {
            line: row.line,
            entry: Entry::default(),
            hours: None,
        };
        priced.entry.alias = alias.map(|it| it.text.clone()).filter(|it| !it.is_empty());
        let has = |field| cells.iter().any(|(column, _)| column.field == field);
        if has(Field::DiskThroughput) && has(Field::DiskIops) {
            priced.entry.disk = Some(DiskSpec::default());
        }
        for (column, cell) in &cells {
            let reading = self.locale.read(column, cell);
            let stored =
                reading.and_then(|reading| self.store(column, cell, &reading, &mut priced));
            if let Err(why) = stored {
                let value = shown(&cell.text);
                if why.starts_with(&format!("\"{value}\"")) {
                    self.refuse(cell, &why);
                } else {
                    self.refuse(cell, &format!("\"{value}\" is invalid; {why}"));
                }
            }
        }
        Some(priced)
    }

    fn store(
        &mut self,
        column: &Column,
        cell: &Cell,
        reading: &Reading,
        priced: &mut Priced,
    ) -> Result<(), String> {
        let entry = &mut priced.entry;
        let number = reading.value.unwrap_or_default();
        let whole = reading.value.map(|value| value as u64);
        match column.field {
            Field::Name => entry.name.clone_from(&cell.text),
            Field::Cores | Field::Vcpus => {
                let per_core = if reading.is_virtual { 2 } else { 1 };
                entry.cores = (number as u16 / per_core).clamp(1, MAX_CORES);
                entry.counts_vcpus = reading.is_virtual;
                entry.is_half_core = reading.is_virtual && whole == Some(1);
            }
            Field::Memory => entry.memory = whole.map(Bytes),
            Field::Nic => {
                entry.nic = whole.map(BitRate);
                entry.is_nic_vague = reading.is_vague;
            }
            Field::Disk | Field::DiskSize => {
                entry.disk_size = entry.disk_size.or(whole);
                entry.disk = reading.disk.or(entry.disk);
                self.catalog.describes_disks |= reading.is_described;
            }
            Field::DiskThroughput | Field::DiskIops => {
                entry.is_disk_partial |= entry.disk.is_none();
                let disk = entry.disk.get_or_insert_with(modest_disk);
                if column.field == Field::DiskIops {
                    disk.iops = number as u64;
                } else {
                    disk.bytes_per_second = number as u64;
                }
            }
            Field::Price => {
                entry.price = number;
                priced.hours = reading.hours.or(column.hours);
            }
            Field::PriceUnit => priced.hours = priced.hours.or(reading.hours),
            Field::StoragePrice => entry.storage_price = reading.value,
            Field::CpuSpeed => entry.cpu_speed = reading.value,
        }
        match reading.currency {
            Some(own) if *self.currency.get_or_insert(own) != own => {
                Err("it is in another currency than the first price; convert it".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Names must differ. Where they do not and a second column of names does, that one is used.
    fn check_names(&mut self, rows: &mut [Priced]) {
        let distinct = |name: fn(&Entry) -> Option<&String>| {
            let names = rows.iter().filter_map(|row| name(&row.entry));
            let names: BTreeSet<String> = names.map(|it| it.to_ascii_lowercase()).collect();
            names.len() == rows.len()
        };
        if !distinct(|entry| Some(&entry.name)) && distinct(|entry| entry.alias.as_ref()) {
            for row in rows.iter_mut() {
                row.entry.name = row.entry.alias.take().unwrap_or_default();
            }
        }
        let mut names = BTreeSet::new();
        for row in rows.iter().filter(|row| !row.entry.name.is_empty()) {
            if !names.insert(row.entry.name.to_ascii_lowercase()) {
                let name = shown(&row.entry.name);
                let message = format!("\"{name}\" is listed twice; keep one row, or rename it");
                self.mistakes.push(Mistake::at(row.line, "name", &message));
            }
        }
    }

    /// Converts the prices to hours if the first is hourly, and otherwise to months.
    fn unify_periods(&mut self, rows: &mut [Priced]) {
        let Some(first) = rows.iter().find_map(|row| row.hours) else {
            return;
        };
        let (period, hours) = if first == 1.0 {
            (Period::Hour, 1.0)
        } else {
            (Period::Month, HOURS_PER_MONTH)
        };
        self.catalog.period = Some(period);
        for row in rows {
            match row.hours {
                Some(own) => row.entry.price *= hours / own,
                None if row.entry.price > 0.0 => {
                    let message = "has no period, unlike other prices; add per hour or per month";
                    self.mistakes.push(Mistake::at(row.line, "price", message));
                }
                None => {}
            }
        }
    }

    fn finish(mut self, rows: Vec<Priced>) -> Result<Catalog, Vec<Mistake>> {
        if rows.is_empty() && self.mistakes.is_empty() {
            let message = "lists no node type; each needs a name, cores and a price";
            self.mistakes
                .push(match self.catalog.skipped_lines.first() {
                    Some(line) => Mistake::in_line(*line, message),
                    None => Mistake::of_file(message),
                });
        }
        if !self.mistakes.is_empty() {
            return Err(self.mistakes);
        }
        let headings = self.sheet.headings.iter().enumerate();
        let ignored =
            headings.filter(|(index, it)| !self.used.contains(index) && !it.text.is_empty());
        Ok(Catalog {
            entries: rows.into_iter().map(|row| row.entry).collect(),
            ignored_columns: ignored.map(|(_, heading)| shown(&heading.text)).collect(),
            ..self.catalog
        })
    }
}

fn missing(line: usize, field: Field) -> Mistake {
    Mistake::at(line, field.heading(), "is missing; add it")
}
