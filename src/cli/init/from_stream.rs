//! `tidegate init --from-stream`: a replay workload from the timestamps and sizes in an existing stream.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};

use super::{create, exists};
use crate::cli::access::AccessArguments;
use crate::cli::credential::Environment;
use crate::cli::{Failure, files, print, source};
use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_live::{Arrival, StreamSample};
use tidegate_report::duration;
use tidegate_report::text::{byte_size, count, short};
use tidegate_scenario::{ClientKind, Spec, StreamImport};

const SECOND: u64 = 1_000_000_000;
/// A study runs the whole replay many times, so older messages are left out.
const MAX_SPAN: u64 = 3_600 * SECOND;
/// The largest size in a replay file, less room for a message ID.
const MAX_BYTES: u64 = (1 << 20) - 128;
/// The subject of the replayed messages, before it is padded to the length of the original's.
const SUBJECT: &str = "tidegate.replay.data";
/// The longest padded subject, which leaves room for a subject's number. The rest counts as payload.
const MAX_SUBJECT_BYTES: u64 = 200;
/// The version line and the blank line around a message's headers.
const HEADER_BLOCK_BYTES: u64 = 12;
/// The header line that `message_ids` stands for: `Nats-Msg-Id` with a UUID.
const ID_LINE_BYTES: u64 = 51;
const MAX_SUBJECTS: u64 = 1_000_000;
/// A third of the time after which the server removes an idle batch.
const IDLE_PING: u64 = 3 * SECOND;
/// `defaultAsyncPubAckInflight` in `jetstream/jetstream.go` of nats.go 1.56.0.
const NATS_GO_IN_FLIGHT: u16 = 4_000;
/// Settings that would keep a copy from accepting the workload's messages, or that refer to the original's subjects.
const UNFIT: [&str; 5] = [
    "mirror",
    "sealed",
    "subject_transform",
    "allow_msg_counter",
    "no_ack",
];

#[derive(Args, Debug)]
#[command(next_help_heading = "Workload from a stream")]
pub(super) struct StreamArguments {
    /// Write a workload that replays the timestamps and sizes of this stream's newest messages
    #[arg(long, value_name = "NAME", value_parser = parse_name, conflicts_with_all = ["example", "list"])]
    pub(super) from_stream: Option<String>,
    /// The number of newest stream sequences to read [default: 100000]
    #[arg(long, value_name = "N", requires = "from_stream", value_parser = parse_sample)]
    sample: Option<u64>,
    /// The stream's servers; `env` reads NATS_URL and the other NATS_* variables
    #[arg(
        long,
        alias = "server",
        value_name = "URL,…|env",
        value_delimiter = ',',
        requires = "from_stream"
    )]
    servers: Vec<String>,
    /// The connection options exclude it, as in the commands that can start servers.
    #[arg(long, hide = true, value_parser = refuse_local)]
    local: Option<u8>,
    #[command(flatten)]
    access: AccessArguments,
}

fn parse_name(name: &str) -> Result<String, String> {
    let is_invalid = |c: char| c.is_whitespace() || c.is_control() || ".*>/\\".contains(c);
    if name.is_empty() || name.len() > 255 || name.contains(is_invalid) {
        Err(r"expected a stream name, without white space or any of . * > / \".to_owned())
    } else {
        Ok(name.to_owned())
    }
}

fn parse_sample(text: &str) -> Result<u64, String> {
    let number = text.parse::<tidegate_core::units::Count>()?.get();
    ((2.0..=1e6).contains(&number) && number.fract() == 0.0)
        .then_some(number as u64)
        .ok_or_else(|| "expected 2 to 1000000".to_owned())
}

fn refuse_local(_: &str) -> Result<u8, String> {
    Err("init starts no servers; pass --servers or --context".to_owned())
}

impl StreamArguments {
    /// Refuses connection options without a stream.
    pub(super) fn check_unused(&self) -> Result<(), Failure> {
        self.access.words().first().map_or(Ok(()), |(option, _)| {
            Err(Failure::Usage(format!(
                "--{option} applies only to --from-stream; add --from-stream NAME"
            )))
        })
    }

    pub(super) fn write(&self, name: &str, out: Option<&Path>) -> Result<(), Failure> {
        let path = out.map_or_else(|| PathBuf::from(format!("{name}.toml")), Path::to_owned);
        let rows_path = path.with_extension("csv");
        if path == Path::new("-") || path == rows_path {
            return Err(Failure::Usage(
                "--from-stream writes a scenario and a .csv file beside it; pass --out NAME.toml"
                    .to_owned(),
            ));
        }
        if let Some(taken) = [&path, &rows_path]
            .into_iter()
            .find(|path| path.symlink_metadata().is_ok())
        {
            return Err(exists(taken));
        }
        files::check_output("--out", &path, &[])?;
        let sample = self.read(name)?;
        let workload = Workload::new(name, &sample)?;
        let rows_name = files::name(Path::new(rows_path.file_name().unwrap_or_default()))?;
        let text = workload.scenario(rows_name)?;
        create(&rows_path, &workload.rows())?;
        create(&path, &text).inspect_err(|_| drop(std::fs::remove_file(&rows_path)))?;
        for note in workload.notes() {
            print::note(&note);
        }
        if let Err(error) = Spec::read(files::name(&path)?) {
            print::note(&format!("the stream's settings need an edit: {error}"));
        }
        let word = source::replay(Some(&path));
        let (client, reason) = workload.client();
        let mut text = format!(
            "Wrote{word} and{}: {}.\n{reason}\nTo run it:\n  tidegate sim{word}\n",
            source::replay(Some(&rows_path)),
            workload.summary()
        );
        if client != ClientKind::Publish {
            let _ = writeln!(text, "  tidegate tune{word} --slo 'p99<50ms'");
        }
        if client != ClientKind::Core {
            let _ = writeln!(
                text,
                "To try fast ingest:\n  tidegate sim{word} --client fast --set stream.allow_batched=true"
            );
        }
        print::out(&text)
    }

    fn read(&self, name: &str) -> Result<StreamSample, Failure> {
        let connector = self
            .access
            .connector(&self.servers, &Environment::of_process())?
            .ok_or_else(|| {
                Failure::Usage(
                    "--from-stream needs the stream's servers; add --context NAME or --servers URL"
                        .to_owned(),
                )
            })?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| {
                Failure::Surroundings(format!("cannot start the async runtime: {error}"))
            })?;
        let sampling =
            tidegate_live::sample_stream(&connector, name, self.sample.unwrap_or(100_000));
        let sample = tidegate_live::block_on(&runtime, sampling);
        // A pending name lookup must not delay the result.
        runtime.shutdown_background();
        Ok(sample?)
    }
}

struct Workload<'a> {
    name: &'a str,
    sample: &'a StreamSample,
    /// The last hour of the sample, sorted by time.
    arrivals: Vec<Arrival>,
    /// Whether most of them have a message ID.
    has_ids: bool,
}

impl<'a> Workload<'a> {
    fn new(name: &'a str, sample: &'a StreamSample) -> Result<Self, Failure> {
        let mut arrivals = sample.arrivals.clone();
        // The clock of a new leader may be behind.
        arrivals.sort_by_key(|arrival| arrival.time_ns);
        let newest = arrivals.last().map_or(0, |arrival| arrival.time_ns);
        arrivals.retain(|arrival| newest - arrival.time_ns <= MAX_SPAN);
        if arrivals.len() < 2 {
            return Err(Failure::Usage(format!(
                "stream {name} has too few recent messages for a workload: {} in the hour before its last, and 2 are \
                 needed; describe the load with --rate and --size instead",
                arrivals.len()
            )));
        }
        let with_id = arrivals.iter().filter(|arrival| arrival.has_id).count();
        Ok(Self {
            name,
            sample,
            has_ids: 2 * with_id > arrivals.len(),
            arrivals,
        })
    }

    fn enables(&self, setting: &str) -> bool {
        self.sample.info["config"][setting] == true
    }

    /// A client that the stream allows, and a sentence that says which and why.
    fn client(&self) -> (ClientKind, &'static str) {
        if self.enables("no_ack") {
            let reason = "The publishers use core NATS (client = \"publish\"), because the stream sends no acks (no_ack).";
            (ClientKind::Publish, reason)
        } else if self.enables("allow_batched") {
            let reason = "The publishers use fast ingest (client = \"core\"), because the stream allows fast batches.";
            (ClientKind::Core, reason)
        } else {
            let reason = "The publishers are asynchronous (client = \"jetstream-async\"), because the stream does not \
                          allow fast batches (allow_batched).";
            (ClientKind::JetstreamAsync, reason)
        }
    }

    fn span(&self) -> u64 {
        self.arrivals[self.arrivals.len() - 1].time_ns - self.arrivals[0].time_ns
    }

    /// The bytes of a message's headers and subject that the scenario does not reproduce. They are added to its
    /// payload, so that it takes as much bandwidth and storage as the original.
    fn extra_bytes(&self, arrival: &Arrival) -> u64 {
        let headers = if self.has_ids {
            arrival.header_bytes.saturating_sub(ID_LINE_BYTES)
        } else if arrival.header_bytes > 0 {
            arrival.header_bytes + HEADER_BLOCK_BYTES
        } else {
            0
        };
        headers + arrival.subject_bytes.saturating_sub(MAX_SUBJECT_BYTES)
    }

    fn size(&self, arrival: &Arrival) -> u64 {
        arrival.bytes + self.extra_bytes(arrival)
    }

    fn mean(&self, bytes: impl Fn(&Arrival) -> u64) -> u64 {
        self.arrivals.iter().map(bytes).sum::<u64>() / self.arrivals.len() as u64
    }

    /// A subject that is at least as long as the original's on average, once one of `subjects` numbers is appended.
    fn subject(&self, subjects: u64) -> String {
        let mut length = self.mean(|arrival| arrival.subject_bytes.min(MAX_SUBJECT_BYTES)) as usize;
        if subjects > 1 {
            length = length.saturating_sub(format!(".{}", subjects / 2).len());
        }
        format!("{SUBJECT:_<length$}")
    }

    fn rows(&self) -> String {
        let mut rows = "time_ns,size\n".to_owned();
        for arrival in &self.arrivals {
            let _ = writeln!(
                rows,
                "{},{}",
                arrival.time_ns - self.arrivals[0].time_ns,
                self.size(arrival).min(MAX_BYTES)
            );
        }
        rows
    }

    fn summary(&self) -> String {
        let messages = self.arrivals.len() as u64;
        format!(
            "{} messages over {}, {} msg/s, {} on average",
            count(messages),
            duration(self.span()),
            short((messages - 1) as f64 * 1e9 / self.span().max(1) as f64),
            byte_size(self.mean(|arrival| self.size(arrival)))
        )
    }

    fn scenario(&self, rows_file: &str) -> Result<String, Failure> {
        let mut config = self.sample.info["config"].clone();
        let mut omitted = Vec::new();
        if let Some(config) = config.as_object_mut() {
            omitted.extend(
                UNFIT
                    .into_iter()
                    .filter(|key| config.remove(*key).is_some_and(|value| value != false)),
            );
            config.retain(|key, _| !["name", "subjects"].contains(&key.as_str()));
        }
        let import = StreamImport::parse(&config.to_string()).map_err(|why| {
            Failure::Surroundings(format!("the configuration of stream {} {why}", self.name))
        })?;
        omitted.extend(import.omitted);
        let copy: String = self
            .name
            .chars()
            .take(100)
            .chain("_REPLAY".chars())
            .collect();
        let time = |nanos| Value::from(Span(Time::from_nanos(nanos)).to_string());
        let stop = (self.span() / SECOND + 1) * SECOND;

        let mut text = format!(
            "about = {}\nformat = 2\ntime_limit = {}\n\n\
             # The original's settings. Name and subjects differ, so that a live run cannot publish to the original.\n\
             [stream]\nname = {}\nsubjects = [\"tidegate.replay.>\"]\n",
            json!(format!("Replays {}", self.summary())),
            time(stop + 60 * SECOND),
            json!(copy),
        );
        for (key, value) in import
            .overrides
            .iter()
            .filter_map(|set| set.strip_prefix("stream.")?.split_once('='))
        {
            let _ = writeln!(text, "{key} = {value}");
        }
        if !self.enables("allow_batched") {
            text += "allow_batched = false\n";
        }
        if !omitted.is_empty() {
            let _ = writeln!(text, "omitted = {}", json!(omitted));
        }
        let subjects = self.sample.info["state"]["num_subjects"].as_u64();
        let subjects = subjects.unwrap_or(1).min(MAX_SUBJECTS);
        let _ = write!(
            text,
            "\n# A stream does not record its publishers. Set `count`, and the rows are dealt among them.\n\
             [[publishers]]\ncount = 1\nsubject = {}\narrival = \"replay\"\n\
             timestamps = {{ file = {}, share = \"deal\" }}\nstop = {}\n",
            json!(self.subject(subjects)),
            json!(rows_file),
            time(stop),
        );
        if subjects > 1 {
            let _ = writeln!(text, "subjects = {subjects}");
        }
        if self.has_ids {
            text += "message_ids = true\n";
        }
        let (client, reason) = self.client();
        let _ = writeln!(text, "# {reason}\nclient = {}", json!(client));
        if client == ClientKind::JetstreamAsync {
            let _ = writeln!(
                text,
                "# The default of nats.go.\nin_flight = {NATS_GO_IN_FLIGHT}"
            );
        }
        // Dealing the rows lengthens each publisher's pauses.
        if client == ClientKind::Core && self.span() >= IDLE_PING {
            let _ = writeln!(text, "idle_ping = {}", time(IDLE_PING));
        }
        Ok(text)
    }

    fn notes(&self) -> Vec<String> {
        let sequences = || self.arrivals.iter().map(|arrival| arrival.sequence);
        let covered = sequences().max().unwrap_or(0) - sequences().min().unwrap_or(0) + 1;
        let removed = covered.saturating_sub(self.arrivals.len() as u64);
        let older = self.sample.arrivals.len() - self.arrivals.len();
        let oversized = self
            .arrivals
            .iter()
            .filter(|arrival| self.size(arrival) > MAX_BYTES)
            .count();
        let gets = self.sample.reason_for_gets.iter();
        let mut notes: Vec<_> = gets
            .map(|reason| format!("read the stream with single gets: {reason}"))
            .collect();
        let counted = [
            (
                removed,
                "within the sample had been removed, so the real rate was higher",
            ),
            (
                older as u64,
                "more than an hour before the last were left out",
            ),
            (
                oversized as u64,
                "were shortened to 1 MiB, the limit of a replay file",
            ),
        ];
        let counted = counted.into_iter().filter(|(number, _)| *number > 0);
        notes.extend(counted.map(|(number, what)| format!("{} messages {what}", count(number))));
        let extra = self.mean(|arrival| self.extra_bytes(arrival));
        if extra > 0 {
            notes.push(format!(
                "the sizes include {} of headers per message on average, which the replay sends as payload",
                byte_size(extra)
            ));
        }
        notes
    }
}
