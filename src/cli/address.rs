//! Addresses of servers as a command names them: written out, or `env` for those in the environment.
//!
//! Any process can read arguments, so that only the environment may have credentials in them.

use super::exit::Failure;
use crate::live::without_credentials;

/// The word for the addresses in the environment.
pub(super) const ENVIRONMENT: &str = "env";

/// The addresses that `option` names by `said`, where the environment has `urls` as `NATS_URL`.
///
/// # Errors
/// One that is written out has credentials; `instead` names further ways to give them. Or the environment has
/// no addresses.
pub(super) fn named(
    option: &str,
    said: &[String],
    urls: Option<&str>,
    instead: &str,
) -> Result<Vec<String>, Failure> {
    if said == [ENVIRONMENT] {
        let urls = urls.ok_or_else(|| {
            Failure::Usage(format!(
                "{option} {ENVIRONMENT}: there is no NATS_URL in the environment; it holds addresses, as for the \
                 NATS command line"
            ))
        })?;
        return Ok(urls.split(',').map(|url| url.trim().to_owned()).collect());
    }
    if said.iter().any(|url| url.contains('@')) {
        return Err(Failure::Usage(format!(
            "{option} {}: credentials in an argument are for every process to see; put the address into NATS_URL \
             and say {option} {ENVIRONMENT}{instead}",
            without_credentials(said)
        )));
    }
    Ok(said.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn say(said: &str, urls: Option<&str>) -> Result<Vec<String>, String> {
        let named = named("--servers", &[said.to_owned()], urls, ", or not");
        named.map_err(|failure| failure.to_string())
    }

    #[test]
    fn only_the_environment_may_have_credentials() {
        let url = "nats://me:hunter2@a:1";
        let refused = say(url, Some(url)).unwrap_err();
        assert!(
            refused.starts_with("--servers nats://a:1: credentials in an argument")
                && refused.ends_with("say --servers env, or not"),
            "{refused}"
        );
        // A token is a secret, too.
        assert!(say("hunter2@a:1", None).is_err());
        let both = format!("{url}, nats://b:2");
        assert_eq!(
            say("env", Some(&both)),
            Ok(vec![url.to_owned(), "nats://b:2".to_owned()])
        );
    }

    /// Whoever has `NATS_URL` for other ends does not put load on it unasked.
    #[test]
    fn the_environment_counts_only_where_it_is_named() {
        let named_otherwise = named("--servers", &[], Some("nats://b:2"), "").unwrap();
        assert_eq!(named_otherwise, [""; 0]);
        assert_eq!(
            say("nats://a:1", Some("nats://b:2")),
            Ok(vec!["nats://a:1".to_owned()])
        );
        assert!(say("env", None).unwrap_err().contains("no NATS_URL"));
    }
}
