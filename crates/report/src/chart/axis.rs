//! Axes: ranges, positions and ticks.

use crate::text::{duration_unit, percent, short, three_digits};

/// Values that span more than this factor get a logarithmic axis.
const MAX_LINEAR_RATIO: f64 = 20.0;

/// A horizontal or vertical axis.
#[derive(Clone, Debug)]
pub(super) struct Axis {
    pub(super) low: f64,
    pub(super) high: f64,
    pub(super) kind: Kind,
    pub(super) logarithmic: bool,
    /// The tick labels of [`Kind::Category`].
    pub(super) names: Vec<String>,
}

/// What the values on an axis mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Nanoseconds since the start of the run.
    Time,
    /// Durations in nanoseconds.
    Duration,
    /// Counts and rates, with ticks at integers only.
    Number,
    /// Numbers that need fractional ticks.
    Decimal,
    /// Sizes, in binary units.
    Bytes,
    /// Fractions, shown as percentages.
    Percent,
    /// Percentiles as a number of nines: 1 is p90, 2 is p99.
    Nines,
    /// Indices into a list of names.
    Category,
}

impl Kind {
    /// Formats a value with its unit.
    pub(super) fn format(self, value: f64) -> String {
        let (scale, unit) = match self {
            Self::Time | Self::Duration => duration_unit(value.abs()),
            Self::Bytes => {
                let power = ((value.abs().log2() / 10.0) as usize).min(4);
                (
                    1024_f64.powi(power as i32),
                    ["B", "KiB", "MiB", "GiB", "TiB"][power],
                )
            }
            Self::Percent => return percent(value),
            Self::Number | Self::Decimal | Self::Nines | Self::Category => return short(value),
        };
        format!("{} {unit}", three_digits(value / scale))
    }
}

/// The value and label of a tick.
pub(super) type Tick = (f64, String);

impl Axis {
    /// A linear axis with exact bounds.
    pub(super) const fn linear(kind: Kind, low: f64, high: f64) -> Self {
        Self {
            low,
            high,
            kind,
            logarithmic: false,
            names: Vec::new(),
        }
    }

    /// Time from the start of the run to `end` nanoseconds.
    pub(super) fn time(end: u64) -> Self {
        Self::linear(Kind::Time, 0.0, (end as f64).max(1.0))
    }

    /// Percentiles up to the highest one that `samples` measurements resolve.
    pub(super) fn percentiles(samples: u64) -> Self {
        Self::linear(Kind::Nines, 0.0, (samples as f64).log10().max(1.0))
    }

    /// One slot per name, centred on its index.
    pub(super) fn categories(names: Vec<String>) -> Self {
        let high = names.len().max(1) as f64 - 0.5;
        Self {
            names,
            ..Self::linear(Kind::Category, -0.5, high)
        }
    }

    /// A linear axis that covers zero and all `values`, with a small margin.
    pub(super) fn from_zero(kind: Kind, values: impl Iterator<Item = f64>) -> Self {
        let (min, max) = extent(values.chain([0.0]));
        let high = match kind {
            Kind::Percent if max <= 1.0 => (max * 1.05).clamp(0.000_1, 1.0),
            Kind::Decimal => (max * 1.05).max(1e-6),
            _ => (max * 1.05).max(1.0),
        };
        Self::linear(kind, min * 1.05, high)
    }

    /// Linear from zero, or logarithmic if the positive values span a wide range.
    pub(super) fn automatic(kind: Kind, values: impl Iterator<Item = f64> + Clone) -> Self {
        let (min, max) = extent(values.clone().filter(|value| *value > 0.0));
        if !is_wide(min, max) {
            return Self::from_zero(kind, values);
        }
        // Leave a margin, and end on round numbers.
        let (low, high) = (nice_below(min / 1.05), nice_above(max * 1.05));
        Self {
            logarithmic: true,
            ..Self::linear(kind, low, high)
        }
    }

    /// An [automatic](Self::automatic) axis of durations.
    pub(super) fn durations(values: impl Iterator<Item = f64> + Clone) -> Self {
        Self::automatic(Kind::Duration, values)
    }

    /// Extends a linear axis to the next of about `max_ticks` ticks.
    pub(super) fn extended_to_tick(&self, max_ticks: usize) -> Self {
        let mut axis = self.clone();
        if !self.logarithmic && self.kind != Kind::Category {
            let step = self.step(max_ticks);
            axis.high = (self.high / step - 1e-9).ceil() * step;
        }
        axis
    }

    /// The position of `value` along the axis, clamped to 0..=1.
    pub(super) fn position(&self, value: f64) -> f64 {
        let scaled = |value: f64| {
            if self.logarithmic {
                value.max(f64::MIN_POSITIVE).log10()
            } else {
                value
            }
        };
        let (low, high) = (scaled(self.low), scaled(self.high));
        let position = (scaled(value) - low) / (high - low);
        if position.is_nan() {
            0.0
        } else {
            position.clamp(0.0, 1.0)
        }
    }

    /// Up to about `max_ticks` ticks, in ascending order.
    pub(super) fn ticks(&self, max_ticks: usize) -> Vec<Tick> {
        match self.kind {
            Kind::Nines => self.nines(),
            Kind::Category => {
                let names = self.names.iter().enumerate();
                thinned(
                    names
                        .map(|(index, name)| (index as f64, name.clone()))
                        .collect(),
                    max_ticks,
                )
            }
            _ if self.logarithmic => self.logarithmic_ticks(max_ticks),
            _ => self.linear_ticks(max_ticks),
        }
    }

    /// The unit that all ticks share, or an empty string.
    pub(super) fn unit(&self) -> &'static str {
        match self.kind {
            Kind::Time | Kind::Duration if !self.logarithmic => duration_unit(self.high).1,
            _ => "",
        }
    }

    /// `label`, followed by the shared unit or a note that the scale is logarithmic.
    pub(super) fn title(&self, label: &str) -> String {
        match self.unit() {
            "" if self.logarithmic => format!("{label}, log scale"),
            "" => label.to_owned(),
            unit => format!("{label} ({unit})"),
        }
    }

    /// The tick spacing of a linear axis.
    fn step(&self, max_ticks: usize) -> f64 {
        let range = self.high - self.low;
        let raw = range / max_ticks.max(1) as f64;
        let (scale, unit) = duration_unit(range);
        if self.kind == Kind::Time && range >= 60e9 && unit != "h" {
            let steps = [1.0, 2.0, 5.0, 10.0, 15.0, 20.0, 30.0, 60.0];
            if let Some(step) = steps.iter().find(|step| **step * scale >= raw) {
                return step * scale;
            }
        }
        match self.kind {
            Kind::Time | Kind::Duration => nice_above(raw / scale) * scale,
            Kind::Number | Kind::Category => nice_above(raw).max(1.0),
            Kind::Bytes => raw.log2().ceil().exp2().max(1.0),
            Kind::Decimal | Kind::Percent | Kind::Nines => nice_above(raw),
        }
    }

    fn linear_ticks(&self, max_ticks: usize) -> Vec<Tick> {
        let step = self.step(max_ticks);
        let first = (self.low / step).ceil() as i64;
        let last = (self.high / step * (1.0 + 1e-9)).floor() as i64;
        // The limit only matters for a degenerate range.
        let ticks = (first..=last).take(100).map(|index| {
            let value = index as f64 * step;
            match self.unit() {
                "" => (value, self.kind.format(value)),
                _ => (value, four_digits(value / duration_unit(self.high).0)),
            }
        });
        ticks.collect()
    }

    fn logarithmic_ticks(&self, max_ticks: usize) -> Vec<Tick> {
        let limit = max_ticks * 3 / 2;
        let (base, factors): (f64, &[f64]) = match self.kind {
            Kind::Bytes => (4.0, &[1.0]),
            _ if (self.high / self.low).log10() * 3.0 <= limit as f64 => (10.0, &[1.0, 2.0, 5.0]),
            _ => (10.0, &[1.0]),
        };
        let exponents = self.low.log(base).floor() as i16..=self.high.log(base).ceil() as i16;
        let ticks = exponents
            .flat_map(|exponent| {
                factors
                    .iter()
                    .map(move |factor| factor * base.powi(exponent.into()))
            })
            .filter(|value| (self.low * 0.999..=self.high * 1.001).contains(value))
            .map(|value| (value, self.kind.format(value)));
        thinned(ticks.collect(), limit + 2)
    }

    fn nines(&self) -> Vec<Tick> {
        let known = [
            (0.0, "0 %"),
            (0.5_f64, "50 %"),
            (0.75, "75 %"),
            (0.9, "90 %"),
            (0.95, "95 %"),
            (0.99, "99 %"),
            (0.999, "99.9 %"),
            (0.9999, "99.99 %"),
            (0.99999, "99.999 %"),
            (0.999999, "99.9999 %"),
            (0.9999999, "99.99999 %"),
        ];
        let crowded = self.high > 4.5;
        known
            .iter()
            .filter(|(quantile, _)| !crowded || ![0.75, 0.95].contains(quantile))
            .map(|(quantile, text)| (nines_of(*quantile), (*text).to_owned()))
            .filter(|(value, _)| *value <= self.high + 1e-9)
            .collect()
    }
}

/// Converts a quantile to a number of nines: 0.9 is 1, 0.99 is 2.
pub(super) fn nines_of(quantile: f64) -> f64 {
    // Adding zero turns -0 into 0.
    -(1.0 - quantile).log10() + 0.0
}

/// The minimum and maximum of `values`; an inverted range if there are none.
pub(super) fn extent(values: impl Iterator<Item = f64>) -> (f64, f64) {
    values.fold((f64::MAX, f64::MIN), |(min, max), value| {
        (min.min(value), max.max(value))
    })
}

/// Whether a range calls for a logarithmic scale.
pub(super) fn is_wide(min: f64, max: f64) -> bool {
    min > 0.0 && max > min * MAX_LINEAR_RATIO
}

/// Keeps every n-th tick, so that at most `limit` remain.
fn thinned(ticks: Vec<Tick>, limit: usize) -> Vec<Tick> {
    let stride = ticks.len().div_ceil(limit.max(1)).max(1);
    ticks.into_iter().step_by(stride).collect()
}

/// Rounds up to 1, 2 or 5 times a power of ten.
fn nice_above(value: f64) -> f64 {
    let power = 10_f64.powf(value.max(f64::MIN_POSITIVE).log10().floor());
    let factors = [1.0, 2.0, 5.0, 10.0];
    let fitting = factors
        .iter()
        .find(|factor| **factor * power >= value * (1.0 - 1e-9));
    fitting.unwrap_or(&10.0) * power
}

/// Rounds down to 1, 2 or 5 times a power of ten.
fn nice_below(value: f64) -> f64 {
    let power = 10_f64.powf(value.max(f64::MIN_POSITIVE).log10().floor());
    let factors = [5.0, 2.0, 1.0];
    let fitting = factors
        .iter()
        .find(|factor| **factor * power <= value * (1.0 + 1e-9));
    fitting.unwrap_or(&1.0) * power
}

/// Like [`three_digits`], but precise enough to distinguish ticks such as 1000 and 1002.5.
fn four_digits(value: f64) -> String {
    if value.abs() >= 100.0 {
        let text = format!("{value:.1}");
        return text.strip_suffix(".0").unwrap_or(&text).to_owned();
    }
    three_digits(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(axis: &Axis, max: usize) -> Vec<String> {
        axis.ticks(max).into_iter().map(|(_, text)| text).collect()
    }

    #[test]
    fn time_ticks_use_clock_units() {
        let ticks = |seconds: u64, max| texts(&Axis::time(seconds * 1_000_000_000), max);
        assert_eq!(ticks(10, 6), ["0", "2", "4", "6", "8", "10"]);
        assert_eq!(ticks(90, 6), ["0", "15", "30", "45", "60", "75", "90"]);
        assert_eq!(ticks(3_600, 6), ["0", "10", "20", "30", "40", "50", "60"]);
        assert_eq!(ticks(36_000, 6), ["0", "2", "4", "6", "8", "10"]);
        assert_eq!(Axis::time(36_000_000_000_000).unit(), "h");
        assert_eq!(texts(&Axis::time(5_000_000), 6).last().unwrap(), "5");
        assert_eq!(
            texts(&Axis::time(0), 6),
            ["0", "0.2", "0.4", "0.6", "0.8", "1"]
        );
    }

    #[test]
    fn zero_based_axis_has_headroom() {
        let axis = |kind, values: &[f64], max| {
            let axis = Axis::from_zero(kind, values.iter().copied()).extended_to_tick(max);
            texts(&axis, max)
        };
        assert_eq!(
            axis(Kind::Number, &[12_340.0, 9.0], 5),
            ["0", "5k", "10k", "15k"]
        );
        assert_eq!(axis(Kind::Number, &[595.0], 2), ["0", "500", "1k"]);
        assert_eq!(axis(Kind::Number, &[], 5), ["0", "1"]);
        let percent = axis(Kind::Percent, &[1.0], 5);
        assert_eq!(percent, ["0 %", "20 %", "40 %", "60 %", "80 %", "100 %"]);
    }

    #[test]
    fn wide_duration_range_uses_decades() {
        let near = Axis::durations([250e3, 900e3].into_iter());
        assert!(!near.logarithmic);
        assert_eq!(near.extended_to_tick(5).unit(), "ms");
        let far = Axis::durations([250e3, 900e6].into_iter());
        assert!(far.logarithmic);
        assert_eq!((far.low, far.high), (200e3, 1e9));
        assert_eq!(far.position(200e3), 0.0);
        assert_eq!(far.position(1e9), 1.0);
        assert_eq!(far.position(0.0), 0.0);
        let ticks = texts(&far, 6);
        assert!(ticks.contains(&"1 ms".to_owned()), "{ticks:?}");
        assert!(ticks.len() <= 8, "{ticks:?}");
        assert!(!Axis::durations(std::iter::empty()).logarithmic);
    }

    #[test]
    fn labels_quantiles_by_nines() {
        let axis = Axis::percentiles(1_000);
        assert_eq!(
            texts(&axis, 9),
            ["0 %", "50 %", "75 %", "90 %", "95 %", "99 %", "99.9 %"]
        );
        assert!((nines_of(0.99) - 2.0).abs() < 1e-9);
    }

    #[test]
    fn nice_numbers_are_one_two_five() {
        for (value, above, below) in [(1.0, 1.0, 1.0), (1.1, 2.0, 1.0), (6e-7, 1e-6, 5e-7)] {
            assert!((nice_above(value) / above - 1.0).abs() < 1e-6, "{value}");
            assert!((nice_below(value) / below - 1.0).abs() < 1e-6, "{value}");
        }
    }
}
