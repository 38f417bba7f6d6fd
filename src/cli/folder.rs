//! Result folders: naming, creation, and keeping earlier results.

use std::fmt;
use std::fs::File;
use std::io::{BufReader, Write as _};
use std::path::{Component, Path, PathBuf};

use serde::Deserialize;
use serde::de::{IgnoredAny, SeqAccess, Visitor};
use xxhash_rust::xxh3::xxh3_64;

use super::Failure;
use tidegate_report::{RunLane, Unfinished, World, place, remove_stale, stored_config};
use tidegate_scenario::Spec;

/// The name of the result file in a folder.
pub(super) const RESULT_FILE: &str = "result.json";

/// The properties of a command that determine its default folder.
pub(super) struct RunIdentity<'a> {
    /// Simulated or live.
    pub(super) world: World,
    /// The lane of a simulated run.
    pub(super) lane: Option<RunLane>,
    /// The scenarios, with `--set` applied.
    pub(super) files: &'a [&'a Spec],
    /// First and last seed of the first file.
    pub(super) seeds: (u64, u64),
    /// `--set`, as given.
    pub(super) set: &'a [String],
}

impl RunIdentity<'_> {
    /// The default folder under `results`: `NAME-WORLD-seedN`, `NAME-WORLD-seedsA-B` for several
    /// seeds, or `several-WORLD-DIGITS` for several files. WORLD is `live`, `sim` or `wire`.
    ///
    /// With `--set`, eight digits of the config hash are appended. If the folder already holds
    /// another file's result, eight digits of a hash of the file's path are appended.
    pub(super) fn folder(&self, results: &Path) -> PathBuf {
        let world = place(self.world, self.lane);
        let (first, last) = self.seeds;
        let [file] = self.files else {
            let names = self.files.iter().map(|one| one.file.as_str());
            let words: Vec<&str> = names.chain(self.set.iter().map(String::as_str)).collect();
            let all = format!("{}\n{first} {last}", words.join("\n"));
            return results.join(format!(
                "several-{world}-{}",
                digits(xxh3_64(all.as_bytes()))
            ));
        };
        let stem = stem(&file.file);
        let mut name = if first == last {
            format!("{stem}-{world}-seed{first}")
        } else {
            format!("{stem}-{world}-seeds{first}-{last}")
        };
        if !self.set.is_empty() {
            let hash = stored_config(self.world, &file.config).hash();
            name = format!("{name}-{}", digits(hash));
        }
        let path = results.join(&name);
        if holds_other_result(&path, &file.file) {
            let hash = xxh3_64(file.file.as_bytes());
            return results.join(format!("{name}-{}", digits(hash)));
        }
        path
    }
}

/// The NAME part of a scenario's default folder.
pub(super) fn stem(file: &str) -> String {
    let stem = Path::new(file).file_stem();
    stem.map_or_else(
        || "run".to_owned(),
        |stem| stem.to_string_lossy().into_owned(),
    )
}

/// The first eight hexadecimal digits of a hash, as results show it.
fn digits(hash: u64) -> String {
    format!("{:08x}", hash >> 32)
}

/// Whether the folder holds a result that is unreadable or from a scenario other than `file`.
fn holds_other_result(folder: &Path, file: &str) -> bool {
    let Ok(result) = File::open(folder.join(RESULT_FILE)) else {
        return false;
    };
    let same = |known: String| plain(&known) == plain(file);
    match serde_json::from_reader::<_, Known>(BufReader::new(result)) {
        Ok(known) => !known.file.or(known.runs.0).is_some_and(same),
        Err(_) => true,
    }
}

/// Normalises `./a` to `a`.
fn plain(file: &str) -> PathBuf {
    let parts = Path::new(file).components();
    parts.filter(|part| *part != Component::CurDir).collect()
}

/// The fields of a result that name its scenario.
#[derive(Deserialize)]
struct Known {
    file: Option<String>,
    #[serde(default)]
    runs: FirstOf,
}

/// The scenario of a set's first run. The other runs are skipped.
#[derive(Default)]
struct FirstOf(Option<String>);

impl<'de> Deserialize<'de> for FirstOf {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Runs;
        impl<'de> Visitor<'de> for Runs {
            type Value = FirstOf;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list of runs")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut runs: A) -> Result<FirstOf, A::Error> {
                let first: Option<Known> = runs.next_element()?;
                while runs.next_element::<IgnoredAny>()?.is_some() {}
                Ok(FirstOf(first.and_then(|run| run.file)))
            }
        }
        deserializer.deserialize_seq(Runs)
    }
}

/// Moves an existing default folder to the first free name of `FOLDER.1`, `FOLDER.2` and so on, and
/// returns that name. Files that are still being written stay where they are.
///
/// # Errors
/// The folder cannot be moved.
pub(super) fn move_aside(folder: &Path) -> Result<Option<PathBuf>, Failure> {
    if !folder.is_dir() {
        return Ok(None);
    }
    let moved = || -> std::io::Result<Option<PathBuf>> {
        let mut entries = folder.read_dir()?.collect::<Result<Vec<_>, _>>()?;
        entries.retain(|entry| {
            !entry
                .file_name()
                .to_string_lossy()
                .starts_with(".tidegate-")
        });
        if entries.is_empty() {
            return Ok(None);
        }
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        let aside = free_name(|number| folder.with_file_name(format!("{name}.{number}")));
        std::fs::create_dir(&aside)?;
        for entry in entries {
            std::fs::rename(entry.path(), aside.join(entry.file_name()))?;
        }
        // This fails, as it should, if a file stayed behind.
        let _ = std::fs::remove_dir(folder);
        Ok(Some(aside))
    };
    moved().map_err(|error| cannot_move(folder, &error))
}

/// Renames the result file in a folder that the user chose to `result.N.json`, and returns that path.
///
/// # Errors
/// The file cannot be renamed.
pub(super) fn move_result_aside(folder: &Path) -> Result<PathBuf, Failure> {
    let aside = free_name(|number| folder.join(format!("result.{number}.json")));
    std::fs::rename(folder.join(RESULT_FILE), &aside)
        .map_err(|error| cannot_move(folder, &error))?;
    Ok(aside)
}

/// The first of `numbered(1)`, `numbered(2)` and so on that does not exist.
pub(super) fn free_name(numbered: impl Fn(u64) -> PathBuf) -> PathBuf {
    (1..u64::MAX)
        .map(numbered)
        .find(|path| path.symlink_metadata().is_err())
        .expect("a folder has fewer than 2^64 entries")
}

fn cannot_move(folder: &Path, error: &std::io::Error) -> Failure {
    Failure::Surroundings(format!(
        "{}: cannot move the previous result aside: {error}; choose another folder with --out DIR",
        folder.display()
    ))
}

/// An output folder. If it was newly created and is still empty, it is removed on drop.
pub(super) struct Folder {
    /// Its path.
    pub(super) path: PathBuf,
    /// Set if the folder was newly created.
    created: Option<Unfinished>,
}

impl Folder {
    /// Creates the folder if needed, checks that it is writable, and removes what killed commands left in it.
    ///
    /// # Errors
    /// It cannot be created or is not writable.
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let refused = |why: String| {
            Failure::Surroundings(format!(
                "{}: {why}; choose another folder with --out DIR",
                path.display()
            ))
        };
        let is_new = !path.exists();
        if !is_new && !path.is_dir() {
            return Err(refused("is not a folder".to_owned()));
        }
        let created = is_new.then(|| Unfinished::folder(path)).transpose();
        // Construct the guard first, so that the folder is removed if the write test fails.
        let folder = Self {
            path: path.to_owned(),
            created: created.map_err(|error| refused(format!("cannot be created: {error}")))?,
        };
        tempfile::tempfile_in(path)
            .and_then(|mut file| file.write_all(b"?"))
            .map_err(|error| refused(format!("cannot be written to: {error}")))?;
        remove_stale(path);
        Ok(folder)
    }

    /// The result file in it.
    pub(super) fn result(&self) -> PathBuf {
        self.path.join(RESULT_FILE)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.created.is_some() {
            // Only an empty folder can be removed this way.
            let _ = std::fs::remove_dir(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "format = 1\nabout = \"x\"\n[[publishers]]\n";

    fn file(name: &str) -> Spec {
        Spec::parse(name, TEXT).unwrap()
    }

    fn name(results: &Path, files: &[&Spec], seeds: (u64, u64), set: &[String]) -> String {
        let identity = RunIdentity {
            world: World::Sim,
            lane: Some(RunLane::Event),
            files,
            seeds,
            set,
        };
        let folder = identity.folder(results);
        let name = folder.strip_prefix(results).unwrap();
        name.to_str().unwrap().to_owned()
    }

    #[test]
    fn folder_is_named_after_scenario() {
        let top = tempfile::tempdir().unwrap();
        let name = |files: &[&str], seeds| {
            let files: Vec<Spec> = files.iter().map(|name| file(name)).collect();
            let files: Vec<&Spec> = files.iter().collect();
            name(top.path(), &files, seeds, &[])
        };
        assert_eq!(name(&["a/x.toml"], (7, 7)), "x-sim-seed7");
        assert_eq!(name(&["a/x.toml"], (1, 20)), "x-sim-seeds1-20");
        assert_eq!(name(&[".."], (1, 1)), "run-sim-seed1");
        // Other files, or other seeds, never share a folder.
        let several = name(&["a/x.toml", "b/x.toml"], (1, 1));
        assert!(several.starts_with("several-sim-") && several.len() == 20);
        assert_ne!(several, name(&["b/x.toml", "a/x.toml"], (1, 1)));
        assert_ne!(several, name(&["a/x.toml", "b/x.toml"], (1, 2)));
    }

    #[test]
    fn different_inputs_get_different_folders() {
        let top = tempfile::tempdir().unwrap();
        let write = |folder: &str, text: &str| {
            let folder = top.path().join(folder);
            std::fs::create_dir_all(&folder).unwrap();
            std::fs::write(folder.join(RESULT_FILE), text).unwrap();
        };
        let (a, b) = (file("a/x.toml"), file("b/x.toml"));
        let of = |file: &Spec, seeds| name(top.path(), &[file], seeds, &[]);
        write("x-sim-seed1", r#"{ "seed": 1, "file": "./a/x.toml" }"#);
        assert_eq!(of(&a, (1, 1)), "x-sim-seed1");
        let other = of(&b, (1, 1));
        assert!(other.starts_with("x-sim-seed1-"), "{other}");
        write(&other, r#"{ "file": "b/x.toml" }"#);
        assert_eq!(of(&b, (1, 1)), other);
        let set = r#"{ "runs": [{ "file": "a/x.toml" }, { "file": "z" }], "summary": {} }"#;
        write("x-sim-seeds1-2", set);
        assert_eq!(of(&a, (1, 2)), "x-sim-seeds1-2");
        assert!(of(&b, (1, 2)).starts_with("x-sim-seeds1-2-"));
        for unknown in ["", "{}", "[1]", "{ \"runs\": [] }"] {
            write("x-sim-seed3", unknown);
            assert!(of(&a, (3, 3)).starts_with("x-sim-seed3-"), "{unknown}");
        }
        let mut changed = a.clone();
        let set = ["publishers.0.flow=7".to_owned()];
        changed.apply_set(&set).unwrap();
        let folder = name(top.path(), &[&changed], (1, 1), &set);
        assert!(
            folder.starts_with("x-sim-seed1-") && folder.len() == 20,
            "{folder}"
        );
    }

    #[test]
    fn removes_empty_folder() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("new");
        drop(Folder::open(&path).unwrap());
        assert!(!path.exists());
        let folder = Folder::open(&path).unwrap();
        std::fs::write(folder.result(), "{}").unwrap();
        drop(folder);
        assert!(path.exists());
        std::fs::remove_file(path.join(RESULT_FILE)).unwrap();
        drop(Folder::open(&path).unwrap());
        assert!(path.exists(), "an older folder stays, empty or not");
    }
}
