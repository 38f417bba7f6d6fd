//! Result files: written atomically and validated when read.
//!
//! A file contains one run, or a set of runs with a summary.

use std::fmt;
use std::io::{self, BufReader, Read};
use std::path::Path;

use schemars::JsonSchema;
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::{FORMAT, RunReport, RunResult, RunSet, SetSummary, plausible, write_atomically};
use crate::set::tally;
use tidegate_scenario::InputError;

/// Larger files are streamed. Smaller ones are parsed whole, which locates errors more precisely.
const STREAM_FROM_BYTES: u64 = 4 << 20;

/// The contents of a result file.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum ResultFile {
    /// One run.
    Run(#[schemars(with = "RunReport")] Box<RunResult>),
    /// Several runs.
    Set(Box<RunSet>),
}

impl ResultFile {
    /// The runs that the file holds.
    pub fn runs(&self) -> &[RunResult] {
        match self {
            Self::Run(run) => std::slice::from_ref(&**run),
            Self::Set(set) => &set.runs,
        }
    }

    /// Converts the file into its runs.
    pub fn into_runs(self) -> Vec<RunResult> {
        match self {
            Self::Run(run) => vec![*run],
            Self::Set(set) => set.runs,
        }
    }

    /// The file as JSON, with a trailing newline.
    pub fn to_json(&self) -> String {
        to_json(self)
    }

    /// Writes the file atomically.
    ///
    /// # Errors
    /// The folder cannot be created or the file cannot be written. An existing file is then
    /// untouched.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        write_atomically(path, self.to_json().as_bytes())
    }

    /// Parses what [`ResultFile::write`] wrote; `file` is its name in errors. Warnings and other
    /// derived fields are filled in for older results. [`RunReport::read_each`] also returns the details.
    ///
    /// # Errors
    /// The text is not JSON, is not a valid result, has a newer format, or has scenario keys that a
    /// [`RunResult`] cannot hold.
    pub fn parse(file: &str, text: &str) -> Result<Self, InputError> {
        let narrow = |run| without_details(file, run);
        Ok(match Stored::parse(file, text)? {
            Stored::Run(run) => Self::Run(Box::new(narrow(*run)?)),
            Stored::Set(set) => Self::Set(Box::new(RunSet {
                format: set.format,
                tool_version: set.tool_version,
                runs: set.runs.into_iter().map(narrow).collect::<Result<_, _>>()?,
                summary: set.summary,
            })),
        })
    }

    /// Passes each run of a result file to `each`, using memory independent of the number of runs.
    ///
    /// # Errors
    /// As for [`Self::parse`], or the first error from `each`. Earlier runs may have been passed on.
    pub fn for_each_run<E: From<InputError>>(
        file: &str,
        reader: impl Read,
        mut each: impl FnMut(RunResult) -> Result<(), E>,
    ) -> Result<(), E> {
        RunReport::read_each(file, reader, |run| each(without_details(file, run)?))
    }
}

impl RunReport {
    /// Passes each run of a result file to `each`, using memory independent of the number of runs.
    /// `file` is its name in errors.
    ///
    /// # Errors
    /// The file is not a valid result or has a newer format, or `each` fails. Earlier runs may have
    /// been passed on.
    pub fn read_each<E: From<InputError>>(
        file: &str,
        mut reader: impl Read,
        mut each: impl FnMut(Self) -> Result<(), E>,
    ) -> Result<(), E> {
        let loader = Loader::new(file);
        let mut head = Vec::new();
        let read = reader
            .by_ref()
            .take(STREAM_FROM_BYTES)
            .read_to_end(&mut head);
        let length = read.map_err(|why| loader.error(None, format!("cannot be read: {why}")))?;
        let rest = if (length as u64) < STREAM_FROM_BYTES {
            String::from_utf8(head).map_err(|_| {
                loader.error(
                    None,
                    "not UTF-8 text; expected a JSON result file".to_owned(),
                )
            })?
        } else {
            let mut stream = RunStream {
                loader,
                each: &mut each,
                failure: None,
            };
            let mut json = serde_json::Deserializer::from_reader(BufReader::new(
                head.as_slice().chain(reader),
            ));
            let rest = json
                .deserialize_map(&mut stream)
                .and_then(|rest| json.end().map(|()| rest));
            match (rest, stream.failure) {
                (_, Some(failure)) => return Err(failure),
                (Ok(rest), None) => rest.to_string(),
                (Err(why), None) => {
                    return Err(stream
                        .loader
                        .json_error("not a tidegate result", &why)
                        .into());
                }
            }
        };
        match Stored::parse(file, &rest)? {
            Stored::Run(run) => each(*run),
            Stored::Set(set) => set.runs.into_iter().try_for_each(each),
        }
    }
}

/// A result as pretty JSON, with a trailing newline.
pub(crate) fn to_json(result: &impl Serialize) -> String {
    let json = serde_json::to_string_pretty(result);
    json.expect("results have only string keys, so they serialise") + "\n"
}

/// Drops further measurements, but not scenario keys: `config` alone would describe another run.
fn without_details(file: &str, run: RunReport) -> Result<RunResult, InputError> {
    if run.details.extensions.is_empty() {
        Ok(run.result)
    } else {
        Err(Loader::new(file).error(
            Some("extensions".to_owned()),
            "a RunResult cannot hold these scenario keys; use RunReport::read_each".to_owned(),
        ))
    }
}

/// A [`ResultFile`] whose runs keep their details.
enum Stored {
    Run(Box<RunReport>),
    Set(Box<StoredSet>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredSet {
    format: u32,
    tool_version: String,
    runs: Vec<RunReport>,
    summary: SetSummary,
}

impl Stored {
    fn parse(file: &str, text: &str) -> Result<Self, InputError> {
        let mut loader = Loader::new(file);
        let invalid = |what: &str, why: serde_json::Error| loader.json_error(what, &why);
        let value: Value =
            serde_json::from_str(text).map_err(|why| invalid("invalid JSON", why))?;
        check_format(&value).map_err(|why| loader.error(Some("format".to_owned()), why))?;
        // Parse the text again so that errors have line numbers.
        let read = match value.get("runs") {
            Some(_) => serde_json::from_str(text).map(Self::Set),
            None => serde_json::from_str(text).map(Self::Run),
        };
        let mut stored = read.map_err(|why| invalid("not a tidegate result", why))?;
        match &mut stored {
            Self::Run(run) => loader.accept(run, &value)?,
            Self::Set(set) => {
                set.summary.warnings.clear();
                for (index, run) in set.runs.iter_mut().enumerate() {
                    loader.accept(run, &value["runs"][index])?;
                    tally(&mut set.summary.warnings, run);
                }
            }
        }
        Ok(stored)
    }
}

/// Validates the runs of one file and upgrades those of earlier versions.
struct Loader<'a> {
    file: &'a str,
    /// The settings validated last; the runs of a set usually share them.
    valid: Option<Value>,
}

impl<'a> Loader<'a> {
    const fn new(file: &'a str) -> Self {
        Self { file, valid: None }
    }

    fn error(&self, key: Option<String>, message: String) -> InputError {
        InputError {
            file: self.file.to_owned(),
            line: None,
            key,
            message,
        }
    }

    fn json_error(&self, what: &str, why: &serde_json::Error) -> InputError {
        InputError {
            line: Some(why.line()).filter(|line| *line > 0),
            ..self.error(None, format!("{what}: {}", without_position(why)))
        }
    }

    fn accept(&mut self, run: &mut RunReport, source: &Value) -> Result<(), InputError> {
        let invalid = |(key, message)| self.error(Some(key), message);
        plausible::check(run, source).map_err(invalid)?;
        let keys = run.setup().to_document();
        if self.valid.as_ref() != Some(&keys) {
            plausible::check_config(run).map_err(invalid)?;
            self.valid = Some(keys);
        }
        if source.get("warnings").is_none() {
            run.derive();
        }
        Ok(())
    }
}

/// Hands over the elements of `runs` as they are parsed, and yields the rest of the document.
struct RunStream<'a, E> {
    loader: Loader<'a>,
    each: &'a mut dyn FnMut(RunReport) -> Result<(), E>,
    /// An error that serde's error type cannot carry.
    failure: Option<E>,
}

impl<'de, E: From<InputError>> DeserializeSeed<'de> for &mut RunStream<'_, E> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, runs: D) -> Result<Value, D::Error> {
        runs.deserialize_seq(self)
    }
}

impl<'de, E: From<InputError>> Visitor<'de> for &mut RunStream<'_, E> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a run, or an object with a list of runs")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let mut rest = Value::Object(serde_json::Map::new());
        while let Some(key) = fields.next_key::<String>()? {
            rest[&key] = match key.as_str() {
                "runs" => fields.next_value_seed(&mut *self)?,
                _ => fields.next_value()?,
            };
            if key == "format" {
                check_format(&rest).map_err(|why| de::Error::custom(format!("format {why}")))?;
            }
        }
        Ok(rest)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut runs: A) -> Result<Value, A::Error> {
        while let Some(source) = runs.next_element::<Value>()? {
            let mut run = RunReport::deserialize(&source).map_err(de::Error::custom)?;
            let accepted = self.loader.accept(&mut run, &source).map_err(E::from);
            self.failure = accepted.and_then(|()| (self.each)(run)).err();
            if self.failure.is_some() {
                return Err(de::Error::custom("stopped"));
            }
        }
        Ok(Value::Array(Vec::new()))
    }
}

/// Checks that `format` is present and supported.
pub(crate) fn check_format(value: &Value) -> Result<(), String> {
    let format = value
        .get("format")
        .and_then(Value::as_u64)
        .ok_or("missing; a tidegate result has `\"format\": 1`")?;
    match u32::try_from(format) {
        Ok(1..=FORMAT) => Ok(()),
        Ok(0) => Err("0 is not a valid format; the first is 1".to_owned()),
        _ => Err(format!(
            "{format} is newer than this tidegate ({}), which reads up to {FORMAT}",
            env!("CARGO_PKG_VERSION")
        )),
    }
}

/// The message of a JSON error without the line and column that it ends with.
pub(crate) fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    match text.rfind(" at line ") {
        Some(end) => text[..end].to_owned(),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::result::tests::record;

    fn result() -> RunResult {
        RunResult::new(record())
    }

    #[test]
    fn result_round_trips() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("deep/er/result.json");
        let one = ResultFile::Run(Box::new(result()));
        one.write(&path).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(ResultFile::parse("result.json", &text).unwrap(), one);
        let set = ResultFile::Set(Box::new(RunSet::new(vec![result(), result()]).unwrap()));
        set.write(&path).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(ResultFile::parse("result.json", &text).unwrap(), set);
        let left: Vec<_> = path.parent().unwrap().read_dir().unwrap().collect();
        assert_eq!(left.len(), 1, "no temporary file stays");
    }

    #[test]
    fn sets_keep_their_details() {
        let mut report = crate::synthetic::clustered();
        for padding in [0, STREAM_FROM_BYTES as usize / 2] {
            report.notes = vec!["x".repeat(padding)];
            let mut writer = crate::SetWriter::new(Vec::new(), 2).unwrap();
            (0..2).for_each(|_| writer.add_report(&report).unwrap());
            let (_, text) = writer.finish(false).unwrap();
            let mut whole = 0;
            RunReport::read_each("r.json", &text[..], |run| {
                whole += usize::from(run == report);
                Ok::<(), InputError>(())
            })
            .unwrap();
            assert_eq!(whole, 2);
        }
    }

    #[test]
    fn old_reader_refuses_extensions() {
        let mut report = crate::synthetic::clustered();
        let error = ResultFile::parse("r.json", &report.to_json()).unwrap_err();
        assert_eq!(error.key.as_deref(), Some("extensions"));
        report.details.extensions = Default::default();
        let read = ResultFile::parse("r.json", &report.to_json()).unwrap();
        assert_eq!(read.runs(), [report.result]);
    }

    #[test]
    fn invalid_result_error_has_location() {
        let whole = ResultFile::Run(Box::new(result())).to_json();
        let cases = [
            ("", "r.json:1: invalid JSON: EOF while parsing a value"),
            ("{\n]", "r.json:2: invalid JSON: key must be a string"),
            (
                "{}",
                "r.json: format: missing; a tidegate result has `\"format\": 1`",
            ),
            ("[]", "r.json: format: missing"),
            ("{\"format\": 0}", "r.json: format: 0 is not a valid format"),
            ("{\"format\": 2}", "r.json: format: 2 is newer than"),
            ("{\"format\": 99999999999}", "is newer than"),
            (
                "{\"format\": 1}",
                "r.json:1: not a tidegate result: missing",
            ),
        ];
        for (text, part) in cases {
            let error = ResultFile::parse("r.json", text).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
        let more = whole.replacen("\"seed\"", "\"seeed\": 1, \"seed\"", 1);
        let error = ResultFile::parse("r.json", &more).unwrap_err().to_string();
        assert!(error.contains("unknown field `seeed`"), "{error}");
    }

    #[test]
    fn large_set_is_streamed() {
        let mut run = result();
        run.notes.push("x".repeat(STREAM_FROM_BYTES as usize / 2));
        let text = ResultFile::Set(Box::new(RunSet::new(vec![run.clone(); 3]).unwrap())).to_json();
        let read = |text: &str| {
            let mut runs = 0;
            let outcome = ResultFile::for_each_run("r.json", text.as_bytes(), |read| {
                runs += usize::from(read == run);
                Ok::<(), InputError>(())
            });
            (
                runs,
                outcome
                    .err()
                    .map(|error| error.to_string())
                    .unwrap_or_default(),
            )
        };
        assert_eq!(read(&text), (3, String::new()));
        for (damaged, runs, message) in [
            (&text[..text.len() * 5 / 6], 2, "EOF"),
            (
                &text.replacen("\"format\": 1", "\"format\": 9", 1),
                0,
                "is newer",
            ),
            (
                &text.replace("\"gap_rate\": 0.0", "\"gap_rate\": 2.0"),
                0,
                "gap_rate",
            ),
            (
                &text.replace("\"summary\"", "\"sumary\""),
                3,
                "unknown field",
            ),
        ] {
            let (seen, error) = read(damaged);
            assert!(seen == runs && error.contains(message), "{seen}: {error}");
        }
    }

    #[test]
    fn validates_beyond_types() {
        let mut run = result();
        run.series.gaps.push(1);
        let text = ResultFile::Run(Box::new(run)).to_json();
        let error = ResultFile::parse("r.json", &text).unwrap_err().to_string();
        assert_eq!(error, "r.json: series: its columns differ in length");
        let mut run = result();
        run.ack_latency_ns.count = 1;
        let text = ResultFile::Run(Box::new(run)).to_json();
        let error = ResultFile::parse("r.json", &text).unwrap_err().to_string();
        assert!(error.starts_with("r.json: ack_latency_ns: "), "{error}");
    }
}
