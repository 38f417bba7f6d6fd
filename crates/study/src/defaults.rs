//! The defaults that differ between a study and a single run.

use tidegate_scenario::{InputError, RunsIn, Spec};

use crate::Vary;

/// The scenario for `world`, with the defaults of a study that varies `dimensions`.
///
/// # Errors
/// The scenario is invalid in that world.
pub fn with_study_defaults(
    scenario: &Spec,
    world: RunsIn,
    dimensions: &[Vary],
) -> Result<Spec, InputError> {
    let mut scenario = scenario.for_world(world)?;
    // Several streams default to the reference even in format 1, and all points need the same timing.
    if world == RunsIn::Sim
        && dimensions.iter().any(Vary::varies_streams)
        && scenario.config.calibration.is_none()
    {
        scenario.apply_set(&["calibration=reference"])?;
    }
    // A short run would fit into the page cache, and so report a rate that the disks cannot sustain.
    let cluster = scenario.config.cluster.as_ref();
    let is_undecided = cluster.map_or_else(
        || dimensions.iter().any(Vary::varies_cluster),
        |cluster| cluster.page_cache_full.is_none(),
    );
    if world == RunsIn::Sim && is_undecided {
        scenario.apply_set(&["cluster.page_cache_full=true"])?;
    }
    Ok(scenario)
}
