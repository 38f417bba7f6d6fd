//! Unmodified client crates connect, reconnect and publish fast batches deterministically in the
//! simulator.

use crate::scripted;

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use async_nats::{Client, ConnectOptions, Event};
use jetstream_extra::batch_publish_fast::{FastPublishExt, GapMode};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::client::{
    BatchClient, BatchSettings, ClientContext, CoreClient, Message, Next, Source,
};
use tidegate_model::batch::fast::publisher::{Profile, Settings};
use tidegate_model::event::{BatchNumber, Event as TidegateEvent};
use tidegate_model::nats::BatchSequence;
use tidegate_sim::substrate::{
    Clock, EventSubstrate, LinkSettings, Links, Progress, Substrate, TurmoilSubstrate, isolated,
};

use crate::common::process::{is_child, rerun_current_test};

const MS: fn(u64) -> Time = Time::from_millis;
const SERVER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Event,
    Turmoil,
}

const BOTH: [Kind; 2] = [Kind::Event, Kind::Turmoil];

fn client_host(number: u8) -> IpAddr {
    IpAddr::from([10, 0, 1, number])
}

fn world(kind: Kind, seed: u64) -> Box<dyn Substrate> {
    let links = Links::all(LinkSettings {
        latency: MS(1),
        jitter: Time::ZERO,
        bits_per_second: 10_000_000_000,
        window_bytes: 4 << 20,
    });
    let mut world: Box<dyn Substrate> = match kind {
        Kind::Event => Box::new(EventSubstrate::new(links, Seed(seed)).unwrap()),
        Kind::Turmoil => Box::new(TurmoilSubstrate::new(links, Seed(seed)).unwrap()),
    };
    world.name("server", SERVER);
    world
}

fn run(world: &mut dyn Substrate, until: Time) {
    loop {
        match world.step(until) {
            Progress::Going => {}
            Progress::Reached(_) => return,
            other => panic!("{other:?}"),
        }
    }
}

/// What happened, with times: equal for equal runs.
type Notes = Rc<RefCell<Vec<String>>>;

/// Returns a function that logs with a timestamp.
fn logger(world: &dyn Substrate, notes: &Notes) -> impl Fn(&str) + Clone + 'static {
    let (clock, notes) = (world.clock(), Rc::clone(notes));
    move |text| notes.borrow_mut().push(format!("{} {text}", clock.now()))
}

fn start_server(world: &mut dyn Substrate, notes: &Notes) {
    let log = logger(world, notes);
    let on_read: scripted::EventTap =
        Rc::new(move |from, count| log(&format!("{} {count}", from.ip())));
    world.host(SERVER, Box::pin(scripted::serve(on_read)));
}

/// Detects a dead connection quickly.
fn fast_ping_options() -> ConnectOptions {
    ConnectOptions::new()
        .ping_interval(Duration::from_millis(200))
        .connection_timeout(Duration::from_millis(500))
        .request_timeout(Some(Duration::from_millis(100)))
}

async fn connect(options: ConnectOptions) -> Client {
    options.connect("nats://server:4222").await.unwrap()
}

#[test]
fn unmodified_client_connects_and_requests() {
    for kind in BOTH {
        isolated(Seed(1), || {
            let (mut world, notes) = (world(kind, 1), Notes::default());
            start_server(&mut *world, &Rc::default());
            let log = logger(&*world, &notes);
            world.host(
                client_host(1),
                Box::pin(async move {
                    let client = connect(ConnectOptions::new()).await;
                    log("connected");
                    let answer = client.request("subject", "question".into()).await.unwrap();
                    log(std::str::from_utf8(&answer.payload).unwrap());
                }),
            );
            run(&mut *world, MS(100));
            let entries = notes.borrow();
            let words: Vec<_> = entries
                .iter()
                .map(|note| note.split_once(' ').unwrap())
                .collect();
            assert_eq!(words.len(), 2, "{kind:?} {words:?}");
            assert_eq!((words[0].1, words[1].1), ("connected", "question"));
            if kind == Kind::Event {
                // Accept takes 1.5 round trips, INFO arrives after two and the first PONG after
                // three, plus transmission time.
                assert!(words[0].0.starts_with("0.006000"), "{words:?}");
                assert!(words[1].0.starts_with("0.008000"), "{words:?}");
            }
        })
        .unwrap();
    }
}

#[test]
fn client_reconnects_after_cut() {
    for kind in BOTH {
        isolated(Seed(1), || {
            let (mut world, notes) = (world(kind, 1), Notes::default());
            start_server(&mut *world, &Rc::default());
            let log = logger(&*world, &notes);
            let (events, receiver) = std::sync::mpsc::channel();
            world.host(
                client_host(1),
                Box::pin(async move {
                    let options = fast_ping_options().event_callback(move |event| {
                        let events = events.clone();
                        async move { events.send(event).unwrap() }
                    });
                    let client = connect(options).await;
                    loop {
                        tokio::time::sleep(Duration::from_millis(300)).await;
                        if client.request("subject", "x".into()).await.is_ok() {
                            log("answered");
                        }
                    }
                }),
            );
            run(&mut *world, MS(1_000));
            let answered = |notes: &Notes| notes.take().len();
            assert_eq!(answered(&notes), 3, "{kind:?}");
            for (from, to) in [(SERVER, client_host(1)), (client_host(1), SERVER)] {
                world.cut(from, to);
            }
            run(&mut *world, MS(4_000));
            assert_eq!(answered(&notes), 0, "{kind:?}");
            for (from, to) in [(SERVER, client_host(1)), (client_host(1), SERVER)] {
                world.heal(from, to);
            }
            run(&mut *world, MS(10_000));
            assert!(answered(&notes) > 5, "{kind:?}");
            let entries: Vec<Event> = receiver.try_iter().collect();
            let count = |wanted: &Event| entries.iter().filter(|event| *event == wanted).count();
            assert_eq!(count(&Event::Connected), 2, "{kind:?} {entries:?}");
            assert_eq!(count(&Event::Disconnected), 1, "{kind:?} {entries:?}");
        })
        .unwrap();
    }
}

#[test]
fn client_reconnects_after_server_restart() {
    for kind in BOTH {
        isolated(Seed(1), || {
            let (mut world, notes) = (world(kind, 1), Notes::default());
            start_server(&mut *world, &Rc::default());
            let log = logger(&*world, &notes);
            world.host(
                client_host(1),
                Box::pin(async move {
                    let client = connect(fast_ping_options()).await;
                    loop {
                        tokio::time::sleep(Duration::from_millis(100)).await;
                        if client.request("subject", "x".into()).await.is_ok() {
                            log("answered");
                        }
                    }
                }),
            );
            run(&mut *world, MS(1_000));
            assert!(notes.take().len() > 5, "{kind:?}");
            world.crash(SERVER);
            run(&mut *world, MS(2_000));
            assert_eq!(notes.take(), [""; 0], "{kind:?}");
            start_server(&mut *world, &Rc::default());
            run(&mut *world, MS(6_000));
            assert!(notes.take().len() > 5, "{kind:?}");
        })
        .unwrap();
    }
}

/// Whose code publishes.
#[derive(Clone, Copy, Debug)]
enum Publishes {
    /// The crate jetstream-extra.
    Extra,
    /// tidegate's own core, on a connection of async-nats.
    Core,
}

async fn publish_by_extra(messages: u32) -> u64 {
    let client = connect(ConnectOptions::new()).await;
    let jetstream = async_nats::jetstream::new(client);
    let builder = jetstream.fast_publish().flow(50).max_outstanding_acks(2);
    let mut publisher = builder.gap_mode(GapMode::Fail).build().unwrap();
    let payload = bytes::Bytes::from(vec![b'x'; 1_024]);
    for _ in 0..messages {
        publisher.add("tidegate.0", payload.clone()).await.unwrap();
    }
    publisher.close().await.unwrap().batch_size
}

/// Logs the built-in client's events.
struct EventLog<F> {
    clock: Rc<dyn Clock>,
    log: F,
}

impl<F: Fn(&str)> ClientContext for EventLog<F> {
    fn now(&self) -> Time {
        self.clock.now()
    }

    fn now_roughly(&self) -> Time {
        self.clock.now()
    }

    fn tell(&self, at: Time, event: TidegateEvent) {
        (self.log)(&format!("{at} {event:?}"));
    }
}

/// Publishes at full speed, then ends the batch.
struct FullSpeed(u32);

impl Source for FullSpeed {
    fn next(&mut self, now: Time, _: BatchSequence) -> Next {
        let Some(left) = self.0.checked_sub(1) else {
            return Next::CommitEob;
        };
        self.0 = left;
        let message = Message {
            subject: "tidegate.0".into(),
            payload: bytes::Bytes::from_static(&[b'x'; 1_024]),
            headers: None,
        };
        Next::Offer(message, now)
    }

    async fn until(&self, _: Time) {
        std::future::pending::<()>().await;
    }
}

async fn publish_by_core(messages: u32, event_log: &EventLog<impl Fn(&str)>) -> u64 {
    let client = connect(ConnectOptions::new()).await;
    let settings = BatchSettings {
        batch: BatchNumber(0),
        publisher: Settings {
            flow: 50,
            outstanding_acks: 2,
            gap: tidegate_model::nats::GapMode::Fail,
            ack_timeout: Time::from_secs(5),
            profile: Profile::ADR,
        },
    };
    let batch = CoreClient::open(&client, &settings, event_log)
        .await
        .unwrap();
    batch.publish(&mut FullSpeed(messages)).await.acknowledged.0
}

/// Publishers of fast batches, each on a host of its own; the whole trace.
fn batches(case: Run, seed: u64) -> Vec<String> {
    let Run {
        kind,
        publishes,
        publishers,
        messages,
    } = case;
    isolated(Seed(seed), move || {
        let (mut world, notes) = (world(kind, seed), Notes::default());
        start_server(&mut *world, &notes);
        let done: Rc<RefCell<u8>> = Rc::default();
        for number in 0..publishers {
            let log = logger(&*world, &notes);
            let (done, clock) = (Rc::clone(&done), world.clock());
            world.host(
                client_host(number),
                Box::pin(async move {
                    let stored = match publishes {
                        Publishes::Extra => publish_by_extra(messages).await,
                        Publishes::Core => {
                            let (log, clock) = (log.clone(), Rc::clone(&clock));
                            publish_by_core(messages, &EventLog { clock, log }).await
                        }
                    };
                    log(&format!("{number} committed {stored}"));
                    *done.borrow_mut() += 1;
                    clock.interrupt();
                }),
            );
        }
        while *done.borrow() < publishers {
            let limit = world.now() + MS(100);
            assert!(limit < Time::from_secs(60), "{kind:?}");
            run(&mut *world, limit);
        }
        notes.take()
    })
    .unwrap()
}

/// The substrate, whose code publishes, how many publishers, and messages of each.
#[derive(Clone, Copy, Debug)]
struct Run {
    kind: Kind,
    publishes: Publishes,
    publishers: u8,
    messages: u32,
}

impl Run {
    const fn new(kind: Kind, publishes: Publishes, publishers: u8, messages: u32) -> Self {
        Self {
            kind,
            publishes,
            publishers,
            messages,
        }
    }
}

/// The runs whose determinism is checked.
const RUNS: [Run; 8] = [
    Run::new(Kind::Event, Publishes::Extra, 1, 1_000),
    Run::new(Kind::Event, Publishes::Extra, 100, 60),
    Run::new(Kind::Event, Publishes::Core, 1, 1_000),
    Run::new(Kind::Event, Publishes::Core, 100, 60),
    Run::new(Kind::Turmoil, Publishes::Extra, 1, 1_000),
    Run::new(Kind::Turmoil, Publishes::Extra, 20, 60),
    Run::new(Kind::Turmoil, Publishes::Core, 1, 1_000),
    Run::new(Kind::Turmoil, Publishes::Core, 20, 60),
];

#[test]
fn fast_batches_are_committed() {
    for run in RUNS {
        let Run {
            publishers,
            messages,
            ..
        } = run;
        let committed = format!("committed {messages}");
        let notes = batches(run, 1);
        let committed = notes.iter().filter(|note| note.ends_with(&committed));
        assert_eq!(committed.count(), usize::from(publishers), "{run:?}");
    }
}

#[test]
fn deterministic_sequentially_and_in_parallel() {
    for run in RUNS {
        let again = || batches(run, 1);
        let first = again();
        assert!(first == again(), "{run:?}: in a row");
        std::thread::scope(|scope| {
            let others: Vec<_> = (0..3).map(|_| scope.spawn(again)).collect();
            for other in others {
                assert!(other.join().unwrap() == first, "{run:?}: side by side");
            }
        });
    }
}

#[test]
fn deterministic_across_processes() {
    let notes = RUNS.map(|run| batches(run, 1));
    let notes = format!("{notes:?}");
    let hash = format!(
        "hash {:032x}",
        xxhash_rust::xxh3::xxh3_128(notes.as_bytes())
    );
    if is_child() {
        println!("\n{hash}");
        return;
    }
    let stdout = rerun_current_test();
    let output = stdout.lines().find(|line| line.starts_with("hash "));
    assert_eq!(output, Some(hash.as_str()));
}

#[test]
fn different_seeds_differ() {
    let run = |seed| batches(Run::new(Kind::Event, Publishes::Extra, 20, 20), seed);
    assert_ne!(run(1), run(2));
}
