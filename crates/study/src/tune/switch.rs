//! What async or sync publishers would gain or lose by switching to fast ingest.

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::units::Span;
use tidegate_report::chart::{Chart, Plot, Scale, Unit};
use tidegate_report::text::{count, percent};
use tidegate_scenario::{ClientKind, Spec};

use super::limits::Limits;
use super::ranking::Candidate;
use super::search::Search;
use super::setting::{ACK_TIMEOUTS, PING_INTERVALS, Setting};
use super::{Margin, Review, prepare};
use crate::document::{Table, change, enumerate, nanoseconds, or_dash, rate};
use crate::estimate::{Estimate, show};
use crate::header::Header;
use crate::sample::Status;
use crate::{Evaluator, StudyError, workload};

/// A peak throughput is uncertain by about this much, so a smaller difference is no reason to switch.
const NOTABLE_CHANGE: f64 = 0.1;

/// The best fast-ingest setting for the load of async or sync publishers, and how the two compare.
#[derive(Default, Serialize, JsonSchema)]
pub(super) struct Switch {
    /// The best fast-ingest setting that holds on fresh seeds. Null if there is none.
    pub(super) recommended: Option<Candidate>,
    /// Up to where it holds. Null for a closed loop.
    pub(super) limits: Option<Limits>,
    /// Whether it has the margin. Null for a closed loop, or without such a setting.
    margin_met: Option<bool>,
    /// Whether that setting is for publishers that commit a batch after each burst.
    commits_each_burst: bool,
    /// Why there is no such setting.
    problem: Option<String>,
    /// The figures with the recommended window of the present client. Null if none is recommended.
    before: Option<Figures>,
    /// The figures with the recommended fast-ingest setting.
    after: Option<Figures>,
    /// Whether both sides were simulated, although the recommendation comes from real servers.
    #[serde(skip)]
    pub(super) is_prediction: bool,
}

/// What is compared between the two ways of publishing.
#[derive(Clone, Copy, Serialize, JsonSchema)]
#[schemars(rename = "SwitchFigures")]
struct Figures {
    /// The highest throughput with any window that works, when the publishers send as fast as acks allow.
    highest_throughput_per_second: f64,
    /// The 99th percentile of the latency, without faults if an outage would set it.
    p99_ns: Option<f64>,
    /// The same with its confidence interval, unless it was measured only once.
    #[serde(skip)]
    p99_estimate: Option<Estimate>,
    /// The CPU time of all servers per message. Null if it was not measured.
    server_cpu_ns_per_message: Option<f64>,
    /// The messages whose fate their publishers do not learn when the leader is killed. Null if no leader changed.
    in_doubt_per_leader_change: Option<f64>,
}

/// One row of the comparison.
struct Metric {
    name: &'static str,
    value: fn(&Figures) -> Option<f64>,
    /// The confidence interval of the value, if it has one.
    estimate: fn(&Figures) -> Option<Estimate>,
    show: fn(f64) -> String,
    higher_is_better: bool,
    /// A gain needs a better client than most published ones, so it is no reason to switch.
    depends_on_client: bool,
}

const METRICS: [Metric; 4] = [
    Metric {
        name: "highest throughput",
        value: |figures| Some(figures.highest_throughput_per_second),
        estimate: |_| None,
        show: rate,
        higher_is_better: true,
        depends_on_client: false,
    },
    Metric {
        name: "p99",
        value: |figures| figures.p99_ns,
        estimate: |figures| figures.p99_estimate,
        show: nanoseconds,
        higher_is_better: false,
        depends_on_client: false,
    },
    Metric {
        name: "server CPU per message",
        value: |figures| figures.server_cpu_ns_per_message,
        estimate: |_| None,
        show: nanoseconds,
        higher_is_better: false,
        depends_on_client: false,
    },
    Metric {
        name: "messages in doubt",
        value: |figures| figures.in_doubt_per_leader_change,
        estimate: |_| None,
        show: |messages| count(messages as u64),
        higher_is_better: false,
        depends_on_client: true,
    },
];

impl Figures {
    fn of(search: &Search, setting: Setting) -> Self {
        let best = &search.candidates[&setting];
        let working = search.candidates.values();
        let working = working.filter(|one| one.summary.status < Status::Failed);
        let cpu = Estimate::of(best.samples.iter().map(|sample| sample.servers_cpu_ns));
        Self {
            highest_throughput_per_second: working.map(Candidate::peak).fold(0.0, f64::max),
            p99_ns: Some(best.p99()).filter(|p99| p99.is_finite()),
            p99_estimate: best
                .summary
                .p99_ns
                .filter(|_| best.p99_without_faults_ns.is_none()),
            server_cpu_ns_per_message: cpu.map(|cpu| cpu.mean),
            in_doubt_per_leader_change: best.in_doubt_per_leader_change,
        }
    }
}

impl Switch {
    /// Tunes fast ingest for the load of `present`, in which the setting `best` is recommended.
    pub(super) fn measure(
        evaluator: &mut Evaluator<'_>,
        present: &Search,
        best: Option<Setting>,
        margin: Option<Margin>,
    ) -> Result<Self, StudyError> {
        let before = best.map(|best| Figures::of(present, best));
        let fast = with_fast_ingest(evaluator.scenario);
        let one_batch = Self::of(evaluator, &fast, before, margin)?;
        // Within one batch, the end of a burst waits for the next burst to complete its flow.
        let Some(batched) = with_a_batch_per_burst(&fast) else {
            return Ok(one_batch);
        };
        let mut per_burst = Self {
            commits_each_burst: true,
            ..Self::of(evaluator, &batched, before, margin)?
        };
        // Publishers that send as fast as they can have no bursts, and so no reason to commit.
        if let Some((short, long)) = per_burst.after.as_mut().zip(one_batch.after) {
            let highest = &mut short.highest_throughput_per_second;
            *highest = highest.max(long.highest_throughput_per_second);
        }
        let p99 = |switch: &Self| {
            switch
                .after
                .and_then(|it| it.p99_ns)
                .unwrap_or(f64::INFINITY)
        };
        Ok(if p99(&per_burst) < p99(&one_batch) {
            per_burst
        } else {
            one_batch
        })
    }

    fn of(
        evaluator: &mut Evaluator<'_>,
        fast: &Spec,
        before: Option<Figures>,
        margin: Option<Margin>,
    ) -> Result<Self, StudyError> {
        let without_setting = |problem: String| Self {
            problem: Some(problem),
            before,
            ..Self::default()
        };
        let (search, review) = match tune_fast_ingest(evaluator, fast, margin) {
            Ok(found) => found,
            // An existing stream or an older server may not take fast batches.
            Err(StudyError::Usage(why)) => return Ok(without_setting(why)),
            Err(StudyError::Input(error)) => return Ok(without_setting(error.message)),
            Err(error) => return Err(error),
        };
        let Some(setting) = review.confirmed else {
            return Ok(without_setting(why_none(&search)));
        };
        Ok(Self {
            recommended: Some(search.candidates[&setting].clone()),
            limits: review.limits,
            margin_met: search
                .is_open_loop()
                .then(|| search.has_margin(review.limits)),
            before,
            after: Some(Figures::of(&search, setting)),
            ..Self::default()
        })
    }

    /// The answer to "should I switch?".
    pub(super) fn sentences(&self) -> Vec<String> {
        let Some(best) = &self.recommended else {
            let problem = self.problem.as_deref().unwrap_or_default();
            return vec![format!("Fast ingest is no alternative here: {problem}.")];
        };
        let mut keys = best.setting.window.keys();
        if let Some(ping) = best.setting.ping_interval {
            let timeout = best.setting.ack_timeout;
            keys = format!("{keys}, ack_timeout = \"{timeout}\", ping_interval = \"{ping}\"");
        }
        let commits = if self.commits_each_burst {
            ", and commit a batch after each burst"
        } else {
            ""
        };
        let mut sentences = vec![
            self.verdict(),
            format!("With fast ingest, use {keys}{commits}."),
        ];
        let needs_other_window = self.after.is_some_and(|after| {
            best.peak() * (1.0 + NOTABLE_CHANGE) < after.highest_throughput_per_second
        });
        if needs_other_window {
            sentences.push(format!(
                "That setting suits this load, and peaks at {}; the highest throughput needs a larger window or longer batches.",
                rate(best.peak())
            ));
        }
        if self
            .after
            .is_some_and(|after| after.in_doubt_per_leader_change.is_some())
        {
            sentences.push(
                "The messages in doubt are those of an ideal ADR-50 client. Most published clients leave a window per \
                 publisher in doubt; `tidegate sim --profile NAME` with a leader kill shows what yours does."
                    .to_owned(),
            );
        }
        if self.margin_met == Some(false) {
            sentences.push("No fast-ingest setting has the whole margin.".to_owned());
        }
        sentences
    }

    fn verdict(&self) -> String {
        let subject = if self.is_prediction {
            "In the simulator, switching to fast ingest"
        } else {
            "Switching to fast ingest"
        };
        if self.before.is_none() {
            return format!("{subject} would meet the objective.");
        }
        let (mut gains, mut costs) = (Vec::new(), Vec::new());
        let mut ideal_gain = None;
        for metric in &METRICS {
            let Some(ratio) = self
                .ratio(metric)
                .filter(|it| (it - 1.0).abs() >= NOTABLE_CHANGE && !self.is_tied(metric))
            else {
                continue;
            };
            let verb = if ratio > 1.0 { "raise" } else { "lower" };
            let effect = format!(
                "{verb} the {} by {}",
                metric.name,
                whole_percent(ratio - 1.0)
            );
            if (ratio > 1.0) != metric.higher_is_better {
                costs.push(effect);
            } else if metric.depends_on_client {
                ideal_gain = Some(effect);
            } else {
                gains.push(effect);
            }
        }
        if let Some(gain) = ideal_gain.filter(|_| gains.is_empty()) {
            return if costs.is_empty() {
                format!(
                    "{subject} would only {gain}, and only with an ideal client, so there is little reason to switch."
                )
            } else {
                format!(
                    "{subject} would {}. Its only gain needs an ideal client: it would {gain}.",
                    enumerate(&costs)
                )
            };
        }
        match (enumerate(&gains), enumerate(&costs)) {
            (gains, costs) if gains.is_empty() && costs.is_empty() => format!(
                "{subject} would change no figure by more than {} or the scatter of the runs, so there is little reason to switch.",
                percent(NOTABLE_CHANGE)
            ),
            (gains, costs) if gains.is_empty() => {
                format!("{subject} would {costs}, and gain nothing.")
            }
            (gains, costs) if costs.is_empty() => format!("{subject} would {gains}."),
            (gains, costs) => format!("{subject} would {gains}, but {costs}."),
        }
    }

    /// Whether the runs scatter too much to show a difference.
    fn is_tied(&self, metric: &Metric) -> bool {
        let [before, after] = [self.before, self.after].map(|side| (metric.estimate)(&side?));
        before
            .zip(after)
            .is_some_and(|(before, after)| before.overlaps(after, 0.0))
    }

    /// The figure with fast ingest over that without.
    fn ratio(&self, metric: &Metric) -> Option<f64> {
        let before = (metric.value)(self.before.as_ref()?).filter(|before| *before > 0.0)?;
        Some((metric.value)(self.after.as_ref()?)? / before)
    }

    pub(super) fn table(&self) -> Option<Table> {
        let sides = [self.before?, self.after?];
        let is_measured =
            |metric: &&Metric| sides.iter().any(|side| (metric.value)(side).is_some());
        let rows = METRICS.iter().filter(is_measured).map(|metric| {
            let [before, after] = sides.map(|side| match (metric.estimate)(&side) {
                Some(estimate) => show(Some(estimate), metric.show),
                None => or_dash((metric.value)(&side), metric.show),
            });
            let change = or_dash(self.ratio(metric), |ratio| change(ratio - 1.0));
            vec![metric.name.to_owned(), before, after, change]
        });
        let headings = ["", "async or sync", "fast ingest", "change"];
        Some(Table::new("Switching to fast ingest", &headings, rows))
    }

    pub(super) fn chart(&self, header: &Header) -> Option<Chart> {
        let measured = METRICS
            .iter()
            .filter_map(|metric| Some((metric.name, self.ratio(metric)?)));
        let (names, ratios): (Vec<&str>, Vec<f64>) = measured.unzip();
        if names.is_empty() {
            return None;
        }
        let mut plot = Plot::new(
            header.caption("switch", "Fast ingest against async or sync publishing"),
            Scale::categories("", names.iter().map(|&name| name.to_owned()).collect()),
            Scale::linear("share of the async or sync figure", Unit::Fraction),
        );
        plot.grouped_bars(&[
            ("async or sync", vec![Some(1.0); names.len()]),
            ("fast ingest", ratios.into_iter().map(Some).collect()),
        ]);
        Some(plot.chart())
    }
}

fn whole_percent(change: f64) -> String {
    format!("{:.0} %", 100.0 * change.abs())
}

fn tune_fast_ingest(
    evaluator: &mut Evaluator<'_>,
    scenario: &Spec,
    margin: Option<Margin>,
) -> Result<(Search, Review), StudyError> {
    evaluator.check(scenario)?;
    let mut search = prepare(evaluator, scenario, margin)?;
    search.tries_one_ack = false;
    evaluator.runner.revise(super::forecast(&search).runs);
    search.run(evaluator)?;
    let mut review = Review::default();
    review.confirm_best(evaluator, &mut search)?;
    if let Some(best) = review.confirmed {
        search.measure_loss(evaluator, best)?;
    }
    Ok((search, review))
}

/// The same load from fast-ingest publishers that carry on after a leader change, as async ones do. Their timers outlast
/// an election, so that the new leader can report what it has stored.
fn with_fast_ingest(scenario: &Spec) -> Spec {
    let mut fast = scenario.clone();
    fast.config.stream.allow_batched = true;
    let is_replicated = fast.config.stream.replicas > 1;
    let groups = fast.config.publishers.iter_mut();
    for group in groups.filter(|group| group.client.is_plain()) {
        group.client = ClientKind::Core;
        group.retry_no_responders = Some(true);
        (group.in_flight, group.in_flight_mode, group.stall_wait) = (None, None, None);
        (group.retry_attempts, group.retry_wait) = (None, None);
        if is_replicated {
            group.ack_timeout = group.ack_timeout.max(Span(ACK_TIMEOUTS[2]));
            group.ping_interval = Some(Span(PING_INTERVALS[0]));
        }
    }
    fast
}

/// The same load with one batch for each burst. `None` if no fast-ingest group has several bursts.
fn with_a_batch_per_burst(fast: &Spec) -> Option<Spec> {
    let mut batched = fast.clone();
    for group in &mut batched.config.publishers {
        let bursts = workload::message_count(group).map(|count| count / f64::from(group.burst));
        if group.client.is_fast_ingest() && group.burst > 1 && bursts.is_none_or(|it| it > 1.0) {
            group.messages = group.burst;
            group.batches = bursts.map_or(0, |bursts| bursts.ceil() as u32);
        }
    }
    (batched.config != fast.config).then_some(batched)
}

fn why_none(search: &Search) -> String {
    let ranking = search.ranking();
    let closest = ranking.order.first();
    let problem = closest.and_then(|one| Some((one.setting, one.summary.problem.as_deref()?)));
    match problem {
        Some((setting, problem)) => {
            format!(
                "with its closest setting, {}, {problem}",
                setting.window.keys()
            )
        }
        None => "none of its settings holds with some headroom".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(p99_ns: f64, in_doubt: f64) -> Figures {
        Figures {
            highest_throughput_per_second: 1e5,
            p99_ns: Some(p99_ns),
            p99_estimate: None,
            server_cpu_ns_per_message: None,
            in_doubt_per_leader_change: Some(in_doubt),
        }
    }

    #[test]
    fn the_verdict_denies_no_gain_that_the_table_shows() {
        for (after, expected) in [
            (figures(1e6, 100.0), "would change no figure"),
            (
                figures(1e6, 10.0),
                "only lower the messages in doubt by 90 %, and only with an ideal client",
            ),
            (
                figures(2e6, 10.0),
                "raise the p99 by 100 %. Its only gain needs an ideal client",
            ),
            (
                figures(2e6, 100.0),
                "raise the p99 by 100 %, and gain nothing.",
            ),
            (figures(5e5, 10.0), "would lower the p99 by 50 %."),
        ] {
            let switch = Switch {
                before: Some(figures(1e6, 100.0)),
                after: Some(after),
                ..Switch::default()
            };
            let verdict = switch.verdict();
            assert!(verdict.contains(expected), "{verdict}");
        }
    }
}
