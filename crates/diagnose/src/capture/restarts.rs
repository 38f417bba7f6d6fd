//! Tells a restart from the first start of a server. A collector may put several servers into one log.

use std::collections::BTreeSet;

use super::api::after;
use super::server_log::Level;
use super::{Name, Stage, notices};

const MAX_NAMES: usize = 1_000;
/// A server without a configured name uses its ID, which is a new public NKey at each start.
const SERVER_ID_BYTES: usize = 56;

#[derive(Default)]
pub(super) struct Restarts {
    has_started: bool,
    /// A server was running before the current line.
    has_run: bool,
    /// A server has started, and has not logged its name yet.
    awaits_name: bool,
    names: BTreeSet<Name>,
}

impl Restarts {
    pub(super) const fn see_connection(&mut self) {
        self.has_run |= !self.has_started;
    }

    /// Reads a line about the server, and returns whether it shows that the latest start was a restart.
    pub(super) fn is_shown_by(&mut self, text: &[u8], level: Level) -> bool {
        match notices::stage(text) {
            Some(Stage::Starting) => (self.has_started, self.awaits_name) = (true, true),
            Some(Stage::Ready) => self.has_run = true,
            _ => self.has_run |= !self.has_started && level != Level::Missing,
        }
        let Some(name) = after(text, b"Name:     ") else {
            return false;
        };
        let is_id = name.len() == SERVER_ID_BYTES && name.starts_with(b"N");
        let is_same = is_id || self.names.is_empty() || self.names.contains(&Name::new(name));
        if self.names.len() < MAX_NAMES {
            self.names.insert(Name::new(name));
        }
        std::mem::take(&mut self.awaits_name) && self.has_run && is_same
    }
}
