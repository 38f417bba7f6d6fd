//! `tidegate hunt`: searches for failures and saves a shrunk scenario for each cause.

mod baseline;
mod confirm;
mod index;

use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Arg, Args, ValueHint};
use tidegate_core::protocol::Protocol;
use tidegate_hunt::{Finding, Huntable, Limits, Report, Reproduction, Space, Subject};
use tidegate_report::document::{Line, Tone};

use super::ci::CiArguments;
use super::folder::{self, Folder};
use super::interrupt::Interrupt;
use super::job::{ProtocolSettings, SearchSpace};
use super::protocol::{self, ProtocolCommand};
use super::real_server::{ConfirmArguments, RealServerArguments, log_path, write_logs};
use super::scale::PoolArguments;
use super::sim::exec::ExecArguments;
use super::workload::WorkloadArguments;
use super::{Failure, files, print, progress};
use crate::hunt::{LIVE_COMMAND, NatsSpace, SERVER_ONLY, file_name};
use crate::run::ShellCommand;
use tidegate_core::units::Span;
use tidegate_report::{escape_html, printable, shell_word, write_atomically};
use tidegate_scenario::{ProfileName, Spec, nearest, synonyms};

/// So many findings fit on one screen. The index page has them all.
const FINDINGS_IN_FULL: usize = 4;
const REPORT_FILE: &str = "hunt.json";
/// The workload flags that hunt refuses.
const REFUSED: [&str; 3] = ["slo", "duration", "consumers"];
/// The options that conflict with `--exec`. Workers never start a command.
const NOT_WITH_EXEC: [&str; 4] = ["profile", "control", "control_context", "workers"];
/// The options that conflict with `--real-server`.
const NOT_WITH_REAL_SERVER: [&str; 7] = [
    "confirm",
    "server_version",
    "repaired",
    "calibration",
    "control",
    "control_context",
    "workers",
];
/// The workload flags whose settings vary unless they are given.
const VARIED: [&str; 8] = [
    "publishers",
    "size",
    "messages",
    "replicas",
    "rate",
    "flow",
    "outstanding-acks",
    "rtt",
];

const EXAMPLES: &str = "\
Examples:
  tidegate hunt --profile go --budget 10s
  tidegate hunt --profile javascript --server-version 2.14.0 --gap fail --synthetic
  tidegate hunt --profile go --cause stall --seeds 1..2000
  tidegate hunt --repaired --seeds 1..5000 --json
  tidegate hunt example:quickstart --budget 10s
  tidegate hunt --exec 'python publish.py' --budget 60s
  tidegate hunt --exec 'npx tsx importer.ts' --seeds 1..200 --baseline hunt.json
  tidegate hunt --profile go --confirm
  tidegate hunt --real-server 2.15.1 --budget 10m

Settings from the file and the flags stay fixed. Each seed varies the others and adds random faults.
Each finding is saved as a scenario for `tidegate sim`, with an HTML report.

Exit codes: 0 no new findings, 1 findings, 2 invalid usage or input, 3 environment failure;
129, 130 or 143 interrupted by a signal (the findings so far are written).";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, mut_args(adapt_help))]
#[command(mut_arg("exec", |exec| exec.conflicts_with_all(NOT_WITH_EXEC)))]
#[command(mut_arg("real_server", |server| server.conflicts_with_all(NOT_WITH_REAL_SERVER)))]
pub(super) struct HuntArguments {
    /// Scenario file, - for stdin, or example:NAME [default: vary every setting]
    #[arg(value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub(super) file: Option<PathBuf>,
    /// How long to search; shrinking takes additional time [default: 60s]
    #[arg(long, value_name = "TIME", value_parser = parse_budget, conflicts_with = "seeds")]
    budget: Option<Duration>,
    /// Check exactly this inclusive range of seeds, for a repeatable result
    #[arg(long, value_name = "A..B", value_parser = parse_seeds)]
    seeds: Option<RangeInclusive<u64>>,
    /// Number of parallel runs [default: the number of cores]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1024))]
    jobs: Option<u32>,
    /// Also drop, delay and duplicate single frames, which a healthy TCP connection never does
    #[arg(long)]
    pub(super) synthetic: bool,
    /// Shrink and report only these causes or kinds, such as window-deadlock or stall; others are counted
    #[arg(long, alias = "causes", value_name = "CAUSE", value_delimiter = ',', value_parser = parse_cause)]
    cause: Vec<String>,
    /// Fail only on causes that this hunt.json of an earlier hunt lacks
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    baseline: Option<PathBuf>,
    #[command(flatten)]
    exec: ExecArguments,
    #[command(flatten)]
    real_server: RealServerArguments,
    #[command(flatten)]
    confirm: ConfirmArguments,
    /// Output folder [default: results/NAME-hunt]
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    out: Option<PathBuf>,
    /// Print one JSON document on stdout instead of text
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    ci: CiArguments,
    #[command(flatten)]
    pub(super) nats: NatsArguments,
    #[command(flatten)]
    pub(super) workload: WorkloadArguments,
    #[command(flatten)]
    pool: PoolArguments,
}

#[derive(Args, Debug, Default, PartialEq, Eq)]
pub(super) struct NatsArguments {
    /// Client behaviour to test; rust is short for jetstream-extra [default: adr-50]
    #[arg(long, ignore_case = true, value_parser = PossibleValuesParser::new(profiles()))]
    profile: Option<String>,
    /// nats-server version to model, with its known bugs [default: the latest]
    #[arg(long, value_name = "VERSION")]
    server_version: Option<String>,
    /// Gap mode [default: both]
    #[arg(long, value_name = "MODE", ignore_case = true, value_parser = ["ok", "fail"])]
    gap: Option<String>,
    /// Repair the server's known bugs, to find only those of the client
    #[arg(long)]
    repaired: bool,
}

impl NatsArguments {
    fn apply(&self, scenario: &mut Spec) -> Result<(), Failure> {
        let flags = [
            ("--profile", "publishers.*.profile", self.profile.as_deref()),
            ("--gap", "publishers.*.gap", self.gap.as_deref()),
            (
                "--server-version",
                "server.version",
                self.server_version
                    .as_deref()
                    .map(|version| version.trim_start_matches('v')),
            ),
            (
                "--repaired",
                "server.all_repaired",
                self.repaired.then_some("true"),
            ),
        ];
        for (flag, key, value) in flags {
            let Some(value) = value else { continue };
            scenario
                .apply_set(&[format!("{key}={value}")])
                .map_err(|mut error| {
                    error.file = format!("{} with {flag}", scenario.file);
                    error
                })?;
        }
        Ok(())
    }
}

fn profiles() -> impl Iterator<Item = PossibleValue> {
    let words = ProfileName::ALL.iter().map(|profile| profile.word());
    words.map(|word| PossibleValue::new(word).aliases(synonyms(word)))
}

/// Adapts the help of the workload flags, which other commands share.
fn adapt_help(flag: Arg) -> Arg {
    match flag.get_long() {
        Some(name) if REFUSED.contains(&name) => flag.hide(true),
        Some(name) if VARIED.contains(&name) => {
            let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
            let meaning = help.split(['[', ';']).next().unwrap_or_default();
            flag.help(format!("{} [default: varied]", meaning.trim_end()))
        }
        _ => flag,
    }
}

fn parse_budget(text: &str) -> Result<Duration, String> {
    match text.parse::<Span>()?.0.as_nanos() {
        0 => Err("expected a positive duration, such as 60s".to_owned()),
        nanoseconds => Ok(Duration::from_nanos(nanoseconds)),
    }
}

fn parse_cause(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("expected a cause, such as window-deadlock".to_owned()),
        cause => Ok(cause.to_ascii_lowercase().replace('_', "-")),
    }
}

/// A misspelt cause would match nothing, and so pass for a clean hunt.
fn check_causes(causes: &[String], known: &[String]) -> Result<(), Failure> {
    let mut parts = causes.iter().flat_map(|cause| cause.split('/'));
    let Some(unknown) = parts.find(|part| !known.iter().any(|name| name == part)) else {
        return Ok(());
    };
    let advice = match nearest(unknown, known.iter().map(String::as_str)) {
        Some(name) => format!("did you mean {name}?"),
        None => "write a cause from docs/reference/causes.md, or violation, stall, failed, panic or error"
            .to_owned(),
    };
    Err(Failure::Usage(format!(
        "--cause {unknown}: unknown cause; {advice}"
    )))
}

fn parse_seeds(text: &str) -> Result<RangeInclusive<u64>, String> {
    let seed = |text: &str| text.trim().replace('_', "").parse().ok();
    text.split_once("..")
        .and_then(|(first, last)| {
            Some(seed(first)?..=seed(last.strip_prefix('=').unwrap_or(last))?)
        })
        .filter(|seeds| !seeds.is_empty())
        .ok_or_else(|| "expected A..B, such as 1..10000, with A not above B".to_owned())
}

/// Runs the command.
pub(super) fn hunt(arguments: &HuntArguments) -> Result<(), Failure> {
    if let Some(result) = protocol::dispatch(arguments.file.as_slice(), arguments) {
        return result;
    }
    let missing = arguments.file.as_deref().filter(|file| !file.is_file());
    if let Some(name) = missing.and_then(Path::to_str)
        && profiles().any(|profile| profile.matches(name, true))
    {
        return Err(Failure::Usage(format!(
            "{name}: no such file; to hunt this client, write --profile {name}"
        )));
    }
    let mut options = arguments.workload.options();
    if let Some((flag, _)) =
        options.find(|(flag, _)| REFUSED.contains(&flag.trim_start_matches('-')))
    {
        return Err(Failure::Usage(format!(
            "{flag} does not apply to hunt, which checks many short simulations for correctness; \
             use --budget for the search time and --messages for the size of a run"
        )));
    }
    let command = arguments.exec.command(arguments.file.as_slice())?;
    let mut scenario = arguments.workload.load(arguments.file.as_deref(), None)?;
    arguments.nats.apply(&mut scenario)?;
    let name = match (&arguments.file, &arguments.nats.profile) {
        (None, Some(profile)) => profile.as_str(),
        (None, None) if command.is_some() => "exec",
        (None, None) if arguments.real_server.is_set() => "real-server",
        _ => &scenario.file,
    };
    if arguments.real_server.is_set() {
        scenario.check_real_server()?;
    }
    let mut space = NatsSpace::on_server(
        &scenario,
        arguments.synthetic,
        None,
        arguments.real_server.server()?,
    )?;
    check_causes(&arguments.cause, &space.causes())?;
    if let Some(command) = &command {
        space = space.with_command(command.clone())?;
    }
    run(
        &space,
        &SearchSpace::Nats {
            scenario: Box::new(scenario.portable()?),
            synthetic: arguments.synthetic,
        },
        &baseline::subject(
            name,
            &serde_json::json!([scenario.document()?, arguments.synthetic]),
            command.as_ref(),
        ),
        &space.unmodelled,
        command.as_ref(),
        arguments,
    )
}

impl ProtocolCommand for HuntArguments {
    fn run<P: Protocol + Huntable>(&self) -> Result<(), Failure> {
        protocol::refuse_nats_options(&[
            ("--synthetic", self.synthetic),
            ("--exec", self.exec.is_set()),
            ("--real-server", self.real_server.is_set()),
            ("--confirm", self.confirm.is_set()),
            ("--profile", self.nats.profile.is_some()),
            ("--server-version", self.nats.server_version.is_some()),
            ("--gap", self.nats.gap.is_some()),
            ("--repaired", self.nats.repaired),
        ])?;
        let scenario = protocol::load::<P>(self.file.as_deref(), &self.workload)?;
        // Workers need the answers that shape the space.
        let fixed_keys = std::cell::RefCell::new(Vec::new());
        let is_explicit = |key: &str| {
            let is_fixed = scenario.is_explicit(key);
            if is_fixed {
                fixed_keys.borrow_mut().push(key.to_owned());
            }
            is_fixed
        };
        let space = scenario.settings.space(&is_explicit, protocol::reproduce);
        let for_workers = SearchSpace::Protocol {
            settings: ProtocolSettings::of(&scenario.settings),
            fixed_keys: fixed_keys.take(),
        };
        run(
            &space,
            &for_workers,
            &baseline::subject(scenario.file(), &serde_json::json!(scenario.settings), None),
            &Arc::default(),
            None,
            self,
        )
    }
}

/// Hunts in the space of any protocol. The scenario of `subject` names the default output folder. The hunt ends with a usage error
/// once `refusal` is set.
pub(super) fn run<S: Space>(
    space: &S,
    for_workers: &SearchSpace,
    subject: &Subject,
    refusal: &Arc<OnceLock<String>>,
    command: Option<&ShellCommand>,
    arguments: &HuntArguments,
) -> Result<(), Failure> {
    let file = &subject.scenario;
    let inputs = [arguments.file.as_slice(), arguments.baseline.as_slice()].concat();
    arguments.ci.check(&inputs)?;
    let earlier = arguments.baseline.as_deref();
    let earlier = earlier
        .map(|path| baseline::read(path, subject))
        .transpose()?;
    let mut confirming = arguments.confirm.servers()?;
    let interrupt = Interrupt::catch()?;
    let default = Path::new("results").join(format!("{}-hunt", folder::stem(file)));
    let folder = Folder::open(arguments.out.as_ref().unwrap_or(&default))?;
    let mut limits = Limits::default()
        .jobs(arguments.jobs.unwrap_or(0) as usize)
        .stop(Arc::clone(interrupt.flag()));
    if let Some(earlier) = earlier {
        limits = limits.baseline(earlier);
    }
    for cause in &arguments.cause {
        limits = limits.cause(cause);
    }
    if let Some(seeds) = &arguments.seeds {
        limits = limits.seeds(seeds.clone());
    }
    if let Some(budget) = arguments.budget {
        limits = limits.budget(budget);
    }
    print_each_panic_once();
    let stop_if_refused = {
        let (refusal, stop) = (Arc::clone(refusal), Arc::clone(interrupt.flag()));
        move || {
            if refusal.get().is_some() {
                stop.store(true, Ordering::Relaxed);
            }
        }
    };
    let (tally, failure) = match arguments.pool.coordinator()? {
        Some(workers) => with_progress(&limits, stop_if_refused, |limits| {
            for_workers.distribute(&workers, limits)
        })?,
        None => (
            with_progress(&limits, stop_if_refused, |limits| {
                tidegate_hunt::search(space, limits)
            }),
            None,
        ),
    };
    let mut report = tidegate_hunt::conclude(space, &tally, &limits);
    if let Some(why) = refusal.get() {
        return Err(Failure::Usage(format!("{file}: {why}")));
    }
    report.subject = Some(subject.clone());
    for finding in &mut report.findings {
        finding.go_overlay = command.is_some_and(ShellCommand::has_go_overlay);
    }
    // The findings are saved even if no real server can be built for them.
    let confirmed = confirming.as_mut().map_or_else(
        || Ok(Vec::new()),
        |servers| {
            confirm::confirm(
                &mut report.findings,
                servers,
                command,
                arguments.jobs,
                interrupt.flag(),
            )
        },
    );
    let confirmations = confirmed.as_deref().unwrap_or_default();
    // If saving fails, the printed report contains the scenarios instead.
    let saved = save(
        &mut report,
        confirmations,
        &folder.path,
        arguments.file.as_deref(),
    );
    print::out(&if arguments.json {
        json(&report)
    } else {
        text(&report)
    })?;
    let doubt = command.and_then(ShellCommand::any_doubt);
    if let Some(doubt) = doubt {
        print::note(&format!("warning: in some runs, {doubt}"));
    }
    saved.map_err(|error| files::cannot_write(&folder.path, &error))?;
    let mut index = index::document(&report, file);
    if let Some(doubt) = doubt {
        index.explain(Line::labelled(Tone::Notable, "in some runs", doubt));
    }
    super::report::write_file(&folder.path.join(index::FILE), index.html())?;
    failure.map_or(Ok(()), Err)?;
    confirmed?;
    let location = format!("see {}", folder.path.display());
    let new = if report.baseline.is_some() {
        "new "
    } else {
        ""
    };
    let outcome = match (interrupt.signal(), report.findings.len()) {
        (Some(number), _) => Err(Failure::Signal {
            number,
            left: Some(location),
        }),
        (None, 0) => Ok(()),
        (None, 1) => Err(Failure::Unexpected(format!("1 {new}finding; {location}"))),
        (None, count) => Err(Failure::Unexpected(format!(
            "{count} {new}findings; {location}"
        ))),
    };
    arguments.ci.conclude("hunt", &index, outcome)
}

/// Searches with a progress line.
fn with_progress<T>(
    limits: &Limits,
    after_seed: impl Fn() + Send + Sync + 'static,
    search: impl FnOnce(&Limits) -> T,
) -> T {
    let bar = progress::bar(progress::can_draw());
    progress::set_template(&bar, "{elapsed:>4} {spinner} {human_pos} seeds{msg}");
    let (shown, causes) = (bar.clone(), Mutex::new(BTreeSet::new()));
    let limits = limits.clone().progress(move |problems| {
        shown.inc(1);
        after_seed();
        for problem in problems {
            let mut causes = causes.lock().unwrap_or_else(PoisonError::into_inner);
            if causes.insert(problem.key()) {
                shown.set_message(format!(", {} found, latest: {}", causes.len(), problem.id));
            }
        }
    });
    let tally = search(&limits);
    bar.finish_and_clear();
    tally
}

/// A failed assertion is a finding, and may recur in thousands of runs.
fn print_each_panic_once() {
    let (print, locations) = (std::panic::take_hook(), Mutex::new(BTreeSet::new()));
    std::panic::set_hook(Box::new(move |panic| {
        let mut locations = locations.lock().unwrap_or_else(PoisonError::into_inner);
        if locations.insert(panic.location().map(ToString::to_string)) {
            print(panic);
        }
    }));
}

fn json(report: &Report) -> String {
    serde_json::to_string_pretty(report).expect("a report contains no maps") + "\n"
}

fn text(report: &Report) -> String {
    // A finding without a file is printed with its scenario, which would otherwise be lost.
    let is_saved = report.findings.iter().all(|finding| finding.file.is_some());
    let mut text = if is_saved {
        format!("{report:.FINDINGS_IN_FULL$}")
    } else {
        report.to_string()
    };
    let notes = report.findings.iter().flat_map(|finding| &finding.notes);
    let (server, all) = (
        notes.filter(|note| note.starts_with(SERVER_ONLY)).count(),
        report.findings.len(),
    );
    let is_modelled = report
        .findings
        .iter()
        .all(|finding| finding.real_server.is_none());
    if (1..all).contains(&server) && is_modelled {
        text += &format!(
            "Known server bugs alone cause {server} of the {all} findings; add --repaired to test only the client.\n"
        );
    }
    let inherited = report.findings.iter().filter(|it| it.known_bug.is_some());
    let inherited = inherited.count();
    if inherited > 0 && report.baseline.is_none() {
        text += &format!(
            "Known bugs of the client package cause {inherited} of the {all} findings; to fail only on new causes, \
             keep {REPORT_FILE} and pass it as --baseline.\n"
        );
    }
    if let Some(replay) = report.findings.iter().find_map(replay) {
        text += &format!(
            "\nEach finding has an HTML report beside its file, and index.html lists them. To replay a finding:\n  {replay}\n"
        );
        if let Some(note) = tidegate_scenario::replay_note(&replay) {
            text += &format!("Note: {note}.\n");
        }
    }
    text.lines().map(|line| printable(line) + "\n").collect()
}

/// The command that replays a saved finding.
fn replay(finding: &Finding) -> Option<String> {
    Some(replay_of(
        finding,
        finding.file.as_ref()?,
        finding.real_server.as_deref(),
    ))
}

fn replay_of(finding: &Finding, file: &str, real_server: Option<&str>) -> String {
    let mut line = format!("tidegate sim {}", shell_word(file));
    if let Some(command) = &finding.command {
        line += &format!(" --exec {}", shell_word(command));
    }
    if finding.go_overlay {
        line += " --go-overlay";
    }
    if let Some(server) = real_server {
        line += &format!(" --real-server {}", shell_word(server));
    }
    line
}

/// Writes the findings, the real server's run for each that has one, and the report, without overwriting any file.
fn save(
    report: &mut Report,
    confirmations: &[Option<Reproduction>],
    folder: &Path,
    input: Option<&Path>,
) -> io::Result<()> {
    move_previous_aside(folder, input)?;
    for (index, finding) in report.findings.iter_mut().enumerate() {
        if finding.scenario.is_empty() {
            continue;
        }
        let path = save_run(
            folder,
            &finding.id,
            &finding.scenario,
            finding.page.as_deref(),
            &finding.logs,
        )?;
        // The commands in the notes were written before the path was known.
        for note in &mut finding.notes {
            *note = note.replace(
                LIVE_COMMAND,
                &format!("tidegate live {}", shell_word(&path)),
            );
        }
        finding.file = Some(path);
        if let Some(Some(run)) = confirmations.get(index) {
            let id = format!("{}-confirmed", finding.id);
            let path = save_run(folder, &id, &run.scenario, run.page.as_deref(), &run.logs)?;
            let replay = replay_of(finding, &path, run.real_server.as_deref());
            finding.notes.push(format!("To replay that: {replay}"));
            finding.confirmed_file = Some(path);
        }
    }
    write_atomically(&folder.join(REPORT_FILE), json(report).as_bytes())
}

/// Writes a scenario under a free name, with its page and its servers' logs, and returns its path.
fn save_run(
    folder: &Path,
    id: &str,
    scenario: &str,
    page: Option<&str>,
    logs: &[String],
) -> io::Result<String> {
    let name = id.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let mut path = folder.join(format!("{name}.toml"));
    let mut copies = 1;
    while companions(&path).any(|file| file.exists()) {
        copies += 1;
        path = folder.join(format!("{name}-{copies}.toml"));
    }
    write_atomically(&path, scenario.as_bytes())?;
    write_logs(&path, logs)?;
    let file = path.display().to_string();
    if let Some(page) = page {
        // The command on the page was written before the path was known.
        let page = page.replace(
            &format!("tidegate sim {}", file_name(id)),
            &format!("tidegate sim {}", escape_html(&shell_word(&file))),
        );
        write_atomically(&path.with_extension("html"), page.as_bytes())?;
    }
    Ok(file)
}

/// A scenario's path, and those of its page and of the logs that exist beside it.
fn companions(scenario: &Path) -> impl Iterator<Item = PathBuf> {
    let logs = (0..)
        .map(|server| log_path(scenario, server))
        .take_while(|log| log.exists());
    [scenario.to_owned(), scenario.with_extension("html")]
        .into_iter()
        .chain(logs)
}

/// Moves an earlier report and its findings into `hunt.N/`. The input and other files stay.
fn move_previous_aside(folder: &Path, input: Option<&Path>) -> io::Result<()> {
    let previous = match std::fs::read(folder.join(REPORT_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        bytes => serde_json::from_slice::<Report>(&bytes?),
    };
    let aside = folder::free_name(|number| folder.join(format!("hunt.{number}")));
    std::fs::create_dir(&aside)?;
    print::note(&format!(
        "moving the previous result to {}",
        aside.display()
    ));
    let findings = previous.iter().flat_map(|report| &report.findings);
    let scenarios = findings.flat_map(|finding| finding.file.iter().chain(&finding.confirmed_file));
    let mut paths = vec![folder.join(REPORT_FILE), folder.join(index::FILE)];
    for name in scenarios.filter_map(|file| Path::new(file).file_name()) {
        paths.extend(companions(&folder.join(name).with_extension("toml")));
    }
    let input = input.and_then(|input| input.canonicalize().ok());
    for path in paths {
        if let Some(name) = path.file_name()
            && path.exists()
            && path.canonicalize().ok() != input
        {
            std::fs::rename(&path, aside.join(name))?;
        }
    }
    Ok(())
}
