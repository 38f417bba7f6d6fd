//! A model of PIP-493, the proposal for key-ordered negative acknowledgement in Apache Pulsar.
//!
//! `broker` and `consumer` are pure state machines. `world` connects them and lists the steps that
//! are enabled: `run` always takes the earliest, and `search` takes them all. Each rejected design is
//! a `Variant` that changes one rule. `crates/pulsar/pip-493.md` has the findings.

mod broker;
mod consumer;
mod event;
mod hunt;
mod judge;
mod narrate;
mod plan;
mod run;
mod search;
mod settings;
mod timers;
mod validate;
mod variant;
mod wait_for;
mod world;

pub use judge::JUDGES;
pub use settings::Settings;

use tidegate_core::protocol::{Control, InvalidKey, Outcome, Protocol, SearchLimits};
use tidegate_core::seed::Seed;
use tidegate_core::text::plural;

impl Protocol for Settings {
    const NAME: &'static str = "pulsar";
    const CAVEAT: &'static str =
        "This models a proposal, PIP-493. It has not been compared with a Pulsar broker.";
    const LATENCY: &'static str = "latency of other keys";

    fn seed(&self) -> Seed {
        Seed(self.seed)
    }

    fn describe(&self) -> Vec<String> {
        vec![
            "Pulsar Key_Shared".to_owned(),
            plural(self.consumers.count as u64, "consumer"),
            plural(self.key_names().len() as u64, "key"),
            plural(self.message_count() as u64, "message"),
        ]
    }

    fn validate(&self) -> Result<(), InvalidKey> {
        validate::validate(self)
    }

    fn simulate(&self, seed: Seed, control: Control<'_>) -> Outcome {
        run::simulate(self, seed, control)
    }

    fn search(&self, limits: &SearchLimits) -> Result<Outcome, InvalidKey> {
        search::search(self, limits)
    }
}
