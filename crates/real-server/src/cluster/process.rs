//! One nats-server process, which runs only during its turns.
//!
//! This runs on a simulation's thread, whose clocks are simulated. Wall time is counted in timeouts of `poll`.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use super::lockstep::{self, Output};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;

/// The name of the configuration in a server's folder.
pub(crate) const CONFIGURATION_FILE: &str = "server.conf";
/// The name of the log in a server's folder. A restarted server appends to it.
pub(crate) const LOG_FILE: &str = "server.log";
/// The memory of one server. Its streams take at most half of this, because a run's load is limited.
pub(crate) const MEMORY_LIMIT: u64 = 4 << 30;
/// A turn that uses this much CPU time is a busy loop. Ordinary turns take microseconds, and a snapshot under a second.
pub(crate) const SPIN_SECONDS: u64 = 5;
/// The unit of the CPU times in `/proc` (`USER_HZ`).
const TICKS_PER_SECOND: u64 = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A server that neither computes nor answers for this long waits for something outside the simulation.
const BLOCKED_AFTER: Duration = Duration::from_secs(600);

/// What all the processes of a run have in common.
pub(crate) struct Program {
    pub(crate) binary: PathBuf,
    /// The variables that the configuration refers to. All others are removed, since even their size changes a run.
    pub(crate) variables: Vec<(String, OsString)>,
    pub(crate) cancelled: Arc<AtomicBool>,
}

/// How a turn ended.
#[derive(Debug)]
pub(super) enum TurnEnd {
    /// Without input, the server does nothing before this time since its start.
    Idle(Time),
    Exited(ExitStatus),
    Spinning,
}

/// A running server, which is killed on drop.
pub(super) struct Process {
    output: BufReader<Pipe>,
}

/// The server's output, with limits on the wait for it.
struct Pipe {
    child: Child,
    stdout: ChildStdout,
    cancelled: Arc<AtomicBool>,
}

impl Process {
    /// Starts a server in `folder`, whose clock reads `epoch` nanoseconds since 1970. It waits for its first turn.
    pub(super) fn start(
        program: &Program,
        folder: &Path,
        seed: Seed,
        epoch: u64,
    ) -> io::Result<Self> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(folder.join(LOG_FILE))?;
        let mut child = Command::new(&program.binary)
            .arg0("nats-server")
            .args(["--config", CONFIGURATION_FILE])
            .current_dir(folder)
            .env_clear()
            .envs([
                ("TIDEGATE_LOCKSTEP", "2"),
                ("TZ", "UTC"),
                ("GOMAXPROCS", "1"),
            ])
            .env("TIDEGATE_SEED", seed.0.to_string())
            .env("TIDEGATE_EPOCH", epoch.to_string())
            .envs(program.variables.iter().cloned())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            // Ctrl-C must reach only tidegate, which then stops the servers.
            .process_group(0)
            .spawn()?;
        #[cfg(target_os = "linux")]
        limit_memory(&child);
        let pipe = Pipe {
            stdout: child.stdout.take().expect("stdout is piped"),
            child,
            cancelled: Arc::clone(&program.cancelled),
        };
        Ok(Self {
            output: BufReader::with_capacity(64 << 10, pipe),
        })
    }

    /// Sends `input`, which ends with `RUN`, and collects the server's frames until it waits.
    pub(super) fn turn(&mut self, input: &[u8], outputs: &mut Vec<Output>) -> io::Result<TurnEnd> {
        // The server reads all input before it writes, so this cannot deadlock.
        let stdin = self
            .output
            .get_mut()
            .child
            .stdin
            .as_mut()
            .expect("stdin is piped");
        match stdin.write_all(input) {
            // The next read reports an exit.
            Err(error) if error.kind() != ErrorKind::BrokenPipe => return Err(error),
            _ => {}
        }
        loop {
            match lockstep::read(&mut self.output) {
                Ok(Some(Output::Idle(next))) => return Ok(TurnEnd::Idle(next)),
                Ok(Some(output)) => outputs.push(output),
                Ok(None) => return self.output.get_mut().child.wait().map(TurnEnd::Exited),
                Err(error) if error.kind() == ErrorKind::ResourceBusy => {
                    return Ok(TurnEnd::Spinning);
                }
                Err(error) => return Err(error),
            }
        }
    }
}

#[cfg(target_os = "linux")]
fn limit_memory(child: &Child) {
    use rustix::process::{Pid, Resource, Rlimit, prlimit};

    let limit = Rlimit {
        current: Some(MEMORY_LIMIT),
        maximum: Some(MEMORY_LIMIT),
    };
    // This fails only if the server has exited, or if its limit is already lower.
    let _ = prlimit(Some(Pid::from_child(child)), Resource::Data, limit);
}

impl Pipe {
    /// Waits for output. The limit is on CPU time, so that a busy machine does not make a server look stuck.
    fn wait_until_readable(&self) -> io::Result<()> {
        let interval = Timespec::try_from(POLL_INTERVAL).map_err(io::Error::other)?;
        let (mut waited, mut first_ticks) = (Duration::ZERO, None);
        loop {
            match poll(
                &mut [PollFd::new(&self.stdout, PollFlags::IN)],
                Some(&interval),
            ) {
                Ok(0) | Err(Errno::INTR) => {}
                Ok(_) => return Ok(()),
                Err(error) => return Err(error.into()),
            }
            if self.cancelled.load(Ordering::Relaxed) {
                return Err(io::Error::other("interrupted"));
            }
            if let Some(ticks) = self.cpu_ticks()
                && ticks - *first_ticks.get_or_insert(ticks) >= SPIN_SECONDS * TICKS_PER_SECOND
            {
                return Err(ErrorKind::ResourceBusy.into());
            }
            waited += POLL_INTERVAL;
            if waited > BLOCKED_AFTER {
                return Err(io::Error::other(
                    "it waits for something outside the simulation",
                ));
            }
        }
    }

    /// The user and system time of the process.
    fn cpu_ticks(&self) -> Option<u64> {
        /// The fields between the command's name and the user time (`proc_pid_stat(5)`).
        const FIELDS_BEFORE: usize = 11;
        let status = fs::read_to_string(format!("/proc/{}/stat", self.child.id())).ok()?;
        let fields = status.rsplit_once(") ")?.1.split(' ');
        fields
            .skip(FIELDS_BEFORE)
            .take(2)
            .map(|field| field.parse::<u64>().ok())
            .sum()
    }
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.wait_until_readable()?;
        self.stdout.read(buffer)
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        // These fail only if the process is already gone.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
