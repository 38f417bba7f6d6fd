//! Event marks on the time axis: warm-up, faults, leader changes and stalls.

use super::Mark;
use super::canvas::Paint;
use crate::RunResult;
use crate::fault_activity::{ActiveFault, active_faults};
use crate::text::{printable, shortened};
use tidegate_scenario::{Fault, FaultAction, FrameKind};

/// Above this many events of one kind, neighbouring events are merged into bands.
const MAX_INSTANTS: usize = 24;
/// Above this many leader changes, labels that name the leader could not be matched with their lines.
const MAX_NAMED_LEADERS: usize = 10;

/// The marks of a run whose scenario has these faults.
pub(super) fn of(result: &RunResult, faults: &[Fault]) -> Vec<Mark> {
    let mut marks = Vec::new();
    let (warm_up, label) = match (result.config.warm_up.known(), &result.window.warm_up) {
        (Some(known), _) => (known.as_nanos(), "warm-up"),
        (None, Some(found)) => (found.until_ns, "warm-up (detected)"),
        (None, None) => (0, ""),
    };
    if warm_up > 0 {
        marks.push(Mark {
            from: 0.0,
            until: Some(warm_up.min(result.duration_ns) as f64),
            label: label.to_owned(),
            paint: Paint::Grey,
        });
    }
    marks.extend(events(result, faults));
    marks
}

/// The faults, leader changes and stalls of a run.
fn events(result: &RunResult, faults: &[Fault]) -> Vec<Mark> {
    let faults = active_faults(result, faults).into_iter();
    let mut marks: Vec<Mark> = faults
        .flat_map(|fault| fault_marks(&fault, result.duration_ns))
        .collect();
    let is_crowded = result.leader_changes.len() > MAX_NAMED_LEADERS;
    for change in &result.leader_changes {
        let label = match &change.leader {
            Some(_) if is_crowded => "new leader".to_owned(),
            None if is_crowded => String::new(),
            Some(leader) => format!("leader: {}", shortened(&printable(leader), 16)),
            None => "no leader".to_owned(),
        };
        marks.push(instant(change.at_ns, &label, Paint::Purple));
    }
    let stalls: Vec<u64> = result.stalls.iter().map(|stall| stall.at_ns).collect();
    marks.extend(instants(
        &stalls,
        "stall",
        Paint::Orange,
        result.duration_ns,
    ));
    marks
}

/// One of the runs that share a time axis.
pub(super) struct MarkedRun<'a> {
    pub(super) result: &'a RunResult,
    pub(super) faults: &'a [Fault],
    pub(super) paint: Paint,
}

/// The marks of several runs on a shared axis that ends at `end`. An event common to all runs is marked once;
/// any other event takes the colour of its run.
pub(super) fn shared_marks(runs: &[MarkedRun<'_>], end: u64) -> Vec<Mark> {
    // Events within 1 % of the axis look simultaneous.
    let near = end as f64 / 100.0;
    let mut each: Vec<Vec<Mark>> = runs
        .iter()
        .map(|run| events(run.result, run.faults))
        .collect();
    let mut marks = Vec::new();
    if let Some((first, others)) = each.split_first_mut() {
        first.retain(|mark| {
            let is_match = |other: &Mark| is_equivalent(mark, other, near);
            let places = others.iter().map(|other| other.iter().position(is_match));
            let Some(places) = places.collect::<Option<Vec<usize>>>() else {
                return true;
            };
            for (other, place) in others.iter_mut().zip(places) {
                other.remove(place);
            }
            marks.push(mark.clone());
            false
        });
    }
    for (of_run, run) in each.into_iter().zip(runs) {
        let own = of_run.into_iter().map(|mark| Mark {
            paint: run.paint,
            ..mark
        });
        marks.extend(own);
    }
    marks
}

/// Whether two marks have the same label and nearly the same times.
fn is_equivalent(one: &Mark, other: &Mark, near: f64) -> bool {
    let is_near = |one: f64, other: f64| (one - other).abs() <= near;
    let ends = match (one.until, other.until) {
        (Some(one), Some(other)) => is_near(one, other),
        (None, None) => true,
        (Some(_), None) | (None, Some(_)) => false,
    };
    one.label == other.label && is_near(one.from, other.from) && ends
}

fn fault_marks(fault: &ActiveFault<'_>, end: u64) -> Vec<Mark> {
    let name = name_of(fault.fault);
    let band = fault.span.map(|(from, until)| Mark {
        from: from as f64,
        until: Some(until as f64),
        label: name.clone(),
        paint: Paint::Red,
    });
    // A rolling restart is labelled once, on its band.
    let name = if fault.fault.action == FaultAction::RollingRestart {
        ""
    } else {
        &name
    };
    let instants = instants(fault.timestamps, name, Paint::Red, end);
    band.into_iter().chain(instants).collect()
}

/// One mark per timestamp, or one per cluster of timestamps if there are many.
fn instants(at: &[u64], label: &str, paint: Paint, end: u64) -> Vec<Mark> {
    if at.len() <= MAX_INSTANTS {
        return at.iter().map(|at| instant(*at, label, paint)).collect();
    }
    let near = end / 50;
    let mut sorted = at.to_vec();
    sorted.sort_unstable();
    let clusters = sorted.chunk_by(|one, next| next - one <= near);
    let spans = clusters.map(|cluster| Mark {
        from: cluster[0] as f64,
        until: Some(cluster[cluster.len() - 1] as f64),
        label: label.to_owned(),
        paint,
    });
    spans.collect()
}

fn instant(at: u64, label: &str, paint: Paint) -> Mark {
    Mark {
        from: at as f64,
        until: None,
        label: label.to_owned(),
        paint,
    }
}

/// A short label for a fault.
pub(crate) fn name_of(fault: &Fault) -> String {
    let action = match fault.action {
        FaultAction::Drop if fault.refused => "refuse",
        FaultAction::Drop => "drop",
        FaultAction::Delay => "delay",
        FaultAction::Duplicate => "duplicate",
        FaultAction::Cut => "link cut",
        FaultAction::Hold => "link held",
        FaultAction::Slow => "slow link",
        FaultAction::Limit => "limited link",
        FaultAction::Kill => "server killed",
        FaultAction::Restart => "server restarted",
        FaultAction::LameDuck => "lame duck",
        FaultAction::RollingRestart => "rolling restart",
        FaultAction::PowerLoss => "power loss",
        FaultAction::Freeze => "server frozen",
        FaultAction::CutRoutes => "routes cut",
        FaultAction::HoldRoutes => "routes held",
        FaultAction::SlowRoutes => "slow routes",
        FaultAction::LimitRoutes => "limited routes",
        FaultAction::SlowDisk => "slow disk",
        FaultAction::HoldDisk => "disk held",
        FaultAction::StepDown => "step-down",
    };
    let frame = match fault.frame {
        None => return action.to_owned(),
        Some(FrameKind::Message) => "message",
        Some(FrameKind::Eob) => "end of batch",
        Some(FrameKind::Ping) => "ping",
        Some(FrameKind::FlowAck) => "flow ack",
        Some(FrameKind::Gap) => "gap",
        Some(FrameKind::FlowError) => "flow error",
        Some(FrameKind::PubAck) => "PubAck",
    };
    format!("{action} {frame}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::empty_record;
    use tidegate_observe::measure::LeaderChange;

    #[test]
    fn merges_dense_marks() {
        let few = instants(&[5, 1], "drop", Paint::Red, 100);
        assert_eq!(few.len(), 2);
        let early: Vec<u64> = (0..40).collect();
        let late: Vec<u64> = (500..540).collect();
        let many = instants(&[early, late].concat(), "drop", Paint::Red, 1_000);
        let spans: Vec<_> = many.iter().map(|mark| (mark.from, mark.until)).collect();
        assert_eq!(spans, [(0.0, Some(39.0)), (500.0, Some(539.0))]);
    }

    /// A 10 s run with leader changes at the given times.
    fn with_leaders(at_ms: &[u64]) -> RunResult {
        let mut record = empty_record();
        record.summary.duration_ns = 10_000_000_000;
        let changes = at_ms.iter().map(|at| LeaderChange {
            at_ns: at * 1_000_000,
            leader: None,
        });
        record.summary.leader_changes = changes.collect();
        RunResult::new(record)
    }

    #[test]
    fn frequent_leader_changes_share_a_label() {
        let labels = |changes: usize| {
            let mut result = with_leaders(&vec![1_000; changes]);
            result.leader_changes[1].leader = Some("n1".to_owned());
            of(&result, &[])
                .into_iter()
                .map(|mark| mark.label)
                .collect::<Vec<_>>()
        };
        assert_eq!(labels(2), ["no leader", "leader: n1"]);
        assert_eq!(labels(40)[..2], ["", "new leader"]);
        assert_eq!(labels(40).len(), 40);
    }

    #[test]
    fn shared_marks_are_drawn_once() {
        let (one, other) = (with_leaders(&[1_000, 5_000]), with_leaders(&[1_050, 7_000]));
        let marked = |result, paint| MarkedRun {
            result,
            faults: &[],
            paint,
        };
        let sides = [marked(&one, Paint::Blue), marked(&other, Paint::Orange)];
        let marks = shared_marks(&sides, 10_000_000_000);
        let drawn: Vec<_> = marks.iter().map(|mark| (mark.from, mark.paint)).collect();
        let expected = [
            (1e9, Paint::Purple),
            (5e9, Paint::Blue),
            (7e9, Paint::Orange),
        ];
        assert_eq!(drawn, expected);
        assert!(shared_marks(&[], 1).is_empty());
    }
}
