//! Prevents a run from removing messages from an existing stream, or filling it, unless the scenario allows it.

use serde_json::Value;

use crate::error::LiveError;
use crate::storage::Volume;
use crate::streams::target::{Target, TargetStream};
use tidegate_core::units::Span;
use tidegate_driver::load::PROBE_PAYLOAD_BYTES;
use tidegate_model::nats::header::{ROLLUP, SCHEDULE, SCHEDULE_NEXT};
use tidegate_scenario::{Arrival, Config, Probe, ProbeOperation, Publishers, Spec, StreamSettings};

/// Headers that remove other messages. A schedule replaces earlier messages on its subject, or ends
/// another schedule.
const REMOVING: [&str; 3] = [ROLLUP, SCHEDULE, SCHEDULE_NEXT];
/// Server names of the limits at which a stream discards its oldest messages.
const LIMITS: [&str; 2] = ["max_msgs", "max_bytes"];
const SUBJECT_LIMIT: &str = "max_msgs_per_subject";
/// What a file store, the batch headers and the digits in a subject add to a message, at most.
const OVERHEAD_BYTES: u64 = 192;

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
            .or_else(|| Some(SUBJECT_LIMIT).filter(|name| of_subjects && is_set(name)));
        Self {
            rollups: config["allow_rollup_hdrs"] == true,
            limit: limit.filter(|_| is_in_use).and_then(StreamSettings::key_of),
        }
    }

    /// If `settings` could remove messages, returns the responsible key and an explanation.
    fn by(self, settings: &Config) -> Option<(String, String)> {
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
pub(crate) fn check_non_destructive(scenario: &Spec, target: &Target) -> Result<(), LiveError> {
    let settings = &scenario.config;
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
        let harm = stream.removal.by(settings);
        if let Some((key, how)) = harm.or_else(|| filling(stream, settings)) {
            let leftover = stream.deletion_advice();
            return Err(LiveError::Scenario {
                file: scenario.file.clone(),
                message: format!(
                    "{key}: stream {} already exists and {how}; {leftover}set allow_destructive = true under \
                     [live] to allow this, or choose another stream with --set stream.name=NAME",
                    stream.name
                ),
            });
        }
    }
    Ok(())
}

/// If `settings` could fill an existing stream that then rejects the application's messages, returns the limit's
/// key and an explanation. Test messages stay, so a run may take only half of the room that is left.
fn filling(stream: &TargetStream, settings: &Config) -> Option<(String, String)> {
    if stream.created || stream.config["discard"] != "new" {
        return None;
    }
    let planned = largest_load(settings);
    let messages = planned.map(|(messages, _)| messages);
    let limits = [
        ("max_msgs", "messages", messages),
        ("max_bytes", "bytes", planned.map(|(_, bytes)| bytes)),
        (SUBJECT_LIMIT, "messages", messages),
    ];
    limits.into_iter().find_map(|(limit, unit, planned)| {
        if limit == SUBJECT_LIMIT && stream.config["discard_new_per_subject"] != true {
            return None;
        }
        let used = stream.state[unit].as_u64().unwrap_or(0);
        let room = stream.limit(limit)?.saturating_sub(used);
        let load = match planned {
            Some(planned) if 2.0 * planned <= room as f64 => return None,
            Some(planned) => format!("this run may store {planned:.0}, which is more than half"),
            None => "the size of this run is not known in advance".to_owned(),
        };
        Some((
            format!("stream.{}", StreamSettings::key_of(limit)?),
            format!(
                "rejects all publishers once it is full: it has room for {room} {unit}, and {load}"
            ),
        ))
    })
}

/// An upper estimate of the messages and bytes that one stream receives, if the settings bound them.
pub(crate) fn largest_load(settings: &Config) -> Option<(f64, f64)> {
    largest_load_of(settings, |group| {
        group.largest_message().0 + group.subject.len() as u64 + OVERHEAD_BYTES
    })
}

/// Like [`largest_load`], given the most bytes that a message of each group takes in the stream.
pub(crate) fn largest_load_of(
    settings: &Config,
    stored_size: impl Fn(&Publishers) -> u64,
) -> Option<(f64, f64)> {
    let seconds = |span: Span| span.0.as_nanos() as f64 / 1e9;
    let (mut messages, mut bytes, mut end) = (0.0, 0.0, 0.0_f64);
    for group in &settings.publishers {
        let stop = group.stop.map_or_else(
            || seconds(settings.time_limit),
            |stop| seconds(stop) + seconds(group.stop_stagger) * f64::from(group.count - 1),
        );
        end = end.max(stop);
        if !group.outside_stream {
            let publishers = f64::from(group.count.div_ceil(settings.stream.count));
            let count = most_messages(group, publishers, stop - seconds(group.start))?;
            messages += count;
            bytes += Volume::of(group, stored_size(group)).most(count);
        }
    }
    let probes = settings.probes.iter();
    for probe in probes.filter(|probe| probe.operation.publishes()) {
        let stop = probe.stop.map_or(end, seconds);
        let count = (stop / seconds(probe.every)).ceil();
        messages += count;
        bytes += count * (u64::from(PROBE_PAYLOAD_BYTES) + OVERHEAD_BYTES) as f64;
    }
    Some((messages, bytes))
}

/// The most messages that `publishers` of `group` send in `seconds`, if a count or a rate limits them.
fn most_messages(group: &Publishers, publishers: f64, seconds: f64) -> Option<f64> {
    let counted = (group.batches > 0)
        .then(|| publishers * f64::from(group.messages) * f64::from(group.batches));
    let paced = fastest_rate(group).map(|rate| {
        let each = (rate * seconds).ceil() + f64::from(group.burst);
        publishers * each + random_excess(group, publishers * rate * seconds)
    });
    counted.into_iter().chain(paced).reduce(f64::min)
}

/// An upper estimate of the messages by which random arrivals exceed the `expected` number.
pub(crate) fn random_excess(group: &Publishers, expected: f64) -> f64 {
    // A Poisson count exceeds its mean by this much in less than one run in a million, whatever the mean.
    const DEVIATIONS: f64 = 5.0;
    const EXTRA_BURSTS: f64 = 4.0;
    if group.arrival != Arrival::Poisson {
        return 0.0;
    }
    let burst = f64::from(group.burst);
    burst * (DEVIATIONS * (expected / burst).max(0.0).sqrt() + EXTRA_BURSTS)
}

/// The highest rate of one publisher of `group` in messages per second, if a rate limits it.
pub(crate) fn fastest_rate(group: &Publishers) -> Option<f64> {
    let rates = group.rates.iter().map(|change| change.per_second);
    let fastest = rates.chain(group.rate_per_second).reduce(f64::max);
    fastest.filter(|_| matches!(group.arrival, Arrival::Constant | Arrival::Poisson))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn settings(group: &str) -> Config {
        let text = format!("format = 1\nabout = \"x\"\n[[publishers]]\n{group}");
        Spec::parse("x.toml", &text).unwrap().config
    }

    fn key(group: &str, config: &Value, messages: u64) -> Option<String> {
        let info = json!({ "config": config, "state": { "messages": messages } });
        let removal = Removal::from_stream(&info).by(&settings(group));
        removal.map(|(key, _)| key)
    }

    #[test]
    fn detects_limits_that_evict_existing_messages() {
        let full = |config: Value| key("", &config, 7);
        for name in [LIMITS[0], LIMITS[1], SUBJECT_LIMIT] {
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
    fn bounds_the_load() {
        let messages = |group: &str| largest_load(&settings(group)).map(|(messages, _)| messages);
        assert_eq!(
            messages("count = 3\nmessages = 10\nbatches = 2"),
            Some(60.0)
        );
        let timed = "batches = 0\nstop = '2s'\n";
        assert_eq!(messages(timed), None);
        let paced = messages(&format!(
            "{timed}arrival = 'constant'\nrate_per_second = 50"
        ));
        assert!(paced.is_some_and(|paced| (100.0..=101.0).contains(&paced)));
        // Ten bursts are expected, and more than 30 are all but impossible.
        let bursts = messages(&format!(
            "{timed}arrival = 'poisson'\nrate_per_second = 50\nburst = 10"
        ));
        assert!(bursts.is_some_and(|bursts| (300.0..=320.0).contains(&bursts)));
        let probed = "messages = 1\n[[probes]]\noperation = 'publish'\nstop = '1s'";
        assert_eq!(messages(probed), Some(11.0));
    }

    #[test]
    fn detects_destructive_headers() {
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
