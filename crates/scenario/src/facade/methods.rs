//! The released methods of the frozen tables, which call those of the current ones.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{
    ClusterSettings, Consumers, Convert, CpuSettings, Fault, FaultAction, Publishers,
    ServerSettings, Settings, StreamSettings,
};
use crate::{
    Calibration, ClusterCosts, Config, Defect, FaultPlace, Lane, Node, RouteWay, SubjectTemplate,
    Subjects,
};
use tidegate_core::machine::Time;
use tidegate_core::units::{Bytes, Span};
use tidegate_model::batch::fast::knobs::Knobs;

/// Declares methods that call the method of the same name on a converted copy.
macro_rules! methods_through {
    ($current:ty: $($(#[$attribute:meta])* fn $name:ident(&self $(, $argument:ident: $type:ty)*) -> $output:ty;)*) => {$(
        $(#[$attribute])*
        pub fn $name(&self $(, $argument: $type)*) -> $output {
            <$current>::$name(&self.convert() $(, $argument)*).convert()
        }
    )*};
}

impl Settings {
    methods_through! {
        Config:
        /// The number of publisher connections in a live run.
        fn connections(&self) -> u64;
        /// The number of consumer connections in a live run.
        fn consumer_connections(&self) -> u64;
        /// The publishers named by link faults, or `None` if no link or route fault needs a proxy.
        fn disturbed_links(&self) -> Option<BTreeSet<u32>>;
        /// A note that lists the settings that the simulator ignores, if there are any.
        fn ignored_by_simulator(&self) -> Option<String>;
        /// Whether a probe publishes to this subject.
        fn is_of_probe(&self, subject: &str) -> bool;
        /// The default lane.
        fn lane(&self) -> Lane;
        /// The `max_payload` that local servers need, if the default is too low.
        fn local_max_payload(&self) -> Option<Bytes>;
        /// A group that contradicts its `outside_stream` setting, given the stream's actual subject `filters`, and a
        /// subject that shows it.
        fn misplaced_subject(&self, stream: u32, filters: &[&str]) -> Option<(usize, String)>;
        /// The first setting that `lane` does not support, as a key and a message.
        fn not_simulated(&self, lane: Lane) -> Option<(String, String)>;
        /// The name of the additional stream that the probes need, if any.
        fn other_stream(&self) -> Option<String>;
        /// The subject of the probe with this index.
        fn probe_subject(&self, probe: u32) -> String;
        /// The stream's settings, including what the probes need.
        fn stream_of_run(&self) -> StreamSettings;
        /// The settings of every stream that a run creates.
        fn streams_of_run(&self) -> Vec<StreamSettings>;
        /// A copy in which every table of the simulated environment is present.
        fn with_modelled_defaults(&self) -> Self;
    }

    /// The number of publishers in all groups.
    pub fn publisher_count(&self) -> u64 {
        let counts = self.publishers.iter().map(|group| u64::from(group.count));
        counts.sum()
    }

    /// Whether the client of `group` reports its calls.
    pub fn reports_calls(&self, group: &Publishers) -> bool {
        Config::reports_calls(&self.convert(), &group.convert())
    }

    /// Replaces loaded replay data with its digest, so that a result identifies its input.
    pub fn with_digests(self) -> Self {
        Config::with_digests(self.convert()).convert()
    }
}

impl StreamSettings {
    methods_through! {
        crate::StreamSettings:
        /// The settings of the single stream with this 0-based index.
        fn numbered(&self, number: u32) -> Self;
        /// The configuration in the form of the JetStream API.
        fn server_config(&self) -> Value;
        /// The subject filters of stream `number`.
        fn subjects_of(&self, number: u32) -> Vec<String>;
    }

    /// The settings of each stream in the run.
    pub fn each(&self) -> impl Iterator<Item = Self> + '_ {
        (0..self.count).map(|number| self.numbered(number))
    }

    /// The scenario key for a setting of the JetStream API.
    pub fn key_of(setting: &str) -> Option<&'static str> {
        crate::StreamSettings::key_of(setting)
    }
}

impl Publishers {
    methods_through! {
        crate::Publishers:
        /// The size of the largest message, with its headers.
        fn largest_message(&self) -> Bytes;
        /// The size of the largest payload.
        fn largest_payload(&self) -> Bytes;
        /// Each time at which the rate changes, with the new interval between arrivals.
        fn rate_changes(&self) -> Vec<(Time, Time)>;
        /// The decisions of the group's profile, with its overrides.
        fn resolved_knobs(&self) -> Knobs;
        /// The subjects of one publisher, as a template.
        fn subject_template(&self, publisher: u32, streams: u32) -> SubjectTemplate;
        /// The subjects of one publisher.
        fn subjects_of(&self, publisher: u32, streams: u32) -> Subjects;
    }
}

impl Consumers {
    methods_through! {
        crate::Consumers:
        /// The number of clients in the group.
        fn clients(&self, streams: u32) -> u32;
        /// The subject filter of one client.
        fn filter_of(&self, client: u32, streams: u32) -> Option<String>;
    }
}

impl ServerSettings {
    methods_through! {
        crate::ServerSettings:
        /// The bugs that are enabled, explicitly or by the version, with their names.
        #[doc(hidden)]
        fn named_defects(&self) -> Vec<(Defect, String)>;
    }
}

impl CpuSettings {
    methods_through! {
        crate::CpuSettings:
        /// The costs that only `[cluster]` uses, with their defaults.
        fn cluster_costs(&self) -> ClusterCosts;
    }
}

impl ClusterSettings {
    methods_through! {
        crate::ClusterSettings:
        /// The number of nodes.
        fn node_count(&self) -> u8;
        /// The hardware and zone of each node.
        fn nodes(&self) -> Vec<Node>;
    }
}

impl Fault {
    methods_through! {
        crate::Fault:
        /// When it ends, if that is known before the run.
        fn end_time(&self) -> Option<Span>;
        /// When it starts, if that is known before the run.
        fn start_time(&self) -> Option<Span>;
        /// Its name in messages. [`Setup::fault_word`](super::Setup::fault_word) also knows the later actions.
        fn word(&self) -> &'static str;
    }

    /// A fault with every other key at its default.
    pub const fn new(action: FaultAction) -> Self {
        Self {
            action,
            place: FaultPlace::Output,
            frame: None,
            publisher: None,
            nth: None,
            count: 1,
            delay: None,
            bandwidth: None,
            refused: false,
            after: None,
            from: None,
            until: None,
            down_for: None,
            role: None,
            server: None,
            peer: None,
            way: RouteWay::Both,
        }
    }

    /// Whether it tampers with single frames, which cannot happen on a TCP connection.
    pub const fn is_synthetic(&self) -> bool {
        self.frame.is_some() && !self.refused
    }
}

impl FaultAction {
    /// Whether it targets a server, its disk or its routes.
    pub const fn is_of_server(self) -> bool {
        self.current().is_of_server()
    }

    /// Whether it terminates server processes.
    pub const fn ends_servers(self) -> bool {
        self.current().ends_servers()
    }

    /// Whether it targets links between publishers and servers.
    pub const fn is_of_links(self) -> bool {
        self.current().is_of_links()
    }

    /// Whether live runs support it, at least on local servers.
    pub const fn is_made_live(self) -> bool {
        self.current().is_made_live()
    }

    /// Whether it targets routes between servers.
    pub const fn is_of_routes(self) -> bool {
        self.current().is_of_routes()
    }

    /// The name used in scenario files.
    pub fn word(self) -> &'static str {
        self.current().word()
    }
}

impl Calibration {
    /// Names the settings that lie outside the measured range, if any do.
    pub fn extrapolation(&self, settings: &Settings) -> Option<String> {
        Config::extrapolation(&settings.convert(), self)
    }
}
