//! Measures the load generator's maximum rate by running the publishers unthrottled against a null sink.

use std::future::pending;

use crate::connection::connect::Connector;
use crate::error::LiveError;
use crate::generator::fleet::{Ended, Fleet, LiveWorld};
use crate::generator::sink::Sink;
use crate::interrupt::Interrupts;
use futures_util::future::LocalBoxFuture;
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_core::units::{Bytes, Span};
use tidegate_driver::watch::Observers;
use tidegate_scenario::{
    Arrival, Config, Moments, PayloadSize, Publishers, Spec, WarmUp, WeightedSize,
};

/// Duration of the measurement.
const SPAN: Time = Time::from_millis(250);
/// Minimum ack timeout during the measurement.
const TIMEOUT: Time = Time::from_secs(5);
/// More publishers barely change the result and take longer to connect.
const MAX_PUBLISHERS: u64 = 256;

/// A cache of measured ceilings, by publisher configuration.
#[derive(Default)]
pub struct Ceilings {
    known: Vec<(Vec<Publishers>, f64)>,
}

/// Boxed for the same reason as [`run_sharded`](crate::run_sharded).
#[inline(never)]
fn measure_boxed<'a>(
    config: &'a Config,
    file: &'a str,
    seed: Seed,
    interrupts: &'a mut Interrupts,
) -> LocalBoxFuture<'a, Result<Result<f64, u8>, LiveError>> {
    Box::pin(measure(config, file, seed, interrupts))
}

impl Ceilings {
    /// Returns the messages per CPU second that the scenario's publishers reach unthrottled, with their
    /// sizes, flows, clients and all observers, or the number of an interrupting signal. Takes 250 ms
    /// per distinct configuration.
    ///
    /// # Errors
    /// Fails if the sink cannot be started or reached, or if a publisher fails.
    pub async fn measure(
        &mut self,
        scenario: &Spec,
        seed: Seed,
        interrupts: &mut Interrupts,
    ) -> Result<Result<f64, u8>, LiveError> {
        let config = without_pacing(&scenario.config);
        let mut known = self.known.iter();
        if let Some((_, ceiling)) = known.find(|(fleet, _)| *fleet == config.publishers) {
            return Ok(Ok(*ceiling));
        }
        let measured = measure_boxed(&config, &scenario.file, seed, interrupts).await?;
        if let Ok(ceiling) = measured {
            self.known.push((config.publishers, ceiling));
        }
        Ok(measured)
    }
}

async fn measure(
    config: &Config,
    file: &str,
    seed: Seed,
    interrupts: &mut Interrupts,
) -> Result<Result<f64, u8>, LiveError> {
    let sink = Sink::start()?;
    let connector = Connector::new(&[sink.url()])?;
    let fleet = Fleet::connect(config, file, seed, seed.0, &connector).await?;
    let mut watch = Observers::of(config, false, None);
    let observers: &mut [&mut dyn tidegate_model::event::Observer] = &mut [&mut watch];
    let world = LiveWorld::new(config, observers);
    let published = fleet.run(config, &world, pending(), interrupts).await;
    if let Ended::Signal(signal) = published.ended {
        return Ok(Err(signal));
    }
    if let Some(failure) = published.failures.first() {
        let end = &failure.end;
        let what = format!(
            "publisher {} failed while measuring the load generator's ceiling",
            failure.publisher.0
        );
        return Err(LiveError::system(
            what,
            format!("{:?} {}", end.outcome, end.detail),
        ));
    }
    Ok(Ok(published
        .spent
        .messages_per_cpu_second(world.published())))
}

/// Returns the same publishers with all pacing removed.
fn without_pacing(config: &Config) -> Config {
    let mut config = config.clone();
    let all: u64 = config
        .publishers
        .iter()
        .map(|group| u64::from(group.count))
        .sum();
    for group in &mut config.publishers {
        let kept = u64::from(group.count) * MAX_PUBLISHERS / all.max(MAX_PUBLISHERS);
        group.count = u32::try_from(kept.max(1)).unwrap_or(group.count);
        group.arrival = Arrival::Closed;
        group.rate_per_second = None;
        group.rates.clear();
        group.burst = 1;
        group.burst_rate_per_second = None;
        group.timestamps = None;
        if let Some(sizes) = group.moments.take().as_ref().and_then(sample_sizes) {
            group.payload = sizes;
        }
        group.start = Span(Time::ZERO);
        group.stagger = Span(Time::ZERO);
        group.stop = None;
        group.stop_stagger = Span(Time::ZERO);
        group.on_for = None;
        group.off_for = None;
        group.pauses.clear();
        group.batches = 0;
        group.ack_timeout = group.ack_timeout.max(Span(TIMEOUT));
    }
    config.warm_up = WarmUp::default();
    config.time_limit = Span(SPAN);
    config
}

/// Samples the size column of a replay file. Its range alone would overstate the cost of skewed sizes.
fn sample_sizes(replay: &Moments) -> Option<PayloadSize> {
    const SAMPLES: usize = 100;
    let sizes = (0..SAMPLES).map(|sample| {
        let size = replay.size(sample * replay.ns.len() / SAMPLES)?;
        Some(WeightedSize {
            size: Bytes(size.into()),
            weight: 1,
        })
    });
    sizes.collect::<Option<_>>().map(PayloadSize::Weighted)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scenario() -> Spec {
        let text = "format = 1\nabout = \"Slow.\"\n[[publishers]]\ncount = 2\nflow = 7\n\
                    messages = 50\npayload = \"64B\"\narrival = \"constant\"\nrate_per_second = 1\n\
                    start = \"1m\"\nstop = \"2m\"\n[[publishers]]\nclient = \"jetstream-extra\"\n\
                    messages = 50\ncommit = \"message\"\n[[publishers]]\nclient = \"atomic\"\n\
                    messages = 50\n[stream]\nallow_atomic = true\n";
        Spec::parse("slow.toml", text).unwrap()
    }

    #[tokio::test]
    async fn ceiling_is_measured_once_for_all_modes() {
        let mut ceilings = Ceilings::default();
        let mut interrupts = Interrupts::from_channel(tokio::sync::broadcast::channel(1).1);
        let scenario = scenario();
        let mut measure = async || {
            let measured = ceilings.measure(&scenario, Seed(1), &mut interrupts).await;
            measured.unwrap().unwrap()
        };
        let ceiling = measure().await;
        assert!(ceiling.is_finite() && ceiling > 0.0, "{ceiling}");
        let unpaced = &without_pacing(&scenario.config).publishers[0];
        assert_eq!(
            (unpaced.arrival, unpaced.start.0, unpaced.stop),
            (Arrival::Closed, Time::ZERO, None)
        );
        assert_eq!(measure().await, ceiling);
        assert_eq!(ceilings.known.len(), 1);
    }

    #[test]
    fn large_fleet_is_sampled() {
        let mut config = scenario().config;
        config.publishers[0].count = 10_000;
        let fleet = without_pacing(&config).publishers;
        assert_eq!((fleet[0].count, fleet[1].count), (255, 1));
        assert_eq!((fleet[0].flow, fleet[0].messages), (7, 50));
    }
}
