//! The report of a plan: the answer, what to do with it, and the other candidates.

mod answer;
mod notes;
mod tables;

use std::io::{self, Write};

use tidegate_report::Column;

pub(super) use self::notes::replace_notes;
use super::catalog::Period;
use super::{Design, Plan, Survive};
use crate::{Document, Study};

impl Study for Plan {
    fn document(&self) -> Document {
        let mut document = Document::new(&self.header, "Plan");
        document.details.push(self.assumed_load.clone());
        match (&self.recommended, &self.closest) {
            (Some(best), _) => self.present(best, &mut document),
            (None, Some(closest)) if !self.header.partial => self.refuse(closest, &mut document),
            (None, _) => {}
        }
        document.details.extend(self.remarks.iter().cloned());
        self.tabulate(&mut document);
        document
    }

    fn columns(&self) -> Vec<Column> {
        let accepted = self.recommended.iter().chain(&self.alternatives);
        let accepted =
            accepted.map(|it| (&it.node_type, it.nodes, it.cores, it.streams, it.cost, None));
        let rejected = self.rejected.iter().map(|it| {
            (
                &it.node_type,
                it.nodes,
                it.cores,
                it.streams,
                it.cost,
                Some(&it.reason),
            )
        });
        let rows: Vec<_> = accepted.chain(rejected).collect();
        let rows = || rows.iter();
        vec![
            Column::texts("node_type", rows().map(|it| Some(it.0.clone())).collect()),
            Column::numbers("nodes", rows().map(|it| Some(it.1.into())).collect()),
            Column::numbers("cores", rows().map(|it| Some(it.2.into())).collect()),
            Column::numbers("streams", rows().map(|it| Some(it.3.into())).collect()),
            Column::numbers("cost", rows().map(|it| Some(it.4)).collect()),
            Column::texts("reason", rows().map(|it| it.5.cloned()).collect()),
        ]
    }

    fn write_json(&self, out: &mut dyn Write) -> io::Result<()> {
        Ok(serde_json::to_writer_pretty(out, self)?)
    }

    fn attachments(&self) -> &[(String, String)] {
        &self.files
    }
}

impl Plan {
    /// `one node down`.
    pub(super) const fn failure(&self) -> Option<&'static str> {
        match self.survive {
            Survive::Node => Some("one node down"),
            Survive::Zone => Some("one zone down"),
            Survive::None => None,
        }
    }

    pub(super) const fn cost_unit(&self) -> &'static str {
        match (&self.catalog, self.cost_period) {
            (None, _) => "in cores",
            (_, Some(Period::Hour)) => "per hour",
            (_, Some(Period::Month)) => "per month",
            (_, None) => "",
        }
    }
}

fn window(design: &Design) -> Option<String> {
    let list = |figure: fn(&(u16, u8)) -> String| {
        let mut figures: Vec<_> = design.windows.iter().map(figure).collect();
        if figures.iter().all(|it| *it == figures[0]) {
            figures.truncate(1);
        }
        figures.join("/")
    };
    let (flows, acks) = (list(|it| it.0.to_string()), list(|it| it.1.to_string()));
    let plural = if acks == "1" { "" } else { "s" };
    (!flows.is_empty()).then(|| format!("flow {flows}, {acks} outstanding ack{plural}"))
}
