//! Figures over time for other tools: CSV, Parquet, and an HdrHistogram interval log.
//!
//! One row is one bucket of the series; what is not known there is empty.

mod log;
mod table;

use std::fmt::Write as _;
use std::sync::Arc;

use parquet::data_type::{ByteArray, ByteArrayType, DataType, DoubleType, Int64Type};
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;

use super::{RunResult, printable};
use table::{Column, Values, columns};

pub use log::latency_log;

/// The figures over time as CSV, with a line of names.
pub fn series_csv(result: &RunResult) -> String {
    let columns = columns(result);
    let names: Vec<&str> = columns.iter().map(|column| &*column.name).collect();
    let mut text = names.join(",");
    text.push('\n');
    for row in 0..result.series.len() {
        for (place, column) in columns.iter().enumerate() {
            if place > 0 {
                text.push(',');
            }
            // Writing to memory does not fail.
            let _ = match &column.values {
                Values::Counts(values) => values[row].map(|value| write!(text, "{value}")),
                Values::Levels(values) => values[row].map(|value| write!(text, "{value}")),
                Values::Texts(values) => {
                    let value = values[row].as_ref();
                    value.map(|value| write!(text, "{}", quoted(value)))
                }
            };
        }
        text.push('\n');
    }
    text
}

/// A text as a field of a line.
fn quoted(text: &str) -> String {
    let text = printable(text);
    if text.contains([',', '"']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text.into_owned()
    }
}

/// The same as a Parquet file: every column optional, counts as `INT64`, means and rates as `DOUBLE`, texts as
/// strings.
///
/// # Errors
/// When the writer gives up.
pub fn series_parquet(result: &RunResult) -> Result<Vec<u8>, ParquetError> {
    let columns = columns(result);
    let mut schema = "message series {".to_owned();
    for Column { name, values } in &columns {
        let _ = match values {
            Values::Counts(_) => write!(schema, " OPTIONAL INT64 {name};"),
            Values::Levels(_) => write!(schema, " OPTIONAL DOUBLE {name};"),
            Values::Texts(_) => write!(schema, " OPTIONAL BYTE_ARRAY {name} (UTF8);"),
        };
    }
    schema.push_str(" }");
    let schema = Arc::new(parse_message_type(&schema)?);
    let properties = Arc::new(WriterProperties::new());
    let mut writer = SerializedFileWriter::new(Vec::new(), schema, properties)?;
    let mut rows = writer.next_row_group()?;
    for column in &columns {
        match &column.values {
            // Counts of a result are at most 2^53.
            Values::Counts(values) => {
                write_column::<Int64Type, _>(&mut rows, values, |value| *value as i64)?;
            }
            Values::Levels(values) => {
                write_column::<DoubleType, _>(&mut rows, values, |value| *value)?;
            }
            Values::Texts(values) => {
                let bytes = |value: &String| ByteArray::from(value.as_str());
                write_column::<ByteArrayType, _>(&mut rows, values, bytes)?;
            }
        }
    }
    rows.close()?;
    writer.into_inner()
}

/// Writes the next column: its values, and in which rows they stand.
fn write_column<T: DataType, V>(
    rows: &mut SerializedRowGroupWriter<'_, Vec<u8>>,
    values: &[Option<V>],
    typed: impl Fn(&V) -> T::T,
) -> Result<(), ParquetError> {
    let Some(mut place) = rows.next_column()? else {
        return Ok(());
    };
    let known: Vec<T::T> = values.iter().flatten().map(typed).collect();
    let there = values.iter().map(|value| i16::from(value.is_some()));
    let there: Vec<i16> = there.collect();
    place.typed::<T>().write_batch(&known, Some(&there), None)?;
    place.close()
}

#[cfg(test)]
mod tests {
    use parquet::file::reader::{FileReader as _, SerializedFileReader};

    use super::*;
    use crate::synthetic::trouble;

    /// The cells of a table, its names first.
    fn cells(csv: &str) -> Vec<Vec<&str>> {
        csv.lines().map(|line| line.split(',').collect()).collect()
    }

    #[test]
    fn csv_and_parquet_have_the_same_table() {
        let result = trouble();
        let csv = series_csv(&result);
        let lines = cells(&csv);
        assert_eq!(lines.len(), result.series.len() + 1);
        assert!(lines.iter().all(|line| line.len() == lines[0].len()));

        let file = bytes::Bytes::from(series_parquet(&result).unwrap());
        let reader = SerializedFileReader::new(file).unwrap();
        let rows = reader.get_row_iter(None).unwrap().map(Result::unwrap);
        let mut count = 0;
        for (row, line) in rows.zip(&lines[1..]) {
            count += 1;
            let columns = row.get_column_iter().zip(&lines[0]).zip(line);
            for (((name, value), expected_name), text) in columns {
                assert_eq!(name, expected_name);
                let value = value.to_string();
                let value = match value.trim_matches('"') {
                    "null" => "",
                    value => value,
                };
                let equal = value == *text
                    || value.parse::<f64>().ok() == text.parse::<f64>().ok() && !text.is_empty();
                assert!(equal, "{name}: {value} {text}");
            }
        }
        assert_eq!(count, result.series.len());
    }

    #[test]
    fn foreign_text_stays_in_its_field() {
        assert_eq!(quoted("server 0"), "server 0");
        assert_eq!(quoted("a,\"b\"\n"), "\"a,\"\"b\"\"\\n\"");
        let mut result = trouble();
        result.leader_changes[0].leader = Some("a,b\nc".to_owned());
        let api = result.series.api["update"].clone();
        let operation = "x INT64; } message {,\n";
        result.series.api.insert(operation.to_owned(), api);
        let csv = series_csv(&result);
        assert_eq!(csv.lines().count(), result.series.len() + 1);
        assert!(csv.contains("api_x_INT64____message_____answered"), "{csv}");
        series_parquet(&result).unwrap();
        latency_log(&result).unwrap().unwrap();
    }

    #[test]
    fn a_result_without_what_later_versions_keep_has_the_same_columns() {
        let whole = trouble();
        let mut old = whole.clone();
        old.series.stored.clear();
        old.series.pings.clear();
        old.series.response_time_ns = Default::default();
        let (whole, old) = (series_csv(&whole), series_csv(&old));
        let (whole, old) = (cells(&whole), cells(&old));
        assert_eq!(whole[0], old[0]);
        let place = whole[0].iter().position(|name| *name == "stored").unwrap();
        assert_eq!((old[1][place], old[1][0]), ("", "0"));
        assert!(!whole[1][place].is_empty());
    }
}
