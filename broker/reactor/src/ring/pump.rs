//! The event loop task of a core. It runs mailbox jobs, submits and reaps ring operations, fires timers and
//! schedules background work. When no task is runnable it sleeps in the ring, which blocks the whole core.
//!
//! As a result glommio itself never sleeps. Each of its sleeps costs a dozen system calls on three rings,
//! partly for its own timers, and it polls none of those rings while any task is runnable. Its preempt timer
//! is meant to fix that, but if the timer fires before the first task of a round has run, glommio sleeps
//! despite runnable tasks. So the timer is disabled (see `executor.rs`).

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use glommio::executor;
use rustix::event::{EventfdFlags, eventfd};
use storage::disk::LocalFuture;

use super::driver::{Driver, RING_FAILED};
use super::tasks::RunnableCount;
use super::timers::Timers;
use super::wakeups::DeferredWakeups;
use crate::busy::BusyClock;
use crate::core_context::CoreContext;
use crate::mailbox::Wakeup;
use crate::plan::Shares;

pub(super) struct Eventfd(OwnedFd);

impl Eventfd {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?))
    }

    pub(super) fn try_clone(&self) -> io::Result<OwnedFd> {
        self.0.as_fd().try_clone_to_owned()
    }
}

impl Wakeup for Eventfd {
    fn signal(&self) {
        // This only fails if the counter overflows, which would take an impossible number of wakeups.
        let _ = rustix::io::write(&self.0, &1_u64.to_ne_bytes());
    }

    fn eventfd(&self) -> Option<RawFd> {
        Some(self.0.as_raw_fd())
    }
}

/// Runs until the runtime stops.
pub(super) async fn pump(
    ctx: &CoreContext,
    driver: &Driver,
    timers: &Timers,
    yields: &BackgroundYields,
    runnable: &RunnableCount,
    wakeups: &DeferredWakeups,
    busy_clock: &BusyClock,
) {
    let mailbox = ctx.mailbox();
    let mut now_ns = ctx.shared.clock.now_ns();
    let mut submitted_ns = now_ns;
    let mut reclaimed_ns = now_ns;
    let spin_ns = ctx.plan.spin.as_nanos() as u64;
    let mut worked_ns = now_ns;
    loop {
        let more = mailbox.run_some();
        // Order: check after running the jobs, since the stop notification may have been one of them.
        if ctx.shared.is_stopping() {
            return;
        }
        driver.reap();
        timers.fire(now_ns);
        for released in driver.take_files_to_close() {
            ctx.shared.files[released.dir].spawn(Box::new(move || drop(released.file)));
        }
        let busy = more || runnable.any();
        if busy {
            wakeups.flush_overdue(now_ns);
        } else {
            wakeups.flush();
        }
        if yields.release(busy, now_ns) || busy {
            worked_ns = now_ns;
            if now_ns - submitted_ns >= SUBMIT_INTERVAL_NS {
                driver.submit_queued().expect(RING_FAILED);
                submitted_ns = now_ns;
            }
            executor().yield_task_queue_now().await;
        } else if now_ns - worked_ns < spin_ns {
            // While spinning, the core counts as awake, so senders skip the wakeup.
            driver.submit_queued().expect(RING_FAILED);
            std::hint::spin_loop();
            let started_ns = std::mem::replace(&mut now_ns, ctx.shared.clock.now_ns());
            busy_clock.add_spin(now_ns - started_ns);
            continue;
        } else if mailbox.begin_wait() {
            if now_ns - reclaimed_ns >= RECLAIM_INTERVAL_NS {
                driver.reclaim_memory();
                reclaimed_ns = now_ns;
            }
            let timeout = timers.next_ns().map(|at_ns| Duration::from_nanos(at_ns.saturating_sub(now_ns)));
            driver.wait(timeout).expect(RING_FAILED);
            mailbox.end_wait();
            submitted_ns = ctx.shared.clock.now_ns();
            busy_clock.add_sleep(submitted_ns - now_ns);
        }
        now_ns = ctx.shared.clock.now_ns();
    }
}

/// How long submissions may be delayed while tasks are runnable, so that one system call and one device
/// notification start a whole batch.
const SUBMIT_INTERVAL_NS: u64 = 50_000;

/// How often an idle core checks for registered memory to release.
const RECLAIM_INTERVAL_NS: u64 = 1_000_000_000;

/// Background tasks that have yielded between two chunks of work.
pub(super) struct BackgroundYields {
    waiting: RefCell<VecDeque<Rc<YieldedTask>>>,
    released_ns: Cell<u64>,
    /// The longest time that a busy core may keep background work waiting.
    gap_ns: u64,
}

#[derive(Default)]
struct YieldedTask {
    released: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl BackgroundYields {
    pub(super) fn new(shares: Shares) -> Self {
        let all = shares.append + shares.read + shares.background;
        let gap_ns = CHUNK_NS.saturating_mul(all as u64) / shares.background.max(1) as u64;
        Self { waiting: RefCell::default(), released_ns: Cell::new(0), gap_ns }
    }

    /// Waits until the core is otherwise idle, or until background work is due its CPU share.
    pub(super) fn wait(self: &Rc<Self>) -> LocalFuture<'static, ()> {
        let task = Rc::new(YieldedTask::default());
        let yields = self.clone();
        let mut queued = false;
        Box::pin(poll_fn(move |context: &mut Context<'_>| {
            if task.released.get() {
                return Poll::Ready(());
            }
            *task.waker.borrow_mut() = Some(context.waker().clone());
            if !std::mem::replace(&mut queued, true) {
                yields.waiting.borrow_mut().push_back(task.clone());
            }
            Poll::Pending
        }))
    }

    /// Resumes one background task, if one may run. Returns false if none was resumed.
    fn release(&self, busy: bool, now_ns: u64) -> bool {
        if busy && now_ns - self.released_ns.get() < self.gap_ns {
            return false;
        }
        let Some(task) = self.waiting.borrow_mut().pop_front() else { return false };
        self.released_ns.set(now_ns);
        task.released.set(true);
        let waker = task.waker.borrow_mut().take();
        if let Some(waker) = waker {
            waker.wake();
        }
        true
    }
}

/// Yields to the tasks that are currently runnable.
pub(super) async fn yield_now() {
    let mut yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// How long a background task may run between two yields.
const CHUNK_NS: u64 = 50_000;
