//! Connects a cluster of real servers to the wire lane.

mod faults;
mod gateway;
mod leadership;
mod names;
mod run;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};

use self::run::Run;
use crate::Binary;
use crate::judging::check_planned_load;
use tidegate_core::seed::Seed;
use tidegate_driver::fault::Faults;
use tidegate_scenario::Config;
use tidegate_sim::backend::{Backend, LaneHandle, Launcher};

/// Starts the servers of one run, and keeps what they leave behind.
pub struct RealServers<'a> {
    binary: &'a Binary,
    cancelled: Arc<AtomicBool>,
    evidence: Arc<Mutex<Evidence>>,
}

/// What a run on real servers produces besides its events.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Evidence {
    /// The log of each server. The run starts at 08:00:00 of its clock.
    pub logs: Vec<String>,
    /// What the read-back could not establish, if anything.
    pub unverified: Option<String>,
}

impl<'a> RealServers<'a> {
    /// Prepares a run on `binary`. Setting `cancelled` ends the wait for a busy server.
    pub fn new(binary: &'a Binary, cancelled: Arc<AtomicBool>) -> Self {
        Self {
            binary,
            cancelled,
            evidence: Arc::default(),
        }
    }

    /// Takes the evidence of the run that has ended.
    pub fn take_evidence(&self) -> Evidence {
        std::mem::take(&mut self.evidence.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Launcher for RealServers<'_> {
    fn launch(
        &self,
        config: &Config,
        seed: Seed,
        faults: Faults,
        lane: LaneHandle,
    ) -> Result<Rc<RefCell<dyn Backend>>, String> {
        if !lane.has_programs() {
            check_planned_load(config)?;
        }
        Ok(Rc::new(RefCell::new(Run::start(
            self, config, seed, faults, lane,
        )?)))
    }
}
