//! The types that appear in the fields and methods of [`Scenario`](crate::Scenario), [`RunReport`](crate::RunReport)
//! and the rest of this API.
//!
//! ```
//! use tidegate::types::scenario::{ProfileName, Publishers};
//!
//! let mut scenario = tidegate::Scenario::read("sims/nats/quickstart.toml")?;
//! scenario.settings.publishers = vec![Publishers { profile: ProfileName::Go, ..Publishers::default() }];
//! # Ok::<(), tidegate::Error>(())
//! ```
//!
//! Paths without `types`, such as `tidegate::scenario`, keep the shapes of 0.1.0 for existing programs.

pub use tidegate_core::{machine, seed, units};
pub use tidegate_driver::client::PlainMessage;
pub use tidegate_live::{Connector, LiveError};
pub use tidegate_model::batch::fast::knobs;
pub use tidegate_model::{event, nats};
pub use tidegate_observe::{judge, measure};

/// Results, and their files, charts and comparisons.
pub mod report {
    pub use tidegate_report::{
        AnyMetric, AtomicFile, Basis, Candidate, Column, Comparison, Cost, Cut, FORMAT, Finding,
        Judgement, Metric, PerfettoWriter, PointMetric, ResultFile, Row, Rules, RunDetails,
        RunLane, RunRecord, RunReport, RunResult, RunSet, STYLE, SetSummary, SetTable, SetWarning,
        SetWriter, Side, SideDigest, SideSummary, SloCheck, Stall, StudyResult, Unfinished,
        Verdict, Violation, Warning, World, chart, compare, compare_digests, comparison_document,
        comparison_page, comparison_table, csv, diagram, discard_unfinished, document, duration,
        escape_html, judge, latency_log, page, parquet, place, printable, replay_command, resolved,
        series_csv, series_parquet, set_table, shell_word, slo_value, table, text,
        write_atomically,
    };
}

/// The settings of a scenario.
pub mod scenario {
    pub use tidegate_scenario::facade::{
        ClusterSettings, Consumers, CpuSettings, DiskSettings, Expect, ExtendedAction, Extensions,
        Fault, FaultAction, FaultExtensions, LiveSettings, NetworkSettings, PolicySettings, Probe,
        PublisherExtensions, Publishers, RaftExtensions, RaftSettings, Resolved, Scenario,
        ServerExtensions, ServerSettings, Settings, Setup, StreamExtensions, StreamSettings,
        config_hash,
    };
    pub use tidegate_scenario::{
        AckPolicy, Arrival, Auto, BugOf, Calibration, ClientKind, Commit, Compression, Defect,
        Discard, DiskSpec, Driver, ExpectedVerdict, FaultPlace, FlowPolicy, FrameKind, GapSetting,
        Gate, HeaderRule, IDENTIFIED, InputError, LameDuck, Lane, LiveServers, MAX_LIVE_PAYLOAD,
        MAX_LOCAL_SERVERS, Measured, MomentOrigin, MomentShare, MomentUnit, Moments, MomentsError,
        Node, NodeSettings, Objective, Pause, PayloadSize, PersistMode, Placement,
        PortableScenario, ProbeOperation, ProfileName, ProtocolScenario, RateChange, Retention,
        RouteWay, RunsIn, SETTINGS_OF_REAL_SERVERS, ScenarioText, ServerRole, SizeRange,
        SizeSpread, Slo, SloMetric, Storage, StreamImport, SubjectChoice, SubjectTemplate,
        Subjects, Substrate, SyncPolicy, Timestamps, TimestampsFile, Trigger, Uncertainty, WarmUp,
        Warning, WeightedSize, paths_of_key, scenario_schema, synonyms, workload_schema,
    };
}

/// The findings in a [`StudyReport`](crate::StudyReport).
pub mod study {
    pub use tidegate_study::Vary;
    pub use tidegate_study::calibrate::Comparison;
    pub use tidegate_study::capacity::Capacity;
    pub use tidegate_study::plan::{Catalog, Design, Plan, Survive};
    pub use tidegate_study::regret::{Choice, Regret, Regrets, Suite};
    pub use tidegate_study::sweep::{Sweep, SweepPoint};
    pub use tidegate_study::tune::{Margin, Recommendation, Tuning};
}
