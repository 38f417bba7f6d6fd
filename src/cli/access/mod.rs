//! Authentication and TLS for existing servers, from options, the environment or a NATS CLI context.
//!
//! No option takes a secret as its value, because other processes can read arguments.

mod layer;

use std::path::PathBuf;

use clap::{Args, ValueHint};

use super::address::{ENVIRONMENT, named};
use super::credential::{Environment, Setting};
use super::exit::Failure;
use layer::Layer;
use tidegate_live::{Access, Connector, Identity, LiveError};
use tidegate_scenario::InputError;

#[derive(Args, Debug, Default)]
#[command(next_help_heading = "Authentication and TLS")]
pub(super) struct AccessArguments {
    /// NATS CLI context, by name or .json path, for URLs, credentials, TLS and prefixes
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
    /// Prefix of reply subjects [default: _INBOX]
    #[arg(long, value_name = "SUBJECT", conflicts_with = "local")]
    inbox_prefix: Option<String>,
}

/// Alternatives to credentials in `NATS_URL`.
const OTHER_CREDENTIALS: &str =
    ", or use NATS_TOKEN, --user with NATS_PASSWORD, --creds, --nkey or --context";

/// The keys that identify a user. All come from the first source that has one of them. Within a source, they take
/// precedence in this order, as in the NATS CLI.
const IDENTITIES: [&str; 4] = ["user", "creds", "nkey", "user_jwt"];

/// The connection settings from all sources.
struct Resolved {
    urls: Vec<String>,
    access: Access,
    /// A token that accompanies another identity.
    token: Option<String>,
    inbox_prefix: Option<String>,
}

impl AccessArguments {
    /// Returns a connector for the servers that `--servers` or the context selects, if any.
    ///
    /// # Errors
    /// A setting is invalid, or refers to something unreadable.
    pub(super) fn connector(
        &self,
        servers: &[String],
        environment: &Environment,
    ) -> Result<Option<Connector>, Failure> {
        let words = self.words();
        if servers.is_empty() && words.is_empty() {
            return Ok(None);
        }
        let resolved = self.resolve(servers, environment)?;
        if resolved.urls.is_empty() {
            return Err(Failure::Usage(match words.first() {
                Some((word, _)) if servers.is_empty() && self.context.is_none() => {
                    format!("--{word} applies only to existing servers; add --servers")
                }
                _ => {
                    "the context or NATS_URL has no URL; add one, or pass --servers URL".to_owned()
                }
            }));
        }
        resolved.into_connector().map(Some)
    }

    /// Merges the options, `--context`, the variables and `NATS_CONTEXT`, in that order of precedence.
    fn resolve(&self, servers: &[String], environment: &Environment) -> Result<Resolved, Failure> {
        let uses_variables = servers == [ENVIRONMENT];
        let selected = environment.get("NATS_CONTEXT").filter(|_| uses_variables);
        let name = self.context.as_deref().or(selected);
        let mut context = name
            .map(|name| layer::from_context(name, environment))
            .transpose()?
            .unwrap_or_default();
        let listed = context.get("url").map(|url| url.text.as_str());
        let urls = if servers.is_empty() {
            let urls = listed.unwrap_or_default().split(',').map(str::trim);
            urls.filter(|url| !url.is_empty())
                .map(str::to_owned)
                .collect()
        } else {
            named(
                "--servers",
                servers,
                environment.get("NATS_URL").or(listed),
                OTHER_CREDENTIALS,
            )?
        };
        let options = layer::from_options(&self.words(), environment)?;
        let mut variables = layer::from_variables(environment);
        if !uses_variables {
            // Variables that were set for another deployment must not change how this one is reached.
            let is_anonymous = first_with(&[&options, &context], &IDENTITIES).is_none();
            variables.retain(|key, _| *key == "password" || (*key == "token" && is_anonymous));
        }
        if urls.iter().any(|url| url.contains('@')) {
            variables.retain(|key, _| !["user", "token"].contains(key));
        }
        if !variables.contains_key("password") {
            if self.user.is_some() {
                return Err(Failure::Usage(
                    "--user requires the environment variable NATS_PASSWORD".to_owned(),
                ));
            }
            // The NATS CLI treats NATS_USER without a password as a token.
            if let Some(user) = variables.remove("user") {
                variables.insert("token", user);
            }
        }
        if first_with(&[&options], &IDENTITIES).is_some() {
            context.retain(|key, _| !["password", "token"].contains(key));
        }
        Ok(match self.context {
            Some(_) => merge(urls, &[&options, &context, &variables]),
            None => merge(urls, &[&options, &variables, &context]),
        }?)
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
            ("inbox-prefix", self.inbox_prefix.clone()),
        ];
        let present = words
            .into_iter()
            .filter_map(|(word, value)| Some((word, value?)));
        let first = self.tlsfirst.then(|| ("tlsfirst", String::new()));
        present.chain(first).collect()
    }
}

/// A connector for the servers and the user of a context. `NATS_PASSWORD` and `NATS_TOKEN` belong to the user of the
/// load, so they do not apply.
///
/// # Errors
/// The context is unreadable, or has no URL.
pub(super) fn system_connector(name: &str) -> Result<Connector, Failure> {
    let environment = Environment::of_process();
    let context = layer::from_context(name, &environment)?;
    let listed = context.get("url").map_or("", |url| url.text.as_str());
    let urls = listed
        .split(',')
        .map(str::trim)
        .filter(|url| !url.is_empty());
    let resolved = merge(urls.map(str::to_owned).collect(), &[&context])?;
    if resolved.urls.is_empty() {
        return Err(Failure::Usage(
            "--system-context: the context has no URL; add one".to_owned(),
        ));
    }
    resolved.into_connector()
}

impl Resolved {
    fn into_connector(self) -> Result<Connector, Failure> {
        let mut connector = parse_servers(&self.urls)?.with_access(self.access);
        if let Some(token) = self.token {
            connector = connector.with_token(token);
        }
        if let Some(prefix) = self.inbox_prefix {
            connector = connector.with_inbox_prefix(prefix);
        }
        Ok(connector)
    }
}

/// The first source that sets one of `keys`.
fn first_with<'a>(layers: &[&'a Layer<'a>], keys: &[&str]) -> Option<&'a Layer<'a>> {
    layers
        .iter()
        .copied()
        .find(|layer| keys.iter().any(|key| layer.contains_key(key)))
}

fn lookup<'a>(layers: &[&'a Layer<'a>], key: &str) -> Option<&'a Setting<'a>> {
    layers.iter().find_map(|layer| layer.get(key))
}

fn merge(urls: Vec<String>, layers: &[&Layer<'_>]) -> Result<Resolved, InputError> {
    let get = |key| lookup(layers, key);
    if let Some(proxy) = get("socks_proxy") {
        return Err(proxy
            .error("is not supported; run tidegate on a host that reaches the servers directly"));
    }
    if let Some(store) = get("windows_cert_store") {
        return Err(store.error("is not supported; set `cert` and `key` to PEM files"));
    }
    let mut access = Access {
        tls_first: get("tls_first").is_some(),
        ..Access::default()
    };
    // Checking after each step attributes an error to the setting that caused it.
    if let Some(ca) = get("ca") {
        access.root_certificates = Some(ca.pem_path()?);
        access.check().map_err(|why| ca.error(&why))?;
    }
    match (get("cert"), get("key")) {
        (Some(certificate), Some(key)) => {
            access.client_certificate = Some((certificate.pem_path()?, key.pem_path()?));
            access.check().map_err(|why| key.error(&why))?;
        }
        (Some(alone), None) | (None, Some(alone)) => {
            return Err(alone.error("a certificate needs its key; set both"));
        }
        (None, None) => {}
    }
    let mut token = get("token").map(Setting::literal).transpose()?;
    let chosen = layers
        .iter()
        .find_map(|layer| IDENTITIES.iter().find_map(|key| layer.get_key_value(key)));
    if let Some((key, setting)) = chosen {
        access.identity = identity(key, setting, layers)?;
        access.check().map_err(|why| setting.error(&why))?;
    } else if let Some(token) = token.take() {
        access.identity = Identity::Token(token);
    }
    if let Some(layer) = first_with(layers, &["jetstream_domain", "jetstream_api_prefix"]) {
        access.api_prefix = match layer.get("jetstream_domain") {
            Some(domain) if is_token(&domain.text) => Access::prefix_of_domain(&domain.text),
            Some(domain) => {
                return Err(domain.error("invalid domain; expected a single subject token"));
            }
            None => prefix(&layer["jetstream_api_prefix"], "JetStream API")?,
        };
    }
    let inbox_prefix = get("inbox_prefix")
        .map(|setting| prefix(setting, "inbox"))
        .transpose()?;
    Ok(Resolved {
        urls,
        access,
        token,
        inbox_prefix,
    })
}

/// Resolves `setting`, whose `key` is one of [`IDENTITIES`].
fn identity(
    key: &str,
    setting: &Setting<'_>,
    layers: &[&Layer<'_>],
) -> Result<Identity, InputError> {
    // The JWT and seed fields hold either the value or its path.
    let value_or_file = |setting: &Setting<'_>, start| {
        if setting.text.lines().any(|line| line.starts_with(start)) {
            setting.literal()
        } else {
            setting.read()
        }
    };
    Ok(match key {
        "creds" => Identity::Credentials(setting.read()?),
        "nkey" => Identity::Nkey(seed_in(&setting.read()?, setting)?),
        "user_jwt" => {
            let seed =
                lookup(layers, "user_seed").map(|seed| seed_in(&value_or_file(seed, "SU")?, seed));
            Identity::Credentials(
                value_or_file(setting, "eyJ")? + "\n" + &seed.transpose()?.unwrap_or_default(),
            )
        }
        _ => Identity::User {
            name: setting.text.clone(),
            password: lookup(layers, "password")
                .map(Setting::literal)
                .transpose()?
                .unwrap_or_default(),
        },
    })
}

fn seed_in(text: &str, setting: &Setting<'_>) -> Result<String, InputError> {
    let seed = text
        .lines()
        .map(str::trim)
        .find(|line| line.starts_with("SU"));
    seed.map(str::to_owned)
        .ok_or_else(|| setting.error("contains no seed; expected a line that starts with SU"))
}

/// Whether `text` is a single subject token without wildcards.
fn is_token(text: &str) -> bool {
    !text.is_empty()
        && !text.contains(|c: char| c.is_whitespace() || c.is_control() || ".*>".contains(c))
}

fn prefix(setting: &Setting<'_>, kind: &str) -> Result<String, InputError> {
    let prefix = setting.text.trim_end_matches('.');
    if prefix.split('.').all(is_token) {
        Ok(prefix.to_owned())
    } else {
        Err(setting.error(&format!(
            "not a valid {kind} prefix; expected a subject without wildcards"
        )))
    }
}

fn parse_servers(servers: &[String]) -> Result<Connector, Failure> {
    if servers.iter().any(|server| server.trim().is_empty()) {
        return Err(Failure::Usage(
            "--servers: an address is empty; write for example nats://127.0.0.1:4222".to_owned(),
        ));
    }
    match Connector::new(servers) {
        Ok(connector) => Ok(connector),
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

    fn resolve(
        arguments: &AccessArguments,
        folder: &Path,
    ) -> Result<(Vec<String>, Access), Failure> {
        let folder = folder.to_str().unwrap();
        let variables = [
            ("NATS_PASSWORD", "secret"),
            ("HOME", folder),
            ("PATH", folder),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let resolved = arguments.resolve(&[], &Environment(variables.into()))?;
        Ok((resolved.urls, resolved.access))
    }

    fn with_context(text: &str) -> Result<(Vec<String>, Access), Failure> {
        let folder = tempfile::tempdir().unwrap();
        let contexts = folder.path().join(".config/nats/context");
        fs::create_dir_all(&contexts).unwrap();
        fs::write(contexts.join("lab.json"), text).unwrap();
        let arguments = AccessArguments {
            context: Some("lab".to_owned()),
            ..AccessArguments::default()
        };
        resolve(&arguments, folder.path())
    }

    #[test]
    fn context_supplies_url_and_credentials() {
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
    fn rejects_unsupported_context_fields() {
        for (text, part) in [
            ("{", "lab.json:1: not a valid NATS CLI context"),
            (
                r#"{ "password": 7 }"#,
                "lab.json: password: expected a string",
            ),
            (r#"{ "nsc": "nsc://o/a/u" }"#, "lab.json: nsc: needs `nsc`"),
            (
                r#"{ "socks_proxy": "socks5://x" }"#,
                "socks_proxy: is not supported",
            ),
            (r#"{ "creds": "op://vault/x" }"#, "creds: needs `op`"),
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
        for name in ["", "../x", "a/b"] {
            let arguments = AccessArguments {
                context: Some(name.to_owned()),
                ..AccessArguments::default()
            };
            let error = resolve(&arguments, Path::new(".")).unwrap_err();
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
            errors.push(resolve(&option, Path::new(".")).unwrap_err());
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
            let from_environment = parse_servers(&urls).map_or_else(
                |error| error.to_string(),
                |connector| connector.shown().to_owned(),
            );
            assert!(!format!("{inline} {from_environment}").contains("MARKER"));
        }
    }

    #[test]
    fn flags_override_context_and_are_validated() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str, text: &str| {
            let path = folder.path().join(name);
            fs::write(&path, text).unwrap();
            Some(path)
        };
        let resolved = |arguments: AccessArguments| {
            resolve(&arguments, folder.path()).map(|(_, access)| access)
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
