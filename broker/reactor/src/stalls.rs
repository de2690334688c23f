//! Reports the times in which a core could not respond, and the work that held it.

use std::cell::Cell;
use std::fmt;
use std::panic::Location;

mod detector;

pub(crate) use detector::StallDetector;

/// Holding a core for longer than this is a stall.
pub const STALL_NS: u64 = 500_000;
/// A core that waits for a disk sleeps no longer than this, so it reports any longer pause, which would
/// otherwise look like a slow disk. The report lacks at most this much of the pause's start.
pub const UNSEEN_PAUSE_NS: u64 = 5_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stall {
    pub work: Work,
    pub started_ns: u64,
    pub duration_ns: u64,
    /// The part of the duration in which the thread ran. It may be too high by about [`STALL_NS`].
    pub cpu_ns: u64,
}

impl Stall {
    /// Whether the thread mostly did not run: it was preempted, throttled, or blocked in the kernel.
    pub fn is_descheduled(&self) -> bool {
        self.cpu_ns < self.duration_ns / 2
    }
}

/// What a core is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Plain words, or the type name of a closure.
    Named(&'static str),
    /// A task, by the place that spawned it.
    At(&'static Location<'static>),
}

impl Work {
    pub(crate) const EVENT_LOOP: Self = Self::Named("the event loop");
    pub(crate) const MESSAGE: Self = Self::Named("a message from another thread");
    pub(crate) const WAKEUP: Self = Self::Named("a wakeup");

    #[track_caller]
    pub(crate) fn of_caller() -> Self {
        Self::At(Location::caller())
    }
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named(name) => f.write_str(&name.replace("::{{closure}}", "")),
            Self::At(place) => {
                let file = place.file().rsplit_once("src/").map_or(place.file(), |(_, file)| file);
                write!(f, "{file}:{}", place.line())
            }
        }
    }
}

thread_local! {
    static WORK: Cell<Option<Work>> = const { Cell::new(None) };
    static OBSERVER: Cell<Option<fn(Stall)>> = const { Cell::new(None) };
}

/// Names what the running task or message does until it next waits. The first name stays.
#[inline]
pub fn name_work(work: Work) {
    if WORK.get().is_none() {
        WORK.set(Some(work));
    }
}

/// Has `observer` called after each stall of the current core, between two tasks.
pub fn observe(observer: fn(Stall)) {
    OBSERVER.set(Some(observer));
}

/// For implementations of [`crate::Host`].
pub fn report(stall: Stall) {
    if let Some(observer) = OBSERVER.get() {
        observer(stall);
    }
}
