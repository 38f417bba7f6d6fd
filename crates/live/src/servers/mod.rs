//! Local nats-server processes: finding the binary, configuring, starting and stopping them.

pub(crate) mod affinity;
pub(crate) mod configuration;
pub(crate) mod deployment;
pub(crate) mod fetch;
pub(crate) mod layout;
pub(crate) mod local;
pub(crate) mod node;
