//! `[[faults]]`: fault injection. `targets` decides which faults a live run supports.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use tidegate_core::machine::Time;
use tidegate_core::units::{BitRate, Span};

/// A fault. Its `action` determines which other keys apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// What happens. It determines which other keys are valid.
    pub action: FaultAction,
    /// Apply a frame fault at the sender, or in transit between client and server.
    #[serde(default)]
    pub place: FaultPlace,
    /// Frame type. Required for frame faults.
    pub frame: Option<FrameKind>,
    /// The publisher whose frames or link are affected, and whose events `after` counts. Default: all, counted
    /// separately.
    #[schemars(range(min = 0, max = 99_999))]
    pub publisher: Option<u32>,
    /// First matching frame to affect, or the occurrence of `after` that triggers the fault. Default: 1.
    #[schemars(range(min = 1, max = 9_223_372_036_854_775_807_u64))]
    pub nth: Option<u64>,
    /// Number of consecutive matching frames.
    #[serde(default = "one")]
    #[schemars(range(min = 1, max = 9_223_372_036_854_775_807_u64))]
    pub count: u64,
    /// The delay of the frame for `"delay"`, or of the copy for `"duplicate"`, or the latency that the three slow
    /// actions add. It is required and positive, except for `"duplicate"`.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1h"))]
    pub delay: Option<Span>,
    /// Limit per direction. Required for `"limit"` and `"limit-routes"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "1kbit/s", "x-maximum" = "1000Gbit/s"))]
    pub bandwidth: Option<BitRate>,
    /// Turns a `"drop"` into a refused publish. Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refused: bool,
    /// Event from which `from` and `until` count. Not valid for frame faults.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Trigger>,
    /// The start time. Link and server faults need it or `after`; it is not valid for frame faults.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "720h"))]
    pub from: Option<Span>,
    /// End time. Required for `"hold"`, `"freeze"`, `"restart"`, `"hold-routes"` and `"hold-disk"`. It must be after
    /// `from`. Default: never.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "720h"))]
    pub until: Option<Span>,
    /// Downtime per server. Required for `"rolling-restart"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1h"))]
    pub down_for: Option<Span>,
    /// Target server, by its role when the fault starts. `"follower"` is the lowest-numbered running follower. Default:
    /// `"leader"`.
    pub role: Option<ServerRole>,
    /// The target server by index, instead of `role`. It must be below `replicas`, or below `nodes` in a cluster.
    #[schemars(range(min = 0, max = 63))]
    pub server: Option<u8>,
    /// The server at the other end of the route. Route faults only. Default: all others.
    #[schemars(range(min = 0, max = 63))]
    pub peer: Option<u8>,
    /// Direction relative to the target server. Route faults only.
    #[serde(default)]
    pub way: RouteWay,
    /// For `"lame-duck"`, the time before the server starts to close clients. Default: `"10s"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub lame_duck_grace_period: Option<Span>,
    /// For `"lame-duck"`, the time by which all clients are closed. Default: `"2m"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "30s", "x-maximum" = "1h"))]
    pub lame_duck_duration: Option<Span>,
}

/// The timing of a server in lame duck mode, from the start of the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct LameDuck {
    /// When the server starts to close its clients.
    pub grace: Time,
    /// When it has closed all of them, at the latest.
    pub duration: Time,
}

impl LameDuck {
    /// nats-server's `lame_duck_grace_period` and `lame_duck_duration`.
    const DEFAULT: Self = Self {
        grace: Time::from_secs(10),
        duration: Time::from_secs(120),
    };
}

const fn one() -> u64 {
    1
}

impl Fault {
    /// A fault with every other key at its default.
    pub const fn new(action: FaultAction) -> Self {
        Self {
            action,
            place: FaultPlace::Output,
            frame: None,
            publisher: None,
            nth: None,
            count: 1,
            delay: None,
            bandwidth: None,
            refused: false,
            after: None,
            from: None,
            until: None,
            down_for: None,
            role: None,
            server: None,
            peer: None,
            way: RouteWay::Both,
            lame_duck_grace_period: None,
            lame_duck_duration: None,
        }
    }

    /// Its timing, if the action is `lame-duck`.
    pub fn lame_duck(&self) -> Option<LameDuck> {
        let default = LameDuck::DEFAULT;
        (self.action == FaultAction::LameDuck).then(|| LameDuck {
            grace: self
                .lame_duck_grace_period
                .map_or(default.grace, |span| span.0),
            duration: self
                .lame_duck_duration
                .map_or(default.duration, |span| span.0),
        })
    }

    /// Whether it tampers with single frames, which cannot happen on a TCP connection.
    pub const fn is_synthetic(&self) -> bool {
        self.frame.is_some() && !self.refused
    }

    /// Its name in messages.
    pub fn word(&self) -> &'static str {
        if self.refused {
            "refused publish"
        } else {
            self.action.word()
        }
    }

    /// When it starts, if that is known before the run.
    pub fn start_time(&self) -> Option<Span> {
        self.from.filter(|_| self.after.is_none())
    }

    /// When it ends, if that is known before the run.
    pub fn end_time(&self) -> Option<Span> {
        self.until.filter(|_| self.after.is_none())
    }
}

/// An event that starts a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Trigger {
    /// A publisher sends a start, append or commit.
    Message,
    /// A publisher sends a commit or an end-of-batch.
    Commit,
    /// A publisher sends a ping.
    Ping,
    /// A fast publisher receives a flow ack, including the first ack of a batch.
    FlowAck,
    /// A publisher receives a gap report.
    Gap,
    /// A publisher receives a flow error.
    FlowError,
    /// A publisher receives a PubAck without an error.
    PubAck,
    /// The stream stores a message. Not available in live runs.
    Stored,
    /// A replicated stream gets a new leader. The initial leader does not count.
    LeaderElected,
}

impl Trigger {
    /// Whether the event occurs at a publisher, so that `publisher` can select it.
    pub const fn is_of_publisher(self) -> bool {
        !matches!(self, Self::Stored | Self::LeaderElected)
    }

    /// The name used in scenario files.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Message => "message",
            Self::Commit => "commit",
            Self::Ping => "ping",
            Self::FlowAck => "flow-ack",
            Self::Gap => "gap",
            Self::FlowError => "flow-error",
            Self::PubAck => "pub-ack",
            Self::Stored => "stored",
            Self::LeaderElected => "leader-elected",
        }
    }
}

/// What a fault does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FaultAction {
    /// Drops the frame.
    Drop,
    /// Delays the frame and everything behind it on the connection.
    Delay,
    /// Delivers a copy, `delay` later.
    Duplicate,
    /// Resets a publisher's connection, which loses the data in flight. The client buffers new messages and sends them
    /// when it has reconnected.
    Cut,
    /// Buffers a publisher's traffic until the end, like a TCP connection that survives an outage.
    Hold,
    /// Adds `delay` to a publisher's link in each direction.
    Slow,
    /// Limits each direction of a publisher's link to `bandwidth`, including data already queued. Any backlog drains at
    /// the original rate afterwards.
    Limit,
    /// Transfers stream leadership. No effect with one replica.
    StepDown,
    /// Kills the process and restarts it at `until`. Queues and batch state are lost. Data handed to the disk survives,
    /// in whole slices of the ingest queue, so a slow disk can lose much that arrived before `from`. Clients reconnect
    /// to the next running server, or wait if there is none.
    Kill,
    /// Like `"kill"`, but first transfers leadership without waiting, as on SIGTERM. A new leader follows within
    /// milliseconds.
    Restart,
    /// Restarts servers in index order, each for `down_for`. A simulation without `[cluster]` starts at a server chosen
    /// by the seed, because a real leader may be any of them. Each step waits for all servers to be up, a leader to
    /// exist and replicas to catch up.
    RollingRestart,
    /// Like `"kill"`, but with `disk.sync = "never"` also truncates the Raft log to the last background sync or
    /// snapshot. A single server loses the messages stored since its last background sync.
    PowerLoss,
    /// Suspends the server. Connections stay open and input queues up.
    Freeze,
    /// Drops route traffic, including data in flight, and removes subscription interest across those routes.
    CutRoutes,
    /// Buffers route traffic until the end.
    HoldRoutes,
    /// Adds `delay` to route traffic.
    SlowRoutes,
    /// Limits each route to `bandwidth` per direction. Appends, replica acks, heartbeats and forwarded messages share
    /// it, so a backlog longer than `raft.election_timeout_min` can trigger an election.
    LimitRoutes,
    /// Adds `delay` to each write: per append entry and small file if replicated, otherwise per message.
    SlowDisk,
    /// Blocks writes until `until`.
    HoldDisk,
    /// Drains the server, as on SIGUSR2. It refuses new clients, transfers leadership, and stops JetStream, one second
    /// later if it led a stream. It still routes for its clients during `lame_duck_grace_period`, then closes them, at
    /// most one second apart, and exits. At `until`, it exits if it has not yet, and restarts.
    LameDuck,
}

impl FaultAction {
    /// Whether it targets a server, its disk or its routes.
    pub const fn is_of_server(self) -> bool {
        match self {
            Self::Drop
            | Self::Delay
            | Self::Duplicate
            | Self::Cut
            | Self::Hold
            | Self::Slow
            | Self::Limit
            | Self::StepDown
            | Self::RollingRestart => false,
            Self::Kill
            | Self::Restart
            | Self::LameDuck
            | Self::PowerLoss
            | Self::Freeze
            | Self::CutRoutes
            | Self::HoldRoutes
            | Self::SlowRoutes
            | Self::LimitRoutes
            | Self::SlowDisk
            | Self::HoldDisk => true,
        }
    }

    /// Whether it terminates server processes.
    pub const fn ends_servers(self) -> bool {
        matches!(
            self,
            Self::Kill | Self::Restart | Self::LameDuck | Self::RollingRestart | Self::PowerLoss
        )
    }

    /// Whether it targets links between publishers and servers.
    pub const fn is_of_links(self) -> bool {
        matches!(self, Self::Cut | Self::Hold | Self::Slow | Self::Limit)
    }

    /// Whether live runs support it, at least on local servers.
    pub const fn is_made_live(self) -> bool {
        match self {
            Self::Cut
            | Self::Hold
            | Self::Slow
            | Self::Limit
            | Self::StepDown
            | Self::Kill
            | Self::Restart
            | Self::LameDuck
            | Self::RollingRestart
            | Self::Freeze
            | Self::CutRoutes
            | Self::HoldRoutes
            | Self::SlowRoutes
            | Self::LimitRoutes => true,
            Self::Drop
            | Self::Delay
            | Self::Duplicate
            | Self::PowerLoss
            | Self::SlowDisk
            | Self::HoldDisk => false,
        }
    }

    /// Whether it targets routes between servers.
    pub const fn is_of_routes(self) -> bool {
        matches!(
            self,
            Self::CutRoutes | Self::HoldRoutes | Self::SlowRoutes | Self::LimitRoutes
        )
    }

    /// The name used in scenario files.
    pub fn word(self) -> &'static str {
        match self {
            Self::Drop => "drop",
            Self::Delay => "delay",
            Self::Duplicate => "duplicate",
            Self::Cut => "cut",
            Self::Hold => "hold",
            Self::Slow => "slow",
            Self::Limit => "limit",
            Self::StepDown => "step-down",
            Self::Kill => "kill",
            Self::Restart => "restart",
            Self::RollingRestart => "rolling-restart",
            Self::PowerLoss => "power-loss",
            Self::Freeze => "freeze",
            Self::CutRoutes => "cut-routes",
            Self::HoldRoutes => "hold-routes",
            Self::SlowRoutes => "slow-routes",
            Self::LimitRoutes => "limit-routes",
            Self::SlowDisk => "slow-disk",
            Self::HoldDisk => "hold-disk",
            Self::LameDuck => "lame-duck",
        }
    }
}

/// A server's current role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ServerRole {
    /// The stream leader. The fault has no effect if there is none.
    Leader,
    /// The first server that is not the leader.
    Follower,
}

/// A traffic direction on a server's routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RouteWay {
    /// In both directions.
    #[default]
    Both,
    /// Inbound traffic.
    In,
    /// Outbound traffic.
    Out,
}

/// Where a frame fault is injected. Dropping a single frame is *synthetic*, since a healthy TCP
/// connection loses nothing; a cut is *realistic*.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FaultPlace {
    /// As the frame leaves its sender's process (the server for replies, the client for publishes).
    #[default]
    Output,
    /// Between client and server.
    Route,
}

/// A kind of frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FrameKind {
    /// Start, append or commit (operations 0, 1, 2), or a message of an atomic batch.
    Message,
    /// End-of-batch (operation 3), also of an atomic batch.
    Eob,
    /// Ping (operation 4).
    Ping,
    /// Flow ack, including the first ack of a batch, or the empty ack of an atomic batch's message.
    FlowAck,
    /// Gap report.
    Gap,
    /// Flow error.
    FlowError,
    /// PubAck, with or without an error.
    PubAck,
}
