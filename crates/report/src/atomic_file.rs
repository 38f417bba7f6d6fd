//! Atomic file writes: write under a temporary name, then rename.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tempfile::NamedTempFile;

const PREFIX: &str = ".tidegate-";

/// A file being written. Dropping it before [`AtomicFile::commit`] leaves nothing behind.
///
/// A symbolic link is followed. Devices, pipes and names of open files, such as `/dev/stdout`, are written directly,
/// because a rename would replace them.
#[derive(Debug)]
pub struct AtomicFile {
    path: PathBuf,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Temporary(Temporary),
    Direct(File),
}

impl AtomicFile {
    /// Starts writing the file for `path`, creating parent folders.
    ///
    /// # Errors
    /// The folder cannot be created or is not writable.
    pub fn create(path: &Path) -> io::Result<Self> {
        let kind = match std::fs::metadata(path) {
            Ok(metadata) if metadata.is_dir() => return Err(io::ErrorKind::IsADirectory.into()),
            Ok(metadata) if !metadata.is_file() => {
                Kind::Direct(File::options().write(true).open(path)?)
            }
            Ok(_) if is_open_file(&link_target(path)?) => {
                Kind::Direct(File::options().append(true).open(path)?)
            }
            Ok(_) | Err(_) => Kind::Temporary(temporary_beside(path, ".part")?),
        };
        Ok(Self {
            path: path.to_owned(),
            kind,
        })
    }

    /// Moves the file into place. An existing file is untouched until then.
    ///
    /// # Errors
    /// The file cannot be synced or renamed.
    pub fn commit(self) -> io::Result<()> {
        match self.kind {
            Kind::Temporary(file) => {
                file.file.as_file().sync_data()?;
                file.persist(&self.path)
            }
            Kind::Direct(mut file) => file.flush(),
        }
    }

    fn file(&mut self) -> &mut File {
        match &mut self.kind {
            Kind::Temporary(file) => file.file.as_file_mut(),
            Kind::Direct(file) => file,
        }
    }
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file().flush()
    }
}

impl Read for AtomicFile {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.file().read(bytes)
    }
}

impl Seek for AtomicFile {
    fn seek(&mut self, position: io::SeekFrom) -> io::Result<u64> {
        self.file().seek(position)
    }
}

/// Writes `bytes` to `path` atomically.
///
/// # Errors
/// The folder cannot be created or the file cannot be written. An existing file is then untouched.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = AtomicFile::create(path)?;
    file.write_all(bytes)?;
    file.commit()
}

/// Removes the temporary files that killed processes left in `folder`.
pub fn remove_stale(folder: &Path) {
    for entry in folder.read_dir().into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with(PREFIX)
            && (name.ends_with(".part") || name.ends_with(".png"))
            && entry.file_type().is_ok_and(|kind| kind.is_file())
            && let Ok(file) = File::open(entry.path())
            && file.try_lock().is_ok()
        {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

/// The paths to remove if the process has to exit abruptly.
static UNFINISHED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

fn unfinished() -> MutexGuard<'static, BTreeSet<PathBuf>> {
    UNFINISHED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Registers an incomplete file or a new folder with [`discard_unfinished`] until dropped.
#[derive(Debug)]
pub struct Unfinished(PathBuf);

impl Unfinished {
    /// Creates and registers the folder `path`.
    ///
    /// # Errors
    /// The folder cannot be created.
    pub fn folder(path: &Path) -> io::Result<Self> {
        // Hold the lock so that signal cleanup cannot run between creation and registration.
        let mut marks = unfinished();
        std::fs::create_dir_all(path)?;
        marks.insert(path.to_owned());
        Ok(Self(path.to_owned()))
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        unfinished().remove(&self.0);
    }
}

/// Removes all incomplete files and empty new folders before an abrupt exit. No file can be started
/// or committed while the returned guard lives.
pub fn discard_unfinished() -> impl Drop {
    let paths = unfinished();
    remove(&paths);
    paths
}

fn remove(paths: &BTreeSet<PathBuf>) {
    // Remove files first, since only empty folders can be removed.
    for path in paths {
        let _ = std::fs::remove_file(path);
    }
    for path in paths {
        let _ = std::fs::remove_dir(path);
    }
}

/// A temporary file that is deleted on drop.
#[derive(Debug)]
pub(super) struct Temporary {
    file: NamedTempFile,
    mark: Unfinished,
}

impl Temporary {
    /// Its path.
    pub(super) fn path(&self) -> &Path {
        self.file.path()
    }

    /// Renames the file to `path`.
    ///
    /// # Errors
    /// The rename fails.
    pub(super) fn persist(self, path: &Path) -> io::Result<()> {
        let Self { file, mark } = self;
        let path = link_target(path)?;
        // Hold the lock so that the rename cannot race with signal cleanup.
        let locked = unfinished();
        let done = file.persist(path);
        drop(locked);
        drop(mark);
        done.map(|_| ()).map_err(|error| error.error)
    }
}

/// Where a write to `path` ends up. The file need not exist.
fn link_target(path: &Path) -> io::Result<PathBuf> {
    /// The limit of Linux, `MAXSYMLINKS`.
    const MAX_LINKS: usize = 40;
    let mut path = path.to_owned();
    for _ in 0..MAX_LINKS {
        if is_open_file(&path) || !path.is_symlink() {
            return Ok(path);
        }
        let target = path.read_link()?;
        path.pop();
        path.push(target);
    }
    Err(io::Error::other("too many levels of symbolic links"))
}

/// Whether `path` names a file descriptor.
fn is_open_file(path: &Path) -> bool {
    path.starts_with("/dev/fd") || path.starts_with("/proc/self/fd")
}

/// Creates a temporary file next to `path`, creating the folder if needed.
pub(super) fn temporary_beside(path: &Path, suffix: &str) -> io::Result<Temporary> {
    let path = link_target(path)?;
    let folder = match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    };
    let mut builder = tempfile::Builder::new();
    builder.prefix(PREFIX).suffix(suffix);
    // Temporary files are owner-only by default, but a result should get normal permissions.
    #[cfg(unix)]
    builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o666));
    // Hold the lock so that signal cleanup can neither miss the file nor remove its folder.
    let mut marks = unfinished();
    std::fs::create_dir_all(folder)?;
    let file = loop {
        let file = builder.tempfile_in(folder)?;
        // The lock shows `remove_stale` that the writer is alive. It may have come first.
        if file.as_file().lock().is_err() || file.path().exists() {
            break file;
        }
    };
    let path = file.path().to_owned();
    marks.insert(path.clone());
    drop(marks);
    let mark = Unfinished(path);
    Ok(Temporary { file, mark })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_write_keeps_old_file() {
        let folder = tempfile::tempdir().unwrap();
        let taken = folder.path().join("taken");
        std::fs::create_dir(&taken).unwrap();
        assert!(write_atomically(&taken, b"new").is_err());
        assert!(taken.is_dir());
        assert!(write_atomically(&taken.join("new"), b"new").is_ok());
    }

    #[test]
    fn unfinished_file_is_removed_on_drop() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        write_atomically(&path, b"old").unwrap();
        let mut file = AtomicFile::create(&path).unwrap();
        file.write_all(b"new").unwrap();
        drop(file);
        assert_eq!(std::fs::read(&path).unwrap(), b"old");
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn pending_files_can_be_removed() {
        let folder = tempfile::tempdir().unwrap();
        let (path, empty) = (folder.path().join("file"), folder.path().join("empty"));
        // The registry is shared by the process, so select this test's paths.
        let marks = || -> BTreeSet<PathBuf> {
            let all = unfinished();
            let ours = all.iter().filter(|path| path.starts_with(folder.path()));
            ours.cloned().collect()
        };
        let mark = Unfinished::folder(&empty).unwrap();
        let mut file = AtomicFile::create(&path).unwrap();
        file.write_all(b"half").unwrap();
        assert_eq!(folder.path().read_dir().unwrap().count(), 2);
        assert_eq!(marks().len(), 2);
        remove(&marks());
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);
        drop(mark);
        assert!(file.commit().is_err() && !path.exists());
        write_atomically(&path, b"whole").unwrap();
        assert_eq!(marks().len(), 0, "what is finished is no longer in work");
    }

    #[cfg(unix)]
    #[test]
    fn special_files_are_not_replaced() {
        use std::os::unix::fs::FileTypeExt as _;
        // Opening a socket as a file fails, and it must not be replaced.
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("socket");
        let _listener = std::os::unix::net::UnixListener::bind(&path).unwrap();
        assert!(write_atomically(&path, b"new").is_err());
        assert!(path.metadata().unwrap().file_type().is_socket());
        write_atomically(Path::new("/dev/null"), b"new").unwrap();
        let null = Path::new("/dev/null").metadata().unwrap();
        assert!(null.file_type().is_char_device());
    }

    #[cfg(unix)]
    #[test]
    fn writes_through_symbolic_links() {
        use std::os::unix::fs::symlink;
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        symlink("second", path("first")).unwrap();
        symlink("inner/target", path("second")).unwrap();
        // The target does not exist before the first write.
        for text in ["old", "new"] {
            write_atomically(&path("first"), text.as_bytes()).unwrap();
            assert_eq!(std::fs::read_to_string(path("inner/target")).unwrap(), text);
            assert!(path("first").is_symlink() && path("second").is_symlink());
        }
        symlink("loop", path("loop")).unwrap();
        assert!(write_atomically(&path("loop"), b"new").is_err());
    }

    #[test]
    fn removes_only_abandoned_files() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        for name in [".tidegate-dead.part", ".tidegate-notes", "own.part"] {
            std::fs::write(path(name), "").unwrap();
        }
        let writing = AtomicFile::create(&path("result.json")).unwrap();
        remove_stale(folder.path());
        writing.commit().unwrap();
        assert!(!path(".tidegate-dead.part").exists());
        assert_eq!(folder.path().read_dir().unwrap().count(), 3);
    }
}
