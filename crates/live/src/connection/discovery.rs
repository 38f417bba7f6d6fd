//! Reads the `INFO` messages that follow the handshake, which async-nats 0.48 ignores.
//!
//! They carry the account's `max_payload` and announce servers that join the cluster. One extra connection
//! reads them on behalf of all async-nats connections. It stays open only on a cluster.

use async_nats::{Client, ServerAddr};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use tidegate_driver::client::{Dialer, Session};

/// A background task that is aborted on drop.
pub(super) struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(super) struct Discovery {
    /// The lowest of the server's, account's and user's limits.
    pub(super) max_payload: usize,
    advertised: watch::Receiver<Vec<String>>,
    listener: Option<Task>,
}

impl Discovery {
    /// Returns `None` if the extra connection fails.
    pub(super) async fn start(mut dialer: Dialer, is_clustered: bool) -> Option<Self> {
        let mut session = dialer.connect().await.ok()?;
        // The account's INFO follows the first PONG, so it precedes the second.
        session.exchange(b"").await.ok()?;
        let (sender, advertised) = watch::channel(Vec::new());
        Some(Self {
            max_payload: session.info.max_payload,
            advertised,
            listener: is_clustered.then(|| Task(tokio::spawn(listen(dialer, session, sender)))),
        })
    }

    /// The `configured` servers, followed by the others that are advertised now.
    pub(super) fn pool(&self, configured: &[ServerAddr]) -> Vec<ServerAddr> {
        merged(configured, &self.advertised.borrow())
    }

    /// Adds advertised servers to the pool of `client` until the task is dropped.
    pub(super) fn update(&self, client: &Client, mut pool: Vec<ServerAddr>) -> Option<Task> {
        self.listener.as_ref()?;
        let (client, mut advertised) = (client.clone(), self.advertised.clone());
        Some(Task(tokio::spawn(async move {
            while advertised.changed().await.is_ok() {
                pool = merged(&pool, &advertised.borrow_and_update());
                if client.set_server_pool(pool.clone()).await.is_err() {
                    return;
                }
            }
        })))
    }
}

async fn listen(mut dialer: Dialer, mut session: Session, advertised: watch::Sender<Vec<String>>) {
    loop {
        if *advertised.borrow() != session.info.connect_urls {
            dialer.discover(&session.info);
            advertised.send_replace(session.info.connect_urls.clone());
        }
        if session.next_frame().await.is_err() {
            session = dialer.reconnect().await;
        }
    }
}

fn merged(known: &[ServerAddr], advertised: &[String]) -> Vec<ServerAddr> {
    let advertised = advertised.iter().filter_map(|url| url.parse().ok());
    let new = advertised.filter(|address| !known.contains(address));
    known.iter().cloned().chain(new).collect()
}
