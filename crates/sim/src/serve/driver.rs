//! Runs a [`ServerEndpoint`] on sockets, on one thread, with a task per connection and one for
//! timers.
//!
//! Tasks read directly into the front end's buffer and write its output directly, so messages are
//! not copied.

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use tokio::io::{AsyncReadExt as _, AsyncWrite as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::spawn_local;

use super::clock::Clock;
use super::connections::Connections;
use super::endpoint::ServerEndpoint;
use tidegate_core::machine::Time;
use tidegate_core::net::pace::Pace;
use tidegate_model::server::front;
use tidegate_model::server::message::ConnectionId;

/// A buffer with less free space than this grows by [`READ_BYTES`].
const ROOM_BYTES: usize = 4_096;
/// The size of one read.
const READ_BYTES: usize = 64 << 10;
/// A connection yields after this many reads and writes.
const YIELD_AFTER: u32 = 16;
/// The maximum number of concurrent clients.
const CONNECTIONS_MAX: usize = 10_000;
/// The size of the socket buffer that the driver emulates while a fault blocks a connection.
const SOCKET_BYTES: usize = front::SOCKET_BYTES as usize;
/// The pause after a failed accept, for example when file descriptors run out. Measured in real
/// time, regardless of the model's speed.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// State shared between tasks.
struct Shared {
    endpoint: Endpoint,
    clock: Rc<dyn Clock>,
    /// Notifies the timer task of an earlier deadline.
    earlier: Rc<Notify>,
    /// The timer task's current deadline.
    armed: Cell<Time>,
    stopped: Cell<bool>,
    stop: Notify,
}

/// The server, shared with the caller.
enum Endpoint {
    Direct(Rc<RefCell<dyn Connections>>),
    Wrapped(Rc<RefCell<dyn std::borrow::BorrowMut<ServerEndpoint>>>),
}

impl Endpoint {
    fn borrow(&self) -> Ref<'_, dyn Connections> {
        match self {
            Self::Direct(server) => server.borrow(),
            Self::Wrapped(wrapper) => {
                let endpoint: Ref<'_, ServerEndpoint> =
                    Ref::map(wrapper.borrow(), std::borrow::Borrow::borrow);
                endpoint
            }
        }
    }

    fn borrow_mut(&self) -> RefMut<'_, dyn Connections> {
        match self {
            Self::Direct(server) => server.borrow_mut(),
            Self::Wrapped(wrapper) => {
                let endpoint: RefMut<'_, ServerEndpoint> =
                    RefMut::map(wrapper.borrow_mut(), std::borrow::BorrowMut::borrow_mut);
                endpoint
            }
        }
    }
}

/// Serves `endpoint` on `listener` until `stop` resolves. Must run where `spawn_local` works, such
/// as on a `LocalSet`.
///
/// # Errors
/// Fails if the listener's address is unavailable.
pub async fn serve(
    listener: TcpListener,
    endpoint: Rc<RefCell<ServerEndpoint>>,
    clock: Rc<dyn Clock>,
    stop: impl Future<Output = ()>,
) -> io::Result<()> {
    serve_wrapped(listener, endpoint, clock, stop).await
}

/// [`serve`] for a wrapper around the endpoint, such as the `Hub` of 0.1.0.
#[doc(hidden)]
pub async fn serve_wrapped(
    listener: TcpListener,
    endpoint: Rc<RefCell<dyn std::borrow::BorrowMut<ServerEndpoint>>>,
    clock: Rc<dyn Clock>,
    stop: impl Future<Output = ()>,
) -> io::Result<()> {
    run(listener, Endpoint::Wrapped(endpoint), clock, stop).await
}

/// [`serve`] for any server, until the task is dropped.
pub(crate) async fn serve_connections(
    listener: TcpListener,
    server: Rc<RefCell<dyn Connections>>,
    clock: Rc<dyn Clock>,
) -> io::Result<()> {
    run(
        listener,
        Endpoint::Direct(server),
        clock,
        std::future::pending(),
    )
    .await
}

async fn run(
    listener: TcpListener,
    endpoint: Endpoint,
    clock: Rc<dyn Clock>,
    stop: impl Future<Output = ()>,
) -> io::Result<()> {
    listener.local_addr()?;
    let earlier = endpoint.borrow().rescheduled();
    let shared = Rc::new(Shared {
        endpoint,
        clock,
        earlier,
        armed: Cell::new(Time::NEVER),
        stopped: Cell::new(false),
        stop: Notify::new(),
    });
    spawn_local(run_timers(Rc::clone(&shared)));
    let accepting = accept(&listener, &shared);
    tokio::select! {
        biased;
        () = stop => {}
        () = accepting => {}
    }
    shared.stopped.set(true);
    shared.stop.notify_waiters();
    shared.earlier.notify_one();
    Ok(())
}

/// Accepts clients forever.
async fn accept(listener: &TcpListener, shared: &Rc<Shared>) {
    let mut next = 0_u32;
    loop {
        match listener.accept().await {
            Ok((stream, address)) => {
                let id = ConnectionId(next);
                next = next.wrapping_add(1);
                if shared.endpoint.borrow().connection_count() >= CONNECTIONS_MAX {
                    shared.endpoint.borrow_mut().turn_away();
                    continue;
                }
                let ip = address.ip().to_string();
                spawn_local(handle_connection(stream, id, ip, Rc::clone(shared)));
            }
            Err(_) => tokio::time::sleep(ACCEPT_BACKOFF).await,
        }
    }
}

/// Fires the endpoint's timers.
async fn run_timers(shared: Rc<Shared>) {
    while !shared.stopped.get() {
        let due = shared.endpoint.borrow().due();
        shared.armed.set(due);
        if due <= shared.horizon() {
            shared.pass();
            continue;
        }
        tokio::select! {
            biased;
            () = shared.earlier.notified() => {}
            () = shared.clock.sleep_until(due) => shared.pass(),
        }
    }
}

/// Serves one client, from greeting to disconnect.
async fn handle_connection(stream: TcpStream, id: ConnectionId, ip: String, shared: Rc<Shared>) {
    // Disable Nagle's algorithm where supported; it would delay small frames.
    let _ = stream.set_nodelay(true);
    if !shared
        .endpoint
        .borrow_mut()
        .connect(shared.clock.now(), id, &ip)
    {
        return;
    }
    let mut client = Client {
        stream,
        id,
        output: Bytes::new(),
        queued: VecDeque::new(),
        ahead: 0,
        up: Throttle::default(),
        down: Throttle::default(),
        shared: Rc::clone(&shared),
    };
    tokio::select! {
        biased;
        () = shared.stop.notified() => {}
        () = poll_fn(|context| client.poll(context)) => {}
    }
    let now = shared.clock.now();
    shared.endpoint.borrow_mut().disconnect(now, id);
    shared.rearm();
}

/// An open connection.
struct Client {
    stream: TcpStream,
    id: ConnectionId,
    /// The output being written, and the output queued behind it during a fault.
    output: Bytes,
    queued: VecDeque<Bytes>,
    /// How many of those bytes were already reported as written.
    ahead: usize,
    /// Inbound and outbound pacing under a bandwidth limit.
    up: Throttle,
    down: Throttle,
    shared: Rc<Shared>,
}

/// Rate-limits one direction. Each chunk is forwarded once its transmission time has elapsed.
#[derive(Default)]
struct Throttle {
    pace: Pace,
    /// More data was already waiting when the last chunk completed.
    is_busy: bool,
    chunk: Option<Chunk>,
}

/// A chunk's size and completion time.
struct Chunk {
    bytes: usize,
    at: Time,
    timer: Pin<Box<dyn Future<Output = ()>>>,
}

impl Client {
    /// Writes and reads until blocked. Ready when the connection has ended.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        for _ in 0..YIELD_AFTER {
            if self.shared.endpoint.borrow().is_broken(self.id) {
                return Poll::Ready(());
            }
            let is_held = self.shared.endpoint.borrow().is_held(self.id);
            if is_held || self.shared.endpoint.borrow().limit(self.id).is_some() {
                self.buffer_output();
            }
            if is_held {
                self.shared
                    .endpoint
                    .borrow_mut()
                    .wait(self.id, context.waker());
                return Poll::Pending;
            }
            let is_closing = self.shared.endpoint.borrow().is_closing(self.id);
            let wrote = match self.write(context) {
                Poll::Ready(Ok(wrote)) => wrote,
                Poll::Ready(Err(_)) => return Poll::Ready(()),
                Poll::Pending if is_closing && self.down.is_in_flight(self.shared.clock.now()) => {
                    self.shared
                        .endpoint
                        .borrow_mut()
                        .wait(self.id, context.waker());
                    return Poll::Pending;
                }
                // Do not wait for a client that is not reading its final output.
                Poll::Pending if is_closing => return Poll::Ready(()),
                Poll::Pending => {
                    self.wait_for_room();
                    if self.shared.endpoint.borrow().is_closing(self.id) {
                        continue;
                    }
                    false
                }
            };
            if is_closing {
                if wrote {
                    continue;
                }
                return Poll::Ready(());
            }
            match self.read(context) {
                Poll::Ready(true) => {}
                Poll::Ready(false) => return Poll::Ready(()),
                Poll::Pending if wrote => {}
                Poll::Pending => {
                    self.shared
                        .endpoint
                        .borrow_mut()
                        .wait(self.id, context.waker());
                    return Poll::Pending;
                }
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Buffers output, like a socket whose peer is not reading.
    fn buffer_output(&mut self) {
        let mut kept = self.output.len() + self.queued.iter().map(Bytes::len).sum::<usize>();
        let mut endpoint = self.shared.endpoint.borrow_mut();
        if kept < SOCKET_BYTES {
            let more = endpoint.take_output(self.id);
            kept += more.len();
            if !more.is_empty() {
                self.queued.push_back(more);
            }
        }
        let ahead = kept.min(SOCKET_BYTES);
        let more = ahead.saturating_sub(self.ahead);
        if more > 0 {
            self.ahead = ahead;
            endpoint.written(self.shared.clock.now(), self.id, more);
        }
        drop(endpoint);
        if kept >= SOCKET_BYTES {
            self.wait_for_room();
        }
    }

    /// Reports a full socket, which starts the slow consumer checks.
    fn wait_for_room(&self) {
        let now = self.shared.clock.now();
        self.shared.endpoint.borrow_mut().full(now, self.id);
        self.shared.rearm();
    }

    /// Writes once. Returns `false` if there is nothing to write.
    fn write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if self.output.is_empty() {
            self.output = match self.queued.pop_front() {
                Some(queued) => queued,
                None => self.shared.endpoint.borrow_mut().take_output(self.id),
            };
            if self.output.is_empty() {
                self.down.is_busy = false;
                return Poll::Ready(Ok(false));
            }
        }
        let limit = self.shared.endpoint.borrow().limit(self.id);
        let mut max = self.output.len();
        if let Some(rate) = limit {
            max = max.min(Pace::piece_bytes(rate));
            self.down.start_chunk(&*self.shared.clock, rate, max);
        }
        ready!(self.down.poll_passed(&*self.shared.clock, limit, context));
        let max = max.min(self.down.chunk.as_ref().map_or(max, |chunk| chunk.bytes));
        let wrote = Pin::new(&mut self.stream).poll_write(context, &self.output[..max]);
        wrote.map_ok(|count| {
            self.down.consume(count);
            self.output.advance(count);
            let known = self.ahead.min(count);
            self.ahead -= known;
            let now = self.shared.clock.now();
            self.shared
                .endpoint
                .borrow_mut()
                .written(now, self.id, count - known);
            true
        })
    }

    /// Reads once. Returns `false` when the connection has ended.
    fn read(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        let mut endpoint = self.shared.endpoint.borrow_mut();
        let limit = endpoint.limit(self.id);
        let Some(buffer) = endpoint.buffer(self.id) else {
            // Closing: flush the remaining output and stop reading.
            return Poll::Pending;
        };
        if self.up.chunk.is_none() {
            if buffer.capacity() - buffer.len() < ROOM_BYTES {
                buffer.reserve(READ_BYTES);
            }
            let max = limit.map_or(READ_BYTES, Pace::piece_bytes) as u64;
            // The read is cancel-safe, so it can be dropped while pending.
            let read = pin!((&mut self.stream).take(max).read_buf(buffer)).poll(context);
            let bytes = match read {
                Poll::Pending => {
                    self.up.is_busy = false;
                    return Poll::Pending;
                }
                Poll::Ready(Ok(0) | Err(_)) => return Poll::Ready(false),
                Poll::Ready(Ok(bytes)) => bytes,
            };
            if let Some(rate) = limit {
                self.up.start_chunk(&*self.shared.clock, rate, bytes);
            }
        }
        // Throttled bytes wait in the buffer until the endpoint is notified.
        ready!(self.up.poll_passed(&*self.shared.clock, limit, context));
        self.up.chunk = None;
        endpoint.received(self.shared.clock.now(), self.id);
        drop(endpoint);
        self.shared.run_due_work();
        Poll::Ready(true)
    }
}

impl Throttle {
    /// Starts transmitting `bytes` bytes, unless a chunk is already in flight.
    fn start_chunk(&mut self, clock: &dyn Clock, rate: u64, bytes: usize) {
        if self.chunk.is_some() {
            return;
        }
        let now = clock.now();
        let ready = if self.is_busy { Time::ZERO } else { now };
        let at = self.pace.pass(now, rate, ready, bytes);
        self.is_busy = true;
        self.chunk = Some(Chunk {
            bytes,
            at,
            timer: clock.sleep_until(at),
        });
    }

    /// Ready once the current chunk is complete or the limit has been lifted.
    fn poll_passed(
        &mut self,
        clock: &dyn Clock,
        limit: Option<u64>,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        if limit.is_none() && self.chunk.take().is_some() {
            self.pace.open();
        }
        let now = clock.now();
        match self.chunk.as_mut().filter(|chunk| chunk.at > now) {
            Some(chunk) => chunk.timer.as_mut().poll(context),
            None => Poll::Ready(()),
        }
    }

    fn is_in_flight(&self, now: Time) -> bool {
        self.chunk.as_ref().is_some_and(|chunk| chunk.at > now)
    }

    /// Records that `bytes` bytes of the chunk were forwarded.
    fn consume(&mut self, bytes: usize) {
        if let Some(chunk) = &mut self.chunk {
            chunk.bytes = chunk.bytes.saturating_sub(bytes);
        }
        self.chunk = self.chunk.take().filter(|chunk| chunk.bytes > 0);
    }
}

impl Shared {
    /// Work that is due by this time runs now.
    fn horizon(&self) -> Time {
        self.clock.now() + self.clock.slack()
    }

    /// Runs all work that is due.
    fn pass(&self) {
        self.endpoint.borrow_mut().pass(self.horizon());
    }

    /// Runs the work that new input made due, and leaves the rest to the timer task.
    fn run_due_work(&self) {
        if self.endpoint.borrow().due() <= self.horizon() {
            self.pass();
        }
        self.rearm();
    }

    /// Wakes the timer task if the next deadline has moved earlier.
    fn rearm(&self) {
        if self.endpoint.borrow().due() < self.armed.get() {
            self.earlier.notify_one();
        }
    }
}
