//! Translates scenario settings into nats-server configuration.

use tidegate_scenario::{DiskSettings, ServerSettings, Settings, SyncPolicy};

/// Returns local server configuration for the
/// [`SETTINGS_OF_REAL_SERVERS`](tidegate_scenario::SETTINGS_OF_REAL_SERVERS) that differ from their
/// defaults. It may be empty.
pub fn configuration(settings: &Settings) -> String {
    let server = settings.server.clone().unwrap_or_default();
    let default = ServerSettings::default();
    let mut batch = Vec::new();
    if server.batches_per_stream != default.batches_per_stream {
        batch.push(format!(
            "max_inflight_per_stream: {}",
            server.batches_per_stream
        ));
    }
    if server.batches_per_server != default.batches_per_server {
        batch.push(format!("max_inflight_total: {}", server.batches_per_server));
    }
    if server.atomic_batch_messages != default.atomic_batch_messages {
        batch.push(format!("max_msgs: {}", server.atomic_batch_messages));
    }
    if server.batch_idle_timeout != default.batch_idle_timeout {
        let timeout = server.batch_idle_timeout.0.as_nanos();
        batch.push(format!("timeout: \"{timeout}ns\""));
    }
    let mut jetstream = Vec::new();
    if !batch.is_empty() {
        jetstream.push(format!("limits {{ batch {{ {} }} }}", batch.join(", ")));
    }
    if server.ingest_messages != default.ingest_messages {
        jetstream.push(format!("max_buffered_msgs: {}", server.ingest_messages));
    }
    if server.ingest_bytes != default.ingest_bytes {
        jetstream.push(format!("max_buffered_size: {}", server.ingest_bytes.0));
    }
    let default_disk = DiskSettings::default();
    let disk = settings.disk.as_ref().unwrap_or(&default_disk);
    if disk.sync == SyncPolicy::Always {
        jetstream.push("sync_interval: always".to_owned());
    } else if disk.sync_interval != default_disk.sync_interval {
        let interval = disk.sync_interval.0.as_nanos();
        jetstream.push(format!("sync_interval: \"{interval}ns\""));
    }
    let mut lines = String::new();
    if !jetstream.is_empty() {
        lines += &format!("jetstream {{ {} }}\n", jetstream.join(", "));
    }
    if let Some(limit) = settings.local_max_payload() {
        lines += &format!("max_payload: {}\n", limit.0);
    }
    if server.max_pending != default.max_pending {
        lines += &format!("max_pending: {}\n", server.max_pending.0);
    }
    if server.write_deadline != default.write_deadline {
        let deadline = server.write_deadline.0.as_nanos();
        lines += &format!("write_deadline: \"{deadline}ns\"\n");
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_scenario::{SETTINGS_OF_REAL_SERVERS, Scenario};

    fn with(sections: &str) -> String {
        let text = format!("format = 1\nabout = \"x\"\n[[publishers]]\n{sections}");
        configuration(&Scenario::parse("x.toml", &text).unwrap().settings)
    }

    #[test]
    fn each_setting_of_a_real_server_is_written_and_no_default() {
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
                "sync" => ("\"always\"", "sync_interval: always"),
                other => panic!("{other}"),
            };
            let text = with(&format!("[{section}]\n{name} = {value}\n"));
            assert!(text.contains(written), "{key}: {text}");
        }
    }

    #[test]
    fn several_settings_are_parted() {
        let server =
            "[server]\nbatches_per_stream = 7\nbatches_per_server = 8\ningest_messages = 9\n";
        let batch = "limits { batch { max_inflight_per_stream: 7, max_inflight_total: 8 } }";
        let text = format!("jetstream {{ {batch}, max_buffered_msgs: 9 }}\n");
        assert_eq!(with(server), text);
    }
}
