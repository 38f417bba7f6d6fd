//! A real nats-server in place of the simulator's model.

use std::sync::Arc;

use super::Error;
use tidegate_model::nats::version::Release;
use tidegate_real_server::{Binary, BuildError, Evidence, RealServers, Source};
use tidegate_report::{RunReport, Warning, shell_word};
use tidegate_scenario::Spec;

/// The keys of `[cluster]` that apply. The others describe hardware, which takes no time.
const CLUSTER_KEYS: [&str; 5] = ["nodes", "zones", "rtt", "zone_rtt", "tls"];
/// Starts the comment that names the binary of a saved finding.
const FOUND_WITH: &str = "# Found with ";

/// The server of `--real-server`.
#[derive(Clone)]
pub(crate) struct RealServer(Arc<Binary>);

impl RealServer {
    /// Builds the server, or takes it from the cache. `progress` receives each package that is compiled.
    pub(crate) fn build(source: &Source, progress: &mut dyn FnMut(&str)) -> Result<Self, Error> {
        Ok(Self(Arc::new(Binary::build(source, progress)?)))
    }

    /// The version or folder that it was built from.
    pub(crate) fn source(&self) -> String {
        self.0.source.to_string()
    }

    /// Its name in a sentence. A checkout is not the release whose version it declares.
    pub(crate) fn name(&self) -> String {
        match &self.0.source {
            Source::Release(version) => format!("nats-server {version}"),
            checkout => format!("the checkout {checkout}"),
        }
    }

    /// The option that selects this server.
    pub(crate) fn option(&self) -> String {
        format!("--real-server {}", shell_word(&self.source()))
    }

    /// What a result records about it.
    pub(crate) fn description(&self) -> tidegate_report::RealServer {
        let Binary {
            version,
            go_version,
            hash,
            ..
        } = &*self.0;
        tidegate_report::RealServer::new(version.clone(), go_version.clone(), hash.clone())
    }

    /// The comment with which a saved scenario names this binary.
    pub(crate) fn comment(&self) -> String {
        format!("{FOUND_WITH}{}\n", self.description())
    }

    /// The binary that a scenario's comment names, if it has one.
    pub(crate) fn named_in(scenario: &str) -> Option<&str> {
        scenario
            .lines()
            .find_map(|line| line.strip_prefix(FOUND_WITH))
    }

    /// Starts the servers of one run.
    pub(crate) fn launcher(&self, cancel: &super::Cancel) -> RealServers<'_> {
        RealServers::new(&self.0, Arc::clone(cancel.flag()))
    }

    /// The scenario with this server's version, to which built-in publishers adapt as they do in live runs.
    pub(crate) fn adapt(&self, scenario: &Spec) -> Result<Spec, Error> {
        scenario.check_real_server()?;
        let mut adapted = scenario.clone();
        let stated = scenario.config.server.clone().unwrap_or_default().version;
        if let Some(release) =
            Release::parse(&self.0.version).filter(|release| release.model != stated)
        {
            adapted.apply_set(&[format!("server.version={}", release.model)])?;
        }
        Ok(adapted)
    }

    /// Adds the binary, the logs, and the limits of this kind of run to its report.
    pub(super) fn add_details(
        &self,
        scenario: &Spec,
        evidence: Evidence,
        report: &mut RunReport,
    ) -> Result<(), Error> {
        let mut description = self.description();
        description.logs = evidence.logs;
        report.details.real_server = Some(description);
        if let Some(why) = evidence.unverified {
            report.note_unverified(&[Warning::new(Warning::NOT_VERIFIED, why)]);
        }
        let document = scenario.document()?;
        let written = document["cluster"]
            .as_object()
            .into_iter()
            .flat_map(serde_json::Map::keys);
        let ignored: Vec<_> = written
            .filter(|key| !CLUSTER_KEYS.contains(&key.as_str()))
            .map(|key| format!("cluster.{key}"))
            .collect();
        if !ignored.is_empty() {
            let message = format!(
                "a real server in simulated time ignores {}",
                ignored.join(", ")
            );
            report.warn(Warning::SETTING_IGNORED, message);
        }
        Ok(())
    }
}

impl From<BuildError> for Error {
    fn from(error: BuildError) -> Self {
        match error {
            BuildError::Unsuitable(why) => Self::Refused(why),
            other => Self::environment(&other, None),
        }
    }
}
