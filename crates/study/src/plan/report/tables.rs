//! The tables of a plan: its next steps, and the other candidates.

use std::collections::BTreeSet;

use tidegate_report::shell_word;

use super::window;
use crate::Document;
use crate::document::{Table, nanoseconds, or_dash};
use crate::plan::format::{decimal_size, price, share};
use crate::plan::summary::Rejection;
use crate::plan::{Plan, files};

/// The node types whose failure the summary explains. The page and the JSON list every candidate.
const SUMMARY_REJECTIONS: usize = 5;

impl Plan {
    pub(super) fn deployment_steps(&self) -> Table {
        let rows = self.steps.iter().enumerate();
        let rows =
            rows.map(|(index, it)| vec![format!("{}. {}", index + 1, it.step), it.action.clone()]);
        Table::new("Steps to deploy", &["step", "action"], rows)
    }

    pub(super) fn simulations(&self) -> Table {
        let scenarios = [
            ("healthy", files::SCENARIO),
            ("with the failure", files::DEGRADED),
        ];
        let rows = scenarios
            .into_iter()
            .filter(|(_, file)| self.files.iter().any(|(name, _)| name == file))
            .map(|(cluster, file)| {
                let path = shell_word(&self.folder.join(file).to_string_lossy());
                vec![cluster.to_owned(), format!("tidegate sim {path}")]
            });
        Table::new("To simulate the plan", &["cluster", "command"], rows)
    }

    pub(super) fn tabulate(&self, document: &mut Document) {
        if !self.alternatives.is_empty() {
            let rows = self.alternatives.iter().map(|it| {
                let busiest = it.bottleneck();
                vec![
                    format!("{} × {}", it.nodes, it.node_type),
                    price(it.cost),
                    it.streams.to_string(),
                    window(it).unwrap_or_default(),
                    or_dash(it.disk_bytes_per_node.map(|it| it as f64), decimal_size),
                    or_dash(it.degraded_p99_ns.or(it.p99_ns), nanoseconds),
                    busiest
                        .map(|it| format!("{} {}", it.resource, share(it.highest())))
                        .unwrap_or_default(),
                ]
            });
            let headings = [
                "nodes",
                "cost",
                "streams",
                "window",
                "disk",
                "p99",
                "bottleneck",
            ];
            document
                .tables
                .push(Table::new("Next-best plans", &headings, rows));
        }
        if self.rejected.is_empty() {
            return;
        }
        let row = |it: &Rejection| {
            let nodes = format!("{} × {}", it.nodes, it.node_type);
            vec![
                nodes,
                price(it.cost),
                it.streams.to_string(),
                it.reason.clone(),
            ]
        };
        let headings = ["nodes", "cost", "streams", "reason"];
        // Direct evidence explains more than what was inferred from it.
        let mut shown: Vec<&Rejection> = self.rejected.iter().collect();
        shown.sort_by_key(|it| !it.simulated);
        let mut seen = BTreeSet::new();
        shown.retain(|it| !it.inferred && seen.insert(&it.node_type));
        shown.truncate(SUMMARY_REJECTIONS);
        shown.sort_by(|a, b| b.cost.total_cmp(&a.cost));
        let title = match self.recommended {
            Some(_) => "Why cheaper plans fail (the largest tried of each node type)",
            None => "Why plans fail (the largest tried of each node type)",
        };
        document
            .tables
            .push(Table::new(title, &headings, shown.into_iter().map(row)));
        let all = self.rejected.iter().map(row);
        document
            .appendix
            .push(Table::new("Rejected plans", &headings, all));
    }
}
