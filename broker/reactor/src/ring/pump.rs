//! The event loop task of a core. It runs mailbox jobs, submits and reaps ring operations, fires timers and
//! resumes tasks that yielded. When no task is runnable it sleeps in the ring, which blocks the whole core.
//!
//! As a result glommio itself never sleeps. Each of its sleeps costs a dozen system calls on three rings,
//! partly for its own timers, and it polls none of those rings while any task is runnable. Its preempt timer
//! is meant to fix that, but if the timer fires before the first task of a round has run, glommio sleeps
//! despite runnable tasks. So the timer is disabled (see `executor.rs`).

use std::future::poll_fn;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::task::Poll;
use std::time::Duration;

use glommio::executor;
use rustix::event::{EventfdFlags, eventfd};

use super::driver::{Driver, RING_FAILED};
use super::tasks::RunnableCount;
use super::timers::Timers;
use super::wakeups::DeferredWakeups;
use super::yields::Yields;
use crate::busy::BusyClock;
use crate::core_context::CoreContext;
use crate::mailbox::Wakeup;
use crate::stalls::Work;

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
    yields: &Yields,
    runnable: &RunnableCount,
    wakeups: &DeferredWakeups,
    busy_clock: &BusyClock,
) {
    let mailbox = ctx.mailbox();
    let mut now_ns = ctx.stalls.start_slice();
    let mut submitted_ns = now_ns;
    let mut reclaimed_ns = now_ns;
    let spin_ns = ctx.plan.spin.as_nanos() as u64;
    let mut worked_ns = now_ns;
    loop {
        ctx.start_round();
        let more = ctx.run_jobs();
        // Order: check after running the jobs, since the stop notification may have been one of them.
        if ctx.shared.is_stopping() {
            return;
        }
        if yields.any() && (now_ns - submitted_ns >= SUBMIT_INTERVAL_NS || !runnable.any()) {
            // Order: start and collect I/O first, or it would wait for a resumed task's whole budget.
            driver.submit_queued().expect(RING_FAILED);
            ctx.stalls.end_slice(Work::EVENT_LOOP);
            submitted_ns = now_ns;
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
                ctx.stalls.end_slice(Work::EVENT_LOOP);
                submitted_ns = now_ns;
            }
            ctx.start_round();
            executor().yield_task_queue_now().await;
            if driver.end_round() {
                ctx.stalls.end_slice(Work::EVENT_LOOP);
                submitted_ns = ctx.stalls.slice_started_ns();
            }
        } else if now_ns - worked_ns < spin_ns {
            // While spinning, the core counts as awake, so senders skip the wakeup.
            driver.submit_queued().expect(RING_FAILED);
            std::hint::spin_loop();
            busy_clock.add_spin(ctx.stalls.end_slice(Work::EVENT_LOOP));
        } else if mailbox.begin_wait() {
            if now_ns - reclaimed_ns >= RECLAIM_INTERVAL_NS {
                driver.reclaim_memory();
                reclaimed_ns = now_ns;
            }
            now_ns = ctx.stalls.slice_started_ns();
            let deadline_ns = ctx.stalls.sleep_deadline_ns(timers.next_ns(), driver.load() != (0, 0));
            let timeout = deadline_ns.map(|at_ns| Duration::from_nanos(at_ns.saturating_sub(now_ns)));
            driver.wait(timeout).expect(RING_FAILED);
            mailbox.end_wait();
            submitted_ns = ctx.stalls.end_sleep(deadline_ns, ctx.woken_ns(), driver.posted() == 1);
            busy_clock.add_sleep(submitted_ns - now_ns);
        }
        // Every task, message and sleep ends with a clock read.
        now_ns = ctx.stalls.slice_started_ns();
    }
}

/// How long submissions may be delayed while tasks are runnable, so that one system call and one device
/// notification start a whole batch.
const SUBMIT_INTERVAL_NS: u64 = 50_000;

/// How often an idle core checks for registered memory to release.
const RECLAIM_INTERVAL_NS: u64 = 1_000_000_000;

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
