//! Reading streams back and checking them against what publishers saw.

pub(crate) mod consumed;
pub(crate) mod follower;
pub(crate) mod history;
pub(crate) mod ledger;
pub(crate) mod missing;
pub(crate) mod reading;
pub(crate) mod removal;
mod replacement;
mod subjects;
pub(crate) mod verifier;
pub(crate) mod verify;
