//! Connects a publisher's closed connection to the refused logins that follow.
//!
//! A reload closes the connections of a removed user, but a log without `-D` gives no reason.

use std::collections::BTreeSet;

use tidegate_core::machine::Time;

use super::{Mark, Suspicion, cause};
use crate::capture::{Name, Statement};
use crate::verdict::{Confidence, RECONNECT_LIMIT};

/// Bounds the memory of each set.
const MAX_REMEMBERED: usize = 10_000;
/// A reload closes connections within milliseconds.
const RELOAD_DURATION: Time = Time::from_secs(1);

#[derive(Default)]
pub(crate) struct Logins {
    refusals: BTreeSet<(Name, Mark)>,
    reloads: BTreeSet<Mark>,
}

impl Logins {
    pub(crate) fn refuse(&mut self, mark: Mark, user: Name) {
        insert_bounded(&mut self.refusals, (user, mark));
    }

    pub(super) fn reload(&mut self, mark: Mark) {
        insert_bounded(&mut self.reloads, mark);
    }

    pub(crate) fn latest_reload(&self) -> Option<Time> {
        self.reloads.last()?.at
    }

    /// The refusal of a reconnect by `user`, whose connection closed at `left`.
    pub(super) fn refused_reconnect(&self, user: Name, left: Mark) -> Option<Suspicion> {
        let &(refused, mark) = self.refusals.range((user, left)..).next()?;
        if refused != user || mark.since(left) > RECONNECT_LIMIT {
            return None;
        }
        let reload = self.reloads.range(..left).next_back();
        let (confidence, evidence) = if reload
            .is_some_and(|reload| left.since(*reload) <= RELOAD_DURATION)
        {
            (
                Confidence::Likely,
                "The publisher's connection closed during a reload of the configuration, and the server then refused its user.",
            )
        } else {
            (
                Confidence::Possible,
                "The publisher's connection closed, and the server then refused a client with the same user.",
            )
        };
        Some(Suspicion {
            statement: Statement::new(cause::AUTHENTICATION_FAILED, "authentication error"),
            ..Suspicion::inferred(mark, cause::AUTHENTICATION_FAILED, confidence, evidence)
        })
    }
}

fn insert_bounded<T: Ord>(set: &mut BTreeSet<T>, item: T) {
    if set.len() == MAX_REMEMBERED {
        set.pop_first();
    }
    set.insert(item);
}
