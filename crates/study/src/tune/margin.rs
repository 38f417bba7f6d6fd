//! How much more load, and how much longer a round trip, a setting should carry.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_scenario::Spec;

use super::ranking::HEADROOM;
use crate::workload;

const MAX_MARGIN: f64 = 10.0;

/// What a recommended setting should carry beyond the stated load: more load and, separately, a longer round trip.
///
/// The default is 50 % more load and twice the round trip. It parses from `50%,100%`, or from the first value
/// alone, and the second is then twice as large.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
pub struct Margin {
    /// The additional load, as a fraction.
    load: f64,
    /// The additional round trip, as a fraction.
    round_trip: f64,
}

impl Default for Margin {
    fn default() -> Self {
        Self {
            load: 0.5,
            round_trip: 1.0,
        }
    }
}

impl FromStr for Margin {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let fraction = |part: &str| {
            let part = part.trim();
            let number = |digits: &str| digits.trim().parse::<f64>().ok();
            let fraction = match (part.strip_suffix('%'), part.strip_suffix(['x', 'X'])) {
                (Some(percent), _) => number(percent).map(|percent| percent / 100.0),
                (_, Some(factor)) => number(factor).map(|factor| factor - 1.0),
                // A bare 2 could be a percentage, a fraction or a factor.
                _ => number(part).filter(|bare| *bare < 1.0).or_else(|| {
                    number(part)
                        .filter(|bare| *bare >= MAX_MARGIN)
                        .map(|percent| percent / 100.0)
                }),
            };
            fraction.filter(|fraction| (0.0..=MAX_MARGIN).contains(fraction)).ok_or_else(|| {
                "expected 0% to 1000% more load, and optionally more round trip, such as 25%, 1.5x or 50%,100%".to_owned()
            })
        };
        let (load, round_trip) = text
            .split_once(',')
            .map_or((text, None), |(load, rest)| (load, Some(rest)));
        let load = fraction(load)?;
        Ok(Self {
            load,
            round_trip: round_trip.map_or_else(|| Ok((2.0 * load).min(MAX_MARGIN)), fraction)?,
        })
    }
}

impl fmt::Display for Margin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = |fraction: f64| (100.0 * fraction) as f32;
        write!(f, "{}%,{}%", percent(self.load), percent(self.round_trip))
    }
}

/// One direction in which the conditions can get worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stress {
    RoundTrip,
    Load,
}

impl Margin {
    pub(super) const NONE: Self = Self {
        load: 0.0,
        round_trip: 0.0,
    };

    /// The part of this margin without which no setting is recommended.
    pub(super) const fn least(self) -> Self {
        Self {
            load: self.load.min(HEADROOM),
            round_trip: 0.0,
        }
    }

    pub(super) fn factor(self, stress: Stress) -> f64 {
        1.0 + match stress {
            Stress::Load => self.load,
            Stress::RoundTrip => self.round_trip,
        }
    }

    pub(super) fn with_factor(mut self, stress: Stress, factor: f64) -> Self {
        *match stress {
            Stress::Load => &mut self.load,
            Stress::RoundTrip => &mut self.round_trip,
        } = (factor - 1.0).max(0.0);
        self
    }

    /// The directions in which there is a margin. The round trip is first, since it rules out more settings.
    pub(super) fn stresses(self) -> impl Iterator<Item = Stress> {
        [Stress::RoundTrip, Stress::Load]
            .into_iter()
            .filter(move |stress| self.factor(*stress) > 1.0)
    }

    /// `50 % more load` or `twice the round trip`.
    pub(super) fn describe(self, stress: Stress) -> String {
        match stress {
            Stress::Load => format!("{:.0} % more load", 100.0 * self.load),
            Stress::RoundTrip if self.round_trip == 1.0 => "twice the round trip".to_owned(),
            Stress::RoundTrip => format!("{:.0} % more round trip", 100.0 * self.round_trip),
        }
    }

    pub(super) fn describe_all(self) -> Option<String> {
        let mut parts: Vec<String> = self
            .stresses()
            .map(|stress| self.describe(stress))
            .collect();
        parts.reverse();
        (!parts.is_empty()).then(|| parts.join(" and, separately, "))
    }
}

/// The round trip that a margin lengthens.
#[derive(Clone, Copy)]
pub(super) struct RoundTrip {
    configured: Time,
    /// What doubling adds: the configured round trip or, on loopback, the time of the fastest ack.
    unit_ns: f64,
    is_live: bool,
}

impl RoundTrip {
    pub(super) fn new(scenario: &Spec, fastest_ack_ns: f64, is_live: bool) -> Self {
        let configured = workload::round_trip(&scenario.config, is_live);
        Self {
            configured,
            unit_ns: match configured {
                Time::ZERO => fastest_ack_ns,
                _ => configured.as_nanos() as f64,
            },
            is_live,
        }
    }

    /// The network's round trip at `factor`, as for `--rtt`.
    pub(super) fn nanoseconds(self, factor: f64) -> f64 {
        self.configured.as_nanos() as f64 + self.extra_ns(factor)
    }

    /// The factor that adds `extra_ns`.
    pub(super) fn factor(self, extra_ns: f64) -> f64 {
        1.0 + extra_ns / self.unit_ns.max(1.0)
    }

    /// What `factor` adds.
    pub(super) fn extra_ns(self, factor: f64) -> f64 {
        (factor - 1.0) * self.unit_ns
    }

    /// The scenario with `factor` times the load or the round trip. A steady one lasts at least
    /// `round_trips`, and then `stretch` times as long.
    pub(super) fn stressed(
        self,
        scenario: &Spec,
        stress: Stress,
        factor: f64,
        round_trips: f64,
        stretch: f64,
    ) -> Spec {
        let (stressed, round_trip_ns) = match stress {
            Stress::Load => (workload::scaled(scenario, factor), self.unit_ns),
            Stress::RoundTrip => {
                let extra = Time::from_nanos(self.extra_ns(factor) as u64);
                (
                    workload::with_longer_round_trip(scenario, extra, self.is_live),
                    factor * self.unit_ns,
                )
            }
        };
        if !workload::is_steady(&stressed) {
            return stressed;
        }
        let seconds = workload::forecast(&stressed.config).seconds;
        let enough = (round_trips * round_trip_ns / 1e9 / seconds).clamp(1.0, 1e3);
        workload::stretched(&stressed, stretch * enough)
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;
    use tidegate_core::seed::Seed;

    use super::*;

    #[test]
    fn parses_ordinary_spellings() {
        for text in ["50%", "50", "0.5", "1.5x", " 50 % , 2x", "50%,100%"] {
            assert_eq!(text.parse(), Ok(Margin::default()), "{text}");
        }
        assert_eq!("0".parse(), Ok(Margin::NONE));
        for text in ["", "2", "-5%", "0.5x", "nan", "inf%", "5000%", "1%,2%,3%"] {
            assert!(text.parse::<Margin>().is_err(), "{text}");
        }
    }

    #[test]
    fn printed_margins_parse_again() {
        let alphabet = ['0', '1', '5', '.', '%', 'x', ',', '-', ' ', 'e'];
        let mut random = Seed(1).generator("margin", 0);
        for _ in 0..5_000 {
            let text: String = (0..random.random_range(1..7))
                .map(|_| alphabet[random.random_range(0..alphabet.len())])
                .collect();
            if let Ok(margin) = text.parse::<Margin>() {
                let again: Margin = margin.to_string().parse().unwrap();
                assert!((again.load - margin.load).abs() < 1e-5, "{text}");
                assert!(
                    (again.round_trip - margin.round_trip).abs() < 1e-5,
                    "{text}"
                );
            }
        }
    }
}
