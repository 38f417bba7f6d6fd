//! Authentication and TLS: passwords, tokens, nkeys, credentials and JetStream domains.
//!
//! Each test has a nats-server of its own on 127.0.0.1, and runs the binary against it.

mod clusters;
mod limits;
mod secrets;
mod storage;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use nkeys::KeyPair;
use rcgen::{
    CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair as Key,
};
use serde_json::{Value, json};
use tempfile::TempDir;
use tidegate_live::{Connector, LiveError};

use crate::common::sandbox::until;
use crate::common::servers::{block_on, server_binary};

const SECRET: &str = "hunter2-secret";
const FILE: &str = "about = \"A hundred messages\"\nformat = 1\n[[publishers]]\nmessages = 100\npauses = [{ after = 1, for = \"100ms\" }]\n\
                    [[probes]]\noperation = \"info\"\nevery = \"10ms\"\n";

/// A nats-server with JetStream and extra configuration, removed on drop.
struct Server {
    child: Child,
    folder: TempDir,
    port: u16,
}

struct CommandOutput {
    code: Option<i32>,
    /// Everything that was written: the result, and stderr.
    all: String,
    err: String,
}

impl Server {
    fn start(folder: TempDir, config: &str) -> Self {
        let store = folder.path().join("store");
        Self::without_jetstream(
            folder,
            &format!("{config}\njetstream {{ store_dir: {store:?}, domain: \"hub\" }}"),
        )
    }

    fn without_jetstream(folder: TempDir, config: &str) -> Self {
        let text = format!(
            "listen: \"127.0.0.1:-1\"\nserver_name: access\nports_file_dir: {:?}\n{config}\n",
            folder.path()
        );
        let path = folder.path().join("server.conf");
        std::fs::write(&path, text).unwrap();
        std::fs::write(folder.path().join("a.toml"), FILE).unwrap();
        let log = folder.path().join("server.log");
        let child = Command::new(server_binary())
            .arg("-c")
            .arg(&path)
            .arg("-l")
            .arg(&log)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut server = Self {
            child,
            folder,
            port: 0,
        };
        let read_log = || std::fs::read_to_string(&log).unwrap_or_default();
        until("the server", || {
            assert_eq!(server.child.try_wait().unwrap(), None, "{}", read_log());
            read_log().contains("Server is ready")
        });
        let log = read_log();
        let (_, rest) = log.split_once("client connections on 127.0.0.1:").unwrap();
        server.port = rest.lines().next().unwrap().parse().unwrap();
        server
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn url(&self) -> String {
        format!("nats://127.0.0.1:{}", self.port)
    }

    /// Makes an API request. `login` is empty or `user:password@`.
    fn api(&self, login: &str, subject: &str, body: &Value) -> Result<Value, LiveError> {
        let connector = Connector::new(&[format!("nats://{login}127.0.0.1:{}", self.port)])?;
        block_on(async {
            connector
                .connect()
                .await?
                .call("testing", subject, body)
                .await
        })
    }

    fn live(
        &self,
        scheme: &str,
        arguments: &[&str],
        environment: &[(&str, &str)],
    ) -> CommandOutput {
        let url = format!("{scheme}127.0.0.1:{}", self.port);
        self.run(&[&["--servers", &url], arguments].concat(), environment)
    }

    fn run(&self, arguments: &[&str], environment: &[(&str, &str)]) -> CommandOutput {
        let output = Command::new(env!("CARGO_BIN_EXE_tidegate"))
            .args(["live", "a.toml", "--json"])
            .args(arguments)
            .current_dir(self.folder.path())
            .env_clear()
            .env("XDG_CONFIG_HOME", self.folder.path())
            .envs(environment.iter().copied())
            .output()
            .unwrap();
        let err = String::from_utf8_lossy(&output.stderr).into_owned();
        let all = String::from_utf8_lossy(&output.stdout).into_owned() + &err;
        CommandOutput {
            code: output.status.code(),
            all,
            err,
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl CommandOutput {
    #[track_caller]
    fn expect(self, code: i32) -> Self {
        assert_eq!(self.code, Some(code), "{}", self.all);
        assert!(!self.all.contains(SECRET), "a secret leaked: {}", self.all);
        assert!(
            !self.all.contains("fell back to async-nats"),
            "{}",
            self.all
        );
        self
    }

    #[track_caller]
    fn mentions(&self, text: &str) {
        assert!(self.all.contains(text), "no {text:?} in {}", self.all);
    }
}

fn folder() -> TempDir {
    tempfile::tempdir().unwrap()
}

#[test]
fn environment_passwords_never_leak() {
    let config = format!("authorization {{ user: me, password: {SECRET:?} }}");
    let server = Server::start(folder(), &config);
    let user = ["--user", "me"];
    let done = server
        .live("nats://", &user, &[("NATS_PASSWORD", SECRET)])
        .expect(0);
    assert!(
        done.all.contains("--user me"),
        "the replay says who: {}",
        done.all
    );
    let url = format!("nats://me:{SECRET}@127.0.0.1:{}", server.port);
    let done = server
        .run(&["--servers", "env"], &[("NATS_URL", &url)])
        .expect(0);
    assert!(done.all.contains("--servers env"), "{}", done.all);
    // Arguments are visible to other users.
    let seen = server.run(&["--servers", &url], &[]).expect(2);
    assert!(seen.err.contains("--servers env"), "{}", seen.err);
    let refused = server
        .live("nats://", &user, &[("NATS_PASSWORD", "wrong")])
        .expect(3);
    assert!(
        refused.err.contains("authentication failed"),
        "{}",
        refused.err
    );
    server.live("nats://", &[], &[]).expect(3);
    let missing = server.live("nats://", &user, &[]).expect(2);
    assert!(missing.err.contains("NATS_PASSWORD"), "{}", missing.err);
}

#[test]
fn a_token_comes_from_the_environment_or_a_context() {
    let server = Server::start(folder(), &format!("authorization {{ token: {SECRET:?} }}"));
    server
        .live("nats://", &[], &[("NATS_TOKEN", SECRET)])
        .expect(0);
    server.live("nats://", &[], &[]).expect(3);
    let contexts = server.path("nats/context");
    std::fs::create_dir_all(&contexts).unwrap();
    let url = format!("nats://127.0.0.1:{}", server.port);
    let context = json!({ "url": url, "token": SECRET, "jetstream_domain": "hub" });
    std::fs::write(contexts.join("lab.json"), context.to_string()).unwrap();
    server.run(&["--context", "lab"], &[]).expect(0);
    server.run(&["--context", "absent"], &[]).expect(2);
    let nobody = server
        .run(&["--user", "me"], &[("NATS_PASSWORD", SECRET)])
        .expect(2);
    assert!(nobody.err.contains("--servers"), "{}", nobody.err);
}

#[test]
fn domain_selects_api_prefix() {
    let server = Server::start(folder(), "");
    let inside = server
        .live("nats://", &["--js-domain", "hub"], &[])
        .expect(0);
    let (result, _) = inside.all.rsplit_once('}').unwrap();
    let result: Value = serde_json::from_str(&format!("{result}}}")).unwrap();
    let calls = &result["api_calls"]["info"];
    assert!(
        calls["answered"].as_u64() > Some(0),
        "probes find it too: {calls}"
    );
    server
        .live("nats://", &["--js-api-prefix", "$JS.hub.API"], &[])
        .expect(0);
    let nowhere = server
        .live("nats://", &["--js-domain", "nowhere"], &[])
        .expect(3);
    assert!(nowhere.err.contains("JetStream"), "{}", nowhere.err);
}

#[test]
fn nkey_signs_nonce() {
    let pair = KeyPair::new_user();
    let server = Server::start(
        folder(),
        &format!(
            "authorization {{ users: [ {{ nkey: {} }} ] }}",
            pair.public_key()
        ),
    );
    let seed = server.path("user.nk");
    std::fs::write(&seed, pair.seed().unwrap()).unwrap();
    let done = server
        .live("nats://", &["--nkey", "user.nk"], &[])
        .expect(0);
    assert!(!done.all.contains(&pair.seed().unwrap()));
    std::fs::write(&seed, KeyPair::new_user().seed().unwrap()).unwrap();
    server
        .live("nats://", &["--nkey", "user.nk"], &[])
        .expect(3);
}

/// A JWT of NATS: `claims` of `subject`, signed by `issuer`.
fn jwt(issuer: &KeyPair, subject: &KeyPair, claims: &Value) -> String {
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let head = part(&json!({ "typ": "JWT", "alg": "ed25519-nkey" }));
    let body = part(&json!({
        "jti": "1", "iat": 1_700_000_000, "name": "it", "iss": issuer.public_key(),
        "sub": subject.public_key(), "nats": claims,
    }));
    let signed = format!("{head}.{body}");
    let signature = URL_SAFE_NO_PAD.encode(issuer.sign(signed.as_bytes()).unwrap());
    format!("{signed}.{signature}")
}

/// A server in operator mode, and the key of an account with JetStream.
fn operator_mode() -> (Server, KeyPair) {
    operator_mode_with(&json!({ "mem_storage": -1, "disk_storage": -1 }))
}

/// The same, with these JetStream limits in the account's JWT.
fn operator_mode_with(jetstream: &Value) -> (Server, KeyPair) {
    let operator = KeyPair::new_operator();
    // JetStream needs a system account as well as the user's.
    let (account, system) = (KeyPair::new_account(), KeyPair::new_account());
    let of_operator = json!({ "type": "operator", "version": 2 });
    let of_operator = jwt(&operator, &operator, &of_operator);
    let mut limits = json!({
        "subs": -1, "data": -1, "payload": -1, "imports": -1, "exports": -1, "wildcards": true,
        "conn": -1, "leaf": -1,
    });
    for (name, limit) in jetstream.as_object().unwrap() {
        limits[name] = limit.clone();
    }
    let plain = json!({ "type": "account", "version": 2 });
    let with_jetstream = json!({ "type": "account", "version": 2, "limits": limits });
    let config = format!(
        "operator: {of_operator}\nsystem_account: {}\nresolver: MEMORY\n\
         resolver_preload: {{ {}: {}, {}: {} }}\n",
        system.public_key(),
        account.public_key(),
        jwt(&operator, &account, &with_jetstream),
        system.public_key(),
        jwt(&operator, &system, &plain),
    );
    (Server::start(folder(), &config), account)
}

fn user_jwt(account: &KeyPair, user: &KeyPair, bearer: bool) -> String {
    let claims = json!({
        "type": "user", "version": 2, "subs": -1, "data": -1, "payload": -1, "bearer_token": bearer,
    });
    jwt(account, user, &claims)
}

fn credentials(jwt: &str, user: &KeyPair) -> String {
    format!(
        "-----BEGIN NATS USER JWT-----\n{jwt}\n------END NATS USER JWT------\n\n\
         -----BEGIN USER NKEY SEED-----\n{}\n------END USER NKEY SEED------\n",
        user.seed().unwrap()
    )
}

#[test]
fn credentials_file_authenticates_jwt_account() {
    let (server, account) = operator_mode();
    let user = KeyPair::new_user();
    let of_user = user_jwt(&account, &user, false);
    let creds = |user: &KeyPair| {
        std::fs::write(server.path("user.creds"), credentials(&of_user, user)).unwrap();
    };
    creds(&user);
    let done = server
        .live("nats://", &["--creds", "user.creds"], &[])
        .expect(0);
    assert!(!done.all.contains(&user.seed().unwrap()) && !done.all.contains(&of_user));
    creds(&KeyPair::new_user());
    server
        .live("nats://", &["--creds", "user.creds"], &[])
        .expect(3);
    server
        .live("nats://", &["--creds", "absent.creds"], &[])
        .expect(2);
}

/// Writes `ca.pem` and key pairs for a server, a client, an expired server and one named `localhost`.
fn certificates(folder: &Path) {
    let mut authority = CertificateParams::new(Vec::new()).unwrap();
    authority.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, Key::generate().unwrap()).unwrap();
    std::fs::write(folder.join("ca.pem"), authority.pem()).unwrap();
    for (name, usage, last_year) in [
        ("server", ExtendedKeyUsagePurpose::ServerAuth, 4_000),
        ("localhost", ExtendedKeyUsagePurpose::ServerAuth, 4_000),
        ("expired", ExtendedKeyUsagePurpose::ServerAuth, 2_001),
        ("client", ExtendedKeyUsagePurpose::ClientAuth, 4_000),
    ] {
        let host = if name == "localhost" {
            name
        } else {
            "127.0.0.1"
        };
        let mut params = CertificateParams::new(vec![host.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages = vec![usage];
        params.not_before = rcgen::date_time_ymd(2000, 1, 1);
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        let key = Key::generate().unwrap();
        let certificate = params.signed_by(&key, &authority).unwrap();
        std::fs::write(folder.join(format!("{name}.pem")), certificate.pem()).unwrap();
        std::fs::write(folder.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    }
}

/// The `tls` block of a server that shows the certificate `name`.
fn tls(folder: &Path, name: &str, more: &str) -> String {
    let path = |name: String| folder.join(name).display().to_string();
    format!(
        "tls {{ cert_file: {:?}, key_file: {:?}, ca_file: {:?}, {more} }}",
        path(format!("{name}.pem")),
        path(format!("{name}.key")),
        path("ca.pem".to_owned()),
    )
}

#[test]
fn tls_verifies_against_given_ca() {
    let folder = folder();
    certificates(folder.path());
    let config = tls(folder.path(), "server", "verify: true");
    let server = Server::start(folder, &config);
    let (ca, client) = (
        ["--tlsca", "ca.pem"],
        ["--tlscert", "client.pem", "--tlskey", "client.key"],
    );
    server
        .live("tls://", &[&ca[..], &client[..]].concat(), &[])
        .expect(0);
    // An untrusted CA, then a missing client certificate.
    server.live("tls://", &[], &[]).expect(3);
    server.live("tls://", &ca, &[]).expect(3);
    server.live("tls://", &["--tlsca", "a.toml"], &[]).expect(2);
}

#[test]
fn expired_certificate_is_environment_error() {
    let folder = folder();
    certificates(folder.path());
    let config = tls(folder.path(), "expired", "");
    let server = Server::start(folder, &config);
    let refused = server.live("tls://", &["--tlsca", "ca.pem"], &[]).expect(3);
    assert!(
        refused.err.to_lowercase().contains("expired"),
        "{}",
        refused.err
    );
}

#[test]
fn supports_tls_first() {
    let folder = folder();
    certificates(folder.path());
    let config = tls(folder.path(), "server", "handshake_first: true");
    let server = Server::start(folder, &config);
    server
        .live("tls://", &["--tlsca", "ca.pem", "--tlsfirst"], &[])
        .expect(0);
}
