//! `tidegate sim` for the protocols other than NATS.

use std::io::{BufWriter, Write as _};
use std::path::Path;

use tidegate_core::protocol::{Control, Outcome, Protocol, SearchLimits};
use tidegate_core::seed::Seed;
use tidegate_report::AtomicFile;
use tidegate_study::ProtocolRun;

use super::{MAX_RUNS_WITH_SERIES, SimArguments};
use crate::cli::protocol::{ProtocolCommand, load, refuse_nats_options};
use crate::cli::{Failure, files};

/// A set of runs stays in memory until it is written.
const MAX_RUNS: usize = 100_000;

impl ProtocolCommand for SimArguments {
    fn run<P: Protocol>(&self) -> Result<(), Failure> {
        let is_perfetto = self
            .trace
            .as_deref()
            .and_then(Path::extension)
            .is_some_and(|extension| extension == "json");
        refuse_nats_options(&[
            ("--lane or --substrate", !self.lane.words().is_empty()),
            ("--exec", self.exec.is_set()),
            ("--real-server", self.real_server.is_set()),
            ("--check-determinism", self.check_determinism),
            ("--max-faults", self.max_faults.is_some()),
            ("--trace in Perfetto format", is_perfetto),
        ])?;
        let scenarios = self
            .files
            .iter()
            .map(|file| load::<P>(Some(file), &self.workload))
            .collect::<Result<Vec<_>, _>>()?;
        let seeds = self
            .seeds
            .map_or(1, |(first, last)| (last - first + 1) as usize);
        let runs = scenarios.len() * seeds;
        if runs > MAX_RUNS {
            return Err(Failure::Usage(format!(
                "{runs} runs exceed the limit of {MAX_RUNS}; use fewer seeds, or `tidegate hunt`"
            )));
        }
        if let Some(trace) = &self.trace {
            if runs > 1 {
                return Err(Failure::Usage(
                    "--trace takes one file and one seed".to_owned(),
                ));
            }
            files::check_output("--trace", trace, &self.files)?;
        }
        self.execute(runs, &|index, limits| {
            let (file, scenario) = (
                Some(self.files[index / seeds].as_path()),
                &scenarios[index / seeds],
            );
            let first = self.seeds.map(|(first, _)| first).or(self.seed);
            let seed = first.unwrap_or_else(|| scenario.settings.seed().0) + (index % seeds) as u64;
            let detailed = runs <= MAX_RUNS_WITH_SERIES;
            let outcome = if self.exhaustive {
                scenario
                    .settings
                    .search(limits)
                    .map_err(|error| scenario.locate(error))?
            } else {
                self.simulate(&scenario.settings, Seed(seed), detailed, limits)?
            };
            let mut run = ProtocolRun::new(scenario, seed, self.command(file, seed), outcome);
            if !detailed {
                run.config.take();
            }
            Ok(run)
        })
    }
}

impl SimArguments {
    fn simulate(
        &self,
        settings: &impl Protocol,
        seed: Seed,
        detailed: bool,
        limits: &SearchLimits,
    ) -> Result<Outcome, Failure> {
        let mut control = Control::default();
        (control.detailed, control.stop) = (detailed, Some(&*limits.stop));
        let Some(path) = &self.trace else {
            return Ok(settings.simulate(seed, control));
        };
        let cannot = |error| files::cannot_write(path, &error);
        let (mut file, mut written) = (
            BufWriter::new(AtomicFile::create(path).map_err(cannot)?),
            Ok(()),
        );
        let mut trace = |at, line: &str| {
            if written.is_ok() {
                written = writeln!(file, "{at} {line}");
            }
        };
        control.trace = Some(&mut trace);
        let outcome = settings.simulate(seed, control);
        written
            .and_then(|()| file.into_inner()?.commit())
            .map_err(cannot)?;
        Ok(outcome)
    }
}
