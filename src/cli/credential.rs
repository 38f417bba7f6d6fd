//! Reads credentials that an option or a NATS context refers to.
//!
//! A field that should hold a path may hold the secret itself, so errors name the option or the
//! context key and never its value.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::files;
use crate::scenario::InputError;

/// Size limit of a context, credentials, seed or PEM file.
const MAX_MEBIBYTES: u64 = 1;

/// The value of a credential field, and where it was written.
pub(super) struct Credential {
    /// An option such as `--creds`, or the path of a context.
    origin: String,
    key: Option<&'static str>,
    value: Value,
}

enum Value {
    Path(PathBuf),
    /// What follows `data:`, as `nats context add --embed` writes it.
    Embedded(String),
}

impl Credential {
    /// The file that a command-line option names.
    pub(super) fn from_option(option: &str, path: Option<&Path>) -> Option<Self> {
        Some(Self {
            origin: option.to_owned(),
            key: None,
            value: Value::Path(path?.to_owned()),
        })
    }

    /// The value of `key` in the context `file`, unless it is empty.
    pub(super) fn from_context(
        file: &str,
        key: &'static str,
        text: &str,
        home: Option<&Path>,
    ) -> Option<Self> {
        let value = match (text.strip_prefix("data:"), text.strip_prefix("~/"), home) {
            (Some(data), ..) => Value::Embedded(data.to_owned()),
            (None, Some(rest), Some(home)) => Value::Path(home.join(rest)),
            _ => Value::Path(text.into()),
        };
        (!text.is_empty()).then(|| Self {
            origin: file.to_owned(),
            key: Some(key),
            value,
        })
    }

    /// The content of the file, or the embedded text.
    pub(super) fn read(&self) -> Result<String, InputError> {
        match &self.value {
            Value::Path(path) => {
                read_limited(path).map_err(|why| self.error(&format!("the file {why}")))
            }
            Value::Embedded(data) => data
                .split_once(";base64,")
                .and_then(|(_, encoded)| STANDARD.decode(encoded.trim()).ok())
                .and_then(|bytes| String::from_utf8(bytes).ok())
                .ok_or_else(|| {
                    self.error(
                        "the embedded value is not base64 text; recreate the context with \
                         `nats context add --embed`",
                    )
                }),
        }
    }

    /// The path of a PEM file, after a check of its content.
    pub(super) fn pem_path(&self) -> Result<PathBuf, InputError> {
        let Value::Path(path) = &self.value else {
            return Err(self.error("cannot be embedded; write the path of a PEM file"));
        };
        if self.read()?.contains("-----BEGIN ") {
            Ok(path.clone())
        } else {
            Err(self.error("the file contains no PEM block"))
        }
    }

    /// An error about this field.
    pub(super) fn error(&self, message: &str) -> InputError {
        InputError {
            file: self.origin.clone(),
            line: None,
            key: self.key.map(str::to_owned),
            message: message.to_owned(),
        }
    }
}

/// Reads a small text file. The error does not contain the path.
pub(super) fn read_limited(path: &Path) -> Result<String, String> {
    files::read_file(path, MAX_MEBIBYTES)
}
