//! `tidegate tune` for many workloads, and for server policies.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum, ValueHint};
use tidegate_report::shell_word;
use tidegate_scenario::RunsIn;
use tidegate_study::Vary;
use tidegate_study::regret::Suite;

use super::StudyArguments;
use crate::TuneManyOptions;
use crate::cli::Failure;
use crate::cli::source::{self, Source};
use tidegate_scenario::Spec;

const HEADING: &str = "Many workloads";

#[derive(Args, Debug)]
pub(super) struct ManyArguments {
    /// More scenario files, for one setting that suits them all
    #[arg(index = 2, help_heading = None::<&str>, value_name = "MORE", value_hint = ValueHint::FilePath)]
    others: Vec<PathBuf>,
    /// Built-in workloads: standard, or its halves standard-search and standard-holdout
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    suite: Option<Suite>,
    /// A workload for each value of a key, as in `sweep`; repeatable. Keys under `policy` give policies instead
    #[arg(long, value_name = "KEY=VALUES", help_heading = HEADING)]
    vary: Vec<Vary>,
    /// The regret to minimise, among the candidates that carry the most workloads [default: p95]
    #[arg(long, value_name = "STATISTIC", help_heading = HEADING)]
    rank: Option<Rank>,
    /// One weight for each file, such as 3,1,1; implies --rank mean
    #[arg(long, value_name = "LIST", value_delimiter = ',', help_heading = HEADING)]
    weights: Vec<f64>,
    /// Compare this file's [policy] with nats-server's, instead of searching client settings; repeatable
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, help_heading = HEADING)]
    policy: Vec<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Rank {
    P95,
    Mean,
}

impl ManyArguments {
    /// Whether the command line asks for this study.
    pub(super) fn is_given(&self) -> Result<bool, Failure> {
        let is_given = self.suite.is_some()
            || !(self.others.is_empty() && self.vary.is_empty() && self.policy.is_empty());
        let conflict = if !is_given && (self.rank.is_some() || !self.weights.is_empty()) {
            "--rank and --weights need many workloads; add more files, --vary or --suite standard"
        } else if !self.weights.is_empty() && self.rank == Some(Rank::P95) {
            "--weights apply to the mean; remove --rank p95"
        } else {
            return Ok(is_given);
        };
        Err(Failure::Usage(conflict.to_owned()))
    }

    pub(super) fn tune(&self, study: &StudyArguments) -> Result<(), Failure> {
        let others = self
            .others
            .iter()
            .map(|file| study.workload.load(Some(file), None));
        let others = others.collect::<Result<Vec<_>, _>>()?;
        study.ci.check(&[&self.others[..], &self.policy].concat())?;
        let options = self.options()?;
        let files = std::iter::once(study.file.as_deref());
        let files = files.chain(self.others.iter().map(|file| Some(file.as_path())));
        let sources = files.map(source::replay).collect();
        study.execute_with_files(
            "tune",
            &self.vary,
            &self.others,
            |first, _, mut common, _| {
                common.replay += &self.replay();
                let options = options.for_command(common, sources);
                crate::study::tune_many(&[vec![first.clone()], others].concat(), options)
            },
        )
    }

    fn options(&self) -> Result<TuneManyOptions<'static>, Failure> {
        let mut options = TuneManyOptions::default()
            .by_mean(self.rank == Some(Rank::Mean))
            .weights(self.weights.clone());
        for file in &self.policy {
            options = options.policy_of(load_policy(file)?);
        }
        for vary in &self.vary {
            options = options.vary(vary.clone());
        }
        if let Some(suite) = self.suite {
            options = options.suite(suite);
        }
        Ok(options)
    }

    fn replay(&self) -> String {
        let word = |file: &PathBuf| source::replay(Some(file));
        let mut replay: String = self.others.iter().map(word).collect();
        replay.extend(self.suite.map(|suite| format!(" --suite {suite}")));
        replay.extend(
            self.policy
                .iter()
                .map(|it| format!(" --policy{}", word(it))),
        );
        if self.rank == Some(Rank::Mean) {
            replay.push_str(" --rank mean");
        }
        let weights = self
            .weights
            .iter()
            .map(f64::to_string)
            .collect::<Vec<_>>()
            .join(",");
        if !weights.is_empty() {
            replay.push_str(&format!(" --weights {}", shell_word(&weights)));
        }
        replay
    }
}

/// A scenario, or a file that has only the policy.
fn load_policy(file: &Path) -> Result<Spec, Failure> {
    let source = Source::open(Some(file))?;
    let loaded = match source.load(RunsIn::Sim, &[]) {
        Err(error) if error.key.as_deref() == Some("publishers") => {
            source.load(RunsIn::Sim, &["publishers=[{}]".to_owned()])
        }
        loaded => loaded,
    };
    Ok(loaded?)
}
