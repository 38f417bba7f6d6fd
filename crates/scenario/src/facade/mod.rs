//! The released shapes of a scenario, which the library exports and result files store.
//!
//! A released struct cannot gain a field, so these are frozen copies of the tables of [`Config`](crate::Config). A
//! public function converts them once, and everything behind it works on the `Config`. A new key changes nothing here:
//! a [`Scenario`] keeps it in its [`Spec`](crate::Spec), and [`Extensions`] stores it without a public field.

#[macro_use]
mod frozen;

mod alignment;
mod extensions;
mod methods;
mod overlay;
mod scenario;
mod setup;
mod tables;

pub use extensions::{
    ExtendedAction, Extensions, FaultExtensions, PublisherExtensions, RaftExtensions,
    ServerExtensions, StreamExtensions,
};
pub use frozen::{Convert, each};
pub use scenario::Scenario;
pub use setup::{Resolved, Setup, config_hash};
pub use tables::{
    ClusterSettings, Consumers, CpuSettings, DiskSettings, Expect, Fault, FaultAction,
    LiveSettings, NetworkSettings, PolicySettings, Probe, Publishers, RaftSettings, ServerSettings,
    Settings, StreamSettings,
};

#[cfg(test)]
mod tests;
