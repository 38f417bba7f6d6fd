//! Resolves the subjects that a run uses to the streams that capture them.
//!
//! Streams of one account and domain cannot overlap, so a subject that matches the run's own stream needs no
//! lookup there. Every other subject does.

use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::{Value, json};

use crate::connection::access::API;
use crate::connection::connect::{Connection, Connector};
use crate::error::{LiveError, clean};
use tidegate_model::nats::subject;
use tidegate_scenario::{AckPolicy, Config, Publishers};

/// A group with more subjects than this is judged by its wildcard filter alone.
const MAX_ENUMERATED: u64 = 100_000;

/// Who uses a set of subjects.
enum User<'a> {
    /// A group, with its index and its publishers' numbers.
    Group(usize, &'a Publishers, Range<u32>),
    Probe(u32),
    /// The stream of this name republishes its messages.
    Republish(&'a str),
    Replies,
    ConsumerAcks,
}

/// Subjects that no stream outside the run should capture.
struct Claim<'a> {
    user: User<'a>,
    /// Matches at least those subjects.
    filter: String,
}

/// Explains how the run would put messages into a stream that is not meant for them, if it would. `streams` are
/// the configurations of the run's streams, as the server reports them.
pub(crate) async fn conflict(
    settings: &Config,
    streams: &[&Value],
    connector: &Connector,
    connection: &Connection,
) -> Option<String> {
    let is_allowed = settings
        .live
        .as_ref()
        .is_some_and(|live| live.allow_destructive);
    // With a JetStream domain or an imported API, the streams of the client's own domain see its messages too.
    let prefixes = BTreeSet::from([connection.api_prefix.as_str(), API]);
    for claim in claims(settings, streams, connector.inbox_prefix()) {
        for prefix in &prefixes {
            let is_target = *prefix == connection.api_prefix;
            if (is_allowed && !claim.is_outside()) || (is_target && claim.is_inside()) {
                continue;
            }
            let is_required = is_target && claim.leaves_the_streams() && !is_allowed;
            let api = Api { connection, prefix };
            match api.owner(&claim, settings, streams, is_required).await {
                Ok(Some(owner)) => return Some(claim.refusal(&owner)),
                Err(error) if is_required => {
                    return Some(format!(
                        "{}: cannot find out whether another stream captures \"{}\" ({error}); allow publishing \
                         to {prefix}.STREAM.NAMES, or set allow_destructive = true under [live]",
                        claim.key(),
                        clean(&claim.filter)
                    ));
                }
                Ok(None) | Err(_) => {}
            }
        }
    }
    None
}

fn claims<'a>(settings: &'a Config, streams: &[&'a Value], inbox_prefix: &str) -> Vec<Claim<'a>> {
    let mut claims = Vec::new();
    let mut add = |user, filter| claims.push(Claim { user, filter });
    let mut first = 0;
    for (index, group) in settings.publishers.iter().enumerate() {
        let numbers = first..first + group.count;
        first = numbers.end;
        add(User::Group(index, group, numbers), group_filter(group));
    }
    for (index, probe) in (0..).zip(&settings.probes) {
        if probe.operation.publishes() {
            add(User::Probe(index), settings.probe_subject(index));
        }
    }
    for config in streams {
        if let Some(destination) = config["republish"]["dest"].as_str() {
            let name = config["name"].as_str().unwrap_or_default();
            add(User::Republish(name), destination_filter(destination));
        }
    }
    add(User::Replies, format!("{inbox_prefix}.>"));
    let mut consumers = settings.consumers.iter();
    if consumers.any(|group| group.ack_policy != AckPolicy::None) {
        add(User::ConsumerAcks, "$JS.ACK.>".to_owned());
    }
    claims
}

/// A filter that matches every subject of the group.
fn group_filter(group: &Publishers) -> String {
    let tokens = group.subject.split('.');
    let mut tokens: Vec<_> = tokens
        .map(|token| if token.contains('{') { "*" } else { token })
        .collect();
    // Several subjects without a placeholder differ in an appended token.
    let first = group.subject_template(0, 1).name(0);
    tokens.resize(subject::tokens(&first).count(), "*");
    tokens.join(".")
}

/// A filter that matches every result of a subject transform. A mapping function may yield several tokens.
fn destination_filter(destination: &str) -> String {
    let is_mapped = |token: &str| {
        let index = token.strip_prefix('$');
        token.contains("{{") || index.is_some_and(|index| index.parse::<u32>().is_ok())
    };
    let mut tokens: Vec<_> = destination.split('.').collect();
    if let Some(mapped) = tokens.iter().position(|token| is_mapped(token)) {
        tokens.splice(mapped.., [subject::WILDCARD_REST]);
    }
    tokens.join(".")
}

impl Claim<'_> {
    const fn is_outside(&self) -> bool {
        matches!(self.user, User::Group(_, group, _) if group.outside_stream)
    }

    /// Whether the subjects are known to match the run's streams.
    const fn is_inside(&self) -> bool {
        matches!(self.user, User::Group(..) | User::Probe(_)) && !self.is_outside()
    }

    /// Whether test messages go to subjects that the run's streams do not capture.
    const fn leaves_the_streams(&self) -> bool {
        self.is_outside() || matches!(self.user, User::Republish(_))
    }

    /// Whether a stream with these subjects, which overlap the claim's filter, captures one that is really used.
    fn is_captured_by(&self, filters: &[&str], streams: u32) -> bool {
        let User::Group(_, group, numbers) = &self.user else {
            return true;
        };
        u64::from(group.count) * u64::from(group.subjects) > MAX_ENUMERATED
            || numbers.clone().any(|number| {
                let template = group.subject_template(number, streams);
                let mut names = template.names();
                names.any(|name| filters.iter().any(|filter| subject::matches(filter, &name)))
            })
    }

    fn key(&self) -> String {
        match self.user {
            User::Group(index, ..) => format!("publishers[{index}].subject"),
            User::Probe(index) => format!("probes[{index}].operation"),
            User::Republish(stream) => format!("republish of stream {}", clean(stream)),
            User::Replies => "--inbox-prefix".to_owned(),
            User::ConsumerAcks => "consumers".to_owned(),
        }
    }

    fn refusal(&self, owner: &str) -> String {
        let (messages, fix) = match self.user {
            User::Group(..) => ("test messages", "choose another subject"),
            User::Probe(_) => ("probe's messages", "choose another stream.name"),
            User::Republish(_) => ("test messages", "use a stream without republish"),
            User::Replies => ("acks", "choose another prefix"),
            User::ConsumerAcks => ("consumers' acks", "set ack_policy = \"none\""),
        };
        let or_allow = if self.is_outside() {
            ""
        } else {
            ", or set allow_destructive = true under [live]"
        };
        format!(
            "{}: stream {} captures \"{}\" and would store the {messages}; {fix}{or_allow}",
            self.key(),
            clean(owner),
            clean(&self.filter)
        )
    }
}

/// The JetStream API of one domain or account.
struct Api<'a> {
    connection: &'a Connection,
    prefix: &'a str,
}

impl Api<'_> {
    /// The name of a stream that captures the claim's subjects and should not.
    async fn owner(
        &self,
        claim: &Claim<'_>,
        settings: &Config,
        own: &[&Value],
        is_required: bool,
    ) -> Result<Option<String>, LiveError> {
        let takes_own = claim.is_inside() || matches!(claim.user, User::Republish(_));
        let mut offset = 0;
        loop {
            let query = json!({ "subject": claim.filter, "offset": offset });
            let page = if is_required {
                let call = "listing streams";
                self.connection.call(call, "STREAM.NAMES", &query).await?
            } else {
                self.optional("STREAM.NAMES", &query).await?
            };
            let names = page["streams"].as_array().map_or(&[][..], Vec::as_slice);
            for name in names.iter().filter_map(Value::as_str) {
                if takes_own && own.iter().any(|config| config["name"] == name) {
                    continue;
                }
                // A stream that the user may not inspect is assumed to capture the subjects.
                let info = self.info(name).await.unwrap_or_default();
                let captures = info["config"]["subjects"].as_array().is_none_or(|filters| {
                    let filters: Vec<_> = filters.iter().filter_map(Value::as_str).collect();
                    claim.is_captured_by(&filters, settings.stream.count)
                });
                if captures {
                    return Ok(Some(name.to_owned()));
                }
            }
            offset += names.len() as u64;
            if names.is_empty() || page["total"].as_u64() <= Some(offset) {
                return Ok(None);
            }
        }
    }

    async fn info(&self, stream: &str) -> Result<Value, LiveError> {
        self.optional(&format!("STREAM.INFO.{stream}"), &json!({}))
            .await
    }

    /// Makes one attempt, and none that the user's permissions are known to forbid.
    async fn optional(&self, subject: &str, body: &Value) -> Result<Value, LiveError> {
        let subject = format!("{}.{subject}", self.prefix);
        if self.connection.forbids(&subject).await {
            return Err(LiveError::Permission(clean(&subject)));
        }
        let response = self.connection.optional_request(&subject, body).await;
        response.unwrap_or_else(|| Err(LiveError::system(clean(&subject), "no response")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(subject: &str, count: u32, subjects: u32) -> Publishers {
        Publishers {
            subject: subject.to_owned(),
            count,
            subjects,
            ..Publishers::default()
        }
    }

    #[test]
    fn filters_cover_subject_templates() {
        for (subject, subjects, filter) in [
            ("a.b", 1, "a.b"),
            ("a.b", 2, "a.b.*"),
            ("a.p{publisher}.{stream}", 1, "a.*.*"),
            ("{subject}.a", 2, "*.a"),
        ] {
            assert_eq!(group_filter(&group(subject, 1, subjects)), filter);
        }
    }

    #[test]
    fn filters_cover_subject_transforms() {
        for (destination, filter) in [
            ("copy.>", "copy.>"),
            ("copy.{{wildcard(1)}}.x", "copy.>"),
            ("$KV.$1", "$KV.>"),
            ("{{split(1,-)}}", ">"),
        ] {
            assert_eq!(destination_filter(destination), filter);
        }
    }

    #[test]
    fn only_used_subjects_are_captured() {
        let captures = |group: Publishers, filter| {
            let claim = Claim {
                filter: group_filter(&group),
                user: User::Group(0, &group, 0..group.count),
            };
            claim.is_captured_by(&[filter], 1)
        };
        assert!(captures(group("a.{publisher}", 3, 1), "a.2"));
        assert!(!captures(group("a.{publisher}", 3, 1), "a.3"));
        assert!(captures(group("a", 1, 9), "*.8"));
        assert!(captures(group("a", 1_000, 1_000), "a.new"), "too many");
    }
}
