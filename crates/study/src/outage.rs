//! The server failures that studies add to a scenario.

use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_scenario::{
    ClusterSettings, Fault, FaultAction, LiveServers, ServerRole, Spec, WarmUp,
};

use crate::{Evaluator, workload};

/// The fewest replicas that keep a quorum without one of them.
pub(crate) const MIN_REPLICAS: u8 = 3;
/// Time for clients to reconnect.
const RECONNECT: Time = Time::from_secs(1);
/// An election takes 4 to 9 s.
const LIVE_ELECTION: Time = Time::from_secs(12);
/// Idle simulated time is free, so this also allows for several split votes.
const SIM_ELECTION: Time = Time::from_secs(45);
/// A server that is down from the start is killed at this time, when the streams have been placed.
const START: Time = Time::from_millis(1);

/// What is killed. It stays down for the rest of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outage {
    Leader,
    Follower,
    Server(u8),
    /// Every node of this zone.
    Zone(u8),
}

impl Outage {
    /// The outages of one server that can differ in their effect, or why there are none.
    pub(crate) fn of_each_server(
        evaluator: &Evaluator<'_>,
        scenario: &Spec,
    ) -> Result<Vec<Self>, String> {
        let config = &scenario.config;
        Self::Leader.check(evaluator, scenario)?;
        if workload::has_disruptions(config) {
            return Err("the scenario has its own faults".to_owned());
        }
        let servers = match evaluator.runner.servers() {
            // Local servers are alike, so stopping the only leader would differ only in the wait.
            Some(_) if config.stream.count == 1 => return Ok(vec![Self::Follower]),
            Some(LiveServers::Own(count)) => count,
            Some(LiveServers::Given) | None => server_count(scenario),
        };
        Ok((0..servers).map(Self::Server).collect())
    }

    /// Says why the study's target cannot run the scenario with this outage. The user did not write the fault, so the
    /// reason names no key or line.
    pub(crate) fn check(self, evaluator: &Evaluator<'_>, scenario: &Spec) -> Result<(), String> {
        if scenario.config.stream.replicas < MIN_REPLICAS {
            return Err("the stream is unavailable without its server".to_owned());
        }
        if evaluator.runner.servers() == Some(LiveServers::Given) {
            return Err("tidegate stops only servers that it started".to_owned());
        }
        let with_outage = self.at(START, scenario.clone());
        evaluator.check(&with_outage).map_err(|error| {
            format!(
                "a server cannot be killed in this scenario ({})",
                error.message
            )
        })
    }

    /// The scenario with this outage at `time`.
    pub(crate) fn at(self, time: Time, mut scenario: Spec) -> Spec {
        let kill = |server, role| Fault {
            from: Some(Span(time)),
            server,
            role,
            ..Fault::new(FaultAction::Kill)
        };
        let kills = match self {
            Self::Leader => vec![kill(None, None)],
            Self::Follower => vec![kill(None, Some(ServerRole::Follower))],
            Self::Server(server) => vec![kill(Some(server), None)],
            Self::Zone(zone) => {
                let cluster = scenario.config.cluster.as_ref();
                let zones = cluster.map_or(1, |cluster| cluster.zones);
                // Nodes are assigned to the zones in turn.
                let servers = (zone..server_count(&scenario)).step_by(zones.into());
                servers.map(|server| kill(Some(server), None)).collect()
            }
        };
        scenario.config.faults.extend(kills);
        scenario
    }

    /// The scenario with this outage from the start. Its load begins when every stream has a leader again.
    pub(crate) fn before_load(self, scenario: Spec, is_live: bool) -> Spec {
        let recovery = match (self, is_live) {
            (Self::Follower, _) => RECONNECT,
            (_, true) => LIVE_ELECTION,
            (_, false) => SIM_ELECTION,
        };
        let delayed = |time: Time| Span(time + recovery);
        let mut scenario = self.at(START, scenario);
        let config = &mut scenario.config;
        config.warm_up = WarmUp::Known(delayed(config.warm_up.known().unwrap_or(Time::ZERO)));
        config.time_limit = delayed(config.time_limit.0);
        for group in &mut config.publishers {
            group.start = delayed(group.start.0);
            group.stop = group.stop.map(|stop| delayed(stop.0));
        }
        for group in &mut config.consumers {
            group.start = delayed(group.start.0);
        }
        scenario
    }

    /// The index of the server, if the outage names one.
    pub(crate) const fn server(self) -> Option<u8> {
        match self {
            Self::Server(server) => Some(server),
            Self::Leader | Self::Follower | Self::Zone(_) => None,
        }
    }
}

fn server_count(scenario: &Spec) -> u8 {
    let config = &scenario.config;
    let cluster = config.cluster.as_ref();
    cluster.map_or(config.stream.replicas, ClusterSettings::node_count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::FakeRunner;

    fn scenario(keys: &str) -> Spec {
        Spec::parse("test.toml", &format!("{keys}\n[[publishers]]\nstop = '1s'")).unwrap()
    }

    #[test]
    fn zone_outage_changes_no_hardware() {
        let healthy = scenario(
            "stream.replicas = 3\ncluster = { nodes = 7, zones = 3, page_cache_full = true }",
        );
        let config = Outage::Zone(1).before_load(healthy.clone(), false).config;
        let killed: Vec<_> = config.faults.iter().map(|fault| fault.server).collect();
        assert_eq!(killed, [Some(1), Some(4)]);
        assert_eq!(config.publishers[0].start.0, SIM_ELECTION);
        assert_eq!(config.cluster, healthy.config.cluster);
    }

    #[test]
    fn impossible_outage_blames_no_fault() {
        let scenario = scenario("stream.persist_mode = 'async'");
        let mut runner = FakeRunner::new(|_| 0.0);
        let evaluator = Evaluator::new(&scenario, &mut runner, None, String::new()).unwrap();
        // The simulator refuses a kill here, and the scenario's validation would refuse the replicas.
        let mut replicated = scenario.clone();
        replicated.config.stream.replicas = 3;
        for scenario in [&scenario, &replicated] {
            let why = Outage::of_each_server(&evaluator, scenario).unwrap_err();
            assert!(!why.contains("faults["), "{why}");
        }
    }
}
