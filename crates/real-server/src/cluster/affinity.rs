//! Keeps a simulation and its servers on one core.
//!
//! Only one of them runs at a time. Waking the next on another core took more than half of a run's wall time.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use rustix::thread::{CpuSet, Pid, gettid, sched_getaffinity, sched_getcpu, sched_setaffinity};

/// How many simulations of this process are on each core.
static SIMULATIONS: Mutex<BTreeMap<usize, usize>> = Mutex::new(BTreeMap::new());

/// Confines a thread, and the processes that it starts, to one core until it is dropped.
pub(super) struct SharedCore {
    thread: Pid,
    core: usize,
    allowed: CpuSet,
}

impl SharedCore {
    /// Takes the core with the fewest simulations. Among equals it keeps the present one, which the kernel chose with
    /// other processes in mind. Returns `None` if the system refuses, which only costs time.
    pub(super) fn take() -> Option<Self> {
        let (allowed, present) = (sched_getaffinity(None).ok()?, sched_getcpu());
        let mut simulations = SIMULATIONS.lock().unwrap_or_else(PoisonError::into_inner);
        let cores = (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core));
        let load = |core: &usize| simulations.get(core).copied().unwrap_or(0);
        let core = cores.min_by_key(|core| (load(core), *core != present))?;
        let mut only = CpuSet::new();
        only.set(core);
        sched_setaffinity(None, &only).ok()?;
        *simulations.entry(core).or_default() += 1;
        Some(Self {
            thread: gettid(),
            core,
            allowed,
        })
    }
}

impl Drop for SharedCore {
    fn drop(&mut self) {
        // This fails only if the thread has ended.
        let _ = sched_setaffinity(Some(self.thread), &self.allowed);
        let mut simulations = SIMULATIONS.lock().unwrap_or_else(PoisonError::into_inner);
        simulations.entry(self.core).and_modify(|count| *count -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thread_gets_its_cores_back() {
        let cores = || sched_getaffinity(None).unwrap().count();
        let before = cores();
        let shared = SharedCore::take().unwrap();
        assert_eq!(cores(), 1);
        drop(shared);
        assert_eq!(cores(), before);
    }
}
