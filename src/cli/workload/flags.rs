//! Lists the workload flags that are present, parses their values, and attributes errors to them.

use std::str::FromStr;

use super::WorkloadArguments;
use crate::cli::Failure;
use tidegate_core::units::{Count, Span};
use tidegate_report::shell_word;
use tidegate_scenario::{InputError, Override};

/// A workload flag that is present.
#[derive(Clone, Copy)]
pub(super) struct Flag<'a> {
    pub(super) name: &'static str,
    /// Its name in `nats bench`, if that differs.
    alias: Option<&'static str>,
    /// The scenario keys whose errors it causes.
    pub(super) keys: &'static [&'static str],
    pub(super) value: &'a str,
}

impl Flag<'_> {
    /// The flag and its value as typed. clap does not report which alias matched.
    pub(super) fn label(self) -> String {
        let typed = |alias: &&str| {
            std::env::args_os().any(|word| word.to_string_lossy().split('=').next() == Some(alias))
        };
        format!(
            "{} {}",
            self.alias.filter(typed).unwrap_or(self.name),
            shell_word(self.value)
        )
    }

    pub(super) fn error(self, message: &str) -> Failure {
        Failure::Usage(format!("{}: {message}", self.label()))
    }

    pub(super) fn parse<T: FromStr<Err = String>>(self) -> Result<T, Failure> {
        self.value.parse().map_err(|why: String| self.error(&why))
    }

    /// A duration that may also be given in days.
    pub(super) fn long_span(self) -> Result<Span, Failure> {
        let mut units = ["d", "day", "days"].into_iter();
        let days = units.find_map(|unit| self.value.strip_suffix(unit)?.trim().parse::<f64>().ok());
        match days {
            Some(days) => format!("{}h", days * 24.0)
                .parse()
                .map_err(|why: String| self.error(&why)),
            None => self.parse(),
        }
    }

    pub(super) fn integer(self) -> Result<u64, Failure> {
        match self.parse::<Count>()?.get() {
            count if count > 1e15 => Err(self.error("the number is too large")),
            count if count >= 1.0 && count.fract() == 0.0 => Ok(count as u64),
            _ => Err(self.error("expected a whole number of at least 1")),
        }
    }
}

impl WorkloadArguments {
    pub(super) fn flags(&self) -> impl Iterator<Item = Flag<'_>> {
        let all: [(_, _, &'static [&'static str], _); 23] = [
            ("--stream-config", None, &[], &self.stream_config),
            (
                "--publishers",
                Some("--clients"),
                &["count", "publishers"],
                &self.publishers,
            ),
            ("--client", None, &["client"], &self.client),
            ("--size", None, &["payload"], &self.size),
            ("--duration", None, &["stop"], &self.duration),
            (
                "--messages",
                Some("--msgs"),
                &["messages", "batches"],
                &self.messages,
            ),
            ("--replicas", None, &["replicas"], &self.replicas),
            ("--streams", None, &["stream.count"], &self.streams),
            ("--nodes", None, &["nodes"], &self.nodes),
            ("--cores", None, &["cores"], &self.cores),
            ("--nic", None, &["nic"], &self.nic),
            ("--disk", None, &["disk"], &self.disk),
            ("--zones", None, &["zones"], &self.zones),
            ("--zone-rtt", None, &["zone_rtt"], &self.zone_rtt),
            ("--storage", None, &["storage"], &self.storage),
            ("--rate", None, &["rate_per_second"], &self.rate),
            ("--flow", Some("--batch"), &["flow"], &self.flow),
            (
                "--outstanding-acks",
                Some("--max-outstanding-acks"),
                &["outstanding_acks"],
                &self.outstanding_acks,
            ),
            ("--in-flight", None, &["in_flight"], &self.in_flight),
            ("--calibration", None, &["calibration"], &self.calibration),
            ("--consumers", None, &["consumers"], &self.consumers),
            ("--rtt", None, &["latency", "delay"], &self.rtt),
            ("--slo", None, &["slo"], &self.slo),
        ];
        all.into_iter().filter_map(|(name, alias, keys, value)| {
            let value = value.as_deref()?;
            Some(Flag {
                name,
                alias,
                keys,
                value,
            })
        })
    }

    pub(super) fn flag(&self, name: &str) -> Option<Flag<'_>> {
        self.flags().find(|flag| flag.name == name)
    }

    /// The last `--set` that sets `key`. A malformed one is reported when the scenario is loaded.
    pub(in crate::cli) fn override_of(&self, key: &str) -> Option<&Override> {
        let parse = || self.set.iter().map(|text| text.parse()).collect();
        let overrides = self.parsed_set.get_or_init(parse).as_deref().ok()?;
        overrides
            .iter()
            .rev()
            .find(|change| change.value_of(key).is_some())
    }

    /// Makes an error name the flag that the user typed, instead of the override generated for it.
    pub(in crate::cli) fn attribute(&self, mut error: InputError) -> Failure {
        let Some((file, cited)) = error.file.split_once("--set ") else {
            return error.into();
        };
        if self.flags().next().is_some() && !self.set.iter().any(|set| set == cited) {
            let key = error.key.as_deref().and_then(|key| key.rsplit('.').next());
            let key = match error.key.as_deref() {
                Some("consumers[0].count") => Some("consumers"),
                Some("stream.count") => Some("stream.count"),
                _ => key,
            };
            // If --set names the key too, either may be at fault.
            let is_set = error
                .key
                .as_deref()
                .and_then(|key| self.override_of(key))
                .is_some();
            let key = key.filter(|_| !is_set);
            let flag = self
                .flags()
                .find(|flag| key.is_some_and(|key| flag.keys.contains(&key)));
            error.file = flag.map_or_else(
                || format!("{file}{}", self.replay(None).trim_start()),
                Flag::label,
            );
        }
        error.into()
    }
}
