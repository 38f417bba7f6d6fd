//! Drives a wire-lane run and applies its link faults.

use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::backend::Launcher;
use super::custom::Taps;
use super::hidden::HiddenValues;
use super::hosts;
use super::program::{Contents, Programs};
use super::publisher::{Mark, PublisherContext, Shared};
use super::share::{link, share};
use super::{REAL_SERVER, SERVER, host_of, patch};
use crate::program::Program;
use crate::run::{RunControl, SimOutcome, Simulated};
use crate::substrate::{EventSubstrate, Links, Progress, Substrate, TurmoilSubstrate, isolated};
use crate::{SimError, model};
use tidegate_core::machine::Time;
use tidegate_core::net::fault::LinkFault;
use tidegate_core::net::limit::Limit;
use tidegate_core::seed::Seed;
use tidegate_driver::client::Publisher;
use tidegate_driver::fault::{ClusterView, Effect, FaultSchedule, Faults, Transition};
use tidegate_driver::hardware::HardwareUsage;
use tidegate_driver::load::{ClientCode, MessageMaker, MessagesOfRun, Plan};
use tidegate_driver::watch::Observers;
use tidegate_model::event::{Event, Observer, PublisherId};
use tidegate_observe::judge::ClientChecks;
use tidegate_scenario::{Config, Lane, Substrate as SubstrateName};

/// Runs a scenario on a dedicated thread.
///
/// # Errors
/// Fails if the model does not support the scenario, or if this platform cannot run third-party
/// clients in simulated time.
pub(crate) fn run(
    settings: &Config,
    seed: Seed,
    substrate: SubstrateName,
    control: RunControl<'_>,
) -> Result<Simulated, SimError> {
    patch::require()?;
    let lane = Lane::Wire(substrate);
    isolated(seed, || {
        let links = Links::all(link(settings));
        match substrate {
            SubstrateName::Event => {
                let substrate = EventSubstrate::new(links, seed.child("substrate", 0))?;
                World::new(settings, seed, lane, substrate, Replacement::None, None)?.run(control)
            }
            SubstrateName::Turmoil => {
                let substrate = TurmoilSubstrate::new(links, seed.child("substrate", 0))?;
                World::new(settings, seed, lane, substrate, Replacement::None, None)?.run(control)
            }
        }
    })?
}

/// Runs a scenario in the wire lane, with `publisher` in place of its fast publishers.
///
/// # Errors
/// Fails if the wire lane cannot run the scenario in this build, or if the publisher ignores its options.
pub fn run_publisher(
    settings: &Config,
    seed: Seed,
    publisher: &Publisher,
    control: RunControl<'_>,
) -> Result<SimOutcome, SimError> {
    Ok(run_custom(settings, seed, publisher, control)?.outcome)
}

/// Like [`run_publisher`], with the use of the hardware.
pub(crate) fn run_custom(
    settings: &Config,
    seed: Seed,
    publisher: &Publisher,
    control: RunControl<'_>,
) -> Result<Simulated, SimError> {
    run_replaced(
        settings,
        seed,
        Replacement::Publisher(publisher),
        None,
        control,
    )
}

/// Runs a scenario with a process of `program` in place of each fast publisher.
pub(crate) fn run_program(
    settings: &Config,
    seed: Seed,
    program: &dyn Program,
    control: RunControl<'_>,
) -> Result<Simulated, SimError> {
    run_replaced(settings, seed, Replacement::Program(program), None, control)
}

/// Runs a scenario on the servers of `launcher`, with processes of `program` if there is one.
pub(crate) fn run_on(
    settings: &Config,
    seed: Seed,
    launcher: &dyn Launcher,
    program: Option<&dyn Program>,
    control: RunControl<'_>,
) -> Result<Simulated, SimError> {
    let replacement = program.map_or(Replacement::None, Replacement::Program);
    run_replaced(settings, seed, replacement, Some(launcher), control)
}

fn run_replaced(
    settings: &Config,
    seed: Seed,
    replacement: Replacement<'_>,
    launcher: Option<&dyn Launcher>,
    control: RunControl<'_>,
) -> Result<Simulated, SimError> {
    patch::require()?;
    isolated(seed, || {
        let substrate =
            EventSubstrate::new(Links::all(link(settings)), seed.child("substrate", 0))?;
        let lane = Lane::Wire(SubstrateName::Event);
        World::new(settings, seed, lane, substrate, replacement, launcher)?.run(control)
    })?
}

/// What takes the place of the scenario's fast publishers.
#[derive(Clone, Copy)]
enum Replacement<'a> {
    None,
    Publisher(&'a Publisher),
    Program(&'a dyn Program),
}

/// The run fails unless all clients connect by this substrate time. Each attempt lasts up to five
/// seconds.
const CONNECT_DEADLINE: Time = Time::from_secs(300);
/// The interval between checks for in-flight data once all clients are done.
const POLL_INTERVAL: Time = Time::from_micros(100);

/// A running simulation.
struct World<'s, S> {
    settings: &'s Config,
    /// Present for a user's own publisher. Dropped before the substrate, whose network it wraps.
    taps: Option<Taps>,
    programs: Option<Programs<'s>>,
    substrate: S,
    shared: Rc<Shared>,
    publishers: usize,
    /// The number of publishers and probes.
    clients: usize,
    /// The link faults, ordered by start time.
    schedule: FaultSchedule,
}

/// Why a run ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ended {
    Done,
    TimeLimit,
    Stopped,
    /// The user's publisher panicked.
    Panicked,
}

impl<'s, S: Substrate> World<'s, S> {
    fn new(
        settings: &'s Config,
        seed: Seed,
        lane: Lane,
        mut substrate: S,
        replacement: Replacement<'s>,
        launcher: Option<&dyn Launcher>,
    ) -> Result<Self, SimError> {
        let (mut taps, mut programs) = match replacement {
            Replacement::None => (None, None),
            Replacement::Publisher(publisher) => (Some(Taps::install(publisher)), None),
            Replacement::Program(program) => (None, Some(Programs::new(program, settings, seed)?)),
        };
        let publishers: u32 = settings.publishers.iter().map(|group| group.count).sum();
        let clock = substrate.clock();
        let shared = Rc::new(share(
            settings,
            seed,
            lane,
            clock,
            programs.is_some(),
            launcher,
        )?);
        substrate.host(SERVER, Box::pin(hosts::server(Rc::clone(&shared))));
        let defects = model::PublisherDefects::of(settings);
        let groups = settings.publishers.iter().enumerate();
        let group_of =
            groups.flat_map(|(index, group)| (0..group.count).map(move |nth| (index, nth)));
        let clients = publishers as usize + settings.probes.len();
        let messages = MessagesOfRun::new(settings, seed.0);
        for ((plan, group), (index, nth)) in Plan::all(settings, seed).zip(group_of) {
            let publisher = plan.publisher();
            let maker = MessageMaker::new(group, publisher.0, messages.clone());
            let maker = maker.map_err(|message| {
                SimError::new(&format!("publishers.{index}.headers"), &message)
            })?;
            if let Some(programs) = &mut programs
                && settings.is_replaced_by_program(group)
            {
                let context = PublisherContext::new(Rc::clone(&shared), publisher);
                let stagger = group.stagger.0.as_nanos().saturating_mul(nth.into());
                let delay = group.start.0 + Time::from_nanos(stagger);
                let time_limit = settings.time_limit.0;
                substrate.host(
                    host_of(publisher),
                    programs.start(context, group, delay, clients, time_limit)?,
                );
                continue;
            }
            let task = hosts::Publisher {
                client: ClientCode::of(group),
                settings: defects.settings(group),
                cost: group.publish_cost.0,
                plan,
                maker,
                time_limit: settings.time_limit.0,
                clients,
            };
            let context = PublisherContext::new(Rc::clone(&shared), publisher)
                .identifying_messages(!group.client.is_fast_ingest());
            let tap = taps
                .as_mut()
                .filter(|_| group.client.is_fast_ingest())
                .map(|taps| taps.attach(publisher));
            let software = Box::pin(hosts::publisher(context, task, tap));
            substrate.host(host_of(publisher), software);
        }
        let probing = Rc::new(settings.clone());
        for id in 0..settings.probes.len() as u32 {
            // Probe hosts are numbered after publisher hosts.
            let own = PublisherId(publishers + id);
            let context = PublisherContext::new(Rc::clone(&shared), own);
            let software = Box::pin(hosts::probe(context, Rc::clone(&probing), id, clients));
            substrate.host(host_of(own), software);
        }
        let mut link_faults = Faults::new(&settings.faults, publishers).timed().to_vec();
        // The endpoint applies the server faults.
        link_faults.retain(|fault| fault.kind.is_of_links());
        link_faults.sort_by_key(|fault| fault.from);
        Ok(Self {
            settings,
            taps,
            programs,
            substrate,
            shared,
            publishers: publishers as usize,
            clients,
            schedule: FaultSchedule::new(&link_faults),
        })
    }

    fn run(mut self, control: RunControl<'_>) -> Result<Simulated, SimError> {
        let RunControl {
            stop,
            progress,
            observer,
        } = control;
        let observer = observer.map(|observer| observer as &mut dyn Observer);
        if self.programs.is_some() {
            let (ended, _) = self.drive(stop, progress, None)?;
            return self.judge_programs(ended, observer);
        }
        let mut observers = Observers::of(self.settings, true, observer);
        if self.taps.is_some() {
            observers.check_clients(ClientChecks::Wire);
        }
        let mut observers = HiddenValues::new(self.settings, &self.shared.batches, observers);
        // Some events of real servers are known only after the read-back.
        let watching: Option<&mut dyn Observer> = if self.shared.is_modelled {
            Some(&mut observers)
        } else {
            None
        };
        let (ended, mut steps) = self.drive(stop, progress, watching)?;
        if let Some(misuse) = self.taps.as_ref().and_then(Taps::misuse) {
            return Err(SimError::new("publisher", misuse));
        }
        self.finish(ended);
        self.complete_log(ended, Vec::new())?;
        steps += self.shared.log.drain(&mut observers);
        let mut simulated = self.conclude(ended, observers.observers, steps);
        let clients = self.taps.iter().flat_map(|taps| taps.clients.values());
        let violations = &mut simulated.outcome.seen.findings.violations;
        violations.extend(clients.filter_map(|client| client.violation().cloned()));
        Ok(simulated)
    }

    /// Steps until the run ends, and returns how many events `observer` saw. Without one, they stay in the log.
    fn drive(
        &mut self,
        stop: &AtomicBool,
        progress: &mut dyn FnMut(Time),
        mut observer: Option<&mut dyn Observer>,
    ) -> Result<(Ended, u64), SimError> {
        let (log, mut steps) = (self.shared.log.clone(), 0);
        let mut drain = || steps += observer.as_mut().map_or(0, |one| log.drain(*one));
        let ended = loop {
            self.arm_triggered();
            let step = self.substrate.step(self.step_limit());
            drain();
            self.programs.as_ref().map_or(Ok(()), Programs::check)?;
            self.check_servers()?;
            if self.is_done() && !matches!(step, Progress::Panicked(_)) {
                break Ended::Done;
            }
            match step {
                Progress::Going => {}
                Progress::Reached(_) | Progress::Idle if !self.shared.clock.has_started() => {
                    return Err(self.unconnected());
                }
                Progress::Idle => break Ended::TimeLimit,
                Progress::Reached(_) if self.is_at_time_limit() => break Ended::TimeLimit,
                Progress::Reached(_) => {
                    self.advance_faults()?;
                    drain();
                }
                Progress::Panicked(host) => {
                    if let Some(client) =
                        self.taps.as_ref().and_then(|taps| taps.clients.get(&host))
                    {
                        client.panicked(self.shared.clock.now());
                        break Ended::Panicked;
                    }
                    let message = format!("client code panicked on host {host}");
                    return Err(SimError::new("client", &message));
                }
            }
            progress(self.shared.clock.now());
            if stop.load(Ordering::Relaxed) {
                break Ended::Stopped;
            }
        };
        Ok((ended, steps))
    }

    /// Completes the log of a run with programs, and passes it to the observers.
    fn judge_programs(
        mut self,
        ended: Ended,
        observer: Option<&mut dyn Observer>,
    ) -> Result<Simulated, SimError> {
        self.finish(ended);
        let programs = self.programs.as_ref().expect("the run has programs");
        if ended != Ended::Stopped {
            programs.processes.require_batches(self.settings)?;
        }
        self.complete_log(ended, programs.processes.endings())?;
        let mut contents = Contents::default();
        self.shared.log.peek(&mut contents);
        let settings = programs.processes.judged_settings(self.settings);
        let mut observers = Observers::of(&settings, true, observer);
        observers.check_clients(programs.processes.checks());
        let steps = self.shared.log.drain(&mut observers);
        let mut simulated = self.conclude(ended, observers, steps);
        let findings = &mut simulated.outcome.seen.findings;
        programs.review(&contents, findings);
        programs.attribute_batches();
        Ok(simulated)
    }

    fn check_servers(&self) -> Result<(), SimError> {
        match self.shared.endpoint.borrow().failure() {
            Some(why) => Err(SimError::new(REAL_SERVER, why)),
            None => Ok(()),
        }
    }

    /// Inserts the events that are known only in hindsight: those of the clients, and those of real servers.
    fn complete_log(&self, ended: Ended, mut late: Vec<(Mark, Event)>) -> Result<(), SimError> {
        if !self.shared.is_modelled {
            let now = self.shared.clock.now();
            let mut servers = self.shared.endpoint.borrow_mut();
            late.splice(..0, servers.conclude(now, ended == Ended::Done));
            late.sort_by_key(|(mark, _)| *mark);
        }
        self.shared.log.insert(late);
        self.check_servers()
    }

    fn conclude(&self, ended: Ended, mut observers: Observers<'_>, steps: u64) -> Simulated {
        if ended == Ended::Done {
            observers.settle();
        }
        let end = match ended {
            Ended::Done => self.shared.log.last_at(),
            Ended::TimeLimit | Ended::Stopped | Ended::Panicked => self.shared.clock.now(),
        };
        let servers = self.shared.endpoint.borrow();
        let ((mut seen, streams), usage) = match servers.model() {
            Some(model) => (
                observers.finish_simulation(model, end),
                HardwareUsage::of(self.settings, model, end),
            ),
            // A real server does not show when it stored a message.
            None => (
                (observers.finish(end), Default::default()),
                HardwareUsage::default(),
            ),
        };
        servers.review(&mut seen.findings);
        let outcome = SimOutcome {
            seen,
            end,
            partial: ended == Ended::Stopped,
            unfinished: ended == Ended::TimeLimit && self.shared.unfinished.get() > 0,
            steps,
        };
        Simulated {
            outcome,
            usage,
            streams,
        }
    }

    /// The error for clients that never connect, for example because the link is too slow for the
    /// handshake.
    fn unconnected(&self) -> SimError {
        if self.programs.is_some() {
            return Programs::unconnected(CONNECT_DEADLINE);
        }
        let (clients, connected) = (self.clients, self.shared.connected.get());
        let message = format!(
            "{} of {clients} clients could not connect within {} s: reduce latency or jitter, or \
             increase bandwidth or window",
            clients - connected,
            CONNECT_DEADLINE.as_secs_f64(),
        );
        SimError::new("network", &message)
    }

    /// Whether all clients are done and the stream has processed everything they sent.
    fn is_done(&self) -> bool {
        let endpoint = self.shared.endpoint.borrow();
        self.shared.done.get() == self.clients
            && endpoint.connection_count() == 0
            && endpoint.is_at_rest()
    }

    /// Stops unfinished clients and lets them log their final events.
    fn finish(&mut self, ended: Ended) {
        if ended == Ended::Done {
            return;
        }
        for publisher in (0..self.clients as u32).map(PublisherId) {
            self.substrate.crash(host_of(publisher));
        }
        // This takes at most one tick of the substrate's timers.
        let at_once = self.substrate.now() + self.shared.clock.slack();
        while self.shared.done.get() + self.shared.unfinished.get() < self.clients
            && self.substrate.step(at_once) == Progress::Going
        {}
    }

    fn is_at_time_limit(&self) -> bool {
        self.shared.clock.now() >= self.settings.time_limit.0
    }

    /// The substrate time up to which the next step may run. Before the start, the run clock is
    /// stopped, so the time limit cannot apply. Once all clients are done, steps are short in order
    /// to poll for in-flight data.
    fn step_limit(&self) -> Time {
        if !self.shared.clock.has_started() {
            return CONNECT_DEADLINE;
        }
        let boundary = self.shared.clock.outside(self.next_boundary());
        if self.shared.done.get() < self.clients {
            return boundary;
        }
        boundary.min(self.substrate.now() + POLL_INTERVAL)
    }

    /// The next fault transition or the time limit, whichever is earlier.
    fn next_boundary(&self) -> Time {
        self.schedule.due().min(self.settings.time_limit.0)
    }

    /// Schedules the faults whose triggers have fired: link faults here, the others in the endpoint.
    fn arm_triggered(&mut self) {
        while let Some(fault) = self.shared.log.triggers().next_fired() {
            if self.schedule.arm(fault).is_none() {
                self.shared.endpoint.borrow_mut().arm(fault);
            }
        }
    }

    /// Ends the link faults that have expired, then starts those that are due.
    fn advance_faults(&mut self) -> Result<(), SimError> {
        let (now, cluster) = (self.shared.clock.now(), ClusterView::default());
        let (ending, starting): (Vec<_>, Vec<_>) = self
            .schedule
            .indices()
            .filter(|&index| self.schedule.due_at(index) <= now)
            .partition(|&index| self.schedule.awaits_end(index));
        // Faults that expire together end atomically: no link sees an intermediate state.
        let ended: Vec<_> = ending
            .into_iter()
            .map(|index| self.schedule.advance(index, now, cluster))
            .collect();
        for transition in ended {
            self.apply(transition)?;
        }
        for index in starting {
            let transition = self.schedule.advance(index, now, cluster);
            self.apply(transition)?;
        }
        Ok(())
    }

    fn apply(&mut self, transition: Transition) -> Result<(), SimError> {
        if let Some(event) = transition.event {
            self.shared.log.push(self.shared.clock.now(), event);
        }
        let (fault, starts) = match transition.effect {
            Some(Effect::StartLink(fault)) => (fault, true),
            Some(Effect::EndLink(fault)) => (fault, false),
            Some(Effect::StepDown | Effect::Inject(..) | Effect::Recover { .. }) | None => {
                return Ok(());
            }
        };
        let timed = transition.fault;
        (0..self.publishers as u32)
            .map(PublisherId)
            .filter(|&publisher| timed.hits(publisher))
            .try_for_each(|publisher| self.update_link(publisher, fault, starts, timed.until))
    }

    /// Updates the quiescence estimate and the substrate after `fault` has started or ended.
    fn update_link(
        &mut self,
        publisher: PublisherId,
        fault: LinkFault,
        starts: bool,
        until: Time,
    ) -> Result<(), SimError> {
        let (shared, substrate) = (&self.shared, &mut self.substrate);
        let (now, host) = (shared.clock.now(), host_of(publisher));
        let (base, state) = (link(self.settings), self.schedule.link(Some(publisher)));
        let latency = base.latency + state.delay;
        let stopped = u32::from(state.cut || state.held);
        shared.stopped_links.borrow_mut().insert(publisher, stopped);
        match fault {
            LinkFault::Cut if starts => {
                shared.endpoint.borrow_mut().lose(now, publisher);
                substrate.reset(host, SERVER)?;
            }
            LinkFault::Hold if starts => {}
            LinkFault::Cut | LinkFault::Hold => shared.log.quiescence().released(now, publisher),
            LinkFault::Slow(_) => shared.log.quiescence().set_latency(publisher, latency),
            LinkFault::Limit(_) => {
                let rate = base.bits_per_second.min(state.rate.unwrap_or(u64::MAX));
                shared.log.quiescence().set_bandwidth(now, publisher, rate);
            }
        }
        for (from, to) in [(host, SERVER), (SERVER, host)] {
            match fault {
                LinkFault::Cut if starts => substrate.cut(from, to),
                LinkFault::Cut if !state.cut => substrate.heal(from, to),
                LinkFault::Hold if starts => substrate.hold(from, to),
                LinkFault::Hold if !state.held => substrate.release(from, to),
                LinkFault::Slow(_) => substrate.set_latency(from, to, latency)?,
                LinkFault::Limit(bits_per_second) if starts => {
                    let limit = Limit {
                        from: substrate.now(),
                        until: shared.clock.outside(until),
                        bits_per_second,
                    };
                    substrate.limit(from, to, limit)?;
                }
                // Another cut or hold is still active, or a limit has expired by itself.
                LinkFault::Cut | LinkFault::Hold | LinkFault::Limit(_) => {}
            }
        }
        Ok(())
    }
}
