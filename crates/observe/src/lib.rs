//! Judges and measurements over the events of a run.

pub mod judge;
pub mod measure;
