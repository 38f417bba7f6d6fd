//! Offered against achieved load, and the flow that the server granted.

use tidegate_observe::measure::{Distribution, GroupSummary, latency_histogram, rounded};
use tidegate_scenario::facade::Publishers;
use tidegate_scenario::{Arrival, ClientKind};

use crate::burst_queue::BurstQueue;
use crate::server_queue::ServerQueue;
use crate::{RunResult, World};

/// A final backlog of up to this fraction of the load is not overload.
const BACKLOG_FRACTION: f64 = 0.01;
/// Nor is one of this many messages.
const BACKLOG_MESSAGES: u64 = 10;
/// Nor one of this many round trips: committing a batch and opening the next takes two.
const BACKLOG_ROUND_TRIPS: f64 = 4.0;
/// The delay that the operating system's scheduler may add at the end of a live run.
const LIVE_JITTER_NS: f64 = 100e6;

/// How open-loop publishers failed to keep to their schedule.
#[derive(Clone, Copy)]
pub(crate) enum ScheduleMiss {
    /// Messages were still in the backlog when publishing stopped.
    Unsent { unsent: u64, offered: u64 },
    /// The last message was sent long after it was due.
    Late { lag_ns: u64 },
    /// The messages were sent in time, but the last was acknowledged long after that.
    Queued { drain_ns: u64 },
}

fn is_open(group: &Publishers) -> bool {
    group.arrival != Arrival::Closed
}

impl RunResult {
    /// The total rate offered by open-loop publishers; the mean if it varies. `None` for closed loops.
    pub const fn offered_per_second(&self) -> Option<f64> {
        self.offered_per_second
    }

    /// The typical flow granted by the server: the median over the measurement window. `None` without
    /// flow acks.
    pub const fn granted_flow(&self) -> Option<f64> {
        self.granted_flow
    }

    /// The acknowledged rate to compare with [`Self::offered_per_second`]: closed-loop groups count
    /// only if there are no others. `None` if no ack was measured.
    pub fn achieved_per_second(&self) -> Option<f64> {
        let rate = self.throughput.messages_per_second - self.background_per_second();
        (self.latency().count > 0).then(|| rounded(rate.max(0.0), 3))
    }

    /// Whether no publisher asks for acks.
    pub(crate) fn is_fire_and_forget(&self) -> bool {
        let mut groups = self.config.publishers.iter();
        groups.all(|group| group.client == ClientKind::Publish)
    }

    /// Each measured group with its settings. The last one covers all remaining groups of the file.
    pub(crate) fn measured_groups(&self) -> impl Iterator<Item = (&GroupSummary, &[Publishers])> {
        self.groups.iter().enumerate().filter_map(|(index, group)| {
            let settings = if index + 1 == self.groups.len() {
                self.config.publishers.get(index..)
            } else {
                self.config.publishers.get(index..=index)
            };
            Some((group, settings?))
        })
    }

    fn open_groups(&self) -> impl Iterator<Item = (&GroupSummary, &[Publishers])> {
        self.measured_groups()
            .filter(|(_, settings)| settings.iter().any(is_open))
    }

    /// The part of the throughput that comes from closed-loop groups running alongside open-loop ones. It is over the
    /// whole window, unlike the groups' own rates.
    fn background_per_second(&self) -> f64 {
        let seconds = self.window.seconds();
        if seconds == 0.0 {
            return 0.0;
        }
        self.measured_groups()
            .filter(|(_, settings)| self.is_open_loop() && !settings.iter().any(is_open))
            .map(|(group, _)| rounded(group.ack_latency_ns.count as f64 / seconds, 3))
            .sum()
    }

    fn open_loop_published(&self) -> u64 {
        self.open_groups()
            .map(|(group, _)| group.published)
            .fold(0, u64::saturating_add)
    }

    /// The response time of the open-loop groups, if there are closed-loop groups as well.
    pub(crate) fn open_loop_response_time(&self) -> Option<Distribution> {
        if !(1..self.groups.len()).contains(&self.open_groups().count()) {
            return None;
        }
        let mut all = latency_histogram();
        for (group, _) in self.open_groups() {
            all.add(group.response_time_ns.histogram().ok()?).ok()?;
        }
        Some(Distribution::of(&all))
    }

    /// Combines the groups' times until stored. Like [`RunResult::latency`], it covers the open-loop groups if there
    /// are any. `None` if no message was timed.
    pub(crate) fn stored_latency(&self, mut by_group: Vec<Distribution>) -> Option<Distribution> {
        if by_group.len() == 1 {
            return by_group.pop().filter(|only| only.count > 0);
        }
        let mut all = latency_histogram();
        for ((_, settings), stored) in self.measured_groups().zip(by_group) {
            if settings.iter().any(is_open) || !self.is_open_loop() {
                all.add(stored.histogram().ok()?).ok()?;
            }
        }
        (!all.is_empty()).then(|| Distribution::of(&all))
    }

    /// When a group sent its last message, or failing that, when the last batch of the run ended.
    pub(crate) fn last_sent_ns(&self, group: &GroupSummary) -> u64 {
        group.last_sent_ns.unwrap_or(self.window.until_ns)
    }

    /// How far behind schedule a group finished; estimated for results that did not record it.
    pub(crate) fn final_lag_ns(&self, group: &GroupSummary) -> u64 {
        let (response, ack) = (&self.series.response_time_ns, &self.series.ack_latency_ns);
        let mut buckets = response.max.iter().zip(&ack.max).rev();
        group
            .final_lag_ns
            .or_else(|| {
                buckets.find_map(|(response, ack)| Some((*response)?.saturating_sub((*ack)?)))
            })
            .unwrap_or_else(|| {
                group
                    .response_time_ns
                    .p50
                    .saturating_sub(group.ack_latency_ns.p50)
            })
    }

    /// From the start of the first open-loop group to the end of publishing.
    fn load_duration_ns(&self) -> u64 {
        let open = self.config.publishers.iter().filter(|group| is_open(group));
        let start = open.map(|group| group.start.0.as_nanos()).min();
        self.window.until_ns.saturating_sub(start.unwrap_or(0))
    }

    /// Whether the run ended with a significant backlog. One that was cleared earlier shows in the
    /// response time only.
    pub(crate) fn schedule_miss(&self) -> Option<ScheduleMiss> {
        if !self.is_open_loop() {
            return None;
        }
        let round_trips = BACKLOG_ROUND_TRIPS * self.ack_latency_ns.min as f64;
        let slack_ns = match self.world {
            World::Sim => round_trips,
            World::Live => round_trips.max(LIVE_JITTER_NS),
        };
        let unsent = self.totals.offered.saturating_sub(self.totals.published);
        let offered = self.open_loop_published().saturating_add(unsent);
        let groups = self.config.publishers.iter();
        let last_bursts: u64 = groups
            .map(|group| u64::from(group.count) * u64::from(group.burst.saturating_sub(1)))
            .sum();
        let sent_share = self.open_loop_published().max(1) as f64 / offered.max(1) as f64;
        let burst_queue = |index| BurstQueue::of(self, index, sent_share);
        let queues = (0..self.config.publishers.len()).filter_map(burst_queue);
        let by_chance: f64 = queues.map(|queue| queue.messages()).sum();
        let mut allowance = last_bursts + by_chance as u64;
        let server_queue = ServerQueue::growing(self);
        if let Some(shared) = server_queue
            .as_ref()
            .and_then(ServerQueue::tolerated_unsent)
        {
            allowance = allowance.min(shared as u64);
        }
        let backlog = unsent.saturating_sub(allowance);
        // However short the run, sending less than half of the load misses the schedule.
        let tolerated =
            (slack_ns / self.load_duration_ns().max(1) as f64).clamp(BACKLOG_FRACTION, 0.5);
        if (backlog > BACKLOG_MESSAGES && backlog as f64 > tolerated * offered as f64)
            || unsent > BACKLOG_MESSAGES.max(offered / 2)
        {
            return Some(ScheduleMiss::Unsent { unsent, offered });
        }
        // An outage that spans the end of the schedule delays the last message by its own length,
        // even if publishers catch up at once.
        let outage_ns = if self.faults.is_empty() && self.leader_changes.is_empty() {
            0.0
        } else {
            self.stall_time_ns.waits.max as f64
        };
        let groups = self.measured_groups().enumerate();
        let open_groups = groups.filter(|(_, (_, settings))| settings.iter().any(is_open));
        let lags = open_groups.filter_map(|(index, (group, settings))| {
            let settings = settings.first()?;
            let duration = self
                .last_sent_ns(group)
                .saturating_sub(settings.start.0.as_nanos()) as f64;
            // The last burst has until the next one would be due.
            let bursts =
                group.published as f64 / (f64::from(settings.count) * f64::from(settings.burst));
            let period = settings.rate_per_second.map_or_else(
                || duration / bursts.max(1.0),
                |rate| f64::from(settings.burst) / rate * 1e9,
            );
            let lag_ns = self.final_lag_ns(group);
            let queued_periods = burst_queue(index).map_or(0.0, |queue| queue.periods());
            let bursts_ns = period * (1.0 + queued_periods);
            (lag_ns as f64 > bursts_ns + outage_ns + slack_ns.max(BACKLOG_FRACTION * duration))
                .then_some(lag_ns)
        });
        if let Some(lag_ns) = lags.max() {
            return Some(ScheduleMiss::Late { lag_ns });
        }
        let slack_ns = slack_ns.max(BACKLOG_FRACTION * self.load_duration_ns() as f64);
        let drain_ns = server_queue?.excessive_drain_ns(slack_ns)?;
        Some(ScheduleMiss::Queued { drain_ns })
    }

    /// The configured total rate, if all open-loop publishers hold theirs over the same period.
    pub(crate) fn constant_rate(&self) -> Option<f64> {
        let open = || self.config.publishers.iter().filter(|group| is_open(group));
        let period = |group: &Publishers| {
            let messages = f64::from(group.messages) * f64::from(group.batches);
            let sent_by = group
                .rate_per_second
                .filter(|_| group.batches > 0)
                .map(|rate| {
                    group
                        .start
                        .0
                        .as_nanos()
                        .saturating_add((messages / rate * 1e9) as u64)
                });
            let stop = group.stop.map(|stop| stop.0.as_nanos());
            (group.start, sent_by.into_iter().chain(stop).min())
        };
        let first = period(open().next()?);
        let rates = open().map(|group| {
            let stagger = group.stagger.0.as_nanos() + group.stop_stagger.0.as_nanos();
            let is_constant = period(group) == first
                && stagger as f64 * f64::from(group.count)
                    <= BACKLOG_FRACTION * self.load_duration_ns() as f64
                && group.on_for.is_none()
                && group.pauses.is_empty();
            is_constant.then_some(group.rate_per_second? * f64::from(group.count))
        });
        rates.sum()
    }

    pub(crate) fn offered_rate(&self) -> Option<f64> {
        let mean = |messages: u64, ns: u64| (ns > 0).then(|| messages as f64 / ns as f64 * 1e9);
        let rate = self
            .constant_rate()
            .or_else(|| match self.schedule_miss() {
                Some(ScheduleMiss::Unsent { offered, .. }) => {
                    mean(offered, self.load_duration_ns())
                }
                Some(ScheduleMiss::Late { lag_ns } | ScheduleMiss::Queued { drain_ns: lag_ns }) => {
                    mean(
                        self.open_loop_published(),
                        self.load_duration_ns().saturating_sub(lag_ns),
                    )
                }
                None => Some(self.throughput.published_per_second - self.background_per_second()),
            })?;
        (self.is_open_loop() && rate > 0.0).then(|| rounded(rate, 3))
    }

    pub(crate) fn median_flow(&self) -> Option<f64> {
        let flow = &self.flow;
        let warm_up = self.window.from_ns.checked_div(flow.bucket_ns)? as usize;
        let buckets = flow
            .mean
            .iter()
            .zip(flow.min.iter().zip(&flow.max))
            .skip(warm_up);
        // The mean counts a batch at its requested flow until its first ack, so bound it by what
        // acks granted.
        let mut flows: Vec<f64> = buckets
            .filter_map(|(mean, (min, max))| {
                Some((*mean)?.max(f64::from((*min)?)).min(f64::from((*max)?)))
            })
            .collect();
        flows.sort_unstable_by(f64::total_cmp);
        flows
            .get(flows.len() / 2)
            .copied()
            .filter(|flow| *flow > 0.0)
    }
}
