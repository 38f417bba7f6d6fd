//! The interface through which the simulator runs a user's own fast publisher.

mod adapter;

pub use adapter::{CustomClient, TappedFrame};

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_nats::{Client, Error};
use futures_util::future::LocalBoxFuture;

use super::Message;
use tidegate_model::nats::GapMode;

/// One fast-ingest batch of the publisher under test.
///
/// Return what an application would get. The judges compare it with the traffic and the stream.
#[expect(
    async_fn_in_trait,
    reason = "a simulation has one thread, so no Send bound is needed"
)]
pub trait FastBatch {
    /// Publishes a message with its payload unchanged, waiting as flow control requires.
    ///
    /// # Errors
    /// Any error ends the batch, which is then dropped.
    async fn add(&mut self, message: Message) -> Result<(), Error>;

    /// Commits with a last message, or else with an end-of-batch marker, and returns the PubAck's count.
    ///
    /// # Errors
    /// The batch failed, or its outcome is unknown.
    async fn commit(self, last: Option<Message>) -> Result<u64, Error>;
}

/// The scenario's settings for a batch. The judges assume that the publisher applies them.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct BatchOptions {
    /// The initial and maximum flow, in messages per ack.
    pub flow: u16,
    /// The number of flow acks that may be outstanding.
    pub outstanding_acks: u8,
    /// The gap mode.
    pub gap: GapMode,
    /// The longest wait for a reply that makes progress.
    pub ack_timeout: Duration,
}

/// Your own publisher, to run in place of a scenario's fast publishers.
#[derive(Clone)]
pub struct Publisher(Arc<dyn Open>);

impl Publisher {
    /// Wraps a function that starts a batch on a connection to the simulated server.
    ///
    /// It is called for every batch of every run. State that it shares between runs breaks replay.
    pub fn new<B: FastBatch + 'static>(
        open: impl AsyncFn(Client, BatchOptions) -> Result<B, Error> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(open))
    }
}

impl fmt::Debug for Publisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Publisher").finish_non_exhaustive()
    }
}

type Call<'a, T> = LocalBoxFuture<'a, Result<T, Error>>;

/// The type-erased argument of [`Publisher::new`].
trait Open: Send + Sync {
    fn open(&self, client: Client, options: BatchOptions) -> Call<'_, Box<dyn AnyBatch>>;
}

impl<F, B> Open for F
where
    F: AsyncFn(Client, BatchOptions) -> Result<B, Error> + Send + Sync,
    B: FastBatch + 'static,
{
    fn open(&self, client: Client, options: BatchOptions) -> Call<'_, Box<dyn AnyBatch>> {
        Box::pin(async move { Ok(Box::new(self(client, options).await?) as Box<dyn AnyBatch>) })
    }
}

/// A type-erased [`FastBatch`].
trait AnyBatch {
    fn add(&mut self, message: Message) -> Call<'_, ()>;
    fn commit(self: Box<Self>, last: Option<Message>) -> Call<'static, u64>;
}

impl<B: FastBatch + 'static> AnyBatch for B {
    fn add(&mut self, message: Message) -> Call<'_, ()> {
        Box::pin(FastBatch::add(self, message))
    }

    fn commit(self: Box<Self>, last: Option<Message>) -> Call<'static, u64> {
        Box::pin(FastBatch::commit(*self, last))
    }
}
