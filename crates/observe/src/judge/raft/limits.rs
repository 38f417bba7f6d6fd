//! Judges of the brakes: what happens to a replica that is overrun.

use std::collections::BTreeSet;

use super::{RaftCheckContext, RaftJudge, View};
use tidegate_model::raft::{NodeId, RaftEvent, Settings};

/// A leader whose commits or applies do not keep up takes no more proposals: it steps down.
///
/// It does so with the next proposal, and what was queued before still goes into its log. So the
/// judge looks at what is taken, not at what is stored; and objects only where the leader is overrun
/// for certain. With more than twice the limit not applied, either the uncommitted are more than the
/// limit or the unapplied; one more may have been stored while the last proposals were let through.
#[derive(Clone, Copy, Debug)]
pub struct OverrunLeadersStepDown {
    most: u64,
}

impl OverrunLeadersStepDown {
    pub(super) const fn new(settings: &Settings) -> Self {
        Self {
            most: settings.overrun.saturating_mul(2).saturating_add(1),
        }
    }
}

impl RaftJudge for OverrunLeadersStepDown {
    const NAME: &'static str = "overrun-leaders-step-down";
    const RULE: &'static str = "raft.go, isLeaderOverrun: a leader with more than the limit uncommitted or unapplied takes \
         no proposal";

    #[inline]
    fn see(
        &mut self,
        node: NodeId,
        event: &RaftEvent,
        view: &View,
        check: &mut RaftCheckContext<'_>,
    ) {
        if *event == RaftEvent::TookWhileBehind {
            let replica = view.replica(node);
            let unapplied = replica.last_index().since(replica.applied);
            if unapplied > self.most {
                check.report::<Self>(format!(
                    "{node} takes proposals with {unapplied} append entries stored and not applied"
                ));
            }
        }
    }
}

/// A follower that takes no more append entries does not ask for any.
#[derive(Clone, Debug, Default)]
pub struct PausedFollowersAskForNothing {
    paused: BTreeSet<NodeId>,
}

impl RaftJudge for PausedFollowersAskForNothing {
    const NAME: &'static str = "paused-followers-ask-for-nothing";
    const RULE: &'static str =
        "raft.go, processAppendEntry: a follower that is overrun gives its catch-up up";

    #[inline]
    fn see(&mut self, node: NodeId, event: &RaftEvent, _: &View, check: &mut RaftCheckContext<'_>) {
        match event {
            RaftEvent::Paused => {
                self.paused.insert(node);
            }
            RaftEvent::Resumed | RaftEvent::Recovered { .. } => {
                self.paused.remove(&node);
            }
            RaftEvent::AskedForCatchup if self.paused.contains(&node) => {
                check.report::<Self>(format!(
                    "{node} asks for append entries that it passes over"
                ));
            }
            _ => {}
        }
    }
}
