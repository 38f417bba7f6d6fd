//! The knobs of each client. `docs/reference/clients.md` lists the sources, and `tests/cli/profiles.rs`
//! compares four of the presets with the real packages.

use super::{
    BlockedAdd, CountCheck, Deadline, Knobs, OnFailure, OnRefusedPublish, OnStatus, StaleAck,
    WindowCheck,
};
use crate::batch::fast::profile::Profile;

impl Knobs {
    /// ADR-50, revision 11, with the safe choice wherever it is silent.
    pub const ADR: Self = Self {
        window_check: WindowCheck::Continuous,
        check_after_first: true,
        recheck_after_wake: true,
        commit_gated: false,
        stale_ack: StaleAck::Ignore,
        deadline: Deadline::PerProgress,
        commit_times_out: true,
        ping_while_opening: true,
        ping_while_blocked: true,
        ping_while_committing: true,
        ping_counts_unsent: false,
        ping_counts_eob: false,
        on_gap: OnFailure::AwaitPubAck,
        on_error: OnFailure::AwaitPubAck,
        gap_closes_ok_batch: false,
        error_closes_ok_batch: false,
        verifies_gaps: true,
        on_status: OnStatus::FailStartOrCommit,
        start_error_wakes: true,
        on_refused_publish: OnRefusedPublish::ReuseSequence,
        defers_failures: false,
        keeps_early_pub_ack: false,
        blocked_add: BlockedAdd::Fail,
        pub_ack_must_match_commit: false,
        count_check: CountCheck::AtLeastUnlessGapsOk,
        reports_final_count: true,
        unknown_batch_is_in_doubt: true,
    };

    /// What most published clients share.
    const COMMON: Self = Self {
        window_check: WindowCheck::AfterPublish,
        stale_ack: StaleAck::AdoptFlow,
        deadline: Deadline::Total,
        ping_while_opening: false,
        on_gap: OnFailure::Continue,
        on_error: OnFailure::Continue,
        verifies_gaps: false,
        on_refused_publish: OnRefusedPublish::SkipSequence,
        count_check: CountCheck::None,
        unknown_batch_is_in_doubt: false,
        ..Self::ADR
    };

    /// The Rust crate `jetstream-extra` 0.3.0.
    pub const JETSTREAM_EXTRA: Self = Self {
        window_check: WindowCheck::BeforePublish,
        commit_gated: true,
        ping_while_committing: false,
        on_gap: OnFailure::Close,
        on_error: OnFailure::Close,
        on_status: OnStatus::ParseError,
        defers_failures: true,
        keeps_early_pub_ack: true,
        reports_final_count: false,
        ..Self::COMMON
    };

    /// orbit.go, `jetstreamext` 0.4.0.
    pub const GO: Self = Self {
        check_after_first: false,
        stale_ack: StaleAck::Adopt,
        ping_counts_eob: true,
        blocked_add: BlockedAdd::KeepWaiting,
        reports_final_count: false,
        ..Self::COMMON
    };

    /// orbit.java at caf374c.
    pub const JAVA: Self = Self {
        deadline: Deadline::PerReply,
        on_gap: OnFailure::StopAdding,
        on_error: OnFailure::StopAdding,
        on_status: OnStatus::Fail,
        on_refused_publish: OnRefusedPublish::ReuseSequence,
        blocked_add: BlockedAdd::Succeed,
        count_check: CountCheck::ExactUnlessReported,
        ..Self::COMMON
    };

    /// nats.js, `@nats-io/jetstream` 3.4.0.
    pub const JAVASCRIPT: Self = Self {
        check_after_first: false,
        ping_while_blocked: false,
        ping_while_committing: false,
        ping_counts_eob: true,
        on_error: OnFailure::Close,
        error_closes_ok_batch: true,
        on_status: OnStatus::ParseError,
        blocked_add: BlockedAdd::Succeed,
        pub_ack_must_match_commit: true,
        ..Self::COMMON
    };

    /// orbit.net at dd7961ef.
    pub const DOTNET: Self = Self {
        window_check: WindowCheck::AfterIncrement,
        recheck_after_wake: false,
        commit_gated: true,
        stale_ack: StaleAck::Adopt,
        ping_while_committing: false,
        ping_counts_unsent: true,
        on_status: OnStatus::FailUnlessGapsOk,
        start_error_wakes: false,
        blocked_add: BlockedAdd::KeepWaiting,
        ..Self::COMMON
    };

    /// orbit.c at 0fb6b6a.
    pub const C: Self = Self {
        check_after_first: false,
        stale_ack: StaleAck::Adopt,
        ping_counts_eob: true,
        on_gap: OnFailure::Close,
        on_status: OnStatus::ParseError,
        on_refused_publish: OnRefusedPublish::Close,
        reports_final_count: false,
        ..Self::COMMON
    };

    /// orbit.py, `nats-jetstream-extra` 0.1.0.
    pub const PYTHON: Self = Self {
        ping_counts_eob: true,
        on_gap: OnFailure::AwaitPubAck,
        on_error: OnFailure::AwaitPubAck,
        on_status: OnStatus::ParseError,
        on_refused_publish: OnRefusedPublish::Close,
        keeps_early_pub_ack: true,
        count_check: CountCheck::Exact,
        ..Self::COMMON
    };

    /// `natsio-jetstream-batch` 0.1.1.
    pub const NATSIO: Self = Self {
        check_after_first: false,
        stale_ack: StaleAck::Adopt,
        ping_counts_eob: true,
        on_status: OnStatus::Fail,
        on_refused_publish: OnRefusedPublish::Close,
        count_check: CountCheck::AtLeast,
        ..Self::COMMON
    };

    /// Switches to the window check of the Rust client, with its gated commit and its deadline.
    #[must_use]
    pub const fn gated_before_publish(self) -> Self {
        Self {
            window_check: WindowCheck::BeforePublish,
            commit_gated: true,
            deadline: Deadline::Total,
            ..self
        }
    }
}

/// The behaviour of format 1 scenarios, whose outcomes describe the batch instead of what the
/// client's calls returned.
impl From<Profile> for Knobs {
    fn from(profile: Profile) -> Self {
        let base = if profile.ends_in_calls {
            Self {
                count_check: CountCheck::AtLeast,
                reports_final_count: true,
                ..Self::JETSTREAM_EXTRA
            }
        } else {
            Self::ADR
        };
        let knobs = Self {
            window_check: WindowCheck::Continuous,
            commit_gated: false,
            deadline: Deadline::PerProgress,
            stale_ack: if profile.any_ack_sets_flow {
                StaleAck::AdoptFlow
            } else {
                StaleAck::Ignore
            },
            ping_while_opening: profile.ping_while_opening,
            ping_while_committing: profile.ping_while_committing,
            unknown_batch_is_in_doubt: false,
            ..base
        };
        if profile.gate_before_publish {
            knobs.gated_before_publish()
        } else {
            knobs
        }
    }
}
