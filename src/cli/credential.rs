//! Resolves a connection setting as the NATS CLI does: a literal, a path, or a reference such as `env://NAME`.
//!
//! A field that should hold a path may hold the secret itself, so errors name the option, variable or
//! context key and never its value.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::files;
use tidegate_scenario::InputError;

/// Size limit of a context, credentials, seed or PEM file.
const MAX_MEBIBYTES: u64 = 1;

/// Environment variables.
pub(super) struct Environment(pub(super) BTreeMap<String, String>);

impl Environment {
    pub(super) fn of_process() -> Self {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self(variables.collect())
    }

    /// The value of a variable, unless it is empty.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    pub(super) fn home(&self) -> Option<PathBuf> {
        self.get("HOME")
            .map(PathBuf::from)
            .or_else(std::env::home_dir)
    }

    /// Expands `$NAME`, `${NAME}` and a leading `~/`. Unset variables are empty.
    pub(super) fn expand(&self, text: &str) -> String {
        let mut parts = text.split('$');
        let mut expanded = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let end = part
                .find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
                .unwrap_or(part.len());
            let braced = part.strip_prefix('{').and_then(|rest| rest.split_once('}'));
            let (name, rest) = braced.unwrap_or_else(|| part.split_at(end));
            expanded += if name.is_empty() {
                "$"
            } else {
                self.get(name).unwrap_or_default()
            };
            expanded += rest;
        }
        match expanded.strip_prefix("~/").zip(self.home()) {
            Some((rest, home)) => home.join(rest).display().to_string(),
            None => expanded,
        }
    }
}

/// The text of a setting, and where it was written.
#[derive(Clone)]
pub(super) struct Setting<'e> {
    /// An option such as `--creds`, a variable, or the path of a context.
    pub(super) origin: String,
    /// The key, in a context.
    pub(super) key: Option<&'static str>,
    pub(super) text: String,
    pub(super) environment: &'e Environment,
}

impl Setting<'_> {
    /// The value of a field whose plain form is the secret itself, such as a password.
    pub(super) fn literal(&self) -> Result<String, InputError> {
        Ok(match self.dereference()? {
            Some(value) => value.trim_end_matches(['\r', '\n']).to_owned(),
            None => self.text.clone(),
        })
    }

    /// The content of a field whose plain form is a path.
    pub(super) fn read(&self) -> Result<String, InputError> {
        self.dereference()?
            .map_or_else(|| self.read_file(&self.path()), Ok)
    }

    /// The path of a PEM file, after a check of its content.
    pub(super) fn pem_path(&self) -> Result<PathBuf, InputError> {
        if ["data:", "env://", "op://", "nsc://"]
            .iter()
            .any(|scheme| self.after(scheme).is_some())
        {
            return Err(
                self.error("cannot be embedded or referenced; write the path of a PEM file")
            );
        }
        if self.read()?.contains("-----BEGIN ") {
            Ok(self.path())
        } else {
            Err(self.error("the file contains no PEM block"))
        }
    }

    /// Looks the value up with `nsc`. Returns the path of the credentials and the operator's URLs.
    pub(super) fn nsc_profile(&self) -> Result<(String, String), InputError> {
        let reference = format!("nsc://{}", self.after("nsc://").unwrap_or(&self.text));
        let profile = self.output_of("nsc", &["generate", "profile", &reference])?;
        let profile: Value = serde_json::from_str(&profile).unwrap_or_default();
        let creds = profile["user_creds"].as_str().ok_or_else(|| {
            self.error("nsc found no credentials; write nsc://OPERATOR/ACCOUNT/USER")
        })?;
        let urls = profile["operator"]["service"]
            .as_array()
            .into_iter()
            .flatten();
        Ok((
            creds.to_owned(),
            urls.filter_map(Value::as_str).collect::<Vec<_>>().join(","),
        ))
    }

    /// The text after `scheme`, if it starts with that.
    pub(super) fn after(&self, scheme: &str) -> Option<&str> {
        let (start, rest) = self.text.split_at_checked(scheme.len())?;
        start.eq_ignore_ascii_case(scheme).then_some(rest)
    }

    /// An error about this setting.
    pub(super) fn error(&self, message: &str) -> InputError {
        InputError {
            file: self.origin.clone(),
            line: None,
            key: self.key.map(str::to_owned),
            message: message.to_owned(),
        }
    }

    /// What the text refers to, or `None` if it has no known scheme.
    fn dereference(&self) -> Result<Option<String>, InputError> {
        let value = if let Some(name) = self.after("env://") {
            self.environment
                .get(name)
                .map(str::to_owned)
                .ok_or_else(|| {
                    self.error("the environment variable that it names is unset or empty")
                })
        } else if let Some(data) = self.after("data:") {
            decode(data).ok_or_else(|| {
                self.error(
                    "the embedded value is not base64 text; recreate the context with \
                     `nats context add --embed`",
                )
            })
        } else if self.after("file://").is_some() {
            self.read_file(&self.path())
        } else if let Some(item) = self.after("op://") {
            self.output_of("op", &["read", &format!("op://{item}")])
        } else if self.after("nsc://").is_some() {
            self.read_file(Path::new(&self.nsc_profile()?.0))
        } else {
            return Ok(None);
        };
        value.map(Some)
    }

    fn path(&self) -> PathBuf {
        let text = self.after("file://").unwrap_or(&self.text);
        // A file name may contain `$`, as that of the `$SYS` account does.
        if Path::new(text).exists() {
            text.into()
        } else {
            self.environment.expand(text).into()
        }
    }

    fn read_file(&self, path: &Path) -> Result<String, InputError> {
        read_limited(path).map_err(|why| self.error(&format!("the file {why}")))
    }

    /// Runs a credential helper. Its stderr is discarded, because it may quote a secret.
    fn output_of(&self, program: &str, arguments: &[&str]) -> Result<String, InputError> {
        let output = Command::new(program)
            .args(arguments)
            .envs(&self.environment.0)
            .output()
            .map_err(|why| self.error(&format!("needs `{program}`, which cannot be run: {why}")))?;
        String::from_utf8(output.stdout)
            .ok()
            .filter(|_| output.status.success())
            .ok_or_else(|| {
                self.error(&format!(
                    "`{program}` could not resolve it; run `{program}` directly to see why"
                ))
            })
    }
}

/// Decodes what follows `data:`.
fn decode(data: &str) -> Option<String> {
    let (header, encoded) = data.split_once(',')?;
    header.split(';').find(|part| part.trim() == "base64")?;
    String::from_utf8(
        STANDARD
            .decode(encoded.replace(char::is_whitespace, ""))
            .ok()?,
    )
    .ok()
}

/// Reads a small text file. The error does not contain the path.
pub(super) fn read_limited(path: &Path) -> Result<String, String> {
    files::read_file(path, MAX_MEBIBYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_and_the_home_folder_are_expanded() {
        let variables =
            [("HOME", "/h"), ("A_1", "x")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let environment = Environment(variables.into());
        for (text, expanded) in [
            ("~/$A_1.nk", "/h/x.nk"),
            ("${A_1}é$A_1é", "xéxé"),
            ("$UNSET/a", "/a"),
            ("a$/${$", "a$/${$"),
        ] {
            assert_eq!(environment.expand(text), expanded);
        }
    }
}
