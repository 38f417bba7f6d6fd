//! Builds the shared state of a wire-lane run from its scenario.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::clock::RunClock;
use super::publisher::{Batches, Log, Shared};
use super::{SERVER, publisher_on};
use crate::serve::ServerEndpoint;
use crate::substrate::{Clock, LinkSettings};
use crate::{SimError, model};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::fault::Faults;
use tidegate_driver::load::PayloadContent;
use tidegate_model::event::PublisherId;
use tidegate_model::server::front::Options;
use tidegate_scenario::{Config, Lane, Substrate as SubstrateName};

/// Turmoil's timer resolution.
const TICK: Time = Time::from_millis(1);

/// The first instant after the run clock starts.
const FIRST_INSTANT: Time = Time::from_nanos(1);

/// The link settings for every publisher.
pub(super) fn link(config: &Config) -> LinkSettings {
    let network = config.network.clone().unwrap_or_default();
    LinkSettings {
        latency: network.latency.0,
        jitter: network.jitter.0,
        bits_per_second: network.bandwidth.0,
        window_bytes: network.window.0,
    }
}

/// Creates the server endpoint and the state that all hosts share.
pub(super) fn share(
    config: &Config,
    seed: Seed,
    lane: Lane,
    clock: Rc<dyn Clock>,
    publishers: u32,
    has_programs: bool,
) -> Result<Shared, SimError> {
    let slack = match lane {
        Lane::Wire(SubstrateName::Turmoil) => TICK,
        Lane::Event | Lane::Wire(SubstrateName::Event) => Time::ZERO,
    };
    // The substrate applies link faults. The endpoint applies frame and server faults, which must
    // wait until all clients have connected and the run clock has started.
    let mut faults = Faults::modelled(config, publishers, seed).without_links(FIRST_INSTANT);
    let mut link = link(config);
    link.latency += slack;
    let clock = Rc::new(RunClock::new(clock, slack));
    let log = Log::new(publishers, link, faults.take_triggers(), Rc::clone(&clock));
    let mut options = Options {
        host: SERVER.to_string(),
        port: super::PORT,
        socket_bytes: link.window_bytes,
        // Payloads that are read back are never inspected.
        contents_bytes_max: 0,
        blank_contents: true,
        // Generated payloads carry their own digest.
        digest: PayloadContent::carried_digest,
        ..Options::default()
    };
    let mut modelled = model::server(config, seed, lane)?;
    if has_programs {
        // An application may read its messages back.
        tidegate_driver::modelled::allow_direct_gets(&mut modelled.server)
            .map_err(|refused| SimError::new(&refused.key, &refused.message))?;
        options.contents_bytes_max = Options::default().contents_bytes_max;
        options.blank_contents = false;
        let mut groups = config.publishers.iter();
        if groups.all(|group| group.client.is_fast_ingest()) {
            // Payloads may hold a process ID or the real date, which must not change the trace hash.
            options.digest = |_| 0;
        }
    }
    let mut endpoint = ServerEndpoint::new(modelled, options, faults, seed, Box::new(log.clone()));
    let batches = Rc::new(RefCell::new(Batches::default()));
    let numbers = Rc::clone(&batches);
    endpoint.number_batches(Box::new(move |_, id| numbers.borrow_mut().number_of(id)));
    if config.format == 1 {
        endpoint.identities().match_by_digest();
    }
    let (connected, at) = (log.clone(), Rc::clone(&clock));
    endpoint.name_publishers(Box::new(move |ip| {
        // Only the run's own clients connect.
        let publisher = publisher_on(ip).unwrap_or(PublisherId(u32::MAX));
        connected.quiescence().connected(at.now(), publisher);
        publisher
    }));
    Ok(Shared {
        clock,
        log,
        batches,
        endpoint: Rc::new(RefCell::new(endpoint)),
        publishing: Cell::new(publishers as usize),
        published: Default::default(),
        connected: Cell::new(0),
        done: Cell::new(0),
        unfinished: Cell::new(0),
        stopped_links: RefCell::default(),
    })
}
