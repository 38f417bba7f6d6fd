//! Prevents a run from removing messages from an existing stream unless the scenario allows it.

use serde_json::Value;

use crate::error::LiveError;
use crate::streams::target::Target;
use tidegate_model::nats::header::{ROLLUP, SCHEDULE, SCHEDULE_NEXT};
use tidegate_scenario::{Probe, ProbeOperation, Scenario, Settings, StreamSettings};

/// Headers that remove other messages. A schedule replaces earlier messages on its subject, or ends
/// another schedule.
const REMOVING: [&str; 3] = [ROLLUP, SCHEDULE, SCHEDULE_NEXT];
/// Server names of the limits at which a stream discards its oldest messages.
const LIMITS: [&str; 2] = ["max_msgs", "max_bytes"];
const LIMIT_OF_SUBJECTS: &str = "max_msgs_per_subject";

/// How publishing may remove messages from a stream.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Removal {
    /// Rollup headers are allowed.
    rollups: bool,
    /// The scenario key of a limit that discards messages.
    limit: Option<&'static str>,
}

impl Removal {
    /// Inspects a stream info response. Limits are ignored if the stream has no messages and no consumers.
    pub(crate) fn from_stream(info: &Value) -> Self {
        let config = &info["config"];
        let is_set = |limit: &str| config[limit].as_i64() > Some(0);
        // A busy work queue is often empty.
        let is_in_use = ["messages", "consumer_count"]
            .iter()
            .any(|count| info["state"][count].as_u64() > Some(0));
        let drops_oldest = config["discard"] != "new";
        let mut limits = LIMITS.into_iter().filter(|_| drops_oldest);
        let of_subjects = config["discard_new_per_subject"] != true;
        let limit = limits
            .find(|name| is_set(name))
            .or_else(|| Some(LIMIT_OF_SUBJECTS).filter(|name| of_subjects && is_set(name)));
        Self {
            rollups: config["allow_rollup_hdrs"] == true,
            limit: limit.filter(|_| is_in_use).and_then(StreamSettings::key_of),
        }
    }

    /// If `settings` could remove messages, returns the responsible key and an explanation.
    fn by(self, settings: &Settings) -> Option<(String, String)> {
        if let Some(limit) = self.limit {
            let how = "discards its oldest messages at this limit".to_owned();
            return Some((format!("stream.{limit}"), how));
        }
        let groups = settings.publishers.iter().enumerate();
        let mut headers = groups
            .filter(|(_, group)| self.rollups && !group.outside_stream)
            .flat_map(|(group, it)| {
                let rules = it.headers.iter().enumerate();
                rules.map(move |(rule, it)| (group, rule, it.name.as_str()))
            });
        let removes = |name: &str| {
            REMOVING
                .iter()
                .any(|known| known.eq_ignore_ascii_case(name))
        };
        let (group, rule, name) = headers.find(|(_, _, name)| removes(name))?;
        let how = format!("the {name} header removes older messages from it");
        Some((format!("publishers[{group}].headers[{rule}]"), how))
    }
}

/// Checks that a run preserves existing data in its streams.
///
/// # Errors
/// Fails if it might not and `allow_destructive` is unset.
pub(crate) fn check_non_destructive(scenario: &Scenario, target: &Target) -> Result<(), LiveError> {
    let settings = &scenario.settings;
    let live = settings.live.as_ref();
    if live.is_some_and(|live| live.allow_destructive) {
        return Ok(());
    }
    let updates = |probe: &Probe| probe.operation == ProbeOperation::Update;
    if let Some(probe) = settings.probes.iter().position(updates)
        && !target.created()
    {
        return Err(LiveError::Scenario {
            file: scenario.file.clone(),
            message: format!(
                "probes[{probe}].operation: \"update\" resends the initial configuration of \
                 stream {}, overwriting any changes made during the run; set allow_destructive = \
                 true under [live] to allow this, or remove the probe",
                target.first_stream()
            ),
        });
    }
    for stream in target.streams() {
        if let Some((key, how)) = stream.removal.by(settings) {
            return Err(LiveError::Scenario {
                file: scenario.file.clone(),
                message: format!(
                    "{key}: stream {} already exists and {how}; set allow_destructive = true under \
                     [live] to allow this, or choose another stream with --set stream.name=NAME",
                    stream.name
                ),
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn settings(group: &str) -> Settings {
        let text = format!("format = 1\nabout = \"x\"\n[[publishers]]\n{group}");
        Scenario::parse("x.toml", &text).unwrap().settings
    }

    fn key(group: &str, config: &Value, messages: u64) -> Option<String> {
        let info = json!({ "config": config, "state": { "messages": messages } });
        let removal = Removal::from_stream(&info).by(&settings(group));
        removal.map(|(key, _)| key)
    }

    #[test]
    fn a_limit_removes_what_is_there_already() {
        let full = |config: Value| key("", &config, 7);
        for name in [LIMITS[0], LIMITS[1], LIMIT_OF_SUBJECTS] {
            let wanted = StreamSettings::key_of(name).map(|key| format!("stream.{key}"));
            assert!(wanted.is_some(), "{name}");
            assert_eq!(full(json!({ "discard": "old", name: 9 })), wanted);
            assert_eq!(key("", &json!({ "discard": "old", name: 9 }), 0), None);
            assert_eq!(full(json!({ "discard": "old", name: -1 })), None);
        }
        assert_eq!(full(json!({ "discard": "new", "max_msgs": 9 })), None);
        // A per-subject limit discards messages unless `discard_new_per_subject` is set.
        let mut config = json!({ "discard": "new", "max_msgs_per_subject": 9 });
        assert!(full(config.clone()).is_some());
        config["discard_new_per_subject"] = true.into();
        assert_eq!(full(config), None);
    }

    #[test]
    fn headers_remove_where_the_stream_lets_them() {
        let with = |name: &str, more: &str| {
            let rule = format!("{{ from = 1, to = 1, name = \"{name}\", value = \"sub\" }}");
            format!(
                "{more}headers = [{{ from = 1, to = 1, name = \"X\", value = \"y\" }}, {rule}]\n"
            )
        };
        let rolls_up = json!({ "allow_rollup_hdrs": true });
        let wanted = Some("publishers[0].headers[1]".to_owned());
        for name in ["Nats-Rollup", "nats-rollup", "Nats-Schedule"] {
            assert_eq!(key(&with(name, ""), &rolls_up, 0), wanted, "{name}");
        }
        assert_eq!(key(&with("Nats-Rollup", ""), &json!({}), 7), None);
        assert_eq!(key(&with("Nats-Expected-Stream", ""), &rolls_up, 7), None);
        let elsewhere = with(
            "Nats-Rollup",
            "outside_stream = true\nsubject = \"elsewhere\"\n",
        );
        assert_eq!(key(&elsewhere, &rolls_up, 7), None);
    }
}
