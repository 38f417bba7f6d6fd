//! Decides whether a stream, as the server reports it, suits a scenario.

use serde_json::Value;

use crate::error::{LiveError, clean};
use crate::streams::target::{Target, TargetStream};
use tidegate_model::nats::subject;
use tidegate_scenario::{Spec, StreamImport, StreamSettings, redact_stream_config};

/// Compares the `required` settings, or all that are `wanted`, with those `found`.
pub(crate) fn compare(
    name: &str,
    wanted: &Value,
    found: &Value,
    required: Option<&[String]>,
) -> Result<(), LiveError> {
    let stream = name.to_owned();
    for setting in ["mirror", "sealed"] {
        if !StreamImport::is_equivalent(&found[setting], &Value::Null) {
            let difference = format!("{setting} is set, so it accepts no messages");
            return Err(LiveError::OtherStream {
                stream,
                difference,
                key: None,
            });
        }
    }
    for (setting, value) in wanted.as_object().into_iter().flatten() {
        if required.is_some_and(|required| !required.contains(setting))
            || StreamImport::is_equivalent(value, &found[setting])
        {
            continue;
        }
        if setting == "allow_batched" && *value == true {
            return Err(LiveError::NoBatches { stream });
        }
        let difference = format!(
            "{setting} is {}, not {}",
            show(found, setting),
            show(wanted, setting)
        );
        return Err(LiveError::OtherStream {
            stream,
            difference,
            key: StreamSettings::key_of(setting),
        });
    }
    Ok(())
}

fn show(config: &Value, setting: &str) -> String {
    match &redact_stream_config(config)[setting] {
        Value::Null => "unset".to_owned(),
        value => clean(&StreamImport::toml_value(setting, value)),
    }
}

/// Checks that each existing stream captures the messages meant for it. They might otherwise reach another
/// stream, which the guard has not inspected.
pub(crate) fn check_subjects(scenario: &Spec, target: &Target) -> Result<(), LiveError> {
    let settings = &scenario.config;
    for (number, stream) in (0..)
        .zip(target.streams())
        .filter(|(_, stream)| !stream.created)
    {
        let filters = stream.config["subjects"].as_array().into_iter().flatten();
        let filters: Vec<&str> = filters.filter_map(Value::as_str).collect();
        let refuse = |problem: String, fix: &str| {
            let message = format!(
                "{problem} the existing stream {}, whose subjects are {}; {fix}",
                stream.name,
                show(&stream.config, "subjects")
            );
            Err(LiveError::Scenario {
                file: scenario.file.clone(),
                message,
            })
        };
        if let Some((group, subject)) = settings.misplaced_subject(number, &filters) {
            let relation = if settings.publishers[group].outside_stream {
                "may match"
            } else {
                "does not match"
            };
            return refuse(
                format!(
                    "publishers[{group}].subject: \"{}\" {relation}",
                    clean(&subject)
                ),
                &format!("change it with --set publishers.{group}.subject=SUBJECT"),
            );
        }
        for (index, probe) in (0..).zip(&settings.probes) {
            let subject = settings.probe_subject(index);
            if number == 0
                && probe.operation.publishes()
                && !filters
                    .iter()
                    .any(|filter| subject::matches(filter, &subject))
            {
                return refuse(
                    format!(
                        "probes[{index}].operation: the probe publishes to \"{subject}\", which does not match"
                    ),
                    "add that subject to the stream, or use an \"info\" probe",
                );
            }
        }
    }
    Ok(())
}

/// The main settings of an existing stream, which the scenario in the result may not show.
pub(crate) fn describe(stream: &TargetStream) -> String {
    let settings = [
        "num_replicas",
        "storage",
        "retention",
        "max_age",
        "max_msgs",
        "max_bytes",
        "compression",
        "persist_mode",
    ];
    let settings: Vec<_> = settings
        .into_iter()
        .filter(|setting| !StreamImport::is_equivalent(&stream.config[setting], &Value::Null))
        .map(|setting| {
            format!(
                "{} = {}",
                StreamSettings::key_of(setting).unwrap_or(setting),
                show(&stream.config, setting)
            )
        })
        .collect();
    format!("existing stream {}: {}", stream.name, settings.join(", "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn difference(change: impl FnOnce(&mut Value)) -> Option<LiveError> {
        let wanted = StreamSettings {
            subjects: vec!["a".to_owned(), "b".to_owned()],
            ..StreamSettings::default()
        }
        .server_config();
        let mut found = wanted.clone();
        change(&mut found);
        compare("S", &wanted, &found, None).err()
    }

    #[test]
    fn matching_ignores_order_and_defaults() {
        let found = difference(|found| {
            found["subjects"] = json!(["b", "a"]);
            found["no_ack"] = Value::Null;
            found["metadata"] = json!({ "x": "y" });
            found["allow_atomic"] = json!(true);
        });
        assert_eq!(found, None);
    }

    #[test]
    fn async_persist_mode_is_a_mismatch() {
        let error = difference(|found| found["persist_mode"] = json!("async"));
        let text = error.unwrap().to_string();
        assert!(
            text.contains("persist_mode is \"async\", not \"default\""),
            "{text}"
        );
        assert_eq!(
            difference(|found| found["persist_mode"] = json!("default")),
            None
        );
    }

    #[test]
    fn reports_first_difference() {
        let error = difference(|found| found["num_replicas"] = json!(3));
        assert!(
            error
                .unwrap()
                .to_string()
                .contains("num_replicas is 3, not 1")
        );
        let error = difference(|found| found["max_msgs"] = json!(7)).unwrap();
        let text = error.to_string();
        assert!(
            text.contains("change stream.max_messages, or choose"),
            "{text}"
        );
        let error = difference(|found| found["retention"] = json!("workqueue")).unwrap();
        let text = error.to_string();
        assert!(
            text.contains("not \"limits\"; change stream.retention"),
            "{text}"
        );
        let error = difference(|found| found["subjects"] = json!(["a"]));
        assert!(matches!(error, Some(LiveError::OtherStream { .. })));
        let error = difference(|found| found["allow_batched"] = Value::Null);
        assert!(matches!(error, Some(LiveError::NoBatches { .. })));
    }
}
