//! A substrate built on the turmoil crate, as an independent cross-check of the event substrate.
//!
//! Time advances in millisecond ticks. Each write is one segment of any size, bandwidth is not
//! modelled, and the window counts writes instead of bytes. Data lost in a cut is never
//! retransmitted, so the connection hangs. It is only fast enough for a small number of hosts.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::{Future, pending};
use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use rand::RngExt;
use tokio::hook::{self, Accepted, Connecting, Installed};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use turmoil::net::{TcpListener, TcpStream};

use super::{Clock, Links, LocalFuture, Progress, Substrate, require_armed};
use crate::SimError;
use tidegate_core::machine::Time;
use tidegate_core::net::limit::Limit;
use tidegate_core::seed::{Generator, Seed};

/// The tick length. Tokio timers cannot resolve anything shorter.
const TICK: Time = Time::from_millis(1);
/// The maximum number of writes in flight, and of connections waiting to be accepted.
const CAPACITY: usize = 1_024;
/// Turmoil's own limit on the duration of a run.
const LONGEST_RUN: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

/// A network simulated by turmoil.
///
/// Holds affect both directions, and a pair of hosts cannot be both cut and held. Each link uses
/// the higher of its two latencies in both directions, and all links share one jitter setting.
pub struct TurmoilSubstrate {
    world: turmoil::Sim<'static>,
    links: Links,
    network: Rc<Network>,
    hosts: BTreeMap<IpAddr, Host>,
    cuts: BTreeSet<(IpAddr, IpAddr)>,
    holds: BTreeSet<(IpAddr, IpAddr)>,
    _installed: Installed,
}

struct Host {
    software: Rc<Software>,
}

/// The software waiting to start on a host.
#[derive(Default)]
struct Software {
    waiting: RefCell<Vec<LocalFuture>>,
    more: Notify,
}

struct Network {
    names: RefCell<BTreeMap<String, IpAddr>>,
    choices: RefCell<Generator>,
    /// The current time between ticks. During a tick, turmoil provides it.
    elapsed: Cell<Time>,
}

impl TurmoilSubstrate {
    /// Creates a network without hosts. All its randomness derives from `seed`.
    ///
    /// # Errors
    /// Fails outside a thread created by [`super::isolated`], and therefore always on unsupported
    /// platforms.
    pub fn new(links: Links, seed: Seed) -> Result<Self, SimError> {
        require_armed()?;
        let default = links.default;
        let world = turmoil::Builder::new()
            .tick_duration(duration(TICK))
            .simulation_duration(LONGEST_RUN)
            .min_message_latency(duration(default.latency))
            .max_message_latency(duration(default.latency + default.jitter))
            .tcp_capacity(CAPACITY)
            .rng_seed(seed.child("turmoil", 0).0)
            .build();
        let network = Rc::new(Network {
            names: RefCell::default(),
            choices: RefCell::new(seed.generator("choices", 0)),
            elapsed: Cell::new(Time::ZERO),
        });
        let installed = hook::install(Rc::clone(&network) as _);
        Ok(Self {
            world,
            links,
            network,
            hosts: BTreeMap::new(),
            cuts: BTreeSet::new(),
            holds: BTreeSet::new(),
            _installed: installed,
        })
    }

    /// Applies the current latency, cuts and holds to the link between two hosts.
    fn set_link(&self, one: IpAddr, other: IpAddr) {
        let known = |host| self.hosts.contains_key(&host);
        if one == other || !known(one) || !known(other) {
            return;
        }
        let outward = self.links.from_to(one, other);
        let back = self.links.from_to(other, one);
        if outward != self.links.default || back != self.links.default {
            let latency = outward.latency.max(back.latency);
            self.world.set_link_latency(one, other, duration(latency));
        }
        let directions = [(one, other), (other, one)];
        if directions
            .iter()
            .any(|direction| self.holds.contains(direction))
        {
            self.world.hold(one, other);
            return;
        }
        self.world.release(one, other);
        for (from, to) in directions {
            if self.cuts.contains(&(from, to)) {
                self.world.partition_oneway(from, to);
            }
        }
    }
}

impl Substrate for TurmoilSubstrate {
    fn now(&self) -> Time {
        self.network.elapsed.get()
    }

    fn clock(&self) -> Rc<dyn Clock> {
        Rc::clone(&self.network) as _
    }

    fn name(&mut self, name: &str, host: IpAddr) {
        let mut names = self.network.names.borrow_mut();
        names.insert(name.to_owned(), host);
    }

    fn host(&mut self, host: IpAddr, software: LocalFuture) {
        if let Some(known) = self.hosts.get_mut(&host) {
            known.software.waiting.borrow_mut().push(software);
            known.software.more.notify_one();
            return;
        }
        let own = Rc::new(Software::default());
        own.waiting.borrow_mut().push(software);
        let running = Rc::clone(&own);
        self.hosts.insert(host, Host { software: own });
        self.world
            .host(host, move || run_all(host, Rc::clone(&running)));
        for other in self.hosts.keys() {
            self.set_link(host, *other);
        }
    }

    fn step(&mut self, until: Time) -> Progress {
        if self.now() >= until {
            return Progress::Reached(until);
        }
        // Software runs in separate tasks, so the host itself never fails.
        if self.world.step().is_err() {
            return Progress::Idle;
        }
        let elapsed = self.now() + TICK;
        self.network.elapsed.set(elapsed);
        sim_entropy::set_elapsed_ns(elapsed.as_nanos());
        if let Some(host) = hook::take_panics().first() {
            return Progress::Panicked(*host);
        }
        if elapsed >= until {
            Progress::Reached(until)
        } else {
            Progress::Going
        }
    }

    fn crash(&mut self, host: IpAddr) {
        // Turmoil's crash drops tasks outside their runtime, which panics in third-party code that
        // spawns on drop. Abort them instead; they end on the next tick.
        if let Some(known) = self.hosts.get(&host) {
            known.software.waiting.take();
            hook::crash(host);
        }
    }

    fn cut(&mut self, from: IpAddr, to: IpAddr) {
        self.cuts.insert((from, to));
        self.set_link(from, to);
    }

    fn heal(&mut self, from: IpAddr, to: IpAddr) {
        self.cuts.remove(&(from, to));
        self.set_link(from, to);
    }

    fn hold(&mut self, from: IpAddr, to: IpAddr) {
        self.holds.insert((from, to));
        self.set_link(from, to);
    }

    fn release(&mut self, from: IpAddr, to: IpAddr) {
        self.holds.remove(&(from, to));
        self.set_link(from, to);
    }

    fn set_latency(&mut self, _: IpAddr, _: IpAddr, _: Time) -> Result<(), SimError> {
        let message = "turmoil cannot change link latency: use the event substrate";
        Err(SimError::new("substrate", message))
    }

    fn limit(&mut self, _: IpAddr, _: IpAddr, _: Limit) -> Result<(), SimError> {
        let message = "turmoil does not model bandwidth: use the event substrate";
        Err(SimError::new("substrate", message))
    }

    fn reset(&mut self, _: IpAddr, _: IpAddr) -> Result<(), SimError> {
        let message = "turmoil cannot reset connections: use the event substrate";
        Err(SimError::new("substrate", message))
    }
}

impl Drop for TurmoilSubstrate {
    /// Ends all tasks inside their runtimes.
    fn drop(&mut self) {
        for host in self.hosts.keys() {
            hook::crash(*host);
        }
        // An error only means that the simulation duration has elapsed.
        let _ = self.world.step();
    }
}

/// A host's main future. Spawns each piece of software as a task, so that it belongs to the host
/// and its panics are reported.
async fn run_all(host: IpAddr, software: Rc<Software>) -> turmoil::Result {
    loop {
        for one in software.waiting.take() {
            hook::within(host, || drop(tokio::task::spawn_local(one)));
        }
        software.more.notified().await;
    }
}

impl Clock for Network {
    fn now(&self) -> Time {
        let within = turmoil::in_simulation()
            .then(turmoil::sim_elapsed)
            .flatten();
        within.map_or_else(|| self.elapsed.get(), time)
    }

    fn sleep_until(&self, at: Time) -> LocalFuture {
        Box::pin(async move {
            // Relative to the host's time, which is only available on that host.
            let now = turmoil::sim_elapsed().map_or(Time::ZERO, time);
            match at {
                Time::NEVER => pending().await,
                at => tokio::time::sleep(duration(at.since(now))).await,
            }
        })
    }

    fn interrupt(&self) {
        // Every step already ends after one tick.
    }
}

impl hook::Network for Network {
    fn connect(&self, _: Option<SocketAddr>, remote: SocketAddr) -> Connecting {
        // Turmoil connects from the host whose runtime is running.
        Box::pin(async move {
            let stream = TcpStream::connect(remote).await?;
            Ok(Arc::new(Stream(Mutex::new(stream))) as Arc<dyn hook::Stream>)
        })
    }

    fn listen(&self, local: SocketAddr, _: u32) -> io::Result<Arc<dyn hook::Listener>> {
        // Turmoil does not allow binding to a host's own, single address.
        let everywhere = match local {
            SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        };
        let binding = pin!(TcpListener::bind((everywhere, local.port())));
        let Poll::Ready(listener) = binding.poll(&mut Context::from_waker(Waker::noop())) else {
            return Err(io::ErrorKind::WouldBlock.into());
        };
        Ok(Arc::new(Listening {
            listener: Arc::new(listener?),
            accepting: Mutex::new(None),
        }))
    }

    fn resolve(&self, name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        super::resolve(&self.names.borrow(), name, port)
    }

    fn choose(&self, options: u32) -> u32 {
        let mut choices = self.choices.borrow_mut();
        choices.random_range(0..options.max(1))
    }
}

/// One end of a connection.
struct Stream(Mutex<TcpStream>);

impl Stream {
    fn lock(&self) -> MutexGuard<'_, TcpStream> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Stream").field(&self.lock()).finish()
    }
}

impl hook::Stream for Stream {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.lock().local_addr()
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.lock().peer_addr()
    }

    fn poll_read(
        &self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.lock()).poll_read(context, buffer)
    }

    fn poll_peek(
        &self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<usize>> {
        self.lock().poll_peek(context, buffer)
    }

    fn poll_read_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        // Leave any error for the read to report.
        self.poll_peek(context, &mut buffer).map(|_| Ok(()))
    }

    fn poll_write(
        &self,
        context: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // Each write becomes one segment, so concatenate the buffers.
        let mut stream = self.lock();
        match buffers {
            [buffer] => Pin::new(&mut *stream).poll_write(context, buffer),
            buffers => {
                let bytes: Vec<u8> = buffers
                    .iter()
                    .flat_map(|buffer| buffer.iter())
                    .copied()
                    .collect();
                Pin::new(&mut *stream).poll_write(context, &bytes)
            }
        }
    }

    fn poll_write_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let stream = self.lock();
        pin!(stream.writable()).poll(context)
    }

    fn poll_shutdown(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.lock()).poll_shutdown(context)
    }

    fn set_reset_on_close(&self, reset: bool) -> io::Result<()> {
        if reset {
            Err(io::ErrorKind::Unsupported.into())
        } else {
            Ok(())
        }
    }
}

type Accepting = Pin<Box<dyn Future<Output = io::Result<(TcpStream, SocketAddr)>> + Send>>;

/// A listener and its pending accept.
struct Listening {
    listener: Arc<TcpListener>,
    accepting: Mutex<Option<Accepting>>,
}

impl fmt::Debug for Listening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listening").finish_non_exhaustive()
    }
}

impl hook::Listener for Listening {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<Accepted>> {
        let mut accepting = self
            .accepting
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let accept = accepting.get_or_insert_with(|| {
            let listener = Arc::clone(&self.listener);
            Box::pin(async move { listener.accept().await })
        });
        let accepted = ready!(accept.as_mut().poll(context));
        *accepting = None;
        let (stream, from) = accepted?;
        Poll::Ready(Ok((Arc::new(Stream(Mutex::new(stream))), from)))
    }
}

fn duration(time: Time) -> Duration {
    Duration::from_nanos(time.as_nanos())
}

fn time(duration: Duration) -> Time {
    Time::from_nanos(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX))
}
