//! Checks the text of an expression, and lowers it to the infix form that `exmex` reads.
//!
//! `exmex` reports no positions, and cannot nest calls that have several arguments.

use std::collections::{BTreeMap, BTreeSet};

use super::expression::Signal;
use tidegate_core::text::plural;

/// Longer spellings come first.
const OPERATORS: [&str; 12] = [
    "||", "&&", "==", "!=", "<=", ">=", "<", ">", "+", "-", "*", "/",
];
const UNARY_FUNCTIONS: [&str; 6] = ["abs", "ceil", "floor", "log2", "round", "sqrt"];
/// Each with the operators that stand between its arguments. `min` and `max` take any number.
const FUNCTIONS: [(&str, &[&str]); 5] = [
    ("clamp", &["max", "min"]),
    ("if", &["then", "else"]),
    ("max", &["max"]),
    ("min", &["min"]),
    ("pow", &["pow"]),
];
const MAX_DEPTH: usize = 32;

/// A mistake in an expression.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("at character {position}: {message}")]
#[non_exhaustive]
pub struct SyntaxError {
    /// Counted in characters, from 1.
    pub position: usize,
    /// What is wrong, and what to write instead.
    pub message: String,
}

impl SyntaxError {
    pub(super) const fn new(position: usize, message: String) -> Self {
        Self { position, message }
    }
}

fn functions() -> impl Iterator<Item = &'static str> {
    let others = FUNCTIONS.map(|(name, _)| name);
    others.into_iter().chain(UNARY_FUNCTIONS)
}

pub(super) fn is_function(name: &str) -> bool {
    functions().any(|function| function == name)
}

/// Returns the infix form, and the parameters that it contains.
pub(super) fn lower(
    text: &str,
    signals: &[Signal],
    parameters: &BTreeMap<String, f64>,
) -> Result<(String, BTreeSet<String>), SyntaxError> {
    let mut reader = Reader {
        text,
        rest: text.trim_start(),
        signals,
        parameters,
        used: BTreeSet::new(),
    };
    let infix = reader.expression(0)?;
    if reader.rest.is_empty() {
        Ok((infix, reader.used))
    } else {
        Err(reader.unexpected("an operator"))
    }
}

struct Reader<'a> {
    text: &'a str,
    /// The unread text, without leading white space.
    rest: &'a str,
    signals: &'a [Signal],
    parameters: &'a BTreeMap<String, f64>,
    used: BTreeSet<String>,
}

impl<'a> Reader<'a> {
    fn expression(&mut self, depth: usize) -> Result<String, SyntaxError> {
        let mut infix = self.operand(depth)?;
        while let Some(operator) = OPERATORS.into_iter().find(|operator| self.eat(operator)) {
            infix += &format!(" {operator} {}", self.operand(depth)?);
        }
        Ok(infix)
    }

    fn operand(&mut self, depth: usize) -> Result<String, SyntaxError> {
        let start = self.rest;
        if depth > MAX_DEPTH {
            let message = format!("is nested more than {MAX_DEPTH} levels deep");
            return Err(self.error(start, message));
        }
        for (sign, function) in [("-", "neg"), ("!", "not")] {
            if self.eat(sign) {
                return Ok(format!("{function}({})", self.operand(depth + 1)?));
            }
        }
        if self.eat("(") {
            let inner = self.expression(depth + 1)?;
            return self.close().map(|()| format!("({inner})"));
        }
        match self.word() {
            "" => Err(self.unexpected("a number, a name or `(`")),
            word if word.starts_with(|c: char| c.is_ascii_digit() || c == '.') => {
                let number = word.replace('_', "").parse::<f64>().ok();
                let number = number.filter(|number| number.is_finite());
                number.map(literal).ok_or_else(|| {
                    let message = format!(
                        "`{word}` is not a number; numbers have no unit, and times are in seconds"
                    );
                    self.error(start, message)
                })
            }
            name if self.eat("(") => self.call(name, start, depth),
            name => self.variable(name, start),
        }
    }

    fn call(&mut self, name: &str, start: &str, depth: usize) -> Result<String, SyntaxError> {
        if !is_function(name) {
            let known = functions().collect::<Vec<_>>().join(", ");
            let message = format!("unknown function `{name}`; expected one of {known}");
            return Err(self.error(start, message));
        }
        let first = self.expression(depth + 1)?;
        let mut others = Vec::new();
        while self.eat(",") {
            others.push(self.expression(depth + 1)?);
        }
        self.close()?;
        let operators = match FUNCTIONS.iter().find(|(function, _)| *function == name) {
            Some(("min" | "max", _)) => vec![name; others.len().max(1)],
            Some((_, operators)) => operators.to_vec(),
            None => Vec::new(),
        };
        let (needed, given) = (operators.len() + 1, others.len() + 1);
        if needed != given {
            let arguments = plural(needed as u64, "argument");
            let message = format!("`{name}` takes {arguments}, not {given}");
            return Err(self.error(start, message));
        }
        if others.is_empty() {
            return Ok(format!("{name}({first})"));
        }
        let tail = operators.iter().zip(others);
        let tail = tail.map(|(operator, argument)| format!(" {operator} ({argument})"));
        Ok(format!("(({first}){})", tail.collect::<String>()))
    }

    fn variable(&mut self, name: &str, start: &str) -> Result<String, SyntaxError> {
        if let Some(value) = self.parameters.get(name) {
            self.used.insert(name.to_owned());
            return Ok(literal(*value));
        }
        let signals = self.signals.iter().map(|signal| signal.name());
        if signals.clone().any(|signal| signal == name) {
            return Ok(format!("{{{name}}}"));
        }
        let parameters = self.parameters.keys().map(String::as_str);
        let known: Vec<_> = signals
            .map(|name| -> &str { name })
            .chain(parameters)
            .collect();
        let known = known.join(", ");
        let message = match Signal::named(name) {
            Some(_) => format!("`{name}` is not known when a batch opens; expected one of {known}"),
            None if name == "if" => "write if(condition, then, otherwise)".to_owned(),
            None if is_function(name) => format!("`{name}` is a function; write {name}(...)"),
            None => format!("unknown name `{name}`; use one of {known}, or add it to `parameters`"),
        };
        Err(self.error(start, message))
    }

    /// Reads a name or a number, which may have a signed exponent.
    fn word(&mut self) -> &'a str {
        let is_number = self.rest.starts_with(|c: char| c.is_ascii_digit());
        let mut previous = ' ';
        let end = self.rest.find(|c: char| {
            let is_sign = is_number && matches!((previous, c), ('e' | 'E', '+' | '-'));
            previous = c;
            !(c.is_ascii_alphanumeric() || matches!(c, '_' | '.') || is_sign)
        });
        let (word, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest.trim_start();
        word
    }

    fn eat(&mut self, token: &str) -> bool {
        let rest = self.rest.strip_prefix(token);
        self.rest = rest.map_or(self.rest, str::trim_start);
        rest.is_some()
    }

    fn close(&mut self) -> Result<(), SyntaxError> {
        if self.eat(")") {
            Ok(())
        } else {
            Err(self.unexpected("an operator or `)`"))
        }
    }

    fn unexpected(&self, expected: &str) -> SyntaxError {
        let message = match self.rest.chars().next() {
            None => format!("expected {expected}, but the expression ends"),
            Some(found) => {
                let hint = match found {
                    '?' => "; write if(condition, then, otherwise)",
                    '^' | '*' => "; for a power, write pow(x, y)",
                    '=' => "; to compare, write ==",
                    _ if ["and ", "or "].iter().any(|it| self.rest.starts_with(it)) => {
                        "; write && or ||"
                    }
                    _ => "",
                };
                let found = found.escape_debug();
                format!("expected {expected}, but found `{found}`{hint}")
            }
        };
        self.error(self.rest, message)
    }

    /// An error at the start of `rest`, which is a suffix of the text.
    fn error(&self, rest: &str, message: String) -> SyntaxError {
        let read = &self.text[..self.text.len() - rest.len()];
        SyntaxError::new(read.chars().count() + 1, message)
    }
}

/// `exmex` reads neither signs nor exponents as part of a number, and `Display` writes no exponent.
fn literal(value: f64) -> String {
    if value.is_sign_negative() {
        format!("neg({})", -value)
    } else {
        value.to_string()
    }
}
