//! Per-core state common to both runtimes: the core's index, mailbox, helper threads and clock.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::thread;

use bytes::BytesMut;
use storage::disk::LocalFuture;

use crate::affinity::Affinity;
use crate::budget::ROUND_NS;
use crate::buffers::BufferPool;
use crate::busy::thread_cpu_ns;
use crate::bytes_pool::BytesPool;
use crate::clock::{Clock, Random};
use crate::discards::Discards;
use crate::file_system_sync::Syncer;
use crate::host::{Job, Pool};
use crate::limits;
use crate::mailbox::Mailbox;
use crate::plan::{CorePlan, DataDir, Hardware, Kind};
use crate::pool::{Priority, ThreadPool};
use crate::stalls::{StallDetector, Work};
use crate::sys;

const CORES_PER_HANDSHAKE_THREAD: usize = 4;
/// The lookups of a lost node's name may hang, and must leave threads for the others.
const LOOKUP_THREADS_MAX: usize = 16;

/// State shared by all cores of a runtime and by its handles.
pub(crate) struct Shared {
    pub(crate) clock: Clock,
    pub(crate) mailboxes: Vec<Arc<Mailbox>>,
    /// Threads for blocking file operations. Each data directory has its own, so that a disk that hangs
    /// delays no other.
    pub(crate) files: Vec<ThreadPool>,
    /// By data directory.
    pub(crate) syncs: Vec<Arc<Syncer>>,
    /// Likewise, for those whose filesystems need it.
    pub(crate) discards: Vec<Option<Arc<Discards>>>,
    /// Threads for long computations.
    pub(crate) workers: ThreadPool,
    /// The same at the cores' priority. They are separate because a thread needs a privilege to raise its own.
    prompt_workers: ThreadPool,
    /// Anybody can occupy these, so they do nothing else.
    logins: ThreadPool,
    /// Threads for short computations. They run at the same priority as cores, so there are few of them.
    pub(crate) handshakes: ThreadPool,
    /// Threads for the lookups that connections to other nodes need, and for the schema registry.
    lookups: ThreadPool,
    /// Threads for large responses and metadata changes, which must not wait for a lookup that hangs.
    pub(crate) bulk: ThreadPool,
    /// Threads that map and release the memory of buffers, which uploads and disk reads wait for.
    pub(crate) pagers: ThreadPool,
    /// Threads for the schema validation that is too slow for a core.
    validators: ThreadPool,
    pub(crate) dirs: Vec<DataDir>,
    /// Each open file in a data directory holds a clone, so the reference count tracks the number of open
    /// files.
    pub(crate) files_open: Arc<()>,
    /// The CPU of each core. Empty if the cores are not pinned.
    pub(crate) pinned_cpus: Vec<usize>,
    pub(crate) hardware: Hardware,
    running: AtomicUsize,
    stopping: AtomicBool,
    /// 1 + the index of the core whose task panicked; 0 if none did.
    panicked: AtomicUsize,
}

impl Shared {
    pub(crate) fn new(
        mailboxes: Vec<Arc<Mailbox>>,
        dirs: Vec<DataDir>,
        affinity: &Affinity,
        kind: Kind,
    ) -> Self {
        let helper_cpus = affinity.helpers().to_vec();
        let file_cpus =
            if kind == Kind::Portable { affinity.epoll_file_threads() } else { helper_cpus.clone() };
        let cores = mailboxes.len();
        Self {
            clock: Clock::new(),
            mailboxes,
            files: dirs
                .iter()
                .map(|_| ThreadPool::new("files", FILE_THREADS_MAX, file_cpus.clone()))
                .collect(),
            syncs: dirs
                .iter()
                .map(|it| Syncer::new(it.file_system.shared_sync, helper_cpus.clone()))
                .collect(),
            discards: dirs
                .iter()
                .map(|it| it.file_system.discards_at_once.then(|| Discards::new(helper_cpus.clone())))
                .collect(),
            handshakes: ThreadPool::new(
                "handshake",
                cores.div_ceil(CORES_PER_HANDSHAKE_THREAD),
                helper_cpus.clone(),
            ),
            lookups: ThreadPool::new("lookup", LOOKUP_THREADS_MAX, helper_cpus.clone()),
            bulk: ThreadPool::new("bulk", cores.max(2), helper_cpus.clone()),
            pagers: ThreadPool::new("pager", cores, helper_cpus.clone()),
            validators: ThreadPool::new("validator", 2 * cores + 1, helper_cpus.clone()),
            logins: ThreadPool::new(
                "login",
                cores.div_ceil(CORES_PER_HANDSHAKE_THREAD).max(2),
                helper_cpus.clone(),
            ),
            prompt_workers: ThreadPool::new("worker-prompt", cores.max(2), helper_cpus.clone()),
            workers: ThreadPool::new("worker", cores.max(2), helper_cpus).with_low_priority(),
            dirs,
            files_open: Arc::default(),
            pinned_cpus: affinity.cores().to_vec(),
            hardware: Hardware::default(),
            running: AtomicUsize::new(cores),
            stopping: AtomicBool::new(false),
            panicked: AtomicUsize::new(0),
        }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Records that a core's main task has returned. The runtime stops after the last one.
    fn main_returned(&self) {
        if self.running.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.stop();
        }
    }

    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        for mailbox in &self.mailboxes {
            mailbox.post(Box::new(|| {}));
        }
    }

    /// The core on which a task panicked, if one did.
    pub(crate) fn panicked(&self) -> Option<usize> {
        self.panicked.load(Ordering::Acquire).checked_sub(1)
    }
}

/// The state that one core owns.
pub(crate) struct CoreContext {
    pub(crate) core: usize,
    /// The CPU that the core is pinned to, if any.
    pub(crate) cpu: Option<usize>,
    pub(crate) plan: CorePlan,
    pub(crate) shared: Arc<Shared>,
    mailbox: Arc<Mailbox>,
    pub(crate) buffers: Rc<BufferPool>,
    pub(crate) random: Random,
    pub(crate) stalls: StallDetector,
    round_started_ns: Cell<u64>,
    scratch: RefCell<BytesMut>,
    received: RefCell<BytesPool>,
}

impl CoreContext {
    pub(crate) fn new(core: usize, cpu: Option<usize>, plan: CorePlan, shared: Arc<Shared>) -> Self {
        let stalls = StallDetector::new(shared.clock);
        let helpers = shared.clone();
        Self {
            buffers: Rc::new(BufferPool::new(move |job| helpers.pagers.spawn(job))),
            core,
            cpu,
            plan,
            mailbox: shared.mailboxes[core].clone(),
            shared,
            random: Random::default(),
            stalls,
            round_started_ns: Cell::new(0),
            scratch: RefCell::default(),
            received: RefCell::default(),
        }
    }

    /// Receives without blocking. Returns the number of bytes and whether the socket was drained. If `into`
    /// has no spare capacity, reads into the core's scratch buffer, out of which only a short read is copied.
    pub(crate) fn receive(&self, stream: &impl AsFd, into: &mut BytesMut) -> io::Result<(usize, bool)> {
        let spare = into.spare_capacity_mut().len();
        if spare > 0 {
            let n = sys::receive(stream, into)?;
            return Ok((n, n < spare));
        }
        let mut scratch = self.scratch.borrow_mut();
        scratch.clear();
        if !scratch.try_reclaim(SCRATCH_BYTES) {
            *scratch = BytesMut::with_capacity(SCRATCH_BYTES);
        }
        let n = sys::receive(stream, &mut scratch)?;
        if !into.is_empty() {
            into.extend_from_slice(&scratch);
        } else if n < UNCOPIED_BYTES_MIN {
            *into = self.received.borrow_mut().copy(&scratch);
        } else {
            *into = scratch.split();
        }
        Ok((n, n < SCRATCH_BYTES))
    }

    pub(crate) fn mailbox(&self) -> &Arc<Mailbox> {
        &self.mailbox
    }

    /// When a message last woke this core.
    pub(crate) fn woken_ns(&self) -> u64 {
        self.shared.clock.at(self.mailbox().woken_ns())
    }

    /// Starts a round with the current slice.
    pub(crate) fn start_round(&self) {
        self.round_started_ns.set(self.stalls.slice_started_ns());
    }

    pub(crate) fn round_started_ns(&self) -> u64 {
        self.round_started_ns.get()
    }

    pub(crate) fn is_round_spent(&self) -> bool {
        self.stalls.slice_started_ns() - self.round_started_ns.get() >= ROUND_NS
    }

    /// Returns true if more jobs may be queued.
    #[inline]
    pub(crate) fn run_jobs(&self) -> bool {
        !self.mailbox.is_empty() && self.mailbox.run_some(|| _ = self.stalls.end_slice(Work::MESSAGE))
    }

    pub(crate) fn send(&self, core: usize, job: Job) -> bool {
        self.shared.mailboxes[core].post(job)
    }

    pub(crate) fn offload_to(&self, pool: Pool, job: Job) -> LocalFuture<'static, u64> {
        let (threads, priority) = match pool {
            Pool::Worker => (&self.shared.workers, Priority::Normal),
            Pool::PromptWorker => (&self.shared.prompt_workers, Priority::Normal),
            Pool::Login => (&self.shared.logins, Priority::Normal),
            Pool::Handshake => (&self.shared.handshakes, Priority::Normal),
            Pool::UrgentHandshake => (&self.shared.handshakes, Priority::Urgent),
            Pool::Lookup => (&self.shared.lookups, Priority::Normal),
            Pool::Validator => (&self.shared.validators, Priority::Normal),
            Pool::Pager => (&self.shared.pagers, Priority::Normal),
            Pool::Bulk => (&self.shared.bulk, Priority::Normal),
            Pool::UrgentBulk => (&self.shared.bulk, Priority::Urgent),
        };
        Box::pin(threads.run_with(priority, self.mailbox(), move || {
            let started_ns = thread_cpu_ns();
            job();
            thread_cpu_ns() - started_ns
        }))
    }

    /// The maximum number of connections that leaves enough descriptors for files.
    pub(crate) fn connections_max(&self) -> usize {
        let files = Arc::strong_count(&self.shared.files_open) - 1;
        limits::connections_max(limits::open_files(), files, self.shared.mailboxes.len())
    }

    /// Runs blocking file work on a helper thread of the data directory with the index `dir`.
    pub(crate) fn blocking<T, W>(&self, dir: usize, work: W) -> impl Future<Output = T> + use<T, W>
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        self.blocking_with(Priority::Normal, dir, work)
    }

    /// Like [`Self::blocking`], with a priority.
    pub(crate) fn blocking_with<T, W>(
        &self,
        priority: Priority,
        dir: usize,
        work: W,
    ) -> impl Future<Output = T> + use<T, W>
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        // Urgent work is not watched, because an idle broker does it too.
        let token = (priority == Priority::Normal).then(|| self.stalls.watch_file_operation());
        self.shared.files[dir].run_with(priority, self.mailbox(), move || {
            let _token = token;
            work()
        })
    }

    /// Wraps a task so that its panic stops the runtime: a shard that has lost a task is in an unknown state.
    pub(crate) fn guard(self: &Rc<Self>, task: LocalFuture<'static, ()>) -> GuardedTask {
        GuardedTask { task, ctx: self.clone() }
    }

    /// Returns a guard that stops the runtime if it is dropped during a panic.
    pub(crate) fn panic_guard(&self) -> PanicGuard<'_> {
        PanicGuard(self)
    }

    /// Wraps a core's main task.
    pub(crate) fn main(self: &Rc<Self>, main: LocalFuture<'static, ()>) -> GuardedTask {
        let shared = self.shared.clone();
        self.guard(Box::pin(async move {
            main.await;
            shared.main_returned();
        }))
    }
}

pub(crate) struct GuardedTask {
    task: LocalFuture<'static, ()>,
    /// Holds the core's context instead of `Shared`, whose reference count all cores would contend on for
    /// every task.
    ctx: Rc<CoreContext>,
}

impl Future for GuardedTask {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Self { task, ctx } = self.get_mut();
        let _panic_guard = ctx.panic_guard();
        task.as_mut().poll(context)
    }
}

pub(crate) struct PanicGuard<'a>(&'a CoreContext);

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            let CoreContext { core, shared, .. } = self.0;
            shared.panicked.store(1 + core, Ordering::Release);
            shared.stop();
        }
    }
}

/// Enough threads for the portable runtime's durable writes to overlap.
const FILE_THREADS_MAX: usize = 16;

/// The most that one receive returns to a caller without spare capacity.
const SCRATCH_BYTES: usize = 64 * 1024;
/// A read of this size may keep the scratch buffer alive. It is a little less than a full batch of the Java producer.
const UNCOPIED_BYTES_MIN: usize = 12 << 10;
