//! The signals that stop a reassignment command.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::failure::Failure;

pub(super) struct Interrupts {
    is_pressed: Arc<AtomicBool>,
    is_terminated: Arc<AtomicBool>,
    presses: usize,
}

impl Interrupts {
    pub(super) fn watch() -> Result<Self, Failure> {
        let (is_pressed, is_terminated) = (Arc::default(), Arc::default());
        let hangup = (!is_hangup_ignored()).then_some((SIGHUP, &is_terminated));
        for (signal, flag) in [(SIGINT, &is_pressed), (SIGTERM, &is_terminated)].into_iter().chain(hangup) {
            signal_hook::flag::register(signal, Arc::clone(flag))
                .map_err(|error| Failure::failed(format!("cannot handle signal {signal}: {error}")))?;
        }
        Ok(Self { is_pressed, is_terminated, presses: 0 })
    }

    /// Returns how often Ctrl-C was pressed.
    pub(super) fn presses(&mut self) -> usize {
        self.presses += usize::from(self.is_pressed.swap(false, Ordering::Relaxed));
        self.presses
    }

    pub(super) fn is_terminated(&self) -> bool {
        self.is_terminated.load(Ordering::Relaxed)
    }
}

/// Whether the command runs under `nohup`, which a handler would defeat.
fn is_hangup_ignored() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_none_or(|mask| mask & (1 << (SIGHUP - 1)) != 0)
}
