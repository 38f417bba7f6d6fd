//! Translates between a group's replicas and the nodes that they run on.

use super::Group;
use crate::server::disturb::NodeFault;
use tidegate_core::machine::Time;

impl Group {
    /// The node of a replica.
    #[inline]
    pub(super) fn node(&self, replica: usize) -> u8 {
        self.members[replica].host.node
    }

    /// The nodes of all replicas, in ascending order.
    pub(in crate::server) fn nodes(&self) -> impl Iterator<Item = u8> {
        self.members.all().iter().map(|member| member.host.node)
    }

    /// Whether the group takes the messages of this node's clients itself.
    #[inline]
    pub(in crate::server) fn is_on(&self, node: u8) -> bool {
        self.entries.of(node).is_some()
    }

    /// The leader's node, if there is a leader.
    pub(in crate::server) fn leading_node(&self) -> Option<u8> {
        self.available_leader()
            .map(|replica| self.node(replica.into()))
    }

    /// The node with the highest claim to leadership among those that `is_visible` accepts.
    #[inline]
    pub(in crate::server) fn leader_among(&self, is_visible: impl Fn(u8) -> bool) -> Option<u8> {
        let members = self.members.all().iter();
        let claims = members.filter_map(|member| Some((member.term?, member.host.node)));
        let claim = claims.filter(|(_, node)| is_visible(*node)).max();
        claim.map(|(_, node)| node)
    }

    /// The replica and the fault in the group's own numbering, or `None` if a fault on `node` misses the group.
    pub(in crate::server) fn localize(
        &self,
        node: u8,
        mut fault: NodeFault,
    ) -> Option<(usize, NodeFault)> {
        let replica = |node: u8| self.nodes().position(|own| own == node);
        if let NodeFault::CutRoutes(routes)
        | NodeFault::MendRoutes(routes)
        | NodeFault::HoldRoutes(routes, _)
        | NodeFault::SlowRoutes(routes, _)
        | NodeFault::QuickenRoutes(routes, _)
        | NodeFault::LimitRoutes(routes, ..) = &mut fault
            && let Some(peer) = &mut routes.peer
        {
            // A peer without a replica selects no route.
            *peer = replica(*peer).map_or(u8::MAX, |replica| replica as u8);
        }
        Some((replica(node)?, fault))
    }

    /// Each replica's node and last stream sequence.
    pub(in crate::server) fn stored(&self) -> impl Iterator<Item = (u8, u64)> {
        let hosts = self.members.all().iter().map(|member| &member.host);
        hosts.map(|host| (host.node, host.stream.log().last().0))
    }

    /// Visits the node, name and busy time of each serial loop.
    pub(in crate::server) fn each_loop(&self, mut visit: impl FnMut(u8, &str, Time)) {
        for member in self.members.all() {
            let node = member.host.node;
            visit(node, "ingest", member.host.busy());
            visit(node, "Raft log", member.appender.busy());
            visit(node, "apply", member.applier.busy());
        }
    }

    /// Raises each of `loops` to the busy time of that loop on any replica.
    pub(in crate::server) fn raise_loops(&self, loops: &mut crate::server::LoopTimes) {
        for member in self.members.all() {
            loops.ingest = loops.ingest.max(member.host.busy());
            loops.log = loops.log.max(member.appender.busy());
            loops.apply = loops.apply.max(member.applier.busy());
        }
    }
}
