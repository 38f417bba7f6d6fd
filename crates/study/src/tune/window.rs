//! How many messages a publisher may have in flight, in the terms of its client.

use std::fmt;

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_scenario::{ClientKind, Publishers};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(into = "WindowFields")]
pub(crate) enum Window {
    Fast { flow: u16, outstanding_acks: u8 },
    Sync,
    Async { in_flight: u16 },
}

/// The keys of a window, as results show them.
#[derive(Default, Serialize, JsonSchema)]
struct WindowFields {
    /// For fast ingest, the requested messages per flow ack.
    #[serde(skip_serializing_if = "Option::is_none")]
    flow: Option<u16>,
    /// For fast ingest, the outstanding flow acks at which the publisher waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    outstanding_acks: Option<u8>,
    /// For an async publisher, the most messages that await their PubAck. It is 1 for a sync publisher.
    #[serde(skip_serializing_if = "Option::is_none")]
    in_flight: Option<u16>,
    /// Set for a sync publisher.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    sync: bool,
}

impl Window {
    /// `None` for a client without a window to tune.
    pub(super) fn of(group: &Publishers) -> Option<Self> {
        if group.client.is_fast_ingest() {
            Some(Self::Fast {
                flow: group.flow,
                outstanding_acks: group.outstanding_acks,
            })
        } else if group.client == ClientKind::JetstreamSync {
            Some(Self::Sync)
        } else {
            let in_flight = group.plain_window()?;
            Some(Self::Async { in_flight })
        }
    }

    pub(super) const fn is_fast(self) -> bool {
        matches!(self, Self::Fast { .. })
    }

    /// The value that a search bisects: the flow, or `in_flight`.
    pub(super) const fn size(self) -> u16 {
        match self {
            Self::Fast { flow, .. } => flow,
            Self::Sync => 1,
            Self::Async { in_flight } => in_flight,
        }
    }

    /// The same kind of window with another size. Only an async publisher can widen that of a sync one.
    pub(super) const fn with_size(self, size: u16) -> Self {
        match self {
            Self::Fast {
                outstanding_acks, ..
            } => Self::Fast {
                flow: size,
                outstanding_acks,
            },
            Self::Sync | Self::Async { .. } => Self::Async { in_flight: size },
        }
    }

    /// Whether the two differ at most in their size.
    pub(super) fn is_like(self, other: Self) -> bool {
        self.with_size(1) == other.with_size(1)
    }

    pub(super) const fn outstanding_acks(self) -> Option<u8> {
        match self {
            Self::Fast {
                outstanding_acks, ..
            } => Some(outstanding_acks),
            Self::Sync | Self::Async { .. } => None,
        }
    }

    pub(super) fn apply(self, group: &mut Publishers) {
        match self {
            Self::Fast {
                flow,
                outstanding_acks,
            } => (group.flow, group.outstanding_acks) = (flow, outstanding_acks),
            Self::Sync => {}
            Self::Async { in_flight } => {
                (group.client, group.in_flight) = (ClientKind::JetstreamAsync, Some(in_flight));
            }
        }
    }

    /// As a scenario file writes it.
    pub(super) fn keys(self) -> String {
        match self {
            Self::Fast {
                flow,
                outstanding_acks,
            } => format!("flow = {flow}, outstanding_acks = {outstanding_acks}"),
            Self::Sync => "client = \"sync\"".to_owned(),
            Self::Async { in_flight } => format!("in_flight = {in_flight}"),
        }
    }
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fast {
                flow,
                outstanding_acks,
            } => write!(f, "{flow}/{outstanding_acks}"),
            Self::Sync => f.write_str("sync"),
            Self::Async { in_flight } => write!(f, "{in_flight}"),
        }
    }
}

impl From<Window> for WindowFields {
    fn from(window: Window) -> Self {
        match window {
            Window::Fast {
                flow,
                outstanding_acks,
            } => Self {
                flow: Some(flow),
                outstanding_acks: Some(outstanding_acks),
                ..Self::default()
            },
            Window::Sync | Window::Async { .. } => Self {
                in_flight: Some(window.size()),
                sync: window == Window::Sync,
                ..Self::default()
            },
        }
    }
}
