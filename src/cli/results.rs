//! Results of earlier runs that a command is given: files, the folders of such, or a folder of such folders.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use super::Failure;
use super::folder::RESULT_FILE;
use super::print;
use crate::report::ResultFile;
use crate::scenario::InputError;

/// Largest result file that is read.
const LARGEST_BYTES: u64 = 1 << 30;

/// Reads the result files behind `path`, in the order of their names.
///
/// # Errors
/// There is none, or one is no result.
pub(super) fn read(path: &Path) -> Result<Vec<ResultFile>, Failure> {
    files(path)?.iter().map(|path| read_one(path)).collect()
}

/// The result files behind `path`: itself, or those in the folders of a folder without one.
fn files(path: &Path) -> Result<Vec<PathBuf>, Failure> {
    if !path.is_dir() || path.join(RESULT_FILE).exists() {
        return Ok(vec![path.to_owned()]);
    }
    let cannot =
        |why: std::io::Error| Failure::Usage(format!("{}: cannot be read: {why}", path.display()));
    let mut inside = Vec::new();
    for entry in path.read_dir().map_err(cannot)? {
        let folder = entry.map_err(cannot)?.path();
        if folder.join(RESULT_FILE).is_file() {
            inside.push(folder.join(RESULT_FILE));
        } else if folder.is_dir() {
            // A run that came to nothing must not go unnoticed.
            print::note(&format!(
                "{} holds no result and is left out",
                folder.display()
            ));
        }
    }
    inside.sort_unstable();
    if inside.is_empty() {
        // Reading it tells what is missing.
        inside.push(path.to_owned());
    }
    Ok(inside)
}

/// Reads a result file, or the one in a folder.
fn read_one(path: &Path) -> Result<ResultFile, Failure> {
    let path = if path.is_dir() {
        &path.join(RESULT_FILE)
    } else {
        path
    };
    let name = path.display().to_string();
    let bad = |message: String| InputError {
        file: name.clone(),
        line: None,
        key: None,
        message,
    };
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(LARGEST_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|why| bad(format!("cannot be read: {why}")))?;
    if bytes.len() as u64 > LARGEST_BYTES {
        return Err(bad("is larger than 1 GiB, the largest result that is read".to_owned()).into());
    }
    let text = String::from_utf8(bytes).map_err(|_| bad("no text: a result is JSON".to_owned()))?;
    Ok(ResultFile::parse(&name, &text)?)
}
