//! The process that `serve --exec` tests.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};

use crate::run::{RedactedCommand, environment};
use tidegate_model::event::PublisherId;
use tidegate_scenario::Spec;

/// How long to wait for the rest of the output, which a process that left the group may hold open.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(2);

/// A shell command in its own process group, which is killed on drop.
pub(super) struct ClientProcess {
    child: Child,
    /// Disconnects when all output has been copied.
    copied: Receiver<()>,
}

impl ClientProcess {
    /// Starts `command`, with the server's address and the first publisher's settings in its environment.
    pub(super) fn start(
        command: &str,
        mut address: SocketAddr,
        scenario: &Spec,
    ) -> io::Result<Self> {
        if address.ip().is_unspecified() {
            address.set_ip(match address {
                SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
                SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
            });
        }
        let config = &scenario.config;
        let group = config.publishers.first().cloned().unwrap_or_default();
        // Stdout is reserved for the verdict.
        let (mut stdout, mut stderr) = (Stdio::from(io::stderr()), Stdio::inherit());
        let (copying, copied) = channel();
        let redacted = RedactedCommand::new(command);
        if redacted.has_secrets() {
            let (reader, writer) = io::pipe()?;
            (stdout, stderr) = (writer.try_clone()?.into(), writer.into());
            std::thread::Builder::new().spawn(move || {
                // If stderr is closed, there is nowhere to report it.
                let _ = redacted.copy(reader, io::stderr());
                drop(copying);
            })?;
        }
        let child = Command::new("sh")
            .args(["-c", command])
            .env("NATS_URL", format!("nats://{address}"))
            .envs(environment(&scenario.file, config, &group, PublisherId(0)))
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(stderr)
            .process_group(0)
            .spawn()?;
        Ok(Self { child, copied })
    }

    /// The exit status, once the command has ended.
    pub(super) fn status(&mut self) -> io::Result<Option<ExitStatus>> {
        self.child.try_wait()
    }
}

impl Drop for ClientProcess {
    fn drop(&mut self) {
        // These fail only if the processes are already gone.
        let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        let _ = self.child.wait();
        let _ = self.copied.recv_timeout(OUTPUT_TIMEOUT);
    }
}
