//! Atomic batches (ADR-50): `headers`, the client (`publisher` and its `knobs`) and the server (`staging`).
//!
//! The stream is responsible for validating and storing a complete batch.

pub mod headers;
pub mod knobs;
pub mod publisher;
pub mod staging;
