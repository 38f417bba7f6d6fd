//! The keys that `Settings` lacks survive every way in which a scenario is copied or changed.

use serde_json::json;

use super::{Extensions, Fault, FaultAction, Resolved, Scenario, Settings, Setup, config_hash};
use crate::{Config, RunsIn, Spec};

const FILE: &str = "stream.replicas = 3\ncluster.cores = 4\n[[publishers]]\n[[publishers]]\nname = 'b'\n\
                    random_share = 0.5\n[[faults]]\naction = 'step-down'\nfrom = '1s'\n[[faults]]\n\
                    action = 'Lame Duck'\nfrom = '2s'\n";

fn scenario() -> Scenario {
    Scenario::parse("s.toml", FILE).unwrap()
}

fn fault_words(scenario: &Scenario) -> Vec<&'static str> {
    let scenario = scenario.for_world(RunsIn::Sim).unwrap();
    let faults = 0..scenario.settings.faults.len();
    faults
        .map(|index| scenario.setup().fault_word(index))
        .collect()
}

#[test]
fn reads_tables_keys_and_values() {
    let scenario = scenario();
    assert_eq!(scenario.setup().cluster().unwrap().cores, 4);
    assert_eq!(scenario.extensions().group(0).random_share, None);
    assert_eq!(scenario.extensions().group(1).random_share, Some(0.5));
    assert_eq!(scenario.settings.faults[1].action, FaultAction::Restart);
    assert_eq!(fault_words(&scenario), ["step-down", "lame-duck"]);
}

#[test]
fn copies_keep_every_key() {
    let original = scenario();
    let job = serde_json::to_string(&original.portable().unwrap()).unwrap();
    let job: crate::PortableScenario = serde_json::from_str(&job).unwrap();
    let live = original.for_world(RunsIn::Live).unwrap();
    for copy in [
        job.restore(RunsIn::Sim).unwrap(),
        live.for_world(RunsIn::Sim).unwrap(),
        Scenario::from_setup("s.toml", original.setup()).unwrap(),
    ] {
        assert_eq!(copy.setup(), original.setup());
    }
    let variant = original.resolve_variant(&original.document().unwrap());
    assert_eq!(variant.unwrap().setup(), original.setup());
}

#[test]
fn entry_points_without_extensions_refuse_them() {
    let scenario = scenario();
    assert_eq!(scenario.variant(&scenario.document().unwrap()), None);
    assert_eq!(scenario.extensions().first_key().unwrap(), "cluster");
}

#[test]
fn the_hash_covers_extensions() {
    let original = scenario();
    let plain = Setup::from(&original.settings).config_hash();
    assert_eq!(plain, config_hash(&original.settings));
    for change in [
        "cluster.cores=5",
        "publishers.1.random_share=1",
        "faults.1.lame_duck_duration=1m",
    ] {
        let mut changed = original.clone();
        changed.apply_set(&[change]).unwrap();
        assert_eq!(changed.settings, original.settings);
        assert_ne!(
            changed.setup().config_hash(),
            original.setup().config_hash()
        );
    }
}

#[test]
fn keys_follow_their_item_through_direct_changes() {
    type Edit = fn(&mut Vec<Fault>);
    let edits: [(Edit, &[&str]); 5] = [
        (
            |faults| faults.retain(|fault| fault.action != FaultAction::StepDown),
            &["lame-duck"],
        ),
        (|faults| faults.truncate(1), &["step-down"]),
        (|faults| faults.swap(0, 1), &["lame-duck", "step-down"]),
        (
            |faults| faults[1].server = Some(2),
            &["step-down", "lame-duck"],
        ),
        (
            |faults| faults[1].action = FaultAction::Kill,
            &["step-down", "kill"],
        ),
    ];
    for (edit, expected) in edits {
        let mut scenario = scenario();
        edit(&mut scenario.settings.faults);
        assert_eq!(fault_words(&scenario), expected);
        scenario.apply_set(&["seed=2"]).unwrap();
        assert_eq!(fault_words(&scenario), expected);
    }
}

#[test]
fn direct_changes_to_extensions_survive_overrides() {
    let mut scenario = scenario();
    scenario.extensions_mut().cluster.as_mut().unwrap().cores = 16;
    scenario.apply_set(&["seed=2"]).unwrap();
    assert_eq!(scenario.setup().cluster().unwrap().cores, 16);
}

#[test]
fn a_group_edited_to_equal_its_neighbour_keeps_its_own_keys() {
    let text =
        "publishers = [{ flow = 10, random_share = 0.25 }, { flow = 2, random_share = 0.75 }]";
    for flows in [[2, 2], [10, 10], [2, 5]] {
        let mut scenario = Scenario::parse("s.toml", text).unwrap();
        for (group, flow) in scenario.settings.publishers.iter_mut().zip(flows) {
            group.flow = flow;
        }
        let groups = Spec::from(&scenario).config.publishers;
        let shares: Vec<_> = groups.iter().map(|group| group.random_share).collect();
        assert_eq!(shares, [Some(0.25), Some(0.75)], "{flows:?}");
    }
}

#[test]
fn the_released_shapes_hold_every_key_of_the_config() {
    let text = format!(
        "stream.omitted = ['sources']\nraft.early_campaign = false\npolicy.ack_delay = '1ms'\n\
         server.extra.jetstream.key = 'secret'\n{FILE}"
    );
    let config = Spec::parse("s.toml", &text).unwrap().config;
    let released = Resolved::from(&config);
    assert_eq!(Config::from(released.setup()), config);
    assert_eq!(released.setup().to_document(), json!(config));
}

#[test]
fn stored_keys_without_a_field_are_kept_and_follow_their_item() {
    let stored = json!({
        "publishers": [{ "later": 1 }, { "spread": true }],
        "stream": { "later": 2 },
    });
    let extensions: Extensions = serde_json::from_value(stored.clone()).unwrap();
    assert_eq!(json!(extensions), stored);

    let before = scenario().settings;
    let mut after = before.clone();
    after.publishers.reverse();
    let moved = json!(extensions.realigned(&before, &after));
    assert_eq!(
        moved["publishers"],
        json!([{ "spread": true }, { "later": 1 }])
    );

    let error = Scenario::from_setup("s.toml", Setup::new(&before, &extensions)).unwrap_err();
    assert!(error.key.unwrap().ends_with(".later"));
}

#[test]
fn a_released_table_refuses_keys_that_it_would_drop() {
    let config = json!(Spec::parse("s.toml", FILE).unwrap().config);
    let error = serde_json::from_value::<Settings>(config).unwrap_err();
    assert!(error.to_string().contains("cannot hold cluster"), "{error}");
    let error = serde_json::from_value::<Fault>(json!({ "action": "lame-duck" })).unwrap_err();
    assert!(error.to_string().contains("cannot hold action"), "{error}");
}

/// Until the config has a key without a released field, `stream.max_age` and `flow` take that route here.
#[test]
fn keys_without_a_field_reach_the_config() {
    let stored =
        json!({ "stream": { "max_age": "1h" }, "publishers": [{}, { "flow": 7, "spread": true }] });
    let extensions: Extensions = serde_json::from_value(stored).unwrap();
    let config = Config::from(Setup::new(&scenario().settings, &extensions));
    assert_eq!(json!(config.stream.max_age), "1h");
    let groups = config.publishers.iter();
    let keys: Vec<_> = groups.map(|group| (group.flow, group.spread)).collect();
    assert_eq!(keys, [(100, None), (7, Some(true))]);
}
