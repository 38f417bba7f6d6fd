//! What is wrong with a catalogue, and the one error that lists all of it.

use std::fmt::Write as _;

use tidegate_report::printable;
use tidegate_scenario::InputError;

const MAX_QUOTED_CHARS: usize = 40;
/// More than this would be one mistake in a whole column, and would scroll the first out of sight.
const MAX_LISTED: usize = 100;

/// An error without its file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Mistake {
    line: Option<usize>,
    heading: Option<String>,
    message: String,
}

impl Mistake {
    pub(super) fn of_file(message: &str) -> Self {
        Self {
            line: None,
            heading: None,
            message: printable(message).into_owned(),
        }
    }

    pub(super) fn in_line(line: usize, message: &str) -> Self {
        Self {
            line: Some(line),
            ..Self::of_file(message)
        }
    }

    pub(super) fn at(line: usize, heading: &str, message: &str) -> Self {
        Self {
            heading: Some(shown(heading)),
            ..Self::in_line(line, message)
        }
    }

    fn into_error(self, file: &str, is_toml: bool) -> InputError {
        let key = self.heading.zip(self.line).map(|(heading, line)| {
            if is_toml {
                heading
            } else {
                format!("row {line}, column \"{heading}\"")
            }
        });
        InputError {
            file: printable(file).into_owned(),
            line: self.line,
            key,
            message: self.message,
        }
    }
}

/// The start of a text, safe to print.
pub(super) fn shown(text: &str) -> String {
    let start: String = text.chars().take(MAX_QUOTED_CHARS).collect();
    printable(&start).into_owned()
}

/// The error of the first mistake, followed by a line for each of the others.
pub(super) fn error(file: &str, is_toml: bool, mut mistakes: Vec<Mistake>) -> InputError {
    mistakes.sort_by_key(|mistake| mistake.line);
    mistakes.dedup();
    let mut errors = mistakes.into_iter().map(|it| it.into_error(file, is_toml));
    let mut first = errors.next().expect("a refusal has a reason");
    for other in errors.by_ref().take(MAX_LISTED - 1) {
        let _ = write!(first.message, "\n{other}");
    }
    if errors.len() > 0 {
        let _ = write!(first.message, "\nand {} more", errors.len());
    }
    first
}
