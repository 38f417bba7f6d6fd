//! Executes and reports the runs that end in a [`ProtocolRun`]: exhaustive searches, and protocols other than NATS.

use std::path::Path;
use std::sync::Arc;

use serde::Serialize;
use tidegate_core::protocol::SearchLimits;
use tidegate_report::document::{Banner, Document, Line, Tone};
use tidegate_report::write_atomically;
use tidegate_study::ProtocolRun;

use super::{MAX_RUNS_WITH_SERIES, SimArguments};
use crate::cli::folder::{self, Folder};
use crate::cli::output::Written;
use crate::cli::progress::Progress;
use crate::cli::report::{ChartFiles, write_page};
use crate::cli::{Failure, Interrupt, files, print, worker_pool};

const DEFAULT_STATES: u64 = 5_000_000;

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
    pub(super) fn command(&self, file: Option<&Path>, seed: u64) -> String {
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

    pub(super) fn execute(&self, count: usize, job: Job<'_>) -> Result<(), Failure> {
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
