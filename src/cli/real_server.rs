//! `--real-server` and `--confirm`: a real nats-server in simulated time.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use clap::{Args, ValueHint};

use super::{Failure, print, progress};
use crate::run::RealServer;
use tidegate_real_server::Source;
use tidegate_report::write_atomically;

#[derive(Args, Debug)]
pub(super) struct RealServerArguments {
    /// Run this nats-server release or checkout in simulated time, in place of the model; needs Go
    #[arg(long, value_name = "VERSION|DIR", value_parser = Source::parse, value_hint = ValueHint::DirPath)]
    real_server: Option<Source>,
}

impl RealServerArguments {
    pub(super) const fn is_set(&self) -> bool {
        self.real_server.is_some()
    }

    /// Builds the server, if there is one.
    pub(super) fn server(&self) -> Result<Option<RealServer>, Failure> {
        self.real_server
            .as_ref()
            .map(|source| build("--real-server", source))
            .transpose()
    }
}

#[derive(Args, Debug)]
pub(super) struct ConfirmArguments {
    /// Replay each result on a real nats-server in simulated time; needs Go [default: the modelled version]
    #[arg(long, value_name = "VERSION|DIR", require_equals = true, value_parser = Source::parse)]
    #[allow(clippy::option_option, reason = "clap's form of an optional value")]
    confirm: Option<Option<Source>>,
}

/// The servers of `--confirm`, each built when it is first needed.
pub(super) struct ConfirmingServers {
    named: Option<RealServer>,
    by_version: BTreeMap<String, RealServer>,
}

impl ConfirmArguments {
    pub(super) const fn is_set(&self) -> bool {
        self.confirm.is_some()
    }

    /// Checks that servers can be built, so that a long search does not end in that error.
    pub(super) fn servers(&self) -> Result<Option<ConfirmingServers>, Failure> {
        let Some(source) = &self.confirm else {
            return Ok(None);
        };
        tidegate_real_server::Overlay::prepare()
            .map_err(|error| for_flag("--confirm", error.into()))?;
        Ok(Some(ConfirmingServers {
            named: source
                .as_ref()
                .map(|source| build("--confirm", source))
                .transpose()?,
            by_version: BTreeMap::new(),
        }))
    }
}

impl ConfirmingServers {
    /// The server on which to confirm what the model of `version` did.
    pub(super) fn of_version(&mut self, version: &str) -> Result<RealServer, Failure> {
        if let Some(server) = self.named.as_ref().or_else(|| self.by_version.get(version)) {
            return Ok(server.clone());
        }
        let server = build("--confirm", &Source::Release(version.to_owned()))?;
        self.by_version.insert(version.to_owned(), server.clone());
        Ok(server)
    }
}

fn build(flag: &str, source: &Source) -> Result<RealServer, Failure> {
    let bar = progress::bar(progress::can_draw());
    progress::set_template(
        &bar,
        "{elapsed:>4} {spinner} {pos} packages compiled {wide_msg}",
    );
    let built = RealServer::build(source, &mut |package| {
        if package.is_empty() {
            print::note(&format!(
                "building nats-server {source} for simulated time; a first build takes a minute or two"
            ));
            bar.enable_steady_tick(progress::REDRAW_INTERVAL);
        } else {
            bar.inc(1);
            bar.set_message(package.to_owned());
        }
    });
    bar.finish_and_clear();
    built.map_err(|error| for_flag(flag, error))
}

/// Names the flag that needed the build.
pub(super) fn for_flag(flag: &str, error: crate::Error) -> Failure {
    match error.into() {
        Failure::Usage(why) => Failure::Usage(format!("{flag}: {why}")),
        Failure::Surroundings(why) => Failure::Surroundings(format!("{flag}: {why}")),
        other => other,
    }
}

/// Warns if a saved finding came from another binary than `server`, because its seed then gives another run.
pub(super) fn note_other_binary(file: &Path, server: Option<&RealServer>) -> Option<String> {
    let text = file
        .is_file()
        .then(|| std::fs::read_to_string(file).ok())??;
    let found_with = RealServer::named_in(&text)?;
    let used = server.map_or_else(
        || "the model".to_owned(),
        |server| server.description().to_string(),
    );
    (found_with != used).then(|| {
        format!(
            "this scenario was found with {found_with}, but ran on {used}, so the run may differ"
        )
    })
}

/// The name of a server's log beside `file`, which has no extension or that of a scenario.
pub(super) fn log_path(file: &Path, server: usize) -> std::path::PathBuf {
    file.with_extension(format!("server-{server}.log"))
}

/// Writes the log of each server beside `file`.
pub(super) fn write_logs(file: &Path, logs: &[String]) -> io::Result<()> {
    for (server, log) in logs.iter().enumerate() {
        write_atomically(&log_path(file, server), log.as_bytes())?;
    }
    Ok(())
}
