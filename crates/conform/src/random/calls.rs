//! Generates valid and invalid API calls and direct gets.

use serde_json::{Map, Value, json};

use super::generate::{Sampler, make_limits_deterministic, setting};
use super::script::Action;

/// The calls of a case.
pub(super) struct Calls {
    /// The predicted current configuration.
    config: Map<String, Value>,
    replicated: bool,
    /// On a cluster, one in N eligible calls is a leader step-down.
    step_downs: u32,
    removals: Removals,
}

/// The kinds of removal that a case may use.
///
/// If a purge by sequence empties a file store block whose tail was already removed, nats-server
/// fails to advance the block's first sequence. The stream inherits the stale value immediately or
/// a few writes later (`filestore.go`, `compactLocked`, `trackingStatesEqual`). This bug is not
/// modelled, so a file-backed case uses only one kind of removal.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Removals {
    /// All kinds.
    Any,
    /// No purge below a sequence.
    Picked,
    /// No removal of individual sequences or subjects.
    Below,
}

impl Removals {
    fn draw(sampler: &mut Sampler, config: &Map<String, Value>) -> Self {
        let in_memory = config.get("storage") == Some(&json!("memory"));
        // Sampled for memory streams too, so that the storage does not shift the later samples.
        let is_picked = sampler.one_in(2);
        if in_memory {
            Self::Any
        } else if is_picked {
            Self::Picked
        } else {
            Self::Below
        }
    }

    fn take(self, action: &Action) -> bool {
        let Action::Call(subject, body) = action else {
            return true;
        };
        let has_sequence = body.get("seq").is_some();
        let of_some = body.get("filter").is_some_and(|filter| filter != ">");
        match subject.as_str() {
            "STREAM.MSG.DELETE.S" => self != Self::Below,
            "STREAM.PURGE.S" if of_some => self != Self::Below,
            "STREAM.PURGE.S" if has_sequence => self != Self::Picked,
            _ => true,
        }
    }
}

impl Calls {
    pub(super) fn new(sampler: &mut Sampler, config: Map<String, Value>, replicated: bool) -> Self {
        Self {
            removals: Removals::draw(sampler, &config),
            config,
            replicated,
            step_downs: sampler.range(1, 12) as u32,
        }
    }

    /// Generates a call. `stored` estimates the last sequence.
    pub(super) fn call(&mut self, sampler: &mut Sampler, stored: u64) -> Action {
        let action = self.any_call(sampler, stored);
        if self.removals.take(&action) {
            action
        } else {
            call("INFO", Value::Null)
        }
    }

    fn any_call(&mut self, sampler: &mut Sampler, stored: u64) -> Action {
        let sequence = sampler.range(0, stored + 2);
        match sampler.range(0, 11) {
            0..=3 => self.update(sampler),
            4 | 5 => call("PURGE", purge(sampler, sequence)),
            6 | 7 => call("MSG.DELETE", json!({ "seq": sequence })),
            8 => call(
                "MSG.DELETE",
                sampler.pick(&[&json!({}), &Value::Null]).clone(),
            ),
            9 => call("MSG.GET", message_get(sampler, sequence)),
            10 => call("INFO", Value::Null),
            _ if !self.replicated || sampler.one_in(self.step_downs) => {
                call("LEADER.STEPDOWN", Value::Null)
            }
            _ => call("INFO", json!({ "subjects_filter": ">" })),
        }
    }

    /// Generates a full configuration update.
    fn update(&mut self, sampler: &mut Sampler) -> Action {
        let mut config = self.config.clone();
        for _ in 0..sampler.range(1, 2) {
            let (key, value) = match sampler.range(0, 6) {
                0 => ("allow_batched", json!(sampler.one_in(2))),
                1 => ("allow_atomic", json!(sampler.one_in(2))),
                2 if sampler.one_in(6) => ("storage", json!(sampler.pick(&["file", "memory"]))),
                3 if sampler.one_in(4) => ("sealed", json!(sampler.one_in(2))),
                _ => setting(sampler),
            };
            config.insert(key.to_owned(), value);
            if sampler.one_in(6) {
                config.remove(setting(sampler).0);
            }
        }
        make_limits_deterministic(&mut config);
        // The update may be rejected.
        if sampler.one_in(2) {
            self.config.clone_from(&config);
        }
        call("UPDATE", Value::Object(config))
    }

    /// A direct get.
    pub(super) fn get(&self, sampler: &mut Sampler, stored: u64) -> Action {
        if sampler.one_in(8) {
            let subject = sampler.pick(&["t.a", "t.b", "t.none", "t.*"]);
            let body = if sampler.one_in(3) {
                json!({ "batch": 2 })
            } else {
                Value::Null
            };
            return Action::Get(format!("$JS.API.DIRECT.GET.S.{subject}"), body);
        }
        let mut body = Map::new();
        for _ in 0..sampler.range(1, 3) {
            let (key, value) = get_field(sampler, stored);
            body.insert(key.to_owned(), value);
        }
        let body = match sampler.range(0, 29) {
            0 => Value::Null,
            1 => json!("{ not json"),
            _ => Value::Object(body),
        };
        Action::Get("$JS.API.DIRECT.GET.S".to_owned(), body)
    }
}

fn call(call: &str, body: Value) -> Action {
    Action::Call(format!("STREAM.{call}.S"), body)
}

fn purge(sampler: &mut Sampler, sequence: u64) -> Value {
    let filter = sampler.pick(&["t.a", "t.b", "t.*", "t.none", ">"]);
    let keep = sampler.range(0, 3);
    match sampler.range(0, 6) {
        0 => Value::Null,
        1 => json!({ "filter": filter }),
        2 => json!({ "seq": sequence }),
        3 => json!({ "keep": keep }),
        4 => json!({ "filter": filter, "seq": sequence }),
        5 => json!({ "filter": filter, "keep": keep }),
        _ => json!({ "seq": sequence, "keep": keep }),
    }
}

fn message_get(sampler: &mut Sampler, sequence: u64) -> Value {
    match sampler.range(0, 4) {
        0 | 1 => json!({ "seq": sequence }),
        2 => json!({ "last_by_subj": sampler.pick(&["t.a", "t.none"]) }),
        3 => json!({ "seq": sequence, "next_by_subj": "t.*" }),
        _ => json!({}),
    }
}

fn get_field(sampler: &mut Sampler, stored: u64) -> (&'static str, Value) {
    let sequence = sampler.range(0, stored + 2);
    match sampler.range(0, 10) {
        0..=2 => ("seq", json!(sequence)),
        3 | 4 => ("batch", json!(sampler.range(0, 5))),
        5 => ("max_bytes", json!(sampler.range(0, 120))),
        6 => (
            "next_by_subj",
            json!(sampler.pick(&["t.a", "t.*", "t.>", "t.none"])),
        ),
        7 => (
            "last_by_subj",
            json!(sampler.pick(&["t.a", "t.b", "t.none"])),
        ),
        8 => {
            let lists = [
                json!(["t.a"]),
                json!(["t.>"]),
                json!(["t.a", "t.*"]),
                json!([]),
            ];
            ("multi_last", lists[sampler.range(0, 3) as usize].clone())
        }
        9 => ("up_to_seq", json!(sequence)),
        _ => ("no_hdr", json!(sampler.one_in(2))),
    }
}
