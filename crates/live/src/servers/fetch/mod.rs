//! Finds an installed nats-server, or downloads, verifies and caches one.
//!
//! Sources, in order: the `NATS_SERVER` environment variable; `PATH`; tidegate's cache; then each
//! [`Download`].

mod download;

pub use download::Download;

use std::env;
use std::ffi::OsString;
use std::fmt;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::connection::handshake::release;
use crate::error::{LiveError, OLDEST_SERVER, clean};
use crate::generator::clock::Clock;
use tidegate_scenario::redact_urls;

/// The version to fetch by default.
pub const DEFAULT_VERSION: &str = "2.15.1";

const VERSION_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Where a server came from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Source {
    /// The environment variable `NATS_SERVER`.
    Environment,
    /// The search path.
    Path,
    /// The cache, which is also where a release archive is unpacked. See [`Server::download`].
    Cache,
    /// Downloaded with pip.
    Pip,
    /// Built with Go.
    Go,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Environment => "set by NATS_SERVER",
            Self::Path => "found on PATH",
            Self::Cache => "from the cache",
            Self::Pip => "a third-party build downloaded with pip, SHA-256 verified",
            Self::Go => "built with go install, checksum verified",
        })
    }
}

/// A working nats-server binary.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Server {
    /// The binary.
    pub path: PathBuf,
    /// The version it reports, such as `2.15.1`.
    pub version: String,
    /// Where it came from.
    pub source: Source,
}

impl Server {
    /// How tidegate obtained this binary, if it did and recorded that.
    pub fn download(&self) -> Option<Download> {
        recorded_download(&self.path)
    }
}

/// The file that records how a cached binary was obtained: `VERSION.source`, beside its folder.
fn source_file(binary: &Path) -> PathBuf {
    binary
        .parent()
        .unwrap_or(binary)
        .with_added_extension("source")
}

fn recorded_download(binary: &Path) -> Option<Download> {
    Download::from_name(&fs::read_to_string(source_file(binary)).ok()?)
}

/// Locations to search for nats-server.
#[derive(Clone, Debug, Default)]
pub struct SearchPaths {
    /// `NATS_SERVER`.
    pub named: Option<OsString>,
    /// `PATH`.
    pub path: Option<OsString>,
    /// The download cache directory. `None` disables downloads.
    pub cache: Option<PathBuf>,
}

impl SearchPaths {
    /// Reads the paths from the environment. The cache is `tidegate` in `XDG_CACHE_HOME` or `~/.cache`.
    pub fn of_process() -> Self {
        let set = |name| env::var_os(name).filter(|value| !value.is_empty());
        let home = |name, below: &str| set(name).map(|home| PathBuf::from(home).join(below));
        Self {
            named: set("NATS_SERVER"),
            path: set("PATH"),
            cache: home("XDG_CACHE_HOME", "tidegate").or_else(|| home("HOME", ".cache/tidegate")),
        }
    }
}

/// Finds or fetches a nats-server. A `version` such as `2.14.6` must match exactly. Without one, any
/// installed server from 2.14 on is accepted, or [`DEFAULT_VERSION`] is fetched.
///
/// `progress` receives a message before each slow step.
///
/// # Errors
/// Fails if `version` is malformed, if `NATS_SERVER` is not a working nats-server of a suitable version,
/// or if none is found and every download method fails. The error lists each failure.
pub fn find_server(
    version: Option<&str>,
    search_paths: &SearchPaths,
    progress: &mut dyn FnMut(&str),
) -> Result<Server, LiveError> {
    let version = version.map(parse_version).transpose()?;
    if let Some(named) = &search_paths.named {
        let path = PathBuf::from(named);
        let found = check(&path, version).map_err(|reason| {
            let path = path.display();
            LiveError::NoServer(format!(
                "the environment variable NATS_SERVER is set to {path}: {reason}"
            ))
        })?;
        return Ok(found.from(path, Source::Environment));
    }
    if let Some((path, found)) = on_path(search_paths, version) {
        return Ok(found.from(path, Source::Path));
    }
    fetch_server(
        version.unwrap_or(DEFAULT_VERSION),
        &[],
        search_paths,
        progress,
    )
}

/// Checks for the form `MAJOR.MINOR.PATCH[-SUFFIX]`, and removes a leading `v`.
///
/// # Errors
/// Fails on any other form.
pub fn parse_version(text: &str) -> Result<&str, LiveError> {
    Some(text.trim_start_matches('v'))
        .filter(|version| is_release(version))
        .ok_or_else(|| LiveError::Version(clean(text)))
}

/// Returns a cached nats-server that came from one of `downloads`, or tries them in order. An empty list
/// allows any. Installed servers are ignored.
///
/// # Errors
/// See [`find_server`].
pub fn fetch_server(
    version: &str,
    downloads: &[Download],
    search_paths: &SearchPaths,
    progress: &mut dyn FnMut(&str),
) -> Result<Server, LiveError> {
    let version = parse_version(version)?;
    let Some(cache) = &search_paths.cache else {
        return Err(LiveError::NoServer(
            "not found on PATH, and there is no cache directory for a download; set HOME or \
             XDG_CACHE_HOME, or set NATS_SERVER to the binary"
                .to_owned(),
        ));
    };
    let kept = cache.join("nats-server").join(version).join("nats-server");
    let is_allowed = downloads.is_empty()
        || recorded_download(&kept).is_some_and(|download| downloads.contains(&download));
    if is_allowed && let Ok(found) = check(&kept, Some(version)) {
        return Ok(found.from(kept, Source::Cache));
    }
    let downloads = if downloads.is_empty() {
        Download::ALL
    } else {
        downloads
    };
    let mut reasons = String::new();
    let mut failure = String::new();
    for &download in downloads {
        progress(&format!(
            "{failure}fetching nats-server {version}: {}",
            download.provenance()
        ));
        match fetch_one(version, &kept, download) {
            Ok(found) => return Ok(found.from(kept, download.source())),
            Err(reason) => {
                reasons.push_str(&format!("; {}: {reason}", download.name()));
                failure = format!("{reason}; instead ");
            }
        }
    }
    Err(LiveError::NoServer(format!(
        "version {version} could not be fetched{reasons}; install it and set \
         NATS_SERVER to the binary"
    )))
}

/// Downloads into a temporary directory, checks the binary and moves it into the cache atomically.
fn fetch_one(version: &str, kept: &Path, download: Download) -> Result<Found, String> {
    let folder = kept
        .parent()
        .ok_or("the cache path has no parent directory")?;
    fs::create_dir_all(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let work = tempfile::Builder::new()
        .prefix(".fetch-")
        .tempdir_in(folder)
        .map_err(|error| format!("{}: {error}", folder.display()))?;
    let binary = download.run(version, work.path())?;
    let found = check(&binary, Some(version))?;
    fs::rename(&binary, kept).map_err(|error| format!("{}: {error}", kept.display()))?;
    fs::write(source_file(kept), download.name()).map_err(|error| error.to_string())?;
    Ok(found)
}

fn on_path(search_paths: &SearchPaths, version: Option<&str>) -> Option<(PathBuf, Found)> {
    let folders = search_paths.path.as_ref()?;
    env::split_paths(folders).find_map(|folder| {
        let path = folder.join("nats-server");
        let found = path.is_file().then(|| check(&path, version))?.ok()?;
        Some((path, found))
    })
}

/// A binary whose version has been checked.
#[derive(Debug)]
struct Found {
    version: String,
}

impl Found {
    fn from(self, path: PathBuf, source: Source) -> Server {
        Server {
            path,
            version: self.version,
            source,
        }
    }
}

/// Checks that the binary's version is `wanted` or, without that, is supported.
fn check(path: &Path, wanted: Option<&str>) -> Result<Found, String> {
    let mut command = Command::new(path);
    command.arg("--version");
    let output = output_of(command, "it", VERSION_TIMEOUT)?;
    let version = output
        .trim()
        .strip_prefix("nats-server: v")
        .filter(|version| !version.contains(char::is_whitespace))
        .ok_or_else(|| match output.trim().lines().next() {
            Some(line) => format!("it is not nats-server; --version printed `{}`", clean(line)),
            None => "it is not nats-server; --version printed nothing".to_owned(),
        })?;
    match wanted {
        Some(wanted) if wanted != version => {
            return Err(format!("it is {}, not {wanted}", clean(version)));
        }
        None if release(version).is_none_or(|found| found < OLDEST_SERVER) => {
            let (major, minor, _) = OLDEST_SERVER;
            return Err(format!(
                "it is {}; fast batches need {major}.{minor} or later",
                clean(version)
            ));
        }
        _ => {}
    }
    Ok(Found {
        version: version.to_owned(),
    })
}

/// `major.minor.patch`, with an optional `-suffix`.
fn is_release(version: &str) -> bool {
    let (core, suffix) = version
        .split_once('-')
        .map_or((version, None), |(core, suffix)| (core, Some(suffix)));
    let numbers: Vec<_> = core.split('.').collect();
    let digits = |part: &&str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'.';
    numbers.len() == 3
        && numbers.iter().all(digits)
        && suffix.is_none_or(|suffix| !suffix.is_empty() && suffix.bytes().all(plain))
}

/// Runs a command with a timeout and returns its stdout. Errors name it `program` and include the last
/// line of stderr.
fn output_of(mut command: Command, program: &str, timeout: Duration) -> Result<String, String> {
    const LARGEST: u64 = 1 << 20;
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| format!("{program} cannot be run: {error}"))?;
    let read = |stream: Option<Box<dyn Read + Send>>| {
        std::thread::spawn(move || {
            let mut bytes = Vec::new();
            if let Some(mut stream) = stream {
                let _ = stream.by_ref().take(LARGEST).read_to_end(&mut bytes);
                // Drain excess output so that the program does not block.
                let _ = std::io::copy(&mut stream, &mut std::io::sink());
            }
            String::from_utf8_lossy(&bytes).into_owned()
        })
    };
    let output = read(child.stdout.take().map(|stream| Box::new(stream) as _));
    let errors = read(child.stderr.take().map(|stream| Box::new(stream) as _));
    let clock = Clock::start();
    let status = loop {
        match child.try_wait() {
            Ok(Some(status)) => break status,
            Ok(None) if clock.is_past(timeout) => {
                let _ = child.kill();
                let _ = child.wait();
                return Err(format!("{program} timed out after {} s", timeout.as_secs()));
            }
            Ok(None) => std::thread::park_timeout(POLL_INTERVAL),
            Err(error) => return Err(format!("{program}: {error}")),
        }
    };
    if status.success() {
        return Ok(output.join().unwrap_or_default());
    }
    let errors = errors.join().unwrap_or_default();
    let last = errors.lines().rfind(|line| !line.trim().is_empty());
    Err(format!(
        "{program} failed: {}",
        clean(&redact_urls(last.unwrap_or("no error output")))
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    /// Another process writes the file, because it cannot be executed while this process or a forked
    /// child has it open for writing.
    fn script(folder: &Path, name: &str, text: &str) -> PathBuf {
        let path = folder.join(name);
        let mut writer = Command::new("sh");
        writer.args(["-c", "printf '%s' \"$2\" >\"$1\"", "sh"]);
        writer.arg(&path).arg(format!("#!/bin/sh\n{text}\n"));
        assert!(writer.status().unwrap().success());
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    fn find(version: Option<&str>, search_paths: &SearchPaths) -> Result<Server, String> {
        find_server(version, search_paths, &mut |_| {}).map_err(|error| error.to_string())
    }

    #[test]
    fn explicit_binary_is_used_or_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let named = |text| SearchPaths {
            named: Some(script(folder.path(), "named", text).into()),
            ..SearchPaths::default()
        };
        let good = named("echo nats-server: v2.14.3");
        let found = find(None, &good).unwrap();
        assert_eq!(
            (found.version.as_str(), found.source),
            ("2.14.3", Source::Environment)
        );
        let wrong = find(Some("2.15.1"), &good).unwrap_err();
        assert!(wrong.contains("it is 2.14.3, not 2.15.1"), "{wrong}");
        for (text, expected) in [
            ("echo nats-server: v2.10.9", "need 2.14 or later"),
            (
                "echo hello; echo more",
                "is not nats-server; --version printed `hello`",
            ),
            ("true", "is not nats-server; --version printed nothing"),
            ("echo no such option >&2; exit 1", "no such option"),
        ] {
            let error = find(None, &named(text)).unwrap_err();
            assert!(
                error.contains("variable NATS_SERVER is set to") && error.contains(expected),
                "{error}"
            );
        }
        let absent = SearchPaths {
            named: Some(folder.path().join("absent").into()),
            ..SearchPaths::default()
        };
        let error = find(None, &absent).unwrap_err();
        assert!(
            error.contains("absent: it cannot be run: No such"),
            "{error}"
        );
    }

    #[test]
    fn path_search_matches_version() {
        let (old, new) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        script(old.path(), "nats-server", "echo nats-server: v2.12.0");
        let expected = script(new.path(), "nats-server", "echo nats-server: v2.15.0");
        let search_paths = SearchPaths {
            path: Some(env::join_paths([old.path(), new.path()]).unwrap()),
            ..SearchPaths::default()
        };
        let found = find(None, &search_paths).unwrap();
        assert_eq!((found.path, found.source), (expected, Source::Path));
        let error = find(Some("2.14.6"), &search_paths).unwrap_err();
        assert!(error.contains("no cache directory"), "{error}");
    }

    #[test]
    fn cached_binary_is_reused_and_reverified() {
        let cache = tempfile::tempdir().unwrap();
        let folder = cache.path().join("nats-server").join("2.15.1");
        fs::create_dir_all(&folder).unwrap();
        script(&folder, "nats-server", "echo nats-server: v2.15.1");
        let search_paths = SearchPaths {
            cache: Some(cache.path().to_owned()),
            ..SearchPaths::default()
        };
        let found = find(None, &search_paths).unwrap();
        assert_eq!(found.source, Source::Cache);
    }

    #[test]
    fn validates_version_before_spawning() {
        for bad in [
            "",
            "2.15",
            "2.15.1/../x",
            "2.15.1 --help",
            "latest",
            "2.15.1;ls",
        ] {
            let error = find(Some(bad), &SearchPaths::default()).unwrap_err();
            assert!(
                error.contains("is not a nats-server version"),
                "{bad}: {error}"
            );
        }
        assert!(is_release("2.15.0-RC.1"));
    }
}
