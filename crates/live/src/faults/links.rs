//! The links and routes of servers of our own, where a run disturbs them: doors before every server, kept by a
//! thread of their own.
//!
//! Clients know the doors alone, and so do the other servers: each has a door of its own to each other one, so
//! that a single route can be disturbed, and one way. What servers tell each other of further addresses leads
//! nowhere, so that no connection passes a door by.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::thread::JoinHandle;

use tokio::net::TcpSocket;
use tokio::sync::oneshot;

use crate::error::LiveError;
use crate::faults::proxy::{Acceptor, Direction, FaultProxy};
use crate::faults::throttle::{Wire, Wires};
use crate::generator::clock::Clock;
use tidegate_core::net::fault::LinkFault;
use tidegate_model::event::PublisherId;
use tidegate_model::server::disturb::Routes;

/// What a trouble is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LinkSelector {
    /// The link of this publisher, or of each.
    Publisher(Option<PublisherId>),
    /// Routes of a server, by number.
    Routes(u8, Routes),
}

/// Doors before servers.
#[derive(Debug)]
pub(crate) struct Links {
    clients: Vec<ClientProxies>,
    /// Whose door to whom, by number.
    routes: BTreeMap<(usize, usize), FaultProxy>,
    /// An address of each server that is told and where nobody listens.
    unreachable: Vec<(TcpSocket, SocketAddr)>,
    /// Ends the thread by going away.
    end: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// The doors of one server for its clients.
#[derive(Debug)]
struct ClientProxies {
    /// For whoever is no publisher: no fault of links is about it.
    aside: FaultProxy,
    publishers: FaultProxy,
    /// Of publishers that a fault names.
    named: BTreeMap<u32, FaultProxy>,
}

impl Links {
    /// Opens doors before servers with these ports for clients and routes, with doors of their own for the
    /// publishers of these numbers.
    ///
    /// # Errors
    /// There are no free ports, or no thread.
    pub(crate) fn open(
        client_ports: &[u16],
        route_ports: &[u16],
        named: &BTreeSet<u32>,
    ) -> Result<Self, LiveError> {
        let refused = |error| LiveError::system("cannot open a port on 127.0.0.1", error);
        let mut acceptors = Vec::new();
        let mut open = |port: u16, wires: Wires| {
            let (proxy, acceptor) = FaultProxy::bind(port, wires).map_err(refused)?;
            acceptors.push(acceptor);
            Ok::<_, LiveError>(proxy)
        };
        let mut clients = Vec::with_capacity(client_ports.len());
        for port in client_ports {
            let named = named
                .iter()
                .map(|number| Ok((*number, open(*port, Wires::Own)?)));
            clients.push(ClientProxies {
                named: named.collect::<Result<_, LiveError>>()?,
                aside: open(*port, Wires::Own)?,
                publishers: open(*port, Wires::Own)?,
            });
        }
        let mut routes = BTreeMap::new();
        // Both doors between two servers lead to the same wires, however many connections the route has.
        let ends = Routes::between(route_ports.len());
        let between: BTreeMap<_, _> = ends.map(|ends| (ends, Wire::default())).collect();
        for ((from, to), wire) in &between {
            let wires = Wires::Shared {
                inward: wire.clone(),
                outward: between.get(&(*to, *from)).cloned().unwrap_or_default(),
            };
            routes.insert((*from, *to), open(route_ports[*to], wires)?);
        }
        let unreachable = route_ports.iter().map(|_| unreachable().map_err(refused));
        let unreachable = unreachable.collect::<Result<_, _>>()?;
        let (end, ended) = oneshot::channel();
        Ok(Self {
            clients,
            routes,
            unreachable,
            end: Some(end),
            thread: Some(spawn_acceptors(acceptors, ended)?),
        })
    }

    /// Where a server is for whoever is no publisher.
    pub(crate) fn aside(&self, server: usize) -> Option<SocketAddr> {
        Some(self.clients.get(server)?.aside.address())
    }

    /// Where the servers are for the publisher of this number, or for those that no fault names, in their order.
    pub(crate) fn for_publisher(&self, number: Option<u32>) -> Vec<SocketAddr> {
        let proxies = self.clients.iter().map(|proxies| proxies.of(number));
        proxies.map(FaultProxy::address).collect()
    }

    /// The publishers with doors of their own, by number.
    pub(crate) fn named(&self) -> impl Iterator<Item = u32> + '_ {
        let first = self.clients.first().into_iter();
        first.flat_map(|proxies| proxies.named.keys().copied())
    }

    /// Where the others are for a server.
    pub(crate) fn routes_of(&self, server: usize) -> Vec<SocketAddr> {
        let own = self.routes.iter().filter(|((from, _), _)| *from == server);
        own.map(|(_, proxy)| proxy.address()).collect()
    }

    /// What a server is to tell the others of its address.
    pub(crate) fn told_of(&self, server: usize) -> Option<SocketAddr> {
        Some(self.unreachable.get(server)?.1)
    }

    /// A trouble begins.
    pub(crate) fn begin(&self, selector: LinkSelector, fault: LinkFault) {
        for (proxy, direction) in self.select(selector) {
            proxy.begin(direction, fault);
        }
    }

    /// A trouble is over.
    pub(crate) fn end(&self, selector: LinkSelector, fault: LinkFault) {
        for (proxy, direction) in self.select(selector) {
            proxy.end(direction, fault);
        }
    }

    /// Every trouble is over.
    pub(crate) fn free(&self) {
        let clients = self.clients.iter().flat_map(ClientProxies::of_publishers);
        clients
            .chain(self.routes.values())
            .for_each(FaultProxy::free);
    }

    /// Whether nothing is under way between publishers and servers.
    pub(crate) fn are_empty(&self) -> bool {
        let mut clients = self.clients.iter().flat_map(ClientProxies::of_publishers);
        clients.all(FaultProxy::is_empty)
    }

    fn select(&self, selector: LinkSelector) -> Vec<(&FaultProxy, Direction)> {
        match selector {
            LinkSelector::Publisher(publisher) => {
                let proxies = self.clients.iter().flat_map(|proxies| match publisher {
                    Some(publisher) => vec![proxies.of(Some(publisher.0))],
                    None => proxies.of_publishers().collect(),
                });
                proxies
                    .flat_map(|proxy| [(proxy, Direction::In), (proxy, Direction::Out)])
                    .collect()
            }
            // Either end may have dialled: there is a door for each.
            LinkSelector::Routes(server, routes) => routes
                .ends(server.into(), self.clients.len())
                .flat_map(|(from, to)| {
                    let there = self
                        .routes
                        .get(&(from, to))
                        .map(|proxy| (proxy, Direction::In));
                    let back = self
                        .routes
                        .get(&(to, from))
                        .map(|proxy| (proxy, Direction::Out));
                    there.into_iter().chain(back)
                })
                .collect(),
        }
    }
}

impl ClientProxies {
    fn of(&self, publisher: Option<u32>) -> &FaultProxy {
        let own = publisher.and_then(|number| self.named.get(&number));
        own.unwrap_or(&self.publishers)
    }

    fn of_publishers(&self) -> impl Iterator<Item = &FaultProxy> {
        self.named.values().chain([&self.publishers])
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        self.end = None;
        if let Some(thread) = self.thread.take() {
            // It has nothing to say.
            let _ = thread.join();
        }
    }
}

/// A port that is taken, and at which nobody listens: whoever dials it is refused.
fn unreachable() -> std::io::Result<(TcpSocket, SocketAddr)> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
    let address = socket.local_addr()?;
    Ok((socket, address))
}

/// Keeps doors on a thread until `ended`.
fn spawn_acceptors(
    acceptors: Vec<Acceptor>,
    ended: oneshot::Receiver<()>,
) -> Result<JoinHandle<()>, LiveError> {
    let no_thread =
        |error: std::io::Error| LiveError::system("cannot start the fault proxy thread", error);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(no_thread)?;
    let work = move || {
        runtime.block_on(async move {
            let clock = Clock::start();
            for acceptor in acceptors {
                tokio::spawn(acceptor.run(clock));
            }
            // Nothing is ever sent: what counts is that its sender goes.
            let _ = ended.await;
        });
    };
    let thread = std::thread::Builder::new().name("links".to_owned());
    thread.spawn(work).map_err(no_thread)
}
