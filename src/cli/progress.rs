//! A progress bar on stderr, drawn only on a terminal.

use std::io::IsTerminal as _;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::print;
use tidegate_core::machine::Time;

pub(super) const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

/// One bar for all the work of a command.
pub(super) struct Progress {
    bar: ProgressBar,
}

impl Progress {
    /// A bar for `runs` units of work, labelled `name`. A single unit gets a spinner.
    pub(super) fn of(runs: usize, name: &str) -> Self {
        let progress = Self {
            bar: bar(can_draw()).with_prefix(name.to_owned()),
        };
        progress.set_length(runs as u64);
        progress.bar.enable_steady_tick(REDRAW_INTERVAL);
        progress
    }

    /// Changes the total amount of work.
    pub(super) fn set_length(&self, length: u64) {
        set_template(
            &self.bar,
            match length {
                0 | 1 => "{elapsed:>4} {spinner} {msg}",
                _ => "{elapsed:>4} {wide_bar} {pos}/{len} {prefix}, {eta} left",
            },
        );
        self.bar.set_length(length);
    }

    /// Shows the simulated time of a single run.
    pub(super) fn simulated(&self, now: Time) {
        if self.bar.length() == Some(1) && !self.bar.is_hidden() {
            self.bar
                .set_message(format!("{:.3} s simulated", now.as_secs_f64()));
        }
    }

    /// Advances the bar by `count`.
    pub(super) fn done(&self, count: u64) {
        self.bar.inc(count);
    }

    /// Writes lines to stderr, above the bar.
    pub(super) fn log(&self, text: &str) {
        self.bar.suspend(|| print::log(text));
    }

    /// Removes the bar.
    pub(super) fn finish(&self) {
        self.bar.finish_and_clear();
    }
}

/// Whether stderr is a terminal that can redraw a line.
pub(super) fn can_draw() -> bool {
    std::io::stderr().is_terminal() && !print::is_dumb()
}

pub(super) fn bar(visible: bool) -> ProgressBar {
    let target = if visible {
        ProgressDrawTarget::stderr()
    } else {
        ProgressDrawTarget::hidden()
    };
    ProgressBar::with_draw_target(None, target)
}

pub(super) fn set_template(bar: &ProgressBar, template: &str) {
    bar.set_style(ProgressStyle::with_template(template).expect("templates are constants"));
}
