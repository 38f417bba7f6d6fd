//! A linear stand-in for the simulator, from which each step of the fit is computed.
//!
//! Every metric is taken as a time, which is roughly a weighted sum of the costs. Its slope therefore holds over a wide
//! range of a cost, and can be measured with a change that is far above the noise. A derivative by the cost's logarithm
//! would not: it vanishes with the cost, and what is left is noise that pushes the cost on with every step.

use rmpfit::{MPFitter, MPResult};

use crate::StudyError;

/// Larger errors count less than quadratically (pseudo-Huber loss), so that one outlier cannot bend the fit.
const OUTLIER: f64 = 0.25;
/// A penalty on the length of a step, and a limit, which keep it where the stand-in holds.
const DAMPING: f64 = 0.1;
const MAX_STEP: f64 = 0.5;

/// How far one metric of one case is off.
#[derive(Clone, Copy)]
pub(super) struct Deviation {
    /// The logarithm of the simulated time over the measured one.
    pub(super) error: f64,
    pub(super) weight: f64,
}

impl Deviation {
    /// The signed root of its loss.
    pub(super) fn residual(self) -> f64 {
        self.weight * self.error * (2.0 / (1.0 + (self.error / OUTLIER).hypot(1.0))).sqrt()
    }
}

/// The pull of a parameter's offset towards a centre.
#[derive(Clone, Copy)]
pub(super) struct Prior {
    pub(super) centre: f64,
    pub(super) weight: f64,
}

/// For each parameter, the share by which each time grows if the parameter grows by its starting value.
///
/// Parameters are given as *offsets*: the logarithms of their values over their starting values.
pub(super) struct Surrogate {
    /// The share by which each parameter is raised to measure its slopes.
    probes: Vec<f64>,
    slopes: Vec<Vec<f64>>,
}

impl Surrogate {
    pub(super) const fn new(probes: Vec<f64>) -> Self {
        Self {
            probes,
            slopes: Vec::new(),
        }
    }

    /// Measures the slopes at `offsets`, and averages them with the earlier ones.
    pub(super) fn update(
        &mut self,
        offsets: &[f64],
        mut simulate: impl FnMut(&[f64]) -> Result<Vec<Deviation>, StudyError>,
    ) -> Result<(), StudyError> {
        let base = simulate(offsets)?;
        let mut slopes: Vec<Vec<f64>> = Vec::new();
        for (index, offset) in offsets.iter().enumerate() {
            // Doubling a cost that has become small would change nothing measurable.
            let increase = self.probes[index] * offset.exp().max(1.0);
            let mut moved = offsets.to_vec();
            moved[index] = (offset.exp() + increase).ln();
            let pairs = simulate(&moved)?.into_iter().zip(&base);
            let growths = pairs.map(|(after, before)| (after.error - before.error).exp_m1());
            slopes.push(growths.map(|growth| growth / increase).collect());
        }
        for (new, old) in slopes
            .iter_mut()
            .flatten()
            .zip(self.slopes.iter().flatten())
        {
            *new = new.midpoint(*old);
        }
        self.slopes = slopes;
        Ok(())
    }

    /// The change of `offsets` that best removes the `deviations` which were simulated there.
    pub(super) fn step(
        &self,
        offsets: &[f64],
        deviations: &[Deviation],
        priors: &[Prior],
    ) -> Result<Vec<f64>, StudyError> {
        let mut jacobian = self.slopes.clone();
        for (column, offset) in jacobian.iter_mut().zip(offsets) {
            for slope in column {
                // A cost is at most the whole of a time. More is the sign of a probe that overloaded an open loop.
                *slope = (*slope * offset.exp()).clamp(-1.0, 1.0);
            }
        }
        let mut step = vec![0.0; offsets.len()];
        Linearisation {
            offsets,
            deviations,
            priors,
            jacobian,
        }
        .mpfit(&mut step)
        .map_err(|error| StudyError::Environment(format!("the fit failed: {error}")))?;
        let longest = step.iter().map(|part| part.abs()).fold(MAX_STEP, f64::max);
        Ok(step.iter().map(|part| part * MAX_STEP / longest).collect())
    }
}

/// The errors as a linear function of the step.
struct Linearisation<'a> {
    offsets: &'a [f64],
    deviations: &'a [Deviation],
    priors: &'a [Prior],
    jacobian: Vec<Vec<f64>>,
}

impl MPFitter for Linearisation<'_> {
    fn eval(&mut self, step: &[f64], deviates: &mut [f64]) -> MPResult<()> {
        let mut predicted = self.deviations.to_vec();
        for (column, part) in self.jacobian.iter().zip(step) {
            for (deviation, derivative) in predicted.iter_mut().zip(column) {
                deviation.error += derivative * part;
            }
        }
        let mut residuals: Vec<f64> = predicted.into_iter().map(Deviation::residual).collect();
        for ((offset, part), prior) in self.offsets.iter().zip(step).zip(self.priors) {
            residuals.push(prior.weight * (offset + part - prior.centre));
            residuals.push(DAMPING * part);
        }
        deviates.copy_from_slice(&residuals);
        Ok(())
    }

    fn number_of_points(&self) -> usize {
        self.deviations.len() + 2 * self.offsets.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fits two costs to the times of two cases, with slopes that are measured only at the start. The first case has only
    /// the first cost, and the second has their sum.
    fn fitted(measured: [f64; 2]) -> [f64; 2] {
        let simulate = |offsets: &[f64]| {
            let times = [offsets[0].exp(), offsets[0].exp() + offsets[1].exp()];
            let errors = times
                .iter()
                .zip(measured)
                .map(|(time, measured)| (time / measured).ln());
            Ok(errors
                .map(|error| Deviation { error, weight: 1.0 })
                .collect())
        };
        let priors = [Prior {
            centre: 0.0,
            weight: 0.05,
        }; 2];
        let mut offsets = [0.0; 2];
        let mut surrogate = Surrogate::new(vec![1.0; 2]);
        surrogate.update(&offsets, simulate).unwrap();
        for _ in 0..30 {
            let step = surrogate
                .step(&offsets, &simulate(&offsets).unwrap(), &priors)
                .unwrap();
            offsets = [offsets[0] + step[0], offsets[1] + step[1]];
        }
        offsets.map(f64::exp)
    }

    #[test]
    fn recovers_distant_costs() {
        let [first, second] = fitted([0.5, 3.5]);
        assert!((first / 0.5 - 1.0).abs() < 0.02, "{first}");
        assert!((second / 3.0 - 1.0).abs() < 0.02, "{second}");
    }

    #[test]
    fn an_error_that_no_cost_can_remove_drives_none_away() {
        // Only a negative second cost would fit.
        let [first, second] = fitted([1.0, 0.8]);
        assert!((0.8..1.0).contains(&first), "{first}");
        assert!((0.02..0.2).contains(&second), "{second}");
    }
}
