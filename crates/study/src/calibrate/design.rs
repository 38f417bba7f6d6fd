//! The settings that a calibration is fitted to, and the different ones that it is checked on.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidegate_core::machine::Time;
use tidegate_core::units::{Bytes, Span};
use tidegate_scenario::{ClientKind, InputError, Spec};

use self::Variant::{Async, Atomic, Memory, Plain, Poisson, Pooled, Streams};
use crate::document::rate;

/// How a case differs from closed-loop fast ingest into one file stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Variant {
    /// It does not differ.
    Plain,
    /// The stream is in memory.
    Memory,
    /// There are this many streams.
    Streams(u32),
    /// The publishers share this many connections, which separates the cost of acks from that of sockets.
    Pooled(u32),
    /// Total messages per second. The tables give it in percent of the pilot's throughput.
    Poisson(u32),
    /// The batches are atomic, and `flow` is their size.
    Atomic,
    /// The publishers are async, and `flow` is the number of messages in flight.
    Async,
}

/// Replicas, publishers, payload bytes, flow, outstanding acks and variant.
pub(super) type Row = (u8, u32, u64, u16, u8, Variant);

/// Each cost dominates at least two of these.
pub(super) const FITTED: &[Row] = &[
    (1, 1, 256, 2, 1, Plain),
    (3, 1, 256, 2, 1, Plain),
    (1, 1, 128, 15, 2, Plain),
    (3, 1, 128, 15, 2, Plain),
    (1, 1, 512, 120, 1, Plain),
    (3, 1, 512, 120, 1, Plain),
    (1, 1, 128, 300, 3, Plain),
    (3, 1, 128, 300, 3, Plain),
    (1, 3, 256, 3, 3, Plain),
    (3, 3, 256, 8, 3, Plain),
    (1, 12, 256, 100, 2, Plain),
    (3, 12, 256, 100, 2, Plain),
    (1, 6, 128, 100, 2, Memory),
    (3, 6, 128, 100, 2, Memory),
    (1, 3, 8_192, 50, 2, Memory),
    (1, 90, 1_024, 100, 2, Plain),
    (3, 90, 1_024, 100, 2, Plain),
    (1, 750, 256, 100, 2, Plain),
    (3, 450, 256, 100, 2, Plain),
    (1, 300, 128, 100, 2, Pooled(3)),
    (1, 3, 4_096, 100, 2, Plain),
    (3, 3, 4_096, 100, 2, Plain),
    (1, 3, 32_768, 30, 2, Plain),
    (3, 3, 32_768, 20, 2, Plain),
    (1, 30, 512, 30, 2, Streams(30)),
    (3, 6, 512, 60, 2, Streams(3)),
    (1, 1, 128, 1_000, 1, Atomic),
    (1, 1, 128, 50, 1, Atomic),
    (1, 1, 128, 256, 1, Async),
    (1, 4, 512, 1_000, 1, Async),
    (3, 3, 128, 250, 1, Async),
    (1, 3, 512, 1, 1, Async),
    (3, 1, 128, 1, 1, Async),
    (3, 3, 512, 1, 1, Async),
    (1, 6, 512, 8, 3, Poisson(20)),
    (3, 6, 512, 15, 3, Poisson(25)),
];

/// These are measured again on half of the cores. Work that scales with the cores is parallel, and the rest is in
/// serial loops, which decide the throughput of larger hosts.
pub(super) const ON_FEWER_CORES: &[Row] = &[
    (1, 1, 128, 15, 2, Plain),
    (3, 1, 128, 15, 2, Plain),
    (1, 1, 128, 300, 3, Plain),
    (3, 1, 128, 300, 3, Plain),
    (1, 12, 256, 100, 2, Plain),
    (3, 12, 256, 100, 2, Plain),
    (1, 3, 4_096, 100, 2, Plain),
    (3, 3, 4_096, 100, 2, Plain),
];

/// How throughput grows with streams. A single server runs them with one replica.
pub(super) const SCALING: &[Row] = &[
    (3, 6, 128, 100, 2, Streams(2)),
    (3, 24, 128, 100, 2, Streams(8)),
    (3, 64, 128, 100, 2, Streams(32)),
];

/// The settings of the fit and of the check that are also profiled. Each has one stream.
pub(super) const PROFILED: &[Row] = &[
    (1, 12, 256, 100, 2, Plain),
    (3, 12, 256, 100, 2, Plain),
    (1, 3, 4_096, 100, 2, Plain),
    (3, 3, 4_096, 100, 2, Plain),
    (3, 90, 1_024, 100, 2, Plain),
    (1, 32, 2_048, 100, 1, Plain),
    (1, 200, 128, 100, 3, Plain),
    (3, 16, 1_024, 100, 2, Plain),
    (3, 48, 64, 100, 3, Plain),
];

/// Processor-bound settings, from which a calibration is rescaled.
pub(super) const QUICK: &[Row] = &[
    (1, 12, 256, 100, 2, Plain),
    (3, 12, 256, 100, 2, Plain),
    (1, 6, 128, 100, 2, Memory),
    (3, 6, 128, 100, 2, Memory),
    (1, 3, 4_096, 100, 2, Plain),
    (3, 3, 4_096, 100, 2, Plain),
];

pub(super) const UNSEEN: &[Row] = &[
    (1, 1, 256, 10, 1, Plain),
    (3, 1, 256, 10, 3, Plain),
    (1, 1, 256, 100, 2, Plain),
    (3, 1, 256, 100, 2, Plain),
    (1, 2, 1_024, 30, 3, Plain),
    (3, 1, 1_024, 500, 1, Plain),
    (1, 4, 512, 100, 2, Memory),
    (3, 8, 2_048, 25, 2, Memory),
    (1, 32, 2_048, 100, 1, Plain),
    (3, 16, 1_024, 100, 2, Plain),
    (1, 200, 128, 100, 3, Plain),
    (3, 48, 64, 100, 3, Plain),
    (1, 500, 512, 100, 2, Plain),
    (3, 300, 256, 100, 2, Plain),
    (1, 4, 16_384, 100, 2, Plain),
    (3, 4, 16_384, 50, 2, Plain),
    (1, 10, 1_024, 100, 2, Streams(10)),
    (3, 4, 256, 2, 2, Plain),
    (1, 1, 512, 400, 1, Atomic),
    (3, 2, 256, 100, 1, Async),
    (1, 8, 1_024, 20, 2, Poisson(30)),
    (3, 4, 256, 40, 2, Poisson(35)),
];

/// One setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(super) struct Case {
    /// The stream's replicas.
    pub(super) replicas: u8,
    /// The number of publishers.
    pub(super) publishers: u32,
    /// The payload size.
    pub(super) payload: Bytes,
    /// The requested flow.
    pub(super) flow: u16,
    /// The outstanding acks.
    pub(super) outstanding_acks: u8,
    /// What else is special about it.
    pub(super) variant: Variant,
    /// The cores that all processes share, if fewer than the host has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) cores: Option<u16>,
}

impl Case {
    pub(super) const fn new(
        (replicas, publishers, payload, flow, outstanding_acks, variant): Row,
    ) -> Self {
        Self {
            replicas,
            publishers,
            payload: Bytes(payload),
            flow,
            outstanding_acks,
            variant,
            cores: None,
        }
    }

    /// Gives the round trip and a rough throughput, which size the other cases. It is also the control.
    pub(super) const fn pilot(replicas: u8) -> Self {
        Self::new((replicas, 4, 512, 30, 2, Plain))
    }

    pub(super) const fn streams(self) -> u32 {
        if let Streams(count) = self.variant {
            count
        } else {
            1
        }
    }

    pub(super) fn is_profiled(self) -> bool {
        PROFILED.iter().any(|row| Self::new(*row) == self)
    }

    pub(super) fn is_scaling(self) -> bool {
        SCALING
            .iter()
            .any(|row| Self::new(*row).variant == self.variant)
    }

    pub(super) const fn is_closed_loop(self) -> bool {
        !matches!(self.variant, Poisson(_))
    }

    /// `base` with this load, measured for `length` after `warm_up`.
    pub(super) fn scenario(
        self,
        base: &Spec,
        warm_up: Time,
        length: Time,
    ) -> Result<Spec, InputError> {
        let Self {
            replicas,
            publishers,
            payload,
            flow,
            outstanding_acks,
            variant,
            cores,
        } = self;
        let window = format!("flow={flow} outstanding_acks={outstanding_acks}");
        let client = match variant {
            Atomic => format!(
                "client={} messages={flow} batches=0",
                ClientKind::Atomic.word()
            ),
            Async => format!(
                "client={} in_flight={flow}",
                ClientKind::JetstreamAsync.word()
            ),
            Poisson(total) => format!(
                "{window} arrival=poisson rate_per_second={:?}",
                f64::from(total) / f64::from(publishers)
            ),
            _ => window,
        };
        let group = format!(
            "count={publishers} payload={payload} stop={} {client}",
            Span(warm_up + length)
        );
        let mut keys: Vec<String> = group
            .split(' ')
            .map(|key| format!("publishers.0.{key}"))
            .collect();
        keys.extend([
            format!("stream.replicas={replicas}"),
            format!("warm_up={}", Span(warm_up)),
        ]);
        keys.extend(match variant {
            Memory => Some("stream.storage=memory".to_owned()),
            Atomic => Some("stream.allow_atomic=true".to_owned()),
            Streams(count) => Some(format!("stream.count={count}")),
            Pooled(count) => Some(format!("live.connections={count}")),
            Plain | Poisson(_) | Async => None,
        });
        match (cores, &base.config.cpu) {
            (Some(cores), Some(_)) => keys.push(format!("cpu.cores={cores}")),
            // Local servers are confined to the cores of a shared cluster.
            (Some(cores), None) => keys.push(format!("cluster={{shared=true,cores={cores}}}")),
            (None, _) => {}
        }
        let mut scenario = base.clone();
        scenario.apply_set(&keys)?;
        Ok(scenario)
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (flow, acks) = (self.flow, self.outstanding_acks);
        write!(
            f,
            "R{}, {} x {}, ",
            self.replicas, self.publishers, self.payload
        )?;
        match self.variant {
            Plain => write!(f, "{flow}/{acks}"),
            Memory => write!(f, "{flow}/{acks}, memory"),
            Streams(count) => write!(f, "{flow}/{acks}, {count} streams"),
            Pooled(count) => write!(f, "{flow}/{acks}, {count} connections"),
            Poisson(total) => write!(f, "{flow}/{acks}, {}", rate(total.into())),
            Atomic => write!(f, "atomic batches of {flow}"),
            Async => write!(f, "async, {flow} in flight"),
        }?;
        match self.cores {
            Some(1) => write!(f, ", 1 core"),
            Some(cores) => write!(f, ", {cores} cores"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
#[test]
fn check_settings_are_unseen() {
    assert!(
        FITTED
            .iter()
            .chain(UNSEEN)
            .all(|row| !Case::new(*row).is_scaling())
    );
    assert!(
        PROFILED
            .iter()
            .all(|row| FITTED.contains(row) || UNSEEN.contains(row))
    );
    assert!(UNSEEN.iter().all(|row| !FITTED.contains(row)));
}
