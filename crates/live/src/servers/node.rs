//! A local nats-server process and its guard.
//!
//! The guard is a shell script that holds one end of a pipe. When the pipe closes because tidegate
//! exits, panics or is killed, the guard kills the server and deletes its files. Restarts after a fault
//! are requested over the same pipe, so a server is never unguarded. The guard has its own process
//! group, so Ctrl-C reaches only tidegate.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_process, test_kill_process, waitid,
};

use crate::error::LiveError;
use crate::generator::clock::Clock;

const LOG_TAIL_BYTES: u64 = 1_024;
/// Timeout for the server and guard to exit.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A working guard kills its server within this time.
const GUARD_TIMEOUT: Duration = Duration::from_secs(2);

/// The guard script. Arguments: binary, node directory, shared directory. A line on stdin restarts an
/// exited server, and EOF shuts everything down. It prints each server's PID. It ignores SIGHUP, which
/// the kernel sends to its group if tidegate dies while the server is stopped.
const GUARD: &str = r#"
trap '' HUP
exec 3<&0 4>&1 </dev/null >/dev/null 2>&1
while :; do
"$1" -c "$2/server.conf" -js -sd "$2/store" >>"$2/server.log" 2>&1 3<&- 4>&- &
server=$!
echo "$server" >&4
( read -r _ <&3 && exit 0; [ -e "$2/exit" ] || kill -KILL "$server"; exit 1 ) &
guard=$!
wait "$server"
echo $? >"$2/exit"
wait "$guard" || break
rm -f -- "$2/exit"
done
rm -rf -- "$2"
rmdir -- "$3"
"#;

/// One server and its guard.
#[derive(Debug)]
pub(crate) struct Node {
    folder: PathBuf,
    guard: Child,
    process: Mutex<Process>,
}

/// State that changes when a server exits or restarts.
#[derive(Debug)]
struct Process {
    server_pid: u32,
    /// Closing it ends the server.
    pipe: Option<ChildStdin>,
    /// The guard's output, which carries the PIDs.
    output: Option<BufReader<ChildStdout>>,
    /// The server was stopped by an injected fault.
    ended_by_fault: bool,
}

impl Node {
    /// Starts `binary` with the configuration in `folder`, a subdirectory of `common`.
    ///
    /// # Errors
    /// Fails if the guard's shell cannot start.
    pub(crate) fn spawn(binary: &Path, folder: PathBuf, common: &Path) -> Result<Self, LiveError> {
        let mut guard = Command::new("sh")
            .args(["-c", GUARD, "tidegate-guard"])
            .arg(binary)
            .arg(&folder)
            .arg(common)
            .envs(super::configuration::quoted_secrets())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .map_err(|error| LiveError::LocalServer {
                reason: format!("sh cannot be run: {error}"),
                log: String::new(),
            })?;
        let mut process = Process {
            server_pid: 0,
            pipe: guard.stdin.take(),
            output: guard.stdout.take().map(BufReader::new),
            ended_by_fault: false,
        };
        let started = process.read_pid();
        let node = Self {
            folder,
            guard,
            process: Mutex::new(process),
        };
        started.map(|()| node)
    }

    fn process(&self) -> MutexGuard<'_, Process> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// PID of the current or most recent server process.
    pub(crate) fn server_pid(&self) -> u32 {
        self.process().server_pid
    }

    /// The CPU time of the server's threads. Only Linux reports it.
    pub(crate) fn cpu_ns(&self) -> Option<u64> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.server_pid())).ok()?;
        let times = threads.map(|thread| {
            let stat = fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
            stat.split(' ').next()?.parse::<u64>().ok()
        });
        times.sum()
    }

    /// Signals the server to inject a fault. `ends` marks the resulting exit as expected.
    pub(crate) fn signal(&self, signal: Signal, ends: bool) {
        let mut process = self.process();
        // The PID of an exited server may have been reused.
        if self.exit_code().is_none() {
            process.ended_by_fault |= ends;
            process.signal(signal);
        }
    }

    /// Whether the server was stopped by an injected fault.
    pub(crate) fn is_ended_by_fault(&self) -> bool {
        self.process().ended_by_fault
    }

    /// Restarts the server after a fault, with the same ports and files.
    ///
    /// # Errors
    /// Fails if the guard has exited.
    pub(crate) fn restart(&self) -> Result<(), LiveError> {
        let mut process = self.process();
        if let Some(mut pipe) = process.pipe.as_ref() {
            // If the guard has exited, the read below reports it.
            let _ = pipe.write_all(b"start\n");
        }
        process.read_pid()?;
        process.ended_by_fault = false;
        Ok(())
    }

    /// Its log file.
    pub(crate) fn log(&self) -> PathBuf {
        self.folder.join("server.log")
    }

    /// The end of its log, in whole lines.
    pub(crate) fn log_tail(&self) -> String {
        let read = || -> std::io::Result<String> {
            let mut file = File::open(self.log())?;
            let length = file.metadata()?.len();
            let start = length.saturating_sub(LOG_TAIL_BYTES);
            file.seek(SeekFrom::Start(start))?;
            let mut bytes = Vec::new();
            file.take(LOG_TAIL_BYTES).read_to_end(&mut bytes)?;
            let text = String::from_utf8_lossy(&bytes);
            Ok(match text.split_once('\n') {
                Some((_, whole)) if start > 0 => whole.to_owned(),
                _ => text.into_owned(),
            })
        };
        read().unwrap_or_default()
    }

    /// Describes how the server exited, if it has.
    pub(crate) fn ended(&self) -> Option<String> {
        match self.exit_code() {
            // Shells report a signal as 128 plus its number.
            Some(code @ 129..=192) => Some(format!("it was killed by signal {}", code - 128)),
            Some(code) => Some(format!("it exited with code {code}")),
            None if self.has_guard_exited() && !is_alive(self.server_pid()) => {
                Some("both it and its guard process have exited".to_owned())
            }
            None => None,
        }
    }

    fn exit_code(&self) -> Option<u32> {
        let output = fs::read_to_string(self.folder.join("exit"));
        output.unwrap_or_default().trim().parse().ok()
    }

    fn has_guard_exited(&self) -> bool {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let pid = Pid::from_child(&self.guard);
        // `NOWAIT` leaves the child for `wait_for_exit` to reap.
        !matches!(waitid(WaitId::Pid(pid), options), Ok(None))
    }

    /// Closes the pipe, which makes the guard kill the server.
    pub(crate) fn close_pipe(&self) {
        self.process().pipe = None;
    }

    /// Waits for the server and guard to exit.
    ///
    /// # Errors
    /// Times out after 10 s.
    pub(crate) fn wait_for_exit(&mut self) -> Result<(), LiveError> {
        let clock = Clock::start();
        while !clock.is_past(TIMEOUT) {
            let guard = self.guard.try_wait();
            match guard.map_err(|error| LiveError::system("cannot wait for a server", error))? {
                // The guard's subshell may have been killed. The PID is valid while the guard waits for
                // it.
                None if clock.is_past(GUARD_TIMEOUT) => self.process().signal(Signal::KILL),
                // The guard was killed, so wait for its subshell to kill the server.
                Some(status) if status.code().is_none() && is_alive(self.server_pid()) => {}
                Some(_) => return Ok(()),
                None => {}
            }
            std::thread::park_timeout(Duration::from_millis(2));
        }
        Err(LiveError::system(
            format!("nats-server (PID {}) did not exit", self.server_pid()),
            "still running 10 s after it was killed",
        ))
    }
}

impl Process {
    /// Reads the PID of the server that the guard has just started.
    fn read_pid(&mut self) -> Result<(), LiveError> {
        const LONGEST: u64 = 32;
        let mut line = String::new();
        if let Some(output) = &mut self.output {
            let _ = output.take(LONGEST).read_line(&mut line);
        }
        self.server_pid = line.trim().parse().map_err(|_| LiveError::LocalServer {
            reason: "the guard process failed to launch it".to_owned(),
            log: String::new(),
        })?;
        Ok(())
    }

    fn signal(&self, signal: Signal) {
        if let Some(pid) = i32::try_from(self.server_pid).ok().and_then(Pid::from_raw) {
            // The process may have just exited.
            let _ = kill_process(pid, signal);
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.close_pipe();
        let _ = self.wait_for_exit();
    }
}

/// Whether a process that is not a direct child is still running.
fn is_alive(pid: u32) -> bool {
    #[cfg(target_os = "linux")]
    if let Ok(stat) = fs::read_to_string(format!("/proc/{pid}/stat")) {
        // The state follows the parenthesised name. A zombie has already exited.
        return stat
            .rsplit_once(") ")
            .is_none_or(|(_, rest)| !rest.starts_with('Z'));
    }
    exists(pid)
}

/// Portable liveness check. A zombie may count as existing until it is reaped.
fn exists(pid: u32) -> bool {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    pid.is_some_and(|pid| test_kill_process(pid).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_liveness_checks_see_a_process_exit() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let pid = child.id();
        assert!(is_alive(pid) && exists(pid));
        // Waiting closes its standard input.
        child.wait().unwrap();
        assert!(!is_alive(pid) && !exists(pid));
    }
}
