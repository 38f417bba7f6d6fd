//! One workload of the settings study, and how it is run.

use std::fmt;

use tidegate::types::report::Warning;
use tidegate::types::scenario::{RunsIn, ServerSettings};
use tidegate::{RunOptions, Scenario, Target};

/// The time that the advice allows the server, beyond the round trip, in seconds.
const SERVER_TIME: f64 = 0.01;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Load {
    /// Closed loop.
    Bulk,
    /// Poisson arrivals.
    Steady,
    /// Poisson arrivals of bursts: five a second per publisher, of at least five messages.
    Bursty,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Workload {
    pub(super) load: Load,
    pub(super) leader_change: bool,
    pub(super) round_trip_us: u32,
    pub(super) replicas: u8,
    pub(super) payload: u32,
    pub(super) publishers: u32,
    /// Total messages per second; 0 for bulk load.
    pub(super) rate: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Setting {
    /// A line of `[server]`; empty for nats-server as it is.
    pub(super) policy: &'static str,
    pub(super) flow: u32,
    pub(super) acks: u8,
}

impl Setting {
    pub(super) const fn new(flow: u32, acks: u8) -> Self {
        Self {
            policy: "",
            flow,
            acks,
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Outcome {
    pub(super) throughput: f64,
    pub(super) p99_ms: f64,
    pub(super) lost: u64,
    /// The publishers kept up, and none stalled.
    pub(super) carried: bool,
}

impl Outcome {
    pub(super) fn of(scenario: &Scenario, target: Target<'_>, seed: u64) -> Self {
        let options = RunOptions::default()
            .seed(seed)
            .verify(false)
            .measure_ceiling(false);
        let result = tidegate::run(scenario, target, options).unwrap();
        Self {
            throughput: result.throughput.messages_per_second,
            p99_ms: result.latency().p99 as f64 / 1e6,
            lost: result.totals.lost.unwrap_or(0),
            carried: result.latency().count > 0
                && result.stalls.is_empty()
                && !result.has_warning(Warning::LOAD_NOT_CARRIED),
        }
    }
}

impl Workload {
    pub(super) const fn bulk(
        round_trip_us: u32,
        replicas: u8,
        payload: u32,
        publishers: u32,
    ) -> Self {
        Self {
            load: Load::Bulk,
            leader_change: false,
            round_trip_us,
            replicas,
            payload,
            publishers,
            rate: 0,
        }
    }

    fn rate_each(self) -> f64 {
        f64::from(self.rate) / f64::from(self.publishers)
    }

    /// The rule of thumb in the guide.
    pub(super) fn advice(self) -> Setting {
        let in_flight = self.rate_each() * (f64::from(self.round_trip_us) / 1e6 + SERVER_TIME);
        Setting::new(
            if self.load == Load::Steady {
                (in_flight / 2.0).ceil() as u32
            } else {
                500
            },
            3,
        )
    }

    /// Requests above the server's share behave alike, so they are run once.
    pub(super) fn granted(self, setting: Setting) -> Setting {
        let share = (u32::from(ServerSettings::default().flow_total) / self.publishers).max(1);
        Setting {
            flow: if setting.flow >= share {
                500
            } else {
                setting.flow
            },
            ..setting
        }
    }

    /// The scenario on a network or, in the given world, on local servers behind a proxy.
    pub(super) fn scenario(
        self,
        Setting { policy, flow, acks }: Setting,
        local: Option<RunsIn>,
    ) -> Scenario {
        let Self {
            replicas,
            payload,
            publishers,
            round_trip_us,
            ..
        } = self;
        let warm_up = (12 * round_trip_us).max(400_000);
        let stop = warm_up
            * if self.load == Load::Bursty || self.leader_change {
                7
            } else {
                4
            };
        let (latency, rate) = (round_trip_us / 2, self.rate_each());
        let arrivals = match self.load {
            Load::Bulk => String::new(),
            Load::Steady => format!("arrival = 'poisson'\nrate_per_second = {rate}"),
            Load::Bursty => format!(
                "arrival = 'poisson'\nrate_per_second = {rate}\nburst = {}",
                (rate / 5.0).max(5.0) as u32
            ),
        };
        let environment = match local {
            None => format!("[network]\nlatency = '{latency}us'\n[server]\n{policy}"),
            Some(_) => format!(
                "[[faults]]\naction = 'slow'\nfrom = '0s'\ndelay = '{latency}us'\n\
                 [only.sim]\ncpu.servers = 3\nnetwork = {{ latency = '0s', route_latency = '0s' }}"
            ),
        };
        let mut text = format!(
            "warm_up = '{warm_up}us'\nstream.replicas = {replicas}\n[[publishers]]\ncount = {publishers}\n\
             payload = {payload}\nflow = {flow}\noutstanding_acks = {acks}\ngap = 'ok'\nping_interval = '250ms'\n\
             stop = '{stop}us'\n{arrivals}\n{environment}\n"
        );
        if self.leader_change {
            text += &format!(
                "[[faults]]\naction = 'step-down'\nfrom = '{}us'",
                2 * warm_up
            );
        }
        Scenario::parse_for("study", &text, local.unwrap_or(RunsIn::Sim)).unwrap()
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let round_trip = f64::from(self.round_trip_us) / 1e3;
        write!(
            f,
            "{:?}, {round_trip} ms, R{}, {} x {} B",
            self.load, self.replicas, self.publishers, self.payload
        )?;
        match self.rate {
            0 => Ok(()),
            rate => write!(f, ", {rate} msg/s"),
        }
    }
}
