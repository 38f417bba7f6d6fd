//! Faults on a standalone server and on a stream with three replicas.

use std::collections::BTreeSet;

use super::super::disturb::{NodeFault, Routes};
use super::group::{ends, lab, lab_with, replicas};
use super::*;

impl Lab {
    fn inject(&mut self, server: u8, what: NodeFault) {
        assert!(
            self.server
                .inject(self.now, server, what, &mut self.actions),
            "{what:?}"
        );
        self.note();
    }

    fn losses(&self) -> Vec<(u64, Loss)> {
        let facts = self.facts.iter();
        let losses = facts.filter_map(|fact| match fact {
            Fact::LostInside { sequence, loss, .. } => Some((sequence.0, *loss)),
            _ => None,
        });
        losses.collect()
    }

    fn leaders(&self) -> Vec<Option<u8>> {
        let facts = self.facts.iter();
        let leaders = facts.filter_map(|fact| match fact {
            Fact::Leader(leader) => Some(*leader),
            _ => None,
        });
        leaders.collect()
    }
}

#[test]
fn a_server_that_was_killed_has_its_stream_and_no_batch() {
    let mut lab = Lab::new(|_| {});
    lab.send(0, START, 1);
    lab.send(0, APPEND, 2);
    lab.write("t.a", lab.fast(0, APPEND, 3), 1, &[]);
    lab.inject(0, NodeFault::Kill);
    assert_eq!(lab.losses(), [(3, Loss::ServerDown)], "it was in the queue");
    assert!(lab.send(0, APPEND, 4).is_empty(), "nobody is there");
    assert_eq!(lab.losses().len(), 2);
    lab.inject(0, NodeFault::Start);
    let unknown = ["0.5 refused 10208: batch publish ID unknown"];
    assert_eq!(lab.send(0, APPEND, 5), unknown);
    assert_eq!(lab.plain("t.a", 1, &[]), ["pub 3"]);
    let again = lab
        .server
        .inject(lab.now, 0, NodeFault::Start, &mut lab.actions);
    assert!(!again, "it is up");
}

#[test]
fn a_server_that_stands_still_reads_what_was_sent_when_it_goes_on() {
    let mut lab = Lab::new(|_| {});
    lab.send(0, START, 1);
    lab.inject(0, NodeFault::Freeze(lab.now + Time::from_secs(5)));
    lab.flow = 2;
    assert!(lab.send(0, APPEND, 2).is_empty());
    lab.pass(Time::from_secs(4));
    assert!(lab.send(0, PING, 2).is_empty());
    lab.pass(Time::from_secs(2));
    assert_eq!(lab.settle(), ["0.2 ack 0/10"]);
    assert_eq!(lab.send(0, COMMIT, 3), ["0.3 pub 3 batch 0 count 3"]);
}

#[test]
fn a_write_takes_as_long_as_a_slow_disk_needs() {
    let mut lab = Lab::new(|config| config.storage = crate::stream::config::Storage::File);
    lab.inject(0, NodeFault::SlowDisk(Time::from_millis(50)));
    lab.write("t.a", Control::Plain, 1, &[]);
    lab.pass(Time::from_millis(49));
    assert!(std::mem::take(&mut lab.sent).is_empty());
    lab.pass(Time::from_millis(2));
    assert_eq!(std::mem::take(&mut lab.sent), ["pub 1"]);
    lab.inject(0, NodeFault::QuickenDisk(Time::from_millis(50)));
    lab.inject(0, NodeFault::HoldDisk(lab.now + Time::from_secs(1)));
    lab.write("t.a", Control::Plain, 1, &[]);
    lab.pass(Time::from_millis(999));
    assert!(std::mem::take(&mut lab.sent).is_empty());
    lab.pass(Time::from_millis(2));
    assert_eq!(std::mem::take(&mut lab.sent), ["pub 2"]);
}

/// The log of a replica that was killed is replayed, and what its store has is not stored again.
#[test]
fn a_replica_that_comes_back_has_everything_once() {
    for how in [NodeFault::Kill, NodeFault::PowerLoss] {
        let mut lab = lab(|_| {});
        lab.send(0, START, 1);
        lab.send(0, APPEND, 2);
        lab.inject(2, how);
        lab.send(0, APPEND, 3);
        lab.send(0, APPEND, 4);
        assert_eq!(ends(&lab), [4, 4, 2]);
        lab.inject(2, NodeFault::Start);
        lab.pass(Time::from_secs(2));
        lab.send(0, APPEND, 5);
        lab.pass(Time::from_secs(2));
        assert_eq!(ends(&lab), [5, 5, 5], "{how:?}");
        let logs: Vec<_> = replicas(&lab)
            .iter()
            .map(|stream| (stream.log().last(), stream.log().bytes()))
            .collect();
        assert_eq!(logs[0], logs[2], "{how:?}");
        assert_eq!(lab.send(0, EOB, 6), ["0.6 pub 5 batch 0 count 5"]);
    }
}

#[test]
fn a_leader_that_is_killed_is_followed_by_another_after_an_election() {
    let mut lab = lab(|_| {});
    lab.send(0, START, 1);
    lab.inject(0, NodeFault::Kill);
    assert_eq!(lab.leaders(), [None]);
    assert_eq!(lab.server.leader(), None);
    // The others notice that their connection to it is closed.
    lab.pass(Time::from_millis(1));
    assert_eq!(lab.send(0, APPEND, 2), ["0.2 503"]);
    lab.pass(Time::from_secs(10));
    let leader = lab.server.leader();
    assert!(matches!(leader, Some(1 | 2)), "{leader:?}");
    assert_eq!(lab.leaders(), [None, leader]);
    assert_eq!(std::mem::take(&mut lab.sent), ["0.1 ack 1/10"]);
    lab.inject(0, NodeFault::Start);
    lab.pass(Time::from_secs(2));
    assert_eq!(lab.send(0, COMMIT, 2), ["0.2 pub 2 batch 0 count 2"]);
    lab.pass(Time::from_secs(2));
    assert_eq!(ends(&lab), [2, 2, 2]);
}

#[test]
fn a_leader_that_is_asked_to_end_hands_over_first() {
    let mut lab = lab(|_| {});
    lab.send(0, START, 1);
    lab.inject(0, NodeFault::Shutdown);
    assert!(!lab.server.is_up(0) && !lab.server.is_healthy());
    lab.pass(Time::from_millis(50));
    let leader = lab.server.leader();
    assert!(matches!(leader, Some(1 | 2)), "{leader:?}");
    assert_eq!(lab.leaders(), [None, leader], "without an election timer");
    assert_eq!(std::mem::take(&mut lab.sent), ["0.1 ack 1/10"]);
    lab.send(0, APPEND, 2);
    assert_eq!(ends(&lab), [1, 2, 2], "it is gone");
    lab.inject(0, NodeFault::Start);
    assert!(!lab.server.is_healthy(), "it has not caught up");
    lab.send(0, APPEND, 3);
    lab.pass(Time::from_secs(2));
    assert!(lab.server.is_healthy());
    assert_eq!(ends(&lab), [3, 3, 3]);
}

#[test]
fn a_follower_that_is_asked_to_end_ends() {
    let mut lab = lab(|_| {});
    lab.send(0, START, 1);
    lab.inject(2, NodeFault::Shutdown);
    lab.send(0, APPEND, 2);
    assert_eq!((ends(&lab), lab.server.leader()), (vec![2, 2, 1], Some(0)));
    lab.inject(2, NodeFault::Start);
    lab.send(0, APPEND, 3);
    lab.pass(Time::from_secs(2));
    assert_eq!((ends(&lab), lab.leaders()), (vec![3, 3, 3], vec![]));
}

/// An isolated leader's entries never commit and are replaced by its successor's log.
#[test]
fn what_a_leader_takes_that_is_cut_off_is_lost() {
    let mut lab = lab(|_| {});
    lab.send(0, START, 1);
    lab.inject(0, NodeFault::CutRoutes(Routes::ALL));
    assert!(
        lab.send(0, APPEND, 2).is_empty(),
        "taken, and not committed"
    );
    lab.pass(Time::from_secs(25));
    assert!(matches!(lab.server.leader(), Some(1 | 2)));
    lab.inject(0, NodeFault::MendRoutes(Routes::ALL));
    lab.pass(Time::from_secs(3));
    assert_eq!(ends(&lab), [1, 1, 1]);
    assert_eq!(lab.plain("t.a", 1, &[]), ["pub 2"]);
    lab.pass(Time::from_secs(3));
    assert_eq!(ends(&lab), [2, 2, 2]);
}

#[test]
fn a_leader_without_followers_steps_down_when_it_looks_for_its_quorum() {
    let mut lab = lab(|_| {});
    lab.inject(1, NodeFault::Kill);
    lab.inject(2, NodeFault::Kill);
    assert!(lab.plain("t.a", 1, &[]).is_empty());
    lab.pass(Time::from_secs(21));
    assert_eq!(lab.server.leader(), None);
    assert_eq!(lab.plain("t.a", 1, &[]), ["0.0 503"]);
    lab.inject(1, NodeFault::Start);
    lab.pass(Time::from_secs(20));
    assert!(lab.server.leader().is_some());
    assert_eq!(
        lab.plain("t.a", 1, &[]),
        ["pub 2"],
        "the first was in a log"
    );
}

/// Nothing is synced by default, so a cluster-wide power loss discards everything.
#[test]
fn what_nobody_has_synced_is_gone_when_all_lose_power() {
    let mut lab = lab(|_| {});
    assert_eq!(lab.plain("t.a", 1, &[]), ["pub 1"]);
    for server in 0..3 {
        lab.inject(server, NodeFault::PowerLoss);
    }
    for server in 0..3 {
        lab.inject(server, NodeFault::Start);
    }
    lab.pass(Time::from_secs(20));
    let gone = Fact::Rewound {
        last: StreamSequence(0),
        lost: 1,
    };
    assert!(lab.facts.contains(&gone), "{:?}", lab.facts);
    assert_eq!(lab.plain("t.b", 1, &[]), ["pub 1"]);
    assert_eq!(ends(&lab), [1, 1, 1]);
}

#[test]
fn a_single_server_recovers_the_state_of_its_last_sync() {
    // The log's chunks hold 4,096 messages.
    for synced in [0, 1, 4_095, 4_096, 4_097] {
        let mut lab = Lab::new(|config| config.storage = crate::stream::config::Storage::File);
        for _ in 0..synced {
            lab.write("t.a", Control::Plain, 1, &[]);
        }
        lab.pass(Time::from_secs(61));
        let id = ("Nats-Msg-Id", "unsynced");
        lab.plain("t.b", 1, &[id]);
        lab.plain("t.a", 1, &[]);
        lab.inject(0, NodeFault::PowerLoss);
        lab.inject(0, NodeFault::Start);
        let last = StreamSequence(synced);
        assert!(lab.facts.contains(&Fact::Rewound { last, lost: 2 }));
        let last = synced.to_string();
        let headers = [id, ("Nats-Expected-Last-Subject-Sequence", last.as_str())];
        assert_eq!(
            lab.plain("t.a", 1, &headers),
            [format!("pub {}", synced + 1)]
        );
        let stream = lab.server.stream("S").unwrap();
        assert_eq!(
            (stream.log().messages(), stream.subject_count()),
            (synced + 1, 1)
        );
    }
}

/// Server 0 commits with server 1, which loses that entry and continues with server 2.
#[test]
fn a_replica_rebuilds_when_the_group_has_lost_its_snapshot() {
    let mut snapshots = 0;
    for (before, after) in (1..8).flat_map(|before| [1, 2, 6].map(|after| (before, after))) {
        let mut lab = lab_with(|cluster| cluster.snapshot_entries = 3);
        lab.pass(Time::from_secs(130));
        lab.inject(2, NodeFault::Kill);
        for _ in 1..before {
            lab.plain("t.a", 1, &[]);
        }
        // Too soon for server 1 to learn of the commit and take a snapshot of its own.
        lab.write("t.a", Control::Plain, 1, &[]);
        while ends(&lab)[0] < before {
            lab.pass(Time::from_micros(10));
        }
        if let Some(HostedStream::Group(group)) = &lab.server.places[0] {
            snapshots += u32::from(group.snapshots()[0] > group.snapshots()[1]);
        }
        lab.inject(1, NodeFault::PowerLoss);
        lab.inject(0, NodeFault::PowerLoss);
        lab.inject(1, NodeFault::Start);
        lab.inject(2, NodeFault::Start);
        lab.pass(Time::from_secs(30));
        for _ in 0..after {
            lab.plain("t.b", 2, &[]);
        }
        lab.inject(0, NodeFault::Start);
        lab.pass(Time::from_secs(30));
        let contents = |stream: &Stream| stream.log().from(StreamSequence(0)).collect::<Vec<_>>();
        let streams = replicas(&lab);
        assert!(contents(streams[1]).len() >= after);
        assert_eq!(
            contents(streams[0]),
            contents(streams[1]),
            "{before} {after}"
        );
    }
    assert!(snapshots > 0, "no snapshot was ahead of the group");
}

/// Synced data survives. Each healthy server first syncs after one to two minutes.
#[test]
fn what_was_synced_in_the_background_survives_a_loss_of_power() {
    for (trouble, last) in [(None, 1), (Some(Time::from_secs(130)), 0)] {
        let mut lab = lab(|_| {});
        lab.plain("t.a", 1, &[]);
        for server in 0..3 {
            if let Some(span) = trouble {
                lab.inject(server, NodeFault::Freeze(lab.now + span));
            }
        }
        lab.pass(Time::from_secs(119));
        if trouble.is_none() {
            lab.plain("t.b", 1, &[]);
        }
        for server in 0..3 {
            lab.inject(server, NodeFault::PowerLoss);
        }
        for server in 0..3 {
            lab.inject(server, NodeFault::Start);
        }
        lab.pass(Time::from_secs(20));
        let gone = Fact::Rewound {
            last: StreamSequence(last),
            lost: 1,
        };
        assert!(lab.facts.contains(&gone), "{:?}", lab.facts);
        assert_eq!(ends(&lab), [last; 3]);
    }
}

#[test]
fn a_held_route_delays_and_loses_nothing() {
    let mut lab = lab(|_| {});
    let until = lab.now + Time::from_millis(500);
    lab.inject(0, NodeFault::HoldRoutes(Routes::ALL, until));
    lab.write("t.a", Control::Plain, 1, &[]);
    lab.pass(Time::from_millis(499));
    assert!(std::mem::take(&mut lab.sent).is_empty());
    lab.pass(Time::from_millis(3));
    assert_eq!(std::mem::take(&mut lab.sent), ["pub 1"]);
}

/// At 1 byte/ms, an append entry outlasts the limit, even one queued before the limit began.
#[test]
fn a_limited_route_delays_and_loses_nothing() {
    for sent_first in [false, true] {
        let mut lab = lab_with(|cluster| cluster.bits_per_second = 16_000);
        let until = lab.now + Time::from_millis(50);
        let limit = NodeFault::LimitRoutes(Routes::ALL, 8_000, until);
        if sent_first {
            lab.write("t.a", Control::Plain, 1, &[]);
            lab.inject(0, limit);
        } else {
            lab.inject(0, limit);
            lab.write("t.a", Control::Plain, 1, &[]);
        }
        let mut unlimited = lab_with(|cluster| cluster.bits_per_second = 16_000);
        unlimited.write("t.a", Control::Plain, 1, &[]);
        // Half of the rate for 50 ms: 25 ms later.
        let mut took = 0;
        while std::mem::take(&mut unlimited.sent).is_empty() {
            unlimited.pass(Time::from_millis(1));
            took += 1;
        }
        lab.pass(Time::from_millis(took + 22));
        assert!(std::mem::take(&mut lab.sent).is_empty(), "{took}");
        lab.pass(Time::from_millis(6));
        assert_eq!(std::mem::take(&mut lab.sent), ["pub 1"], "{took}");
    }
}

/// After compaction by entry count or size, catch-up starts with the leader's snapshot.
#[test]
fn a_snapshot_stands_for_what_a_replica_missed() {
    for (snapshot_entries, snapshot_bytes, by_snapshot) in [
        (8, u64::MAX, true),
        (u64::MAX, 900, true),
        (100, 9_000, false),
    ] {
        let mut lab = lab_with(|cluster| {
            cluster.snapshot_entries = snapshot_entries;
            cluster.snapshot_bytes = snapshot_bytes;
        });
        lab.send(0, START, 1);
        lab.inject(2, NodeFault::CutRoutes(Routes::ALL));
        for sequence in 2..=30 {
            lab.send(0, APPEND, sequence);
        }
        assert_eq!(ends(&lab), [30, 30, 1]);
        lab.inject(2, NodeFault::MendRoutes(Routes::ALL));
        lab.pass(Time::from_secs(10));
        assert_eq!(ends(&lab), [30, 30, 30]);
        assert_eq!(
            lab.taken_over > 0,
            by_snapshot,
            "{snapshot_entries} {snapshot_bytes}"
        );
    }
}

/// Snapshots become rarer as ids accumulate: none copies more than was proposed since the last.
#[test]
fn snapshots_of_a_stream_with_many_parts_are_rare() {
    let taken = |with_ids: bool| {
        let mut lab = lab_with(|cluster| cluster.snapshot_entries = 4);
        let mut seen = BTreeSet::new();
        for number in 0..256 {
            let id = number.to_string();
            let headers = [("Nats-Msg-Id", id.as_str())];
            lab.plain("t.a", 1, if with_ids { &headers } else { &[] });
            let groups = lab.server.places.iter().flatten();
            seen.extend(groups.flat_map(|place| match place {
                HostedStream::Group(group) => group.snapshots(),
                HostedStream::Alone(_) => Vec::new(),
            }));
        }
        seen.len()
    };
    assert!(taken(false) > 50, "{}", taken(false));
    assert!(taken(true) < 12, "{}", taken(true));
}

/// A machine that lost its power begins at its last snapshot, and nothing is stored twice.
#[test]
fn a_replica_begins_at_its_snapshot_after_a_loss_of_power() {
    let mut lab = lab_with(|cluster| cluster.snapshot_entries = 8);
    for _ in 0..30 {
        lab.plain("t.a", 1, &[]);
    }
    lab.inject(1, NodeFault::PowerLoss);
    lab.inject(1, NodeFault::Start);
    lab.pass(Time::from_secs(10));
    lab.plain("t.a", 1, &[]);
    lab.pass(Time::from_secs(10));
    assert_eq!(ends(&lab), [31, 31, 31]);
}

/// A route healed while its server is down works once the server restarts.
#[test]
fn a_trouble_ends_whether_the_server_is_up_or_not() {
    let mut lab = lab(|_| {});
    lab.inject(2, NodeFault::CutRoutes(Routes::ALL));
    lab.inject(2, NodeFault::Freeze(lab.now + Time::from_secs(60)));
    lab.inject(2, NodeFault::Kill);
    lab.inject(2, NodeFault::MendRoutes(Routes::ALL));
    lab.inject(2, NodeFault::Start);
    lab.plain("t.a", 1, &[]);
    lab.pass(Time::from_secs(10));
    assert_eq!(
        ends(&lab),
        [1, 1, 1],
        "nor does the new process stand still"
    );
}

/// A leader paused past an election and the batch timeout replies before learning that it was
/// deposed. Without the defect, its successor replies.
#[test]
fn a_deposed_leader_goes_on_to_answer() {
    for has_it in [true, false] {
        let mut lab = lab(|_| {});
        if !has_it {
            let defects = &mut lab.server.model.defects;
            defects.remove(&ServerDefect::DeposedLeaderSpeaks);
        }
        lab.connection = 0;
        lab.send(0, START, 1);
        lab.inject(0, NodeFault::Freeze(lab.now + Time::from_secs(12)));
        assert!(lab.send(0, APPEND, 2).is_empty(), "it waits in a socket");
        lab.pass(Time::from_secs(11));
        assert!(lab.server.leader().is_some_and(|leader| leader != 0));
        std::mem::take(&mut lab.sent);
        lab.pass(Time::from_secs(2));
        let sent = std::mem::take(&mut lab.sent);
        let refused = sent
            .iter()
            .any(|sent| sent == "0.2 refused 10208: batch publish ID unknown");
        assert_eq!(refused, has_it, "{sent:?}");
        // Its successor knows the batch, and has the message unless the old leader took it.
        assert!(lab.server.leader().is_some_and(|leader| leader != 0));
        let ends = ends(&lab);
        assert_eq!(ends[1], if has_it { 1 } else { 2 }, "{ends:?}");
    }
}

/// A replica paused past its election timeout campaigns on resume, before reading queued messages.
#[test]
fn a_follower_that_stood_still_too_long_unseats_the_leader() {
    let mut lab = lab(|_| {});
    lab.pass(Time::from_secs(1));
    lab.inject(2, NodeFault::Freeze(lab.now + Time::from_secs(10)));
    for _ in 0..4 {
        lab.pass(Time::from_secs(2));
        lab.plain("t.a", 1, &[]);
        assert_eq!(lab.server.leader(), Some(0));
    }
    lab.pass(Time::from_secs(3));
    assert!(lab.leaders().contains(&None), "{:?}", lab.leaders());
    assert!(
        lab.server.leader().is_some_and(|leader| leader != 2),
        "its log is behind"
    );
}

/// A partitioned leader announces its interest again before learning of its successor.
#[test]
fn the_newer_of_two_leaders_gets_the_messages() {
    let mut lab = lab(|_| {});
    lab.inject(0, NodeFault::CutRoutes(Routes::ALL));
    while lab.server.leader() == Some(0) {
        lab.pass(Time::from_millis(100));
    }
    lab.inject(0, NodeFault::MendRoutes(Routes::ALL));
    lab.pass(Time::from_secs(3));
    let follower = lab.server.follower();
    assert!(follower.is_some());
    for connection in 0..3 {
        lab.connection = connection;
        let answers = lab.plain("t.a", 1, &[]);
        assert_eq!(answers, [format!("pub {}", connection + 1)]);
    }
}

/// The batch survives on the other replicas.
#[test]
fn a_replica_that_is_killed_forgets_no_batch_of_others() {
    let mut lab = lab(|_| {});
    lab.send(0, START, 1);
    lab.inject(2, NodeFault::Kill);
    let forgotten = lab
        .facts
        .iter()
        .any(|fact| matches!(fact, Fact::BatchForgotten { .. }));
    assert!(!forgotten);
}

/// It has not noticed yet: nothing is stored, and pings are answered as before.
#[test]
fn a_leader_without_followers_answers_pings_until_it_steps_down() {
    let mut lab = lab(|_| {});
    lab.send(0, START, 1);
    lab.inject(1, NodeFault::Kill);
    lab.inject(2, NodeFault::Kill);
    assert!(lab.send(0, APPEND, 2).is_empty());
    assert_eq!(lab.send(0, PING, 2), ["0.2 ack 0/10"]);
    lab.pass(Time::from_secs(21));
    assert_eq!(lab.send(0, PING, 2), ["0.2 503"]);
}

#[test]
fn a_call_that_needs_a_leader_is_refused_without_one() {
    let mut lab = lab(|_| {});
    lab.inject(1, NodeFault::Kill);
    lab.inject(2, NodeFault::Kill);
    lab.pass(Time::from_secs(21));
    let stream = "S".to_owned();
    let refused = lab.call(&ApiRequest::StepDown { stream }).unwrap_err();
    assert_eq!(
        refused,
        crate::nats::error_code::ErrorCode::SystemUnavailable.into()
    );
}
