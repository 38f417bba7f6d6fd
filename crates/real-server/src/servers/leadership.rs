//! Follows which server leads the first stream.

use crate::cluster::{
    Cluster, LEADER_ELECTED, MonitoredTurn, Network, Sighting, StreamView, server_named,
};
use tidegate_scenario::StreamSettings;

pub(super) struct Leadership {
    stream: String,
    subjects: Vec<String>,
    /// The servers that hold a replica.
    members: Vec<u8>,
    leader: Option<u8>,
}

impl Leadership {
    /// Asks the servers of a cluster that has just formed.
    pub(super) fn find(cluster: &mut Cluster, stream: StreamSettings) -> Result<Self, String> {
        let mut leadership = Self {
            stream: stream.name,
            subjects: stream.subjects,
            members: Vec::new(),
            leader: None,
        };
        for server in 0..cluster.network.size() {
            let views = cluster.inspect(server)?;
            let views = views.ok_or("nats-server does not answer on its monitoring port")?;
            if let Some(view) = leadership.own_view(&views) {
                leadership.members.push(server);
                if stream.replicas == 1 || server_named(&view.cluster.leader) == Some(server) {
                    leadership.leader = Some(server);
                }
            }
        }
        Ok(leadership)
    }

    pub(super) fn stream(&self) -> &str {
        &self.stream
    }

    pub(super) const fn is_replicated(&self) -> bool {
        self.members.len() > 1
    }

    pub(super) const fn leader(&self) -> Option<u8> {
        self.leader
    }

    /// The first running replica that does not lead.
    pub(super) fn follower(&self, network: &Network) -> Option<u8> {
        let mut members = self.members.iter().copied();
        members.find(|server| Some(*server) != self.leader && network.is_running(*server))
    }

    /// Whether every server is in service, and the leader reports that its followers have caught up.
    pub(super) fn is_healthy(&self, cluster: &mut Cluster) -> Result<bool, String> {
        let network = &cluster.network;
        let are_all_up = (0..network.size()).all(|server| network.is_in_service(server));
        let Some(leader) = self.leader.filter(|_| are_all_up) else {
            return Ok(false);
        };
        let views = cluster.inspect(leader)?.unwrap_or_default();
        Ok(self
            .own_view(&views)
            .is_some_and(|view| view.cluster.has_caught_up()))
    }

    /// The changes of leader that a turn shows, in order.
    pub(super) fn see_turn(
        &mut self,
        MonitoredTurn { turn, observed }: &MonitoredTurn,
    ) -> Vec<Option<u8>> {
        let server = turn.server;
        let is_elected = observed.iter().any(|message| {
            let names_server = || {
                let advisory: serde_json::Value =
                    serde_json::from_slice(&message.payload).unwrap_or_default();
                advisory["leader"].as_str().and_then(server_named) == Some(server)
            };
            // Other servers' monitors receive the same advisory later.
            message.subject.as_str().strip_prefix(LEADER_ELECTED) == Some(&self.stream)
                && names_server()
        });
        let is_back = turn.has_started && self.members == [server];
        // A leader that steps down unsubscribes from the stream's subjects.
        let has_withdrawn = turn.routed.iter().any(|sighting| {
            matches!(sighting, Sighting::Interest { filter, is_subscribed: false } if self.subjects.contains(filter))
        });
        let mut changes = Vec::new();
        if (has_withdrawn || is_elected) && self.depose(server) {
            changes.push(None);
        }
        if is_elected || is_back {
            self.leader = Some(server);
            changes.push(self.leader);
        }
        changes
    }

    /// Whether `views` show that their server has stepped down, which a server without routes cannot announce.
    pub(super) fn has_stepped_down(&self, server: u8, views: &[StreamView]) -> bool {
        self.own_view(views)
            .is_none_or(|view| server_named(&view.cluster.leader) != Some(server))
    }

    /// Records that a server does not lead, and returns whether it did.
    pub(super) fn depose(&mut self, server: u8) -> bool {
        self.leader.take_if(|leader| *leader == server).is_some()
    }

    fn own_view<'a>(&self, views: &'a [StreamView]) -> Option<&'a StreamView> {
        views.iter().find(|view| view.name == self.stream)
    }
}
