//! The workspace crates under their released `tidegate::` paths, with aliases for renamed items.
//!
//! Enums, traits and modules are aliased with `use`, because a type alias cannot stand in for them everywhere.

#![allow(missing_docs, reason = "documented where they are defined")]

pub use tidegate_conform as conform;
pub use tidegate_core::{machine, seed, tournament, units};
pub use tidegate_driver::modelled;
pub use tidegate_model::{event, nats};
pub use tidegate_report as report;

pub mod batch {
    pub use tidegate_model::batch::*;

    pub mod fast {
        pub use tidegate_model::batch::fast::*;

        pub mod flow {
            pub use tidegate_model::batch::fast::flow::*;

            #[deprecated = "renamed to `BackpressureSignal`"]
            pub use tidegate_model::batch::fast::flow::BackpressureSignal as Room;
        }
    }
}

pub mod client {
    pub use tidegate_driver::client::*;

    #[deprecated = "renamed to `RawConnection`"]
    pub type Cable = RawConnection;
    #[deprecated = "renamed to `RawPort`"]
    pub type CablePort = RawPort;
    #[deprecated = "renamed to `ConnectionDriver`"]
    pub type Keeper = ConnectionDriver;
    #[deprecated = "renamed to `ClientContext`"]
    pub use tidegate_driver::client::ClientContext as Witness;
    #[deprecated = "renamed to `ConnectionEvent`"]
    pub use tidegate_driver::client::ConnectionEvent as Notice;
}

pub mod fault {
    pub use tidegate_driver::fault::*;

    #[deprecated = "renamed to `FaultTarget`"]
    pub use tidegate_driver::fault::FaultTarget as Whom;
    #[deprecated = "renamed to `FrameAction`"]
    pub use tidegate_driver::fault::FrameAction as Fate;
}

pub mod judge {
    pub use tidegate_observe::judge::*;

    #[deprecated = "renamed to `CheckContext`"]
    pub type Bench<'a> = CheckContext<'a>;
    #[deprecated = "renamed to `PublisherConfig`"]
    pub type Manner = PublisherConfig;

    pub mod raft {
        pub use tidegate_observe::judge::raft::*;

        #[deprecated = "renamed to `RaftCheckContext`"]
        pub type RaftBench<'a> = RaftCheckContext<'a>;
    }
}

pub mod live {
    pub use tidegate_live::*;

    #[deprecated = "renamed to `SearchPaths`"]
    pub type Surroundings = SearchPaths;
    #[deprecated = "renamed to `History`"]
    pub type Claims = History;
    #[deprecated = "renamed to `BatchHistory`"]
    pub type Claim = BatchHistory;
    #[deprecated = "renamed to `MonitorResponses`"]
    pub type Answers = MonitorResponses;
}

pub mod load {
    pub use tidegate_driver::load::*;

    #[deprecated = "renamed to `ProbeRequest`"]
    pub use tidegate_driver::load::ProbeRequest as Ask;
    #[deprecated = "renamed to `Transport`"]
    pub use tidegate_driver::load::Transport as Carrier;
}

pub mod measure {
    pub use tidegate_observe::measure::*;

    #[deprecated = "renamed to `LossReport`"]
    pub use tidegate_observe::measure::LossReport as Told;
    #[deprecated = "renamed to `ReportedLosses`"]
    pub type Heard = ReportedLosses;
    #[deprecated = "renamed to `InsertOutcome`"]
    pub use tidegate_observe::measure::InsertOutcome as Came;
    #[deprecated = "renamed to `CpuUsage`"]
    pub type Spent = CpuUsage;
    #[deprecated = "renamed to `GeneratorStats`"]
    pub type Generator = GeneratorStats;
}

pub mod net {
    pub use tidegate_model::net::*;

    pub mod outbound {
        pub use tidegate_model::net::outbound::*;

        #[deprecated = "renamed to `SlowConsumerLimits`"]
        pub type Patience = SlowConsumerLimits;
    }
}

pub mod raft {
    pub use tidegate_model::raft::*;

    #[deprecated = "renamed to `io`"]
    pub use tidegate_model::raft::io as seam;
}

pub mod scenario {
    pub use tidegate_scenario::*;

    #[deprecated = "renamed to `GapSetting`"]
    pub use tidegate_scenario::GapSetting as GapWord;
    #[deprecated = "renamed to `ProfileName`"]
    pub use tidegate_scenario::ProfileName as ProfileWord;
}

pub mod serve {
    pub use tidegate_sim::serve::*;

    #[deprecated = "renamed to `ServerEndpoint`"]
    pub type Hub = ServerEndpoint;
}

pub mod server {
    pub use tidegate_model::server::*;

    pub mod disturb {
        pub use tidegate_model::server::disturb::*;

        #[deprecated = "renamed to `NodeFault`"]
        pub use tidegate_model::server::disturb::NodeFault as Disturbance;
    }

    pub mod front {
        pub use tidegate_model::server::front::*;

        #[deprecated = "renamed to `InMemoryServer`"]
        pub type Coupled = InMemoryServer;
    }

    pub mod api_json {
        pub use tidegate_model::server::api_json::*;

        #[deprecated = "renamed to `RequestParseError`"]
        pub type Misread = RequestParseError;
    }
}

pub mod sim {
    pub use tidegate_sim::sim::*;

    #[deprecated = "renamed to `RunControl`"]
    pub type Outside<'a> = RunControl<'a>;
}

pub mod stream {
    pub use tidegate_model::stream::*;

    #[deprecated = "renamed to `StreamContext`"]
    pub type Surroundings<'a> = StreamContext<'a>;
}

pub mod watch {
    pub use tidegate_driver::watch::*;

    #[deprecated = "renamed to `Observers`"]
    pub type Watch<'a> = Observers<'a>;
    #[deprecated = "renamed to `Observations`"]
    pub type Seen = Observations;
}
