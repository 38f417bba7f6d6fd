//! Resolves a group's `profile` and `knobs` to the behaviour of its client.

use serde_json::Value;

use crate::{ClientKind, Commit, Config, Gate, ProfileName, Publishers};
use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_model::batch::fast::knobs::Knobs;

impl ProfileName {
    /// Every profile.
    pub const ALL: &'static [Self] = &[
        Self::Adr,
        Self::JetstreamExtra,
        Self::Go,
        Self::Java,
        Self::Javascript,
        Self::Dotnet,
        Self::C,
        Self::Python,
        Self::Natsio,
    ];

    /// The name used in scenario files.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Adr => "adr-50",
            Self::JetstreamExtra => "jetstream-extra",
            Self::Go => "go",
            Self::Java => "java",
            Self::Javascript => "javascript",
            Self::Dotnet => "dotnet",
            Self::C => "c",
            Self::Python => "python",
            Self::Natsio => "natsio",
        }
    }

    /// The client's behaviour.
    pub const fn knobs(self) -> Knobs {
        match self {
            Self::Adr => Knobs::ADR,
            Self::JetstreamExtra => Knobs::JETSTREAM_EXTRA,
            Self::Go => Knobs::GO,
            Self::Java => Knobs::JAVA,
            Self::Javascript => Knobs::JAVASCRIPT,
            Self::Dotnet => Knobs::DOTNET,
            Self::C => Knobs::C,
            Self::Python => Knobs::PYTHON,
            Self::Natsio => Knobs::NATSIO,
        }
    }
}

impl Publishers {
    /// The profile's knobs, with `gate` and then `knobs` applied.
    pub fn resolved_knobs(&self) -> Knobs {
        let knobs = match self.gate {
            Gate::AfterPublish => self.profile.knobs(),
            Gate::BeforePublish => self.profile.knobs().gated_before_publish(),
        };
        knobs.with(&self.knobs.unwrap_or_default())
    }
}

impl Config {
    /// Whether the outcomes of `group` are what its client's calls return, and are judged as such.
    /// With the two original profiles, format 1 reports what became of the batch instead.
    pub fn reports_calls(&self, group: &Publishers) -> bool {
        let is_original = matches!(
            group.profile,
            ProfileName::Adr | ProfileName::JetstreamExtra
        );
        self.format >= 2 || !is_original || group.knobs.is_some() || group.atomic.is_some()
    }

    /// Whether frame faults select the frames of atomic batches, and `--exec` judges those of a program. Format 1
    /// keeps its traces, in which they did not.
    pub const fn follows_atomic_frames(&self) -> bool {
        self.format >= 2
    }

    /// Whether `--exec` runs its program in place of `group`: a fast group, or an atomic one if there is no fast one.
    pub fn is_replaced_by_program(&self, group: &Publishers) -> bool {
        let mut groups = self.publishers.iter();
        group.client.is_fast_ingest()
            || (group.client.is_atomic() && !groups.any(|other| other.client.is_fast_ingest()))
    }
}

/// Applies each client's own defaults to the keys that `written` omits.
pub(crate) fn apply_defaults(config: &mut Config, written: &Value) {
    for (index, group) in config.publishers.iter_mut().enumerate() {
        let omits = |key: &str| written["publishers"][index][key].is_null();
        if group.client == ClientKind::JetstreamExtraAtomic && omits("commit") {
            group.commit = Commit::Message;
        }
        match group.profile {
            ProfileName::Javascript if omits("flow") => group.flow = 10,
            ProfileName::Java if omits("ack_timeout") => {
                group.ack_timeout = Span(Time::from_secs(2));
            }
            _ => {}
        }
    }
}
