//! The simulated network under the wire lane: hosts, byte streams, a clock and faults behind one
//! trait.
//!
//! Hosts run ordinary async code on `tokio::net`, either the server or unmodified client crates. A
//! substrate runs that code in simulated time on one thread:
//!
//! - [`EventSubstrate`] has nanosecond resolution, models bandwidth and windows, and skips idle
//!   time.
//!
//! - [`TurmoilSubstrate`] uses the turmoil crate as an independent cross-check. It has millisecond
//!   ticks and no bandwidth model.
//!
//! Both need a thread with seeded randomness, which [`isolated`] provides. Results must not depend
//! on what the seed does not control: process-wide generated names (nuid inboxes and batch IDs,
//! whose lengths are constant), the wake order of tasks waiting on one `tokio::sync::watch`, and
//! threads spawned by the application.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;

use super::SimError;
use tidegate_core::machine::Time;
use tidegate_core::net::limit::Limit;
use tidegate_core::seed::Seed;

mod event;
mod turmoil;

pub use event::EventSubstrate;
pub use turmoil::TurmoilSubstrate;

/// A boxed `!Send` future, such as a host's software or a sleep.
pub type LocalFuture<T = ()> = Pin<Box<dyn Future<Output = T>>>;

/// The properties of one direction of each connection between two hosts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LinkSettings {
    /// One-way latency.
    pub latency: Time,
    /// The maximum extra latency, sampled uniformly per segment. Order is preserved.
    pub jitter: Time,
    /// The bandwidth per connection, at least 1. Ignored by substrates without a bandwidth model.
    pub bits_per_second: u64,
    /// The flow control window: the maximum bytes written but not yet acknowledged as read.
    pub window_bytes: u64,
}

/// A network's default link settings and overrides.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Links {
    /// Between any two hosts.
    pub default: LinkSettings,
    /// Overrides by `(from, to)`. Traffic within a host is instantaneous.
    pub between: BTreeMap<(IpAddr, IpAddr), LinkSettings>,
}

/// The outcome of a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// More work remains before the limit.
    Going,
    /// All events up to and including the limit have been processed.
    Reached(Time),
    /// No events remain. Reported only when the limit is [`Time::NEVER`], and never by turmoil,
    /// which cannot detect it.
    Idle,
    /// A task on this host panicked, which is an application bug. Its other tasks continue.
    Panicked(IpAddr),
}

/// The application's view of simulated time.
pub trait Clock {
    /// The time since the start of the run.
    fn now(&self) -> Time;

    /// Waits until `at`: exactly on the event substrate, to the next whole millisecond on turmoil.
    fn sleep_until(&self, at: Time) -> LocalFuture;

    /// Ends the current step immediately with [`Progress::Going`], so that the caller can react to
    /// the application.
    fn interrupt(&self);

    /// A time before which the network does nothing and the step does not end. Runtime timers may fire earlier.
    fn next_event(&self) -> Time {
        self.now()
    }
}

/// A simulated network of hosts.
///
/// Call [`Substrate::step`] for as long as it returns [`Progress::Going`], and inject faults
/// between steps. Applications share state with the caller through an `Rc`. Paths are directional,
/// so a fault in both directions takes two calls.
///
/// Loss follows TCP semantics: bytes on a surviving connection are delayed, never skipped.
pub trait Substrate {
    /// The time since the start of the run.
    fn now(&self) -> Time;

    /// The clock for applications on this network.
    fn clock(&self) -> Rc<dyn Clock>;

    /// Makes `name` resolve to `host`.
    fn name(&mut self, name: &str, host: IpAddr);

    /// Starts software on a host. Can be called repeatedly, including after a crash. Spawned tasks
    /// belong to the same host.
    fn host(&mut self, host: IpAddr, software: LocalFuture);

    /// Performs a bounded amount of work, advancing no further than `until`.
    fn step(&mut self, until: Time) -> Progress;

    /// Aborts all tasks on a host, including background tasks. Its operating system survives and
    /// resets the connections. To model a power loss, cut its paths first.
    fn crash(&mut self, host: IpAddr);

    /// Drops data in flight from one host to another, and new data until [`Substrate::heal`].
    ///
    /// The event substrate retransmits on TCP's schedule and times out after 15 retries (about 15
    /// minutes). Turmoil never retransmits, so a connection that loses data hangs.
    fn cut(&mut self, from: IpAddr, to: IpAddr);

    /// Ends a cut.
    fn heal(&mut self, from: IpAddr, to: IpAddr);

    /// Holds data in flight, and new data until [`Substrate::release`], without loss. On turmoil
    /// this affects both directions.
    fn hold(&mut self, from: IpAddr, to: IpAddr);

    /// Ends a hold. Held data arrives immediately, in order.
    fn release(&mut self, from: IpAddr, to: IpAddr);

    /// Sets the latency of subsequent data from one host to another. Order is preserved.
    ///
    /// # Errors
    /// Fails if the substrate cannot change latency.
    fn set_latency(&mut self, from: IpAddr, to: IpAddr, latency: Time) -> Result<(), SimError>;

    /// Limits the bandwidth of each connection from one host to another, starting now or later. The
    /// lowest active limit applies. Data not yet transmitted is delayed accordingly, in order.
    ///
    /// # Errors
    /// Fails if the substrate does not model bandwidth.
    fn limit(&mut self, from: IpAddr, to: IpAddr, limit: Limit) -> Result<(), SimError>;

    /// Resets every connection between two hosts. Both ends notice immediately.
    ///
    /// # Errors
    /// Fails if the substrate does not support resets.
    fn reset(&mut self, one: IpAddr, other: IpAddr) -> Result<(), SimError>;
}

impl LinkSettings {
    /// The link within a host: no latency and unlimited bandwidth.
    pub(super) const LOOPBACK: Self = Self {
        latency: Time::ZERO,
        jitter: Time::ZERO,
        bits_per_second: u64::MAX,
        window_bytes: 4 << 20,
    };
}

impl Links {
    /// The same link between any two hosts.
    pub fn all(default: LinkSettings) -> Self {
        Self {
            default,
            between: BTreeMap::new(),
        }
    }

    /// The link from one host to another.
    pub fn from_to(&self, from: IpAddr, to: IpAddr) -> LinkSettings {
        if from == to {
            return LinkSettings::LOOPBACK;
        }
        let exception = self.between.get(&(from, to));
        *exception.unwrap_or(&self.default)
    }
}

/// Runs `world` on a dedicated thread where all randomness derives from `seed`.
///
/// # Errors
/// Fails on unsupported platforms.
pub fn isolated<T: Send>(seed: Seed, world: impl FnOnce() -> T + Send) -> Result<T, SimError> {
    let seed = seed.child("entropy", 0).0;
    sim_entropy::isolated(seed, world)
        .map_err(|refused| SimError::new("lane", &refused.to_string()))
}

/// Resolves a host name.
fn resolve(names: &BTreeMap<String, IpAddr>, name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let host = names.get(name).ok_or_else(|| {
        let message = format!("there is no host `{name}` in the simulated network");
        io::Error::new(io::ErrorKind::NotFound, message)
    })?;
    Ok(vec![SocketAddr::new(*host, port)])
}

/// Rejects threads without seeded randomness, where a run would not be reproducible.
fn require_armed() -> Result<(), SimError> {
    if sim_entropy::is_armed() {
        return Ok(());
    }
    let refused = if sim_entropy::is_supported() {
        "the wire lane must run on a thread created by `isolated`".to_owned()
    } else {
        sim_entropy::Refused::Unsupported.to_string()
    };
    Err(SimError::new("lane", &refused))
}
