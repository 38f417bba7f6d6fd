//! The simulator, which runs the pure state machines on one event queue from one seed, and the server model on sockets.

mod atomic_traffic;
mod audit;
mod check;
mod coverage;
pub mod determinism;
mod exemptions;
pub mod exhaustive;
mod fabric;
mod host;
mod labels;
mod leak;
mod model;
mod plain_traffic;
mod probes;
pub mod program;
mod run;
pub mod serve;
mod sink;
pub mod substrate;
pub mod unmodelled;
mod wire;
mod world;

pub use check::{check, check_on, check_program};
pub use coverage::Coverage;
pub use run::{
    RunControl, SimOutcome, Simulated, run, simulate, simulate_for_study, simulate_on,
    simulate_program,
};
pub use tidegate_core::queue;
pub use wire::{Transcript, backend, run_publisher};
pub use world::{Progress, World};

/// A scenario that the simulator cannot run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {message}")]
pub struct SimError {
    /// The key, as a dotted path.
    pub key: String,
    /// The problem and the valid alternatives.
    pub message: String,
}

impl SimError {
    fn new(key: &str, message: &str) -> Self {
        Self {
            key: key.to_owned(),
            message: message.to_owned(),
        }
    }
}
