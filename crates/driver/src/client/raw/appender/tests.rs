//! Compares appends in place with the general path, frame by frame and event by event.

use std::cell::{Cell, RefCell};
use std::pin::pin;

use futures_util::FutureExt as _;

use crate::client::{ClientContext, RawConnection};
use crate::load::{
    MessageMaker, MessagesOfRun, Plan, Runner, Timed, Transport, World, publisher_settings,
};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, Event, Outcome};
use tidegate_model::nats::ack::{FlowAck, PubAck};
use tidegate_model::nats::wire::{ClientFrame, Decoder, Limits};
use tidegate_model::nats::{BatchSequence, Operation, StreamSequence};
use tidegate_scenario::Spec;

const MAX_PAYLOAD: usize = 5_000;

/// A world whose clock advances only in waits.
#[derive(Default)]
struct Recording {
    forbids_fast_path: bool,
    general_sends: Cell<usize>,
    now: Cell<Time>,
    events: RefCell<Vec<(Time, Event)>>,
    frames: Vec<ClientFrame>,
}

impl ClientContext for Recording {
    fn now(&self) -> Time {
        self.now.get()
    }

    fn now_roughly(&self) -> Time {
        self.now()
    }

    fn tell(&self, at: Time, event: Event) {
        self.events.borrow_mut().push((at, event));
    }

    fn may_refuse(&self) -> bool {
        self.forbids_fast_path
    }

    fn refuses(&self, _: BatchNumber, _: Operation) -> bool {
        self.general_sends.update(|sends| sends + 1);
        false
    }
}

impl Timed for Recording {
    async fn until(&self, at: Time) {
        self.now.set(at);
    }
}

impl World for Recording {
    fn open_batch(&self) -> BatchNumber {
        BatchNumber(0)
    }

    fn stopped(&self) -> Option<Time> {
        None
    }
}

impl Recording {
    /// Runs one publisher, acknowledging everything whenever it stops sending.
    fn of(group: &str, forbids_fast_path: bool) -> Self {
        let text = format!("[[publishers]]\nmessages = 1100\nbatches = 2\n{group}");
        let settings = Spec::parse("test.toml", &text).unwrap().config;
        let (plan, group) = Plan::all(&settings, Seed(1)).next().unwrap();
        let maker = MessageMaker::new(group, 0, MessagesOfRun::new(&settings, 9)).unwrap();
        let raw = RawConnection::new("_INBOX.x".to_owned(), MAX_PAYLOAD);
        let world = Self {
            forbids_fast_path,
            ..Self::default()
        };
        let mut decoder = Decoder::<ClientFrame>::new(Limits::default());
        {
            let transport = Transport::Cable(raw.clone());
            let mut runner = Runner::new(&world, transport, publisher_settings(group), plan, maker);
            let mut running = pin!(runner.run());
            while running.as_mut().now_or_never().is_none() {
                let written = raw.0.out.take();
                decoder.push(&written);
                for inbox in raw
                    .0
                    .inboxes
                    .borrow()
                    .values()
                    .filter(|_| written.is_empty())
                {
                    inbox.commit_answered.set(true);
                    inbox
                        .frames
                        .borrow_mut()
                        .extend(world.reply(group.flow).map(Ok));
                }
            }
        }
        decoder.push(&raw.0.out.take());
        let frames = std::iter::from_fn(|| decoder.next_frame().unwrap());
        Self {
            frames: frames.map(sort_headers).collect(),
            ..world
        }
    }

    /// The reply to the latest message.
    fn reply(&self, flow: u16) -> Option<ControlFrame> {
        let pub_ack = |count| {
            ControlFrame::PubAck(PubAck {
                sequence: StreamSequence(count),
                count: Some(BatchSequence(count)),
                duplicate: false,
            })
        };
        self.events.borrow().iter().rev().find_map(|(_, event)| {
            let Event::Published {
                operation,
                sequence,
                ..
            } = *event
            else {
                return None;
            };
            Some(match operation {
                Operation::Commit => pub_ack(sequence.0),
                Operation::CommitEob => pub_ack(sequence.0 - 1),
                _ => ControlFrame::Ack(FlowAck {
                    sequence,
                    messages: flow,
                }),
            })
        })
    }
}

/// The general path writes headers in hash order.
fn sort_headers(mut frame: ClientFrame) -> ClientFrame {
    if let ClientFrame::Publish(publish) = &mut frame
        && let Some(block) = &mut publish.header
    {
        let mut lines: Vec<_> = block.split_inclusive(|byte| *byte == b'\n').collect();
        let last = lines.len() - 1;
        lines[1..last].sort_unstable();
        *block = lines.concat().into();
    }
    frame
}

fn compare(group: &str) -> Recording {
    let [fast, general] = [false, true].map(|forbids| Recording::of(group, forbids));
    assert!(fast.frames == general.frames, "frames differ: {group}");
    assert!(fast.events == general.events, "events differ: {group}");
    assert!(
        2 * fast.general_sends.get() < general.general_sends.get(),
        "the fast path is unused: {group}"
    );
    fast
}

#[tokio::test(start_paused = true)]
async fn appends_in_place_match_the_general_path() {
    for group in [
        "flow = 1",
        "flow = 500\ncommit = 'eob'",
        "flow = 7\ncommit = 'message'\npayload = '0B'",
        "payload = [{ size = '9B', weight = 3 }, { size = '4500B', weight = 1 }]",
        "subjects = 1000000\nsubject_choice = 'random'",
        "subjects = 3\nmessage_ids = true",
        "headers = [{ name = 'A', value = 'b', from = 5, to = 20 }]",
        "message_ids = true\nheaders = [{ name = 'A', value = 'b', from = 5, to = 20 }]",
        "pauses = [{ after = 10, for = '1ms' }]",
        "arrival = 'poisson'\nrate_per_second = 1000\n[[consumers]]",
        "profile = 'go'",
        "profile = 'java'",
        "profile = 'jetstream-extra'",
    ] {
        assert!(compare(group).frames.len() > 2_200, "{group}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_oversized_append_ends_the_batch() {
    let group = "payload = '4990B'\nheaders = [{ name = 'A', value = 'b', from = 50, to = 50 }]";
    let events = compare(group).events.take();
    assert!(events.iter().any(|(_, event)| matches!(
        event,
        Event::BatchEnded {
            outcome: Outcome::ClientError,
            ..
        }
    )));
}
