//! Validates what a result's types cannot express: equal column lengths, decodable histograms and
//! plausible numbers. Charts and reports rely on these checks.

use serde_json::Value;

use super::{RunReport, RunResult};
use tidegate_observe::measure::{Distribution, LatencySeries};
use tidegate_scenario::facade::Scenario;

/// The upper bound on any count or duration; 104 days in nanoseconds.
const MAX_VALUE: f64 = (1_u64 << 53) as f64;
/// More buckets over time than any version of tidegate has written.
const MAX_BUCKETS: usize = 10_000;
/// Keys exempt from the range check. They are validated as in a scenario file.
const EXEMPT_KEYS: [&str; 3] = ["seed", "config", "extensions"];

/// The invalid key and the reason.
pub(super) type Implausible = (String, String);

/// Checks a run, and `value`, which it was read from.
pub(super) fn check(run: &RunReport, value: &Value) -> Result<(), Implausible> {
    let kept = value.as_object().into_iter().flatten();
    for (key, value) in kept.filter(|(key, _)| !EXEMPT_KEYS.contains(&key.as_str())) {
        check_numbers(value, &mut key.clone())?;
    }
    check_columns(run)?;
    let mut all = distributions(run);
    let stored = run.details.stored_latency_ns.iter();
    all.extend(stored.map(|latency| ("stored_latency_ns".to_owned(), latency)));
    for (index, (key, distribution)) in all.iter().enumerate() {
        // Decoding is slow, and a group's distributions are often those of the run.
        if !all[..index.min(2)]
            .iter()
            .any(|(_, checked)| checked == distribution)
        {
            check_distribution(key, distribution)?;
        }
    }
    let parts = [
        ("gap_rate", Some(run.gap_rate)),
        ("fairness", run.fairness),
        ("stall_time_ns.share", Some(run.stall_time_ns.share)),
    ];
    let groups = run.groups.iter().map(|group| ("groups", group.fairness));
    for (key, part) in parts.into_iter().chain(groups) {
        if let Some(part) = part.filter(|part| *part > 1.0) {
            return implausible(key, format!("{part} is above 1; expected a fraction"));
        }
    }
    Ok(())
}

/// Validates the settings of a run as those of a scenario file.
pub(super) fn check_config(run: &RunReport) -> Result<(), Implausible> {
    Scenario::from_setup("", run.setup())
        .map(|_| ())
        .map_err(|error| {
            let key = error.key.map_or_else(String::new, |key| format!(".{key}"));
            (format!("config{key}"), error.message)
        })
}

fn implausible<T>(key: &str, why: impl Into<String>) -> Result<T, Implausible> {
    Err((key.to_owned(), why.into()))
}

/// Checks the range of every number in `value`, which is at `path`.
fn check_numbers(value: &Value, path: &mut String) -> Result<(), Implausible> {
    let length = path.len();
    match value {
        // The only signed field of a result.
        Value::Number(_) if path.ends_with(".clock_offset_ns") => Ok(()),
        Value::Number(number) => match number.as_f64() {
            Some(number) if (0.0..=MAX_VALUE).contains(&number) => Ok(()),
            _ => implausible(
                path,
                format!("{number} is out of range; expected 0 to 2^53"),
            ),
        },
        Value::Array(items) => items.iter().enumerate().try_for_each(|(index, item)| {
            path.push_str(&format!("[{index}]"));
            let checked = check_numbers(item, path);
            path.truncate(length);
            checked
        }),
        Value::Object(object) => object.iter().try_for_each(|(key, value)| {
            path.push('.');
            path.push_str(key);
            let checked = check_numbers(value, path);
            path.truncate(length);
            checked
        }),
        Value::Null | Value::Bool(_) | Value::String(_) => Ok(()),
    }
}

fn check_columns(run: &RunResult) -> Result<(), Implausible> {
    let series = &run.series;
    let mut columns = vec![
        series.acknowledged.len(),
        series.acknowledged_bytes.len(),
        series.gaps.len(),
        series.missing.len(),
        series.errors.len(),
        series.in_flight_mean.len(),
        series.in_flight_max.len(),
        series.blocked_mean.len(),
    ];
    // These columns may be absent from older results and from live runs.
    let later = [series.stored.len(), series.pings.len()];
    columns.extend(later.into_iter().filter(|length| *length > 0));
    for api in series.api.values() {
        columns.extend([api.answered.len(), api.failed.len()]);
    }
    if columns.iter().any(|length| *length != series.len()) {
        return implausible("series", "its columns differ in length");
    }
    check_latencies("ack_latency_ns", &series.ack_latency_ns, series.len())?;
    if series.response_time_ns != LatencySeries::default() {
        check_latencies("response_time_ns", &series.response_time_ns, series.len())?;
    }
    for (operation, api) in &series.api {
        let key = format!("api.{operation}.latency_ns");
        check_latencies(&key, &api.latency_ns, series.len())?;
    }
    for (index, server) in run.servers.iter().enumerate() {
        let key = format!("servers[{index}]");
        if !server.is_whole() {
            return implausible(&key, "its columns differ in length");
        }
        if server.at_ns.len() > MAX_BUCKETS {
            return implausible(&key, format!("has more than {MAX_BUCKETS} entries"));
        }
    }
    let flow = &run.flow;
    if flow.min.len() != flow.mean.len() || flow.max.len() != flow.mean.len() {
        return implausible("flow", "its columns differ in length");
    }
    for (key, length, bucket_ns) in [
        ("series", series.len(), series.bucket_ns),
        ("flow", flow.mean.len(), flow.bucket_ns),
    ] {
        if length > MAX_BUCKETS {
            return implausible(
                key,
                format!("has {length} buckets; the maximum is {MAX_BUCKETS}"),
            );
        }
        if length > 0 && bucket_ns == 0 {
            return implausible(key, "its buckets have zero width");
        }
    }
    if flow.mean.len() != series.len() || (!series.is_empty() && flow.bucket_ns != series.bucket_ns)
    {
        return implausible("flow", "its buckets do not match `series`");
    }
    Ok(())
}

/// Results of earlier versions have no histograms over time.
fn check_latencies(name: &str, latency: &LatencySeries, buckets: usize) -> Result<(), Implausible> {
    let percentiles = [&latency.p50, &latency.p90, &latency.p99, &latency.max];
    if percentiles.iter().any(|column| column.len() != buckets) {
        return implausible("series", "its columns differ in length");
    }
    let key = format!("series.{name}.hdr_histogram_v2");
    let kept = latency.hdr_histogram_v2.len();
    if kept > 0 && kept != buckets {
        return implausible(&key, "its length differs from the other columns");
    }
    for index in 0..kept.min(MAX_BUCKETS) {
        if latency.histogram(index).is_err() {
            return implausible(
                &format!("{key}[{index}]"),
                "not a base64 HdrHistogram in V2 encoding with two digits",
            );
        }
    }
    Ok(())
}

fn distributions(run: &RunResult) -> Vec<(String, &Distribution)> {
    let mut all = vec![
        ("ack_latency_ns".to_owned(), &run.ack_latency_ns),
        ("response_time_ns".to_owned(), &run.response_time_ns),
        ("stall_time_ns.waits".to_owned(), &run.stall_time_ns.waits),
    ];
    for (index, group) in run.consumers.iter().enumerate() {
        all.push((
            format!("consumers[{index}].end_to_end_latency_ns"),
            &group.end_to_end_latency_ns,
        ));
    }
    let open_loop = run.open_loop_response_time_ns.iter();
    all.extend(open_loop.map(|latency| ("open_loop_response_time_ns".to_owned(), latency)));
    let socket = run.socket_latency_ns.iter();
    all.extend(socket.map(|latency| ("socket_latency_ns".to_owned(), latency)));
    for (index, group) in run.groups.iter().enumerate() {
        let key = |name| format!("groups[{index}].{name}");
        all.push((key("ack_latency_ns"), &group.ack_latency_ns));
        let socket = group.socket_latency_ns.iter();
        all.extend(socket.map(|latency| (key("socket_latency_ns"), latency)));
        all.push((key("response_time_ns"), &group.response_time_ns));
    }
    if let Some(generator) = &run.generator {
        all.push(("generator.wake_lag_ns".to_owned(), &generator.wake_lag_ns));
    }
    let calls = run.api_latency_ns.iter();
    all.extend(calls.map(|(call, latency)| (format!("api_latency_ns.{call}"), latency)));
    all
}

fn check_distribution(key: &str, distribution: &Distribution) -> Result<(), Implausible> {
    let Distribution {
        count,
        min,
        p50,
        p90,
        p99,
        p999,
        max,
        ..
    } = *distribution;
    if ![min, p50, p90, p99, p999, max].is_sorted() {
        return implausible(key, "its percentiles are not in ascending order");
    }
    if count > 0 {
        distribution
            .histogram()
            .map_err(|why| (key.to_owned(), why.to_string()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::ResultFile;
    use crate::synthetic::faulty_result;

    /// The error from parsing a result after applying `change`.
    fn error(change: impl FnOnce(&mut Value)) -> Option<String> {
        let mut value = serde_json::to_value(faulty_result()).unwrap();
        change(&mut value);
        let read = ResultFile::parse("r.json", &value.to_string());
        read.err().map(|error| error.to_string())
    }

    #[test]
    fn rejects_impossible_numbers() {
        assert_eq!(error(|_| {}), None);
        assert_eq!(error(|run| run["seed"] = u64::MAX.into()), None);
        for key in [
            "/duration_ns",
            "/window/until_ns",
            "/series/bucket_ns",
            "/series/end_ns",
            "/series/acknowledged/0",
            "/totals/published",
            "/totals/errors/10167",
            "/stalls/0/at_ns",
            "/cost/wall_ns",
        ] {
            let changed = error(|run| match run.pointer_mut(key) {
                Some(number) => *number = u64::MAX.into(),
                None => run["totals"]["errors"]["10167"] = u64::MAX.into(),
            });
            let changed = changed.unwrap();
            assert!(
                changed.contains("18446744073709551615 is out of range; expected 0 to 2^53"),
                "{key}: {changed}"
            );
            let dotted = key.replace('/', ".").replace(".0", "[0]");
            assert!(
                changed.starts_with(&format!("r.json: {}", &dotted[1..])),
                "{changed}"
            );
        }
        let number = |change: fn(&mut Value)| error(change).unwrap();
        let negative = number(|run| run["throughput"]["messages_per_second"] = json!(-1.0));
        assert!(negative.contains("-1.0 is out of range"), "{negative}");
        let huge = number(|run| run["series"]["in_flight_mean"][0] = json!(1e300));
        assert!(huge.contains("series.in_flight_mean[0]: "), "{huge}");
    }

    #[test]
    fn rejects_inconsistent_results() {
        type Change = fn(&mut Value);
        let cases: [(Change, &str); 14] = [
            (
                |run| run["series"]["stored"] = json!([1]),
                "series: its columns differ in length",
            ),
            (
                |run| run["series"]["api"]["update"]["failed"] = json!([]),
                "series: its columns differ in length",
            ),
            (
                |run| {
                    run["series"]["response_time_ns"]["hdr_histogram_v2"][3] = json!("AAAA");
                },
                "series.response_time_ns.hdr_histogram_v2[3]: not a base64",
            ),
            (
                |run| run["series"]["ack_latency_ns"]["hdr_histogram_v2"] = json!(["AAAA"]),
                "series.ack_latency_ns.hdr_histogram_v2: its length differs",
            ),
            (
                |run| run["series"]["ack_latency_ns"]["hdr_histogram_v2"][3] = json!("AAAA"),
                "series.ack_latency_ns.hdr_histogram_v2[3]: not a base64",
            ),
            (
                |run| run["gap_rate"] = json!(1.5),
                "gap_rate: 1.5 is above 1",
            ),
            (|run| run["fairness"] = json!(2.0), "fairness: 2 is above 1"),
            (
                |run| run["series"]["bucket_ns"] = json!(0),
                "series: its buckets have zero width",
            ),
            (
                |run| run["ack_latency_ns"]["p50"] = json!(1_u64 << 50),
                "ack_latency_ns: its percentiles are not in ascending order",
            ),
            (
                |run| run["groups"][0]["ack_latency_ns"]["count"] = json!(1),
                "groups[0].ack_latency_ns: `hdr_histogram_v2` is not a base64",
            ),
            (
                |run| run["flow"]["mean"] = json!(vec![1.0; 10_001]),
                "flow: its columns differ in length",
            ),
            (
                |run| run["flow"] = json!({ "bucket_ns": 1, "mean": [], "min": [], "max": [] }),
                "flow: its buckets do not match `series`",
            ),
            (
                |run| run["config"]["publishers"][0]["flow"] = json!(0),
                "config.publishers[0].flow: 0 is out of range",
            ),
            (
                |run| run["config"]["time_limit"] = json!("0s"),
                "config.time_limit: ",
            ),
        ];
        for (change, part) in cases {
            let error = error(change).unwrap();
            assert!(error.contains(part), "{part}: {error}");
        }
    }
}
