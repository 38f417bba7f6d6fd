//! The task that runs one process in lockstep with the simulated network.

use std::cell::{OnceCell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use bytes::BytesMut;

use super::sockets::{Arrival, Sockets};
use super::traffic::Traffic;
use crate::program::{Input, Output, Process, SocketId, State};
use crate::substrate::Clock;
use crate::unmodelled::FeatureCheck;
use crate::wire::publisher::PublisherContext;
use tidegate_core::machine::Time;
use tidegate_driver::client::AtomicFrame;
use tidegate_model::nats::header::HeaderBlock;
use tidegate_model::nats::reply::{self, Parsed};
use tidegate_model::nats::wire::{ClientFrame, Publish, ServerFrame, Token};
use tidegate_scenario::{HeaderRule, Publishers};

/// Simulated time advances only when every task is idle, so after this long all of them have scheduled their events.
const SETTLE: Time = Time::from_nanos(1);
/// How far a process with hidden timers may run ahead. It bounds the error in the time of an unannounced exit.
const MAX_LOOKAHEAD: Time = Time::from_millis(100);

/// A process and its simulated host.
pub(super) struct Host {
    context: Rc<PublisherContext>,
    clock: Rc<dyn Clock>,
    process: Box<dyn Process>,
    traffic: Rc<RefCell<Traffic>>,
    sockets: Sockets,
    features: FeatureCheck,
    headers: Vec<HeaderRule>,
    /// The number of clients that the run waits for, until this one has registered.
    clients: Option<usize>,
    is_done: bool,
}

impl Host {
    pub(super) fn new(
        context: Rc<PublisherContext>,
        process: Box<dyn Process>,
        traffic: Rc<RefCell<Traffic>>,
        group: &Publishers,
        clients: usize,
    ) -> Self {
        Self {
            clock: context.shared.clock.substrate(),
            context,
            process,
            traffic,
            sockets: Sockets::default(),
            features: FeatureCheck::default(),
            headers: group.sent_headers(),
            clients: Some(clients),
            is_done: false,
        }
    }

    /// Runs the process from run time `delay` until it exits, or stores why it cannot be simulated.
    pub(super) async fn run(mut self, delay: Time, time_limit: Time, error: Rc<OnceCell<String>>) {
        let shared = Rc::clone(&self.context.shared);
        if delay > Time::ZERO {
            self.register();
            shared.clock.until(delay).await;
        }
        match self.take_turns().await {
            Ok(()) => {
                shared.publishing.set(shared.publishing.get() - 1);
                shared.published.notify_waiters();
                self.is_done = true;
                poll_fn(|context| self.sockets.poll_close_all(context)).await;
                self.context.wait_until_processed(time_limit).await;
                shared.done.set(shared.done.get() + 1);
            }
            Err(why) => drop(error.set(why)),
        }
        shared.clock.pause();
    }

    async fn take_turns(&mut self) -> Result<(), String> {
        let origin = self.clock.now();
        let (mut input, mut lookahead) = (None, Time::ZERO);
        loop {
            let now = self.clock.now().since(origin);
            let turn = self.process.run(input, now, now + lookahead)?;
            self.clock.sleep_until(origin + turn.at).await;
            for output in turn.outputs {
                self.apply(output)?;
            }
            self.traffic.borrow_mut().idle();
            let wake = match turn.state {
                State::IdleUntil(Time::NEVER) => Time::NEVER,
                State::IdleUntil(wake) => origin + wake,
                State::Idle => self.clock.now() + SETTLE,
                ended => return self.exited(ended),
            };
            input = self.next_input(wake).await?;
            lookahead = match (&input, turn.state) {
                // Nothing can reach the process before the next event of the simulation.
                (None, State::Idle) => {
                    let quiet = self.clock.next_event().since(self.clock.now());
                    quiet.min(MAX_LOOKAHEAD)
                }
                _ => Time::ZERO,
            };
        }
    }

    /// Waits for an input, but at most until substrate time `wake`.
    async fn next_input(&mut self, wake: Time) -> Result<Option<Input>, String> {
        let mut timer = (wake < Time::NEVER).then(|| self.clock.sleep_until(wake));
        let arrived = poll_fn(|context| match self.sockets.poll(context) {
            Poll::Ready(arrived) => Poll::Ready(Some(arrived)),
            Poll::Pending => timer.as_mut().map_or(Poll::Pending, |timer| {
                timer.as_mut().poll(context).map(|()| None)
            }),
        });
        let Some((socket, arrival)) = arrived.await else {
            return Ok(None);
        };
        Ok(Some(match arrival {
            Arrival::Opened => Input::Open(socket),
            Arrival::Frame(frame) => {
                if frame == ServerFrame::Pong {
                    self.register();
                }
                self.traffic.borrow_mut().received(&frame);
                let mut bytes = BytesMut::new();
                frame.encode(&mut bytes);
                Input::Data(socket, bytes.into())
            }
            Arrival::Ended => {
                self.traffic.borrow_mut().disconnected(socket);
                Input::End(socket)
            }
            Arrival::Reset => {
                self.traffic.borrow_mut().disconnected(socket);
                Input::Reset(socket)
            }
            Arrival::Invalid(error) => {
                return Err(format!("the server sent an invalid frame: {error}"));
            }
        }))
    }

    fn apply(&mut self, output: Output) -> Result<(), String> {
        match output {
            Output::Dial(socket) => self.sockets.dial(socket)?,
            Output::Write(socket, bytes) => {
                for frame in self.sockets.decode(socket, &bytes)? {
                    self.send(socket, frame)?;
                }
            }
            Output::Shutdown(socket) => {
                self.traffic.borrow_mut().closed(socket);
                self.sockets.shut_down(socket);
            }
            Output::Close(socket) => {
                self.traffic.borrow_mut().closed(socket);
                self.sockets.close(socket);
            }
            Output::Returned(result) => self.traffic.borrow_mut().returned(&result),
        }
        Ok(())
    }

    fn send(&mut self, socket: SocketId, mut frame: ClientFrame) -> Result<(), String> {
        if self.context.shared.is_modelled {
            let checked = self.features.check(self.clock.now(), &frame);
            checked.map_err(|lacking| lacking.to_string())?;
        }
        if let ClientFrame::Publish(publish) = &mut frame {
            self.register();
            add_headers(publish, &self.headers);
        }
        self.traffic.borrow_mut().sent(socket, &frame);
        self.sockets.send(socket, &frame);
        Ok(())
    }

    /// Counts this client as connected. The first PONG completes a handshake, but a client need not wait for it.
    fn register(&mut self) {
        if let Some(clients) = self.clients.take() {
            self.context.shared.register(clients);
        }
    }

    fn exited(&self, state: State) -> Result<(), String> {
        if self.clients.is_some() {
            return Err(match state {
                State::Failed(why) | State::Killed(why) => {
                    format!("before it had connected, the command {why}")
                }
                _ => "the command exited without connecting to NATS_URL".to_owned(),
            });
        }
        self.traffic.borrow_mut().exited(state);
        Ok(())
    }
}

/// Hosts are crashed when the run ends.
impl Drop for Host {
    fn drop(&mut self) {
        let shared = &self.context.shared;
        if !self.is_done {
            self.traffic.borrow_mut().interrupted();
            shared.unfinished.set(shared.unfinished.get() + 1);
        }
    }
}

/// Applies the scenario's header rules, so that the server rejects messages without the program's help.
pub(super) fn add_headers(publish: &mut Publish, rules: &[HeaderRule]) {
    if rules.is_empty() {
        return;
    }
    let inbox = publish.reply.as_ref().map_or("", Token::as_str);
    let sequence = match (reply::parse(inbox), AtomicFrame::of(publish)) {
        (Parsed::Fast(reply), _) if reply.operation.stores() => reply.sequence.0,
        (_, Some(frame)) if frame.operation.stores() => frame.sequence.0,
        _ => return,
    };
    let applies = |rule: &&HeaderRule| (rule.from.into()..=rule.to.into()).contains(&sequence);
    for rule in rules.iter().filter(applies) {
        add_header(publish, &rule.name, &rule.value);
    }
}

/// Sets a header, unless the message's header block is invalid.
pub(super) fn add_header(publish: &mut Publish, name: &str, value: &str) {
    // nats.js sends a block of no bytes if there are no headers.
    let own = publish.header.as_deref().filter(|block| !block.is_empty());
    let own = own.map(HeaderBlock::parse);
    let Ok(mut block) = own.unwrap_or_else(|| Ok(HeaderBlock::default())) else {
        return;
    };
    block.headers.remove(name);
    if block.headers.append(name, value).is_ok() {
        let mut bytes = Vec::new();
        block.write_to(&mut bytes);
        publish.header = Some(bytes.into());
    }
}
