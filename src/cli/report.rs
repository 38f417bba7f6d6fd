//! `tidegate report`: renders stored results as HTML, charts and data files.

use std::convert::Infallible;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum, ValueHint};

use super::Failure;
use super::print;
use super::protocol;
use super::results;
use tidegate_report::document::Document;
use tidegate_report::{RunReport, RunResult, csv, latency_log, parquet, place, write_atomically};

const EXAMPLES: &str = "\
Examples:
  tidegate report results/quickstart-sim-seed1
  tidegate report results --out pages --charts none
  tidegate report results/quickstart-live-seed1 --data parquet

Each run gets one report, named FILE-WORLD-seedN, with a number appended to duplicate names.
The path of each report is printed on stdout, one per line.

Exit codes: 0 success, 2 bad usage or an invalid result, 3 output cannot be written,
129, 130 and 143 ended by a signal.";

/// Render stored results as self-contained HTML reports and charts
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct ReportArguments {
    /// Result files from sim or live, their folders, or a folder of such folders
    #[arg(required = true, value_name = "RESULT", value_hint = ValueHint::AnyPath)]
    results: Vec<PathBuf>,
    /// Output folder
    #[arg(long, value_name = "DIR", default_value = "report", value_hint = ValueHint::DirPath)]
    out: PathBuf,
    /// Separate chart files to write; the report always embeds the charts
    #[arg(long, value_enum, value_name = "KIND", default_value_t = ChartFiles::All)]
    charts: ChartFiles,
    /// Export the time series for other tools
    #[arg(long, value_enum, value_name = "KIND", default_value_t = DataFiles::None)]
    data: DataFiles,
}

/// Time series formats
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum DataFiles {
    /// Every format
    All,
    /// BASE-series.csv: everything on one time axis
    Csv,
    /// BASE-series.parquet: the same table
    Parquet,
    /// BASE-latency.hlog: latencies as an HdrHistogram interval log
    Hlog,
    /// No data files
    None,
}

/// Chart files to write
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum ChartFiles {
    /// SVG and PNG
    All,
    /// SVG only
    Svg,
    /// PNG only
    Png,
    /// No chart files
    None,
}

/// Runs the command and prints the path of each report on stdout.
///
/// # Errors
/// A result file is invalid, or the output cannot be written. All input is validated before
/// anything is written.
pub(super) fn run(arguments: &ReportArguments) -> Result<(), Failure> {
    // Files are validated now and read again below. A pipe can only be read once, so its runs are kept.
    let mut inputs = Vec::new();
    let mut protocol_runs = Vec::new();
    for path in &arguments.results {
        let mut piped = (!path.is_file() && !path.is_dir()).then(Vec::new);
        let mut files = results::files(path)?;
        protocol_runs.extend(protocol::take_results(&mut files)?);
        results::for_each_run(&files, |run| {
            if let Some(runs) = &mut piped {
                runs.push(run);
            }
            Ok(())
        })?;
        inputs.push((files, piped));
    }
    let mut names = Names::default();
    let mut pages = 0;
    let mut write = |run: RunReport| -> Result<(), Failure> {
        let base = arguments.out.join(names.take(&name_of(&run)));
        write_data(&run, &base, arguments.data)?;
        let page = write_page(&run.document(), &base, arguments.charts)?;
        print::out(&format!("{}\n", page.display()))?;
        pages += 1;
        Ok(())
    };
    for (files, piped) in inputs {
        match piped {
            Some(runs) => runs.into_iter().try_for_each(&mut write)?,
            None => results::for_each_run(&files, &mut write)?,
        }
    }
    for run in protocol_runs {
        let name = format!("{}-{}", stem_of(Path::new(&run.file)), run.label());
        let page = write_page(
            &run.document().layout(),
            &arguments.out.join(names.take(&name)),
            arguments.charts,
        )?;
        print::out(&format!("{}\n", page.display()))?;
        pages += 1;
    }
    let word = if pages == 1 { "page" } else { "pages" };
    print::note(&format!("{pages} {word} in {}", arguments.out.display()));
    Ok(())
}

/// Writes the charts as `BASE-NAME.svg` and `.png`, then `BASE.html`, so that the charts exist once
/// the page does.
pub(super) fn write_page(
    document: &Document,
    base: &Path,
    charts: ChartFiles,
) -> Result<PathBuf, Failure> {
    write_charts(document, &with_suffix(base, "-"), charts)?;
    let path = with_suffix(base, ".html");
    write_file(&path, document.html())?;
    Ok(path)
}

/// Writes the charts as `PREFIXNAME.svg` and `.png`.
pub(super) fn write_charts(
    document: &Document,
    prefix: &Path,
    charts: ChartFiles,
) -> Result<(), Failure> {
    for chart in document.charts() {
        let path = |extension: &str| with_suffix(prefix, &format!("{}.{extension}", chart.name));
        if matches!(charts, ChartFiles::All | ChartFiles::Svg) {
            write_file(&path("svg"), chart.svg())?;
        }
        if matches!(charts, ChartFiles::All | ChartFiles::Png) {
            let path = path("png");
            chart
                .write_png(&path)
                .map_err(|why| cannot_write(&path, &why))?;
        }
    }
    Ok(())
}

/// Writes `contents` atomically, unless they could not be produced.
pub(super) fn write_file(
    path: &Path,
    contents: Result<impl AsRef<[u8]>, impl Display>,
) -> Result<(), Failure> {
    let contents = contents.map_err(|why| cannot_write(path, &why))?;
    write_atomically(path, contents.as_ref()).map_err(|why| cannot_write(path, &why))
}

fn cannot_write(path: &Path, why: &dyn Display) -> Failure {
    Failure::Surroundings(format!("cannot write {}: {why}", path.display()))
}

/// Writes the time series as `BASE-series.csv` and the other requested formats.
fn write_data(run: &RunReport, base: &Path, kind: DataFiles) -> Result<(), Failure> {
    let wants = |one| kind == DataFiles::All || kind == one;
    if wants(DataFiles::Csv) {
        let path = with_suffix(base, "-series.csv");
        write_file(&path, Ok::<_, Infallible>(csv(&run.series_columns())))?;
    }
    if wants(DataFiles::Parquet) {
        let path = with_suffix(base, "-series.parquet");
        write_file(&path, parquet(&run.series_columns()))?;
    }
    if wants(DataFiles::Hlog) {
        let path = with_suffix(base, "-latency.hlog");
        match latency_log(run).transpose() {
            Some(log) => write_file(&path, log)?,
            None => print::note(&format!(
                "{}: skipped the latency log: this result has no per-interval histograms",
                run.file
            )),
        }
    }
    Ok(())
}

fn with_suffix(base: &Path, suffix: &str) -> PathBuf {
    let mut name = base.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

/// `FILE-WORLD-seedN`, like the run's default folder.
fn name_of(run: &RunResult) -> String {
    let stem = stem_of(Path::new(&run.file));
    format!("{stem}-{}-seed{}", place(run.world, run.lane), run.seed)
}

/// The file stem, reduced to characters that are portable in file names.
fn stem_of(path: &Path) -> String {
    let stem = path.file_stem().map(|stem| stem.to_string_lossy());
    let safe = |c: char| {
        if c.is_alphanumeric() || "-_.".contains(c) {
            c
        } else {
            '-'
        }
    };
    let name: String = stem
        .unwrap_or_default()
        .chars()
        .map(safe)
        .take(80)
        .collect();
    match name.trim_start_matches('.') {
        "" => "result".to_owned(),
        name => name.to_owned(),
    }
}

/// Makes names unique by appending a number.
#[derive(Default)]
struct Names {
    taken: std::collections::BTreeSet<String>,
}

impl Names {
    fn take(&mut self, wanted: &str) -> String {
        let mut name = wanted.to_owned();
        let mut number = 2_u64;
        while !self.taken.insert(name.clone()) {
            name = format!("{wanted}-{number}");
            number += 1;
        }
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::folder::RESULT_FILE;
    use tidegate_report::ResultFile;

    #[test]
    fn names_are_sanitized_and_unique() {
        assert_eq!(stem_of(Path::new("../a/b c$.json")), "b-c-");
        assert_eq!(stem_of(Path::new("..")), "result");
        assert_eq!(stem_of(Path::new("a/.hidden")), "hidden");
        let mut names = Names::default();
        assert_eq!(names.take("run"), "run");
        assert_eq!(names.take("run"), "run-2");
        assert_eq!(names.take("run-2"), "run-2-2");
    }

    #[test]
    fn set_gets_one_page_per_run() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(RESULT_FILE);
        let runs = [1, 2, 2].map(|seed| {
            let run = include_str!("../../tests/released/1dbc15f/sim.json");
            RunResult {
                seed,
                file: "steady.toml".to_owned(),
                ..serde_json::from_str(run).unwrap()
            }
        });
        let set = tidegate_report::RunSet::new(runs.to_vec()).unwrap();
        ResultFile::Set(Box::new(set)).write(&path).unwrap();
        let out = folder.path().join("out");
        let arguments = ReportArguments {
            results: vec![folder.path().to_owned()],
            out: out.clone(),
            charts: ChartFiles::Svg,
            data: DataFiles::All,
        };
        run(&arguments).unwrap();
        for page in ["1", "2", "2-2"] {
            let page = out.join(format!("steady-sim-seed{page}.html"));
            assert!(page.is_file(), "{}", page.display());
        }
        // Three pages, each with five charts and three data files.
        assert_eq!(out.read_dir().unwrap().count(), 27);
    }

    #[test]
    fn unreadable_file_is_bad_input() {
        let folder = tempfile::tempdir().unwrap();
        let binary = folder.path().join("binary.json");
        std::fs::write(&binary, [0xff, 0xfe]).unwrap();
        let newer = folder.path().join("newer.json");
        std::fs::write(&newer, "{\"format\": 9}").unwrap();
        // A folder without a result, too.
        let bare = folder.path().join("bare");
        std::fs::create_dir(&bare).unwrap();
        for path in [binary, newer, folder.path().join("absent.json"), bare] {
            let arguments = ReportArguments {
                results: vec![path.clone()],
                out: folder.path().join("out"),
                charts: ChartFiles::None,
                data: DataFiles::None,
            };
            let failure = run(&arguments).unwrap_err();
            assert!(matches!(failure, Failure::Input(_)), "{failure}");
            assert!(failure.to_string().starts_with(&path.display().to_string()));
        }
        assert!(!folder.path().join("out").exists());
    }
}
