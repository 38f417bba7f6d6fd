//! `tune` over many workloads, and its options.

use tidegate_scenario::RunsIn;
use tidegate_study::regret::{Regrets, Request, Suite};
use tidegate_study::{Vary, with_study_defaults};

use super::options::{common_options, journal_option};
use super::{Common, StudyReport, run_study};
use crate::{Error, Target};
use tidegate_scenario::Spec;

/// See [`crate::tune_many()`].
pub(crate) fn tune_many(
    scenarios: &[Spec],
    options: TuneManyOptions<'_>,
) -> Result<StudyReport<Regrets>, Error> {
    let TuneManyOptions { common, request } = options;
    let dimensions = &request.dimensions;
    let prepared = scenarios
        .iter()
        .map(|one| with_study_defaults(one, RunsIn::Sim, dimensions));
    let prepared = prepared.collect::<Result<Vec<_>, _>>()?;
    let first = prepared.first();
    let first = first.ok_or_else(|| Error::Refused("tune_many needs a scenario".to_owned()))?;
    run_study(first, Target::Simulator, &common, dimensions, |evaluator| {
        tidegate_study::regret::run(evaluator, &prepared, &request)
    })
}

/// Options of [`tune_many`](crate::tune_many). The defaults are those of the command line.
#[derive(Clone, Default)]
#[must_use]
pub struct TuneManyOptions<'a> {
    common: Common<'a>,
    request: Request,
}

impl TuneManyOptions<'_> {
    common_options!();
    journal_option!();

    /// Treats the warnings that `expect.warnings` does not permit as [unmet](crate::StudyReport::unmet) expectations.
    pub fn strict(mut self, strict: bool) -> Self {
        self.common.strict = strict;
        self
    }

    /// For the command line, where `sources` are the words that name the scenarios.
    pub(crate) fn for_command(
        self,
        common: Common<'_>,
        sources: Vec<String>,
    ) -> TuneManyOptions<'_> {
        let mut request = self.request;
        request.sources = sources;
        TuneManyOptions { common, request }
    }

    /// Runs each workload of a suite on the hardware and client of the only scenario.
    pub fn suite(mut self, suite: Suite) -> Self {
        self.request.suite = Some(suite);
        self
    }

    /// Multiplies the workloads by the values of a key. A key of `[policy]`, `server.flow_total` or
    /// `server.flow_policy` gives policies to compare instead.
    pub fn vary(mut self, vary: Vary) -> Self {
        self.request.dimensions.push(vary);
        self
    }

    /// Compares the server policy of this scenario with nats-server's, instead of searching client settings.
    #[allow(clippy::needless_pass_by_value, reason = "the signature is released")]
    pub fn policy(self, scenario: crate::Scenario) -> Self {
        self.policy_of(Spec::from(&scenario))
    }

    pub(crate) fn policy_of(mut self, scenario: Spec) -> Self {
        self.request.policies.push(scenario);
        self
    }

    /// Ranks by the mean regret instead of the 95th percentile.
    pub fn by_mean(mut self, by_mean: bool) -> Self {
        self.request.by_mean = by_mean;
        self
    }

    /// Ranks by the mean regret, with one weight for each scenario.
    pub fn weights(mut self, weights: Vec<f64>) -> Self {
        self.request.weights = weights;
        self
    }
}
