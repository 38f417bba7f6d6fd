//! Pure state machines of NATS JetStream: protocol, batches, streams, Raft and server.

pub mod batch;
pub mod event;
pub mod nats;
pub mod net;
pub mod raft;
pub mod server;
pub mod stream;
