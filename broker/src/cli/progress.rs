//! A progress bar that appears after one second, and only on a terminal.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read the clock")]

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Bytes,
    Records,
}

pub(crate) struct Progress {
    bar: ProgressBar,
    started: Instant,
    /// Whether the bar is still hidden and will appear if the operation takes long enough.
    may_come: bool,
}

const QUIET: Duration = Duration::from_secs(1);

impl Progress {
    pub(crate) fn new(unit: Unit) -> Self {
        let look = match unit {
            Unit::Bytes => "{wide_bar} {binary_bytes}/{binary_total_bytes} {binary_bytes_per_sec} {eta} left",
            Unit::Records => "{wide_bar} {human_pos}/{human_len} records {eta} left",
        };
        let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::hidden());
        bar.set_style(ProgressStyle::with_template(look).expect("the template is valid"));
        Self { bar, started: Instant::now(), may_come: true }
    }

    /// Creates a bar that stays hidden if standard output is a terminal, where the output would garble it.
    pub(crate) fn beside_output(unit: Unit) -> Self {
        Self { may_come: !io::stdout().is_terminal(), ..Self::new(unit) }
    }

    /// Creates a bar that is never shown.
    pub(crate) fn hidden() -> Self {
        Self { may_come: false, ..Self::new(Unit::Bytes) }
    }

    /// Sets the total amount of work.
    pub(crate) fn expect(&self, all: u64) {
        self.bar.set_length(all);
    }

    pub(crate) fn advance(&mut self, by: u64) {
        self.bar.inc(by);
        if self.may_come && self.started.elapsed() > QUIET {
            // Draws nothing if standard error is not a terminal.
            self.bar.set_draw_target(ProgressDrawTarget::stderr());
            self.may_come = false;
        }
    }

    /// Hides the bar while `print` runs.
    pub(crate) fn aside<T>(&self, print: impl FnOnce() -> T) -> T {
        self.bar.suspend(print)
    }

    /// Clears the bar. Returns the amount of work done and the elapsed time.
    pub(crate) fn finish(&self) -> (u64, Duration) {
        self.bar.finish_and_clear();
        (self.bar.position(), self.started.elapsed())
    }
}
