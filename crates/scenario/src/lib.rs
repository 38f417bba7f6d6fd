//! The scenario language: one TOML file describes a run, simulated or live.
//!
//! A *scenario* (`sims/`) may also configure the simulated environment; a *workload* (`workloads/`)
//! does not. [`Spec::load`] returns a validated [`Config`], or an error with the file, line, key
//! and fix. The shapes that the library has released are in [`facade`].

mod calibration;
mod check;
mod config;
mod error;
pub mod facade;
mod keys;
mod path;
mod portable;
mod read;
mod redact;
mod replay;
mod schema;
mod shown;
mod variant;
mod warning;

pub use calibration::{Calibration, Measured, Uncertainty};
pub use error::InputError;
pub use keys::arrival::{
    Arrival, MomentOrigin, MomentShare, MomentUnit, RateChange, Timestamps, TimestampsFile,
};
pub use keys::cluster::{ClusterSettings, DiskSpec, Node, NodeSettings};
pub use keys::consumers::{AckPolicy, Consumers};
pub use keys::cpu::{ClusterCosts, CpuSettings};
pub use keys::defect::{BugOf, Defect};
pub use redact::{
    SECRET_PREFIX, holds_secret, is_secret_name, is_secret_pair, redact_override, redact_scenario,
    redact_setting, redact_stream_config, redact_urls, referenced_variables, replay_note,
    resolve_stream_config, user_info,
};

pub use check::shape::{nearest, paths_of_key};
pub use check::sizes::MAX_LIVE_PAYLOAD;
pub use check::targets::{Lane, LiveServers, SETTINGS_OF_REAL_SERVERS, Substrate};
pub use config::{Auto, Config, Expect, ExpectedVerdict, SOAK_FROM, WarmUp};
pub use keys::environment::{
    DiskSettings, FlowPolicy, NetworkSettings, RaftSettings, ServerSettings, SyncPolicy,
};
pub use keys::faults::{
    Fault, FaultAction, FaultPlace, FrameKind, LameDuck, RouteWay, ServerRole, Trigger,
};
pub use keys::live::{Driver, LiveSettings, MAX_LOCAL_SERVERS};
pub use keys::payload::{IDENTIFIED, PayloadSize, SizeRange, SizeSpread, WeightedSize};
pub use keys::plain::InFlightMode;
pub use keys::policy::PolicySettings;
pub use keys::probes::{Probe, ProbeOperation};
pub use keys::publishers::{
    ClientKind, Commit, GapSetting, Gate, HeaderRule, Pause, ProfileName, Publishers,
    SubjectChoice, SubjectTemplate, Subjects,
};
pub use keys::slo::{Objective, Slo, SloMetric};
pub use keys::stream::{
    Compression, Discard, PersistMode, Placement, Retention, Storage, StreamSettings,
};
pub use keys::stream_config::StreamImport;
pub use portable::PortableScenario;
pub use read::Spec;
pub use read::only::RunsIn;
pub use read::protocol::{ProtocolScenario, ScenarioText};
pub use read::set::Override;
pub use read::spelling::synonyms;
pub use read::text::decode as decode_text;
pub use replay::timestamps::{Moments, MomentsError};
pub use schema::{scenario_schema, workload_schema};
pub use warning::Warning;

#[cfg(test)]
mod tests;
