//! The heat maps of a study of many workloads.

use std::collections::BTreeSet;

use tidegate_report::chart::{Chart, HeatMap, Unit};

use super::findings::{Choice, Regret, Regrets};
use super::score::Rank;

const MAX_ROWS: usize = 12;
const MAX_COLUMNS: usize = 5;

impl Regrets {
    pub(super) fn charts(&self) -> Vec<Chart> {
        let mut charts = Vec::new();
        if !self.compares_policies {
            let title = match self.ranked_by {
                Rank::P95 => "p95 regret of the carried workloads",
                Rank::Mean => "Weighted mean regret of the carried workloads",
            };
            charts.push(self.by_setting("regret", title, |it| self.ranked_by.of(it)));
            let failures = |regret: &Regret| Some(regret.not_carried as f64);
            charts.push(self.by_setting("not-carried", "Workloads not carried", failures));
        }
        charts.push(self.by_workload());
        charts
    }

    fn by_setting(
        &self,
        name: &'static str,
        title: &str,
        value: impl Fn(&Regret) -> Option<f64>,
    ) -> Chart {
        let window = |choice: &Choice| choice.flow.zip(choice.outstanding_acks);
        let best = self.recommended.as_ref().and_then(window);
        let flows: BTreeSet<_> = self
            .flows
            .iter()
            .copied()
            .chain(best.map(|(flow, _)| flow))
            .collect();
        let flows: Vec<_> = flows.into_iter().collect();
        let caption = format!("{title}, by flow and outstanding acks");
        let mut map = HeatMap::new(
            self.header.caption(name, &caption),
            ("flow", flows.iter().map(u16::to_string).collect()),
            (
                "outstanding acks",
                (1..=3).map(|acks: u8| acks.to_string()).collect(),
            ),
            Unit::Count,
            false,
        );
        for choice in self.shortlist(usize::MAX) {
            let Some((flow, acks)) = window(choice) else {
                continue;
            };
            let (Ok(column), row) = (flows.binary_search(&flow), usize::from(acks) - 1) else {
                continue;
            };
            match value(&choice.regret) {
                Some(value) => map.cell(column, row, value),
                None => map.note(column, row, "none"),
            }
            if best == Some((flow, acks)) {
                map.outline(column, row);
            }
        }
        map.chart()
    }

    /// The workloads that are hardest for the recommendation, and then for each baseline.
    fn by_workload(&self) -> Chart {
        let choices = self.shortlist(MAX_COLUMNS.saturating_sub(self.baselines.len()));
        let mut rest = self.hardest();
        let mut rows: Vec<_> = rest.drain(..rest.len().min(MAX_ROWS / 2)).collect();
        let rivals = self.baselines.iter().cycle();
        for rival in rivals.take(rest.len().min(MAX_ROWS / 2)) {
            let regret = |at: &usize| rest[*at].regrets[&rival.name].unwrap_or(f64::INFINITY);
            let worst = (0..rest.len()).max_by(|a, b| regret(a).total_cmp(&regret(b)));
            rows.extend(worst.map(|at| rest.remove(at)));
        }
        rows.reverse();
        let mut map = HeatMap::new(
            self.header
                .caption("workloads", "Regret of the workloads that decide"),
            (
                self.subject(),
                choices.iter().map(|it| it.name.clone()).collect(),
            ),
            ("", rows.iter().map(|one| one.name.clone()).collect()),
            Unit::Count,
            false,
        );
        for (column, choice) in choices.iter().enumerate() {
            for (row, workload) in rows.iter().enumerate() {
                match workload.regrets[&choice.name] {
                    Some(regret) => map.cell(column, row, regret),
                    None => map.note(column, row, "not carried"),
                }
            }
        }
        map.chart()
    }
}
