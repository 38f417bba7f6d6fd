//! Polling the HTTP monitoring endpoints of the servers.

pub(crate) mod lenient;
pub(crate) mod poll;
pub(crate) mod responses;
