//! Recognises a client's use of a NATS feature that the server model lacks.
//!
//! The model's answer then differs from a real server's, so the run says nothing about the client.

use std::fmt;

use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_model::nats::header::{self, HeaderBlock};
use tidegate_model::nats::wire::Publish;
use tidegate_model::server::api::{ApiCall, ApiRequest};
use tidegate_model::server::api_json;
use tidegate_model::stream::config::StreamConfig;

/// The keys of a stream's configuration that the model accepts but does not apply.
const IGNORED_SETTINGS: [(&str, &str); 5] = [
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
    feature: &'static str,
    subject: String,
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
            "{MESSAGE_START}: {} (a message to {}); skip that step when TIDEGATE_SCENARIO is set",
            self.feature,
            self.subject.escape_debug()
        )
    }
}

/// Checks the messages of a client.
#[derive(Default)]
pub(crate) struct FeatureCheck {
    /// The earliest time at which a real server could have removed a message because of its age.
    first_expiry: Option<Time>,
}

impl FeatureCheck {
    /// Fails if the model cannot answer this message as a real server would.
    pub(crate) fn check(&mut self, now: Time, publish: &Publish) -> Result<(), Unmodelled> {
        let subject = publish.subject.as_str();
        let feature = if subject.starts_with(api_json::PREFIX) {
            self.api_feature(now, subject, &publish.payload)
        } else if subject.starts_with("$SYS.REQ.") {
            Some("the system API")
        } else if subject.starts_with("$JS.") && subject.split('.').nth(2) == Some("API") {
            Some("JetStream domains")
        } else {
            self.header_feature(now, publish)
        };
        match feature {
            Some(feature) => Err(Unmodelled {
                feature,
                subject: subject.to_owned(),
            }),
            None => Ok(()),
        }
    }

    fn api_feature(&mut self, now: Time, subject: &str, body: &[u8]) -> Option<&'static str> {
        let call = &subject[api_json::PREFIX.len()..];
        // An empty list of consumers is correct.
        let is_list = call.starts_with("CONSUMER.NAMES.") || call.starts_with("CONSUMER.LIST.");
        if call.starts_with("CONSUMER.") && !is_list {
            return Some(consumer_feature(call));
        }
        // Expiry is visible only to a client that reads the stream afterwards.
        let has_expired = self.first_expiry.is_some_and(|expiry| now >= expiry);
        if call.starts_with("DIRECT.GET") {
            return has_expired.then_some("message expiry");
        }
        let Some(parsed) = api_json::parse(subject, body) else {
            return Some("this JetStream API call");
        };
        // The model rejects an invalid body as nats-server does.
        match parsed.ok()? {
            ApiRequest::Create(config) | ApiRequest::Update(config) => {
                if let Some(max_age) = StreamConfig::limit(config.max_age) {
                    self.expire_at(now + Time::from_nanos(max_age));
                }
                ignored_setting(&config)
            }
            ApiRequest::Other { call, .. } => match call {
                ApiCall::Snapshot | ApiCall::Restore => Some("stream backup and restore"),
                ApiCall::PeerRemove => Some("peer removal"),
                _ => None,
            },
            ApiRequest::Info { .. } | ApiRequest::List(_) | ApiRequest::MessageGet { .. } => {
                has_expired.then_some("message expiry")
            }
            ApiRequest::Account
            | ApiRequest::Names(_)
            | ApiRequest::Delete { .. }
            | ApiRequest::Purge { .. }
            | ApiRequest::MessageDelete { .. }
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

fn ignored_setting(config: &StreamConfig) -> Option<&'static str> {
    if config.mirror.is_some() {
        return Some("mirrors");
    }
    // Some clients send every key, with `null`, `false` or an empty list for those that are unset.
    let is_set = |key: &str| {
        config.other.get(key).is_some_and(|value| {
            value.as_bool() == Some(true)
                || value.as_array().is_some_and(|list| !list.is_empty())
                || value.as_object().is_some_and(|table| !table.is_empty())
        })
    };
    let found = IGNORED_SETTINGS.iter().find(|(key, _)| is_set(key));
    found.map(|(_, feature)| *feature)
}
