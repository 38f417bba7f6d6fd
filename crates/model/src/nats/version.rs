//! The nats-server releases with fast ingest that recordings or differential tests cover.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A release of nats-server, oldest first.
#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Debug,
    Default,
    Serialize,
    Deserialize,
    JsonSchema,
)]
pub enum ServerVersion {
    /// 2.14.0: the first with fast ingest.
    #[serde(rename = "2.14.0")]
    V2_14_0,
    /// 2.14.1.
    #[serde(rename = "2.14.1")]
    V2_14_1,
    /// 2.14.2.
    #[serde(rename = "2.14.2")]
    V2_14_2,
    /// 2.14.3.
    #[serde(rename = "2.14.3")]
    V2_14_3,
    /// 2.14.4.
    #[serde(rename = "2.14.4")]
    V2_14_4,
    /// 2.14.5.
    #[serde(rename = "2.14.5")]
    V2_14_5,
    /// 2.14.6.
    #[serde(rename = "2.14.6")]
    V2_14_6,
    /// 2.15.0.
    #[serde(rename = "2.15.0")]
    V2_15_0,
    /// 2.15.1.
    #[default]
    #[serde(rename = "2.15.1")]
    V2_15_1,
}

impl ServerVersion {
    /// All variants.
    pub const ALL: [Self; 9] = [
        Self::V2_14_0,
        Self::V2_14_1,
        Self::V2_14_2,
        Self::V2_14_3,
        Self::V2_14_4,
        Self::V2_14_5,
        Self::V2_14_6,
        Self::V2_15_0,
        Self::V2_15_1,
    ];

    /// The version string reported by the server.
    pub const fn text(self) -> &'static str {
        match self {
            Self::V2_14_0 => "2.14.0",
            Self::V2_14_1 => "2.14.1",
            Self::V2_14_2 => "2.14.2",
            Self::V2_14_3 => "2.14.3",
            Self::V2_14_4 => "2.14.4",
            Self::V2_14_5 => "2.14.5",
            Self::V2_14_6 => "2.14.6",
            Self::V2_15_0 => "2.15.0",
            Self::V2_15_1 => "2.15.1",
        }
    }

    /// Whether it was released before `other`.
    pub const fn is_before(self, other: Self) -> bool {
        (self as u8) < other as u8
    }

    /// Parses a version string.
    pub fn from_text(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|version| version.text() == text)
    }

    /// Highest JetStream API level of the server.
    pub const fn api_level(self) -> u32 {
        if self.is_before(Self::V2_15_0) { 4 } else { 5 }
    }
}

impl fmt::Display for ServerVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_lead_back_to_their_versions() {
        for version in ServerVersion::ALL {
            assert_eq!(ServerVersion::from_text(version.text()), Some(version));
        }
        assert_eq!(ServerVersion::from_text("2.15"), None);
        assert!(ServerVersion::ALL.is_sorted());
    }
}
