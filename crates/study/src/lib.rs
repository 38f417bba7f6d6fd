//! Studies made of many runs: [`sweep`], [`tune`], [`regret`], [`capacity`], [`plan`] and [`calibrate`].
//!
//! A study decides what to run next and draws the conclusion. It asks an [`Evaluator`] for the results, and a
//! [`Runner`] executes the runs, so this crate depends on neither the simulator nor the live client.

mod bisect;
pub mod calibrate;
pub mod capacity;
mod command_line;
mod confirmation;
mod defaults;
mod document;
mod estimate;
mod evaluator;
#[cfg(test)]
mod fake;
mod header;
mod journal;
mod length;
mod limit;
mod outage;
pub mod plan;
mod protocol;
pub mod regret;
mod runner;
mod sample;
mod sim_command;
pub mod sweep;
pub mod tune;
mod vary;
mod warning;
mod workload;

pub use command_line::{CommandLine, FlagChanges};
pub use defaults::with_study_defaults;
pub use document::{Document, Study};
pub use evaluator::Evaluator;
pub use protocol::ProtocolRun;
pub use runner::{Forecast, Runner, StudyError, Trial};
pub use sample::Sample;
pub use vary::Vary;
