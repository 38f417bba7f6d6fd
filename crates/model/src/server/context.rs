//! The server state that a hosted stream can access.

use super::cluster::Servers;
use super::model::{ServerModel, Switches};
use crate::batch::atomic::staging::Rules;
use crate::batch::limits::Limits;
use crate::stream::StreamContext;
use crate::stream::subjects::Subjects;
use tidegate_core::machine::Time;

/// Server state passed to every handler. A `StreamContext` is built from it only when needed.
#[derive(Clone, Copy)]
pub(super) struct ServerContext<'a> {
    pub(super) model: &'a ServerModel,
    pub(super) switches: &'a Switches,
    pub(super) subjects: &'a Subjects,
    pub(super) servers: &'a Servers,
    /// Fast and atomic batches registered on other streams.
    pub(super) elsewhere: (u32, u32),
}

impl<'a> ServerContext<'a> {
    /// Builds the stream's context, given the ingest queue occupancy in thousandths.
    pub(super) fn stream(&self, now: Time, ingest_permille: u16) -> StreamContext<'a> {
        let (model, switches) = (self.model, self.switches);
        let (fast, atomic) = self.elsewhere;
        StreamContext {
            now,
            dated: now,
            subjects: self.subjects,
            version: model.version,
            limits: Limits {
                per_stream: model.batches_per_stream,
                per_server: model.batches_per_server,
                elsewhere: fast,
            },
            staging: Rules {
                limits: Limits {
                    per_stream: model.atomic_batches_per_stream,
                    per_server: model.atomic_batches_per_server,
                    elsewhere: atomic,
                },
                messages_max: u64::from(model.atomic_batch_messages),
                defects: switches.staging,
            },
            atomic_defects: switches.atomic,
            policy: model.flow_policy(),
            ingest_permille,
            defects: switches.fast,
            store_twice: switches.store_twice,
            plain_size_late: switches.plain_size_late,
            last_id_leaks: switches.last_id_leaks,
            undated_ids: switches.undated_ids,
            replica_defects: switches.replicas,
        }
    }
}
