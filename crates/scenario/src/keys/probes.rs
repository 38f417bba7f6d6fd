//! `[[probes]]`: API requests that are timed under load.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Config, Slo, SloMetric, StreamSettings};
use tidegate_core::machine::Time;
use tidegate_core::units::Span;

/// One kind of request, sent at a fixed rate on its own connection.
///
/// Probes are open-loop: each request is sent on schedule without waiting for earlier replies, and
/// its latency is measured from the scheduled time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Probe {
    /// Request type.
    pub operation: ProbeOperation,
    /// The interval between requests. It must be at least `timeout` / 100000.
    #[serde(default = "every")]
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub every: Span,
    /// Time of the first request. It must be before `time_limit`.
    #[serde(default)]
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "720h"))]
    pub start: Span,
    /// When to stop. The run waits for pending requests to complete or time out. It must be after `start`. Default:
    /// when all publishers are done.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "720h"))]
    pub stop: Option<Span>,
    /// When a request counts as unanswered. The default matches most clients and still measures replies slower than two
    /// seconds.
    #[serde(default = "timeout")]
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub timeout: Span,
}

impl Probe {
    /// A probe with every other key at its default.
    pub(crate) fn new(operation: ProbeOperation) -> Self {
        Self {
            operation,
            every: every(),
            start: Span::default(),
            stop: None,
            timeout: timeout(),
        }
    }
}

const fn every() -> Span {
    Span(Time::from_millis(100))
}

const fn timeout() -> Span {
    Span(Time::from_secs(5))
}

/// The request that a probe sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ProbeOperation {
    /// Get stream information.
    Info,
    /// Get the probe's first message by sequence.
    MessageGet,
    /// Delete a message that the probe published in advance. Any wait for one counts as latency.
    MessageDelete,
    /// Purge the probe's subject, then publish to it again.
    Purge,
    /// Purge `NAME_PROBES`, a separate R1 memory stream, to show the latency that is independent of the loaded stream.
    PurgeOther,
    /// Change the stream's description. A live run restores it afterwards.
    Update,
    /// Publish 64 bytes and wait for the PubAck.
    Publish,
}

impl ProbeOperation {
    /// Whether the probe publishes to the stream.
    pub const fn publishes(self) -> bool {
        match self {
            Self::MessageGet | Self::MessageDelete | Self::Purge | Self::Publish => true,
            Self::Info | Self::PurgeOther | Self::Update => false,
        }
    }
}

impl Config {
    /// Adds a stream info probe if `expect.slo` bounds API latency and nothing would measure it.
    pub(crate) fn add_probe_for_slo(&mut self) {
        let slo = self.expect.slo.iter().flat_map(|text| text.parse::<Slo>());
        let mut objectives = slo.flat_map(|slo| slo.objectives);
        if self.probes.is_empty()
            && objectives.any(|it| matches!(it.metric, SloMetric::ApiLatency(_)))
        {
            self.probes.push(Probe {
                operation: ProbeOperation::Info,
                every: every(),
                start: Span::default(),
                stop: None,
                timeout: timeout(),
            });
        }
    }

    /// The subject filter for probe messages, which is disjoint from publishers' subjects.
    pub(crate) fn probe_filter(&self) -> String {
        format!("PROBES.{}.>", self.stream.name)
    }

    /// The subject of the probe with this index.
    pub fn probe_subject(&self, probe: u32) -> String {
        format!("PROBES.{}.{probe}", self.stream.name)
    }

    /// Whether `subject` belongs to a probe.
    pub fn is_of_probe(&self, subject: &str) -> bool {
        let rest = subject.strip_prefix("PROBES.");
        let rest = rest.and_then(|rest| rest.strip_prefix(self.stream.name.as_str()));
        !self.probes.is_empty() && rest.is_some_and(|rest| rest.starts_with('.'))
    }

    /// The stream that [`ProbeOperation::PurgeOther`] purges, if the file has such a probe.
    pub fn other_stream(&self) -> Option<String> {
        let mut probes = self.probes.iter();
        let is_needed = probes.any(|probe| probe.operation == ProbeOperation::PurgeOther);
        is_needed.then(|| format!("{}_PROBES", self.stream.name))
    }

    /// The first stream, with the probes' subjects added if needed.
    pub fn stream_of_run(&self) -> StreamSettings {
        let mut stream = self.stream.numbered(0);
        let mut probes = self.probes.iter();
        if probes.any(|probe| probe.operation.publishes()) {
            stream.subjects.push(self.probe_filter());
        }
        stream
    }

    /// All streams of the run. Probes target the first.
    pub fn streams_of_run(&self) -> Vec<StreamSettings> {
        let others = self.stream.each().skip(1);
        std::iter::once(self.stream_of_run())
            .chain(others)
            .collect()
    }
}
