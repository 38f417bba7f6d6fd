//! The first lines of a recommendation: up to where it holds, what it costs, and its caveats.

use tidegate_report::text::{count, three_digits};
use tidegate_scenario::ProfileName;

use super::ranking::{Candidate, NEGLIGIBLE};
use super::{Baseline, Tuning, price, setting};
use crate::document::{change, enumerate, nanoseconds, rate};

/// A figure by which settings are compared.
struct Figure {
    name: &'static str,
    value: fn(&Candidate) -> Option<f64>,
    show: fn(f64) -> String,
    higher_is_better: bool,
}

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
            "It holds up to {}{load}{}.{slo}",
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
        if self.search.required == self.search.wanted || self.search.has_dropped_margin {
            return Some(format!(
                "This setting does not hold with {wanted} on every seed, so rely on the limits above."
            ));
        }
        Some(format!(
            "No setting carries {wanted}, so this one has about the widest margin. `tidegate capacity` shows what limits it."
        ))
    }

    /// What the recommendation gains and costs against the current and the default setting.
    pub(super) fn comparison(&self, best: &Candidate) -> Vec<String> {
        let current = self.current.as_ref();
        let default = self.default.as_ref().filter(|default| {
            current.is_none_or(|current| current.candidate.setting != default.candidate.setting)
        });
        let is_other = |baseline: &&Baseline| baseline.candidate.setting != best.setting;
        let mut sentences = Vec::new();
        if current
            .filter(is_other)
            .is_none_or(|current| current.p99_change.is_none())
        {
            sentences.push(self.own_figures(best));
        }
        if let Some(current) = current.filter(is_other) {
            sentences.extend(self.against("current", current, best, &self.figures()));
        }
        if let Some(default) = default.filter(is_other) {
            let [p99, throughput, ..] = self.figures();
            let against = self.against("default", default, best, &[p99, throughput]);
            sentences.push(against.join(" "));
        }
        sentences
    }

    fn figures(&self) -> [Figure; 5] {
        let throughput = if self.search.is_open_loop() {
            "the peak throughput"
        } else {
            "the throughput"
        };
        let p99 = if self.outage_sets_p99 {
            "the p99 without faults"
        } else {
            "the p99"
        };
        [
            Figure {
                name: p99,
                value: |one| Some(one.p99()).filter(|p99| p99.is_finite()),
                show: nanoseconds,
                higher_is_better: false,
            },
            Figure {
                name: throughput,
                value: |one| Some(one.peak()),
                show: rate,
                higher_is_better: true,
            },
            Figure {
                name: "the number of acks per message",
                value: |one| {
                    let acks = one.summary.acks_per_message;
                    acks.filter(|_| one.setting.window.is_fast())
                },
                show: three_digits,
                higher_is_better: false,
            },
            Figure {
                name: "the loss per leader change",
                value: |one| one.lost_per_leader_change,
                show: |lost| format!("{} messages", count(lost as u64)),
                higher_is_better: false,
            },
            Figure {
                name: "the number of messages in doubt after a leader change",
                value: |one| {
                    let in_doubt = one.in_doubt_per_leader_change;
                    in_doubt.filter(|_| !one.setting.window.is_fast())
                },
                show: |in_doubt| count(in_doubt as u64),
                higher_is_better: false,
            },
        ]
    }

    /// The figures of a recommendation that no working setting can be compared with.
    fn own_figures(&self, best: &Candidate) -> String {
        let clauses: Vec<String> = self
            .figures()
            .iter()
            .filter_map(|figure| {
                let value = (figure.show)((figure.value)(best)?);
                Some(format!("{} is {value}", figure.name))
            })
            .collect();
        format!("With it, {}.", enumerate(&clauses))
    }

    fn against(
        &self,
        role: &str,
        baseline: &Baseline,
        best: &Candidate,
        figures: &[Figure],
    ) -> Vec<String> {
        let other = &baseline.candidate;
        let subject = format!("the {role} setting ({})", self.describe(other.setting));
        if baseline.p99_change.is_none() {
            let problem = other.summary.problem.as_deref().unwrap_or_default();
            return vec![format!("With {subject}, {problem}.")];
        }
        let (mut gains, mut costs) = (Vec::new(), Vec::new());
        for figure in figures {
            let Some((before, after)) = (figure.value)(other).zip((figure.value)(best)) else {
                continue;
            };
            if (after - before).abs() <= NEGLIGIBLE * before {
                continue;
            }
            let verb = if after > before { "rises" } else { "falls" };
            let [from, to] = [before, after].map(figure.show);
            let clause = format!("{} {verb} from {from} to {to}", figure.name);
            if (after > before) == figure.higher_is_better {
                gains.push(clause);
            } else {
                costs.push(clause);
            }
        }
        match (gains.as_slice(), costs.as_slice()) {
            ([], []) => vec![format!("It measures about the same as {subject}.")],
            (changes, []) | ([], changes) => {
                vec![format!("Compared with {subject}, {}.", enumerate(changes))]
            }
            _ => vec![
                format!("Compared with {subject}, {}.", enumerate(&gains)),
                format!("Trade-off: {}.", enumerate(&costs)),
            ],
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
