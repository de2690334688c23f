//! Times each *slice* of a core: one poll of a task, one message, or a step of the event loop.
//!
//! A slice starts where the previous one ended, so it costs one clock read. The thread's CPU time and its
//! wait for a CPU take system calls. They are read after a long slice or sleep, and otherwise just often
//! enough to have a recent value to subtract. A wakeup by another thread needs neither, since its time is known.

use std::cell::{Cell, OnceCell};
use std::fs::File;
use std::os::unix::fs::FileExt;

use super::{STALL_NS, Stall, WORK, Work, report};
use crate::budget::BUDGET_NS;
use crate::busy::thread_cpu_ns;
use crate::clock::Clock;

/// Only a sleep of this length is checked for a late wakeup, which bounds the rate of checks.
const CHECKED_SLEEP_NS: u64 = 2_000_000;
const UNCHECKED_SLEEPS_MAX: u32 = 64;

pub(crate) struct StallDetector {
    clock: Clock,
    slice_started_ns: Cell<u64>,
    /// The last reading of the CPU time, and the length of all slices since.
    cpu_ns: Cell<u64>,
    awake_ns: Cell<u64>,
    /// With NAPI busy polling, the length of the sleeps whose CPU time the last reading may lack.
    polled_ns: Cell<Option<u64>>,
    run_queue: RunQueueClock,
}

impl StallDetector {
    pub(crate) fn new(clock: Clock) -> Self {
        let (cpu_ns, awake_ns, polled_ns, run_queue) = Default::default();
        Self { clock, slice_started_ns: Cell::new(clock.now_ns()), cpu_ns, awake_ns, polled_ns, run_queue }
    }

    /// Declares that the thread uses CPU time while it sleeps.
    pub(crate) fn expect_kernel_polling(&self) {
        self.polled_ns.set(Some(0));
    }

    pub(crate) fn slice_started_ns(&self) -> u64 {
        self.slice_started_ns.get()
    }

    pub(crate) fn is_budget_spent(&self) -> bool {
        self.clock.now_ns() - self.slice_started_ns.get() >= BUDGET_NS
    }

    /// Starts a slice after the core may have been idle. Returns the time.
    pub(crate) fn start_slice(&self) -> u64 {
        self.slice_started_ns.set(self.clock.now_ns());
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

    /// Starts a slice after a sleep that was to end by `deadline_ns`. If `woken_ns` lies within the sleep, a
    /// message of that time has ended it. Returns the time.
    pub(crate) fn end_sleep(&self, deadline_ns: Option<u64>, woken_ns: Option<u64>) -> u64 {
        let (asleep_ns, now_ns) = (self.slice_started_ns.get(), self.start_slice());
        let slept_ns = now_ns - asleep_ns;
        self.exclude_polling(slept_ns);
        if slept_ns < CHECKED_SLEEP_NS {
            self.run_queue.count_unchecked_sleep(0);
            return now_ns;
        }
        // A stopped process or a paused virtual machine is in no run queue, but misses its deadline.
        let overdue_ns = deadline_ns.map_or(0, |deadline_ns| now_ns.saturating_sub(deadline_ns));
        let waited_ns = match woken_ns.filter(|it| (asleep_ns..=now_ns).contains(it)) {
            Some(woken_ns) => {
                self.run_queue.count_unchecked_sleep((now_ns - woken_ns).max(overdue_ns));
                now_ns - woken_ns
            }
            None => self.run_queue.take_wait_ns(),
        };
        let duration_ns = waited_ns.max(overdue_ns).min(slept_ns);
        if duration_ns > STALL_NS {
            report(Stall { work: Work::WAKEUP, started_ns: now_ns - duration_ns, duration_ns, cpu_ns: 0 });
        }
        now_ns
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
            detector.end_sleep(None, Some(woken_ns))
        };
        let (now_ns, stall) = (sleep(), LAST.get().unwrap());
        assert_eq!((stall.started_ns, stall.duration_ns), (woken_ns, now_ns - woken_ns));
        assert!(detector.run_queue.schedstat.get().is_none());
        sleep();
        assert!(detector.run_queue.schedstat.get().is_some(), "that message has not ended this sleep");
    }

    #[test]
    fn polling_in_the_kernel_does_not_count_towards_the_next_stall() {
        observe(|stall| LAST.set(Some(stall)));
        let detector = StallDetector::new(Clock::new());
        detector.expect_kernel_polling();
        let until_ns = thread_cpu_ns() + 10_000_000;
        while thread_cpu_ns() < until_ns {}
        detector.end_sleep(None, None);
        std::thread::sleep(Duration::from_millis(10));
        detector.end_slice(Work::MESSAGE);
        let stall = LAST.get().unwrap();
        assert!(stall.work == Work::MESSAGE && stall.cpu_ns < 5_000_000, "{stall:?}");
    }
}
