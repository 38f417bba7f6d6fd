//! Matches a server's release with a model and with recordings.

use super::vector::Case;
use super::{Against, Model, Options, Outcome, Pace, Real, Stop, local, replay};
use tidegate_model::nats::version::Release;
use tidegate_model::server::ServerModel;

/// The model to compare the target with: that of the requested version, or else of the server that the
/// run will use.
///
/// # Errors
/// If the server is unreachable or predates fast ingest.
pub fn model_for(options: &Options) -> Result<ServerModel, Stop> {
    let version = match (&options.server_version, &options.against) {
        (Some(version), _) => Some(version.clone()),
        (None, Against::Local) => local::find(None, false, &mut |_| {})
            .ok()
            .map(|server| server.version),
        (None, Against::Server(address)) => {
            Some(Real::connect(address, options.pace, options.interrupt.clone())?.version())
        }
        (None, Against::Model | Against::Served) => None,
    };
    let Some(version) = version else {
        return Ok(ServerModel::default());
    };
    let release = parse(&version)?;
    Ok(match options.against {
        Against::Local | Against::Server(_) => model_of(release),
        Against::Model | Against::Served => ServerModel::of(release.model),
    })
}

pub(super) fn parse(version: &str) -> Result<Release, Stop> {
    Release::parse(version).ok_or_else(|| {
        Stop::Surroundings(format!(
            "{} is not modelled; use nats-server 2.14.0 or later",
            version.escape_debug()
        ))
    })
}

pub(super) fn model_of(release: Release) -> ServerModel {
    let mut model = ServerModel::of(release.model);
    if let Some(source) = release.backports {
        model.defects.retain(|defect| defect.is_in(source));
    }
    model
}

/// Whether a server of `version` is compared with recordings of `recorded`.
pub(super) fn is_compared_with(version: &str, recorded: &str) -> bool {
    version == recorded
        || Release::parse(version).is_some_and(|release| release.model.text() == recorded)
}

/// The reason to skip a case on a server of `version`.
pub(super) fn other_version(case: &Case, version: &str, options: &Options) -> Option<String> {
    let recorded = &case.server_version;
    if options.recording || recorded == version {
        return None;
    }
    if !is_compared_with(version, recorded) {
        return Some(format!("recorded on {recorded}, the server is {version}"));
    }
    let release = Release::parse(version).filter(|release| release.backports.is_some())?;
    let passes = |model| {
        matches!(
            replay(case, &mut Model::with(model, Pace::Quiet)),
            Ok(Outcome::Passed)
        )
    };
    (passes(ServerModel::of(release.model)) && !passes(model_of(release)))
        .then(|| format!("records a bug of {recorded} that is fixed in {version}"))
}

/// Emits a note if `version` is compared with an earlier release.
pub(super) fn announce(version: &str, options: &Options) {
    if let Some(release) = Release::parse(version)
        && release.model.text() != version
        && !options.recording
    {
        let fixes = if release.backports.is_some() {
            " plus backported fixes"
        } else {
            ""
        };
        let caveat = if release.is_known {
            ""
        } else {
            "; the model is unverified for this release, so a difference may be an intended change"
        };
        (options.notice)(&format!(
            "comparing nats-server {} with the model and recordings of {}{fixes}{caveat}",
            version.escape_debug(),
            release.model
        ));
    }
}
