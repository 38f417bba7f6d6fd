//! The interface through which the wire lane runs a publisher in another process.
//!
//! The simulator owns time and the network. The process runs only during [`Process::run`], and its clock starts at zero.

use std::sync::Arc;

use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_model::event::{BatchNumber, PublisherId};
use tidegate_scenario::{Config, Publishers};

pub use crate::atomic_traffic::RetryReview;

/// Why retries cannot be judged from the contents of a stream.
pub(crate) const UNCERTAIN_CONTENTS: &str = "skipped or repeated messages cannot be ruled out, because a batch failed \
                                             and the stream has lost or removed messages";

/// The error for a program whose traffic had no batch.
pub const fn nothing_to_judge(config: &Config) -> &'static str {
    if config.follows_atomic_frames() {
        "the command published no fast batch and no atomic batch, so there is nothing to judge"
    } else {
        "the command published no fast batch, so there is nothing to judge; atomic batches need format = 2"
    }
}

/// Starts one process for each publisher that it [replaces](Config::is_replaced_by_program).
pub trait Program: Sync {
    /// Starts the process for `publisher`, a member of `group`. All its randomness must derive from `seed`.
    ///
    /// # Errors
    /// The process could not be created.
    fn start(
        &self,
        group: &Publishers,
        publisher: PublisherId,
        seed: Seed,
    ) -> Result<Box<dyn Process>, String>;

    /// Learns, at the end of a run, whose calls drove a batch.
    fn attribute(&self, batch: BatchNumber, origin: Origin);

    /// Learns, at the end of a run, what could not be judged and why.
    fn doubt(&self, note: &'static str);
}

/// A client package that a program has loaded.
#[derive(Debug, PartialEq, Eq)]
pub struct Package {
    /// Its name in its registry, or its module path.
    pub name: String,
    /// Its version.
    pub version: String,
}

/// Whose calls drove a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The program reports no calls.
    Unreported,
    /// The shim saw every reported call return from this package.
    Package(Arc<Package>),
    /// The application published the batch, or reported at least one of its calls itself.
    Application,
}

/// A running program, which is killed on drop.
pub trait Process {
    /// Sets the clock to `now` and delivers `input`. The program then runs until `until`, but stops after the first
    /// instant at which it has output.
    ///
    /// # Errors
    /// The program escaped the simulation, never became idle or broke the protocol.
    fn run(&mut self, input: Option<Input>, now: Time, until: Time) -> Result<Turn, String>;
}

/// Identifies a connection. The program chooses it.
pub type SocketId = u32;

/// An event on one of the program's connections.
#[derive(Debug, PartialEq, Eq)]
pub enum Input {
    /// The connection is established.
    Open(SocketId),
    /// One NATS frame has arrived.
    Data(SocketId, Vec<u8>),
    /// The server has closed the connection.
    End(SocketId),
    /// The connection was refused or reset.
    Reset(SocketId),
}

/// An action of the program.
#[derive(Debug, PartialEq, Eq)]
pub enum Output {
    /// Connect to the server.
    Dial(SocketId),
    /// Send bytes. Writes never block.
    Write(SocketId, Vec<u8>),
    /// End the program's side of the connection once its bytes are sent, and keep reading.
    Shutdown(SocketId),
    /// Close the connection once its bytes are sent.
    Close(SocketId),
    /// A call of the client has returned to the application.
    Returned(CallResult),
}

/// What a call of a fast or atomic publisher returned.
#[derive(Debug, PartialEq, Eq)]
pub struct CallResult {
    /// Whether the call was a commit. Otherwise it added a message.
    pub is_commit: bool,
    /// The batch ID, or `None` for the latest batch.
    pub batch: Option<String>,
    /// The acknowledged sequence or final count that the application was given.
    pub count: Option<u64>,
    /// Whether the call failed. The text of its error is never judged.
    pub has_failed: bool,
    /// What the error tells the application, if the program says so.
    pub kind: Option<ErrorKind>,
    /// The package that it returned from, unless the application reported it.
    pub package: Option<Arc<Package>>,
}

/// What an application can learn from the error of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// No reply came in time.
    Timeout,
    /// No stream listens on the subject.
    NoResponders,
    /// The server does not know the batch.
    UnknownBatch,
    /// The server refused or ended the batch.
    Rejected,
    /// The batch may or may not have been committed.
    InDoubt,
    /// None of these, such as a parse error.
    Other,
}

impl ErrorKind {
    /// Each kind with its name in reports.
    pub const NAMES: [(&str, Self); 6] = [
        ("timeout", Self::Timeout),
        ("no-responders", Self::NoResponders),
        ("unknown-batch", Self::UnknownBatch),
        ("rejected", Self::Rejected),
        ("in-doubt", Self::InDoubt),
        ("other", Self::Other),
    ];
}

/// The result of [`Process::run`].
#[derive(Debug, PartialEq, Eq)]
pub struct Turn {
    /// The program's clock, which is also the time of its outputs.
    pub at: Time,
    /// Its actions, in order.
    pub outputs: Vec<Output>,
    /// What it does next.
    pub state: State,
}

/// The state of a program between turns.
#[derive(Debug, PartialEq, Eq)]
pub enum State {
    /// Without input, it does nothing before this time.
    IdleUntil(Time),
    /// It is idle, but its runtime does not reveal the next timer.
    Idle,
    /// It exited with status 0.
    Finished,
    /// It exited with another status, as described.
    Failed(String),
    /// A signal ended it, as described.
    Killed(String),
}
