//! `tidegate diagnose`: explains a capture, and saves the scenarios that reproduce its findings.

use std::fs::File;
use std::io::{ErrorKind, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Args, ValueHint};

use super::folder::{self, Folder};
use super::interrupt::Interrupt;
use super::real_server::{ConfirmArguments, ConfirmingServers};
use super::{Failure, files, print};
use crate::confirmation::{Confirmation, Trial};
use crate::diagnose::{confirm, reproduce};
use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_diagnose::{Capture, CaptureError, Diagnosis, Hints, Reproduction};
use tidegate_report::shell_word;
use tidegate_scenario::{ProfileName, synonyms};

const EXAMPLES: &str = "\
Examples:
  tidegate diagnose nats-server.log
  tidegate diagnose n1.log.gz n2.log.gz n3.log.gz --ack-timeout 10s --json

An ordinary log gives a timeline of the server's warnings, and what each means for a publisher.
To see stalls, errors and missing acks, run nats-server with -V. For fast ingest, this works too:
  nats sub 'orders.>' '_INBOX.>' --timestamp

Logs may be text, syslog, JSON lines or CSV, oldest or newest first, and compressed with gzip. Reports
and scenarios contain no payloads, subjects, stream names or host names. Nothing is sent anywhere.

Exit codes: 0 healthy or inconclusive, 1 findings, 2 invalid usage or input, 3 environment failure;
129, 130 or 143 interrupted by a signal.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct DiagnoseArguments {
    /// Logs of nats-server, with or without tracing, or the output of `nats sub`; - for stdin
    #[arg(value_name = "FILE", value_hint = ValueHint::FilePath, required = true)]
    files: Vec<PathBuf>,
    /// The client library; rust is short for jetstream-extra [default: inferred]
    #[arg(long, ignore_case = true, value_parser = PossibleValuesParser::new(ProfileName::ALL.iter().map(profile_value)))]
    profile: Option<String>,
    /// The client's limit of outstanding flow acks [default: inferred]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    outstanding_acks: Option<u8>,
    /// The client's ack timeout [default: inferred]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    ack_timeout: Option<Time>,
    /// The longest time to search for reproductions
    #[arg(long, value_name = "TIME", value_parser = parse_time, default_value = "20s")]
    budget: Time,
    #[command(flatten)]
    confirm: ConfirmArguments,
    /// Folder for the scenarios [default: results/NAME-diagnosis]
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    out: Option<PathBuf>,
    /// Print one JSON document on stdout instead of text
    #[arg(long)]
    json: bool,
}

fn profile_value(profile: &ProfileName) -> PossibleValue {
    PossibleValue::new(profile.word()).aliases(synonyms(profile.word()))
}

fn parse_time(text: &str) -> Result<Time, String> {
    Some(text.parse::<Span>()?.0)
        .filter(|time| (Time::from_millis(1)..=Time::from_secs(3_600)).contains(time))
        .ok_or_else(|| "expected 1ms to 1h, such as 5s".to_owned())
}

impl From<CaptureError> for Failure {
    fn from(error: CaptureError) -> Self {
        Self::Usage(error.to_string())
    }
}

/// Runs the command.
pub(super) fn diagnose(arguments: &DiagnoseArguments) -> Result<(), Failure> {
    let servers = arguments.confirm.servers()?;
    let mut diagnosis = tidegate_diagnose::diagnose(arguments.captures()?, arguments.hints())?;
    // The diagnosis is printed even if its scenarios cannot be saved.
    let saved = arguments.save_reproductions(&mut diagnosis, servers);
    let text = if arguments.json {
        format!("{:#}\n", serde_json::json!(diagnosis))
    } else {
        diagnosis.document().text(print::colour())
    };
    print::out(&text)?;
    saved?;
    match diagnosis.findings.len() {
        0 => Ok(()),
        1 => Err(Failure::Unexpected("1 finding".to_owned())),
        count => Err(Failure::Unexpected(format!("{count} findings"))),
    }
}

impl DiagnoseArguments {
    fn hints(&self) -> Hints {
        let mut hints = Hints::default();
        hints.profile = self.profile.as_ref().and_then(|name| {
            let mut profiles = ProfileName::ALL.iter().copied();
            profiles.find(|profile| profile_value(profile).matches(name, true))
        });
        hints.outstanding_acks = self.outstanding_acks;
        hints.ack_timeout = self.ack_timeout;
        hints
    }

    fn captures(&self) -> Result<Vec<Capture<'static>>, Failure> {
        let identity = |path: &PathBuf| path.canonicalize().unwrap_or_else(|_| path.clone());
        let mut captures = Vec::new();
        for (index, path) in self.files.iter().enumerate() {
            let name = files::name(path)?;
            let refuse = |why: &str| Failure::Usage(format!("{name}: {why}"));
            if self.files[..index]
                .iter()
                .any(|other| identity(other) == identity(path))
            {
                return Err(refuse("is given twice; pass each capture once"));
            }
            captures.push(if name == "-" {
                if std::io::stdin().is_terminal() {
                    print::note("reading a capture from stdin; end it with Ctrl-D");
                }
                Capture::new("stdin", std::io::stdin())?
            } else if path.is_dir() {
                return Err(refuse("is a folder; pass the log files in it"));
            } else {
                let file =
                    File::open(path).map_err(|why| refuse(&format!("cannot be read: {why}")))?;
                Capture::new(name, file)?
            });
        }
        Ok(captures)
    }

    fn save_reproductions(
        &self,
        diagnosis: &mut Diagnosis,
        mut servers: Option<ConfirmingServers>,
    ) -> Result<(), Failure> {
        if diagnosis
            .findings
            .iter()
            .all(|finding| finding.sketch.is_none())
        {
            return Ok(());
        }
        let interrupt = Interrupt::catch()?;
        let name = self.files[0].to_string_lossy();
        let stem = if name == "-" {
            "stdin".to_owned()
        } else {
            folder::stem(name.trim_end_matches(".gz"))
        };
        let default = Path::new("results").join(format!("{stem}-diagnosis"));
        let folder = Folder::open(self.out.as_ref().unwrap_or(&default))?;
        let budget = Duration::from_nanos(self.budget.as_nanos() / diagnosis.findings.len() as u64);
        for finding in &mut diagnosis.findings {
            for found in reproduce(finding, budget, interrupt.flag()) {
                let explanation = &finding.explanations[found.explanation];
                let name = if explanation.reproductions.is_empty() {
                    explanation.cause.to_owned()
                } else {
                    format!("{}-{}", explanation.cause, found.trigger)
                };
                let path = save(&folder.path, &name, &found.scenario)?;
                let mut reproduction = Reproduction::new(path.display().to_string(), found.trigger);
                if let Some(servers) = &mut servers {
                    let confirmation = match Trial::of(&found.scenario) {
                        Err(why) => Confirmation::not_applicable(&why),
                        Ok(trial) => {
                            let server = servers.of_version(trial.version())?;
                            let mut confirmation = confirm(
                                finding,
                                found.explanation,
                                &trial,
                                &server,
                                interrupt.flag(),
                            );
                            if let Some(scenario) = &confirmation.run {
                                let path =
                                    save(&folder.path, &format!("{name}-confirmed"), scenario)?;
                                let file = shell_word(&path.display().to_string());
                                confirmation.summary += &format!(
                                    " To replay that: tidegate sim {file} {}",
                                    server.option()
                                );
                            }
                            confirmation
                        }
                    };
                    // An interrupted search proves nothing.
                    if interrupt.signal().is_none() {
                        reproduction.confirmed = Some(confirmation.label);
                        reproduction.confirmation = Some(confirmation.summary);
                    }
                }
                finding.explanations[found.explanation]
                    .reproductions
                    .push(reproduction);
            }
            if let Some(number) = interrupt.signal() {
                let left = Some("the search for reproductions is incomplete".to_owned());
                return Err(Failure::Signal { number, left });
            }
            finding.conclude_search();
        }
        Ok(())
    }
}

/// Writes `NAME.toml`. If that holds another scenario, which the user may have edited, it tries `NAME.2.toml` and so on.
fn save(folder: &Path, name: &str, scenario: &str) -> Result<PathBuf, Failure> {
    let (mut path, mut number) = (folder.join(format!("{name}.toml")), 1);
    loop {
        match File::create_new(&path).and_then(|mut file| file.write_all(scenario.as_bytes())) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => {
                return Err(files::cannot_write(&path, &error));
            }
            Err(_) if !path.is_file() || files::read_file(&path, 1).as_deref() != Ok(scenario) => {
                number += 1;
                path = folder.join(format!("{name}.{number}.toml"));
            }
            _ => return Ok(path),
        }
    }
}
