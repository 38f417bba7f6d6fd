//! Fits the overlay to the installed Go, and keeps it in the cache.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use super::BuildError;
use super::edits::{ADDED, EDITS};
use tidegate_live::SearchPaths;

/// The releases of Go whose sources the edits fit.
const SUPPORTED_GO: &str = "go1.26";
const ADVICE: &str =
    "Go 1.26.x works; install it from https://go.dev/dl and put it first on the PATH";

/// An overlay of the installed Go's standard library, which puts a program in simulated time.
#[derive(Clone, Debug)]
pub struct Overlay {
    /// Its folder in the cache, whose name identifies its contents and the release of Go.
    pub(super) folder: PathBuf,
    pub(super) go_version: String,
}

impl Overlay {
    /// Writes the overlay to the cache, unless it is there already.
    ///
    /// # Errors
    /// Go is missing or does not fit, or the cache is not writable.
    pub fn prepare() -> Result<Self, BuildError> {
        if (env::consts::OS, env::consts::ARCH) != ("linux", "x86_64") {
            let message = "Go runs in simulated time only on Linux with an x86-64 processor";
            return Err(BuildError::Unsuitable(message.to_owned()));
        }
        let (go_version, sources) = installed_go()?;
        let files = edited_files(&sources).map_err(|why| {
            BuildError::Unsuitable(format!(
                "the overlay does not fit {go_version}: {why}. {ADVICE}"
            ))
        })?;
        let cache = SearchPaths::of_process().cache.ok_or_else(|| {
            BuildError::Environment(
                "there is no cache folder; set HOME or XDG_CACHE_HOME".to_owned(),
            )
        })?;
        let hash = xxh3_64(format!("{sources:?} {files:?}").as_bytes());
        let name = format!(
            "{}-{hash:016x}",
            go_version.split(' ').next().unwrap_or_default()
        );
        let overlay = Self {
            folder: cache.join("real-server").join(name),
            go_version,
        };
        overlay
            .write(&sources, &files)
            .map_err(|error| BuildError::of_cache(&overlay.folder, &error))?;
        Ok(overlay)
    }

    /// The variables with which `go build` and `go run` use the overlay, in addition to the `GOFLAGS` in `own_flags`.
    pub fn variables(&self, own_flags: &str) -> [(&'static str, String); 3] {
        let overlay = self.folder.join("overlay.json");
        let flags = format!(
            "{} '-overlay={}'",
            with_fake_time(own_flags),
            overlay.display()
        );
        [
            ("GOFLAGS", flags),
            ("CGO_ENABLED", "0".to_owned()),
            // Another toolchain would have other sources, and would ignore the overlay.
            ("GOTOOLCHAIN", "local".to_owned()),
        ]
    }

    /// Whether the installed Go is a release that the overlay was written for.
    pub(super) fn is_for_supported_go(&self) -> bool {
        self.go_version.starts_with(SUPPORTED_GO)
    }

    /// The error for a build that failed in the standard library.
    pub(super) fn misfit(&self) -> BuildError {
        BuildError::Unsuitable(format!(
            "the overlay does not compile with {}. {ADVICE}",
            self.go_version
        ))
    }

    fn write(&self, sources: &Path, files: &BTreeMap<&str, String>) -> io::Result<()> {
        fs::create_dir_all(&self.folder)?;
        let mut replacements = BTreeMap::new();
        for (name, text) in files {
            let copy = self.folder.join(name.replace('/', "_"));
            write_if_changed(&copy, text)?;
            replacements.insert(
                sources.join(name).display().to_string(),
                copy.display().to_string(),
            );
        }
        let index = json!({ "Replace": replacements }).to_string();
        write_if_changed(&self.folder.join("overlay.json"), &index)
    }
}

/// The release of the `go` on the PATH, and the sources of its standard library.
fn installed_go() -> Result<(String, PathBuf), BuildError> {
    let output = Command::new("go")
        .args(["env", "GOVERSION", "GOROOT"])
        .env("GOTOOLCHAIN", "local")
        .env_remove("GOFLAGS")
        .stdin(Stdio::null())
        .output();
    let output = output.map_err(|error| {
        BuildError::Unsuitable(format!(
            "this needs Go, which cannot be run: {error}. {ADVICE}"
        ))
    })?;
    let text = String::from_utf8_lossy(&output.stdout);
    match text.lines().collect::<Vec<_>>()[..] {
        [version, root] if output.status.success() => {
            Ok((version.to_owned(), Path::new(root).join("src")))
        }
        _ => Err(BuildError::Unsuitable(format!(
            "`go env` does not report a release of Go. {ADVICE}"
        ))),
    }
}

/// Adds the flags that the overlay needs. Of several `-tags`, Go takes the last, so that one gets the user's tags too.
fn with_fake_time(own_flags: &str) -> String {
    let mut words = own_flags.split_whitespace();
    let tags = words.rfind(|word| word.trim_start_matches('-').starts_with("tags="));
    let tags = tags.map_or_else(
        || "-tags=faketime".to_owned(),
        |tags| format!("{tags},faketime"),
    );
    format!("{own_flags} -trimpath -buildvcs=false {tags}")
        .trim_start()
        .to_owned()
}

/// The text of every file of the overlay, by its path below `sources`.
fn edited_files(sources: &Path) -> Result<BTreeMap<&'static str, String>, String> {
    let mut files: BTreeMap<_, _> = ADDED
        .iter()
        .map(|(name, text)| (*name, (*text).to_owned()))
        .collect();
    for (name, edits) in EDITS {
        let mut text =
            fs::read_to_string(sources.join(name)).map_err(|_| format!("it has no {name}"))?;
        for edit in *edits {
            text = edit
                .apply(&text)
                .ok_or_else(|| format!("its {name} differs"))?;
        }
        files.insert(name, text);
    }
    Ok(files)
}

/// Replaces a file in one step, because another process may be building with it.
fn write_if_changed(path: &Path, text: &str) -> io::Result<()> {
    if fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    file.write_all(text.as_bytes())?;
    file.persist(path)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_flags_and_tags_are_kept() {
        assert_eq!(
            with_fake_time(""),
            "-trimpath -buildvcs=false -tags=faketime"
        );
        let flags = with_fake_time("-tags=a,b -mod=vendor");
        assert!(
            flags.contains("-mod=vendor") && flags.ends_with(" -tags=a,b,faketime"),
            "{flags}"
        );
    }
}
