//! A TCP proxy that injects link faults.
//!
//! Bytes are forwarded in order in both directions, subject to the active faults. Proxies run on a
//! separate runtime because they are part of the network rather than the load generator.
//!
//! A cut refuses new connections. Cutting both directions also resets existing ones. Cutting one
//! direction discards its data, and resets the connections that lost data when the cut ends.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener as PlainListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::faults::throttle::{Chunk, Wire, Wires};
use crate::generator::alarm::Alarms;
use crate::generator::clock::Clock;
use tidegate_core::machine::Time;
use tidegate_core::net::fault::{LinkFault, LinkFaults};
use tidegate_core::net::pace::Pace;

/// The maximum bytes buffered per direction. Beyond this the sender gets backpressure, as from a
/// TCP window.
const WINDOW_BYTES: usize = 4 << 20;
/// The read buffer size, and the free space below which it is replenished.
const READ_BYTES: usize = 64 << 10;
const MIN_CAPACITY: usize = 4 << 10;
/// The delay before retrying a failed accept.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(10);

/// A direction through a proxy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Direction {
    /// To the server.
    In,
    /// From the server.
    Out,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct ProxyState {
    inward: LinkFaults,
    outward: LinkFaults,
    /// Incremented to reset all connections.
    resets: u64,
    /// Incremented when all faults are cleared, which releases delayed data.
    clear_count: u64,
}

/// The bytes buffered across a proxy's connections.
type BufferedBytes = Arc<AtomicUsize>;

/// The control handle of a proxy. Dropping it closes the proxy's connections.
#[derive(Debug)]
pub(crate) struct FaultProxy {
    address: SocketAddr,
    state: watch::Sender<ProxyState>,
    held: BufferedBytes,
}

/// The accept loop of a proxy.
pub(crate) struct Acceptor {
    listener: PlainListener,
    target: SocketAddr,
    state: watch::Receiver<ProxyState>,
    wires: Wires,
    held: BufferedBytes,
    /// The link's own latency in each direction, to which faults add.
    delay: Time,
}

impl FaultProxy {
    /// Binds a proxy for port `target` to a free port on 127.0.0.1.
    ///
    /// # Errors
    /// Fails if no port is available.
    pub(crate) fn bind(target: u16, wires: Wires) -> io::Result<(Self, Acceptor)> {
        let listener = PlainListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let (state, seen) = watch::channel(ProxyState::default());
        let held = BufferedBytes::default();
        let proxy = Self {
            address: listener.local_addr()?,
            state,
            held: Arc::clone(&held),
        };
        let acceptor = Acceptor {
            listener,
            target: SocketAddr::from((Ipv4Addr::LOCALHOST, target)),
            state: seen,
            wires,
            held,
            delay: Time::ZERO,
        };
        Ok((proxy, acceptor))
    }

    /// The listening address.
    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Starts a fault in one direction.
    pub(crate) fn begin(&self, direction: Direction, fault: LinkFault) {
        self.state.send_modify(|state| {
            state.of_mut(direction).start(fault);
            if fault == LinkFault::Cut && state.is_fully_cut() {
                state.resets += 1;
            }
        });
    }

    /// Ends a fault in one direction.
    pub(crate) fn end(&self, direction: Direction, fault: LinkFault) {
        self.state
            .send_modify(|state| state.of_mut(direction).end(fault));
    }

    /// Clears all faults and releases delayed data immediately.
    pub(crate) fn clear_faults(&self) {
        self.state.send_modify(|state| {
            (state.inward, state.outward) = (LinkFaults::default(), LinkFaults::default());
            state.clear_count += 1;
        });
    }

    /// Whether the proxy has no buffered data. Unread bytes in socket buffers do not count.
    pub(crate) fn is_empty(&self) -> bool {
        self.held.load(Ordering::Relaxed) == 0
    }
}

impl ProxyState {
    const fn of(&self, direction: Direction) -> &LinkFaults {
        match direction {
            Direction::In => &self.inward,
            Direction::Out => &self.outward,
        }
    }

    const fn of_mut(&mut self, direction: Direction) -> &mut LinkFaults {
        match direction {
            Direction::In => &mut self.inward,
            Direction::Out => &mut self.outward,
        }
    }

    const fn is_fully_cut(&self) -> bool {
        self.inward.state().cut && self.outward.state().cut
    }

    /// Whether to refuse new connections. A handshake needs both directions.
    const fn refuse(&self) -> bool {
        self.inward.state().cut || self.outward.state().cut
    }

    const fn is_held(&self) -> bool {
        self.inward.state().held || self.outward.state().held
    }
}

impl Acceptor {
    /// Gives the link a latency in each direction that is no fault.
    pub(crate) fn delayed(self, delay: Time) -> Self {
        Self { delay, ..self }
    }

    /// Accepts connections until dropped.
    pub(crate) async fn run(self, clock: Clock) {
        // The port is already bound, so this cannot fail on a runtime with I/O enabled.
        let Ok(listener) = TcpListener::from_std(self.listener) else {
            return;
        };
        loop {
            match listener.accept().await {
                Ok((client, _)) => {
                    let connection = Connection {
                        target: self.target,
                        state: self.state.clone(),
                        wires: self.wires.clone(),
                        held: Arc::clone(&self.held),
                        delay: self.delay,
                        clock,
                    };
                    tokio::spawn(connection.pass(client));
                }
                Err(_) => tokio::time::sleep(ACCEPT_BACKOFF).await,
            }
        }
    }
}

/// One proxied connection.
struct Connection {
    target: SocketAddr,
    state: watch::Receiver<ProxyState>,
    wires: Wires,
    held: BufferedBytes,
    /// The link's own latency in each direction, to which faults add.
    delay: Time,
    clock: Clock,
}

/// The connection must be reset.
struct Broken;

impl Connection {
    /// Forwards both directions until both ends close or the connection breaks.
    async fn pass(self, mut client: TcpStream) {
        // Read this first, so that a cut during connection setup also applies.
        let resets = self.state.borrow().resets;
        let Some(mut server) = self.open().await else {
            return reset(&client);
        };
        let passed = {
            // Disable Nagle's algorithm, which would delay small frames.
            let (_, _) = (client.set_nodelay(true), server.set_nodelay(true));
            let (from_client, to_client) = client.split();
            let (from_server, to_server) = server.split();
            let inward = self.forward(Direction::In, from_client, to_server);
            let outward = self.forward(Direction::Out, from_server, to_client);
            tokio::select! {
                biased;
                () = self.broken(resets) => Err(Broken),
                passed = async { tokio::try_join!(inward, outward) } => passed.map(drop),
            }
        };
        if passed.is_err() {
            reset(&client);
            reset(&server);
        }
    }

    /// Connects to the server once no hold is active.
    async fn open(&self) -> Option<TcpStream> {
        let mut state = self.state.clone();
        let free = |state: &ProxyState| state.refuse() || !state.is_held();
        if state.wait_for(free).await.ok()?.refuse() {
            return None;
        }
        TcpStream::connect(self.target).await.ok()
    }

    /// Resolves when the reset counter moves past `resets` or the proxy is dropped.
    async fn broken(&self, resets: u64) {
        let mut state = self.state.clone();
        // An error means that the proxy was dropped.
        let _ = state.wait_for(|state| state.resets != resets).await;
    }

    /// Forwards one direction until end-of-stream.
    async fn forward(
        &self,
        direction: Direction,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> Result<(), Broken> {
        let mut state = self.state.clone();
        let (held, wire) = (Arc::clone(&self.held), self.wires.of(direction));
        let mut backlog = Backlog::new(held, wire, state.borrow().clear_count);
        let mut buffer = BytesMut::new();
        loop {
            let (link, clear_count) = {
                let state = state.borrow_and_update();
                (state.of(direction).state(), state.clear_count)
            };
            if clear_count != backlog.clear_count {
                backlog.clear_delays(clear_count);
            }
            if link.cut {
                backlog.lose();
            } else if backlog.has_lost {
                return Err(Broken);
            }
            let is_open = !link.held;
            let may_read = is_open && !backlog.has_ended && backlog.bytes < WINDOW_BYTES;
            if buffer.capacity() < MIN_CAPACITY {
                buffer.reserve(READ_BYTES);
            }
            tokio::select! {
                biased;
                changed = state.changed() => changed.map_err(|_| Broken)?,
                put = backlog.write_next(&self.clock, link.rate, &mut to), if is_open && !backlog.segments.is_empty() => {
                    if put.map_err(|_| Broken)? == Written::Last {
                        return to.shutdown().await.map_err(|_| Broken);
                    }
                }
                read = from.read_buf(&mut buffer), if may_read => {
                    read.map_err(|_| Broken)?;
                    backlog.push(self.clock.now() + self.delay + link.delay, buffer.split().freeze());
                }
            }
        }
    }
}

/// The data buffered in one direction.
struct Backlog {
    /// Data with its delivery time. An empty segment marks end-of-stream.
    segments: VecDeque<(Time, Bytes)>,
    bytes: usize,
    /// The total across the proxy.
    held: BufferedBytes,
    wire: Wire,
    /// The chunk being transmitted under a bandwidth limit.
    chunk: Option<Chunk>,
    /// The last observed value of [`ProxyState::clear_count`].
    clear_count: u64,
    has_ended: bool,
    has_lost: bool,
    /// Tokio's timers would add a millisecond to every delay.
    alarms: Alarms,
}

#[derive(PartialEq, Eq)]
enum Written {
    Some,
    /// The sender has closed and all data was delivered.
    Last,
}

impl Backlog {
    fn new(held: BufferedBytes, wire: Wire, clear_count: u64) -> Self {
        Self {
            segments: VecDeque::new(),
            bytes: 0,
            held,
            wire,
            chunk: None,
            clear_count,
            has_ended: false,
            has_lost: false,
            alarms: Alarms::default(),
        }
    }

    fn push(&mut self, arrival: Time, bytes: Bytes) {
        self.has_ended = bytes.is_empty();
        self.bytes += bytes.len();
        self.held.fetch_add(bytes.len(), Ordering::Relaxed);
        self.segments.push_back((arrival, bytes));
    }

    fn release(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.held.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Makes all buffered data deliverable immediately.
    fn clear_delays(&mut self, clear_count: u64) {
        self.clear_count = clear_count;
        for (arrival, _) in &mut self.segments {
            *arrival = Time::ZERO;
        }
    }

    /// Discards all data. A discarded end-of-stream surfaces later as a reset.
    fn lose(&mut self) {
        self.has_lost |= !self.segments.is_empty();
        self.segments.clear();
        self.chunk = None;
        self.release(self.bytes);
    }

    /// Writes a chunk of the first segment when it is due. Cancel-safe: the chunk keeps its
    /// bandwidth reservation and nothing else changes.
    async fn write_next(
        &mut self,
        clock: &Clock,
        limit: Option<u64>,
        to: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<Written> {
        let Some((arrival, segment)) = self.segments.front_mut() else {
            return Ok(Written::Some);
        };
        if *arrival > clock.now() {
            self.alarms.until(clock, *arrival).await;
        }
        if segment.is_empty() {
            return Ok(Written::Last);
        }
        if limit.is_none() && self.chunk.is_some() {
            self.wire.open();
        }
        self.chunk = self
            .chunk
            .filter(|chunk| Some(chunk.bits_per_second) == limit);
        if let Some(rate) = limit
            && self.chunk.is_none()
        {
            let bytes = segment.len().min(Pace::piece_bytes(rate));
            self.chunk = Some(self.wire.take(clock.now(), rate, *arrival, bytes));
        }
        let mut max = segment.len();
        if let Some(chunk) = self.chunk {
            wait_until(clock, chunk.at).await;
            max = chunk.bytes;
        }
        let written = to.write(&segment[..max]).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        if let Some(chunk) = &mut self.chunk {
            chunk.bytes -= written;
            if chunk.bytes == 0 {
                self.chunk = None;
            }
        }
        let _ = segment.split_to(written);
        if segment.is_empty() {
            self.segments.pop_front();
        }
        self.release(written);
        Ok(Written::Some)
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}

async fn wait_until(clock: &Clock, at: Time) {
    if at > clock.now()
        && let Some(at) = clock.instant(at)
    {
        tokio::time::sleep_until(at.into()).await;
    }
}

/// Makes the stream send a reset when dropped.
fn reset(stream: &TcpStream) {
    // A connection that has already failed needs no reset.
    let _ = stream.set_zero_linger();
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A proxy and both ends of one connection through it.
    struct Fixture {
        proxy: FaultProxy,
        client: TcpStream,
        server: TcpStream,
        listener: TcpListener,
    }

    impl Fixture {
        async fn new() -> Self {
            Self::with(Wires::Own).await
        }

        async fn with(wires: Wires) -> Self {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let (proxy, acceptor) =
                FaultProxy::bind(listener.local_addr().unwrap().port(), wires).unwrap();
            tokio::spawn(acceptor.run(Clock::start()));
            let client = TcpStream::connect(proxy.address()).await.unwrap();
            let (server, _) = listener.accept().await.unwrap();
            Self {
                proxy,
                client,
                server,
                listener,
            }
        }

        async fn send_inbound(&mut self, text: &[u8]) {
            self.client.write_all(text).await.unwrap();
        }

        async fn expect_received(&mut self, text: &[u8]) {
            let mut found = vec![0; text.len()];
            self.server.read_exact(&mut found).await.unwrap();
            assert_eq!(found, text);
        }

        /// Whether nothing arrives for 100 ms.
        async fn is_silent(stream: &mut TcpStream) -> bool {
            let mut byte = [0];
            let reading = stream.read(&mut byte);
            tokio::time::timeout(Duration::from_millis(100), reading)
                .await
                .is_err()
        }

        async fn wait_for_buffered(&self, bytes: usize) {
            let polling = async {
                while self.proxy.held.load(Ordering::Relaxed) != bytes {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            };
            let timeout = Duration::from_secs(10);
            tokio::time::timeout(timeout, polling).await.unwrap();
        }

        /// Whether a new connection is refused or reset.
        async fn refuses_connections(&self) -> bool {
            let Ok(mut late) = TcpStream::connect(self.proxy.address()).await else {
                return true;
            };
            late.read(&mut [0]).await.is_err()
        }
    }

    #[tokio::test]
    async fn forwards_bytes_and_eof_both_ways() {
        let mut fixture = Fixture::new().await;
        let text = vec![7; 3 * READ_BYTES];
        fixture.send_inbound(&text).await;
        fixture.expect_received(&text).await;
        fixture.server.write_all(b"back").await.unwrap();
        fixture.client.shutdown().await.unwrap();
        assert_eq!(fixture.server.read(&mut [0]).await.unwrap(), 0);
        drop(fixture.server);
        let mut back = String::new();
        fixture.client.read_to_string(&mut back).await.unwrap();
        assert_eq!(back, "back");
    }

    #[tokio::test]
    async fn one_way_hold_is_lossless() {
        let mut fixture = Fixture::new().await;
        fixture.proxy.begin(Direction::In, LinkFault::Hold);
        fixture.send_inbound(b"held").await;
        assert!(Fixture::is_silent(&mut fixture.server).await);
        fixture.server.write_all(b"x").await.unwrap();
        assert_eq!(fixture.client.read(&mut [0]).await.unwrap(), 1);
        fixture.proxy.end(Direction::In, LinkFault::Hold);
        fixture.expect_received(b"held").await;
    }

    #[tokio::test]
    async fn connects_complete_after_hold() {
        let fixture = Fixture::new().await;
        fixture.proxy.begin(Direction::Out, LinkFault::Hold);
        let _late = TcpStream::connect(fixture.proxy.address()).await.unwrap();
        let waiting = tokio::time::timeout(Duration::from_millis(100), fixture.listener.accept());
        assert!(waiting.await.is_err());
        fixture.proxy.end(Direction::Out, LinkFault::Hold);
        assert!(fixture.listener.accept().await.is_ok());
    }

    #[tokio::test]
    async fn two_way_cut_resets_and_refuses() {
        let mut fixture = Fixture::new().await;
        fixture.proxy.begin(Direction::In, LinkFault::Cut);
        fixture.proxy.begin(Direction::Out, LinkFault::Cut);
        assert!(fixture.client.read(&mut [0]).await.is_err());
        assert!(fixture.server.read(&mut [0]).await.is_err());
        assert!(fixture.refuses_connections().await);
        fixture.proxy.end(Direction::In, LinkFault::Cut);
        fixture.proxy.end(Direction::Out, LinkFault::Cut);
        assert!(TcpStream::connect(fixture.proxy.address()).await.is_ok());
        assert!(fixture.listener.accept().await.is_ok());
    }

    #[tokio::test]
    async fn one_way_cut_drops_bytes_then_resets() {
        let mut fixture = Fixture::new().await;
        fixture.proxy.begin(Direction::In, LinkFault::Cut);
        fixture.send_inbound(b"lost").await;
        assert!(Fixture::is_silent(&mut fixture.server).await);
        assert!(fixture.refuses_connections().await);
        fixture.server.write_all(b"x").await.unwrap();
        assert_eq!(fixture.client.read(&mut [0]).await.unwrap(), 1);
        fixture.proxy.end(Direction::In, LinkFault::Cut);
        assert!(fixture.server.read(&mut [0]).await.is_err());
    }

    #[tokio::test]
    async fn lossless_one_way_cut_keeps_connection() {
        let mut fixture = Fixture::new().await;
        fixture.proxy.begin(Direction::In, LinkFault::Cut);
        assert!(Fixture::is_silent(&mut fixture.server).await);
        fixture.proxy.end(Direction::In, LinkFault::Cut);
        fixture.send_inbound(b"on").await;
        fixture.expect_received(b"on").await;
    }

    #[tokio::test]
    async fn delay_is_pipelined_and_ordered() {
        let mut fixture = Fixture::new().await;
        let late = LinkFault::Slow(Time::from_millis(60));
        let clock = Clock::start();
        fixture.proxy.begin(Direction::In, late);
        let parts: Vec<u8> = (0..50).collect();
        for part in parts.chunks(1) {
            fixture.send_inbound(part).await;
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        fixture.proxy.end(Direction::In, late);
        fixture.send_inbound(b"d").await;
        fixture.expect_received(&[&parts[..], b"d"].concat()).await;
        let took = clock.now();
        assert!(took >= Time::from_millis(60), "{took:?}");
        // Delays run concurrently: later bytes are timestamped while the first is still waiting.
        fixture.wait_for_buffered(0).await;
        assert!(fixture.proxy.is_empty());
        fixture
            .proxy
            .begin(Direction::In, LinkFault::Slow(Time::from_secs(3_600)));
        for bytes in 1..=3 {
            fixture.send_inbound(b"x").await;
            fixture.wait_for_buffered(bytes).await;
        }
    }

    /// Sends `bytes` bytes on a new connection and returns what arrives.
    async fn transfer(fixture: &Fixture, bytes: usize) -> Vec<u8> {
        let mut client = TcpStream::connect(fixture.proxy.address()).await.unwrap();
        let (mut server, _) = fixture.listener.accept().await.unwrap();
        client.write_all(&vec![9; bytes]).await.unwrap();
        drop(client);
        let mut found = Vec::new();
        server.read_to_end(&mut found).await.unwrap();
        found
    }

    /// 20,000 bytes at 800 kbit/s.
    const FIFTH: Time = Time::from_millis(200);

    #[tokio::test]
    async fn rate_limit_bounds_transfer_time() {
        let mut fixture = Fixture::new().await;
        fixture
            .proxy
            .begin(Direction::In, LinkFault::Limit(1_000_000_000));
        fixture
            .proxy
            .begin(Direction::In, LinkFault::Limit(800_000));
        let text: Vec<u8> = (0..20_000).map(|at| at as u8).collect();
        let clock = Clock::start();
        fixture.send_inbound(&text).await;
        // The reverse direction is not limited.
        fixture.server.write_all(&[1; 100_000]).await.unwrap();
        let mut back = vec![0; 100_000];
        fixture.client.read_exact(&mut back).await.unwrap();
        fixture.expect_received(&text).await;
        assert!(clock.now() >= FIFTH, "{:?}", clock.now());
        fixture.wait_for_buffered(0).await;
        assert!(fixture.proxy.is_empty());
    }

    #[tokio::test]
    async fn connections_share_rate_limit() {
        let wires = Wires::Shared {
            inward: Wire::default(),
            outward: Wire::default(),
        };
        let fixture = Fixture::with(wires).await;
        fixture
            .proxy
            .begin(Direction::In, LinkFault::Limit(800_000));
        let clock = Clock::start();
        let both = tokio::join!(transfer(&fixture, 10_000), transfer(&fixture, 10_000));
        assert_eq!(both.0.len() + both.1.len(), 20_000);
        assert!(clock.now() >= FIFTH, "{:?}", clock.now());
    }

    #[tokio::test]
    async fn lifting_limit_flushes_backlog() {
        let mut fixture = Fixture::new().await;
        let min = LinkFault::Limit(1_000);
        fixture.proxy.begin(Direction::In, min);
        let text = vec![5; 100_000];
        fixture.send_inbound(&text).await;
        fixture.proxy.end(Direction::In, min);
        let timeout = Duration::from_secs(60);
        let arriving = tokio::time::timeout(timeout, fixture.expect_received(&text));
        arriving.await.unwrap();
    }

    /// The sender's socket fills long before everything is sent.
    #[tokio::test]
    async fn rate_limit_applies_backpressure() {
        let mut fixture = Fixture::new().await;
        fixture.proxy.begin(Direction::In, LinkFault::Limit(1_000));
        let much = vec![0; 8 * WINDOW_BYTES];
        let held = || fixture.proxy.held.load(Ordering::Relaxed);
        let is_full = async {
            while held() < WINDOW_BYTES {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::select! {
            biased;
            _ = fixture.client.write_all(&much) => panic!("all of it was taken"),
            () = is_full => {}
        }
        assert!(held() < WINDOW_BYTES + READ_BYTES);
    }

    #[tokio::test]
    async fn faults_combine_until_cleared() {
        let mut fixture = Fixture::new().await;
        fixture.proxy.begin(Direction::In, LinkFault::Hold);
        fixture.proxy.begin(Direction::In, LinkFault::Hold);
        fixture.proxy.end(Direction::In, LinkFault::Hold);
        fixture.send_inbound(b"x").await;
        assert!(Fixture::is_silent(&mut fixture.server).await);
        fixture.proxy.clear_faults();
        fixture.expect_received(b"x").await;
    }

    #[tokio::test]
    async fn clearing_faults_flushes_delayed_bytes() {
        let mut fixture = Fixture::new().await;
        let hour = LinkFault::Slow(Time::from_secs(3_600));
        fixture.proxy.begin(Direction::In, hour);
        fixture.send_inbound(b"late").await;
        assert!(Fixture::is_silent(&mut fixture.server).await);
        fixture.proxy.clear_faults();
        fixture.send_inbound(b"r").await;
        let timeout = Duration::from_secs(10);
        let arriving = tokio::time::timeout(timeout, fixture.expect_received(b"later"));
        arriving.await.unwrap();
    }

    #[tokio::test]
    async fn drains_after_delivery_or_loss() {
        let mut fixture = Fixture::new().await;
        let hour = LinkFault::Slow(Time::from_secs(3_600));
        assert!(fixture.proxy.is_empty());
        fixture.proxy.begin(Direction::In, hour);
        fixture.send_inbound(b"late").await;
        assert!(Fixture::is_silent(&mut fixture.server).await);
        fixture.wait_for_buffered(4).await;
        assert!(!fixture.proxy.is_empty());
        fixture.proxy.clear_faults();
        fixture.expect_received(b"late").await;
        fixture.wait_for_buffered(0).await;
        assert!(fixture.proxy.is_empty());
        fixture.proxy.begin(Direction::In, hour);
        fixture.send_inbound(b"lost").await;
        assert!(Fixture::is_silent(&mut fixture.server).await);
        fixture.wait_for_buffered(4).await;
        assert!(!fixture.proxy.is_empty());
        fixture.proxy.begin(Direction::In, LinkFault::Cut);
        fixture.proxy.begin(Direction::Out, LinkFault::Cut);
        fixture.wait_for_buffered(0).await;
        assert!(fixture.proxy.is_empty());
    }
}
