//! The form in which a command is recorded: with references to the environment in place of its secrets.

use std::cmp::Reverse;
use std::io::{self, BufRead as _, BufReader, Read, Write};

use super::escapes::{Pattern, percent_decoded};
use super::is_overwritten;
use super::words::{Word, is_piped, words};
use tidegate_report::shell_word;
use tidegate_scenario::{
    SECRET_PREFIX, holds_secret, is_secret_name, is_secret_pair, redact_urls, user_info,
};

/// Words after which further words may still be assignments.
const ASSIGNING: [&str; 12] = [
    "env",
    "export",
    "cross-env",
    "sudo",
    "make",
    "time",
    "if",
    "then",
    "else",
    "do",
    "{",
    "!",
];
/// Programs whose `-c` takes a command.
const SHELLS: [&str; 5] = ["sh", "bash", "dash", "ksh", "zsh"];
/// Programs that write their arguments, which is how a secret gets to the standard input of another.
const PRINTERS: [&str; 3] = ["echo", "printf", "yes"];
/// A shorter secret is not searched for in a program's output, where it would match by accident.
const MIN_SECRET_BYTES: usize = 4;
/// The same limit for a value that may be harmless, such as that of `DEBUG=true`.
const MIN_SUSPECT_BYTES: usize = 8;

/// A command without its secrets. Every output that shows a command takes it from here.
#[derive(Default)]
pub(crate) struct RedactedCommand {
    line: String,
    /// The variables that `line` refers to, with the values that they replace.
    variables: Vec<Variable>,
    /// What to hide in the program's output, longest first.
    secrets: Vec<Secret>,
}

struct Secret {
    /// The variable that holds it, as `$NAME`.
    reference: String,
    length: usize,
    pattern: Pattern,
}

struct Variable {
    name: String,
    value: String,
}

impl RedactedCommand {
    pub(crate) fn new(line: &str) -> Self {
        let mut command = Self::default();
        command.line = command.redact(line);
        // The program inherits the environment, which is where a replay has its secrets.
        for (name, value) in std::env::vars_os() {
            if let (Some(name), Some(value)) = (name.to_str(), value.to_str()) {
                let is_path = value.starts_with('/');
                if is_secret_name(name) && !is_path && value.len() >= MIN_SUSPECT_BYTES {
                    command.hide(name, value);
                } else {
                    command.hide_embedded(name, value);
                }
            }
        }
        command.secrets.sort_by_key(|secret| Reverse(secret.length));
        command
    }

    /// The command to record. It is equivalent to the original once its variables are set.
    pub(crate) fn line(&self) -> &str {
        &self.line
    }

    /// Whether the program may know a secret.
    pub(crate) const fn has_secrets(&self) -> bool {
        !self.secrets.is_empty()
    }

    /// Text from the program, with the name of a variable in place of each secret.
    pub(crate) fn scrub(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for secret in &self.secrets {
            text = secret.pattern.replace(&text, &secret.reference);
        }
        text
    }

    /// Copies the program's output line by line, without the secrets.
    pub(crate) fn copy(&self, from: impl Read, mut to: impl Write) -> io::Result<()> {
        let (mut from, mut line) = (BufReader::new(from), Vec::new());
        while from.read_until(b'\n', &mut line)? > 0 {
            to.write_all(self.scrub(&String::from_utf8_lossy(&line)).as_bytes())?;
            line.clear();
        }
        Ok(())
    }

    fn redact(&mut self, line: &str) -> String {
        let (mut redacted, mut copied) = (String::new(), 0);
        let (mut may_assign, mut is_shell, mut previous) = (true, false, String::new());
        let (words, mut feeds_pipe) = (words(line), false);
        for (index, word) in words.iter().enumerate() {
            if word.starts_command {
                feeds_pipe = false;
                (may_assign, is_shell, previous) = (true, false, String::new());
            }
            let is_script = is_shell && previous.starts_with('-') && previous.ends_with('c');
            let assignment = assignment(&word.value);
            let replacement = match assignment {
                _ if is_script => self.script(word),
                _ if word.operators == "<<<" || (feeds_pipe && is_printed_data(word)) => {
                    self.secret(&word.value, word)
                }
                _ if is_secret_value(&previous, &word.value) => self.secret(&word.value, word),
                // A name in capitals is a variable wherever it stands, as in `docker run -e NAME=VALUE`.
                Some((name, value)) if may_assign || name == name.to_ascii_uppercase() => {
                    self.assignment(name, value, word)
                }
                _ => self.argument(word),
            };
            if let Some(replacement) = replacement {
                redacted.push_str(&line[copied..word.span.start]);
                redacted.push_str(&replacement);
                copied = word.span.end;
            }
            let program = word.value.rsplit('/').next().unwrap_or_default();
            let is_prefix = assignment.is_some() || word.value.starts_with('-');
            may_assign = (may_assign && is_prefix) || ASSIGNING.contains(&program);
            is_shell |= SHELLS.contains(&program);
            feeds_pipe |= PRINTERS.contains(&program) && is_piped(&words[index + 1..]);
            previous.clone_from(&word.value);
        }
        redacted + &line[copied..]
    }

    /// Replaces the command of `sh -c`, if it has secrets.
    fn script(&mut self, word: &Word) -> Option<String> {
        let script = self.redact(&word.value);
        (script != word.value).then(|| shell_word(&script))
    }

    /// Replaces `NAME=VALUE`. Any literal value may be a secret, whatever its name.
    fn assignment(&mut self, name: &str, value: &str, word: &Word) -> Option<String> {
        if value.is_empty() || (word.expands && is_reference(value)) {
            return None;
        }
        if word.expands && !is_secret_name(name) {
            // A value such as `lib:$PYTHONPATH` cannot be known before the run.
            return Some(format!("{name}={}", self.value(value, word)?));
        }
        let mut variable = name.to_owned();
        let is_taken = |known: &Variable| known.name == name && known.value != value;
        if is_overwritten(name) || self.variables.iter().any(is_taken) {
            variable = self.unnamed_variable(value);
        }
        if is_secret_name(name) || value.len() >= MIN_SUSPECT_BYTES {
            self.hide(&variable, value);
        }
        Some(format!("{name}={}", self.refer(variable, value)))
    }

    /// Replaces the secret in an argument that stands alone, such as `--name=VALUE`.
    fn argument(&mut self, word: &Word) -> Option<String> {
        let text = word.value.as_str();
        let is_name = |name: &str| {
            name.chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        };
        match text.split_once('=').filter(|(name, _)| is_name(name)) {
            Some((name, value)) if is_secret_pair(name, value) => {
                Some(format!("{name}={}", self.secret(value, word)?))
            }
            Some((name, value)) if name.starts_with('-') => {
                Some(format!("{name}={}", self.value(value, word)?))
            }
            _ => self.value(text, word),
        }
    }

    /// Replaces what looks like a secret in `text`, a part of `word` whose name suggests none.
    fn value(&mut self, text: &str, word: &Word) -> Option<String> {
        let credentials = user_info(text);
        let (before, after) = match &credentials {
            Some(range) => (&text[..range.start], &text[range.end..]),
            None => (text, ""),
        };
        // A quoted command, such as that of `ssh`, has options of its own.
        let parts: Vec<&str> = text.split_whitespace().collect();
        let has_option = parts
            .windows(2)
            .any(|pair| pair[0].starts_with('-') && is_secret_pair(pair[0], pair[1]));
        let has_query = text.contains('?') && redact_urls(text).contains("?***");
        if holds_secret(before) || holds_secret(after) || has_option || has_query {
            return self.secret(text, word);
        }
        let credentials = &text[credentials?];
        if word.expands && credentials.split(':').next_back().is_some_and(is_reference) {
            return None;
        }
        let reference = self.secret(credentials, word)?;
        Some(format!(
            "{}{reference}{}",
            quote(before, word),
            quote(after, word)
        ))
    }

    /// A reference to a new variable, unless `text`, a part of `word`, already is one.
    fn secret(&mut self, text: &str, word: &Word) -> Option<String> {
        if word.expands && is_reference(text) {
            return None;
        }
        let name = self.unnamed_variable(text);
        self.hide(&name, text);
        Some(self.refer(name, text))
    }

    fn unnamed_variable(&self, value: &str) -> String {
        let names = self
            .variables
            .iter()
            .filter(|known| known.name.starts_with(SECRET_PREFIX));
        match names.clone().find(|known| known.value == value) {
            Some(known) => known.name.clone(),
            None => format!("{SECRET_PREFIX}{}", names.count() + 1),
        }
    }

    fn refer(&mut self, name: String, value: &str) -> String {
        let reference = format!("\"${name}\"");
        if self.variables.iter().all(|known| known.name != name) {
            let value = value.to_owned();
            self.variables.push(Variable { name, value });
        }
        reference
    }

    /// Hides `value` in the program's output, which may also show only one of its lines, or only its password.
    fn hide(&mut self, name: &str, value: &str) {
        // `printf` and `echo` expand `\n`.
        let lines = value.lines().chain(value.split("\\n"));
        for line in lines {
            self.hide_text(name, line);
        }
        self.hide_credentials(name, user_info(value).map_or(value, |range| &value[range]));
        self.hide_embedded(name, value);
    }

    /// Hides the credentials and secret parameters in `value`, which may be a list of URLs or a connection string.
    fn hide_embedded(&mut self, name: &str, value: &str) {
        // A password may contain a comma too.
        for url in value.split([',', ' ', '\n']).chain([value]) {
            let Some(range) = user_info(url) else {
                continue;
            };
            let credentials = &url[range.clone()];
            // A search path such as `/bin:/opt/node@20` is no address, and a short name alone is no token.
            let is_address = range.start > 0 || !credentials.contains(['/', ' ']);
            if is_address && (credentials.contains(':') || credentials.len() >= MIN_SUSPECT_BYTES) {
                self.hide_credentials(name, credentials);
            }
        }
        let parameters = value.split(['?', '&', ';', ' ']);
        for (key, text) in parameters.filter_map(|parameter| parameter.split_once('=')) {
            if is_variable(&key.replace('-', "_")) && is_secret_pair(key, text) {
                self.hide_credentials(name, text);
            }
        }
    }

    /// Hides a token, or `USER:PASSWORD` and its password, both as a URL has them and decoded.
    fn hide_credentials(&mut self, name: &str, credentials: &str) {
        let password = credentials.split_once(':').map(|(_, password)| password);
        for part in std::iter::once(credentials).chain(password) {
            self.hide_text(name, part);
            self.hide_text(name, &percent_decoded(part));
        }
    }

    fn hide_text(&mut self, name: &str, text: &str) {
        if text.len() < MIN_SECRET_BYTES {
            return;
        }
        let pattern = Pattern::new(text);
        if self.secrets.iter().all(|known| known.pattern != pattern) {
            self.secrets.push(Secret {
                reference: format!("${name}"),
                length: text.len(),
                pattern,
            });
        }
    }
}

/// Whether an argument of `echo` or `printf` is data, rather than an option, a bare format or a redirection.
fn is_printed_data(word: &Word) -> bool {
    let is_option = ["-n", "-e", "-E", "-ne", "-en", "--"].contains(&word.value.as_str());
    let is_format = word.value.replace("%s", "").replace("\\n", "").is_empty();
    !is_option && !is_format && word.operators.is_empty()
}

/// Whether `word` is the value of the option `previous`, and a secret.
fn is_secret_value(previous: &str, word: &str) -> bool {
    let is_option = word.starts_with("--") || (word.starts_with('-') && word.len() == 2);
    let takes_value = previous.starts_with('-') && !previous.contains('=');
    takes_value && !is_option && is_secret_pair(previous, word)
}

/// The name and value of `NAME=VALUE`.
fn assignment(word: &str) -> Option<(&str, &str)> {
    word.split_once('=').filter(|(name, _)| is_variable(name))
}

fn is_variable(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Whether `text` is just `$NAME` or `${NAME}`.
fn is_reference(text: &str) -> bool {
    let name = text
        .strip_prefix('$')
        .map(|name| name.trim_matches(['{', '}']));
    name.is_some_and(is_variable)
}

/// Quotes a part of `word` again.
fn quote(text: &str, word: &Word) -> String {
    if text.is_empty() {
        String::new()
    } else if word.expands && text.contains(['$', '`']) {
        format!("\"{text}\"")
    } else {
        shell_word(text)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use rand::RngExt as _;

    use super::*;
    use tidegate_core::seed::Seed;

    #[test]
    fn replaces_secrets_with_variables() {
        for (line, recorded) in [
            ("A='a b' B=c\\ d node x", r#"A="$A" B="$B" node x"#),
            ("cd a&&env -i b=1\tx", "cd a&&env -i b=\"$b\"\tx"),
            ("A=1 x; A=2 y", r#"A="$A" x; A="$@1" y"#),
            ("TOKEN=${T:-a b} x", r#"TOKEN="$TOKEN" x"#),
            (
                "x --seed SU1 -v --nkey=SU1",
                r#"x --seed "$@1" -v --nkey="$@1""#,
            ),
            ("x --password '$ecret'", r#"x --password "$@1""#),
            ("x --token \\\n -abc", "x --token \\\n \"$@1\""),
            ("x bob:pw@nats:4222 -u a:b", r#"x "$@1"@nats:4222 -u "$@2""#),
            ("x --url=nats://t@$HOST", r#"x --url=nats://"$@1""@$HOST""#),
            ("x -H 'Authorization: Bearer t'", r#"x -H "$@1""#),
            ("ssh h 'x --token t'", r#"ssh h "$@1""#),
            ("echo -n pw | x -v", r#"echo -n "$@1" | x -v"#),
            (
                "(printf '%s' a; echo b)|x",
                r#"(printf '%s' "$@1"; echo "$@2")|x"#,
            ),
            ("x <<< pw", r#"x <<< "$@1""#),
            (
                "TIDEGATE_FLOW=7 NATS_URL=u x",
                r#"TIDEGATE_FLOW="$@1" NATS_URL="$@2" x"#,
            ),
            ("sh -ec 'A=1 x'", r#"sh -ec 'A="$A" x'"#),
        ] {
            let recorded = recorded.replace("$@", "$TIDEGATE_SECRET_");
            assert_eq!(RedactedCommand::new(line).line(), recorded);
            assert_eq!(RedactedCommand::new(&recorded).line(), recorded);
        }
    }

    #[test]
    fn keeps_harmless_arguments() {
        for line in [
            "node  publish.mjs 'a b' --keys 1000 --key-size=8 --seed 42 flow=5",
            "URL=$NATS_URL PATH=bin:$PATH x --token \"$T\" nats://me:${P}@host",
            "echo start; x | tee log; echo a || echo b",
            "npx @scope/x --no-auth y --creds app.creds --auth --verbose",
        ] {
            assert_eq!(RedactedCommand::new(line).line(), line);
        }
    }

    #[test]
    fn scrubs_program_output() {
        let command = RedactedCommand::new("N=1 TOKEN=abcd x nats://me:hunter2@host");
        assert_eq!(
            command.scrub("1: abcd, hunter2"),
            "1: $TOKEN, $TIDEGATE_SECRET_1"
        );
    }

    fn noise(random: &mut impl rand::Rng, length: usize) -> String {
        let alphabet: Vec<char> = " \t\n'\"\\$`(){};&|<>=:@#*-é1".chars().collect();
        (0..length)
            .map(|_| alphabet[random.random_range(0..alphabet.len())])
            .collect()
    }

    #[test]
    fn replay_equals_the_original() {
        let mut random = Seed(1).generator("secrets", 0);
        for _ in 0..50 {
            let [first, second, third] =
                [(); 3].map(|()| shell_word(&format!("ZZ{}ZZ", noise(&mut random, 6))));
            let line = format!(
                "A={first} printenv A; printf '[%s]' --token {second} nats://me:{third}@host"
            );
            let command = RedactedCommand::new(&line);
            assert!(!command.line().contains("ZZ"), "{}", command.line());
            let variables = command.variables.iter().map(|one| (&one.name, &one.value));
            let replay = Command::new("sh")
                .args(["-c", command.line()])
                .envs(variables)
                .output();
            let original = Command::new("sh").args(["-c", &line]).output();
            assert_eq!(replay.unwrap(), original.unwrap(), "{line}");
        }
    }

    #[test]
    fn accepts_any_text() {
        let mut random = Seed(1).generator("commands", 0);
        for _ in 0..2_000 {
            let line = format!("TOKEN=ZZ{}", noise(&mut random, 12));
            assert!(!RedactedCommand::new(&line).line().contains("ZZ"), "{line}");
        }
    }
}
