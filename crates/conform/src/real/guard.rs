//! Keeps a recording away from other streams. Its steps may name any subject and any API call.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::super::vector::{Case, INBOX, STREAM, StepKind};
use tidegate_model::nats::subject;

/// What a case may affect besides its own stream.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Reach {
    /// The streams that capture this filter.
    Subject(String),
    Stream(String),
    /// Every stream, through this API call.
    Account(String),
}

impl Reach {
    pub(super) fn of(case: &Case) -> BTreeSet<Self> {
        let mut all: BTreeSet<_> = Self::of_config(&case.initial_config).into_iter().collect();
        for step in &case.steps {
            match &step.kind {
                StepKind::Publish(messages) => {
                    let subjects = messages
                        .iter()
                        .flat_map(|message| message.reply.iter().chain([&message.subject]));
                    all.extend(subjects.filter_map(|subject| Self::of_subject(subject.as_str())));
                }
                StepKind::DirectGet { subject, .. } => {
                    all.extend(Self::of_subject(subject.as_str()));
                }
                StepKind::Update { keys, .. } => all.extend(Self::of_config(keys)),
                StepKind::Api { subject, body, .. } => {
                    all.extend(Self::of_call(subject));
                    all.extend(body.as_object().into_iter().flat_map(Self::of_config));
                }
                StepKind::Expect { .. } | StepKind::Wait(_) | StepKind::Stored(_) => {}
            }
        }
        all
    }

    /// The API call that finds the streams in reach, and its body.
    pub(super) fn query(&self) -> (String, String) {
        let names = "STREAM.NAMES".to_owned();
        match self {
            Self::Subject(filter) => (names, json!({ "subject": filter }).to_string()),
            Self::Stream(name) => (format!("STREAM.INFO.{name}"), String::new()),
            Self::Account(_) => (names, String::new()),
        }
    }

    /// Explains why the case must not run, given the response to [`Reach::query`].
    pub(super) fn conflict(&self, response: &Value) -> Option<String> {
        let (Self::Subject(used) | Self::Stream(used) | Self::Account(used)) = self;
        if response.get("error").is_some_and(super::is_transient) {
            let used = used.escape_debug();
            return Some(format!(
                "cannot find out which streams `{used}` affects; try again"
            ));
        }
        let stream = response["streams"][0].as_str();
        let stream = stream.or_else(|| response["config"]["name"].as_str())?;
        Some(format!(
            "a case uses `{}`, which affects stream `{}`, and conform never modifies existing streams; use \
             another server or account",
            used.escape_debug(),
            stream.escape_debug()
        ))
    }

    fn of_subject(subject: &str) -> Option<Self> {
        match subject.strip_prefix("$JS.API.") {
            Some(call) => Self::of_call(call),
            None if subject.starts_with("$JS.") => Some(Self::Account(subject.to_owned())),
            None if subject.starts_with("t.") || subject.starts_with(INBOX) => None,
            None => Some(Self::Subject(subject.to_owned())),
        }
    }

    fn of_call(call: &str) -> Option<Self> {
        match subject::tokens(call).collect::<Vec<_>>()[..] {
            ["INFO"] | ["STREAM", "NAMES" | "LIST"] => None,
            ["STREAM", "MSG" | "LEADER" | "PEER", _, name]
            | ["STREAM", _, name]
            | ["DIRECT", "GET", name, ..] => {
                (name != STREAM).then(|| Self::Stream(name.to_owned()))
            }
            _ => Some(Self::Account(call.to_owned())),
        }
    }

    fn of_config(config: &Map<String, Value>) -> Vec<Self> {
        let sources = config.get("sources").and_then(Value::as_array);
        let origins = sources.into_iter().flatten().chain(config.get("mirror"));
        let origins =
            origins.filter_map(|origin| Some(Self::Stream(origin["name"].as_str()?.into())));
        // A transform can yield any subject.
        let republish = config.get("republish").map(|_| Self::Subject(">".into()));
        origins.chain(republish).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_subjects() {
        let owned = str::to_owned;
        for (subject, reach) in [
            ("t.a", None),
            ("$JS.API.STREAM.MSG.DELETE.S", None),
            ("$JS.API.DIRECT.GET.S.t.a", None),
            ("orders.new", Some(Reach::Subject(owned("orders.new")))),
            ("$JS.API.STREAM.PURGE.A", Some(Reach::Stream(owned("A")))),
            (
                "$JS.API.ACCOUNT.PURGE.A",
                Some(Reach::Account(owned("ACCOUNT.PURGE.A"))),
            ),
        ] {
            assert_eq!(Reach::of_subject(subject), reach, "{subject}");
        }
    }
}
