//! A command as the publisher of a live run.
//!
//! The processes keep their shims, so they report their calls as in a simulation. Their clocks follow the wall clock,
//! and tidegate holds their connections, which lead through the fault proxies to local servers.

mod connection;
mod host;
mod scenario;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::sync::{mpsc, watch};

use self::host::Host;
pub(crate) use self::scenario::{check_live_program, without_model_settings};
use super::ShellCommand;
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::fault::Faults;
use tidegate_driver::watch::Observations;
use tidegate_live::{Clock, ExternalLoad, Interrupts, LiveError};
use tidegate_model::event::{Event, PublisherId};
use tidegate_scenario::Spec;
use tidegate_sim::Transcript;
use tidegate_sim::program::Program as _;

/// How long the processes may take to connect once they run. Clients give up sooner.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(300);

/// The result of a live run with a command.
pub(in crate::run) struct Outcome {
    pub(in crate::run) observed: Observations,
    pub(in crate::run) notes: Vec<String>,
    /// Why the program's retries could not be judged.
    pub(in crate::run) retry_doubt: Option<&'static str>,
    /// A signal ended the run.
    pub(in crate::run) is_partial: bool,
    /// The time limit ended the run.
    pub(in crate::run) is_unfinished: bool,
    /// Every message of the streams was read back.
    pub(in crate::run) is_verified: bool,
}

/// What the hosts of a run share.
struct Shared<'a> {
    transcript: RefCell<Transcript<'a>>,
    faults: RefCell<Faults>,
    /// The processes that have yet to connect. The run's clock starts with the last.
    unconnected: Cell<usize>,
    clock: watch::Sender<Option<Clock>>,
    /// Leads to the fault triggers, until the load ends.
    events: RefCell<Option<mpsc::UnboundedSender<(Time, Event)>>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ended {
    Complete,
    TimeLimit,
    Signal,
}

/// Runs a process of `command` for each publisher, reads the streams back and judges the run.
pub(in crate::run) async fn run(
    command: &ShellCommand,
    scenario: &Spec,
    seed: Seed,
    servers: &ExternalLoad<'_>,
    interrupts: &mut Interrupts,
    say: fn(&str),
) -> Result<Option<Outcome>, LiveError> {
    let config = &scenario.config;
    let refuse = |message: String| LiveError::Scenario {
        file: scenario.file.clone(),
        message,
    };
    let command_error = |why: String| refuse(format!("--exec: {why}"));
    let transcript = Transcript::new(config).map_err(|error| refuse(error.to_string()))?;
    let (events, triggers) = mpsc::unbounded_channel();
    let shared = Shared {
        transcript: RefCell::new(transcript),
        faults: RefCell::new(Faults::new(&config.faults, 0)),
        unconnected: Cell::new(config.publisher_count() as usize),
        clock: watch::Sender::new(None),
        events: RefCell::new(Some(events)),
    };
    let program = command.program(&scenario.file, config);
    let groups = config.publishers.iter();
    let members = groups.flat_map(|group| (0..group.count).map(move |nth| (group, nth)));
    let mut hosts = Vec::new();
    for (number, (group, nth)) in (0..).zip(members) {
        let publisher = PublisherId(number);
        let process = program.start(group, publisher, seed.child("program", number.into()));
        let stagger = group.stagger.0.as_nanos().saturating_mul(nth.into());
        let delay = group.start.0 + Time::from_nanos(stagger);
        let (process, addresses) = (
            process.map_err(command_error)?,
            servers.addresses(publisher),
        );
        hosts.push(Host::new(&shared, publisher, process, addresses).run(delay));
    }

    let load = async {
        let time_limit = async {
            let started = tokio::time::timeout(CONNECT_TIMEOUT, shared.started()).await;
            started.map_err(|_| {
                format!("the command did not connect to NATS_URL within {CONNECT_TIMEOUT:?}")
            })?;
            tokio::time::sleep(Duration::from_nanos(config.time_limit.0.as_nanos())).await;
            Ok(Ended::TimeLimit)
        };
        let ended = tokio::select! {
            biased;
            _ = interrupts.next() => Ok(Ended::Signal),
            ended = time_limit => ended,
            ended = try_join_all(hosts) => ended.map(|_| Ended::Complete),
        };
        shared.events.take();
        match ended {
            _ if command.cancel.is_cancelled() => Err(None),
            Ok(Ended::Signal) => Err(None),
            ended => ended.map_err(|why| Some(command_error(why))),
        }
    };
    let faults = async {
        let disturbing = servers.disturb(shared.started().await, triggers, say);
        disturbing.await.map_err(Some)
    };
    let (ended, disturbances) = match tokio::try_join!(load, faults) {
        Ok(finished) => finished,
        Err(Some(error)) => return Err(error),
        Err(None) => return Ok(interrupted(shared)),
    };
    let stored = tokio::select! {
        biased;
        _ = interrupts.next() => return Ok(interrupted(shared)),
        stored = servers.read_back() => stored?,
    };
    let transcript = shared.transcript.into_inner();
    let judged = transcript.judge(&disturbances.events, stored.as_deref());
    let (observed, retry_doubt) = judged.map_err(|error| refuse(error.to_string()))?;
    Ok(Some(Outcome {
        observed,
        notes: disturbances.notes,
        retry_doubt,
        is_partial: false,
        is_unfinished: ended == Ended::TimeLimit,
        is_verified: stored.is_some(),
    }))
}

/// The partial result, if anything was published.
fn interrupted(shared: Shared<'_>) -> Option<Outcome> {
    let (observed, _) = shared.transcript.into_inner().judge(&[], None).ok()?;
    Some(Outcome {
        observed,
        notes: Vec::new(),
        retry_doubt: None,
        is_partial: true,
        is_unfinished: false,
        is_verified: false,
    })
}

impl Shared<'_> {
    /// Counts a process as connected.
    fn register(&self) {
        self.unconnected.set(self.unconnected.get() - 1);
        if self.unconnected.get() == 0 {
            self.clock.send_replace(Some(Clock::start()));
        }
    }

    /// Waits until every process has connected, and returns the run's clock.
    async fn started(&self) -> Clock {
        let mut receiver = self.clock.subscribe();
        let started = receiver.wait_for(Option::is_some).await;
        let clock = started.ok().and_then(|clock| *clock);
        clock.expect("the sender outlives this call")
    }

    /// Lets `action` record something at the current time, and passes the new events to the triggers.
    fn record(&self, action: impl FnOnce(&mut Transcript<'_>)) {
        let mut transcript = self.transcript.borrow_mut();
        transcript.advance(self.clock.borrow().map_or(Time::ZERO, |clock| clock.now()));
        action(&mut transcript);
        let recent = transcript.take_recent();
        if let Some(triggers) = self.events.borrow().as_ref() {
            for event in recent {
                // The receiver is gone only if the run has failed.
                let _ = triggers.send(event);
            }
        }
    }
}
