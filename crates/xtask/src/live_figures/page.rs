//! The page of tables.

use std::fmt::Write as _;

use super::cells::{API, BASELINES, FAULTS, FLOWS};
use super::{CellFigures, Figures, RunFigures};

pub(super) fn of(figures: &Figures) -> String {
    let mut text = format!(
        "# Measurements on real servers\n\n\
         Results of the files in `workloads/` on {}. The servers, one process each, and the publishers\n\
         share one machine with {} cores and communicate over loopback. Measured on {} with `make live-tables`,\n\
         which generates this page. `results/live-figures.json` contains every run and its command.\n\
         Use these figures to compare publishing modes. They do not predict the capacity of another cluster.\n\n\
         ![Throughput by publishing mode](live-throughput.svg)\n",
        figures.server, figures.processors, figures.measured
    );
    throughput(figures, &mut text);
    latency(figures, &mut text);
    flows(figures, &mut text);
    api(figures, &mut text);
    faults(figures, &mut text);
    text
}

fn cells<'a>(figures: &'a Figures, table: &'a str) -> impl Iterator<Item = &'a CellFigures> {
    figures.cells.iter().filter(move |cell| cell.table == table)
}

/// Names of rows or columns in the order in which they first come.
fn names<'a>(
    figures: &'a Figures,
    table: &'a str,
    name: fn(&CellFigures) -> &String,
) -> Vec<&'a String> {
    let mut names: Vec<&String> = Vec::new();
    for cell in cells(figures, table) {
        if !names.contains(&name(cell)) {
            names.push(name(cell));
        }
    }
    names
}

fn grid(
    figures: &Figures,
    table: &str,
    corner: &str,
    text: &mut String,
    content: impl Fn(&[RunFigures]) -> String,
) {
    let columns = names(figures, table, |cell| &cell.column);
    let rows = names(figures, table, |cell| &cell.row);
    write!(text, "\n| {corner} |").unwrap();
    for column in &columns {
        write!(text, " {column} |").unwrap();
    }
    text.push_str("\n|---|");
    text.push_str(&"---|".repeat(columns.len()));
    text.push('\n');
    for row in rows {
        write!(text, "| {row} |").unwrap();
        for column in &columns {
            let mut all = cells(figures, table);
            let cell = all.find(|cell| cell.row == *row && cell.column == **column);
            let shown = cell.map_or_else(|| "–".to_owned(), |cell| content(&cell.runs));
            write!(text, " {shown} |").unwrap();
        }
        text.push('\n');
    }
}

fn throughput(figures: &Figures, text: &mut String) {
    text.push_str(
        "\n## Throughput\n\n\
         Thousands of acked messages per second: median (min–max) of three two-second runs. Core publish has no\n\
         acks and no stream, so it shows the limit of a connection. Fast ingest requests flow 1,000 with two\n\
         outstanding acks, and is granted 500 divided by the number of publishers.\n",
    );
    grid(figures, BASELINES, "", text, |runs| {
        spread(runs, |run| run.messages_per_second / 1e3, thousands)
    });
}

fn latency(figures: &Figures, text: &mut String) {
    text.push_str(
        "\n## Ack latency\n\n\
         Milliseconds from sending a message to the ack that covers it: p50 / p99, as medians of the same runs.\n\
         Publishers run in a closed loop, so this is queueing delay that they cause themselves. The commit\n\
         acknowledges all messages of an atomic batch.\n",
    );
    grid(figures, BASELINES, "", text, |runs| {
        if runs.iter().all(|run| run.ack_max_ns == 0) {
            return "–".to_owned();
        }
        let at = |of: fn(&RunFigures) -> u64| milliseconds(median(runs, |run| of(run) as f64));
        format!(
            "{} / {}",
            at(|run| run.ack_p50_ns),
            at(|run| run.ack_p99_ns)
        )
    });
}

fn flows(figures: &Figures, text: &mut String) {
    text.push_str(
        "\n## Requested flow\n\n\
         Thousands of messages per second for one fast publisher, with 128 B messages and two outstanding acks.\n",
    );
    grid(figures, FLOWS, "Flow", text, |runs| {
        spread(runs, |run| run.messages_per_second / 1e3, thousands)
    });
}

fn api(figures: &Figures, text: &mut String) {
    text.push_str(
        "\n## API latency under load\n\n\
         Milliseconds: p50 / p90 / max of about sixty calls per operation, 100 ms apart. The target in ADR-50 is\n\
         at most two seconds.\n\n\
         ![Latency of API calls on three servers](live-api.svg)\n",
    );
    let columns: Vec<&CellFigures> = cells(figures, API).collect();
    text.push_str("\n| Call |");
    for column in &columns {
        write!(text, " {} |", column.column).unwrap();
    }
    text.push_str("\n|---|");
    text.push_str(&"---|".repeat(columns.len()));
    text.push('\n');
    let operations = columns.iter().flat_map(|cell| &cell.runs);
    let operations: std::collections::BTreeSet<&String> =
        operations.flat_map(|run| run.api_ns.keys()).collect();
    for operation in operations {
        write!(text, "| {operation} |").unwrap();
        for cell in &columns {
            let at = |index: usize| {
                let of =
                    |run: &RunFigures| run.api_ns.get(operation).map_or(0.0, |it| it[index] as f64);
                milliseconds(median(&cell.runs, of))
            };
            write!(text, " {} / {} / {} |", at(0), at(1), at(2)).unwrap();
        }
        text.push('\n');
    }
    text.push_str("| *messages per second* |");
    for cell in &columns {
        let rate = median(&cell.runs, |run| run.messages_per_second);
        let shown = if cell.runs.iter().all(|run| run.published > 1) {
            thousands(rate / 1e3) + " k"
        } else {
            "–".to_owned()
        };
        write!(text, " {shown} |").unwrap();
    }
    text.push('\n');
}

fn faults(figures: &Figures, text: &mut String) {
    text.push_str(
        "\n## Faults\n\n\
         Three servers, three replicas and 16 publishers, each sending 250 messages of 128 B per second. Ranges are\n\
         min / median / max over all runs. Every stream was read back: no acked message was missing, none was stored\n\
         twice, and in gap mode ok every loss had been reported.\n\n\
         | Fault | Gap mode | Runs | As expected | Time without a leader | Longest publisher wait | Messages lost | Batches committed | Other batches |\n\
         |---|---|---|---|---|---|---|---|---|\n",
    );
    for cell in cells(figures, FAULTS) {
        let runs = &cell.runs;
        let of = |name: &str| -> u64 {
            let endings = runs.iter().flat_map(|run| run.endings.iter());
            endings
                .filter(|(word, _)| *word == name)
                .map(|(_, batches)| batches)
                .sum()
        };
        let all: u64 = runs.iter().flat_map(|run| run.endings.values()).sum();
        let leaderless: Vec<f64> = runs
            .iter()
            .filter_map(|run| run.leaderless_ns.map(|duration| duration as f64))
            .collect();
        let lost = |run: &RunFigures| run.lost.unwrap_or(0) as f64;
        writeln!(
            text,
            "| {} | {} | {} | {} | {} | {} | {} | {} | {} |",
            cell.row,
            cell.column,
            runs.len(),
            runs.iter().filter(|run| run.expected).count(),
            range(leaderless, duration),
            range(
                runs.iter().map(|run| run.longest_wait_ns as f64).collect(),
                duration
            ),
            range(runs.iter().map(lost).collect(), |lost| format!("{lost:.0}")),
            of("committed"),
            all - of("committed"),
        )
        .unwrap();
    }
}

fn sorted(mut values: Vec<f64>) -> Vec<f64> {
    values.sort_by(f64::total_cmp);
    values
}

pub(super) fn median(runs: &[RunFigures], of: impl Fn(&RunFigures) -> f64) -> f64 {
    tidegate_report::statistics::median(runs.iter().map(of)).expect("a cell has runs")
}

fn spread(
    runs: &[RunFigures],
    of: impl Fn(&RunFigures) -> f64,
    show: impl Fn(f64) -> String,
) -> String {
    let values = sorted(runs.iter().map(of).collect());
    let (min, max) = (values[0], values[values.len() - 1]);
    format!(
        "{} ({}–{})",
        show(values[values.len() / 2]),
        show(min),
        show(max)
    )
}

fn range(values: Vec<f64>, show: impl Fn(f64) -> String) -> String {
    let values = sorted(values);
    match values.as_slice() {
        [] => "–".to_owned(),
        values => {
            let (min, max) = (values[0], values[values.len() - 1]);
            let middle = values[values.len() / 2];
            format!("{} / {} / {}", show(min), show(middle), show(max))
        }
    }
}

fn thousands(value: f64) -> String {
    match value {
        value if value >= 100.0 => format!("{value:.0}"),
        value => format!("{value:.1}"),
    }
}

fn milliseconds(nanoseconds: f64) -> String {
    match nanoseconds / 1e6 {
        ms if ms >= 100.0 => format!("{ms:.0}"),
        ms if ms >= 10.0 => format!("{ms:.1}"),
        ms => format!("{ms:.2}"),
    }
}

fn duration(nanoseconds: f64) -> String {
    match nanoseconds / 1e6 {
        ms if ms >= 1_000.0 => format!("{:.2} s", ms / 1e3),
        ms => format!("{ms:.1} ms"),
    }
}
