//! Exports to CSV, Parquet and the HdrHistogram interval log.
//!
//! A run's time series has one row per bucket. Unknown values are empty.

mod log;
mod table;

use std::sync::Arc;

use parquet::basic::{ConvertedType, Repetition, Type as PhysicalType};
use parquet::data_type::{ByteArray, ByteArrayType, DataType, DoubleType, Int64Type};
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::types::Type;

use super::{RunReport, RunResult, printable};
use table::{Values, columns};

pub use log::latency_log;
pub use table::Column;

impl RunReport {
    /// The time series as a table for [`csv`] or [`parquet()`].
    pub fn series_columns(&self) -> Vec<Column> {
        columns(self, &self.full_config().faults)
    }
}

/// A run's time series as CSV. A [`RunResult`] calls lame duck mode a restart; [`RunReport::series_columns`] does not.
pub fn series_csv(result: &RunResult) -> String {
    csv(&columns(result, &result.scenario_faults()))
}

/// A table as CSV with a header line. Unknown values are empty, and short columns are padded.
pub fn csv(columns: &[Column]) -> String {
    let line = |fields: Vec<String>| fields.join(",") + "\n";
    let mut text = line(columns.iter().map(|column| quoted(&column.name)).collect());
    for row in 0..row_count(columns) {
        let fields = columns.iter().map(|column| match &column.values {
            Values::Counts(values) => values.get(row)?.map(|value| value.to_string()),
            Values::Levels(values) => values.get(row)?.map(|value| value.to_string()),
            Values::Texts(values) => values.get(row)?.as_deref().map(quoted),
        });
        text += &line(fields.map(Option::unwrap_or_default).collect());
    }
    text
}

fn row_count(columns: &[Column]) -> usize {
    columns.iter().map(Column::len).max().unwrap_or(0)
}

/// Escapes a CSV field. A leading apostrophe keeps spreadsheets from evaluating it as a formula.
fn quoted(text: &str) -> String {
    let mut text = printable(text);
    if text.trim_start().starts_with(['=', '+', '-', '@']) {
        text.to_mut().insert(0, '\'');
    }
    if text.contains([',', ';', '"']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text.into_owned()
    }
}

/// A run's time series as Parquet. Every column is optional: counts are `INT64`, means and rates
/// `DOUBLE`, and text is UTF-8.
///
/// # Errors
/// The Parquet writer fails.
pub fn series_parquet(result: &RunResult) -> Result<Vec<u8>, ParquetError> {
    parquet(&columns(result, &result.scenario_faults()))
}

/// A table as a Parquet file. Unknown values are null, and short columns are padded.
///
/// # Errors
/// The Parquet writer fails.
pub fn parquet(columns: &[Column]) -> Result<Vec<u8>, ParquetError> {
    let fields = columns.iter().map(|Column { name, values }| {
        let (physical, converted) = match values {
            Values::Counts(_) => (PhysicalType::INT64, ConvertedType::NONE),
            Values::Levels(_) => (PhysicalType::DOUBLE, ConvertedType::NONE),
            Values::Texts(_) => (PhysicalType::BYTE_ARRAY, ConvertedType::UTF8),
        };
        Type::primitive_type_builder(name, physical)
            .with_repetition(Repetition::OPTIONAL)
            .with_converted_type(converted)
            .build()
            .map(Arc::new)
    });
    let schema = Type::group_type_builder("series").with_fields(fields.collect::<Result<_, _>>()?);
    let schema = Arc::new(schema.build()?);
    let length = row_count(columns);
    let properties = Arc::new(WriterProperties::new());
    let mut writer = SerializedFileWriter::new(Vec::new(), schema, properties)?;
    let mut rows = writer.next_row_group()?;
    for column in columns {
        match &column.values {
            // Counts of a result are at most 2^53.
            Values::Counts(values) => {
                write_column::<Int64Type, _>(&mut rows, length, values, |value| *value as i64)?;
            }
            Values::Levels(values) => {
                write_column::<DoubleType, _>(&mut rows, length, values, |value| *value)?;
            }
            Values::Texts(values) => {
                let bytes = |value: &String| ByteArray::from(value.as_str());
                write_column::<ByteArrayType, _>(&mut rows, length, values, bytes)?;
            }
        }
    }
    rows.close()?;
    writer.into_inner()
}

/// Writes the next column's values and definition levels.
fn write_column<T: DataType, V>(
    rows: &mut SerializedRowGroupWriter<'_, Vec<u8>>,
    length: usize,
    values: &[Option<V>],
    typed: impl Fn(&V) -> T::T,
) -> Result<(), ParquetError> {
    let Some(mut place) = rows.next_column()? else {
        return Ok(());
    };
    let known: Vec<T::T> = values.iter().flatten().map(typed).collect();
    let levels = values.iter().map(|value| i16::from(value.is_some()));
    let mut levels: Vec<i16> = levels.collect();
    levels.resize(length, 0);
    place
        .typed::<T>()
        .write_batch(&known, Some(&levels), None)?;
    place.close()
}

#[cfg(test)]
mod tests {
    use parquet::file::reader::{FileReader as _, SerializedFileReader};

    use super::*;
    use crate::synthetic::faulty_result;

    /// The cells of a table, starting with the header.
    fn cells(csv: &str) -> Vec<Vec<&str>> {
        csv.lines().map(|line| line.split(',').collect()).collect()
    }

    #[test]
    fn csv_and_parquet_have_the_same_table() {
        let result = faulty_result();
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
    fn any_table_is_exported_and_text_is_never_a_formula() {
        let table = [
            Column::numbers("publishers.0.flow", vec![Some(-1.5), Some(f64::NAN)]),
            Column::texts("@a, b", vec![Some("=1+1".to_owned())]),
        ];
        assert_eq!(csv(&table), "publishers.0.flow,\"'@a, b\"\n-1.5,'=1+1\n,\n");
        let reader =
            SerializedFileReader::new(bytes::Bytes::from(parquet(&table).unwrap())).unwrap();
        let rows: Vec<String> = reader
            .get_row_iter(None)
            .unwrap()
            .map(|row| row.unwrap().to_string())
            .collect();
        assert_eq!(
            rows,
            [
                "{publishers.0.flow: -1.5E0, @a, b: \"=1+1\"}",
                "{publishers.0.flow: null, @a, b: null}"
            ]
        );
    }

    #[test]
    fn escapes_untrusted_text() {
        assert_eq!(quoted("server 0"), "server 0");
        assert_eq!(quoted("a,\"b\"\n"), "\"a,\"\"b\"\"\\n\"");
        let mut result = faulty_result();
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
    fn older_results_have_same_columns() {
        let whole = faulty_result();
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
