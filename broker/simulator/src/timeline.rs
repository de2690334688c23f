//! The virtual clock, the events that are scheduled on it, the random generator and the trace: all that the
//! network and the processes need from their world.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::hash::Hasher;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use storage::disk::memory::Random;

use crate::trace;

/// A handle; clones share the timeline.
#[derive(Clone)]
pub(crate) struct Timeline(Rc<State>);

struct State {
    now_ns: Cell<u64>,
    /// Scheduled events, ordered by time and then by insertion.
    events: RefCell<BTreeMap<Due, Event>>,
    scheduled_count: Cell<u64>,
    random: RefCell<Random>,
    /// A hash of everything that has happened. Two runs of one seed have the same digest.
    digest: Cell<u64>,
    /// Whether to print the trace to standard error.
    is_verbose: bool,
    /// Whether packets and disk operations occasionally take far longer than usual.
    has_outliers: Cell<bool>,
    has_saturated_cores: bool,
}

type Due = (u64, u64);
type Event = Box<dyn FnOnce()>;

/// The wall clock at the start of every simulation: a day in 2026.
const START_MS: i64 = 1_780_000_000_000;

impl Timeline {
    pub(crate) fn new(seed: u64, is_verbose: bool) -> Self {
        Self(Rc::new(State {
            now_ns: Cell::new(0),
            events: RefCell::default(),
            scheduled_count: Cell::new(0),
            random: RefCell::new(Random::new(seed)),
            digest: Cell::new(seed),
            is_verbose,
            has_saturated_cores: seed % 4 == 3,
            has_outliers: Cell::new(true),
        }))
    }

    pub(crate) fn now_ns(&self) -> u64 {
        self.0.now_ns.get()
    }

    /// Whether clients' work often has to wait, and so is overtaken by other work.
    pub(crate) fn has_saturated_cores(&self) -> bool {
        self.0.has_saturated_cores
    }

    /// The true time, from which the clock of a process may differ.
    pub(crate) fn wall_ms(&self) -> i64 {
        START_MS + (self.now_ns() / 1_000_000) as i64
    }

    /// A number in `0..bound`.
    pub(crate) fn below(&self, bound: u64) -> u64 {
        self.0.random.borrow_mut().below(bound)
    }

    /// Whether this operation is the one in `one_in` that takes far longer than usual.
    pub(crate) fn is_outlier(&self, one_in: u64) -> bool {
        self.below(one_in) == 0 && self.0.has_outliers.get()
    }

    /// For runs that measure the broker's own delays, or expect a response to every request.
    pub(crate) fn end_outliers(&self) {
        self.0.has_outliers.set(false);
    }

    /// An independent random generator, whose draws do not shift those of other components.
    pub(crate) fn fork_random(&self) -> Random {
        self.0.random.borrow_mut().fork()
    }

    /// Adds a step to the digest, and prints it in a verbose run.
    pub(crate) fn trace(&self, step: fmt::Arguments<'_>) {
        let text = step.to_string();
        self.add_to_digest(text.as_bytes());
        if self.0.is_verbose {
            eprintln!("{} {text}", trace::clock(self.now_ns()));
        }
    }

    /// Adds bytes to the digest. Every run of this seed must add the same bytes at the same time.
    pub(crate) fn add_to_digest(&self, what: &[u8]) {
        let mut hasher = std::hash::DefaultHasher::new();
        hasher.write_u64(self.0.digest.get());
        hasher.write_u64(self.now_ns());
        hasher.write(what);
        self.0.digest.set(hasher.finish());
    }

    pub(crate) fn digest(&self) -> u64 {
        self.0.digest.get()
    }

    /// Schedules an event, which must not block.
    pub(crate) fn after(&self, delay: Duration, event: impl FnOnce() + 'static) -> Due {
        let number = self.0.scheduled_count.replace(self.0.scheduled_count.get() + 1);
        let due = (self.now_ns() + delay.as_nanos() as u64, number);
        self.0.events.borrow_mut().insert(due, Box::new(event));
        due
    }

    pub(crate) fn cancel_events(&self) {
        drop(self.0.events.take());
    }

    pub(crate) fn sleep(&self, duration: Duration) -> Sleep {
        let until_ns = self.now_ns().saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX));
        Sleep { timeline: self.clone(), until_ns, waker: Rc::default(), due: None }
    }

    pub(crate) fn advance(&self, time_ns: u64) {
        self.0.now_ns.update(|now_ns| now_ns + time_ns);
    }

    /// Runs the first event if its time has come. Returns whether it did.
    pub(crate) fn run_due_event(&self) -> bool {
        let first = self.0.events.borrow().keys().next().copied();
        first.is_some_and(|(at_ns, _)| at_ns <= self.now_ns()) && self.run_next_event()
    }

    /// Runs the first event, after advancing to its time. Returns false if there is none.
    pub(crate) fn run_next_event(&self) -> bool {
        let Some(((at_ns, _), event)) = self.0.events.borrow_mut().pop_first() else { return false };
        self.0.now_ns.update(|now_ns| now_ns.max(at_ns));
        event();
        true
    }
}

/// A future that waits for a point in virtual time.
pub(crate) struct Sleep {
    timeline: Timeline,
    until_ns: u64,
    /// The waker of the latest poll.
    waker: Rc<RefCell<Option<Waker>>>,
    due: Option<Due>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.timeline.now_ns() >= self.until_ns {
            return Poll::Ready(());
        }
        *self.waker.borrow_mut() = Some(context.waker().clone());
        if self.due.is_none() {
            let waker = self.waker.clone();
            let wake = move || {
                let waker = waker.take();
                if let Some(waker) = waker {
                    waker.wake();
                }
            };
            self.due =
                Some(self.timeline.after(Duration::from_nanos(self.until_ns - self.timeline.now_ns()), wake));
        }
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(due) = self.due {
            self.timeline.0.events.borrow_mut().remove(&due);
        }
    }
}
