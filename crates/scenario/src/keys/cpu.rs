//! `[cpu]`: the simulated hosts, and the CPU time of sockets, acks and files.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use tidegate_core::machine::Time;
use tidegate_core::units::Span;

/// Hosts and CPU costs. A calibration supplies the values; these defaults apply with `calibration = "none"`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct CpuSettings {
    /// Cores of each server's host. Default: 8; 2 in the default calibration.
    #[schemars(range(min = 1, max = 1_024))]
    pub cores: u16,
    /// All servers and publishers run on one host. If `servers` is set too, link faults also cost the CPU time of the
    /// proxy that `--local` uses. Default: `false`; `true` in the default calibration.
    pub shared: bool,
    /// Servers over which R1 streams and their publishers are spread. Messages for another server cross a route.
    /// Default: one per replica.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 64))]
    pub servers: Option<u8>,
    /// Threads that do the publishers' socket work. Raise it for publishers that are separate processes.
    #[schemars(range(min = 1, max = 1_024))]
    pub client_threads: u16,
    /// Time to wake a thread on an idle core.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub wake_cost: Span,
    /// Time per socket write, and again per read. Frames that queue share one.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub socket_cost: Span,
    /// Time per message or ack at each end of a socket.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub frame_cost: Span,
    /// Additional time per KiB at each end of a socket.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub frame_kibibyte_cost: Span,
    /// Additional client time per message or ack, for clients other than `core`.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub library_cost: Span,
    /// Time for the stream to build and send an ack.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub ack_cost: Span,
    /// Time per append entry on each replica.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub entry_cost: Span,
    /// Time per write to a file.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub write_cost: Span,
    /// Additional time per KiB written to a file.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub write_kibibyte_cost: Span,
    /// Time to stage a message of an atomic batch.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub stage_cost: Span,
    /// Time to create and remove the staging store of an atomic batch on an R1 file stream.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub stage_file_cost: Span,
    /// Mean time for which a fully loaded host stops in every 12.5 ms.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub pause: Span,
    /// The share of each service time that is random.
    #[schemars(range(min = 0, max = 1))]
    pub variation: f64,
    /// The socket and frame costs at a client's end, as a multiple of those at the server's. Default: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0.01, max = 10))]
    pub client_ratio: Option<f64>,
    /// Time per stored message in a section that all streams of a server share. Its inverse limits the server's rate on
    /// any number of cores.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub contention_cost: Option<Span>,
    /// Time per sync, without the wait for the disk. It applies only with `[cluster]`. Default: `"43us"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub sync_cost: Option<Span>,
    /// Replaces `stage_file_cost`, without the waits for the disk. It applies only with `[cluster]`. Default:
    /// `"1250us"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub stage_store_cost: Option<Span>,
    /// Additional time per write or read on a TLS socket. It applies only with `[cluster]`. Default: `"2200ns"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub tls_socket_cost: Option<Span>,
    /// Additional time per KiB at each end of a TLS socket. It applies only with `[cluster]`. Default: `"840ns"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub tls_kibibyte_cost: Option<Span>,
    /// Time for a consumer to deliver a message. It applies only with `[cluster]`. Default: `"2200ns"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub deliver_cost: Option<Span>,
    /// Time for a consumer to handle an ack or a pull request. It applies only with `[cluster]`. Default: `"6us"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub consumer_ack_cost: Option<Span>,
    /// Time per delivery and per ack on each replica of a replicated consumer. It applies only with `[cluster]`.
    /// Default: `"1250ns"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub consumer_update_cost: Option<Span>,
}

/// The CPU costs that only a scenario with `[cluster]` has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterCosts {
    /// See [`CpuSettings::sync_cost`].
    pub sync: Time,
    /// See [`CpuSettings::stage_store_cost`].
    pub stage_store: Time,
    /// See [`CpuSettings::tls_socket_cost`].
    pub tls_socket: Time,
    /// See [`CpuSettings::tls_kibibyte_cost`].
    pub tls_kibibyte: Time,
    /// See [`CpuSettings::deliver_cost`].
    pub deliver: Time,
    /// See [`CpuSettings::consumer_ack_cost`].
    pub consumer_ack: Time,
    /// See [`CpuSettings::consumer_update_cost`].
    pub consumer_update: Time,
}

impl CpuSettings {
    /// The costs of syncs, TLS and consumers. The defaults were measured on the reference calibration's machine.
    pub fn cluster_costs(&self) -> ClusterCosts {
        let or =
            |cost: Option<Span>, nanos| cost.map_or_else(|| Time::from_nanos(nanos), |it| it.0);
        ClusterCosts {
            sync: or(self.sync_cost, 43_000),
            stage_store: or(self.stage_store_cost, 1_250_000),
            tls_socket: or(self.tls_socket_cost, 2_200),
            tls_kibibyte: or(self.tls_kibibyte_cost, 840),
            deliver: or(self.deliver_cost, 2_200),
            consumer_ack: or(self.consumer_ack_cost, 6_000),
            consumer_update: or(self.consumer_update_cost, 1_250),
        }
    }
}

impl Default for CpuSettings {
    fn default() -> Self {
        Self {
            cores: 8,
            shared: false,
            servers: None,
            client_threads: 1,
            wake_cost: Span::default(),
            socket_cost: Span::default(),
            frame_cost: Span::default(),
            frame_kibibyte_cost: Span::default(),
            library_cost: Span::default(),
            ack_cost: Span::default(),
            entry_cost: Span::default(),
            write_cost: Span::default(),
            write_kibibyte_cost: Span::default(),
            stage_cost: Span::default(),
            stage_file_cost: Span::default(),
            pause: Span::default(),
            variation: 0.0,
            client_ratio: None,
            contention_cost: None,
            sync_cost: None,
            stage_store_cost: None,
            tls_socket_cost: None,
            tls_kibibyte_cost: None,
            deliver_cost: None,
            consumer_ack_cost: None,
            consumer_update_cost: None,
        }
    }
}
