//! Every form of every credential connects, and none reaches an output, whether valid or malformed.

use std::fs;

use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::common::process::write_script;

/// Runs the binary and searches all that it writes for the markers.
struct Audit {
    server: Server,
    markers: Vec<String>,
}

impl Audit {
    fn new(server: Server, secrets: &[&str]) -> Self {
        let markers = secrets
            .iter()
            .chain(&[SECRET])
            .flat_map(|secret| [(*secret).to_owned(), STANDARD.encode(secret)]);
        fs::create_dir_all(server.path("nats/context")).unwrap();
        fs::write(
            server.path("a.toml"),
            "about = \"x\"\nformat = 1\n[[publishers]]\nmessages = 5",
        )
        .unwrap();
        Self {
            markers: markers.collect(),
            server,
        }
    }

    fn run(&self, arguments: &[&str], variables: &[(&str, &str)]) -> CommandOutput {
        let done = self.server.run(arguments, variables);
        let files = fs::read_dir(self.server.path("out")).into_iter().flatten();
        let files = files.map(|file| {
            String::from_utf8_lossy(&fs::read(file.unwrap().path()).unwrap()).into_owned()
        });
        for text in files.chain([done.all.clone()]) {
            assert!(
                !self.markers.iter().any(|marker| text.contains(marker)),
                "{arguments:?} leaked: {text}"
            );
        }
        done
    }

    fn write_context(&self, mut context: Value) {
        context["url"] = self.server.url().into();
        fs::write(
            self.server.path("nats/context/me@prod 1.json"),
            context.to_string(),
        )
        .unwrap();
    }

    fn context(&self, context: Value, variables: &[(&str, &str)]) -> CommandOutput {
        self.write_context(context);
        self.run(&["--context", "me@prod 1"], variables)
    }

    fn variables(&self, variables: &[(&str, &str)]) -> CommandOutput {
        self.run(
            &["--servers", "env"],
            &[&[("NATS_URL", &*self.server.url())], variables].concat(),
        )
    }

    /// Sets `key` to `plain`, then to each kind of reference to `secret`.
    fn each_form(&self, base: &Value, key: &str, plain: &str, secret: &str, codes: &[i32]) {
        fs::write(self.server.path("secret"), format!("{secret}\n")).unwrap();
        let embedded = format!("data:;base64,{}", STANDARD.encode(secret));
        for form in [plain, "env://VALUE", "file://${KEYS}/secret", &embedded] {
            let mut context = base.clone();
            context[key] = form.into();
            let done = self.context(context, &[("VALUE", secret), ("KEYS", ".")]);
            let code = done.code.filter(|code| codes.contains(code));
            done.expect(code.unwrap_or(codes[0]));
        }
    }
}

#[test]
fn passwords_and_seeds_work_in_every_form() {
    let pair = KeyPair::new_user();
    let seed = pair.seed().unwrap();
    let users = format!(
        "{{ user: u, password: {SECRET:?} }}, {{ user: solo }}, {{ nkey: {} }}",
        pair.public_key()
    );
    let audit = Audit::new(
        Server::start(folder(), &format!("authorization {{ users: [{users}] }}")),
        &[&seed],
    );
    audit.each_form(
        &json!({ "user": "u", "token": null }),
        "password",
        SECRET,
        SECRET,
        &[0],
    );
    audit.each_form(&json!({}), "nkey", "$KEYS/secret", &seed, &[0]);
    audit.variables(&[("NATS_NKEY", "secret")]).expect(0);
    audit
        .run(
            &["--servers", &audit.server.url()],
            &[("NATS_NKEY", "secret")],
        )
        .expect(3);
    audit
        .variables(&[("NATS_USER", "u"), ("NATS_PASSWORD", SECRET)])
        .expect(0);
    audit
        .context(json!({ "user": "u" }), &[("NATS_PASSWORD", SECRET)])
        .expect(0);
    audit.context(json!({ "user": "solo" }), &[]).expect(0);
    audit
        .run(&["--servers", "env"], &[("NATS_CONTEXT", "me@prod 1")])
        .expect(0);
}

#[test]
fn tokens_work_in_every_form() {
    let audit = Audit::new(
        Server::start(folder(), &format!("authorization {{ token: {SECRET:?} }}")),
        &[],
    );
    audit.each_form(&json!({}), "token", SECRET, SECRET, &[0]);
    audit.variables(&[("NATS_USER", SECRET)]).expect(0);
    write_script(
        &audit.server.path("op"),
        &format!("[ \"$*\" = 'read op://a/b' ] && echo {SECRET}"),
    );
    audit
        .context(json!({ "token": "op://a/b" }), &[("PATH", ".")])
        .expect(0);
}

#[test]
fn jwts_work_in_every_form_and_reach_no_file() {
    let (server, account) = operator_mode();
    let user = KeyPair::new_user();
    let [jwt, bearer] = [false, true].map(|bearer| user_jwt(&account, &user, bearer));
    let seed = user.seed().unwrap();
    let creds = format!("-----BEGIN NATS USER JWT-----\r\n{jwt}\r\n---\r\n{seed}");
    let audit = Audit::new(server, &[&jwt, &bearer, &seed, &creds]);
    audit.each_form(&json!({}), "user_jwt", &bearer, &bearer, &[0]);
    audit.each_form(&json!({ "user_jwt": jwt }), "user_seed", &seed, &seed, &[0]);
    audit.each_form(&json!({}), "creds", "secret", &creds, &[0]);
    audit.variables(&[("NATS_CREDS", "secret")]).expect(0);
    audit.variables(&[("NATS_JWT", &jwt)]).expect(3);
    write_script(
        &audit.server.path("nsc"),
        r#"echo '{"user_creds": "secret"}'"#,
    );
    for key in ["nsc", "creds"] {
        audit
            .context(json!({ key: "nsc://o/a/u" }), &[("PATH", ".")])
            .expect(0);
    }
    let url = audit.server.url().replace("//", &format!("//u:{SECRET}@"));
    audit.write_context(json!({ "token": SECRET }));
    let variables = [
        ("NATS_URL", &*url),
        ("NATS_JWT", &jwt),
        ("NATS_SEED", &seed),
        ("NATS_CONTEXT", "me@prod 1"),
    ];
    audit
        .run(&["--servers", "env", "--out", "out"], &variables)
        .expect(0);
    assert!(audit.server.path("out/result.json").exists());
}

#[test]
fn client_certificates_come_from_variables() {
    let folder = folder();
    certificates(folder.path());
    let key = fs::read_to_string(folder.path().join("client.key")).unwrap();
    let config = tls(folder.path(), "server", "verify: true");
    let audit = Audit::new(
        Server::start(folder, &config),
        &[key.lines().nth(2).unwrap()],
    );
    for (certificate, key, code) in [
        ("client.pem", "file://client.key", 0),
        ("server.pem", "client.key", 2),
        ("client.key", "client.pem", 2),
        ("client.pem", &key, 2),
    ] {
        audit
            .variables(&[
                ("NATS_CA", "ca.pem"),
                ("NATS_CERT", certificate),
                ("NATS_KEY", key),
            ])
            .expect(code);
    }
}

#[test]
fn malformed_credentials_are_never_quoted() {
    let audit = Audit::new(
        Server::start(folder(), "authorization { token: other }"),
        &[],
    );
    let malformed = format!("eyJ{SECRET}\nSU{SECRET}\n-----BEGIN {SECRET}");
    for (key, base) in [
        ("password", json!({ "user": "u" })),
        ("token", json!({})),
        ("creds", json!({})),
        ("nkey", json!({})),
        ("user_jwt", json!({})),
        ("user_seed", json!({ "user_jwt": "eyJ" })),
        ("ca", json!({})),
        ("key", json!({ "cert": "secret" })),
        ("socks_proxy", json!({})),
    ] {
        audit.each_form(&base, key, SECRET, &malformed, &[2, 3]);
        audit
            .context(json!({ key: [SECRET] }), &[])
            .expect(2)
            .mentions(key);
    }
    for variable in ["NATS_CREDS", "NATS_NKEY", "NATS_JWT", "NATS_CA", "NATS_KEY"] {
        audit
            .variables(&[(variable, &malformed)])
            .expect(2)
            .mentions(variable);
    }
    for option in ["--creds", "--nkey", "--tlsca"] {
        for value in [
            SECRET,
            "secret",
            &format!("data:;base64,{}", STANDARD.encode(SECRET)),
        ] {
            audit
                .run(&["--servers", &audit.server.url(), option, value], &[])
                .expect(2)
                .mentions(option);
        }
    }
    for url in [
        "nats://u:*",
        "nats://u:*/x@HOST",
        "u:*://x@HOST",
        "nats://u:*,x@HOST",
        "http://*@HOST",
    ] {
        let url = url
            .replace('*', SECRET)
            .replace("HOST", &format!("127.0.0.1:{}", audit.server.port));
        audit.variables(&[("NATS_URL", &url)]).expect(2);
    }
}
