//! Loads a [`Spec`] from a file or text, and applies overrides to it.
//!
//! Loading parses the TOML, merges the world's `[only.*]` table, applies overrides, and then
//! resolves the resulting `draft`. This module attributes each error to its line or override.

pub(crate) mod draft;
pub(crate) mod format;
pub(crate) mod lines;
pub(crate) mod only;
pub(crate) mod protocol;
pub(crate) mod set;
pub(crate) mod shorthand;
pub(crate) mod spelling;
pub(crate) mod text;

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use self::draft::{Draft, Edit, Invalid, Replays, check_overrides};
use self::lines::{Lines, line_at, value_and_lines};
use self::only::{Merged, ONLY, RunsIn, merged};
use self::protocol::{NATS, take_protocol};
use self::spelling::normalize;
use super::check::check_keys_written;
use super::error::{InputError, Problem};
use super::path::KeyPath;
use super::redact::is_secret_name;
use super::shown::{shown, shown_file};
use super::{Calibration, Config, Override};

const MAX_FILE_BYTES: u64 = 1 << 20;

/// A checked scenario, together with what its author wrote.
///
/// Some defaults depend on other keys, so an override resolves the written keys again. Direct changes to `config` are
/// kept when that happens.
#[derive(Clone, Debug, PartialEq)]
pub struct Spec {
    /// The file name, as given by the user.
    pub file: String,
    /// Every key, with defaults filled in.
    pub config: Config,
    pub(super) source: Arc<Source>,
    pub(super) runs_in: RunsIn,
    /// The keys taken from this world's `[only.*]` table.
    pub(super) only: Vec<KeyPath>,
    pub(super) draft: Arc<Draft>,
    /// All keys as last resolved, used to detect direct changes.
    pub(super) resolved: Arc<Value>,
}

/// A parsed file, shared by all scenarios derived from it.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Source {
    /// The document without its `only` table.
    base: Value,
    only: Option<Value>,
    lines: Lines,
}

impl Source {
    fn locate(&self, problem: Problem, file: &str) -> InputError {
        let line = self.lines.of(&problem.path);
        problem.into_error(file, line)
    }
}

impl Spec {
    /// Loads the file at `path` for `target`. The `key=value` overrides (see
    /// [`Spec::apply_set`]) are applied before defaults and validation.
    ///
    /// # Errors
    /// The file is unreadable, not text or larger than 1 MiB; the scenario or an override is
    /// invalid; or a replay file is missing or invalid.
    pub fn load(path: &str, target: RunsIn, overrides: &[String]) -> Result<Self, InputError> {
        let text = read_text(path)?;
        let folder = Path::new(path).parent().unwrap_or_else(|| Path::new(""));
        Self::from_text(path, &text, target, overrides, Replays::relative_to(folder))
    }

    /// Like [`Spec::load`], for text that errors refer to as `name`. Replay files are relative
    /// to the working directory.
    ///
    /// # Errors
    /// The scenario, an override or a replay file is invalid.
    pub fn load_text(
        name: &str,
        text: &str,
        target: RunsIn,
        overrides: &[String],
    ) -> Result<Self, InputError> {
        Self::from_text(name, text, target, overrides, Replays::relative_to(""))
    }

    /// Loads the file at `path` for the simulator.
    ///
    /// # Errors
    /// See [`Spec::load`].
    pub fn read(path: &str) -> Result<Self, InputError> {
        Self::read_for(path, RunsIn::Sim)
    }

    /// Loads the file at `path` for `target`.
    ///
    /// # Errors
    /// See [`Spec::load`].
    pub fn read_for(path: &str, target: RunsIn) -> Result<Self, InputError> {
        Self::load(path, target, &[])
    }

    /// Parses and validates `text` for the simulator, without reading replay files. Errors refer
    /// to the text as `file`.
    ///
    /// # Errors
    /// The text is not TOML, a key is unknown, missing or out of range, or keys conflict.
    pub fn parse(file: &str, text: &str) -> Result<Self, InputError> {
        Self::parse_for(file, text, RunsIn::Sim)
    }

    /// Parses `text` for `target`. The other world's `[only.*]` table is validated too.
    ///
    /// # Errors
    /// See [`Spec::parse`].
    pub fn parse_for(file: &str, text: &str, target: RunsIn) -> Result<Self, InputError> {
        Self::from_text(file, text, target, &[], Replays::default())
    }

    /// Builds a scenario in which every value is explicit. Errors name `file` and no line.
    ///
    /// # Errors
    /// A value is out of range, or keys conflict.
    pub fn from_config(file: &str, config: &Config) -> Result<Self, InputError> {
        Self::from_document(file, config.to_document_with_secrets())
    }

    pub(super) fn from_document(file: &str, written: Value) -> Result<Self, InputError> {
        let file = shown_file(file);
        let mut draft = Draft {
            written,
            ..Draft::default()
        };
        let config = draft
            .resolve()
            .map_err(|why| blame_overrides(why, &file, &[]))?;
        Ok(Self::assemble(file, config, draft, RunsIn::Sim))
    }

    /// A scenario that has no source text.
    pub(super) fn assemble(file: String, config: Config, draft: Draft, target: RunsIn) -> Self {
        Self {
            file,
            resolved: Arc::new(config.to_document_with_secrets()),
            config,
            source: Arc::default(),
            runs_in: target,
            only: Vec::new(),
            draft: Arc::new(draft),
        }
    }

    /// The same file, resolved again.
    fn reassemble(&self, config: Config, draft: Draft, target: RunsIn) -> Self {
        Self {
            source: Arc::clone(&self.source),
            only: self.only.clone(),
            ..Self::assemble(self.file.clone(), config, draft, target)
        }
    }

    /// Applies `key=value` overrides, as `--set` does. The key is a dotted path such as
    /// `publishers.0.flow` or `publishers.*.flow`, and the value is TOML or bare text.
    ///
    /// Defaults are then resolved again, as if the file contained the new values. Direct changes to
    /// [`Spec::config`] are kept, and replay files that are already loaded are reused.
    ///
    /// # Errors
    /// An override is malformed or makes the scenario invalid. The scenario is then unchanged.
    pub fn apply_set<S: AsRef<str>>(&mut self, changes: &[S]) -> Result<(), InputError> {
        if changes.is_empty() {
            return Ok(());
        }
        let edits = as_edits(changes)?;
        let mut draft = self.current_draft()?;
        draft.apply(&edits)?;
        let resolved = draft
            .resolve()
            .and_then(|resolved| check_overrides(resolved, &edits))
            .map_err(|why| blame_overrides(why, &self.file, &edits))?;
        *self = self.reassemble(resolved, draft, self.runs_in);
        Ok(())
    }

    /// The same scenario with the `[only.*]` table of `target`. Overrides and direct changes to
    /// [`Spec::config`] carry over.
    ///
    /// # Errors
    /// A change or a replay file is invalid in that world.
    pub fn for_world(&self, target: RunsIn) -> Result<Self, InputError> {
        let has_same_defaults =
            self.source.only.is_none() && Calibration::selected(&self.draft.written).is_none();
        if target == self.runs_in || has_same_defaults {
            let draft = if target == self.runs_in {
                Arc::clone(&self.draft)
            } else {
                Arc::new(Draft {
                    is_live: target == RunsIn::Live,
                    ..Draft::clone(&self.draft)
                })
            };
            return Ok(Self {
                runs_in: target,
                draft,
                ..self.clone()
            });
        }
        let mut draft = self.current_draft()?;
        if self.source.only.is_none() {
            draft.is_live = target == RunsIn::Live;
            let resolved = draft
                .resolve()
                .map_err(|why| blame_overrides(why, &self.file, &[]))?;
            return Ok(self.reassemble(resolved, draft, target));
        }
        Self::from_source(
            &self.file,
            &self.source,
            target,
            &draft.edits,
            draft.replays,
        )
    }

    /// The overrides applied so far, in order.
    pub fn overrides(&self) -> impl Iterator<Item = &Override> {
        self.draft.edits.iter().filter_map(Edit::as_override)
    }

    /// Whether an override sets `key`, a dotted path in which `*` matches any item of a list.
    pub fn is_overridden(&self, key: &str) -> bool {
        self.overrides()
            .any(|change| change.value_of(key).is_some())
    }

    /// Whether the file or an override sets `key`, a dotted path such as `publishers.0.messages`.
    /// `*` matches any item of a list.
    pub fn is_explicit(&self, key: &str) -> bool {
        KeyPath::parse(key).is_some_and(|path| path.exists_in(&self.draft.written))
    }

    /// Whether it was parsed from text, rather than built from settings.
    pub(super) fn has_source(&self) -> bool {
        !self.source.base.is_null()
    }

    /// Whether the file itself sets `key`, a dotted path such as `stream.replicas`.
    pub fn says(&self, key: &str) -> bool {
        let only = format!("{}.{key}", self.runs_in.path().dotted());
        self.source.lines.has(key) || self.source.lines.has(&only)
    }

    fn from_text(
        file: &str,
        text: &str,
        target: RunsIn,
        overrides: &[String],
        replays: Replays,
    ) -> Result<Self, InputError> {
        let file = shown_file(file);
        let (mut base, lines) = parse_toml(&file, text)?;
        take_protocol(&mut base, &lines, &file, NATS)?;
        let only = base.as_object_mut().and_then(|base| base.remove(ONLY));
        let source = Arc::new(Source { base, only, lines });
        let edits = as_edits(overrides)?;
        let scenario = Self::from_source(&file, &source, target, &edits, replays)?;
        for other in RunsIn::ALL {
            if other != target && source.only.is_some() {
                // The overrides target this world. They may repair the other but need not suit it.
                let check =
                    |edits| Self::from_source(&file, &source, other, edits, Replays::default());
                check(&[]).or_else(|error| check(&edits).map_err(|_| error))?;
            }
        }
        Ok(scenario)
    }

    fn from_source(
        file: &str,
        source: &Arc<Source>,
        target: RunsIn,
        edits: &[Edit],
        replays: Replays,
    ) -> Result<Self, InputError> {
        let Merged { mut value, keys } = merged(&source.base, source.only.as_ref(), target)
            .map_err(|problem| source.locate(problem, file))?;
        normalize(&mut value);
        let in_file = |problem| source.locate(Merged::in_file(&keys, target, problem), file);
        let mut original = Draft {
            written: value,
            is_live: target == RunsIn::Live,
            replays,
            ..Draft::default()
        };
        let mut draft = original.clone();
        draft.apply(edits)?;
        normalize(&mut draft.written);
        check_keys_written(&original.written)
            .or_else(|problem| check_keys_written(&draft.written).map_err(|_| problem))
            .map_err(in_file)?;
        let resolved = draft
            .resolve()
            .and_then(|resolved| check_overrides(resolved, edits));
        let resolved = resolved.map_err(|why| {
            let is_in_file = edits.is_empty() || original.resolve().is_err_and(|own| own == why);
            match why {
                Invalid::Key(problem) if is_in_file => in_file(problem),
                why => blame_overrides(why, file, edits),
            }
        })?;
        Ok(Self {
            source: Arc::clone(source),
            only: keys,
            ..Self::assemble(file.to_owned(), resolved, draft, target)
        })
    }

    /// The draft, including any direct changes to `settings` since it was last resolved.
    pub(super) fn current_draft(&self) -> Result<Draft, InputError> {
        let mut draft = Draft::clone(&self.draft);
        draft.replays.adopt(&self.config);
        let current = self.config.to_document_with_secrets();
        if current != *self.resolved {
            draft.apply(&[Edit::Direct(Arc::clone(&self.resolved), Arc::new(current))])?;
        }
        Ok(draft)
    }

    /// Attributes `problem` to the override or the line that set its key.
    pub(super) fn refuse(&self, problem: Problem) -> InputError {
        let mut overridden = self.draft.overridden.iter().rev();
        match overridden.find(|(path, _)| path.overlaps(&problem.path)) {
            Some((_, set)) => problem.into_error(&format!("{} with {set}", self.file), None),
            None => {
                let problem = Merged::in_file(&self.only, self.runs_in, problem);
                self.source.locate(problem, &self.file)
            }
        }
    }
}

/// Reads a text file of at most 1 MiB.
pub(super) fn read_text(path: &str) -> Result<String, InputError> {
    let error = |line, message: &str| {
        Problem::new(KeyPath::root(), message).into_error(&shown_file(path), line)
    };
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|why| error(None, &format!("cannot be read: {why}")))?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(error(
            None,
            "is larger than 1 MiB, the largest file allowed",
        ));
    }
    let text = text::decode(&bytes).map_err(|line| error(Some(line), "is not UTF-8 text"))?;
    Ok(text.to_string())
}

/// Parses TOML, keeping the line of each key.
pub(super) fn parse_toml(file: &str, text: &str) -> Result<(Value, Lines), InputError> {
    let document = toml_edit::Document::parse(text).map_err(|error| InputError {
        file: file.to_owned(),
        line: error.span().map(|span| line_at(text, span.start)),
        key: None,
        message: format!("is not valid TOML: {}", syntax_advice(text, &error)),
    })?;
    value_and_lines(text, document.as_table())
        .map_err(|(problem, line)| problem.into_error(file, Some(line)))
}

fn as_edits<S: AsRef<str>>(overrides: &[S]) -> Result<Vec<Edit>, InputError> {
    let parsed = overrides.iter().map(|text| text.as_ref().parse());
    parsed.map(|change| change.map(Edit::Set)).collect()
}

fn blame_overrides(why: Invalid, file: &str, edits: &[Edit]) -> InputError {
    let overrides = edits.iter().filter_map(Edit::as_override);
    let flags: Vec<String> = overrides.map(Override::label).collect();
    match why {
        Invalid::Replay(error) => error,
        Invalid::Key(problem) if flags.is_empty() => problem.into_error(file, None),
        Invalid::Key(problem) => {
            problem.into_error(&format!("{file} with {}", flags.join(" ")), None)
        }
    }
}

pub(super) fn hash_of(value: &Value) -> u64 {
    let mut text = String::new();
    write_sorted(value, &mut text);
    xxh3_64(text.as_bytes())
}

/// Writes JSON with object keys in byte order, whatever order the map keeps.
fn write_sorted(value: &Value, text: &mut String) {
    match value {
        Value::Object(object) => {
            let mut entries: Vec<_> = object.iter().collect();
            entries.sort_by_key(|(name, _)| name.as_str());
            text.push('{');
            for (name, value) in entries {
                text.push_str(&Value::from(name.as_str()).to_string());
                text.push(':');
                write_sorted(value, text);
                text.push(',');
            }
            text.push('}');
        }
        Value::Array(items) => {
            text.push('[');
            for item in items {
                write_sorted(item, text);
                text.push(',');
            }
            text.push(']');
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            text.push_str(&value.to_string());
        }
    }
}

/// Explains a TOML syntax error, with the corrected line where the mistake is a common one.
fn syntax_advice(text: &str, error: &toml_edit::TomlError) -> String {
    let line = error
        .span()
        .and_then(|span| text.lines().nth(line_at(text, span.start) - 1));
    let line = line.and_then(|line| line.split('#').next()).unwrap_or("");
    if line.contains(['“', '”', '‘', '’']) {
        return "replace the typographic quotes with straight quotes (\")".to_owned();
    }
    if let Some(c) = line
        .chars()
        .find(|c| matches!(c, '\u{a0}' | '\u{200b}' | '\u{202f}' | '\u{feff}'))
    {
        return format!("remove the invisible character U+{:04X}", u32::from(c));
    }
    // Only plain words are echoed, since a URL could contain a password.
    let is_plain = |text: &str| {
        !text.is_empty()
            && text
                .chars()
                .all(|c| c.is_alphanumeric() || "._-/ ".contains(c))
    };
    if let Some((key, value)) = line
        .split_once('=')
        .map(|(key, value)| (key.trim(), value.trim()))
        && is_plain(key)
        && is_plain(value)
        && value.parse::<toml_edit::Value>().is_err()
    {
        let value = if is_secret_name(key) { "…" } else { value };
        return format!(
            "the value needs quotes; write `{} = \"{}\"`",
            shown(key),
            shown(value)
        );
    }
    let lines: Vec<String> = error.message().lines().map(shown).collect();
    lines.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPLAYS: &str = "format = 1\nabout = \"x\"\n[[publishers]]\nname = \"a\"\n[[publishers]]\n\
                           arrival = \"replay\"\ntimestamps = \"moments.txt\"\n";

    fn folder(moments: &str) -> (tempfile::TempDir, String) {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("moments.txt"), moments).unwrap();
        let file = folder.path().join("x.toml");
        std::fs::write(&file, REPLAYS).unwrap();
        let file = file.to_str().unwrap().to_owned();
        (folder, file)
    }

    fn replayed_times(scenario: &Spec) -> Vec<u64> {
        let moments = scenario.config.publishers[1].moments.as_ref();
        moments.unwrap().ns.to_vec()
    }

    #[test]
    fn timestamps_file_is_relative_and_hashed() {
        let (folder, file) = folder("0\n1us\n");
        let scenario = Spec::read(&file).unwrap();
        assert_eq!(replayed_times(&scenario), [0, 1_000]);
        let hash = |scenario: &Spec| scenario.config.clone().with_digests().hash();
        let before = hash(&scenario);
        assert_eq!(before, hash(&Spec::read(&file).unwrap()));
        std::fs::write(folder.path().join("moments.txt"), "0\n2us\n").unwrap();
        assert_ne!(before, hash(&Spec::read(&file).unwrap()));
        // Stored settings are valid without the replay file.
        let kept = scenario.config.with_digests();
        let again = Spec::from_config("x", &kept).unwrap();
        assert_eq!(again.config, kept);
    }

    #[test]
    fn override_loads_timestamps_file() {
        let (folder, file) = folder("0\n1us\n");
        std::fs::write(folder.path().join("other.txt"), "5\n").unwrap();
        let mut scenario = Spec::read(&file).unwrap();
        scenario.apply_set(&["seed=3"]).unwrap();
        assert_eq!(replayed_times(&scenario), [0, 1_000]);
        scenario
            .apply_set(&["publishers.1.timestamps={ file = \"other.txt\", unit = \"ns\" }"])
            .unwrap();
        assert_eq!(replayed_times(&scenario), [5]);
        let before = scenario.clone();
        let error = scenario.apply_set(&["publishers.1.timestamps=gone.txt"]);
        let error = error.unwrap_err().to_string();
        assert!(error.contains("with --set publishers.1.timestamps=gone.txt: publishers[1].timestamps: \"gone.txt\" cannot be read"), "{error}");
        assert_eq!(scenario, before);
    }

    #[test]
    fn timestamps_errors_name_line_or_key() {
        let (folder, file) = folder("0\nsoon\n");
        let error = Spec::read(&file).unwrap_err().to_string();
        let wanted = format!(
            "{}:2: \"soon\" is not a timestamp",
            folder.path().join("moments.txt").display()
        );
        assert!(error.starts_with(&wanted), "{error}");
        std::fs::remove_file(folder.path().join("moments.txt")).unwrap();
        let error = Spec::read(&file).unwrap_err().to_string();
        assert!(
            error.contains("x.toml:7: publishers[1].timestamps: \"moments.txt\" cannot be read"),
            "{error}"
        );
    }

    #[test]
    fn timestamps_file_can_differ_per_target() {
        let (_folder, file) = folder("0\n");
        let only = format!("{REPLAYS}[[only.live.publishers]]\nmessages = 5\n");
        std::fs::write(&file, only).unwrap();
        assert_eq!(replayed_times(&Spec::read(&file).unwrap()), [0]);
        let live = Spec::read_for(&file, RunsIn::Live).unwrap();
        assert_eq!(live.config.publishers[0].moments, None);
    }
}
