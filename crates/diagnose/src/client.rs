//! Which client profiles fit a batch: by the connection's label, and by how the client waits.

use tidegate_model::batch::fast::knobs::WindowCheck;
use tidegate_scenario::ProfileName;

/// The `lang` of each library's CONNECT, in lower case.
const LANGUAGES: [(&str, ProfileName); 11] = [
    ("go", ProfileName::Go),
    ("rust", ProfileName::JetstreamExtra),
    ("nats.js", ProfileName::Javascript),
    ("nats.ws", ProfileName::Javascript),
    ("nats.deno", ProfileName::Javascript),
    ("python", ProfileName::Python),
    ("natsio", ProfileName::Natsio),
    ("java", ProfileName::Java),
    (".net", ProfileName::Dotnet),
    ("c#", ProfileName::Dotnet),
    ("c", ProfileName::C),
];

/// The library that a connection's label names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Client(Option<ProfileName>);

impl Client {
    /// Reads a label of the form `vVERSION:LANG:NAME`.
    pub(crate) fn from_label(label: &[u8]) -> Self {
        let mut parts = label.splitn(3, |byte| *byte == b':');
        let (Some(version), Some(language)) = (parts.next(), parts.next()) else {
            return Self(None);
        };
        // tidegate's own client imitates any profile. async-nats, which it also uses, has a higher version.
        let own = concat!(
            "v",
            env!("CARGO_PKG_VERSION_MAJOR"),
            ".",
            env!("CARGO_PKG_VERSION_MINOR"),
            "."
        );
        if parts.next() == Some(b"tidegate") && version.starts_with(own.as_bytes()) {
            return Self(None);
        }
        let known = LANGUAGES
            .iter()
            .find(|(name, _)| language.eq_ignore_ascii_case(name.as_bytes()));
        Self(known.map(|(_, profile)| *profile))
    }
}

/// What a client's pings reveal about it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PingBehaviour {
    /// It pinged for the first reply.
    pub(crate) pings_first: bool,
    pub(crate) pings_in_window: bool,
    pub(crate) pings_in_commit: bool,
    /// Whether its pings count the end-of-batch marker.
    pub(crate) counts_marker: Option<bool>,
    /// Whether it stops one message short of a full window.
    pub(crate) stops_short: Option<bool>,
}

impl PingBehaviour {
    fn allow(self, profile: ProfileName) -> bool {
        let knobs = profile.knobs();
        let stops_short = knobs.window_check == WindowCheck::BeforePublish;
        (knobs.ping_while_opening || !self.pings_first)
            && (knobs.ping_while_blocked || !self.pings_in_window)
            && (knobs.ping_while_committing || !self.pings_in_commit)
            && self
                .counts_marker
                .is_none_or(|counts| counts == knobs.ping_counts_eob)
            && self.stops_short.is_none_or(|stops| stops == stops_short)
    }
}

/// The profiles that fit a batch.
#[derive(Clone, Debug)]
pub(crate) struct Fit {
    pub(crate) profiles: Vec<ProfileName>,
    /// The user or the connection named the only profile, and the traffic agrees.
    pub(crate) is_named: bool,
    /// A profile that was named, but that the traffic contradicts.
    pub(crate) contradicted: Option<ProfileName>,
}

impl Fit {
    pub(crate) fn new(
        hint: Option<ProfileName>,
        client: Client,
        ping_behaviour: PingBehaviour,
    ) -> Self {
        match hint.or(client.0) {
            Some(profile) if ping_behaviour.allow(profile) => Self {
                profiles: vec![profile],
                is_named: true,
                contradicted: None,
            },
            contradicted => Self {
                profiles: ProfileName::ALL
                    .iter()
                    .copied()
                    .filter(|profile| ping_behaviour.allow(*profile))
                    .collect(),
                is_named: false,
                contradicted,
            },
        }
    }
}
