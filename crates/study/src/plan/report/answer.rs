//! The sentences that present a plan, or say why there is none.

use tidegate_report::shell_word;
use tidegate_report::text::{byte_rate, byte_size, count, three_digits};
use tidegate_scenario::Storage;

use super::window;
use crate::Document;
use crate::capacity::nodes::Part;
use crate::document::{nanoseconds, rate};
use crate::plan::format::{between, decimal_size, period, price, share};
use crate::plan::summary::Rejection;
use crate::plan::{Design, Plan, counted};
use crate::warning::FAILOVER_FINDING;

const SECONDS_PER_DAY: f64 = 86_400.0;

impl Plan {
    pub(super) fn present(&self, best: &Design, document: &mut Document) {
        let label = match (self.header.partial, best.confirmed) {
            _ if self.projections.gives_up() => "Not deployable (failover.gives_up)",
            (false, _) => "Plan",
            (true, true) => "PARTIAL: plan",
            (true, false) => "PARTIAL: best plan so far, not fully checked",
        };
        let nodes = format!("{} × {}", best.nodes, best.node_type);
        let parts = [
            Some(format!("{nodes} ({})", best.hardware)),
            Some(counted(best.streams, "stream")),
            window(best),
        ];
        let parts: Vec<_> = parts.into_iter().flatten().collect();
        document.answer = format!("{label}: {}", parts.join(", "));
        document.success = best.confirmed;
        document.warnings.extend_from_slice(&best.warnings);
        let finding = self
            .projections
            .failover
            .iter()
            .find_map(|it| it.finding.as_ref());
        if finding.is_some() {
            document.warnings.push(FAILOVER_FINDING.to_owned());
        }
        let lines = [
            Some(self.cost(best)),
            self.bottleneck(best),
            self.latency(best),
            best.time_until_stored(),
            self.min_rate(),
            best.confirmed.then(|| self.headroom()),
            Some(Self::storage(best)),
            Self::retention(best),
            Some(self.memory_and_traffic(best)),
            best.data.replaces_messages.then(|| {
                "Warning: the limit per subject makes servers read and rewrite old blocks. The plan leaves room for that, \
                 but its latencies and disk traffic do not include it, so confirm it with full streams."
                    .to_owned()
            }),
            self.failover(),
            finding.map(|it| {
                format!("Warning: during a leader loss, {it}; `tidegate hunt` finds the cause.")
            }),
            best.confirmed.then(|| self.uncertainty()).flatten(),
        ];
        document.details.extend(lines.into_iter().flatten());
        let disk = best.disk_bytes_per_node.filter(|bytes| *bytes > 0);
        let tiles = [
            ("nodes", Some(nodes)),
            ("streams", Some(best.streams.to_string())),
            ("disk per node", disk.map(|it| decimal_size(it as f64))),
            ("cost", Some(self.amount(best.cost))),
            (
                "bottleneck",
                best.bottleneck()
                    .map(|it| format!("{} {}", it.resource, share(it.highest()))),
            ),
        ];
        let tiles = tiles.into_iter();
        document.tiles = tiles
            .filter_map(|(name, it)| Some((it?, name.to_owned())))
            .collect();
        document.charts = self.charts(best);
        if !self.projections.gives_up() {
            document.tables.push(self.deployment_steps());
        }
        let tables = if self.projections.gives_up() {
            &mut document.tables
        } else {
            &mut document.appendix
        };
        tables.push(self.simulations());
    }

    pub(super) fn refuse(&self, closest: &Rejection, document: &mut Document) {
        let failure = self.failure().map(|failure| format!(" with {failure}"));
        let slo = self
            .header
            .slo
            .as_ref()
            .map(|slo| format!(" and meets {slo}"));
        document.answer = format!(
            "No plan sustains {}{}{} within {} of its capacity",
            rate(self.rate_per_second),
            slo.unwrap_or_default(),
            failure.unwrap_or_default(),
            share(self.target_utilisation)
        );
        document.details.extend([
            format!(
                "Closest: {} × {} with {}, at a cost of {}.",
                closest.nodes,
                closest.node_type,
                counted(closest.streams, "stream"),
                self.amount(closest.cost)
            ),
            format!("Limited by: {}.", closest.reason),
        ]);
        if let Some(file) = &closest.file {
            let command = format!("tidegate sim {}", shell_word(file));
            document
                .details
                .push(format!("To run the closest: {command}"));
        }
    }

    fn amount(&self, cost: f64) -> String {
        let unit = self.catalog.as_ref().map_or("units", |_| self.cost_unit());
        format!("{} {unit}", price(cost)).trim_end().to_owned()
    }

    fn cost(&self, best: &Design) -> String {
        let costs = best.costs;
        let lacks_storage =
            costs.storage.is_none() && !best.has_own_disk && best.data.storage == Storage::File;
        let missing = [
            lacks_storage.then_some("storage"),
            (costs.traffic.is_none() && self.zones > 1).then_some("traffic between zones"),
        ];
        let missing = missing
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join(" and ");
        let mut text = format!("Cost: {}", self.amount(best.cost));
        if self.catalog.is_none() {
            text += ", where a core is 1";
        }
        let parts = [
            ("storage", costs.storage),
            ("traffic between zones", costs.traffic),
        ];
        let parts = parts.into_iter();
        let parts: Vec<_> = parts
            .filter_map(|(name, it)| Some(format!("{name} {}", price(it?))))
            .collect();
        if !parts.is_empty() {
            text += &format!(" (nodes {}, {})", price(costs.nodes), parts.join(", "));
        }
        if !missing.is_empty() {
            text += &format!(". It excludes {missing}");
        }
        match (&self.catalog, missing.is_empty()) {
            (None, _) => text + "; --catalog uses your prices.",
            (Some(_), false) => text + "; see --storage-price and --traffic-price.",
            (Some(_), true) => text + ".",
        }
    }

    fn bottleneck(&self, best: &Design) -> Option<String> {
        let busiest = best.bottleneck()?;
        let degraded = busiest.degraded.filter(|it| *it > busiest.healthy);
        let condition = degraded
            .and_then(|_| self.failure())
            .map(|failure| format!(" with {failure}"));
        let meaning = if busiest.resource == Part::Cpu.name() {
            "servers batch more as load rises, so see the headroom".to_owned()
        } else {
            format!("the target is {}", share(self.target_utilisation))
        };
        Some(format!(
            "Busiest resource: {}, up to {} used{}; {meaning}.",
            busiest.resource,
            share(busiest.highest()),
            condition.unwrap_or_default()
        ))
    }

    fn latency(&self, best: &Design) -> Option<String> {
        let degraded = best
            .degraded_p99_ns
            .zip(self.failure())
            .map(|(p99, failure)| format!("{} with {failure}", nanoseconds(p99)));
        let healthy = best
            .p99_ns
            .map(|p99| format!("{} with all nodes up", nanoseconds(p99)));
        let average = best.average_rate_p99_ns;
        let average =
            average.map(|p99| format!("{} at {}", nanoseconds(p99), best.quiet_rate_name));
        let figures: Vec<String> = [degraded, healthy, average].into_iter().flatten().collect();
        let figures = figures.join(", ");
        (!figures.is_empty()).then(|| format!("Response time: p99 up to {figures}."))
    }

    fn min_rate(&self) -> Option<String> {
        let lowest = self.projections.min_rate_per_second?;
        Some(if lowest > 0.0 {
            format!(
                "Minimum rate: {}. Below it, messages may wait too long for the rest of their flow or batch, or their batch may expire.",
                rate(lowest)
            )
        } else {
            "Minimum rate: none; the plan holds at any lower rate.".to_owned()
        })
    }

    fn headroom(&self) -> String {
        let checked = self.rate_per_second / self.target_utilisation;
        let held = self.projections.headroom_rate_per_second.unwrap_or(checked);
        let mut tried = self.projections.latency.iter().map(|it| it.rate_per_second);
        let end = match tried.find(|rate| *rate > held) {
            Some(next) => format!("but not at {}", rate(next)),
            None => "the highest rate tried".to_owned(),
        };
        let subject = match &self.header.slo {
            Some(slo) => format!("SLO {slo} holds"),
            None => "publishers keep up".to_owned(),
        };
        let failure = self.failure().map(|failure| format!(" with {failure}"));
        format!(
            "Headroom: the {subject} at {} ({} times the peak){}, {end}.",
            rate(held),
            three_digits(held / self.rate_per_second),
            failure.unwrap_or_default()
        )
    }

    /// What the streams' limits mean for the age of their messages.
    fn retention(best: &Design) -> Option<String> {
        let data = &best.data;
        let holds = period(data.fill_seconds?);
        Some(match data.longest_peak_seconds {
            Some(seconds) if seconds > 0.0 => format!(
                "Retention: a peak may last {} within max_age; during a longer one, the streams {}.",
                period(seconds),
                if data.rejects_when_full {
                    "fill and reject messages"
                } else {
                    "remove messages early"
                }
            ),
            Some(_) => format!(
                "Retention: the streams' limits hold only {holds} at the average rate, which is less than max_age."
            ),
            None if data.expires => {
                "Retention: max_age is covered however long the peak lasts.".to_owned()
            }
            None => format!("Retention: the streams' limits hold {holds} at the average rate."),
        })
    }

    fn storage(best: &Design) -> String {
        let data = &best.data;
        let record = format!("{:.0} B per message", data.record_bytes);
        match (data.retained_bytes, best.disk_bytes_per_node) {
            (Some(retained), Some(disk)) if data.storage == Storage::File => format!(
                "Storage: {} of disk per node, for {} of data per replica at {record}.",
                decimal_size(disk as f64),
                decimal_size(retained as f64)
            ),
            (Some(retained), _) => format!(
                "Storage: {} of data per replica in memory, at {record}.",
                decimal_size(retained as f64)
            ),
            (None, _) if data.max_store_bytes.is_some() => {
                format!("Storage: max_bytes lets the streams fill the disks, at {record}.")
            }
            (None, _) => format!(
                "Storage: not sized, since nothing limits the streams; add --max-age. A node gains up to {} per day at {record}.",
                decimal_size(data.growth_bytes_per_second * SECONDS_PER_DAY)
            ),
        }
    }

    fn memory_and_traffic(&self, best: &Design) -> String {
        let traffic = best.data.zone_bytes_per_second;
        let traffic = (self.zones > 1).then(|| {
            let daily = decimal_size(traffic * SECONDS_PER_DAY);
            format!(
                " Traffic between zones: {}, or {daily} per day.",
                byte_rate(traffic)
            )
        });
        let memory = byte_size(best.data.server_memory_bytes);
        format!(
            "Memory: about {memory} per server.{}",
            traffic.unwrap_or_default()
        )
    }

    fn failover(&self) -> Option<String> {
        let failover = self.projections.failover.as_ref()?;
        if let Some(problem) = &failover.problem {
            return Some(format!("Leader loss: {problem}."));
        }
        let timeouts = if failover.times_out {
            " Some reach their ack timeout first, and must start again."
        } else {
            ""
        };
        Some(format!(
            "Leader loss: in {} runs, its publishers paused for {}, had to send {} unacknowledged messages again, and \
             resumed.{timeouts}",
            failover.runs,
            between(failover.pause_ns, nanoseconds),
            between(failover.lost_messages, |lost| count(lost as u64))
        ))
    }

    fn uncertainty(&self) -> Option<String> {
        let Some(range) = &self.projections.calibration_range else {
            let advice = "Calibration range: unknown; `tidegate calibrate` measures your machines with their uncertainty.";
            return (!self.header.partial).then(|| advice.to_owned());
        };
        let verdict = if range.meets_slo {
            "the peak is served throughout"
        } else {
            "the plan fails with the slowest costs, so confirm it or take a larger one"
        };
        Some(format!(
            "Calibration range: utilisation {}, p99 {}; {verdict}.",
            between(range.utilisation, share),
            between(range.p99_ns, nanoseconds)
        ))
    }
}
