//! Writes the `sim` command that repeats the runs which confirmed an answer.
//!
//! The command starts from the user's own flags. It is loaded and compared with the scenario that was run, and whatever
//! still differs becomes a `--set`. So a command that would run another load is never printed.

use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::{Map, Value};
use tidegate_core::machine::Time;
use tidegate_scenario::{Config, Expect, GapSetting, Publishers, Spec};

use crate::sample::Status;
use crate::{CommandLine, Evaluator, FlagChanges, Sample, workload};

/// An override can change the default of another key, which then needs an override of its own.
const MAX_ROUNDS: usize = 4;
/// `expect` cannot permit any number of gaps, so this stands for it.
const ANY_GAPS: u64 = 1_000_000;
/// What the default `time_limit` leaves after the load, for the last batches to end.
const AMPLE_DRAIN: Time = Time::from_secs(300);
/// A rate that was scaled differs from one that was divided by no more than this share.
const ROUNDING: f64 = 1e-9;

/// The command that runs `confirmed` with the seeds of `repeats`. It permits the errors of the `samples` that passed.
/// `None` on real servers, for a library call, and if overrides cannot express the load.
pub(crate) fn sim_command<'a>(
    evaluator: &Evaluator<'_>,
    confirmed: &Spec,
    samples: impl Iterator<Item = &'a Sample>,
    repeats: Range<usize>,
) -> Option<String> {
    let command_line = evaluator.command_line.filter(|_| !evaluator.is_live())?;
    let mut target = confirmed.config.clone();
    target.expect = expectations(&target, samples);
    let written = command_line.load(0, &FlagChanges::default()).ok()?;
    let changes = complete(command_line, flags(&written.config, &target), &target)
        .or_else(|| complete(command_line, FlagChanges::default(), &target))?;
    let [first, last] = [repeats.start, repeats.last()?].map(|it| evaluator.seed_of(confirmed, it));
    let command = command_line.sim_command(&changes);
    Some(format!("{command} --seeds {first}..{last}"))
}

/// What a study expects of a run: the SLO, and no errors or gaps but those that faults cause.
fn expectations<'a>(config: &Config, samples: impl Iterator<Item = &'a Sample>) -> Expect {
    let mut expect = Expect {
        slo: config.expect.slo.clone(),
        errors: config.expect.errors.clone(),
        warnings: config.expect.warnings.clone(),
        ..Expect::default()
    };
    let mut groups = config.publishers.iter();
    let gaps_end_batches = groups.any(|group| group.gap == GapSetting::Fail);
    let mut errors = BTreeSet::new();
    for sample in samples.filter(|sample| sample.status == Status::Ok) {
        errors.extend(sample.errors.iter().copied());
        if gaps_end_batches && sample.gaps > 0 {
            expect.gaps_max = Some(ANY_GAPS);
        }
    }
    errors.retain(|code| !expect.errors.contains(code));
    expect.errors.extend(errors);
    expect
}

/// The flags for the differences that have one, because they are easier to read than overrides.
fn flags(written: &Config, target: &Config) -> FlagChanges {
    let changed = |value: fn(&Publishers) -> Option<String>| {
        let common = |config: &Config| {
            let mut values = config.publishers.iter().map(value);
            let first = values.next()?;
            first.clone().filter(|_| values.all(|other| other == first))
        };
        common(target).filter(|wanted| Some(wanted) != common(written).as_ref())
    };
    let has_new_rate = changed(|group| Some(group.rate_per_second?.to_string())).is_some();
    let rate = workload::total_rate(target).filter(|_| has_new_rate);
    FlagChanges {
        rate: rate.map(significant_digits),
        duration: changed(|group| Some(group.stop?.to_string())),
        flow: changed(|group| Some(group.flow.to_string())),
        outstanding_acks: changed(|group| Some(group.outstanding_acks.to_string())),
        in_flight: changed(|group| Some(group.in_flight?.to_string())),
        set: Vec::new(),
    }
}

/// Adds overrides to `changes` until they give `target`.
fn complete(
    command_line: &dyn CommandLine,
    mut changes: FlagChanges,
    target: &Config,
) -> Option<FlagChanges> {
    let wanted = target.to_document();
    for _ in 0..MAX_ROUNDS {
        let mut loaded = command_line.load(0, &changes).ok()?.config;
        // The confirmed runs did not reach these limits, so other generous ones change nothing.
        let stops = target.publishers.iter().all(|group| group.stop.is_some());
        let is_ample = stops && loaded.time_limit.0 >= target.last_stop() + AMPLE_DRAIN;
        if is_ample || loaded.time_limit > target.time_limit {
            loaded.time_limit = target.time_limit;
        }
        for (group, wanted) in loaded.consumers.iter_mut().zip(&target.consumers) {
            group.drain = group.drain.min(wanted.drain);
        }
        let mut differences = Vec::new();
        compare("", &loaded.to_document(), &wanted, &mut differences);
        if differences.is_empty() {
            return Some(changes);
        }
        let overrides = as_overrides(&differences, &wanted);
        if overrides.is_empty() {
            return None;
        }
        changes.set.extend(overrides);
    }
    None
}

/// A key, and the value that it should have. Null means that it should not be set.
struct Difference {
    key: String,
    value: Value,
}

fn compare(key: &str, loaded: &Value, wanted: &Value, differences: &mut Vec<Difference>) {
    let below = |name: &str| format!("{key}.{name}").trim_start_matches('.').to_owned();
    match (loaded, wanted) {
        (Value::Object(one), Value::Object(other)) => {
            let names: BTreeSet<&String> = one.keys().chain(other.keys()).collect();
            for name in names {
                compare(&below(name), &loaded[name], &wanted[name], differences);
            }
        }
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => {
            for (index, (one, other)) in one.iter().zip(other).enumerate() {
                compare(&below(&index.to_string()), one, other, differences);
            }
        }
        _ if is_equal(loaded, wanted) => {}
        _ => differences.push(Difference {
            key: key.to_owned(),
            value: wanted.clone(),
        }),
    }
}

fn is_equal(one: &Value, other: &Value) -> bool {
    match one.as_f64().zip(other.as_f64()) {
        Some((a, b)) if one.is_f64() => (a - b).abs() <= ROUNDING * b.abs(),
        _ => one == other,
    }
}

fn as_overrides(differences: &[Difference], wanted: &Value) -> Vec<String> {
    let is_expectation = |difference: &Difference| difference.key.starts_with("expect.");
    // An override cannot remove a key, but it can replace the whole table.
    let replaces_expect = differences
        .iter()
        .any(|it| is_expectation(it) && it.value.is_null());
    let has_one_group = wanted["publishers"][1].is_null();
    let mut overrides = Vec::new();
    for difference in differences {
        if difference.value.is_null() || (replaces_expect && is_expectation(difference)) {
            continue;
        }
        let key = difference.key.as_str();
        let bare = key.strip_prefix("publishers.0.");
        let bare = bare.filter(|name| has_one_group && !name.contains('.'));
        let value = override_value(&difference.value);
        overrides.push(format!("{}={value}", bare.unwrap_or(key)));
    }
    if replaces_expect {
        let keys = wanted["expect"].as_object().into_iter().flatten();
        let table: Map<String, Value> = keys
            .filter(|(_, value)| !value.is_null() && value.as_array() != Some(&Vec::new()))
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        overrides.push(format!("expect={}", override_value(&table.into())));
    }
    overrides
}

/// A value as `--set` reads it. The keys that studies change hold words and durations, which need no quotes.
fn override_value(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) if number.is_f64() => {
            significant_digits(number.as_f64().unwrap_or_default())
        }
        _ => toml::Value::try_from(value).map_or_else(|_| value.to_string(), |it| it.to_string()),
    }
}

/// A rate without the noise that scaling leaves in its last digits.
fn significant_digits(rate: f64) -> String {
    let rounded = format!("{rate:.11e}").parse::<f64>();
    rounded.unwrap_or(rate).to_string()
}
