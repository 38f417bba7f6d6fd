//! Connects to the servers under test, makes API calls, and classifies their errors.

mod publisher;

pub(crate) use publisher::PublisherConnection;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_nats::jetstream::{self, Context};
use async_nats::{
    Client, ConnectError, ConnectErrorKind, ConnectOptions, RequestErrorKind, ServerAddr,
};
use serde_json::Value;
use tokio::sync::Notify;

use crate::connection::access::{Access, Identity, with_credentials};
use crate::connection::handshake::release;
use crate::error::{LiveError, OLDEST_SERVER, clean, is_credential_fragment, without_credentials};
use crate::faults::links::Links;
use crate::generator::clock::Clock;
use crate::verification::history::Losses;
use tidegate_driver::client::{connection_of_a_publisher, pause_before};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The async-nats default, used for read-back connections.
const READ_BUFFER_BYTES: u16 = u16::MAX;
/// Smaller, because publishers receive little but acks and may number thousands.
const READ_BUFFER_BYTES_OF_PUBLISHER: u16 = 8 << 10;
/// A connection counts as lost if it cannot reconnect within this time.
const LOST_AFTER: Duration = Duration::from_secs(2);
/// Polling interval for the connection state.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The error from a cluster without a leader. An election takes 4 to 9 seconds and may need a second
/// round.
const TEMPORARILY_UNAVAILABLE: u64 = 10_008;
const UNAVAILABLE_RETRIES: u32 = 80;
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Opens connections to the same servers.
#[derive(Clone)]
pub struct Connector {
    addresses: Vec<ServerAddr>,
    access: Access,
    shown: String,
    errors: Arc<ServerErrors>,
    proxies: Option<Arc<ProxyAddresses>>,
}

/// Addresses of the fault proxies that publishers connect through.
struct ProxyAddresses {
    /// Dedicated proxies, by publisher number.
    named: BTreeMap<u32, Vec<ServerAddr>>,
    others: Vec<ServerAddr>,
}

/// The state of a connection.
#[derive(Default)]
struct Link {
    /// When it disconnected, or `None` while connected.
    down: Mutex<Option<Clock>>,
    losses: Losses,
}

/// The latest server error on any connection.
#[derive(Default)]
struct ServerErrors {
    last: Mutex<Option<String>>,
    news: Notify,
}

impl Connector {
    /// Creates a connector for these server URLs. The first credentials found (`user:password@` or
    /// `token@`) apply to all servers.
    ///
    /// # Errors
    /// Fails if a URL is invalid.
    pub fn new(servers: &[String]) -> Result<Self, LiveError> {
        if (0..servers.len()).any(|index| is_credential_fragment(servers, index)) {
            return Err(LiveError::Unreachable {
                servers: without_credentials(servers),
                reason:
                    "the list is ambiguous; start each address with nats://, and write a comma in \
                         credentials as %2C"
                        .to_owned(),
            });
        }
        let addresses = servers.iter().map(|server| address(server));
        Ok(Self {
            addresses: addresses.collect::<Result<_, _>>()?,
            access: Access::default(),
            shown: without_credentials(servers),
            errors: Arc::default(),
            proxies: None,
        })
    }

    /// Routes publishers through the fault proxies, if any.
    ///
    /// # Errors
    /// Never fails in practice, since proxy addresses are valid URLs.
    pub(crate) fn by(self, links: Option<&Links>) -> Result<Self, LiveError> {
        let Some(links) = links else { return Ok(self) };
        let addresses = |proxies: Vec<SocketAddr>| {
            let proxies = proxies
                .iter()
                .map(|proxy| address(&format!("nats://{proxy}")));
            proxies.collect::<Result<Vec<_>, _>>()
        };
        let named = links.named().map(|number| {
            let proxies = addresses(links.for_publisher(Some(number)))?;
            Ok((number, proxies))
        });
        let proxies = ProxyAddresses {
            named: named.collect::<Result<_, LiveError>>()?,
            others: addresses(links.for_publisher(None))?,
        };
        Ok(Self {
            proxies: Some(Arc::new(proxies)),
            ..self
        })
    }

    /// File descriptors per publisher connection. A proxy adds two.
    pub(crate) const fn descriptors(&self) -> u64 {
        if self.proxies.is_some() { 3 } else { 1 }
    }

    /// Sets authentication, TLS and the API prefix.
    #[must_use]
    pub fn with_access(self, access: Access) -> Self {
        Self { access, ..self }
    }

    /// Returns a connector to the same servers that tracks server errors separately.
    pub(crate) fn alike(&self) -> Self {
        Self {
            errors: Arc::default(),
            ..self.clone()
        }
    }

    /// The latest permissions violation that a server reported.
    pub(crate) fn complaint(&self) -> Option<String> {
        self.errors.violation()
    }

    /// The servers, without credentials.
    pub fn shown(&self) -> &str {
        &self.shown
    }

    /// Connects to a server that supports fast batches.
    ///
    /// # Errors
    /// Fails if the server is unreachable, is not a NATS server, rejects the credentials or is too old.
    pub async fn connect(&self) -> Result<Connection, LiveError> {
        self.connect_to(self.addresses.clone(), READ_BUFFER_BYTES)
            .await
    }

    /// Connects publisher `number`, through its proxy if it has one. Publishers are assigned to servers
    /// round-robin, as in the simulator.
    ///
    /// # Errors
    /// See [`Connector::connect`].
    async fn connect_publisher(&self, number: u32) -> Result<Connection, LiveError> {
        let addresses = self.addresses_for(number);
        self.connect_to(addresses, READ_BUFFER_BYTES_OF_PUBLISHER)
            .await
    }

    /// The servers in the order that publisher `number` tries them.
    fn addresses_for(&self, number: u32) -> Vec<ServerAddr> {
        let mut addresses = match &self.proxies {
            Some(proxies) => proxies.named.get(&number).unwrap_or(&proxies.others),
            None => &self.addresses,
        }
        .clone();
        let first = number as usize % addresses.len().max(1);
        addresses.rotate_left(first);
        addresses
    }

    async fn connect_to(
        &self,
        addresses: Vec<ServerAddr>,
        read_bytes: u16,
    ) -> Result<Connection, LiveError> {
        let (errors, link) = (Arc::clone(&self.errors), Arc::<Link>::default());
        let callback_link = Arc::clone(&link);
        let options = connection_of_a_publisher(self.options()?)
            .connection_timeout(CONNECT_TIMEOUT)
            .read_buffer_capacity(read_bytes)
            .reconnect_delay_callback(|attempts| pause_before(attempts.saturating_sub(1)))
            .retain_servers_order()
            .request_timeout(Some(CALL_TIMEOUT))
            .event_callback(move |event| {
                let (errors, link) = (Arc::clone(&errors), Arc::clone(&callback_link));
                async move {
                    errors.on_event(&event);
                    link.on_event(&event);
                }
            });
        let all = CONNECT_TIMEOUT * u32::try_from(addresses.len()).unwrap_or(u32::MAX);
        let connecting = options.connect(addresses);
        let client = match tokio::time::timeout(all + Duration::from_secs(1), connecting).await {
            Ok(Ok(client)) => client,
            Ok(Err(error)) => return Err(self.classify(&error)),
            Err(_) => {
                return Err(self.unreachable("timed out waiting for the server's INFO".to_owned()));
            }
        };
        let info = client.server_info();
        if release(&info.version).is_none_or(|version| version < OLDEST_SERVER) {
            return Err(LiveError::OldServer {
                server: self.shown.clone(),
                version: clean(&info.version),
            });
        }
        Ok(Connection {
            jetstream: jetstream::with_prefix(client.clone(), &self.access.api_prefix),
            client,
            api_prefix: self.access.api_prefix.clone(),
            version: info.version,
            max_payload: info.max_payload,
            shown: self.shown.clone(),
            errors: Arc::clone(&self.errors),
            link,
        })
    }

    fn options(&self) -> Result<ConnectOptions, LiveError> {
        let options = self
            .access
            .options()
            .map_err(|why| LiveError::Credentials {
                servers: self.shown.clone(),
                reason: clean(&why.to_string()),
            })?;
        Ok(match self.access.identity {
            Identity::Addresses => with_credentials(options, &self.addresses),
            Identity::User { .. }
            | Identity::Token(_)
            | Identity::Nkey(_)
            | Identity::Credentials(_) => options,
        })
    }

    fn unreachable(&self, reason: String) -> LiveError {
        LiveError::Unreachable {
            servers: self.shown.clone(),
            reason,
        }
    }

    fn classify(&self, error: &ConnectError) -> LiveError {
        let reason = describe(error);
        match error.kind() {
            ConnectErrorKind::AuthorizationViolation | ConnectErrorKind::Authentication => {
                LiveError::Credentials {
                    servers: self.shown.clone(),
                    reason,
                }
            }
            ConnectErrorKind::TimedOut => self.unreachable(format!(
                "no INFO received within {} s",
                CONNECT_TIMEOUT.as_secs()
            )),
            ConnectErrorKind::Io if !is_os_error(error) => {
                LiveError::not_let_in(self.shown.clone(), reason)
            }
            ConnectErrorKind::Io
            | ConnectErrorKind::ServerParse
            | ConnectErrorKind::Dns
            | ConnectErrorKind::Tls
            | ConnectErrorKind::MaxReconnects => self.unreachable(reason),
        }
    }
}

/// A connection to one of the servers.
#[derive(Clone)]
pub struct Connection {
    /// The connection.
    pub client: Client,
    /// The JetStream context.
    pub jetstream: Context,
    /// Version of the server.
    pub version: String,
    /// The server's maximum payload size in bytes.
    pub max_payload: usize,
    /// The JetStream API subject prefix.
    pub api_prefix: String,
    shown: String,
    errors: Arc<ServerErrors>,
    link: Arc<Link>,
}

impl Connection {
    /// Shares the connection with another publisher, which gets its own count of pending JetStream acks.
    pub(crate) fn shared(&self) -> Self {
        Self {
            jetstream: jetstream::with_prefix(self.client.clone(), &self.api_prefix),
            ..self.clone()
        }
    }

    /// Completes once the connection has been down for 2 s.
    pub async fn lost(&self) -> LiveError {
        self.lost_unless(LOST_AFTER, || false).await
    }

    /// Completes once the connection has been down for `span`, and no outage has been `expected` for as
    /// long.
    pub(crate) async fn lost_unless(
        &self,
        span: Duration,
        expected: impl Fn() -> bool,
    ) -> LiveError {
        let mut last_expected = None;
        let is_recent = |last: Option<Clock>| last.is_some_and(|last| !last.is_past(span));
        while !self.link.is_down_for(span) || is_recent(last_expected) {
            if expected() {
                last_expected = Some(Clock::start());
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        LiveError::Unreachable {
            servers: self.shown.clone(),
            reason: "the connection was lost".to_owned(),
        }
    }

    /// Waits up to `timeout` for the connection to be up.
    pub(crate) async fn up_within(&self, timeout: Duration) {
        let clock = Clock::start();
        while self.link.is_down_for(Duration::ZERO) && !clock.is_past(timeout) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Makes an API request and returns the response. `call` describes it in errors, and `subject`
    /// excludes the API prefix.
    ///
    /// # Errors
    /// Fails if JetStream is disabled, permission is denied, the request times out, the connection is
    /// lost or the server returns an error.
    pub async fn call(
        &self,
        call: &'static str,
        subject: &str,
        body: &Value,
    ) -> Result<Value, LiveError> {
        let mut attempt = 0;
        loop {
            let answer = self.call_once(call, subject, body).await;
            attempt += 1;
            match answer {
                Err(LiveError::Api { code, .. })
                    if code == TEMPORARILY_UNAVAILABLE && attempt < UNAVAILABLE_RETRIES =>
                {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                other => return other,
            }
        }
    }

    async fn call_once(
        &self,
        call: &'static str,
        subject: &str,
        body: &Value,
    ) -> Result<Value, LiveError> {
        self.errors.forget();
        let subject = format!("{}.{subject}", self.api_prefix);
        let request = self.client.request(subject, body.to_string().into());
        let answer = tokio::select! {
            biased;
            answer = request => answer,
            reason = self.errors.next_violation() => return Err(LiveError::Permission(reason)),
            lost = self.lost() => return Err(lost),
        };
        let message = answer.map_err(|error| match error.kind() {
            RequestErrorKind::NoResponders => LiveError::JetStreamOff {
                server: self.shown.clone(),
                reason: format!("no responders while {call}"),
            },
            RequestErrorKind::TimedOut => LiveError::NoAnswer {
                server: self.shown.clone(),
                call,
                seconds: CALL_TIMEOUT.as_secs(),
            },
            RequestErrorKind::InvalidSubject | RequestErrorKind::Other => LiveError::Api {
                call,
                code: 0,
                description: clean(&error.to_string()),
            },
        })?;
        let answer: Value =
            serde_json::from_slice(&message.payload).map_err(|error| LiveError::Protocol {
                server: self.shown.clone(),
                reason: format!("received invalid JSON while {call} ({error})"),
            })?;
        match answer.get("error") {
            Some(error) => Err(self.refused(call, error)),
            None => Ok(answer),
        }
    }

    fn refused(&self, call: &'static str, error: &Value) -> LiveError {
        /// JetStream is not enabled, on the server or for the account.
        const OFF: [u64; 2] = [10_039, 10_076];
        let code = error["err_code"].as_u64().unwrap_or(0);
        let description = clean(error["description"].as_str().unwrap_or("no reason given"));
        if OFF.contains(&code) {
            return LiveError::JetStreamOff {
                server: self.shown.clone(),
                reason: description,
            };
        }
        LiveError::Api {
            call,
            code,
            description,
        }
    }
}

/// Whether this version handles a ping before the first reply of a batch (2.15.1 and later).
fn takes_early_pings(version: &str) -> bool {
    release(version).is_some_and(|version| version >= (2, 15, 1))
}

impl Link {
    fn on_event(&self, event: &async_nats::Event) {
        let mut down = self.down.lock().unwrap_or_else(PoisonError::into_inner);
        match event {
            async_nats::Event::Connected => *down = None,
            async_nats::Event::Disconnected | async_nats::Event::Closed => {
                down.get_or_insert_with(Clock::start);
                self.losses.add();
            }
            _ => {}
        }
    }

    fn is_down_for(&self, span: Duration) -> bool {
        let down = self.down.lock().unwrap_or_else(PoisonError::into_inner);
        down.is_some_and(|down| down.is_past(span))
    }
}

impl ServerErrors {
    fn on_event(&self, event: &async_nats::Event) {
        if let async_nats::Event::ServerError(error) = event {
            let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
            *last = Some(clean(&error.to_string()));
            self.news.notify_waiters();
        }
    }

    fn forget(&self) {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    fn violation(&self) -> Option<String> {
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let is_violation =
            |last: &&String| last.to_ascii_lowercase().contains("permissions violation");
        last.as_ref().filter(is_violation).cloned()
    }

    /// Waits for a server to report a permissions violation.
    async fn next_violation(&self) -> String {
        loop {
            let news = self.news.notified();
            if let Some(violation) = self.violation() {
                return violation;
            }
            news.await;
        }
    }
}

/// Parses a server URL.
fn address(server: &str) -> Result<ServerAddr, LiveError> {
    server.parse().map_err(|error| LiveError::Unreachable {
        servers: without_credentials(&[server.to_owned()]),
        reason: format!("invalid server URL ({error}); use the form nats://127.0.0.1:4222"),
    })
}

fn describe(error: &ConnectError) -> String {
    match std::error::Error::source(error) {
        Some(source) => clean(&source.to_string()),
        None => clean(&error.to_string()),
    }
}

/// Whether this is an operating system error rather than a protocol error.
fn is_os_error(error: &ConnectError) -> bool {
    std::error::Error::source(error)
        .and_then(|source| source.downcast_ref::<std::io::Error>())
        .is_some_and(|error| error.raw_os_error().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_url_is_refused_without_its_credentials() {
        let servers = ["http://me:secret@host".to_owned()];
        let error = Connector::new(&servers).err().unwrap().to_string();
        assert!(
            error.contains("invalid server URL") && !error.contains("secret"),
            "{error}"
        );
    }
}
