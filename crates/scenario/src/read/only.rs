//! `[only.sim]` and `[only.live]`: settings that apply to one world.
//!
//! Tables are merged into the rest of the file key by key; other values replace it.

use serde_json::{Map, Value};

use crate::check::shape::{not_a_table, unknown};
use crate::error::Problem;
use crate::path::KeyPath;

/// The top-level key.
pub(crate) const ONLY: &str = "only";
/// Keys that cannot differ between worlds.
pub(crate) const SHARED_KEYS: [&str; 2] = ["format", "about"];

/// Where a scenario runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RunsIn {
    /// The simulator, including `tidegate serve`.
    Sim,
    /// Real servers.
    Live,
}

impl RunsIn {
    /// Both worlds.
    pub const ALL: [Self; 2] = [Self::Sim, Self::Live];

    /// The name used in scenario files.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Sim => "sim",
            Self::Live => "live",
        }
    }

    /// The path of this world's table.
    pub(crate) fn path(self) -> KeyPath {
        KeyPath::root().key(ONLY).key(self.word())
    }
}

/// A document with one world's table merged in.
pub(crate) struct Merged {
    pub(crate) value: Value,
    /// The keys taken from that table.
    pub(crate) keys: Vec<KeyPath>,
}

/// Merges the table for `target` from `only` into `base`.
///
/// # Errors
/// `only` is not a table, names an unknown world, or sets a key that both worlds share.
pub(crate) fn merged(
    base: &Value,
    only: Option<&Value>,
    target: RunsIn,
) -> Result<Merged, Problem> {
    let mut merged = Merged {
        value: base.clone(),
        keys: Vec::new(),
    };
    let Some(only) = only else {
        return Ok(merged);
    };
    let root = KeyPath::root().key(ONLY);
    let tables = only.as_object().ok_or_else(|| not_a_table(only, &root))?;
    let words = RunsIn::ALL.map(|target| (target.word().to_owned(), Value::Null));
    let known: Map<_, _> = words.into_iter().collect();
    if let Some(name) = tables.keys().find(|name| !known.contains_key(*name)) {
        return Err(unknown(name, &known, &root));
    }
    let Some(over) = tables.get(target.word()) else {
        return Ok(merged);
    };
    let path = target.path();
    let configured = over.as_object().ok_or_else(|| not_a_table(over, &path))?;
    if let Some(name) = SHARED_KEYS
        .into_iter()
        .find(|name| configured.contains_key(*name))
    {
        let message = "cannot differ between sim and live; move it to the top of the file";
        return Err(Problem::new(path.key(name), message));
    }
    overlay(&mut merged.value, over, &KeyPath::root(), &mut merged.keys);
    Ok(merged)
}

fn overlay(base: &mut Value, over: &Value, path: &KeyPath, keys: &mut Vec<KeyPath>) {
    match (base, over) {
        (Value::Object(base), Value::Object(over)) => {
            for (name, over) in over {
                let base = base.entry(name.clone()).or_insert(Value::Null);
                overlay(base, over, &path.key(name), keys);
            }
        }
        (base, over) => {
            *base = over.clone();
            keys.push(path.clone());
        }
    }
}

impl Merged {
    /// Moves `problem` under `only.<world>` if its key came from there.
    pub(crate) fn in_file(keys: &[KeyPath], target: RunsIn, problem: Problem) -> Problem {
        let matches = |key: &KeyPath| key.is_prefix_of(&problem.path);
        if !keys.iter().any(matches) {
            return problem;
        }
        Problem {
            path: target.path().join(&problem.path),
            ..problem
        }
    }
}
