//! Fast publisher settings and client behaviour profiles.

use crate::nats::GapMode;
use tidegate_core::machine::Time;

/// The settings of a fast publisher.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Settings {
    /// Initial and maximum flow; at least 1.
    pub flow: u16,
    /// Flow acks that may be outstanding, 1..=3.
    pub outstanding_acks: u8,
    /// How the server handles a gap.
    pub gap: GapMode,
    /// Timeout for a reply.
    pub ack_timeout: Time,
    /// Client-specific behaviour.
    pub profile: Profile,
}

/// Behaviour that varies between clients. [`Profile::ADR`] follows ADR-50, and
/// [`Profile::JETSTREAM_EXTRA`] models the Rust client. [`Knobs`](super::knobs::Knobs) is
/// finer-grained and covers the other clients.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Profile {
    /// Check the window against the next sequence before sending, for commits too. The Rust client 0.3.0
    /// does this.
    pub gate_before_publish: bool,
    /// Ping while waiting for the first reply. Disable this for 2.14, where such a ping opens a batch.
    pub ping_while_opening: bool,
    /// Ping while waiting for the PubAck of a commit.
    pub ping_while_committing: bool,
    /// Ping after this much idle time to keep the batch alive.
    pub idle_ping: Option<Time>,
    /// In gap mode ok, a flow error counts as an ack of its sequence.
    pub errors_count_as_acks: bool,
    /// Lower bound for the default ping interval.
    pub ping_interval_min: Time,
    /// Apply an ack's flow even if its sequence is stale.
    pub any_ack_sets_flow: bool,
    /// Failures surface as errors from calls, as in the Rust client:
    ///
    /// - A rejection, or a gap or flow error in gap mode fail, ends a wait immediately, without the
    ///   final PubAck. Outside a wait it fails the next offer; a commit is then not sent, but waits for
    ///   the PubAck without pinging.
    ///
    /// - An early PubAck is kept and treated as the reply to the commit.
    ///
    /// - A bare status is a parse error.
    ///
    /// - A ping before the first message is an error, because it has no subject.
    pub ends_in_calls: bool,
    /// Bug switch: keep sending when the window is full.
    pub ignores_gate: bool,
    /// Bug switch: wait without pings or a deadline.
    pub waits_for_ever: bool,
}

impl Profile {
    /// The behaviour specified by ADR-50, revision 11.
    pub const ADR: Self = Self {
        gate_before_publish: false,
        ping_while_opening: true,
        ping_while_committing: true,
        idle_ping: None,
        errors_count_as_acks: false,
        ping_interval_min: Time::ZERO,
        any_ack_sets_flow: false,
        ends_in_calls: false,
        ignores_gate: false,
        waits_for_ever: false,
    };

    /// What the Rust client, `jetstream-extra` 0.3.0, does on the wire. `tests/wire/lanes_random.rs`
    /// compares it with the crate.
    pub const JETSTREAM_EXTRA: Self = Self {
        gate_before_publish: true,
        ping_while_opening: false,
        ping_while_committing: false,
        ping_interval_min: Time::from_millis(100),
        any_ack_sets_flow: true,
        ends_in_calls: true,
        ..Self::ADR
    };
}
