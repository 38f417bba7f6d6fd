//! Connects to the servers under test and classifies connection failures.

mod api;
mod publisher;
mod security;

pub(crate) use publisher::PublisherConnection;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use async_nats::jetstream::{self, Context};
use async_nats::{Client, ConnectError, ConnectErrorKind, ServerAddr};
use tokio::sync::OnceCell;

use crate::connection::access::Access;
use crate::connection::discovery::{Discovery, Task};
use crate::connection::handshake::release;
use crate::connection::permissions::Permissions;
use crate::connection::server_errors::ServerErrors;
use crate::error::{
    LiveError, OLDEST_SERVER, clean, is_credential_fragment, split_scheme, without_credentials,
};
use crate::faults::links::Links;
use crate::generator::clock::Clock;
use crate::verification::history::Losses;
use security::Security;
use tidegate_driver::client::{Dialer, Session, connection_of_a_publisher, pause_before};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The async-nats default, used for read-back connections.
const READ_BUFFER_BYTES: u16 = u16::MAX;
/// Smaller, because publishers receive little but acks and may number thousands.
const PUBLISHER_READ_BUFFER_BYTES: u16 = 8 << 10;
/// A connection counts as lost if it cannot reconnect within this time.
const LOST_AFTER: Duration = Duration::from_secs(2);
/// Polling interval for the connection state.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Opens connections to the same servers.
#[derive(Clone)]
pub struct Connector {
    addresses: Vec<ServerAddr>,
    access: Access,
    shown: String,
    token: Option<String>,
    inbox_prefix: String,
    /// Whether a stream may be created only if the user may also delete it.
    pub(crate) requires_cleanup: bool,
    shared: Arc<Shared>,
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

/// What the connections of one run have in common.
#[derive(Default)]
struct Shared {
    errors: Arc<ServerErrors>,
    security: OnceLock<Result<Arc<Security>, String>>,
    discovery: OnceCell<Option<Discovery>>,
    permissions: OnceCell<Permissions>,
    /// An API call has succeeded.
    has_jetstream: AtomicBool,
    /// The index of the server that publisher 0 tries first.
    first_server: OnceLock<usize>,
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
            token: None,
            inbox_prefix: "_INBOX".to_owned(),
            requires_cleanup: false,
            shared: Arc::default(),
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
        Self {
            access,
            ..self.renewed()
        }
    }

    /// Sends a token in addition to the other credentials, as auth callout services may require.
    #[must_use]
    pub fn with_token(self, token: String) -> Self {
        Self {
            token: Some(token),
            ..self.renewed()
        }
    }

    /// Replaces `_INBOX` in reply subjects. The prefix must be a subject without wildcards.
    #[must_use]
    pub fn with_inbox_prefix(self, inbox_prefix: String) -> Self {
        Self {
            inbox_prefix,
            ..self
        }
    }

    /// Sets whether to refuse to create streams that the user has no permission to delete.
    #[must_use]
    pub fn requiring_cleanup(self, requires_cleanup: bool) -> Self {
        Self {
            requires_cleanup,
            ..self
        }
    }

    /// Returns a connector with the same settings, but no recorded errors, limits or discovered servers.
    #[must_use]
    pub fn renewed(&self) -> Self {
        Self {
            shared: Arc::default(),
            ..self.clone()
        }
    }

    /// Describes the `-ERR` messages received on any connection so far.
    pub fn server_errors(&self) -> Vec<String> {
        self.shared.errors.notes()
    }

    pub(crate) fn inbox_prefix(&self) -> &str {
        &self.inbox_prefix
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
        let mut connection = self.connect_to(self.pool(), READ_BUFFER_BYTES).await?;
        let start = || async {
            let starting =
                Discovery::start(self.dialer(&self.addresses).ok()?, connection.is_clustered);
            tokio::time::timeout(connect_timeout(&self.addresses), starting)
                .await
                .ok()?
        };
        if let Some(discovery) = self.shared.discovery.get_or_init(start).await {
            connection.follow(discovery, self.addresses.clone());
        }
        Ok(connection)
    }

    /// Opens a socket for a caller that speaks the protocol itself.
    pub(crate) async fn session(&self) -> io::Result<Session> {
        self.dialer(&self.pool())?.connect().await
    }

    /// Like [`Connector::session`], by the route of load client `number`: through its proxy, if any.
    pub(crate) async fn client_session(&self, number: u32) -> io::Result<Session> {
        let mut addresses = self.addresses_for(number);
        if let Some(discovery) = self.discovery().filter(|_| self.proxies.is_none()) {
            addresses = discovery.pool(&addresses);
        }
        self.dialer(&addresses)?.connect().await
    }

    fn dialer(&self, addresses: &[ServerAddr]) -> io::Result<Dialer> {
        if addresses.iter().any(ServerAddr::is_websocket) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let servers = addresses
            .iter()
            .map(|address| (address.host().to_owned(), address.port()));
        let security = self.security().map_err(io::Error::other)?;
        Ok(Dialer::new(servers.collect(), CONNECT_TIMEOUT, security))
    }

    fn discovery(&self) -> Option<&Discovery> {
        self.shared.discovery.get()?.as_ref()
    }

    /// The configured servers, then the discovered ones.
    fn pool(&self) -> Vec<ServerAddr> {
        self.discovery().map_or_else(
            || self.addresses.clone(),
            |discovery| discovery.pool(&self.addresses),
        )
    }

    /// Connects publisher `number`, through its proxy if it has one. Publishers are assigned to servers
    /// round-robin, as in the simulator.
    ///
    /// # Errors
    /// See [`Connector::connect`].
    async fn connect_publisher(&self, number: u32) -> Result<Connection, LiveError> {
        let addresses = self.addresses_for(number);
        let mut connection = self
            .connect_to(addresses.clone(), PUBLISHER_READ_BUFFER_BYTES)
            .await?;
        if let Some(discovery) = self.discovery().filter(|_| self.proxies.is_none()) {
            connection.follow(discovery, addresses);
        }
        Ok(connection)
    }

    /// Starts the round-robin assignment of publishers at this server.
    pub(crate) fn start_at(&self, server: usize) {
        self.shared.first_server.get_or_init(|| server);
    }

    /// The servers in the order that publisher `number` tries them.
    fn addresses_for(&self, number: u32) -> Vec<ServerAddr> {
        let mut addresses = match &self.proxies {
            Some(proxies) => proxies.named.get(&number).unwrap_or(&proxies.others),
            None => &self.addresses,
        }
        .clone();
        let first = (number as usize + self.shared.first_server.get().unwrap_or(&0))
            % addresses.len().max(1);
        addresses.rotate_left(first);
        addresses
    }

    async fn connect_to(
        &self,
        addresses: Vec<ServerAddr>,
        read_bytes: u16,
    ) -> Result<Connection, LiveError> {
        let (errors, link) = (Arc::clone(&self.shared.errors), Arc::<Link>::default());
        let callback_link = Arc::clone(&link);
        let options = connection_of_a_publisher(self.security()?.options())
            .custom_inbox_prefix(&self.inbox_prefix)
            .connection_timeout(CONNECT_TIMEOUT)
            .read_buffer_capacity(read_bytes)
            .reconnect_delay_callback(|attempts| pause_before(attempts.saturating_sub(1)))
            .retain_servers_order()
            .request_timeout(Some(CALL_TIMEOUT))
            .event_callback(move |event| {
                let (errors, link) = (Arc::clone(&errors), Arc::clone(&callback_link));
                async move {
                    if let async_nats::Event::ServerError(error) = &event {
                        errors.record(&error.to_string());
                    }
                    link.on_event(&event);
                }
            });
        let timeout = connect_timeout(&addresses);
        let connecting = options.connect(addresses);
        let client = match tokio::time::timeout(timeout, connecting).await {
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
            is_clustered: info.cluster.is_some(),
            shared: Arc::clone(&self.shared),
            _pool_updates: None,
            link,
        })
    }

    fn security(&self) -> Result<Arc<Security>, LiveError> {
        let security = self
            .shared
            .security
            .get_or_init(|| Security::of(self).map(Arc::new));
        security.clone().map_err(|reason| LiveError::Credentials {
            servers: self.shown.clone(),
            reason,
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
                LiveError::handshake_failure(self.shown.clone(), reason)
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
    /// The largest message that this user may publish, in bytes.
    pub max_payload: usize,
    /// The JetStream API subject prefix.
    pub api_prefix: String,
    shown: String,
    is_clustered: bool,
    shared: Arc<Shared>,
    _pool_updates: Option<Arc<Task>>,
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
        self.wait_until_lost(LOST_AFTER, || false).await
    }

    /// Completes once the connection has been down for `span`, and no outage has been `expected` for as
    /// long.
    pub(crate) async fn wait_until_lost(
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
    pub(crate) async fn wait_until_up(&self, timeout: Duration) {
        let clock = Clock::start();
        while self.link.is_down_for(Duration::ZERO) && !clock.is_past(timeout) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// The user's publish permissions, requested once per run.
    pub(super) async fn permissions(&self) -> &Permissions {
        self.shared
            .permissions
            .get_or_init(|| Permissions::request(self))
            .await
    }

    /// Applies what later `INFO` messages say.
    fn follow(&mut self, discovery: &Discovery, pool: Vec<ServerAddr>) {
        self.max_payload = self.max_payload.min(discovery.max_payload);
        self._pool_updates = discovery.update(&self.client, pool).map(Arc::new);
    }
}

/// Enough time to try every server once.
fn connect_timeout(addresses: &[ServerAddr]) -> Duration {
    CONNECT_TIMEOUT * u32::try_from(addresses.len()).unwrap_or(u32::MAX) + Duration::from_secs(1)
}

/// Whether this version handles a ping before the first reply of a batch. The fix of 2.15.1 was
/// backported to 2.14.8.
fn takes_early_pings(version: &str) -> bool {
    release(version).is_some_and(|version| version >= (2, 15, 1) || matches!(version, (2, 14, 8..)))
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

/// Parses a server URL.
fn address(server: &str) -> Result<ServerAddr, LiveError> {
    let invalid = |reason| LiveError::Unreachable {
        servers: without_credentials(&[server.to_owned()]),
        reason,
    };
    // A URL parser would take the start of such a secret for the host, and look it up.
    let credentials = split_scheme(server).1.rsplit_once('@');
    if credentials.is_some_and(|(credentials, _)| credentials.contains(['/', '?', '#'])) {
        return Err(invalid(
            "invalid server URL; in credentials, write / as %2F, ? as %3F and # as %23".to_owned(),
        ));
    }
    server.parse().map_err(|error| {
        invalid(format!(
            "invalid server URL ({error}); use the form nats://127.0.0.1:4222"
        ))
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
    fn invalid_url_error_redacts_credentials() {
        let servers = ["http://me:secret@host".to_owned()];
        let error = Connector::new(&servers).err().unwrap().to_string();
        assert!(
            error.contains("invalid server URL") && !error.contains("secret"),
            "{error}"
        );
    }
}
