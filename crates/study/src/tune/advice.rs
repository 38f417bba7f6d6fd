//! The first lines of a recommendation: up to where it holds, what it costs, and its caveats.

use tidegate_report::text::{count, short, three_digits};
use tidegate_scenario::ProfileName;

use super::ranking::Candidate;
use super::{Baseline, Tuning, price, setting};
use crate::document::{change, nanoseconds, rate};
use crate::sample::Status;

impl Tuning {
    pub(super) fn holds(&self) -> Option<String> {
        let limits = self.limits?;
        let bound = |is_open: bool| if is_open { "at least " } else { "" };
        let factor = format!("{} times the load", three_digits(limits.load_factor));
        let load = limits.rate_per_second.map_or_else(
            || factor.clone(),
            |limit| format!("{} ({factor})", rate(limit)),
        );
        let round_trip = limits.round_trip_ns.map(|limit| {
            format!(
                ", or a round trip of {}{}",
                bound(limits.is_open[1]),
                nanoseconds(limit)
            )
        });
        let slo = if limits.bound_by_slo {
            " Beyond that it misses the SLO before it is overloaded."
        } else {
            ""
        };
        Some(format!(
            "Holds up to {}{load}{}.{slo}",
            bound(limits.is_open[0]),
            round_trip.unwrap_or_default()
        ))
    }

    pub(super) fn narrow_margin(&self) -> Option<String> {
        let wanted = self
            .search
            .wanted
            .describe_all()
            .filter(|_| self.margin_met == Some(false))?;
        if self.search.required == self.search.wanted {
            return Some(format!(
                "This setting does not carry {wanted} on every seed, so rely on the limits above."
            ));
        }
        Some(format!(
            "No setting carries {wanted}, so this one has about the widest margin. `tidegate capacity` shows what limits it."
        ))
    }

    /// The costs, each with that of the current setting.
    pub(super) fn price(&self, best: &Candidate) -> String {
        let current = self.current.as_ref().map(|current| &current.candidate);
        // A stalled run measured next to nothing.
        let current = current
            .filter(|one| one.setting != best.setting && one.summary.status != Status::Stall);
        let figure = |value: fn(&Candidate) -> Option<String>, label: &str| {
            let other = current.and_then(value).map(|other| format!(" ({other})"));
            Some(format!(
                "{} {label}{}",
                value(best)?,
                other.unwrap_or_default()
            ))
        };
        let figures = [
            figure(|one| Some(short(one.peak())), "msg/s at peak"),
            figure(
                |one| one.summary.acks_per_message.map(three_digits),
                "acks per message",
            )
            .filter(|_| self.search.is_fast()),
            figure(
                |one| Some(count(one.lost_per_leader_change? as u64)),
                "messages lost per leader change",
            ),
        ];
        let against = current.map(|current| format!(" (and that of {})", current.setting));
        format!(
            "Price{}: {}.",
            against.unwrap_or_default(),
            figures.into_iter().flatten().collect::<Vec<_>>().join(", ")
        )
    }

    pub(super) fn gain(&self, role: &str, baseline: &Baseline) -> String {
        let setting = baseline.candidate.setting;
        let name = if self.search.is_fast() || setting.per_group {
            self.name(setting)
        } else {
            setting.window.keys()
        };
        let throughput = if self.search.is_open_loop() {
            "peak throughput"
        } else {
            "throughput"
        };
        match baseline.p99_change.zip(baseline.peak_change) {
            Some((p99, peak)) => format!(
                "Against the {role} {name}: {} {}, {throughput} {}.",
                self.p99_name(),
                change(p99),
                change(peak)
            ),
            None => {
                let problem = baseline.candidate.summary.problem.as_deref();
                format!("With the {role} {name}, {}.", problem.unwrap_or_default())
            }
        }
    }

    pub(super) fn p99_name(&self) -> &'static str {
        if self.outage_sets_p99 {
            "p99 without faults"
        } else {
            "p99"
        }
    }

    pub(super) fn bugs(&self) -> impl Iterator<Item = String> {
        self.client_bugs.iter().map(|bug| {
            format!(
                "The client bug {} rules out {} of {} settings: {}.",
                bug.cause,
                bug.settings,
                self.candidates.len(),
                bug.problem
            )
        })
    }

    /// How far an async window can be raised.
    pub(super) fn largest_window(&self) -> Option<String> {
        let largest = setting::largest_safe_in_flight(&self.search.scenario.config);
        (!self.search.is_fast() && largest < u16::MAX).then(|| {
            format!(
                "Keep in_flight at or below {largest}, so that the windows of all publishers fit into the stream's ingest queue."
            )
        })
    }

    pub(super) fn one_ack_caveat(&self, best: &Candidate) -> Option<String> {
        if best.setting.window.outstanding_acks() != Some(1) {
            return None;
        }
        let name = |profile: ProfileName| match profile {
            ProfileName::JetstreamExtra => "the Rust client (jetstream-extra)".to_owned(),
            other => format!("the {} client", other.word()),
        };
        let clients: Vec<String> = price::stalled_by_one_ack().map(name).collect();
        let alternative = match &self.with_two_acks {
            Some(two) => format!(
                "The best setting with two is {}: {} {}, peak throughput {}",
                self.describe(two.setting),
                self.p99_name(),
                change(two.p99() / best.p99() - 1.0),
                change(two.peak() / best.peak() - 1.0)
            ),
            None => "No setting with two meets the objective".to_owned(),
        };
        Some(format!(
            "One outstanding ack stalls {}. {alternative}.",
            clients.join(" and ")
        ))
    }
}
