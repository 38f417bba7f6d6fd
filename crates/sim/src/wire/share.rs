//! Builds the shared state of a wire-lane run from its scenario.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::backend::{LaneHandle, Launcher};
use super::clock::RunClock;
use super::publisher::{Log, Shared};
use super::{REAL_SERVER, SERVER};
use crate::serve::ServerEndpoint;
use crate::substrate::{Clock, LinkSettings};
use crate::{SimError, model};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::fault::Faults;
use tidegate_driver::load::PayloadContent;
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

/// Creates the servers and the state that all hosts share. Without a `launcher`, the servers are the model.
pub(super) fn share(
    config: &Config,
    seed: Seed,
    lane: Lane,
    clock: Rc<dyn Clock>,
    has_programs: bool,
    launcher: Option<&dyn Launcher>,
) -> Result<Shared, SimError> {
    let publishers: u32 = config.publishers.iter().map(|group| group.count).sum();
    let slack = match lane {
        Lane::Wire(SubstrateName::Turmoil) => TICK,
        Lane::Event | Lane::Wire(SubstrateName::Event) => Time::ZERO,
    };
    // The substrate applies link faults. The servers apply frame and server faults, which must
    // wait until all clients have connected and the run clock has started.
    let mut faults = Faults::modelled(config, publishers, seed).without_links(FIRST_INSTANT);
    let mut link = link(config);
    link.latency += slack;
    let clock = Rc::new(RunClock::new(clock, slack));
    let handle = LaneHandle {
        log: Log::new(publishers, link, faults.take_triggers(), Rc::clone(&clock)),
        batches: Rc::default(),
        clock,
        has_programs,
    };
    let endpoint = match launcher {
        Some(launcher) => launcher
            .launch(config, seed, faults, handle.clone())
            .map_err(|why| SimError::new(REAL_SERVER, &why))?,
        None => Rc::new(RefCell::new(modelled(config, seed, lane, faults, &handle)?)),
    };
    Ok(Shared {
        clock: handle.clock,
        log: handle.log,
        batches: handle.batches,
        endpoint,
        is_modelled: launcher.is_none(),
        publishing: Cell::new(publishers as usize),
        published: Default::default(),
        connected: Cell::new(0),
        done: Cell::new(0),
        unfinished: Cell::new(0),
        stopped_links: RefCell::default(),
    })
}

fn modelled(
    config: &Config,
    seed: Seed,
    lane: Lane,
    faults: Faults,
    handle: &LaneHandle,
) -> Result<ServerEndpoint, SimError> {
    let mut options = Options {
        host: SERVER.to_string(),
        port: super::PORT,
        socket_bytes: link(config).window_bytes,
        // Payloads that are read back are never inspected.
        contents_bytes_max: 0,
        blank_contents: true,
        // Generated payloads carry their own digest.
        digest: PayloadContent::carried_digest,
        ..Options::default()
    };
    let mut modelled = model::server(config, seed, lane)?;
    if handle.has_programs {
        // An application may read its messages back.
        tidegate_driver::modelled::allow_direct_gets(&mut modelled.server)
            .map_err(|refused| SimError::new(&refused.key, &refused.message))?;
        options.contents_bytes_max = Options::default().contents_bytes_max;
        options.blank_contents = false;
        let mut groups = config.publishers.iter();
        if groups.all(|group| config.is_replaced_by_program(group)) {
            // Payloads may hold a process ID or the real date, which must not change the trace hash.
            options.digest = |_| 0;
        }
    }
    let mut endpoint = ServerEndpoint::new(
        modelled,
        options,
        faults,
        seed,
        Box::new(handle.log.clone()),
    );
    let (numbers, hosts) = (handle.clone(), handle.clone());
    endpoint.number_batches(Box::new(move |_, id| numbers.batch_number(id)));
    if config.format == 1 {
        endpoint.identities().match_by_digest();
    }
    endpoint.name_publishers(Box::new(move |ip| hosts.accepted(ip)));
    Ok(endpoint)
}
