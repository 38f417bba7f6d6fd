//! Publishers in other processes, which run in lockstep with the simulation.
//!
//! `host` exchanges turns with a process, `sockets` holds its connections, `traffic` derives client events from its
//! frames and reported calls, and `batch` decides how each of its batches ended. `resume` and `alignment` judge
//! what it published after a failure. In a live run, `transcript` takes the place of `host`, and `read_back` that of the server's
//! events. Atomic batches are followed by `atomic_traffic`, which `serve --exec` shares.
//!
//! That a program gave up on a batch often shows only later, for example when it reconnects without subscribing again.
//! So the log is kept until the run ends, and completed before any observer sees it.

mod alignment;
mod batch;
mod context;
mod host;
mod read_back;
mod reconnect;
mod resume;
mod sockets;
mod traffic;
mod transcript;

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;

use self::host::Host;
pub(super) use self::resume::Contents;
use self::traffic::Traffic;
pub use self::transcript::Transcript;
use super::publisher::{Mark, PublisherContext};
use crate::SimError;
use crate::program::{Program, nothing_to_judge};
use crate::substrate::LocalFuture;
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_core::units::Span;
use tidegate_model::event::Event;
use tidegate_observe::judge::{ClientChecks, Findings};
use tidegate_scenario::{ClientKind, Config, Publishers};

/// Each process may need 100 MB.
const MAX_PROCESSES: u32 = 64;

/// The processes of one run.
pub(super) struct Programs<'a> {
    program: &'a dyn Program,
    seed: Seed,
    follows_atomic_frames: bool,
    pub(super) processes: Processes,
    /// The first reason why the run says nothing about the program.
    error: Rc<OnceCell<String>>,
}

impl<'a> Programs<'a> {
    /// Checks that the scenario has publishers to replace.
    pub(super) fn new(
        program: &'a dyn Program,
        config: &Config,
        seed: Seed,
    ) -> Result<Self, SimError> {
        check_count(config)?;
        Ok(Self {
            program,
            seed,
            follows_atomic_frames: config.follows_atomic_frames(),
            processes: Processes::default(),
            error: Rc::default(),
        })
    }

    /// Starts the process of a publisher, one of `clients` clients, and returns the task of its host.
    pub(super) fn start(
        &mut self,
        context: PublisherContext,
        group: &Publishers,
        delay: Time,
        clients: usize,
        time_limit: Time,
    ) -> Result<LocalFuture, SimError> {
        let seed = self.seed.child("program", context.publisher.0.into());
        let process = self.program.start(group, context.publisher, seed);
        let process = process.map_err(|why| error(&why))?;
        let context = Rc::new(context);
        let traffic = Traffic::new(Rc::clone(&context) as _, group, self.follows_atomic_frames);
        let traffic = Rc::new(RefCell::new(traffic));
        self.processes.0.push(Rc::clone(&traffic));
        let host = Host::new(context, process, traffic, group, clients);
        Ok(Box::pin(host.run(
            delay,
            time_limit,
            Rc::clone(&self.error),
        )))
    }

    /// Fails once a process has.
    pub(super) fn check(&self) -> Result<(), SimError> {
        self.error.get().map_or(Ok(()), |why| Err(error(why)))
    }

    /// Tells the program whose calls drove each batch.
    pub(super) fn attribute_batches(&self) {
        for traffic in &self.processes.0 {
            for (batch, origin) in traffic.borrow().origins() {
                self.program.attribute(batch, origin);
            }
        }
    }

    /// Corrects the findings, and tells the program what could not be judged.
    pub(super) fn review(&self, contents: &Contents, findings: &mut Findings) {
        if let Some(doubt) = self.processes.review(contents, findings) {
            self.program.doubt(doubt);
        }
    }

    /// The error for processes that are still not connected at the deadline.
    pub(super) fn unconnected(deadline: Time) -> SimError {
        error(&format!(
            "the command did not connect to NATS_URL within {deadline} of simulated time"
        ))
    }
}

/// The traffic of each process of a run.
#[derive(Default)]
pub(super) struct Processes(Vec<Rc<RefCell<Traffic>>>);

impl Processes {
    /// Fails unless there is something to judge.
    pub(super) fn require_batches(&self, config: &Config) -> Result<(), SimError> {
        if self.0.iter().all(|one| one.borrow().is_empty()) {
            Err(error(nothing_to_judge(config)))
        } else {
            Ok(())
        }
    }

    /// The ends of all batches, with their places in the log.
    pub(super) fn endings(&self) -> Vec<(Mark, Event)> {
        let events = self.0.iter().flat_map(|one| one.borrow().endings());
        events.collect()
    }

    /// The settings for the judges. A program may ignore `ack_timeout`, so a shorter one that it showed takes its place.
    pub(super) fn judged_settings(&self, config: &Config) -> Config {
        let shown = self.0.iter();
        let shown = shown.filter_map(|one| one.borrow().ack_timeout()).min();
        let mut judged = config.clone();
        for group in &mut judged.publishers {
            if config.is_replaced_by_program(group) {
                group.ack_timeout = Span(group.ack_timeout.0.min(shown.unwrap_or(Time::NEVER)));
                // A program in place of an atomic publisher may publish fast batches too.
                if group.client.is_atomic() {
                    group.client = ClientKind::Core;
                }
            }
        }
        judged
    }

    /// How much the events reveal about the clients.
    pub(super) fn checks(&self) -> ClientChecks {
        if self.0.iter().all(|one| one.borrow().reports_calls()) {
            ClientChecks::Calls
        } else {
            ClientChecks::Wire
        }
    }

    /// Corrects the findings with what events cannot express, and returns what could not be judged.
    fn review(&self, contents: &Contents, findings: &mut Findings) -> Option<&'static str> {
        let mut doubt = None;
        for traffic in &self.0 {
            doubt = traffic.borrow().review(contents, findings).or(doubt);
        }
        doubt
    }
}

fn check_count(config: &Config) -> Result<(), SimError> {
    let groups = config.publishers.iter();
    let replaced = groups.filter(|group| config.is_replaced_by_program(group));
    match replaced.map(|group| group.count).sum::<u32>() {
        0 => Err(error(
            "the scenario has no fast or atomic publisher to replace; remove its `client` key",
        )),
        count if count > MAX_PROCESSES => Err(error(&format!(
            "each of the {count} publishers would be a process; use at most {MAX_PROCESSES}"
        ))),
        _ => Ok(()),
    }
}

fn error(message: &str) -> SimError {
    SimError::new("--exec", message)
}
