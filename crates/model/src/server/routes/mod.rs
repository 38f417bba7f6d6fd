//! The routes between the servers of a cluster. A replica group keeps its own in `group::route`.

pub(super) mod channel;
mod forwarding;
pub(super) mod mesh;
