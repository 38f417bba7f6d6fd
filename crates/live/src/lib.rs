//! Runs scenarios with real clients against real NATS servers.

mod connection;
mod consumers;
mod error;
mod external;
mod faults;
mod generator;
mod interrupt;
mod monitoring;
pub mod progress;
mod run;
mod servers;
pub mod shard;
pub mod soak;
mod storage;
mod streams;
mod verification;

pub use connection::access::{Access, Identity};
pub use connection::connect::{Connection, Connector};
pub use error::LiveError;
pub use error::without_credentials;
pub use external::{Disturbances, ExternalLoad};
pub use generator::ceiling::Ceilings;
pub use generator::clock::Clock;
pub use generator::fleet::{Ended, PublisherFailure};
pub use interrupt::{Interrupts, hangup_counts};
pub use monitoring::profile::Profiler;
pub use monitoring::responses::{MonitorResponses, NoAnswers, lags_of};
pub use run::{LiveOutcome, RunOptions, block_on, check_target, run, run_sharded};
pub use servers::affinity::Pinned;
pub use servers::configuration::{configuration, configuration_with, quoted_secrets};
pub use servers::deployment::Deployment;
pub use servers::fetch::{
    DEFAULT_VERSION, Download, SearchPaths, Server, Source, fetch_server, find_server,
    parse_version,
};
pub use servers::local::{LocalServers, Options};
pub use streams::sample::{Arrival, StreamSample, sample_stream};
pub use streams::target::{Target, TargetStream};
pub use verification::history::{BatchHistory, History};
pub use verification::verify::{Finding, ReadBack};
