//! Scenario keys that were added after 0.1.0.
//!
//! Most are rejected. The shipped files need three: `calibration`, `expect.warnings` and `expect.causes`. Callers pass
//! [`Settings`] around without its scenario, and it can gain no field, so these are packed into `format`:
//!
//! | Byte | Content |
//! |---|---|
//! | 0 | The format version |
//! | 1 | `calibration`, as an index into [`CALIBRATIONS`] plus one, or 0 if implied; and the [`INCOMPLETE`] bit |
//! | 2 | `expect.warnings`, as an index into [`WARNINGS`] |
//! | 3 | A single entry of `expect.causes`, as an index into [`cause::ALL`] plus one |
//!
//! The upper bytes are zero for every file that 0.1.0 accepted. They are unpacked before serialization.

use std::sync::LazyLock;

use serde::Serialize;
use serde_json::Value;
use tidegate_observe::judge::cause;
use tidegate_report::{Verdict, Warning};
use tidegate_scenario::facade as current;

use crate::convert::Convert;
use crate::scenario::Settings;
use crate::sim::SimError;

const REFERENCE: Option<&str> = Some("reference");
const CALIBRATIONS: [Option<&str>; 3] = [None, Some("none"), REFERENCE];
/// Marks the configuration of a stored result that lost a key. It can be read, but not run.
const INCOMPLETE: u8 = 0x80;
/// The lists of the warnings that fail a run unless they are expected.
const WARNINGS: [&[&str]; 5] = [
    &[],
    &[Warning::LOAD_NOT_CARRIED],
    &[Warning::ACKNOWLEDGED_LOSS],
    &[Warning::LOAD_NOT_CARRIED, Warning::ACKNOWLEDGED_LOSS],
    &[Warning::ACKNOWLEDGED_LOSS, Warning::LOAD_NOT_CARRIED],
];

static REFERENCE_CPU: LazyLock<Option<current::CpuSettings>> = LazyLock::new(|| {
    let scenario = current::Scenario::parse("", "calibration = 'reference'\n[[publishers]]");
    scenario.expect("the defaults are valid").settings.cpu
});

/// Format 1 is calibrated only when several streams are loaded for the simulator, which fills in `raft`.
fn implied_calibration(settings: &current::Settings) -> Option<&'static str> {
    REFERENCE
        .filter(|_| settings.format > 1 || (settings.stream.count > 1 && settings.raft.is_some()))
}

pub(crate) fn pack(from: &current::Settings, mut to: Settings) -> Settings {
    let name = from.calibration.as_deref();
    let calibration = CALIBRATIONS
        .iter()
        .position(|known| *known == name && name != implied_calibration(from));
    let warnings = WARNINGS
        .iter()
        .position(|codes| from.expect.warnings == *codes);
    let cause = cause::ALL
        .iter()
        .position(|(id, _)| from.expect.causes == [*id]);
    let byte = |index: Option<usize>| index.map_or(0, |index| index as u8 + 1);
    to.format = u32::from_le_bytes([
        from.format as u8,
        byte(calibration),
        warnings.unwrap_or(0) as u8,
        byte(cause),
    ]);
    if lost_key(from, &to).is_some() {
        to.format |= u32::from_le_bytes([0, INCOMPLETE, 0, 0]);
    }
    to
}

pub(crate) fn unpack(from: &Settings, mut to: current::Settings) -> current::Settings {
    let [version, calibration, warnings, cause] = from.format.to_le_bytes();
    let index = |byte: u8| usize::from(byte).wrapping_sub(1);
    to.format = version.into();
    let name = CALIBRATIONS
        .get(index(calibration & !INCOMPLETE))
        .copied()
        .unwrap_or_else(|| implied_calibration(&to));
    to.calibration = name.map(str::to_owned);
    if name == REFERENCE {
        to.cpu.clone_from(&REFERENCE_CPU);
    }
    let warnings = WARNINGS
        .get(usize::from(warnings))
        .copied()
        .unwrap_or_default();
    to.expect.warnings = warnings.iter().map(|&code| code.to_owned()).collect();
    // A caller that changes the expected verdict has no way to remove the cause.
    if matches!(to.expect.verdict, Verdict::Stall | Verdict::Violation) {
        to.expect
            .causes
            .extend(cause::ALL.get(index(cause)).map(|&(id, _)| id.to_owned()));
    }
    to
}

/// Converts settings in order to run them, unless they are [`INCOMPLETE`].
pub(crate) fn runnable(settings: &Settings) -> Result<current::Settings, SimError> {
    match settings.format.to_le_bytes()[1] & INCOMPLETE {
        0 => Ok(settings.convert()),
        _ => Err(unsupported("config".to_owned())),
    }
}

/// Converts to a frozen type, unless that loses a key.
pub(crate) fn checked<C: Convert<F> + PartialEq + Serialize, F: Convert<C>>(
    value: &C,
) -> Result<F, SimError> {
    let frozen = value.convert();
    lost_key(value, &frozen)
        .map(unsupported)
        .map_or(Ok(frozen), Err)
}

pub(crate) fn unsupported(key: String) -> SimError {
    let message =
        "cannot be represented by the 0.1.0 types; use `tidegate::Scenario` and `tidegate::run`"
            .to_owned();
    SimError { key, message }
}

/// The first key of `value` that does not survive the round trip through `frozen`.
pub(crate) fn lost_key<C: PartialEq + Serialize>(
    value: &C,
    frozen: &impl Convert<C>,
) -> Option<String> {
    let json = |value: &C| serde_json::to_value(value).unwrap_or_default();
    let restored = Some(frozen.convert()).filter(|restored| restored != value)?;
    let path = difference(&json(value), &json(&restored))?;
    Some(path.strip_prefix('.').unwrap_or("value").to_owned())
}

fn difference(left: &Value, right: &Value) -> Option<String> {
    match (left, right) {
        (Value::Object(a), Value::Object(b)) => a
            .keys()
            .chain(b.keys())
            .find_map(|key| Some(format!(".{key}{}", difference(&left[key], &right[key])?))),
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() => (0..a.len())
            .find_map(|index| Some(format!("[{index}]{}", difference(&a[index], &b[index])?))),
        _ => (left != right).then(String::new),
    }
}
