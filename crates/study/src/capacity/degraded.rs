//! The cluster with one server down.

use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_core::units::{Bytes, Span};
use tidegate_scenario::{
    ClusterSettings, Fault, FaultAction, LiveServers, ServerRole, Spec, WarmUp,
};

use super::range::{Range, Subject};
use crate::length::Pace;
use crate::{Lab, Sample, StudyError, Trial, workload};

/// Time for clients to reconnect.
const RECONNECT: Time = Time::from_secs(1);
/// An election takes 4 to 9 s. Idle simulated time is free, so it also allows for several split votes.
const LIVE_ELECTION: Time = Time::from_secs(12);
const SIM_ELECTION: Time = Time::from_secs(45);
const MIN_MEMORY: Bytes = Bytes(16 << 20);
/// Placement depends on the seed, so the checks take turns among this many of the worst servers.
const SUSPECTS: usize = 3;
/// With more servers than this, the runs that rank them are shortened.
const FULL_LENGTH_SERVERS: f64 = 8.0;

#[derive(Serialize)]
pub(super) struct Degraded {
    /// The index of the server whose loss costs most. Null if it is the stream's follower.
    pub(super) server: Option<u8>,
    #[serde(flatten)]
    pub(super) range: Range,
}

/// A server that is down from the start.
#[derive(Clone, Copy)]
pub(crate) struct Outage {
    /// `None` is a follower.
    server: Option<u8>,
    /// The load starts after this time, when every stream has a leader again.
    recovery: Time,
}

impl Outage {
    /// The outages to compare, or why there are none.
    pub(crate) fn all(
        scenario: &Spec,
        servers: Option<LiveServers>,
    ) -> Result<Vec<Self>, &'static str> {
        let config = &scenario.config;
        let each = |count: u8, recovery| {
            let outage = |server| Self {
                server: Some(server),
                recovery,
            };
            Ok((0..count).map(outage).collect())
        };
        let replicas = config.stream.replicas;
        match servers {
            _ if replicas < 3 => Err("the stream is unavailable without its server"),
            Some(LiveServers::Given) => Err("tidegate stops only servers that it started"),
            _ if workload::has_disruptions(config) => Err("the scenario has its own faults"),
            // Local servers are alike, so stopping the only leader would differ only in the wait.
            Some(LiveServers::Own(_)) if config.stream.count == 1 => Ok(vec![Self {
                server: None,
                recovery: RECONNECT,
            }]),
            Some(LiveServers::Own(count)) => each(count, LIVE_ELECTION),
            None => each(
                scenario
                    .config
                    .cluster
                    .as_ref()
                    .map_or(replicas, ClusterSettings::node_count),
                SIM_ELECTION,
            ),
        }
    }

    pub(crate) fn apply(self, mut scenario: Spec) -> Spec {
        // A full page cache would drain during the wait, and then hide the limit of the disk.
        let cluster = scenario.config.cluster.as_mut();
        if let Some(cluster) = cluster.filter(|cluster| cluster.page_cache_full == Some(true)) {
            cluster.memory = Some(MIN_MEMORY);
            cluster.node.iter_mut().for_each(|node| node.memory = None);
        }
        let config = &mut scenario.config;
        config.faults.push(Fault {
            from: Some(Span(Time::from_millis(1))),
            server: self.server,
            role: self.server.is_none().then_some(ServerRole::Follower),
            ..Fault::new(FaultAction::Kill)
        });
        let delayed = |time: Time| Span(time + self.recovery);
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
}

impl Degraded {
    /// Ranks the outages by their closed-loop throughput, and searches the worst up to the rate `healthy`.
    pub(super) fn find(
        lab: &mut Lab<'_>,
        scenario: &Spec,
        pace: Pace,
        outages: &[Outage],
        healthy: f64,
        repeats: usize,
    ) -> Result<Self, StudyError> {
        let saturated = &pace.saturated(scenario);
        let share = (FULL_LENGTH_SERVERS / outages.len() as f64).min(1.0);
        let length = workload::length(&saturated.config).map_or(0.0, Time::as_secs_f64);
        let brief = workload::saturated_for(saturated, workload::seconds(length * share));
        let mut ranked: Vec<(Outage, Sample)> = Vec::new();
        lab.run(
            outages.len(),
            |index| Trial::new(outages[index].apply(brief.clone()), 0),
            |index, sample| ranked.push((outages[index], sample)),
        )?;
        ranked
            .sort_by(|(_, a), (_, b)| a.throughput_per_second.total_cmp(&b.throughput_per_second));
        let suspects: Vec<Outage> = ranked
            .iter()
            .take(SUSPECTS)
            .map(|(outage, _)| *outage)
            .collect();
        let (worst, baseline) = ranked.first().ok_or(StudyError::Cancelled)?;
        let longer = pace
            .lengthened(&brief, baseline)
            .or_else(|| (share < 1.0).then(|| saturated.clone()));
        let longer = longer
            .map(|longer| lab.run_one(&worst.apply(longer), 0))
            .transpose()?;
        let subject = Subject {
            scenario,
            baseline: longer.as_ref().unwrap_or(baseline),
            degraded: Some((&suspects, healthy)),
        };
        let mut range = Range::default();
        range.find(lab, &subject, repeats)?;
        range.judge_need(lab, scenario)?;
        Ok(Self {
            server: worst.server,
            range,
        })
    }
}
