//! `sweep`, `tune` and `capacity`.
