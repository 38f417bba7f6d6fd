//! What a limit per subject costs: the busiest subject, and the messages that are replaced within old blocks.
//!
//! The simulator does not model that work. `results/resources.md` gives the measurements behind the constants.

use tidegate_scenario::{Publishers, Storage, SubjectChoice};

use super::demand::{DEVIATIONS, Load};
use super::problem::Problem;

/// A file store rewrites a block once half of it is replaced (`shouldCompactInline` in `server/filestore.go`), so
/// replaced messages take up to as much room as those that it retains.
const REPLACED_PER_RETAINED: f64 = 1.0;
/// It leaves a block of up to 2 MiB as it is until the next periodic sync. Such streams have blocks of 4 MiB.
const LEFT_UNTIL_SYNC: f64 = 0.5;
/// The last message of a block outlives the average one by the logarithm of their number, which is at most about this.
const BLOCK_LIFETIMES: f64 = 10.0;
/// The highest measured CPU time of a server per replacing message, of up to 8 KiB.
const SECONDS_PER_MESSAGE: f64 = 150e-6;
const LARGEST_MEASURED: f64 = 8_192.0;

/// The share of a publisher's messages that its most frequent subject gets.
pub(crate) fn busiest_share(group: &Publishers) -> f64 {
    let subjects = f64::from(group.subjects);
    if group.subject_choice == SubjectChoice::Zipf && group.subjects > 1 {
        // The harmonic number is at least this.
        (subjects.ln() + std::f64::consts::EULER_GAMMA).recip()
    } else {
        subjects.recip()
    }
}

/// The most messages that a subject gets in a time in which it gets `mean` on average.
pub(super) fn most_messages(load: &Load, mean: f64) -> f64 {
    if load.has_random_subjects {
        mean + DEVIATIONS * (mean.sqrt() + 1.0)
    } else {
        mean
    }
}

/// The bytes of removed messages that the blocks of one replica still hold. `load` has what the stream retains.
pub(super) fn replaced_bytes(problem: &Problem, load: &Load) -> f64 {
    let stream = &problem.stream;
    let Some(limit) = stream.max_messages_per_subject else {
        return 0.0;
    };
    if stream.storage != Storage::File || stream.discard_new_per_subject || load.rate <= 0.0 {
        return 0.0;
    }
    let lifetime = load.retained_messages / load.rate;
    let reaches_limit = most_messages(load, lifetime * load.subject_rate) > limit as f64;
    // Subjects that take turns at one rate lose their messages in the order of the stream, and leave no holes.
    let skew = load.subject_rate * load.subjects / load.rate;
    let is_in_order = !load.has_random_subjects && skew < 1.0 + 1e-6;
    if is_in_order || !reaches_limit {
        return 0.0;
    }
    let disk = problem.scenario.config.disk.clone().unwrap_or_default();
    let until_sync = disk.sync_interval.0.as_secs_f64();
    let seconds = until_sync.min(BLOCK_LIFETIMES * lifetime * skew);
    REPLACED_PER_RETAINED * load.retained + LEFT_UNTIL_SYNC * load.record_rate * seconds
}

/// The cores that one replica of `load` may need to replace its messages, on the reference machine.
pub(super) fn replacement_cores(load: &Load) -> f64 {
    if load.replaced > 0.0 {
        SECONDS_PER_MESSAGE * load.rate.max(load.record_rate / LARGEST_MEASURED)
    } else {
        0.0
    }
}
