//! When each fault was active: as recorded, or failing that, as configured.

use super::RunResult;
use tidegate_observe::measure::FaultTimes;
use tidegate_scenario::{Fault, FaultAction};

/// A fault that fired.
pub(super) struct ActiveFault<'r> {
    /// The fault's zero-based index in the scenario.
    pub(super) number: u32,
    pub(super) fault: &'r Fault,
    /// Its first timestamps. Empty for a lasting fault, except for the steps of a rolling restart.
    pub(super) timestamps: &'r [u64],
    /// The period for which it lasted, or kept firing after those timestamps.
    pub(super) span: Option<(u64, u64)>,
}

/// Those of the scenario's `faults` that fired, in the order of the file.
pub(super) fn active_faults<'r>(
    result: &'r RunResult,
    faults: &'r [Fault],
) -> Vec<ActiveFault<'r>> {
    let fired = result.faults.iter().filter_map(|times| {
        let fault = faults.get(times.fault as usize)?;
        let first = *times.at_ns.first()?;
        let lasts = fault.frame.is_none() && fault.action != FaultAction::StepDown;
        let span = if lasts {
            Some((first, end_time(fault, times, result.duration_ns)))
        } else {
            let last = *times.at_ns.last()?;
            let more = times.count > times.at_ns.len() as u64;
            (more && times.last_ns > last).then_some((last, times.last_ns))
        };
        let in_steps = !lasts || fault.action == FaultAction::RollingRestart;
        Some(ActiveFault {
            number: times.fault,
            fault,
            timestamps: if in_steps { &times.at_ns } else { &[] },
            span,
        })
    });
    fired.collect()
}

/// When a lasting fault ended, capped at the end of the run.
fn end_time(fault: &Fault, times: &FaultTimes, end: u64) -> u64 {
    let planned = match fault.down_for {
        // The time at which the last server came back up.
        Some(down_for) => Some(times.last_ns.saturating_add(down_for.0.as_nanos())),
        None => fault.end_time().map(|until| until.0.as_nanos()),
    };
    times.over_ns.or(planned).map_or(end, |over| over.min(end))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::empty_record;

    /// The activity of a fault that fired at `times` in a 10 s run.
    fn activity(fault: serde_json::Value, times: FaultTimes) -> (Vec<u64>, Option<(u64, u64)>) {
        let mut record = empty_record();
        record.settings.faults = vec![serde_json::from_value(fault).unwrap()];
        record.summary.duration_ns = 10_000_000_000;
        record.summary.faults = vec![times];
        let result = RunResult::new(record);
        let faults = result.scenario_faults();
        let all = active_faults(&result, &faults);
        (all[0].timestamps.to_vec(), all[0].span)
    }

    #[test]
    fn fault_end_falls_back_to_scenario_then_run() {
        let times = |over_ns| FaultTimes {
            count: 1,
            at_ns: vec![2_000_000_001],
            last_ns: 2_000_000_001,
            over_ns,
            ..FaultTimes::default()
        };
        let kill = json!({ "action": "kill", "from": "2s", "until": "5s" });
        let for_good = json!({ "action": "kill", "from": "2s" });
        for (fault, over_ns, until) in [
            (&kill, Some(5_000_000_007), 5_000_000_007),
            (&kill, None, 5_000_000_000),
            (&for_good, None, 10_000_000_000),
        ] {
            let (timestamps, span) = activity(fault.clone(), times(over_ns));
            assert_eq!((timestamps, span), (vec![], Some((2_000_000_001, until))));
        }
    }

    #[test]
    fn rolling_restart_is_interval_with_steps() {
        let times = FaultTimes {
            count: 3,
            at_ns: vec![1_000_000_000, 2_000_000_000],
            last_ns: 3_000_000_000,
            ..FaultTimes::default()
        };
        let rolling = json!({ "action": "rolling-restart", "from": "1s", "down_for": "500ms" });
        let (steps, span) = activity(rolling, times.clone());
        assert_eq!(steps, times.at_ns);
        assert_eq!(span, Some((1_000_000_000, 3_500_000_000)));
        let drop = json!({ "action": "drop", "frame": "flow-ack", "count": 3 });
        let (timestamps, rest) = activity(drop, times.clone());
        assert_eq!(timestamps, times.at_ns);
        assert_eq!(rest, Some((2_000_000_000, 3_000_000_000)));
        let step_down = json!({ "action": "step-down", "from": "1s" });
        let once = FaultTimes { count: 2, ..times };
        assert_eq!(activity(step_down, once).1, None);
    }
}
