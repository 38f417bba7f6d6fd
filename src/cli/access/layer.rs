//! The sources of connection settings: options, `NATS_*` variables and NATS CLI contexts.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::{Map, Value};

use crate::cli::credential::{Environment, Setting, read_limited};
use crate::cli::exit::Failure;
use tidegate_scenario::InputError;

/// The settings of one source, by context key. Empty values are left out.
pub(super) type Layer<'e> = BTreeMap<&'static str, Setting<'e>>;

/// Each context key, with its option and variable where they exist.
const NAMES: [(&str, &str, &str); 18] = [
    ("url", "", "NATS_URL"),
    ("user", "user", "NATS_USER"),
    ("password", "", "NATS_PASSWORD"),
    ("token", "", "NATS_TOKEN"),
    ("creds", "creds", "NATS_CREDS"),
    ("nkey", "nkey", "NATS_NKEY"),
    ("user_jwt", "", "NATS_JWT"),
    ("user_seed", "", "NATS_SEED"),
    ("nsc", "", ""),
    ("ca", "tlsca", "NATS_CA"),
    ("cert", "tlscert", "NATS_CERT"),
    ("key", "tlskey", "NATS_KEY"),
    ("tls_first", "tlsfirst", ""),
    ("jetstream_domain", "js-domain", ""),
    ("jetstream_api_prefix", "js-api-prefix", ""),
    ("inbox_prefix", "inbox-prefix", ""),
    ("socks_proxy", "", "NATS_SOCKS_PROXY"),
    ("windows_cert_store", "", ""),
];

pub(super) fn from_options<'e>(
    options: &[(&str, String)],
    environment: &'e Environment,
) -> Result<Layer<'e>, InputError> {
    let mut layer = Layer::new();
    for (key, option, _) in NAMES {
        let Some((_, text)) = options.iter().find(|(name, _)| *name == option) else {
            continue;
        };
        let setting = Setting {
            origin: format!("--{option}"),
            key: None,
            text: text.clone(),
            environment,
        };
        if setting.after("data:").is_some() {
            return Err(
                setting.error("other processes can read arguments; pass a path or env://NAME")
            );
        }
        layer.insert(key, setting);
    }
    Ok(layer)
}

pub(super) fn from_variables(environment: &Environment) -> Layer<'_> {
    let settings = NAMES.into_iter().filter_map(|(key, _, variable)| {
        let text = environment.get(variable)?.to_owned();
        Some((
            key,
            Setting {
                origin: variable.to_owned(),
                key: None,
                text,
                environment,
            },
        ))
    });
    settings.collect()
}

/// Reads the context with this name, or at this path if it ends in `.json`.
pub(super) fn from_context<'e>(
    name: &str,
    environment: &'e Environment,
) -> Result<Layer<'e>, Failure> {
    let path = context_path(name, environment)?;
    let file = path.display().to_string();
    let error = |line, message| InputError {
        file: file.clone(),
        line,
        key: None,
        message,
    };
    let text = read_limited(&path).map_err(|why| error(None, why))?;
    // serde's message could quote a secret.
    let context: Map<String, Value> = serde_json::from_str(&text)
        .map_err(|why| error(Some(why.line()), "not a valid NATS CLI context".to_owned()))?;
    let mut layer = Layer::new();
    for (key, ..) in NAMES {
        let mut setting = Setting {
            origin: file.clone(),
            key: Some(key),
            text: String::new(),
            environment,
        };
        // Go matches JSON keys case-insensitively.
        let entry = context
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(key));
        match (key, entry.map_or(&Value::Null, |(_, value)| value)) {
            (_, Value::Null) | ("tls_first", Value::Bool(false)) => continue,
            ("tls_first", Value::Bool(true)) => {}
            ("tls_first", _) => return Err(setting.error("expected true or false").into()),
            (_, Value::String(text)) if text.is_empty() => continue,
            // The variable may hold a reference instead of a path.
            ("creds" | "nkey", Value::String(text)) if text.starts_with('$') => {
                setting.text = environment.expand(text);
            }
            (_, Value::String(text)) => setting.text.clone_from(text),
            _ => return Err(setting.error("expected a string").into()),
        }
        layer.insert(key, setting);
    }
    if let Some(nsc) = layer.remove("nsc") {
        let (creds, urls) = nsc.nsc_profile()?;
        for (key, text) in [("creds", creds), ("url", urls)] {
            layer.entry(key).or_insert_with(|| Setting {
                text,
                ..nsc.clone()
            });
        }
    }
    Ok(layer)
}

fn context_path(name: &str, environment: &Environment) -> Result<PathBuf, Failure> {
    let path = PathBuf::from(name);
    if name.ends_with(".json") && (name.contains('/') || path.is_file()) {
        return Ok(path);
    }
    if name.is_empty() || name.contains("..") || name.contains(['/', '\\']) {
        return Err(Failure::Usage(
            "invalid context name; use a name from `nats context ls` or the path of a .json file"
                .to_owned(),
        ));
    }
    let config = environment
        .get("XDG_CONFIG_HOME")
        .map(PathBuf::from)
        .or_else(|| Some(environment.home()?.join(".config")))
        .ok_or_else(|| {
            Failure::Usage("cannot locate contexts; set HOME or XDG_CONFIG_HOME".to_owned())
        })?;
    Ok(config.join(format!("nats/context/{name}.json")))
}
