//! Publisher connections: raw where possible, otherwise async-nats.

use std::sync::Arc;

use async_nats::{Event, ServerAddr, ServerError};
use serde_json::json;

use super::{
    CONNECT_TIMEOUT, Connection, Connector, Link, OLDEST_SERVER, release, takes_early_pings,
};
use crate::connection::access::{Access, Identity, credentials_in};
use crate::error::LiveError;
use crate::verification::history::Losses;
use tidegate_driver::client::{ConnectionDriver, ConnectionEvent, Dial, RawConnection};
use tidegate_driver::load::{ClientCode, Transport};
use tidegate_model::nats::wire::Line;

/// A connection used by one or more publishers.
pub(crate) struct PublisherConnection {
    line: Backend,
    /// Whether the server handles a ping before the first reply of a batch.
    pub(crate) early_pings: bool,
    /// Counts disconnects.
    pub(crate) losses: Losses,
}

enum Backend {
    Nats(Box<Connection>),
    Own(RawConnection),
}

impl PublisherConnection {
    /// Connects publisher `number`. Given an `inbox_prefix`, tries a raw connection first and also
    /// returns its driver, which the caller must poll.
    ///
    /// # Errors
    /// See [`Connector::connect`].
    pub(crate) async fn open(
        connector: &Connector,
        number: u32,
        inbox_prefix: Option<String>,
    ) -> Result<(Self, Option<ConnectionDriver>), LiveError> {
        if let Some(begin) = inbox_prefix
            && let Some((driver, losses)) = connector.raw(number, begin).await
        {
            let opened = Self {
                line: Backend::Own(driver.connection()),
                early_pings: takes_early_pings(driver.server_version()),
                losses,
            };
            return Ok((opened, Some(driver)));
        }
        let connection = connector.connect_publisher(number).await?;
        let opened = Self {
            early_pings: takes_early_pings(&connection.version),
            losses: connection.link.losses.clone(),
            line: Backend::Nats(Box::new(connection)),
        };
        Ok((opened, None))
    }

    /// Returns the transport for another publisher. Raw connections support only the core client.
    pub(crate) fn transport(&self, code: ClientCode) -> Transport {
        match &self.line {
            Backend::Nats(connection) => {
                Transport::Nats(Box::new(connection.shared().jetstream), code)
            }
            Backend::Own(raw) => Transport::Cable(raw.clone()),
        }
    }
}

impl Connector {
    /// Opens a raw connection for publisher `number`. Returns `None` if that is unsupported or fails;
    /// async-nats then either succeeds or gives a better error.
    async fn raw(&self, number: u32, inbox_prefix: String) -> Option<(ConnectionDriver, Losses)> {
        let introduction = introduction(&self.access, &self.addresses)?;
        let addresses = self.addresses_for(number);
        if addresses.iter().any(|address| address.scheme() != "nats") {
            return None;
        }
        let servers = addresses.iter();
        let servers = servers.map(|address| (address.host().to_owned(), address.port()));
        let (errors, link) = (Arc::clone(&self.errors), Arc::<Link>::default());
        let losses = link.losses.clone();
        let dial = Dial {
            servers: servers.collect(),
            introduction,
            patience: CONNECT_TIMEOUT,
            hear: Box::new(move |notice| {
                let event = match notice {
                    ConnectionEvent::Up => Event::Connected,
                    ConnectionEvent::Lost => Event::Disconnected,
                    ConnectionEvent::Complaint(text) => {
                        let text = text.trim_matches('\'').to_owned();
                        Event::ServerError(ServerError::Other(text))
                    }
                };
                errors.on_event(&event);
                link.on_event(&event);
            }),
        };
        let driver = ConnectionDriver::open(dial, inbox_prefix).await.ok()?;
        release(driver.server_version()).filter(|version| *version >= OLDEST_SERVER)?;
        Some((driver, losses))
    }
}

/// Builds `CONNECT` for a raw connection, or returns `None` if TLS or a signature is required.
fn introduction(access: &Access, addresses: &[ServerAddr]) -> Option<Line> {
    if access.tls_first || access.root_certificates.is_some() || access.client_certificate.is_some()
    {
        return None;
    }
    let (user, secret) = match &access.identity {
        Identity::Addresses => credentials_in(addresses).unzip(),
        Identity::User { name, password } => (Some(name.clone()), Some(Some(password.clone()))),
        Identity::Token(token) => (Some(token.clone()), Some(None)),
        Identity::Nkey(_) | Identity::Credentials(_) => return None,
    };
    let mut json = json!({
        "name": "tidegate",
        "lang": "rust",
        "version": env!("CARGO_PKG_VERSION"),
        "protocol": 1,
        "verbose": false,
        "pedantic": false,
        "tls_required": false,
        "headers": true,
        "no_responders": true,
    });
    match (user, secret.flatten()) {
        (Some(user), Some(password)) => {
            json["user"] = user.into();
            json["pass"] = password.into();
        }
        (Some(token), None) => json["auth_token"] = token.into(),
        (None, _) => {}
    }
    Line::new(&json.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    fn sent(identity: Identity, address: &str) -> Option<serde_json::Value> {
        let access = Access {
            identity,
            ..Access::default()
        };
        let line = introduction(&access, &[address.parse().unwrap()])?;
        Some(serde_json::from_str(line.as_str()).unwrap())
    }

    #[test]
    fn a_cable_says_who_it_is_as_async_nats_would() {
        let plain = "nats://127.0.0.1";
        let nobody = sent(Identity::Addresses, plain).unwrap();
        assert!(nobody["user"].is_null() && nobody["auth_token"].is_null());
        let user = || Identity::User {
            name: "me".to_owned(),
            password: "it \"is\"".to_owned(),
        };
        let named = sent(user(), plain).unwrap();
        assert_eq!(
            (&named["user"], &named["pass"]),
            (&json!("me"), &json!("it \"is\""))
        );
        let token = sent(Identity::Token("t".to_owned()), plain).unwrap();
        assert_eq!(token["auth_token"], "t");
        let in_address = sent(Identity::Addresses, "nats://me:p%40ss@127.0.0.1").unwrap();
        assert_eq!(
            (&in_address["user"], &in_address["pass"]),
            (&json!("me"), &json!("p@ss"))
        );
    }

    #[tokio::test]
    async fn an_old_server_is_left_to_async_nats_which_refuses_it() {
        for (version, is_taken) in [("2.11.4", false), ("2.15.1", true)] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("nats://{}", listener.local_addr().unwrap());
            let connector = Connector::new(&[url]).unwrap();
            let serving = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                let greeting =
                    format!("INFO {{\"version\":\"{version}\",\"max_payload\":9}}\r\nPONG\r\n");
                stream.write_all(greeting.as_bytes()).await.unwrap();
                stream
            };
            let opening = connector.raw(0, "_INBOX.x".to_owned());
            let (opened, _stream) = tokio::join!(opening, serving);
            assert_eq!(opened.is_some(), is_taken, "{version}");
        }
    }

    #[test]
    fn where_it_takes_a_signature_or_tls_there_is_no_cable() {
        let plain = "nats://127.0.0.1";
        assert_eq!(sent(Identity::Nkey(String::new()), plain), None);
        assert_eq!(sent(Identity::Credentials(String::new()), plain), None);
        let access = Access {
            root_certificates: Some("ca.pem".into()),
            ..Access::default()
        };
        assert!(introduction(&access, &[plain.parse().unwrap()]).is_none());
    }
}
