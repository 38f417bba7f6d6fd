//! Tracks the consumers that a run creates, so that they are deleted however it ends.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};

use crate::connection::connect::Connection;
use crate::error::LiveError;

/// The limit on concurrent API requests, which keeps the load on the servers' API queue low.
pub(crate) const CONCURRENT_CALLS: usize = 16;
/// The consumer, or its stream, does not exist.
const NOT_FOUND: [u64; 2] = [10_014, 10_059];

/// The consumers of one run. Each is identified by `STREAM.NAME`, as in API subjects.
pub(crate) struct TemporaryConsumers<'a> {
    connection: &'a Connection,
    run: u64,
    count: Cell<u32>,
    alive: RefCell<BTreeSet<String>>,
}

impl<'a> TemporaryConsumers<'a> {
    pub(crate) fn new(connection: &'a Connection, run: u64) -> Self {
        Self {
            connection,
            run,
            count: Cell::new(0),
            alive: RefCell::default(),
        }
    }

    /// A name that no consumer has.
    pub(crate) fn new_name(&self) -> String {
        format!(
            "tidegate-{:016x}-{}",
            self.run,
            self.count.replace(self.count.get() + 1)
        )
    }

    /// Creates a consumer, unless the user could not delete it again. Returns its ID and its info.
    pub(crate) async fn create(
        &self,
        stream: &str,
        name: &str,
        mut config: Value,
    ) -> Result<(String, Value), LiveError> {
        let id = format!("{stream}.{name}");
        if let Err(denied @ LiveError::Permission(_)) = self.delete(&id).await {
            return Err(denied);
        }
        config["name"] = name.into();
        // Recorded first: the request may succeed even if it is cancelled or times out.
        self.alive.borrow_mut().insert(id.clone());
        let request = json!({ "stream_name": stream, "config": config });
        let info = self
            .connection
            .call(
                "creating a consumer",
                &format!("CONSUMER.CREATE.{id}"),
                &request,
            )
            .await;
        if let Err(LiveError::Api { .. } | LiveError::Permission(_)) = info {
            self.alive.borrow_mut().remove(&id);
        }
        Ok((id, info?))
    }

    /// Creates a pull consumer without acks that starts at `sequence`. Returns its ID and the largest batch that a
    /// request may ask for. If this process is killed, the server deletes it after five idle seconds.
    pub(crate) async fn create_reader(
        &self,
        stream: &str,
        sequence: u64,
        headers_only: bool,
    ) -> Result<(String, u64), LiveError> {
        let config = json!({
            "deliver_policy": "by_start_sequence",
            "opt_start_seq": sequence,
            "ack_policy": "none",
            "headers_only": headers_only,
            "mem_storage": true,
            "num_replicas": 1,
        });
        let (id, info) = self.create(stream, &self.new_name(), config).await?;
        let limit = info["config"]["max_batch"].as_u64();
        Ok((id, limit.filter(|limit| *limit > 0).unwrap_or(u64::MAX)))
    }

    pub(crate) async fn delete(&self, id: &str) -> Result<(), LiveError> {
        match self
            .connection
            .call(
                "deleting a consumer",
                &format!("CONSUMER.DELETE.{id}"),
                &json!({}),
            )
            .await
        {
            Err(LiveError::Api { code, .. }) if NOT_FOUND.contains(&code) => {}
            deleted => drop(deleted?),
        }
        self.alive.borrow_mut().remove(id);
        Ok(())
    }

    /// Deletes the remaining consumers, up to the first failure.
    pub(crate) async fn delete_all(&self) -> Result<(), LiveError> {
        let alive = self.alive.borrow().clone();
        stream::iter(&alive)
            .map(|id| self.delete(id))
            .buffer_unordered(CONCURRENT_CALLS)
            .try_collect()
            .await
    }

    /// A note about the consumers that were not deleted, if any.
    pub(crate) fn remaining(&self) -> Option<String> {
        (!self.alive.borrow().is_empty()).then(|| {
            format!("consumers named tidegate-{:016x}-* may still exist; the server deletes them once they are inactive", self.run)
        })
    }
}
