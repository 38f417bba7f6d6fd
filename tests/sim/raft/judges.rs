//! Each judge detects its planted defect and reports nothing without it.

use std::collections::BTreeSet;

use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_model::raft::{NodeId, RaftDefect, RaftDefects, Restart};
use tidegate_observe::judge::Violation;
use tidegate_observe::judge::raft::{RaftFindings, RaftJudges};

use super::FAULT_PHASE;
use super::plan::{Fault, Plan, millis};
use super::world::World;

type Names = BTreeSet<&'static str>;

/// Runs a world with or without defects.
type WorldBuilder = fn(Seed, RaftDefects) -> World;

fn names(violations: &[Violation]) -> Names {
    let judges = violations.iter().map(|violation| violation.judge);
    judges.collect()
}

/// The judges that detect `defect` in `seeds` runs and report nothing without it, excused findings
/// included.
fn failing_judges(defect: RaftDefect, seeds: u64, build: WorldBuilder) -> Names {
    let mut failing = Names::new();
    for seed in (1..=seeds).map(Seed) {
        let without = build(seed, RaftDefects::default()).findings();
        assert_eq!(without.violations, [], "{defect:?}, {seed:?}");
        let with = build(seed, RaftDefects::default().with(defect)).findings();
        failing.extend(names(&with.violations));
        failing.extend(&names(&with.lost_to_power) - &names(&without.lost_to_power));
    }
    failing
}

// -- scenes ----------------------------------------------------------------------------------

fn world(mut plan: Plan, seed: Seed, defects: RaftDefects) -> World {
    plan.settings.defects = defects;
    World::new(plan, seed, true)
}

/// A random world.
fn random_world(seed: Seed, defects: RaftDefects) -> World {
    let mut world = world(Plan::random(seed), seed, defects);
    world.run_for(FAULT_PHASE);
    world
}

/// A random world with power loss as its only fault, and no syncing.
fn blackouts(seed: Seed, defects: RaftDefects) -> World {
    let mut plan = Plan::random(seed);
    plan.settings.members = 3;
    plan.settings.sync_always = false;
    plan.faults = vec![Fault::Blackout, Fault::PowerLoss, Fault::Kill];
    let mut world = world(plan, seed, defects);
    world.run_for(FAULT_PHASE);
    world
}

/// Followers apply slowly and miss entries meanwhile.
fn slow_applies(seed: Seed, defects: RaftDefects) -> World {
    let mut plan = Plan::random(seed);
    plan.settings.members = 3;
    plan.settings.batch_entries = 4;
    plan.proposals = 8;
    plan.propose_every = Time::from_millis(30);
    plan.faults = vec![Fault::CutOneWay, Fault::SlowApply];
    let mut world = world(plan, seed, defects);
    world.run_for(FAULT_PHASE);
    world
}

/// Messages get lost, and disks are so slow that what catch-ups send waits for them.
fn slow_disks(seed: Seed, defects: RaftDefects) -> World {
    let mut plan = Plan::calm();
    plan.propose_every = Time::from_millis(150);
    plan.loss_permille = 20;
    plan.catchup_delay = millis(0, 100);
    let mut world = world(plan, seed, defects);
    for node in world.all_nodes() {
        world.slow_disk(node, FAULT_PHASE);
    }
    world.run_for(FAULT_PHASE);
    world
}

/// Three replicas in a calm world, the leader first.
fn settled(plan: Plan, seed: Seed, defects: RaftDefects) -> (World, [NodeId; 3]) {
    let mut world = world(plan, seed, defects);
    let led = world.run_while(FAULT_PHASE, |world| world.leader().is_none());
    assert!(led);
    world.run_for(Time::from_secs(1));
    let leader = world.leader().unwrap();
    let others = [1, 2].map(|step| NodeId((leader.0 + step) % 3));
    (world, [leader, others[0], others[1]])
}

/// A replica loses leadership and has it back before the layer above notices either.
fn regained_leadership(seed: Seed, defects: RaftDefects) -> World {
    let mut plan = Plan::calm();
    plan.notice = millis(400, 500);
    let (mut world, [first, second, _]) = settled(plan, seed, defects);
    world.step_down(first, Some(second));
    assert!(world.run_while(FAULT_PHASE, |world| world.leader() != Some(second)));
    world.run_for(Time::from_millis(5));
    world.step_down(second, Some(first));
    assert!(world.run_while(FAULT_PHASE, |world| world.leader() != Some(first)));
    world.run_for(Time::from_secs(2));
    world
}

/// An ack is delayed until its leader has lost and regained leadership, in a term that the others
/// have not seen.
fn late_ack(seed: Seed, defects: RaftDefects) -> World {
    let (mut world, [first, second, third]) = settled(Plan::calm(), seed, defects);
    world.stop_proposing();
    world.run_for(Time::from_secs(1));
    world.delay(second, first, Time::from_secs(12));
    world.cut(first, third, Time::from_millis(50));
    world.propose(1);
    world.run_for(Time::from_millis(20));
    world.crash(first, Restart::AfterKill, Time::from_millis(40));
    let again = |world: &World| world.node(first).leader() == Some(first);
    world.run_for(Time::from_millis(100));
    if world.run_while(Time::from_secs(10), |world| !again(world)) {
        world.cut(first, second, FAULT_PHASE);
        world.cut(first, third, FAULT_PHASE);
        world.run_for(Time::from_secs(9));
    }
    world
}

/// A leader steps down, loses that term's writes in a power failure, and is asked to vote in the
/// same term again.
fn revote_after_power_loss(seed: Seed, defects: RaftDefects) -> World {
    let mut plan = Plan::calm();
    plan.sync_every = Time::from_secs(600);
    let (mut world, [old, one, two]) = settled(plan, seed, defects);
    world.stop_proposing();
    world.run_for(Time::from_secs(1));
    for node in world.all_nodes() {
        world.step(node, tidegate_model::raft::Input::Synced);
    }
    // The two do not hear each other, so both would campaign in the next term.
    world.cut(one, two, FAULT_PHASE);
    world.cut(two, one, FAULT_PHASE);
    world.crash(old, Restart::AfterKill, Time::from_millis(500));
    let elected = |world: &World, node| world.node(node).leader() == Some(node);
    world.run_for(Time::from_secs(1));
    world.run_while(FAULT_PHASE, |world| {
        !elected(world, one) && !elected(world, two)
    });
    let (first, second) = if elected(&world, one) {
        (one, two)
    } else {
        (two, one)
    };
    if !elected(&world, first) {
        return world;
    }
    world.cut(first, old, FAULT_PHASE);
    world.cut(old, first, FAULT_PHASE);
    world.cut(old, second, FAULT_PHASE);
    world.run_for(Time::from_millis(1));
    world.step_down(first, None);
    world.run_for(Time::from_millis(1));
    world.crash(first, Restart::AfterPowerLoss, Time::from_millis(100));
    world.cut(first, second, Time::ZERO);
    world.cut(second, first, Time::ZERO);
    world.run_while(FAULT_PHASE, |world| !elected(world, second));
    world.set_proposal_size(1);
    world.run_for(Time::from_secs(2));
    world
}

/// Both followers lose a committed entry in a power failure, and replace it while the leader is
/// partitioned.
fn lost_commit(seed: Seed, defects: RaftDefects) -> World {
    let mut plan = Plan::calm();
    plan.sync_every = Time::from_secs(600);
    let (mut world, [leader, one, two]) = settled(plan, seed, defects);
    world.stop_proposing();
    world.run_for(Time::from_secs(1));
    for node in world.all_nodes() {
        world.step(node, tidegate_model::raft::Input::Synced);
    }
    world.propose(1);
    world.run_for(Time::from_millis(20));
    for follower in [one, two] {
        world.cut(leader, follower, Time::from_secs(20));
        world.cut(follower, leader, Time::from_secs(20));
        world.crash(follower, Restart::AfterPowerLoss, Time::from_millis(100));
    }
    world.run_for(Time::from_secs(60));
    world
}

// -- judges ----------------------------------------------------------------------------------

#[test]
fn each_defect_is_found() {
    let cases: [(RaftDefect, u64, WorldBuilder, &[&str]); 8] = [
        (
            RaftDefect::LeaderBeforeNoop,
            3,
            random_world,
            &["leads-after-its-first-entry"],
        ),
        (
            RaftDefect::NoOverrunStepdown,
            100,
            random_world,
            &["overrun-leaders-step-down"],
        ),
        (
            RaftDefect::OverrunKeepsCatchup,
            30,
            slow_applies,
            &["paused-followers-ask-for-nothing"],
        ),
        (
            RaftDefect::CommitRegression,
            3,
            lost_commit,
            &["commits-never-go-back"],
        ),
        (
            RaftDefect::ParallelCatchupTruncates,
            100,
            slow_disks,
            &["what-is-committed-stays"],
        ),
        (
            RaftDefect::StaleTermProposal,
            3,
            regained_leadership,
            &["proposals-keep-their-term"],
        ),
        (
            RaftDefect::CommitsPreviousTerm,
            10,
            late_ack,
            &["what-is-committed-stays"],
        ),
        (
            RaftDefect::RepeatVoteSameTerm,
            10,
            revote_after_power_loss,
            &["one-vote-per-term", "one-leader-per-term", "logs-match"],
        ),
    ];
    let mut found = Names::new();
    for (defect, seeds, build, judges) in cases {
        let failing = failing_judges(defect, seeds, build);
        for judge in judges {
            assert!(failing.contains(judge), "{defect:?}: {failing:?} object");
        }
        found.extend(judges);
    }
    // The remaining ones object where unsynced entries are lost: see below.
    found.extend(LOST);
    assert_eq!(found, RaftJudges::NAMES.into_iter().collect::<Names>());
}

/// The judges that detect data lost in a power failure without syncing.
const LOST: [&str; 3] = [
    "leaders-have-what-is-committed",
    "replicas-apply-the-same",
    "what-is-committed-stays",
];

#[test]
fn power_loss_is_classified_separately() {
    let mut lost = Names::new();
    for seed in (1..=40).map(Seed) {
        let world = blackouts(seed, RaftDefects::default());
        let findings = world.findings();
        assert_eq!(findings.violations, []);
        lost.extend(
            findings
                .lost_to_power
                .iter()
                .map(|violation| violation.judge),
        );
    }
    assert_eq!(lost, Names::from(LOST));
}

#[test]
fn no_loss_with_sync_or_stable_power() {
    for seed in (1..=100).map(Seed) {
        let mut plan = Plan::random(seed);
        plan.settings.sync_always = seed.0.is_multiple_of(2);
        if !plan.settings.sync_always {
            plan.faults = super::plan::FAULTS.to_vec();
        }
        let mut world = World::new(plan, seed, true);
        world.run_for(FAULT_PHASE);
        assert_eq!(world.findings(), RaftFindings::default());
    }
}
