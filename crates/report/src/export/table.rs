//! Table columns, and the table of all of a run's time series on one time axis.
//!
//! Timestamped values go into the interval that contains them.

use crate::RunResult;
use crate::fault_activity::active_faults;
use tidegate_observe::measure::{
    ApiSeries, ConsumerSample, LatencySeries, MOMENTS, ServerSeries, rounded,
};
use tidegate_scenario::Fault;

/// A named column of a table to export. `None` is an unknown value.
#[derive(Clone, Debug)]
pub struct Column {
    pub(super) name: String,
    pub(super) values: Values,
}

impl Column {
    /// A column of numbers. Those that are not finite are unknown.
    pub fn numbers(name: &str, mut values: Vec<Option<f64>>) -> Self {
        for value in &mut values {
            *value = value.filter(|number| number.is_finite());
        }
        Self {
            name: name.to_owned(),
            values: Values::Levels(values),
        }
    }

    /// A column of strings.
    pub fn texts(name: &str, values: Vec<Option<String>>) -> Self {
        Self {
            name: name.to_owned(),
            values: Values::Texts(values),
        }
    }

    pub(super) fn len(&self) -> usize {
        match &self.values {
            Values::Counts(values) => values.len(),
            Values::Levels(values) => values.len(),
            Values::Texts(values) => values.len(),
        }
    }
}

/// One entry per row; `None` if unknown or not applicable.
#[derive(Clone, Debug)]
pub(super) enum Values {
    Counts(Vec<Option<u64>>),
    Levels(Vec<Option<f64>>),
    Texts(Vec<Option<String>>),
}

/// All columns: a fixed set up to `faults`, then those of the run's probes, servers and consumers.
pub(super) fn columns(result: &RunResult, faults: &[Fault]) -> Vec<Column> {
    let mut table = Table::new(result);
    table.add_messages();
    table.add_latencies();
    table.add_flow();
    table.add_leaders();
    table.add_faults(faults);
    for (operation, api) in &result.series.api {
        table.add_api(operation, api);
    }
    for (number, server) in result.servers.iter().enumerate() {
        table.add_server(number, server);
    }
    for (number, group) in result.consumers.iter().enumerate() {
        table.add_consumers(number, &group.series);
    }
    table.columns
}

/// Replaces everything but ASCII letters and digits with `filler`.
pub(super) fn plain(text: &str, filler: char) -> String {
    let plain = text.chars().map(|c| match c {
        'a'..='z' | 'A'..='Z' | '0'..='9' => c,
        _ => filler,
    });
    plain.collect()
}

struct Table<'r> {
    result: &'r RunResult,
    /// Start and end of each interval.
    spans: Vec<(u64, u64)>,
    columns: Vec<Column>,
}

impl<'r> Table<'r> {
    fn new(result: &'r RunResult) -> Self {
        let series = &result.series;
        let spans: Vec<(u64, u64)> = (0..series.len()).map(|row| series.span_of(row)).collect();
        let mut table = Self {
            result,
            spans,
            columns: Vec::new(),
        };
        let (from, to): (Vec<u64>, Vec<u64>) = table.spans.iter().copied().unzip();
        table.counts("from_ns", &from);
        table.counts("to_ns", &to);
        table
    }

    /// The interval that contains a timestamp. The last interval includes its end.
    fn row_of(&self, at: u64) -> Option<usize> {
        let row = self.spans.partition_point(|(from, _)| *from <= at);
        let row = row.checked_sub(1)?;
        (at <= self.spans[row].1).then_some(row)
    }

    fn add(&mut self, name: &str, values: Values) {
        let name = name.to_owned();
        self.columns.push(Column { name, values });
    }

    /// Pads a column to the table's length, since older results lack some columns.
    fn filled<T: Clone>(&self, values: impl Iterator<Item = Option<T>>) -> Vec<Option<T>> {
        let mut values: Vec<Option<T>> = values.take(self.spans.len()).collect();
        values.resize(self.spans.len(), None);
        values
    }

    fn counts(&mut self, name: &str, values: &[u64]) {
        let values = self.filled(values.iter().map(|value| Some(*value)));
        self.add(name, Values::Counts(values));
    }

    fn known_counts(&mut self, name: &str, values: &[Option<u64>]) {
        let values = self.filled(values.iter().copied());
        self.add(name, Values::Counts(values));
    }

    fn levels(&mut self, name: &str, values: impl Iterator<Item = Option<f64>>) {
        let values = self.filled(values);
        self.add(name, Values::Levels(values));
    }

    /// Adds a column of counts converted to rates per second.
    fn rates(&mut self, name: &str, values: &[u64]) {
        let rates = values.iter().zip(&self.spans).map(|(count, (from, to))| {
            let seconds = (to - from) as f64 / 1e9;
            (seconds > 0.0).then(|| rounded(*count as f64 / seconds, 3))
        });
        let rates: Vec<Option<f64>> = rates.collect();
        self.levels(name, rates.into_iter());
    }

    fn add_messages(&mut self) {
        let series = &self.result.series;
        self.rates("published_per_second", &series.published);
        self.rates("acknowledged_per_second", &series.acknowledged);
        self.rates("acknowledged_bytes_per_second", &series.acknowledged_bytes);
        self.rates("stored_per_second", &series.stored);
        for (name, column) in [
            ("published", &series.published),
            ("acknowledged", &series.acknowledged),
            ("acknowledged_bytes", &series.acknowledged_bytes),
            ("stored", &series.stored),
            ("gaps", &series.gaps),
            ("missing", &series.missing),
            ("errors", &series.errors),
            ("pings", &series.pings),
        ] {
            self.counts(name, column);
        }
        let mean = |values: &'r [f64]| values.iter().map(|value| Some(*value));
        self.levels("in_flight_mean", mean(&series.in_flight_mean));
        self.counts("in_flight_max", &series.in_flight_max);
        self.levels("blocked_mean", mean(&series.blocked_mean));
    }

    fn add_latencies(&mut self) {
        let series = &self.result.series;
        self.percentiles("ack_latency", &series.ack_latency_ns);
        self.percentiles("response_time", &series.response_time_ns);
    }

    fn percentiles(&mut self, of: &str, latency: &LatencySeries) {
        self.known_counts(&format!("{of}_p50_ns"), &latency.p50);
        self.known_counts(&format!("{of}_p90_ns"), &latency.p90);
        self.known_counts(&format!("{of}_p99_ns"), &latency.p99);
        self.known_counts(&format!("{of}_max_ns"), &latency.max);
    }

    fn add_flow(&mut self) {
        let flow = &self.result.flow;
        self.levels("flow_mean", flow.mean.iter().copied());
        for (name, column) in [("flow_min", &flow.min), ("flow_max", &flow.max)] {
            let values = column.iter().map(|flow| flow.map(u64::from));
            self.known_counts(name, &values.collect::<Vec<_>>());
        }
    }

    /// Adds the number of leader changes in each interval and the leader at its end.
    fn add_leaders(&mut self) {
        let changes = &self.result.leader_changes;
        let mut times = vec![Some(0); self.spans.len()];
        let mut leaders = vec![None; self.spans.len()];
        for (number, change) in changes.iter().enumerate() {
            let Some(row) = self.row_of(change.at_ns) else {
                continue;
            };
            times[row] = times[row].map(|times| times + 1);
            leaders[row..].fill(change.leader.clone());
            // The list of changes is truncated here, so later leaders are unknown.
            if number + 1 >= MOMENTS {
                times[row..].fill(None);
                leaders[row..].fill(None);
            }
        }
        self.add("leader_changes", Values::Counts(times));
        self.add("leader", Values::Texts(leaders));
    }

    /// Adds the active faults of each interval by index and action, as in `0:kill 2:cut`.
    fn add_faults(&mut self, faults: &[Fault]) {
        let mut rows = vec![None; self.spans.len()];
        for fault in active_faults(self.result, faults) {
            let mut hit = vec![false; self.spans.len()];
            for at in fault.timestamps {
                if let Some(row) = self.row_of(*at) {
                    hit[row] = true;
                }
            }
            if let Some((begin, end)) = fault.span {
                for (hit, (from, to)) in hit.iter_mut().zip(&self.spans) {
                    *hit |= begin < *to && *from < end;
                }
            }
            let word = format!("{}:{}", fault.number, fault.fault.action.word());
            for (row, _) in rows.iter_mut().zip(hit).filter(|(_, hit)| *hit) {
                *row = Some(match row.take() {
                    None => word.clone(),
                    Some(others) => format!("{others} {word}"),
                });
            }
        }
        self.add("faults", Values::Texts(rows));
    }

    fn add_api(&mut self, operation: &str, api: &ApiSeries) {
        let of = format!("api_{}", plain(operation, '_'));
        self.counts(&format!("{of}_answered"), &api.answered);
        self.counts(&format!("{of}_failed"), &api.failed);
        self.percentiles(&of, &api.latency_ns);
    }

    /// Adds a server's monitoring data, named by its index in `servers`.
    fn add_server(&mut self, number: usize, server: &ServerSeries) {
        let name = |figure: &str| format!("server_{number}_{figure}");
        let cpu = self.newest(server, &server.cpu_percent);
        self.levels(&name("cpu_percent"), cpu.into_iter());
        for (figure, column) in [
            ("memory_bytes", &server.memory_bytes),
            ("slow_consumers", &server.slow_consumers),
            ("connections", &server.connections),
            ("pending_bytes", &server.pending_bytes),
            ("api_requests", &server.api_requests),
            ("api_in_flight", &server.api_in_flight),
            ("raft_lag", &server.raft_lag),
        ] {
            let samples = self.newest(server, column);
            self.known_counts(&name(figure), &samples);
        }
        let leads = self.newest(server, &server.leads).into_iter();
        let leads: Vec<Option<u64>> = leads.map(|leads| leads.map(u64::from)).collect();
        self.known_counts(&name("leads"), &leads);
    }

    /// Adds a consumer group's samples to the interval in which they end. Later ones go into the last.
    fn add_consumers(&mut self, number: usize, samples: &[ConsumerSample]) {
        let [mut delivered, mut backlog, mut latency] =
            [(); 3].map(|()| vec![None; self.spans.len()]);
        let mut sampled_ns = vec![0.0; self.spans.len()];
        let end = self.spans.last().map_or(0, |(_, to)| *to);
        let starts = std::iter::once(0).chain(samples.iter().map(|sample| sample.at_ns));
        for (sample, from) in samples.iter().zip(starts) {
            let Some(row) = self.row_of(sample.at_ns.min(end)) else {
                continue;
            };
            delivered[row] = Some(sample.delivered.saturating_add(delivered[row].unwrap_or(0)));
            backlog[row] = sample.backlog.max(backlog[row]);
            latency[row] = sample.max_latency_ns.max(latency[row]);
            sampled_ns[row] += sample.at_ns.saturating_sub(from) as f64;
        }
        let rates = delivered.iter().zip(sampled_ns).map(|(count, ns)| {
            count
                .filter(|_| ns > 0.0)
                .map(|count| rounded(count as f64 * 1e9 / ns, 3))
        });
        let name = |metric: &str| format!("consumers_{number}_{metric}");
        self.levels(&name("delivered_per_second"), rates);
        self.known_counts(&name("delivered"), &delivered);
        self.known_counts(&name("backlog_max"), &backlog);
        self.known_counts(&name("end_to_end_max_ns"), &latency);
    }

    /// A server's last sample in each interval, if any.
    fn newest<T: Copy>(&self, server: &ServerSeries, column: &[Option<T>]) -> Vec<Option<T>> {
        let mut rows = vec![None; self.spans.len()];
        for (at_ns, value) in server.at_ns.iter().zip(column) {
            if let (Some(row), Some(value)) = (self.row_of(*at_ns), value) {
                rows[row] = Some(*value);
            }
        }
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::empty_record;
    use tidegate_observe::measure::{FaultTimes, LeaderChange, Series, ServerFigures};

    /// A run of 40 ns in four intervals, the last of them short.
    fn run() -> RunResult {
        let mut result = RunResult::new(empty_record());
        result.duration_ns = 35;
        result.series = Series {
            bucket_ns: 10,
            end_ns: 35,
            published: vec![0, 10, 20, 5],
            ..Series::default()
        };
        result
    }

    fn counts(result: &RunResult, name: &str) -> Vec<Option<u64>> {
        let mut columns = columns(result, &result.scenario_faults()).into_iter();
        match columns.find(|column| column.name == name).unwrap().values {
            Values::Counts(values) => values,
            Values::Levels(_) | Values::Texts(_) => panic!("{name} has no counts"),
        }
    }

    fn texts(result: &RunResult, name: &str) -> Vec<String> {
        let mut columns = columns(result, &result.scenario_faults()).into_iter();
        match columns.find(|column| column.name == name).unwrap().values {
            Values::Texts(values) => values.into_iter().map(Option::unwrap_or_default).collect(),
            Values::Counts(_) | Values::Levels(_) => panic!("{name} has no texts"),
        }
    }

    #[test]
    fn columns_are_documented_and_ordered() {
        let page = include_str!("../../../../docs/reference/results.md");
        let result = crate::synthetic::faulty_result();
        let all = columns(&result, &[]);
        for column in &all {
            let name = column.name.replace("_update_", "_OPERATION_");
            let name = name.replace("_purge_", "_OPERATION_");
            let name = (0..3).fold(name, |name, number| {
                name.replace(&format!("server_{number}_"), "server_N_")
            });
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
        let names = |columns: &[Column]| -> Vec<String> {
            columns.iter().map(|column| column.name.clone()).collect()
        };
        let of_every_run = names(&columns(&run(), &[]));
        assert_eq!(of_every_run.last().unwrap(), "faults");
        assert_eq!(names(&all)[..of_every_run.len()], of_every_run);
    }

    #[test]
    fn server_sample_maps_to_its_interval() {
        let mut result = run();
        let mut server = ServerSeries::new("n1".to_owned(), String::new());
        for (at_ns, connections) in [
            (10, Some(1)),
            (15, Some(2)),
            (19, None),
            (35, Some(4)),
            (36, Some(5)),
        ] {
            let value = ServerFigures {
                connections,
                leads: connections.map(|count| count > 1),
                ..ServerFigures::default()
            };
            server.push(at_ns, value);
        }
        result.servers = vec![server];
        let samples = counts(&result, "server_0_connections");
        assert_eq!(samples, [None, Some(2), None, Some(4)]);
        let leads = counts(&result, "server_0_leads");
        assert_eq!(leads, [None, Some(1), None, Some(1)]);
    }

    #[test]
    fn leader_column_follows_recorded_changes() {
        let mut result = run();
        let change = |at_ns, leader: Option<&str>| LeaderChange {
            at_ns,
            leader: leader.map(str::to_owned),
        };
        result.leader_changes = vec![change(12, None), change(13, Some("a")), change(30, None)];
        let times = counts(&result, "leader_changes");
        assert_eq!(times, [Some(0), Some(2), Some(0), Some(1)]);
        assert_eq!(texts(&result, "leader"), ["", "a", "a", ""]);
        result.leader_changes = vec![change(12, Some("a")); MOMENTS];
        let times = counts(&result, "leader_changes");
        assert_eq!(times, [Some(0), None, None, None]);
        assert_eq!(texts(&result, "leader"), ["", "", "", ""]);
    }

    #[test]
    fn faults_appear_in_active_intervals() {
        let mut result = run();
        let faults = serde_json::json!([
            { "action": "drop", "frame": "ping" },
            { "action": "cut", "from": "0s", "until": "1s" },
            { "action": "kill", "from": "1s" },
        ]);
        result.config.faults = serde_json::from_value(faults).unwrap();
        let times = |fault, at_ns, over_ns| FaultTimes {
            fault,
            count: 1,
            at_ns: vec![at_ns],
            last_ns: at_ns,
            over_ns,
            ..FaultTimes::default()
        };
        result.faults = vec![times(0, 20, None), times(1, 12, Some(30))];
        assert_eq!(texts(&result, "faults"), ["", "1:cut", "0:drop 1:cut", ""]);
    }

    #[test]
    fn consumer_columns_include_deliveries_after_the_load() {
        let mut group = tidegate_observe::measure::ConsumerSummary::default();
        for (at_ns, latency) in [(12, 7), (18, 3), (50, 9)] {
            let mut sample = ConsumerSample::default();
            (sample.at_ns, sample.delivered, sample.max_latency_ns) = (at_ns, 2, Some(latency));
            group.series.push(sample);
        }
        let mut result = run();
        result.consumers = vec![group];
        assert_eq!(
            counts(&result, "consumers_0_delivered"),
            [None, Some(4), None, Some(2)]
        );
        assert_eq!(
            counts(&result, "consumers_0_end_to_end_max_ns"),
            [None, Some(7), None, Some(9)]
        );
    }
}
