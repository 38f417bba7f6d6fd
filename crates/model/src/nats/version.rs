//! The nats-server releases with fast ingest that recordings or differential tests cover.

use std::fmt;

use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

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
#[schemars(transform = add_patch_releases)]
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
    #[serde(
        rename = "2.14.6",
        alias = "2.14.7",
        alias = "2.14.8",
        alias = "2.14.9",
        alias = "2.14.10"
    )]
    V2_14_6,
    /// 2.15.0.
    #[serde(rename = "2.15.0")]
    V2_15_0,
    /// 2.15.1.
    #[default]
    #[serde(rename = "2.15.1", alias = "2.15.2", alias = "2.15.3")]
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

/// Releases that share the model of an earlier one. `docs/reference/server-bugs.md` gives the evidence.
const PATCH_RELEASES: [&str; 6] = ["2.14.7", "2.14.8", "2.14.9", "2.14.10", "2.15.2", "2.15.3"];

/// How the model represents an arbitrary nats-server release.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Release {
    /// The newest modelled version that is not newer than the release.
    pub model: ServerVersion,
    /// The later version whose fixes to publishing were backported to it.
    pub backports: Option<ServerVersion>,
    /// Whether the model is known to describe it.
    pub is_known: bool,
}

impl Release {
    /// Parses a version such as `2.15.3` or `v2.16.0-RC.1`. `None` if it predates fast ingest.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim_start_matches('v');
        let release = numbers(text)?;
        let model = ServerVersion::ALL
            .into_iter()
            .rfind(|model| numbers(model.text()) <= Some(release))?;
        Some(Self {
            model,
            backports: match release {
                [2, 14, 7] => Some(ServerVersion::V2_15_0),
                [2, 14, patch] if patch > 7 => Some(ServerVersion::V2_15_1),
                _ => None,
            },
            is_known: model.text() == text || PATCH_RELEASES.contains(&text),
        })
    }
}

fn numbers(version: &str) -> Option<[u32; 3]> {
    let numbers = version
        .split(['-', '+'])
        .next()?
        .split('.')
        .map(|number| number.parse().ok());
    numbers.collect::<Option<Vec<_>>>()?.try_into().ok()
}

/// Schemas omit serde aliases.
fn add_patch_releases(schema: &mut Schema) {
    if let Some(Value::Array(choices)) = schema.get_mut("oneOf") {
        choices.extend(PATCH_RELEASES.map(
            |text| json!({ "type": "string", "const": text, "description": format!("{text}.") }),
        ));
        choices.sort_by_key(|choice| choice["const"].as_str().and_then(numbers));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_maps_to_nearest_older_model() {
        for text in PATCH_RELEASES {
            let alias: ServerVersion = serde_json::from_value(text.into()).unwrap();
            assert_eq!(Release::parse(text).unwrap().model, alias);
        }
        for (text, model) in [
            ("2.14.11", "2.14.6"),
            ("v2.15.0-RC.1", "2.15.0"),
            ("3.0.0", "2.15.1"),
        ] {
            let release = Release::parse(text).unwrap();
            assert_eq!((release.model.text(), release.is_known), (model, false));
        }
        assert_eq!(Release::parse("2.12.15"), None);
    }

    #[test]
    fn versions_round_trip() {
        for version in ServerVersion::ALL {
            assert_eq!(ServerVersion::from_text(version.text()), Some(version));
        }
        assert_eq!(ServerVersion::from_text("2.15"), None);
        assert!(ServerVersion::ALL.is_sorted());
    }
}
