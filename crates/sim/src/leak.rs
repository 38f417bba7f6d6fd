//! Two deliberate sources of nondeterminism, enabled as scenario defects, that the determinism
//! check must detect.
//!
//! Each delays the start of every group by up to a second, independently of the seed: one uses
//! system randomness and the other hash map order.

#![expect(
    clippy::disallowed_types,
    reason = "the random order is the injected defect"
)]

use std::borrow::Cow;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_scenario::{Config, Defect};

/// The maximum start delay, in milliseconds.
const MAX_START_DELAY_MS: u64 = 1_000;

/// The scenario's settings with any enabled leaks applied.
pub(super) fn with_leaks(config: &Config) -> Cow<'_, Config> {
    let defects = config.server.iter().flat_map(|server| &server.defects);
    let leaks: Vec<fn() -> Vec<u64>> = defects
        .filter_map(|defect| match defect {
            Defect::UnseededDraw => Some(unseeded_samples as fn() -> _),
            Defect::HashOrder => Some(ordered as fn() -> _),
            _ => None,
        })
        .collect();
    let mut config = Cow::Borrowed(config);
    for leak in leaks {
        let moves = on_unseeded_thread(leak);
        for (group, by) in config.to_mut().publishers.iter_mut().zip(moves) {
            group.start = Span(group.start.0 + Time::from_millis(by));
        }
    }
    config
}

/// Runs `leak` on an unseeded thread. On a simulation thread, even these sources are deterministic.
fn on_unseeded_thread(leak: fn() -> Vec<u64>) -> Vec<u64> {
    std::thread::spawn(leak).join().unwrap_or_default()
}

fn unseeded_samples() -> Vec<u64> {
    let state = RandomState::new();
    (0..MAX_START_DELAY_MS)
        .map(|number| state.hash_one(number) % MAX_START_DELAY_MS)
        .collect()
}

fn ordered() -> Vec<u64> {
    let map: HashMap<u64, ()> = (0..MAX_START_DELAY_MS).map(|number| (number, ())).collect();
    map.into_keys().collect()
}
