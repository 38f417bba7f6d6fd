//! Connections to the servers under test.

pub(crate) mod access;
pub(crate) mod connect;
mod discovery;
pub(crate) mod handshake;
mod permissions;
pub(crate) mod preflight;
mod server_errors;
mod tls;
