//! Connections to the servers under test.

pub(crate) mod access;
pub(crate) mod connect;
pub(crate) mod handshake;
