//! Fault injection into real servers, client links and routes.

pub(crate) mod chaos;
pub(crate) mod cluster;
pub(crate) mod links;
pub(crate) mod proxy;
pub(crate) mod throttle;
pub(crate) mod triggers;
