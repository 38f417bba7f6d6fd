//! The built-in grid of workloads.

use std::fmt;
use std::str::FromStr;

use tidegate_core::machine::Time;
use tidegate_core::units::{Bytes, Span};
use tidegate_report::text::{count, duration};

const ROUND_TRIPS_US: [u64; 4] = [200, 2_000, 20_000, 100_000];
const REPLICAS: [u8; 2] = [1, 3];
const PAYLOADS: [u64; 2] = [128, 4_096];
const PUBLISHERS: [u32; 4] = [1, 10, 100, 1_000];
/// The messages per second of all publishers in an open loop. They depend on no candidate, which would otherwise carry
/// them by construction, and span the decade below what the reference machine stores on R3.
const RATES: [u32; 3] = [2_000, 6_000, 18_000];
const BURSTS_PER_SECOND: f64 = 5.0;
const MIN_BURST: f64 = 5.0;
const MIN_WARM_UP_US: u64 = 400_000;
const WARM_UP_ROUND_TRIPS: u64 = 12;

/// The keys that a suite sets, with the option that sets each.
pub(super) const KEYS: [(&str, &str); 13] = [
    ("publishers.*.count", "--publishers"),
    ("publishers.*.payload", "--size"),
    ("publishers.*.rate_per_second", "--rate"),
    ("publishers.*.stop", "--duration"),
    ("publishers.*.messages", "--messages"),
    ("publishers.*.arrival", "the arrival"),
    ("publishers.*.burst", "the burst"),
    ("publishers.*.gap", "the gap mode"),
    ("stream.replicas", "--replicas"),
    ("network.latency", "--rtt"),
    ("warm_up", "the warm-up"),
    ("faults", "the faults"),
    ("publishers.1", "the second publisher group"),
];

/// A built-in set of workloads. It parses from the value of `--suite`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Suite {
    /// 288 combinations of round trip, replicas, payload, publishers, load shape and a leader change.
    Standard,
    /// Half of the standard suite, on which to search for a policy.
    Search,
    /// The other half, on which to check it.
    Holdout,
}

impl Suite {
    const NAMES: [(Self, &str); 3] = [
        (Self::Standard, "standard"),
        (Self::Search, "standard-search"),
        (Self::Holdout, "standard-holdout"),
    ];

    /// The halves are the colours of a chessboard, so each has every value of every dimension.
    pub(super) fn members(self) -> Vec<Member> {
        let mut members = Vec::new();
        for (a, round_trip_us) in ROUND_TRIPS_US.into_iter().enumerate() {
            for (b, replicas) in REPLICAS.into_iter().enumerate() {
                for (c, payload) in PAYLOADS.into_iter().enumerate() {
                    for (d, publishers) in PUBLISHERS.into_iter().enumerate() {
                        let half = [Self::Search, Self::Holdout][(a + b + c + d) % 2];
                        let bulk = Member {
                            load: Load::Bulk,
                            leader_change: false,
                            round_trip_us,
                            replicas,
                            payload,
                            publishers,
                            rate: RATES[(a + b + c + d) % RATES.len()],
                        };
                        let is_included = self == Self::Standard || self == half;
                        members.extend(bulk.with_each_load().filter(|_| is_included));
                    }
                }
            }
        }
        members
    }
}

impl FromStr for Suite {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut names = Self::NAMES.into_iter();
        let found = names.find(|(_, name)| name.eq_ignore_ascii_case(text.trim()));
        found.map(|(suite, _)| suite).ok_or_else(|| {
            let names = Self::NAMES.map(|(_, name)| name);
            format!("expected one of {}", names.join(", "))
        })
    }
}

impl fmt::Display for Suite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = Self::NAMES.into_iter().find(|(suite, _)| suite == self);
        f.write_str(found.map_or("", |(_, name)| name))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Load {
    /// A closed loop.
    Bulk,
    /// Poisson arrivals.
    Steady,
    /// Poisson arrivals of bursts.
    Bursty,
}

/// One workload of a suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Member {
    load: Load,
    leader_change: bool,
    round_trip_us: u64,
    replicas: u8,
    payload: u64,
    publishers: u32,
    /// Of all publishers, unless the loop is closed.
    rate: u32,
}

impl Member {
    fn with_each_load(self) -> impl Iterator<Item = Self> {
        let all = [false, true].into_iter().flat_map(move |leader_change| {
            [Load::Bulk, Load::Steady, Load::Bursty].map(|load| Self {
                load,
                leader_change,
                ..self
            })
        });
        all.filter(|member| member.replicas > 1 || !member.leader_change)
    }

    /// The name of the members that have this load shape.
    pub(super) fn group(self) -> String {
        let load = match self.load {
            Load::Bulk => "bulk",
            Load::Steady => "steady",
            Load::Bursty => "bursty",
        };
        if self.leader_change {
            format!("{load} + leader change")
        } else {
            load.to_owned()
        }
    }

    /// The overrides that describe it.
    pub(super) fn overrides(self) -> Vec<String> {
        let warm_up = (WARM_UP_ROUND_TRIPS * self.round_trip_us).max(MIN_WARM_UP_US);
        let after = |warm_ups: u64| Span(Time::from_micros(warm_ups * warm_up));
        let is_long = self.load == Load::Bursty || self.leader_change;
        let mut changes = vec![
            format!("publishers.0.count={}", self.publishers),
            format!("publishers.0.payload={}", self.payload),
            format!("publishers.0.stop={}", after(if is_long { 7 } else { 4 })),
            "publishers.0.gap=ok".to_owned(),
            format!("stream.replicas={}", self.replicas),
            format!("network.latency={}us", self.round_trip_us / 2),
            format!("warm_up={}", after(1)),
        ];
        if self.leader_change {
            changes.push(format!(
                r#"faults=[{{action="step-down",from="{}"}}]"#,
                after(2)
            ));
        }
        let each = f64::from(self.rate) / f64::from(self.publishers);
        if self.load != Load::Bulk {
            changes.push("publishers.0.arrival=poisson".to_owned());
            changes.push(format!("publishers.0.rate_per_second={each:?}"));
        }
        if self.load == Load::Bursty {
            let burst = (each / BURSTS_PER_SECOND).max(MIN_BURST) as u32;
            changes.push(format!("publishers.0.burst={burst}"));
        }
        changes
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}, {} × {}, R{}, {}",
            self.group(),
            self.publishers,
            Bytes(self.payload),
            self.replicas,
            duration(self.round_trip_us * 1_000)
        )?;
        if self.load != Load::Bulk {
            write!(f, ", {} msg/s", count(self.rate.into()))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn halves_partition_the_standard_suite() {
        let [all, search, holdout] = Suite::NAMES.map(|(suite, _)| suite.members());
        assert_eq!((all.len(), search.len(), holdout.len()), (288, 144, 144));
        let is_in_one = |member| search.contains(member) != holdout.contains(member);
        assert!(all.iter().all(is_in_one));
    }

    #[test]
    fn every_round_trip_meets_every_rate_in_each_half() {
        for suite in [Suite::Search, Suite::Holdout] {
            let pairs: std::collections::BTreeSet<_> = suite
                .members()
                .iter()
                .map(|member| (member.round_trip_us, member.rate))
                .collect();
            assert_eq!(pairs.len(), ROUND_TRIPS_US.len() * RATES.len());
        }
    }
}
