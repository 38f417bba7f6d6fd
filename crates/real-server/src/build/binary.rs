//! Builds a release or a checkout of nats-server with the overlay.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64;

use super::{BuildError, Overlay};
use tidegate_live::{DEFAULT_VERSION, parse_version};
use tidegate_model::nats::version::Release;
use tidegate_scenario::redact_urls;

const MODULE: &str = "github.com/nats-io/nats-server/v2";
/// Only a binary with the overlay contains this text. Any other would open real sockets.
const OVERLAY_MARKER: &[u8] = b"TIDEGATE_LOCKSTEP";
/// How many lines of the compiler's errors are shown.
const ERROR_LINES: usize = 20;

/// Where the server's source comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Source {
    /// A release on the Go module proxy, such as `2.15.1`.
    Release(String),
    /// A checkout, which is never modified.
    Folder(PathBuf),
}

impl Source {
    /// Reads a version, or else the path of a checkout.
    ///
    /// # Errors
    /// It is neither, or the release has no fast ingest.
    pub fn parse(text: &str) -> Result<Self, String> {
        if let Ok(version) = parse_version(text) {
            return match Release::parse(version) {
                Some(_) => Ok(Self::Release(version.to_owned())),
                None => Err(format!(
                    "nats-server {version} has no fast ingest; use 2.14.0 or later"
                )),
            };
        }
        let folder = Path::new(text);
        if !folder.is_dir() {
            return Err(format!(
                "expected a version, such as {DEFAULT_VERSION}, or the folder of a nats-server checkout"
            ));
        }
        match declared_version(folder) {
            Some(_) => Ok(Self::Folder(folder.to_owned())),
            None => Err("this folder is not a checkout of nats-server: it has no server/const.go with a VERSION".to_owned()),
        }
    }
}

impl std::fmt::Display for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Release(version) => f.write_str(version),
            Self::Folder(folder) => folder.display().fmt(f),
        }
    }
}

/// A nats-server that runs in simulated time.
#[derive(Debug)]
#[non_exhaustive]
pub struct Binary {
    /// What it was built from.
    pub source: Source,
    /// The version that its source declares.
    pub version: String,
    /// The release of Go that built it.
    pub go_version: String,
    /// A hash of the file.
    pub hash: String,
    pub(crate) path: PathBuf,
    /// Holds the binary of a checkout, whose source may change at any time.
    _temporary: Option<TempDir>,
}

impl Binary {
    /// Builds the server, unless the cache has this release. `progress` receives the name of each package as it is
    /// compiled, after an empty name at the start.
    ///
    /// # Errors
    /// Go is missing or does not fit, the source does not exist or compile, or the cache is not writable.
    pub fn build(source: &Source, progress: &mut dyn FnMut(&str)) -> Result<Self, BuildError> {
        let overlay = Overlay::prepare()?;
        let unwritable = |error| BuildError::of_cache(&overlay.folder, &error);
        let scratch = tempfile::tempdir_in(&overlay.folder).map_err(unwritable)?;
        let built = scratch.path().join("nats-server");
        let mut go = Command::new("go");
        // An enclosing workspace or the user's settings must not affect the build.
        go.envs(overlay.variables(""))
            .envs([("GOWORK", "off"), ("GO111MODULE", "on"), ("GOAMD64", "v1")])
            .envs([("GOOS", "linux"), ("GOARCH", "amd64")])
            .env_remove("GOEXPERIMENT");
        let (path, version, temporary) = match source {
            Source::Release(version) => {
                let kept = overlay.folder.join(format!("nats-server-{version}"));
                if !kept.is_file() {
                    go.args(["install", "-v", &format!("{MODULE}@v{version}")])
                        .env("GOBIN", scratch.path())
                        .current_dir(scratch.path());
                    compile(go, source, &overlay, progress)?;
                    fs::rename(&built, &kept).map_err(unwritable)?;
                }
                (kept, version.clone(), None)
            }
            Source::Folder(folder) => {
                go.args(["build", "-v", "-o"])
                    .arg(&built)
                    .current_dir(folder);
                compile(go, source, &overlay, progress)?;
                (
                    built,
                    declared_version(folder).unwrap_or_default(),
                    Some(scratch),
                )
            }
        };
        let bytes = fs::read(&path).map_err(unwritable)?;
        if memchr::memmem::find(&bytes, OVERLAY_MARKER).is_none() {
            return Err(overlay.misfit());
        }
        Ok(Self {
            source: source.clone(),
            version,
            go_version: overlay.go_version,
            hash: format!("{:016x}", xxh3_64(&bytes)),
            path,
            _temporary: temporary,
        })
    }
}

fn compile(
    mut go: Command,
    source: &Source,
    overlay: &Overlay,
    progress: &mut dyn FnMut(&str),
) -> Result<(), BuildError> {
    let cannot_run = |error| BuildError::Environment(format!("cannot run go: {error}"));
    go.stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut child = go.spawn().map_err(cannot_run)?;
    let output = BufReader::new(child.stderr.take().expect("stderr is piped"));
    let (mut errors, mut has_started) = (Vec::new(), false);
    for line in output.lines().map_while(Result::ok) {
        let is_package = !line.contains(' ');
        // Go links a checkout each time, even if nothing has changed.
        let is_work = is_package || line.starts_with("go: downloading");
        if is_work && line != MODULE && !std::mem::replace(&mut has_started, true) {
            progress("");
        }
        if is_package {
            progress(&line);
        } else if !line.starts_with("go: downloading") && errors.len() < ERROR_LINES {
            errors.push(redact_urls(&line));
        }
    }
    if child.wait().map_err(cannot_run)?.success() {
        return Ok(());
    }
    Err(explain(source, overlay, &errors.join("\n")))
}

fn explain(source: &Source, overlay: &Overlay, errors: &str) -> BuildError {
    let mentions = |words: &[&str]| words.iter().any(|word| errors.contains(word));
    match source {
        _ if !overlay.is_for_supported_go() => overlay.misfit(),
        Source::Release(version) if mentions(&["404", "410", "unknown revision", "not found"]) => {
            BuildError::Unsuitable(format!(
                "the Go module proxy has no nats-server {version}; `go list -m -versions {MODULE}` lists its releases"
            ))
        }
        Source::Release(version) if !mentions(&["requires go"]) => {
            BuildError::Environment(format!("cannot build nats-server {version}:\n{errors}"))
        }
        _ => BuildError::Unsuitable(format!(
            "{source} does not compile with {}:\n{errors}",
            overlay.go_version
        )),
    }
}

/// The `VERSION` constant of a checkout.
fn declared_version(folder: &Path) -> Option<String> {
    let text = fs::read_to_string(folder.join("server/const.go")).ok()?;
    let declaration = text
        .lines()
        .find(|line| line.trim_start().starts_with("VERSION"))?;
    Some(declaration.split('"').nth(1)?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_versions_and_checkouts() {
        assert_eq!(
            Source::parse("v2.15.1"),
            Ok(Source::Release("2.15.1".to_owned()))
        );
        assert!(
            Source::parse("2.12.4")
                .unwrap_err()
                .contains("no fast ingest")
        );
        assert!(
            Source::parse("latest")
                .unwrap_err()
                .starts_with("expected a version")
        );

        let checkout = tempfile::tempdir().unwrap();
        let path = checkout.path().to_str().unwrap();
        assert!(Source::parse(path).unwrap_err().contains("not a checkout"));
        fs::create_dir(checkout.path().join("server")).unwrap();
        fs::write(
            checkout.path().join("server/const.go"),
            "\tVERSION = \"2.16.0-dev\"\n",
        )
        .unwrap();
        assert_eq!(Source::parse(path), Ok(Source::Folder(path.into())));
        assert_eq!(declared_version(checkout.path()).unwrap(), "2.16.0-dev");
    }
}
