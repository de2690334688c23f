//! The event loop of a core. Between two rounds of tasks it runs mailbox jobs, submits and reaps ring
//! operations, fires timers and resumes tasks that yielded. When no task is runnable it sleeps in the ring.
//!
//! It is not a task itself: it runs after the last poll of a round, before that returns to glommio. So
//! glommio never sleeps. Each of its sleeps costs a dozen system calls on three rings, partly for its own
//! timers, and it polls none of those rings while any task is runnable. Its preempt timer is meant to fix
//! that, but if the timer fires before the first task of a round has run, glommio sleeps despite runnable
//! tasks. So the timer is disabled (see `executor.rs`).

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use glommio::executor;
use storage::disk::Class;
use storage::wait::Notifier;

use super::driver::{Driver, RING_FAILED};
use super::tasks::{RunnableCount, Tasks};
use super::timers::Timers;
use super::wakeups::DeferredWakeups;
use super::yields::Yields;
use crate::budget::BUDGET_NS;
use crate::busy::{BusyClock, thread_cpu_ns};
use crate::core_context::CoreContext;
use crate::stalls::Work;

/// How long file I/O and completions may wait while tasks are runnable, so that one system call and one
/// device notification serve a whole batch.
const SUBMIT_INTERVAL_NS: u64 = 50_000;

/// How often an idle core checks for registered memory to release.
const RECLAIM_INTERVAL_NS: u64 = 1_000_000_000;

pub(super) struct EventLoop {
    pub(super) ctx: Rc<CoreContext>,
    pub(super) driver: Rc<Driver>,
    pub(super) timers: Rc<Timers>,
    pub(super) yields: Rc<Yields>,
    pub(super) tasks: Rc<Tasks>,
    pub(super) runnable: Arc<RunnableCount>,
    pub(super) wakeups: DeferredWakeups,
    busy_clock: BusyClock,
    spin_ns: u64,
    /// The tasks of class `Append` that were runnable when the round began, and have not been polled since.
    polls_left: Cell<usize>,
    is_round_extended: Cell<bool>,
    submitted_ns: Cell<u64>,
    reclaimed_ns: Cell<u64>,
    /// For [`Self::share_core`].
    is_switch_due: Cell<bool>,
    switches: Notifier,
}

impl EventLoop {
    pub(super) fn new(ctx: Rc<CoreContext>, driver: Rc<Driver>, polls_in_kernel: bool) -> Self {
        let now_ns = ctx.stalls.start_slice();
        ctx.start_round();
        let tasks = Tasks::new(ctx.mailbox().clone());
        Self {
            timers: Rc::default(),
            yields: Rc::new(Yields::new(ctx.plan.shares)),
            runnable: tasks.runnable.clone(),
            tasks,
            wakeups: DeferredWakeups::new(ctx.shared.mailboxes.clone(), Some(driver.clone())),
            busy_clock: BusyClock::new(polls_in_kernel),
            spin_ns: ctx.plan.spin.as_nanos() as u64,
            polls_left: Cell::new(0),
            is_round_extended: Cell::new(false),
            submitted_ns: Cell::new(now_ns),
            reclaimed_ns: Cell::new(now_ns),
            is_switch_due: Cell::new(false),
            switches: Notifier::default(),
            ctx,
            driver,
        }
    }

    /// A task of class `Append` that ends when the runtime stops. glommio leaves a queue only if it is empty
    /// or one of its tasks yields it, which this one does while other classes wait.
    pub(super) async fn share_core(&self) {
        while !self.ctx.shared.is_stopping() {
            self.switches.until_true(|| self.is_switch_due.take()).await;
            executor().yield_task_queue_now().await;
        }
    }

    pub(super) fn busy_ns(&self) -> u64 {
        self.busy_clock.read(self.ctx.stalls.now_ns(), thread_cpu_ns())
    }

    /// Follows every poll of a task. Unless the runtime stops, it returns only when a task is runnable.
    #[inline]
    pub(super) fn end_poll(&self, class: Class, work: Work) {
        let duration_ns = self.ctx.stalls.end_slice(work);
        self.yields.charge(duration_ns);
        if !self.runnable.any() {
            return self.start_round();
        }
        if self.driver.end_poll(duration_ns) {
            self.submit();
        }
        // Rounds in another queue could keep it from ever becoming empty.
        if class == Class::Append && self.polls_left.replace(self.polls_left.get().saturating_sub(1)) <= 1 {
            self.end_round();
        }
    }

    /// Once, a round goes on to the few tasks that it has woken. Messages come first, because their appends
    /// should join a commit that is among those.
    fn end_round(&self) {
        if self.is_round_extended.replace(true)
            || !self.runnable.has_only_successors()
            || !self.ctx.mailbox().is_empty()
        {
            return self.start_round();
        }
        self.end_sends();
        self.polls_left.set(self.runnable.appends());
    }

    #[inline]
    fn end_sends(&self) {
        if self.driver.end_round() {
            self.submit();
        }
    }

    fn start_round(&self) {
        self.end_sends();
        let worked_ns = self.now_ns();
        let mut has_events = self.has_events();
        while !self.ctx.shared.is_stopping() {
            if has_events {
                self.ctx.start_round();
                let has_jobs = self.ctx.run_jobs();
                if self.collect_events(has_jobs) {
                    break;
                }
            }
            self.idle(worked_ns);
            has_events = true;
        }
        self.polls_left.set(self.runnable.appends());
        self.is_round_extended.set(false);
        if self.runnable.has_several_classes() || self.ctx.shared.is_stopping() {
            self.is_switch_due.set(true);
            self.switches.notify_all();
        }
        self.ctx.start_round();
    }

    /// Apart from timers and paused writes, which would end a sleep at once.
    fn has_events(&self) -> bool {
        self.runnable.any()
            || self.yields.any()
            || !self.ctx.mailbox().is_empty()
            || self.driver.has_released_files()
            || self.driver.posted() > 0
    }

    /// Returns whether a task is runnable.
    fn collect_events(&self, has_jobs: bool) -> bool {
        if self.yields.any() && (self.is_submission_due() || !self.runnable.any()) {
            // Order: start and collect I/O first, or it would wait for a resumed task's whole budget.
            self.submit();
        }
        self.driver.reap();
        self.timers.fire(self.now_ns());
        if self.driver.has_released_files() {
            self.close_files();
        }
        let is_busy = has_jobs || self.runnable.any();
        let has_resumed = self.yields.release(is_busy, self.now_ns());
        if is_busy || has_resumed {
            let is_waking = (!is_busy || self.wakeups.are_overdue(self.now_ns())) && self.wakeups.queue();
            if is_waking || self.is_submission_due() {
                self.submit();
            }
        }
        self.runnable.any()
    }

    #[cold]
    fn close_files(&self) {
        for released in self.driver.take_files_to_close() {
            self.ctx.shared.files[released.dir].spawn(Box::new(move || drop(released.file)));
        }
    }

    /// Returns at once if there may be work.
    fn idle(&self, worked_ns: u64) {
        let mailbox = self.ctx.mailbox();
        if self.now_ns() - worked_ns < self.spin_ns {
            // While spinning, the core counts as awake, so senders skip the wakeup.
            self.wakeups.queue();
            self.driver.submit_queued().expect(RING_FAILED);
            std::hint::spin_loop();
            return self.busy_clock.add_spin(self.ctx.stalls.end_slice(Work::EVENT_LOOP));
        }
        // Order: the jobs that have just run may have included the stop notification.
        if !self.yields.any() && !self.ctx.shared.is_stopping() && mailbox.begin_wait() {
            self.sleep();
        }
    }

    /// One system call starts the queued I/O, wakes other cores and waits.
    fn sleep(&self) {
        let stalls = &self.ctx.stalls;
        let asleep_ns = self.now_ns();
        if asleep_ns - self.reclaimed_ns.get() >= RECLAIM_INTERVAL_NS {
            self.driver.reclaim_memory();
            self.reclaimed_ns.set(asleep_ns);
        }
        let deadline_ns = stalls.sleep_deadline_ns(self.timers.next_ns(), self.driver.has_transfers());
        self.wakeups.queue();
        self.driver.wait(deadline_ns.map(|it| it.saturating_sub(asleep_ns))).expect(RING_FAILED);
        self.ctx.mailbox().end_wait();
        let awake_ns = stalls.end_sleep(deadline_ns, self.ctx.woken_ns(), || self.driver.posted() == 1);
        self.submitted_ns.set(awake_ns);
        self.busy_clock.add_sleep(awake_ns - asleep_ns);
    }

    /// A socket's next receive can wait longer, because its last request has only just been read.
    fn is_submission_due(&self) -> bool {
        let waited_ns = self.now_ns() - self.submitted_ns.get();
        waited_ns >= BUDGET_NS || (waited_ns >= SUBMIT_INTERVAL_NS && self.driver.has_pending_io())
    }

    fn submit(&self) {
        self.driver.submit_queued().expect(RING_FAILED);
        self.ctx.stalls.end_slice(Work::EVENT_LOOP);
        self.submitted_ns.set(self.now_ns());
    }

    /// Every task, message and sleep ends with a clock read, so the loop needs none.
    fn now_ns(&self) -> u64 {
        self.ctx.stalls.slice_started_ns()
    }
}
