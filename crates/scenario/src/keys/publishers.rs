//! `[[publishers]]`: publisher groups, their client settings and their load.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::arrival::{Arrival, RateChange, Timestamps};
use super::payload::PayloadSize;
use super::plain::InFlightMode;
use super::stream::STREAM;
use crate::replay::timestamps::Moments;
use tidegate_core::machine::Time;
use tidegate_core::units::{Bytes, Span};
use tidegate_model::batch::atomic::knobs::AtomicKnobs;
use tidegate_model::batch::fast::knobs::KnobOverrides;

/// Placeholder for the subject index.
pub(crate) const SUBJECT: &str = "{subject}";

/// A group of publishers with the same settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Publishers {
    /// Group name in results.
    #[schemars(length(min = 1, max = 100))]
    pub name: String,
    /// The number of publishers, each with its own connection. The limit also applies to all groups together.
    #[schemars(range(min = 1, max = 100_000))]
    pub count: u32,
    /// How messages are published. `"fast"`, `"async"` and `"sync"` are accepted for `"core"`, `"jetstream-async"` and
    /// `"jetstream-sync"`.
    pub client: ClientKind,
    /// Initial and maximum messages per flow ack. The server may grant fewer.
    #[schemars(range(min = 1, max = 65_535))]
    pub flow: u16,
    /// Outstanding flow acks at which the window is full. ADR-50 ("Flow Control") and `"jetstream-extra"` allow at most
    /// 3; with more, the result has a note.
    #[schemars(range(min = 1, max = 255))]
    pub outstanding_acks: u8,
    /// Maximum messages awaiting a PubAck; nats.go allows 4,000 by default. Async only. Default: 256.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub in_flight: Option<u16>,
    /// What a gap does to the batch.
    pub gap: GapSetting,
    /// Maximum wait for an ack.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub ack_timeout: Span,
    /// Time between pings while waiting for a reply. Overrides a profile's 100 ms minimum, and does not extend the ack
    /// deadline. Missed pings are skipped. It must be below `ack_timeout`. Core client only. Default: a third of
    /// `ack_timeout`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub ping_interval: Option<Span>,
    /// When the window is checked. The Rust client 0.3.0 uses `"before-publish"`. Core client only.
    pub gate: Gate,
    /// The client to emulate. `"jetstream-extra"` and `"dotnet"` exclude `gate`. Core client only.
    pub profile: ProfileName,
    /// Overrides for single decisions of the profile. Core client only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub knobs: Option<KnobOverrides>,
    /// Ping after this much idle time to keep the batch alive. Core client only.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub idle_ping: Option<Span>,
    /// In gap mode `ok`, count rejected messages as acknowledged, so that a rejected window cannot stall the publisher.
    /// Not part of ADR-50. Core client only.
    pub errors_count_as_acks: bool,
    /// Client CPU time per message, besides the socket costs in `[cpu]`. Simulator only.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub publish_cost: Span,
    /// Messages per batch, including a commit that stores a message. If it is omitted in format 2, `stop` or a replay
    /// file sets the length of the run.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub messages: u32,
    /// Batches per publisher. 0 is unlimited, and requires `stop` or a replay file played once.
    #[schemars(range(min = 0, max = 1_000_000))]
    pub batches: u32,
    /// How each batch ends.
    pub commit: Commit,
    /// The payload size, or a distribution of sizes. Headers count towards the limit.
    #[schemars(extend("x-minimum" = "0B", "x-maximum" = "64MiB"))]
    pub payload: PayloadSize,
    /// The subject. `{publisher}`, `{stream}` and `{subject}` expand to the respective index, from 0. It may have no
    /// wildcard, and may not be a system subject or start with `_INBOX.`.
    #[schemars(length(min = 1, max = 255))]
    pub subject: String,
    /// Number of subjects. Above 1, `.0`, `.1` and so on are appended unless the template contains `{subject}`.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub subjects: u32,
    /// How each message chooses among the subjects. Default: `"in-turn"`.
    #[serde(skip_serializing_if = "SubjectChoice::is_in_turn")]
    pub subject_choice: SubjectChoice,
    /// Publish only to subjects outside the stream, so that every message gets status 503.
    pub outside_stream: bool,
    /// Arrival process. All except `"closed"` are open loops.
    pub arrival: Arrival,
    /// Messages per second, per publisher. `"constant"` and `"poisson"` require this or `rates`; the others reject
    /// both.
    #[schemars(range(max = 10_000_000), extend("exclusiveMinimum" = 0))]
    pub rate_per_second: Option<f64>,
    /// Steps and ramps of the rate, in place of `rate_per_second`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 0, max = 1000))]
    pub rates: Vec<RateChange>,
    /// Messages per burst. `"constant"` and `"poisson"` only. Default: 1.
    #[serde(skip_serializing_if = "is_one")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub burst: u32,
    /// Messages per second within a burst. It must be above the rate. Default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 10_000_000), extend("exclusiveMinimum" = 0))]
    pub burst_rate_per_second: Option<f64>,
    /// The replay file: its path, or a table. `"replay"` only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timestamps: Option<Timestamps>,
    /// The contents of the replay file, once loaded.
    #[serde(skip)]
    pub moments: Option<Moments>,
    /// Start time of the group's first publisher. It must be before `time_limit`.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "720h"))]
    pub start: Span,
    /// Interval between publisher starts.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1h"))]
    pub stagger: Span,
    /// When to stop offering messages and end open batches. With `commit = "message"`, an open loop commits with its
    /// oldest overdue message, or with an end-of-batch marker if there is none. It must be after the last start.
    /// Default: never.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "720h"))]
    pub stop: Option<Span>,
    /// Interval between publisher stops, in start order. Requires `stop`. Default: `"0s"`.
    #[serde(skip_serializing_if = "is_zero")]
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1h"))]
    pub stop_stagger: Span,
    /// Active part of each on/off cycle, from the publisher's start. Default: always.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "720h"))]
    pub on_for: Option<Span>,
    /// Inactive part. Set both or neither. Default: never.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "720h"))]
    pub off_for: Option<Span>,
    /// Points in each batch at which the application pauses.
    #[schemars(length(min = 0, max = 1000))]
    pub pauses: Vec<Pause>,
    /// Add a unique `Nats-Msg-Id` to each message.
    pub message_ids: bool,
    /// Headers to add to some messages of each batch.
    #[schemars(length(min = 0, max = 1000))]
    #[serde(serialize_with = "crate::redact::messages::serialize_headers")]
    pub headers: Vec<HeaderRule>,
    /// With `"constant"`, spreads the publishers evenly over the interval between two arrivals. Otherwise they send at
    /// the same instants, and a group of ten or more gets a warning unless the key is set. Default: `false`; `true`
    /// with `--rate`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<bool>,
    /// Share of each payload that is random; the rest is zeros. The default pattern repeats every 4 KiB and compresses
    /// about 19 times with s2, so set this key when you measure compression. Default: a repeating pattern.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1))]
    pub random_share: Option<f64>,
    /// Start another batch when the first message of one has no responders, as during an election. The publisher first
    /// backs off for 10 ms, doubling up to 1 s. Default: `true` if `stop` is 10 minutes or more, or with `--soak on`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_no_responders: Option<bool>,
    /// When a full window makes room for more messages. Async only. Default: `"sliding"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_flight_mode: Option<InFlightMode>,
    /// How long a publish call waits for room in a sliding window, before it fails with "too many stalled msgs" and is
    /// repeated. `"0s"` waits without a limit. Async only. Default: `"200ms"`, or `"0s"` in format 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1h"))]
    pub stall_wait: Option<Span>,
    /// How often a sync or async publisher resends a message that has no responders (status 503). Default: 2, or 0 in
    /// format 1 and with `outside_stream`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 255))]
    pub retry_attempts: Option<u8>,
    /// The pause before each retry. Default: `"250ms"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub retry_wait: Option<Span>,
    /// The acks, guards and error handling of `client = "atomic"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub atomic: Option<AtomicKnobs>,
}

impl Default for Publishers {
    fn default() -> Self {
        Self {
            name: "publishers".to_owned(),
            count: 1,
            client: ClientKind::Core,
            flow: 100,
            outstanding_acks: 2,
            in_flight: None,
            gap: GapSetting::Fail,
            ack_timeout: Span(tidegate_core::machine::Time::from_secs(5)),
            ping_interval: None,
            gate: Gate::AfterPublish,
            profile: ProfileName::Adr,
            knobs: None,
            idle_ping: None,
            errors_count_as_acks: false,
            publish_cost: Span(tidegate_core::machine::Time::from_nanos(600)),
            messages: 10_000,
            batches: 1,
            commit: Commit::Eob,
            payload: PayloadSize::Fixed(Bytes(1_024)),
            subject: "tidegate.{publisher}".to_owned(),
            subjects: 1,
            subject_choice: SubjectChoice::InTurn,
            outside_stream: false,
            arrival: Arrival::Closed,
            rate_per_second: None,
            rates: Vec::new(),
            burst: 1,
            burst_rate_per_second: None,
            timestamps: None,
            moments: None,
            start: Span::default(),
            stagger: Span::default(),
            stop: None,
            stop_stagger: Span::default(),
            on_for: None,
            off_for: None,
            pauses: Vec::new(),
            message_ids: false,
            headers: Vec::new(),
            spread: None,
            random_share: None,
            retry_no_responders: None,
            in_flight_mode: None,
            stall_wait: None,
            retry_attempts: None,
            retry_wait: None,
            atomic: None,
        }
    }
}

/// A client implementation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ClientKind {
    /// The built-in ADR-50 fast ingest publisher.
    Core,
    /// The unmodified `FastPublisher` from `jetstream-extra`.
    JetstreamExtra,
    /// Fire-and-forget core NATS publishing with async-nats.
    Publish,
    /// Synchronous `JetStream` publishing with async-nats: each message waits for the previous
    /// PubAck.
    JetstreamSync,
    /// Asynchronous `JetStream` publishing with async-nats, with up to `in_flight` PubAcks
    /// outstanding.
    JetstreamAsync,
    /// The built-in ADR-50 atomic batch publisher.
    Atomic,
    /// The unmodified atomic `BatchPublish` from `jetstream-extra`.
    JetstreamExtraAtomic,
}

impl ClientKind {
    /// The name used in scenario files.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Core => "core",
            Self::JetstreamExtra => "jetstream-extra",
            Self::Publish => "publish",
            Self::JetstreamSync => "jetstream-sync",
            Self::JetstreamAsync => "jetstream-async",
            Self::Atomic => "atomic",
            Self::JetstreamExtraAtomic => "jetstream-extra-atomic",
        }
    }

    /// Whether it uses fast ingest, and so has a flow, a gap mode and a window.
    pub const fn is_fast_ingest(self) -> bool {
        match self {
            Self::Core | Self::JetstreamExtra => true,
            Self::Publish | Self::JetstreamSync | Self::JetstreamAsync => false,
            Self::Atomic | Self::JetstreamExtraAtomic => false,
        }
    }

    /// Whether every message has its own PubAck.
    pub const fn is_plain(self) -> bool {
        matches!(self, Self::JetstreamSync | Self::JetstreamAsync)
    }

    /// Whether it sends protocol-level batches, to which `commit` applies.
    pub const fn commits(self) -> bool {
        self.is_fast_ingest() || self.is_atomic()
    }

    /// Whether it publishes atomic batches.
    pub const fn is_atomic(self) -> bool {
        matches!(self, Self::Atomic | Self::JetstreamExtraAtomic)
    }
}

/// Gap mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum GapSetting {
    /// A gap is reported and the batch continues.
    Ok,
    /// A gap ends the batch.
    Fail,
}

/// When the window is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Gate {
    /// Publish, then wait while `acked + flow x outstanding <= sent` (ADR-50).
    AfterPublish,
    /// Wait while `acked + flow x outstanding <= next`, then publish; commits wait too.
    BeforePublish,
}

/// The behaviour that the core client follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ProfileName {
    /// ADR-50 as specified.
    #[serde(rename = "adr-50")]
    Adr,
    /// `jetstream-extra` 0.3.0, frame for frame.
    JetstreamExtra,
    /// orbit.go, `jetstreamext` 0.4.0.
    Go,
    /// orbit.java at caf374c, derived from source.
    Java,
    /// nats.js, `@nats-io/jetstream` 3.4.0.
    Javascript,
    /// orbit.net at dd7961ef, derived from source.
    Dotnet,
    /// orbit.c at 0fb6b6a, derived from source.
    C,
    /// orbit.py, `nats-jetstream-extra` 0.1.0.
    Python,
    /// `natsio-jetstream-batch` 0.1.1.
    Natsio,
}

/// How a batch ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Commit {
    /// An end-of-batch message that is not stored (operation 3).
    Eob,
    /// The last message commits and is stored (operation 2).
    Message,
    /// No commit: the publisher abandons the batch, which expires after the server's idle timeout.
    None,
}

/// An application pause in each batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Pause {
    /// The number of messages before the pause. The numbers must ascend, up to `messages`.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub after: u32,
    /// How long the pause lasts.
    #[serde(rename = "for")]
    #[schemars(extend("x-minimum" = "1us", "x-maximum" = "720h"))]
    pub span: Span,
}

/// A header on the messages `from..=to` of each batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HeaderRule {
    /// The first batch sequence.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub from: u32,
    /// The last batch sequence, from `from` to `messages`.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub to: u32,
    /// The name: visible ASCII characters without `:`. `Nats-Msg-Id` excludes `message_ids`.
    #[schemars(length(min = 1, max = 100))]
    pub name: String,
    /// The value, on one line.
    #[schemars(length(min = 0, max = 4096))]
    pub value: String,
}

/// How each message's subject is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SubjectChoice {
    /// Round-robin.
    InTurn,
    /// Uniformly at random.
    Random,
    /// Zipf distribution: the k-th subject is 1/k as likely as the first.
    Zipf,
}

impl SubjectChoice {
    const fn is_in_turn(&self) -> bool {
        matches!(self, Self::InTurn)
    }
}

const fn is_one(count: &u32) -> bool {
    *count == 1
}

fn is_zero(span: &Span) -> bool {
    *span == Span::default()
}

/// The subjects of one publisher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subjects {
    /// In the order in which they are used.
    pub names: Vec<String>,
}

/// Formats the subjects of one publisher on demand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubjectTemplate {
    /// The text around each occurrence of the index.
    parts: Vec<String>,
    count: u32,
}

impl SubjectTemplate {
    /// The subject with this zero-based index.
    pub fn name(&self, index: u32) -> String {
        self.parts.join(index.to_string().as_str())
    }

    /// Whether `subject` is one of [`Self::names`].
    #[inline]
    pub fn includes(&self, subject: &[u8]) -> bool {
        let Some((first, others)) = self.parts.split_first() else {
            return false;
        };
        let Some(rest) = subject.strip_prefix(first.as_bytes()) else {
            return false;
        };
        if others.is_empty() {
            return rest.is_empty();
        }
        let fixed: usize = others.iter().map(String::len).sum();
        let digits = &rest[..rest.len().saturating_sub(fixed) / others.len()];
        let index = str::from_utf8(digits).ok().and_then(|it| it.parse().ok());
        let is_canonical = digits == b"0" || matches!(digits.first(), Some(b'1'..=b'9'));
        let end = others.iter().try_fold(rest, |rest, part| {
            rest.strip_prefix(digits)?.strip_prefix(part.as_bytes())
        });
        is_canonical
            && index.is_some_and(|index: u32| index < self.count)
            && end.is_some_and(<[u8]>::is_empty)
    }

    /// All subjects, in index order.
    pub fn names(&self) -> impl Iterator<Item = String> + '_ {
        (0..self.count).map(move |index| self.name(index))
    }
}

impl Publishers {
    /// Whether `retry_no_responders` can affect the group. Clients without batches always continue.
    pub const fn can_retry(&self) -> bool {
        self.batches != 1 && self.client.commits()
    }

    /// For each rate change in order, when it begins and when it is complete for the whole group.
    /// The initial rate is not a change.
    pub fn rate_changes(&self) -> Vec<(Time, Time)> {
        let others = u64::from(self.count.saturating_sub(1));
        let last_of = |first: Span, apart: Span| {
            let apart = apart.0.as_nanos().saturating_mul(others);
            first.0.as_nanos().saturating_add(apart)
        };
        let (first, last) = (self.start.0.as_nanos(), last_of(self.start, self.stagger));
        let stop = self
            .stop
            .map_or(u64::MAX, |stop| last_of(stop, self.stop_stagger));
        let mut changes = Vec::new();
        let (mut at, mut rate) = (0, 0.0);
        for change in &self.rates {
            let before = std::mem::replace(&mut at, change.at.0.as_nanos());
            let changed = std::mem::replace(&mut rate, change.per_second) != rate;
            let from = first.saturating_add(if change.ramp { before } else { at });
            if changed && at > 0 && from < stop {
                let until = last.saturating_add(at).min(stop);
                changes.push((Time::from_nanos(from), Time::from_nanos(until)));
            }
        }
        changes
    }

    /// The subjects of the given publisher in a run with `streams` streams.
    pub fn subjects_of(&self, publisher: u32, streams: u32) -> Subjects {
        let names = self.subject_template(publisher, streams).names().collect();
        Subjects { names }
    }

    /// Like [`Self::subjects_of`], but at a cost independent of the number of subjects.
    pub fn subject_template(&self, publisher: u32, streams: u32) -> SubjectTemplate {
        let text = self
            .subject_pattern()
            .replace("{publisher}", &publisher.to_string())
            .replace(STREAM, &(publisher % streams).to_string());
        SubjectTemplate {
            parts: text.split(SUBJECT).map(str::to_owned).collect(),
            count: self.subjects,
        }
    }

    /// `subject`, with `{subject}` appended where it is implied.
    pub(crate) fn subject_pattern(&self) -> String {
        if self.subjects == 1 || self.subject.contains(SUBJECT) {
            self.subject.clone()
        } else {
            format!("{}.{SUBJECT}", self.subject)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn template_includes_only_its_names() {
        for subject in ["a", "a.{subject}", "a{subject}.7{subject}.{publisher}"] {
            let group = Publishers {
                subject: subject.to_owned(),
                subjects: 12,
                ..Publishers::default()
            };
            let template = group.subject_template(3, 1);
            for name in template.names() {
                assert!(template.includes(name.as_bytes()), "{name}");
            }
            for other in [
                template.name(12).as_str(),
                "a",
                "a.",
                "a.01",
                "a.+1",
                "a1.72.3",
                "",
            ] {
                assert!(!template.includes(other.as_bytes()), "{other}");
            }
        }
    }

    #[test]
    fn load_changes_until_last_publisher_settles() {
        let group = |more: &str| -> Publishers { toml::from_str(more).unwrap() };
        let milliseconds = |group: &Publishers| -> Vec<(u64, u64)> {
            let changes = group.rate_changes().into_iter();
            let whole = |time: Time| time.as_nanos() / 1_000_000;
            changes
                .map(|(from, until)| (whole(from), whole(until)))
                .collect()
        };
        let rates = "rates = [{ at = \"0s\", per_second = 5 }, { at = \"1s\", per_second = 5 }, \
                     { at = \"2s\", per_second = 9 }, { at = \"4s\", per_second = 1, ramp = true }]\n";
        assert_eq!(
            milliseconds(&group(rates)),
            [(2_000, 2_000), (2_000, 4_000)]
        );
        let later = format!("{rates}start = \"1s\"\ncount = 3\nstagger = \"100ms\"\n");
        assert_eq!(
            milliseconds(&group(&later)),
            [(3_000, 3_200), (3_000, 5_200)]
        );
        let stopped = format!("{later}stop = \"3500ms\"\n");
        assert_eq!(
            milliseconds(&group(&stopped)),
            [(3_000, 3_200), (3_000, 3_500)]
        );
        assert!(group("rate_per_second = 5").rate_changes().is_empty());
    }
}
