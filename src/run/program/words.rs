//! Splits a shell command into words, as far as redacting it requires.

use std::ops::Range;

/// A word of a command.
#[derive(Debug, Default)]
pub(super) struct Word {
    /// Its place in the command.
    pub(super) span: Range<usize>,
    /// Its text without quotes. Expansions stay as they are written.
    pub(super) value: String,
    /// Whether the shell expands a part of it.
    pub(super) expands: bool,
    /// Whether it is the first word, or follows an operator such as `&&`.
    pub(super) starts_command: bool,
    /// The operators between the previous word and this one, without white space.
    pub(super) operators: String,
}

/// The words of `line`. An unclosed quote or expansion extends to the end.
pub(super) fn words(line: &str) -> Vec<Word> {
    let mut words = Vec::new();
    let (mut at, mut starts_command) = (0, true);
    let mut operators = String::new();
    while let Some(c) = line[at..].chars().next() {
        if line[at..].starts_with("\\\n") {
            at += 2;
        } else if is_separator(c) {
            starts_command |= ";&|(\n".contains(c);
            if !c.is_whitespace() {
                operators.push(c);
            }
            at += c.len_utf8();
        } else {
            let word = Word {
                starts_command,
                operators: std::mem::take(&mut operators),
                ..read_word(line, at)
            };
            (at, starts_command) = (word.span.end, false);
            words.push(word);
        }
    }
    words
}

/// Whether the output of a command goes into a pipe, alone or as part of a group. `rest` is all words after its name.
pub(super) fn is_piped(rest: &[Word]) -> bool {
    let follows_pipe = |word: &Word| word.operators.contains('|') && !word.operators.contains("||");
    let ends_group = |pair: &[Word]| {
        let is_closed = pair[1].operators.starts_with(')')
            || ["}", "done", "fi"].contains(&pair[0].value.as_str());
        is_closed && follows_pipe(&pair[1])
    };
    let next_command = rest.iter().find(|word| word.starts_command);
    next_command.is_some_and(follows_pipe) || rest.windows(2).any(ends_group)
}

fn is_separator(c: char) -> bool {
    " \t\n;&|()<>".contains(c)
}

fn read_word(line: &str, start: usize) -> Word {
    let mut word = Word {
        span: start..line.len(),
        ..Word::default()
    };
    let mut chars = line[start..].char_indices().peekable();
    let mut quote = None;
    while let Some((offset, c)) = chars.next() {
        let next = chars.peek().map(|(_, next)| *next);
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (Some('\''), _) => word.value.push(c),
            (None, '\'' | '"') => quote = Some(c),
            (_, '\\') if quote.is_none() || matches!(next, Some('"' | '\\' | '$' | '`' | '\n')) => {
                chars.next();
                word.value.extend(next.filter(|next| *next != '\n'));
            }
            (_, '$' | '`') => {
                word.expands = true;
                let rest = &line[start + offset..];
                let length = expansion_length(rest);
                word.value.push_str(&rest[..length]);
                while chars.next_if(|(at, _)| *at < offset + length).is_some() {}
            }
            (None, _) if is_separator(c) => {
                word.span.end = start + offset;
                break;
            }
            _ => word.value.push(c),
        }
    }
    word
}

/// The length of the `$(…)`, `${…}` or backquoted command at the start of `text`, or else of its `$`.
fn expansion_length(text: &str) -> usize {
    let (open, close) = match text.as_bytes() {
        [b'`', ..] => return text[1..].find('`').map_or(text.len(), |end| end + 2),
        [_, b'(', ..] => ('(', ')'),
        [_, b'{', ..] => ('{', '}'),
        _ => return 1,
    };
    let mut depth = 0;
    for (at, c) in text.char_indices() {
        depth += i32::from(c == open) - i32::from(c == close);
        if c == close && depth == 0 {
            return at + 1;
        }
    }
    text.len()
}
