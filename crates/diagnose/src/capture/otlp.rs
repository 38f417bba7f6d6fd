//! Reads OTLP JSON lines, as the OpenTelemetry Collector's file exporter writes them. Each holds many log records.

use serde_json::Value;

use super::decoration::collector_time;
use super::source::SourceLine;

/// Whether a line starts an export request.
pub(super) fn is_request(line: &[u8]) -> bool {
    line.strip_prefix(b"{")
        .is_some_and(|rest| rest.trim_ascii_start().starts_with(b"\"resourceLogs\""))
}

/// The bodies of the records in the request on line `number`, unless its JSON is invalid.
pub(super) fn records(line: &[u8], number: u64) -> Option<Vec<SourceLine>> {
    let request: Value = serde_json::from_slice(line).ok()?;
    let records = items(&request["resourceLogs"])
        .flat_map(|resource| items(&resource["scopeLogs"]))
        .flat_map(|scope| items(&scope["logRecords"]));
    let lines = records.map(|record| {
        let body = &record["body"];
        // A structured body is searched like any other JSON entry.
        let text = body["stringValue"]
            .as_str()
            .map_or_else(|| body.to_string(), str::to_owned);
        SourceLine {
            text: text.into_bytes(),
            number,
            at: ["timeUnixNano", "observedTimeUnixNano"]
                .into_iter()
                .find_map(|key| collector_time(record[key].as_str()?)),
            is_cut: false,
            is_json: true,
        }
    });
    Some(lines.collect())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
