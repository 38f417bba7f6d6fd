//! One run on real servers: it orders their turns, the clients' frames and the faults in time.

use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Waker;

use bytes::{Bytes, BytesMut};
use tokio::sync::Notify;

use super::faults::{Injector, Killed};
use super::gateway::Gateway;
use super::leadership::Leadership;
use super::{Evidence, RealServers};
use crate::cluster::{
    Cluster, Exit, Folders, MonitoredTurn, Peer, RUN_START, Sighting, route_round_trip,
};
use crate::judging::{Review, Traffic};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::fault::{Faults, Timed};
use tidegate_model::event::{Event, PublisherId};
use tidegate_model::server::message::ConnectionId;
use tidegate_observe::judge::Findings;
use tidegate_scenario::Config;
use tidegate_sim::backend::{Backend, Connections, Identities, LaneHandle, Mark};

/// How often the leader is asked what it has stored, while replication may lag. Ack timeouts are a second or more.
const CHECKPOINT_INTERVAL: Time = Time::from_millis(200);
/// How long replication may lag after a fault: an election takes up to 9 s, and a catch-up a few more.
const AFTERMATH: Time = Time::from_secs(15);
/// Over routes this slow, it lags without any fault.
const SLOW_ROUND_TRIP: Time = Time::from_millis(20);
/// A frame that a follower forwards, its replication and its reply take two round trips. This allows twice that.
const DRAIN_ROUND_TRIPS: u64 = 4;

pub(super) struct Run {
    lane: LaneHandle,
    /// Dropped before the folders, in which its processes run.
    cluster: Cluster,
    folders: Folders,
    gateway: Gateway,
    injector: Injector,
    leadership: Leadership,
    traffic: Traffic,
    review: Review,
    /// Whether each publisher is a program.
    programs: Vec<bool>,
    round_trip: Time,
    now: Time,
    next_checkpoint: Time,
    disturbed_at: Option<Time>,
    rescheduled: Rc<Notify>,
    failure: Option<String>,
    evidence: Arc<Mutex<Evidence>>,
}

impl Run {
    pub(super) fn start(
        servers: &RealServers<'_>,
        config: &Config,
        seed: Seed,
        faults: Faults,
        lane: LaneHandle,
    ) -> Result<Self, String> {
        let folders = Folders::create(config)?;
        let cancelled = Arc::clone(&servers.cancelled);
        let mut cluster = Cluster::form(servers.binary, config, seed, &folders, cancelled)?;
        let leadership = Leadership::find(&mut cluster, config.stream_of_run())?;
        let programs = config.publishers.iter().flat_map(|group| {
            let is_program = lane.has_programs() && config.is_replaced_by_program(group);
            std::iter::repeat_n(is_program, group.count as usize)
        });
        let round_trip = route_round_trip(config);
        let lags = leadership.is_replicated() && round_trip >= SLOW_ROUND_TRIP;
        Ok(Self {
            programs: programs.collect(),
            injector: Injector::new(config, faults.schedule()),
            gateway: Gateway::new(lane.clone(), faults),
            traffic: Traffic::new(config, lane.clone(), leadership.leader()),
            review: Review::default(),
            round_trip,
            now: Time::ZERO,
            next_checkpoint: if lags {
                CHECKPOINT_INTERVAL
            } else {
                Time::NEVER
            },
            disturbed_at: None,
            rescheduled: Rc::default(),
            failure: None,
            evidence: Arc::clone(&servers.evidence),
            lane,
            cluster,
            folders,
            leadership,
        })
    }

    /// Does `work`, unless the run has failed. If it fails, so does the run.
    fn attempt<T: Default>(&mut self, work: impl FnOnce(&mut Self) -> Result<T, String>) -> T {
        if self.failure.is_some() {
            return T::default();
        }
        work(self).unwrap_or_else(|why| {
            self.failure = Some(why);
            self.lane.interrupt();
            T::default()
        })
    }

    /// Performs everything that is due by `until`. Of simultaneous events, frames come first, then turns, then faults.
    fn advance(&mut self, until: Time) -> Result<(), String> {
        if self.now == Time::ZERO {
            // The clock stands still while clients connect, so a route that took time would deliver nothing.
            self.cluster.network.set_instant(!self.lane.has_started());
        }
        loop {
            self.gateway
                .release(self.now, &mut self.cluster.network, &mut self.traffic)?;
            let next = self
                .gateway
                .due()
                .min(self.injector.due())
                .min(self.next_checkpoint);
            let horizon = next.min(until).max(self.now);
            if self.take_turn(horizon)? {
                continue;
            }
            self.cluster.network.skip_to(RUN_START + horizon);
            self.now = horizon;
            if next > horizon {
                return Ok(());
            }
            if self.injector.due() <= self.now {
                self.advance_fault()?;
            } else if self.next_checkpoint <= self.now {
                self.take_checkpoint()?;
            }
        }
    }

    /// Runs the next turn that is due by `until`, if there is one.
    fn take_turn(&mut self, until: Time) -> Result<bool, String> {
        let Some(monitored) = self.cluster.step(RUN_START + until)? else {
            return Ok(false);
        };
        self.now = self.cluster.network.now().since(RUN_START);
        for leader in self.leadership.see_turn(&monitored) {
            self.traffic.leader_changed(self.now, leader);
        }
        let MonitoredTurn { turn, observed } = monitored;
        let incoming = self.gateway.decode(&turn.written)?;
        let to_clients = incoming.iter().map(|incoming| &incoming.frame);
        self.traffic
            .see_turn(self.now, &turn, &observed, to_clients);
        for incoming in incoming {
            self.gateway
                .receive_reply(self.now, incoming, &self.traffic);
        }
        let server = turn.server;
        for peer in turn.closed {
            match peer {
                Peer::Client(id) => self.gateway.close(self.now, id),
                Peer::Monitor if self.cluster.network.is_in_service(server) => {
                    return Err(format!(
                        "server {server} closed tidegate's own connection, so its replies cannot be judged; raise \
                         server.max_pending"
                    ));
                }
                Peer::Monitor | Peer::Http => {}
            }
        }
        if let Some(exit) = turn.exit {
            self.record_exit(server, &exit);
            self.server_stopped(server);
            self.injector
                .server_exited(server, &mut self.cluster.network)?;
        }
        Ok(true)
    }

    fn record_exit(&mut self, server: u8, exit: &Exit) {
        if *exit != Exit::Requested {
            self.review
                .server_failed(self.now, server, exit, &self.folders.last_words(server));
        }
    }

    fn server_stopped(&mut self, server: u8) {
        self.traffic.disturbed(self.now);
        if self.leadership.depose(server) {
            self.traffic.leader_changed(self.now, None);
        }
        self.traffic.server_stopped(self.now, server);
    }

    fn advance_fault(&mut self) -> Result<(), String> {
        self.disturbed_at = Some(self.now);
        self.traffic.disturbed(self.now);
        // It shows which messages the fault catches unreplicated.
        self.take_checkpoint()?;
        let killed =
            self.injector
                .advance(self.now, &mut self.cluster, &self.leadership, &self.lane)?;
        if let Some(Killed { server, peers }) = killed {
            for peer in peers {
                if let Peer::Client(id) = peer {
                    self.gateway.sever(self.now, id, &self.traffic);
                }
            }
            self.server_stopped(server);
        }
        Ok(())
    }

    /// Records how far each stream has stored. The read-back shows only when the leader accepted a message.
    fn take_checkpoint(&mut self) -> Result<(), String> {
        if !self.leadership.is_replicated() {
            return Ok(());
        }
        for server in 0..self.cluster.network.size() {
            let is_leader = self.leadership.leader() == Some(server);
            if (is_leader || self.traffic.stream_names().len() > 1)
                && let Some(views) = self.cluster.inspect(server)?
            {
                while self.take_turn(self.now)? {}
                self.traffic.see_streams(&views);
                if is_leader
                    && self.leadership.has_stepped_down(server, &views)
                    && self.leadership.depose(server)
                {
                    self.traffic.leader_changed(self.now, None);
                }
            }
        }
        self.traffic.checkpoint(self.now);
        let may_lag = self.is_disturbed() || self.round_trip >= SLOW_ROUND_TRIP;
        self.next_checkpoint = if may_lag {
            self.now + CHECKPOINT_INTERVAL
        } else {
            Time::NEVER
        };
        Ok(())
    }

    /// Whether a server fault is in effect, or the cluster may still be recovering from one.
    fn is_disturbed(&self) -> bool {
        self.injector.is_active()
            || self
                .disturbed_at
                .is_some_and(|at| self.now < at + AFTERMATH)
    }

    /// The publisher of each frame in flight between a socket and a stream.
    fn owners_of_work(&self) -> impl Iterator<Item = PublisherId> {
        let inside =
            self.cluster
                .network
                .in_flight()
                .filter_map(|(server, sighting)| match sighting {
                    Sighting::Request(key) => Some(self.traffic.batch_of(*key)?.1),
                    // The copies for other servers are only for their monitors.
                    Sighting::Reply(key) => {
                        let (_, publisher) = self.traffic.batch_of(*key)?;
                        self.gateway
                            .connections()
                            .any(|at| at == (publisher, server))
                            .then_some(publisher)
                    }
                    Sighting::Interest { .. } => None,
                });
        inside.chain(self.gateway.delayed())
    }

    fn finish(&mut self, is_complete: bool) -> Result<Vec<(Mark, Event)>, String> {
        if is_complete {
            // A batch that its publisher has left may still get its PubAck.
            let drain = self.now + Time::from_nanos(self.round_trip.as_nanos() * DRAIN_ROUND_TRIPS);
            while self.take_turn(drain)? {}
        }
        let end = self.now;
        if is_complete
            && self.leadership.is_replicated()
            && self.is_disturbed()
            && self.traffic.has_open_batches()
        {
            // The leader may hold messages that it could not replicate. The rest of the fault decides their fate.
            self.advance(end + AFTERMATH)?;
        }
        if self.injector.is_active() || !is_complete {
            self.traffic.disturbed(self.now);
        }
        let events = self
            .traffic
            .conclude(end, &mut self.cluster, &mut self.review)?;
        for (server, exit) in std::mem::take(&mut self.cluster.exits) {
            self.record_exit(server, &exit);
        }
        *self.evidence.lock().unwrap_or_else(PoisonError::into_inner) = Evidence {
            logs: (0..self.cluster.network.size())
                .map(|server| self.folders.log(server))
                .collect(),
            unverified: self.review.unverified(),
        };
        Ok(events)
    }
}

impl Connections for Run {
    fn connect(&mut self, now: Time, id: ConnectionId, client_ip: &str) -> bool {
        self.pass(now);
        let is_program =
            |publisher: PublisherId| self.programs.get(publisher.0 as usize) == Some(&true);
        let is_accepted =
            self.gateway
                .connect(&mut self.cluster.network, id, client_ip, is_program);
        self.rescheduled.notify_one();
        is_accepted
    }

    fn disconnect(&mut self, now: Time, id: ConnectionId) {
        self.pass(now);
        self.gateway.disconnect(self.now, id);
    }

    fn connection_count(&self) -> usize {
        self.gateway.connections().count()
    }

    fn buffer(&mut self, id: ConnectionId) -> Option<&mut BytesMut> {
        self.gateway.buffer(id)
    }

    fn received(&mut self, now: Time, id: ConnectionId) {
        self.pass(now);
        self.attempt(|run| run.gateway.receive_requests(run.now, id, &mut run.traffic));
    }

    fn take_output(&mut self, id: ConnectionId) -> Bytes {
        self.gateway.take_output(id)
    }

    fn is_closing(&self, id: ConnectionId) -> bool {
        self.gateway.is_closing(id)
    }

    fn is_broken(&self, id: ConnectionId) -> bool {
        self.gateway.is_reset(id)
    }

    fn wait(&mut self, id: ConnectionId, waker: &Waker) {
        self.gateway.wait(id, waker);
    }

    fn due(&self) -> Time {
        if self.failure.is_some() {
            return Time::NEVER;
        }
        let turn = match self.cluster.due() {
            Time::NEVER => Time::NEVER,
            due => due.since(RUN_START),
        };
        turn.min(self.gateway.due())
            .min(self.injector.due())
            .min(self.next_checkpoint)
    }

    fn pass(&mut self, until: Time) {
        self.attempt(|run| run.advance(until));
    }

    fn rescheduled(&self) -> Rc<Notify> {
        Rc::clone(&self.rescheduled)
    }
}

impl Backend for Run {
    fn identities(&mut self) -> &mut Identities {
        self.traffic.identities()
    }

    fn has_work_of(&self, publisher: PublisherId) -> bool {
        self.owners_of_work().any(|owner| owner == publisher)
    }

    fn is_at_rest(&self) -> bool {
        self.owners_of_work().next().is_none()
    }

    fn connections_of(&self, publisher: PublisherId) -> usize {
        self.gateway
            .connections()
            .filter(|(owner, _)| *owner == publisher)
            .count()
    }

    fn is_same_stream(&self, first: &str, second: &str) -> bool {
        let stream = self.traffic.stream_of(first);
        stream.is_some() && stream == self.traffic.stream_of(second)
    }

    fn arm(&mut self, fault: Timed) {
        self.injector.arm(fault);
        self.rescheduled.notify_one();
    }

    fn lose(&mut self, now: Time, publisher: PublisherId) {
        self.pass(now);
        self.gateway.lose(self.now, publisher, &self.traffic);
        self.rescheduled.notify_one();
    }

    fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    fn conclude(&mut self, now: Time, is_complete: bool) -> Vec<(Mark, Event)> {
        self.pass(now);
        self.attempt(|run| run.finish(is_complete))
    }

    fn review(&self, findings: &mut Findings) {
        self.review.apply(findings);
    }
}
