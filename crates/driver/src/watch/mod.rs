//! The observers of simulated and live runs: trace hash, judges, recorder, and an optional extra one.

mod shard;

pub use shard::ShardObservations;

use crate::{hardware, modelled};
use tidegate_core::machine::Time;
use tidegate_model::event::{Event, ExtendedEvent, Observer, PublisherId, TraceHasher};
use tidegate_model::server::Server;
use tidegate_observe::judge::{ClientChecks, FaultScope, Findings, Judges, PublisherConfig};
use tidegate_observe::measure::{
    FloorRecorder, LatencyBudget, Options, Recorder, StreamLatencies, Summary,
};
use tidegate_scenario::{ClientKind, Config, Fault, FaultAction, Publishers, SOAK_FROM};

/// From about here, a bucket of the time series spans several seconds.
const FLOOR_FROM: Time = Time::from_secs(200);

/// An observer of the slowest seconds, if the run may last long enough to need one.
pub fn floor_recorder(config: &Config) -> Option<FloorRecorder> {
    (config.last_stop() >= FLOOR_FROM || config.time_limit.0 > SOAK_FROM)
        .then(FloorRecorder::default)
}

/// Creates the judges for a scenario. `server_watched` means that server-side events are available.
pub fn judges(settings: &Config, server_watched: bool) -> Judges {
    let publishers = settings.publishers.iter().flat_map(|group| {
        let config = PublisherConfig {
            ack_timeout: group.ack_timeout.0,
            errors_count_as_acks: group.errors_count_as_acks,
            fast_ingest: group.client.is_fast_ingest(),
        };
        let checks = if settings.reports_calls(group) {
            ClientChecks::Calls
        } else {
            ClientChecks::Off
        };
        std::iter::repeat_n((config, checks), group.count as usize)
    });
    let (configs, clients) = publishers.unzip();
    let faults = settings
        .faults
        .iter()
        .map(|fault| (fault.word(), scope(fault)));
    let judges = Judges::new(configs, server_watched)
        .with_clients(clients)
        .with_faults(faults.collect());
    match modelled::raft(settings).filter(|_| server_watched) {
        Some(raft) => judges
            .over_replicas(&raft)
            .replicating_duplicates(modelled::replicates_duplicates(settings)),
        None => judges,
    }
}

fn scope(fault: &Fault) -> FaultScope {
    let publisher = fault.publisher.map(PublisherId);
    match fault.action {
        _ if fault.refused => publisher.map_or(FaultScope::Refusal, FaultScope::RefusalOf),
        FaultAction::Drop | FaultAction::Delay | FaultAction::Duplicate => {
            publisher.map_or(FaultScope::Frame, FaultScope::FrameOf)
        }
        FaultAction::StepDown => FaultScope::StepDown,
        action if action.is_of_links() => FaultScope::Link(publisher),
        _ => FaultScope::Server,
    }
}

/// The observers of one run.
pub struct Observers<'a> {
    /// Present only in simulations, which are reproducible.
    hash: Option<TraceHasher>,
    judges: Judges,
    recorder: Recorder,
    extra: Option<&'a mut dyn Observer>,
}

/// The results of all observers.
#[derive(Clone, Debug)]
pub struct Observations {
    /// Equal hashes mean identical event sequences. `None` for live runs, which are not reproducible.
    pub trace_hash: Option<u64>,
    /// The judges' findings.
    pub findings: Findings,
    /// The measurements.
    pub summary: Summary,
}

/// Explains ack latency for a client that reads its inbox only during calls.
const APPLICATION_SEEN: &str = "ack latency is application-seen: this client reads its inbox only during calls, so latency \
 ends at the call that sees the ack, not when the ack arrives";
/// The same note for runs that also record arrival times.
const SOCKET_SEEN: &str = "this client reads its inbox only during calls: ack latency is application-seen and ends at the \
 call that sees the ack; latency at the socket ends when the ack arrives";

impl<'a> Observers<'a> {
    /// Creates the observers for a scenario. `server_watched` means that server-side events are
    /// available.
    pub fn of(
        settings: &Config,
        server_watched: bool,
        extra: Option<&'a mut dyn Observer>,
    ) -> Self {
        let groups = settings
            .publishers
            .iter()
            .map(|group| tidegate_observe::measure::Group {
                name: group.name.clone(),
                publishers: group.count,
                note: (group.client == ClientKind::JetstreamExtra).then(|| {
                    let note = if server_watched {
                        APPLICATION_SEEN
                    } else {
                        SOCKET_SEEN
                    };
                    note.to_owned()
                }),
            });
        let options = Options {
            warm_up: settings.warm_up.known(),
            load_changes: settings
                .publishers
                .iter()
                .flat_map(Publishers::rate_changes)
                .collect(),
            groups: groups.collect(),
            server_watched,
        };
        let mut recorder = Recorder::new(options);
        if server_watched && let Some(deliveries) = hardware::deliveries(settings) {
            recorder.measure_deliveries(deliveries);
        }
        Self {
            hash: server_watched.then(TraceHasher::default),
            judges: judges(settings, server_watched),
            recorder,
            extra,
        }
    }

    /// Saves the time that the trace hash takes.
    #[must_use]
    pub fn without_trace_hash(self) -> Self {
        Self { hash: None, ..self }
    }

    /// Overrides how the publishers' clients are judged.
    pub fn check_clients(&mut self, checks: ClientChecks) {
        self.judges.check_clients(checks);
    }

    /// Observes an event whose hidden values were `completed` from the wire. The trace hash covers
    /// what the client `reported`, since the server's events already contain those values.
    #[inline]
    pub fn see_completed(&mut self, at: Time, reported: &Event, completed: &Event) {
        if let Some(hash) = &mut self.hash {
            hash.see(at, reported);
        }
        self.judges.see(at, completed);
        self.recorder.see(at, completed);
        if let Some(extra) = &mut self.extra {
            extra.see(at, completed);
        }
    }

    /// Messages published so far.
    pub const fn published(&self) -> u64 {
        self.recorder.published()
    }

    /// Whether the run can no longer keep within `budget`.
    pub fn has_exceeded(&self, budget: LatencyBudget) -> bool {
        self.recorder.has_exceeded(budget)
    }

    /// Declares that nothing is in flight, so any published message that is not stored is lost.
    pub const fn settle(&mut self) {
        self.recorder.settle();
    }

    /// Collects the results at the end of the run.
    pub fn finish(self, end: Time) -> Observations {
        self.finish_with_streams(end).0
    }

    /// Like [`Observers::finish`], for a simulation of `server`. Its consumers first clear their backlogs.
    pub fn finish_simulation(
        mut self,
        server: &Server,
        end: Time,
    ) -> (Observations, StreamLatencies) {
        self.recorder.begin_drain(end);
        server.drain_consumers(end, &mut self.recorder);
        self.finish_with_streams(end)
    }

    fn finish_with_streams(self, end: Time) -> (Observations, StreamLatencies) {
        let (mut summary, streams) = self.recorder.finish_with_streams(end);
        let findings = self.judges.finish(end);
        summary.totals.stalls = findings.stalls.len() as u64;
        summary.long_waits.clone_from(&findings.long_waits);
        let observations = Observations {
            trace_hash: self.hash.map(TraceHasher::finish),
            findings,
            summary,
        };
        (observations, streams)
    }
}

impl Observer for Observers<'_> {
    fn see(&mut self, at: Time, event: &Event) {
        self.see_completed(at, event, event);
    }

    fn see_extended(&mut self, at: Time, event: &ExtendedEvent) {
        self.judges.see_extended(at, event);
        self.recorder.see_extended(at, event);
        if let Some(extra) = &mut self.extra {
            extra.see_extended(at, event);
        }
    }

    /// Runs one observer at a time, to keep its code and data in the CPU cache.
    fn see_all(&mut self, events: &[(Time, Event)]) {
        if let Some(hash) = &mut self.hash {
            hash.see_all(events);
        }
        self.judges.see_all(events);
        self.recorder.see_all(events);
        if let Some(extra) = &mut self.extra {
            extra.see_all(events);
        }
    }
}
