//! The scenario language: one TOML file describes a run, simulated or live.
//!
//! A *scenario* (`sims/`) may also configure the simulated environment; a *workload* (`workloads/`)
//! does not. [`Spec::load`] returns a validated [`Config`], or an error with the file, line, key
//! and fix. The shapes that the library has released are in [`facade`].

mod arrival;
mod calibration;
mod caveats;
mod check;
mod client_checks;
mod cluster;
mod config;
mod consumers;
mod cpu;
mod defect;
mod draft;
mod environment;
mod error;
mod evidence;
pub mod facade;
mod fault_checks;
mod faults;
mod format;
mod lines;
mod live;
mod load_checks;
mod only;
mod path;
mod payload;
mod policy;
mod portable;
mod probe_checks;
mod probes;
mod profiles;
mod protocol;
mod publishers;
mod read;
mod real_server;
mod redact;
mod release;
mod replay;
mod schema;
mod set;
mod shape;
mod shorthand;
mod shown;
mod sizes;
mod slo;
mod spelling;
mod stream;
mod stream_config;
mod subjects;
mod targets;
mod text;
mod timestamps;
mod variant;
mod warning;

pub use arrival::{
    Arrival, MomentOrigin, MomentShare, MomentUnit, RateChange, Timestamps, TimestampsFile,
};
pub use calibration::{Calibration, Measured, Uncertainty};
pub use cluster::{ClusterSettings, DiskSpec, Node, NodeSettings};
pub use consumers::{AckPolicy, Consumers};
pub use cpu::{ClusterCosts, CpuSettings};
pub use defect::{BugOf, Defect};
pub use error::InputError;
pub use redact::{
    SECRET_PREFIX, holds_secret, is_secret_name, is_secret_pair, redact_override, redact_scenario,
    redact_setting, redact_stream_config, redact_urls, referenced_variables, replay_note,
    resolve_stream_config, user_info,
};

pub use config::{Auto, Config, Expect, ExpectedVerdict, SOAK_FROM, WarmUp};
pub use environment::{
    DiskSettings, FlowPolicy, NetworkSettings, RaftSettings, ServerSettings, SyncPolicy,
};
pub use faults::{
    Fault, FaultAction, FaultPlace, FrameKind, LameDuck, RouteWay, ServerRole, Trigger,
};
pub use live::{Driver, LiveSettings, MAX_LOCAL_SERVERS};
pub use only::RunsIn;
pub use payload::{IDENTIFIED, PayloadSize, SizeRange, SizeSpread, WeightedSize};
pub use policy::PolicySettings;
pub use portable::PortableScenario;
pub use probes::{Probe, ProbeOperation};
pub use protocol::{ProtocolScenario, ScenarioText};
pub use publishers::{
    ClientKind, Commit, GapSetting, Gate, HeaderRule, Pause, ProfileName, Publishers,
    SubjectChoice, SubjectTemplate, Subjects,
};
pub use read::Spec;
pub use schema::{scenario_schema, workload_schema};
pub use set::Override;
pub use shape::{nearest, paths_of_key};
pub use sizes::MAX_LIVE_PAYLOAD;
pub use slo::{Objective, Slo, SloMetric};
pub use spelling::synonyms;
pub use stream::{
    Compression, Discard, PersistMode, Placement, Retention, Storage, StreamSettings,
};
pub use stream_config::StreamImport;
pub use targets::{Lane, LiveServers, SETTINGS_OF_REAL_SERVERS, Substrate};
pub use text::decode as decode_text;
pub use timestamps::{Moments, MomentsError};
pub use warning::Warning;

#[cfg(test)]
mod tests;
