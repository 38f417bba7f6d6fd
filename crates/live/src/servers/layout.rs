//! Names, ports, directories, configuration and readiness checks for local servers.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};

use crate::connection::handshake::BlockingConnection;
use crate::error::LiveError;
use crate::faults::links::Links;
use crate::servers::configuration::{merge, render};
use crate::servers::deployment::{Deployment, tag};
use crate::servers::local::Options;

/// Timeout for each step of a readiness check.
const READINESS_TIMEOUT: Duration = Duration::from_secs(2);

const CERTIFICATE: &str = "certificate.pem";
const KEY: &str = "key.pem";

/// Names, ports and directories of the servers to start.
pub(crate) struct Layout<'a> {
    deployment: &'a Deployment,
    root: PathBuf,
    unique: String,
    client_ports: Vec<u16>,
    /// Empty for a standalone server.
    route_ports: Vec<u16>,
    monitor_ports: Vec<u16>,
    links: Option<Links>,
}

impl<'a> Layout<'a> {
    /// Lays out the servers and writes their configuration under `root`. `ports` are the preferred
    /// client ports.
    ///
    /// # Errors
    /// Fails if no ports are free or a file cannot be written.
    pub(crate) fn new(
        deployment: &'a Deployment,
        options: &Options,
        ports: &[u16],
        root: &Path,
    ) -> Result<Self, LiveError> {
        let count = deployment.count();
        let routed = if count > 1 { count } else { 0 };
        let reserved = Reserved::new(2 * count + routed, ports)
            .map_err(|error| LiveError::system("no free port on 127.0.0.1", error))?;
        let (client_ports, rest) = reserved.ports.split_at(count);
        let (monitor_ports, route_ports) = rest.split_at(count);
        let unique = root
            .file_name()
            .map_or_else(String::new, |name| name.to_string_lossy().into_owned());
        let named = options.links.as_ref();
        let links = (named.is_some() || deployment.delays_routes())
            .then(|| Links::open(client_ports, route_ports, named, deployment));
        let layout = Self {
            deployment,
            root: root.to_owned(),
            unique,
            links: links.transpose()?,
            client_ports: client_ports.to_vec(),
            route_ports: route_ports.to_vec(),
            monitor_ports: monitor_ports.to_vec(),
        };
        let certificate = deployment
            .tls
            .then(|| rcgen::generate_simple_self_signed([Ipv4Addr::LOCALHOST.to_string()]))
            .transpose()
            .map_err(|error| LiveError::system("cannot create a certificate", error))?;
        let pem = certificate.map(|it| [it.cert.pem(), it.signing_key.serialize_pem()]);
        for index in 0..count {
            layout
                .write_config(index, &options.extra_config, pem.as_ref())
                .map_err(|error| LiveError::system("cannot write a server configuration", error))?;
        }
        Ok(layout)
    }

    /// The directory shared by all servers.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// The directory of one server.
    pub(crate) fn node(&self, index: usize) -> PathBuf {
        self.root.join(format!("n{index}"))
    }

    /// A unique server name, which distinguishes this server from any other on its port.
    pub(crate) fn name(&self, index: usize) -> String {
        format!("{}-n{index}", self.unique)
    }

    /// Client URLs of the servers.
    pub(crate) fn urls(&self) -> Vec<String> {
        let servers = 0..self.client_ports.len();
        servers
            .map(|index| format!("nats://{}", self.address(index)))
            .collect()
    }

    /// URLs of the monitoring ports of the servers.
    pub(crate) fn monitors(&self) -> Vec<String> {
        let ports = self.monitor_ports.iter();
        ports
            .map(|port| format!("http://{}", local(*port)))
            .collect()
    }

    /// The certificate that clients must trust, if the servers offer TLS.
    pub(crate) fn certificate(&self) -> Option<PathBuf> {
        self.deployment.tls.then(|| self.node(0).join(CERTIFICATE))
    }

    /// Transfers ownership of the fault proxies.
    pub(crate) fn into_links(self) -> Option<Links> {
        self.links
    }

    /// The address for control connections to a server.
    fn address(&self, index: usize) -> SocketAddr {
        let proxy = self.links.as_ref().and_then(|links| links.control(index));
        proxy.unwrap_or_else(|| local(self.client_ports[index]))
    }

    /// `pem` holds the certificate and its key.
    fn write_config(
        &self,
        index: usize,
        extra: &str,
        pem: Option<&[String; 2]>,
    ) -> std::io::Result<()> {
        let folder = self.node(index);
        fs::create_dir(&folder)?;
        let mut own = json!({
            "server_name": self.name(index),
            "listen": local(self.client_ports[index]),
            "http": local(self.monitor_ports[index]),
        });
        if let Some(proxy) = self.links.as_ref().and_then(|links| links.control(index)) {
            own["client_advertise"] = json!(proxy);
        }
        if let Some(port) = self.route_ports.get(index) {
            own["cluster"] = self.cluster(index, *port);
        }
        if let Some([certificate, key]) = pem {
            let [certificate_file, key_file] = [CERTIFICATE, KEY].map(|name| folder.join(name));
            fs::write(&certificate_file, certificate)?;
            fs::write(&key_file, key)?;
            own["tls"] = json!({
                "cert_file": certificate_file.to_string_lossy(),
                "key_file": key_file.to_string_lossy(),
            });
            // For the readiness check and the fault injector. The run's other clients require TLS.
            own["allow_non_tls"] = true.into();
        }
        let mut options = self.deployment.options(index);
        merge(&mut options, &own);
        fs::write(folder.join("server.conf"), render(&options) + extra + "\n")
    }

    /// A server's `cluster` block. Servers dial peers that they learn of through gossip, so with proxies each
    /// advertises an address where nothing listens.
    fn cluster(&self, index: usize, port: u16) -> Value {
        let routes: Vec<_> = match &self.links {
            Some(links) => links.routes_of(index),
            None => self.route_ports.iter().map(|port| local(*port)).collect(),
        };
        let routes: Vec<_> = routes.iter().map(|at| format!("nats://{at}")).collect();
        // Publishers already know all servers, so client addresses are not advertised.
        let mut block = json!({ "name": self.unique, "listen": local(port), "no_advertise": true, "routes": routes });
        if let Some(address) = self
            .links
            .as_ref()
            .and_then(|links| links.advertised(index))
        {
            block["advertise"] = json!(address);
        }
        block
    }

    /// Checks every server's name, then creates streams on all of them.
    ///
    /// # Errors
    /// Describes what is not ready.
    pub(crate) fn is_ready(&self) -> Result<(), String> {
        let mut first = None;
        for index in 0..self.client_ports.len() {
            let address = self.address(index);
            let connection = BlockingConnection::connect(address, READINESS_TIMEOUT)?;
            if connection.server_name() != self.name(index) {
                return Err(format!("a different server is listening at {address}"));
            }
            first.get_or_insert(connection);
        }
        let Some(mut connection) = first else {
            return Ok(());
        };
        if self.client_ports.len() == 1 {
            return accepted(&connection.request("$JS.API.INFO", &json!({}))?);
        }
        let mut place = |replicas: usize, tags: &[String]| {
            // A name per configuration, so that a repeated request finds its own stream.
            let name = format!("TIDEGATE_READY{}", tags.concat().replace(':', "_"));
            let config = json!({
                "name": name, "storage": "memory", "num_replicas": replicas, "placement": { "tags": tags },
            });
            accepted(&connection.request(&format!("$JS.API.STREAM.CREATE.{name}"), &config)?)?;
            accepted(&connection.request(&format!("$JS.API.STREAM.DELETE.{name}"), &json!({}))?)
        };
        let (count, replicas) = (self.client_ports.len(), self.deployment.max_replicas());
        place(replicas, &[])?;
        // The meta leader places streams only on servers that it has heard from.
        (0..count)
            .filter(|_| replicas < count)
            .try_for_each(|server| place(1, &[tag(server)]))
    }
}

fn accepted(answer: &Value) -> Result<(), String> {
    match answer["error"]["description"].as_str() {
        Some(description) => Err(crate::error::clean(description)),
        None => Ok(()),
    }
}

/// Distinct server ports, reserved until dropped. Otherwise a proxy could bind its own upstream port and
/// connect to itself in a loop.
struct Reserved {
    ports: Vec<u16>,
    _listeners: Vec<TcpListener>,
}

impl Reserved {
    /// Reserves `count` ports, starting with the `preferred` ones even if they are in use.
    fn new(count: usize, preferred: &[u16]) -> std::io::Result<Self> {
        // The server reports a port that is in use.
        let preferred = &preferred[..preferred.len().min(count)];
        let taken = preferred.iter().filter_map(|port| listen(*port).ok());
        let mut listeners: Vec<_> = taken.collect();
        let mut ports = preferred.to_vec();
        while ports.len() < count {
            let listener = listen(0)?;
            ports.push(listener.local_addr()?.port());
            listeners.push(listener);
        }
        Ok(Self {
            ports,
            _listeners: listeners,
        })
    }
}

fn listen(port: u16) -> std::io::Result<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn planned_ports_stay_reserved() {
        let preferred = {
            let listener = listen(0).unwrap();
            listener.local_addr().unwrap().port()
        };
        let reserved = Reserved::new(9, &[preferred]).unwrap();
        assert_eq!((reserved.ports.len(), reserved.ports[0]), (9, preferred));
        let is_free = |port: &u16| listen(*port).is_ok();
        assert!(!reserved.ports.iter().any(is_free));
    }
}
