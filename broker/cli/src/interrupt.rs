//! SIGINT and SIGTERM for commands that have work to finish before they exit, and waits on the standard
//! streams that leave time to notice them.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and may use threads")]

use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

use crate::failure::Failure;

/// How long a command waits before it checks for a signal again.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// `timeout` and some supervisors send a signal twice in a row, which must count as one.
const REPEAT_DELAY: Duration = Duration::from_millis(500);

/// The signal that has been received. The default watches for none, so signals end the process as usual.
#[derive(Clone, Default)]
pub struct Interrupt(Arc<AtomicUsize>);

impl Interrupt {
    /// Catches the first signal. A later one ends the process, in case finishing takes too long.
    pub fn watch() -> Result<Self, Failure> {
        let (interrupt, is_fatal) = (Self::default(), Arc::new(AtomicBool::new(false)));
        let failure = |error| Failure::failed(format!("cannot install the Ctrl-C handler: {error}"));
        for signal in [SIGINT, SIGTERM] {
            flag::register_conditional_default(signal, is_fatal.clone()).map_err(failure)?;
            flag::register_usize(signal, interrupt.0.clone(), signal as usize).map_err(failure)?;
        }
        let watched = interrupt.clone();
        let escalate = move || {
            while !watched.is_raised() {
                thread::sleep(CHECK_INTERVAL);
            }
            thread::sleep(REPEAT_DELAY);
            is_fatal.store(true, Ordering::SeqCst);
        };
        thread::Builder::new().spawn(escalate).map_err(failure)?;
        Ok(interrupt)
    }

    pub fn is_raised(&self) -> bool {
        self.0.load(Ordering::Relaxed) != 0
    }

    /// Fails after a signal, with the exit code that a shell reports for it.
    pub fn check(&self) -> Result<(), Failure> {
        match self.0.load(Ordering::Relaxed) {
            0 => Ok(()),
            signal => {
                Err(Failure::Error { code: 128 + signal as u8, text: "interrupted".to_owned(), hint: None })
            }
        }
    }
}

/// Waits until `file` has one of `events`, is closed or has failed. Returns false after `wait` or a signal.
pub(crate) fn becomes_ready(file: &impl AsFd, events: PollFlags, wait: Duration) -> bool {
    let wait = Timespec { tv_sec: wait.as_secs() as i64, tv_nsec: wait.subsec_nanos().into() };
    poll(&mut [PollFd::new(file, events)], Some(&wait)).is_ok_and(|ready| ready > 0)
}
