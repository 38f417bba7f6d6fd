//! What each incident means for a publisher that the capture does not show, and what can lead to it.

use schemars::JsonSchema;
use serde::Serialize;

use super::cause::{
    AUTHENTICATION_FAILED, CONNECTION_CLOSED, CONNECTION_LIMIT, INGEST_QUEUE_FULL,
    JETSTREAM_STOPPED, LEADER_CHANGED, MESSAGE_TOO_LARGE, NO_META_LEADER, PERMISSION_DENIED,
    PROTOCOL_ERROR, PUBLISHER_THROTTLED, QUORUM_LOST, REPLICA_RESET, REPLICATION_LAG, ROUTE_LOST,
    SERVER_ISOLATED, SERVER_RESTARTED, SERVER_STOPPED, SLOW_API, SLOW_CONSUMER, SLOW_READ_LOOP,
    SLOW_ROUTE, STORAGE_EXHAUSTED, STORAGE_FAILED, STREAM_DELETED, STREAM_FULL, STREAM_UPDATED,
};
use crate::verdict::{MESSAGE_REJECTED, NO_RESPONDERS};

/// How much an incident matters to publishers, from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Harm {
    /// It may concern no publisher at all.
    Unclear,
    Delay,
    /// Messages in flight may be lost.
    Interruption,
    /// No message can be stored while it lasts.
    Outage,
    /// The server says that it refused or dropped a message.
    Loss,
}

/// What each kind of publisher sees.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub(crate) struct Effects {
    /// A publisher that waits for each PubAck.
    pub(crate) sync: &'static str,
    /// A publisher with many PubAcks pending.
    pub(crate) r#async: &'static str,
    /// A fast-ingest publisher.
    pub(crate) fast: &'static str,
    /// A core NATS publisher, which gets no replies.
    pub(crate) core: &'static str,
}

impl Effects {
    const fn for_all(effect: &'static str) -> Self {
        Self::acked(effect, effect, effect)
    }

    /// Sync and async publishers see the same.
    const fn acked(acked: &'static str, fast: &'static str, core: &'static str) -> Self {
        Self {
            sync: acked,
            r#async: acked,
            fast,
            core,
        }
    }
}

pub(crate) struct Impact {
    pub(crate) cause: &'static str,
    pub(crate) harm: Harm,
    /// The causes that can lead to it. All of them come earlier in [`ALL`].
    pub(crate) follows: &'static [&'static str],
    /// It can explain a publish without a reply.
    pub(crate) withholds_acks: bool,
    pub(crate) effects: Effects,
    /// What to change, or to look at next.
    pub(crate) advice: &'static str,
}

pub(crate) fn of(cause: &str) -> Option<&'static Impact> {
    ALL.iter().find(|impact| impact.cause == cause)
}

pub(super) fn can_follow(effect: &str, cause: &str) -> bool {
    of(effect).is_some_and(|impact| impact.follows.contains(&cause))
}

const SILENT_LOSS: &str = "The message is lost, and the publisher is not told.";
const REJECTED_IN_BATCH: &str = "The message is rejected, which ends the batch in gap mode fail.";
const NO_STREAM: Effects = Effects::acked(
    "Publishes get status 503 (no responders) or time out.",
    "Open batches get no more acks, and new ones get status 503.",
    SILENT_LOSS,
);
const SERVER_GONE: Effects = Effects {
    sync: "Its clients reconnect, and the pending publish may time out. Its R1 streams answer 503 until it is back.",
    r#async: "Its clients reconnect, and up to a window of publishes gets no ack. Its R1 streams answer 503 until it is back.",
    fast: "Batches on its R1 streams end. Others can lose a window of messages, which only gap mode ok tolerates.",
    core: "Messages in flight, and those for its R1 streams, are lost without an error.",
};
const DISCONNECTED: Effects = Effects::acked(
    "If the connection was a publisher's, its pending acks are lost, although the messages may be stored.",
    "If the connection was a publisher's, frames in flight are lost, which only gap mode ok tolerates.",
    "If the connection was a publisher's, messages in flight are lost without an error.",
);
const NOT_CONNECTED: Effects = Effects::for_all(
    "If the client was a publisher, it could not connect or subscribe, or was disconnected.",
);

pub(crate) const ALL: &[Impact] = &[
    Impact {
        cause: STORAGE_EXHAUSTED,
        harm: Harm::Loss,
        follows: &[],
        withholds_acks: true,
        effects: Effects::acked(
            "Publishes fail with error 10002 (account) or 10023 (server). On a full disk, they time out or get status 503.",
            REJECTED_IN_BATCH,
            SILENT_LOSS,
        ),
        advice: "Compare the usage in `nats account info` and `nats server report jetstream` with the limits. Free storage or raise the limit, and give streams a max_bytes or max_age.",
    },
    Impact {
        cause: STORAGE_FAILED,
        harm: Harm::Loss,
        follows: &[STORAGE_EXHAUSTED],
        withholds_acks: true,
        effects: Effects::acked(
            "Publishes fail with error 10077, or get no ack. A replicated stream can continue on its other replicas.",
            "The batch gets an error, or no more acks.",
            "Messages are lost without an error, unless other replicas store them.",
        ),
        advice: "The quoted line has the system's error. Repair the disk or the store directory's permissions, restart the server, and resend what was not acknowledged.",
    },
    Impact {
        cause: INGEST_QUEUE_FULL,
        harm: Harm::Loss,
        follows: &[],
        withholds_acks: false,
        effects: Effects {
            sync: "The publish fails with 429 (too many requests), and can be retried. Other publishers usually filled the queue.",
            r#async: "Each dropped message fails with 429, while later ones may be stored, so a retry changes the order.",
            fast: "A dropped message gets 429 and leaves a gap, which ends the batch in gap mode fail.",
            core: SILENT_LOSS,
        },
        advice: "Publish with acks, and keep the sum of all windows below max_buffered_msgs and max_buffered_size. Raising those only absorbs bursts. The log has about one warning a second, however many messages are dropped.",
    },
    Impact {
        cause: STREAM_FULL,
        harm: Harm::Loss,
        follows: &[],
        withholds_acks: false,
        effects: Effects::acked(
            "Publishes fail with error 10077.",
            REJECTED_IN_BATCH,
            SILENT_LOSS,
        ),
        advice: "Raise the stream's limit, remove messages, or set its discard policy to old.",
    },
    Impact {
        cause: MESSAGE_TOO_LARGE,
        harm: Harm::Loss,
        follows: &[],
        withholds_acks: false,
        effects: Effects::acked(
            "The publish fails with error 10054 or 10097. Above max_payload, the server closes the connection instead.",
            REJECTED_IN_BATCH,
            "The message is lost. The publisher gets an error only if it exceeded max_payload.",
        ),
        advice: "Send smaller messages, or raise the server's max_payload or the stream's max_msg_size.",
    },
    Impact {
        cause: PERMISSION_DENIED,
        harm: Harm::Loss,
        follows: &[],
        withholds_acks: false,
        effects: Effects::acked(
            "The publish times out. Only the connection's error handler gets the reason.",
            "The batch gets no ack. Only the connection's error handler gets the reason.",
            "A denied message is lost. Only the connection's error handler reports it.",
        ),
        advice: "The quoted line names the subject. Allow the user to publish to it, and to subscribe to its inbox, which is _INBOX.> by default.",
    },
    Impact {
        cause: SERVER_STOPPED,
        harm: Harm::Interruption,
        follows: &[],
        withholds_acks: true,
        effects: SERVER_GONE,
        advice: "Retry with Nats-Msg-Id. Replicate the streams, and stop one server at a time in lame duck mode, which hands over its leaders first.",
    },
    Impact {
        cause: SERVER_RESTARTED,
        harm: Harm::Interruption,
        follows: &[],
        withholds_acks: true,
        effects: SERVER_GONE,
        advice: "Look for a panic on the server's stderr, and for an out-of-memory kill or a failed liveness probe. Retry with Nats-Msg-Id. If the machine failed, an R1 stream may have lost acknowledged messages.",
    },
    Impact {
        cause: JETSTREAM_STOPPED,
        harm: Harm::Outage,
        follows: &[STORAGE_EXHAUSTED, STORAGE_FAILED],
        withholds_acks: true,
        effects: NO_STREAM,
        advice: "Enable JetStream or restart the server. If the server disabled it, the lines before say why.",
    },
    Impact {
        cause: STREAM_DELETED,
        harm: Harm::Interruption,
        follows: &[],
        withholds_acks: true,
        effects: NO_STREAM,
        advice: "Check with `nats stream info` whether the stream still exists on other servers, and find out who deleted it.",
    },
    Impact {
        cause: STREAM_UPDATED,
        harm: Harm::Unclear,
        follows: &[],
        withholds_acks: false,
        effects: Effects::for_all("Nothing changes until the stream's leader moves."),
        advice: "Move streams while their load is low.",
    },
    Impact {
        cause: SLOW_ROUTE,
        harm: Harm::Interruption,
        follows: &[],
        withholds_acks: true,
        effects: Effects::acked(
            "Publishes and acks that cross it are late. If the server closes it, they are lost and time out.",
            "Acks are late. If the server closes it, frames are lost, which only gap mode ok tolerates.",
            "If the server closes it, the messages in its buffer are lost without an error.",
        ),
        advice: "Check the other server's CPU and the bandwidth to it; /routez shows the pending bytes. Connect publishers to the stream's leader, or lower the rate.",
    },
    Impact {
        cause: ROUTE_LOST,
        harm: Harm::Interruption,
        follows: &[SERVER_STOPPED, SERVER_RESTARTED, SLOW_ROUTE],
        withholds_acks: true,
        effects: Effects::acked(
            "Publishes and acks that were crossing it time out. Streams that are led behind it answer 503 until they have a new leader.",
            "Frames that were crossing it are lost, which only gap mode ok tolerates.",
            "Messages for streams behind it are lost without an error.",
        ),
        advice: "Read the end of the other server's log, and check the network. Retry with Nats-Msg-Id for at least 10 s, which covers an election.",
    },
    Impact {
        cause: SERVER_ISOLATED,
        harm: Harm::Interruption,
        follows: &[SLOW_ROUTE, ROUTE_LOST],
        withholds_acks: true,
        effects: Effects::acked(
            "Publishes through that server time out, and so do all others until the election, if it led the stream.",
            "Batches through that server get no acks, and neither do others until the election, if it led the stream.",
            "Messages that reach that server in the meantime may be lost without an error.",
        ),
        advice: "Check the server of the quoted line for a stopped process, CPU throttling or swapping, and check its network. Retry with Nats-Msg-Id for at least 10 s.",
    },
    Impact {
        cause: REPLICA_RESET,
        harm: Harm::Delay,
        follows: &[STORAGE_EXHAUSTED, STORAGE_FAILED, SERVER_RESTARTED],
        withholds_acks: true,
        effects: Effects::for_all(
            "Publishing continues if a majority of the replicas is intact, after an election if this one led.",
        ),
        advice: "Check that replica's disk, and with `nats stream info` that it catches up.",
    },
    Impact {
        cause: QUORUM_LOST,
        harm: Harm::Outage,
        follows: &[
            STORAGE_EXHAUSTED,
            STORAGE_FAILED,
            SERVER_STOPPED,
            SERVER_RESTARTED,
            JETSTREAM_STOPPED,
            SLOW_ROUTE,
            ROUTE_LOST,
        ],
        withholds_acks: true,
        effects: Effects::acked(
            "Publishes time out, and then get status 503. One that timed out may still be stored later.",
            "Open batches get no more acks, and new ones get status 503.",
            "Messages are lost without an error until the stream has a leader.",
        ),
        advice: "Bring a majority of the replicas back, and retry with Nats-Msg-Id. The outage began 10 to 20 s before this warning; read the other servers' logs from then.",
    },
    Impact {
        cause: REPLICATION_LAG,
        harm: Harm::Delay,
        follows: &[
            STORAGE_FAILED,
            SERVER_STOPPED,
            SERVER_RESTARTED,
            SLOW_ROUTE,
            SERVER_ISOLATED,
            ROUTE_LOST,
            QUORUM_LOST,
        ],
        withholds_acks: true,
        effects: Effects {
            sync: "The ack waits behind the backlog. A publish that times out may still be stored.",
            r#async: "Acks are late, so the window fills and the client blocks or reports a stall. Publishes that time out may still be stored.",
            fast: "Flow acks are late, so the publisher waits.",
            core: "Nothing slows the publisher, so the backlog and the server's memory grow. A leader change loses the backlog.",
        },
        advice: "Publish with acks, and keep the sum of all windows below 10,000 messages, where the server warns. If it already is, check the followers' disks, CPU and network.",
    },
    Impact {
        cause: NO_META_LEADER,
        harm: Harm::Unclear,
        follows: &[
            STORAGE_EXHAUSTED,
            STORAGE_FAILED,
            SERVER_STOPPED,
            SERVER_RESTARTED,
            JETSTREAM_STOPPED,
            SLOW_ROUTE,
            SERVER_ISOLATED,
            ROUTE_LOST,
            QUORUM_LOST,
        ],
        withholds_acks: false,
        effects: Effects::for_all(
            "Streams that have a leader keep storing messages. Creating or updating a stream fails.",
        ),
        advice: "Check that a majority of the servers is running and connected, with `nats server report jetstream`.",
    },
    Impact {
        cause: LEADER_CHANGED,
        harm: Harm::Interruption,
        follows: &[
            STORAGE_EXHAUSTED,
            STORAGE_FAILED,
            SERVER_STOPPED,
            SERVER_RESTARTED,
            JETSTREAM_STOPPED,
            STREAM_UPDATED,
            SLOW_ROUTE,
            SERVER_ISOLATED,
            ROUTE_LOST,
            REPLICA_RESET,
            QUORUM_LOST,
            REPLICATION_LAG,
            NO_META_LEADER,
        ],
        withholds_acks: true,
        effects: Effects {
            sync: "The pending publish may time out, stored or not. During the election, publishes get status 503.",
            r#async: "Up to a window of publishes gets no ack, stored or not. During the election, publishes get status 503.",
            fast: "Up to a window of messages is lost, which only gap mode ok tolerates.",
            core: "Messages are lost without an error until the election ends.",
        },
        advice: "Retry with Nats-Msg-Id for at least 10 s. If nobody requested a step-down or recreated the stream, check the previous leader for pauses and a slow disk.",
    },
    Impact {
        cause: SLOW_CONSUMER,
        harm: Harm::Delay,
        follows: &[],
        withholds_acks: false,
        effects: DISCONNECTED,
        advice: "The quoted line names the connection. A slow subscriber also slows the publishers of its subjects. Give publishers connections without busy subscriptions, or raise max_pending and write_deadline.",
    },
    Impact {
        cause: PUBLISHER_THROTTLED,
        harm: Harm::Delay,
        follows: &[SLOW_ROUTE, SLOW_CONSUMER],
        withholds_acks: false,
        effects: Effects::acked(
            "Acks are late. No message is lost.",
            "Flow acks are late. No message is lost.",
            "Publishing slows down, or blocks once the client's buffer is full.",
        ),
        advice: "Find the subscriber or route with pending bytes in /connz?sort=pending or /routez. Let it read faster, or use a pull consumer.",
    },
    Impact {
        cause: SLOW_API,
        harm: Harm::Delay,
        follows: &[],
        withholds_acks: false,
        effects: Effects::acked(
            "Publishes do not use the API, but a stream lookup before them may time out.",
            "Batches do not use the API, but a stream lookup before them may time out.",
            "There is no direct effect.",
        ),
        advice: "Look up streams and consumers once, not for each message, and poll less often. `nats server report jetstream` shows the pending requests. If there are few, check the disk.",
    },
    Impact {
        cause: SLOW_READ_LOOP,
        harm: Harm::Delay,
        follows: &[SLOW_ROUTE, SLOW_CONSUMER, PUBLISHER_THROTTLED, SLOW_API],
        withholds_acks: true,
        effects: Effects::acked(
            "Publishes on that connection wait as long. One that times out may still be stored.",
            "Flow acks on that connection wait as long, which can exceed the ack timeout.",
            "Publishing on that connection slows down, or blocks once the client's buffer is full.",
        ),
        advice: "The quoted line has the duration; set timeouts above it. Look for CPU throttling, swapping, a slow disk or a paused process, and take a CPU profile if it recurs.",
    },
    Impact {
        cause: CONNECTION_CLOSED,
        harm: Harm::Unclear,
        follows: &[],
        withholds_acks: false,
        effects: DISCONNECTED,
        advice: "For a stale connection, check the network and whether the other side was paused. Retry with Nats-Msg-Id.",
    },
    Impact {
        cause: CONNECTION_LIMIT,
        harm: Harm::Unclear,
        follows: &[],
        withholds_acks: false,
        effects: NOT_CONNECTED,
        advice: "Raise the limit that the server names, or share connections.",
    },
    Impact {
        cause: AUTHENTICATION_FAILED,
        harm: Harm::Unclear,
        follows: &[],
        withholds_acks: false,
        effects: NOT_CONNECTED,
        advice: "The quoted line has the client's address. Check its credentials and TLS settings. Port probes cause this too.",
    },
    Impact {
        cause: PROTOCOL_ERROR,
        harm: Harm::Unclear,
        follows: &[],
        withholds_acks: false,
        effects: DISCONNECTED,
        advice: "The quoted line has the client's address. Check its subjects and headers. HTTP probes of the client port cause this too.",
    },
    Impact {
        cause: MESSAGE_REJECTED,
        harm: Harm::Loss,
        follows: &[],
        withholds_acks: false,
        effects: Effects::acked(
            "The publish fails with the stream's error.",
            REJECTED_IN_BATCH,
            SILENT_LOSS,
        ),
        advice: "Check the message's headers against the error. After a wrong last sequence, another write came first or an earlier publish failed: read the current sequence, and publish again.",
    },
    Impact {
        cause: NO_RESPONDERS,
        harm: Harm::Loss,
        follows: &[],
        withholds_acks: false,
        effects: NO_STREAM,
        advice: "Compare the subject with the stream's subjects, and check that the stream exists in the publisher's account and has a leader.",
    },
];
