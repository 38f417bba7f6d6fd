//! Format 2 defaults, spellings, and how overrides interact with them.

use super::*;

fn load(group: &str, overrides: &[&str]) -> Result<Spec, InputError> {
    let overrides: Vec<String> = overrides.iter().map(ToString::to_string).collect();
    Spec::load_text(
        "f.toml",
        &format!("[[publishers]]\n{group}"),
        RunsIn::Sim,
        &overrides,
    )
}

#[test]
fn stop_sets_the_length_in_format_2_only() {
    for (group, format, expected) in [
        ("", "format=1", (10_000, 1, "10m")),
        ("", "format=2", (u32::MAX, 0, "3905s")),
        ("messages = 7", "format=2", (7, 1, "3905s")),
        ("batches = 0\nstop = '1s'", "format=2", (10_000, 0, "3905s")),
        (
            "[only.sim]\ntime_limit = '1s'",
            "format=2",
            (u32::MAX, 0, "1s"),
        ),
    ] {
        let overrides = [format, "publishers.0.stop=1h"];
        let config = load(group, &overrides).unwrap().config;
        let first = &config.publishers[0];
        assert_eq!(
            (
                first.messages,
                first.batches,
                &*config.time_limit.to_string()
            ),
            expected
        );
        let mut later = load(group, &[]).unwrap();
        later.apply_set(&overrides).unwrap();
        assert_eq!(later.config, config);
        assert_eq!(Spec::from_config("", &config).unwrap().config, config);
    }
}

#[test]
fn overrides_and_edits_survive_target_change() {
    let mut scenario = load(
        "[[publishers]]\nstop = '1s'\n[only.live]\nseed = 9",
        &["publishers.*.flow=50"],
    )
    .unwrap();
    scenario.config.publishers[0].count = 3;
    scenario.config.publishers[1].stop = None;
    scenario.config.stream.replicas = 3;
    scenario
        .apply_set(&["stream.subjects.0=tidegate.*"])
        .unwrap();
    scenario.config.publishers[1].count = 4;
    let live = scenario.for_world(RunsIn::Live).unwrap();
    let groups = live.config.publishers.iter();
    let groups: Vec<_> = groups.map(|it| (it.count, it.flow, it.messages)).collect();
    assert_eq!(groups, [(3, 50, 10_000), (4, 50, 10_000)]);
    assert_eq!((live.config.seed, live.config.stream.replicas), (9, 3));
    assert_eq!(
        live.overrides()
            .map(crate::Override::text)
            .collect::<Vec<_>>(),
        ["publishers.*.flow=50", "stream.subjects.0=tidegate.*"]
    );
    assert!(live.is_explicit("seed") && live.is_explicit("publishers.1.flow"));
    assert!(!scenario.is_explicit("seed") && !live.is_explicit("publishers.*.messages"));
    assert_eq!(live.for_world(RunsIn::Sim).unwrap().config, scenario.config);
}

#[test]
fn overrides_repair_a_file_and_are_not_blamed_for_its_errors() {
    assert!(load("flow = 0\n[only.live]", &["publishers.0.flow=1"]).is_ok());
    assert!(load("flow = 5", &["publishers.0.client=publish"]).is_ok());
    assert_eq!(load("flow = 0", &["seed=2"]).unwrap_err().line, Some(2));
    assert_eq!(
        load("", &["seed=-2"]).unwrap_err().file,
        "f.toml with --set seed=-2"
    );
}

#[test]
fn a_replay_file_sets_length_and_sizes_and_is_read_once() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "time,size\n0,20\n3600,64MiB\n").unwrap();
    let group = format!(
        "arrival = 'replay'\ntimestamps = '{}'",
        file.path().display()
    );
    let mut scenario = load(&group, &["publishers.0.timestamps.share=deal"]).unwrap();
    drop(file);
    scenario.apply_set(&["seed=2"]).unwrap();
    let size = |it: &Spec| it.config.publishers[0].moments.as_ref().unwrap().size(0);
    assert_eq!(size(&scenario), Some(20));
    assert_eq!(scenario.config.publishers[0].payload.smallest(), Bytes(20));
    assert_eq!(scenario.config.time_limit.to_string(), "3905s");
    assert!(Spec::from_config("", &scenario.config.clone().with_digests()).is_ok());
    let error = scenario
        .apply_set(&["publishers.0.message_ids=true"])
        .unwrap_err();
    assert!(error.message.contains("max_payload"), "{error}");
    scenario.apply_set(&["publishers.0.payload=64"]).unwrap();
    assert_eq!(size(&scenario), None);
    let replay = scenario.config.publishers[0].moments.as_mut().unwrap();
    *replay = replay.sped_up(2.0);
    scenario.apply_set(&["seed=3"]).unwrap();
    assert_eq!(scenario.config.time_limit.to_string(), "2105s");
}

#[test]
fn an_api_objective_adds_a_probe_if_there_is_none() {
    for (more, slo, expected) in [
        ("", "p99<2s", vec![]),
        ("", "api_p99<2s", vec![ProbeOperation::Info]),
        (
            "[[probes]]\noperation = 'purge'",
            "api_p99<2s",
            vec![ProbeOperation::Purge],
        ),
    ] {
        let probes = load(more, &[&format!("expect.slo={slo}")])
            .unwrap()
            .config
            .probes;
        let operations: Vec<_> = probes.iter().map(|probe| probe.operation).collect();
        assert_eq!(operations, expected);
    }
}

#[test]
fn spellings_equal_their_canonical_form() {
    for (key, spelling, canonical) in [
        ("publishers.0.messages", "1e6", "1000000"),
        ("publishers.0.count", "1.5k", "1500"),
        (
            "publishers.0.payload",
            "[{ size = 1024 }]",
            "[{ size = '1KiB' }]",
        ),
        ("publishers.0.client", "JetStream_Async", "jetstream-async"),
        ("publishers.0.rate_per_second", "10k/s", "10000"),
        ("stream.no_ack", "True", "true"),
        (
            "stream",
            "{ max_bytes = -1, max_messages = 'Unlimited' }",
            "{}",
        ),
        ("warm_up", "AUTO", "auto"),
        ("warm_up", "0", "0s"),
        ("expect.slo", "['p99<1s', 'loss=0']", "p99<1s,loss=0"),
    ] {
        let with = |value| {
            load(
                "arrival = 'Poisson'\nrate_per_second = 1",
                &[&format!("{key}={value}")],
            )
            .unwrap()
            .config
        };
        assert_eq!(with(spelling), with(canonical));
    }
}
