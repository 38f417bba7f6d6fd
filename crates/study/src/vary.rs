//! `--vary KEY=VALUES`: a scenario key, and a list of values and ranges.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde_json::Value;
use tidegate_core::machine::Time;
use tidegate_core::units::{BitRate, Bytes, Count, Span};
use tidegate_observe::measure::rounded;
use tidegate_report::chart::{Scale, Unit};
use tidegate_scenario::{Arrival, ClientKind, InputError, Override, RunsIn, Spec, redact_setting};

use crate::{CommandLine, FlagChanges, StudyError, with_study_defaults};

pub(crate) const MAX_VALUES: usize = 100_000;

/// One dimension of a study, parsed from `KEY=VALUES` as for `--vary`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Vary {
    /// As the user wrote it.
    pub(crate) key: String,
    /// The values for output, with references in place of secrets.
    pub(crate) values: Vec<String>,
    /// The values to apply.
    settings: Vec<String>,
    text: String,
    fixed_total_rate: bool,
    fixed_total_messages: bool,
}

impl Vary {
    /// Keeps the total rate or message count, rather than each publisher's, when the number of publishers varies.
    #[must_use]
    pub fn with_fixed_totals(self, rate: bool, messages: bool) -> Self {
        Self {
            fixed_total_rate: rate,
            fixed_total_messages: messages,
            ..self
        }
    }

    /// The scenario key. The names of the workload options stand for the keys that they set.
    pub(crate) fn path(&self) -> &str {
        match self.key.as_str() {
            "publishers" | "clients" => "publishers.*.count",
            "size" | "payload" => "publishers.*.payload",
            "flow" => "publishers.*.flow",
            "outstanding-acks" | "outstanding_acks" => "publishers.*.outstanding_acks",
            "replicas" => "stream.replicas",
            "streams" => "stream.count",
            "nodes" => "cluster.nodes",
            "cores" => "cluster.cores",
            "nic" => "cluster.nic",
            "disk" => "cluster.disk",
            "zones" => "cluster.zones",
            "zone-rtt" | "zone_rtt" => "cluster.zone_rtt",
            "rtt" => "network.latency",
            path => path,
        }
    }

    /// Whether this varies the number of streams.
    pub fn varies_streams(&self) -> bool {
        self.path() == "stream.count"
    }

    /// Whether this varies a key of `[cluster]`.
    pub fn varies_cluster(&self) -> bool {
        self.path().starts_with("cluster.")
    }

    pub(crate) fn varies_policy(&self) -> bool {
        let path = self.path();
        path.starts_with("policy.") || matches!(path, "server.flow_total" | "server.flow_policy")
    }

    /// Whether this varies the publishers' flow or outstanding acks.
    pub(crate) fn varies_window(&self) -> bool {
        let key = self.path().strip_prefix("publishers.");
        key.is_some_and(|key| key.ends_with(".flow") || key.ends_with(".outstanding_acks"))
    }

    pub(crate) fn json(&self, index: usize) -> Value {
        let text = &self.values[index];
        serde_json::from_str(text).unwrap_or_else(|_| text.as_str().into())
    }

    /// A chart axis, and the position of each value on it.
    pub(crate) fn axis(&self) -> (Scale, Vec<f64>) {
        match quantities(&self.values) {
            Some((kind, positions)) => (Scale::new(&self.key, kind.unit()), positions),
            None => (
                Scale::categories(&self.key, self.values.clone()),
                (0..self.values.len()).map(|index| index as f64).collect(),
            ),
        }
    }
}

pub(crate) fn check_distinct(dimensions: &[Vary]) -> Result<(), StudyError> {
    let mut paths = BTreeSet::new();
    match dimensions.iter().find(|vary| !paths.insert(vary.path())) {
        Some(vary) => Err(StudyError::Usage(format!(
            "--vary {} is given twice; list all its values in one option",
            vary.key
        ))),
        None => Ok(()),
    }
}

pub(crate) fn count_combinations(dimensions: &[Vary]) -> usize {
    let lengths = dimensions.iter().map(|vary| vary.values.len());
    lengths.fold(1, usize::saturating_mul)
}

/// Which value of each dimension a point has. The last varies fastest.
pub(crate) fn indices(dimensions: &[Vary], mut point: usize) -> Vec<usize> {
    let mut indices = vec![0; dimensions.len()];
    for (index, vary) in indices.iter_mut().zip(dimensions).rev() {
        *index = point % vary.values.len();
        point /= vary.values.len();
    }
    indices
}

/// The [`indices`] of every point.
pub(crate) fn combinations(dimensions: &[Vary]) -> impl Iterator<Item = Vec<usize>> {
    (0..count_combinations(dimensions)).map(|point| indices(dimensions, point))
}

/// Builds the variants of one scenario of a study.
#[derive(Clone, Copy)]
pub(crate) struct Variants<'a> {
    pub(crate) base: &'a Spec,
    /// The index of that scenario on the command line.
    pub(crate) file: usize,
    pub(crate) world: RunsIn,
    pub(crate) command_line: Option<&'a dyn CommandLine>,
}

impl Variants<'_> {
    /// The scenario with one value of each dimension. It is what `sim` or `live` runs with those flags and overrides.
    pub(crate) fn at(self, dimensions: &[Vary], indices: &[usize]) -> Result<Spec, InputError> {
        let Some(command_line) = self.command_line.filter(|_| !dimensions.is_empty()) else {
            return variant(self.base, dimensions, indices);
        };
        let load = || {
            let scenario =
                command_line.load(self.file, &changes(self.base, dimensions, indices)?)?;
            with_study_defaults(&scenario, self.world, dimensions)
        };
        load().map_err(|error| blame(error, self.base, dimensions, indices))
    }
}

/// The same without a command line.
pub(crate) fn variant(
    base: &Spec,
    dimensions: &[Vary],
    indices: &[usize],
) -> Result<Spec, InputError> {
    changes(base, dimensions, indices)
        .and_then(|changes| apply(base, dimensions, &changes))
        .map_err(|error| blame(error, base, dimensions, indices))
}

/// Makes an error name the values of a variant.
fn blame(error: InputError, base: &Spec, dimensions: &[Vary], indices: &[usize]) -> InputError {
    let mut file = format!("{} with", base.file);
    for (vary, index) in dimensions.iter().zip(indices) {
        file.push_str(" --vary ");
        file.push_str(&[vary.key.as_str(), &vary.values[*index]].join("="));
    }
    InputError {
        file,
        line: None,
        ..error
    }
}

/// An error in a value, for [`blame`] to attribute.
const fn invalid(message: String) -> InputError {
    InputError {
        file: String::new(),
        line: None,
        key: None,
        message,
    }
}

/// The flags that one value of each dimension stands for.
fn changes(base: &Spec, dimensions: &[Vary], indices: &[usize]) -> Result<FlagChanges, InputError> {
    let mut changes = FlagChanges::default();
    for (vary, index) in dimensions.iter().zip(indices) {
        let (path, value) = (vary.path(), &vary.settings[*index]);
        if vary.key == "rate" {
            changes.rate = Some(value.clone());
        } else if vary.key == "rtt" {
            let one_way = value.parse::<Span>().map_err(invalid)?.0.as_nanos() / 2;
            changes.set.push(format!("{path}={one_way}ns"));
        } else if path.starts_with("expect.") && !["expect.slo", "expect.errors"].contains(&path) {
            return Err(invalid(
                "of the keys in [expect], only slo and errors can differ between the points of a study; use --set"
                    .to_owned(),
            ));
        } else {
            let change = format!("{path}={value}");
            // As with --client, the stream allows atomic batches unless the scenario says otherwise.
            if selects_atomic_client(&change) && !base.is_explicit("stream.allow_atomic") {
                changes.set.insert(0, "stream.allow_atomic=true".to_owned());
            }
            changes.set.push(change);
        }
    }
    Ok(changes)
}

fn selects_atomic_client(change: &str) -> bool {
    let change = change.parse::<Override>().ok();
    let client = change.and_then(|change| change.get::<ClientKind>("publishers.*.client"));
    client.is_some_and(ClientKind::is_atomic)
}

fn apply(base: &Spec, dimensions: &[Vary], changes: &FlagChanges) -> Result<Spec, InputError> {
    let rate = changes.rate.as_deref().map(str::parse::<Count>);
    let rate = rate.transpose().map_err(invalid)?.map(Count::get);
    let mut scenario = base.clone();
    scenario.apply_set(&changes.set)?;

    // Totals are divided among the publishers that the variant has.
    let (before, after) = (
        base.config.publisher_count(),
        scenario.config.publisher_count(),
    );
    let redivide = |is_fixed: fn(&Vary) -> bool| before != after && dimensions.iter().any(is_fixed);
    let groups = base.config.publishers.iter();
    let total: Option<f64> = groups
        .map(|group| Some(group.rate_per_second? * f64::from(group.count)))
        .sum();
    let fixed_rate = total.filter(|_| redivide(|vary| vary.fixed_total_rate));
    let mut shares = Vec::new();
    for (index, group) in scenario.config.publishers.iter().enumerate() {
        if let Some(rate) = rate.or(fixed_rate) {
            shares.push(format!(
                "publishers.{index}.rate_per_second={:?}",
                rate / after as f64
            ));
            // As with --rate, publishers take turns. Format 1 keeps its traces.
            let is_spread = matches!(group.arrival, Arrival::Closed | Arrival::Constant)
                && scenario.config.format >= 2
                && scenario.config.publishers[index].spread.is_none();
            if is_spread {
                shares.push(format!("publishers.{index}.spread=true"));
            }
            if group.arrival == Arrival::Closed {
                shares.push(format!("publishers.{index}.arrival=constant"));
            }
        }
        if redivide(|vary| vary.fixed_total_messages) {
            let (key, each) = if group.client.is_atomic() {
                ("batches", group.batches)
            } else {
                ("messages", group.messages)
            };
            shares.push(format!(
                "publishers.{index}.{key}={}",
                (u64::from(each) * before).div_ceil(after)
            ));
        }
    }
    scenario.apply_set(&shares)?;
    Ok(scenario)
}

impl FromStr for Vary {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (key, list) = text
            .split_once('=')
            .ok_or("expected KEY=VALUES, such as flow=10,50,200")?;
        let mut values = Vec::new();
        for item in items(list) {
            // A secret is never a range, whose error would quote it.
            let is_secret = redact_setting(key, item, "") != item;
            match item.split_once("..").filter(|_| !is_secret) {
                Some((from, rest)) if item.starts_with(|c: char| c.is_ascii_digit()) => {
                    values.extend(
                        range(from, rest).map_err(|why| format!("the range {item} {why}"))?,
                    );
                }
                _ => values.push(item.to_owned()),
            }
            if values.len() > MAX_VALUES {
                return Err(format!(
                    "has more than {MAX_VALUES} values; use a larger step"
                ));
            }
        }
        let mut seen = BTreeSet::new();
        values.retain(|value| seen.insert(value.clone()));
        if values.is_empty() {
            return Err("has no values; write for example flow=10,50,200".to_owned());
        }
        // Each value has its own variables, so that the points stay distinct.
        let redacted: Vec<String> = (1..)
            .zip(&values)
            .map(|(number, value)| redact_setting(key, value, &format!("_{number}")))
            .collect();
        let text = if redacted == values {
            text.to_owned()
        } else {
            format!("{key}={}", redacted.join(","))
        };
        Ok(Self {
            key: key.trim().to_owned(),
            values: redacted,
            settings: values,
            text,
            fixed_total_rate: false,
            fixed_total_messages: false,
        })
    }
}

impl fmt::Display for Vary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Splits at the commas that are outside TOML strings, arrays and tables, and parentheses.
fn items(list: &str) -> impl Iterator<Item = &str> {
    let (mut depth, mut quoted) = (0, false);
    let is_separator = move |c| {
        match c {
            '"' => quoted = !quoted,
            '[' | '{' | '(' if !quoted => depth += 1,
            ']' | '}' | ')' if !quoted => depth -= 1,
            _ => {}
        }
        c == ',' && depth == 0 && !quoted
    };
    list.split(is_separator)
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

/// Expands `FROM..TO`, `FROM..TO:STEP` or `FROM..TO:xFACTOR`, to at most one value beyond the limit.
fn range(from: &str, rest: &str) -> Result<Vec<String>, &'static str> {
    let rest = rest.trim_start_matches('=');
    let (to, step) = rest
        .split_once(':')
        .map_or((rest, None), |(to, step)| (to, Some(step.trim())));
    let (kind, ends) =
        quantities(&[from, to]).ok_or("needs two numbers, durations, sizes or bandwidths")?;
    let (from, to) = (ends[0], ends[1]);
    if from > to {
        return Err("is empty; write the smaller value first");
    }
    let (step, factor) = match (step, step.and_then(|step| step.strip_prefix(['x', '*']))) {
        (_, Some(factor)) => {
            let factor = Kind::Number
                .parse(factor)
                .filter(|factor| *factor > 1.0 && from > 0.0);
            (
                0.0,
                factor.ok_or("needs a start above 0 and a factor above 1, such as 1..64:x2")?,
            )
        }
        (Some(step), None) => (
            kind.parse(step)
                .filter(|step| *step > 0.0)
                .ok_or("needs a step above 0, with a unit if its ends have one")?,
            1.0,
        ),
        (None, None) if kind == Kind::Number => (1.0, 1.0),
        (None, None) => {
            return Err("needs a step or a factor, such as 1ms..5ms:1ms or 1ms..16ms:x2");
        }
    };
    let decimals = if from.fract() == 0.0 && step.fract() == 0.0 {
        0
    } else {
        9
    };
    let values = std::iter::successors(Some(from), |value| Some(value * factor + step));
    let values = values
        .take_while(|value| *value <= to * (1.0 + 1e-12))
        .take(MAX_VALUES + 1);
    Ok(values
        .map(|value| kind.print(rounded(value, decimals)))
        .collect())
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Number,
    Duration,
    Size,
    Bandwidth,
}

impl Kind {
    fn parse(self, text: &str) -> Option<f64> {
        Some(match self {
            Self::Number => text.parse::<Count>().ok()?.get(),
            Self::Duration => text.parse::<Span>().ok()?.0.as_nanos() as f64,
            Self::Size => text.parse::<Bytes>().ok()?.0 as f64,
            Self::Bandwidth => text.parse::<BitRate>().ok()?.0 as f64,
        })
    }

    fn print(self, value: f64) -> String {
        match self {
            Self::Number => value.to_string(),
            Self::Duration => Span(Time::from_nanos(value as u64)).to_string(),
            Self::Size => Bytes(value as u64).to_string(),
            Self::Bandwidth => BitRate(value as u64).to_string(),
        }
    }

    const fn unit(self) -> Unit {
        match self {
            Self::Number | Self::Bandwidth => Unit::Count,
            Self::Duration => Unit::Nanoseconds,
            Self::Size => Unit::Bytes,
        }
    }
}

/// The texts as numbers, if they are all of one kind.
fn quantities(texts: &[impl AsRef<str>]) -> Option<(Kind, Vec<f64>)> {
    let mut kinds = [Kind::Number, Kind::Duration, Kind::Size, Kind::Bandwidth].into_iter();
    kinds.find_map(|kind| {
        Some((
            kind,
            texts
                .iter()
                .map(|text| kind.parse(text.as_ref()))
                .collect::<Option<_>>()?,
        ))
    })
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;
    use tidegate_core::seed::Seed;

    use super::*;

    #[test]
    fn lists_and_ranges_expand() {
        for (text, values) in [
            ("10, 50,10,", "10|50"),
            ("1..3,7", "1|2|3|7"),
            ("10k..30k:10k", "10000|20000|30000"),
            ("0.1..0.3:0.1", "0.1|0.2|0.3"),
            ("1..6:x1.5", "1|2|3|5"),
            ("500us..2ms:x2", "500us|1ms|2ms"),
            ("256..4KiB:x4", "256B|1KiB|4KiB"),
            (r#"["a","b"],"c,d",../e"#, r#"["a","b"]|"c,d"|../e"#),
        ] {
            assert_eq!(
                format!("k={text}")
                    .parse::<Vary>()
                    .unwrap()
                    .values
                    .join("|"),
                values
            );
        }
    }

    #[test]
    fn secrets_are_applied_but_not_shown() {
        let vary: Vary = "server.extra.token=s3,s4".parse().unwrap();
        assert_eq!(
            vary.to_string(),
            "server.extra.token=env://TIDEGATE_SECRET_TOKEN_1,env://TIDEGATE_SECRET_TOKEN_2"
        );
        let base = Spec::parse("x", "[[publishers]]").unwrap();
        let second = variant(&base, &[vary], &[1]).unwrap();
        assert_eq!(second.config.server_options().unwrap()["token"], "s4");
    }

    #[test]
    fn a_bad_range_names_its_fix() {
        for (text, fix) in [
            ("k", "KEY=VALUES"),
            ("k=", "no values"),
            ("k=5..1", "smaller value first"),
            ("k=1..5:0", "step above 0"),
            ("k=0..5:x2", "start above 0"),
            ("k=1ms..5ms", "needs a step"),
            ("k=1ms..5KiB", "needs two"),
            ("k=1..1e18", "larger step"),
        ] {
            assert!(text.parse::<Vary>().unwrap_err().contains(fix), "{text}");
        }
    }

    #[test]
    fn any_accepted_text_has_a_position_for_each_value() {
        let pieces = [
            "0", "1", "7", ".", "..", ":", "x", ",", "ms", "µs", "[", "}", "\"", "-", "=", " ",
        ];
        let mut rng = Seed(1).generator("vary", 0);
        for _ in 0..5_000 {
            let text: String = (0..6)
                .map(|_| pieces[rng.random_range(0..pieces.len())])
                .collect();
            if let Ok(vary) = format!("k={text}").parse::<Vary>() {
                assert!(!vary.values.is_empty(), "{text}");
                assert_eq!(vary.axis().1.len(), vary.values.len(), "{text}");
            }
        }
    }
}
