//! The connections of publishers: our own where that is possible, and those of async-nats elsewhere.

use std::sync::Arc;

use async_nats::{Event, ServerAddr, ServerError};
use serde_json::json;

use super::{
    CONNECT_PATIENCE, Connection, Connector, Link, OLDEST_SERVER, release, takes_early_pings,
};
use crate::connection::access::{Access, Identity, credentials_in};
use crate::error::LiveError;
use crate::verification::history::Losses;
use tidegate_driver::client::{ConnectionDriver, ConnectionEvent, Dial, RawConnection};
use tidegate_driver::load::{ClientCode, Transport};
use tidegate_model::nats::wire::Line;

/// A connection that one or more publishers send by.
pub(crate) struct PublisherConnection {
    line: Way,
    /// Whether the server survives a ping before the first reply of a batch.
    pub(crate) early_pings: bool,
    /// Counts how often it is lost.
    pub(crate) losses: Losses,
}

enum Way {
    Nats(Box<Connection>),
    Own(RawConnection),
}

impl PublisherConnection {
    /// Opens one for the publisher of this number. Where `inboxes_begin` is given, a cable whose inboxes
    /// begin like that, if one gets in; its keeper comes with it, and has to be run.
    ///
    /// # Errors
    /// As [`Connector::connect`].
    pub(crate) async fn open(
        connector: &Connector,
        number: u32,
        inboxes_begin: Option<String>,
    ) -> Result<(Self, Option<ConnectionDriver>), LiveError> {
        if let Some(begin) = inboxes_begin
            && let Some((keeper, losses)) = connector.raw(number, begin).await
        {
            let berth = Self {
                line: Way::Own(keeper.connection()),
                early_pings: takes_early_pings(keeper.server_version()),
                losses,
            };
            return Ok((berth, Some(keeper)));
        }
        let connection = connector.connect_publisher(number).await?;
        let berth = Self {
            early_pings: takes_early_pings(&connection.version),
            losses: connection.link.losses.clone(),
            line: Way::Nats(Box::new(connection)),
        };
        Ok((berth, None))
    }

    /// What one more publisher with this code sends by. Over a cable only our own code does.
    pub(crate) fn carrier(&self, code: ClientCode) -> Transport {
        match &self.line {
            Way::Nats(connection) => Transport::Nats(Box::new(connection.shared().jetstream), code),
            Way::Own(raw) => Transport::Cable(raw.clone()),
        }
    }
}

impl Connector {
    /// A connection of our own for the publisher of this number. `None` where there can be none, or where
    /// none gets in: async-nats then does better, or says why.
    async fn raw(&self, number: u32, inboxes_begin: String) -> Option<(ConnectionDriver, Losses)> {
        let introduction = introduction(&self.access, &self.addresses)?;
        let addresses = self.addresses_for(number);
        if addresses.iter().any(|address| address.scheme() != "nats") {
            return None;
        }
        let servers = addresses.iter();
        let servers = servers.map(|address| (address.host().to_owned(), address.port()));
        let (trouble, link) = (Arc::clone(&self.trouble), Arc::<Link>::default());
        let losses = link.losses.clone();
        let dial = Dial {
            servers: servers.collect(),
            introduction,
            patience: CONNECT_PATIENCE,
            hear: Box::new(move |notice| {
                let event = match notice {
                    ConnectionEvent::Up => Event::Connected,
                    ConnectionEvent::Lost => Event::Disconnected,
                    ConnectionEvent::Complaint(text) => {
                        let text = text.trim_matches('\'').to_owned();
                        Event::ServerError(ServerError::Other(text))
                    }
                };
                trouble.hear(&event);
                link.hear(&event);
            }),
        };
        let keeper = ConnectionDriver::open(dial, inboxes_begin).await.ok()?;
        release(keeper.server_version()).filter(|version| *version >= OLDEST_SERVER)?;
        Some((keeper, losses))
    }
}

/// What a cable says when it is greeted; `None` where that takes TLS, or a signature.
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

    fn said(identity: Identity, address: &str) -> Option<serde_json::Value> {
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
        let nobody = said(Identity::Addresses, plain).unwrap();
        assert!(nobody["user"].is_null() && nobody["auth_token"].is_null());
        let user = || Identity::User {
            name: "me".to_owned(),
            password: "it \"is\"".to_owned(),
        };
        let named = said(user(), plain).unwrap();
        assert_eq!(
            (&named["user"], &named["pass"]),
            (&json!("me"), &json!("it \"is\""))
        );
        let token = said(Identity::Token("t".to_owned()), plain).unwrap();
        assert_eq!(token["auth_token"], "t");
        let in_address = said(Identity::Addresses, "nats://me:p%40ss@127.0.0.1").unwrap();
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
        assert_eq!(said(Identity::Nkey(String::new()), plain), None);
        assert_eq!(said(Identity::Credentials(String::new()), plain), None);
        let access = Access {
            root_certificates: Some("ca.pem".into()),
            ..Access::default()
        };
        assert!(introduction(&access, &[plain.parse().unwrap()]).is_none());
    }
}
