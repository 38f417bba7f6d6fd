//! tidegate simulates and load-tests JetStream batch publishing (ADR-50).

pub mod cli;

pub use tidegate_conform as conform;
pub use tidegate_core::{machine, seed, tournament, units};
pub use tidegate_driver::{client, fault, load, modelled, watch};
pub use tidegate_live as live;
pub use tidegate_model::{batch, event, nats, net, raft, server, stream};
pub use tidegate_observe::{judge, measure};
pub use tidegate_report as report;
pub use tidegate_scenario as scenario;
pub use tidegate_sim::{serve, sim};
