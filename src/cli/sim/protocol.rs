//! `tidegate sim` for the protocols other than NATS, and `--exhaustive` for all of them.

use std::io::{BufWriter, Write as _};
use std::path::Path;
use std::sync::Arc;

use serde::Serialize;
use tidegate_core::protocol::{Control, Outcome, Protocol, SearchLimits};
use tidegate_core::seed::Seed;
use tidegate_core::units::Count;
use tidegate_model::event::Observer as _;
use tidegate_report::diagram::Explainer;
use tidegate_sim::exhaustive;
use tidegate_study::ProtocolRun;

use super::{MAX_RUNS_WITH_SERIES, SimArguments};
use crate::cli::folder::{self, Folder};
use crate::cli::output::Written;
use crate::cli::progress::Progress;
use crate::cli::protocol::{ProtocolCommand, load, refuse_nats_options};
use crate::cli::report::{ChartFiles, write_page};
use crate::cli::{Failure, Interrupt, files, print, worker_pool};
use tidegate_report::document::{Banner, Document, Line, Tone};
use tidegate_report::{AtomicFile, write_atomically};

const DEFAULT_STATES: u64 = 5_000_000;
/// A set of runs stays in memory until it is written.
const MAX_RUNS: usize = 100_000;

pub(super) fn parse_states(text: &str) -> Result<u64, String> {
    let states = text.parse::<Count>()?.get();
    (1.0..=1e9)
        .contains(&states)
        .then_some(states as u64)
        .ok_or_else(|| "expected 1 to 1000M".to_owned())
}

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

pub(super) fn search_nats(arguments: &SimArguments) -> Result<(), Failure> {
    let files = arguments.workload.inputs(&arguments.files)?;
    let scenarios = files
        .iter()
        .map(|file| arguments.workload.load(*file, None))
        .collect::<Result<Vec<_>, _>>()?;
    arguments.execute(files.len(), &|index, limits| {
        let scenario = &scenarios[index];
        let exhaustive::Searched {
            mut outcome,
            events,
            findings,
            ..
        } = exhaustive::search(&scenario.config, arguments.max_faults.unwrap_or(1), limits)
            .map_err(|error| arguments.workload.attribute(scenario.locate(error)))?;
        let violations: Vec<_> = findings.violations.into_iter().map(Into::into).collect();
        let stalls: Vec<_> = findings.stalls.into_iter().map(Into::into).collect();
        outcome.diagram =
            Explainer::of(&scenario.config, &violations, &stalls).map(|mut explainer| {
                events
                    .iter()
                    .for_each(|(at, event)| explainer.see(*at, event));
                explainer.finish()
            });
        Ok(ProtocolRun::of_nats_search(
            scenario,
            arguments.command(files[index], scenario.config.seed),
            outcome,
        ))
    })
}

type Job<'a> = &'a (dyn Fn(usize, &SearchLimits) -> Result<ProtocolRun, Failure> + Sync);

#[derive(Serialize)]
struct RunSet<'a> {
    protocol: &'a str,
    format: u32,
    partial: bool,
    unexpected: usize,
    runs: &'a [ProtocolRun],
}

impl SimArguments {
    fn command(&self, file: Option<&Path>, seed: u64) -> String {
        if !self.exhaustive {
            return self.workload.command("sim", file, seed);
        }
        let mut command = format!("tidegate sim{} --exhaustive", self.workload.replay(file));
        command.extend(
            self.max_states
                .map(|states| format!(" --max-states {states}")),
        );
        command.extend(
            self.max_faults
                .map(|faults| format!(" --max-faults {faults}")),
        );
        command
    }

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

    fn execute(&self, count: usize, job: Job<'_>) -> Result<(), Failure> {
        let interrupt = Interrupt::catch()?;
        let chosen = self.out.as_deref().map(Folder::open).transpose()?;
        let mut limits = SearchLimits::new(self.max_states.unwrap_or(DEFAULT_STATES));
        limits.stop = Arc::clone(interrupt.flag());
        // Searches run one at a time, to bound memory.
        let threads = if self.exhaustive {
            1
        } else {
            worker_pool::threads(self.jobs).min(count)
        };
        let (progress, mut runs) = (Progress::of(count, "runs"), Vec::new());
        // The first run starts even after a signal, so that there is a result.
        let work =
            |index| (index == 0 || interrupt.signal().is_none()).then(|| job(index, &limits));
        let ended = worker_pool::in_order(count, threads, work, |run| {
            progress.done(1);
            run.map(|run| runs.push(run))
        });
        progress.finish();
        ended?;

        let unexpected: Vec<_> = runs
            .iter()
            .filter(|run| !run.expected)
            .map(|run| run.replay.clone())
            .collect();
        let set = RunSet {
            protocol: &runs[0].protocol,
            format: ProtocolRun::FORMAT,
            partial: interrupt.signal().is_some(),
            unexpected: unexpected.len(),
            runs: &runs,
        };
        let (json, document) = match count {
            1 => (
                serde_json::to_string_pretty(&runs[0]),
                runs[0].document().layout(),
            ),
            _ => (serde_json::to_string_pretty(&set), set.document()),
        };
        let json = json.expect("all map keys are strings") + "\n";
        let saved = self.save(chosen, &runs, &json);
        print::out(&if self.json {
            json
        } else {
            document.text(print::colour())
        })?;
        let location = saved?;
        if !self.json {
            print::out(&format!("\nresults {location}\n"))?;
        }
        Written {
            left: Some(format!("the results so far are {location}, marked partial")),
            unexpected,
            document,
        }
        .conclude("sim", &self.ci, interrupt.signal())
    }

    /// Writes the result, keeping a different earlier one, and says where it is.
    fn save(
        &self,
        chosen: Option<Folder>,
        runs: &[ProtocolRun],
        json: &str,
    ) -> Result<String, Failure> {
        let folder = match chosen {
            Some(folder) => folder,
            None if self.json => return Ok("on stdout".to_owned()),
            None => {
                let stem = if self.files.len() > 1 {
                    format!("several-{}", runs[0].protocol)
                } else {
                    folder::stem(&runs[0].file)
                };
                let label = self.seeds.map_or_else(
                    || runs[0].label(),
                    |(first, last)| format!("sim-seeds{first}-{last}"),
                );
                let changes = self
                    .workload
                    .options()
                    .next()
                    .map(|_| format!("-{:.8}", runs[0].config_hash));
                Folder::open(
                    &Path::new("results")
                        .join(format!("{stem}-{label}{}", changes.unwrap_or_default())),
                )?
            }
        };
        let path = folder.result();
        if path.is_file() && !std::fs::read(&path).is_ok_and(|previous| previous == json.as_bytes())
        {
            print::note(&format!(
                "moved the previous result to {}",
                folder::move_result_aside(&folder.path)?.display()
            ));
        }
        write_atomically(&path, json.as_bytes())
            .map_err(|error| files::cannot_write(&path, &error))?;
        if let [run] = runs {
            write_page(
                &run.document().layout(),
                &folder.path.join("report"),
                ChartFiles::All,
            )?;
        }
        Ok(format!("in {}", folder.path.display()))
    }
}

impl RunSet<'_> {
    fn document(&self) -> Document {
        let total = self.runs.len();
        let mut document = Document::new("Runs");
        let met = total - self.unexpected;
        document.push(vec![Line::new(format!(
            "{met} of {total} runs met their expectations"
        ))]);
        let listed = self
            .runs
            .iter()
            .filter(|run| total <= MAX_RUNS_WITH_SERIES || !run.expected);
        for run in listed.take(MAX_RUNS_WITH_SERIES) {
            let tone = if run.expected { Tone::Good } else { Tone::Bad };
            let mut banner = Banner::new(
                &format!("{} {}", run.file, run.label()),
                tone,
                run.headline(),
            );
            let unmet = run.outcome.unmet.iter();
            banner
                .lines
                .extend(unmet.map(|unmet| Line::new(format!("  unmet: {unmet}"))));
            document.push(banner);
        }
        document
    }
}
