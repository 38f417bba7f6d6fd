//! Builds the simulation's state machines from a scenario.

use super::SimError;
use super::host::{Group, fixed_reply_bytes};
use tidegate_core::seed::Seed;
use tidegate_driver::load::publisher_settings;
use tidegate_driver::modelled::{self, Modelled};
use tidegate_model::batch::fast::publisher;
use tidegate_model::nats::version::ServerVersion;
use tidegate_model::server::ServerDefect;
use tidegate_scenario::{Config, Defect, Lane, Publishers};

/// Builds the scenario's server and creates its stream.
///
/// # Errors
/// Fails if the lane or model does not support the scenario, or the server rejects the stream.
pub(super) fn server(settings: &Config, seed: Seed, lane: Lane) -> Result<Modelled, SimError> {
    if let Some((key, message)) = settings.not_simulated(lane) {
        return Err(SimError::new(&key, &message));
    }
    modelled::seeded_server(settings, seed)
        .map_err(|refused| SimError::new(&refused.key, &refused.message))
}

/// Settings shared by the hosts of a group.
pub(super) fn group(group: &Publishers, settings: &Config) -> Group {
    let settings = PublisherDefects::of(settings).settings(group);
    Group {
        reply_bytes: fixed_reply_bytes(settings.flow, settings.gap),
        settings: settings.into(),
        publish_cost: group.publish_cost.0,
        message_ids: group.message_ids,
        headers: group.sent_headers(),
    }
}

/// Adjustments to the core client for injected bugs and server limitations.
#[derive(Clone, Copy)]
pub(super) struct PublisherDefects {
    /// On 2.14 a ping before the first reply opens a new batch, so clients omit it, as in live runs.
    early_pings: bool,
    ignores_gate: bool,
    waits_for_ever: bool,
}

impl PublisherDefects {
    /// Reads the adjustments from a scenario.
    pub(super) fn of(settings: &Config) -> Self {
        let server = settings.server.as_ref();
        let defects = server.map_or(&[][..], |server| &server.defects);
        let version = server.map_or_else(ServerVersion::default, |server| server.version);
        Self {
            // With this bug, early pings would open batches.
            early_pings: !ServerDefect::Ping1CreatesBatch.is_in(version)
                || server.is_some_and(|server| server.all_repaired),
            ignores_gate: defects.contains(&Defect::PublisherIgnoresGate),
            waits_for_ever: defects.contains(&Defect::PublisherWaitsForEver),
        }
    }

    /// Returns the adjusted publisher settings for `group`.
    pub(super) fn settings(self, group: &Publishers) -> publisher::Settings {
        let mut settings = publisher_settings(group);
        settings.profile.ping_while_opening &= self.early_pings;
        settings.profile.ignores_gate = self.ignores_gate;
        settings.profile.waits_for_ever = self.waits_for_ever;
        settings
    }
}
