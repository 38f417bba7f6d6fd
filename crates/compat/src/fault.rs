//! Fault injection.

use crate::convert::each;
use crate::event::PublisherId;
use crate::machine::Time;
use crate::net::limit::Limit;
use crate::scenario::{Fault, FrameKind};
use tidegate_driver::fault as current;
pub use tidegate_driver::fault::{
    ClusterView, Effect, FaultSchedule, FaultTarget, FrameAction, Rolling, Timed, TimedKind,
    Transition, Triggers, Turn, kind_of,
};
use tidegate_scenario::facade;

#[deprecated = "renamed to `FaultTarget`"]
pub use tidegate_driver::fault::FaultTarget as Whom;
#[deprecated = "renamed to `FrameAction`"]
pub use tidegate_driver::fault::FrameAction as Fate;

#[derive(Clone, Debug, Default)]
pub struct Faults(pub(crate) current::Faults);

impl Faults {
    pub fn new(faults: &[Fault], publishers: u32) -> Self {
        let faults: Vec<facade::Fault> = each(faults);
        Self(current::Faults::new(&facade::each(&faults), publishers))
    }

    pub fn without_links(self, start: Time) -> Self {
        Self(self.0.without_links(start))
    }

    forward! {
        fn timed(&self) -> &[Timed];
        fn fate(&mut self, publisher: PublisherId, kind: FrameKind) -> FrameAction;
        fn touch_frames(&self) -> bool;
        fn is_cut(&self, publisher: PublisherId, now: Time) -> bool;
        fn limits(&self, publisher: PublisherId) -> impl Iterator<Item = Limit>;
        fn make_copies(&self) -> bool;
    }
}
