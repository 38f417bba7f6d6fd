//! Files named on the command line.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use super::Failure;

/// The path as UTF-8, which results, errors and commands to reproduce a run require.
pub(super) fn name(file: &Path) -> Result<&str, Failure> {
    file.to_str().ok_or_else(|| {
        Failure::Usage(format!(
            "{}: this name is not UTF-8 text, so a result cannot record it; rename the file or \
             link to it",
            file.display()
        ))
    })
}

/// Reads UTF-8 text up to a size limit. The error is a phrase to follow the name of the input.
pub(super) fn read_text(input: impl Read, max_mebibytes: u64) -> Result<String, String> {
    String::from_utf8(read_bytes(input, max_mebibytes)?).map_err(|_| "is not UTF-8 text".to_owned())
}

/// Like [`read_file`], for a file in any encoding.
pub(super) fn read_file_bytes(path: &Path, max_mebibytes: u64) -> Result<Vec<u8>, String> {
    let file = std::fs::File::open(path).map_err(|why| format!("cannot be read: {why}"))?;
    read_bytes(file, max_mebibytes)
}

fn read_bytes(input: impl Read, max_mebibytes: u64) -> Result<Vec<u8>, String> {
    let (limit, mut bytes) = (max_mebibytes << 20, Vec::new());
    input
        .take(limit + 1)
        .read_to_end(&mut bytes)
        .map_err(|why| format!("cannot be read: {why}"))?;
    if bytes.len() as u64 > limit {
        return Err(format!("is larger than {max_mebibytes} MiB"));
    }
    Ok(bytes)
}

/// [`read_text`] for a file. The error does not contain the path.
pub(super) fn read_file(path: &Path, max_mebibytes: u64) -> Result<String, String> {
    let file = std::fs::File::open(path).map_err(|why| format!("cannot be read: {why}"))?;
    read_text(file, max_mebibytes)
}

pub(super) fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    Failure::Surroundings(format!("{}: cannot be written: {error}", path.display()))
}

/// Checks that an output file is not one of the `inputs` and that its folder exists. The folder is not
/// created, because the path may be a typo.
pub(super) fn check_output(option: &str, target: &Path, inputs: &[PathBuf]) -> Result<(), Failure> {
    let itself = target.canonicalize().ok();
    let same = |file: &&PathBuf| itself.is_some() && file.canonicalize().ok() == itself;
    if let Some(file) = inputs.iter().find(same) {
        return Err(Failure::Usage(format!(
            "{option} would overwrite {}, which is an input; choose another path",
            file.display()
        )));
    }
    match target.parent() {
        Some(folder) if !folder.as_os_str().is_empty() && !folder.is_dir() => {
            Err(Failure::Surroundings(format!(
                "{}: cannot be written: there is no folder {}; create it first",
                target.display(),
                folder.display()
            )))
        }
        Some(_) | None => Ok(()),
    }
}
