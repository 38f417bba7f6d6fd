//! What can go wrong around a publisher: in its connection, its stream or the servers.

pub(crate) const PERMISSION_DENIED: &str = "permission-denied";
pub(crate) const AUTHENTICATION_FAILED: &str = "authentication-failed";
pub(crate) const CONNECTION_LIMIT: &str = "connection-limit";
pub(crate) const PROTOCOL_ERROR: &str = "protocol-error";
pub(crate) const SLOW_CONSUMER: &str = "slow-consumer";
pub(crate) const CONNECTION_CLOSED: &str = "connection-closed";
pub(crate) const CONNECTION_LOST: &str = "connection-lost";
pub(crate) const LINK_STALLED: &str = "link-stalled";
pub(crate) const PUBLISHER_LEFT: &str = "publisher-left";
pub(crate) const MESSAGE_TOO_LARGE: &str = "message-too-large";
pub(crate) const STREAM_FULL: &str = "stream-full";
pub(crate) const STREAM_SEALED: &str = "stream-sealed";
pub(crate) const STREAM_DELETED: &str = "stream-deleted";
pub(crate) const STREAM_UPDATED: &str = "stream-updated";
pub(crate) const SUBJECT_NOT_CAPTURED: &str = "subject-not-captured";
pub(crate) const BATCHES_DISABLED: &str = "batches-disabled";
pub(crate) const TOO_MANY_BATCHES: &str = "too-many-batches";
pub(crate) const STORAGE_EXHAUSTED: &str = "storage-exhausted";
pub(crate) const STORAGE_FAILED: &str = "storage-failed";
pub(crate) const INGEST_QUEUE_FULL: &str = "ingest-queue-full";
pub(crate) const REPLICATION_LAG: &str = "replication-lag";
pub(crate) const REPLICA_RESET: &str = "replica-reset";
pub(crate) const PUBLISHER_THROTTLED: &str = "publisher-throttled";
pub(crate) const SLOW_READ_LOOP: &str = "slow-read-loop";
pub(crate) const SLOW_API: &str = "slow-api";
pub(crate) const SLOW_ROUTE: &str = "slow-route";
pub(crate) const NO_META_LEADER: &str = "no-meta-leader";
pub(crate) const ACKS_DISABLED: &str = "acks-disabled";
pub(crate) const ACK_MISSING: &str = "ack-missing";
pub(crate) const SERVER_PAUSED: &str = "server-paused";
pub(crate) const SERVER_ISOLATED: &str = "server-isolated";
pub(crate) const SERVER_STOPPED: &str = "server-stopped";
pub(crate) const SERVER_RESTARTED: &str = "server-restarted";
pub(crate) const JETSTREAM_STOPPED: &str = "jetstream-stopped";
pub(crate) const ROUTE_LOST: &str = "route-lost";
pub(crate) const QUORUM_LOST: &str = "quorum-lost";
pub(crate) const LEADER_CHANGED: &str = "leader-changed";
pub(crate) const SERVER_ERROR: &str = "server-error";

/// A cause in a connection, a stream or a server.
#[non_exhaustive]
pub struct Description {
    /// Its identifier.
    pub id: &'static str,
    /// What happened, as a phrase.
    pub meaning: &'static str,
    /// What to do about it.
    pub remedy: &'static str,
}

/// Every cause that a diagnosis can find around a publisher.
pub const fn incident_causes() -> &'static [Description] {
    ALL
}

pub(crate) fn describe(cause: &str) -> Option<&'static Description> {
    ALL.iter().find(|description| description.id == cause)
}

pub(crate) const ALL: &[Description] = &[
    Description {
        id: PERMISSION_DENIED,
        meaning: "the user lacks the permission to publish to the subject, or to subscribe to its inbox",
        remedy: "Allow the user to publish to the subject and to subscribe to its inbox, which is _INBOX.> by default.",
    },
    Description {
        id: AUTHENTICATION_FAILED,
        meaning: "the server refused the connection's credentials or TLS handshake, or the credentials expired",
        remedy: "Check the client's credentials, their expiry and its TLS settings.",
    },
    Description {
        id: CONNECTION_LIMIT,
        meaning: "the server or the account allows no more connections or subscriptions",
        remedy: "Raise the limit that the server names. Each open batch needs one subscription.",
    },
    Description {
        id: PROTOCOL_ERROR,
        meaning: "the server could not accept a protocol line of the client",
        remedy: "Check the subject and the headers. Subject and reply subject together must fit in max_control_line.",
    },
    Description {
        id: SLOW_CONSUMER,
        meaning: "the client read too slowly, and the server dropped its connection",
        remedy: "Give the publisher a connection without busy subscriptions, or raise max_pending and write_deadline.",
    },
    Description {
        id: CONNECTION_CLOSED,
        meaning: "the server closed the publisher's connection",
        remedy: "For a stale connection, check the network and whether the client was paused. Resend from the last ack in a new batch, with Nats-Msg-Id.",
    },
    Description {
        id: CONNECTION_LOST,
        meaning: "the publisher's connection broke during the batch",
        remedy: "Check the network and any proxy. Frames in flight are lost with a connection, which only gap mode ok tolerates.",
    },
    Description {
        id: LINK_STALLED,
        meaning: "the publisher's frames were held up on their way to the server",
        remedy: "Check the network and any proxy, and whether the client's process was paused.",
    },
    Description {
        id: PUBLISHER_LEFT,
        meaning: "the publisher left without a commit, and the server reported no error",
        remedy: "Check the application's log. It may have exited, or received status 503, which nats-server does not log.",
    },
    Description {
        id: MESSAGE_TOO_LARGE,
        meaning: "a message exceeded a size limit of the server or the stream",
        remedy: "Send smaller messages, or raise the server's max_payload or the stream's max_msg_size.",
    },
    Description {
        id: STREAM_FULL,
        meaning: "the stream is full, and its discard policy refuses new messages",
        remedy: "Raise the stream's limit, remove messages, or set its discard policy to old.",
    },
    Description {
        id: STREAM_SEALED,
        meaning: "the stream is sealed",
        remedy: "Publish to another stream. A sealed stream cannot be reopened.",
    },
    Description {
        id: STREAM_DELETED,
        meaning: "the stream was deleted",
        remedy: "Find out who deleted it. Create it again, and resend all that it held.",
    },
    Description {
        id: STREAM_UPDATED,
        meaning: "the stream's configuration changed",
        remedy: "Move or scale a stream between batches. Resend from the last ack in a new batch, with Nats-Msg-Id.",
    },
    Description {
        id: SUBJECT_NOT_CAPTURED,
        meaning: "no stream of the publisher's account, or not the batch's stream, captures the subject",
        remedy: "Compare the subject with the stream's subjects, and check that the stream exists in the publisher's account.",
    },
    Description {
        id: BATCHES_DISABLED,
        meaning: "the stream does not allow fast batches",
        remedy: "Set allow_batched on the stream.",
    },
    Description {
        id: TOO_MANY_BATCHES,
        meaning: "the stream or the server has reached its limit of open batches",
        remedy: "Commit batches sooner, use fewer publishers, or raise the server's batch limits.",
    },
    Description {
        id: STORAGE_EXHAUSTED,
        meaning: "the account or the server has no storage left",
        remedy: "Free storage, or raise the JetStream limits of the account or the server.",
    },
    Description {
        id: STORAGE_FAILED,
        meaning: "the server could not write to its store",
        remedy: "Check the disk, and the store directory's permissions. The quoted line has the system's error.",
    },
    Description {
        id: INGEST_QUEUE_FULL,
        meaning: "a stream's ingest queue was full, and the server dropped messages",
        remedy: "Lower the flow or the number of publishers, or raise max_buffered_msgs and max_buffered_size.",
    },
    Description {
        id: REPLICATION_LAG,
        meaning: "a stream accepted messages faster than its replicas committed them",
        remedy: "Lower the flow or the number of publishers, and check the replicas' disks and network.",
    },
    Description {
        id: REPLICA_RESET,
        meaning: "a replica could not apply its Raft log, or discarded its state",
        remedy: "Check that replica's disk, and that it catches up.",
    },
    Description {
        id: PUBLISHER_THROTTLED,
        meaning: "the server paused reading from a connection, because a receiver of its messages was behind",
        remedy: "Find the subscriber or route that is behind.",
    },
    Description {
        id: SLOW_READ_LOOP,
        meaning: "the server took 2 s or more to process what it had read from a connection",
        remedy: "Look for CPU throttling, swapping, a slow disk or a paused process.",
    },
    Description {
        id: SLOW_API,
        meaning: "JetStream API requests took 2 s or more, or were dropped",
        remedy: "Send fewer API requests, such as those for stream and consumer information.",
    },
    Description {
        id: SLOW_ROUTE,
        meaning: "another server read too slowly from a route, gateway or leaf node connection",
        remedy: "Check that server, and the bandwidth to it.",
    },
    Description {
        id: NO_META_LEADER,
        meaning: "the cluster had no metadata leader",
        remedy: "Check that a majority of the servers is running and connected.",
    },
    Description {
        id: ACKS_DISABLED,
        meaning: "the stream has no_ack set, so it acknowledges nothing",
        remedy: "Turn off no_ack, or publish without waiting for an ack.",
    },
    Description {
        id: ACK_MISSING,
        meaning: "the server sent no reply to a publish",
        remedy: "The message may be stored, so retry with Nats-Msg-Id. Check that the stream has a leader and no_ack off, and that the user may subscribe to its inbox.",
    },
    Description {
        id: SERVER_PAUSED,
        meaning: "a server was paused or frozen",
        remedy: "Look for a stopped process, a suspended machine, CPU throttling or swapping. Set the ack timeout above the longest pause.",
    },
    Description {
        id: SERVER_ISOLATED,
        meaning: "a server was paused or cut off, while the others elected a leader without it",
        remedy: "Check that server for a stopped process, CPU throttling or swapping, and check its network.",
    },
    Description {
        id: SERVER_STOPPED,
        meaning: "a server shut down or entered lame duck mode",
        remedy: "Resend from the last ack in a new batch, with Nats-Msg-Id. Only a replicated stream keeps batches across a restart.",
    },
    Description {
        id: SERVER_RESTARTED,
        meaning: "a server started again without having logged a shutdown, as after a crash or a kill",
        remedy: "Find out why the process ended. Resend from the last ack in a new batch, with Nats-Msg-Id.",
    },
    Description {
        id: JETSTREAM_STOPPED,
        meaning: "JetStream was shut down, or is not enabled on the server",
        remedy: "Enable JetStream. If the server disabled it, the lines before say why.",
    },
    Description {
        id: ROUTE_LOST,
        meaning: "a server died, or the connection between two servers broke",
        remedy: "Check that server and the network. Gap mode ok, with an ack timeout above 10 s, survives the loss of one replica.",
    },
    Description {
        id: QUORUM_LOST,
        meaning: "too few of the stream's replicas were reachable",
        remedy: "Bring a majority of the replicas back. Resend from the last ack in a new batch, with Nats-Msg-Id.",
    },
    Description {
        id: LEADER_CHANGED,
        meaning: "the stream's leader changed",
        remedy: "Use gap mode ok with an ack timeout above 10 s, or resend from the last ack in a new batch.",
    },
    Description {
        id: SERVER_ERROR,
        meaning: "the server logged an error that tidegate does not know",
        remedy: "Read the line of the log that is named here.",
    },
];
