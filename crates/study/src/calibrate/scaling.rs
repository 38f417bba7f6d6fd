//! How a server's throughput grows with its streams, and the rate at which it levels off.

use super::accuracy::Point;
use super::measure::{GENERATOR_CPU, Measurements, THROUGHPUT};

/// On fewer cores, a few streams saturate the processor, so the curve says nothing about a limit of the server.
const MIN_CORES: u16 = 4;
/// Throughput has levelled off if four times the streams raise it by less than this factor.
const LEVEL: f64 = 1.25;
/// The costs do not explain the level if the simulator exceeds it by this factor, which is a fit's largest median error.
const UNEXPLAINED: f64 = 1.0 + super::MAX_ERROR;
/// From this utilisation, the load generator may be what levelled off.
const SATURATED: f64 = 0.9;

/// The most messages per second that one server stored in any setting, if replicas were spread evenly.
pub(super) fn highest_server_rate(measurements: &Measurements) -> f64 {
    let observations = measurements
        .observations
        .iter()
        .chain(&measurements.scaling);
    let rates = observations.map(|one| {
        let replicas = f64::from(one.case.replicas);
        let used = (f64::from(one.case.streams()) * replicas).min(measurements.servers().into());
        THROUGHPUT(&one.median()) * (replicas / used).min(1.0)
    });
    rates.fold(0.0, f64::max)
}

/// The rate at which a server levels off, if it does so although the model has cores to spare.
///
/// `points` compare the scaling settings with a simulation of hosts with `cores` and without contention.
pub(super) fn plateau(measurements: &Measurements, points: &[Point], cores: u16) -> Option<f64> {
    let [.., fewer, most] = points else {
        return None;
    };
    let rate = THROUGHPUT(&most.live);
    let best = points
        .iter()
        .map(|point| THROUGHPUT(&point.live))
        .fold(0.0, f64::max);
    let threads = f64::from(measurements.hosts.client_threads.unwrap_or(1));
    let generator = rate * GENERATOR_CPU(&most.live) / 1e9 / threads;
    let is_limit = cores >= MIN_CORES
        && generator < SATURATED
        && rate < LEVEL * THROUGHPUT(&fewer.live)
        && THROUGHPUT(&most.simulated) > UNEXPLAINED * best;
    is_limit.then(|| highest_server_rate(measurements))
}
