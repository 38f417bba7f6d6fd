//! What a result records about real servers in simulated time.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The nats-server binary that took the place of the model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RealServer {
    /// The version that it reports.
    pub version: String,
    /// The Go release that built it.
    pub go_version: String,
    /// A hash of the binary. A seed gives the same run only with the same binary.
    pub binary: String,
    /// The log of each server. It is saved beside the result, not in it.
    #[serde(skip)]
    pub logs: Vec<String>,
}

impl RealServer {
    /// Describes a binary, without logs.
    pub const fn new(version: String, go_version: String, binary: String) -> Self {
        Self {
            version,
            go_version,
            binary,
            logs: Vec::new(),
        }
    }
}

impl std::fmt::Display for RealServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (version, go, binary) = (&self.version, &self.go_version, &self.binary);
        write!(f, "nats-server {version} ({go}, binary {binary})")
    }
}
