//! Everyone who watches a run: trace hash, judges, recorder, and one more by request.
//!
//! The same watchers stand in both worlds.

use crate::modelled;
use tidegate_core::machine::Time;
use tidegate_model::event::{Event, Observer, TraceHasher};
use tidegate_observe::judge::{Findings, Judges, PublisherConfig};
use tidegate_observe::measure::{Options, Recorder, Summary};
use tidegate_scenario::{ClientKind, Publishers, Settings};

/// The watchers of one run.
pub struct Observers<'a> {
    /// Only where a run can be repeated: the simulator.
    hash: Option<TraceHasher>,
    judges: Judges,
    recorder: Recorder,
    extra: Option<&'a mut dyn Observer>,
}

/// What they saw.
#[derive(Clone, Debug)]
pub struct Observations {
    /// Equal hashes mean equal runs, event for event; none for a live run, which cannot be repeated.
    pub trace_hash: Option<u64>,
    /// What the judges found.
    pub findings: Findings,
    /// What was measured.
    pub summary: Summary,
}

/// What a latency means for a client that reads its inbox only inside calls.
const APPLICATION_SEEN: &str = "application-seen: this client reads its inbox only inside calls, so an ack counts from \
                                the call in which the application could know of it, not from its arrival";
/// The same where its arrival is told as well.
const SOCKET_SEEN: &str = "this client reads its inbox only inside calls: ack latency is application-seen, up to the \
                           call in which the application could know of an ack; at the socket it ends with the ack's arrival";

impl<'a> Observers<'a> {
    /// Watchers for a run of this file. `server_watched`: events tell the server's side.
    pub fn new(
        settings: &Settings,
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
        let manners = |group: &Publishers| {
            let manner = PublisherConfig {
                ack_timeout: group.ack_timeout.0,
                errors_count_as_acks: group.errors_count_as_acks,
                fast_ingest: group.client.is_fast_ingest(),
            };
            std::iter::repeat_n(manner, group.count as usize)
        };
        let manners = settings.publishers.iter().flat_map(manners).collect();
        let mut judges = Judges::new(manners, server_watched);
        if let Some(raft) = modelled::raft(settings).filter(|_| server_watched) {
            judges = judges.over_replicas(&raft);
        }
        Self {
            hash: server_watched.then(TraceHasher::default),
            judges,
            recorder: Recorder::new(options),
            extra,
        }
    }

    /// Messages published so far.
    pub const fn published(&self) -> u64 {
        self.recorder.published()
    }

    /// Nothing is on its way to the stream any more: what was published and is not stored is lost.
    pub const fn settle(&mut self) {
        self.recorder.settle();
    }

    /// What everyone saw, at the end of the run.
    pub fn finish(self, end: Time) -> Observations {
        let mut summary = self.recorder.finish(end);
        let findings = self.judges.finish(end);
        summary.totals.stalls = findings.stalls.len() as u64;
        Observations {
            trace_hash: self.hash.map(TraceHasher::finish),
            findings,
            summary,
        }
    }
}

impl Observer for Observers<'_> {
    fn see(&mut self, at: Time, event: &Event) {
        if let Some(hash) = &mut self.hash {
            hash.see(at, event);
        }
        self.judges.see(at, event);
        self.recorder.see(at, event);
        if let Some(extra) = &mut self.extra {
            extra.see(at, event);
        }
    }

    /// One watcher after the other: each finds its code and its counts in the cache of the core.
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
