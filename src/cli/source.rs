//! The FILE argument: a path, `-` for stdin, `example:NAME`, `toml:TEXT`, or nothing.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::IsTerminal as _;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;
use std::sync::{Mutex, OnceLock, PoisonError};

use super::{Failure, files, init, print};
use tidegate_diagnose::Format;
use tidegate_report::shell_word;
use tidegate_scenario::{InputError, RunsIn, ScenarioText, Spec, redact_scenario};

/// The scenario that workload flags modify when there is no file.
const BASE: &str = "format = 2\nabout = \"Workload from the command line\"\n[[publishers]]\n";
/// The longest text from stdin that is copied into a command that reproduces the run.
const MAX_INLINE_BYTES: usize = 32 << 10;
/// The characters that `toml:TEXT` escapes, apart from the backslash itself.
const ESCAPES: [(&str, &str); 3] = [("\n", r"\n"), ("\r", r"\r"), ("\t", r"\t")];

/// Where the text of a scenario comes from.
pub(super) enum Source<'a> {
    File(&'a str),
    Text { name: &'a str, text: Cow<'a, str> },
}

impl<'a> Source<'a> {
    /// Resolves the argument. An existing file takes precedence over the `example:` and `toml:` prefixes.
    pub(super) fn open(file: Option<&'a Path>) -> Result<Self, Failure> {
        let (name, text) = match file.map(files::name).transpose()? {
            None => ("workload", BASE.into()),
            Some("-") => ("stdin", stdin()?.into()),
            Some(path) => match path.split_once(':').filter(|_| !Path::new(path).exists()) {
                Some(("example", name)) => (name, init::example(name)?.text.into()),
                Some(("toml", text)) => ("inline", unescape(text).into()),
                _ if !path.contains('.')
                    && !Path::new(path).exists()
                    && init::example(path).is_ok() =>
                {
                    return Err(Failure::Usage(format!(
                        "{path}: no such file; for the built-in example, write example:{path}"
                    )));
                }
                _ if std::fs::metadata(path).is_ok_and(|file| file.file_type().is_fifo()) => {
                    (path, pipe(path)?.into())
                }
                _ => return refuse_capture(path).map(|()| Self::File(path)),
            },
        };
        Ok(Self::Text { name, text })
    }

    /// Parses the TOML without interpreting its keys.
    pub(super) fn text(&self) -> Result<ScenarioText, InputError> {
        match self {
            Self::File(path) => ScenarioText::read(path),
            Self::Text { name, text } => ScenarioText::parse(name, text),
        }
    }

    /// Parses the scenario, applies the overrides and validates the result.
    pub(super) fn load(&self, world: RunsIn, overrides: &[String]) -> Result<Spec, InputError> {
        match self {
            Self::File(path) => Spec::load(path, world, overrides),
            Self::Text { name, text } => Spec::load_text(name, text, world, overrides),
        }
    }
}

/// Points to `diagnose` if the file is a capture. A scenario may quote a log line, so a valid one passes.
fn refuse_capture(path: &str) -> Result<(), Failure> {
    let file = Some(Path::new(path))
        .filter(|path| path.is_file())
        .and_then(|path| File::open(path).ok());
    match file.and_then(Format::of) {
        Some(format) if ScenarioText::read(path).is_err() && !path.ends_with(".toml") => {
            Err(Failure::Usage(format!(
                "{path}: is {}, not a scenario; to explain it, run: tidegate diagnose{}",
                format.description(),
                replay(Some(Path::new(path)))
            )))
        }
        _ => Ok(()),
    }
}

/// The text of a pipe, such as `<(command)`, which can be read only once.
fn pipe(path: &str) -> Result<String, Failure> {
    static TEXTS: Mutex<BTreeMap<String, Result<String, String>>> = Mutex::new(BTreeMap::new());
    let mut texts = TEXTS.lock().unwrap_or_else(PoisonError::into_inner);
    let text = texts
        .entry(path.to_owned())
        .or_insert_with(|| files::read_file(Path::new(path), 1));
    text.clone()
        .map_err(|why| Failure::Usage(format!("{path}: {why}")))
}

/// The text on stdin. It is read once, because a scenario may be loaded several times.
pub(super) fn stdin() -> Result<&'static str, Failure> {
    static TEXT: OnceLock<Result<String, String>> = OnceLock::new();
    let text = TEXT.get_or_init(|| {
        if std::io::stdin().is_terminal() {
            print::note("reading a scenario from stdin; end it with Ctrl-D");
        }
        files::read_text(std::io::stdin(), 1)
    });
    text.as_deref()
        .map_err(|why| Failure::Usage(format!("stdin: {why}")))
}

/// The argument as a shell word after a space. Text from stdin is inlined, so that the command is complete.
pub(super) fn replay(file: Option<&Path>) -> String {
    let word = match file.map(Path::to_string_lossy).as_deref() {
        None => return String::new(),
        Some("-") => {
            match stdin().map(|text| escape(&without_comment_lines(&redact_scenario(text)))) {
                Ok(text) if text.len() <= MAX_INLINE_BYTES => format!("toml:{text}"),
                _ => "-".to_owned(),
            }
        }
        Some(path) if path.starts_with('-') => format!("./{path}"),
        Some(path) => redact_argument(path),
    };
    format!(" {}", shell_word(&word))
}

/// The argument without the secrets of a `toml:TEXT`.
pub(super) fn redact_argument(argument: &str) -> String {
    let text = argument
        .strip_prefix("toml:")
        .map(unescape)
        .unwrap_or_default();
    let redacted = redact_scenario(&text);
    if redacted == text {
        return argument.to_owned();
    }
    format!("toml:{}", escape(&redacted))
}

/// A scenario as a `toml:TEXT` shell word.
pub(super) fn inline(text: &str) -> String {
    shell_word(&format!("toml:{}", escape(text)))
}

fn without_comment_lines(text: &str) -> String {
    // Inside a multi-line string, such a line is content.
    if text.contains("'''") || text.contains(r#"""""#) {
        return text.to_owned();
    }
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.collect::<Vec<_>>().join("\n")
}

fn escape(text: &str) -> String {
    ESCAPES
        .iter()
        .fold(text.replace('\\', r"\\"), |text, (raw, escaped)| {
            text.replace(raw, escaped)
        })
}

fn unescape(text: &str) -> String {
    let parts = text.split(r"\\").map(|part| {
        ESCAPES
            .iter()
            .fold(part.to_owned(), |part, (raw, escaped)| {
                part.replace(escaped, raw)
            })
    });
    parts.collect::<Vec<_>>().join(r"\")
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;

    use super::*;
    use tidegate_core::seed::Seed;

    #[test]
    fn inline_text_is_one_line_and_round_trips() {
        let alphabet = ['\\', '\\', 'n', 'r', 't', '\n', '\r', '\t', '"', 'é'];
        let mut random = Seed(1).generator("inline", 0);
        for _ in 0..2_000 {
            let text: String = (0..8)
                .map(|_| alphabet[random.random_range(0..alphabet.len())])
                .collect();
            assert!(!escape(&text).contains(char::is_control), "{text:?}");
            assert_eq!(unescape(&escape(&text)), text);
        }
    }
}
