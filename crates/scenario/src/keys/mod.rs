//! The tables of a scenario file and the types of their values. [`Config`](crate::Config) holds them all.

pub(crate) mod arrival;
pub(crate) mod cluster;
pub(crate) mod consumers;
pub(crate) mod cpu;
pub(crate) mod defect;
pub(crate) mod environment;
pub(crate) mod faults;
pub(crate) mod live;
pub(crate) mod payload;
pub(crate) mod plain;
pub(crate) mod policy;
pub(crate) mod probes;
pub(crate) mod profiles;
pub(crate) mod publishers;
pub(crate) mod release;
pub(crate) mod slo;
pub(crate) mod stream;
pub(crate) mod stream_config;
