//! Scenarios and their settings.

use std::collections::BTreeSet;

use crate::added_keys::{checked, pack, runnable, unpack, unsupported};
use crate::convert::Convert;
use crate::machine::Time;
use crate::nats::version::ServerVersion;
use crate::sim::SimError;
use crate::units::{BitRate, Bytes, Span};
use tidegate_scenario::Config;
use tidegate_scenario::facade as current;
pub use tidegate_scenario::facade::{
    Consumers, CpuSettings, DiskSettings, FaultAction, LiveSettings, NetworkSettings, Probe,
    RaftSettings,
};
pub use tidegate_scenario::{
    AckPolicy, Arrival, Auto, BugOf, Calibration, ClientKind, Commit, Compression, Defect, Discard,
    Driver, ExpectedVerdict, FaultPlace, FlowPolicy, FrameKind, GapSetting, Gate, HeaderRule,
    IDENTIFIED, InputError, Lane, LiveServers, MAX_LIVE_PAYLOAD, Measured, MomentOrigin,
    MomentShare, MomentUnit, Moments, MomentsError, Objective, Pause, PayloadSize, PersistMode,
    Placement, PortableScenario, ProbeOperation, ProfileName, ProtocolScenario, RateChange,
    Retention, RouteWay, RunsIn, SETTINGS_OF_REAL_SERVERS, ScenarioText, ServerRole, SizeRange,
    SizeSpread, Slo, SloMetric, Storage, StreamImport, SubjectChoice, SubjectTemplate, Subjects,
    Substrate, SyncPolicy, Timestamps, TimestampsFile, Trigger, WarmUp, Warning, WeightedSize,
    paths_of_key, scenario_schema, synonyms, workload_schema,
};

#[deprecated = "renamed to `GapSetting`"]
pub use tidegate_scenario::GapSetting as GapWord;

frozen! {
    #[derive(Clone, Debug, PartialEq)]
    struct Settings = current::Settings {
        format: u32, about: String, seed: u64, time_limit: Span, warm_up: WarmUp, stream: StreamSettings,
        publishers: Vec<Publishers>, probes: Vec<Probe>, server: Option<ServerSettings>, disk: Option<DiskSettings>,
        network: Option<NetworkSettings>, raft: Option<RaftSettings>, live: Option<LiveSettings>, faults: Vec<Fault>,
        expect: Expect,
    } + [consumers, cpu, calibration], via(pack, unpack);

    #[derive(Clone, Debug, PartialEq, Eq)]
    struct StreamSettings = current::StreamSettings {
        name: String, count: u32, subjects: Vec<String>, storage: Storage, persist_mode: PersistMode, replicas: u8,
        discard: Discard, max_messages: Option<u64>, max_bytes: Option<Bytes>, max_message_size: Option<Bytes>,
        max_messages_per_subject: Option<u64>, discard_new_per_subject: bool, duplicate_window: Span,
        allow_batched: bool, allow_atomic: bool, no_ack: bool,
    } + [max_age, retention, compression, placement, extra];

    #[derive(Clone, Debug, PartialEq)]
    struct Publishers = current::Publishers {
        name: String, count: u32, client: ClientKind, flow: u16, outstanding_acks: u8, in_flight: Option<u16>,
        gap: GapSetting, ack_timeout: Span, gate: Gate, profile: ProfileWord, idle_ping: Option<Span>,
        errors_count_as_acks: bool, publish_cost: Span, messages: u32, batches: u32, commit: Commit,
        payload: PayloadSize, subject: String, subjects: u32, subject_choice: SubjectChoice, outside_stream: bool,
        arrival: Arrival, rate_per_second: Option<f64>, rates: Vec<RateChange>, burst: u32,
        burst_rate_per_second: Option<f64>, timestamps: Option<Timestamps>, moments: Option<Moments>, start: Span,
        stagger: Span, stop: Option<Span>, stop_stagger: Span, on_for: Option<Span>, off_for: Option<Span>,
        pauses: Vec<Pause>, message_ids: bool, headers: Vec<HeaderRule>,
    } + [ping_interval, knobs];

    #[derive(Clone, Debug, PartialEq, Eq)]
    struct ServerSettings = current::ServerSettings {
        version: ServerVersion, flow_total: u16, flow_policy: FlowPolicy, batch_idle_timeout: Span,
        batches_per_stream: u32, batches_per_server: u32, atomic_batch_messages: u32, ingest_messages: u32,
        ingest_bytes: Bytes, message_cost: Span, kibibyte_cost: Span, api_cost: Span, api_workers: u8, api_queue: u32,
        max_pending: Bytes, write_deadline: Span, defects: Vec<Defect>, repaired: Vec<Defect>,
    } + [all_repaired];

    #[derive(Clone, Debug, PartialEq, Eq)]
    struct Fault = current::Fault {
        action: FaultAction, place: FaultPlace, frame: Option<FrameKind>, publisher: Option<u32>, nth: Option<u64>,
        count: u64, delay: Option<Span>, bandwidth: Option<BitRate>, from: Option<Span>, until: Option<Span>,
        down_for: Option<Span>, role: Option<ServerRole>, server: Option<u8>, peer: Option<u8>, way: RouteWay,
    } + [refused, after];

    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    struct Expect = current::Expect {
        verdict: ExpectedVerdict, stored: Option<u64>, lost: Option<u64>, gaps: Option<u64>, gaps_min: Option<u64>,
        gaps_max: Option<u64>, stalls: Option<u64>, pings_min: Option<u64>, pings_max: Option<u64>,
        api_latency: Option<Span>, errors: Vec<u16>, judges: Vec<String>,
    } + [causes, slo, warnings];
}

serde_via! {
    checked: Settings = current::Settings, StreamSettings = current::StreamSettings, Publishers = current::Publishers,
    ServerSettings = current::ServerSettings, Fault = current::Fault, Expect = current::Expect,
    ProfileWord = ProfileName,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProfileWord {
    Adr,
    JetstreamExtra,
}

impl Convert<ProfileName> for ProfileWord {
    fn convert(&self) -> ProfileName {
        match self {
            Self::Adr => ProfileName::Adr,
            Self::JetstreamExtra => ProfileName::JetstreamExtra,
        }
    }
}

impl Convert<ProfileWord> for ProfileName {
    fn convert(&self) -> ProfileWord {
        match self {
            Self::JetstreamExtra => ProfileWord::JetstreamExtra,
            // `added_keys::lost_key` detects the newer profiles.
            _ => ProfileWord::Adr,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    pub file: String,
    pub settings: Settings,
    /// The source and overrides. The fields above take precedence over their copies here.
    loaded: current::Scenario,
}

impl Scenario {
    pub fn read(path: &str) -> Result<Self, InputError> {
        Self::read_for(path, RunsIn::Sim)
    }

    pub fn read_for(path: &str, world: RunsIn) -> Result<Self, InputError> {
        Self::freeze(current::Scenario::read_for(path, world)?)
    }

    pub fn parse(file: &str, text: &str) -> Result<Self, InputError> {
        Self::parse_for(file, text, RunsIn::Sim)
    }

    pub fn parse_for(file: &str, text: &str, world: RunsIn) -> Result<Self, InputError> {
        Self::freeze(current::Scenario::parse_for(file, text, world)?)
    }

    pub fn from_settings(file: &str, settings: &Settings) -> Result<Self, InputError> {
        let settings = runnable(settings).map_err(|error| in_file(file, error))?;
        Self::freeze(current::Scenario::from_settings(file, &settings)?)
    }

    pub fn apply_set<S: AsRef<str>>(&mut self, changes: &[S]) -> Result<(), InputError> {
        let mut scenario = self.thaw()?;
        scenario.apply_set(changes)?;
        *self = Self::freeze(scenario)?;
        Ok(())
    }

    pub fn says(&self, key: &str) -> bool {
        self.loaded.says(key)
    }

    pub fn check_simulatable(&self, lane: Lane) -> Result<(), InputError> {
        self.thaw()?.check_simulatable(lane)
    }

    pub fn check_live(
        &self,
        servers: LiveServers,
        strict: bool,
    ) -> Result<Vec<String>, InputError> {
        self.thaw()?.check_live(servers, strict)
    }

    fn freeze(loaded: current::Scenario) -> Result<Self, InputError> {
        if let Some(key) = loaded.extensions().first_key() {
            return Err(in_file(&loaded.file, unsupported(key)));
        }
        let settings = checked(&loaded.settings).map_err(|error| in_file(&loaded.file, error))?;
        Ok(Self {
            file: loaded.file.clone(),
            settings,
            loaded,
        })
    }

    pub(crate) fn thaw(&self) -> Result<current::Scenario, InputError> {
        let mut scenario = self.loaded.clone();
        scenario.file.clone_from(&self.file);
        scenario.settings = runnable(&self.settings).map_err(|error| in_file(&self.file, error))?;
        Ok(scenario)
    }
}

fn in_file(file: &str, error: SimError) -> InputError {
    InputError {
        file: file.to_owned(),
        line: None,
        key: Some(error.key),
        message: error.message,
    }
}

/// The internal form of the settings of 0.1.1.
pub(crate) fn to_config(settings: &current::Settings) -> Config {
    current::Setup::from(settings).into()
}

pub fn config_hash(settings: &Settings) -> u64 {
    current::config_hash(&settings.convert())
}

impl Settings {
    methods_via! {
        current::Settings:
        fn publisher_count(&self) -> u64;
        fn connections(&self) -> u64;
        fn probe_subject(&self, probe: u32) -> String;
        fn is_of_probe(&self, subject: &str) -> bool;
        fn other_stream(&self) -> Option<String>;
        fn stream_of_run(&self) -> StreamSettings;
        fn streams_of_run(&self) -> Vec<StreamSettings>;
        fn lane(&self) -> Lane;
        fn not_simulated(&self, lane: Lane) -> Option<(String, String)>;
        fn disturbed_links(&self) -> Option<BTreeSet<u32>>;
    }

    pub fn with_digests(self) -> Self {
        self.keeping_format(&current::Settings::with_digests(self.convert()))
    }

    pub fn with_modelled_defaults(&self) -> Self {
        self.keeping_format(&current::Settings::with_modelled_defaults(&self.convert()))
    }

    pub(crate) fn thaw(&self) -> Config {
        to_config(&self.convert())
    }

    /// Converts settings that were derived from these, so that incomplete ones stay marked.
    pub(crate) fn keeping_format(&self, derived: &current::Settings) -> Self {
        Self {
            format: self.format,
            ..derived.convert()
        }
    }
}

impl StreamSettings {
    methods_via! {
        current::StreamSettings:
        fn numbered(&self, number: u32) -> Self;
        fn subjects_of(&self, number: u32) -> Vec<String>;
    }

    pub fn each(&self) -> impl Iterator<Item = Self> + '_ {
        (0..self.count).map(|number| self.numbered(number))
    }
}

impl Publishers {
    pub(crate) fn thaw(&self) -> tidegate_scenario::Publishers {
        current::Convert::convert(&Convert::<current::Publishers>::convert(self))
    }

    methods_via! {
        current::Publishers:
        fn rate_changes(&self) -> Vec<(Time, Time)>;
        fn subjects_of(&self, publisher: u32, streams: u32) -> Subjects;
        fn largest_message(&self) -> Bytes;
        fn largest_payload(&self) -> Bytes;
    }
}

impl Default for StreamSettings {
    fn default() -> Self {
        current::StreamSettings::default().convert()
    }
}

impl Default for Publishers {
    fn default() -> Self {
        current::Publishers::default().convert()
    }
}

impl Default for ServerSettings {
    fn default() -> Self {
        current::ServerSettings::default().convert()
    }
}
