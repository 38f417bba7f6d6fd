//! Authentication and TLS for existing servers, from options, the environment or a NATS CLI context.
//!
//! No option takes a secret as its value, because other processes can read arguments.

use std::path::PathBuf;

use clap::{Args, ValueHint};
use serde::Deserialize;

use super::address::named;
use super::credential::{Credential, read_limited};
use super::exit::Failure;
use crate::live::{Access, Connector, Identity, LiveError};
use crate::scenario::InputError;

#[derive(Args, Debug, Default)]
#[command(next_help_heading = "Authentication and TLS")]
pub(super) struct AccessArguments {
    /// NATS CLI context to use for URLs, credentials, TLS and the JetStream domain
    #[arg(long, value_name = "NAME", conflicts_with = "local")]
    context: Option<String>,
    /// User name; the password is read from NATS_PASSWORD
    #[arg(long, value_name = "NAME", conflicts_with_all = ["local", "creds", "nkey"])]
    user: Option<String>,
    /// Credentials file with a user JWT and an nkey seed
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with_all = ["local", "nkey"])]
    creds: Option<PathBuf>,
    /// File with an nkey seed
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with = "local")]
    nkey: Option<PathBuf>,
    /// CA certificates for verifying the servers (PEM)
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with = "local")]
    tlsca: Option<PathBuf>,
    /// Client certificate (PEM)
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with = "local", requires = "tlskey")]
    tlscert: Option<PathBuf>,
    /// Private key of the client certificate (PEM)
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with = "local", requires = "tlscert")]
    tlskey: Option<PathBuf>,
    /// Perform the TLS handshake before the server sends INFO
    #[arg(long, conflicts_with = "local")]
    tlsfirst: bool,
    /// JetStream domain
    #[arg(long, value_name = "NAME", conflicts_with_all = ["local", "js_api_prefix"])]
    js_domain: Option<String>,
    /// JetStream API subject prefix [default: $JS.API]
    #[arg(long, value_name = "SUBJECT", conflicts_with = "local")]
    js_api_prefix: Option<String>,
}

/// Alternatives to credentials in `NATS_URL`.
const OTHER_CREDENTIALS: &str =
    ", or use NATS_TOKEN, --user with NATS_PASSWORD, --creds, --nkey or --context";

/// The environment variables that affect a connection.
pub(super) struct Environment {
    /// `NATS_URL`.
    pub(super) urls: Option<String>,
    /// `NATS_PASSWORD`.
    pub(super) password: Option<String>,
    /// `NATS_TOKEN`.
    pub(super) token: Option<String>,
    /// The folder of NATS CLI contexts.
    pub(super) contexts: Option<PathBuf>,
    /// The home folder, which `~` stands for in a context.
    pub(super) home: Option<PathBuf>,
}

impl Environment {
    /// Reads the environment of this process.
    pub(super) fn of_process() -> Self {
        let text = |name| std::env::var(name).ok().filter(|text| !text.is_empty());
        let home = std::env::home_dir();
        let config = text("XDG_CONFIG_HOME").map(PathBuf::from);
        let config = config.or_else(|| Some(home.as_ref()?.join(".config")));
        Self {
            urls: text("NATS_URL"),
            password: text("NATS_PASSWORD"),
            token: text("NATS_TOKEN"),
            contexts: config.map(|config| config.join("nats/context")),
            home,
        }
    }
}

/// The relevant fields of a NATS CLI context. Unsupported fields that would change the connection
/// must be empty.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Context {
    url: String,
    user: String,
    password: String,
    token: String,
    creds: String,
    nkey: String,
    cert: String,
    key: String,
    ca: String,
    tls_first: bool,
    jetstream_domain: String,
    jetstream_api_prefix: String,
    nsc: String,
    user_jwt: String,
    inbox_prefix: String,
    socks_proxy: String,
}

impl AccessArguments {
    /// Returns the context's URLs and the connection settings. Options override the context, and both
    /// override the environment.
    ///
    /// # Errors
    /// A referenced file is unreadable or invalid.
    pub(super) fn resolve(
        &self,
        environment: &Environment,
    ) -> Result<(Vec<String>, Access), Failure> {
        let (context, file) = match &self.context {
            Some(name) => read_context(name, environment)?,
            None => (Context::default(), String::new()),
        };
        let in_context = |key, text: &str| {
            Credential::from_context(&file, key, text, environment.home.as_deref())
        };
        let pick = |option, path: &Option<PathBuf>, key, text: &str| {
            Credential::from_option(option, path.as_deref()).or_else(|| in_context(key, text))
        };
        let root_certificates = pick("--tlsca", &self.tlsca, "ca", &context.ca);
        let root_certificates = root_certificates.map(|ca| ca.pem_path()).transpose()?;
        let certificate = pick("--tlscert", &self.tlscert, "cert", &context.cert);
        let key = pick("--tlskey", &self.tlskey, "key", &context.key);
        let client_certificate = match (certificate, key) {
            (Some(certificate), Some(key)) => Some((certificate.pem_path()?, key.pem_path()?)),
            (None, None) => None,
            (Some(alone), None) | (None, Some(alone)) => {
                let message = "a certificate needs its key; set both `cert` and `key`";
                return Err(alone.error(message).into());
            }
        };
        let api_prefix = match (&self.js_domain, &self.js_api_prefix) {
            (Some(domain), _) => Access::prefix_of_domain(token(domain, "--js-domain")?),
            (None, Some(prefix)) => prefix.trim_end_matches('.').to_owned(),
            (None, None) if !context.jetstream_domain.is_empty() => {
                Access::prefix_of_domain(&context.jetstream_domain)
            }
            (None, None) if !context.jetstream_api_prefix.is_empty() => context
                .jetstream_api_prefix
                .trim_end_matches('.')
                .to_owned(),
            (None, None) => Access::default().api_prefix,
        };
        let access = Access {
            identity: self.identity(&context, environment, in_context)?,
            root_certificates,
            client_certificate,
            tls_first: self.tlsfirst || context.tls_first,
            api_prefix: subject(&api_prefix)?,
        };
        let urls = context
            .url
            .split(',')
            .map(str::trim)
            .filter(|url| !url.is_empty());
        Ok((urls.map(str::to_owned).collect(), access))
    }

    fn identity(
        &self,
        context: &Context,
        environment: &Environment,
        in_context: impl Fn(&'static str, &str) -> Option<Credential>,
    ) -> Result<Identity, Failure> {
        // Any identity option overrides all identities of the context.
        let overridden = self.user.is_some() || self.creds.is_some() || self.nkey.is_some();
        let pick = |option, path: &Option<PathBuf>, key, text: &str| match overridden {
            true => Credential::from_option(option, path.as_deref()),
            false => in_context(key, text),
        };
        if let Some(creds) = pick("--creds", &self.creds, "creds", &context.creds) {
            let access = Access {
                identity: Identity::Credentials(creds.read()?),
                ..Access::default()
            };
            // The parser's own message may quote its input.
            let message = "contains no credentials; expected a user JWT and an nkey seed";
            access.check().map_err(|_| creds.error(message))?;
            return Ok(access.identity);
        }
        if let Some(nkey) = pick("--nkey", &self.nkey, "nkey", &context.nkey) {
            let text = nkey.read()?;
            let mut lines = text.lines().map(str::trim);
            let seed = lines.find(|line| line.starts_with("SU"));
            let message = "contains no seed; expected a line that starts with SU";
            let seed = seed.ok_or_else(|| nkey.error(message))?;
            return Ok(Identity::Nkey(seed.to_owned()));
        }
        if let Some(name) = &self.user {
            return match &environment.password {
                Some(password) => Ok(Identity::User {
                    name: name.clone(),
                    password: password.clone(),
                }),
                None => Err(Failure::Usage(
                    "--user requires the environment variable NATS_PASSWORD".to_owned(),
                )),
            };
        }
        Ok(match () {
            () if !context.user.is_empty() && !context.password.is_empty() => Identity::User {
                name: context.user.clone(),
                password: context.password.clone(),
            },
            // The NATS CLI treats a user without a password as a token.
            () if !context.user.is_empty() => Identity::Token(context.user.clone()),
            () if !context.token.is_empty() => Identity::Token(context.token.clone()),
            () => Identity::Addresses,
        })
    }

    /// The options for a command that reproduces the run. They contain no secret.
    pub(super) fn words(&self) -> Vec<(&'static str, String)> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let words = [
            ("context", self.context.clone()),
            ("user", self.user.clone()),
            ("creds", path(&self.creds)),
            ("nkey", path(&self.nkey)),
            ("tlsca", path(&self.tlsca)),
            ("tlscert", path(&self.tlscert)),
            ("tlskey", path(&self.tlskey)),
            ("js-domain", self.js_domain.clone()),
            ("js-api-prefix", self.js_api_prefix.clone()),
        ];
        let present = words
            .into_iter()
            .filter_map(|(word, value)| Some((word, value?)));
        let first = self.tlsfirst.then(|| ("tlsfirst", String::new()));
        present.chain(first).collect()
    }
}

fn read_context(name: &str, environment: &Environment) -> Result<(Context, String), Failure> {
    let plain = |c: char| c.is_alphanumeric() || "-_.".contains(c);
    if name.is_empty() || name.starts_with('.') || !name.chars().all(plain) {
        return Err(Failure::Usage(format!(
            "--context {name}: invalid context name; use letters, digits, `-`, `_` and `.`"
        )));
    }
    let Some(folder) = &environment.contexts else {
        return Err(Failure::Usage(
            "--context: cannot locate contexts; set HOME or XDG_CONFIG_HOME".to_owned(),
        ));
    };
    let path = folder.join(format!("{name}.json"));
    let file = path.display().to_string();
    let text = read_limited(&path).map_err(|why| bad(&file, "", &why))?;
    let context: Context = serde_json::from_str(&text).map_err(|why| {
        Failure::Input(InputError {
            file: file.clone(),
            line: Some(why.line()),
            key: None,
            // serde's message could quote a secret.
            message: "not a valid NATS CLI context".to_owned(),
        })
    })?;
    for (key, value) in [
        ("nsc", &context.nsc),
        ("user_jwt", &context.user_jwt),
        ("inbox_prefix", &context.inbox_prefix),
        ("socks_proxy", &context.socks_proxy),
    ] {
        if !value.is_empty() {
            return Err(bad(
                &file,
                key,
                "is not supported; remove it, or use options instead of the context",
            ));
        }
    }
    for (key, value) in [("creds", &context.creds), ("nkey", &context.nkey)] {
        if value.starts_with("op://") || value.starts_with("nsc://") {
            return Err(bad(&file, key, "must be the path of a file"));
        }
    }
    Ok((context, file))
}

/// Checks that `text` is a single subject token.
fn token<'t>(text: &'t str, option: &str) -> Result<&'t str, Failure> {
    let fits = !text.is_empty() && !text.chars().any(|c| c.is_whitespace() || ".*>".contains(c));
    if fits {
        Ok(text)
    } else {
        Err(Failure::Usage(format!(
            "{option} {text:?}: invalid domain; expected a single subject token"
        )))
    }
}

/// Checks that `text` is a subject without wildcards.
fn subject(text: &str) -> Result<String, Failure> {
    let token = |token: &str| {
        !token.is_empty() && token != "*" && token != ">" && !token.contains(char::is_whitespace)
    };
    if text.split('.').all(token) {
        Ok(text.to_owned())
    } else {
        Err(Failure::Usage(format!(
            "{text:?} is not a valid JetStream API prefix; expected a subject without wildcards"
        )))
    }
}

fn bad(file: &str, key: &str, message: &str) -> Failure {
    Failure::Input(InputError {
        file: file.to_owned(),
        line: None,
        key: (!key.is_empty()).then(|| key.to_owned()),
        message: message.to_owned(),
    })
}

/// Resolves the server URLs and the connection settings.
pub(super) fn access(
    servers: &[String],
    arguments: &AccessArguments,
) -> Result<(Vec<String>, Access), Failure> {
    let environment = Environment::of_process();
    let servers = named(
        "--servers",
        servers,
        environment.urls.as_deref(),
        OTHER_CREDENTIALS,
    )?;
    check_servers(&servers)?;
    let words = arguments.words();
    let (mut urls, mut access) = arguments.resolve(&environment)?;
    if !servers.is_empty() {
        urls = servers;
    }
    if let (true, [(word, _), ..]) = (urls.is_empty(), &words[..]) {
        return Err(Failure::Usage(format!(
            "--{word} applies only to existing servers; add --servers"
        )));
    }
    check_servers(&urls)?;
    // Credentials in a URL take precedence over NATS_TOKEN.
    let anonymous = urls.iter().all(|url| !url.contains('@'));
    if let (Identity::Addresses, true, Some(token)) =
        (&access.identity, anonymous, environment.token)
    {
        access.identity = Identity::Token(token);
    }
    Ok((urls, access))
}

fn check_servers(servers: &[String]) -> Result<(), Failure> {
    if servers.iter().any(|server| server.trim().is_empty()) {
        return Err(Failure::Usage(
            "--servers: an address is empty; write for example nats://127.0.0.1:4222".to_owned(),
        ));
    }
    match Connector::new(servers) {
        Ok(_) => Ok(()),
        Err(LiveError::Unreachable { servers, reason }) => {
            Err(Failure::Usage(format!("--servers {servers}: {reason}")))
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    fn environment(folder: &Path) -> Environment {
        Environment {
            urls: None,
            password: Some("secret".to_owned()),
            token: None,
            contexts: Some(folder.to_owned()),
            home: Some(folder.to_owned()),
        }
    }

    fn with_context(text: &str) -> Result<(Vec<String>, Access), Failure> {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("lab.json"), text).unwrap();
        let arguments = AccessArguments {
            context: Some("lab".to_owned()),
            ..AccessArguments::default()
        };
        arguments.resolve(&environment(folder.path()))
    }

    #[test]
    fn a_context_says_where_and_how() {
        let (urls, access) = with_context(
            r#"{ "description": "x", "url": "nats://a:1, nats://b:2", "user": "me", "password": "p",
                 "jetstream_domain": "hub", "tls_first": true, "windows_ca_certs_match": null }"#,
        )
        .unwrap();
        assert_eq!(urls, ["nats://a:1", "nats://b:2"]);
        assert_eq!(access.api_prefix, "$JS.hub.API");
        assert!(access.tls_first);
        let user = Identity::User {
            name: "me".to_owned(),
            password: "p".to_owned(),
        };
        assert_eq!(access.identity, user);
        let (_, token) = with_context(r#"{ "url": "nats://a:1", "token": "t" }"#).unwrap();
        assert_eq!(token.identity, Identity::Token("t".to_owned()));
    }

    #[test]
    fn what_a_context_cannot_say_here_is_one_clear_error() {
        for (text, part) in [
            ("{", "lab.json:1: not a valid NATS CLI context"),
            (
                r#"{ "password": 7 }"#,
                "lab.json:1: not a valid NATS CLI context",
            ),
            (
                r#"{ "nsc": "nsc://o/a/u" }"#,
                "lab.json: nsc: is not supported",
            ),
            (
                r#"{ "socks_proxy": "socks5://x" }"#,
                "socks_proxy: is not supported",
            ),
            (r#"{ "creds": "op://vault/x" }"#, "creds: must be the path"),
            (
                r#"{ "creds": "~/absent" }"#,
                "creds: the file cannot be read",
            ),
            (r#"{ "cert": "x" }"#, "a certificate needs its key"),
            (
                r#"{ "jetstream_api_prefix": "a.>" }"#,
                "not a valid JetStream API prefix",
            ),
        ] {
            let error = with_context(text).unwrap_err();
            assert!(matches!(error, Failure::Input(_) | Failure::Usage(_)));
            assert!(error.to_string().contains(part), "{error}");
        }
        for name in ["", "../x", ".hidden", "a/b"] {
            let arguments = AccessArguments {
                context: Some(name.to_owned()),
                ..AccessArguments::default()
            };
            let error = arguments.resolve(&environment(Path::new("."))).unwrap_err();
            assert!(
                error.to_string().contains("invalid context name"),
                "{error}"
            );
        }
    }

    #[test]
    fn an_embedded_seed_is_decoded() {
        let seed = nkeys::KeyPair::new_user().seed().unwrap();
        let context = format!(r#"{{ "nkey": "data:;base64,{}" }}"#, STANDARD.encode(&seed));
        let (_, access) = with_context(&context).unwrap();
        assert_eq!(access.identity, Identity::Nkey(seed));
    }

    #[test]
    fn errors_never_quote_a_credential_field() {
        let encoded = STANDARD.encode("MARKER");
        let values = [
            "MARKER".to_owned(),
            "~/MARKER".to_owned(),
            "data:MARKER".to_owned(),
            "data:;base64,MARKER!".to_owned(),
            format!("data:;base64,{encoded}"),
            "env://MARKER".to_owned(),
            "-----BEGIN PRIVATE KEY-----\nMARKER".to_owned(),
        ];
        let fields: [&[&str]; 7] = [
            &["creds"],
            &["nkey"],
            &["ca"],
            &["key"],
            &["cert", "key"],
            &["user_jwt"],
            &["nsc"],
        ];
        for value in &values {
            let mut errors = Vec::new();
            for keys in fields {
                let context: serde_json::Value = keys.iter().map(|key| (*key, &**value)).collect();
                errors.push(with_context(&context.to_string()).unwrap_err());
            }
            let option = AccessArguments {
                nkey: Some(value.into()),
                ..AccessArguments::default()
            };
            errors.push(option.resolve(&environment(Path::new("."))).unwrap_err());
            for error in errors.iter().map(Failure::to_string) {
                assert!(
                    !error.contains("MARKER") && !error.contains(&encoded),
                    "{error}"
                );
            }
        }
    }

    #[test]
    fn a_comma_in_a_password_does_not_expose_its_first_part() {
        for url in [
            "nats://me:MARKER,x@127.0.0.1:1",
            "MARKER,MARKER,x@127.0.0.1:1",
        ] {
            let urls: Vec<String> = url.split(',').map(str::to_owned).collect();
            let inline = named("--servers", &urls, None, "").unwrap_err();
            let from_environment = check_servers(&urls).map_or_else(
                |error| error.to_string(),
                |()| Connector::new(&urls).unwrap().shown().to_owned(),
            );
            assert!(!format!("{inline} {from_environment}").contains("MARKER"));
        }
    }

    #[test]
    fn options_win_and_need_what_they_name() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str, text: &str| {
            let path = folder.path().join(name);
            fs::write(&path, text).unwrap();
            Some(path)
        };
        let resolved = |arguments: AccessArguments| {
            let environment = environment(folder.path());
            arguments.resolve(&environment).map(|(_, access)| access)
        };
        let user = resolved(AccessArguments {
            user: Some("me".to_owned()),
            ..AccessArguments::default()
        });
        assert!(
            matches!(user.unwrap().identity, Identity::User { password, .. } if password == "secret")
        );
        let seed = "SUAMK2FG4MI6UE3ACF3FK3OIQBCEIEZV7NSWFFEW63UXMRLFM2XLAXK4GY";
        let nkey = path("user.nk", &format!("# seed\n{seed}\n"));
        let nkey = resolved(AccessArguments {
            nkey,
            ..AccessArguments::default()
        });
        assert_eq!(nkey.unwrap().identity, Identity::Nkey(seed.to_owned()));
        for (arguments, part) in [
            (
                AccessArguments {
                    nkey: path("bad.nk", "PWX"),
                    ..AccessArguments::default()
                },
                "no seed",
            ),
            (
                AccessArguments {
                    creds: path("bad.creds", "x"),
                    ..AccessArguments::default()
                },
                "no credentials",
            ),
            (
                AccessArguments {
                    tlsca: path("bad.pem", "x"),
                    ..AccessArguments::default()
                },
                "no PEM",
            ),
            (
                AccessArguments {
                    js_domain: Some("a.b".to_owned()),
                    ..AccessArguments::default()
                },
                "invalid domain",
            ),
        ] {
            let error = resolved(arguments).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
