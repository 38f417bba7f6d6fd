//! Applies one set of TLS settings and credentials to both kinds of connection.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use async_nats::rustls::ClientConfig;
use async_nats::{Auth, AuthError, ConnectOptions, ServerAddr};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::future::BoxFuture;
use serde_json::json;
use tokio_rustls::TlsConnector;

use super::Connector;
use crate::connection::access::Access;
use crate::connection::server_errors::ServerErrors;
use crate::connection::tls::client_config;
use tidegate_driver::client::{Handshake, ServerInfo, Socket};
use tidegate_model::nats::wire::Line;

pub(super) struct Security {
    access: Access,
    addresses: Vec<ServerAddr>,
    token: Option<String>,
    tls: Arc<ClientConfig>,
    errors: Arc<ServerErrors>,
}

impl Security {
    pub(super) fn of(connector: &Connector) -> Result<Self, String> {
        Ok(Self {
            access: connector.access.clone(),
            addresses: connector.addresses.clone(),
            token: connector.token.clone(),
            tls: Arc::new(client_config(&connector.access, &connector.addresses)?),
            errors: Arc::clone(&connector.shared.errors),
        })
    }

    /// The options for async-nats.
    pub(super) fn options(self: &Arc<Self>) -> ConnectOptions {
        let security = Arc::clone(self);
        let mut options = ConnectOptions::with_auth_callback(move |nonce| {
            std::future::ready(security.authenticate(&nonce).map_err(AuthError::new))
        })
        .require_tls(self.requires_tls());
        if self.access.tls_first {
            options = options.tls_first();
        }
        // Given a configuration, async-nats reloads the system's certificates for every connection, so it
        // gets ours only if there is a host name to verify discovered servers against.
        if self
            .addresses
            .iter()
            .any(|address| address.host().parse::<IpAddr>().is_err())
        {
            return options.tls_client_config(ClientConfig::clone(&self.tls));
        }
        if let Some(path) = &self.access.root_certificates {
            options = options.add_root_certificates(path.clone());
        }
        if let Some((certificate, key)) = &self.access.client_certificate {
            options = options.add_client_certificate(certificate.clone(), key.clone());
        }
        options
    }

    /// As in nats.go, one `tls://` URL requires TLS of every server, including discovered ones.
    fn requires_tls(&self) -> bool {
        self.access.tls_first
            || self.access.root_certificates.is_some()
            || self.access.client_certificate.is_some()
            || self.addresses.iter().any(ServerAddr::tls_required)
    }

    fn authenticate(&self, nonce: &[u8]) -> Result<Auth, &'static str> {
        let mut auth = self.access.identity.authenticate(&self.addresses, nonce)?;
        auth.token = auth.token.or_else(|| self.token.clone());
        Ok(auth)
    }
}

impl Handshake for Security {
    fn starts_tls(&self, info: Option<&ServerInfo>) -> bool {
        info.map_or(self.access.tls_first, |info| {
            info.tls_required || self.requires_tls()
        })
    }

    fn secure<'a>(
        &'a self,
        socket: Box<dyn Socket>,
        host: &'a str,
    ) -> BoxFuture<'a, io::Result<Box<dyn Socket>>> {
        Box::pin(async move {
            let name = host.to_owned().try_into().map_err(io::Error::other)?;
            let connecting = TlsConnector::from(Arc::clone(&self.tls)).connect(name, socket);
            Ok(Box::new(connecting.await?) as Box<dyn Socket>)
        })
    }

    fn connect_body(&self, info: &ServerInfo) -> io::Result<Line> {
        let auth = self
            .authenticate(info.nonce.as_bytes())
            .map_err(io::Error::other)?;
        let body = json!({
            "name": "tidegate",
            "lang": "rust",
            "version": env!("CARGO_PKG_VERSION"),
            "protocol": 1,
            "verbose": false,
            "pedantic": false,
            "tls_required": self.starts_tls(Some(info)),
            "headers": true,
            "no_responders": true,
            "user": auth.username,
            "pass": auth.password,
            "auth_token": auth.token,
            "jwt": auth.jwt,
            "nkey": auth.nkey,
            "sig": auth.signature.map(|bytes| URL_SAFE_NO_PAD.encode(bytes)),
        });
        Line::new(&body.to_string()).ok_or_else(|| io::Error::other("CONNECT is not a single line"))
    }

    fn on_error(&self, text: &str) {
        self.errors.record(text);
    }
}
