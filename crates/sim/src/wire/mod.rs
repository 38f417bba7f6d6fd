//! The wire lane: real client code speaking the client protocol, in simulated time.
//!
//! The modelled server and each publisher run on separate hosts, connected by a substrate. `clock`
//! starts the run once all clients are connected, `publisher` provides a publisher's context,
//! `share` builds the shared state, `quiescence` tracks data in flight, `hosts` contains the host
//! tasks, and `run` drives the simulation and applies link faults. `tap` decodes socket traffic,
//! for `custom` (a user's own publisher) and `hidden` (jetstream-extra).
//! `backend` puts the model or real servers behind the address, `program` runs publishers in other processes, and
//! `patch` checks that clients are linked to the simulated network.

pub mod backend;
mod clock;
mod custom;
mod hidden;
mod hosts;
mod patch;
mod program;
mod publisher;
mod quiescence;
mod run;
mod share;
mod tap;

pub use program::Transcript;
pub use run::run_publisher;
pub(super) use run::{run, run_custom, run_on, run_program};

use std::net::{IpAddr, Ipv4Addr};

use tidegate_model::event::PublisherId;

/// The server's address and port.
const SERVER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
const PORT: u16 = 4_222;
/// The key of errors from servers other than the model.
const REAL_SERVER: &str = "--real-server";

/// The host of a publisher.
const fn host_of(publisher: PublisherId) -> IpAddr {
    let [_, high, middle, low] = publisher.0.to_be_bytes();
    IpAddr::V4(Ipv4Addr::new(10, high + 1, middle, low))
}

/// The publisher on a host.
fn publisher_on(host: &str) -> Option<PublisherId> {
    let IpAddr::V4(host) = host.parse().ok()? else {
        return None;
    };
    let [_, high, middle, low] = host.octets();
    let number = u32::from_be_bytes([0, high.checked_sub(1)?, middle, low]);
    Some(PublisherId(number))
}
