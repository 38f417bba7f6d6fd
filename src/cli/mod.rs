//! The command line: one file per command, exit codes in one place.

// A closed pipe makes these macros panic: see `print`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod access;
mod address;
mod ci;
mod compare;
mod conform;
mod credential;
mod determinism;
mod diagnose;
mod exit;
mod files;
mod folder;
mod hint;
mod hunt;
mod init;
mod interrupt;
mod lane;
mod live;
mod live_progress;
mod output;
mod print;
mod progress;
mod protocol;
mod real_server;
mod report;
mod results;
mod scale;
mod serve;
mod server;
mod sim;
mod source;
mod study;
mod target;
mod trace;
mod worker;
mod workload;

use crate::study::{job, worker_pool};
use interrupt::Interrupt;

pub use exit::Failure;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand, ValueHint};
use tidegate_scenario::redact_urls;

const ABOUT: &str = "\
tidegate answers three questions about NATS JetStream batch publishing (ADR-50): which flow and
outstanding-ack settings to use, why a publisher stalled, and which cluster to deploy.
The same scenarios run in a deterministic simulator and against real servers.";

const EXAMPLES: &str = "\
Examples:
  # Find the best flow and outstanding-ack settings
  tidegate tune --publishers 40 --rtt 8ms
  # Find the highest rate that meets an SLO
  tidegate capacity --publishers 16 --slo 'p99<50ms'
  # Find what breaks a client
  tidegate hunt --profile go --budget 10s
  # Reproduce a publisher stall
  tidegate sim example:window-of-one
  # Load-test a local three-node cluster
  tidegate live --publishers 16 --size 1KiB --duration 10s --local 3
  # Write a commented scenario file to edit
  tidegate init";

const COMPLETION_EXAMPLES: &str = "\
Examples:
  tidegate completions bash > tidegate.bash
  tidegate completions fish > tidegate.fish
  tidegate completions zsh > _tidegate

To install the script, move it to ~/.local/share/bash-completion/completions (bash),
~/.config/fish/completions (fish) or a folder in $fpath (zsh).";

const MAN_EXAMPLES: &str = "\
Examples:
  tidegate man man1

To install the pages for the current user, write them to ~/.local/share/man/man1.";

/// Simulate and load-test NATS JetStream batch publishing (ADR-50)
#[derive(Parser)]
#[command(name = "tidegate", version, propagate_version = true, long_about = ABOUT, after_help = EXAMPLES)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Recommend flow and outstanding-ack settings for a workload
    Tune(study::TuneArguments),
    /// Find the range of rates that meets an SLO, and what limits it
    Capacity(study::CapacityArguments),
    /// Find the cheapest cluster that sustains a load and meets an SLO
    Plan(study::PlanArguments),
    /// Run every combination of some settings and chart the results
    Sweep(study::SweepArguments),
    /// Fit the simulator's timing to real servers, or check its accuracy
    Calibrate(study::CalibrateArguments),
    /// Search for stalls and violations, and shrink each to a small scenario
    Hunt(hunt::HuntArguments),
    /// Explain a server log's warnings, failed publishes and stalls
    Diagnose(diagnose::DiagnoseArguments),
    /// Run a scenario in the deterministic simulator
    Sim(sim::SimArguments),
    /// Run a scenario against real NATS servers
    Live(live::LiveArguments),
    /// Write a commented scenario file from a built-in example
    Init(init::InitArguments),
    /// Replay recorded exchanges against the server model or a real server
    Conform(conform::ConformArguments),
    /// Serve the simulated NATS server on a TCP port, for testing any client
    Serve(serve::ServeArguments),
    /// Create charts and a self-contained HTML report from saved results
    Report(report::ReportArguments),
    /// Compare runs with a baseline and detect regressions
    Compare(compare::CompareArguments),
    /// Run simulations and live load for commands on other machines
    Worker(worker::WorkerArguments),
    /// Find or download the nats-server binary for local runs
    Server(server::ServerArguments),
    /// Print shell completions
    #[command(after_help = COMPLETION_EXAMPLES)]
    Completions {
        /// The shell to generate completions for
        shell: clap_complete::Shell,
    },
    /// Write man pages for all commands
    #[command(after_help = MAN_EXAMPLES)]
    Man {
        /// Output folder, created if necessary
        #[arg(value_name = "DIR", value_hint = ValueHint::DirPath)]
        folder: PathBuf,
    },
    /// Print the trace of one run (used by --check-determinism)
    #[command(hide = true)]
    Trace(determinism::TraceArguments),
}

/// The definition of the command line, from which its reference page is generated.
pub fn command() -> clap::Command {
    Arguments::command()
}

/// Parses the process arguments and runs the command.
pub fn main() -> ExitCode {
    // clap exits with 2 on a usage error, and with 0 after help or version.
    let mut arguments = Arguments::try_parse().unwrap_or_else(|error| {
        let words: Vec<_> = std::env::args_os()
            .skip(1)
            .map(|word| word.to_string_lossy().into_owned())
            .collect();
        let error = hint::improve(error, &Arguments::command(), &words);
        // clap would echo the argument with its password.
        let text = error.to_string();
        let has_password = words.iter().any(|word| redact_urls(word) != *word);
        if error.use_stderr() && (has_password || print::redact_arguments(&text) != text) {
            print::log(&text);
            std::process::exit(error.exit_code());
        }
        error.exit()
    });
    match run(&mut arguments.command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            print::note(&failure.to_string());
            failure.exit_code()
        }
    }
}

fn run(command: &mut Command) -> Result<(), Failure> {
    match command {
        Command::Tune(arguments) => study::tune(arguments),
        Command::Capacity(arguments) => study::capacity(arguments),
        Command::Plan(arguments) => study::plan(arguments),
        Command::Sweep(arguments) => study::sweep(arguments),
        Command::Calibrate(arguments) => study::calibrate(arguments),
        Command::Hunt(arguments) => hunt::hunt(arguments),
        Command::Diagnose(arguments) => diagnose::diagnose(arguments),
        Command::Sim(arguments) => sim::sim(arguments),
        Command::Live(arguments) => live::live(arguments),
        Command::Init(arguments) => init::init(arguments),
        Command::Man { folder } => man(folder),
        Command::Conform(arguments) => conform::conform(arguments),
        Command::Serve(arguments) => serve::serve(arguments),
        Command::Report(arguments) => {
            Interrupt::exit_on_first_signal()?;
            report::run(arguments)
        }
        Command::Compare(arguments) => {
            Interrupt::exit_on_first_signal()?;
            compare::run(arguments)
        }
        Command::Worker(arguments) => worker::worker(arguments),
        Command::Server(arguments) => server::server(arguments),
        Command::Completions { shell } => {
            let command = &mut Arguments::command();
            // Buffered, because the generator panics if it writes to a closed pipe.
            let mut script = Vec::new();
            clap_complete::generate(*shell, command, "tidegate", &mut script);
            print::out(&String::from_utf8_lossy(&script))
        }
        Command::Trace(arguments) => {
            Interrupt::exit_on_first_signal()?;
            determinism::trace(arguments)
        }
    }
}

fn man(folder: &Path) -> Result<(), Failure> {
    std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(Arguments::command(), folder))
        .map_err(|error| files::cannot_write(folder, &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn examples(command: &clap::Command) -> Vec<String> {
        let help = command
            .get_after_help()
            .map(ToString::to_string)
            .unwrap_or_default();
        let own = help.lines().filter(|line| line.starts_with("  tidegate "));
        own.map(str::to_owned)
            .chain(command.get_subcommands().flat_map(examples))
            .collect()
    }

    /// Every second part between single quotes is one word.
    fn shell_words(line: &str) -> impl Iterator<Item = &str> {
        line.split('\'').enumerate().flat_map(|(index, part)| {
            if index % 2 == 1 {
                vec![part]
            } else {
                part.split_whitespace().collect()
            }
        })
    }

    #[test]
    fn every_help_example_parses_and_needs_no_checkout() {
        let mut examples = examples(&Arguments::command());
        assert!(examples.len() > 20);
        examples.retain(|line| {
            let words = shell_words(line).take_while(|word| ![">", "|", "#"].contains(word));
            Arguments::try_parse_from(words).is_err()
                || [" sims/", " workloads/", " tests/"]
                    .iter()
                    .any(|folder| line.contains(folder))
        });
        assert_eq!(examples, [""; 0]);
    }
}
