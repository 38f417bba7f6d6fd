//! The charts of a plan.

use tidegate_report::chart::{Chart, Plot, Scale, Unit};
use tidegate_report::text::short;
use tidegate_scenario::SloMetric;

use super::format::share;
use super::{Design, Plan};

const OFFERED: &str = "offered rate (msg/s)";

impl Plan {
    pub(super) fn charts(&self, best: &Design) -> Vec<Chart> {
        let charts = [
            Some(self.utilisation_chart(best)),
            (!self.projections.latency.is_empty()).then(|| self.latency_chart()),
            (self.projections.growth.len() > 1).then(|| self.cost_chart()),
        ];
        charts.into_iter().flatten().collect()
    }

    fn utilisation_chart(&self, best: &Design) -> Chart {
        let resources = || best.utilisation.iter();
        let names = resources().map(|it| it.resource.to_owned()).collect();
        let mut plot = Plot::new(
            self.header
                .caption("utilisation", "Utilisation of the busiest node"),
            Scale::categories("resource", names),
            Scale::linear("highest over all placements", Unit::Fraction),
        );
        let degraded: Vec<_> = resources().map(|it| it.degraded).collect();
        let mut series = vec![("healthy", resources().map(|it| Some(it.healthy)).collect())];
        series.extend(self.failure().map(|label| (label, degraded)));
        plot.grouped_bars(&series);
        let target = self.target_utilisation;
        plot.threshold(&format!("target {}, except for CPU", share(target)), target);
        plot.chart()
    }

    fn latency_chart(&self) -> Chart {
        let mut plot = Plot::new(
            self.header
                .caption("latency", "Response time against offered rate"),
            Scale::linear(OFFERED, Unit::Count),
            Scale::new("response time p99", Unit::Nanoseconds),
        );
        for (label, is_degraded) in [(Some("healthy"), false), (self.failure(), true)] {
            let points = self
                .projections
                .latency
                .iter()
                .filter(|it| it.degraded == is_degraded);
            let points = points.filter_map(|it| Some((it.rate_per_second, it.p99_ns?)));
            if let Some(label) = label {
                plot.line(label, &points.collect::<Vec<_>>());
            }
        }
        for objective in &self.slo.objectives {
            if matches!(objective.metric, SloMetric::Latency(_)) {
                plot.threshold(&format!("SLO {objective}"), objective.limit);
            }
        }
        let rate = self.rate_per_second;
        plot.x_line(&format!("{} needed", short(rate)), rate);
        plot.chart()
    }

    fn cost_chart(&self) -> Chart {
        let mut plot = Plot::new(
            self.header
                .caption("cost", "Estimated cost as the load grows"),
            Scale::linear(OFFERED, Unit::Count),
            Scale::linear(format!("cost {}", self.cost_unit()).trim_end(), Unit::Count),
        );
        let growth = &self.projections.growth;
        let points = growth.iter().map(|it| (it.rate_per_second, it.cost));
        plot.line("", &points.collect::<Vec<_>>());
        let mut last = None;
        for point in growth {
            let label = format!("{} × {}", point.nodes, point.node_type);
            if last.replace(label.clone()).as_ref() != Some(&label) {
                plot.highlight(&label, point.rate_per_second, point.cost);
            }
        }
        plot.chart()
    }
}
