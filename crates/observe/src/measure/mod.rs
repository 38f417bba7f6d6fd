//! Measures latency, throughput, flow, gaps and fairness from a run's events.
//!
//! [`Recorder`] observes a run in constant memory and produces a [`Summary`], the part of a result
//! that is derived from events.

mod api;
mod api_series;
mod arrivals;
mod batch;
mod batches;
mod budget;
mod columns;
mod consumers;
mod deliveries;
mod distribution;
mod finish;
mod floor;
mod generator;
mod groups;
mod in_flight;
mod latencies;
mod lost;
mod measured;
mod merge;
mod observe;
mod outcomes;
mod parts;
mod recorder;
mod sequences;
mod series;
mod servers;
mod steady;
mod stored;
mod summary;
mod usage;

pub use api::ApiCalls;
pub use budget::LatencyBudget;
pub use columns::{ApiSeries, FlowSeries, LatencySeries, Series};
pub use consumers::{ConsumerRecorder, ConsumerSample, ConsumerSummary};
pub use deliveries::{ConsumerGroup, Deliveries};
pub use distribution::{Distribution, DistributionError, LatencyHistogram, latency_histogram};
pub use floor::{FloorRecorder, ThroughputFloor};
pub use generator::{Ceiling, CpuUsage, GeneratorStats, LateStarts, ThreadStats, WorkerStats};
pub use groups::Group;
pub use lost::{LossReport, LostRange, LostRanges, Ranges, ReportedLosses};
pub use recorder::{MOMENTS, Options, Recorder};
pub use sequences::{InsertOutcome, Sequences};
pub use servers::{ServerFigures, ServerSeries};
pub use stored::StreamLatencies;
pub use summary::{
    BatchOutcome, BatchTotals, Ending, FaultTimes, FoundWarmUp, GroupSummary, LeaderChange,
    StallTime, Summary, Throughput, Totals, Window, jain, rounded,
};
pub use usage::{LoopUsage, NodeUsage, Usage};
