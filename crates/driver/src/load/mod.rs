//! Load generation: arrival times, message contents, and the loop that feeds a client.
//!
//! `message`, `runner` and `prober` serve real clients. The other modules are pure and shared by
//! simulated and live runs.

mod arrival;
mod backlog;
mod choice;
mod message;
mod payload;
mod plan;
mod probe;
mod prober;
mod rates;
mod replay;
mod runner;
mod settings;
mod shaped;
mod sizes;

pub use arrival::Arrivals;
pub use message::{MessageMaker, MessagesOfRun, prepared_subjects};
pub use payload::{IDENTIFIED_BYTES, Identity, PayloadContent};
pub use plan::{Plan, Planned, Step};
pub use probe::{PROBE_PAYLOAD_BYTES, Probe, ProbeAction, ProbeInput, ProbeRequest};
pub use prober::Prober;
pub use runner::{CPU_SLICE, Runner, Timed, Transport, World};
pub use settings::{ClientCode, publisher_settings};
