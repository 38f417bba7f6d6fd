//! The interface between the search and a protocol.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The default of [`Space::shrink_time`].
pub const SHRINK_TIME: Duration = Duration::from_secs(25);

/// The simulations that a hunt can choose from. Every method must be deterministic.
pub trait Space: Sync {
    /// Everything that determines one run, including its seed.
    type Case: Send;

    /// The names of the protocol states that coverage is reported for; at most 64.
    fn states(&self) -> &[&'static str];

    /// The case for a seed.
    fn generate(&self, seed: u64) -> Self::Case;

    /// Runs a case. A panic is reported as a problem of kind [`Problem::PANIC`].
    fn check(&self, case: &Self::Case) -> Trial;

    /// Strictly simpler variants of a case, with the largest reductions first.
    fn simplify(&self, case: &Self::Case) -> Vec<Self::Case>;

    /// Copies of a case with other timing. Shrinking prefers cases whose copies all fail too,
    /// because they are more likely to fail outside the simulator.
    fn perturb(&self, _case: &Self::Case) -> Vec<Self::Case> {
        Vec::new()
    }

    /// Whether a run takes a large part of a second. Shrinking then starts only from the smallest case of each
    /// cause, and perturbs only its result.
    fn is_slow(&self) -> bool {
        false
    }

    /// A backstop for shrinking very slow cases. A finding that reaches it is not marked as minimal.
    fn shrink_time(&self) -> Duration {
        SHRINK_TIME
    }

    /// The size of a case.
    fn size(&self, case: &Self::Case) -> Size;

    /// Turns a shrunk case into a scenario file that expects `problem`.
    ///
    /// # Errors
    /// The file does not reproduce the problem.
    fn reproduce(&self, case: &Self::Case, problem: &Problem) -> Result<Reproduction, String>;
}

/// The outcome of one case.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Trial {
    pub(crate) problems: Vec<Problem>,
    pub(crate) reached: u64,
}

impl Trial {
    /// Records that the run reached the state with this index in [`Space::states`].
    pub const fn reach(&mut self, state: usize) {
        self.reached |= 1 << state;
    }

    /// Records a problem, unless one with the same identity is already recorded.
    pub fn report(&mut self, problem: Problem) {
        if self.find(&problem).is_none() {
            self.problems.push(problem);
        }
    }

    /// The recorded problems.
    pub fn problems(&self) -> &[Problem] {
        &self.problems
    }

    /// The recorded problem with the same identity as `like`.
    pub fn find(&self, like: &Problem) -> Option<&Problem> {
        self.problems
            .iter()
            .find(|problem| problem.key() == like.key())
    }

    /// Checks a case, turning a panic into a problem.
    pub(crate) fn run<S: Space>(space: &S, case: &S::Case) -> Self {
        catch(|| space.check(case)).unwrap_or_else(|message| Self {
            problems: vec![Problem::from_message(Problem::PANIC, &message)],
            reached: 0,
        })
    }
}

/// Runs `work` and returns the message of its panic as an error.
pub(crate) fn catch<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|payload: Box<dyn Any + Send>| {
        let formatted = payload.downcast_ref::<String>().map(String::as_str);
        let message = formatted.or_else(|| payload.downcast_ref::<&str>().copied());
        message.unwrap_or("panic without a message").to_owned()
    })
}

/// A failure in one run. Problems that differ only in `cause` form one finding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Problem {
    /// The class of failure, such as `stall` or `violation`.
    pub kind: String,
    /// Identifies the cause, whatever the counts and times in this run.
    pub id: String,
    /// The cause in one sentence.
    pub cause: String,
    /// The bug of a client package that explains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known_bug: Option<KnownBug>,
    /// Tells unrelated failures with the same ID apart, such as crashes with different messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<String>,
}

/// A known bug of the client package that a program uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct KnownBug {
    /// The name of the package.
    pub package: String,
    /// The version that the program loaded.
    pub version: String,
    /// What an application can do about it.
    pub workaround: String,
}

impl KnownBug {
    /// Creates the label.
    pub fn new(package: &str, version: &str, workaround: &str) -> Self {
        Self {
            package: package.to_owned(),
            version: version.to_owned(),
            workaround: workaround.to_owned(),
        }
    }
}

impl std::fmt::Display for KnownBug {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Known bug in {} {}. Workaround: {}.",
            self.package, self.version, self.workaround
        )
    }
}

impl Problem {
    /// The kind of a run that panicked.
    pub const PANIC: &str = "panic";

    /// Creates a problem.
    pub fn new(kind: impl Into<String>, id: impl Into<String>, cause: impl Into<String>) -> Self {
        Self {
            kind: kind.into(),
            id: id.into(),
            cause: cause.into(),
            known_bug: None,
            signature: None,
        }
    }

    /// What the problems of one finding have in common.
    pub fn key(&self) -> String {
        let mut key = format!("{} {}", self.kind, self.id);
        if let Some(bug) = &self.known_bug {
            key += &format!(" in {} {}", bug.package, bug.version);
        }
        if let Some(signature) = &self.signature {
            key += &format!(" with {signature}");
        }
        key
    }

    /// Creates a problem whose ID is the first words of `message`, without those that have digits.
    pub fn from_message(kind: &str, message: &str) -> Self {
        let words = message.split(|c: char| !c.is_ascii_alphanumeric());
        let words = words.filter(|word| !word.is_empty() && !word.contains(char::is_numeric));
        let id = words.take(8).collect::<Vec<_>>().join("-").to_lowercase();
        Self::new(
            kind,
            id,
            message.split_whitespace().collect::<Vec<_>>().join(" "),
        )
    }
}

/// The size of a case. Fewer faults matter more than fewer messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Size {
    /// The number of injected faults.
    pub faults: u64,
    /// The number of messages in the workload.
    pub messages: u64,
}

impl Size {
    /// Creates a size.
    pub const fn new(faults: u64, messages: u64) -> Self {
        Self { faults, messages }
    }
}

/// A scenario that reproduces a problem.
#[derive(Clone, Debug, Default)]
#[must_use]
#[non_exhaustive]
pub struct Reproduction {
    /// The text of the scenario file.
    pub scenario: String,
    /// An HTML report of the replay.
    pub page: Option<String>,
    pub(crate) trace_hash: Option<String>,
    pub(crate) command: Option<String>,
    /// The version or folder of the real server that a replay needs.
    pub real_server: Option<String>,
    /// The log of each real server during the replay.
    pub logs: Vec<String>,
    pub(crate) notes: Vec<String>,
}

impl Reproduction {
    /// Wraps the text of a scenario file.
    pub fn new(scenario: impl Into<String>) -> Self {
        Self {
            scenario: scenario.into(),
            ..Self::default()
        }
    }

    /// Adds an HTML report of the run.
    pub fn page(mut self, html: impl Into<String>) -> Self {
        self.page = Some(html.into());
        self
    }

    /// Adds the trace hash that a replay produces.
    pub fn trace_hash(mut self, hash: impl Into<String>) -> Self {
        self.trace_hash = Some(hash.into());
        self
    }

    /// Adds the command of the program under test.
    pub fn command(mut self, command: impl Into<String>) -> Self {
        self.command = Some(command.into());
        self
    }

    /// Sets the real server that a replay needs, and the log of each of its processes.
    pub fn real_server(mut self, server: impl Into<String>, logs: Vec<String>) -> Self {
        self.real_server = Some(server.into());
        self.logs = logs;
        self
    }

    /// Adds a line of explanation, such as a change that removes the problem.
    pub fn note(mut self, note: impl Into<String>) -> Self {
        self.notes.push(note.into());
        self
    }
}
