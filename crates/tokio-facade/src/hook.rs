//! The traits that a simulated network implements, and how to install one.
//!
//! A network is installed per thread, so simulated code must use a current-thread runtime. Other
//! threads use the OS network. Hosts are identified by address.

use std::cell::RefCell;
use std::fmt;
use std::future::Future;
use std::io::{self, IoSlice};
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::io::ReadBuf;

#[cfg(feature = "rt")]
pub use crate::host::{OnHost, crash, current_host, on_host, polls, take_panics, tasks, within};

/// A pending connection attempt.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Arc<dyn Stream>>> + Send>>;

/// An accepted connection and its peer address.
pub type Accepted = (Arc<dyn Stream>, SocketAddr);

/// A replacement for the OS network.
///
/// Called on the thread on which it is installed, and there only. Where an address is unspecified
/// (`0.0.0.0`, or none), the network takes that of the current host (`current_host`).
pub trait Network {
    /// Connects to `remote`, from `local` if the caller bound its socket.
    ///
    /// Nothing happens before the first poll. The result may fail as a connect does: refused,
    /// timed out, address in use.
    fn connect(&self, local: Option<SocketAddr>, remote: SocketAddr) -> Connecting;

    /// Listens on `local`; port 0 asks for a free one. At most `backlog` connections wait to be
    /// accepted.
    ///
    /// # Errors
    /// The address is in use or unavailable.
    fn listen(&self, local: SocketAddr, backlog: u32) -> io::Result<Arc<dyn Listener>>;

    /// The addresses of a name. Called for names only, never for addresses in text form.
    ///
    /// # Errors
    /// If there is no such name.
    fn resolve(&self, name: &str, port: u16) -> io::Result<Vec<SocketAddr>>;

    /// Samples `0..options` for `select!` fairness; `options` is at least 1.
    fn choose(&self, options: u32) -> u32;
}

/// One end of a simulated connection. Dropping the last reference closes it.
///
/// Methods take `&self`, as those of a socket do: the halves of a stream share it. At most one task
/// waits in each direction; the newest waker counts.
pub trait Stream: Send + Sync + fmt::Debug {
    /// The local address.
    ///
    /// # Errors
    /// If the network is gone.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// The peer address.
    ///
    /// # Errors
    /// If the network is gone.
    fn peer_addr(&self) -> io::Result<SocketAddr>;

    /// Reads into `buffer`. Ready with no bytes means EOF.
    fn poll_read(
        &self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>>;

    /// Peeks at received data and returns the number of bytes copied.
    fn poll_peek(
        &self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<usize>>;

    /// Ready when a read would not block.
    fn poll_read_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Writes from the front of `buffers`; how many bytes were taken.
    fn poll_write(
        &self,
        context: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>>;

    /// Ready when a write would not block.
    fn poll_write_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Shuts down the write side. The peer reads the data in flight, then EOF.
    fn poll_shutdown(&self, context: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Sets whether closing sends a reset and discards data in flight, like a zero `SO_LINGER`.
    ///
    /// # Errors
    /// If the network has no resets.
    fn set_reset_on_close(&self, reset: bool) -> io::Result<()>;
}

/// A simulated listener. Dropping the last reference closes it.
pub trait Listener: Send + Sync + fmt::Debug {
    /// The address that it listens on.
    ///
    /// # Errors
    /// If the network is gone.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// The next connection. The newest waker counts.
    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<Accepted>>;
}

thread_local! {
    static NETWORK: RefCell<Option<Rc<dyn Network>>> = const { RefCell::new(None) };
}

/// Installs a network on this thread. Dropping the guard restores the previous one.
pub fn install(network: Rc<dyn Network>) -> Installed {
    let before = NETWORK.replace(Some(network));
    Installed {
        before,
        thread_bound: PhantomData,
    }
}

/// Keeps a network installed. Drop guards in reverse order of creation.
#[must_use = "dropping it takes the network away again"]
pub struct Installed {
    before: Option<Rc<dyn Network>>,
    thread_bound: PhantomData<Rc<()>>,
}

impl Drop for Installed {
    fn drop(&mut self) {
        // Dropped outside of the cell: a network may drop streams that ask for it.
        let own = NETWORK.try_with(|network| network.replace(self.before.take()));
        drop(own);
    }
}

impl fmt::Debug for Installed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Installed").finish_non_exhaustive()
    }
}

/// This thread's simulated network, if any.
pub fn network() -> Option<Rc<dyn Network>> {
    NETWORK
        .try_with(|network| network.borrow().clone())
        .ok()
        .flatten()
}

/// A random sample from this thread's network, if any.
#[cfg_attr(not(feature = "macros"), expect(dead_code, reason = "for `select!`"))]
pub(crate) fn choose(options: u32) -> Option<u32> {
    network().map(|network| network.choose(options))
}
