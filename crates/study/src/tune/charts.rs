//! The charts of a tuning.

use std::collections::BTreeSet;

use tidegate_report::chart::{Chart, HeatMap, Plot, Scale, Unit};

use super::Tuning;
use super::ranking::Candidate;
use super::setting::OUTSTANDING_ACKS;
use crate::document::spaced;
use crate::sample::Status;

/// A heat map with more flows than this is too narrow for its figures.
const MAX_COLUMNS: usize = 10;

impl Tuning {
    pub(super) fn charts(&self) -> Vec<Chart> {
        let latency = format!("p99 {}{}", self.latency, self.without_faults());
        let throughput = self.throughput_label();
        if self.search.is_fast() {
            vec![
                self.heat_map("latency-map", &latency, Unit::Nanoseconds, Candidate::p99),
                self.heat_map("throughput-map", throughput, Unit::Count, Candidate::peak),
                self.pareto_plot(),
            ]
        } else {
            vec![
                self.curve("latency", &latency, Unit::Nanoseconds, Candidate::p99),
                self.curve("throughput", throughput, Unit::Count, Candidate::peak),
            ]
        }
    }

    /// A figure of the async windows that carry the load.
    fn curve(
        &self,
        name: &'static str,
        label: &str,
        unit: Unit,
        value: fn(&Candidate) -> f64,
    ) -> Chart {
        let mut plot = Plot::new(
            self.header.caption(name, &format!("{label} by window")),
            Scale::new("in_flight", Unit::Count),
            Scale::new(&label.to_lowercase(), unit),
        );
        let is_shown =
            |one: &Candidate| one.summary.status <= Status::MissesSlo && !one.setting.per_group;
        let shown = self.candidates.iter().filter(|one| is_shown(one));
        let points: Vec<(f64, f64)> = shown.map(|one| (one.window(), value(one))).collect();
        plot.line("windows that carry the load", &points);
        for (role, one) in self.roles().filter(|(_, one)| is_shown(one)) {
            plot.highlight(&format!("{role} {}", one.setting), one.window(), value(one));
        }
        plot.chart()
    }

    fn without_faults(&self) -> &'static str {
        if self.outage_sets_p99 {
            " without faults"
        } else {
            ""
        }
    }

    fn throughput_label(&self) -> &'static str {
        if self.search.is_open_loop() {
            "Peak throughput (msg/s)"
        } else {
            "Throughput (msg/s)"
        }
    }

    /// The coarse grid, and a column for the recommended flow.
    fn heat_map(
        &self,
        name: &'static str,
        label: &str,
        unit: Unit,
        value: fn(&Candidate) -> f64,
    ) -> Chart {
        let best = self
            .recommended
            .as_ref()
            .filter(|best| !best.setting.per_group);
        let grid = &self.search.sizes;
        let shown = spaced(grid.len(), MAX_COLUMNS)
            .into_iter()
            .map(|index| grid[index]);
        let flows: BTreeSet<u16> = shown
            .chain(best.map(|best| best.setting.window.size()))
            .collect();
        let mut map = HeatMap::new(
            self.header
                .caption(name, &format!("{label} by flow and outstanding acks")),
            ("flow", flows.iter().map(u16::to_string).collect()),
            (
                "outstanding acks",
                OUTSTANDING_ACKS.iter().map(u8::to_string).collect(),
            ),
            unit,
            matches!(unit, Unit::Count),
        );
        for (column, flow) in flows.into_iter().enumerate() {
            let settings = self.search.template.windows_of_size(flow);
            for (row, setting) in settings.into_iter().enumerate() {
                let best = best.filter(|best| best.setting.window == setting.window);
                match self.search.candidates.get(&setting).or(best) {
                    Some(one) if one.summary.status >= Status::Failed => {
                        map.note(column, row, one.summary.status.label());
                    }
                    // Its latency only reflects the length of the run.
                    Some(one)
                        if one.summary.status == Status::Overloaded
                            && matches!(unit, Unit::Nanoseconds) =>
                    {
                        map.note(column, row, "overload");
                    }
                    Some(one) => map.cell(column, row, value(one)),
                    None => {}
                }
                if best.is_some() {
                    map.outline(column, row);
                }
            }
        }
        map.chart()
    }

    fn pareto_plot(&self) -> Chart {
        let mut plot = Plot::new(
            self.header.caption(
                "pareto",
                "Latency against throughput, for each flow/acks setting",
            ),
            Scale::linear(&self.throughput_label().to_lowercase(), Unit::Count),
            Scale::new(
                &format!("{} p99{}", self.latency, self.without_faults()),
                Unit::Nanoseconds,
            ),
        );
        let point = |one: &Candidate| (one.peak(), one.p99());
        let working = self
            .candidates
            .iter()
            .filter(|one| one.summary.status <= Status::MissesSlo);
        plot.scatter(
            "settings that carry the load",
            &working.map(point).collect::<Vec<_>>(),
        );
        let front = self
            .pareto_front
            .iter()
            .map(|setting| point(&self.search.candidates[setting]));
        plot.line("Pareto front", &front.collect::<Vec<_>>());
        for (role, one) in self
            .roles()
            .filter(|(_, one)| one.summary.status < Status::Failed)
        {
            plot.highlight(&format!("{role} {}", one.setting), one.peak(), one.p99());
        }
        plot.chart()
    }
}
