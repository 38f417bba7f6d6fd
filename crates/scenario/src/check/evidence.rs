//! How far measurements of real servers support a simulation's throughput.

use crate::Spec;

/// Two published servers levelled off at 0.45M to 0.51M messages per second, on 8 and on 32 vCPUs and with idle cores.
/// `results/accuracy.md` has the sources.
const PUBLISHED_SERVER_RATE: f64 = 500_000.0;
/// The model was compared with saturated servers on this many cores.
const CHECKED_CORES: u16 = 2;

impl Spec {
    /// The most messages per second that one server has been shown to store, as a leader and as a follower together.
    ///
    /// It is the rate of published measurements, unless the scenario's calibration measured a higher one.
    pub fn evidence_limit(&self) -> f64 {
        let measured = self
            .calibration()
            .and_then(|it| it.measured.max_server_rate);
        PUBLISHED_SERVER_RATE.max(measured.map_or(0.0, f64::from))
    }

    /// Whether a simulated server that stores `rate` messages per second exceeds the [limit](Self::evidence_limit).
    ///
    /// A scenario without a model of its hosts predicts nothing about hardware, and one without `[cluster]` on the
    /// checked number of cores is covered by that check.
    pub fn is_beyond_evidence(&self, rate: f64) -> bool {
        let config = &self.config;
        let has_more_cores = config
            .cpu
            .as_ref()
            .is_some_and(|cpu| cpu.cores > CHECKED_CORES);
        (config.cluster.is_some() || has_more_cores) && rate > self.evidence_limit()
    }
}
