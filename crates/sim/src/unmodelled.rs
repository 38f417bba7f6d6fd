//! Recognises a client's use of a NATS feature that the server model lacks.
//!
//! The model's answer then differs from a real server's, so the run says nothing about the client.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::Value;

use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_model::nats::header::{self, HeaderBlock};
use tidegate_model::nats::subject;
use tidegate_model::nats::wire::{ClientFrame, Publish};
use tidegate_model::server::api::{ApiCall, ApiRequest};
use tidegate_model::server::api_json;
use tidegate_model::stream::config::{Discard, StreamConfig};

/// The keys of a stream's configuration that the model only stores, and that change nothing for a publisher. Any other
/// key that is not a field of [`StreamConfig`] is a missing feature.
const HARMLESS_SETTINGS: [&str; 6] = [
    "compression",
    "consumer_limits",
    "description",
    "mirror_direct",
    "pedantic",
    "placement",
];
/// The only events that the model publishes.
const MODELLED_EVENTS: [&str; 2] = [
    "$JS.EVENT.ADVISORY.STREAM.BATCH_ABANDONED.",
    "$JS.EVENT.ADVISORY.API.LIMIT_REACHED",
];
/// The names of missing features whose keys do not explain them.
const FEATURE_NAMES: [(&str, &str); 5] = [
    ("sources", "stream sources"),
    ("subject_transform", "subject transforms"),
    ("republish", "republishing"),
    ("allow_msg_counter", "counters"),
    ("allow_msg_schedules", "message schedules"),
];
/// nats-server rejects a shorter `Nats-TTL`.
const SHORTEST_TTL: Time = Time::from_secs(1);
const MESSAGE_START: &str = "the command uses a feature that the server model lacks";

/// A feature that the model lacks, and the request that needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unmodelled {
    feature: String,
    /// What the client sent, such as `a message to orders.new`.
    request: String,
}

impl Unmodelled {
    /// Whether an error message is that of an unmodelled feature.
    pub fn is_reported_by(message: &str) -> bool {
        message.starts_with(MESSAGE_START)
    }
}

impl fmt::Display for Unmodelled {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{MESSAGE_START}: {} ({}); skip that step when TIDEGATE_SCENARIO is set",
            self.feature, self.request
        )
    }
}

/// Checks the messages of a client.
#[derive(Default)]
pub(crate) struct FeatureCheck {
    /// The earliest time at which a real server could have removed a message because of its age.
    first_expiry: Option<Time>,
    /// The client's streams whose messages can expire, by name.
    expiring: BTreeMap<String, StreamConfig>,
}

impl FeatureCheck {
    /// Fails if the model cannot answer this frame as a real server would.
    pub(crate) fn check(&mut self, now: Time, frame: &ClientFrame) -> Result<(), Unmodelled> {
        let (feature, kind, subject) = match frame {
            ClientFrame::Publish(publish) => (
                self.publish_feature(now, publish),
                "message",
                &publish.subject,
            ),
            ClientFrame::Subscribe { subject, .. } => (
                event_feature(subject.as_str()).map(str::to_owned),
                "subscription",
                subject,
            ),
            _ => return Ok(()),
        };
        match feature {
            Some(feature) => Err(Unmodelled {
                feature,
                request: format!("a {kind} to {}", subject.as_str().escape_debug()),
            }),
            None => Ok(()),
        }
    }

    fn publish_feature(&mut self, now: Time, publish: &Publish) -> Option<String> {
        let subject = publish.subject.as_str();
        let feature = if subject.starts_with(api_json::PREFIX) {
            let parsed = api_json::parse(subject, &publish.payload);
            if let Some(Ok(ApiRequest::Create(config) | ApiRequest::Update(config))) = parsed {
                self.track_expiry(now, &config);
                return missing_setting(&config);
            }
            self.api_feature(now, subject, &publish.payload)
        } else if subject.starts_with("$SYS.REQ.") {
            Some("the system API")
        } else if subject.starts_with("$JS.") && subject.split('.').nth(2) == Some("API") {
            Some("JetStream domains")
        } else if self.depends_on_expiry(now, publish) {
            Some("message expiry")
        } else {
            self.header_feature(now, publish)
        };
        feature.map(str::to_owned)
    }

    fn track_expiry(&mut self, now: Time, config: &StreamConfig) {
        let max_age = StreamConfig::limit(config.max_age);
        if let Some(max_age) = max_age {
            self.expire_at(now + Time::from_nanos(max_age));
        }
        if max_age.is_some() || config.allow_msg_ttl {
            self.expiring.insert(config.name.clone(), config.clone());
        }
    }

    fn has_expired(&self, now: Time) -> bool {
        self.first_expiry.is_some_and(|expiry| now >= expiry)
    }

    /// Whether a real server could accept this message only because older ones have expired.
    fn depends_on_expiry(&self, now: Time, publish: &Publish) -> bool {
        if !self.has_expired(now) {
            return false;
        }
        let block = publish
            .header
            .as_deref()
            .and_then(|bytes| HeaderBlock::parse(bytes).ok());
        let is_conditional = block.is_some_and(|block| {
            block
                .headers
                .get(header::EXPECTED_LAST_SUBJECT_SEQUENCE)
                .is_some()
        });
        self.expiring.values().any(|config| {
            captures(config, publish.subject.as_str())
                && (is_conditional || refuses_when_full(config))
        })
    }

    fn api_feature(&self, now: Time, subject: &str, body: &[u8]) -> Option<&'static str> {
        let call = &subject[api_json::PREFIX.len()..];
        // An empty list of consumers is correct.
        let is_list = call.starts_with("CONSUMER.NAMES.") || call.starts_with("CONSUMER.LIST.");
        if call.starts_with("CONSUMER.") && !is_list {
            return Some(consumer_feature(call));
        }
        // Expiry is visible only to a client that reads the stream afterwards.
        let has_expired = self.has_expired(now);
        if call.starts_with("DIRECT.GET") {
            return has_expired.then_some("message expiry");
        }
        let Some(parsed) = api_json::parse(subject, body) else {
            return Some("this JetStream API call");
        };
        // The model rejects an invalid body as nats-server does.
        match parsed.ok()? {
            ApiRequest::Other { call, .. } => match call {
                ApiCall::Snapshot | ApiCall::Restore => Some("stream backup and restore"),
                ApiCall::PeerRemove => Some("peer removal"),
                _ => None,
            },
            ApiRequest::Info { .. }
            | ApiRequest::List(_)
            | ApiRequest::MessageGet { .. }
            | ApiRequest::Purge { .. }
            | ApiRequest::MessageDelete { .. } => has_expired.then_some("message expiry"),
            ApiRequest::Account
            | ApiRequest::Names(_)
            | ApiRequest::Delete { .. }
            | ApiRequest::Create(_)
            | ApiRequest::Update(_)
            | ApiRequest::StepDown { .. } => None,
        }
    }

    fn header_feature(&mut self, now: Time, publish: &Publish) -> Option<&'static str> {
        let headers = HeaderBlock::parse(publish.header.as_deref()?).ok()?.headers;
        if let Some(ttl) = headers.get(header::TTL)
            && !ttl.eq_ignore_ascii_case("never")
        {
            let seconds = ttl.parse::<u32>().map(|ttl| Time::from_secs(ttl.into()));
            let ttl = seconds.or_else(|_| ttl.parse::<Span>().map(|span| span.0));
            self.expire_at(now + ttl.unwrap_or(SHORTEST_TTL));
        }
        headers.get("Nats-Trace-Dest").map(|_| "message tracing")
    }

    fn expire_at(&mut self, expiry: Time) {
        self.first_expiry = Some(self.first_expiry.map_or(expiry, |first| first.min(expiry)));
    }
}

/// Clients of buckets create consumers without the application asking for one, so the bucket's feature is named.
fn consumer_feature(call: &str) -> &'static str {
    let names = |prefix: &str| call.split('.').any(|token| token.starts_with(prefix));
    if names("KV_") {
        "key-value watchers, key lists and history, which need consumers"
    } else if names("OBJ_") {
        "reading, listing and watching an object store, which need consumers"
    } else {
        "consumers"
    }
}

/// The feature that a subscriber to `filter` needs, if it waits for events that the model does not publish.
fn event_feature(filter: &str) -> Option<&'static str> {
    if MODELLED_EVENTS
        .iter()
        .any(|event| filter.starts_with(event))
    {
        None
    } else if filter.starts_with("$JS.") && subject::overlap(filter, "$JS.EVENT.>") {
        Some("advisories")
    } else {
        filter.starts_with("$SYS.").then_some("system events")
    }
}

fn captures(config: &StreamConfig, name: &str) -> bool {
    if config.subjects.is_empty() {
        return config.name == name;
    }
    config
        .subjects
        .iter()
        .any(|filter| subject::matches(filter, name))
}

fn refuses_when_full(config: &StreamConfig) -> bool {
    let has_limit = config.max_msgs > 0 || config.max_bytes > 0 || config.discard_new_per_subject;
    config.discard == Discard::New && has_limit
}

fn missing_setting(config: &StreamConfig) -> Option<String> {
    if config.mirror.is_some() {
        return Some("mirrors".to_owned());
    }
    if let Some(feature) = config
        .subjects
        .iter()
        .find_map(|filter| event_feature(filter))
    {
        return Some(feature.to_owned());
    }
    let mut settings = config.other.iter();
    let (key, _) = settings
        .find(|(key, value)| is_set(value) && !HARMLESS_SETTINGS.contains(&key.as_str()))?;
    Some(
        match FEATURE_NAMES
            .iter()
            .find(|(known, _)| *known == key.as_str())
        {
            Some((_, feature)) => (*feature).to_owned(),
            None => format!("the stream setting `{}`", key.escape_debug()),
        },
    )
}

/// Some clients send every key, with an empty value for those that are unset.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(number) => number.as_u64() != Some(0),
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Object(table) => table.values().any(is_set),
    }
}
