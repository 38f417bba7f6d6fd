//! Whether the load generator, rather than the servers, limited a live run.

use super::RunOptions;
use tidegate_core::seed::Seed;
use tidegate_live::{Ceilings, Interrupts};
use tidegate_observe::measure::GeneratorStats;
use tidegate_report::RunRecord;
use tidegate_scenario::Spec;

/// Adds the generator's statistics to `record`, with its ceiling if that was requested or may have
/// been reached.
pub(super) async fn check(
    record: &mut RunRecord,
    mut stats: GeneratorStats,
    scenario: &Spec,
    options: &RunOptions<'_>,
    ceilings: &mut Ceilings,
    interrupts: &mut Interrupts,
) {
    // This machine's ceiling says nothing about a worker's.
    if !record.partial
        && stats.workers.is_empty()
        && options.ceiling.unwrap_or_else(|| stats.is_busy())
    {
        match ceilings
            .measure(scenario, Seed(record.seed), interrupts)
            .await
        {
            Ok(Ok(ceiling)) => stats = stats.below(ceiling),
            Ok(Err(_cancelled)) => {}
            Err(error) => record.notes.push(format!(
                "the generator's ceiling could not be measured: {error}"
            )),
        }
    }
    record.generator = Some(stats);
}
