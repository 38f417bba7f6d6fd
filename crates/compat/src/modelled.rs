//! The server model of a scenario.

use crate::added_keys::runnable;
use crate::scenario::{Settings, to_config};
use crate::seed::Seed;
use crate::sim::SimError;
use tidegate_driver::modelled as current;
pub use tidegate_driver::modelled::{Modelled, NotModelled, draw};
use tidegate_scenario::facade::Setup;

pub fn raft(settings: &Settings) -> Option<crate::raft::Settings> {
    current::raft(&settings.thaw())
}

pub fn server(settings: &Settings) -> Result<Modelled, NotModelled> {
    let refused = |SimError { key, message }| NotModelled { key, message };
    current::server(&to_config(&runnable(settings).map_err(refused)?))
}

pub fn seeded_server<'a>(setup: impl Into<Setup<'a>>, seed: Seed) -> Result<Modelled, NotModelled> {
    current::seeded_server(&setup.into().into(), seed)
}
