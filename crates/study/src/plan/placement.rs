//! Which nodes hold each stream, and the tags that make nats-server agree.
//!
//! Left alone, the server sorts nodes by their free storage, and picks a random one in each zone. So a plan pins every
//! stream to exactly as many nodes as it has replicas. A node must carry all the tags of a stream (`selectPeerGroup` in
//! `server/jetstream_cluster.go`), so the nodes of a replicated stream share a tag that is named after it.

use tidegate_scenario::{Placement, StreamSettings};

use super::problem::Problem;

/// The prefix of the tag that names a server's zone.
pub(super) const ZONE_TAG: &str = "az:";

/// The nodes of each stream. The simulator places them in the same way.
pub(super) fn nodes_of_streams(problem: &Problem, nodes: u8, streams: u32) -> Vec<Vec<u8>> {
    let mut cluster = problem.scenario.config.cluster.clone().unwrap_or_default();
    cluster.nodes = Some(nodes);
    cluster.pinned_nodes(streams, problem.replicas())
}

/// Whether the server has a choice, which tags must take away.
pub(super) const fn needs_tags(problem: &Problem, nodes: u8) -> bool {
    nodes > problem.replicas()
}

pub(super) fn node_tag(node: u8) -> String {
    format!("node:{node}")
}

/// The tag of the nodes that hold the stream with this name. The server ignores its case.
pub(super) fn stream_tag(name: &str) -> String {
    format!("stream:{}", name.to_lowercase())
}

/// The user's own placement of `stream`, with one more tag.
pub(super) fn with_tag(stream: &StreamSettings, tag: String) -> Placement {
    let mut placement = stream.placement.clone().unwrap_or_default();
    placement.tags.push(tag);
    placement
}

/// The mean number of a stream's followers that are in another zone than its leader.
pub(super) fn remote_followers(replicas: u8, zones: u8) -> f64 {
    let in_zone = |zone: u8| f64::from(replicas / zones + u8::from(zone < replicas % zones));
    let replicas = f64::from(replicas);
    let pairs = (0..zones).map(|zone| in_zone(zone) * (replicas - in_zone(zone)));
    pairs.sum::<f64>() / replicas
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_remote_followers() {
        let counts = [(1, 3), (3, 1), (3, 3), (3, 5), (5, 3)];
        let counts = counts.map(|(replicas, zones)| remote_followers(replicas, zones));
        assert_eq!(counts, [0.0, 0.0, 2.0, 2.0, 3.2]);
    }
}
