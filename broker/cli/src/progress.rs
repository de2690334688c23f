//! A progress bar that appears after one second, and only on a terminal.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read the clock")]

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Bytes,
    Records,
}

pub struct Progress {
    bar: ProgressBar,
    started: Instant,
    /// Whether the bar is still hidden and will appear if the operation takes long enough.
    is_pending: bool,
}

const SHOW_AFTER: Duration = Duration::from_secs(1);

impl Progress {
    pub fn new(unit: Unit) -> Self {
        let template = match unit {
            Unit::Bytes => "{wide_bar} {binary_bytes}/{binary_total_bytes} {binary_bytes_per_sec} {eta} left",
            Unit::Records => "{wide_bar} {human_pos}/{human_len} records {eta} left",
        };
        let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::hidden());
        bar.set_style(ProgressStyle::with_template(template).expect("the template is valid"));
        Self { bar, started: Instant::now(), is_pending: true }
    }

    /// Creates a bar that stays hidden if standard output is a terminal, where the output would garble it.
    pub fn beside_output(unit: Unit) -> Self {
        Self { is_pending: !io::stdout().is_terminal(), ..Self::new(unit) }
    }

    /// Creates a bar that is never shown.
    pub(crate) fn hidden() -> Self {
        Self { is_pending: false, ..Self::new(Unit::Bytes) }
    }

    /// Sets the total amount of work.
    pub fn set_total(&self, total: u64) {
        self.bar.set_length(total);
    }

    pub fn advance(&mut self, by: u64) {
        self.bar.inc(by);
        if self.is_pending && self.started.elapsed() > SHOW_AFTER {
            // Draws nothing if standard error is not a terminal.
            self.bar.set_draw_target(ProgressDrawTarget::stderr());
            self.is_pending = false;
        }
    }

    /// Hides the bar while `print` runs.
    pub fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        self.bar.suspend(print)
    }

    /// Clears the bar. Returns the amount of work done and the elapsed time.
    pub fn finish(&self) -> (u64, Duration) {
        self.bar.finish_and_clear();
        (self.bar.position(), self.started.elapsed())
    }
}
