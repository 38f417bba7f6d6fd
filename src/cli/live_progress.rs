//! The progress display of a live run: a bar, and the measurements of each second.
//!
//! It has its own thread, so it keeps updating during a stall and a slow terminal cannot delay the load.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Mutex, PoisonError};

use clap::ValueEnum;
use indicatif::ProgressBar;

use super::{print, progress};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::load::Plan;
use tidegate_live::progress::{Meter, Totals};
use tidegate_observe::measure::LatencyHistogram;
use tidegate_report::text::{count, duration, short};
use tidegate_scenario::{Arrival, Config, FaultAction, Publishers};

const BAR_STEPS: u64 = 1_000;
const SECOND: Time = Time::from_secs(1);

/// The bar on screen. It is global because the log callback of a run is a function pointer.
static BAR: Mutex<Option<ProgressBar>> = Mutex::new(None);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Mode {
    /// A bar if stderr is a terminal
    Auto,
    /// One line per second, for logs
    Plain,
    /// No progress
    None,
}

/// Calls `run` with the observer that feeds the display. If the display is hidden, that is `meter`, if any.
pub(super) fn show<T>(
    mode: Mode,
    config: &Config,
    meter: Option<Meter>,
    run: impl FnOnce(Option<&Meter>) -> T,
) -> T {
    if mode == Mode::None || (mode == Mode::Auto && !progress::can_draw()) {
        return run(meter.as_ref());
    }
    let bar = progress::bar(mode == Mode::Auto);
    progress::set_template(&bar, "{wide_bar} {percent:>3}% {prefix}\n{msg}");
    bar.set_length(BAR_STEPS);
    bar.set_prefix("connecting");
    *BAR.lock().unwrap_or_else(PoisonError::into_inner) = Some(bar.clone());
    let meter = meter.unwrap_or_default();
    let result = std::thread::scope(|scope| {
        let (_running, ended) = mpsc::channel();
        let (bar, meter) = (&bar, &meter);
        scope.spawn(move || display(config, meter, bar, &ended));
        run(Some(meter))
    });
    bar.finish_and_clear();
    result
}

/// Prints a status message above the bar.
pub(super) fn note(text: &str) {
    match &*BAR.lock().unwrap_or_else(PoisonError::into_inner) {
        Some(bar) => bar.suspend(|| print::note(text)),
        None => print::note(text),
    }
}

fn display(config: &Config, meter: &Meter, bar: &ProgressBar, ended: &Receiver<()>) {
    let mut status = Status::new(config);
    let (mut start, mut next) = (Time::NEVER, SECOND);
    let mut measurements = String::new();
    while ended.recv_timeout(progress::REDRAW_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let totals = meter.totals();
        let Some(at) = totals.at else { continue };
        // Events are buffered, so the least delayed one gives the best estimate of the start.
        let elapsed = Time::from_nanos(bar.elapsed().as_nanos() as u64);
        start = start.min(elapsed.since(at));
        let now = elapsed.since(start);
        let (fraction, position) = status.position(now, &totals);
        if now >= next {
            next = Time::from_secs(now.as_secs_f64() as u64 + 1);
            measurements = status.interval(now, &totals, meter.take_latency().as_ref());
            if bar.is_hidden() {
                print::log(&format!(
                    "{:3.0}% {position}{}",
                    fraction * 100.0,
                    measurements.replace('\n', "  ")
                ));
            }
        }
        bar.set_position((fraction * BAR_STEPS as f64) as u64);
        bar.set_prefix(position);
        bar.set_message(measurements.trim_start().to_owned());
    }
}

/// Turns the totals of a run into text.
struct Status<'a> {
    config: &'a Config,
    /// The schedule of each publisher, if all of them are open-loop.
    plans: Vec<Plan>,
    /// When the last publisher stops at the latest.
    end: Time,
    /// The messages of the whole run; `u64::MAX` if only time limits it.
    messages: u64,
    /// The end of the previous interval, and the messages offered and acknowledged until then.
    previous: (Time, u64, u64),
}

impl<'a> Status<'a> {
    fn new(config: &'a Config) -> Self {
        let groups = || config.publishers.iter();
        let last_stop = |group: &Publishers| {
            let stagger = group.stop_stagger.0.as_nanos() * u64::from(group.count - 1);
            group
                .stop
                .map_or(Time::NEVER, |stop| stop.0 + Time::from_nanos(stagger))
        };
        let end = groups()
            .map(last_stop)
            .fold(Time::ZERO, Time::max)
            .min(config.time_limit.0);
        let plans = if groups().any(|group| group.arrival == Arrival::Closed) {
            Vec::new()
        } else {
            mean_schedule(config)
        };
        let quota = |group: &Publishers| match u64::from(group.batches) * u64::from(group.messages)
        {
            0 => u64::MAX,
            each => each.saturating_mul(group.count.into()),
        };
        let mut messages = groups().map(quota).fold(0, u64::saturating_add);
        if groups().all(|group| group.arrival == Arrival::Replay && group.stop.is_none()) {
            messages = plans.iter().map(|plan| plan.withheld(end)).sum();
        }
        Self {
            config,
            plans,
            end,
            messages,
            previous: (Time::ZERO, 0, 0),
        }
    }

    /// The completed fraction of the current phase, measured against the limit that will end it first.
    fn position(&self, now: Time, totals: &Totals) -> (f64, String) {
        let messages = |done: u64, all: u64, verb: &str| {
            (
                done as f64 / all.max(1) as f64,
                format!("{}/{} {verb}", count(done), count(all)),
            )
        };
        let (now, end) = (now.as_secs_f64(), self.end.as_secs_f64());
        let (fraction, text) = match messages(totals.sent, self.messages, "sent") {
            _ if totals.verified > 0 => messages(totals.verified, totals.sent, "verified"),
            (fraction, text) if fraction > now / end => (fraction, text),
            _ => (now / end, format!("{:.0}/{:.0} s", now.floor(), end.ceil())),
        };
        (fraction.min(1.0), text)
    }

    /// The measurements since the previous call, as two lines that each follow a line break.
    fn interval(
        &mut self,
        now: Time,
        totals: &Totals,
        latency: Option<&LatencyHistogram>,
    ) -> String {
        if totals.finished == self.config.publisher_count() {
            return String::new();
        }
        // The totals are complete up to their latest event. During a stall there is no recent one.
        let recent = |at: &Time| *at > self.previous.0 && now.since(*at) < Time::from_millis(250);
        let until = totals.at.filter(recent).unwrap_or(now);
        let (label, offered) = match &self.plans[..] {
            [] => ("sent", totals.sent),
            plans => (
                "offered",
                plans.iter().map(|plan| plan.withheld(until)).sum(),
            ),
        };
        let (since, offered_before, acked_before) =
            std::mem::replace(&mut self.previous, (until, offered, totals.acked));
        let rate = |messages: u64| short(messages as f64 / until.since(since).as_secs_f64());
        let or_dash = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
        let quantile = |at| or_dash(latency.map(|latency| duration(latency.value_at_quantile(at))));
        let faults = totals
            .faults
            .iter()
            .filter_map(|index| self.config.faults.get(*index as usize));
        // A step-down is instantaneous and never heals, so it is shown briefly.
        let faults = faults.filter(|fault| {
            (fault.action != FaultAction::StepDown && !fault.refused)
                || fault
                    .start_time()
                    .is_some_and(|from| from.0 + SECOND > since)
        });
        let faults: Vec<_> = faults.map(|fault| fault.action.word()).collect();
        format!(
            "\n{label} {}/s  acked {}/s  p50 {}  p99 {}\nflow {}  gaps {}  errors {}  faults {}",
            rate(offered.saturating_sub(offered_before)),
            rate(totals.acked - acked_before),
            quantile(0.5),
            quantile(0.99),
            or_dash((totals.flow > 0).then(|| totals.flow.to_string())),
            count(totals.gaps),
            count(totals.errors),
            or_dash((!faults.is_empty()).then(|| faults.join(","))),
        )
    }
}

/// Plans that never send, so what they withhold is the offered load. Poisson arrivals are replaced by
/// their mean rate, which needs no sampling.
fn mean_schedule(config: &Config) -> Vec<Plan> {
    let mut config = config.clone();
    for group in &mut config.publishers {
        if group.arrival == Arrival::Poisson {
            group.arrival = Arrival::Constant;
        }
    }
    Plan::all(&config, Seed(0)).map(|(plan, _)| plan).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RunOptions, Target};
    use tidegate_scenario::Spec;

    fn scenario(group: &str) -> Spec {
        Spec::parse("test", &format!("[[publishers]]\n{group}")).unwrap()
    }

    #[test]
    fn the_bar_follows_the_limit_that_ends_the_run() {
        let mut totals = Totals::default();
        totals.sent = 100;
        for (group, fraction, text) in [
            ("stop = '10s'", 0.2, "2/10 s"),
            ("count = 2\nmessages = 200", 0.25, "100/400 sent"),
            ("messages = 200\nstop = '10s'", 0.5, "100/200 sent"),
            ("count = 3\nstop = '2s'\nstop_stagger = '1s'", 0.5, "2/4 s"),
        ] {
            let position =
                Status::new(&scenario(group).config).position(Time::from_secs(2), &totals);
            assert_eq!(position, (fraction, text.to_owned()));
        }
    }

    #[test]
    fn load_is_still_offered_during_a_stall() {
        let scenario = scenario(
            "count = 2\narrival = 'poisson'\nrate_per_second = 250\nstop = '9s'\n\
             [[faults]]\naction = 'hold'\nfrom = '0s'\nuntil = '5s'",
        );
        let (mut status, mut totals) = (Status::new(&scenario.config), Totals::default());
        totals.faults.insert(0);
        status.interval(SECOND, &totals, None);
        assert_eq!(
            status.interval(Time::from_secs(2), &totals, None),
            "\noffered 500/s  acked 0/s  p50 -  p99 -\nflow -  gaps 0  errors 0  faults hold"
        );
    }

    #[test]
    fn the_meter_does_not_count_lost_messages_as_acked() {
        let scenario = scenario(
            "messages = 1000\nflow = 10\ngap = 'ok'\n[network]\nlatency = '5ms'\n\
             [[faults]]\naction = 'drop'\nframe = 'message'\nnth = 55\ncount = 3",
        );
        let mut meter = Meter::default();
        crate::run::run(
            &scenario,
            Target::Simulator,
            RunOptions::default().observer(&mut meter),
        )
        .unwrap();
        let Totals {
            sent,
            acked,
            gaps,
            errors,
            flow,
            ..
        } = meter.totals();
        assert_eq!((sent, acked, gaps, errors, flow), (1_000, 997, 1, 0, 10));
        assert_eq!(
            meter.take_latency().unwrap().value_at_quantile(0.5) / 1_000_000,
            10
        );
        assert!(meter.take_latency().is_none());
    }
}
