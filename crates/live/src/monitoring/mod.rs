//! Polling the HTTP monitoring endpoints of the servers, and taking their CPU profiles.

pub(crate) mod lenient;
pub(crate) mod poll;
mod pprof;
pub(crate) mod profile;
pub(crate) mod responses;
