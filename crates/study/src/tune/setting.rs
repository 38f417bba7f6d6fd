//! The publisher settings that `tune` varies, and the values that it starts from.

use std::fmt;

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_scenario::{ClientKind, Config, Publishers, Spec};

use super::window::Window;
use crate::workload;

const FAST_DEFAULT: Window = Window::Fast {
    flow: 100,
    outstanding_acks: 2,
};
/// `defaultAsyncPubAckInflight` of nats.go.
const ASYNC_DEFAULT: Window = Window::Async { in_flight: 4_000 };
/// The first windows that are tried for async publishers.
const IN_FLIGHT_SIZES: [u16; 8] = [1, 4, 16, 64, 256, 1_024, 4_096, 16_384];
/// What the ingest queue counts for a message besides its payload, with room for a subject, a reply subject and an ID.
const QUEUED_OVERHEAD_BYTES: f64 = 256.0;

/// ADR-50, "Flow Control", allows no other values.
pub(super) const OUTSTANDING_ACKS: [u8; 3] = [1, 2, 3];
pub(crate) const MAX_OUTSTANDING_ACKS: u8 = OUTSTANDING_ACKS[2];
const SIM_FLOWS: [u16; 20] = [
    1, 2, 3, 4, 6, 8, 12, 16, 24, 35, 50, 70, 100, 150, 220, 330, 500, 1_500, 5_000, 15_000,
];
/// At a stated rate, latency changes smoothly with the flow, so bisection finds what lies between wider steps.
const OPEN_LOOP_FLOWS: [u16; 13] = [1, 2, 4, 8, 16, 35, 70, 150, 330, 700, 1_500, 5_000, 15_000];
const LIVE_FLOWS: [u16; 6] = [1, 4, 12, 35, 100, 250];
/// An election takes 4 to 9 s, and twice that after a split vote.
pub(crate) const ACK_TIMEOUTS: [Time; 3] = [
    Time::from_secs(10),
    Time::from_secs(20),
    Time::from_secs(30),
];
pub(crate) const PING_INTERVALS: [Time; 2] = [Time::from_millis(250), Time::from_secs(1)];

/// The settings of a publisher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
pub(crate) struct Setting {
    #[serde(flatten)]
    pub(crate) window: Window,
    /// The longest wait for an ack.
    pub(super) ack_timeout: Span,
    /// The time between pings. Null stands for a third of the ack timeout.
    pub(super) ping_interval: Option<Span>,
    /// Set for the scenario as written, if its groups differ. The other fields are then those of the first group.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) per_group: bool,
}

/// Whether `tune` varies the group. It leaves async and sync groups as they are if there is one with fast ingest.
fn is_tunable(config: &Config, group: &Publishers) -> bool {
    let mut groups = config.publishers.iter();
    if groups.any(|group| group.client.is_fast_ingest()) {
        group.client.is_fast_ingest()
    } else {
        group.client.is_plain()
    }
}

fn tunable(config: &Config) -> impl Iterator<Item = &Publishers> {
    let groups = config.publishers.iter();
    groups.filter(|group| is_tunable(config, group))
}

impl Setting {
    /// What the scenario says, if it has a publisher with a window.
    pub(crate) fn current(config: &Config) -> Option<Self> {
        let settings = tunable(config).filter_map(|group| {
            Some(Self {
                window: Window::of(group)?,
                ack_timeout: group.ack_timeout,
                ping_interval: group.ping_interval,
                per_group: false,
            })
        });
        let settings: Vec<Self> = settings.collect();
        let first = *settings.first()?;
        // If any group has more outstanding acks than ADR-50 allows, the whole setting must not be advised.
        let mut windows = settings.iter().map(|setting| setting.window);
        let excessive =
            windows.find(|window| window.outstanding_acks() > Some(MAX_OUTSTANDING_ACKS));
        Some(Self {
            window: excessive.map_or(first.window, |window| window.with_size(first.window.size())),
            per_group: settings.iter().any(|other| *other != first),
            ..first
        })
    }

    pub(super) const fn with_window(self, window: Window) -> Self {
        Self {
            window,
            per_group: false,
            ..self
        }
    }

    /// The windows of one size that a search tries for this kind of client.
    pub(super) fn windows_of_size(self, size: u16) -> Vec<Self> {
        let fast = |outstanding_acks| Window::Fast {
            flow: size,
            outstanding_acks,
        };
        let windows = if self.window.is_fast() {
            OUTSTANDING_ACKS.map(fast).to_vec()
        } else {
            vec![Window::Async { in_flight: size }]
        };
        windows
            .into_iter()
            .map(|window| self.with_window(window))
            .collect()
    }

    /// This setting with the window that most clients of its kind default to.
    pub(super) const fn client_default(self) -> Self {
        self.with_window(if self.window.is_fast() {
            FAST_DEFAULT
        } else {
            ASYNC_DEFAULT
        })
    }

    pub(super) fn has_window_of(self, other: Self) -> bool {
        (self.window, self.per_group) == (other.window, other.per_group)
    }

    pub(super) fn has_timers_of(self, other: Self) -> bool {
        self == other.with_window(self.window)
    }

    /// Timers that outlast an election and notice its end quickly.
    pub(super) fn with_safe_timers(self, config: &Config) -> Self {
        Self {
            ack_timeout: self.ack_timeout.max(Span(ACK_TIMEOUTS[2])),
            ping_interval: ping_intervals(config).next(),
            ..self
        }
    }

    /// This window with each combination of timers, including those of `current`.
    pub(super) fn timer_variants(self, current: Self, config: &Config) -> Vec<Self> {
        let timeouts = ACK_TIMEOUTS
            .map(Span)
            .into_iter()
            .chain([current.ack_timeout]);
        let variants = timeouts.flat_map(|ack_timeout| {
            let pings = ping_intervals(config)
                .map(Some)
                .chain([current.ping_interval]);
            pings.map(move |ping_interval| Self {
                ack_timeout,
                ping_interval,
                ..self
            })
        });
        variants
            .filter(|variant| variant.ping_interval < Some(variant.ack_timeout))
            .collect()
    }

    pub(super) fn apply(self, original: &Spec) -> Spec {
        let mut scenario = original.clone();
        let tunes_timers = self.window.is_fast() && workload::has_disruptions(&original.config);
        let groups = scenario.config.publishers.iter_mut();
        for group in groups.filter(|group| is_tunable(&original.config, group) && !self.per_group) {
            self.window.apply(group);
            if tunes_timers {
                group.ack_timeout = self.ack_timeout;
                group.ping_interval = self
                    .ping_interval
                    .filter(|_| group.client == ClientKind::Core);
            }
        }
        scenario
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.per_group {
            f.write_str("per group")
        } else {
            self.window.fmt(f)
        }
    }
}

/// Only tidegate's own client can set its ping interval.
fn ping_intervals(config: &Config) -> impl Iterator<Item = Span> {
    let settable = tunable(config).all(|group| group.client == ClientKind::Core);
    PING_INTERVALS
        .map(Span)
        .into_iter()
        .filter(move |_| settable)
}

/// How the server shares its flow budget when all publishers are active.
#[derive(Clone, Copy)]
pub(crate) struct FlowBudget {
    pub(crate) total: u16,
    pub(super) publishers: u32,
    pub(crate) share: u16,
}

impl FlowBudget {
    /// `None` if an expression chooses the flow, or no publisher uses fast ingest.
    pub(crate) fn of(config: &Config) -> Option<Self> {
        let is_fast = tunable(config).all(|group| group.client.is_fast_ingest());
        let total = config.server.clone().unwrap_or_default().flow_total;
        let publishers =
            (tunable(config).map(|group| group.count).sum::<u32>() / config.stream.count).max(1);
        (is_fast && !config.has_flow_expression()).then(|| Self {
            total,
            publishers,
            share: (u32::from(total) / publishers).max(1) as u16,
        })
    }

    /// The most messages that any setting lets the publishers of one stream have in flight.
    pub(super) fn widest_window(self) -> u64 {
        u64::from(self.publishers.max(self.total.into())) * u64::from(MAX_OUTSTANDING_ACKS)
    }
}

/// The largest `in_flight` with which the windows of all publishers fit into their stream's ingest queue.
pub(super) fn largest_safe_in_flight(config: &Config) -> u16 {
    let server = config.server.clone().unwrap_or_default();
    let per_stream = |group: &Publishers| f64::from(group.count.div_ceil(config.stream.count));
    let bytes = |group: &Publishers| workload::mean_payload(group) + QUEUED_OVERHEAD_BYTES;
    let publishers: f64 = tunable(config).map(per_stream).sum();
    let bytes_of_one_each: f64 = tunable(config).map(|it| per_stream(it) * bytes(it)).sum();
    let by_count = f64::from(server.ingest_messages) / publishers;
    let by_size = server.ingest_bytes.0 as f64 / bytes_of_one_each;
    (by_count.min(by_size) as u16).max(1)
}

/// The values of `in_flight` of the first, coarse pass. None could overflow the ingest queue.
pub(super) fn coarse_in_flight(config: &Config) -> Vec<u16> {
    let largest = largest_safe_in_flight(config);
    let smaller = IN_FLIGHT_SIZES.into_iter().filter(|size| *size < largest);
    smaller.chain([largest]).collect()
}

/// The flows of the first, coarse pass. None is higher than the server would grant.
pub(super) fn coarse_flows(scenario: &Spec, live: bool) -> Vec<u16> {
    let config = &scenario.config;
    let Some(budget) = FlowBudget::of(config) else {
        return SIM_FLOWS.to_vec();
    };
    // While only some publishers have a batch open, each is granted more.
    let closes_between_bursts =
        |group: &Publishers| group.burst > 1 && group.messages <= group.burst;
    let always_active = workload::is_steady(scenario)
        && matches!(config.publishers.as_slice(), [group] if !closes_between_bursts(group));
    let highest = if always_active {
        budget.share
    } else {
        budget.total
    };
    let ladder: &[u16] = if live {
        &LIVE_FLOWS
    } else if workload::is_open_loop(config) {
        &OPEN_LOOP_FLOWS
    } else {
        &SIM_FLOWS
    };
    let mut flows: Vec<u16> = ladder
        .iter()
        .copied()
        .filter(|flow| *flow < budget.share)
        .collect();
    flows.extend([
        budget.share,
        budget.share.saturating_mul(2).min(highest),
        highest,
    ]);
    flows.extend(burst_flows(config).filter(|flow| *flow <= highest));
    flows.sort_unstable();
    flows.dedup();
    flows
}

/// Flows that divide a burst. They acknowledge its last message at once, whereas their neighbours wait for the next
/// burst, so a bisection would not find them.
fn burst_flows(config: &Config) -> impl Iterator<Item = u16> {
    /// With three outstanding acks, a burst that takes more acks than this mostly waits for its window.
    const MAX_ACKS_PER_BURST: u32 = 4;
    let bursts = config.publishers.iter().map(|group| group.burst);
    bursts.filter(|burst| *burst > 1).flat_map(|burst| {
        let divisors = (1..=MAX_ACKS_PER_BURST).filter(move |acks| burst % acks == 0);
        divisors.filter_map(move |acks| u16::try_from(burst / acks).ok())
    })
}
