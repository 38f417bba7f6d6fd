//! Load generation.

use async_nats::Client;
use async_nats::jetstream::Context;

use crate::batch::fast::publisher;
use crate::client::{BatchEnd, Message, Next, RawConnection, Source};
use crate::event::{Outcome, PublisherId};
use crate::machine::Time;
use crate::nats::{BatchSequence, GapMode};
use crate::scenario::{ClientKind, Commit, Publishers, Settings};
use crate::seed::Seed;
use tidegate_driver::load as current;
pub use tidegate_driver::load::{
    Arrivals, IDENTIFIED_BYTES, Identity, PROBE_PAYLOAD_BYTES, PayloadContent, Planned, Probe,
    ProbeAction, ProbeInput, ProbeRequest, Step, Timed, Transport, World, prepared_subjects,
};

#[deprecated = "renamed to `ProbeRequest`"]
pub use tidegate_driver::load::ProbeRequest as Ask;

pub fn publisher_settings(group: &Publishers) -> publisher::Settings {
    current::publisher_settings(&group.thaw())
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientCode {
    Core,
    JetstreamExtra,
    Publish,
    JetStream { in_flight: u16 },
    Atomic,
    ExtraAtomic,
}

impl ClientCode {
    // Repeats the successor's mapping, because a `const fn` cannot convert `group`.
    pub const fn of(group: &Publishers) -> Self {
        match (group.client, group.in_flight) {
            (ClientKind::Core, _) => Self::Core,
            (ClientKind::JetstreamExtra, _) => Self::JetstreamExtra,
            (ClientKind::Publish, _) => Self::Publish,
            (ClientKind::JetstreamSync, _) => Self::JetStream { in_flight: 1 },
            (ClientKind::JetstreamAsync, Some(in_flight)) => Self::JetStream { in_flight },
            (ClientKind::JetstreamAsync, None) => Self::JetStream { in_flight: 256 },
            (ClientKind::Atomic, _) => Self::Atomic,
            (ClientKind::JetstreamExtraAtomic, _) => Self::ExtraAtomic,
        }
    }

    pub fn terms(self, publisher: &publisher::Settings) -> (u16, u16, GapMode) {
        self.thaw().terms(publisher)
    }

    fn thaw(self) -> current::ClientCode {
        match self {
            Self::Core => current::ClientCode::Core,
            Self::JetstreamExtra => current::ClientCode::JetstreamExtra,
            Self::Publish => current::ClientCode::Publish,
            Self::JetStream { in_flight } => current::ClientCode::JetStream { in_flight },
            Self::Atomic => current::ClientCode::Atomic,
            Self::ExtraAtomic => current::ClientCode::ExtraAtomic,
        }
    }
}

#[derive(Clone)]
pub enum Carrier {
    Nats(Box<Context>, ClientCode),
    Cable(RawConnection),
}

#[derive(Clone)]
pub struct MessagesOfRun(current::MessagesOfRun);

impl MessagesOfRun {
    pub fn new(settings: &Settings, run: u64) -> Self {
        Self(current::MessagesOfRun::new(&settings.thaw(), run))
    }
}

pub struct MessageMaker(current::MessageMaker);

impl MessageMaker {
    pub fn new(group: &Publishers, publisher: u32, common: MessagesOfRun) -> Result<Self, String> {
        current::MessageMaker::new(&group.thaw(), publisher, common.0).map(Self)
    }

    forward! {
        fn make(&mut self, planned: &Planned) -> Message;
    }
}

#[derive(Clone, Debug)]
pub struct Plan(current::Plan);

impl Plan {
    pub fn all(settings: &Settings, seed: Seed) -> impl Iterator<Item = (Self, &Publishers)> {
        let plans: Vec<_> = current::Plan::all(&settings.thaw(), seed)
            .map(|(plan, _)| Self(plan))
            .collect();
        let groups = settings.publishers.iter();
        let groups = groups.flat_map(|group| std::iter::repeat_n(group, group.count as usize));
        plans.into_iter().zip(groups)
    }

    forward! {
        const fn publisher(&self) -> PublisherId;
        const fn commit(&self) -> Commit;
        fn step(&mut self, now: Time) -> Step;
        fn batch_over(&mut self, outcome: Outcome, sent: BatchSequence);
        fn withheld(&self, until: Time) -> u64;
        fn stop_at(&mut self, now: Time);
    }
}

pub struct Prober(current::Prober);

impl Prober {
    pub async fn prepare(
        client: Client,
        api: &str,
        settings: &Settings,
        id: u32,
    ) -> Result<Self, String> {
        current::Prober::prepare(client, api, &settings.thaw(), id)
            .await
            .map(Self)
    }

    pub async fn run<W: Timed>(self, world: &W, publishing: impl Future<Output = ()>) -> u64 {
        self.0.run(world, publishing).await
    }
}

pub struct Runner<'w, W>(current::Runner<'w, W>);

impl<'w, W: World> Runner<'w, W> {
    pub fn new(
        world: &'w W,
        carrier: Carrier,
        publisher: publisher::Settings,
        plan: Plan,
        maker: MessageMaker,
    ) -> Self {
        let transport = match carrier {
            Carrier::Nats(context, client) => Transport::Nats(context, client.thaw()),
            Carrier::Cable(connection) => Transport::Cable(connection),
        };
        Self(current::Runner::new(
            world, transport, publisher, plan.0, maker.0,
        ))
    }

    pub const fn at_cost(mut self, cost: Time) -> Self {
        self.0.set_cost(cost);
        self
    }

    pub async fn run(&mut self) {
        self.0.run().await;
    }

    forward! {
        fn interrupt(&mut self);
        fn failure(&self) -> Option<&BatchEnd>;
    }
}

impl<W: World> Source for Runner<'_, W> {
    fn next(&mut self, now: Time, acknowledged: BatchSequence) -> Next {
        self.0.next(now, acknowledged)
    }

    fn until(&self, at: Time) -> impl Future<Output = ()> {
        self.0.until(at)
    }
}
