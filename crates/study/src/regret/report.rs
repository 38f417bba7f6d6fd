//! The report of a study of many workloads.

use std::io::{self, Write};

use tidegate_report::text::{short, three_digits};
use tidegate_report::{Column, shell_word};

use super::findings::{Choice, Effects, Outcome, Regret, Regrets};
use super::matrix::TOLERANCE;
use crate::document::{Table, change, nanoseconds, or_dash, rate};
use crate::warning::REGRESSION;
use crate::{Document, Study};

/// Longer lists are abridged; the page and the JSON have them in full.
const MAX_LISTED: usize = 6;
const REGRET: &str = "Regret is how many times worse the p99 or the throughput is than with the workload's best setting.";
const NOT_CARRIED: &str = "load-not-carried";
/// ADR-50 expects API replies within this time.
const API_DEADLINE_NS: f64 = 2e9;

impl Study for Regrets {
    fn document(&self) -> Document {
        let title = if self.compares_policies {
            "Server flow policies"
        } else {
            "Publisher settings for many workloads"
        };
        let mut document = Document::new(&self.header, title);
        if self.header.partial {
            return document;
        }
        document.answer = "No setting carries any workload".to_owned();
        if let Some(best) = &self.recommended {
            self.recommend(best, &mut document);
        }
        let hopeless: Vec<_> = self
            .workloads
            .iter()
            .filter(|one| one.best.is_none())
            .collect();
        if let Some(first) = hopeless.first() {
            document.details.push(format!(
                "No client setting carries {}, which the ranking ignores. In {}: {}.",
                self.share(hopeless.len()),
                first.name,
                first.problem.as_deref().unwrap_or("only a policy does")
            ));
        }
        if !hopeless.is_empty() || self.regret.is_some_and(|regret| regret.not_carried > 0) {
            document.warnings.push(NOT_CARRIED.to_owned());
        }
        if self.recommended.is_some() {
            self.tabulate(&mut document);
            document.charts = self.charts();
        }
        document
    }

    /// One row for each workload and candidate.
    fn columns(&self) -> Vec<Column> {
        let cells = self.workloads.iter().flat_map(|workload| {
            let regrets = workload.regrets.iter();
            regrets.map(move |(name, regret)| (workload, name, *regret))
        });
        let cells: Vec<_> = cells.collect();
        let texts = |name, text: &dyn Fn(&Outcome, &str) -> String| {
            let values = cells.iter().map(|cell| Some(text(cell.0, cell.1)));
            Column::texts(name, values.collect())
        };
        let numbers = |name, number: fn(&Outcome, Option<f64>) -> Option<f64>| {
            let values = cells.iter().map(|cell| number(cell.0, cell.2));
            Column::numbers(name, values.collect())
        };
        vec![
            texts("workload", &|one, _| one.name.clone()),
            texts("candidate", &|_, name| name.to_owned()),
            numbers("regret", |_, regret| regret),
            numbers("weight", |one, _| Some(one.weight)),
            texts("metric", &|one, _| one.metric.to_owned()),
            numbers("best_value", |one, _| Some(one.best?.value)),
            numbers("best_flow", |one, _| Some(one.best?.flow.into())),
            numbers("best_outstanding_acks", |one, _| {
                Some(one.best?.outstanding_acks.into())
            }),
        ]
    }

    fn write_json(&self, out: &mut dyn Write) -> io::Result<()> {
        Ok(serde_json::to_writer_pretty(out, self)?)
    }
}

impl Regrets {
    fn recommend(&self, best: &Choice, document: &mut Document) {
        document.success = true;
        document.answer = match (best.flow.zip(best.outstanding_acks), &best.overrides) {
            (Some((flow, acks)), _) => format!("Use flow = {flow}, outstanding_acks = {acks}"),
            (None, Some(overrides)) if overrides.is_empty() => {
                "No policy beats nats-server's".to_owned()
            }
            (None, _) => format!("Best policy: {}", best.name),
        };
        let details = &mut document.details;
        details.push(format!("{}.", self.verdict(&label(best), &best.regret)));
        let failure = self
            .workloads
            .iter()
            .find(|one| one.best.is_some() && one.regret.is_none());
        details.extend(
            failure.and_then(|one| Some(format!("In {}: {}.", one.name, one.problem.as_ref()?))),
        );
        for baseline in self.baselines.iter().filter(|one| one.name != best.name) {
            details.push(format!(
                "{}.",
                self.verdict(&label(baseline), &baseline.regret)
            ));
        }
        details.push(REGRET.to_owned());
        let overrides = best.overrides.as_ref().filter(|it| !it.is_empty());
        if let Some((overrides, effects)) = overrides.zip(best.effects.as_ref()) {
            details.push(self.harm(effects));
            let is_slow = effects.api_p99_ns.is_some_and(|it| it > API_DEADLINE_NS);
            let slow = "API requests take longer than the two seconds that ADR-50 expects.";
            if is_slow {
                details.push(slow.to_owned());
            }
            let sets = overrides
                .iter()
                .map(|set| format!(" --set {}", shell_word(set)));
            details.push(format!("To simulate it, add:{}", sets.collect::<String>()));
            if !effects.worse.is_empty() {
                document.warnings.push(REGRESSION.to_owned());
            }
        }
        let figure = |value| or_dash(value, three_digits);
        let tiles = [
            (best.flow.map(|flow| flow.to_string()), "flow"),
            (
                best.outstanding_acks.map(|it| it.to_string()),
                "outstanding acks",
            ),
            (
                Some(best.regret.not_carried.to_string()),
                "workloads not carried",
            ),
            (
                Some(figure(self.ranked_by.of(&best.regret))),
                self.ranked_by.label(),
            ),
            (Some(figure(best.regret.median)), "median regret"),
        ];
        let tiles = tiles.into_iter();
        document.tiles = tiles
            .filter_map(|(it, name)| Some((it?, name.to_owned())))
            .collect();
    }

    fn verdict(&self, subject: &str, regret: &Regret) -> String {
        let carried = match regret.not_carried {
            0 if self.workloads.iter().all(|one| one.best.is_some()) => {
                "carries every workload".to_owned()
            }
            0 => "carries every workload that any setting does".to_owned(),
            count => format!("fails to carry {}", self.share(count)),
        };
        let figures = self.ranked_by.of(regret).zip(regret.median);
        let figures = figures.map(|(ranked, median)| {
            let [ranked, median] = [ranked, median].map(three_digits);
            let label = self.ranked_by.label();
            format!(", with a {label} of {ranked} and a median of {median}")
        });
        format!("{subject} {carried}{}", figures.unwrap_or_default())
    }

    fn harm(&self, effects: &Effects) -> String {
        let tolerance = format!("{:.0} %", (TOLERANCE - 1.0) * 100.0);
        match effects.worse.first() {
            None => format!(
                "The best policy makes no workload more than {tolerance} worse than nats-server's."
            ),
            Some(first) => format!(
                "The best policy makes {} more than {tolerance} worse than nats-server's ({first}{}).",
                self.share(effects.worse.len()),
                if effects.worse.len() > 1 {
                    ", and others"
                } else {
                    ""
                }
            ),
        }
    }

    /// What the candidates are.
    pub(super) const fn subject(&self) -> &'static str {
        if self.compares_policies {
            "policy"
        } else {
            "flow/acks"
        }
    }

    fn share(&self, count: usize) -> String {
        format!("{count} of {} workloads", self.workloads.len())
    }

    /// The best candidates, and the baselines that are not among them.
    pub(super) fn shortlist(&self, length: usize) -> Vec<&Choice> {
        let mut listed: Vec<_> = self.candidates.iter().take(length).collect();
        for baseline in &self.baselines {
            if listed.iter().all(|one| one.name != baseline.name) {
                listed.push(baseline);
            }
        }
        listed
    }

    /// The workloads by the recommendation's regret, starting with those that it does not carry. Those that no
    /// candidate carries decide nothing.
    pub(super) fn hardest(&self) -> Vec<&Outcome> {
        let mut feasible: Vec<_> = self
            .workloads
            .iter()
            .filter(|one| one.regrets.values().any(Option::is_some))
            .collect();
        let regret = |one: &Outcome| one.regret.unwrap_or(f64::INFINITY);
        feasible.sort_by(|a, b| regret(b).total_cmp(&regret(a)));
        feasible
    }

    fn tabulate(&self, document: &mut Document) {
        let (shortlist, all) = (self.shortlist(MAX_LISTED), self.shortlist(usize::MAX));
        document
            .tables
            .push(self.ranking("Regret over the workloads that each carries", &shortlist));
        document
            .tables
            .push(effects("Against nats-server's policy", &shortlist));
        document.tables.push(groups(&self.shortlist(1)));
        let hardest = self.hardest().into_iter().take(MAX_LISTED);
        document
            .tables
            .push(workloads("The workloads with the highest regret", hardest));
        if all.len() > shortlist.len() {
            document.appendix.push(self.ranking("All candidates", &all));
            document
                .appendix
                .push(effects("All policies against nats-server's", &all));
        }
        document
            .appendix
            .push(workloads("All workloads", self.workloads.iter()));
    }

    fn ranking(&self, title: &str, choices: &[&Choice]) -> Table {
        let rows = choices.iter().map(|choice| {
            let Regret {
                not_carried,
                median,
                p95,
                worst,
                mean,
                ..
            } = choice.regret;
            let mut row = vec![label(choice), not_carried.to_string()];
            row.extend([median, p95, worst, mean].map(|it| or_dash(it, three_digits)));
            row.push(choice.seeds.to_string());
            row
        });
        let headings = [
            self.subject(),
            "not carried",
            "median",
            "p95",
            "worst",
            "mean",
            "seeds",
        ];
        Table::new(title, &headings, rows)
    }
}

fn label(choice: &Choice) -> String {
    match choice.role {
        Some(role) => format!("{} ({role})", choice.name),
        None => choice.name.clone(),
    }
}

fn effects(title: &str, choices: &[&Choice]) -> Table {
    let relative = |ratio: Option<f64>| {
        or_dash(ratio.map(|it| it - 1.0), |it| {
            change(it).replace("unchanged", "0 %")
        })
    };
    let rows = choices.iter().filter_map(|choice| {
        let effects = choice.effects.as_ref()?;
        Some(vec![
            choice.name.clone(),
            effects.worse.len().to_string(),
            relative(effects.worst_ratio),
            relative(effects.throughput_ratio),
            relative(effects.p99_ratio),
            relative(effects.server_cpu_ratio),
            relative(effects.worst_server_cpu_ratio),
            or_dash(effects.lowest_fairness, three_digits),
            or_dash(effects.lost_per_leader_change, short),
            or_dash(effects.api_p99_ns, nanoseconds),
        ])
    });
    let headings = [
        "policy",
        "regressions",
        "worst change",
        "throughput",
        "p99",
        "CPU",
        "worst CPU",
        "fairness",
        "lost",
        "API p99",
    ];
    Table::new(title, &headings, rows)
}

fn groups(choices: &[&Choice]) -> Table {
    let names = choices.iter().take(1).flat_map(|first| first.groups.keys());
    let rows = names.map(|name| {
        let cells = choices.iter().map(|choice| {
            let regret = choice.groups[name];
            let p95 = or_dash(regret.p95, three_digits);
            match regret.not_carried {
                0 => p95,
                count => format!("{p95} ({count})"),
            }
        });
        std::iter::once(name.clone())
            .chain(cells)
            .collect::<Vec<_>>()
    });
    let mut headings = vec!["load"];
    headings.extend(choices.iter().map(|choice| choice.name.as_str()));
    let title = "p95 regret by load (in brackets: workloads not carried)";
    Table::new(title, &headings, rows)
}

fn workloads<'a>(title: &str, outcomes: impl Iterator<Item = &'a Outcome>) -> Table {
    let rows = outcomes.map(|one| {
        let show = |value| {
            if one.is_open_loop {
                or_dash(value, nanoseconds)
            } else {
                or_dash(value, rate)
            }
        };
        let best = one
            .best
            .map(|best| format!("{}/{}", best.flow, best.outstanding_acks));
        vec![
            one.name.clone(),
            one.regret
                .map_or_else(|| "not carried".to_owned(), three_digits),
            show(one.value),
            show(one.best.map(|best| best.value)),
            best.unwrap_or_else(|| "none".to_owned()),
        ]
    });
    let headings = [
        "workload",
        "regret",
        "p99 or throughput",
        "best possible",
        "at flow/acks",
    ];
    Table::new(title, &headings, rows)
}
