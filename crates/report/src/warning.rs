//! Warnings: the ways in which a run did not do, or did not measure, what was asked.

use tidegate_model::batch::plain::STALLED;
use tidegate_model::nats::header::MESSAGE_ID;
use tidegate_observe::measure::GeneratorStats;
use tidegate_scenario::facade::Publishers;
use tidegate_scenario::{Fault, Warning};

use crate::load::ScheduleMiss;
use crate::overflow::{ingest_queue_full, window_exceeds_queue};
use crate::text::{count, duration, percent};
use crate::{RunResult, World};

/// The codes that fail a run from scenario format 2 on.
pub(crate) const SEVERE: [&str; 2] = [Warning::LOAD_NOT_CARRIED, Warning::ACKNOWLEDGED_LOSS];

impl RunResult {
    /// Adds a warning. There is one per code, so a second message is appended to the first.
    pub fn warn(&mut self, code: &str, message: impl Into<String>) {
        let message = message.into();
        match self.warnings.iter_mut().find(|known| known.code == code) {
            Some(known) => known.message = format!("{}; {message}", known.message),
            None => self.warnings.push(Warning::new(code, message)),
        }
    }

    /// Warns if the busiest simulated publisher thread, with this `utilisation` from 0 to 1, may have
    /// limited the run.
    pub fn check_publisher_thread(&mut self, utilisation: f64) {
        if utilisation >= crate::usage::SATURATED {
            let message = format!(
                "a simulated publisher thread was busy {} of the time, so the result may show the \
                 client's limit instead of the servers'; spread the load over more publishers or threads",
                percent(utilisation)
            );
            self.warn(Warning::PUBLISHER_SATURATED, message);
        }
    }

    /// Restates the warning about faults without effect, with the names of the scenario's own `faults`.
    pub(crate) fn name_idle_faults(&mut self, faults: &[Fault]) {
        let (Some(stated), Some(named)) = (fault_without_effect(self), idle_faults(self, faults))
        else {
            return;
        };
        for warning in &mut self.warnings {
            warning.message = warning.message.replace(&stated, &named);
        }
    }

    /// Whether the run has a warning with this code.
    pub fn has_warning(&self, code: &str) -> bool {
        self.warnings.iter().any(|warning| warning.code == code)
    }

    /// Records why workers or threads were lost or stopped, if any were, and withdraws the figures that
    /// assume the whole load.
    pub fn note_lost_generators(&mut self, reasons: &[String]) {
        let Some(reasons) = listed(reasons.iter().cloned()) else {
            return;
        };
        self.warnings
            .retain(|warning| warning.code != Warning::NOTHING_MEASURED);
        self.warnings
            .insert(0, Warning::new(Warning::GENERATOR_LOST, reasons));
        (self.offered_per_second, self.fairness) = (None, None);
        for group in &mut self.groups {
            group.fairness = None;
        }
    }

    /// Adds what the read-back of a live run could not verify. Like a severe warning, `not-verified` fails a complete run.
    pub fn note_unverified(&mut self, warnings: &[Warning]) {
        for warning in warnings {
            self.warn(&warning.code, &warning.message);
        }
        if !self.partial {
            self.fail_on(|code| code == Warning::NOT_VERIFIED);
        }
    }

    /// Turns every warning that `expect.warnings` does not permit into an unmet expectation.
    pub fn fail_on_warnings(&mut self) {
        self.fail_on(|_| true);
    }

    pub(crate) fn fail_on(&mut self, fails: impl Fn(&str) -> bool) {
        for warning in &self.warnings {
            let is_permitted = self.config.expect.warnings.contains(&warning.code);
            let unmet = warning.to_string();
            if fails(&warning.code) && !is_permitted && !self.unmet.contains(&unmet) {
                self.unmet.push(unmet);
                self.expected = false;
            }
        }
    }
}

/// The warnings of a run: at most one per code, most serious first.
pub(crate) fn detect(run: &RunResult) -> Vec<Warning> {
    let generator = run.generator.as_ref().and_then(GeneratorStats::objection);
    [
        (Warning::ACKNOWLEDGED_LOSS, acknowledged_loss(run)),
        (Warning::LOAD_NOT_CARRIED, load_not_carried(run)),
        (Warning::INGEST_QUEUE_FULL, ingest_queue_full(run)),
        (Warning::UNACKNOWLEDGED_LOSS, unacknowledged_loss(run)),
        (
            Warning::CONSUMERS_BEHIND,
            crate::consumers::lagging_group(run),
        ),
        (Warning::NOTHING_MEASURED, nothing_measured(run)),
        (Warning::GENERATOR_SATURATED, generator),
        (Warning::FAULT_WITHOUT_EFFECT, fault_without_effect(run)),
        (Warning::LOAD_CUT_SHORT, load_cut_short(run)),
        (Warning::PUBLISH_STALLED, publish_stalled(run)),
        (Warning::WINDOW_EXCEEDS_QUEUE, window_exceeds_queue(run)),
    ]
    .into_iter()
    .filter_map(|(code, message)| Some(Warning::new(code, message?)))
    .collect()
}

/// `90 of 100 offered messages (90 %)`.
fn part_of(part: u64, whole: u64, kind: &str) -> String {
    let share = percent(part as f64 / whole.max(1) as f64);
    format!(
        "{} of {} {kind} messages ({share})",
        count(part),
        count(whole)
    )
}

/// The first three findings, and the number of others.
fn listed(mut findings: impl Iterator<Item = String>) -> Option<String> {
    let first = findings.by_ref().take(3).collect::<Vec<_>>().join("; ");
    match findings.count() {
        0 => (!first.is_empty()).then_some(first),
        more => Some(format!("{first}; and {more} more")),
    }
}

fn load_not_carried(run: &RunResult) -> Option<String> {
    Some(match run.schedule_miss()? {
        ScheduleMiss::Unsent { unsent, offered } => format!(
            "{} were never sent, so the latencies understate the delay",
            part_of(unsent, offered, "offered")
        ),
        ScheduleMiss::Late { lag_ns } => format!(
            "publishers could not sustain the offered rate and finished {} behind schedule",
            duration(lag_ns)
        ),
        ScheduleMiss::Queued { drain_ns } => format!(
            "messages piled up in flight throughout the run, and the last was acknowledged {} after the load had ended",
            duration(drain_ns)
        ),
    })
}

/// After a power loss only a lower bound is known: the loss in excess of all unacknowledged messages.
fn acknowledged_lost(run: &RunResult) -> u64 {
    let totals = &run.totals;
    let unacknowledged = totals.published.saturating_sub(totals.acknowledged);
    let at_least = totals.lost.unwrap_or(0).saturating_sub(unacknowledged);
    totals.acknowledged_lost.unwrap_or(at_least)
}

fn acknowledged_loss(run: &RunResult) -> Option<String> {
    let lost = acknowledged_lost(run);
    let bound = run.totals.acknowledged_lost.map_or("at least ", |_| "");
    (lost > 0).then(|| {
        format!(
            "{bound}{} were lost",
            part_of(lost, run.totals.acknowledged, "acknowledged")
        )
    })
}

fn unacknowledged_loss(run: &RunResult) -> Option<String> {
    let totals = &run.totals;
    let lost = totals.lost.map_or(totals.missing, |lost| {
        lost.saturating_sub(acknowledged_lost(run))
    });
    let detail = match (totals.lost, totals.acknowledged_lost) {
        (None, _) => "reported missing",
        _ if run.is_fire_and_forget() => "lost; fire-and-forget publishers are not notified",
        _ if repeats_message_ids(run) => "lost, or dropped as duplicates of a repeated message ID",
        (_, None) => "lost and may not have been acknowledged",
        (_, Some(_)) => "lost without being acknowledged",
    };
    (lost > 0).then(|| {
        format!(
            "{} were {detail}",
            part_of(lost, totals.published, "published")
        )
    })
}

/// Unlike the simulator, a read-back cannot distinguish deduplication from loss.
fn repeats_message_ids(run: &RunResult) -> bool {
    let mut rules = run
        .config
        .publishers
        .iter()
        .flat_map(|group| &group.headers);
    run.world == World::Live && rules.any(|rule| rule.name == MESSAGE_ID)
}

fn nothing_measured(run: &RunResult) -> Option<String> {
    let has_latency = run.latency().count > 0;
    let reason = if run.totals.published == 0 {
        "no message was published"
    } else if !has_latency && run.throughput.published_per_second == 0.0 {
        "no message was published in the measurement window; shorten `warm_up` or run for longer"
    } else if !has_latency && !run.is_fire_and_forget() {
        "no message in the measurement window was acknowledged"
    } else if !run.config.probes.is_empty() && run.api_calls.values().all(|calls| calls.asked == 0)
    {
        "no API probe was sent in the measurement window"
    } else if run.consumers.iter().any(|group| group.delivered == 0) {
        "a consumer group received no message; check its filter"
    } else {
        return None;
    };
    Some(reason.to_owned())
}

fn fault_without_effect(run: &RunResult) -> Option<String> {
    idle_faults(run, &run.scenario_faults())
}

fn idle_faults(run: &RunResult, faults: &[Fault]) -> Option<String> {
    let end = run.window.until_ns;
    // After the last batch, a fault can still affect probes and stored messages.
    let matters_later =
        !run.config.probes.is_empty() || run.totals.lost.is_some_and(|lost| lost > 0);
    listed(faults.iter().enumerate().filter_map(|(index, fault)| {
        let times = run
            .faults
            .iter()
            .find(|times| times.fault as usize == index);
        let what = match (
            times.and_then(|times| times.at_ns.first()),
            fault.start_time(),
        ) {
            (None, Some(from)) if from.0.as_nanos() >= end => {
                format!(
                    "never fired: it was due at {from}, but the load ended at {}",
                    duration(end)
                )
            }
            (None, _) => "never fired".to_owned(),
            (Some(at), Some(_)) if *at > end && !matters_later => {
                format!("fired after the load had ended at {}", duration(end))
            }
            (Some(_), _) => return None,
        };
        Some(format!("fault {index} ({}) {what}", fault.word()))
    }))
}

fn load_cut_short(run: &RunResult) -> Option<String> {
    listed(run.measured_groups().filter_map(|(measured, settings)| {
        let [group] = settings else { return None };
        let limit = u64::from(group.count) * u64::from(group.messages);
        // From format 2 on, only a limit that the file states can override `stop` or a replay file.
        let is_stated = run.config.format >= 2 && (group.stop.is_some() || group.timestamps.is_some());
        if group.batches != 1 || measured.published < limit || is_stated {
            return None;
        }
        let end = run.last_sent_ns(measured);
        Some(format!(
            "group \"{}\" ended at {}, before {}, because of `messages = {}` and the default `batches = 1`; \
             set `batches = 0` with `stop`, or raise `messages`",
            group.name,
            duration(end),
            unreached(group, end)?,
            group.messages
        ))
    }))
}

/// The part of a group's schedule that was still ahead when it ended at `end_ns`.
fn unreached(group: &Publishers, end_ns: u64) -> Option<String> {
    let interval = group
        .rate_per_second
        .map_or(0.0, |rate| f64::from(group.burst) / rate * 1e9);
    let is_ahead = |ns: u64| end_ns as f64 + interval < 0.95 * ns as f64;
    if let Some(stop) = group.stop {
        return is_ahead(stop.0.as_nanos()).then(|| format!("`stop = \"{stop}\"`"));
    }
    if group.messages != Publishers::default().messages {
        return None;
    }
    let last = group.rates.last()?;
    is_ahead(group.start.0.as_nanos() + last.at.0.as_nanos())
        .then(|| "its last rate change".to_owned())
}

fn publish_stalled(run: &RunResult) -> Option<String> {
    let calls = run.totals.errors.get(&STALLED)?;
    Some(format!(
        "{} publish calls found their window full for the whole `stall_wait`, where nats.go returns \"stalled with too \
         many outstanding async published messages\" and does not send the message; these publishers repeated the \
         call, and yours must too, or use a longer stall wait",
        count(*calls)
    ))
}
