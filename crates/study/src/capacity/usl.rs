//! Gunther's Universal Scalability Law: X(N) = λN / (1 + α(N - 1) + βN(N - 1)).

use schemars::JsonSchema;
use serde::Serialize;

/// Three parameters need at least one more point for the error to mean anything.
const MIN_POINTS: usize = 4;

/// The Universal Scalability Law, fitted to the capacity by number of publishers.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub(super) struct Usl {
    /// The capacity with one publisher.
    pub(super) lambda: f64,
    /// The contention coefficient.
    pub(super) alpha: f64,
    /// The coherency coefficient.
    pub(super) beta: f64,
    /// The number of publishers at which the capacity peaks, if that is within the measured range.
    pub(super) peak_publishers: Option<f64>,
    /// The largest relative error at a measured point.
    pub(super) max_error: f64,
}

impl Usl {
    /// Fits `(publishers, capacity)` points.
    ///
    /// N / X is linear in 1/λ, α/λ and β/λ. This minimises its squared relative error by coordinate descent,
    /// which keeps the coefficients non-negative.
    pub(super) fn fit(points: &[(f64, f64)]) -> Option<Self> {
        if points.len() < MIN_POINTS {
            return None;
        }
        let rows: Vec<[f64; 3]> = points
            .iter()
            .map(|(n, x)| [1.0, n - 1.0, n * (n - 1.0)].map(|term| term * x / n))
            .collect();
        let mut c = [0.0; 3];
        for term in (0..3).cycle().take(30_000) {
            let residual = |row: &[f64; 3]| 1.0 - row[0] * c[0] - row[1] * c[1] - row[2] * c[2];
            let gradient: f64 = rows.iter().map(|row| row[term] * residual(row)).sum();
            let curvature: f64 = rows.iter().map(|row| row[term] * row[term]).sum();
            c[term] = (c[term] + gradient / curvature).max(0.0);
        }
        let (lambda, alpha, beta) = (1.0 / c[0], c[1] / c[0], c[2] / c[0]);
        let peak = ((1.0 - alpha) / beta).sqrt();
        let peak_publishers = points.iter().any(|(n, _)| *n >= peak).then_some(peak);
        let mut usl = Self {
            lambda,
            alpha,
            beta,
            peak_publishers,
            max_error: 0.0,
        };
        usl.max_error = points
            .iter()
            .map(|(n, x)| (usl.at(*n) / x - 1.0).abs())
            .fold(0.0, f64::max);
        lambda.is_finite().then_some(usl)
    }

    pub(super) fn at(&self, n: f64) -> f64 {
        self.lambda * n / (1.0 + self.alpha * (n - 1.0) + self.beta * n * (n - 1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_parameters_are_recovered() {
        let points = [1.0, 2.0, 8.0, 32.0, 128.0]
            .map(|n| (n, 5e3 * n / (1.0 + 0.1 * (n - 1.0) + 0.001 * n * (n - 1.0))));
        let usl = Usl::fit(&points).unwrap();
        assert!(
            (usl.lambda - 5e3).abs() < 1.0 && (usl.alpha - 0.1).abs() < 1e-4,
            "{usl:?}"
        );
        assert!((usl.peak_publishers.unwrap() - 30.0).abs() < 0.1);
        assert!(Usl::fit(&points[..3]).is_none());
    }

    #[test]
    fn linear_scaling_has_no_peak() {
        let usl = Usl::fit(&[1.0, 2.0, 4.0, 8.0].map(|n| (n, 100.0 * n))).unwrap();
        assert!(usl.peak_publishers.is_none() && usl.max_error < 1e-6);
    }
}
