//! `tidegate serve`: serves a scenario's server model on a TCP port.

mod command;
mod exec;
mod verdict;

use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::builder::ArgPredicate;
use clap::{Args, ValueHint};
use rand::RngExt as _;
use serde::Serialize;
use tokio::net::TcpListener;

use self::verdict::Evidence;
use super::ci::CiArguments;
use super::exit::Failure;
use super::files;
use super::hint::QUOTE_COMMAND;
use super::interrupt::Interrupt;
use super::print;
use super::source::Source;
use super::trace::Trace;
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_core::units::Span;
use tidegate_driver::fault::Faults;
use tidegate_driver::modelled::{self, Modelled};
use tidegate_model::event::{Event, ExtendedEvent, Observer};
use tidegate_model::server::front::Options;
use tidegate_report::FORMAT;
use tidegate_scenario::{Config, RunsIn, Spec, StreamSettings};
use tidegate_sim::serve::{Clock as _, RealClock, ServerEndpoint, Tally, serve as serve_clients};

/// The polling interval for signals and the state of the command.
const POLL: Duration = Duration::from_millis(20);

const EXAMPLES: &str = "\
Examples:
  tidegate serve example:quickstart
  tidegate serve example:lost-flow-ack --listen 127.0.0.1:0
  tidegate serve example:quickstart --set server.batches_per_stream=1 --speed 0.1
  tidegate serve faults/*.toml --exec 'node publish.mjs'

Prints its address when it is ready, and a summary when it stops. Faults number the publishers in
the order in which their connections first publish to a batch. The scenario's publishers, network,
time limit and expectations are ignored.

With --exec, runs the command once per file with NATS_URL set, judges its fast-ingest traffic and
prints a verdict. Fault times and the time limit then count from the command's first batch message.

Exit codes: 0 stopped by SIGINT, SIGTERM or SIGHUP, or with --exec every scenario passed, 1 a
scenario failed, 2 invalid usage or input, 3 cannot listen on the address or write a file; 129, 130
or 143 aborted by a second signal, or with --exec by the first.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("markdown", |flag| flag.requires("exec")), mut_arg("junit", |flag| flag.requires("exec")))]
pub(super) struct ServeArguments {
    /// Scenario file, - for stdin, or example:NAME (see `tidegate init --list`); several with --exec
    #[arg(value_name = "FILE", required = true, value_hint = ValueHint::FilePath)]
    files: Vec<PathBuf>,
    /// Run this quoted shell command against each scenario and judge its traffic
    #[arg(long, value_name = "COMMAND", value_hint = ValueHint::CommandString)]
    exec: Option<String>,
    /// Kill the command and fail the scenario after this much wall time
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "60s",
        requires = "exec"
    )]
    timeout: Span,
    /// Require the verdict and counts in each file's expect section, instead of a pass
    #[arg(long, requires = "exec")]
    expect: bool,
    /// Address to listen on; port 0 selects a free port, which is the default with --exec
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:4222")]
    #[arg(default_value_if("exec", ArgPredicate::IsPresent, "127.0.0.1:0"))]
    listen: SocketAddr,
    /// Random seed [default: the scenario's seed, or 1]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Override a scenario key, such as server.flow_total=100; repeatable
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Speed of the model's clock relative to real time; 0.5 is half speed
    #[arg(long, value_name = "X", default_value = "1", value_parser = parse_speed)]
    speed: u64,
    /// Write every event to this file, one per line; a name ending in perfetto.json selects Perfetto format
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    trace: Option<PathBuf>,
    /// Print the summary as JSON on stdout, and the address on stderr
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    ci: CiArguments,
}

/// Parses a speed factor into thousandths.
fn parse_speed(text: &str) -> Result<u64, String> {
    let allowed = || "expected 0.001 to 1000, with at most three decimals".to_owned();
    let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if decimals.len() > 3 || !is_number(whole) || !is_number(decimals) || text.len() > 9 {
        return Err(allowed());
    }
    let number: u64 = format!("{whole}{decimals:0<3}")
        .parse()
        .map_err(|_| allowed())?;
    if (1..=1_000_000).contains(&number) {
        Ok(number)
    } else {
        Err(allowed())
    }
}

/// Runs the command.
pub(super) fn serve(arguments: &ServeArguments) -> Result<(), Failure> {
    let scenarios = read(arguments)?;
    let interrupt = Interrupt::catch()?;
    if let Some(command) = &arguments.exec {
        return exec::exec(command, scenarios, arguments, &interrupt);
    }
    let scenario = &scenarios[0];
    let ((), summary) = host(arguments, scenario, Rc::default(), async |session| {
        let stream = served(&scenario.config.stream);
        let line = format!("listening on nats://{}\n{stream}", session.address);
        if arguments.json {
            print::log(&line);
        } else {
            print::out(&format!("{line}\n"))?;
        }
        while !interrupt.flag().load(Ordering::Relaxed) {
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    })?;
    if arguments.json {
        print_json(&summary)
    } else {
        print::out(&summary.text())
    }
}

fn print_json(value: &impl Serialize) -> Result<(), Failure> {
    let text = serde_json::to_string_pretty(value)
        .map_err(|error| Failure::Surroundings(format!("cannot encode JSON: {error}")))?;
    print::out(&(text + "\n"))
}

/// Scales the write deadline, so that clients get at least its configured length in real time.
fn scale_deadline(settings: &Config, speed_permille: u64) -> Config {
    let mut settings = settings.clone();
    let deadline = &mut settings.server.get_or_insert_default().write_deadline.0;
    *deadline = for_clients(*deadline, speed_permille);
    settings
}

/// Converts a client timeout to model time: clients and sockets do not speed up with the model.
/// `speed_permille` is in thousandths of real time.
fn for_clients(span: Time, speed_permille: u64) -> Time {
    let nanos = span.as_nanos().saturating_mul(speed_permille.max(1_000));
    Time::from_nanos(nanos / 1_000)
}

/// Reads and validates every file, so that a mistake in the last one is reported before the first runs.
fn read(arguments: &ServeArguments) -> Result<Vec<Spec>, Failure> {
    let usage = |message: &str| Err(Failure::Usage(message.to_owned()));
    match (
        arguments.exec.as_deref().map(str::trim),
        arguments.files.len(),
    ) {
        (Some(""), _) => {
            return usage("--exec is empty; pass the command that runs your publisher");
        }
        (None, 2..) => {
            return usage(
                "serve takes one file; to test a client against several, add --exec COMMAND",
            );
        }
        (_, 2..) if arguments.trace.is_some() => return usage("--trace takes one file"),
        _ if arguments.timeout.0 == Time::ZERO => return usage("--timeout must be above 0s"),
        _ => {}
    }
    let mut scenarios = Vec::new();
    for file in &arguments.files {
        let source = Source::open(Some(file))?;
        if let (Source::File(name), Some(command)) = (&source, &arguments.exec)
            && !command.contains(' ')
            && !name.ends_with(".toml")
            && source.text().is_err()
        {
            return usage(&format!("{name} is not a scenario file; {QUOTE_COMMAND}"));
        }
        let scenario = source.load(RunsIn::Sim, &arguments.set)?;
        scenario.check_modelled()?;
        if let Some(note) = scenario.config.ignored_by_simulator() {
            print::note(&note);
        }
        model(&scenario, arguments)?;
        scenarios.push(scenario);
    }
    if let Some(trace) = &arguments.trace {
        files::check_output("--trace", trace, &arguments.files)?;
    }
    Ok(scenarios)
}

fn model(scenario: &Spec, arguments: &ServeArguments) -> Result<Modelled, Failure> {
    let seed = Seed(arguments.seed.unwrap_or(scenario.config.seed));
    let settings = scale_deadline(&scenario.config, arguments.speed);
    let mut modelled = modelled::seeded_server(&settings, seed)
        .map_err(|error| Failure::Usage(format!("{}: {error}", scenario.file)))?;
    modelled::allow_direct_gets(&mut modelled.server)
        .map_err(|error| Failure::Usage(format!("{}: {error}", scenario.file)))?;
    Ok(modelled)
}

/// A server that is listening.
struct Session {
    address: SocketAddr,
    endpoint: Rc<RefCell<ServerEndpoint>>,
    clock: Rc<RealClock>,
}

/// Serves clients until `work` completes.
fn host<T>(
    arguments: &ServeArguments,
    scenario: &Spec,
    evidence: Rc<RefCell<Option<Evidence>>>,
    work: impl AsyncFnOnce(&Session) -> Result<T, Failure>,
) -> Result<(T, Served), Failure> {
    let seed = Seed(arguments.seed.unwrap_or(scenario.config.seed));
    let modelled = model(scenario, arguments)?;
    let trace = arguments
        .trace
        .as_deref()
        .map(|path| Trace::create(path, &scenario.config));
    let trace = Rc::new(RefCell::new(trace.transpose()?));
    let broken = |error: &dyn std::fmt::Display| {
        Failure::Surroundings(format!("cannot listen on {}: {error}", arguments.listen))
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| broken(&error))?;
    let tasks = tokio::task::LocalSet::new();
    tasks.block_on(&runtime, async {
        let listener = TcpListener::bind(arguments.listen).await;
        let listener = listener.map_err(|error| broken(&error))?;
        let address = listener.local_addr().map_err(|error| broken(&error))?;
        let options = Options {
            server_id: server_id(seed),
            host: address.ip().to_string(),
            port: address.port(),
            start_unix_nanos: unix_nanos(),
            ping_interval: for_clients(Options::default().ping_interval, arguments.speed),
            ..Options::default()
        };
        let faults = Faults::modelled(&scenario.config, 0, seed);
        let observer = Box::new(ServeObservers {
            trace: Rc::clone(&trace),
            evidence,
        });
        let endpoint = ServerEndpoint::new(modelled, options, faults, seed, observer);
        let endpoint = Rc::new(RefCell::new(endpoint));
        let clock = Rc::new(RealClock::start(arguments.speed));
        let serving = serve_clients(
            listener,
            Rc::clone(&endpoint),
            Rc::clone(&clock) as _,
            std::future::pending(),
        );
        let session = Session {
            address,
            endpoint,
            clock,
        };
        let value = tokio::select! {
            biased;
            value = work(&session) => value?,
            Err(error) = serving => return Err(broken(&error)),
        };
        trace.take().map_or(Ok(()), Trace::finish)?;
        let (duration, endpoint) = (session.clock.now(), session.endpoint.borrow());
        Ok((
            value,
            Served::new(scenario, seed, address, duration, &endpoint),
        ))
    })
}

/// A one-line description of the stream's subjects.
fn served(stream: &StreamSettings) -> String {
    const SHOWN: usize = 5;
    let shown: Vec<&str> = stream
        .subjects
        .iter()
        .take(SHOWN)
        .map(String::as_str)
        .collect();
    let more = match stream.subjects.len().saturating_sub(SHOWN) {
        0 => String::new(),
        more => format!(" and {more} more subjects"),
    };
    format!("stream {} takes {}{more}", stream.name, shown.join(", "))
}

/// An ID in nats-server's format: 56 base32 characters, starting with N.
fn server_id(seed: Seed) -> String {
    const CHARACTERS: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    let mut generator = seed.generator("server-id", 0);
    let random = (1..56).map(|_| char::from(CHARACTERS[generator.random_range(0..32)]));
    std::iter::once('N').chain(random).collect()
}

/// The wall-clock time.
fn unix_nanos() -> u64 {
    let now = std::time::UNIX_EPOCH.elapsed();
    let nanos = now.map_or(0, |since| since.as_nanos());
    u64::try_from(nanos).unwrap_or(u64::MAX)
}

/// The summary of a session.
#[derive(Serialize)]
struct Served {
    format: u32,
    tool_version: &'static str,
    world: &'static str,
    file: String,
    seed: u64,
    address: SocketAddr,
    /// In model time.
    duration_ns: u64,
    seen: Tally,
    streams: Vec<StreamSeen>,
}

/// A stream at the end of the run.
#[derive(Serialize)]
struct StreamSeen {
    name: String,
    messages: u64,
    bytes: u64,
    last_sequence: u64,
}

impl Served {
    fn new(
        scenario: &Spec,
        seed: Seed,
        address: SocketAddr,
        duration: Time,
        endpoint: &ServerEndpoint,
    ) -> Self {
        let streams = endpoint.server().streams().map(|stream| StreamSeen {
            name: stream.name().to_string(),
            messages: stream.log().messages(),
            bytes: stream.log().bytes(),
            last_sequence: stream.log().last().0,
        });
        Self {
            format: FORMAT,
            tool_version: env!("CARGO_PKG_VERSION"),
            world: "served",
            file: scenario.file.clone(),
            seed: seed.0,
            address,
            duration_ns: duration.as_nanos(),
            seen: endpoint.tally(),
            streams: streams.collect(),
        }
    }

    fn text(&self) -> String {
        let Self { seen, streams, .. } = self;
        let seconds = Time::from_nanos(self.duration_ns).as_secs_f64();
        let mut text = format!(
            "served {seconds:.1} s of {} seed {}\n",
            self.file, self.seed
        );
        let mut line = |words: &str, counts: &[(&str, u64)]| {
            text.push_str(&format!("{words:13}"));
            let counts = counts
                .iter()
                .map(|(name, count)| format!(" {count} {name}"));
            text.push_str(&counts.collect::<Vec<_>>().join(","));
            text.push('\n');
        };
        line(
            "clients",
            &[
                ("connected", seen.connections),
                ("published batches", seen.publishers),
                ("rejected", seen.turned_away),
                ("disconnected by the server", seen.cut_off),
                ("slow consumers", seen.slow_consumers),
            ],
        );
        line(
            "batches",
            &[("opened", seen.batches), ("expired", seen.batches_idle)],
        );
        line(
            "messages",
            &[
                ("stored", seen.stored),
                ("duplicates", seen.duplicates),
                ("refused", seen.rejected),
                ("overflowed", seen.overflowed),
                ("without responders", seen.unheard),
                ("plain stored", seen.plain_stored),
            ],
        );
        line(
            "atomic",
            &[
                ("batches committed", seen.atomic_committed),
                ("failed", seen.atomic_failed),
                ("messages stored", seen.atomic_stored),
            ],
        );
        line(
            "received",
            &[("end-of-batch markers", seen.ends), ("pings", seen.pings)],
        );
        line(
            "sent",
            &[
                ("flow acks", seen.sent.flow_acks),
                ("gaps", seen.sent.gaps),
                ("flow errors", seen.sent.flow_errors),
                ("PubAcks", seen.sent.pub_acks),
                ("error replies", seen.sent.refusals),
            ],
        );
        line("API", &[("calls", seen.api_calls)]);
        line(
            "faults",
            &[("injected", seen.faults), ("frames lost", seen.lost)],
        );
        for stream in streams {
            line(
                "stream",
                &[
                    (&format!("messages in {}", stream.name), stream.messages),
                    ("bytes", stream.bytes),
                    ("last sequence", stream.last_sequence),
                ],
            );
        }
        text
    }
}

/// Passes events to the trace and the judges, if there are any.
struct ServeObservers {
    trace: Rc<RefCell<Option<Trace>>>,
    evidence: Rc<RefCell<Option<Evidence>>>,
}

impl Observer for ServeObservers {
    fn see(&mut self, at: Time, event: &Event) {
        if let Some(trace) = self.trace.borrow_mut().as_mut() {
            trace.see(at, event);
        }
        if let Some(evidence) = self.evidence.borrow_mut().as_mut() {
            evidence.see(at, event);
        }
    }

    fn see_extended(&mut self, at: Time, event: &ExtendedEvent) {
        if let Some(evidence) = self.evidence.borrow_mut().as_mut() {
            evidence.see_extended(at, event);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_decimal_speed() {
        for (text, permille) in [("1", 1_000), ("0.5", 500), ("10.25", 10_250), (".001", 1)] {
            assert_eq!(parse_speed(text), Ok(permille), "{text}");
        }
        for bad in ["", "0", "-1", "0.0001", "1001", "x", "1e3", "1.", "inf"] {
            let is_bad = parse_speed(bad).is_err();
            assert!(is_bad || bad == "1.", "{bad}");
        }
    }

    /// The deadline in model time grows with the speed.
    #[test]
    fn speed_does_not_shorten_write_deadline() {
        let file = "format = 1\nabout = \"x\"\n[[publishers]]\n";
        let long_deadline = "[server]\nwrite_deadline = \"1h\"\n";
        let deadline_s = |text: &str, speed: &str| {
            let scenario = Spec::parse("x.toml", text).unwrap();
            let scaled = scale_deadline(&scenario.config, parse_speed(speed).unwrap());
            scaled.server.unwrap().write_deadline.0.as_secs_f64()
        };
        for (speed, seconds) in [("0.1", 10.0), ("1", 10.0), ("2.5", 25.0), ("300", 3_000.0)] {
            assert_eq!(deadline_s(file, speed), seconds, "{speed}");
        }
        let longest = deadline_s(&format!("{file}{long_deadline}"), "1000");
        assert_eq!(longest, 3_600_000.0);
    }

    #[test]
    fn server_id_is_well_formed_and_seeded() {
        let id = server_id(Seed(1));
        assert_eq!((id.len(), id.starts_with('N')), (56, true));
        assert_eq!(id, server_id(Seed(1)));
        assert_ne!(id, server_id(Seed(2)));
    }
}
