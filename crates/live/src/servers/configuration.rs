//! Translates scenario settings into nats-server configuration.

use serde_json::{Value, json};

use tidegate_core::machine::Time;
use tidegate_scenario::{Config, DiskSettings, Fault, SECRET_PREFIX, ServerSettings, SyncPolicy};

/// Returns local server configuration for the
/// [`SETTINGS_OF_REAL_SERVERS`](tidegate_scenario::SETTINGS_OF_REAL_SERVERS) that differ from their
/// defaults. It may be empty.
pub fn configuration(config: &Config) -> String {
    render(&options(config))
}

/// Like [`configuration`], with the `own` options of one server, which take precedence.
pub fn configuration_with(config: &Config, own: &Value) -> String {
    let mut options = options(config);
    merge(&mut options, own);
    render(&options)
}

/// The server options that a scenario asks for. Its own keys take precedence over `server.extra`.
pub(super) fn options(config: &Config) -> Value {
    let server = config.server.clone().unwrap_or_default();
    let disk = config.disk.clone().unwrap_or_default();
    let defaults = keyed(&ServerSettings::default(), &DiskSettings::default());
    let changed = keyed(&server, &disk).into_iter();
    let mut keys: Vec<_> = changed.filter(|key| !defaults.contains(key)).collect();
    keys.extend(
        config
            .local_max_payload()
            .map(|limit| ("max_payload", json!(limit.0))),
    );
    if let Some(timing) = config.faults.iter().find_map(Fault::lame_duck) {
        keys.push(("lame_duck_grace_period", duration(timing.grace)));
        keys.push(("lame_duck_duration", duration(timing.duration)));
    }
    let mut options = Value::from(config.server_options().cloned().unwrap_or_default());
    for (path, value) in keys {
        let nested = path
            .rsplit('.')
            .fold(value, |value, key| json!({ key: value }));
        merge(&mut options, &nested);
    }
    options
}

/// The variables that stand for redacted settings, quoted. The server parses a variable as configuration, so it would
/// otherwise read `1234` as a number and end `a;b` at the semicolon.
pub fn quoted_secrets() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().filter_map(|(name, value)| {
        let name = name.into_string().ok()?;
        let quoted = json!(value.to_str()?).to_string();
        name.starts_with(SECRET_PREFIX).then_some((name, quoted))
    })
}

fn keyed(server: &ServerSettings, disk: &DiskSettings) -> [(&'static str, Value); 9] {
    let sync = if disk.sync == SyncPolicy::Always {
        json!("always")
    } else {
        duration(disk.sync_interval.0)
    };
    [
        (
            "jetstream.limits.batch.max_inflight_per_stream",
            json!(server.batches_per_stream),
        ),
        (
            "jetstream.limits.batch.max_inflight_total",
            json!(server.batches_per_server),
        ),
        (
            "jetstream.limits.batch.max_msgs",
            json!(server.atomic_batch_messages),
        ),
        (
            "jetstream.limits.batch.timeout",
            duration(server.batch_idle_timeout.0),
        ),
        ("jetstream.max_buffered_msgs", json!(server.ingest_messages)),
        ("jetstream.max_buffered_size", json!(server.ingest_bytes.0)),
        ("jetstream.sync_interval", sync),
        ("max_pending", json!(server.max_pending.0)),
        ("write_deadline", duration(server.write_deadline.0)),
    ]
}

fn duration(time: Time) -> Value {
    json!(format!("{}ns", time.as_nanos()))
}

/// Adds the keys of `more` to `options`. In a configuration file, a second block would replace the first.
pub(super) fn merge(options: &mut Value, more: &Value) {
    match (options, more) {
        (Value::Object(block), Value::Object(keys)) => {
            for (key, value) in keys {
                merge(block.entry(key).or_insert(Value::Null), value);
            }
        }
        (options, more) => options.clone_from(more),
    }
}

/// Writes options in the server's configuration language, one top-level key per line.
pub(super) fn render(options: &Value) -> String {
    entries(options).map(|entry| entry + "\n").collect()
}

fn entries(block: &Value) -> impl Iterator<Item = String> {
    block.as_object().into_iter().flatten().map(|(key, value)| {
        let key = if is_name(key) && key != "include" {
            key.clone()
        } else {
            json!(key).to_string()
        };
        let separator = if value.is_object() { "" } else { ":" };
        format!("{key}{separator} {}", literal(value))
    })
}

fn literal(value: &Value) -> String {
    match value {
        Value::Object(_) => format!("{{ {} }}", entries(value).collect::<Vec<_>>().join(", ")),
        Value::Array(items) => {
            format!(
                "[{}]",
                items.iter().map(literal).collect::<Vec<_>>().join(", ")
            )
        }
        // The server reads the variable itself, so a secret is never written to a file.
        Value::String(text) => match text.strip_prefix("env://").filter(|name| is_name(name)) {
            Some(name) => format!("${name}"),
            None => value.to_string(),
        },
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_scenario::{SETTINGS_OF_REAL_SERVERS, Spec};

    fn with(sections: &str) -> String {
        let text = format!("format = 1\nabout = \"x\"\n[[publishers]]\n{sections}");
        render(&options(&Spec::parse("x.toml", &text).unwrap().config))
    }

    #[test]
    fn writes_only_changed_settings() {
        assert_eq!(with("[server]\n[disk]\nwrite_latency = \"1ms\"\n"), "");
        for key in SETTINGS_OF_REAL_SERVERS {
            let (section, name) = key.split_once('.').unwrap();
            let (value, written) = match name {
                "atomic_batch_messages" => ("7", "max_msgs: 7"),
                "batch_idle_timeout" => ("\"700ms\"", "timeout: \"700000000ns\""),
                "batches_per_server" => ("7", "max_inflight_total: 7"),
                "batches_per_stream" => ("7", "max_inflight_per_stream: 7"),
                "ingest_bytes" => ("\"2KiB\"", "max_buffered_size: 2048"),
                "ingest_messages" => ("7", "max_buffered_msgs: 7"),
                "max_pending" => ("\"2KiB\"", "max_pending: 2048\n"),
                "write_deadline" => ("\"2s\"", "write_deadline: \"2000000000ns\"\n"),
                "sync_interval" => ("\"5s\"", "sync_interval: \"5000000000ns\""),
                "sync" => ("\"always\"", "sync_interval: \"always\""),
                other => panic!("{other}"),
            };
            let text = with(&format!("[{section}]\n{name} = {value}\n"));
            assert!(text.contains(written), "{key}: {text}");
        }
    }

    #[test]
    fn merges_extra_options() {
        let text = with(
            "[server]\ningest_messages = 9\n[server.extra]\njetstream = { cipher = 'aes', key = 'env://KEY' }\n\
             mappings = { 'a.>' = ['b\"'] }",
        );
        let jetstream = "jetstream { cipher: \"aes\", key: $KEY, max_buffered_msgs: 9 }";
        assert_eq!(
            text,
            format!("{jetstream}\nmappings {{ \"a.>\": [\"b\\\"\"] }}\n")
        );
    }

    #[test]
    fn nests_blocks() {
        let server =
            "[server]\nbatches_per_stream = 7\nbatches_per_server = 8\ningest_messages = 9\n";
        let batch = "limits { batch { max_inflight_per_stream: 7, max_inflight_total: 8 } }";
        let text = format!("jetstream {{ {batch}, max_buffered_msgs: 9 }}\n");
        assert_eq!(with(server), text);
    }
}
