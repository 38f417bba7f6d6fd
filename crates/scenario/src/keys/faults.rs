//! `[[faults]]`: fault injection. `targets` decides which faults a live run supports.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use tidegate_core::machine::Time;
use tidegate_core::units::{BitRate, Span};

/// A fault. Its `action` determines which other keys apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// The kind of fault.
    pub action: FaultAction,
    /// Where the fault is injected; frame faults only.
    #[serde(default)]
    pub place: FaultPlace,
    /// The kind of frame to affect; frame faults only.
    pub frame: Option<FrameKind>,
    /// 0-based index of the affected publisher. Defaults to all, with frames counted per publisher.
    #[schemars(range(min = 0, max = 99_999))]
    pub publisher: Option<u32>,
    /// 1-based index of the first affected frame, or of the occurrence of `after`; by default 1.
    #[schemars(range(min = 1, max = 9_223_372_036_854_775_807_u64))]
    pub nth: Option<u64>,
    /// Number of consecutive frames to affect; frame faults only.
    #[serde(default = "one")]
    #[schemars(range(min = 1, max = 9_223_372_036_854_775_807_u64))]
    pub count: u64,
    /// For `delay`, the delay of the frame and those behind it. For `duplicate`, the delay of the
    /// copy. For `slow`, `slow-routes` and `slow-disk`, the latency added to each message or write.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1h"))]
    pub delay: Option<Span>,
    /// Bandwidth in each direction; required for `limit` and `limit-routes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "1kbit/s", "x-maximum" = "1000Gbit/s"))]
    pub bandwidth: Option<BitRate>,
    /// Makes a `drop` visible to the publisher: its own connection refuses the publish.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refused: bool,
    /// The event that triggers the fault, once. `from` and `until` then count from that event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Trigger>,
    /// Start time; link and server faults need it or `after`. Not valid for frame faults.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "720h"))]
    pub from: Option<Span>,
    /// End time, after `from`. Required for `hold`, `freeze`, `restart`, `hold-routes` and
    /// `hold-disk`; other lasting faults are permanent without it.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "720h"))]
    pub until: Option<Span>,
    /// Downtime of each server; required for `rolling-restart`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1h"))]
    pub down_for: Option<Span>,
    /// Selects the server by its role when the fault starts. Defaults to the leader unless `server`
    /// is set.
    pub role: Option<ServerRole>,
    /// Selects the server by 0-based index.
    #[schemars(range(min = 0, max = 63))]
    pub server: Option<u8>,
    /// 0-based index of the server at the other end of the route. Defaults to all peers.
    #[schemars(range(min = 0, max = 63))]
    pub peer: Option<u8>,
    /// Direction of a route fault.
    #[serde(default)]
    pub way: RouteWay,
    /// For `lame-duck`, the time before the server starts to close its clients. Default: 10s, as in nats-server.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub lame_duck_grace_period: Option<Span>,
    /// For `lame-duck`, the time by which all clients are closed. Default: 2m, as in nats-server.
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
    /// A publisher sends a message: a start, append or commit.
    Message,
    /// A publisher sends a commit or an end of batch.
    Commit,
    /// A publisher sends a ping.
    Ping,
    /// A publisher receives a flow ack, including the first ack of a batch.
    FlowAck,
    /// A publisher receives a gap report.
    Gap,
    /// A publisher receives a flow error.
    FlowError,
    /// A publisher receives a PubAck without an error.
    PubAck,
    /// The stream stores a message. Not available in live runs.
    Stored,
    /// The stream gets a new leader.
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
    /// The frame is lost.
    Drop,
    /// The frame is delayed, along with everything behind it on the connection.
    Delay,
    /// The frame arrives twice.
    Duplicate,
    /// Resets a publisher's connection, which loses the data in flight, and prevents it from
    /// reconnecting before `until`.
    Cut,
    /// Like `cut`, but traffic is buffered until the end, as when a TCP connection survives an
    /// outage.
    Hold,
    /// Adds `delay` to a publisher's link in each direction.
    Slow,
    /// Throttles a publisher's link to `bandwidth` in each direction.
    Limit,
    /// The stream leader transfers leadership at `from`, as on an operator's request.
    StepDown,
    /// Kills a server process, and restarts it at `until`.
    Kill,
    /// Shuts a server down gracefully, transferring leadership, and restarts it at `until`.
    Restart,
    /// Gracefully restarts each server in index order, with `down_for` of downtime. The next
    /// follows once all are up and every replica has caught up.
    RollingRestart,
    /// Cuts a server's power, losing unsynced data, and restarts it at `until`.
    PowerLoss,
    /// Suspends a server while its connections stay open.
    Freeze,
    /// Partitions a server from its peers. Route traffic is lost, including data in flight.
    CutRoutes,
    /// Like `cut-routes`, but traffic is buffered until the end.
    HoldRoutes,
    /// Adds `delay` to a server's routes.
    SlowRoutes,
    /// Throttles each of a server's routes to `bandwidth` in each direction.
    LimitRoutes,
    /// Adds `delay` to each disk write on a server.
    SlowDisk,
    /// Blocks a server's disk writes until the end.
    HoldDisk,
    /// Puts a server into lame duck mode: JetStream stops, and clients are closed gradually after a grace period. The
    /// server restarts at `until`, if that is set.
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
    /// A message with operation start, append or commit.
    Message,
    /// An end of batch.
    Eob,
    /// A ping.
    Ping,
    /// A flow ack.
    FlowAck,
    /// A gap.
    Gap,
    /// A flow error.
    FlowError,
    /// A PubAck, with or without an error.
    PubAck,
}
