//! Reduces a line that matches no rule to an outline that is safe to share.

use std::sync::LazyLock;

/// The words of nats-server's warnings and errors from 2.10 to 2.15, and of common system errors. They are sorted.
static VOCABULARY: LazyLock<Vec<&str>> = LazyLock::new(|| {
    include_str!("vocabulary.txt")
        .split_ascii_whitespace()
        .collect()
});

/// Enough for a row of a table, and to tell the server's sentences apart.
const MAX_WORDS: usize = 14;
const MAX_BYTES: usize = 1 << 10;
const OMISSION: &str = "…";

/// The server's own words in `text`. Whatever is quoted, bracketed or not in the vocabulary becomes `…`.
pub(super) fn outline(text: &[u8]) -> String {
    let text = without_quotations(&text[..text.len().min(MAX_BYTES)]);
    let mut words = Vec::new();
    for token in text.split_ascii_whitespace() {
        let word = token.strip_suffix([':', ',', '.', ';']).unwrap_or(token);
        let is_known = VOCABULARY
            .binary_search(&word.to_ascii_lowercase().as_str())
            .is_ok();
        if is_known && words.len() < MAX_WORDS {
            words.push(token);
        } else if words.last() != Some(&OMISSION) {
            words.push(OMISSION);
        }
    }
    words.join(" ")
}

/// Names and payloads may consist of ordinary words, so each quotation is replaced with one unknown character.
fn without_quotations(text: &[u8]) -> String {
    let mut kept = String::new();
    let mut characters = text.iter().map(|byte| char::from(*byte));
    while let Some(character) = characters.next() {
        let is_apostrophe = kept.ends_with(|last: char| last.is_ascii_alphabetic());
        let closing = match character {
            '\'' if !is_apostrophe => '\'',
            '"' => '"',
            '[' => ']',
            '{' => '}',
            _ => {
                kept.push(character);
                continue;
            }
        };
        kept.push('_');
        while let Some(inner) = characters.next().filter(|inner| *inner != closing) {
            if inner == '\\' {
                characters.next();
            }
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vocabulary_is_sorted() {
        assert!(VOCABULARY.is_sorted());
    }

    #[test]
    fn keeps_only_the_servers_words() {
        for (line, expected) in [
            (
                "Catchup for stream 'account > stream' stalled",
                "Catchup for stream … stalled",
            ),
            (
                r#"Account fetch failed: "a \" stream" at nats://u:pw@host"#,
                "Account fetch failed: … at …",
            ),
            ("RAFT [a - error] 17 hunter2 error", "… error"),
            ("Error \"stream error", "Error …"),
        ] {
            assert_eq!(outline(line.as_bytes()).replace("RAFT ", ""), expected);
        }
    }
}
