//! Simulate and load-test NATS JetStream batch publishing (ADR-50).
//!
//! [`run()`] takes a [`Scenario`], a [`Target`] and [`RunOptions`], and returns the [`RunResult`] that the
//! command line prints with `--json`. The types of their fields are in [`types`].
//!
//! # In the simulator
//!
//! The same scenario and seed always give the same run.
//!
//! ```
//! use tidegate::{RunOptions, Scenario, Target};
//!
//! let mut scenario = Scenario::parse("wan.toml", r#"
//!     format = 1
//!     about = "One publisher, 10 ms round trip"
//!     network.latency = "5ms"
//!
//!     [[publishers]]
//!     messages = 5000
//!     flow = 10
//! "#)?;
//! let small = tidegate::run(&scenario, Target::Simulator, RunOptions::default())?;
//!
//! scenario.apply_set(&["publishers.0.flow=100"])?;
//! let large = tidegate::run(&scenario, Target::Simulator, RunOptions::default())?;
//!
//! assert!(large.throughput.messages_per_second > 5.0 * small.throughput.messages_per_second);
//! # Ok::<(), tidegate::Error>(())
//! ```
//!
//! # On real servers
//!
//! A [`Cluster`] serves many runs. Each run creates its stream, publishes, reads the stream back and deletes
//! it. A stream that already exists is never deleted.
//!
//! ```
//! use tidegate::{Cluster, RunOptions, Scenario, Target};
//!
//! let scenario = Scenario::read("sims/nats/quickstart.toml")?;
//! let mut cluster = Cluster::local(1)?;
//! for seed in 1..=2 {
//!     let options = RunOptions::default().seed(seed);
//!     let result = tidegate::run(&scenario, Target::Live(&mut cluster), options)?;
//!     assert_eq!(result.totals.stored, Some(10_000));
//! }
//! cluster.stop()?;
//! # Ok::<(), tidegate::Error>(())
//! ```
//!
//! # Studies
//!
//! [`tune`], [`capacity`], [`plan`], [`sweep`] and [`calibrate`] do what the commands of the same names do, on either
//! target. Each returns a [`StudyReport`].
//!
//! # Simulating third-party clients
//!
//! The wire lane ([`Lane::Wire`]) runs async-nats on a simulated network. For that, your workspace must
//! patch `tokio` with this repository's `crates/tokio-facade`, as tidegate's own `Cargo.toml` does.
//!
//! To test your own publisher there, implement [`FastBatch`] and pass a [`Publisher`] to
//! [`RunOptions::publisher`]. `examples/own-publisher` is a complete crate.
//!
//! # Stability
//!
//! Only paths that start with `tidegate::` are stable. The `tidegate-*` crates in this repository are internal, and
//! change without notice.

#[doc(hidden)]
pub mod cli;
mod confirmation;
mod diagnose;
mod facade;
mod hunt;
mod run;
mod study;
pub mod types;

pub use facade::{capacity, hunt, plan, run, run_report, sweep, tune, tune_many};
pub use hunt::HuntOptions;
pub use run::{Cancel, Cluster, Error, RunOptions, Target};
pub use study::{
    CalibrateOptions, CalibrationSource, CapacityOptions, PlanOptions, StudyReport, SweepOptions,
    TuneManyOptions, TuneOptions, calibrate,
};
#[doc(hidden)]
pub use tidegate_compat::{
    batch, client, conform, event, fault, judge, live, load, machine, measure, modelled, nats, net,
    raft, report, scenario, seed, serve, server, sim, stream, tournament, units, watch,
};
#[doc(inline)]
pub use tidegate_core::diagram;
#[doc(inline)]
pub use tidegate_driver::client::{BatchOptions, FastBatch, Message, Publisher};
#[doc(inline)]
pub use tidegate_hunt::{Confirmed, Finding as HuntFinding, Report as HuntReport};
#[doc(inline)]
pub use tidegate_live::{Access, Identity};
#[doc(inline)]
pub use tidegate_model::nats::GapMode;
#[doc(inline)]
pub use tidegate_report::{RunDetails, RunReport, RunResult, Verdict};
#[doc(inline)]
pub use tidegate_scenario::facade::Scenario;
#[doc(inline)]
pub use tidegate_scenario::{InputError, Lane, Substrate};
