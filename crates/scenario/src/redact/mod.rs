//! Removes secrets from settings and text that are about to be written or shown.
//!
//! A secret setting becomes a reference to an environment variable, so that the output still runs once that is set.

pub(super) mod messages;
mod recognize;

use std::collections::BTreeSet;

use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

pub use self::messages::{redact_stream_config, resolve_stream_config};
pub use self::recognize::{holds_secret, is_secret_name, is_secret_pair, user_info};

/// The prefix of the variables that stand for secrets which had no name of their own.
pub const SECRET_PREFIX: &str = "TIDEGATE_SECRET_";

const HIDDEN: &str = "***";
const REFERENCE: &str = "env://";
/// An override whose key has one of these parts is meant for the server, even if the rest is misspelled.
const SERVER_KEYS: [&str; 4] = ["server", "extra", "jetstream", "authorization"];

/// Hides the credentials and the query of every URL in `text`, whether or not the URL is valid.
pub fn redact_urls(text: &str) -> String {
    let words = text.split_inclusive(char::is_whitespace);
    words.map(redact_word).collect()
}

/// Replaces the secrets in a `key=value` override of `server.extra`, `stream.extra` or headers.
pub fn redact_override(change: &str) -> String {
    match change.split_once('=') {
        Some((key, text)) => format!("{key}={}", redact_setting(key, text, "")),
        None => change.to_owned(),
    }
}

/// The value of an override, with references for its secrets. The names of their variables end in `suffix`.
pub fn redact_setting(key: &str, text: &str, suffix: &str) -> String {
    let parts = key.split(['.', '[', ']']).map(str::trim);
    let path: Vec<&str> = parts.filter(|part| !part.is_empty()).collect();
    let is_for_server = path.iter().any(|part| SERVER_KEYS.contains(part));
    let is_for_server = is_for_server && !path.contains(&"stream");
    let value = crate::read::set::value_of(text).unwrap_or_else(|_| text.into());
    let mut redacted = value.clone();
    let is_secret = path.last().is_some_and(|name| is_secret_option(name));
    let mut path = path.into_iter().map(str::to_owned).collect();
    if is_for_server {
        replace_secrets(&mut redacted, &mut path, is_secret, suffix);
    } else {
        messages::redact_part(&mut redacted, &mut path, suffix);
    }
    if redacted == value {
        return text.to_owned();
    }
    match redacted {
        Value::String(reference) => reference,
        other => inline_toml(&other),
    }
}

/// The text of a scenario, with references for its secrets. If it had any, its layout and comments are lost.
pub fn redact_scenario(text: &str) -> String {
    let Ok((document, _)) = super::read::parse_toml("", text) else {
        let replacement = if holds_secret(text) { HIDDEN } else { text };
        return replacement.to_owned();
    };
    let mut redacted = document.clone();
    redact_document(&mut redacted);
    if redacted == document {
        return text.to_owned();
    }
    toml_entries(&redacted).join("\n")
}

/// The variables that `text`, a command or a scenario, refers to as `env://NAME`.
pub fn referenced_variables(text: &str) -> BTreeSet<&str> {
    let names = text.split(REFERENCE).skip(1).map(leading_name);
    names.filter(|name| !name.is_empty()).collect()
}

/// Says which environment variables a recorded command or scenario needs, if any.
pub fn replay_note(text: &str) -> Option<String> {
    let is_provided = |name: &str| {
        name == "NATS_URL" || (name.starts_with("TIDEGATE_") && !name.starts_with(SECRET_PREFIX))
    };
    let quoted = text.split("\"$").skip(1).filter_map(|rest| {
        let name = leading_name(rest);
        let is_variable = name.starts_with(|c: char| !c.is_ascii_digit());
        (is_variable && rest[name.len()..].starts_with('"')).then_some(name)
    });
    let (mut of_command, of_servers): (BTreeSet<&str>, BTreeSet<&str>) = referenced_variables(text)
        .into_iter()
        .partition(|name| messages::is_sent(name));
    of_command.extend(quoted.filter(|name| !is_provided(name)));
    let needs = [
        ("a replay", of_command),
        ("a replay on local servers", of_servers),
    ];
    let mut clauses = Vec::new();
    for (replay, names) in needs {
        if !names.is_empty() {
            let names: Vec<&str> = names.into_iter().collect();
            let names = names.join(", ");
            clauses.push(format!("{replay} needs {names} in the environment"));
        }
    }
    (!clauses.is_empty()).then(|| clauses.join("; "))
}

/// Replaces the secrets in a document that has the layout of a scenario file.
pub(super) fn redact_document(document: &mut Value) {
    for table in ["", "/only/sim", "/only/live"] {
        if let Some(extra) = document.pointer_mut(&format!("{table}/server/extra")) {
            redact_options(extra);
        }
    }
    messages::redact_part(document, &mut Vec::new(), "");
}

/// Replaces the secrets among nats-server options. Every serialised setting passes through here.
pub(super) fn redact_options(options: &mut Value) {
    replace_secrets(options, &mut Vec::new(), false, "");
}

/// `is_secret` says whether the name of the option at `path`, or of one above it, marks a secret.
fn replace_secrets(value: &mut Value, path: &mut Vec<String>, is_secret: bool, suffix: &str) {
    let mut descend = |step: String, value: &mut Value| {
        // A stream's configuration has no blocks with such names as `authorization`.
        let is_secret = is_secret
            || is_secret_option(&step)
            || (messages::is_in_stream_extra(path) && is_secret_name(&step));
        path.push(step);
        replace_secrets(value, path, is_secret, suffix);
        path.pop();
    };
    let is_revealing = match value {
        Value::Object(block) => {
            for (key, value) in block {
                descend(key.clone(), value);
            }
            false
        }
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                descend(index.to_string(), item);
            }
            false
        }
        // Results of 0.1.2 hold the placeholder.
        Value::String(text) if text == HIDDEN || is_reference(text) => false,
        Value::String(text) => is_secret || holds_secret(text) || redact_urls(text) != *text,
        Value::Number(_) => is_secret,
        Value::Null | Value::Bool(_) => false,
    };
    if is_revealing {
        *value = format!("{REFERENCE}{}{suffix}", variable_name(path)).into();
    }
}

fn is_secret_option(name: &str) -> bool {
    // These name blocks of ordinary options, or a file. A secret among them has its own name.
    let is_block = [
        "authorization",
        "authentication",
        "auth_callout",
        "credentials",
        "creds",
    ]
    .iter()
    .any(|block| block.eq_ignore_ascii_case(name));
    // `default_sentinel` is a bearer token.
    !is_block && (is_secret_name(name) || name == "default_sentinel")
}

/// The variable for the option at `path`, such as `TIDEGATE_SECRET_JETSTREAM_KEY`.
fn variable_name(path: &[String]) -> String {
    let dotted = path.join(".");
    let option = dotted.strip_prefix("server.extra.").unwrap_or(&dotted);
    let name = option.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    let name = format!("{SECRET_PREFIX}{}", name.to_ascii_uppercase());
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "._".contains(c);
    if option.chars().all(is_plain) {
        return name;
    }
    // Accounts such as `a-b` and `A_B` must not share a variable.
    format!("{name}_{:04X}", xxh3_64(option.as_bytes()) as u16)
}

fn is_reference(text: &str) -> bool {
    let name = text.strip_prefix(REFERENCE);
    name.is_some_and(|name| !name.is_empty() && leading_name(name) == name)
}

/// The name of a variable at the start of `text`.
fn leading_name(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    &text[..end.unwrap_or(text.len())]
}

fn inline_toml(value: &Value) -> String {
    match value {
        Value::Object(_) => format!("{{ {} }}", toml_entries(value).join(", ")),
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(inline_toml).collect();
            format!("[{}]", items.join(", "))
        }
        _ => value.to_string(),
    }
}

fn toml_entries(table: &Value) -> Vec<String> {
    let entries = table.as_object().into_iter().flatten();
    entries
        .map(|(key, value)| format!("{} = {}", toml_edit::Key::new(key), inline_toml(value)))
        .collect()
}

/// Like [`redact_urls`], for one value from a user. It may lack the scheme, or have spaces in its password.
pub(super) fn redact_value(text: &str) -> String {
    let text = &redact_override(text);
    let Some((before, host)) = text.rsplit_once('@') else {
        return redact_urls(text);
    };
    let key = before.split_once('=').map(|(key, _)| key);
    let key = key.filter(|key| key.contains('.') && !key.contains(':'));
    let start = match (before.find("://"), key) {
        (Some(scheme), _) => scheme + "://".len(),
        (None, Some(key)) => key.len() + 1,
        (None, None) => 0,
    };
    redact_urls(&format!("{}{HIDDEN}@{host}", &text[..start]))
}

fn redact_word(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else {
        return word.to_owned();
    };
    let (credentials, address) = match rest.rsplit_once('@') {
        Some((_, address)) => (format!("{HIDDEN}@"), address),
        None => (String::new(), rest),
    };
    let end = address.find(['"', '\'', '`', ',']);
    let (address, tail) = address.split_at(end.unwrap_or_else(|| address.trim_end().len()));
    let authority = address.split(['/', '?']).next().unwrap_or_default();
    // Without its `@host`, a password stands where the port would. Messages write `HOST:PORT` for the form.
    let is_port = |port: &str| {
        let port = port.trim_end_matches(|c: char| c.is_ascii_punctuation() || c == '…');
        port == "PORT" || port.bytes().all(|byte| byte.is_ascii_digit())
    };
    let address = match (authority.split_once(':'), address.split_once('?')) {
        (Some((host, port)), _) if !host.starts_with('[') && !is_port(port) => {
            format!("{host}:{HIDDEN}")
        }
        (_, Some((path, _))) => format!("{path}?{HIDDEN}"),
        _ => address.to_owned(),
    };
    format!("{scheme}://{credentials}{address}{}", redact_word(tail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hides_secrets_in_urls() {
        for (text, shown) in [
            ("at nats://me:s3@cret@a:1: no", "at nats://***@a:1: no"),
            ("['http://a:1/?token=s3']", "['http://a:1/?***']"),
            (
                "\"http://me:s3\",\"http://me:s3\"",
                "\"http://me:***\",\"http://me:***\"",
            ),
        ] {
            assert_eq!(redact_urls(text), shown);
        }
        for (text, shown) in [
            ("live.monitor=['me:s3@a:1']", "live.monitor=***@a:1']"),
            ("http://me:s3 cret@a", "http://***@a"),
            ("s3=@a", "***@a"),
        ] {
            assert_eq!(redact_value(text), shown);
        }
    }

    #[test]
    fn hides_secret_server_options() {
        for change in [
            "server.extra={ jetstream = { cipher = 'aes', key = 's3' } }",
            "server.extra.jetstream.key=s3",
            "server={ extra.authorization.users = [{ password = 's3' }] }",
            "server.extra={ jetstream = { key = 's3' }",
            "server.extra.jetstream.tpm.srk_password=s3",
            "server.extra.jetstream.key=env://s3 s3",
            "server.extra.leafnodes.remotes=[{ url = 'nats://me:s3@hub' }]",
            "only.live.server.extra.jetstream.key=s3",
            "sever.extra.jetstream.key=s3",
        ] {
            let shown = redact_override(change);
            assert!(
                shown.contains(SECRET_PREFIX) && !shown.contains("s3"),
                "{shown}"
            );
            assert_eq!(redact_override(&shown), shown);
        }
        for change in [
            "seed=3",
            "server.extra.jetstream.key=env://KEY",
            "server.extra.tls={ key_file = 'a.pem' }",
            "server.extra.authorization={ user = 'me', timeout = 2 }",
            "server.extra.no_auth_user=me",
        ] {
            assert_eq!(redact_override(change), change);
        }
    }

    #[test]
    fn variables_are_named_after_the_option() {
        let reference = "env://TIDEGATE_SECRET_JETSTREAM_KEY";
        for (key, value) in [
            ("server.extra.jetstream.key", "1234"),
            ("server", "{ extra.jetstream.key = 's3' }"),
        ] {
            assert!(redact_setting(key, value, "").contains(reference), "{key}");
        }
        let text = redact_scenario("[only.live.server.extra]\ndebug = false\njetstream.key = 's3'");
        assert!(
            text.contains(reference) && text.contains("debug = false"),
            "{text}"
        );
        let accounts = "{ a-b.password = 's3', A_B.password = 's4' }";
        let accounts = redact_setting("server.extra.accounts", accounts, "");
        assert_eq!(referenced_variables(&accounts).len(), 2);
    }

    #[test]
    fn note_names_needed_variables() {
        assert_eq!(
            replay_note(r#"--set k=env://K --exec 'A="$A" x "$NATS_URL" "$TIDEGATE_SECRET_1"'"#)
                .unwrap(),
            "a replay needs A, TIDEGATE_SECRET_1 in the environment; \
             a replay on local servers needs K in the environment"
        );
        assert_eq!(replay_note(r#"x "$TIDEGATE_FLOW" "$1""#), None);
    }

    #[test]
    fn secrets_stay_in_memory_only() {
        let text = "server.extra.jetstream.key = 's3'\n[[publishers]]";
        let mut scenario = crate::facade::Scenario::parse("x", text).unwrap();
        scenario.extensions_mut();
        scenario.apply_set(&["seed=2"]).unwrap();
        let copy = crate::facade::Scenario::from_setup("y", scenario.setup()).unwrap();
        for scenario in [scenario, copy] {
            let scenario = scenario.for_world(crate::RunsIn::Live).unwrap();
            let server = scenario.extensions().server.as_ref().unwrap();
            assert_eq!(server.extra["jetstream"]["key"], "s3");
            let written = serde_json::json!([
                scenario.document().unwrap(),
                scenario.portable().unwrap(),
                scenario.setup().to_document(),
            ]);
            assert!(!written.to_string().contains("s3"), "{written}");
        }
    }

    #[test]
    fn hides_secret_headers_and_stream_settings() {
        for change in [
            "headers=[{ from = 1, to = 2, name = 'Authorization', value = 's3' }]",
            "publishers=[{ headers = [{ name = 'Cookie', value = 's3' }] }]",
            "publishers.0.headers.0={ name = 'X-Other', value = 'Bearer s3' }",
            "publishers.0.headers.0.value=s3s3s3s3",
            "headers=[{ name = 'X-Api-Key', value = 's3'",
            "headers={ Authorization = 's3' }",
            "stream.extra.metadata.authorization=s3",
            "only.live.stream={ extra.metadata.api_token = 's3' }",
        ] {
            let shown = redact_override(change);
            assert!(!shown.contains("s3"), "{shown}");
            assert_eq!(redact_override(&shown), shown);
        }
        for change in [
            "headers=[{ name = 'Idempotency-Key', value = 'a' }]",
            "headers=[{ name = 'Nats-Msg-Id', value = 'key=a' }]",
            "headers.0.value=1000000000",
            "stream.extra.metadata.owner=me",
        ] {
            assert_eq!(redact_override(change), change);
        }
    }

    #[test]
    fn recorded_header_keeps_its_length() {
        let text = "stream.extra.metadata.token = 's3'\n[[publishers]]\n\
                    headers = [{ from = 1, to = 1, name = 'X-Token', value = 's3s3' }]";
        let mut scenario = crate::facade::Scenario::parse("x", text).unwrap();
        scenario.apply_set(&["seed=2"]).unwrap();
        let copy = crate::facade::Scenario::from_setup("y", scenario.setup()).unwrap();
        let spec = crate::Spec::from(&copy);
        assert_eq!(spec.config.publishers[0].headers[0].value, "s3s3");
        assert_eq!(spec.config.stream.extra["metadata"]["token"], "s3");
        let job = spec.portable().unwrap();
        let written = serde_json::json!([job, spec.document().unwrap(), spec.config]).to_string();
        assert!(!written.contains("s3"), "{written}");
        let replayed = crate::Spec::from_portable(job, crate::RunsIn::Live).unwrap();
        assert_eq!(
            replayed.config.publishers[0].headers[0].sent_value(),
            "****"
        );
        let error = replayed.config.check_header_variables().unwrap_err();
        assert!(error.ends_with("export TIDEGATE_SECRET_HEADER_X_TOKEN"));
    }

    #[test]
    fn keeps_other_text() {
        for text in [
            "expected http://HOST:PORT, or env://NAME",
            "(nats://[::1]:4222, tls://a:1).\n",
            "context me@prod",
        ] {
            assert_eq!(redact_urls(text), text);
        }
    }

    #[test]
    fn hides_arbitrary_passwords() {
        let alphabet: Vec<char> = "@:/?#,'\"`=[]é%x1".chars().collect();
        for seed in 0..2_000_u64 {
            let random = xxhash_rust::xxh3::xxh3_64(&seed.to_le_bytes()).to_le_bytes();
            let noise = random.map(|byte| alphabet[usize::from(byte) % alphabet.len()]);
            let url = format!(
                "http://me:Q{}Q@host:1",
                noise.into_iter().collect::<String>()
            );
            assert!(
                !(redact_urls(&url) + &redact_value(&url)).contains('Q'),
                "{url}"
            );
        }
    }
}
