//! The command that started a study.
//!
//! Workload flags depend on the scenario: `--rate` is divided among however many publishers it has. So a study does not
//! imitate the flags. It has the command load them again with its changes, exactly as `sim` would.

use tidegate_scenario::{InputError, Spec};

/// Changes to the workload flags of a command.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct FlagChanges {
    /// Another `--rate`.
    pub rate: Option<String>,
    /// Another `--duration`.
    pub duration: Option<String>,
    /// Another `--flow`.
    pub flow: Option<String>,
    /// Another `--outstanding-acks`.
    pub outstanding_acks: Option<String>,
    /// Another `--in-flight`.
    pub in_flight: Option<String>,
    /// Further `--set` overrides, after the command's own.
    pub set: Vec<String>,
}

/// The scenario files and flags of a command.
pub trait CommandLine: Sync {
    /// `--seed`. Unlike the scenario's `seed` key, it does not move random faults.
    fn seed(&self) -> Option<u64>;

    /// Loads the command's scenario with this index, and applies the changed flags.
    ///
    /// # Errors
    /// The changes make the scenario invalid.
    fn load(&self, file: usize, changes: &FlagChanges) -> Result<Spec, InputError>;

    /// The `sim` command for the first scenario and the changed flags, without a seed.
    fn sim_command(&self, changes: &FlagChanges) -> String;
}
