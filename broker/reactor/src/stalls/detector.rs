//! Times each *slice* of a core: one poll of a task, one message, or a step of the event loop.
//!
//! A slice starts where the previous one ended, so it costs one clock read. The thread's CPU time and its
//! wait for a CPU take system calls. They are read after a long slice or sleep, and otherwise just often
//! enough to have a recent value to subtract. A wakeup by another thread needs neither, since its time is known.
//!
//! A stopped process or a paused virtual machine is in no run queue. A sleeping core notices that only by
//! missing a deadline, so it sets one whenever it expects to be woken soon anyway.

use std::cell::{Cell, OnceCell};
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use super::{STALL_NS, Stall, UNSEEN_PAUSE_NS, WORK, Work, report};
use crate::budget::BUDGET_NS;
use crate::busy::thread_cpu_ns;
use crate::clock::Clock;
use crate::host::set_recent_ns;

/// Only a sleep of this length is checked for a late wakeup, which bounds the rate of checks.
const CHECKED_SLEEP_NS: u64 = 2_000_000;
const UNCHECKED_SLEEPS_MAX: u32 = 64;
/// A core is busy after this many short sleeps in a row. It then wakes up once in vain when its work ends.
const BUSY_SLEEPS_MIN: u64 = 256;

pub(crate) struct StallDetector {
    clock: Clock,
    slice_started_ns: Cell<u64>,
    /// The last reading of the CPU time, and the length of all slices since.
    cpu_ns: Cell<u64>,
    awake_ns: Cell<u64>,
    /// With NAPI busy polling, the length of the sleeps whose CPU time the last reading may lack.
    polled_ns: Cell<Option<u64>>,
    run_queue: RunQueueClock,
    /// The sleeps since the last one of [`CHECKED_SLEEP_NS`].
    short_sleeps: Cell<u64>,
    /// Each watched file operation holds a clone.
    file_token: Arc<()>,
}

impl StallDetector {
    pub(crate) fn new(clock: Clock) -> Self {
        let (cpu_ns, awake_ns, polled_ns, run_queue, short_sleeps, file_token) = Default::default();
        let slice_started_ns = Cell::new(clock.now_ns());
        Self { clock, slice_started_ns, cpu_ns, awake_ns, polled_ns, run_queue, short_sleeps, file_token }
    }

    /// Declares that the thread uses CPU time while it sleeps.
    pub(crate) fn expect_kernel_polling(&self) {
        self.polled_ns.set(Some(0));
    }

    pub(crate) fn slice_started_ns(&self) -> u64 {
        self.slice_started_ns.get()
    }

    #[inline]
    pub(crate) fn now_ns(&self) -> u64 {
        let now_ns = self.clock.now_ns();
        set_recent_ns(now_ns);
        now_ns
    }

    pub(crate) fn is_budget_spent(&self) -> bool {
        self.now_ns() - self.slice_started_ns.get() >= BUDGET_NS
    }

    /// Starts a slice after the core may have been idle. Returns the time.
    pub(crate) fn start_slice(&self) -> u64 {
        self.slice_started_ns.set(self.now_ns());
        self.slice_started_ns.get()
    }

    /// Ends a slice, which did `work` unless it named other work, and starts the next. Returns its length.
    #[inline]
    pub(crate) fn end_slice(&self, work: Work) -> u64 {
        let started_ns = self.slice_started_ns.get();
        let duration_ns = self.start_slice() - started_ns;
        self.awake_ns.set(self.awake_ns.get() + duration_ns);
        if self.awake_ns.get() > STALL_NS {
            self.check_slice(WORK.get().unwrap_or(work), started_ns, duration_ns);
        }
        WORK.set(None);
        duration_ns
    }

    #[cold]
    fn check_slice(&self, work: Work, started_ns: u64, duration_ns: u64) {
        let (earlier_ns, before_ns) =
            (self.awake_ns.take() - duration_ns, self.cpu_ns.replace(thread_cpu_ns()));
        if duration_ns > STALL_NS {
            let cpu_ns = (self.cpu_ns.get() - before_ns).saturating_sub(earlier_ns).min(duration_ns);
            // A preemption in this slice must not count towards the next wakeup.
            self.run_queue.take_wait_ns();
            report(Stall { work, started_ns, duration_ns, cpu_ns });
        }
    }

    /// The core watches for pauses until the token is dropped, which the helper thread does after its work.
    pub(crate) fn watch_file_operation(&self) -> Arc<()> {
        self.file_token.clone()
    }

    pub(crate) fn has_file_operations(&self) -> bool {
        Arc::strong_count(&self.file_token) > 1
    }

    /// When a sleep that starts now must end, given the next timer and whether the ring has disk transfers.
    pub(crate) fn sleep_deadline_ns(&self, timer_ns: Option<u64>, has_transfers: bool) -> Option<u64> {
        if has_transfers || self.short_sleeps.get() >= BUSY_SLEEPS_MIN || self.has_file_operations() {
            let check_ns = self.slice_started_ns.get() + UNSEEN_PAUSE_NS;
            return Some(timer_ns.map_or(check_ns, |it| it.min(check_ns)));
        }
        timer_ns
    }

    /// Starts a slice after a sleep that was to end by `deadline_ns`, or at `woken_ns` if that message was sent
    /// during the sleep. Unless it `is_only_event`, another may have come earlier. Returns the time.
    pub(crate) fn end_sleep(
        &self,
        deadline_ns: Option<u64>,
        woken_ns: u64,
        is_only_event: impl FnOnce() -> bool,
    ) -> u64 {
        let (asleep_ns, now_ns) = (self.slice_started_ns.get(), self.start_slice());
        let slept_ns = now_ns - asleep_ns;
        self.exclude_polling(slept_ns);
        if slept_ns < CHECKED_SLEEP_NS {
            self.short_sleeps.update(|it| it + 1);
            self.run_queue.count_unchecked_sleep(0);
            return now_ns;
        }
        self.short_sleeps.set(0);
        let sleep = asleep_ns..now_ns;
        let mut late_ns = overdue_ns(&sleep, deadline_ns, woken_ns);
        if sleep.contains(&woken_ns) && is_only_event() {
            self.run_queue.count_unchecked_sleep(late_ns);
        } else {
            late_ns = late_ns.max(self.run_queue.take_wait_ns());
        }
        report_wakeup(&sleep, late_ns);
        now_ns
    }

    /// Like [`Self::end_sleep`], for tokio, which does not tell what has ended a sleep. Returns its length.
    pub(crate) fn end_park(&self, deadline_ns: Option<u64>, woken_ns: u64) -> u64 {
        let sleep = self.slice_started_ns.get()..self.start_slice();
        report_wakeup(&sleep, overdue_ns(&sleep, deadline_ns, woken_ns));
        sleep.end - sleep.start
    }

    /// Keeps the CPU time of polling from counting towards the next stall.
    fn exclude_polling(&self, slept_ns: u64) {
        let Some(mut polled_ns) = self.polled_ns.get().map(|sum_ns| sum_ns + slept_ns) else { return };
        if polled_ns > STALL_NS / 2 {
            self.cpu_ns.set(thread_cpu_ns());
            self.awake_ns.set(0);
            polled_ns = 0;
        }
        self.polled_ns.set(Some(polled_ns));
    }
}

/// By how much a sleep has outlasted its deadline, or a message that was sent during it.
fn overdue_ns(sleep: &Range<u64>, deadline_ns: Option<u64>, woken_ns: u64) -> u64 {
    let due_ns = if sleep.contains(&woken_ns) { woken_ns } else { sleep.end };
    sleep.end - deadline_ns.map_or(due_ns, |it| it.min(due_ns))
}

fn report_wakeup(sleep: &Range<u64>, late_ns: u64) {
    let duration_ns = late_ns.min(sleep.end - sleep.start);
    if duration_ns > STALL_NS {
        report(Stall { work: Work::WAKEUP, started_ns: sleep.end - duration_ns, duration_ns, cpu_ns: 0 });
    }
}

/// The time that this thread has been runnable without a CPU. It stands still if the kernel lacks it.
#[derive(Default)]
struct RunQueueClock {
    schedstat: OnceCell<Option<File>>,
    waited_ns: Cell<Option<u64>>,
    unchecked_sleeps: Cell<u32>,
}

impl RunQueueClock {
    /// Keeps the ordinary delays of many wakeups from adding up to a stall, and a known one from counting twice.
    fn count_unchecked_sleep(&self, known_wait_ns: u64) {
        self.waited_ns.update(|waited_ns| waited_ns.map(|it| it + known_wait_ns));
        if self.unchecked_sleeps.replace(self.unchecked_sleeps.get() + 1) == UNCHECKED_SLEEPS_MAX {
            self.take_wait_ns();
        }
    }

    /// The wait since the last call.
    fn take_wait_ns(&self) -> u64 {
        self.unchecked_sleeps.set(0);
        let before_ns = self.waited_ns.replace(self.read());
        self.waited_ns.get().zip(before_ns).map_or(0, |(now_ns, before_ns)| now_ns.saturating_sub(before_ns))
    }

    fn read(&self) -> Option<u64> {
        let file = self.schedstat.get_or_init(|| File::open("/proc/thread-self/schedstat").ok()).as_ref()?;
        let mut text = [0; 64];
        let length = file.read_at(&mut text, 0).ok()?;
        str::from_utf8(&text[..length]).ok()?.split(' ').nth(1)?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::stalls::observe;

    thread_local!(static LAST: Cell<Option<Stall>> = const { Cell::new(None) });

    #[test]
    fn a_wakeup_by_a_message_is_timed_without_a_system_call() {
        observe(|stall| LAST.set(Some(stall)));
        let detector = StallDetector::new(Clock::new());
        let woken_ns = detector.slice_started_ns() + 1000;
        let sleep = || {
            std::thread::sleep(Duration::from_nanos(CHECKED_SLEEP_NS + STALL_NS));
            detector.end_sleep(None, woken_ns, || true)
        };
        let (now_ns, stall) = (sleep(), LAST.get().unwrap());
        assert_eq!((stall.started_ns, stall.duration_ns), (woken_ns, now_ns - woken_ns));
        assert!(detector.run_queue.schedstat.get().is_none());
        sleep();
        assert!(detector.run_queue.schedstat.get().is_some(), "that message has not ended this sleep");
    }

    #[test]
    fn only_a_core_that_is_busy_or_waits_for_a_disk_shortens_its_sleep() {
        let detector = StallDetector::new(Clock::new());
        let check_ns = Some(detector.slice_started_ns() + UNSEEN_PAUSE_NS);
        let deadlines = |has_transfers| {
            [None, Some(1), Some(u64::MAX)]
                .map(|timer_ns| detector.sleep_deadline_ns(timer_ns, has_transfers))
        };
        let (idle, watchful) = ([None, Some(1), Some(u64::MAX)], [check_ns, Some(1), check_ns]);
        assert_eq!((deadlines(false), deadlines(true)), (idle, watchful));
        let token = detector.watch_file_operation();
        assert_eq!(deadlines(false), watchful);
        drop(token);
        assert_eq!(deadlines(false), idle);
        detector.short_sleeps.set(BUSY_SLEEPS_MIN);
        assert_eq!(deadlines(false), watchful);
        std::thread::sleep(Duration::from_nanos(UNSEEN_PAUSE_NS));
        detector.end_sleep(check_ns, 0, || false);
        assert_eq!(deadlines(false), idle);
    }

    #[test]
    fn polling_in_the_kernel_does_not_count_towards_the_next_stall() {
        observe(|stall| LAST.set(Some(stall)));
        let detector = StallDetector::new(Clock::new());
        detector.expect_kernel_polling();
        let until_ns = thread_cpu_ns() + 10_000_000;
        while thread_cpu_ns() < until_ns {}
        detector.end_sleep(None, 0, || false);
        std::thread::sleep(Duration::from_millis(10));
        detector.end_slice(Work::MESSAGE);
        let stall = LAST.get().unwrap();
        assert!(stall.work == Work::MESSAGE && stall.cpu_ns < 5_000_000, "{stall:?}");
    }
}
