//! One process of a command, driven through the lockstep protocol.
//!
//! This runs on a simulation's thread, whose clocks are simulated. Wall time is counted in timeouts of `poll`.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Seek as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process_group};

use super::go::{linked_client, trapped_caller};
use super::protocol::{self, Frame, VERSION};
use super::{RedactedCommand, ShellCommand};
use crate::Cancel;
use tidegate_core::machine::Time;
use tidegate_report::printable;
use tidegate_scenario::redact_urls;
use tidegate_sim::program::{Input, Output, Package, Process, State, Turn};

/// Moves the pipes to descriptors 3 and 4. This shell keeps them open, so a program can use their paths if a launcher
/// such as `npm` or `go run` does not pass them on.
const WRAPPER: &str = r#"exec 3<&0 4>&1 </dev/null >&2
TIDEGATE_INPUT=/proc/$$/fd/3 TIDEGATE_OUTPUT=/proc/$$/fd/4 sh -c "$1"
exit"#;
const TICK: Duration = Duration::from_millis(20);
/// The start may take this many timeouts, because it can include a build.
const START_TIMEOUTS: u32 = 12;
/// A program that writes this much at one instant ignores all flow control.
const MAX_TURN_BYTES: usize = 512 << 20;
/// How much of the end of the output is searched for an error message.
const TAIL_BYTES: u64 = 8 << 10;
/// Go prints the stack of every goroutine.
const TRACEBACK_BYTES: u64 = 256 << 10;
const MAX_QUOTE_CHARS: usize = 300;
const NO_SHIM: &str = "Node.js and Python programs need NODE_OPTIONS and PYTHONPATH as tidegate sets them, and Go \
                       programs need --go-overlay or a call of tidegate.Run. For other languages, use `tidegate serve --exec`";

/// A command in its own process group.
pub(super) struct Child {
    pipes: BufReader<Pipes>,
    /// Its stdout and stderr.
    output: File,
    shows_output: bool,
    redacted: Arc<RedactedCommand>,
    timeout: Duration,
    has_greeted: bool,
    /// The package that its calls currently return from.
    package: Option<Arc<Package>>,
    linked_client: Option<Arc<OnceLock<Option<Package>>>>,
}

/// The protocol's descriptors, with a limit on the wall time spent waiting for them.
struct Pipes {
    shell: std::process::Child,
    to_child: ChildStdin,
    from_child: ChildStdout,
    time_left: Duration,
    cancel: Cancel,
}

impl Child {
    pub(super) fn start(
        command: &ShellCommand,
        variables: impl Iterator<Item = (&'static str, OsString)>,
    ) -> io::Result<Self> {
        let output = tempfile::tempfile()?;
        let mut shell = Command::new("sh")
            .args(["-c", WRAPPER, "sh", &command.line])
            .envs(variables)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(output.try_clone()?)
            .process_group(0)
            .spawn()?;
        let pipes = Pipes {
            to_child: shell.stdin.take().expect("stdin is piped"),
            from_child: shell.stdout.take().expect("stdout is piped"),
            shell,
            time_left: command.timeout.saturating_mul(START_TIMEOUTS),
            cancel: command.cancel.clone(),
        };
        fcntl_setfl(&pipes.to_child, OFlags::NONBLOCK)?;
        Ok(Self {
            pipes: BufReader::new(pipes),
            output,
            shows_output: command.shows_output,
            redacted: Arc::clone(&command.redacted),
            timeout: command.timeout,
            has_greeted: false,
            package: None,
            linked_client: command.linked_client.clone(),
        })
    }

    fn greet(&mut self) -> Result<(), String> {
        match protocol::read(&mut self.pipes) {
            Ok(Some(Frame::Hello(VERSION))) => Ok(()),
            Ok(Some(Frame::Hello(other))) => Err(format!(
                "the command speaks version {other} of the lockstep protocol, and tidegate speaks {VERSION}"
            )),
            Ok(Some(_)) => Err(broken("its first frame is not HELLO")),
            Ok(None) => Err(match self.exit()? {
                State::Failed(why) | State::Killed(why) => {
                    format!("no program joined the simulation, and the command {why}. {NO_SHIM}")
                }
                _ => format!("the command exited, but no program joined the simulation. {NO_SHIM}"),
            }),
            Err(error) if error.kind() == ErrorKind::TimedOut => Err(format!(
                "no program joined the simulation within {:?}. {NO_SHIM}",
                self.timeout.saturating_mul(START_TIMEOUTS)
            )),
            Err(error) => Err(describe(&error)),
        }
    }

    /// Reads the frames of a turn that started at `now`.
    fn read_turn(&mut self, now: Time, until: Time) -> Result<Turn, String> {
        let (mut at, mut outputs, mut bytes) = (None, Vec::new(), 0);
        let state = loop {
            let frame = protocol::read(&mut self.pipes).map_err(|error| self.explain(&error, now));
            match frame? {
                Some(Frame::Time(time)) if at.is_none() && (now..=until).contains(&time) => {
                    at = Some(time);
                }
                Some(Frame::Time(_)) => {
                    return Err(broken("TIME is repeated, or outside the range of RUN"));
                }
                Some(Frame::Package(package)) => self.package = package.map(Arc::new),
                Some(Frame::Output(mut output)) => {
                    if let Output::Returned(result) = &mut output {
                        result.package.clone_from(&self.package);
                    }
                    bytes += size_of::<Output>();
                    if let Output::Write(_, data) = &output {
                        bytes += data.len();
                    }
                    if bytes > MAX_TURN_BYTES {
                        return Err(format!(
                            "the command is in a busy loop: it wrote 512 MiB at {now} without waiting"
                        ));
                    }
                    outputs.push(output);
                }
                Some(Frame::Idle(State::IdleUntil(wake))) if wake <= at.unwrap_or(until) => {
                    return Err(broken("the time in IDLE is not in the future"));
                }
                Some(Frame::Idle(state)) => break state,
                Some(Frame::Escape(what)) => return Err(escaped(&self.redacted.scrub(&what))),
                Some(Frame::Hello(_)) => {
                    return Err("the command started a second program; run only one".to_owned());
                }
                None => break self.exit()?,
            }
        };
        Ok(Turn {
            at: at.unwrap_or(until),
            outputs,
            state,
        })
    }

    fn explain(&self, error: &io::Error, now: Time) -> String {
        match error.kind() {
            ErrorKind::TimedOut => format!(
                "the command is in a busy loop, or waits for something outside the simulation: at {now} of simulated \
                 time, it did not become idle within {:?} (--exec-timeout)",
                self.timeout
            ),
            _ => describe(error),
        }
    }

    /// How the command ended. The wrapper holds the pipes until it exits, so this does not block.
    fn exit(&mut self) -> Result<State, String> {
        let status = self.pipes.get_mut().shell.wait();
        let status = status.map_err(|error| describe(&error))?;
        let quote = self.error_line().map(|line| format!(": {line}"));
        let quote = quote.unwrap_or_default();
        if !status.success()
            && let Some(place) = trapped_caller(&self.tail(TRACEBACK_BYTES).unwrap_or_default())
        {
            return Err(escaped(&format!(
                "opened a real socket{place}; pass tidegate.Option() to nats.Connect, and skip other \
                 connections when TIDEGATE_SCENARIO is set"
            )));
        }
        match (signal_of(status), status.code().unwrap_or_default()) {
            // The Go shim's system call filter sends it.
            (Some(signal), _) if signal == Signal::SYS.as_raw() => Err(escaped(
                "opened a real socket or started a subprocess; pass tidegate.Option() to nats.Connect, and skip \
                 subprocesses when TIDEGATE_SCENARIO is set",
            )),
            (Some(signal), _) => Ok(State::Killed(format!("was killed by signal {signal}"))),
            (None, 0) => Ok(State::Finished),
            (None, 126 | 127) if !self.has_greeted => Err(format!(
                "the command was not found or is not executable{quote}"
            )),
            // Go's runtime ends a program that shares a channel, timer or WaitGroup with the shim's bubble.
            (None, _) if quote.contains("fatal error:") && quote.contains("synctest") => {
                Err(escaped(&format!(
                    "used something both inside and outside tidegate.Run{quote}; move all of main into Run, or \
                     remove Run and pass --go-overlay"
                )))
            }
            (None, code) => Ok(State::Failed(format!("exited with status {code}{quote}"))),
        }
    }

    /// The last `bytes` of the output, without secrets.
    fn tail(&self, bytes: u64) -> Option<String> {
        let length = self.output.metadata().ok()?.len();
        let mut tail = vec![0; length.min(bytes) as usize];
        let start = length.saturating_sub(bytes);
        self.output.read_exact_at(&mut tail, start).ok()?;
        Some(self.redacted.scrub(&String::from_utf8_lossy(&tail)))
    }

    /// The line of the output that best explains a failure.
    fn error_line(&self) -> Option<String> {
        let tail = self.tail(TAIL_BYTES)?;
        // The frames of stack traces are indented.
        let is_message = |line: &&str| line.starts_with(|c: char| !c.is_whitespace());
        let mut lines = tail.lines().rev().filter(is_message);
        let names_error = |line: &&str| {
            let words = ["Error", "Exception", "panic:", "fatal error:"];
            words.iter().any(|word| line.contains(word))
        };
        let line = lines.clone().find(names_error);
        // `go run` adds a line of its own.
        let line = line.or_else(|| lines.find(|line| !line.starts_with("exit status")))?;
        let line: String = redact_urls(line).chars().take(MAX_QUOTE_CHARS).collect();
        Some(printable(&line).into_owned())
    }
}

impl Process for Child {
    fn run(&mut self, input: Option<Input>, now: Time, until: Time) -> Result<Turn, String> {
        if !self.has_greeted {
            self.greet()?;
            self.has_greeted = true;
            if let Some(client) = &self.linked_client {
                client.get_or_init(|| linked_client(self.pipes.get_ref().shell.id()));
            }
        }
        let pipes = self.pipes.get_mut();
        pipes.time_left = self.timeout;
        let sent = pipes.send(&protocol::encode(input.as_ref(), now, until));
        sent.map_err(|error| self.explain(&error, now))?;
        self.read_turn(now, until)
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.pipes.get_mut().kill();
        if self.shows_output && self.output.rewind().is_ok() {
            // Stdout is reserved for the result.
            let _ = self.redacted.copy(&self.output, io::stderr());
        }
    }
}

impl Pipes {
    /// Writes `bytes`, unless the command has exited, which the next read reports.
    fn send(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match self.to_child.write(bytes) {
                Ok(written) => bytes = &bytes[written..],
                Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) if self.wait_for(PollFlags::OUT)? => {}
                Err(_) => break,
            }
        }
        Ok(())
    }

    /// Waits until a pipe is ready. Returns `false` if the command has exited and left a process that holds it open.
    fn wait_for(&mut self, direction: PollFlags) -> io::Result<bool> {
        let tick = Timespec::try_from(TICK).map_err(io::Error::other)?;
        let mut has_exited = false;
        loop {
            let pipe = if direction == PollFlags::IN {
                PollFd::new(&self.from_child, direction)
            } else {
                PollFd::new(&self.to_child, direction)
            };
            match poll(&mut [pipe], Some(&tick)) {
                Ok(0) | Err(Errno::INTR) => {}
                Ok(_) => return Ok(true),
                Err(error) => return Err(error.into()),
            }
            if has_exited {
                return Ok(false);
            }
            if self.cancel.is_cancelled() {
                return Err(io::Error::other("interrupted"));
            }
            has_exited = self.shell.try_wait()?.is_some();
            self.time_left = self
                .time_left
                .checked_sub(TICK)
                .ok_or(ErrorKind::TimedOut)?;
        }
    }

    fn kill(&mut self) {
        // These fail only if the processes are already gone.
        let _ = kill_process_group(Pid::from_child(&self.shell), Signal::KILL);
        let _ = self.shell.wait();
    }
}

impl Read for Pipes {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.wait_for(PollFlags::IN)? {
            self.from_child.read(buffer)
        } else {
            Ok(0)
        }
    }
}

/// The signal that ended a command. A shell reports that of its child as 128 plus its number.
pub(crate) fn signal_of(status: ExitStatus) -> Option<i32> {
    let reported = status.code().filter(|code| (129..160).contains(code));
    status.signal().or_else(|| Some(reported? - 128))
}

fn escaped(what: &str) -> String {
    format!("the command left the simulation: it {}", printable(what))
}

fn broken(problem: &str) -> String {
    format!("the command broke the lockstep protocol: {problem}")
}

fn describe(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::InvalidData => broken(&error.to_string()),
        _ => format!("cannot communicate with the command: {error}"),
    }
}
