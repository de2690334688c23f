//! Measures how long a core has worked: its thread's CPU time, less the share spent spinning for work.

use std::cell::Cell;

use rustix::time::{ClockId, clock_gettime};

/// The CPU time of the current thread, in user space and in the kernel.
pub(crate) fn thread_cpu_ns() -> u64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec.unsigned_abs() * 1_000_000_000 + time.tv_nsec.unsigned_abs()
}

/// The event loop reports wall-clock times, because reading the CPU time takes a system call.
#[derive(Default)]
pub(crate) struct BusyClock {
    /// The time spent spinning and sleeping since the last reading.
    spun_ns: Cell<u64>,
    slept_ns: Cell<u64>,
    last: Cell<Reading>,
    /// With NAPI busy polling, the thread also uses CPU time while it counts as asleep.
    polls_in_kernel: bool,
}

#[derive(Clone, Copy, Default)]
struct Reading {
    now_ns: u64,
    cpu_ns: u64,
    busy_ns: u64,
}

impl BusyClock {
    pub(crate) fn new(polls_in_kernel: bool) -> Self {
        Self { polls_in_kernel, ..Self::default() }
    }

    pub(crate) fn add_spin(&self, time_ns: u64) {
        self.spun_ns.set(self.spun_ns.get() + time_ns);
    }

    pub(crate) fn add_sleep(&self, time_ns: u64) {
        self.slept_ns.set(self.slept_ns.get() + time_ns);
    }

    /// Returns the total time worked. Spinning is deducted as a share of the time awake, which stays right
    /// if the thread is preempted while it spins.
    pub(crate) fn read(&self, now_ns: u64, cpu_ns: u64) -> u64 {
        let last = self.last.get();
        let awake_ns = (now_ns - last.now_ns).saturating_sub(self.slept_ns.take()).max(1);
        let spin_share = (self.spun_ns.take() as f64 / awake_ns as f64).min(1.0);
        let used_ns = (cpu_ns - last.cpu_ns).min(if self.polls_in_kernel { awake_ns } else { u64::MAX });
        let busy_ns = last.busy_ns + (used_ns as f64 * (1.0 - spin_share)) as u64;
        self.last.set(Reading { now_ns, cpu_ns, busy_ns });
        busy_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spinning_is_not_work() {
        let clock = BusyClock::default();
        clock.add_sleep(700);
        assert_eq!(clock.read(1000, 300), 300, "without spinning");
        clock.add_sleep(200);
        clock.add_spin(600);
        assert_eq!(clock.read(2000, 1100), 500, "with a CPU of its own");
        clock.add_spin(750);
        assert_eq!(clock.read(3000, 1500), 600, "with 40 % of a CPU");
        let clock = BusyClock::new(true);
        clock.add_sleep(700);
        assert_eq!(clock.read(1000, 950), 300, "with polling in the kernel");
    }
}
