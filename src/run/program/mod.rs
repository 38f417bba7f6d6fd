//! A shell command as a publisher: its environment, and the shims that put it in simulated time.

mod escapes;
mod go;
pub(super) mod live;
mod process;
mod protocol;
mod redact;
mod words;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use tempfile::TempDir;

pub(crate) use self::go::ORBIT;
use self::process::Child;
pub(crate) use self::process::signal_of;
pub(crate) use self::redact::RedactedCommand;
use super::Cancel;
use tidegate_core::seed::Seed;
use tidegate_driver::load::publisher_settings;
use tidegate_model::event::{BatchNumber, PublisherId};
use tidegate_real_server::{EPOCH, Overlay};
use tidegate_report::shell_word;
use tidegate_scenario::{Commit, Config, Publishers, SECRET_PREFIX};
use tidegate_sim::program::{Origin, Package, Process, Program};

/// Shims send connections to this address to the simulator. Without a shim, nothing listens there.
const URL: &str = "nats://127.0.0.1:1";
const NODE_SHIM: (&str, &str) = (
    "tidegate.cjs",
    include_str!("../../../shims/node/tidegate.cjs"),
);
const PYTHON_SHIM: (&str, &str) = (
    "sitecustomize.py",
    include_str!("../../../shims/python/sitecustomize.py"),
);

/// The command of `--exec`.
#[derive(Clone)]
pub(crate) struct ShellCommand {
    line: String,
    redacted: Arc<RedactedCommand>,
    shims: Arc<TempDir>,
    /// The wall time in which the program must become idle.
    timeout: Duration,
    /// The variables with which Go builds programs for simulated time. Empty without `--go-overlay`.
    go_variables: Vec<(&'static str, String)>,
    shows_output: bool,
    /// The Go client in the build information of the first process, once a hunt has asked for it.
    linked_client: Option<Arc<OnceLock<Option<Package>>>>,
    /// The first thing that any run of the command could not judge.
    doubt: Arc<OnceLock<&'static str>>,
    cancel: Cancel,
}

impl ShellCommand {
    /// Writes the shims to a temporary folder, which lasts as long as the command.
    pub(crate) fn new(line: &str, timeout: Duration) -> io::Result<Self> {
        let shims = tempfile::Builder::new().prefix("tidegate-").tempdir()?;
        for (name, text) in [NODE_SHIM, PYTHON_SHIM] {
            std::fs::write(shims.path().join(name), text)?;
        }
        Ok(Self {
            line: line.to_owned(),
            redacted: Arc::new(RedactedCommand::new(line)),
            shims: Arc::new(shims),
            timeout,
            go_variables: Vec::new(),
            shows_output: false,
            linked_client: None,
            doubt: Arc::default(),
            cancel: Cancel::default(),
        })
    }

    /// Makes the Go programs that the command builds run in simulated time, without a shim.
    pub(crate) fn go_overlay(mut self, overlay: &Overlay) -> Self {
        let own_flags = std::env::var("GOFLAGS").unwrap_or_default();
        self.go_variables = overlay.variables(&own_flags).into();
        self.go_variables
            .push(("TIDEGATE_EPOCH", EPOCH.as_nanos().to_string()));
        self
    }

    pub(crate) const fn has_go_overlay(&self) -> bool {
        !self.go_variables.is_empty()
    }

    /// Copies the output of each process to stderr when it has ended.
    pub(crate) const fn show_output(mut self, show: bool) -> Self {
        self.shows_output = show;
        self
    }

    /// Makes the next process reveal its [Go client](Self::linked_client).
    pub(crate) fn inspecting_build(mut self) -> Self {
        self.linked_client = Some(Arc::default());
        self
    }

    /// The client package that is linked into the program, if it is written in Go.
    pub(crate) fn linked_client(&self) -> Option<&Package> {
        self.linked_client.as_ref()?.get()?.as_ref()
    }

    /// What some run of the command could not judge, and why.
    pub(crate) fn any_doubt(&self) -> Option<&'static str> {
        self.doubt.get().copied()
    }

    /// Lets `cancel` end the wait for a busy process.
    pub(crate) fn cancel(mut self, cancel: &Cancel) -> Self {
        self.cancel = cancel.clone();
        self
    }

    /// The command line, with variables in place of its secrets.
    pub(crate) fn redacted(&self) -> String {
        self.redacted.line().to_owned()
    }

    /// The option that selects this command.
    pub(crate) fn option(&self) -> String {
        let overlay = if self.has_go_overlay() {
            " --go-overlay"
        } else {
            ""
        };
        format!("--exec {}{overlay}", shell_word(&self.redacted()))
    }

    /// The command as the publisher of the scenario in `file`.
    pub(crate) const fn program<'a>(&'a self, file: &'a str, config: &'a Config) -> Launcher<'a> {
        Launcher {
            command: self,
            file,
            config,
            origins: Mutex::new(BTreeMap::new()),
            doubt: OnceLock::new(),
        }
    }
}

/// Starts the processes of one run.
pub(crate) struct Launcher<'a> {
    command: &'a ShellCommand,
    file: &'a str,
    config: &'a Config,
    origins: Mutex<BTreeMap<BatchNumber, Origin>>,
    doubt: OnceLock<&'static str>,
}

impl Launcher<'_> {
    /// Why the run could not judge the program's retries.
    pub(super) fn retry_doubt(&self) -> Option<&'static str> {
        self.doubt.get().copied()
    }

    /// Whose calls drove each batch of the run.
    pub(crate) fn into_origins(self) -> BTreeMap<BatchNumber, Origin> {
        let origins = self.origins.into_inner();
        origins.unwrap_or_else(PoisonError::into_inner)
    }
}

impl Program for Launcher<'_> {
    fn attribute(&self, batch: BatchNumber, origin: Origin) {
        let mut origins = self.origins.lock().unwrap_or_else(PoisonError::into_inner);
        origins.insert(batch, origin);
    }

    fn doubt(&self, note: &'static str) {
        self.doubt.get_or_init(|| note);
        self.command.doubt.get_or_init(|| note);
    }

    fn start(
        &self,
        group: &Publishers,
        publisher: PublisherId,
        seed: Seed,
    ) -> Result<Box<dyn Process>, String> {
        let shims = self.command.shims.path();
        let seed = (seed.0 as u32).to_string();
        let require = format!("--require {:?}", shims.join(NODE_SHIM.0));
        let own = [
            ("NATS_URL", URL.into()),
            ("TIDEGATE_SEED", seed.clone().into()),
            ("PYTHONHASHSEED", seed.into()),
            ("PYTHONPATH", prepend(shims.as_ref(), ":", "PYTHONPATH")),
            (
                "NODE_OPTIONS",
                prepend(require.as_ref(), " ", "NODE_OPTIONS"),
            ),
        ];
        let shared = environment(self.file, self.config, group, publisher);
        let variables = shared.into_iter().chain(self.command.go_variables.clone());
        let variables = variables.map(|(name, value)| (name, value.into()));
        let child = Child::start(self.command, variables.chain(own));
        Ok(Box::new(
            child.map_err(|error| format!("cannot run sh: {error}"))?,
        ))
    }
}

/// Whether tidegate sets this variable for a command, so that a replay cannot inherit it.
fn is_overwritten(name: &str) -> bool {
    ["NATS_URL", "NODE_OPTIONS", "PYTHONHASHSEED", "PYTHONPATH"].contains(&name)
        || (name.starts_with("TIDEGATE_") && !name.starts_with(SECRET_PREFIX))
}

/// The variables that describe a publisher to a command.
pub(crate) fn environment(
    file: &str,
    config: &Config,
    group: &Publishers,
    publisher: PublisherId,
) -> [(&'static str, String); 10] {
    let subjects = group.subject_template(publisher.0, config.stream.count);
    let timeout_ms = group.ack_timeout.0.as_nanos() / 1_000_000;
    let commit = match group.commit {
        Commit::Eob => "eob",
        Commit::Message => "message",
        Commit::None => "none",
    };
    let gap = publisher_settings(group).gap;
    [
        ("TIDEGATE_SCENARIO", file.to_owned()),
        ("TIDEGATE_STREAM", config.stream.name.clone()),
        ("TIDEGATE_SUBJECT", subjects.name(0)),
        ("TIDEGATE_MESSAGES", group.messages.to_string()),
        ("TIDEGATE_BATCHES", group.batches.to_string()),
        ("TIDEGATE_COMMIT", commit.to_owned()),
        ("TIDEGATE_FLOW", group.flow.to_string()),
        (
            "TIDEGATE_OUTSTANDING_ACKS",
            group.outstanding_acks.to_string(),
        ),
        ("TIDEGATE_GAP", gap.as_str().to_owned()),
        ("TIDEGATE_ACK_TIMEOUT_MS", timeout_ms.to_string()),
    ]
}

/// A note that the scenario does not describe the load, with the keys that never reach a command.
pub(super) fn ignored_keys(config: &Config) -> String {
    let default = Publishers::default();
    let is_set = |differs: &dyn Fn(&Publishers) -> bool| {
        let mut groups = config.publishers.iter();
        groups.any(|group| config.is_replaced_by_program(group) && differs(group))
    };
    let keys = [
        ("profile", is_set(&|group| group.profile != default.profile)),
        ("knobs", is_set(&|group| group.knobs.is_some())),
        ("atomic", is_set(&|group| group.atomic.is_some())),
        ("payload", is_set(&|group| group.payload != default.payload)),
        ("subjects", is_set(&|group| group.subjects > 1)),
        ("arrival", is_set(&|group| group.arrival != default.arrival)),
        ("pauses", is_set(&|group| !group.pauses.is_empty())),
        ("stop", is_set(&|group| group.stop.is_some())),
        ("message_ids", is_set(&|group| group.message_ids)),
    ];
    let set = keys.iter().filter(|(_, is_set)| *is_set);
    let names = set.map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
    let note = "the command decides what it publishes, whatever size, flow and stream the scenario states; the totals count \
                only the messages of its batches";
    if names.is_empty() {
        note.to_owned()
    } else {
        format!("{note}; these keys have no effect: {names}")
    }
}

/// `first`, followed by the value of a variable if it is set.
fn prepend(first: &OsStr, separator: &str, variable: &str) -> OsString {
    let mut value = first.to_owned();
    if let Some(rest) = std::env::var_os(variable).filter(|rest| !rest.is_empty()) {
        value.extend([separator.as_ref(), rest.as_os_str()]);
    }
    value
}
