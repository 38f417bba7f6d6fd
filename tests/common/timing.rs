//! Keeps tests independent of the machine's speed and load.

/// Whether to assert on wall time and CPU share, which needs an idle machine (`make soak-timing`).
pub(crate) fn timing_checks() -> bool {
    std::env::var_os("TIDEGATE_TIMING_CHECKS").is_some()
}

/// Runs an experiment in which something must happen inside a window of real time, such as a timed fault.
///
/// `attempt` multiplies its durations by the given scale and returns whether it observed `what`. If it did
/// not, it runs again with a wider window. A failed assertion inside `attempt` is never retried.
#[track_caller]
pub(crate) fn widen_until(what: &str, attempt: impl FnMut(u32) -> bool) {
    assert!([1, 3, 8].into_iter().any(attempt), "never observed: {what}");
}
