//! Runs the world in simulated time, measures it and checks `[expect]`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::Hash as _;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rand::RngExt as _;
use tidegate_core::machine::Time;
use tidegate_core::protocol::{Control, Finding, Outcome, Percentiles, Verdict};
use tidegate_core::seed::Seed;
use tidegate_core::units::Span;
use xxhash_rust::xxh3::Xxh3;

use crate::event::{Event, MessageId, Requeue};
use crate::plan::Plan;
use crate::world::World;
use crate::{Settings, narrate};

/// The diagram shows an excerpt of this many events before the first finding.
const HISTORY: usize = 2_000;
const SERIES_POINTS: usize = 200;
const COUNTERS: [&str; 7] = [
    "attempts",
    "failures",
    "returned",
    "redelivery_requests",
    "dead_letters",
    "pauses",
    "admitted_without_guarantee",
];
/// The maxima of `Broker::gauges`.
const PEAKS: [&str; 3] = ["peak_retrying", "peak_replay", "peak_unacked"];

/// Takes the earliest step until the world is at rest, stalls or fails, or `observe` breaks.
pub(crate) fn drive(
    settings: &Settings,
    seed: Seed,
    mut observe: impl FnMut(&World, Time, Vec<Event>) -> ControlFlow<()>,
) -> World {
    let mut world = World::new(settings);
    let mut random = seed.generator("jitter", 0);
    let network = &settings.network;
    let mut latency = || {
        network.latency.0 + Time::from_nanos(random.random_range(0..=network.jitter.0.as_nanos()))
    };
    let mut now = Time::ZERO;
    while let Some((at, step)) = world.earliest() {
        // A frame can be overdue, because it never overtakes a slower one.
        now = now.max(at);
        if now > settings.time_limit.0 {
            let unacked = world.judges.unacked().count();
            if unacked > 0 {
                let message = format!(
                    "{unacked} of {} entries are unacked at the time limit of {}",
                    world.plan.entries.len(),
                    settings.time_limit
                );
                Arc::make_mut(&mut world.judges).report(Finding::new(
                    Verdict::Failed,
                    "time-limit",
                    message,
                ));
            }
            break;
        }
        let events = world.take(now, step, &mut latency);
        if observe(&world, now, events).is_break()
            || world
                .judges
                .findings
                .iter()
                .any(|finding| finding.kind != Verdict::Violation)
        {
            break;
        }
    }
    world
}

pub(crate) fn simulate(settings: &Settings, seed: Seed, mut control: Control<'_>) -> Outcome {
    let mut recorder = Recorder::default();
    let (mut history, mut keeps_history, mut partial) = (VecDeque::new(), control.detailed, false);
    let world = drive(settings, seed, |world, now, events| {
        recorder.record(world, now, &events);
        if let Some(trace) = &mut control.trace {
            events
                .iter()
                .for_each(|event| trace(now, &narrate::line(&world.plan, event)));
        }
        if keeps_history {
            history.extend(events.into_iter().map(|event| (now, event)));
            history.drain(..history.len().saturating_sub(HISTORY));
            keeps_history = world.judges.findings.is_empty();
        }
        partial = control
            .stop
            .is_some_and(|stop| stop.load(Ordering::Relaxed));
        if partial {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
    let mut outcome = Outcome::new(world.judges.findings.clone(), settings.expect.verdict);
    outcome.partial = partial;
    let finding = outcome.findings.first().filter(|_| control.detailed);
    outcome.diagram =
        finding.map(|finding| narrate::diagram(&world.plan, history.make_contiguous(), finding));
    recorder.summarize(&world.plan, &mut outcome);
    recorder.measure_latency(&world.plan, control.detailed, &mut outcome);
    recorder.check_expectations(&world.plan, &mut outcome);
    outcome
}

#[derive(Default)]
struct Recorder {
    now: Time,
    hash: Xxh3,
    counters: BTreeMap<&'static str, u64>,
    peaks: [usize; 3],
    successes: Vec<MessageId>,
    /// When each message first succeeded or was dead-lettered.
    finished: BTreeMap<MessageId, Time>,
}

impl Recorder {
    fn record(&mut self, world: &World, now: Time, events: &[Event]) {
        self.now = now;
        for (peak, gauge) in self.peaks.iter_mut().zip(world.broker.gauges()) {
            *peak = gauge.max(*peak);
        }
        for event in events {
            (now, event).hash(&mut self.hash);
            if let Event::Succeeded(_, id) | Event::DeadLettered(_, id) = event {
                self.finished.entry(*id).or_insert(now);
            }
            let counter = match event {
                Event::Started(..) => "attempts",
                Event::Failed(..) => "failures",
                Event::Requeued(.., Requeue::Return) => "returned",
                Event::Requeued(.., Requeue::Request) => "redelivery_requests",
                Event::DeadLettered(..) => "dead_letters",
                Event::Paused(_) => "pauses",
                Event::AdmittedWithoutGuarantee(..) => "admitted_without_guarantee",
                Event::Succeeded(_, id) => {
                    self.successes.push(*id);
                    continue;
                }
                _ => continue,
            };
            *self.counters.entry(counter).or_default() += 1;
        }
    }

    fn summarize(&self, plan: &Plan, outcome: &mut Outcome) {
        let processed = self.successes.iter().collect::<BTreeSet<_>>().len();
        let sizes = [
            ("messages", plan.settings.message_count()),
            ("processed", processed),
            ("duplicates", self.successes.len() - processed),
        ];
        let sizes = PEAKS
            .into_iter()
            .zip(self.peaks)
            .chain(sizes)
            .map(|(name, size)| (name, size as u64));
        let counters = COUNTERS.map(|name| (name, self.counters.get(name).copied().unwrap_or(0)));
        outcome.totals = sizes
            .chain(counters)
            .map(|(name, total)| (name.to_owned(), total))
            .collect();
        outcome.throughput_per_second = self
            .finished
            .values()
            .max()
            .map(|end| processed as f64 / end.as_secs_f64());
        outcome.trace_hash = Some(format!("{:016x}", self.hash.digest()));
    }

    /// Latency runs from publish to completion. A message that never completes waits until the time
    /// limit; leaving it out would make a stalled run look fast.
    fn measure_latency(&self, plan: &Plan, with_series: bool, outcome: &mut Outcome) {
        let end = if outcome.partial {
            self.now
        } else {
            plan.settings.time_limit.0
        };
        let can_fail = |position: &usize| {
            plan.group(*position).fails > 0 || plan.outages(*position).next().is_some()
        };
        let failing_keys: BTreeSet<_> = (0..plan.entries.len())
            .filter(can_fail)
            .map(|position| plan.key(position))
            .collect();
        let (mut other, mut failing) = (Vec::new(), Vec::new());
        for (position, entry) in plan
            .entries
            .iter()
            .enumerate()
            .filter(|(_, entry)| entry.published <= end)
        {
            let samples = if failing_keys.contains(&plan.key(position)) {
                &mut failing
            } else {
                &mut other
            };
            for index in 0..plan.group(position).batch {
                let finished = self
                    .finished
                    .get(&MessageId { position, index })
                    .unwrap_or(&end);
                samples.push((
                    entry.published.as_nanos(),
                    finished.since(entry.published).as_nanos(),
                ));
            }
        }
        outcome.latency_ns = Percentiles::of(other.iter().map(|(_, latency)| *latency).collect());
        for (label, samples) in [("failing keys", failing), ("other keys", other)] {
            if with_series && samples.windows(2).any(|pair| pair[0].0 != pair[1].0) {
                let slices = samples.chunks(samples.len().div_ceil(SERIES_POINTS));
                let slowest = slices
                    .filter_map(|slice| slice.iter().copied().max_by_key(|(_, latency)| *latency));
                outcome.series.push((label.to_owned(), slowest.collect()));
            }
        }
    }

    fn check_expectations(
        &self,
        plan: &Plan,
        Outcome {
            findings,
            totals,
            latency_ns,
            unmet,
            ..
        }: &mut Outcome,
    ) {
        let expect = &plan.settings.expect;
        let silent = expect
            .judges
            .iter()
            .filter(|judge| findings.iter().all(|finding| finding.judge != **judge));
        unmet.extend(silent.map(|judge| format!("judge {judge} reported nothing")));
        if let Some(expected) = &expect.order {
            let order: Vec<_> = self
                .successes
                .iter()
                .map(|id| plan.message_name(*id))
                .collect();
            if expected
                .replace(',', " ")
                .split_whitespace()
                .ne(order.iter().map(String::as_str))
            {
                unmet.push(format!(
                    "order is \"{:.200}\", expected \"{expected:.200}\"",
                    order.join(" ")
                ));
            }
        }
        for (name, expected) in [
            ("returned", expect.returned),
            ("dead_letters", expect.dead_letters),
            ("duplicates", expect.duplicates),
            ("peak_retrying", expect.peak_retrying),
        ] {
            let total = totals[name];
            unmet.extend(
                expected
                    .filter(|expected| *expected != total)
                    .map(|expected| format!("{name} is {total}, expected {expected}")),
            );
        }
        let highest = latency_ns.map(|latency| Span(Time::from_nanos(latency.max)));
        let too_low = expect
            .other_keys_latency_min
            .filter(|min| highest.is_none_or(|highest| highest < *min));
        let too_high = expect
            .other_keys_latency_max
            .filter(|max| highest.is_none_or(|highest| highest > *max));
        for (relation, bound) in [("at least", too_low), ("at most", too_high)] {
            let highest =
                highest.map_or_else(|| "unknown".to_owned(), |highest| highest.to_string());
            unmet.extend(bound.map(|bound| {
                format!(
                    "the highest latency of other keys is {highest}, expected {relation} {bound}"
                )
            }));
        }
    }
}
