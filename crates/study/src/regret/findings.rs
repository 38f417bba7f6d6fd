//! What a study of many workloads found.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_observe::measure::rounded;

use super::matrix::{Candidate, Matrix, STOCK};
use super::score::{Rank, Scores, percentile};
use super::search::{self, DEFAULTS, Grid};
use super::workloads::Workload;
use crate::Sample;
use crate::header::Header;
use crate::workload::has_disruptions;

/// The regret of client settings or server policies over many workloads, and the best of them.
#[derive(Serialize, JsonSchema)]
pub struct Regrets {
    #[serde(flatten)]
    pub(super) header: Header,
    /// The statistic that ranks the candidates.
    pub(super) ranked_by: Rank,
    /// Whether the candidates are server policies, rather than client settings.
    pub(super) compares_policies: bool,
    /// The best candidate. Null if there is none.
    pub(super) recommended: Option<Choice>,
    /// The regret of the recommendation.
    pub(super) regret: Option<Regret>,
    /// The clients' defaults and the workloads' own setting, or nats-server's policy.
    pub(super) baselines: Vec<Choice>,
    /// All candidates, best first.
    pub(super) candidates: Vec<Choice>,
    /// The result for each workload.
    pub(super) workloads: Vec<Outcome>,
    /// The flows of the first pass.
    #[serde(skip)]
    pub(super) flows: Vec<u16>,
}

/// How many times worse than each workload's best client setting. The statistics cover the workloads that are carried.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Regret {
    /// The workloads that it does not carry, although another setting does.
    pub not_carried: usize,
    /// Their total weight, which ranks the candidates.
    pub not_carried_weight: f64,
    /// The median.
    pub median: Option<f64>,
    /// The 95th percentile.
    pub p95: Option<f64>,
    /// The highest.
    pub worst: Option<f64>,
    /// The weighted mean.
    pub mean: Option<f64>,
}

/// A client setting or a server policy, and how it did.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Choice {
    /// A setting such as `100/2`, or the name of a policy.
    pub name: String,
    /// The requested flow of a client setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flow: Option<u16>,
    /// The outstanding acks of a client setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outstanding_acks: Option<u8>,
    /// The values for `--set` that select a policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overrides: Option<Vec<String>>,
    /// Its regret over all workloads.
    pub regret: Regret,
    /// Who has this setting today.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) role: Option<&'static str>,
    /// The fewest seeds on a workload that it carries.
    pub(super) seeds: usize,
    /// In a suite, its regret by the shape of the load.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) groups: BTreeMap<String, Regret>,
    /// For a policy, how it compares with nats-server's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) effects: Option<Effects>,
}

/// A policy beside nats-server's. Ratios are its figure over nats-server's, on the workloads that both carry.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(super) struct Effects {
    /// The workloads that it makes more than 10 % worse, or no longer carries.
    pub(super) worse: Vec<String>,
    /// The highest ratio of regrets.
    pub(super) worst_ratio: Option<f64>,
    /// The median ratio of the closed loops' throughput.
    pub(super) throughput_ratio: Option<f64>,
    /// The median ratio of the open loops' p99.
    pub(super) p99_ratio: Option<f64>,
    /// The median ratio of the servers' CPU time per message.
    pub(super) server_cpu_ratio: Option<f64>,
    /// The highest such ratio.
    pub(super) worst_server_cpu_ratio: Option<f64>,
    /// The lowest Jain's index over the publishers of a closed loop.
    pub(super) lowest_fairness: Option<f64>,
    /// The mean number of lost messages, over the workloads that have a leader change.
    pub(super) lost_per_leader_change: Option<f64>,
    /// The highest p99 of API requests, over the workloads without faults.
    pub(super) api_p99_ns: Option<f64>,
}

/// One workload.
#[derive(Serialize, JsonSchema)]
pub(super) struct Outcome {
    /// Its name.
    pub(super) name: String,
    /// Its weight in the mean.
    pub(super) weight: f64,
    /// What `value` is.
    pub(super) metric: &'static str,
    /// Its own best client setting. Null if none carries it.
    pub(super) best: Option<Optimum>,
    /// The metric with the recommendation.
    pub(super) value: Option<f64>,
    /// How many times worse that is than the best.
    pub(super) regret: Option<f64>,
    /// Why the recommendation does not carry it.
    pub(super) problem: Option<String>,
    /// The regret of each candidate. It is null for one that does not carry the load.
    pub(super) regrets: BTreeMap<String, Option<f64>>,
    /// The `sim` command of this workload, to which to add a setting.
    pub(super) replay: String,
    #[serde(skip)]
    pub(super) is_open_loop: bool,
}

/// The best client setting for one workload.
#[derive(Clone, Copy, Serialize, JsonSchema)]
pub(super) struct Optimum {
    /// The requested flow.
    pub(super) flow: u16,
    /// The outstanding acks.
    pub(super) outstanding_acks: u8,
    /// The workload's metric with this setting.
    pub(super) value: f64,
}

fn round(value: Option<f64>) -> Option<f64> {
    value.map(|value| rounded(value, 4))
}

impl Regrets {
    /// The best candidate, unless the study was interrupted or no workload is carried.
    pub const fn recommended(&self) -> Option<&Choice> {
        self.recommended.as_ref()
    }

    /// The candidates that could be recommended, best first.
    pub fn candidates(&self) -> &[Choice] {
        &self.candidates
    }

    /// The clients' present defaults or, if policies are compared, nats-server's.
    pub fn baselines(&self) -> &[Choice] {
        &self.baselines
    }

    pub(super) fn conclude(header: Header, matrix: &Matrix, rank: Rank) -> Self {
        let grid = Grid::of(matrix);
        let mut regrets = Self {
            header,
            ranked_by: rank,
            compares_policies: !matrix.policies.is_empty(),
            recommended: None,
            regret: None,
            baselines: Vec::new(),
            candidates: Vec::new(),
            workloads: Vec::new(),
            flows: grid.flows,
        };
        if regrets.header.partial {
            return regrets;
        }
        add_notes(&mut regrets.header, matrix, rank, grid.resolution);

        let scores = Scores::of(matrix);
        let choice = |candidate| Choice::of(matrix, &scores, candidate);
        let ranking = scores.ranking(rank);
        let best = ranking.first().filter(|(_, regret)| regret.p95.is_some());
        let best = best.map(|(candidate, _)| *candidate);
        let baselines = if regrets.compares_policies {
            vec![STOCK]
        } else {
            search::baselines(matrix)
        };
        let mut listed: Vec<_> = ranking.iter().map(|(candidate, _)| *candidate).collect();
        regrets.recommended = best.map(choice);
        regrets.regret = regrets.recommended.as_ref().map(|best| best.regret);
        regrets.candidates = listed.iter().copied().map(choice).collect();
        regrets.baselines = baselines.iter().copied().map(choice).collect();
        listed.extend(baselines);
        regrets.workloads = (0..matrix.workloads.len())
            .map(|index| Outcome::of(matrix, &scores, index, best, &listed))
            .collect();
        regrets
    }
}

fn add_notes(header: &mut Header, matrix: &Matrix, rank: Rank, resolution: f64) {
    let definitions = "Regret is how many times worse a setting is than the best one for the same workload: in throughput \
                       for a closed loop, otherwise in response time p99. A workload is not carried if any run falls \
                       behind, fails or misses its SLO.";
    header.note_method(definitions.to_owned());
    header.note_method(format!(
        "Candidates are ranked by the workloads not carried, then by {}. The leading candidates, the baselines and each \
         workload's best setting run with {} seeds, and the others with one. Flows are resolved to a factor of \
         {resolution}. A setting that fails more workloads than the best is not tried on all.",
        rank.label(),
        matrix.repeats
    ));
    if matrix.policies.is_empty() {
        let scope = "One outstanding ack is never recommended, because it stalls some clients. Ack timeouts and ping \
                     intervals are not tuned.";
        header.note_method(scope.to_owned());
        let confirmed =
            "The recommendation carries a workload only if it also holds there on fresh seeds.";
        header.note_method(confirmed.to_owned());
    } else {
        let clients = search::current(matrix).map_or_else(
            || "each workload's setting".to_owned(),
            |it| matrix.name(it),
        );
        header.notes.push(format!(
            "Clients use {clients}. A regret below 1 beats every client setting on nats-server. Policies exist only in \
             the simulator."
        ));
        header.note_method(format!(
            "Throughput, p99 and CPU per message are median changes; fairness is the lowest, lost is per leader change, \
             and API p99 is the highest. A workload that the best policy seems to make worse is judged on {} seeds.",
            search::RECHECK * matrix.repeats
        ));
    }
    let lacks_warm_up = |one: &Workload| {
        one.group.is_none() && one.scenario.config.warm_up.known() == Some(Time::ZERO)
    };
    if matrix.workloads.iter().any(lacks_warm_up) {
        let note = "Some workloads have no warm-up, so their regret includes the start of the batches. For long-lived \
                    publishers, add --duration 10s --set warm_up=3s.";
        header.notes.push(note.to_owned());
    }
}

impl Choice {
    fn of(matrix: &Matrix, scores: &Scores<'_>, candidate: Candidate) -> Self {
        let mut groups: BTreeMap<&String, Vec<usize>> = BTreeMap::new();
        for index in scores.feasible() {
            if let Some(group) = &matrix.workloads[index].group {
                groups.entry(group).or_default().push(index);
            }
        }
        let groups = groups
            .into_iter()
            .map(|(name, members)| (name.clone(), scores.summary(candidate, members.into_iter())));
        let carried = scores
            .feasible()
            .filter(|at| matrix.cost(*at, candidate).is_some());
        let seeds = carried.map(|at| matrix.samples(at, candidate).len());
        let default = DEFAULTS.iter().find(|(default, _)| *default == candidate);
        let current = (search::current(matrix) == Some(candidate)).then_some("current");
        let policy = match candidate {
            Candidate::Policy(index) => Some(&matrix.policies[index]),
            Candidate::Client { .. } => None,
        };
        Self {
            name: matrix.name(candidate),
            flow: candidate.window().map(|(flow, _)| flow),
            outstanding_acks: candidate.window().map(|(_, acks)| acks),
            overrides: policy.map(|policy| policy.overrides.clone()),
            regret: scores.summary(candidate, scores.feasible()),
            role: default.map(|(_, role)| *role).or(current),
            seeds: seeds.min().unwrap_or(1).min(matrix.repeats),
            groups: groups.collect(),
            effects: policy.map(|_| Effects::of(matrix, candidate)),
        }
    }
}

impl Effects {
    fn of(matrix: &Matrix, policy: Candidate) -> Self {
        let all = || 0..matrix.workloads.len();
        let is_open = |at: &usize| matrix.workloads[*at].is_open_loop();
        let is_calm = |at: &usize| !has_disruptions(&matrix.workloads[*at].scenario.config);
        let cost_ratio = |at| matrix.against_stock(at, policy).filter(|it| it.is_finite());
        let value_ratio = |at| Some(matrix.value(at, policy)? / matrix.value(at, STOCK)?);
        let cpu = |at, candidate| matrix.mean(at, candidate, |it| it.servers_cpu_ns);
        let cpu_ratios = || all().filter_map(|at| Some(cpu(at, policy)? / cpu(at, STOCK)?));
        let own = |at, metric: fn(&Sample) -> Option<f64>| matrix.mean(at, policy, metric);
        let quantile = |values: &mut dyn Iterator<Item = f64>, fraction| {
            round(percentile(&mut values.collect::<Vec<_>>(), fraction))
        };
        let worse = matrix.regressions(policy);
        let losses = all().filter(|&at| matrix.cost(at, STOCK).is_some());
        let losses: Vec<_> = losses
            .filter_map(|at| {
                own(at, |it| {
                    let lost = it.lost.filter(|_| it.leader_changes > 0)?;
                    Some(lost as f64 / it.leader_changes as f64)
                })
            })
            .collect();
        let closed = || all().filter(|at| !is_open(at));
        let api = |at| own(at, |it| it.api_p99_ns);
        Self {
            worse: worse.map(|at| matrix.workloads[at].name.clone()).collect(),
            worst_ratio: quantile(&mut all().filter_map(cost_ratio), 1.0),
            throughput_ratio: quantile(&mut closed().filter_map(value_ratio), 0.5),
            p99_ratio: quantile(&mut all().filter(is_open).filter_map(value_ratio), 0.5),
            server_cpu_ratio: quantile(&mut cpu_ratios(), 0.5),
            worst_server_cpu_ratio: quantile(&mut cpu_ratios(), 1.0),
            lowest_fairness: quantile(
                &mut closed().filter_map(|at| own(at, |it| it.fairness)),
                0.0,
            ),
            lost_per_leader_change: round(
                (!losses.is_empty()).then(|| losses.iter().sum::<f64>() / losses.len() as f64),
            ),
            api_p99_ns: quantile(&mut all().filter(is_calm).filter_map(api), 1.0),
        }
    }
}

impl Outcome {
    fn of(
        matrix: &Matrix,
        scores: &Scores<'_>,
        index: usize,
        recommended: Option<Candidate>,
        listed: &[Candidate],
    ) -> Self {
        let workload = &matrix.workloads[index];
        let regret = |candidate| round(scores.regret(index, candidate));
        let best = matrix.best(index).and_then(|(best, _)| {
            let (flow, outstanding_acks) = best.window()?;
            Some(Optimum {
                flow,
                outstanding_acks,
                value: round(matrix.value(index, best))?,
            })
        });
        // Without a recommendation, the widest window is the likeliest to have come close.
        let shown = recommended.or_else(|| matrix.row(index).last());
        let last_run = shown.and_then(|one| matrix.samples(index, one).last());
        Self {
            name: workload.name.clone(),
            weight: workload.weight,
            metric: if workload.is_open_loop() {
                "response_p99_ns"
            } else {
                "throughput_per_second"
            },
            best,
            value: round(recommended.and_then(|one| matrix.value(index, one))),
            regret: recommended.and_then(regret),
            problem: last_run.and_then(|sample| match (&sample.problem, &sample.cause) {
                (Some(problem), Some(cause)) => Some(format!("{problem} (cause: {cause})")),
                (problem, _) => problem.clone(),
            }),
            regrets: listed
                .iter()
                .map(|one| (matrix.name(*one), regret(*one)))
                .collect(),
            replay: workload.replay.clone(),
            is_open_loop: workload.is_open_loop(),
        }
    }
}
