//! Helper threads for blocking or long-running work. Each pool serves all cores of a runtime.
//!
//! One permanent thread guarantees progress. More are started when jobs would have to wait, and exit when
//! idle. Results return through the calling core's mailbox, so a core has a single wakeup mechanism.

mod queue;

use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::task::{Poll, Waker};
use std::thread;
use std::time::Duration;

use rustix::process::setpriority_process;
use slab::Slab;

pub(crate) use self::queue::Priority;
use self::queue::Queue;
use crate::host::Job;
use crate::mailbox::Mailbox;
use crate::{affinity, sys};

/// The stack of cores and helper threads. Unoptimized, compiling the deepest regex that a client may send
/// takes up to 4 MiB, twice the default. Pages that are never touched cost no memory.
pub(crate) const STACK_BYTES: usize = 8 << 20;

#[derive(Clone)]
pub(crate) struct ThreadPool {
    shared: Arc<Shared>,
}

struct Shared {
    name: &'static str,
    threads_max: usize,
    /// The threads' CPU affinity; if empty, it is inherited from the spawning thread.
    cpus: Vec<usize>,
    /// Whether the jobs run at a low priority.
    is_nice: bool,
    state: Mutex<State>,
    work: Condvar,
}

#[derive(Default)]
struct State {
    queue: Queue,
    threads: usize,
    idle: usize,
    /// When each running job started. A thread that is still starting is neither idle nor running.
    running: Slab<u64>,
    /// The last attempt to start a thread failed.
    spawn_failed: bool,
}

impl ThreadPool {
    pub(crate) fn new(name: &'static str, threads_max: usize, cpus: Vec<usize>) -> Self {
        let (state, work) =
            (Mutex::new(State { queue: Queue::new(threads_max), ..State::default() }), Condvar::new());
        Self { shared: Arc::new(Shared { name, threads_max, cpus, is_nice: false, state, work }) }
    }

    /// Makes the pool's jobs run at a low priority. Must be called before the pool is used.
    pub(crate) fn with_low_priority(self) -> Self {
        let mut shared = Arc::into_inner(self.shared).expect("the pool is not shared yet");
        shared.is_nice = true;
        Self { shared: Arc::new(shared) }
    }

    /// Starts the permanent thread.
    pub(crate) fn start(&self) -> io::Result<()> {
        // Order: count the thread before spawning it, since it may read the count immediately.
        lock(&self.shared.state).threads += 1;
        self.start_thread().inspect_err(|_| lock(&self.shared.state).threads -= 1)
    }

    /// Runs `work` on a helper thread and delivers the result to the core that owns `mailbox`. The work runs
    /// even if the future is dropped. If the work panics, so does the future.
    pub(crate) fn run<T, W>(&self, mailbox: &Arc<Mailbox>, work: W) -> impl Future<Output = T> + use<T, W>
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        self.run_with(Priority::Normal, mailbox, work)
    }

    /// Like [`Self::run`], with a priority.
    pub(crate) fn run_with<T, W>(
        &self,
        priority: Priority,
        mailbox: &Arc<Mailbox>,
        work: W,
    ) -> impl Future<Output = T> + use<T, W>
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        let slot: Arc<Mutex<Slot<T>>> = Arc::new(Mutex::new(Slot { result: None, waker: None }));
        let (worker_slot, mailbox) = (slot.clone(), mailbox.clone());
        self.enqueue(
            priority,
            Box::new(move || {
                let result = catch_unwind(AssertUnwindSafe(work));
                let waker = {
                    let mut slot = lock(&worker_slot);
                    slot.result = Some(result);
                    slot.waker.take()
                };
                if let Some(waker) = waker {
                    mailbox.post(Box::new(move || waker.wake()));
                }
            }),
        );
        poll_fn(move |context| {
            let mut slot = lock(&slot);
            match slot.result.take() {
                Some(Ok(result)) => Poll::Ready(result),
                Some(Err(panic)) => {
                    drop(slot);
                    std::panic::resume_unwind(panic)
                }
                None => {
                    slot.waker = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        })
    }

    /// Returns the number of running and of queued jobs.
    pub(crate) fn load(&self) -> (usize, usize) {
        let state = lock(&self.shared.state);
        (state.running.len(), state.queue.len())
    }

    /// The age of the oldest running job, without its time in the queue.
    pub(crate) fn longest_running(&self) -> Duration {
        let started_ns = lock(&self.shared.state).running.iter().map(|(_, it)| *it).min();
        Duration::from_nanos(started_ns.map_or(0, |it| sys::monotonic_ns() - it))
    }

    /// Runs `job`, which must not panic, on a helper thread.
    pub(crate) fn spawn(&self, job: Job) {
        self.enqueue(Priority::Normal, job);
    }

    /// Like [`Self::spawn`], with a priority.
    pub(crate) fn enqueue(&self, priority: Priority, job: Job) {
        let mut state = lock(&self.shared.state);
        state.queue.push(priority, job);
        if state.idle >= state.queue.startable() {
            self.shared.work.notify_one();
        } else if state.threads < self.shared.threads_max {
            let started = self.start_thread();
            state.threads += usize::from(started.is_ok());
            let already_failed = std::mem::replace(&mut state.spawn_failed, started.is_err());
            // The job stays queued for an existing thread.
            if let Err(error) = started
                && !already_failed
            {
                tracing::warn!(%error, pool = self.shared.name, "failed to start another helper thread; jobs will wait for the existing ones");
            }
        }
    }

    fn start_thread(&self) -> io::Result<()> {
        let shared = self.shared.clone();
        let thread = thread::Builder::new().name(shared.name.into()).stack_size(STACK_BYTES);
        let started = thread.spawn(move || {
            // If setting the affinity fails, for example in a sandbox, only performance suffers.
            let _ = affinity::bind(&shared.cpus);
            shared.serve();
        })?;
        // A thread that a core starts is queued on that core's CPU, and would need a time slice to leave it.
        // It has not exited: the caller holds the lock, or it is the permanent thread.
        if !self.shared.cpus.is_empty() {
            sys::move_thread(&started, &self.shared.cpus);
        }
        Ok(())
    }
}

impl Shared {
    fn serve(self: &Arc<Self>) {
        let mut state = lock(&self.state);
        loop {
            state = self.await_job(state, IDLE_TIMEOUT);
            if state.queue.startable() > 0 {
                state = if self.is_nice { self.run_nicely(state) } else { self.run_next(state) };
            } else if state.threads > 1 || Arc::strong_count(self) == state.threads {
                state.threads -= 1;
                return;
            }
        }
    }

    fn await_job<'a>(&self, mut state: MutexGuard<'a, State>, timeout: Duration) -> MutexGuard<'a, State> {
        if state.queue.startable() == 0 {
            state.idle += 1;
            let waited = self.work.wait_timeout_while(state, timeout, |it| it.queue.startable() == 0);
            state = waited.expect("the pool lock is never poisoned").0;
            state.idle -= 1;
        }
        state
    }

    fn run_next<'a>(&'a self, mut state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        let Some((priority, job)) = state.queue.start() else { return state };
        let key = state.running.insert(sys::monotonic_ns());
        drop(state);
        job();
        let mut state = lock(&self.state);
        state.running.remove(key);
        state.queue.finish(priority);
        state
    }

    /// Has a low-priority thread take this one's place while jobs keep coming. None may stay idle: a killed
    /// process closes its sockets only after its last thread has freed its memory, which at a low priority
    /// delays the failover by seconds on a busy CPU. Without privileges, a thread cannot regain its priority.
    fn run_nicely<'a>(&'a self, state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        drop(state);
        let run = || {
            // On Linux the nice value applies to this thread only.
            let _ = setpriority_process(None, NICE);
            let mut state = lock(&self.state);
            while state.queue.startable() > 0 {
                state = self.await_job(self.run_next(state), NICE_IDLE_TIMEOUT);
            }
        };
        let thread = thread::Builder::new().name(self.name.into()).stack_size(STACK_BYTES);
        let has_run = thread::scope(|scope| thread.spawn_scoped(scope, run).is_ok());
        let state = lock(&self.state);
        if has_run { state } else { self.run_next(state) }
    }
}

struct Slot<T> {
    result: Option<thread::Result<T>>,
    waker: Option<Waker>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("the pool lock is never poisoned")
}

/// Gives a thread a tenth of a CPU that a core wants too. The lowest priority would give it a seventieth.
const NICE: i32 = 10;
/// How long an idle helper thread waits before it exits.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const NICE_IDLE_TIMEOUT: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn an_urgent_job_overtakes_the_queue() {
        let pool = ThreadPool::new("test", 1, Vec::new());
        let ((release, released), (report, reports)) = (mpsc::channel(), mpsc::channel());
        let job = |name: &'static str| -> Job {
            let report = report.clone();
            Box::new(move || report.send(name).unwrap())
        };
        let started = job("running");
        pool.spawn(Box::new(move || {
            started();
            released.recv().unwrap()
        }));
        assert_eq!(reports.recv(), Ok("running"));
        pool.spawn(job("first"));
        pool.spawn(job("second"));
        pool.enqueue(Priority::Urgent, job("urgent"));
        release.send(()).unwrap();
        assert_eq!(reports.iter().take(3).collect::<Vec<_>>(), ["urgent", "first", "second"]);
    }

    #[test]
    fn a_low_priority_thread_ends_with_its_jobs() {
        let pool = ThreadPool::new("test", 1, Vec::new()).with_low_priority();
        pool.start().unwrap();
        for _ in 0..2 {
            let (report, reports) = mpsc::channel();
            pool.spawn(Box::new(move || report.send(std::fs::canonicalize("/proc/thread-self")).unwrap()));
            let thread = reports.recv().unwrap().unwrap();
            test_support::polling::wait_until(Duration::from_secs(60), "it ends", || !thread.exists());
        }
    }

    #[test]
    fn a_job_ages_only_once_it_runs() {
        let (pool, (report, reports)) = (ThreadPool::new("test", 1, Vec::new()), mpsc::channel());
        let ((release, released), same_pool) = (mpsc::channel(), pool.clone());
        pool.spawn(Box::new(move || released.recv().unwrap()));
        pool.spawn(Box::new(move || report.send(same_pool.longest_running()).unwrap()));
        let has_aged = || pool.longest_running() > Duration::from_millis(20);
        test_support::polling::wait_until(Duration::from_secs(60), "the stuck job ages", has_aged);
        let released_at = std::time::Instant::now();
        release.send(()).unwrap();
        assert!(reports.recv().unwrap() <= released_at.elapsed());
    }
}
