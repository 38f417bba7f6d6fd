//! Recognises secrets by their names and their shapes.

use std::ops::Range;

/// Words that mark a secret.
const WORDS: [&str; 9] = [
    "auth",
    "authorization",
    "bearer",
    "credential",
    "credentials",
    "creds",
    "ek",
    "pw",
    "secrets",
];
/// Words that also mark one at the end of a compound, as in `PGPASSWORD` or `apikey`.
const ENDINGS: [&str; 10] = [
    "jwt",
    "key",
    "pass",
    "passphrase",
    "passwd",
    "password",
    "pwd",
    "secret",
    "seed",
    "token",
];
/// A name that ends in one of these describes a secret without holding it, as `key_file` does.
const ATTRIBUTES: [&str; 20] = [
    "bits",
    "cookie",
    "count",
    "dir",
    "distribution",
    "env",
    "file",
    "length",
    "method",
    "mode",
    "name",
    "path",
    "pattern",
    "prefix",
    "size",
    "space",
    "stdin",
    "timeout",
    "ttl",
    "type",
];
/// An nkey's seed has this many characters of base 32.
const SEED_CHARS: usize = 58;

/// Whether the name of a variable, option or key suggests that its value is a secret.
pub fn is_secret_name(name: &str) -> bool {
    let words = words(name);
    let is_marker = |word: &String| {
        let word = word.trim_end_matches(|c: char| c.is_ascii_digit());
        WORDS.contains(&word) || (word != "bypass" && ENDINGS.iter().any(|end| word.ends_with(end)))
    };
    let is_negated = words.first().is_some_and(|word| word == "no");
    let is_attribute = words
        .last()
        .is_some_and(|word| ATTRIBUTES.contains(&word.as_str()));
    words.iter().any(is_marker) && !is_negated && !is_attribute
}

/// Whether `value` is a secret when it is given under `name`.
pub fn is_secret_pair(name: &str, value: &str) -> bool {
    let last = words(name).pop().unwrap_or_default();
    if matches!(last.as_str(), "u" | "user") {
        return value.contains(':');
    }
    // An nkey's seed is never a number, but a random generator's is.
    let is_random_seed = last == "seed" && value.parse::<u64>().is_ok();
    let is_file = [".creds", ".key", ".nk", ".pem"]
        .iter()
        .any(|end| value.ends_with(end));
    is_secret_name(name) && !value.is_empty() && !is_random_seed && !is_file
}

/// Whether `text` contains an nkey's seed, a JWT, a private key, a bearer token, or a secret as `name=value` or `name: value`.
pub fn holds_secret(text: &str) -> bool {
    let is_name = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
    let is_padding = |c: char| c.is_whitespace() || "\"'\\".contains(c);
    let has_pair = text.match_indices(['=', ':']).any(|(at, _)| {
        let before = text[..at].trim_end_matches(is_padding);
        let name = &before[before.trim_end_matches(is_name).len()..];
        let after = text[at + 1..].trim_start_matches(is_padding);
        let value = after.split(|c| is_padding(c) || ",&}".contains(c)).next();
        // A host with its port, a nested table and a reference reveal nothing.
        let is_host = before[..before.len() - name.len()].ends_with(['/', '@']);
        let is_literal = !after.starts_with(['{', '$']) && !after.starts_with("env://");
        is_literal
            && !is_host
            && is_secret_name(name)
            && is_secret_pair(name, value.unwrap_or_default())
    });
    let mut tokens = text.split(|c: char| !is_name(c) && c != '.');
    has_pair
        || text.starts_with("Bearer ")
        || text.contains("PRIVATE KEY-----")
        || tokens.any(|token| is_seed(token) || is_jwt(token))
}

/// Where the credentials are in `SCHEME://CREDENTIALS@HOST` or `USER:PASSWORD@HOST`.
pub fn user_info(word: &str) -> Option<Range<usize>> {
    let end = word.rfind('@')?;
    if let Some(scheme) = word[..end].find("://") {
        return Some(scheme + "://".len()..end);
    }
    let (_, password) = word[..end].split_once(':')?;
    (!password.is_empty()).then_some(0..end)
}

/// The words of a name in lower case, whether it is written `api-key`, `API_KEY` or `apiKey`.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut follows_lower_case = false;
    for c in name.chars() {
        if follows_lower_case && c.is_ascii_uppercase() {
            spaced.push(' ');
        }
        spaced.push(c.to_ascii_lowercase());
        follows_lower_case = c.is_ascii_lowercase();
    }
    let words = spaced.split(|c: char| !c.is_ascii_alphanumeric());
    words
        .filter(|word| !word.is_empty())
        .map(str::to_owned)
        .collect()
}

fn is_seed(token: &str) -> bool {
    let is_base32 = |byte: u8| matches!(byte, b'A'..=b'Z' | b'2'..=b'7');
    token.len() == SEED_CHARS && token.starts_with('S') && token.bytes().all(is_base32)
}

fn is_jwt(token: &str) -> bool {
    // Its header is JSON in base 64.
    token.starts_with("eyJ") && token.split('.').count() == 3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_names() {
        for name in [
            "NATS_SEED",
            "--nkey",
            "apiKey",
            "PGPASSWORD",
            "prev_ek",
            "AUTH",
            "TOKEN2",
        ] {
            assert!(is_secret_name(name), "{name}");
        }
        for name in [
            "--keys",
            "key_file",
            "--no-auth",
            "--author",
            "--passes",
            "--key-size",
            "",
        ] {
            assert!(!is_secret_name(name), "{name}");
        }
    }

    #[test]
    fn finds_secrets_in_text() {
        let seed = format!("SU{}", "A".repeat(56));
        for text in [
            &seed,
            "eyJ0.e30.c2ln",
            r#"{"password": "x"}"#,
            "Authorization: Bearer x",
            "a?b=1&token=x",
        ] {
            assert!(holds_secret(text), "{text}");
        }
        for text in [
            "nats://auth:4222",
            "seed=7",
            "token=$T",
            "keys=1000",
            "é:é=",
            "user:1",
        ] {
            assert!(!holds_secret(text), "{text}");
        }
    }
}
