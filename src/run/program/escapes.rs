//! Finds a secret in text, however its characters are escaped.

/// A secret as the spellings of each of its characters. Encoders disagree on which characters to escape, so any
/// mixture matches.
#[derive(PartialEq, Eq)]
pub(super) struct Pattern(Vec<Vec<String>>);

impl Pattern {
    pub(super) fn new(secret: &str) -> Self {
        Self(secret.chars().map(spellings).collect())
    }

    /// `text` with `replacement` in place of each match.
    pub(super) fn replace(&self, text: &str, replacement: &str) -> String {
        let (mut replaced, mut rest) = (String::new(), text);
        while let Some(c) = rest.chars().next() {
            if let Some(length) = self.match_length(rest.as_bytes()) {
                replaced.push_str(replacement);
                rest = &rest[length..];
            } else {
                replaced.push(c);
                rest = &rest[c.len_utf8()..];
            }
        }
        replaced
    }

    /// The length of the longest match at the start of `text`.
    fn match_length(&self, text: &[u8]) -> Option<usize> {
        let (first, others) = self.0.split_first()?;
        let mut ends: Vec<usize> = ends_of(first, text, 0).collect();
        for spellings in others {
            if ends.is_empty() {
                return None;
            }
            let next = ends.iter().flat_map(|&end| ends_of(spellings, text, end));
            ends = next.collect();
            ends.sort_unstable();
            ends.dedup();
        }
        ends.into_iter().max()
    }
}

/// Where each of the spellings that occur at `start` ends.
fn ends_of(spellings: &[String], text: &[u8], start: usize) -> impl Iterator<Item = usize> {
    let found = spellings
        .iter()
        .filter(move |spelling| text[start..].starts_with(spelling.as_bytes()));
    found.map(move |spelling| start + spelling.len())
}

/// How string literals, JSON, URLs, HTML and shells write a character.
fn spellings(c: char) -> Vec<String> {
    let mut all = vec![c.to_string()];
    if c.is_ascii_alphanumeric() {
        return all;
    }
    let code = u32::from(c);
    let bytes: Vec<u32> = c.to_string().bytes().map(u32::from).collect();
    let mut buffer = [0; 2];
    let units = c.encode_utf16(&mut buffer).iter();
    let units: Vec<u32> = units.map(|&unit| unit.into()).collect();
    for (prefix, width, numbers) in [
        ("%", 2, &bytes[..]),
        ("\\x", 2, &bytes[..]),
        ("\\x", 2, &[code][..]),
        ("\\u", 4, &units[..]),
        ("\\U", 8, &[code][..]),
    ] {
        let (mut lower, mut upper) = (Vec::new(), Vec::new());
        for number in numbers {
            lower.push(format!("{prefix}{number:0width$x}"));
            upper.push(format!("{prefix}{number:0width$X}"));
        }
        all.extend([lower.concat(), upper.concat()]);
    }
    let named: &[&str] = match c {
        ' ' => &["+"],
        '\u{8}' => &["\\b"],
        '\u{c}' => &["\\f"],
        '&' => &["&amp;"],
        '<' => &["&lt;"],
        '>' => &["&gt;"],
        '"' => &["&quot;"],
        '\'' => &["'\\''", "'\"'\"'"],
        _ => &[],
    };
    all.extend(named.iter().map(|&name| name.to_owned()));
    all.extend([
        format!("\\{c}"),
        c.escape_default().to_string(),
        format!("&#{code};"),
        format!("&#x{code:x};"),
    ]);
    // A logger may put an escaped message into JSON.
    let nested = all
        .iter()
        .map(|once| once.replace('\\', "\\\\").replace('"', "\\\""));
    all.append(&mut nested.collect());
    all.sort_unstable();
    all.dedup();
    all
}

/// Decodes the `%XX` sequences of a part of a URL.
pub(super) fn percent_decoded(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let digits = part.get(..2);
        if let Some(byte) = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            bytes.push(byte);
            bytes.extend(part[2..].bytes());
        } else {
            bytes.push(b'%');
            bytes.extend(part.bytes());
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;

    use super::*;
    use tidegate_core::seed::Seed;

    #[test]
    fn matches_escaped_forms() {
        let pattern = Pattern::new("a\\'é /z");
        for form in [
            r"a\'é /z",
            r"a\\\'\xc3\xa9 /z",
            r"a\\'\u00e9 \/z",
            "a%5C%27%C3%A9+%2fz",
            r"a\&#x27;é /z",
        ] {
            assert_eq!(pattern.replace(&format!("é{form}."), "X"), "éX.");
        }
        assert_eq!(pattern.replace("a'é /z", "X"), "a'é /z");
        assert_eq!(percent_decoded("a%40%é%"), "a@%é%");
    }

    #[test]
    fn matches_nested_json() {
        let alphabet: Vec<char> = "\\\"'\t\u{1}% é😀x".chars().collect();
        let mut random = Seed(1).generator("escapes", 0);
        for _ in 0..200 {
            let noise = (0..8).map(|_| alphabet[random.random_range(0..alphabet.len())]);
            let secret = format!("Z{}Z", noise.collect::<String>());
            let json = serde_json::to_string(&secret).unwrap();
            let text = format!("{secret} {secret:?} {json} {json:?}");
            let replaced = Pattern::new(&secret).replace(&text, "X");
            assert_eq!(replaced, r#"X "X" "X" "\"X\"""#);
        }
    }
}
