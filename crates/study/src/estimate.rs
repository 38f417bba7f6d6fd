//! A mean over repeats, with its confidence interval.

use schemars::JsonSchema;
use serde::Serialize;
use statrs::distribution::{ContinuousCDF as _, StudentsT};
use tidegate_observe::measure::rounded;
use tidegate_report::statistics::mean_and_variance;

/// The mean of a metric over repeats, and its 95 % confidence interval (Student's t).
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
pub(crate) struct Estimate {
    /// The mean.
    pub(crate) mean: f64,
    /// The lower end of the interval. Null for a single run.
    pub(crate) low: Option<f64>,
    /// The upper end of the interval. Null for a single run.
    pub(crate) high: Option<f64>,
}

impl Estimate {
    /// `None` unless every repeat has a value: a mean over the successful ones would flatter.
    pub(crate) fn of(values: impl Iterator<Item = Option<f64>>) -> Option<Self> {
        let values = values
            .collect::<Option<Vec<f64>>>()
            .filter(|values| !values.is_empty())?;
        let count = values.len() as f64;
        let (mean, variance) = mean_and_variance(&values);
        let margin = StudentsT::new(0.0, 1.0, count - 1.0).ok().map(|t| {
            if variance > 0.0 {
                t.inverse_cdf(0.975) * (variance / count).sqrt()
            } else {
                0.0
            }
        });
        Some(Self {
            mean: rounded(mean, 6),
            low: margin.map(|margin| rounded((mean - margin).max(0.0), 6)),
            high: margin.map(|margin| rounded(mean + margin, 6)),
        })
    }

    pub(crate) fn bounds(self) -> (f64, f64) {
        (
            self.low.unwrap_or(self.mean),
            self.high.unwrap_or(self.mean),
        )
    }

    /// Whether the intervals overlap, or are less than the fraction `tolerance` apart.
    pub(crate) fn overlaps(self, other: Self, tolerance: f64) -> bool {
        let (this, other) = (self.bounds(), other.bounds());
        this.0.max(other.0) <= this.1.min(other.1) * (1.0 + tolerance)
    }
}

/// `12.3 ms ±4 %`, without the interval if it rounds to zero.
pub(crate) fn show(estimate: Option<Estimate>, unit: fn(f64) -> String) -> String {
    let Some(estimate) = estimate else {
        return "-".to_owned();
    };
    match (estimate.bounds().1 / estimate.mean - 1.0) * 100.0 {
        margin if margin > 0.5 => format!("{} ±{margin:.0} %", unit(estimate.mean)),
        _ => unit(estimate.mean),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_uses_student_t() {
        // t(0.975, 2) = 4.303, and the standard error is 1 / sqrt(3).
        let estimate = Estimate::of([9.0, 10.0, 11.0].into_iter().map(Some)).unwrap();
        assert!((estimate.high.unwrap() - 12.484).abs() < 0.001);
        assert!((estimate.low.unwrap() - 7.516).abs() < 0.001);
    }

    #[test]
    fn unknown_is_not_zero() {
        assert_eq!(Estimate::of([Some(3.0)].into_iter()).unwrap().high, None);
        assert_eq!(Estimate::of([Some(3.0), None].into_iter()), None);
    }
}
