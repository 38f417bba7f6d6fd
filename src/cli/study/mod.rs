//! `tidegate sweep`, `tune`, `capacity`, `plan` and `calibrate`.

mod calibrate;
mod command_line;
mod output;
mod plan;
mod progress;
mod protocol;
mod regret;

use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use tidegate_study::tune::Margin;
use tidegate_study::{Study, Vary};

pub(super) use self::calibrate::{CalibrateArguments, calibrate};
use self::command_line::StudyCommand;
use self::output::Output;
pub(super) use self::plan::{PlanArguments, plan};
use self::progress::RunsBar;
use self::regret::ManyArguments;
use super::Failure;
use super::ci::CiArguments;
use super::interrupt::Interrupt;
use super::protocol::dispatch;
use super::scale::ScaleArguments;
use super::target::TargetArguments;
use super::workload::WorkloadArguments;
use crate::study::Common;
use crate::{CapacityOptions, Cluster, Error, StudyReport, SweepOptions, Target, TuneOptions};
use tidegate_report::shell_word;
use tidegate_scenario::Spec;

/// The only study that both simulates and loads servers.
const CONFIRM: &str = "tune --confirm";
const PARTIAL: &str = "the finished runs are kept, marked partial";

const TUNE_HELP: &str = "\
Examples:
  tidegate tune --publishers 40 --rtt 8ms
  tidegate tune --publishers 4 --rate 20k --rtt 2ms --slo 'p99<10ms'
  tidegate tune --client async --publishers 4 --rate 20k --rtt 2ms
  tidegate tune --publishers 4 --local 3
  tidegate tune --publishers 4 --local 3 --confirm
  tidegate tune bulk.toml sensors.toml --vary rtt=1ms,20ms
  tidegate tune --suite standard
  tidegate tune --suite standard-search --vary policy.ack_delay=1ms,5ms

With a rate, the best setting has the lowest response time p99 among those that also carry 50 %
more load and, separately, twice the round trip. If none does, the widest margin is recommended
with a warning. Without a rate, it has the lowest ack latency p99 within 5 % of the best
throughput. If the scenario has faults, the ack timeout and ping interval are tuned too. A setting
that stalls is never recommended.

For async and sync publishers it recommends in_flight, and then says what the best fast-ingest
setting would change for the same load.

With several files, --vary or --suite, one setting is chosen for all workloads: the one that carries
the most of them, and then has the lowest p95 regret. Regret is how many times worse it is than
a workload's own best setting. With --policy, or --vary on a key of [policy], server flow policies
are ranked instead. These studies are simulated.

Runs in the simulator unless --local, --servers or --context is given. A simulated study resumes
after Ctrl-C. Exits with 1, and shows the closest setting, if none holds on fresh seeds.";

const CAPACITY_HELP: &str = "\
Examples:
  tidegate capacity --publishers 40 --replicas 3 --rtt 8ms --slo 'p99<50ms'
  tidegate capacity --rtt 5ms --slo 'p99<100ms,loss=0' --vary publishers=1..16:x2
  tidegate capacity --publishers 16 --slo 'p99<50ms' --local 3

An SLO can bound any percentile (p50, p99.9, max), e2e_p99, api_p99, throughput, loss, gap_rate,
longest_wait, delivery_rate, backlog and, in the simulator, stored_p99. Without one, capacity is
the highest rate that is carried. A latency SLO also has a minimum rate, because at low rates a
message waits for the next flow ack. The capacity is confirmed on fresh seeds and in a longer run.
With --rate, the answer says whether the cluster is enough, and --strict exits with 1 if it is not.

Runs in the simulator unless --local, --servers or --context is given. The search overloads its
target. Exits with 1, and shows the closest rate, if none is confirmed. A simulated study resumes
after Ctrl-C.";

const SWEEP_HELP: &str = "\
Examples:
  tidegate sweep --vary flow=10,50,200 --vary network.latency=1ms,5ms
  tidegate sweep --publishers 4 --duration 2s --vary size=128..8KiB:x4 --local 1

KEY is a scenario key as for --set, or one of publishers, size, replicas, rate, rtt, flow,
outstanding-acks, streams, nodes, cores, nic, disk, zones, zone-rtt. VALUES lists values and
ranges: 1..3, 10..100:10 (a step) or 1ms..16ms:x2 (a factor). A sweep has at most 100,000 runs.
After Ctrl-C, the same command resumes from its results folder.

Runs in the simulator unless --local, --servers or --context is given.
Exits with 1 if every point fails, is overloaded or misses the SLO.";

#[derive(Args, Debug)]
#[command(after_help = TUNE_HELP)]
pub(super) struct TuneArguments {
    /// Search in the simulator, and measure only the best few settings and the current one on the servers
    #[arg(long)]
    confirm: bool,
    /// With a rate: how much more load and, separately, round trip the setting should carry [default: 50%,100%]
    #[arg(long, value_name = "LOAD[,RTT]")]
    margin: Option<Margin>,
    #[command(flatten)]
    study: StudyArguments,
    #[command(flatten)]
    many: ManyArguments,
}

#[derive(Args, Debug)]
#[command(after_help = CAPACITY_HELP)]
pub(super) struct CapacityArguments {
    /// Also find the capacity for each value of a key, such as publishers=1..64:x2, size=128,1KiB or replicas=1,3
    #[arg(long, value_name = "KEY=VALUES")]
    vary: Option<Vary>,
    #[command(flatten)]
    study: StudyArguments,
}

#[derive(Args, Debug)]
#[command(after_help = SWEEP_HELP)]
pub(super) struct SweepArguments {
    /// A key and its values, such as publishers.0.flow=10,50,200; repeat it to run every combination
    #[arg(long, value_name = "KEY=VALUES", required = true)]
    vary: Vec<Vary>,
    #[command(flatten)]
    study: StudyArguments,
}

#[derive(Args, Debug)]
struct StudyArguments {
    /// Scenario file, example:NAME, or - for stdin; without it, the workload flags describe the load
    #[arg(value_hint = ValueHint::FilePath)]
    file: Option<PathBuf>,
    /// Repeats of each measurement, with consecutive seeds [default: 1 to 5, as the report states]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    repeats: Option<u32>,
    /// Seed of the first repeat [default: the scenario's, or 1]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Simulations to run in parallel [default: the number of cores]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1024))]
    jobs: Option<u32>,
    /// Folder for the report, charts and data [default: results/NAME-COMMAND-sim or -live; none with --json]
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    out: Option<PathBuf>,
    /// Print one JSON document instead of the summary
    #[arg(long)]
    json: bool,
    /// Treat warnings as errors
    #[arg(long)]
    strict: bool,
    #[command(flatten)]
    ci: CiArguments,
    #[command(flatten)]
    workload: WorkloadArguments,
    #[command(flatten)]
    target: TargetArguments,
    #[command(flatten)]
    scale: ScaleArguments,
}

pub(super) fn tune(
    TuneArguments {
        confirm,
        margin,
        study,
        many,
    }: &TuneArguments,
) -> Result<(), Failure> {
    if many.is_given()? {
        let conflict = if *confirm || !study.target.replay().is_empty() {
            "many workloads and policies are compared in the simulator only; remove the servers, and confirm the \
             setting on one workload at a time"
        } else if margin.is_some() {
            "--margin applies to one workload; for many, add heavier ones, as with --vary rate=10k,15k"
        } else {
            return many.tune(study);
        };
        return Err(Failure::Usage(conflict.to_owned()));
    }
    if *confirm && study.target.cluster()?.is_none() {
        return Err(Failure::Usage(
            "--confirm needs real servers; add --local 3, --servers URL or --context NAME"
                .to_owned(),
        ));
    }
    let command = if *confirm { CONFIRM } else { "tune" };
    study.execute(command, &[], |scenario, target, mut common, _| {
        common
            .replay
            .extend(margin.map(|margin| format!(" --margin {margin}")));
        let mut options = TuneOptions::with(common).confirm(*confirm);
        if let Some(margin) = *margin {
            options = options.margin(margin);
        }
        crate::study::tune(scenario, target, options)
    })
}

pub(super) fn capacity(
    CapacityArguments { vary, study }: &CapacityArguments,
) -> Result<(), Failure> {
    study.execute(
        "capacity",
        vary.as_slice(),
        |scenario, target, common, _| {
            let mut options = CapacityOptions::with(common);
            if let Some(vary) = vary {
                options = options.vary(vary.clone());
            }
            crate::study::capacity(scenario, target, options)
        },
    )
}

pub(super) fn sweep(arguments: &SweepArguments) -> Result<(), Failure> {
    let SweepArguments { vary, study } = arguments;
    if let Some(result) = dispatch(study.file.as_slice(), arguments) {
        return result;
    }
    study.execute("sweep", vary, |scenario, target, common, _| {
        let mut options = SweepOptions::with(common);
        for dimension in vary {
            options = options.vary(dimension.clone());
        }
        crate::study::sweep(scenario, target, options)
    })
}

impl StudyArguments {
    /// Runs a study, which also receives its results folder, and writes its report.
    fn execute<F: Study>(
        &self,
        command: &str,
        vary: &[Vary],
        run_study: impl FnOnce(
            &Spec,
            Target<'_>,
            Common<'_>,
            Option<&Path>,
        ) -> Result<StudyReport<F>, Error>,
    ) -> Result<(), Failure> {
        self.execute_with_files(command, vary, &[], run_study)
    }

    /// The same for a study that has `others` besides its first scenario file.
    fn execute_with_files<F: Study>(
        &self,
        command: &str,
        vary: &[Vary],
        others: &[PathBuf],
        run_study: impl FnOnce(
            &Spec,
            Target<'_>,
            Common<'_>,
            Option<&Path>,
        ) -> Result<StudyReport<F>, Error>,
    ) -> Result<(), Failure> {
        let cluster = self.target.cluster()?;
        if cluster.is_some() && command != CONFIRM {
            self.workload.reject_calibration()?;
        }
        let servers = cluster.as_ref().map(Cluster::kind);
        let scenario = self.workload.load(self.file.as_deref(), servers)?;
        let command_line = StudyCommand::new(self, others.iter().map(PathBuf::as_path), servers)?;
        self.ci.check(self.file.as_slice())?;
        let interrupt = Interrupt::catch()?;
        let name = command.split_once(' ').map_or(command, |(name, _)| name);
        let output = Output::open(self, name, &scenario.file, cluster.is_some())?;
        let (mut cluster, coordinator) = match cluster {
            Some(cluster) => (Some(self.scale.apply(cluster)?), None),
            None => (None, self.scale.simulators()?),
        };
        let bar = RunsBar::default();
        let common = Common {
            repeats: self.repeats.map(|repeats| repeats as usize),
            strict: self.strict,
            replay: self.replay(command, vary),
            command_line: Some(&command_line),
            coordinator: coordinator.as_ref(),
            journal: output.folder().map(Path::to_path_buf),
            keep_journal: true,
            ..bar.options(self.jobs, &interrupt)
        };
        let target = cluster.as_mut().map_or(Target::Simulator, Target::Live);
        let result = run_study(&scenario, target, common, output.folder());
        let stopped = cluster.map_or(Ok(()), Cluster::stop);
        let report = result.map_err(|error| self.failure(error, &interrupt, None))?;
        output.write(&report.findings, &report.document)?;
        let outcome = match (report.stopped_by, stopped, report.unmet) {
            (Some(error), ..) => Err(self.failure(error, &interrupt, Some(PARTIAL.to_owned()))),
            (None, Err(error), _) => Err(error.into()),
            (None, Ok(()), unmet) => unmet.map_or(Ok(()), |why| Err(Failure::Unexpected(why))),
        };
        self.ci.conclude(name, &report.document.layout(), outcome)
    }

    fn failure(&self, error: Error, interrupt: &Interrupt, left: Option<String>) -> Failure {
        match (error, interrupt.signal()) {
            (Error::Cancelled, Some(number)) => Failure::Signal { number, left },
            (Error::Input(error), _) => self.workload.attribute(error),
            (error, _) => error.into(),
        }
    }

    fn replay(&self, command: &str, vary: &[Vary]) -> String {
        let mut replay = format!(
            "tidegate {command}{}",
            self.workload.replay(self.file.as_deref())
        );
        replay.extend(
            vary.iter()
                .map(|vary| format!(" --vary {}", shell_word(&vary.to_string()))),
        );
        replay.extend(self.repeats.map(|repeats| format!(" --repeats {repeats}")));
        replay.extend(self.seed.map(|seed| format!(" --seed {seed}")));
        if self.strict {
            replay.push_str(" --strict");
        }
        match self.target.replay() {
            // Workers do not change the result of a simulation.
            target if target.is_empty() => replay,
            target => replay + &target + &self.scale.replay(),
        }
    }
}
